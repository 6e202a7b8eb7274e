//! `ringfort admin scale`: starts a migration of slots, and shows its progress.

use std::time::Duration;

use base::unix_ms;
use cluster::admin::{Admin, proto};
use cluster::load;
use cluster::overview::progress::Progress;
use cluster::plan::{is_spread, owned_slots};
use cluster::ring::{SlotMap, SlotMove, Weighted};
use cluster::survey::Survey;
use cluster::topology::SHARDS_MAX;

use super::print_json;
use super::survey;
use crate::args::AdminArgs;
use crate::error::{Error, Result};
use crate::machines;
use crate::progress::Bar;

/// Interval at which --wait checks the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long --wait continues while no node answers. The migration does not depend on it.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// What the command is to do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Change the number of shards.
    Shards(u32),
    /// Balance the shards by load.
    ByLoad,
    /// Cancel the migration.
    Cancel,
}

/// How an action is carried out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    /// Only show what would move.
    pub(super) dry_run: bool,
    /// Wait until all slots have moved.
    pub(super) wait: bool,
}

/// Carries out an action, or only shows what would move.
pub(super) async fn run(args: &AdminArgs, action: Action, options: Options) -> Result<()> {
    let Options { dry_run, wait } = options;
    let survey = survey(args).await?;
    let mut admin = crate::replicas::connect_any(&survey).await?;
    match (action, &survey.topology.fleet) {
        (Action::Shards(shards), Some(_)) if !(1..=SHARDS_MAX).contains(&shards) => {
            return Err(Error::Usage(format!("a cluster has 1 to {SHARDS_MAX} shards")));
        }
        (Action::Shards(shards), Some(_)) if !dry_run => {
            return machines::scale(args, survey, shards, wait).await;
        }
        (Action::Cancel, Some(_)) => {
            return Err(Error::Refused(
                "the machines would go on moving slots: use --shards with the number that you want"
                    .into(),
            ));
        }
        _ => {}
    }
    let target = match action {
        Action::Shards(shards) => Some(Target { shards, weights: Vec::new() }),
        Action::ByLoad => Some(by_load(&survey, args.json).await?),
        Action::Cancel => None,
    };
    let epoch = match &target {
        Some(target) if dry_run => return plan(&survey, target, args.json),
        Some(Target { shards, weights }) => {
            let (shards, epoch, weights) = (*shards, survey.topology.epoch, weights.clone());
            let request = proto::ScaleRequest { shards, epoch, weights };
            admin.scale(request).await?
        }
        None => admin.cancel_scale().await?,
    };
    if wait {
        let wanted = target.map(|target| target.shards);
        return follow(args, &mut admin, survey, epoch, wanted).await;
    }
    let moving = moving(&mut admin).await?;
    if args.json {
        print_json(&moving);
    } else if let Some(moving) = moving {
        println!("{moving}; `ringfort admin status` shows the progress");
    } else {
        println!("no slots have to move");
    }
    Ok(())
}

/// The shards that keep slots, and their new weights, if they change.
struct Target {
    shards: u32,
    weights: Vec<u32>,
}

/// The weights with which all shards get about the same load.
async fn by_load(survey: &Survey, json: bool) -> Result<Target> {
    let load = load_of_slots(survey).await?;
    let shards = cluster::plan::weighted(&survey.topology, u32::MAX);
    let now = owned_slots(&survey.topology)
        .ok_or_else(|| Error::Protocol("the answer has no slots".into()))?;
    let balance = load::balance(&shards, &now, &load);
    let [before, after] = balance.busiest;
    if !json {
        println!(
            "the busiest shard gets {before:.2} times the mean load; balanced, it gets {after:.2} times"
        );
    }
    Ok(Target { shards: shards.len() as u32, weights: balance.weights })
}

/// The commands a second of each slot, over the last minutes. Nodes that do not answer have no load now.
async fn load_of_slots(survey: &Survey) -> Result<Vec<f32>> {
    let mut load = vec![0.0; usize::from(cluster::ring::SLOTS)];
    for node in survey.nodes.iter().filter(|node| node.answer.is_ok()) {
        let measured = async { survey.connect(node).await?.measurements(true).await };
        let measured = measured.await?;
        load.iter_mut().zip(&measured.slots).for_each(|(sum, slot)| *sum += slot);
    }
    match load.iter().sum::<f32>() {
        0.0 => Err(Error::Unavailable("no commands were measured in the last minutes".into())),
        _ => Ok(load),
    }
}

