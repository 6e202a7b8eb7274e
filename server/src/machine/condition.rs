//! How far a machine and its nodes are: for its `/readyz`, for systemd, and for the planner.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::admin::AdminError;
use cluster::fleet::State;
use cluster::{Address, PEER_PORT_OFFSET};
use futures::future::join_all;
use routing::META_SHARD;

use super::Machine;
use super::error::MachineError;
use crate::node::Node;
use crate::node::host::{Hosted, Phase};
use crate::process::systemd;
use crate::readiness::{self, NotReady};

/// What makes no progress for this long waits for other machines, which may be started only after this one.
const STUCK_AFTER: Duration = Duration::from_secs(10);

const NO_CLUSTER: &str = "belongs to no cluster yet";

/// What this machine's own nodes say.
#[derive(Default)]
pub(super) struct OwnNodes {
    /// At least one is ready, so it follows the topology.
    pub(super) any_is_ready: bool,
    pub(super) all_are_ready: bool,
    foreign_is_unready: bool,
    /// The peer address of the one that leads shard 0.
    pub(super) meta_leader: Option<Address>,
}

impl Machine {
    /// Asks this machine's nodes, and takes a newer topology from them. The last one came `unchanged` ago.
    pub(super) async fn ask_own_nodes(
        &self,
        unchanged: Duration,
    ) -> Result<OwnNodes, MachineError> {
        let newest = self.host.siblings.topology().borrow().clone();
        newest.map_or(Ok(()), |newest| self.folder.lock().learn(newest))?;
        let mut own = OwnNodes { all_are_ready: true, ..OwnNodes::default() };
        // In this order, since it is cleared only when the nodes are expected.
        let (obstacle, nodes) = (*self.host.obstacle.lock(), self.host.nodes());
        let checks = join_all(nodes.values().map(async |hosted| {
            let node = hosted.node()?;
            Some((readiness::check(&node).await, node))
        }));
        let is_stuck = unchanged > STUCK_AFTER;
        let mut are_all_up = is_stuck || obstacle.is_none_or(|why| why == NO_CLUSTER);
        let (mut has_started, mut is_complete) = (are_all_up, obstacle.is_none());
        for ((shard, hosted), checked) in nodes.iter().zip(checks.await) {
            let is_up = match &checked {
                Some((outcome, node)) => has_come_up(hosted, node, outcome, is_stuck),
                // It waits for its id, loads its data, or has failed.
                None => {
                    is_stuck && matches!(&hosted.phase, Phase::Starting(it) if !it.is_loading())
                }
            };
            (are_all_up, has_started) =
                (are_all_up && is_up, has_started && (is_up || hosted.has_failed));
            let Some((Ok(()), node)) = checked else {
                let awaits_level = checked.is_some_and(|(_, node)| readiness::awaits_level(&node));
                (own.all_are_ready, is_complete) =
                    (own.all_are_ready && awaits_level, is_complete && awaits_level);
                continue;
            };
            own.any_is_ready = true;
            let is_new = !hosted.is_leaving && !node.shard.group().votes();
            (own.all_are_ready, is_complete) =
                (own.all_are_ready && !is_new, is_complete && !is_new);
            self.host.update(*shard, |hosted| hosted.is_new &= is_new);
            self.breakdowns.lock().note_ready(*shard, node.shard.group().disk_room().is_low);
            if *shard == META_SHARD && node.shard.group().leads() {
                let port = node.bound.client.port() + PEER_PORT_OFFSET;
                own.meta_leader = Some(Address { port, ..self.identity.address.clone() });
            }
        }
        let foreign = self.foreign.lock().clone();
        if let Some(peer) = foreign.filter(|_| self.topology().is_some()) {
            self.ask_foreign_node(peer, &mut own).await?;
        }
        self.host.was_complete.fetch_or(is_complete, Ordering::Relaxed);
        self.host.has_started.fetch_or(has_started, Ordering::Relaxed);
        if are_all_up {
            self.told_systemd.call_once(|| systemd::notify(systemd::READY));
        }
        Ok(own)
    }

    /// The same for a standalone node that has grown, and still runs in its own process.
    async fn ask_foreign_node(
        &self,
        peer: Address,
        own: &mut OwnNodes,
    ) -> Result<(), MachineError> {
        let asked = async {
            let mut admin = self.connections.node(&peer, &self.identity.wire).await?;
            let status = admin.status_since(self.epoch()).await?;
            let is_newer = status.topology.as_ref().is_some_and(|known| known.epoch > self.epoch());
            let topology = if is_newer { Some(admin.topology().await?) } else { None };
            Ok::<_, AdminError>((status, topology))
        };
        let (status, topology) = asked.await.unwrap_or_default();
        topology.map_or(Ok(()), |topology| self.folder.lock().learn(topology))?;
        own.any_is_ready |= status.ready;
        own.all_are_ready &= status.ready;
        own.foreign_is_unready = !status.ready;
        if status.ready && status.group.is_some_and(|group| group.leader == Some(status.node_id)) {
            own.meta_leader = Some(peer);
        }
        Ok(())
    }

    /// Why the machine cannot serve, whatever the nodes of its process do.
    pub(super) fn obstacle(&self, own_nodes: &OwnNodes) -> Option<&'static str> {
        let folder = self.folder.lock();
        let Some(fleet) = folder.topology().and_then(|known| known.fleet()) else {
            return Some(NO_CLUSTER);
        };
        let Some(own) = folder.own_entry() else { return Some("is not in the cluster") };
        let mut replaced = fleet.machines.iter().filter(|other| other.state == State::Replaced);
        if replaced.any(|other| other.address == own.address)
            && !self.host.was_complete.load(Ordering::Relaxed)
        {
            Some("takes over the replicas of the data folder that it replaces")
        } else {
            own_nodes
                .foreign_is_unready
                .then_some("its replica of shard 0, which has its own process, is not ready")
        }
    }
}

/// Whether a node that has loaded its data no longer keeps its machine from counting as started.
fn has_come_up(
    hosted: &Hosted,
    node: &Node,
    outcome: &Result<(), NotReady>,
    is_stuck: bool,
) -> bool {
    let group = node.shard.group();
    match outcome {
        Ok(()) => hosted.is_leaving || group.votes() || is_stuck,
        Err(NotReady::Removed) => !hosted.is_rebuilt,
        Err(_) if readiness::awaits_level(node) => true,
        // It is on its way.
        Err(NotReady::Behind(_) | NotReady::Refilling) => false,
        Err(NotReady::Starting) if !group.leads() && group.hears_leader() => false,
        Err(_) => Duration::from_millis(node.router.uptime_ms()) > STUCK_AFTER,
    }
}
