//! How a machine finds its cluster, follows the topology, and keeps its own entry in the fleet true.

use cluster::admin::Admin;
use cluster::admin::proto::DescribeResponse;
use cluster::machine::MachineClient;
use cluster::topology::Topology;
use cluster::{Address, admin::AdminError};
use futures::future::join_all;
use routing::META_SHARD;

use super::Machine;
use super::error::MachineError;
use super::replicas::Replicas;

/// Machines of the fleet that are asked for the topology, besides those of `--join`.
pub(super) const ASKED_MAX: usize = 16;

/// What this machine's own nodes say.
#[derive(Default)]
pub(super) struct OwnNodes {
    /// At least one is ready, so it follows the topology.
    pub(super) any_is_ready: bool,
    pub(super) all_are_ready: bool,
    /// The peer address of the one that leads shard 0.
    pub(super) meta_leader: Option<Address>,
}

impl Machine {
    /// Asks this machine's nodes, and takes a newer topology from them.
    pub(super) async fn ask_own_nodes(&self) -> Result<OwnNodes, MachineError> {
        let peers = Replicas::peers(&self.folder.lock(), &self.identity);
        let mut own = OwnNodes { all_are_ready: true, ..OwnNodes::default() };
        let asked = peers.iter().map(async |peer| {
            let mut admin = Admin::connect(peer, &self.identity.wire).await?;
            let status = admin.status().await?;
            let is_newer = status.topology.as_ref().is_some_and(|known| known.epoch > self.epoch());
            let topology = if is_newer { Some(admin.topology().await?) } else { None };
            Ok::<_, AdminError>((status, topology))
        });
        for (peer, answer) in peers.iter().zip(join_all(asked).await) {
            let (status, topology) = answer.unwrap_or_default();
            topology.map_or(Ok(()), |topology| self.folder.lock().learn(topology))?;
            own.any_is_ready |= status.ready;
            own.all_are_ready &= status.ready;
            if status.shard == META_SHARD
                && status.ready
                && status.group.is_some_and(|group| group.leader == Some(status.node_id))
            {
                own.meta_leader = Some(peer.clone());
            }
        }
        Ok(own)
    }

    /// Asks other machines for a newer topology, or for the first one. An error says why this machine cannot join them.
    /// Returns what it waits for, if there is no cluster.
    pub(super) async fn ask_other_machines(&self) -> Result<Option<String>, MachineError> {
        let known = self.topology();
        let fleet = known.as_ref().and_then(Topology::fleet);
        let members =
            fleet.into_iter().flat_map(|fleet| &fleet.machines).map(|machine| &machine.address);
        let mut others: Vec<&Address> =
            self.identity.join.iter().chain(members.take(ASKED_MAX)).collect();
        others.sort_unstable();
        others.dedup();
        others.retain(|other| **other != self.identity.address);
        let asked = others
            .iter()
            .map(|other| MachineClient::describe(other, &self.identity.wire, self.epoch()));
        let (mut clusters, mut silent): (Vec<(&Address, DescribeResponse)>, _) =
            (Vec::new(), Vec::new());
        for (other, answer) in others.iter().zip(join_all(asked).await) {
            match answer {
                Ok(answer) if !answer.fleet_id.is_empty() => clusters.push((other, answer)),
                Ok(_) => {}
                Err(error) => silent.push(error.to_string()),
            }
        }
        let Some(fleet_id) =
            fleet.map(|fleet| &fleet.id).or(clusters.first().map(|(_, first)| &first.fleet_id))
        else {
            let why =
                if silent.is_empty() { String::new() } else { format!(" ({})", silent.join("; ")) };
            return Ok(Some(format!(
                "this machine belongs to no cluster yet: waiting for `ringfort admin init`{why}"
            )));
        };
        let (ours, foreign): (Vec<_>, Vec<_>) =
            clusters.iter().partition(|(_, answer)| answer.fleet_id == *fleet_id);
        let named = foreign.iter().find(|(other, _)| self.identity.join.contains(other));
        if let Some((other, _)) = named.filter(|_| fleet.is_none() || ours.is_empty()) {
            return Err(MachineError::Usage(match fleet {
                Some(_) => format!(
                    "this machine's data belong to another cluster than {other}: correct --join, or use an empty \
                     --data-dir"
                ),
                None => format!(
                    "{} and {other} belong to different clusters: name only one's machines in --join",
                    ours[0].0
                ),
            }));
        }
        let mut folder = self.folder.lock();
        if let Some((other, _)) = ours.first().filter(|_| folder.has_standalone_data()) {
            folder.read_first_topology()?;
            return match folder.has_standalone_data() {
                true => Err(MachineError::Usage(format!(
                    "{} has the data of a standalone node, and {other} has a cluster already: use an empty \
                     --data-dir, and copy the data with `ringfort admin import`",
                    folder.dir().display()
                ))),
                false => Ok(None),
            };
        }
        for (other, answer) in ours {
            let Ok(topology) = Topology::decode(&answer.topology) else { continue };
            let older = folder.topology().filter(|known| known.epoch() < topology.epoch());
            if let Some(node) = older.and_then(|known| known.given_up_in(&topology)) {
                return Err(MachineError::RecoveredTwice(node, (*other).clone()));
            }
            folder.learn(topology)?;
        }
        Ok(None)
    }

