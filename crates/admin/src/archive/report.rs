//! Progress reports of a backup.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::checkpoints::UploadProgress;
use crate::error::{Error, Result};
use crate::moment::shown;
use crate::progress::Bar;

/// How far a backup is.
pub(super) struct Report {
    pub(super) is_json: bool,
    /// The last moment that can be restored.
    pub(super) until_ms: Option<u64>,
    pub(super) shards: usize,
    /// By this run.
    pub(super) stored_bytes: u64,
    pub(super) errors: Vec<String>,
}

impl Report {
    pub(super) fn print(&self) {
        let Report { shards, stored_bytes, errors, .. } = self;
        if self.is_json {
            let until_ms = self.until_ms.unwrap_or(0);
            let line = serde_json::json!({
                "until": shown(until_ms), "until_ms": until_ms, "shards": shards,
                "stored_bytes": stored_bytes, "errors": errors,
            });
            return println!("{line}");
        }
        if let Some(error) = errors.first() {
            eprintln!("{error}; trying again");
        }
        match self.until_ms {
            Some(ms) => println!(
                "all writes until {} are stored ({stored_bytes} bytes by this run)",
                shown(ms)
            ),
            None => println!("nothing can be restored yet: every shard needs a checkpoint first"),
        }
    }

    /// Updates the bar, or prints a line where there is none.
    pub(super) fn show_upload(&self, upload: &UploadProgress, bar: &Bar) {
        if bar.is_visible() {
            bar.set(upload.done.load(Ordering::Relaxed), upload.bytes.load(Ordering::Relaxed));
        } else {
            self.print_upload(upload);
        }
    }

    /// Prints how much of the checkpoints is stored. What has not changed counts as read.
    fn print_upload(&self, upload: &UploadProgress) {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let bytes = load(&upload.bytes);
        // The stream is larger than the data, because of its framing.
        let done = load(&upload.done).min(bytes);
        if self.is_json {
            println!(
                "{}",
                serde_json::json!({ "checkpoint_bytes": bytes, "checkpoint_bytes_done": done })
            );
        } else {
            println!("storing checkpoints: {done} of at most {bytes} bytes");
        }
    }

    /// Writes it for `--report`, with the size of the archive.
    pub(super) fn write(&self, path: &Path, bytes: u64) -> Result<()> {
        let until_ms = self.until_ms.unwrap_or(0);
        let report = serde_json::json!({
            "until": shown(until_ms), "until_ms": until_ms, "stored_bytes": self.stored_bytes, "bytes": bytes,
        });
        // Not replaced by a new file: it may be mounted, as the termination message of a container is.
        std::fs::write(path, format!("{report}\n"))
            .map_err(|error| Error::file("write", path, error))
    }
}
