//! A node that leaves its machine hands its clients to one that stays: another replica, or the gateway.
//!
//! Clients that know the shards take a connection for one replica, so they are redirected instead (`drain`). So are
//! those that cannot move (`connection::moving`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use shard::Ending;
use tokio::time::{Instant, sleep};

use crate::listener::Entrance;
use crate::node::Node;
use crate::node::host::Prospect;

/// Interval at which the clients that remain are asked again.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns when all clients that can move have moved, when no node will take them, or after `shutdown-timeout`.
pub(super) async fn run(node: &Node, entrance: &Entrance) {
    let deadline = Instant::now() + Duration::from_secs(node.config.settings.shutdown_timeout());
    // A gateway stops only when its successor is there.
    let is_heir_coming =
        !node.router.is_gateway() && node.shard.group().level() >= routing::upgrade::GATEWAY_MIN;
    while node.is_open.load(Ordering::Relaxed)
        && node.serves_any_client()
        && Instant::now() < deadline
    {
        let prospect = *node.host.prospect.lock();
        match (prospect, entrance.all().heir().is_some()) {
            (Prospect::Stays, false) if is_heir_coming => {}
            (Prospect::Stays | Prospect::Leaves, true) if ask_clients(node) => {}
            _ => return,
        }
        sleep(ASK_INTERVAL).await;
    }
}

/// Returns whether there were any to ask.
fn ask_clients(node: &Node) -> bool {
    let mut clients = node.clients.all();
    clients.retain(|client| !client.cannot_move.load(Ordering::Relaxed));
    for client in &clients {
        client.ask_to_move();
        if let Some(ticket) = client.blocked_on() {
            node.router.end_wait(&ticket, Ending::Stopping);
        }
    }
    !clients.is_empty()
}
