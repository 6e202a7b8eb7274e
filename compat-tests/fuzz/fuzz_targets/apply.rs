//! See `fuzz/targets/apply.rs`.

#![no_main]

#[path = "../targets/apply.rs"]
mod target;

libfuzzer_sys::fuzz_target!(|input: &[u8]| target::run(input));
