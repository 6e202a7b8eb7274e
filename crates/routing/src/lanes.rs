//! The lanes of this node's writes to other shards. A shard's followers keep the replies to the last request in each
//! lane, so their memory is bounded by the requests in flight (`crates/shard/src/witness.rs`).

use std::collections::BTreeMap;

use parking_lot::Mutex;
use raft::NodeId;

/// A shard's leader, in one term.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reign {
    pub(crate) shard: u32,
    pub(crate) leader: NodeId,
    pub(crate) term: u64,
}

/// See the module's documentation. Bounded by the connections.
#[derive(Default)]
pub(crate) struct Lanes(Mutex<State>);

#[derive(Default)]
struct State {
    count: u32,
    free: Vec<u32>,
    /// By shard: the last entry that its leader has named.
    committed: BTreeMap<u32, (Reign, u64)>,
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
        let mut state = self.0.lock();
        let number = state.free.pop().unwrap_or_else(|| {
            state.count += 1;
            state.count
        });
        Lane { lanes: self, number, reign, committed: state.committed(reign) }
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
        let mut state = self.lanes.0.lock();
        state.free.push(self.number);
        if self.committed > state.committed(self.reign) {
            state.committed.insert(self.reign.shard, (self.reign, self.committed));
        }
    }
}
