//! `ringfort admin recover`: continues shards that have lost their majority. Decision 0042.

use std::time::{Duration, Instant};

use base::level;
use cluster::admin::proto::{RecoverRequest, Shard, StatusResponse};
use cluster::plan::Change;
use cluster::recovery::{Survival, Verdict, judge};
use cluster::survey::Survey;

use crate::args::AdminArgs;
use crate::error::{Error, Result};
use crate::{moment, question};

/// Interval at which the survivor is asked while it restarts.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Longer than a replica takes to notice that its leader, or its majority, is gone.
const LEADER_REMEMBERED: Duration = Duration::from_secs(5);

/// How long the survivor may take to load its data again, and its other replicas to copy them.
const RESTART_TIMEOUT: Duration = Duration::from_secs(1_800);

const ONLY_CUT_OFF: &str = "WARNING: nodes that do not answer may only be cut off from here, or have their data \
    beneath a mount. If they still serve, all that they acknowledge is lost: look at their machines first";

/// What is done for one shard.
#[derive(Debug, PartialEq, serde::Serialize)]
struct Plan {
    shard: u32,
    survivor: u64,
    /// The survivor's last entry, and the time of the last one that it has applied.
    last_entry: u64,
    last_entry_ms: u64,
    kept: Vec<u64>,
    given_up: Vec<u64>,
    /// The first and last slot of each range that the survivor has missed.
    missed_slots: Vec<(u32, u32)>,
}

pub(crate) async fn run(args: &AdminArgs, shard: Option<u32>, lose_writes: bool) -> Result<()> {
    let mut survey = settled(crate::survey(args).await?).await;
    let plans = plans(&survey, shard)?;
    match (args.json, lose_writes) {
        (false, _) => plans.iter().for_each(|plan| println!("{}", describe(&survey, plan))),
        (true, false) => {
            crate::print_json(&plans);
            eprintln!("{ONLY_CUT_OFF}");
            return Err(unconfirmed());
        }
        (true, true) => {}
    }
    if !lose_writes {
        match question::ask("Recover, and lose these writes for good?") {
            Some(true) => {}
            Some(false) => return Err(Error::Refused("nothing was changed".into())),
            None => return Err(unconfirmed()),
        }
        // Nodes may have returned while the user was thinking.
        survey = survey.again().await;
        if self::plans(&survey, shard)? != plans {
            return Err(Error::Unavailable(
                "the replicas have changed meanwhile, so nothing was changed: repeat the command"
                    .into(),
            ));
        }
    }
    for plan in &plans {
        survey = carry_out(survey, plan).await?;
        if !args.json {
            println!("shard {} serves again, from node {}", plan.shard, plan.survivor);
        }
    }
    if args.json {
        crate::print_json(&plans);
    } else {
        println!("{}", next_steps(&survey, &plans));
    }
    Ok(())
}

