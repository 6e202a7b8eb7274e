//! Replication in Redis' terms: ROLE, WAIT, WAITAOF, and INFO's section.
//!
//! A group's leader is the master and its followers are slaves. An offset is a log index: it counts
//! entries, not bytes, but grows and compares as Redis' offsets do.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use cluster::Address;
use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::Args;
use proto::post::question::About;
use proto::post::{Empty, Replication};
use raft::{GroupStatus, NodeId};
use resp::Reply;
use settings::Fsync;
use shard::Ending;
use tokio::time::Instant;

use super::{Scope, errors};
use crate::clients::ReplicaWait;
use crate::node::Node;
use crate::pubsub::Patience;
use crate::readiness::has_working_leader;

/// Interval at which WAIT checks the followers' logs: a fraction of a round trip with fsync.
const WAIT_POLL: Duration = Duration::from_millis(1);

/// Whether this node calls itself a master. Every node of a single Redis does, since it takes writes: some clients
/// refuse to send any to a replica.
pub(super) fn is_master(node: &Node) -> bool {
    node.shard.group().leads() || node.mode().is_single_redis()
}

/// ROLE
pub(super) fn role(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let node = scope.node;
    let status = node.shard.group().status();
    if is_master(node) {
        let replicas = followers(node, &status).into_iter().map(|follower| {
            Reply::Array(vec![
                text(follower.address.host),
                text(follower.address.port.to_string()),
                text(follower.matched.unwrap_or(0).to_string()),
            ])
        });
        return Reply::Array(vec![
            text("master"),
            offset(status.applied),
            Reply::Array(replicas.collect()),
        ]);
    }
    let master = status.leader.and_then(|leader| address_of(node, leader));
    let state = if has_working_leader(node.shard.group()) { "connected" } else { "connect" };
    let (host, port) = master.map_or(("?".to_owned(), 0), |master| (master.host, master.port));
    Reply::Array(vec![
        text("slave"),
        text(host),
        Reply::Integer(port.into()),
        text(state),
        offset(status.applied),
    ])
}

/// WAIT numreplicas timeout: how many replicas have this connection's last write on disk.
pub(super) fn wait(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    match wait_arguments(args) {
        Ok((wanted, timeout_ms)) => wait_for(scope, wanted, timeout_ms, Reply::Integer),
        Err(error) => async move { error }.boxed(),
    }
}

/// WAIT inside a transaction, which cannot block: returns the current count.
pub(super) fn wait_in_multi(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    wait_arguments(args).map_or_else(|error| error, |_| Reply::Integer(replicas_now(scope)))
}

/// WAIT and WAITAOF in a script, which cannot block and has written nothing yet: return how many replicas
/// respond.
pub fn wait_in_script(node: &Node, args: Args<'_>) -> Reply<'static> {
    let group = node.shard.group();
    let count = replicas_with(&group.status(), group.leads(), 0);
    let answered = match args.len() {
        3 => wait_arguments(args).map(|_| Reply::Integer(count)),
        _ => waitaof_arguments(args, node.config.settings.fsync()).map(|_| waitaof_reply(count)),
    };
    answered.unwrap_or_else(|error| error)
}

/// WAITAOF numlocal numreplicas timeout: like WAIT, with the leader's own disk counted separately.
pub(super) fn waitaof(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    match waitaof_arguments(args, scope.node.config.settings.fsync()) {
        Ok((wanted, timeout_ms)) => wait_for(scope, wanted, timeout_ms, waitaof_reply),
        Err(error) => async move { error }.boxed(),
    }
}

/// WAITAOF inside a transaction.
pub(super) fn waitaof_in_multi(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let arguments = waitaof_arguments(args, scope.node.config.settings.fsync());
    arguments.map_or_else(|error| error, |_| waitaof_reply(replicas_now(scope)))
}

/// The reply of WAITAOF. The leader's own disk always counts as synced: an acknowledged write is on
/// a quorum's disks, and if the leader's is not among them, it follows a moment later.
fn waitaof_reply(replicas: i64) -> Reply<'static> {
    Reply::Array(vec![Reply::Integer(1), Reply::Integer(replicas)])
}

