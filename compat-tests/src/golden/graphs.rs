//! The stored graph of the index `points` in `write.txt`.
//!
//! A replica builds a graph anew if it cannot read the file, so no reply shows that a format was lost.

use std::path::Path;
use std::time::Duration;

use crate::process::Process;
use crate::{disk, wait};

/// Most of the index's vectors: a few were changed after the graph was stored.
const LOADED_MIN: u64 = 490;
const LIMIT: Duration = Duration::from_secs(60);

/// Waits until so many replicas in a folder have stored it.
pub(super) fn wait_until_stored(data: &Path, replicas: usize) {
    let is_graph = |file: &Path| {
        file.extension().is_none() && file.parent().is_some_and(|folder| folder.ends_with("graphs"))
    };
    wait::until_true("graphs to be stored", LIMIT, || {
        disk::files(data).iter().filter(|file| is_graph(file)).count() >= replicas
    });
}

/// Panics unless a server takes the graph from its file.
pub fn expect_loaded(server: &Process) {
    let loaded: u64 = wait::until("the stored graph to be loaded", LIMIT, || {
        let log = server.log();
        log.split_once(" vectors have their links from")?.0.rsplit(' ').next()?.parse().ok()
    });
    assert!(loaded >= LOADED_MIN, "only {loaded} vectors have their stored links");
}
