//! Tests of the crate's public interface.

// A panic in a helper function fails the test, as it should.
#![allow(clippy::unwrap_used)]

mod admin_client;
mod machines;
mod moves;