/// Waits until `wanted` replicas have this connection's last write, or the timeout; replies with how
/// many have it.
fn wait_for(
    scope: &Scope<'_>,
    wanted: i64,
    timeout_ms: u64,
    reply: fn(i64) -> Reply<'static>,
) -> BoxFuture<'static, Reply<'static>> {
    let node = scope.node.clone();
    let (index, client) = (scope.session.last_write_index, scope.session.client.clone());
    // Zero means no timeout: it waits until the client disconnects.
    let deadline = (timeout_ms > 0).then(|| Instant::now() + Duration::from_millis(timeout_ms));
    async move {
        let wait = ReplicaWait::of(client);
        let leads_all = node.shard.group().leads() && node.router.any_slots().shard().is_some();
        let count = match node.pubsub.is_shared() && !leads_all {
            true => wait_at_all_leaders(&node, wanted, deadline, &wait).await,
            false => loop {
                let count = replicas_at(&node, index);
                let timed_out = deadline.is_some_and(|deadline| Instant::now() >= deadline);
                if count >= wanted || timed_out || wait.ending().is_some() {
                    break count;
                }
                tokio::time::sleep(WAIT_POLL).await;
            },
        };
        match wait.ending() {
            Some(Ending::Unblocked) => {
                Reply::error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
            }
            _ => reply(count),
        }
    }
    .boxed()
}

