//! The cluster as people look at it: what all nodes say about themselves. For the dashboard and `ringfort admin top`.
//!
//! A node or machine that does not answer is asked once more through another one, if others still reach it.

pub mod health;
pub mod in_doubt;
pub mod keys;
pub mod progress;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::proto::{Group, MeasurementsResponse, StatusResponse, Topology};
use crate::admin::{AdminError, STATUS_TIMEOUT};
use crate::fleet::{Fleet, Machine};
use crate::machine::MACHINE_PORT_OFFSET;
use crate::relays::{self, RELAY_SHARD};
use crate::{Address, Connections, PEER_PORT_OFFSET};
use futures::StreamExt;
use tls::Wire;
use tokio::time::{Instant, timeout_at};

/// Nodes asked at the same time.
const ASKED_MAX: usize = 64;
/// No relay or machine is awaited beyond this time from the first question: the dashboard has five seconds.
const RELAYS_UNTIL: Duration = Duration::from_millis(3_700);

/// The nodes' answers.
pub struct ClusterView {
    /// When the last answer came, in Unix milliseconds.
    pub at_ms: u64,
    /// As the first node knows it.
    pub topology: Topology,
    /// In the topology's order.
    pub nodes: Vec<SeenNode>,
    /// Empty unless `ringfort start` runs the cluster.
    pub machines: Vec<SeenMachine>,
}

/// A machine, and whether it answers.
pub struct SeenMachine {
    /// As the topology has it.
    pub machine: Machine,
    /// Its first address for clients.
    pub address: String,
    /// It or one of its nodes has answered.
    pub is_alive: bool,
}

/// A node and its answer.
pub struct SeenNode {
    /// Its shard.
    pub shard: u32,
    /// Its id.
    pub node_id: u64,
    /// Where clients connect.
    pub address: String,
    /// Where it was asked.
    pub peer: String,
    /// Its status, or why there is none.
    pub status: Result<StatusResponse, AdminError>,
    /// Empty if an older version answered.
    pub measured: MeasurementsResponse,
}

impl SeenNode {
    fn group(&self) -> Option<&Group> {
        self.status.as_ref().ok()?.group.as_ref()
    }

    /// Whether it says that it leads.
    pub fn leads(&self) -> bool {
        self.group().is_some_and(|group| group.leader == Some(self.node_id))
    }

    /// How many committed entries it has yet to apply, if this one is the last.
    pub fn lag(&self, committed: u64) -> u64 {
        self.group().map_or(0, |group| committed.saturating_sub(group.applied))
    }

    /// `ok`, or what is wrong.
    pub fn health(&self) -> String {
        match &self.status {
            Err(error) => error.to_string(),
            Ok(status) if !status.problem.is_empty() => status.problem.clone(),
            Ok(status) if !status.ready => status.not_ready.clone(),
            Ok(status) if !status.difference.is_empty() => status.difference.clone(),
            Ok(status) if !status.disk_warning.is_empty() => status.disk_warning.clone(),
            Ok(status) if !status.memory_warning.is_empty() => status.memory_warning.clone(),
            Ok(_) => "ok".into(),
        }
    }
}

impl ClusterView {
    /// Asks every node in this topology. `own` is the answer of the node that asks, if one does.
    pub async fn of(
        topology: Topology,
        connections: &Connections,
        wire: &Wire,
        own: Option<&(StatusResponse, MeasurementsResponse)>,
        unix_ms: fn() -> u64,
    ) -> ClusterView {
        let (mut replicas, until) = (Vec::new(), Instant::now() + RELAYS_UNTIL);
        for shard in &topology.shards {
            replicas.extend(shard.replicas.iter().map(|replica| (shard.id, replica.clone())));
        }
        let fleet = topology.fleet.as_ref().and_then(|fleet| Fleet::of_message(fleet).ok());
        let machines = fleet.map(|fleet| fleet.machines).unwrap_or_default();
        let silent = &own.map(|(status, _)| silent_seats(status, &machines)).unwrap_or_default();
        let asked = futures::stream::iter(replicas).map(|(shard, replica)| async move {
            let (node_id, peer) = (replica.node_id, replica.peer);
            let own = own.filter(|(status, _)| status.node_id == node_id);
            let asked = match (own, silent.get(&peer)) {
                (Some(own), _) => Ok(own.clone()),
                (None, Some(error)) => Err(error.clone()),
                (None, None) => ask(connections, &peer, wire, node_id).await,
            };
            let (status, measured) = match asked {
                Ok((status, measured)) => (Ok(status), measured),
                Err(error) => (Err(error), MeasurementsResponse::default()),
            };
            SeenNode { shard, node_id, address: replica.client, peer, status, measured }
        });
        let mut nodes: Vec<SeenNode> = asked.buffered(ASKED_MAX).collect().await;
        ask_through_relays(&mut nodes, connections, wire, until).await;
        let machines = futures::stream::iter(machines);
        let machines = machines.map(|machine| see(machine, &nodes, connections, wire, until));
        let machines = machines.buffered(ASKED_MAX).collect().await;
        ClusterView { at_ms: unix_ms(), topology, nodes, machines }
    }

