//! The vote lease (`Timing`): how long a replica votes for no other node after a message from its leader.
//!
//! While nodes are restarted one by one with another setting, their vote leases differ. So every answer
//! contains the sender's, and a leader relies on the shortest among its voters. A replica that restarts
//! with a shorter one honours the previous one first, which is on its disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Inner;
use crate::checkpoint::{self, Stores};
use crate::{GroupId, NodeId, StorageResult};

/// The vote leases of the other replicas, as each last reported it.
#[derive(Debug, Default)]
pub(crate) struct VoteLeases(Mutex<BTreeMap<NodeId, Duration>>);

impl VoteLeases {
    /// The node reported this on a new stream of appends: what it reported before is obsolete.
    pub(crate) fn replace(&self, node: NodeId, vote_lease: Duration) {
        self.0.lock().insert(node, vote_lease);
    }

    /// The node reported this outside the stream, perhaps before it restarted: counts only if it is
    /// shorter.
    pub(crate) fn shorten(&self, node: NodeId, vote_lease: Duration) {
        let mut all = self.0.lock();
        all.entry(node).and_modify(|known| *known = vote_lease.min(*known)).or_insert(vote_lease);
    }

    /// The shortest vote lease of these voters and `own`. A voter that has not answered yet has not granted
    /// a lease either.
    pub(super) fn shortest(&self, voters: impl Iterator<Item = NodeId>, own: Duration) -> Duration {
        let all = self.0.lock();
        voters.filter_map(|node| all.get(&node)).fold(own, |least, next| least.min(*next))
    }
}

/// Records the vote lease that this replica grants from now on, unless a longer one is recorded. Returns
/// for how long the replica must not vote after a restart.
pub(super) fn record(
    stores: &Stores,
    group: GroupId,
    vote_lease: Duration,
) -> StorageResult<Duration> {
    let before = stores.vote_lease(group)?;
    if before < vote_lease {
        stores.set_vote_lease(group, vote_lease)?;
    }
    Ok(before.max(vote_lease))
}

impl Inner {
    /// The previous vote lease has expired: from now on this replica grants only the one in its settings.
    pub(super) async fn record_own_vote_lease(&self) -> StorageResult<()> {
        let (stores, group) = (Arc::clone(self.storage.stores()), self.options.group);
        let vote_lease = self.options.timing.vote_lease();
        checkpoint::blocking(move || {
            if stores.vote_lease(group)? > vote_lease {
                stores.set_vote_lease(group, vote_lease)?;
            }
            Ok(())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SimDisk, Survival};

    const SHORT: Duration = Duration::from_millis(200);
    const LONG: Duration = Duration::from_millis(900);

    #[test]
    fn a_leader_relies_on_the_shortest_vote_lease_of_its_voters() {
        let vote_leases = VoteLeases::default();
        let shortest = || vote_leases.shortest([1, 2, 3].into_iter(), LONG);
        assert_eq!(shortest(), LONG);
        vote_leases.replace(2, SHORT);
        vote_leases.replace(4, Duration::ZERO);
        assert_eq!(shortest(), SHORT, "4 is no voter");
        vote_leases.shorten(2, LONG);
        assert_eq!(shortest(), SHORT, "an answer from before the restart");
        vote_leases.replace(2, LONG);
        assert_eq!(shortest(), LONG);
        vote_leases.shorten(2, SHORT);
        assert_eq!(shortest(), SHORT);
    }

    #[test]
    fn a_restarted_replica_honours_its_previous_vote_lease() {
        let mut disk = SimDisk::default();
        let mut restart = || {
            disk = disk.after_crash(Survival::Lost);
            Stores::on(Arc::new(disk.clone())).unwrap()
        };
        assert_eq!(record(&restart(), 1, LONG).unwrap(), LONG);
        assert_eq!(record(&restart(), 1, SHORT).unwrap(), LONG);
        // Restarted again before the longer vote lease has expired.
        let stores = restart();
        assert_eq!(record(&stores, 1, SHORT).unwrap(), LONG);
        assert_eq!(record(&stores, 2, SHORT).unwrap(), SHORT, "another group");
        stores.set_vote_lease(1, SHORT).unwrap();
        assert_eq!(record(&restart(), 1, SHORT).unwrap(), SHORT);
    }
}
