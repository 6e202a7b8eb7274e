//! `ringfort admin drain`: moves all replicas off a machine.

use cluster::fleet::{Fleet, Machine, Observation, State};

use super::{change, done, no_leader, observe, too_few_machines, wait};
use crate::args::AdminArgs;
use crate::error::{Error, Result};

pub(crate) async fn run(args: &AdminArgs, name: &str) -> Result<()> {
    let survey = crate::survey(args).await?;
    let Machine { id, address, seats, .. } = find(&observe(&survey).await?.fleet, name)?.clone();
    let survey = change(survey, |seen| draining(seen, &id)).await?;
    let has_left = |seen: &Observation| {
        seen.fleet.machine(&id).is_none() && seats.keys().all(|shard| has_all_voters(seen, *shard))
    };
    wait(args, survey, has_left).await?;
    done(args, &format!("machine {address} has left the cluster: it can be switched off"));
    Ok(())
}

/// Whether the replica that takes the machine's place is there. A dead machine's leaves before that one joins.
fn has_all_voters(Observation { fleet, situation, .. }: &Observation, shard: u32) -> bool {
    let kept = situation.cluster.shards.get(shard as usize).filter(|_| shard < fleet.shards);
    kept.is_none_or(|kept| kept.voters.len() >= fleet.replicas as usize)
}

fn find<'a>(fleet: &'a Fleet, name: &str) -> Result<&'a Machine> {
    let has_address =
        |machine: &&Machine| machine.address.host == name || machine.address.to_string() == name;
    let has_name = |machine: &&Machine| {
        machine.name == name || machine.address.host.split('.').next() == Some(name)
    };
    let present = fleet.machines.iter().filter(|machine| machine.state != State::Replaced);
    let mut found: Vec<&Machine> = present.clone().filter(has_address).collect();
    if found.is_empty() && name.parse::<u8>().is_err() {
        found.extend(present.clone().filter(has_name));
    }
    let listed = |machines: &[&Machine]| {
        machines.iter().map(|one| one.address.to_string()).collect::<Vec<_>>().join(", ")
    };
    match found[..] {
        [] => Err(Error::Usage(format!(
            "there is no machine {name}, but these: {}",
            listed(&present.collect::<Vec<_>>())
        ))),
        [first, ..] if found.iter().all(|other| other.address == first.address) => Ok(first),
        _ => Err(Error::Usage(format!("{name} may mean {}: name one of these", listed(&found)))),
    }
}

/// The fleet in which the machine is draining, if that can succeed.
fn draining(Observation { fleet, situation, alive, .. }: &Observation, id: &str) -> Result<Fleet> {
    let mut next = fleet.clone();
    let Some(machine) = next.machines.iter_mut().find(|machine| machine.id == id) else {
        return Ok(next);
    };
    machine.state = State::Draining;
    let is_led = |shard: &u32| {
        situation.cluster.shards.get(*shard as usize).is_none_or(|shard| shard.leader.is_some())
    };
    if let Some(shard) = machine.seats.keys().find(|shard| !is_led(shard)) {
        let address = &machine.address;
        return Err(Error::Refused(format!(
            "{address} may have the last good copy, since {}",
            no_leader(*shard)
        )));
    }
    let has_seats = !machine.seats.is_empty();
    let others = next.active().filter(|other| alive.contains(&other.id)).count();
    if has_seats && others < fleet.replicas as usize {
        return Err(too_few_machines(fleet.replicas, others));
    }
    Ok(next)
}
