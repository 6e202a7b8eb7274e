//! Checks that a busy machine can fail although the server is right: a time limit, a rate, an election.
//!
//! `cargo xtask test` runs a test once more, alone, if it failed only by these (`xtask/src/suite/flaky.rs`).
//!
//! Invariant: no check here can fail because of a lost write, a wrong reply or replicas that differ. A wait for a key
//! or for a certain reply can, and uses [`crate::wait`]. A test checks its data first where it can, since a failure of
//! timing ends it.

use std::time::Duration;

use crate::wait;

/// How the message of every failure here begins.
const MARK: &str = "TIMING: ";

/// Panics with `otherwise` unless a condition holds that is only about times, rates or elections.
#[track_caller]
pub fn expect(holds: bool, otherwise: &str) {
    assert!(holds, "{MARK}{otherwise}");
}

/// [`wait::until`] for an election, or for a process to start or to stop.
#[track_caller]
pub fn until<T>(what: &str, limit: Duration, poll: impl FnMut() -> Option<T>) -> T {
    match wait::within(limit, poll) {
        Some(found) => found,
        None => panic!("{MARK}timed out after {limit:?}, waiting for {what}"),
    }
}

/// [`until`] for a plain condition.
#[track_caller]
pub fn until_true(what: &str, limit: Duration, mut poll: impl FnMut() -> bool) {
    until(what, limit, || poll().then_some(()));
}
