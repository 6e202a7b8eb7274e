//! What a node waits for before it accepts clients: its data, a feature level with all guarantees, its databases, and
//! the cluster's users and settings.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use routing::upgrade::{self, UpgradeError};

use crate::node::Node;
use crate::shared_config;

/// Between inquiries why the level stays too low. An operator has to act, so a faster one would gain nothing.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the node may accept clients. After an error it has to stop: it could be elected, and would serve nobody.
pub(super) async fn wait(node: &Arc<Node>) -> Result<(), UpgradeError> {
    let ready = async { tokio::join!(usable(node), shared_config::sync_before_serving(node)) };
    tokio::select! {
        biased;
        ((), ()) = ready => Ok(()),
        why = watch_older_nodes(node) => Err(why),
    }
}

async fn usable(node: &Node) {
    let (router, wanted) = (&node.router, node.config.settings.cluster_databases());
    router.wait_until_usable().await;
    // However slow the machine is, the first clients of a new cluster can select its databases.
    while node.config.cluster.is_some()
        && !router.is_gateway()
        && node.shard.group().began_empty()
        && router.databases() < wanted
    {
        router.wait_until_usable().await;
    }
}

/// Says what the operator has to do while nodes of an older release keep the level too low.
async fn watch_older_nodes(node: &Node) -> UpgradeError {
    let mut has_said_why = false;
    loop {
        tokio::time::sleep(INQUIRY_INTERVAL).await;
        if crate::readiness::awaits_level(node) && !std::mem::replace(&mut has_said_why, true) {
            tracing::warn!(
                "this machine has no replica, and accepts clients after `ringfort admin upgrade --finish`"
            );
        }
        match upgrade::check_older_nodes(&node.router).await {
            Ok(()) => node.awaits_upgrade.store(false, Ordering::Relaxed),
            Err(why @ UpgradeError::SkipsRelease(..)) => return why,
            Err(why) if !node.awaits_upgrade.swap(true, Ordering::Relaxed) => {
                tracing::error!("this node accepts no clients yet: {why}");
            }
            Err(_) => {}
        }
    }
}
