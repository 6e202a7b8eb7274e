//! The commands for a cluster that `ringfort start` runs. They change what the fleet wants, and watch the machines get
//! there. A change continues if its command is interrupted.

mod copies;
pub(crate) mod drain;
pub(crate) mod init;
pub(crate) mod report;

use std::time::{Duration, Instant};

use cluster::admin::AdminError;
use cluster::fleet::{Breakdown, Fleet, Health, Machine, Observation};
use cluster::plan::Occupant;
use cluster::survey::Survey;

use crate::args::AdminArgs;
use crate::error::{Error, Result};
use crate::progress::Bar;

/// Interval at which the progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Attempts to change the fleet. The planner changes it too.
const ATTEMPTS_MAX: usize = 20;

/// How long a command waits while a shard has no leader, or a machine that it needs is dead.
const TROUBLE_MAX: Duration = Duration::from_secs(60);

/// Longer than an election, or the start of a replica.
const TROUBLE_SHOWN_AFTER: Duration = Duration::from_secs(10);

/// `ringfort admin scale --shards`.
pub(crate) async fn scale(
    args: &AdminArgs,
    survey: Survey,
    shards: u32,
    waits: bool,
) -> Result<()> {
    let survey = change(survey, |seen| Ok(Fleet { shards, ..seen.fleet.clone() })).await?;
    if waits {
        wait(args, survey, is_as_wanted).await?;
    }
    match (args.json, waits) {
        (true, _) => crate::print_json(&serde_json::json!({ "shards": shards, "done": waits })),
        (false, true) => println!("done"),
        (false, false) => println!(
            "the machines change to {}; `ringfort admin status` shows the progress",
            counted(shards, "shard")
        ),
    }
    Ok(())
}

/// `ringfort admin replicas`.
pub(crate) async fn set_replicas(args: &AdminArgs, survey: Survey, replicas: u32) -> Result<()> {
    let survey = change(survey, |seen| {
        let alive = seen.fleet.active().filter(|machine| seen.alive.contains(&machine.id)).count();
        if replicas > seen.fleet.replicas && replicas as usize > alive {
            return Err(too_few_machines(replicas, alive));
        }
        Ok(Fleet { replicas, ..seen.fleet.clone() })
    });
    wait(args, survey.await?, is_as_wanted).await?;
    done(args, &format!("every shard has {}", counted(replicas, "replica")));
    Ok(())
}

/// `ringfort admin replace`: the node leaves, and its seat gets an empty one.
pub(crate) async fn replace(args: &AdminArgs, survey: Survey, old: u64) -> Result<()> {
    survey.node(old).ok_or_else(|| Error::no_node(old))?;
    let voters_min = expect_majority_without(&observe(&survey).await?, old)?;
    survey.ask_any(Some(old), async |mut node| node.remove_replica(old, voters_min).await).await?;
    let has_left = |seen: &Observation| {
        seen.situation
            .cluster
            .shards
            .iter()
            .flat_map(|shard| &shard.replicas)
            .all(|one| one.id != old)
    };
    wait(args, survey, |seen| has_left(seen) && is_as_wanted(seen)).await?;
    done(args, &format!("node {old} was replaced"));
    Ok(())
}

/// Refuses to take another voter from a shard whose writes would then be on too few disks. Returns how many have to
/// remain, which the leader checks again, since another replacement may begin meanwhile.
fn expect_majority_without(seen: &Observation, old: u64) -> Result<u32> {
    let wanted = seen.situation.replicas;
    let voters_min = (wanted / 2 + 1).min(wanted.saturating_sub(1));
    for (number, shard) in seen.situation.cluster.shards.iter().enumerate() {
        let voters = shard.voters.len();
        if shard.voters.contains(&old) && voters <= voters_min as usize {
            return Err(Error::Refused(format!(
                "shard {number} has only {voters} of {wanted} replicas, so its writes would be on too few disks \
                 without node {old}: replace that node when the shard is complete again"
            )));
        }
    }
    Ok(voters_min)
}

fn too_few_machines(replicas: u32, machines: usize) -> Error {
    Error::Refused(format!(
        "{replicas} replicas need as many machines, but only {machines} could have one: run `ringfort start` on \
         another machine, or use fewer replicas"
    ))
}

