//! Loads `bpf/capture.c`, which copies segments in the kernel, and reads them.

use std::fs::File;
use std::path::{Path, PathBuf};

use aya::maps::{Array, MapData, PerCpuArray, RingBuf};
use aya::programs::{CgroupAttachMode, CgroupSkb, CgroupSkbAttachType};
use aya::{Ebpf, EbpfLoader};

use super::{Losses, Options};
use crate::error::TraceError;
use crate::tcp::{Role, Segment};

/// Compiled from `bpf/capture.c` by `cargo xtask bpf`, and committed, so that building needs no
/// clang.
static OBJECT: &[u8] = aya::include_bytes_aligned!("../../bpf/capture.o");

/// Indexes in the program's array of counts: `enum count` in `bpf/capture.c`.
const LOST: u32 = 0;
const LOST_BYTES: u32 = 1;
const UNREADABLE: u32 = 2;

/// The capabilities that loading a program needs, and their bits in `CapEff`.
const CAPABILITIES: [(&str, u32); 3] =
    [("CAP_BPF", 39), ("CAP_NET_ADMIN", 12), ("CAP_PERFMON", 38)];
const CAP_SYS_ADMIN: u32 = 21;

/// A running capture; it ends when this is dropped.
pub struct Capture {
    segments: RingBuf<MapData>,
    roles: Array<MapData, u8>,
    counts: PerCpuArray<MapData, u64>,
    /// The programs and their links to the cgroup; `None` once stopped.
    programs: Option<Ebpf>,
}

impl Capture {
    /// Loads and attaches the programs; nothing is captured until a port has a role.
    pub fn start(options: &Options) -> Result<Capture, TraceError> {
        let (path, cgroup) = open(options.cgroup.as_deref())?;
        let callers_too = u32::from(options.callers_too);
        let mut programs = EbpfLoader::new()
            .override_global("callers_too", &callers_too, true)
            .map_max_entries("segments", options.buffer_bytes)
            .load(OBJECT)
            .map_err(explain)?;
        let directions =
            [("incoming", CgroupSkbAttachType::Ingress), ("outgoing", CgroupSkbAttachType::Egress)];
        for (name, direction) in directions {
            attach(&mut programs, name, direction, &cgroup, &path)?;
        }
        let mut map = |name| programs.take_map(name).expect("capture.c has it");
        Ok(Capture {
            segments: map("segments").try_into().map_err(explain)?,
            roles: map("roles").try_into().map_err(explain)?,
            counts: map("counts").try_into().map_err(explain)?,
            programs: Some(programs),
        })
    }

    /// Captures what crosses this port from now on.
    pub fn set_role(&mut self, port: u16, role: Role) -> Result<(), TraceError> {
        self.roles.set(port.into(), role.number(), 0).map_err(explain)
    }

    /// Stops capturing; segments that are in the buffer can still be read.
    pub fn stop(&mut self) {
        self.programs = None;
    }

    /// Emits at most `count_max` segments; returns how many there were.
    pub fn read(&mut self, count_max: usize, emit: &mut dyn FnMut(&Segment<'_>)) -> usize {
        for count in 0..count_max {
            let Some(record) = self.segments.next() else { return count };
            let segment = Segment::read(&record).expect("capture.c and Segment agree");
            emit(&segment);
        }
        count_max
    }

    /// The current time by CLOCK_BOOTTIME, which also stamps the segments.
    pub fn now_ns() -> u64 {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
    }

    /// What was lost since the start.
    pub fn losses(&self) -> Losses {
        let sum = |index| -> u64 {
            self.counts.get(&index, 0).map(|counts| counts.iter().sum()).unwrap_or_default()
        };
        Losses { segments: sum(LOST), bytes: sum(LOST_BYTES), unreadable: sum(UNREADABLE) }
    }
}

/// Opens the cgroup whose sockets are traced; `None` stands for the whole machine or container.
pub(super) fn open(cgroup: Option<&Path>) -> Result<(PathBuf, File), TraceError> {
    let path = cgroup.map(Path::to_owned).or_else(super::cgroup_mount);
    let path = path.ok_or_else(|| {
        TraceError::Usage("no cgroup2 is mounted: pass a cgroup with --cgroup".into())
    })?;
    let file =
        File::open(&path).map_err(|error| TraceError::Io(path.display().to_string(), error))?;
    Ok((path, file))
}

/// Loads a program and attaches it to a cgroup.
pub(super) fn attach(
    programs: &mut Ebpf,
    name: &str,
    direction: CgroupSkbAttachType,
    cgroup: &File,
    path: &Path,
) -> Result<(), TraceError> {
    let program = programs.program_mut(name).expect("the object has it");
    let program: &mut CgroupSkb = program.try_into().map_err(explain)?;
    program.load().map_err(explain)?;
    // A link coexists with other programs on the cgroup, and takes no flags.
    let attached = program.attach(cgroup, direction, CgroupAttachMode::Single);
    let failed = |error| format!("cannot attach to {}: {}", path.display(), chain(&error));
    attached.map(|_| ()).map_err(failed).map_err(TraceError::Unsupported)
}

/// Reports the missing capabilities if there are any, else the kernel's reason.
pub(super) fn explain(error: impl std::error::Error) -> TraceError {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let missing = missing_capabilities(&status);
    if missing.is_empty() {
        return TraceError::Unsupported(format!(
            "the kernel rejected the BPF program: {}",
            chain(&error)
        ));
    }
    TraceError::MissingCapabilities(missing)
}

/// An error with its causes. The verifier's log has some thousand lines, and the reason at its end.
fn chain(error: &dyn std::error::Error) -> String {
    const LINES_MAX: usize = 6;
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    let lines: Vec<&str> = text.lines().collect();
    match lines.len() {
        0..=LINES_MAX => text,
        count => format!("{} ...\n{}", lines[0], lines[count - LINES_MAX..].join("\n")),
    }
}

fn missing_capabilities(status: &str) -> Vec<&'static str> {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let held = effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok()).unwrap_or(0);
    let holds = |bit: u32| held >> bit & 1 == 1;
    let missing = CAPABILITIES.iter().filter(|(name, bit)| {
        // CAP_SYS_ADMIN includes the other two, but not CAP_NET_ADMIN.
        !holds(*bit) && (*name == "CAP_NET_ADMIN" || !holds(CAP_SYS_ADMIN))
    });
    missing.map(|(name, _)| *name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_capabilities_are_listed() {
        assert_eq!(missing_capabilities("CapEff:\t0000000000000000").len(), 3);
        assert!(missing_capabilities("CapEff:\t000001ffffffffff").is_empty());
        let old_style = "CapInh:\t0\nCapEff:\t0000000000201000\n";
        assert!(missing_capabilities(old_style).is_empty());
    }
}
