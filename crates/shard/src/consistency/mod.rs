//! Compares the data of a shard's replicas regularly.
//!
//! After each of its checkpoints, and at the latest after one to ten minutes, a shard's leader
//! chooses a log index a little ahead ([`driver`]). Every replica pins its state directly after
//! that entry ([`pin_point`]) and digests what changed since the last time ([`digester`]). A
//! replica that differs from a majority is wrong ([`comparison`]). This is logged, and the replica
//! is refilled from the leader.
//!
//! None of this is replicated in the log. A replica whose version does not know the call is left
//! out.
//!
//! Leaves out: slots that are being imported from another shard, until they are served.

mod access_reports;
mod comparison;
mod digester;
mod driver;
mod pin_point;
use ::proto::consistency as proto;
mod service;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keyspace::Keyspace;
use parking_lot::Mutex;
use raft::{Group, Identity, Peers};

pub(crate) use self::access_reports::report_accesses;
use self::digester::Digester;
pub(crate) use self::driver::run;
pub(crate) use self::service::ConsistencyService;
use crate::clock::uptime_ms;
use crate::propose::Batcher;
use crate::slots::Slots;

/// This replica's part in comparisons, and its last result.
pub(crate) struct Consistency {
    digester: Digester,
    /// How its data differ from the other replicas'; empty: no known difference.
    difference: Mutex<String>,
    /// Comparisons that it took part in since the process started.
    compared: AtomicU64,
    /// When the last one ended, or the replica started, by [`uptime_ms`].
    compared_at_ms: AtomicU64,
}

impl Consistency {
    /// For a replica with these data.
    pub(crate) fn new(keyspace: Arc<Keyspace>, slots: Arc<Slots>) -> Consistency {
        Consistency {
            digester: Digester::new(keyspace, slots),
            difference: Mutex::default(),
            compared: AtomicU64::new(0),
            compared_at_ms: AtomicU64::new(uptime_ms()),
        }
    }

    /// Called by apply before each entry.
    pub(crate) fn before_entry(&self, index: u64) {
        self.digester.pin_point.before(index);
    }

    /// Called before the whole state is replaced.
    pub(crate) fn begin_replacing(&self) {
        self.digester.pin_point.replacing();
    }

    /// Called when the state was replaced by one with all entries up to `index`.
    pub(crate) fn replaced(&self, index: u64) {
        self.digester.pin_point.replaced(index);
        self.difference.lock().clear();
    }

    /// How this replica's data differ from the others', as the end of a sentence; empty: no known
    /// difference.
    pub(crate) fn difference(&self) -> String {
        self.difference.lock().clone()
    }

    /// Comparisons that this replica took part in.
    pub(crate) fn compared(&self) -> u64 {
        self.compared.load(Ordering::Relaxed)
    }

    /// The time since its last comparison, or since its start.
    pub(crate) fn age_ms(&self) -> u64 {
        uptime_ms().saturating_sub(self.compared_at_ms.load(Ordering::Relaxed))
    }

    /// Slots that were digested for comparisons, because they had changed.
    pub(crate) fn digested(&self) -> u64 {
        self.digester.digested.load(Ordering::Relaxed)
    }

    fn note(&self, difference: String) {
        self.compared.fetch_add(1, Ordering::Relaxed);
        self.compared_at_ms.store(uptime_ms(), Ordering::Relaxed);
        *self.difference.lock() = difference;
    }
}

/// The handles that the driver and the service need.
#[derive(Clone)]
pub(crate) struct ComparedReplica {
    pub(crate) identity: Identity,
    pub(crate) peers: Peers,
    pub(crate) group: Group,
    pub(crate) keyspace: Arc<Keyspace>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) consistency: Arc<Consistency>,
}
