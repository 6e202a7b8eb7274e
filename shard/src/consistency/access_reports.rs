//! Sends the other replicas which keys are read here, while the eviction policy depends on that.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use keyspace::{AccessReport, Order};
use raft::NodeId;

use super::proto::AccessedRequest;
use super::proto::consistency_client::ConsistencyClient;
use crate::forward::stamped;
use crate::local_shard::LocalShard;

/// Times of access have whole seconds. Also the timeout of a report: a lost one is as good as the next.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs for as long as the node lives.
pub async fn report_accesses(local: Weak<LocalShard>) {
    while let Some(local) = local.upgrade() {
        let order = local.settings.eviction().map(|eviction| eviction.order);
        let matters = matches!(order, Some(Order::LeastRecentlyUsed | Order::LeastFrequentlyUsed));
        local.keyspace.set_notes_access(matters && !local.group.is_alone());
        let reports = local.keyspace.take_access_reports();
        if !reports.is_empty() {
            let keys = reports.iter().map(|report| report.key).collect();
            let accesses = reports.iter().map(|report| report.access).collect();
            let request = AccessedRequest { shard: local.id, keys, accesses };
            let others =
                local.group.status().voters.into_iter().filter(|node| *node != local.node_id);
            join_all(others.map(|node| send(&local, node, request.clone()))).await;
        }
        drop(local);
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn send(local: &LocalShard, node: NodeId, request: AccessedRequest) {
    let Some(channel) = local.peers.channel(node) else { return };
    let mut client = ConsistencyClient::new(channel);
    // A node that is down, or of an earlier version, does without.
    let _ =
        tokio::time::timeout(INTERVAL, client.accessed(stamped(&local.identity, node, request)))
            .await;
}

/// The reports in a request.
pub(super) fn reports(request: AccessedRequest) -> impl Iterator<Item = AccessReport> {
    request.keys.into_iter().zip(request.accesses).map(|(key, access)| AccessReport { key, access })
}
