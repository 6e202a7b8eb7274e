//! Limits a process with a cgroup of version 1 or 2, as a container's limits do.

use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = "/sys/fs/cgroup";
/// The kernel's default, and that of Kubernetes.
const PERIOD_US: u64 = 100_000;

/// On drop, the process returns to its cgroup.
pub struct Limit {
    process: u32,
    group: PathBuf,
    file: &'static str,
    origin: PathBuf,
}

impl Limit {
    /// Gives a process this percentage of one core.
    pub fn cpu(process: u32, percent: u32) -> Limit {
        Limit::impose(
            process,
            "cpu",
            ["cpu.cfs_quota_us", "cpu.max"],
            PERIOD_US * u64::from(percent) / 100,
        )
    }

    /// Gives it so much memory. The kernel kills it if it needs more.
    pub fn memory(process: u32, bytes: u64) -> Limit {
        Limit::impose(process, "memory", ["memory.limit_in_bytes", "memory.max"], bytes)
    }

    /// Changes the limit to this value, in the unit of its file.
    pub fn change(&self, value: u64) {
        fs::write(self.group.join(self.file), value.to_string()).expect("the kernel accepts it");
    }

    /// `files` has the name of the limit in each version.
    fn impose(process: u32, controller: &str, files: [&'static str; 2], value: u64) -> Limit {
        let version_1 = Path::new(ROOT).join(controller);
        let (root, listed, limit) = match version_1.join(files[0]).exists() {
            true => (version_1, controller, files[0]),
            false => (ROOT.into(), "", files[1]),
        };
        let groups = fs::read_to_string(format!("/proc/{process}/cgroup")).expect("it runs");
        let origin = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == listed).then(|| root.join(path))
        });
        // A container may have its own cgroup mounted as the root.
        let origin = origin.filter(|origin| origin.exists()).unwrap_or_else(|| root.clone());
        // In version 1 it stays within the limits of the test. In version 2 a group with processes can have no such
        // child.
        let parent = if listed.is_empty() { &root } else { &origin };
        let imposed = Limit {
            process,
            group: parent.join(format!("ringfort-test-{process}")),
            file: limit,
            origin,
        };
        fs::create_dir(&imposed.group)
            .and_then(|()| fs::write(imposed.group.join(limit), value.to_string()))
            .and_then(|()| fs::write(imposed.group.join("cgroup.procs"), process.to_string()))
            .unwrap_or_else(|error| {
                panic!("this needs writable cgroups with the controller `{controller}`: {error}")
            });
        imposed
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        // The process may have ended.
        let _ = fs::write(self.origin.join("cgroup.procs"), self.process.to_string());
        if let Err(error) = fs::remove_dir(&self.group) {
            eprintln!("cannot remove {}: {error}", self.group.display());
        }
    }
}
