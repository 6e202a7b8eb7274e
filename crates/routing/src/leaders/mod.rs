//! Tracks who leads the other shards, which nodes are reachable, and in which zones they run. Every other node
//! streams the leader of its shard and its own zone to this process: first as they are, then every change.
//!
//! If a shard's replicas disagree, the newest term wins: a partitioned replica keeps naming the last leader
//! that it knew. These leaders only route clients and requests. The node that receives a request checks
//! with its own group whether it leads, so outdated knowledge costs a hop, never a wrong answer.

mod relay;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::topology::Topology;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::{Mutex, RwLock};
use raft::{Group, Identity, NodeId, Peers};
use settings::Settings;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use proto::forward::forward_client::ForwardClient;
use proto::forward::{FollowLeaderRequest, Leader};

use self::relay::Relays;
pub(crate) use self::relay::distant_replicas;
use crate::peer_error::PeerError;

/// Delay before a replica is asked again after a failure: short compared with an election.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Longest wait for a replica's first answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that is unreachable for longer counts as lost until it answers again. A healthy node restarts
/// faster.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// A shard's number and one of its nodes.
type Replica = (u32, NodeId);

/// The other shards' leaders, and which nodes are reachable.
#[derive(Clone, Default)]
pub struct Leaders(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// The last known leaders, after their terms.
    leaders: RwLock<BTreeMap<u32, (u64, NodeId)>>,
    reports: Mutex<BTreeMap<Replica, ReplicaReport>>,
    /// See [`Leaders::hosted`].
    hosted: RwLock<Arc<BTreeSet<NodeId>>>,
    changed: watch::Sender<()>,
}

/// Whether this node can reach another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It answers, or did so a moment ago.
    Reachable,
    /// It answered before and no longer does: it is down, or partitioned from this node.
    Lost,
    /// It has never answered: it may not have been started yet.
    NeverSeen,
}

/// What one replica has reported.
struct ReplicaReport {
    has_answered: bool,
    /// The last leader that it named, with the term.
    named: Option<(u64, NodeId)>,
    /// Its zone; empty: unknown.
    zone: String,
    /// `None`: it is connected, and reports changes.
    silent_since: Option<Instant>,
    /// The nodes of shard 0 that reach it, if they relay its reports.
    heard_by: BTreeSet<NodeId>,
}

impl Leaders {
    /// Waits until the leaders of all these shards are known.
    pub async fn all_known(&self, shards: &[u32]) {
        // The sender lives as long as this.
        let _ = self
            .changes()
            .wait_for(|()| shards.iter().all(|shard| self.of(*shard).is_some()))
            .await;
    }

    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// The last known leader of a shard.
    pub fn of(&self, shard: u32) -> Option<NodeId> {
        self.with_term(shard).map(|(_, leader)| leader)
    }

    /// The same, after its term.
    pub(crate) fn with_term(&self, shard: u32) -> Option<(u64, NodeId)> {
        self.0.leaders.read().get(&shard).copied()
    }

    /// The last known leader of any shard; `own` is this node's group.
    pub fn of_any(&self, shard: u32, own: &Group) -> Option<NodeId> {
        if shard != own.id() {
            return self.of(shard);
        }
        // A replica that was removed hears of no election, but still finishes its clients' commands.
        let is_outside = !own.leads()
            && !own.hears_leader()
            && !self.0.reports.lock().contains_key(&(shard, own.node()));
        is_outside.then(|| self.of(shard)).flatten().or_else(|| own.leader())
    }

    /// Whether a node is reachable; this one always is.
    pub fn presence(&self, node: NodeId) -> Presence {
        let reports = self.0.reports.lock();
        let Some((_, report)) = reports.iter().find(|((_, id), _)| *id == node) else {
            return Presence::Reachable;
        };
        match report.silent_since.is_some_and(|since| since.elapsed() > LOST_AFTER) {
            false => Presence::Reachable,
            true if report.has_answered => Presence::Lost,
            true => Presence::NeverSeen,
        }
    }

    /// The nodes that are known to run in the processes of their machines.
    pub fn hosted(&self) -> Arc<BTreeSet<NodeId>> {
        self.0.hosted.read().clone()
    }

    fn set_hosted(&self, node: NodeId, is_hosted: bool) {
        let mut hosted = self.0.hosted.write();
        if hosted.contains(&node) != is_hosted {
            let hosted = Arc::make_mut(&mut hosted);
            _ = if is_hosted { hosted.insert(node) } else { hosted.remove(&node) };
        }
    }

