//! Limits the patterns that a command compares with the names of all settings or commands.

use keyspace::Args;
use resp::Reply;

/// A pattern may be read once for each byte of each name. Each counts with so many bytes more, for its own results.
const OVERHEAD_BYTES: usize = 32;
const BYTES_MAX: usize = 64 << 10;

/// More can take too long for a thread that serves other clients.
const QUICK_BYTES_MAX: usize = 256;

/// Runs work that matches these patterns. The error is the reply if they are too long.
pub(super) fn matching<T>(
    patterns: Args<'_>,
    work: impl FnOnce() -> T,
) -> Result<T, Reply<'static>> {
    match patterns.iter().map(|pattern| OVERHEAD_BYTES + pattern.len()).sum::<usize>() {
        ..=QUICK_BYTES_MAX => Ok(work()),
        bytes if bytes <= BYTES_MAX => Ok(base::long_work::run(work)),
        _ => Err(Reply::error("ERR the patterns are too many or too long: send less than 64 KB")),
    }
}
