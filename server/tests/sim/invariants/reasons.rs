//! A server ends by itself only if its disk has failed, or to start over after other replicas have found that
//! its data differ, which `comparisons` checks. Any other fatal error is a violation, such as a log that begins
//! after the last checkpoint.

use std::io::ErrorKind;

use super::Host;
use super::comparisons::starts_over;
use crate::node::ASKED;

/// Whether a server ended because its disk is corrupt. Then it must never run again.
pub fn is_refusal(why: &str) -> bool {
    why.contains(" is corrupt at offset ")
}

/// Checks the reason that a server gave when it ended.
pub fn check(host: Host, why: &str) -> Result<(), String> {
    // The errors of the simulated disks.
    let disk = [ErrorKind::StorageFull, ErrorKind::Other].map(|kind| kind.to_string());
    if why == ASKED || starts_over(why) || disk.iter().any(|error| why.ends_with(error)) {
        return Ok(());
    }
    Err(format!("reasons: node {} ended by itself: {why}", host + 1))
}
