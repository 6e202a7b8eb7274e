//! See `fuzz/targets/payload.rs`.

#![no_main]

#[path = "../targets/payload.rs"]
mod target;

libfuzzer_sys::fuzz_target!(|input: &[u8]| target::run(input));
