//! Keeps the logs of a failed test or fault round in `target/failed-runs`, and names the folder after the failure.
//!
//! They are copied when the thread that started the processes panics, before any temporary folder is deleted. So the
//! logs of processes that had already ended are among them.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::UNIX_EPOCH;

use crate::standalone::target;

/// The end of a log that is kept: hours of a node's messages.
const LOG_BYTES_MAX: u64 = 16 << 20;
/// `ringfort up` and machines keep their nodes' logs a few folders down.
const DEPTH_MAX: usize = 4;

thread_local! {
    /// The folders in which this thread has started processes.
    static FOLDERS: RefCell<Vec<PathBuf>> = const { RefCell::new(Vec::new()) };
}

/// Keeps the logs in and below this folder if the calling thread panics.
pub(crate) fn watch(dir: &Path) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            report(panic);
            keep(&FOLDERS.try_with(|folders| folders.borrow().clone()).unwrap_or_default());
        }));
    });
    FOLDERS.with_borrow_mut(|folders| {
        folders.retain(|known| known != dir && known.exists());
        folders.push(dir.to_owned());
    });
}

fn keep(folders: &[PathBuf]) {
    let name = std::thread::current().name().unwrap_or("run").replace("::", "-");
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let kept = target().join("failed-runs").join(format!("{name}-{now_ms}"));
    for (number, folder) in folders.iter().enumerate() {
        copy_logs(folder, &kept.join(number.to_string()), DEPTH_MAX);
    }
    if kept.exists() {
        eprintln!("the logs of this run are in {}", kept.display());
    }
}

fn copy_logs(from: &Path, to: &Path, depth: usize) {
    for entry in fs::read_dir(from).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            // That one has the Raft log.
            if depth > 0 && name != "log" {
                copy_logs(&path, &to.join(name), depth - 1);
            }
        } else if path.extension().is_some_and(|extension| extension == "log")
            && let Err(error) =
                fs::create_dir_all(to).and_then(|()| copy_end(&path, &to.join(name)))
        {
            eprintln!("cannot keep {}: {error}", path.display());
        }
    }
}

fn copy_end(from: &Path, to: &Path) -> io::Result<()> {
    let mut log = File::open(from)?;
    log.seek(SeekFrom::Start(log.metadata()?.len().saturating_sub(LOG_BYTES_MAX)))?;
    io::copy(&mut log, &mut File::create(to)?).map(drop)
}
