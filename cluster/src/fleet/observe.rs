//! Asks the machines of a fleet, and the nodes on their seats.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;

use super::{Fleet, Machine, SeatId};
use crate::PEER_PORT_OFFSET;
use crate::admin::proto::DescribeResponse;
use crate::admin::proto::Shard;
use crate::admin::{AdminError, Greeting};
use crate::machine::MACHINE_PORT_OFFSET;
use crate::plan::{Cluster, Occupant, Situation};
use crate::relays::RELAY_SHARD;
use crate::survey::Survey;

/// Machines or seats asked at the same time.
const ASKED_MAX: usize = 64;

/// A fleet, and what has answered.
pub struct Observation {
    /// As the survey's topology has it.
    pub fleet: Fleet,
    /// What the planner needs.
    pub situation: Situation<SeatId>,
    /// The ids of the machines that have answered, or one of whose replicas has.
    pub alive: BTreeSet<String>,
    /// The ids of the machines whose disks were full lately.
    pub lacking_space: BTreeSet<String>,
    /// The ids of the machines at whose address one answers that belongs to no cluster.
    pub emptied: BTreeSet<String>,
    /// The seats whose replicas do not run, for a reason that another place would cure.
    pub broken: BTreeMap<SeatId, Breakdown>,
    /// A shard that is to get slots, but takes none since most of its replicas' disks are full.
    pub full_target: Option<u32>,
}

/// Why a replica does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breakdown {
    /// Its data are damaged.
    Damaged,
    /// Its disk is full.
    NoSpace,
}

/// See [`Observation::full_target`].
fn full_target(survey: &Survey) -> Option<u32> {
    let staying = survey.topology.migration.as_ref()?.shards;
    let slots = |shard: &Shard| shard.slots.iter().map(|it| it.last - it.first + 1).sum::<u32>();
    let all: u32 = survey.topology.shards.iter().map(slots).sum();
    let is_target = |shard: &&Shard| shard.id < staying && slots(shard) < all / staying;
    let is_full = |shard: &u32| {
        let nodes = survey.nodes.iter().filter(|node| node.shard == *shard);
        let answers = nodes.filter_map(|node| node.answer.as_ref().ok());
        2 * answers.clone().filter(|answer| answer.is_disk_full).count() > answers.count()
    };
    survey.topology.shards.iter().filter(is_target).map(|shard| shard.id).find(is_full)
}

impl Observation {
    /// Completes a survey; `None`: the cluster has no fleet.
    pub async fn of(survey: &Survey) -> Option<Observation> {
        let fleet = Fleet::of_message(survey.topology.fleet.as_ref()?).ok()?;
        let cluster =
            Cluster::of(survey, |shard, replica| Some((shard, replica.client.parse().ok()?)));
        let replicas = cluster.shards.iter().flat_map(|shard| &shard.replicas);
        let mut occupants: BTreeMap<SeatId, Occupant> = replicas
            .filter_map(|replica| {
                let is_ready = survey.node(replica.id)?.answer.as_ref().ok()?.ready;
                Some((replica.seat.clone()?, Occupant::Node { id: replica.id, is_ready }))
            })
            .collect();
        let machines = futures::stream::iter(&fleet.machines);
        let asked = machines.map(|machine| ask(machine, survey, &occupants));
        let answers: Vec<_> = asked.buffered(ASKED_MAX).collect().await;
        let (mut alive, mut lacking_space, mut broken) =
            (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        let mut emptied = BTreeSet::new();
        for (machine, mut answer) in fleet.machines.iter().zip(answers) {
            let is_other = |(described, _): &mut (DescribeResponse, _)| !is_own(described, machine);
            if answer.take_if(is_other).is_some_and(|(described, _)| described.fleet_id.is_empty())
            {
                emptied.insert(machine.id.clone());
            }
            if answer.is_some() || machine.seat_ids().any(|(seat, _)| occupants.contains_key(&seat))
            {
                alive.insert(machine.id.clone());
            }
            let Some((described, found)) = answer else { continue };
            occupants.extend(found);
            lacking_space.extend(described.lacks_space.then(|| machine.id.clone()));
            for (shards, why) in [
                (described.damaged_shards, Breakdown::Damaged),
                (described.shards_without_space, Breakdown::NoSpace),
            ] {
                broken.extend(
                    shards.into_iter().filter_map(|shard| Some((machine.seat_id(shard)?, why))),
                );
            }
        }
        let occupant = |seat: &SeatId| occupants.get(seat).cloned().unwrap_or(Occupant::Silent);
        let situation = fleet.situation(cluster, occupant);
        let full_target = full_target(survey);
        Some(Observation { situation, fleet, alive, lacking_space, emptied, broken, full_target })
    }

    /// Whether a machine can take more replicas.
    pub fn is_up(&self, machine: &Machine) -> bool {
        self.alive.contains(&machine.id) && !self.lacking_space.contains(&machine.id)
    }
}

fn is_own(described: &DescribeResponse, machine: &Machine) -> bool {
    described.machine.as_ref().is_some_and(|described| described.id == machine.id)
}

/// What runs on a machine's seats, apart from the `known` replicas; `None`: the machine does not answer.
async fn ask(
    machine: &Machine,
    survey: &Survey,
    known: &BTreeMap<SeatId, Occupant>,
) -> Option<(DescribeResponse, Vec<(SeatId, Occupant)>)> {
    let Survey { connections, wire, .. } = survey;
    let describe = || async {
        let mut client = connections.machine(&machine.address, wire).await?;
        client.ask(u64::MAX).await.map(|described| (client, described))
    };
    let port = machine.address.higher(MACHINE_PORT_OFFSET);
    // The others watch only a machine that has replicas.
    let mut replicas = survey.topology.shards.iter().flat_map(|shard| &shard.replicas);
    let may_live = survey.reaches_another()
        || !replicas.any(|it| machine.seat_ids().any(|((_, at), _)| at.to_string() == it.client))
        || machine.seat_ids().any(|(seat, _)| known.contains_key(&seat));
    let (client, described) = match describe().await {
        Err(AdminError::Unreachable { .. })
            if may_live && survey.bypass(&port, RELAY_SHARD).await =>
        {
            describe().await.ok()?
        }
        answer => answer.ok()?,
    };
    if !is_own(&described, machine) {
        client.give_up();
        return Some((described, Vec::new()));
    }
    let mut found = Vec::new();
    for (seat, _) in machine.seat_ids().filter(|(seat, _)| !known.contains_key(seat)) {
        let peer = seat.1.higher(PEER_PORT_OFFSET);
        if client.is_relayed() && !connections.has(&peer) {
            survey.bypass(&peer, RELAY_SHARD).await;
        }
        match async { connections.node(&peer, wire).await?.greet_since(u64::MAX).await }.await {
            // The node of an earlier seat on this port, which is about to stop.
            Ok(Greeting::Placed(status)) if status.shard != seat.0 => {}
            Ok(greeting) => found.push((seat, Occupant::of(&greeting))),
            Err(_) => {}
        }
    }
    Some((described, found))
}
