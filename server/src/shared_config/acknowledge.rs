//! A change of users or settings is acknowledged once every reachable node has applied it (decision 0013).

use std::time::Duration;

use cluster::meta::proto::ObeyRequest;
use cluster::meta::proto::meta_client::MetaClient;
use futures::future::join_all;
use proto::forward::clients_client::ClientsClient;
use proto::forward::{AwaitUsersRequest, ConfigureRequest};
use raft::{MachineChannel, NodeId};
use resp::Reply;
use routing::{PeerError, configure_others, machine_name};
use tokio::time::{sleep, timeout};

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
    // For their gateways, and for replicas that have left but still have clients.
    let machines = other_machines(node).into_iter().map(async |mut machine| {
        for _ in 0..APPLY_ATTEMPTS {
            let asked =
                machine.await_users(node.router.identity().request(0, AwaitUsersRequest { epoch }));
            match timeout(APPLY_TIMEOUT, asked).await {
                Ok(Err(status)) if status.code() != tonic::Code::Unimplemented => {
                    sleep(RETRY_PAUSE).await
                }
                _ => break,
            }
        }
    });
    // An error means that one hangs, and so serves nobody.
    let _ = tokio::join!(
        join_all(asked),
        join_all(machines),
        timeout(APPLY_TIMEOUT, node.host.wait_for_users(epoch))
    );
}

/// Passes what a client has set at a single Redis on to the other replicas, and to the gateways.
pub async fn configure_all(node: &Node, request: ConfigureRequest) -> Result<(), Reply<'static>> {
    /// A machine that takes longer counts as down.
    const TIMEOUT: Duration = Duration::from_secs(1);
    let machines = if node.mode().is_single_redis() { other_machines(node) } else { Vec::new() };
    let asked = machines.into_iter().map(async |mut machine| {
        timeout(TIMEOUT, machine.configure(node.router.identity().request(0, request.clone())))
            .await
    });
    // A gateway refuses only what the replicas refuse too.
    tokio::join!(configure_others(&node.router, request.clone()), join_all(asked)).0
}

fn other_machines(node: &Node) -> Vec<ClientsClient<MachineChannel>> {
    let (topology, peers) = (node.router.topology(), node.router.peers());
    let machines = topology.fleet().into_iter().flat_map(|fleet| &fleet.machines);
    let others = machines.filter(|machine| Some(&*machine.id) != peers.hub().own_id());
    others
        .filter_map(|machine| peers.machine(&machine_name(machine)))
        .map(ClientsClient::new)
        .collect()
}

async fn request_apply(node: &Node, id: NodeId, epoch: u64) -> Result<(), PeerError> {
    let mut failure = PeerError::NoAnswer;
    for _ in 0..APPLY_ATTEMPTS {
        let mut client =
            MetaClient::new(node.router.peers().channel(id).ok_or(PeerError::NoAddress)?);
        let asked = client.obey(node.router.peers().identity().request(id, ObeyRequest { epoch }));
        match timeout(APPLY_TIMEOUT, asked).await.map_err(|_| PeerError::NoAnswer)? {
            Ok(_) => return Ok(()),
            Err(status) => failure = status.into(),
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(failure)
}
