//! Reads the limit of the process and its use: of its control group if that has a limit, and of the machine.
//!
//! The page cache does not count, since the kernel gives it up. Without procfs there is no limit.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A limit can change, and a process can be moved to another group.
const LIMIT_AGE_MAX: Duration = Duration::from_secs(1);

/// One measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The most that the process can have.
    pub limit_bytes: usize,
    /// What neither it nor another process uses of that.
    pub free_bytes: usize,
    /// Its resident memory.
    pub own_bytes: usize,
}

impl Usage {
    /// Large enough, and sums of it do not overflow.
    pub(crate) const UNLIMITED: Usage =
        Usage { limit_bytes: usize::MAX / 8, free_bytes: usize::MAX / 8, own_bytes: 0 };

    /// That of this process, by the limits of its system.
    pub fn now() -> Usage {
        System::find().usage(0)
    }

    /// For a process with a limit of its own; 0: none.
    pub(crate) fn of_process(limit_bytes: usize, own_bytes: usize) -> Usage {
        let most = Usage::UNLIMITED.limit_bytes;
        let limit_bytes = if limit_bytes == 0 { most } else { limit_bytes.min(most) };
        Usage { limit_bytes, free_bytes: limit_bytes.saturating_sub(own_bytes), own_bytes }
    }

    fn within(self, limit_bytes: usize, free_bytes: usize) -> Usage {
        Usage {
            limit_bytes: self.limit_bytes.min(limit_bytes),
            free_bytes: self.free_bytes.min(free_bytes),
            ..self
        }
    }
}

/// The files of one version of control groups.
struct Version {
    /// The controller in `/proc/self/cgroup`, and the folder below `/sys/fs/cgroup`.
    name: &'static str,
    limit_file: &'static str,
    /// The lines of `memory.stat` that the kernel cannot reclaim.
    used: &'static [&'static str],
}

const VERSIONS: [Version; 2] = [
    Version {
        name: "memory",
        limit_file: "memory.limit_in_bytes",
        used: &["total_rss", "total_shmem"],
    },
    Version {
        name: "",
        limit_file: "memory.max",
        used: &["anon", "shmem", "sock", "slab_unreclaimable", "kernel_stack", "pagetables"],
    },
];

/// The control group with the lowest limit among that of the process and those above it.
struct Group {
    folder: PathBuf,
    limit_bytes: usize,
    version: &'static Version,
}

/// See the module's documentation.
pub(crate) struct System {
    root: PathBuf,
    group: Option<Group>,
    found_at: Instant,
}

impl System {
    pub(crate) fn find() -> System {
        System::below(PathBuf::from("/"))
    }

    pub(crate) fn below(root: PathBuf) -> System {
        System { group: Group::find(&root), root, found_at: Instant::now() }
    }

    /// With a `configured_bytes` that is not 0, only the process itself is measured.
    pub(crate) fn usage(&mut self, configured_bytes: usize) -> Usage {
        let own = field(&read(&self.root.join("proc/self/status")), "VmRSS:").unwrap_or(0) << 10;
        let mut usage = Usage::of_process(configured_bytes, own);
        if configured_bytes > 0 {
            return usage;
        }
        if self.found_at.elapsed() > LIMIT_AGE_MAX {
            *self = System::below(std::mem::take(&mut self.root));
        }
        let machine = read(&self.root.join("proc/meminfo"));
        let bytes = |name| field(&machine, name).map(|kilobytes| kilobytes << 10);
        if let (Some(total), Some(available)) = (bytes("MemTotal:"), bytes("MemAvailable:")) {
            usage = usage.within(total, available + bytes("SwapFree:").unwrap_or(0));
        }
        if let Some(group) = self.group.as_ref().filter(|it| it.limit_bytes <= usage.limit_bytes) {
            let stat = read(&group.folder.join("memory.stat"));
            let used: usize = group.version.used.iter().filter_map(|name| field(&stat, name)).sum();
            // The program's code counts too: without it in memory, nothing runs.
            usage =
                usage.within(group.limit_bytes, group.limit_bytes.saturating_sub(used.max(own)));
        }
        usage
    }
}

impl Group {
    fn find(root: &Path) -> Option<Group> {
        let groups = read(&root.join("proc/self/cgroup"));
        VERSIONS.iter().find_map(|version| {
            let path = groups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                controllers.split(',').any(|it| it == version.name).then_some(path)
            })?;
            // A container may see the path on its host, and have its own group at the top.
            let limited = Path::new(path.trim_start_matches('/')).ancestors().filter_map(|path| {
                let folder = root.join("sys/fs/cgroup").join(version.name).join(path);
                let limit_bytes = read(&folder.join(version.limit_file)).trim().parse().ok()?;
                Some(Group { folder, limit_bytes, version })
            });
            limited.min_by_key(|group| group.limit_bytes)
        })
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The number in a line that begins with a word.
fn field(text: &str, name: &str) -> Option<usize> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next()? == name).then(|| words.next()?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(files: &[(&str, &str)], configured_bytes: usize) -> (usize, usize) {
        let root = tempfile::tempdir().unwrap();
        let machine = [
            ("proc/self/status", "VmHWM: 9 kB\nVmRSS:\t 1 kB\n"),
            ("proc/meminfo", "MemTotal: 100 kB\nMemAvailable: 50 kB\nSwapFree: 0 kB\n"),
        ];
        for (path, text) in machine.iter().chain(files) {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let usage = System::below(root.path().into()).usage(configured_bytes);
        (usage.limit_bytes, usage.free_bytes)
    }

    #[test]
    fn the_machine_counts_without_a_group_or_a_setting() {
        assert_eq!(usage(&[], 0), (100 << 10, 50 << 10));
        assert_eq!(usage(&[], 200 << 10), (200 << 10, 199 << 10));
    }

    #[test]
    fn the_lowest_limit_above_the_process_counts_without_the_page_cache() {
        let files = [
            ("proc/self/cgroup", "0::/pod/container\n"),
            ("sys/fs/cgroup/pod/container/memory.max", "max\n"),
            ("sys/fs/cgroup/pod/memory.max", "10000\n"),
            ("sys/fs/cgroup/pod/memory.stat", "anon 3000\nfile 6000\nanon_thp 7\nsock 500\n"),
        ];
        assert_eq!(usage(&files, 0), (10_000, 6_500));
    }

    #[test]
    fn a_container_of_version_1_has_its_group_at_the_top() {
        let files = [
            ("proc/self/cgroup", "4:cpu,memory:/docker/abc\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "10000\n"),
            ("sys/fs/cgroup/memory/memory.stat", "total_cache 6000\ntotal_rss 3000\n"),
        ];
        assert_eq!(usage(&files, 0), (10_000, 7_000));
    }
}
