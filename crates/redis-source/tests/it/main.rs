//! Follows real servers, whose connections break and which are killed. A target in memory applies
//! the events, and has to have the source's data afterwards.

// What fails in a helper fails the test.
#![allow(clippy::unwrap_used)]

mod changes;
mod failover;
mod refusals;
mod server;
mod target;
