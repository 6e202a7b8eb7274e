//! A change of users or settings is acknowledged once every reachable node has applied it (decision 0013).

use std::time::Duration;

use cluster::meta::proto::ObeyRequest;
use cluster::meta::proto::meta_client::MetaClient;
use raft::NodeId;
use routing::PeerError;

use crate::node::Node;

/// How long another node may take to apply the users. Far longer than it needs, because a node that
/// does not answer is assumed to be unreachable for clients as well.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a node is asked: the first attempt may fail only because an old connection broke.
const APPLY_ATTEMPTS: usize = 2;

/// Pause before the second attempt, so that the connection can be opened again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Waits until every node has applied the users and settings of this epoch, or is found to be unreachable.
pub(super) async fn wait_for_all_nodes(node: &Node, epoch: u64) {
    node.acl.wait_until_applied(epoch).await;
    let topology = node.router.topology();
    let others = topology.replicas().map(|(_, replica)| replica.node_id);
    let others = others.filter(|id| *id != node.router.node_id());
    let asked = others.map(|id| async move {
        if let Err(why) = request_apply(node, id, epoch).await {
            tracing::warn!(
                node = id,
                "a node has not applied a change of users or settings yet: {why}"
            );
        }
    });
    futures::future::join_all(asked).await;
}

async fn request_apply(node: &Node, id: NodeId, epoch: u64) -> Result<(), PeerError> {
    let mut failure = PeerError::NoAnswer;
    for _ in 0..APPLY_ATTEMPTS {
        let mut client =
            MetaClient::new(node.router.peers().channel(id).ok_or(PeerError::NoAddress)?);
        let asked = client.obey(node.router.peers().identity().request(id, ObeyRequest { epoch }));
        match tokio::time::timeout(APPLY_TIMEOUT, asked).await.map_err(|_| PeerError::NoAnswer)? {
            Ok(_) => return Ok(()),
            Err(status) => failure = status.into(),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(failure)
}
