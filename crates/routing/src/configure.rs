//! Passes what a client sets at one node of a single Redis on to the other nodes.

use std::time::Duration;

use futures::future::join_all;
use raft::NodeId;
use resp::Reply;

use crate::router::Router;
use proto::forward::ConfigureRequest;
use proto::forward::forward_client::ForwardClient;

/// A node that takes longer counts as down.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Sets something at every other node that answers, if this is a node of a single Redis. Fails with the error for the
/// client if one refuses, or if the leader, which applies most settings, does not answer.
pub async fn configure_others(
    router: &Router,
    request: ConfigureRequest,
) -> Result<(), Reply<'static>> {
    if router.mode() != (settings::Mode::SingleRedis { has_peers: true }) {
        return Ok(());
    }
    let topology = router.topology();
    let others = topology.replicas().filter(|(_, replica)| replica.node_id != router.node_id);
    let asked = others.map(async |(shard, replica)| {
        let node = replica.node_id;
        match ask(router, node, request.clone()).await {
            Some(error) if error.is_empty() => Ok(()),
            Some(error) => {
                let text = format!("{error} (at node {node}; the other nodes have the new value)");
                Err(Reply::Error(text.into()))
            }
            None if router.leader_of(shard.id) == Some(node) => {
                let text = format!(
                    "ERR the leader, node {node}, did not answer, and may lack the new value: send the command again"
                );
                Err(Reply::Error(text.into()))
            }
            None => {
                tracing::warn!("node {node} did not answer, and lacks a setting that a client has changed");
                Ok(())
            }
        }
    });
    join_all(asked).await.into_iter().collect()
}

/// A node's error, which is empty after a success; `None`: no answer.
async fn ask(router: &Router, node: NodeId, request: ConfigureRequest) -> Option<String> {
    let mut client = ForwardClient::new(router.peers.channel(node)?);
    let asked = client.configure(router.identity().request(node, request));
    Some(
        tokio::time::timeout(router.peers.timeout(node, ANSWER_TIMEOUT), asked)
            .await
            .ok()?
            .ok()?
            .into_inner()
            .error,
    )
}
