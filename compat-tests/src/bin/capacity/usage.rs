//! What a machine takes of its host.

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SYNC_PAUSE: Duration = Duration::from_millis(10);

/// Appends to a file and syncs it until it is stopped. Returns the longest turn, without its pause.
pub(crate) fn longest_sync(path: &Path, is_stopped: &AtomicBool) -> Duration {
    let (mut file, mut longest) =
        (fs::File::create(path).expect("the folder is writable"), Duration::ZERO);
    while !is_stopped.load(Ordering::Relaxed) {
        let begun = Instant::now();
        file.write_all(&[1; 100]).and_then(|()| file.sync_data()).expect("the disk works");
        std::thread::sleep(SYNC_PAUSE);
        longest = longest.max(begun.elapsed().saturating_sub(SYNC_PAUSE));
    }
    longest
}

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
