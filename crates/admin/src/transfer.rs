//! `ringfort admin transfer-leader`: lets another replica lead a shard.

use std::time::Duration;

use cluster::survey::Survey;

use super::{print_json, survey};
use crate::args::AdminArgs;
use crate::error::{Error, Result};

/// The leaders that are asked in turn. The cluster may be moving the lead by itself, as it does after a restart.
const ATTEMPTS_MAX: usize = 3;

/// Time for such a move to end.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn run(args: &AdminArgs, shard: u32, to: Option<u64>) -> Result<()> {
    let survey = survey(args).await?;
    let replicas =
        survey.shard(shard).ok_or_else(|| Error::Usage(format!("there is no shard {shard}")))?;
    if let Some(to) = to
        && !replicas.iter().any(|replica| replica.node_id == to)
    {
        let ids: Vec<String> = replicas.iter().map(|r| r.node_id.to_string()).collect();
        let ids = ids.join(", ");
        return Err(Error::Usage(format!(
            "node {to} is not a replica of shard {shard}, but these nodes are: {ids}"
        )));
    }
    let (before, new) = transfer(args, survey, shard, to).await?;
    if args.json {
        print_json(&serde_json::json!({ "shard": shard, "before": before, "leader": new }));
    } else if new == before {
        println!("node {new} leads shard {shard} already");
    } else {
        println!("node {new} leads shard {shard} in place of node {before}");
    }
    Ok(())
}

/// Returns the leader that was asked last, and the new one.
async fn transfer(
    args: &AdminArgs,
    mut found: Survey,
    shard: u32,
    to: Option<u64>,
) -> Result<(u64, u64)> {
    let mut attempts = 0;
    loop {
        let leader = found
            .leader(shard)
            .ok_or_else(|| Error::Unavailable(format!("shard {shard} has no leader to ask")))?;
        let before = leader.node_id;
        let error = match async { found.connect(leader).await?.pin_leader(shard, to).await }.await {
            Ok(new) => return Ok((before, new)),
            Err(error) => error,
        };
        attempts += 1;
        // Without a target, the next leader might hand the lead back.
        if to.is_none() || attempts == ATTEMPTS_MAX {
            return Err(error.into());
        }
        tokio::time::sleep(PAUSE).await;
        found = survey(args).await?;
        if found.leader(shard).is_none_or(|leader| leader.node_id == before) {
            return Err(error.into());
        }
    }
}