/// The same for a client whose writes may be at any leader: waits for all that these have committed by now.
async fn wait_at_all_leaders(
    node: &Arc<Node>,
    wanted: i64,
    deadline: Option<Instant>,
    wait: &ReplicaWait,
) -> i64 {
    /// Between two questions, at most. A replica that takes longer is down.
    const PAUSE_MAX: Duration = Duration::from_millis(100);
    let sizes = node.router.topology().shards().iter().map(|it| it.replicas.len()).min();
    let implied = i64::try_from(sizes.unwrap_or(0) / 2).expect("groups are small");
    let (mut committed, mut pause, mut count) = (BTreeMap::new(), WAIT_POLL, implied);
    while !(1..=implied).contains(&wanted) {
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let patience =
            Patience::UpTo(left.unwrap_or(Duration::MAX).clamp(PAUSE_MAX, 3 * PAUSE_MAX));
        let answers = node.pubsub.post.ask(About::Replication(Empty {}), patience).await;
        let answers = answers.into_iter().filter_map(|(_, answer)| answer.ok());
        let mut leaders: Vec<Replication> = answers.flat_map(|it| it.replication).collect();
        leaders.extend(node.with_siblings().iter().filter_map(|it| of_leader(it)));
        let of_shard = |id| {
            let leader =
                leaders.iter().filter(|it| it.shard == id).max_by_key(|it| it.committed)?;
            let index = *committed.entry(id).or_insert(leader.committed);
            i64::try_from(leader.matched.iter().filter(|at| **at >= index).count()).ok()
        };
        let counts = node.router.topology().shards().iter().map(|it| it.id).map(of_shard).min();
        count = counts.flatten().unwrap_or(0).max(count);
        if count >= wanted
            || deadline.is_some_and(|at| Instant::now() >= at)
            || wait.ending().is_some()
        {
            break;
        }
        tokio::time::sleep(pause.min(left.unwrap_or(pause))).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
    count
}

/// How far the followers are, if this node leads.
pub fn of_leader(node: &Node) -> Option<Replication> {
    let group = node.shard.group();
    let GroupStatus { committed, matched, .. } = group.leads().then(|| group.status())?;
    let matched = matched.into_iter().filter_map(|(_, index)| index).collect();
    Some(Replication {
        shard: node.shard.id(),
        committed: committed.max(node.shard.reached_index()),
        matched,
    })
}

fn replicas_now(scope: &Scope<'_>) -> i64 {
    replicas_at(scope.node, scope.session.last_write_index)
}

fn replicas_at(node: &Node, index: u64) -> i64 {
    let group = node.shard.group();
    match node.router.is_gateway() {
        // As on a follower.
        true => {
            i64::try_from(node.router.topology().meta_nodes().len() / 2).expect("groups are small")
        }
        false => replicas_with(&group.status(), group.leads(), index),
    }
}

fn wait_arguments(args: Args<'_>) -> Result<(i64, u64), Reply<'static>> {
    Ok((errors::integer(args[1])?, timeout_ms(args[2])?))
}

fn waitaof_arguments(args: Args<'_>, fsync: Fsync) -> Result<(i64, u64), Reply<'static>> {
    if !(0..=1).contains(&errors::integer(args[1])?) {
        return Err(Reply::error("ERR value is out of range, value must between 0 and 1"));
    }
    let wanted = errors::strict_integer(args[2])
        .filter(|wanted| *wanted >= 0)
        .ok_or(Reply::error("ERR value is out of range, must be positive"))?;
    let timeout_ms = timeout_ms(args[3])?;
    match fsync {
        Fsync::Always => Ok((wanted, timeout_ms)),
        // Then a write may be acknowledged before it is on any disk.
        Fsync::Everysec | Fsync::No => {
            Err(Reply::error("ERR WAITAOF cannot be used when fsync is not always."))
        }
    }
}

fn timeout_ms(word: &[u8]) -> Result<u64, Reply<'static>> {
    let timeout = errors::strict_integer(word)
        .ok_or(Reply::error("ERR timeout is not an integer or out of range"))?;
    let timeout = u64::try_from(timeout).map_err(|_| Reply::error("ERR timeout is negative"))?;
    // About a century: later deadlines would overflow the clock.
    const TIMEOUT_MS_MAX: u64 = 100 * 365 * 24 * 3600 * 1000;
    Ok(timeout.min(TIMEOUT_MS_MAX))
}

/// Counts the replicas, without the leader, that are known to have the log up to `index` on disk.
fn replicas_with(status: &GroupStatus, leads: bool, index: u64) -> i64 {
    let count = if leads {
        let has = |(_, matched): &&(NodeId, Option<u64>)| matched.is_some_and(|at| at >= index);
        status.matched.iter().filter(has).count()
    } else {
        // A follower does not know the other followers' logs. But an acknowledged write is on a
        // quorum's disks, of which at most one is the leader's.
        status.voters.len() / 2
    };
    i64::try_from(count).expect("groups are small")
}

/// INFO's section `Replication`.
pub(super) fn info(node: &Node, section: &mut String) {
    let status = node.shard.group().status();
    let is_master = is_master(node);
    let mut line = |key: &str, value: &dyn std::fmt::Display| {
        // Writing to a String cannot fail.
        let _ = write!(section, "{key}:{value}\r\n");
    };
    line("role", if is_master { &"master" } else { &"slave" });
    if is_master {
        let followers = followers(node, &status);
        line("connected_slaves", &followers.len());
        for (number, Follower { address, matched }) in followers.into_iter().enumerate() {
            let state = if matched.is_some() { "online" } else { "wait_bgsave" };
            let Address { host, port } = address;
            let offset = matched.unwrap_or(0);
            let about = format!("ip={host},port={port},state={state},offset={offset},lag=0");
            line(&format!("slave{number}"), &about);
        }
    } else {
        let master = status.leader.and_then(|leader| address_of(node, leader));
        let link = if has_working_leader(node.shard.group()) { "up" } else { "down" };
        let (host, port) = master.map_or(("?".to_owned(), 0), |master| (master.host, master.port));
        line("master_host", &host);
        line("master_port", &port);
        line("master_link_status", &link);
        line("master_last_io_seconds_ago", if link == "up" { &0 } else { &-1 });
        line("master_sync_in_progress", &0);
        if link == "down" {
            let since = node.shard.group().leader_heard_ago();
            let seconds = since.and_then(|since| i64::try_from(since.as_secs()).ok());
            line("master_link_down_since_seconds", &seconds.unwrap_or(-1));
        }
        line("slave_read_repl_offset", &status.last_log);
        line("slave_repl_offset", &status.applied);
        line("slave_priority", &100);
        line("slave_read_only", &1);
        line("replica_announced", &1);
        line("connected_slaves", &0);
    }
    line("master_failover_state", &"no-failover");
    line("master_replid", &node.router.topology().shard_name(node.shard.id()));
    line("master_replid2", &"0".repeat(40));
    line("master_repl_offset", &status.applied);
    line("second_repl_offset", &-1);
    line("repl_backlog_active", &1);
    line("repl_backlog_first_byte_offset", &(status.purged + 1));
    line("repl_backlog_histlen", &status.last_log.saturating_sub(status.purged));
    line("raft_role", if node.shard.group().leads() { &"leader" } else { &"follower" });
    line("raft_term", &status.term);
    line("raft_leader", &status.leader.map_or("none".to_owned(), |leader| leader.to_string()));
    line("raft_voters", &status.voters.len());
    line("raft_last_log_index", &status.last_log);
    line("raft_committed_index", &status.committed);
    line("raft_applied_index", &status.applied);
    line("raft_checkpoint_index", &status.checkpoint);
    let (end, servers) = node.shard.psync().followers();
    for (number, (client, server)) in servers.into_iter().enumerate() {
        let address = node.clients.get(client).map(|client| client.addr.to_string());
        let (address, executed) = (address.unwrap_or_default(), server.executed);
        let behind = end.saturating_sub(executed);
        let about = format!("id={client},addr={address},offset={executed},behind={behind}");
        line(&format!("psync{number}"), &about);
    }
}

/// A follower, as the group's leader sees it.
struct Follower {
    address: Address,
    /// The last log index that it is known to have; `None`: it has not responded yet.
    matched: Option<u64>,
}

/// The followers that respond.
fn followers(node: &Node, status: &GroupStatus) -> Vec<Follower> {
    let followers = status.matched.iter().filter(|(id, _)| status.answering.contains(id));
    followers
        .filter_map(|(id, matched)| {
            Some(Follower { address: address_of(node, *id)?, matched: *matched })
        })
        .collect()
}

fn address_of(node: &Node, id: NodeId) -> Option<Address> {
    node.router.topology().replica(id).map(|(_, replica)| replica.client.clone())
}

fn text(text: impl Into<String>) -> Reply<'static> {
    Reply::Bulk(text.into().into_bytes().into())
}

fn offset(index: u64) -> Reply<'static> {
    Reply::Integer(i64::try_from(index).expect("a log never has 2^63 entries"))
}

