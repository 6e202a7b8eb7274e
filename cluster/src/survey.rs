//! Asks all nodes of a cluster for their status at the same time.
//!
//! A node that does not answer is asked once more through another one, if others still reach it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::admin::proto::{self, StatusResponse};
use crate::admin::{Admin, AdminError};
use crate::{Address, Connections, plan, relays};
use futures::StreamExt;
use tls::Wire;

/// Nodes asked at the same time.
const ASKED_MAX: usize = 64;

/// The answers of all nodes.
pub struct Survey {
    /// As the first node knows it.
    pub topology: proto::Topology,
    /// In the topology's order.
    pub nodes: Vec<Surveyed>,
    /// How they were reached.
    pub wire: Wire,
    /// The connections to them, for what follows.
    pub connections: Connections,
}

/// A node and its answer.
#[derive(Clone, Debug)]
pub struct Surveyed {
    /// Its shard.
    pub shard: u32,
    /// Its id.
    pub node_id: u64,
    /// Where it was asked.
    pub peer: Address,
    /// Its status, or why there is none.
    pub answer: Result<StatusResponse, AdminError>,
}

impl Survey {
    /// Asks the node at this peer address for the topology, then every node in it.
    pub async fn from(first: &Address, wire: &Wire) -> Result<Survey, AdminError> {
        let answer = Admin::connect(first, wire).await?.status().await?;
        let garbled =
            |why: &str| AdminError::Refused { address: first.clone(), why: why.to_owned() };
        let topology = answer.topology.ok_or_else(|| garbled("the answer has no topology"))?;
        let topology = with_known_address(topology, answer.node_id, first);
        let survey = Survey::of(topology, wire).await;
        let survey = survey.ok_or_else(|| garbled("the topology has no addresses"))?;
        // A node that is cut off may have missed any number of changes.
        let is_ahead = |other: &StatusResponse| {
            let mut known = other.topology.iter();
            other.ready && known.any(|it| it.epoch > survey.topology.epoch)
        };
        let is_outdated = !answer.ready && survey.answers().any(is_ahead);
        Ok(if is_outdated { survey.again().await } else { survey })
    }

    /// Asks every node in this topology. `None`: an address in it is invalid.
    pub async fn of(topology: proto::Topology, wire: &Wire) -> Option<Survey> {
        Survey::since(0, topology, wire, &Connections::default()).await
    }

    /// Asks the nodes of the newest topology that this survey has seen.
    pub async fn again(&self) -> Survey {
        self.repeat(|_| 0).await
    }

    /// The same, but their answers are brief unless they have a newer topology still.
    pub async fn again_briefly(&self) -> Survey {
        self.repeat(|newest| newest.epoch).await
    }

    async fn repeat(&self, known_epoch: fn(&proto::Topology) -> u64) -> Survey {
        let answers =
            self.nodes.iter().filter_map(|node| node.answer.as_ref().ok()?.topology.as_ref());
        let ours = answers.filter(|topology| topology.cluster_id == self.topology.cluster_id);
        let newest = ours.chain([&self.topology]).max_by_key(|topology| topology.epoch);
        let newest = newest.expect("there is the survey's own").clone();
        let again =
            Survey::since(known_epoch(&newest), newest, &self.wire, &self.connections).await;
        again.expect("nodes send valid addresses")
    }

