//! What a machine takes of its host.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The most resident memory of a process since the last call.
pub(crate) fn peak_memory_bytes(process: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("a running process");
    let kib: Option<u64> = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    fs::write(format!("/proc/{process}/clear_refs"), "5").expect("the peak can be reset");
    1024 * kib.expect("the process has not ended")
}

pub(crate) fn descriptors(process: u32) -> u64 {
    fs::read_dir(format!("/proc/{process}/fd")).expect("a running process").count() as u64
}

/// The blocks of a folder whose files come and go.
pub(crate) fn disk_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
        found => found.map_or(0, |found| found.blocks() * 512),
    };
    entries.map(bytes).sum()
}
