//! The topology after a shard has lost its majority. Decision 0042.

use super::{Refused, Replica, Topology};

/// The replicas that were given up may have gone on with the meta group. Their epochs must stay below ours, even if
/// they were recovered too, at an earlier time. So a recovery skips this many epochs for each second since 1970.
const EPOCHS_SKIPPED: u64 = 1 << 20;

/// Nodes that are remembered as given up; the oldest are forgotten.
const GIVEN_UP_MAX: usize = 4_096;

/// What a recovery changes.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The shard.
    pub shard: u32,
    /// Its replicas that leave for good.
    pub given_up: Vec<u64>,
    /// If the meta group itself was recovered, whose log may lack the last changes: the newest topology that any node
    /// knew.
    pub newest: Option<Box<Topology>>,
    /// If no replica has survived: the empty node that forms the shard again.
    pub replacement: Option<Replica>,
    /// When it was done, in Unix milliseconds.
    pub at_ms: u64,
}

impl Topology {
    /// A node of `other` that this topology has given up. If `other` is newer, shard 0 was recovered twice, from
    /// different survivors.
    pub fn given_up_in(&self, other: &Topology) -> Option<u64> {
        other.replicas().map(|(_, replica)| replica.node_id).find(|id| self.given_up.contains(id))
    }

    /// The nodes of shard 0, which has the meta group.
    pub fn meta_nodes(&self) -> Vec<u64> {
        self.shards[0].replicas.iter().map(|replica| replica.node_id).collect()
    }

    /// The same as [`Topology::given_up_in`] for another topology of this epoch, as after two recoveries in one second.
    /// Of the two, exactly one gets a node, and has to yield.
    pub fn yields_to(&self, epoch: u64, meta_nodes: &[u64]) -> Option<u64> {
        let given_up = meta_nodes.iter().copied().find(|id| self.given_up.contains(id));
        given_up.filter(|_| epoch == self.epoch && *self.meta_nodes() < *meta_nodes)
    }

    /// Returns whether anything has changed.
    pub(super) fn recover(&mut self, recovery: &Recovery) -> Result<bool, Refused> {
        let Recovery { shard, given_up, newest, replacement, at_ms } = recovery;
        if let Some(newest) = newest {
            if newest.cluster_id != self.cluster_id {
                return Err(Refused::OtherCluster(self.cluster_id.clone()));
            }
            if newest.epoch > self.epoch {
                *self = newest.as_ref().clone();
            }
            let seconds = (at_ms / 1_000).min(u32::MAX.into());
            self.epoch = (self.epoch + EPOCHS_SKIPPED).max(seconds * EPOCHS_SKIPPED);
        }
        let index = self.index(*shard).ok_or(Refused::NoShard(*shard))?;
        let before = self.shards[index].replicas.clone();
        let (gone, mut kept): (Vec<Replica>, Vec<Replica>) =
            before.iter().cloned().partition(|replica| given_up.contains(&replica.node_id));
        if let Some(new) = replacement.as_ref().filter(|new| !kept.contains(new)) {
            if !kept.is_empty() {
                return Err(Refused::HasReplicas(*shard));
            }
            self.claim_node_ids(std::slice::from_ref(new))?;
            kept.push(new.clone());
        }
        self.given_up.extend(gone.iter().map(|replica| replica.node_id));
        while self.given_up.len() > GIVEN_UP_MAX {
            self.given_up.pop_first();
        }
        let has_changed = newest.is_some() || kept != before;
        self.shards[index].replicas = kept;
        Ok(has_changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{Change, Shard};

    fn replica(node_id: u64) -> Replica {
        Replica::with_usual_ports(node_id, format!("kv-{node_id}:1").parse().unwrap())
    }

    fn two_shards(epoch: u64) -> Topology {
        let shard =
            |id, nodes: [u64; 3]| Shard { id, weight: 1, replicas: nodes.map(replica).into() };
        Topology::new("c", epoch, vec![shard(0, [1, 2, 3]), shard(1, [4, 5, 6])]).unwrap()
    }

    fn after(before: &Topology, recovery: &Recovery) -> Result<Topology, Refused> {
        let change = Change::of_message(&Change::Recover(recovery.clone()).to_message()).unwrap();
        let next = Topology::after(Some(before), &change)?;
        Ok(Topology::of_message(&next.to_message()).unwrap())
    }

    #[test]
    fn the_given_up_leave_once_and_are_remembered() {
        let recovery =
            Recovery { shard: 1, given_up: vec![4, 6], newest: None, replacement: None, at_ms: 0 };
        let next = after(&two_shards(1), &recovery).unwrap();
        assert_eq!(next.shard(1).unwrap().replicas, [replica(5)]);
        assert!(next.given_up().iter().eq(&[4, 6]));
        assert_eq!(after(&next, &recovery).unwrap().epoch(), next.epoch());
        let all = Recovery { given_up: vec![5], ..recovery };
        assert!(after(&next, &all).is_err(), "a shard keeps a replica");
    }

    #[test]
    fn a_recovered_meta_group_continues_far_beyond_the_newest_topology() {
        let newest = Some(Box::new(two_shards(9)));
        let recovery =
            Recovery { shard: 0, given_up: vec![2, 3], newest, replacement: None, at_ms: 0 };
        assert_eq!(after(&two_shards(1), &recovery).unwrap().epoch(), EPOCHS_SKIPPED + 10);
    }

    #[test]
    fn of_two_recoveries_the_later_one_is_newer_and_contradicts_the_earlier() {
        let recovered = |given_up, epoch, at_ms| {
            let newest = Some(Box::new(two_shards(epoch)));
            let recovery = Recovery { shard: 0, given_up, newest, replacement: None, at_ms };
            after(&two_shards(1), &recovery).unwrap()
        };
        let (earlier, later) = (recovered(vec![2, 3], 900, 7_000), recovered(vec![1, 3], 9, 8_000));
        assert!(later.epoch() > earlier.epoch());
        assert_eq!(earlier.given_up_in(&later), Some(2));
        assert_eq!(two_shards(1).given_up_in(&later), None);

        let at_once = recovered(vec![1, 3], 9, 7_999);
        let yields = |one: &Topology, to: &Topology| one.yields_to(to.epoch(), &to.meta_nodes());
        assert_eq!((yields(&earlier, &at_once), yields(&at_once, &earlier)), (Some(2), None));
        assert_eq!(yields(&earlier, &earlier), None);
    }

    #[test]
    fn an_empty_node_replaces_only_a_shard_without_survivors() {
        let replacement = Some(replica(7));
        let recovery =
            Recovery { shard: 1, given_up: vec![4, 5], newest: None, replacement, at_ms: 0 };
        assert_eq!(after(&two_shards(1), &recovery).unwrap_err(), Refused::HasReplicas(1));
        let next =
            after(&two_shards(1), &Recovery { given_up: vec![4, 5, 6], ..recovery }).unwrap();
        assert_eq!(
            (&next.shard(1).unwrap().replicas[..], next.next_node_id()),
            (&[replica(7)][..], 8)
        );
    }
}