    /// The status of every node that answered.
    pub fn answers(&self) -> impl Iterator<Item = &StatusResponse> {
        self.nodes.iter().filter_map(|node| node.status.as_ref().ok())
    }

    /// The nodes of a shard.
    pub fn replicas(&self, shard: u32) -> Vec<&SeenNode> {
        self.nodes.iter().filter(|node| node.shard == shard).collect()
    }

    /// The node that leads a shard. During a partition several may say that they do; the one with the highest term is
    /// right.
    pub fn leader(&self, shard: u32) -> Option<&SeenNode> {
        let leading = self.replicas(shard).into_iter().filter(|node| node.leads());
        leading.max_by_key(|node| node.group().map(|group| group.term))
    }

    /// The last entry of a shard that any of its nodes knows to be committed.
    pub fn committed(&self, shard: u32) -> u64 {
        let replicas = self.replicas(shard);
        let groups = replicas.iter().filter_map(|node| node.group());
        groups.map(|group| group.committed).max().unwrap_or(0)
    }
}

/// By peer address: the replicas of the machines that the asking node does not reach. Each would cost a timeout.
fn silent_seats(own: &StatusResponse, machines: &[Machine]) -> BTreeMap<String, AdminError> {
    let mut silent = BTreeMap::new();
    for link in own.health.iter().flat_map(|health| &health.links).filter(|it| !it.is_reachable) {
        let machine = machines.iter().find(|machine| machine.address.to_string() == link.to);
        for ((_, client), _) in machine.into_iter().flat_map(Machine::seat_ids) {
            let (address, why) = (client.higher(PEER_PORT_OFFSET), link.reason.clone());
            silent.insert(address.to_string(), AdminError::Unreachable { address, why });
        }
    }
    silent
}

async fn ask_through_relays(
    nodes: &mut [SeenNode],
    connections: &Connections,
    wire: &Wire,
    until: Instant,
) {
    let direct = &*nodes;
    let is_silent = |at: &usize| matches!(direct[*at].status, Err(AdminError::Unreachable { .. }));
    let silent: Vec<usize> = (0..direct.len()).filter(is_silent).collect();
    let ask_again = move |at: usize| async move {
        let SeenNode { shard, node_id, peer, .. } = &direct[at];
        let address: Address = peer.parse().ok()?;
        bypass((&address, *shard), direct, connections, wire).await?;
        Some((at, ask(connections, peer, wire, *node_id).await.ok()?))
    };
    let asked_again = futures::stream::iter(silent).map(|at| timeout_at(until, ask_again(at)));
    let relayed: Vec<_> = asked_again.buffered(ASKED_MAX).collect().await;
    for (at, (status, measured)) in relayed.into_iter().flatten().flatten() {
        (nodes[at].status, nodes[at].measured) = (Ok(status), measured);
    }
}

/// Opens a tunnel to a peer port of a shard. `None`: it seems to be dead.
async fn bypass(
    to: (&Address, u32),
    nodes: &[SeenNode],
    connections: &Connections,
    wire: &Wire,
) -> Option<()> {
    relays::reach_another(nodes.iter().filter_map(|it| it.status.as_ref().ok())).then_some(())?;
    let answered: Vec<_> = nodes
        .iter()
        .filter_map(|it| Some((it.peer.parse().ok()?, it.status.as_ref().ok()?)))
        .collect();
    relays::bypass(to, answered, connections, wire).await.then_some(())
}

async fn see(
    machine: Machine,
    nodes: &[SeenNode],
    connections: &Connections,
    wire: &Wire,
    until: Instant,
) -> SeenMachine {
    let seats: Vec<String> =
        machine.seat_ids().map(|((_, client), _)| client.to_string()).collect();
    let answers = || async {
        let described =
            connections.machine(&machine.address, wire).await.ok()?.ask(u64::MAX).await.ok()?;
        Some(described.machine?.id == machine.id)
    };
    let answers_through_relay = || async {
        let port = machine.address.higher(MACHINE_PORT_OFFSET);
        bypass((&port, RELAY_SHARD), nodes, connections, wire).await?;
        answers().await
    };
    let is_alive = nodes.iter().any(|node| node.status.is_ok() && seats.contains(&node.address))
        || timeout_at(until, answers()).await == Ok(Some(true))
        || timeout_at(until, answers_through_relay()).await == Ok(Some(true));
    SeenMachine { address: machine.address.to_string(), machine, is_alive }
}

async fn ask(
    connections: &Connections,
    peer: &str,
    wire: &Wire,
    node_id: u64,
) -> Result<(StatusResponse, MeasurementsResponse), AdminError> {
    let address = peer.parse::<Address>().map_err(|why| AdminError::Unreachable {
        address: Address { host: peer.to_owned(), port: 0 },
        why: why.to_string(),
    })?;
    let begun = Instant::now();
    let mut admin = connections.node(&address, wire).await?;
    let mut other = admin.clone();
    let both = async { futures::join!(admin.status_since(u64::MAX), other.measurements(false)) };
    let Ok((status, measured)) = timeout_at(begun + STATUS_TIMEOUT, both).await else {
        admin.give_up();
        return Err(AdminError::late(&address));
    };
    let status = admin.expect_node(node_id, status?)?;
    // Version 0.1.0 does not measure.
    Ok((status, measured.unwrap_or_default()))
}
