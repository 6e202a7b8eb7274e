//! Connects a shard's slots with the topology: which it begins with, and which it has to give away.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster::migration::{SlotSet, Step};
use cluster::topology::Change;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft::NodeId;
use shard::{MigrationHost, Plan, PlannedMove, ReportError, WriteHold};

use crate::router::Router;

/// Delay between attempts: about as long as an election takes.
const RETRY: Duration = Duration::from_millis(200);

/// Claims a new shard's slots: those that the first topology assigns to it, or none if the shard joined later.
/// Proposes that whenever this node leads, until one was applied.
pub(crate) async fn claim(router: Arc<Router>) {
    loop {
        if router.shard.has_claimed_slots() {
            return;
        }
        // Only a topology from the meta group counts, since the configuration of a joining shard does not list
        // the others. It must list this node: an earlier shard may have had the same number.
        let topology = router.topology();
        let ours = topology
            .replica(router.node_id)
            .is_some_and(|(shard, _)| shard.id == router.shard.id());
        let is_in = router.meta.topology.is_confirmed() && ours;
        if is_in && router.shard.group().leads() {
            let slots: SlotSet = (0..keyspace::slot::SLOTS)
                .filter(|slot| topology.owner(*slot) == router.shard.id())
                .collect();
            match router.shard.group().propose(Step::Claim { slots }.encode().into()).await {
                Ok(_) => continue,
                Err(why) => tracing::debug!("the shard's slots are not claimed yet: {why}"),
            }
        }
        router.leader_changed(RETRY).await;
    }
}

/// Gives the shard the topology's moves, and reports their results to the meta group.
pub(crate) struct TopologyHost(pub(crate) Arc<Router>);

impl MigrationHost for TopologyHost {
    fn plan(&self, from: u32) -> Plan {
        let topology = self.0.topology();
        // A removed shard must not carry out the moves of a later one with the same number.
        let migration =
            topology.migration().filter(|_| self.0.is_in_cluster() && !self.0.awaits_restore());
        let Some(migration) = migration else { return Plan::default() };
        let own = migration.pending().filter(|planned| planned.from == from);
        let planned = own.map(|planned| PlannedMove {
            number: planned.number,
            to: planned.to,
            slots: planned.slots.clone(),
        });
        let sources = BTreeSet::from_iter(migration.pending().map(|planned| planned.from)).len();
        Plan { migration: migration.id, moves: planned.collect(), sources }
    }

    fn is_active(&self, migration: u64) -> bool {
        self.0.topology().migration().is_some_and(|now| now.id == migration && !now.cancelled)
    }

    fn finished_upto(&self) -> u64 {
        self.0.topology().migrations_over()
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        let mut changes = self.0.meta.topology.changes();
        changes.mark_unchanged();
        // After an error there are no more changes: the sender is gone.
        async move { drop(changes.changed().await) }.boxed()
    }

    fn leader(&self, shard: u32) -> Option<NodeId> {
        let leader = self.0.leader_of(shard)?;
        // It may be the leader of a removed shard that had the same number.
        self.replicas(shard).contains(&leader).then_some(leader)
    }

    fn replicas(&self, shard: u32) -> Vec<NodeId> {
        let topology = self.0.topology();
        let replicas = topology.shard(shard).map_or(&[][..], |shard| &shard.replicas);
        replicas.iter().map(|replica| replica.node_id).collect()
    }

    fn report(
        &self,
        migration: u64,
        number: u32,
        moved: bool,
    ) -> BoxFuture<'_, Result<(), ReportError>> {
        let change = Change::Resolve { migration, number, moved };
        async move {
            // After its last move the shard may be removed, and could not be asked any more.
            while !self.0.shard.gate().serves_any() && self.0.shard.has_undelivered_outcomes() {
                tokio::time::sleep(RETRY).await;
            }
            if !self.0.shard.gate().serves_any() {
                self.0.hand_over_replies().await;
            }
            Ok(self.0.meta.change(&change).await.map(drop)?)
        }
        .boxed()
    }

    fn hold_writes(&self, slots: &SlotSet) -> BoxFuture<'_, WriteHold> {
        let slots = slots.clone();
        async move { self.0.shard.hold_writes(&slots).await }.boxed()
    }
}