#[cfg(test)]
mod tests {
    use super::super::testing::error_text;
    use super::*;

    fn status(matched: &[(NodeId, Option<u64>)]) -> GroupStatus {
        let mut voters: Vec<NodeId> = matched.iter().map(|(node, _)| *node).collect();
        voters.push(1);
        GroupStatus { matched: matched.to_vec(), voters, ..GroupStatus::default() }
    }

    #[test]
    fn wait_counts_only_logs_that_reach_the_write() {
        let three = status(&[(2, Some(10)), (3, Some(9))]);
        assert_eq!(replicas_with(&three, true, 10), 1);
        assert_eq!(replicas_with(&three, true, 9), 2);
        assert_eq!(replicas_with(&three, true, 11), 0);
        assert_eq!(replicas_with(&status(&[(2, None), (3, Some(1))]), true, 0), 1);
        assert_eq!(replicas_with(&status(&[]), true, 0), 0);
    }

    #[test]
    fn a_follower_counts_what_a_quorum_guarantees() {
        assert_eq!(replicas_with(&status(&[(2, None), (3, None)]), false, 10), 1);
        assert_eq!(
            replicas_with(&status(&[(2, None), (3, None), (4, None), (5, None)]), false, 10),
            2
        );
    }

    #[test]
    fn wait_fails_with_redis_errors() {
        let error = |wanted: &str, timeout: &str| {
            let args: [&[u8]; 3] = [b"wait", wanted.as_bytes(), timeout.as_bytes()];
            match wait_arguments(&args) {
                Err(Reply::Error(text)) => text.into_owned(),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(error("x", "x"), "ERR value is not an integer or out of range");
        assert_eq!(error("1", "x"), "ERR timeout is not an integer or out of range");
        assert_eq!(error("1", "-1"), "ERR timeout is negative");
    }

    #[test]
    fn waitaof_accepts_redis_arguments_if_fsync_is_always() {
        let arguments = |line: &str, fsync| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            waitaof_arguments(&args, fsync)
        };
        assert_eq!(arguments("waitaof 1 2 30", Fsync::Always), Ok((2, 30)));
        let error = |line, fsync| error_text(arguments(line, fsync));
        let cases = [
            ("waitaof x 0 0", "ERR value is not an integer or out of range"),
            ("waitaof 2 0 0", "ERR value is out of range, value must between 0 and 1"),
            ("waitaof 1 -1 0", "ERR value is out of range, must be positive"),
            ("waitaof 1 0 -1", "ERR timeout is negative"),
        ];
        for (line, expected) in cases {
            assert_eq!(error(line, Fsync::Always), expected, "{line}");
        }
        let refused = "ERR WAITAOF cannot be used when fsync is not always.";
        assert_eq!(error("waitaof 1 0 0", Fsync::Everysec), refused);
    }
}
