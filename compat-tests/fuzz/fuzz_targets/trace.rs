//! See `fuzz/targets/trace.rs`.
//!
//! The tracer is a program and not a library, so its source files are included here.

#![no_main]
#![expect(dead_code, unused_imports, reason = "the tracer uses more of its modules")]

#[path = "../../../ebpf/src/client/mod.rs"]
mod client;
#[path = "../../../ebpf/src/fingerprint.rs"]
mod fingerprint;
#[path = "../../../ebpf/src/grpc/mod.rs"]
mod grpc;
#[path = "../../../ebpf/src/http2/mod.rs"]
mod http2;
#[path = "../targets/trace.rs"]
mod target;
#[path = "../../../ebpf/src/tcp/mod.rs"]
mod tcp;
#[path = "../../../ebpf/src/wire/mod.rs"]
mod wire;

libfuzzer_sys::fuzz_target!(|input: &[u8]| target::run(input));
