//! What a node keeps as the coordinator of transactions across shards. `across` works with it.

mod member;
mod waiting;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::transaction::Id;
use shard::Runner;
use tokio::sync::watch;

pub(crate) use self::member::{Member, Verdict};
use self::waiting::Queue;
pub(crate) use self::waiting::{SLOW_AFTER, Seat, State};

/// A node's state as a coordinator.
pub(crate) struct Coordinator {
    pub(crate) boot: u64,
    pub(crate) last_number: AtomicU64,
    pub(crate) queue: Queue,
    /// Threads that no batch uses now.
    pub(crate) runners: Mutex<Vec<Runner>>,
    /// By home: the outcomes that it need not keep, for the next step to it. Sent or dropped several times a second.
    pub(crate) forgettable: Mutex<BTreeMap<u32, Vec<Id>>>,
    pub(crate) waits: Waits,
}

impl Coordinator {
    pub(crate) fn new() -> Coordinator {
        Coordinator {
            boot: base::random::random_u64(),
            last_number: AtomicU64::new(0),
            queue: Queue::default(),
            runners: Mutex::default(),
            forgettable: Mutex::default(),
            waits: Waits::default(),
        }
    }
}

/// The probes that wait at the shards, so that all clients of this node with the same one share it. Bounded by the keys
/// of the blocked clients.
#[derive(Default)]
pub(crate) struct Waits(pub(crate) Mutex<BTreeMap<Bytes, watch::Receiver<bool>>>);
