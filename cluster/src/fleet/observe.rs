//! Asks the machines of a fleet, and the nodes on their seats.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;

use super::{Fleet, Machine, SeatId};
use crate::PEER_PORT_OFFSET;
use crate::admin::{Admin, Greeting};
use crate::machine::MachineClient;
use crate::plan::{Cluster, Occupant, Situation};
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
        let mut alive = BTreeSet::new();
        for (machine, answer) in fleet.machines.iter().zip(answers) {
            if answer.is_some() || machine.seat_ids().any(|(seat, _)| occupants.contains_key(&seat))
            {
                alive.insert(machine.id.clone());
            }
            occupants.extend(answer.into_iter().flatten());
        }
        let occupant = |seat: &SeatId| occupants.get(seat).cloned().unwrap_or(Occupant::Silent);
        Some(Observation { situation: fleet.situation(cluster, occupant), fleet, alive })
    }
}

/// What runs on a machine's seats, apart from the `known` replicas; `None`: the machine does not answer.
async fn ask(
    machine: &Machine,
    survey: &Survey,
    known: &BTreeMap<SeatId, Occupant>,
) -> Option<Vec<(SeatId, Occupant)>> {
    let described = MachineClient::describe(&machine.address, &survey.wire, u64::MAX).await.ok()?;
    (described.machine?.id == machine.id).then_some(())?;
    let mut found = Vec::new();
    for (seat, _) in machine.seat_ids().filter(|(seat, _)| !known.contains_key(seat)) {
        let peer = seat.1.higher(PEER_PORT_OFFSET);
        match async { Admin::connect(&peer, &survey.wire).await?.greet().await }.await {
            // The node of an earlier seat on this port, which is about to stop.
            Ok(Greeting::Placed(status)) if status.shard != seat.0 => {}
            Ok(greeting) => found.push((seat, Occupant::of(&greeting))),
            Err(_) => {}
        }
    }
    Some(found)
}
