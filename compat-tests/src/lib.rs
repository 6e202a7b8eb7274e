//! The library of the black-box tests: processes under test, clients, and checkers.
//!
//! Imports none of Ringfort's crates, and has a RESP client of its own, so that a mistake in Ringfort's code
//! cannot hide itself. Every process listens on free ports, keeps its files in a temporary folder, and is
//! killed when the value that started it is dropped.

pub mod balancer;
pub mod bare_sync;
pub mod cgroup;
pub mod client;
pub mod clients;
pub mod cluster;
pub mod cluster_client;
pub mod cost;
pub mod delay;
pub mod disk;
pub mod etcd;
pub mod faults;
pub mod fleet;
pub mod golden;
pub mod gray;
pub mod histories;
pub mod http;
pub mod image;
mod io_threads;
mod kept_logs;
pub mod load;
pub mod loopback;
pub mod machines;
pub mod minio;
pub mod network;
pub mod overload;
pub mod ports;
pub mod process;
pub mod random;
mod reader;
pub mod redis;
pub mod register;
pub mod resp;
pub mod section;
mod slow_syncs;
pub mod standalone;
pub mod storage;
pub mod table;
pub mod timing;
pub mod tracer;
pub mod trials;
pub mod up;
pub mod wait;
pub mod words;

/// The name of the test whose thread this is. `None` in other threads, and in the programs of `src/bin`.
fn test_name() -> Option<String> {
    std::thread::current().name().filter(|name| name.contains("::")).map(String::from)
}

/// Panics in a test that `cargo test` runs, since that has to pass for an ordinary user.
fn expect_marked_for_root() {
    let is_marked = std::env::args().any(|word| word == "--ignored" || word == "--include-ignored");
    assert!(is_marked || test_name().is_none(), "mark this test as one that needs root");
}
