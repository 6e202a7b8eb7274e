//! What a node does differently while its cluster may still have nodes of an earlier release.

use std::time::Duration;

use base::level;
use futures::future::join_all;
use routing::upgrade::{UpgradeStatus, ask_status};
use settings::Id;

use crate::node::Node;

/// An operator has to act, so a faster check would gain nothing.
const PASSWORD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether all nodes understand the weights of shards in a request to scale.
pub fn understands_weights(node: &Node) -> bool {
    UpgradeStatus::of(&node.router).level >= level::REDIS_8
}

/// Whether the meta group is known to replicate settings.
pub fn can_share_settings(node: &Node) -> bool {
    node.router.is_clustered()
        && (node.shard.group().level() >= level::TRANSACTIONS
            || node.router.topology().settings().version > 0)
}

/// Whether a value in this node's file replaces the cluster's. An upgraded node with data has run with its own
/// `maxmemory`, and must not get a limit that its data exceed.
pub fn own_setting_prevails(node: &Node, name: &str, own: &[u8], in_force: &[u8]) -> bool {
    // 0 means no limit, and wraps to the highest one.
    let limit = |text: &[u8]| {
        str::from_utf8(text).ok()?.parse::<u64>().ok().map(|bytes| bytes.wrapping_sub(1))
    };
    !node.shard.group().began_empty()
        && name == Id::Maxmemory.row().name
        && limit(own) > limit(in_force)
}

/// Waits while this node needs no login, and another one does. That lasts only in a cluster whose upgrade is not
/// finished, which cannot replicate its password.
pub async fn wait_for_password(node: &Node) {
    let mut has_said_why = false;
    while node.acl.users().default.is_open() {
        let topology = node.router.topology();
        let others = topology.replicas().map(|(_, replica)| replica.node_id);
        let others = others.filter(|id| *id != node.router.node_id());
        let answers = join_all(others.map(|id| ask_status(&node.router, id))).await;
        let Some(other) = answers.into_iter().flatten().find(|status| status.needs_login) else {
            return;
        };
        if !std::mem::replace(&mut has_said_why, true) {
            tracing::error!(
                "node {} has a password, and this node accepts no clients without: add requirepass or the users to \
                 its file, or run `ringfort admin upgrade --finish`",
                other.node_id
            );
        }
        tokio::time::sleep(PASSWORD_CHECK_INTERVAL).await;
    }
}