    /// [`Survey::of`] over connections that are kept. Answers may lack the topology unless it has a higher epoch.
    pub async fn since(
        known_epoch: u64,
        topology: proto::Topology,
        wire: &Wire,
        connections: &Connections,
    ) -> Option<Survey> {
        let mut targets = Vec::new();
        for shard in &topology.shards {
            for replica in &shard.replicas {
                let peer: Address = replica.peer.parse().ok()?;
                targets.push((shard.id, replica.node_id, peer));
            }
        }
        let ask = |(shard, node_id, peer): (u32, u64, Address)| async move {
            let answer = async {
                let mut node = connections.node(&peer, wire).await?;
                let status = node.status_since(known_epoch).await?;
                node.expect_node(node_id, status)
            };
            let answer = answer.await;
            Surveyed { shard, node_id, peer, answer }
        };
        let nodes = futures::stream::iter(targets).map(ask).buffered(ASKED_MAX).collect().await;
        let mut survey =
            Survey { topology, nodes, wire: wire.clone(), connections: connections.clone() };
        let is_silent =
            |node: &Surveyed| matches!(node.answer, Err(AdminError::Unreachable { .. }));
        let asked = if survey.reaches_another() { survey.nodes.len() } else { 0 };
        let silent: Vec<_> = (0..asked).filter(|at| is_silent(&survey.nodes[*at])).collect();
        let direct = &survey;
        let asked_again = futures::stream::iter(silent).map(|at| async move {
            let Surveyed { shard, node_id, peer, .. } = &direct.nodes[at];
            direct.bypass(peer, *shard).await.then_some(())?;
            Some((at, ask((*shard, *node_id, peer.clone())).await))
        });
        let relayed: Vec<_> = asked_again.buffered(ASKED_MAX).collect().await;
        for (at, node) in relayed.into_iter().flatten().filter(|(_, node)| node.answer.is_ok()) {
            survey.nodes[at] = node;
        }
        Some(survey)
    }

    fn answers(&self) -> impl Iterator<Item = &StatusResponse> {
        self.nodes.iter().filter_map(|node| node.answer.as_ref().ok())
    }

    /// Whether a node reaches a process that has not answered. Otherwise no relay helps with a silent node.
    pub(crate) fn reaches_another(&self) -> bool {
        relays::reach_another(self.answers())
    }

    /// Connects to a peer port of `shard` through nodes that have answered. Returns whether [`Survey::connections`]
    /// reach that port now.
    pub(crate) async fn bypass(&self, address: &Address, shard: u32) -> bool {
        let answered =
            self.nodes.iter().filter_map(|it| Some((it.peer.clone(), it.answer.as_ref().ok()?)));
        relays::bypass((address, shard), answered.collect(), &self.connections, &self.wire).await
    }

    /// Connects to one of the nodes.
    pub async fn connect(&self, node: &Surveyed) -> Result<Admin, AdminError> {
        self.connections.node(&node.peer, &self.wire).await
    }

    /// Sends a request to the nodes that have answered, healthy ones first, until one is reached. The node `except` is
    /// not asked. A refusal counts as the cluster's answer.
    pub async fn ask_any<T>(
        &self,
        except: Option<u64>,
        ask: impl AsyncFn(Admin) -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let mut nodes: Vec<&Surveyed> = self.nodes.iter().collect();
        nodes.retain(|node| node.answer.is_ok() && Some(node.node_id) != except);
        nodes.sort_by_key(|node| (!node.is_ready(), !node.is_healthy()));
        let (address, why) = (self.nodes[0].peer.clone(), "no other node answers".into());
        let mut outcome = Err(AdminError::Unreachable { address, why });
        for node in nodes {
            outcome = async { ask(self.connect(node).await?).await }.await;
            if !matches!(outcome, Err(AdminError::Unreachable { .. })) {
                break;
            }
        }
        outcome
    }

    /// Carries out a planned change.
    pub async fn carry_out(&self, change: &plan::Change) -> Result<(), AdminError> {
        self.ask_any(change.leaving_node(), async |mut node| node.carry_out(change).await).await
    }

    /// The node with this id.
    pub fn node(&self, id: u64) -> Option<&Surveyed> {
        self.nodes.iter().find(|node| node.node_id == id)
    }

    /// All nodes.
    pub fn replicas(&self) -> &[Surveyed] {
        &self.nodes
    }

    /// A shard's nodes; `None`: there is no such shard.
    pub fn shard(&self, id: u32) -> Option<Vec<&Surveyed>> {
        let nodes: Vec<_> = self.nodes.iter().filter(|node| node.shard == id).collect();
        (!nodes.is_empty()).then_some(nodes)
    }

