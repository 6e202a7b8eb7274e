//! Sends the other replicas which keys are read here, while the eviction policy depends on that.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use keyspace::{AccessReport, Order};
use raft::NodeId;

use super::ComparedReplica;
use super::proto::AccessedRequest;
use super::proto::consistency_client::ConsistencyClient;
use settings::Settings;

/// Times of access have whole seconds. Also the timeout of a report: a lost one is as good as the next.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs for as long as the node lives.
pub(crate) async fn report_accesses(here: ComparedReplica, settings: Arc<Settings>) {
    loop {
        let order = settings.eviction().map(|eviction| eviction.order);
        let matters = matches!(order, Some(Order::LeastRecentlyUsed | Order::LeastFrequentlyUsed));
        here.keyspace.set_notes_access(matters && !here.group.is_alone());
        let reports = here.keyspace.take_access_reports();
        if !reports.is_empty() {
            let keys = reports.iter().map(|report| report.key).collect();
            let accesses = reports.iter().map(|report| report.access).collect();
            let request = AccessedRequest { shard: here.group.id(), keys, accesses };
            let others =
                here.group.status().voters.into_iter().filter(|node| *node != here.group.node());
            join_all(others.map(|node| send(&here, node, request.clone()))).await;
        }
        base::tick(INTERVAL).await;
    }
}

async fn send(here: &ComparedReplica, node: NodeId, request: AccessedRequest) {
    let Some(channel) = here.peers.channel(node) else { return };
    let mut client = ConsistencyClient::new(channel);
    // A node that is down, or of an earlier version, does without.
    let _ =
        tokio::time::timeout(INTERVAL, client.accessed(here.identity.request(node, request))).await;
}

/// The reports in a request.
pub(super) fn reports(request: AccessedRequest) -> impl Iterator<Item = AccessReport> {
    request.keys.into_iter().zip(request.accesses).map(|(key, access)| AccessReport { key, access })
}
