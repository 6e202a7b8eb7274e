//! A thread that frees the memory of large discarded values: big collections, flushed databases.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{TrySendError, sync_channel};

use keyspace::{Discarded, Keyspace};

use metrics::Metrics;
use metrics::stats::{Stats, count};

/// Discarded values that wait to be freed. When the queue is full, the thread that discarded a
/// value frees it. This slows down the writes, and so bounds the queue's memory.
const WAITING_MAX: usize = 1024;

/// Starts the thread. It ends when the keyspace is dropped.
pub(crate) fn start(keyspace: &Keyspace, metrics: Arc<Metrics>) -> io::Result<()> {
    let (sender, receiver) = sync_channel::<Discarded>(WAITING_MAX);
    let freed = metrics.clone();
    std::thread::Builder::new().name("free".into()).spawn(move || {
        while let Ok(discarded) = receiver.recv() {
            free(discarded, &freed.stats);
        }
    })?;
    keyspace.discard_to(move |discarded| {
        count(&metrics.stats.discarded, discarded.keys() as u64);
        match sender.try_send(discarded) {
            Ok(()) => {}
            Err(TrySendError::Full(discarded) | TrySendError::Disconnected(discarded)) => {
                free(discarded, &metrics.stats);
            }
        }
    });
    Ok(())
}

fn free(discarded: Discarded, stats: &Stats) {
    let keys = discarded.keys() as u64;
    drop(discarded);
    count(&stats.freed, keys);
    stats.discarded.fetch_sub(keys, Ordering::Release);
}
