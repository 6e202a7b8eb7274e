//! The lanes of this node's forwarded writes. A shard's replicas keep the replies to the last request in each
//! lane, so their memory is bounded by the requests in flight (`crates/shard/src/witness`).

use std::collections::BTreeMap;

use parking_lot::Mutex;
use raft::NodeId;
use shard::Receipt;
use tokio::sync::Notify;

/// A shard's leader, in one term.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reign {
    pub(crate) shard: u32,
    pub(crate) leader: NodeId,
    pub(crate) term: u64,
}

/// See the module's documentation. Bounded by the connections.
#[derive(Default)]
pub(crate) struct Lanes {
    state: Mutex<State>,
    has_released: Notify,
}

/// By shard and lane: the last request whose replies the replicas need not keep.
type Released = BTreeMap<u32, BTreeMap<u32, Receipt>>;

#[derive(Default)]
struct State {
    count: u32,
    free: Vec<u32>,
    /// By shard: the last entry that its leader has named.
    committed: BTreeMap<u32, (Reign, u64)>,
    /// What the replicas have not been told yet.
    released: Released,
}

/// A lane that is taken until this is dropped.
pub(crate) struct Lane<'a> {
    lanes: &'a Lanes,
    pub(crate) number: u32,
    pub(crate) reign: Reign,
    /// An entry that is committed. Raised by the request's response, for the next requests.
    pub(crate) committed: u64,
}

impl Lanes {
    pub(crate) fn take(&self, reign: Reign) -> Lane<'_> {
        let mut state = self.state.lock();
        let number = state.free.pop().unwrap_or_else(|| {
            state.count += 1;
            state.count
        });
        Lane { lanes: self, number, reign, committed: state.committed(reign) }
    }

    /// Waits for released requests, and takes them.
    pub(crate) async fn take_released(&self) -> Released {
        self.has_released.notified().await;
        std::mem::take(&mut self.state.lock().released)
    }
}

impl Lane<'_> {
    /// Notes that this node will not ask after the lane's request any more.
    pub(crate) fn release(&self, receipt: Receipt) {
        let mut state = self.lanes.state.lock();
        state.released.entry(self.reign.shard).or_default().insert(self.number, receipt);
        self.lanes.has_released.notify_one();
    }
}

impl State {
    fn committed(&self, reign: Reign) -> u64 {
        self.committed
            .get(&reign.shard)
            .filter(|(of, _)| *of == reign)
            .map_or(0, |(_, index)| *index)
    }
}

impl Drop for Lane<'_> {
    fn drop(&mut self) {
        let mut state = self.lanes.state.lock();
        state.free.push(self.number);
        if self.committed > state.committed(self.reign) {
            state.committed.insert(self.reign.shard, (self.reign, self.committed));
        }
    }
}