    /// The zone of another node; empty: unknown.
    pub fn zone(&self, node: NodeId) -> String {
        let reports = self.0.reports.lock();
        let report = reports.iter().find(|((_, id), _)| *id == node);
        report.map(|(_, report)| report.zone.clone()).unwrap_or_default()
    }

    /// Follows every node, including those that join later, as the node of the group `own`. Ends when the topology's
    /// sender is dropped.
    pub(crate) async fn follow(
        self,
        mut changes: watch::Receiver<Arc<Topology>>,
        own: Group,
        settings: Arc<Settings>,
    ) {
        let mut followers: BTreeMap<Replica, AbortOnDropHandle<()>> = BTreeMap::new();
        let mut relays = Relays::new(self.clone(), own.peers().clone());
        loop {
            let topology = changes.borrow_and_update().clone();
            let replicas = topology.replicas().map(|(shard, replica)| (shard.id, replica.node_id));
            let mut replicas: BTreeSet<Replica> = replicas.collect();
            self.keep_only(&replicas);
            relays.take_over(&topology, &mut replicas);
            followers.retain(|replica, _| replicas.contains(replica));
            for replica in replicas {
                followers.entry(replica).or_insert_with(|| {
                    let (leaders, peers) = (self.clone(), own.peers().clone());
                    let identity = peers.identity().clone();
                    let follower = ReplicaFollower { leaders, replica, identity, peers };
                    AbortOnDropHandle::new(match replica.1 == own.node() {
                        true => base::spawn(follower.run_here(reports(&own, &settings))),
                        false => base::spawn(follower.run()),
                    })
                });
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = relays.changed() => {}
            }
        }
    }

    /// Drops the reports of all other replicas: they may have left, and another shard may have the number
    /// of theirs.
    fn keep_only(&self, replicas: &BTreeSet<Replica>) {
        let mut reports = self.0.reports.lock();
        let left = reports.extract_if(.., |replica, _| !replicas.contains(replica));
        left.for_each(|((_, node), _)| self.set_hosted(node, false));
        for replica in replicas {
            let silent_since = Some(Instant::now());
            let new = || ReplicaReport {
                has_answered: false,
                named: None,
                zone: String::new(),
                silent_since,
                heard_by: BTreeSet::new(),
            };
            reports.entry(*replica).or_insert_with(new);
        }
        self.update_leaders(&reports);
    }

    fn record(&self, replica: Replica, report: Leader) {
        let Leader { term, node: leader, availability_zone, is_hosted } = report;
        let mut reports = self.0.reports.lock();
        let Some(report) = reports.get_mut(&replica) else { return };
        (report.has_answered, report.silent_since) = (true, None);
        report.zone = availability_zone;
        self.set_hosted(replica.1, is_hosted);
        // While there is no leader (0), the last one stays the best guess.
        if leader != 0 {
            report.named = Some((term, leader));
            let of_shard = reports.range((replica.0, 0)..=(replica.0, NodeId::MAX));
            let newest = of_shard.filter_map(|(_, report)| report.named).max();
            self.0.leaders.write().extend(newest.map(|newest| (replica.0, newest)));
        }
        self.0.changed.send_replace(());
    }

    fn record_failure(&self, replica: Replica) {
        let mut reports = self.0.reports.lock();
        if let Some(report) = reports.get_mut(&replica).filter(|it| it.silent_since.is_none()) {
            report.silent_since = Some(Instant::now());
            // It may return as an older version.
            self.set_hosted(replica.1, false);
            self.0.changed.send_replace(());
        }
    }

    fn update_leaders(&self, reports: &BTreeMap<Replica, ReplicaReport>) {
        let mut newest: BTreeMap<u32, (u64, NodeId)> = BTreeMap::new();
        for ((shard, _), report) in reports {
            if let Some(named) = report.named {
                let best = newest.entry(*shard).or_insert(named);
                *best = named.max(*best);
            }
        }
        *self.0.leaders.write() = newest;
    }
}

