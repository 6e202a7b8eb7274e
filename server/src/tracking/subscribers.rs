//! Tells nodes of other shards which keys this leader changes, for their clients that cache (`other_shards`).
//!
//! Invariant: a subscriber gets every change, or its stream ends.

use bytes::Bytes;
use parking_lot::Mutex;
use proto::forward::Changes;
use shard::ClientEvents;
use tokio::sync::mpsc;

/// Far more than the nodes of a cluster, each of which subscribes once.
const SUBSCRIBERS_MAX: usize = 4096;

/// Messages that may wait for one subscriber.
const MESSAGES_MAX: usize = 256;

/// An entry with more bytes of keys is reported as a change of all keys.
const KEYS_BYTES_MAX: usize = 256 * 1024;

/// See the module's documentation.
#[derive(Default)]
pub struct Subscribers(Mutex<Vec<mpsc::Sender<Changes>>>);

impl Subscribers {
    pub(super) fn add(&self) -> Option<mpsc::Receiver<Changes>> {
        let (mut all, (sender, changes)) = (self.0.lock(), mpsc::channel(MESSAGES_MAX));
        (all.len() < SUBSCRIBERS_MAX).then(|| {
            all.push(sender);
            changes
        })
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Reports an entry's changes; `is_ours`: this node proposed it. Another leader's entry may be applied here before
    /// that leader's reads see it.
    pub fn report(&self, events: &ClientEvents, is_ours: bool) {
        if self.count() == 0 || (events.changed.is_empty() && !events.emptied) {
            return;
        }
        let bytes: usize = events.changed.iter().map(|(key, _)| key.len()).sum();
        if !is_ours {
            self.end();
        } else if events.emptied || bytes > KEYS_BYTES_MAX {
            self.report_all();
        } else {
            let (keys, writers) = events
                .changed
                .iter()
                .map(|(key, writer)| (Bytes::from(key.clone()), *writer))
                .unzip();
            self.send(&Changes { keys, writers, all: false });
        }
    }

    /// Reports that any key may have changed.
    pub fn report_all(&self) {
        self.send(&Changes { all: true, ..Changes::default() });
    }

    /// Shows that this node still leads.
    pub(super) fn confirm(&self) {
        self.send(&Changes::default());
    }

    /// Ends all streams.
    pub fn end(&self) {
        self.0.lock().clear();
    }

    fn send(&self, changes: &Changes) {
        self.0.lock().retain(|subscriber| subscriber.try_send(changes.clone()).is_ok());
    }
}
