//! Takes a node out of service on shutdown, without errors for its clients.
//!
//! The node hands leadership to a replica that has caught up. From then on, it redirects its
//! clients to the new leader (`MOVED`), or forwards their commands if they cannot be redirected. It
//! refuses new clients: as a follower at once, as a leader after the other nodes have had time to
//! learn of its successor. It closes clients that have become idle and, at the end of
//! `shutdown-timeout`, all others. The groups stop last, so that the node votes and acknowledges
//! until then.
//!
//! Invariant: a client whose command has run gets its reply before it is closed, or the log says
//! that it has not.

use std::sync::Arc;
use std::time::Duration;

use base::unix_ms;
use cluster::admin::proto::admin_client::AdminClient;
use keyspace::command::Flags;
use raft::{Group, NodeId};
use settings::Mode;
use shard::Ending;
use tokio::time::Instant;

use crate::clients::Client;
use crate::node::Node;

/// Interval of the checks which clients remain.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A client that has sent no data command for this long, and could know of the new leader, counts
/// as idle. This is long compared with a busy client's pause between two commands. Some clients
/// learn of a new leader only from a redirection, and report a closed connection as an error.
const IDLE_MS: u64 = 2_000;

/// How long a node stays and accepts clients after it handed over leadership. The nodes that send
/// commands and clients to it learn of the new leader within a round trip, but may be busy.
const STAY_MIN: Duration = Duration::from_millis(500);

/// Attempts to hand over leadership. Each successor is asked first, so a second attempt is seldom
/// needed.
const HANDOVERS_MAX: usize = 4;

/// Longest wait for a replica's reply whether it can lead.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Longest wait for a successor to take over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than the sync of a small file takes. A disk that hangs must not hold up a stop.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for the last commands and their replies, on a local network with fast disks. It allows for a failover, or a
/// detour around a broken link.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for a failover that holds up the last pops, and the transactions for whose locks they may wait besides.
const LAST_POPS_TIMEOUT: Duration = Duration::from_secs(2);
const LAST_POPS_TRANSACTIONS: u32 = 10;
/// That wait can take minutes, and must not look like a hang.
const LAST_POPS_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How long a shard that was removed stays for a backup, which notices that within a second and needs its last entries.
const LAST_ENTRIES_WAIT: Duration = Duration::from_secs(4);