/// What a node says of its shard's leader and its own zone: now, and after every change.
pub(crate) fn reports(group: &Group, settings: &Settings) -> BoxStream<'static, Leader> {
    let (mut leaders, zone) = (group.watch_leader(), settings.availability_zone());
    leaders.mark_changed();
    let is_hosted = group.peers().hub().own_id().is_some();
    let reports =
        futures::stream::unfold((leaders, zone), move |(mut leaders, mut zone)| async move {
            tokio::select! {
                changed = leaders.changed() => changed.ok()?,
                changed = zone.changed() => changed.ok()?,
            }
            let (known, availability_zone) =
                (*leaders.borrow_and_update(), zone.borrow_and_update().clone());
            let report = Leader {
                term: known.term,
                node: known.leader.unwrap_or(0),
                availability_zone,
                is_hosted,
            };
            Some((report, (leaders, zone)))
        });
    reports.boxed()
}

/// Follows one replica.
struct ReplicaFollower {
    leaders: Leaders,
    replica: Replica,
    identity: Identity,
    peers: Peers,
}

impl ReplicaFollower {
    async fn run_here(self, mut reports: BoxStream<'static, Leader>) {
        while let Some(report) = reports.next().await {
            self.leaders.record(self.replica, report);
        }
    }

    async fn run(self) {
        loop {
            if let Err(why) = self.listen().await {
                let (shard, node) = self.replica;
                tracing::debug!(shard, node, "cannot follow the shard's leader: {why}");
            }
            self.leaders.record_failure(self.replica);
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn listen(&self) -> Result<(), PeerError> {
        let (shard, node) = self.replica;
        let channel = self.peers.channel(node).ok_or(PeerError::NoAddress)?;
        let mut client = ForwardClient::new(channel);
        let asked =
            client.follow_leader(self.identity.request(node, FollowLeaderRequest { shard }));
        let asked = tokio::time::timeout(self.peers.timeout(node, ASK_TIMEOUT), asked)
            .await
            .map_err(|_| PeerError::NoAnswer)?;
        let mut updates = asked?.into_inner();
        while let Some(leader) = updates.message().await? {
            self.leaders.record(self.replica, leader);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Leaders {
        fn record_leader(&self, replica: Replica, term: u64, node: NodeId) {
            self.record(replica, Leader { term, node, ..Leader::default() });
        }
    }

    #[test]
    fn a_nodes_zone_is_the_last_one_that_it_named() {
        let leaders = Leaders::default();
        leaders.keep_only(&[(1, 11)].into());
        assert_eq!(leaders.zone(11), "");
        for zone in ["a", "b"] {
            leaders.record(
                (1, 11),
                Leader { term: 1, availability_zone: zone.into(), ..Leader::default() },
            );
            assert_eq!(leaders.zone(11), zone);
        }
        leaders.record_failure((1, 11));
        assert_eq!(leaders.zone(11), "b", "it did not move because a connection broke");
        leaders.record_leader((1, 11), 2, 11);
        assert_eq!(leaders.zone(11), "", "a node of 0.1.0 took its place");
    }

    #[test]
    fn the_leader_of_the_newest_term_wins() {
        let leaders = Leaders::default();
        let (first, second, third) = ((1, 11), (1, 12), (1, 13));
        leaders.keep_only(&[first, second, third].into());
        assert_eq!(leaders.of(1), None);
        leaders.record_leader(first, 4, 11);
        leaders.record_leader(second, 5, 12);
        leaders.record_leader(third, 4, 11);
        leaders.record_leader(second, 6, 0);
        assert_eq!(leaders.of(1), Some(12), "term 6 has no known leader");
        // Another shard gets the same number, and its terms start again.
        leaders.keep_only(&[(1, 21)].into());
        assert_eq!(leaders.of(1), None);
        leaders.record_leader(first, 7, 11);
        leaders.record_leader((1, 21), 1, 21);
        assert_eq!(leaders.of(1), Some(21));
    }

    #[test]
    fn an_unreachable_node_is_lost_until_it_answers() {
        let leaders = Leaders::default();
        let replica = (1, 11);
        leaders.keep_only(&[replica].into());
        assert_eq!(leaders.presence(11), Presence::Reachable, "it was first asked a moment ago");
        let fall_silent = || {
            let long_ago = Instant::now().checked_sub(LOST_AFTER * 2);
            leaders.0.reports.lock().get_mut(&replica).unwrap().silent_since = long_ago;
            leaders.record_failure(replica);
        };
        fall_silent();
        assert_eq!(leaders.presence(11), Presence::NeverSeen);
        leaders.record_leader(replica, 1, 0);
        assert_eq!(leaders.presence(11), Presence::Reachable);
        fall_silent();
        assert_eq!(leaders.presence(11), Presence::Lost);
    }
}
