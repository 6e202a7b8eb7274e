//! `ringfort admin balance-leaders`: spreads the leaders evenly over the hosts, one transfer at a time.

use std::time::Duration;

use cluster::admin::proto;
use cluster::balance::{ShardLeadership, Transfer, plan};
use cluster::survey::{Survey, Surveyed};

use super::survey;
use crate::args::AdminArgs;
use crate::error::Result;

/// Delay between two transfers, each of which delays one shard's writes for a moment.
const PAUSE: Duration = Duration::from_millis(500);

/// Most log entries that a new leader may lag behind. More would delay the writes for longer.
const LAG_MAX: u64 = 1_000;

pub(super) async fn run(args: &AdminArgs) -> Result<()> {
    let survey = survey(args).await?;
    let transfers = plan(&led(&survey));
    if transfers.is_empty() {
        println!("the leaders are already balanced");
    }
    for (number, Transfer { shard, from, to }) in transfers.into_iter().enumerate() {
        if number > 0 {
            tokio::time::sleep(PAUSE).await;
        }
        let leader = survey.nodes.iter().find(|node| node.node_id == from);
        let leader = leader.expect("the plan was made of these nodes");
        let mut admin = survey.connect(leader).await?;
        admin.transfer_leader(shard, Some(to)).await?;
        println!("node {to} leads shard {shard} in place of node {from}");
    }
    Ok(())
}

/// The shards with a leader, and their replicas that could lead. If all nodes are on one host, replicas with
/// the same position in their shards are treated as if they shared a host.
fn led(survey: &Survey) -> Vec<ShardLeadership> {
    let replicas = || survey.topology.shards.iter().flat_map(|shard| &shard.replicas);
    let first = replicas().next().map(host);
    let one_host = replicas().all(|replica| Some(host(replica)) == first);
    let shards = survey.topology.shards.iter().filter_map(|shard| {
        let leader = survey.leader(shard.id)?;
        let group = leader.group()?;
        let can = |node: &Surveyed| {
            let applied = node.group().map_or(0, |group| group.applied);
            let ready = node.answer.as_ref().is_ok_and(|answer| answer.ready);
            let lag = group.committed.saturating_sub(applied);
            ready && group.voters.contains(&node.node_id) && lag <= LAG_MAX
        };
        let voters = shard.replicas.iter().enumerate().filter_map(|(position, replica)| {
            let node = survey.nodes.iter().find(|node| node.node_id == replica.node_id)?;
            let host = if one_host { position.to_string() } else { host(replica).to_owned() };
            can(node).then_some((replica.node_id, host))
        });
        Some(ShardLeadership { shard: shard.id, leader: leader.node_id, voters: voters.collect() })
    });
    shards.collect()
}

fn host(replica: &proto::Replica) -> &str {
    replica.peer.rsplit_once(':').map_or(&replica.peer, |(host, _)| host)
}
