//! How a machine finds its cluster, follows the topology, and keeps its own entry in the fleet true.

use std::collections::BTreeSet;

use cluster::admin::proto::DescribeResponse;
use cluster::admin::{Admin, AdminError};
use cluster::fleet::Fleet;
use cluster::machine::MachineClient;
use cluster::topology::Topology;
use cluster::{Address, PEER_PORT_OFFSET};
use futures::future::join_all;

use super::Machine;
use super::error::MachineError;

/// Machines of the fleet that are asked for the topology, besides those of `--join`.
pub(super) const ASKED_MAX: usize = 16;

/// The same while all is well. News then pass from machine to machine, and none is asked by many.
const NEIGHBOURS: usize = 3;

impl Machine {
    /// Asks a machine, over a connection that is kept for as long as its name leads to it.
    pub(super) async fn describe(&self, other: &Address) -> Result<DescribeResponse, AdminError> {
        let mut client = self.connections.machine(other, &self.identity.wire).await?;
        let answer = client.ask(self.epoch()).await?;
        if answer.machine.as_ref().is_none_or(|it| it.address != other.to_string()) {
            client.give_up();
        }
        Ok(answer)
    }

    /// Asks the next machines of the fleet. If one is silent or not `is_calm`, also asks those of `--join` and others.
    async fn describe_others(
        &self,
        is_calm: bool,
    ) -> Vec<(Address, Result<DescribeResponse, AdminError>)> {
        let (known, own) = (self.topology(), &self.identity.address);
        let machines =
            known.as_deref().and_then(Topology::fleet).map_or(&[][..], |fleet| &fleet.machines);
        // A machine that is being replaced has the address of its successor.
        let members: BTreeSet<&Address> = machines.iter().map(|machine| &machine.address).collect();
        let ask = async |other: &Address| (other.clone(), self.describe(other).await);
        let ring = members.range::<&Address, _>(own..).chain(members.range::<&Address, _>(..own));
        let count = if is_calm && members.contains(own) { NEIGHBOURS } else { 0 };
        let next = ring.copied().filter(|other| *other != own).take(count);
        let mut answers = join_all(next.map(ask)).await;
        let is_member = |answer: &DescribeResponse| !answer.fleet_id.is_empty();
        if answers.is_empty()
            || !answers.iter().all(|(_, answer)| answer.as_ref().is_ok_and(is_member))
        {
            let mut others: Vec<&Address> =
                self.identity.join.iter().chain(members.iter().copied().take(ASKED_MAX)).collect();
            others.sort_unstable();
            others.dedup();
            others
                .retain(|other| *other != own && answers.iter().all(|(asked, _)| asked != *other));
            answers.extend(join_all(others.into_iter().map(ask)).await);
        }
        answers
    }

    /// Asks other machines for a newer topology, or for the first one. An error says why this machine cannot join them.
    /// Returns what it waits for, if there is no cluster.
    pub(super) async fn ask_other_machines(
        &self,
        is_calm: bool,
    ) -> Result<Option<String>, MachineError> {
        let known = self.topology();
        let fleet = known.as_deref().and_then(Topology::fleet);
        let answers = self.describe_others(is_calm).await;
        let (mut clusters, mut silent): (Vec<(&Address, &DescribeResponse)>, _) =
            (Vec::new(), Vec::new());
        for (other, answer) in &answers {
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
            // `init` may have come meanwhile.
            return Ok(self.topology().is_none().then(|| {
                format!(
                    "this machine belongs to no cluster yet: waiting for `ringfort admin init`{why}"
                )
            }));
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
            if let Some(node) = folder
                .topology()
                .and_then(|known| known.yields_to(answer.epoch, &answer.meta_nodes))
            {
                return Err(MachineError::RecoveredTwice(node, (*other).clone()));
            }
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
        self.propose(&topology, &next).await;
        Ok(false)
    }

    /// Asks the first node that is ready to make this the fleet.
    async fn propose(&self, topology: &Topology, next: &Fleet) {
        let own = self.folder.lock().own_entry().cloned();
        let seats = own.iter().flat_map(|own| own.seats.values());
        let mut peers: Vec<Address> = seats
            .map(|seat| self.identity.address.higher(seat.offset + PEER_PORT_OFFSET))
            .collect();
        peers.extend(topology.replicas().take(ASKED_MAX).map(|(_, replica)| replica.peer.clone()));
        let ready = peers.iter().map(|peer| {
            Box::pin(async {
                let mut admin = Admin::connect(peer, &self.identity.wire).await.map_err(drop)?;
                admin
                    .status_since(u64::MAX)
                    .await
                    .is_ok_and(|status| status.ready)
                    .then_some(admin)
                    .ok_or(())
            })
        });
        match futures::future::select_ok(ready).await {
            // A refusal means that another machine was faster. The next round tries again.
            Ok((mut admin, _)) => drop(admin.set_fleet(next).await),
            Err(()) => self
                .say("this machine waits for a majority of shard 0, which has to record it".into()),
        }
    }
}
