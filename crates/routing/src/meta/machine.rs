//! The meta group's state machine: applies committed changes to the topology.
//!
//! An entry is a token, by which its proposer finds the outcome, and a change. Every replica refuses the same
//! changes. An entry that cannot be decoded stops the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster::meta::proto;
use cluster::topology::{Change, Malformed, Refused, Topology};
use parking_lot::Mutex;
use prost::Message;
use raft::{Committed, Machine, Pinned, UnitId, Unreadable};

use super::topology_cache::TopologyCache;

/// The one unit of its checkpoints.
const UNIT: UnitId = 0;

/// See the module's documentation.
pub struct MetaMachine {
    topology: Mutex<Option<Topology>>,
    known: Arc<TopologyCache>,
    next_token: AtomicU64,
    /// The last entry's token and outcome.
    last: Mutex<Option<(u64, Result<u64, Refused>)>>,
}

impl MetaMachine {
    /// A machine without a topology yet, which passes every new one to `known`. `seed` makes its tokens differ
    /// from other nodes'.
    pub fn new(known: Arc<TopologyCache>, seed: u64) -> MetaMachine {
        let next_token = AtomicU64::new(seed);
        MetaMachine { topology: Mutex::default(), known, next_token, last: Mutex::default() }
    }

    /// Whether the cluster was formed.
    pub fn is_founded(&self) -> bool {
        self.topology.lock().is_some()
    }

    /// An entry with this change, and the token by which its outcome is found.
    pub fn proposal(&self, change: &Change) -> (u64, Vec<u8>) {
        let token = self.next_token.fetch_add(1, Ordering::Relaxed);
        let mut payload = token.to_le_bytes().to_vec();
        change.to_message().encode(&mut payload).expect("a Vec grows as needed");
        (token, payload)
    }

    /// The outcome of the entry with this token, if it was the last: the new epoch, or why the change was
    /// refused.
    pub fn outcome(&self, token: u64) -> Option<Result<u64, Refused>> {
        self.last.lock().take_if(|(last, _)| *last == token).map(|(_, outcome)| outcome)
    }

    fn publish(&self, topology: &Topology) {
        self.known.update(topology.clone());
    }
}

impl Machine for MetaMachine {
    fn apply(&self, entry: Committed<'_>) -> Result<(), Unreadable> {
        let (token, change) = entry.payload.split_first_chunk().ok_or("no token")?;
        let message = proto::Change::decode(change).map_err(|error| error.to_string())?;
        if message.change.is_none() && !change.is_empty() {
            // A newer version's kind of change: protobuf drops fields that it does not know.
            return Err(Unreadable::Newer);
        }
        let change = Change::of_message(&message).map_err(unreadable)?;
        let mut topology = self.topology.lock();
        let outcome = Topology::after(topology.as_ref(), &change).map(|next| {
            self.publish(&next);
            topology.insert(next).epoch()
        });
        if let Err(refused) = &outcome {
            tracing::info!("a change of the topology was refused: {refused}");
        }
        *self.last.lock() = Some((u64::from_le_bytes(*token), outcome));
        Ok(())
    }

    fn pin(&self, since: Option<u64>) -> Box<dyn Pinned> {
        let topology = self.topology.lock();
        let epoch = topology.as_ref().map_or(0, Topology::epoch);
        let news = topology.as_ref().filter(|_| since != Some(epoch));
        Box::new(PinnedTopology { epoch, unit: news.map(|now| now.to_message().encode_to_vec()) })
    }

    fn restore(&self, units: &mut raft::Units<'_>) -> Result<(), Unreadable> {
        let mut restored = None;
        for unit in units {
            let (unit, bytes) = unit?;
            if unit != UNIT {
                return Err(format!("unit {unit} is no topology").into());
            }
            let message =
                proto::Topology::decode(&*bytes.join()?).map_err(|error| error.to_string())?;
            let topology = Topology::of_message(&message).map_err(unreadable)?;
            self.publish(&topology);
            restored = Some(topology);
        }
        *self.topology.lock() = restored;
        Ok(())
    }
}

fn unreadable(bad: Malformed) -> Unreadable {
    match bad {
        Malformed::Newer(_) => Unreadable::Newer,
        bad => bad.to_string().into(),
    }
}

