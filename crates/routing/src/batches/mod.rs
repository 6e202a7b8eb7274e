//! What a node keeps for the transactions across shards of its clients. `across` works with it.

mod backoff;
mod contention;
mod lines;
mod member;
mod pace;
mod waiting;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use proto::transaction::Id;
use shard::Runner;

pub(crate) use self::contention::shares_key;
use self::lines::Lines;
pub(crate) use self::lines::{Demand, Turn, Woken};
pub(crate) use self::member::{Member, Verdict};
use self::pace::Pace;
use self::waiting::Queue;
pub(crate) use self::waiting::{SHARED_REPLIES_BYTES_MAX, SLOW_AFTER, Seat, State};

/// See the module's documentation.
pub(crate) struct Batches {
    pub(crate) boot: u64,
    pub(crate) last_number: AtomicU64,
    pub(crate) queue: Queue,
    pub(crate) pace: Mutex<Pace>,
    /// Threads that no batch uses now.
    pub(crate) runners: Mutex<Vec<Runner>>,
    /// By home: the outcomes that it need not keep, for the next step to it. Sent or dropped several times a second.
    pub(crate) forgettable: Mutex<BTreeMap<u32, Vec<Id>>>,
    pub(crate) lines: Lines,
    /// Held for the one huge transaction that may run.
    pub(crate) huge_turn: tokio::sync::Mutex<()>,
}

impl Batches {
    pub(crate) fn new() -> Batches {
        let (last_number, queue, pace, runners, forgettable, lines, huge_turn) = Default::default();
        let boot = base::random::random_u64();
        Batches { boot, last_number, queue, pace, runners, forgettable, lines, huge_turn }
    }
}
