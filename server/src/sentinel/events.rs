//! The events that Sentinel publishes, for clients that move when their master changes.
//!
//! Each node notices changes by itself, and tells only its own subscribers. Clients use
//! `+switch-master`; some also look again at their master or its replicas after `+slave`,
//! `+sentinel`, `+sdown` and `-sdown`.

use std::sync::Arc;
use std::time::Duration;

use cluster::Address;
use cluster::topology::Side;

use super::{Instance, Master, View};
use crate::node::Node;

/// The least time between two looks for changes: short compared with an election.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes events.
pub async fn announce(node: Arc<Node>) {
    const SIDES: [Side; 2] = [Side::Inside, Side::Outside];
    let mut before = [None, None];
    let (mut topology, mut nodes) =
        (node.router.meta().topology.changes(), node.host.siblings.node_changes());
    let mut leader = node.shard.group().watch_leader();
    loop {
        for (side, before) in SIDES.into_iter().zip(&mut before) {
            let now = View::of_side(&node, side);
            for (channel, message) in before.iter().flat_map(|before| events(before, &now)) {
                node.pubsub.publish_to_side(side, channel.as_bytes(), message.as_bytes());
            }
            *before = Some(now);
        }
        base::tick(CHECK_INTERVAL).await;
        // The senders live as long as the node.
        tokio::select! {
            _ = topology.changed() => {}
            _ = nodes.changed() => {}
            _ = leader.changed() => {}
            () = until_subscribed(&node) => {}
        }
    }
}

/// A lease ends without an event, so a node with subscribers also looks every second.
async fn until_subscribed(node: &Node) {
    loop {
        base::tick(Duration::from_secs(1)).await;
        if node.clients.totals().listening() > 0 {
            return;
        }
    }
}

/// What has changed: channels and messages, in Redis' words.
fn events(before: &View, now: &View) -> Vec<(&'static str, String)> {
    let mut events = Vec::new();
    for master in &now.masters {
        let Some(old) = before.master(master.name.as_bytes()) else { continue };
        let Master { name, instance, replicas } = master;
        let of_master = format!("{name} {}", host_and_port(&instance.address));
        if instance.address != old.instance.address {
            let from = host_and_port(&old.instance.address);
            let to = host_and_port(&instance.address);
            events.push(("+switch-master", format!("{name} {from} {to}")));
        } else if instance.is_down != old.instance.is_down {
            events.push((health(instance), format!("master {of_master}")));
        }
        for (channel, instance) in changes("+slave", &old.replicas, replicas) {
            let (name, address) = (&instance.address, host_and_port(&instance.address));
            events.push((channel, format!("slave {name} {address} @ {of_master}")));
        }
        for (channel, instance) in changes("+sentinel", &before.sentinels, &now.sentinels) {
            let name = now.topology.node_name(instance.node_id);
            let address = host_and_port(&instance.address);
            events.push((channel, format!("sentinel {name} {address} @ {of_master}")));
        }
    }
    events
}

/// The instances that are new or have changed, each with its event's channel.
fn changes<'i>(
    appeared: &'static str,
    before: &[Instance],
    now: &'i [Instance],
) -> Vec<(&'static str, &'i Instance)> {
    if before == now {
        return Vec::new();
    }
    let change = |instance: &'i Instance| {
        let old = before.iter().find(|old| old.node_id == instance.node_id);
        match old.filter(|old| old.address == instance.address) {
            None => Some((appeared, instance)),
            Some(old) => (old.is_down != instance.is_down).then(|| (health(instance), instance)),
        }
    };
    now.iter().filter_map(change).collect()
}

fn health(instance: &Instance) -> &'static str {
    if instance.is_down { "+sdown" } else { "-sdown" }
}

fn host_and_port(address: &Address) -> String {
    format!("{} {}", address.host, address.port)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{seen, topology};
    use super::*;

    fn lines(before: &View, now: &View) -> Vec<String> {
        let events = events(before, now).into_iter();
        events.map(|(channel, message)| format!("{channel} {message}")).collect()
    }

    #[test]
    fn a_new_leader_is_a_new_master_and_the_old_one_its_replica() {
        let leaders = |first| [Some(first), Some(3)];
        let (before, now) = (seen(&["a"], leaders(1), &[]), seen(&["a"], leaders(2), &[]));
        assert_eq!(lines(&before, &before), [""; 0]);
        assert_eq!(
            lines(&before, &now),
            ["+switch-master a h 1 h 2", "+slave slave h:1 h 1 @ a h 2"]
        );
        let down = seen(&["a", "new"], leaders(2), &[1]);
        assert_eq!(lines(&now, &down)[0], "+sdown slave h:1 h 1 @ a h 2");
        assert_eq!(lines(&down, &now)[0], "-sdown slave h:1 h 1 @ a h 2");
    }

    #[test]
    fn every_master_has_the_events_of_all_sentinels() {
        let view = |down: &[u64]| seen(&["a", "b"], [Some(1), Some(3)], down);
        let name = topology().node_name(2);
        assert_eq!(
            lines(&view(&[]), &view(&[2])),
            [
                "+sdown slave h:2 h 2 @ a h 1".to_owned(),
                format!("+sdown sentinel {name} h 2 @ a h 1"),
                format!("+sdown sentinel {name} h 2 @ b h 3"),
            ]
        );
    }

    #[test]
    fn a_master_that_no_other_can_replace_is_down() {
        let view = |down: &[u64]| seen(&["a"], [Some(2), Some(3)], down);
        let before = lines(&view(&[3]), &view(&[2, 3]));
        assert_eq!(before[0], "+sdown master a h 2");
    }
}
