//! See `fuzz/targets/request.rs`.

#![no_main]

#[path = "../targets/request.rs"]
mod target;

libfuzzer_sys::fuzz_target!(|input: &[u8]| target::run(input));