/// Drains the node. Afterwards, its groups have stopped.
pub async fn run(node: &Arc<Node>) {
    let deadline = Instant::now() + Duration::from_secs(node.config.settings.shutdown_timeout());
    if node.mode().is_clustered() && !node.router.is_in_cluster() {
        // Soon nobody sends it messages any more.
        node.pubsub.clients_that(|_, _, _| true, Client::close_after_replies);
        if node.shard.group().is_archived() {
            tokio::time::sleep(LAST_ENTRIES_WAIT.min(deadline - Instant::now())).await;
        }
    }
    node.drain.begin();
    node.router.groups().for_each(Group::abstain);
    let stay_min = if node.mode().is_clustered() && node.shard.group().leads() {
        STAY_MIN
    } else {
        Duration::ZERO
    };
    hand_over_all(node, deadline).await;
    let leave_at = (Instant::now() + stay_min).min(deadline);
    let begun_ms = unix_ms();
    loop {
        // Leadership may have come back from a replica that is also shutting down.
        hand_over_all(node, deadline).await;
        redirect_blocked_clients(node);
        close_idle_clients(node, begun_ms);
        let now = Instant::now();
        if now >= leave_at {
            node.drain.refuse_clients();
        }
        let has_no_clients = node.clients.len() == 0 && now >= leave_at;
        if has_no_clients || now >= deadline || has_no_successor(node) {
            break;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    node.drain.refuse_clients();
    close_all_clients(node).await;
    finish_pops(node).await;
    shut_down(node).await;
}

/// Whether the node still leads a shard of the cluster. Then no other replica can take over, and
/// staying would only keep clients waiting. A shard that was removed from the cluster does not
/// count.
fn has_no_successor(node: &Node) -> bool {
    node.shard.group().leads() && node.router.is_in_cluster()
}

/// Stops the node's groups.
pub async fn shut_down(node: &Node) {
    node.router.abandon_pops();
    for group in node.router.groups() {
        group.shutdown().await;
    }
    let recorded =
        tokio::time::timeout(RECORD_TIMEOUT, node.shard.group().storage().record_log_end());
    if let Ok(Err(error)) = recorded.await {
        tracing::warn!("the end of the log is not recorded: {error}");
    }
}

async fn hand_over_all(node: &Node, deadline: Instant) {
    for group in node.router.groups() {
        hand_over(node, group, deadline).await;
    }
}

/// Hands leadership to the replica with the longest log among those that are ready.
async fn hand_over(node: &Node, group: &Group, deadline: Instant) {
    for _ in 0..HANDOVERS_MAX {
        if !group.leads() || Instant::now() >= deadline {
            return;
        }
        let Some(successor) = successor(node, group).await else { return };
        let group_id = group.id();
        match tokio::time::timeout(
            group.timeout(HANDOVER_TIMEOUT),
            group.transfer_leader(successor),
        )
        .await
        {
            Ok(Ok(())) => {
                tracing::info!(group_id, to = successor, "leadership was handed over");
                return;
            }
            Ok(Err(why)) => tracing::warn!(group_id, "leadership was not handed over yet: {why}"),
            Err(_) => {
                tracing::warn!(group_id, to = successor, "the new leader did not take over in time")
            }
        }
    }
}

/// The replica to hand over to: among those that report to be ready, the healthiest with the longest log.
async fn successor(node: &Node, group: &Group) -> Option<NodeId> {
    let status = group.status();
    let voters = status.matched.into_iter().filter(|(id, _)| status.voters.contains(id));
    let others = voters.filter(|(id, _)| *id != node.router.node_id());
    let asked = others.map(|(id, matched)| async move { (is_ready(node, id).await, matched, id) });
    let answers = futures::future::join_all(asked).await;
    let ready = answers.into_iter().filter(|(ready, ..)| *ready);
    ready.max_by_key(|(_, matched, id)| (group.fitness(*id), *matched)).map(|(_, _, id)| id)
}

async fn is_ready(node: &Node, other: NodeId) -> bool {
    let Some(channel) = node.router.peers().channel(other) else { return false };
    let mut admin = AdminClient::new(channel);
    let answer =
        tokio::time::timeout(ASK_TIMEOUT, admin.status(cluster::admin::WITHOUT_TOPOLOGY)).await;
    // Another node may have got its address.
    answer.is_ok_and(|it| it.is_ok_and(|it| it.get_ref().ready && it.get_ref().node_id == other))
}

/// Ends the waits of blocked clients that can be redirected.
fn redirect_blocked_clients(node: &Node) {
    if !redirects_clients(node) {
        return;
    }
    for client in node.clients.all() {
        if let Some(ticket) = client.blocked_on() {
            node.router.end_wait(&ticket, Ending::Stopping);
        }
    }
}

/// Whether clients are redirected to another node.
fn redirects_clients(node: &Node) -> bool {
    let other = node.shard.group().leader().is_some_and(|leader| leader != node.router.node_id());
    node.drain.has_begun() && other && node.mode() == Mode::Redirecting
}

/// Closes the clients that are idle. Blocked ones that cannot be redirected are idle too: they can wait
/// at another node.
fn close_idle_clients(node: &Node, begun_ms: u64) {
    let since_ms = unix_ms().saturating_sub(IDLE_MS);
    // Without another leader, they may be waiting for this node.
    if since_ms < begun_ms || has_no_successor(node) {
        return;
    }
    let forwards = node.mode().forwards();
    for client in node.clients.all() {
        match client.blocked_on().filter(|_| forwards) {
            Some(ticket) => node.router.end_wait(&ticket, Ending::Stopping),
            None if client.is_idle_since(since_ms) => client.close_after_replies(),
            None => {}
        }
    }
}

/// Ends all waits and closes all clients.
async fn close_all_clients(node: &Node) {
    node.drain.refuse_commands();
    node.shard.stop_blocking();
    let clients = node.clients.all();
    for client in &clients {
        if let Some(ticket) = client.blocked_on() {
            node.router.end_wait(&ticket, Ending::Stopping);
        }
    }
    let deadline = Instant::now() + LAST_REPLIES_TIMEOUT + node.router.peers().health().slack();
    // The first pause lets a turn show that has begun just now.
    let mut busy = clients.len();
    while busy > 0 && Instant::now() < deadline {
        tokio::time::sleep(CHECK_INTERVAL).await;
        busy = node.clients.all().iter().filter(|client| client.is_in_turn()).count();
    }
    if busy > 0 {
        tracing::warn!("closing {busy} clients that may not have got their last replies");
    }
    clients.iter().for_each(|client| client.kill());
}

/// Waits for the blocking pops of a single Redis that are still in flight, and for the return of their elements, which
/// no other node knows. The limit is on the time without progress, since there may be any number of them.
async fn finish_pops(node: &Node) {
    let is_popping = |client: &Arc<Client>| {
        client.is_in_turn() && client.last_command().is_none_or(|it| it.flags.has(Flags::BLOCKING))
    };
    let slack = node.router.peers().health().slack() * LAST_POPS_TRANSACTIONS;
    let (mut fewest, mut progress_at) = (usize::MAX, Instant::now());
    let mut log_at = Instant::now() + LAST_POPS_TIMEOUT / 2;
    while node.mode().is_single_redis() {
        let slow_pops = node.router.slow_pop_count();
        let left = slow_pops + node.clients.all().into_iter().filter(is_popping).count();
        // A slow pop may queue for locks for as long as any command, and its client believes that it has taken nothing.
        let wait = if slow_pops > 0 { node.router.forward_timeout() } else { Duration::ZERO };
        if left == 0 {
            return;
        } else if left < fewest {
            (fewest, progress_at) = (left, Instant::now());
        } else if progress_at.elapsed() >= wait.max(LAST_POPS_TIMEOUT) + slack {
            return tracing::warn!(
                "{left} blocking commands do not end, so elements that they have popped may be lost"
            );
        }
        if Instant::now() >= log_at {
            tracing::info!(
                "the stop waits for {left} blocking commands: a kill now can lose elements that they have popped"
            );
            log_at += LAST_POPS_LOG_INTERVAL;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
