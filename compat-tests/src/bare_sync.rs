//! Measures how long the disk stalls beside Ringfort. No write can be acknowledged faster than that.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SYNC_PAUSE: Duration = Duration::from_millis(10);

/// Appends to a file and syncs it until it is stopped. Returns the longest turn, without its pause.
pub fn longest(path: &Path, is_stopped: &AtomicBool) -> Duration {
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