struct PinnedTopology {
    epoch: u64,
    unit: Option<Vec<u8>>,
}

impl Pinned for PinnedTopology {
    fn epoch(&self) -> u64 {
        self.epoch
    }

    fn write_unit(&mut self, write: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId> {
        write(UNIT, &self.unit.take()?);
        Some(UNIT)
    }
}

#[cfg(test)]
mod tests {
    use cluster::topology::{Replica, Shard};
    use raft::{Identity, Peers};

    use super::*;

    fn shard(id: u32, node_id: u64) -> Shard {
        let address = |port| cluster::Address { host: "10.0.0.1".into(), port };
        let (client, peer, http) = (address(1), address(2), address(3));
        Shard { id, weight: 1, replicas: vec![Replica { node_id, client, peer, http }] }
    }

    fn known(shards: Vec<Shard>) -> Arc<TopologyCache> {
        let peers = Peers::new(Identity::new("c", 1).unwrap(), tls::Wire::Plain);
        Arc::new(TopologyCache::alone(Topology::new("c", 1, shards).unwrap(), peers))
    }

    fn apply(machine: &MetaMachine, change: &Change) -> Option<Result<u64, String>> {
        let (token, payload) = machine.proposal(change);
        machine.apply(Committed { index: 1, term: 1, payload: &payload.into() }).unwrap();
        machine.outcome(token).map(|outcome| outcome.map_err(|refused| refused.to_string()))
    }

    fn units(machine: &MetaMachine, since: Option<u64>) -> Vec<(UnitId, Vec<u8>)> {
        let mut pinned = machine.pin(since);
        std::iter::from_fn(|| pinned.next_unit()).collect()
    }

    #[tokio::test]
    async fn a_proposer_gets_the_outcome_and_the_node_the_new_topology() {
        let known = known(vec![shard(0, 1)]);
        let machine = MetaMachine::new(known.clone(), 7);
        assert!(!known.is_confirmed() && !machine.is_founded());
        let add = Change::AddShard(shard(1, 2));
        assert_eq!(apply(&machine, &add), Some(Err("the cluster has not been formed yet".into())));
        let first = Change::Found(Box::new(known.now().as_ref().clone()));
        assert_eq!(apply(&machine, &first), Some(Ok(1)));
        assert!(known.is_confirmed() && machine.is_founded());
        assert_eq!(apply(&machine, &add), Some(Ok(2)));
        assert_eq!((known.now().epoch(), known.now().shards().len()), (2, 2));
        assert_eq!(machine.outcome(1), None, "only the proposer's token finds the outcome");
    }

    #[tokio::test]
    async fn a_checkpoint_has_the_topology_if_it_changed() {
        let known = known(vec![shard(0, 1)]);
        let machine = MetaMachine::new(known.clone(), 7);
        assert_eq!(units(&machine, None), []);
        apply(&machine, &Change::Found(Box::new(known.now().as_ref().clone())));
        apply(&machine, &Change::AddShard(shard(1, 2)));
        assert_eq!(units(&machine, Some(2)), []);
        let saved = units(&machine, Some(1));
        let restored = MetaMachine::new(self::known(vec![shard(0, 1)]), 1);
        restored
            .restore(&mut saved.clone().into_iter().map(|(unit, bytes)| Ok((unit, bytes.into()))))
            .unwrap();
        assert_eq!(units(&restored, None), saved);
        assert_eq!(restored.known.now().shards().len(), 2);
        let garbled = restored.restore(&mut [Ok((UNIT, vec![9; 9].into()))].into_iter());
        assert!(garbled.is_err());
    }

    #[test]
    fn an_undecodable_entry_stops_the_node() {
        let machine = MetaMachine::new(known(vec![shard(0, 1)]), 7);
        let apply = |payload: &'static [u8]| {
            machine.apply(Committed { index: 1, term: 1, payload: &payload.into() })
        };
        assert_eq!(apply(b"short"), Err("no token".into()));
        assert!(
            apply(b"12345678").is_err_and(|why| why.to_string().contains("the change is missing"))
        );
        assert!(apply(b"12345678\xff\xff\xff").is_err());
        // Field 99, of one byte.
        assert_eq!(apply(b"12345678\x9a\x06\x01x"), Err(Unreadable::Newer));
    }
}
