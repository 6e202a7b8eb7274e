//! Frees the blocks of removed files in small steps, on a thread of its own.
//!
//! A file system frees a file in one transaction of its journal, which takes a second for a few gigabytes, and the
//! log's syncs would wait for it. An open file keeps its blocks without its name, so only that is removed at once. If
//! the process dies, the system frees the rest.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::volume::Volume;

/// Freed at once: a millisecond or two.
const STEP_BYTES: u64 = 8 << 20;
/// Between two steps, unless room is short.
const PAUSE: Duration = Duration::from_millis(5);
/// Files that wait, each with a descriptor. Further ones are freed by their caller.
const WAITING_MAX: usize = 256;

/// `None`: no thread could be started.
static QUEUE: LazyLock<Option<SyncSender<Removed>>> = LazyLock::new(|| {
    let (queue, queued) = sync_channel(WAITING_MAX);
    let work = || queued.into_iter().for_each(Removed::shred);
    std::thread::Builder::new().name("shredder".into()).spawn(work).ok().map(|_| queue)
});

/// A file without a name. Its bytes count as free.
struct Removed {
    file: File,
    bytes: u64,
    volume: Arc<Volume>,
}

/// Removes a file that nobody will read any more.
pub(super) fn remove(path: &Path, volume: &Arc<Volume>) -> io::Result<()> {
    let file = File::options().write(true).open(path);
    fs::remove_file(path)?;
    let Ok(file) = file else { return Ok(()) };
    // A copy of the folder may be made of hard links.
    let found = file.metadata().ok().filter(|found| found.len() > STEP_BYTES && is_nameless(found));
    if let Some(found) = found
        && let Some(queue) = &*QUEUE
    {
        volume.add_freeing(found.len());
        drop(queue.try_send(Removed { file, bytes: found.len(), volume: Arc::clone(volume) }));
    }
    Ok(())
}

#[cfg(unix)]
fn is_nameless(file: &fs::Metadata) -> bool {
    std::os::unix::fs::MetadataExt::nlink(file) == 0
}

#[cfg(not(unix))]
fn is_nameless(_: &fs::Metadata) -> bool {
    false
}

impl Removed {
    fn shred(mut self) {
        while self.bytes > STEP_BYTES {
            // The sync keeps the steps from joining in one transaction. After an error, closing frees the rest.
            let Ok(()) = self.file.set_len(self.bytes - STEP_BYTES) else { return };
            self.bytes -= STEP_BYTES;
            self.volume.remove_freeing(STEP_BYTES);
            let Ok(()) = self.file.sync_all() else { return };
            if !self.volume.is_short() {
                std::thread::sleep(PAUSE);
            }
        }
    }
}

impl Drop for Removed {
    fn drop(&mut self) {
        self.volume.remove_freeing(self.bytes);
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_removed_file_is_emptied_unless_it_has_another_name() {
        let dir = tempfile::tempdir().unwrap();
        let volume = Volume::of(dir.path()).unwrap();
        let [linked, link, only] = ["linked", "link", "only"].map(|name| dir.path().join(name));
        let files = [&linked, &only].map(|path| File::create(path).unwrap());
        files.iter().for_each(|file| file.set_len(5 * STEP_BYTES).unwrap());
        fs::hard_link(&linked, &link).unwrap();
        for path in [&linked, &only] {
            remove(path, &volume).unwrap();
            assert!(!path.exists());
        }
        let begun = std::time::Instant::now();
        while files[1].metadata().unwrap().len() > STEP_BYTES {
            assert!(begun.elapsed() < Duration::from_secs(60), "the file is not emptied");
            std::thread::sleep(PAUSE);
        }
        assert_eq!(fs::metadata(link).unwrap().len(), 5 * STEP_BYTES);
    }
}
