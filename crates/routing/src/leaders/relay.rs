//! In a large fleet, a machine follows only the nodes of close machines itself. The nodes of shard 0 follow all, and
//! relay the reports of the others. So a machine's connections do not grow with the fleet.
//!
//! While no node of shard 0 relays, the machine follows all: the other shards serve without it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::fleet::{Machine, SeatId};
use cluster::topology::Topology;
use futures::StreamExt;
use futures::stream::BoxStream;
use proto::forward::forward_client::ForwardClient;
use proto::forward::{Leader, RelayLeadersRequest, RelayedLeader, RelayedLeaders};
use raft::{NodeId, Peers};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{ASK_TIMEOUT, Leaders, RETRY_DELAY, Replica};
use crate::peer_error::PeerError;

/// For how long a machine does without relays before it follows all nodes.
const PATIENCE: Duration = Duration::from_secs(1);

/// A process' streams from the nodes of shard 0.
pub(super) struct Relays {
    leaders: Leaders,
    peers: Peers,
    /// The nodes that relay, and the replicas whose reports are taken from them.
    wanted: (Vec<NodeId>, Arc<BTreeSet<Replica>>),
    tasks: Vec<AbortOnDropHandle<()>>,
    /// The relays that answer.
    working: watch::Sender<BTreeSet<NodeId>>,
    changes: watch::Receiver<BTreeSet<NodeId>>,
    /// Since when none does.
    missing_since: Option<Instant>,
}

impl Relays {
    pub(super) fn new(leaders: Leaders, peers: Peers) -> Relays {
        let (working, changes) = watch::channel(BTreeSet::new());
        let (wanted, tasks, missing_since) = Default::default();
        Relays { leaders, peers, wanted, tasks, working, changes, missing_since }
    }

    /// Removes the replicas whose reports are relayed.
    pub(super) fn take_over(&mut self, topology: &Topology, replicas: &mut BTreeSet<Replica>) {
        let distant = distant_replicas(topology, self.peers.hub().own_id());
        let relays = if distant.is_empty() { Vec::new() } else { topology.meta_nodes() };
        if (&relays, &distant) != (&self.wanted.0, &*self.wanted.1) {
            // New streams begin with all reports, also those that were of no use before.
            for left in self.wanted.0.iter().filter(|relay| !relays.contains(relay)) {
                self.leaders.forget_relay(*left, &distant);
            }
            self.working.send_modify(|working| working.retain(|relay| relays.contains(relay)));
            self.wanted = (relays, Arc::new(distant));
            self.tasks = self.wanted.0.iter().map(|relay| self.start(*relay)).collect();
        }
        let is_missing = !self.tasks.is_empty() && self.changes.borrow_and_update().is_empty();
        self.missing_since = is_missing.then(|| self.missing_since.unwrap_or_else(Instant::now));
        if self.missing_since.is_none_or(|since| since.elapsed() < PATIENCE) {
            replicas.retain(|replica| !self.wanted.1.contains(replica));
        }
    }

    /// Resolves when [`Relays::take_over`] may have another result.
    pub(super) async fn changed(&mut self) {
        let end =
            self.missing_since.map(|since| since + PATIENCE).filter(|end| *end > Instant::now());
        tokio::select! {
            Ok(()) = self.changes.changed() => {}
            () = async { sleep_until(end.unwrap_or_else(Instant::now)).await }, if end.is_some() => {}
        }
    }

    fn start(&self, node: NodeId) -> AbortOnDropHandle<()> {
        let relay = Relay {
            node,
            leaders: self.leaders.clone(),
            peers: self.peers.clone(),
            replicas: self.wanted.1.clone(),
            working: self.working.clone(),
        };
        AbortOnDropHandle::new(base::spawn(relay.run()))
    }
}

/// The replicas of the machines that are not close to this one.
pub(crate) fn distant_replicas(topology: &Topology, own: Option<&str>) -> BTreeSet<Replica> {
    let Some((fleet, own)) = topology.fleet().and_then(|fleet| Some((fleet, fleet.machine(own?)?)))
    else {
        return BTreeSet::new();
    };
    let machines =
        fleet.machines.iter().filter(|other| other.id != own.id && !fleet.are_close(own, other));
    let seats: BTreeSet<SeatId> =
        machines.flat_map(Machine::seat_ids).map(|(seat, _)| seat).collect();
    let replicas =
        topology.replicas().filter(|(shard, it)| seats.contains(&(shard.id, it.client.clone())));
    replicas.map(|(shard, replica)| (shard.id, replica.node_id)).collect()
}

/// Follows one node of shard 0.
struct Relay {
    node: NodeId,
    leaders: Leaders,
    peers: Peers,
    replicas: Arc<BTreeSet<Replica>>,
    working: watch::Sender<BTreeSet<NodeId>>,
}