    /// Adds this machine to the fleet, or corrects its entry. Returns whether the entry was right.
    pub(super) async fn enrol(&self) -> Result<bool, MachineError> {
        let Some(topology) = self.topology() else { return Ok(false) };
        let (fleet, own) =
            (topology.fleet().expect("only such topologies are stored"), self.description());
        let Some(next) = fleet.with(&own) else {
            self.say(format!(
                "the cluster has {} machines, which is the most: drain one",
                fleet.machines.len()
            ));
            return Ok(true);
        };
        if next == *fleet {
            let (address, own_ips) = (own.address.to_string(), self.identity.own_ips());
            let (leads_elsewhere, own_ips) = (own_ips.is_none(), own_ips.unwrap_or_default());
            self.folder.lock().update(|record| {
                if record.address != address || !own_ips.is_empty() {
                    (record.address, record.own_ips) = (address, own_ips);
                }
            })?;
            // Behind NAT, its name has never led to one of its addresses.
            let is_misled = leads_elsewhere && !self.folder.lock().record().own_ips.is_empty();
            self.say(match fleet.machine(&own.id) {
                Some(_) if is_misled => format!(
                    "this machine is {}, but that name now leads to another: correct DNS, or rename it with --host",
                    own.address
                ),
                Some(_) => format!("this machine is {} in cluster {}", own.address, topology.cluster_id()),
                None => "this machine was drained: stop it, or start it on an empty --data-dir to join again".into(),
            });
            return Ok(true);
        }
        // Otherwise it could take the place of a machine that is alive.
        if !MachineClient::is_at(&own.id, &own.address, &self.identity.wire).await {
            self.say(format!(
                "this machine does not reach itself at {}: correct --host",
                own.address
            ));
            return Ok(false);
        }
        if let Some(before) = fleet.machine(&own.id).filter(|before| before.address != own.address)
        {
            self.expect_silence_at(&before.address).await?;
        }
        if fleet.active().any(|other| other.address == own.address && other.id != own.id) {
            self.warned_of_other_folder.call_once(|| {
                tracing::warn!(
                    "the cluster knows another data folder at {}, which this one replaces. If that one is not lost, \
                     stop this machine: its volume is not mounted, or a mount hides it",
                    own.address
                );
            });
        }
        let mut peers = Replicas::peers(&self.folder.lock(), &self.identity);
        peers.extend(topology.replicas().take(ASKED_MAX).map(|(_, replica)| replica.peer.clone()));
        let ready = peers.iter().map(|peer| {
            Box::pin(async {
                let mut admin = Admin::connect(peer, &self.identity.wire).await.map_err(drop)?;
                admin.status().await.is_ok_and(|status| status.ready).then_some(admin).ok_or(())
            })
        });
        match futures::future::select_ok(ready).await {
            // A refusal means that another machine was faster. The next round tries again.
            Ok((mut admin, _)) => drop(admin.set_fleet(&next).await),
            Err(()) => self
                .say("this machine waits for a majority of shard 0, which has to record it".into()),
        }
        Ok(false)
    }
}
