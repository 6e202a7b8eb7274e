//! See `fuzz/targets/query.rs`.

#![no_main]

#[expect(dead_code, reason = "the tests use its seeds")]
#[path = "../targets/query.rs"]
mod target;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    target::run(input);
});
