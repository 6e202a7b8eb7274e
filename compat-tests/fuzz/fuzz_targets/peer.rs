//! See `fuzz/targets/peer.rs`.
//!
//! The decoders are private to the crate, so its source files are included here.

#![no_main]
#![expect(dead_code, reason = "replicas use more of these modules")]

#[path = "../../../raft/src/checksum.rs"]
mod checksum;
#[path = "../targets/peer.rs"]
mod target;
#[path = "../../../raft/src/types.rs"]
mod types;
#[path = "../../../raft/src/wire.rs"]
mod wire;

use proto::raft as pb;

/// As the crate defines it.
type Level = u32;

libfuzzer_sys::fuzz_target!(|input: &[u8]| target::run(input));
