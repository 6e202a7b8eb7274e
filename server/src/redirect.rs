//! Whether a client that asks the wrong node is redirected (`MOVED`) or served by forwarding.
//!
//! With `redirect = forward`, no client is redirected. Otherwise every client is, as in Redis
//! Cluster, with one exception. Some stock clients follow `MOVED` for a single command, but report
//! an error if it is the reply to a command in a pipeline or a transaction. So for a while after a
//! change of the topology, such commands are forwarded, and the client learns the new owner with
//! its next single command. Decision 0009.
//!
//! A follower forwards the commands for its own shard, except those of clients that connected while it
//! was the leader: all their commands would take an extra hop.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::unix_ms;
use cluster::topology::Side;
use keyspace::Args;
use resp::Reply;
use routing::RequestGrouping;

use crate::clients::Client;
use crate::node::Node;

/// How long after a change of the topology clients may not know of it yet. Longer than a busy
/// client takes to send a single command, but short enough that clients do not rely on forwarding.
const TOPOLOGY_GRACE: Duration = Duration::from_secs(5);

/// The same for a draining node, whose clients have to leave soon.
const DRAIN_GRACE: Duration = Duration::from_secs(1);

/// CR and LF end an argument.
const LINE_END_BYTES: usize = 2;

/// The redirection to reply for a slot of `shard`. `None`: the command is served, here or by
/// forwarding. This includes clients from outside that cannot reach that shard's leader.
pub fn redirection(
    node: &Node,
    client: Option<&Client>,
    slot: u16,
    shard: u32,
    grouping: RequestGrouping,
) -> Option<Reply<'static>> {
    let is_ours = shard == node.shard.id();
    let is_served_here = || {
        !node.drain.has_begun() && !client.is_some_and(|c| knows_former_leader(node, c, grouping))
    };
    if is_ours && is_served_here() || node.mode().forwards() {
        return None;
    }
    let has_no_other_leader =
        || node.shard.group().leader().is_none_or(|leader| leader == node.router.node_id());
    if is_ours && (grouping == RequestGrouping::Transaction || has_no_other_leader()) {
        return None;
    }
    let may_be_unknown = match node.drain.has_begun() {
        true => node.drain.is_younger_than(DRAIN_GRACE),
        false => {
            node.router.topology().migration().is_some()
                || node.router.meta().topology.is_younger_than(TOPOLOGY_GRACE)
        }
    };
    // The segments of tasks, and of other nodes' clients, have no client here.
    let side = client.map_or(Side::Inside, |client| client.listener.side);
    (grouping == RequestGrouping::Alone || !may_be_unknown)
        .then(|| moved(node, slot, shard, side))
        .flatten()
}

/// Whether a client connected while this node led its shard, and has had time to learn that another one
/// does.
fn knows_former_leader(node: &Node, client: &Client, grouping: RequestGrouping) -> bool {
    // Nothing has told the client until a single command is redirected, so its other commands wait for that.
    let grace =
        if grouping == RequestGrouping::Alone { TOPOLOGY_GRACE } else { 2 * TOPOLOGY_GRACE };
    node.shard.led_until_ms().is_some_and(|led_until_ms| {
        client.connected_at_ms < led_until_ms
            && !client.readonly.load(Ordering::Relaxed)
            && u128::from(unix_ms().saturating_sub(led_until_ms)) > grace.as_millis()
    })
}

/// The `MOVED` reply that names the leader of a slot's shard. `None`: clients on that side cannot reach
/// it.
fn moved(node: &Node, slot: u16, shard: u32, side: Side) -> Option<Reply<'static>> {
    let topology = node.router.topology();
    if topology.shard(shard).is_none() {
        return Some(Reply::error("CLUSTERDOWN Hash slot not served"));
    }
    let address = topology.client_address(shard, node.router.leader_of(shard), side)?;
    // An IPv6 address has no brackets here: clients split at the last colon.
    Some(Reply::Error(format!("MOVED {slot} {}:{}", address.host, address.port).into()))
}

/// Whether a request is the last one in the input, which ends at the address `input_end`.
pub fn is_last(args: Args<'_>, input_end: usize) -> bool {
    let end = args.last().map(|arg| arg.as_ptr_range().end.addr());
    end.is_some_and(|end| input_end.wrapping_sub(end) <= LINE_END_BYTES)
}

#[cfg(test)]
mod tests {
    use resp::{Limits, Parser};

    use super::*;

    #[test]
    fn the_last_request_of_the_input_is_recognized() {
        let last = |input: &[u8]| {
            let mut parser = Parser::new();
            let args = parser.next(input, &Limits::default()).unwrap().unwrap();
            is_last(&args, input.as_ptr_range().end.addr())
        };
        assert!(last(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"));
        assert!(!last(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nPING\r\n"));
        assert!(!last(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*"));
    }
}
