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
pub use ::proto::consistency as proto;
mod service;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keyspace::Keyspace;
use parking_lot::Mutex;
use raft::{Group, Identity, Peers};

pub use self::access_reports::report_accesses;
use self::digester::Digester;
pub use self::driver::run;
pub use self::service::ConsistencyService;
use crate::batch::Batcher;
use crate::local_shard::LocalShard;
use crate::migration::Slots;

/// This replica's part in comparisons, and its last result.
pub struct Consistency {
    digester: Digester,
    /// How its data differ from the other replicas'; empty: no known difference.
    difference: Mutex<String>,
    /// Comparisons that it took part in since the process started.
    compared: AtomicU64,
}

impl Consistency {
    /// For a replica with these data.
    pub fn new(keyspace: Arc<Keyspace>, slots: Arc<Slots>) -> Consistency {
        Consistency {
            digester: Digester::new(keyspace, slots),
            difference: Mutex::default(),
            compared: AtomicU64::new(0),
        }
    }

    /// Called by apply before each entry.
    pub fn before_entry(&self, index: u64) {
        self.digester.pin_point.before(index);
    }

    /// Called before the whole state is replaced.
    pub fn begin_replacing(&self) {
        self.digester.pin_point.replacing();
    }

    /// Called when the state was replaced by one with all entries up to `index`.
    pub fn replaced(&self, index: u64) {
        self.digester.pin_point.replaced(index);
        self.difference.lock().clear();
    }

    /// How this replica's data differ from the others', as the end of a sentence; empty: no known
    /// difference.
    pub fn difference(&self) -> String {
        self.difference.lock().clone()
    }

    /// Comparisons that this replica took part in.
    pub fn compared(&self) -> u64 {
        self.compared.load(Ordering::Relaxed)
    }

    /// Slots that were digested for comparisons, because they had changed.
    pub fn digested(&self) -> u64 {
        self.digester.digested.load(Ordering::Relaxed)
    }

    fn note(&self, difference: String) {
        self.compared.fetch_add(1, Ordering::Relaxed);
        *self.difference.lock() = difference;
    }
}

/// The handles that the driver and the service need.
#[derive(Clone)]
pub struct ComparedReplica {
    identity: Identity,
    peers: Peers,
    group: Group,
    keyspace: Arc<Keyspace>,
    batcher: Arc<Batcher>,
    consistency: Arc<Consistency>,
}

impl ComparedReplica {
    /// The replica on this node.
    pub fn of(local: &LocalShard) -> ComparedReplica {
        ComparedReplica {
            identity: local.identity.clone(),
            peers: local.peers.clone(),
            group: local.group.clone(),
            keyspace: local.keyspace.clone(),
            batcher: local.batcher.clone(),
            consistency: local.consistency.clone(),
        }
    }
}
