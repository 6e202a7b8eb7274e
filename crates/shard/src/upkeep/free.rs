//! The thread that frees, for all shards of a process, the memory of large discarded values: big collections, flushed
//! databases.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};

use keyspace::{Discarded, Keyspace};
use metrics::Metrics;
use metrics::stats::{Stats, count};
use parking_lot::Mutex;

/// Discarded values that wait to be freed. When the queue is full, the thread that discarded a
/// value frees it. This slows down the writes, and so bounds the queue's memory.
const WAITING_MAX: usize = 1024;

type Queue = SyncSender<(Discarded, Arc<Metrics>)>;

static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

/// Has the thread free what this keyspace discards.
pub(crate) fn start(keyspace: &Keyspace, metrics: Arc<Metrics>) -> io::Result<()> {
    let queue = queue()?;
    keyspace.discard_to(move |discarded| {
        count(&metrics.stats.discarded, discarded.keys() as u64);
        if let Err(
            TrySendError::Full((discarded, _)) | TrySendError::Disconnected((discarded, _)),
        ) = queue.try_send((discarded, metrics.clone()))
        {
            free(discarded, &metrics.stats);
        }
    });
    Ok(())
}

/// Starts the thread at the first call.
fn queue() -> io::Result<Queue> {
    let mut queue = QUEUE.lock();
    if let Some(queue) = &*queue {
        return Ok(queue.clone());
    }
    let (sender, receiver): (Queue, _) = sync_channel(WAITING_MAX);
    let work =
        || receiver.into_iter().for_each(|(discarded, metrics)| free(discarded, &metrics.stats));
    std::thread::Builder::new().name("free".into()).spawn(work)?;
    Ok(queue.insert(sender).clone())
}

fn free(discarded: Discarded, stats: &Stats) {
    let keys = discarded.keys() as u64;
    drop(discarded);
    count(&stats.freed, keys);
    stats.discarded.fetch_sub(keys, Ordering::Release);
}