async fn topology(admin: &mut Admin) -> Result<proto::Topology> {
    let status = admin.status().await?;
    status.topology.ok_or_else(|| Error::Protocol("the answer has no topology".into()))
}

async fn moving(admin: &mut Admin) -> Result<Option<Progress>> {
    let topology = topology(admin).await?;
    Ok(topology.migration.map(|moving| Progress::of(&moving, unix_ms())))
}

/// Prints the progress until no slots move any more. Any node may answer, unless its topology is older than
/// this `epoch`, to which the change has led. Fails if the slots are not spread over the `wanted` number of
/// shards in the end.
async fn follow(
    args: &AdminArgs,
    admin: &mut Admin,
    survey: Survey,
    epoch: u64,
    wanted: Option<u32>,
) -> Result<()> {
    let bar = Bar::new(args.json, "moving slots");
    let mut last_line = String::new();
    let mut last_answer = std::time::Instant::now();
    loop {
        let known = topology(admin).await.and_then(|known| match known.epoch < epoch {
            true => Err(Error::Unavailable("a node has not received the change yet".into())),
            false => Ok(known),
        });
        match known {
            Ok(known) if known.migration.is_none() => {
                if wanted.is_some_and(|shards| !is_spread(&known, shards)) {
                    return Err(Error::Incomplete(
                        "the slots did not all move: the change was cancelled".into(),
                    ));
                }
                drop(bar);
                if !args.json {
                    println!("done");
                }
                return Ok(());
            }
            Ok(known) => {
                last_answer = std::time::Instant::now();
                let moving = known.migration.as_ref().expect("was checked above");
                let line = Progress::of(moving, unix_ms()).to_string();
                bar.set(moving.slots_done.into(), moving.slots.into());
                if !args.json && !bar.is_visible() && line != last_line {
                    println!("{line}");
                    last_line = line;
                }
            }
            Err(why) if last_answer.elapsed() > SILENCE_MAX => {
                return Err(Error::Unavailable(format!(
                    "{why}; the migration continues without this command"
                )));
            }
            Err(_) => {
                for node in &survey.nodes {
                    if let Ok(other) = survey.connect(node).await {
                        *admin = other;
                        break;
                    }
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The first `shards` shards, with these weights if there are any.
fn weighted(topology: &proto::Topology, shards: u32, weights: &[u32]) -> Vec<Weighted> {
    let mut kept = cluster::plan::weighted(topology, shards);
    kept.iter_mut().zip(weights).for_each(|(shard, weight)| shard.weight = *weight);
    // Machines form the shards that are missing.
    kept.extend((kept.len() as u32..shards).map(|shard| Weighted { shard, weight: 1 }));
    kept
}

/// Prints what would move, as the meta group would plan it.
fn plan(survey: &Survey, target: &Target, json: bool) -> Result<()> {
    let Target { shards, ref weights } = *target;
    let known = &survey.topology.shards;
    if shards == 0 || (shards as usize > known.len() && survey.topology.fleet.is_none()) {
        let count = known.len();
        return Err(Error::Usage(format!(
            "there are {count} shards, not {shards}: start the nodes of the others"
        )));
    }
    let now = owned_slots(&survey.topology)
        .ok_or_else(|| Error::Protocol("the answer has no slots".into()))?;
    let moves = now.moves(&SlotMap::new(&weighted(&survey.topology, shards, weights)));
    let mut pairs = std::collections::BTreeMap::new();
    for step in &moves {
        *pairs.entry((step.from, step.to)).or_insert(0) += step.slots();
    }
    if json {
        let pair =
            |((from, to), slots)| serde_json::json!({ "from": from, "to": to, "slots": slots });
        print_json(&pairs.into_iter().map(pair).collect::<Vec<_>>());
        return Ok(());
    }
    let slots: u32 = moves.iter().map(SlotMove::slots).sum();
    println!("{slots} slots would move");
    for ((from, to), slots) in pairs {
        println!("  {slots} from shard {from} to shard {to}");
    }
    Ok(())
}
