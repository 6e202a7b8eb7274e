//! `ringfort admin balance-leaders`: spreads the leaders evenly over the hosts, one transfer at a time.

use std::time::Duration;

use cluster::admin::proto;
use cluster::balance::{ShardLeadership, Transfer, leaderships, plan};
use cluster::survey::Survey;

use super::survey;
use crate::args::AdminArgs;
use crate::error::Result;

/// Delay between two transfers, each of which delays one shard's writes for a moment.
const PAUSE: Duration = Duration::from_millis(500);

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
    leaderships(
        survey,
        |_, position, replica| {
            if one_host { position.to_string() } else { host(replica).to_owned() }
        },
    )
}

fn host(replica: &proto::Replica) -> &str {
    replica.peer.rsplit_once(':').map_or(&replica.peer, |(host, _)| host)
}
