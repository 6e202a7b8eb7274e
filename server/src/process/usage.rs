//! Process statistics from the operating system.
//!
//! Read from procfs; on systems without it all numbers are zero.

use std::sync::LazyLock;

/// Memory of this process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Process {
    /// Resident memory.
    pub(crate) resident_bytes: u64,
    /// The peak of resident memory.
    pub(crate) resident_bytes_peak: u64,
    /// The machine's memory.
    pub(crate) machine_bytes: u64,
}

/// Clock ticks in procfs: 100 a second on every Linux that Rust supports, whatever the kernel's HZ.
const TICKS_PER_SECOND: f64 = 100.0;

impl Process {
    /// Reads the current values.
    pub(crate) fn now() -> Process {
        // Each file costs tens of microseconds, and the machine's memory hardly ever changes.
        static MEMORY: LazyLock<String> = LazyLock::new(|| file("/proc/meminfo"));
        parse(&file("/proc/self/status"), &MEMORY)
    }
}

/// CPU time of this process in user mode and in the kernel, in seconds.
pub(crate) fn process_seconds() -> [f64; 2] {
    cpu_seconds(&file("/proc/self/stat"))
}

/// CPU time of the main thread in user mode and in the kernel, in seconds.
pub(crate) fn main_thread_seconds() -> [f64; 2] {
    let path = format!("/proc/self/task/{}/stat", std::process::id());
    cpu_seconds(&file(&path))
}

/// The system's name and version, as Redis shows them.
pub(crate) fn os() -> String {
    static RELEASE: LazyLock<String> = LazyLock::new(|| file("/proc/sys/kernel/osrelease"));
    let name = if cfg!(target_os = "linux") { "Linux" } else { std::env::consts::OS };
    format!("{name} {} {}", RELEASE.trim(), std::env::consts::ARCH)
}

fn file(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn parse(status: &str, memory: &str) -> Process {
    Process {
        resident_bytes: kilobytes(status, "VmRSS:"),
        resident_bytes_peak: kilobytes(status, "VmHWM:"),
        machine_bytes: kilobytes(memory, "MemTotal:"),
    }
}

/// CPU time in user mode and in the kernel, from the file `stat` of a process or thread.
fn cpu_seconds(stat: &str) -> [f64; 2] {
    // The command's name is in parentheses and may contain any character. The fields after it are
    // numbered from 3.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
    [14, 15].map(|field| {
        let ticks: f64 = fields.get(field - 3).and_then(|ticks| ticks.parse().ok()).unwrap_or(0.0);
        ticks / TICKS_PER_SECOND
    })
}

/// The number of bytes in a line such as `VmRSS:   1234 kB`.
fn kilobytes(text: &str, key: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(key));
    let number = value.and_then(|value| value.split_whitespace().next()?.parse::<u64>().ok());
    number.unwrap_or(0) * 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn procfs_is_parsed_according_to_proc_5() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 250 125 0 0 20 0";
        let process = parse("VmHWM:\t  2048 kB\nVmRSS:\t  1024 kB\n", "MemTotal: 4 kB\n");
        assert_eq!(process.resident_bytes, 1 << 20);
        assert_eq!(process.resident_bytes_peak, 2 << 20);
        assert_eq!(process.machine_bytes, 4096);
        assert_eq!(cpu_seconds(stat), [2.5, 1.25]);
    }

    #[test]
    fn without_procfs_everything_is_zero() {
        let process = parse("", "");
        assert_eq!((process.resident_bytes, cpu_seconds("")), (0, [0.0; 2]));
    }
}