    /// The node that says that it leads the shard. During a partition, there can be several; the one with the
    /// highest term wins.
    pub fn leader(&self, shard: u32) -> Option<&Surveyed> {
        let leading = self.nodes.iter().filter(|node| node.shard == shard && node.leads());
        leading.max_by_key(|node| node.group().map(|group| group.term))
    }

    /// The [`voters`] of a shard; none while it has no leader.
    pub fn voters(&self, shard: u32) -> BTreeSet<u64> {
        let leader = self.leader(shard).and_then(|leader| leader.answer.as_ref().ok());
        leader.map(|leader| voters(leader, self.answers())).unwrap_or_default()
    }
}

/// The voters of a leader's shard. A replica of shard 0 counts only if it votes in the meta group too, which a removal
/// that was cut short may have ended.
pub fn voters<'a>(
    leader: &StatusResponse,
    answers: impl Iterator<Item = &'a StatusResponse>,
) -> BTreeSet<u64> {
    let led = answers.filter(|answer| answer.shard == leader.shard).filter_map(|answer| {
        answer.meta_group.as_ref().filter(|meta| meta.leader == Some(answer.node_id))
    });
    let meta = led.max_by_key(|meta| meta.term);
    let of_shard = leader.group.iter().flat_map(|group| &group.voters).copied();
    of_shard.filter(|voter| meta.is_none_or(|meta| meta.voters.contains(voter))).collect()
}

/// Replaces the address of the node that was asked if it is unspecified. A standalone node that listens on all
/// addresses reports 0.0.0.0, which would mean this machine rather than the node's.
fn with_known_address(
    mut topology: proto::Topology,
    node_id: u64,
    at: &Address,
) -> proto::Topology {
    let is_unspecified = |peer: &str| {
        let host = peer.parse::<Address>().ok().and_then(|peer| peer.host.parse::<IpAddr>().ok());
        host.is_some_and(|host| host.is_unspecified())
    };
    let replicas = topology.shards.iter_mut().flat_map(|shard| &mut shard.replicas);
    for replica in replicas.filter(|one| one.node_id == node_id && is_unspecified(&one.peer)) {
        replica.peer = at.to_string();
    }
    topology
}

impl Surveyed {
    /// Its group, if it answered.
    pub fn group(&self) -> Option<&proto::Group> {
        self.answer.as_ref().ok()?.group.as_ref()
    }

    /// Whether it answered that it is ready.
    pub fn is_ready(&self) -> bool {
        self.answer.as_ref().is_ok_and(|answer| answer.ready)
    }

    /// Whether it answered that it is ready, and that its process is not degraded. Others wait for a degraded one.
    pub fn is_healthy(&self) -> bool {
        self.answer.as_ref().is_ok_and(|answer| answer.ready && !answer.is_degraded)
    }

    /// Whether it says that it leads.
    pub fn leads(&self) -> bool {
        self.group().is_some_and(|group| group.leader == Some(self.node_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_is_replaced_by_the_one_that_was_asked() {
        let peer_of = |peer: &str| {
            let replica = proto::Replica { node_id: 1, peer: peer.into(), ..Default::default() };
            let shard = proto::Shard { replicas: vec![replica], ..Default::default() };
            let topology = proto::Topology { shards: vec![shard], ..Default::default() };
            let asked = "kv.example.com:7".parse().unwrap();
            with_known_address(topology, 1, &asked).shards[0].replicas[0].peer.clone()
        };
        assert_eq!(peer_of("0.0.0.0:16379"), "kv.example.com:7");
        assert_eq!(peer_of("[::]:16379"), "kv.example.com:7");
        assert_eq!(peer_of("10.0.0.1:16379"), "10.0.0.1:16379");
        assert_eq!(peer_of("kv-0.kv:16379"), "kv-0.kv:16379");
    }
}