fn counted(count: u32, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn done(args: &AdminArgs, text: &str) {
    if args.json {
        crate::print_json(&serde_json::json!({ "done": true }))
    } else {
        println!("{text}")
    }
}

async fn observe(survey: &Survey) -> Result<Observation> {
    let why = "`ringfort start` does not run this cluster: use `ringfort admin add-replica` and `remove-replica`";
    Observation::of(survey).await.ok_or_else(|| Error::Refused(why.into()))
}

/// Changes the fleet. Returns a survey that has the change.
async fn change(
    mut survey: Survey,
    edit: impl Fn(&Observation) -> Result<Fleet>,
) -> Result<Survey> {
    let mut attempts = 0;
    let epoch = loop {
        let next = edit(&observe(&survey).await?)?;
        let error = match survey.leader(0) {
            Some(_) => {
                match survey.ask_any(None, async |mut node| node.set_fleet(&next).await).await {
                    Ok(epoch) => break epoch,
                    Err(refused @ AdminError::Refused { .. }) => refused.into(),
                    Err(unknown) => return Err(unknown.into()),
                }
            }
            None => Error::Unavailable(no_leader(0)),
        };
        attempts += 1;
        if attempts == ATTEMPTS_MAX {
            return Err(error);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        survey = survey.again_briefly().await;
    };
    let begun = Instant::now();
    while survey.topology.epoch < epoch {
        if begun.elapsed() > TROUBLE_MAX {
            return Err(Error::Unavailable(
                "the change was made, but no node reports it: see `ringfort admin status`".into(),
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        survey = survey.again_briefly().await;
    }
    Ok(survey)
}

fn no_leader(shard: u32) -> String {
    format!(
        "shard {shard} has no leader: start its machines again or, if their data are lost, run `ringfort admin recover`"
    )
}

/// Whether the cluster has its wanted size, and no replica is about to move.
fn is_as_wanted(seen: &Observation) -> bool {
    let health = |machine: &Machine| if seen.is_up(machine) { Health::Up } else { Health::Down };
    seen.situation.unfinished().is_none()
        && seen.fleet.placed(&seen.situation, &health) == seen.fleet
}

/// Prints the progress until the cluster `is_done`. Fails if it stands still for a reason that needs a person.
async fn wait(
    args: &AdminArgs,
    mut survey: Survey,
    is_done: impl Fn(&Observation) -> bool,
) -> Result<()> {
    let bar = Bar::new(args.json, "changing the cluster");
    let (mut last_line, mut shown, mut calm) = (String::new(), String::new(), (0, Instant::now()));
    loop {
        let seen = observe(&survey).await?;
        if is_done(&seen) {
            return Ok(());
        }
        if let Some(moving) = &survey.topology.migration {
            bar.set(moving.slots_done.into(), moving.slots.into());
        }
        // Elections are part of a change. One that does not end is reported below.
        let is_led = seen.situation.cluster.shards.iter().all(|shard| shard.leader.is_some());
        if let Some(line) =
            seen.situation.unfinished().filter(|line| *line != last_line && is_led && !args.json)
        {
            bar.suspend(|| println!("{line}"));
            last_line = line;
        }
        match trouble(&seen).filter(|_| calm.0 == survey.topology.epoch) {
            Some(why) if calm.1.elapsed() > TROUBLE_MAX => {
                return Err(Error::Unavailable(format!(
                    "{why}; the change then continues by itself"
                )));
            }
            Some(why) if calm.1.elapsed() > TROUBLE_SHOWN_AFTER && why != shown && !args.json => {
                bar.suspend(|| println!("waiting, since {why}"));
                shown = why;
            }
            Some(_) => {}
            None => calm = (survey.topology.epoch, Instant::now()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        survey = survey.again_briefly().await;
    }
}

fn lacks_seats(fleet: &Fleet, shard: u32) -> bool {
    let seated = fleet.active().filter(|machine| machine.seat_id(shard).is_some());
    seated.count() < fleet.replicas as usize
}

/// What keeps the cluster from becoming as wanted, with the remedy.
fn trouble(
    Observation { fleet, situation, alive, emptied, broken, full_target, lacking_space }: &Observation,
) -> Option<String> {
    if let Some(empty) = fleet.active().find(|machine| emptied.contains(&machine.id))
        && let Some(member) = fleet.active().find(|machine| alive.contains(&machine.id))
    {
        let (empty, member) = (&empty.address, &member.address);
        return Some(format!(
            "machine {empty} has an empty folder, and has not found this cluster: add {member} to its --join"
        ));
    }
    // Before a missing leader, whose cause it may be.
    if let Some(((shard, address), _)) = broken.iter().find(|(_, why)| **why == Breakdown::NoSpace)
        && situation.cluster.shards.get(*shard as usize).is_some_and(|it| it.leader.is_none())
    {
        return Some(format!(
            "shard {shard} has no leader, and its replica at {address} has a full disk: free some space"
        ));
    }
    if let Some(shard) =
        (0..).zip(&situation.cluster.shards).find(|(_, shard)| shard.leader.is_none())
    {
        return Some(no_leader(shard.0));
    }
    let mut seats = situation.seats.iter();
    if let Some((seat, _)) =
        seats.find(|(_, seat)| seat.is_wanted && seat.occupant == Occupant::Silent)
    {
        let machine =
            fleet.machines.iter().find(|machine| machine.seat_id(seat.0).as_ref() == Some(seat))?;
        let (address, shard) = (&machine.address, seat.0);
        let replica = format!("the replica of shard {shard} on {address}");
        return Some(match broken.get(seat) {
            Some(Breakdown::Damaged) => {
                format!("{replica} is damaged: wait until it is rebuilt, or replace it")
            }
            Some(Breakdown::NoSpace) => {
                format!("{replica} has a full disk: free some space, or add a machine")
            }
            None if alive.contains(&machine.id) => {
                format!("{replica} does not answer: see that machine's log")
            }
            None => format!("machine {address} does not answer: start it again, or drain it"),
        });
    }
    if let Some(shard) = full_target {
        return Some(format!(
            "shard {shard} takes no slots while its disks are nearly full: enlarge them, or delete keys"
        ));
    }
    if let Some(full) = fleet.active().find(|machine| lacking_space.contains(&machine.id))
        && let Some(shard) = (0..fleet.shards).find(|shard| lacks_seats(fleet, *shard))
    {
        return Some(format!(
            "shard {shard} lacks a replica, and machine {} gets none for ten minutes after its disk was full: \
             free some space, or add a machine",
            full.address
        ));
    }
    let usable = fleet.active().filter(|machine| alive.contains(&machine.id)).count();
    (usable < fleet.replicas as usize).then(|| too_few_machines(fleet.replicas, usable).to_string())
}