impl Relay {
    async fn run(self) {
        loop {
            if let Err(why) = self.listen().await {
                tracing::debug!(node = self.node, "cannot follow the relayed leaders: {why}");
            }
            if self.working.send_if_modified(|working| working.remove(&self.node)) {
                self.leaders.forget_relay(self.node, &self.replicas);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn listen(&self) -> Result<(), PeerError> {
        let mut client =
            ForwardClient::new(self.peers.channel(self.node).ok_or(PeerError::NoAddress)?);
        let asked =
            client.relay_leaders(self.peers.identity().request(self.node, RelayLeadersRequest {}));
        let mut updates =
            timeout(ASK_TIMEOUT, asked).await.map_err(|_| PeerError::NoAnswer)??.into_inner();
        while let Some(RelayedLeaders { reports }) = updates.message().await? {
            self.working.send_if_modified(|working| working.insert(self.node));
            for report in
                reports.into_iter().filter(|it| self.replicas.contains(&(it.shard, it.node)))
            {
                self.leaders.record_relayed(self.node, report);
            }
        }
        Ok(())
    }
}

impl Leaders {
    /// A replica is silent if no relay reaches it. A relay that is behind does not take its leader back.
    fn record_relayed(
        &self,
        relay: NodeId,
        RelayedLeader { shard, node, leader, is_silent }: RelayedLeader,
    ) {
        let (replica, mut reports) = ((shard, node), self.0.reports.lock());
        let Some(known) = reports.get_mut(&replica) else { return };
        _ = if is_silent { known.heard_by.remove(&relay) } else { known.heard_by.insert(relay) };
        known.has_answered |= leader.is_some();
        let (named, is_lost) = (known.named, known.heard_by.is_empty());
        drop(reports);
        if let Some(leader) = leader.filter(|_| !is_silent) {
            let (term, node) = named.unwrap_or_default().max((leader.term, leader.node));
            self.record(replica, Leader { term, node, ..leader });
        } else if is_lost {
            self.record_failure(replica);
        }
    }

    fn forget_relay(&self, relay: NodeId, replicas: &BTreeSet<Replica>) {
        for &(shard, node) in replicas {
            self.record_relayed(
                relay,
                RelayedLeader { shard, node, leader: None, is_silent: true },
            );
        }
    }

    /// The reports of all replicas, and then those that change.
    pub(crate) fn relayed(&self) -> BoxStream<'static, RelayedLeaders> {
        let mut changes = self.changes();
        changes.mark_changed();
        let state = (self.clone(), changes, BTreeMap::<Replica, RelayedLeader>::new());
        let updates = futures::stream::unfold(state, |(leaders, mut changes, sent)| async move {
            changes.changed().await.ok()?;
            let now = leaders.all_reports();
            let news = now.iter().filter(|(replica, report)| sent.get(*replica) != Some(*report));
            let reports = news.map(|(_, report)| report.clone()).collect();
            Some((RelayedLeaders { reports }, (leaders, changes, now)))
        });
        updates.boxed()
    }

    fn all_reports(&self) -> BTreeMap<Replica, RelayedLeader> {
        let (reports, hosted) = (self.0.reports.lock(), self.hosted());
        let relayed = reports.iter().map(|(&(shard, node), report)| {
            let ((term, named), zone) = (report.named.unwrap_or_default(), report.zone.clone());
            let leader = Leader {
                term,
                node: named,
                availability_zone: zone,
                is_hosted: hosted.contains(&node),
            };
            let (leader, is_silent) =
                (report.has_answered.then_some(leader), report.silent_since.is_some());
            ((shard, node), RelayedLeader { shard, node, leader, is_silent })
        });
        relayed.collect()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_newest_leader_of_any_relay_counts_and_a_node_is_silent_when_none_reaches_it() {
        let (replicas, [first, second, here]) =
            (BTreeSet::from([(1, 11)]), [(); 3].map(|()| Leaders::default()));
        [&first, &second, &here].into_iter().for_each(|leaders| leaders.keep_only(&replicas));
        let mut streams = [first.relayed(), second.relayed()];
        let mut pass_on = |relay: usize| {
            let message = streams[relay].next().now_or_never().unwrap().unwrap();
            message
                .reports
                .into_iter()
                .for_each(|report| here.record_relayed(relay as u64, report));
            (here.of(1), here.hosted().contains(&11))
        };
        first.record((1, 11), Leader { term: 5, node: 12, is_hosted: true, ..Leader::default() });
        second.record((1, 11), Leader { term: 4, node: 11, is_hosted: true, ..Leader::default() });
        assert_eq!([0, 1].map(&mut pass_on), [(Some(12), true); 2]);
        first.record_failure((1, 11));
        assert_eq!(pass_on(0), (Some(12), true));
        here.forget_relay(1, &replicas);
        assert!(here.all_reports()[&(1, 11)].is_silent);
    }
}