/// Waits until no shard seems to have a majority only because its replicas have just died.
async fn settled(mut survey: Survey) -> Survey {
    let begun = Instant::now();
    loop {
        survey = survey.again().await;
        let is_doubtful = |shard: &Shard| {
            let answering = shard.replicas.iter().filter_map(|one| answer(&survey, one.node_id));
            answering.count() * 2 <= shard.replicas.len()
                && judge(shard, |node| answer(&survey, node)) == Verdict::HasMajority
        };
        if begun.elapsed() > LEADER_REMEMBERED || !survey.topology.shards.iter().any(is_doubtful) {
            return survey;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn unconfirmed() -> Error {
    Error::Refused("nothing was changed: to recover, add --lose-writes".into())
}

fn answer(survey: &Survey, node: u64) -> Option<&StatusResponse> {
    let answer = survey.node(node)?.answer.as_ref().ok()?;
    answer
        .topology
        .as_ref()
        .is_some_and(|known| known.cluster_id == survey.topology.cluster_id)
        .then_some(answer)
}

/// Shard 0 comes first, since the others need it for the topology.
fn plans(survey: &Survey, wanted: Option<u32>) -> Result<Vec<Plan>> {
    let refused = |why: String| Err(Error::Refused(why));
    if let Some(shard) = wanted.filter(|shard| survey.shard(*shard).is_none()) {
        return Err(Error::Usage(format!(
            "there is no shard {shard}: leave out the number to recover every shard that needs it"
        )));
    }
    let (mut plans, mut hopeless) = (Vec::new(), None);
    // The shards behind it are new, and are formed again without a recovery.
    let with_slots = survey.topology.shards.iter().filter(|shard| !shard.slots.is_empty());
    let last_with_slots = with_slots.map(|shard| shard.id).max().unwrap_or(0);
    for shard in &survey.topology.shards {
        let (id, is_wanted) = (shard.id, wanted.is_none_or(|wanted| wanted == shard.id));
        match judge(shard, |node| answer(survey, node)) {
            Verdict::HasMajority => {}
            Verdict::Survives(Survival { survivor, kept, given_up, missed_slots }) if is_wanted => {
                let missed = missed_slots.to_ranges().into_iter();
                plans.push(Plan {
                    shard: id,
                    survivor: survivor.node_id,
                    last_entry: survivor.group.as_ref().map_or(0, |group| group.last_log),
                    last_entry_ms: survivor.last_entry_ms,
                    kept,
                    given_up,
                    missed_slots: missed.map(|range| (range.first, range.last)).collect(),
                })
            }
            Verdict::Survives(_) if id == 0 => {
                let why = "shard 0 has the topology, and has lost its majority too: leave out the shard's number";
                return refused(why.into());
            }
            Verdict::NoSurvivor if id == 0 || (is_wanted && id <= last_with_slots) => {
                hopeless = hopeless.or(Some(id))
            }
            Verdict::Survives(_) | Verdict::NoSurvivor => {}
        }
    }
    if let Some(id) = hopeless {
        return refused(format!(
            "no replica of shard {id} answers with data: start one of them again, or restore a backup into a new \
             cluster; other shards can be recovered by their numbers if shard 0 works"
        ));
    }
    let mut answers = survey.nodes.iter().filter_map(|node| answer(survey, node.node_id));
    if plans.is_empty() {
        let which = wanted.map_or("every shard".into(), |id| format!("shard {id}"));
        return refused(format!(
            "{which} has a majority, so there is nothing to recover: `ringfort admin status` shows what else is wrong"
        ));
    }
    match answers.find(|answer| answer.level_max < level::TRANSACTIONS) {
        Some(StatusResponse { node_id, version, .. }) => refused(format!(
            "node {node_id} runs Ringfort {version}, which knows no recovery: upgrade it first"
        )),
        None => Ok(plans),
    }
}

fn describe(survey: &Survey, plan: &Plan) -> String {
    let mut text = format!("shard {} has lost its majority\n", plan.shard);
    for node in survey.nodes.iter().filter(|node| node.shard == plan.shard) {
        let id = node.node_id;
        let has = match answer(survey, id)
            .and_then(|answer| Some((answer.keys, answer.group.as_ref()?)))
        {
            Some((_, group)) if group.last_log == 0 => "is empty".into(),
            Some((keys, group)) => format!(
                "has {keys} keys, and entries up to {} of term {}",
                group.last_log, group.last_log_term
            ),
            None => "does not answer".into(),
        };
        let fate = match (id == plan.survivor, plan.kept.contains(&id)) {
            (true, _) => "it has the most, and the shard continues with it",
            (false, true) => "it copies the survivor",
            (false, false) => "it is given up, and can never return",
        };
        text.push_str(&format!("  node {id} at {} {has}: {fate}\n", node.peer));
    }
    let since = match plan.last_entry_ms {
        0 => "at any time".into(),
        at_ms => format!("after {}", moment::shown(at_ms)),
    };
    text.push_str(&format!(
        "  may be lost: writes to this shard that were acknowledged {since}, beyond entry {}",
        plan.last_entry
    ));
    if survey.topology.shards.len() > 1 {
        text.push_str(
            "\n  a transaction across shards among them keeps only its parts on the other shards",
        );
    }
    if plan.shard == 0 {
        text.push_str("\n  may be undone: changes of users, passwords and settings since then; check them afterwards");
    }
    if plan.given_up.iter().any(|node| answer(survey, *node).is_none()) {
        text.push_str(&format!("\n  {ONLY_CUT_OFF}"));
    }
    let missed: u32 = plan.missed_slots.iter().map(|(first, last)| last - first + 1).sum();
    if missed > 0 {
        text.push_str(&format!(
            "\n  may be lost: ALL keys, however old, of {missed} slots that have moved to this shard since then; \
             only a backup has them, and --json lists the slots"
        ));
    }
    text
}

/// Returns a survey in which the shard serves.
async fn carry_out(mut survey: Survey, plan: &Plan) -> Result<Survey> {
    let Plan { shard, survivor, .. } = *plan;
    let answering = survey
        .nodes
        .iter()
        .filter_map(|node| Some((answer(&survey, node.node_id)?.topology.as_ref()?.epoch, node)));
    let newest = answering.max_by_key(|(epoch, _)| *epoch).map(|(_, node)| node);
    let (newest, node) = newest
        .zip(survey.node(survivor))
        .ok_or_else(|| Error::Unavailable("no node answers any more".into()))?;
    let topology = survey.connect(newest).await?.topology().await?.encode();
    let request =
        RecoverRequest { shard, given_up: plan.given_up.clone(), topology, replacement: None };
    survey.connect(node).await?.recover(request).await?;
    let begun = Instant::now();
    let mut waiting = plan.kept.clone();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        survey = survey.again().await;
        let serves = survey.leader(shard).is_some_and(|leader| leader.is_ready())
            && plan.given_up.iter().all(|node| survey.node(*node).is_none());
        // One that has died meanwhile is an ordinary dead replica.
        waiting.retain(|node| !serves || answer(&survey, *node).is_some());
        match waiting.last() {
            None if serves => return Ok(survey),
            Some(node) if serves && survey.carry_out(&Change::Add(*node)).await.is_ok() => {
                waiting.pop();
            }
            _ if begun.elapsed() > RESTART_TIMEOUT => {
                return Err(Error::Incomplete(format!(
                    "the recovery of shard {shard} is not complete: see the log of node {survivor}"
                )));
            }
            _ => {}
        }
    }
}

fn next_steps(survey: &Survey, plans: &[Plan]) -> &'static str {
    let is_run_by_up = survey
        .nodes
        .iter()
        .filter_map(|node| answer(survey, node.node_id))
        .any(|answer| !answer.supervisor.is_empty());
    if plans.iter().all(|plan| plan.given_up.is_empty()) {
        "every replica has the survivor's data"
    } else if survey.topology.fleet.is_some() {
        "the machines rebuild the other replicas: start a machine on an empty folder for each that is lost"
    } else if is_run_by_up {
        "`ringfort admin replicas COUNT` replaces the nodes that were given up"
    } else {
        "`ringfort admin add-replica` replaces a node that was given up, also at its address"
    }
}
