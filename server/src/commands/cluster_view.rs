//! The cluster as clients see it: CLUSTER NODES, SLOTS, SHARDS, REPLICAS, LINKS, INFO.
//!
//! A [`View`] combines the topology with what this node knows about leaders; everything else is a
//! pure function of it. A shard's leader is shown as its master. This node knows the leader of its
//! own group for certain, and those of other groups from their nodes' reports. If none is known,
//! the first replica is shown as the master, and it redirects its clients.
//!
//! Clients of the outside address see the nodes' announced addresses. Nodes without one are left
//! out: the others forward commands for them.

use std::fmt::Write as _;
use std::net::IpAddr;

use cluster::Address;
use cluster::ring::{SLOTS, SlotRange};
use cluster::topology::{Replica, Shard, Side, Topology, join_ranges};
use resp::Reply;
use routing::Presence;

use crate::node::Node;
use crate::readiness;

/// A snapshot of the cluster.
pub(super) struct View<'a> {
    epoch: u64,
    /// In the topology's order.
    shards: Vec<ShardView<'a>>,
}

/// One shard.
pub(super) struct ShardView<'a> {
    ranges: &'a [SlotRange],
    /// Whether the shard has a working leader, as far as this node can tell.
    has_leader: bool,
    /// Its nodes, with the master first; never empty.
    nodes: Vec<NodeView<'a>>,
}

/// One node.
struct NodeView<'a> {
    /// 40 hexadecimal digits.
    name: String,
    client: &'a Address,
    peer_port: u16,
    /// Whether it is this node.
    myself: bool,
    /// The last log index that it is known to have; 0 if unknown.
    offset: u64,
    /// Whether it is unreachable.
    unreachable: bool,
    /// Where it runs; empty: unknown.
    zone: String,
}

/// What this node knows about leaders and other nodes.
struct Knowledge<'k> {
    me: u64,
    /// The leader of a shard.
    leader_of: &'k dyn Fn(u32) -> Option<u64>,
    /// The last known log index of a node.
    offset_of: &'k dyn Fn(u64) -> u64,
    /// Whether a node is reachable.
    presence_of: &'k dyn Fn(u64) -> Presence,
    /// A node's zone; empty: unknown.
    zone_of: &'k dyn Fn(u64) -> String,
}

impl<'a> View<'a> {
    /// The cluster as `node` knows it now, with the addresses for clients of that side.
    pub(super) fn of(node: &Node, topology: &'a Topology, side: Side) -> View<'a> {
        let status = node.shard.group().status();
        let offset = |id: u64| {
            if id == node.router.node_id() {
                return status.applied;
            }
            let matched = status.matched.iter().find(|(follower, _)| *follower == id);
            matched.and_then(|(_, index)| *index).unwrap_or(0)
        };
        let known = Knowledge {
            me: node.router.node_id(),
            leader_of: &|shard| node.router.leader_of(shard),
            offset_of: &offset,
            presence_of: &|id| node.router.leaders().presence(id),
            zone_of: &|id| match id == node.router.node_id() {
                true => node.config.settings.availability_zone().borrow().clone(),
                false => node.router.leaders().zone(id),
            },
        };
        let mut view = View::new(topology, side, &known);
        let own = topology.shards().iter().position(|shard| shard.id == node.shard.id());
        if let Some(own) = own {
            view.shards[own].has_leader = readiness::has_working_leader(node.shard.group());
        }
        view.shards.extend(gateway_view(node, topology));
        view
    }

    fn new(topology: &'a Topology, side: Side, known: &Knowledge<'_>) -> View<'a> {
        let shard_view = |shard: &'a Shard| {
            let leader = (known.leader_of)(shard.id);
            let reachable = |side| {
                let at =
                    move |replica: &'a Replica| Some((replica, topology.address(replica, side)?));
                shard.replicas.iter().filter_map(at).collect()
            };
            let mut replicas: Vec<(&Replica, &Address)> = reachable(side);
            if replicas.is_empty() {
                // Clients would take slots without a node for a broken cluster, so show the inside
                // addresses.
                replicas = reachable(Side::Inside);
            }
            // The sort is stable: replicas keep their order after the leader.
            replicas.sort_by_key(|(replica, _)| Some(replica.node_id) != leader);
            let nodes = replicas.into_iter().map(|(replica, client)| NodeView {
                name: topology.node_name(replica.node_id),
                client,
                peer_port: replica.peer.port,
                myself: replica.node_id == known.me,
                offset: (known.offset_of)(replica.node_id),
                unreachable: (known.presence_of)(replica.node_id) != Presence::Reachable,
                zone: (known.zone_of)(replica.node_id),
            });
            ShardView {
                ranges: topology.ranges(shard.id),
                has_leader: leader.is_some() && has_quorum(shard, known.presence_of),
                nodes: nodes.collect(),
            }
        };
        View { epoch: topology.epoch(), shards: topology.shards().iter().map(shard_view).collect() }
    }

    /// CLUSTER NODES
    pub(super) fn nodes(&self) -> String {
        let mut text = String::new();
        for shard in &self.shards {
            for index in 0..shard.nodes.len() {
                text.push_str(&self.node_line(shard, index));
                text.push('\n');
            }
        }
        text
    }

    /// CLUSTER REPLICAS; an error if there is no such master.
    pub(super) fn replicas(&self, name: &[u8]) -> Result<Reply<'static>, Reply<'static>> {
        let (shard, index) = self.find(name)?;
        if index > 0 {
            return Err(Reply::error("ERR The specified node is not a master"));
        }
        let line = |index| Reply::Bulk(self.node_line(shard, index).into_bytes().into());
        Ok(Reply::Array((1..shard.nodes.len()).map(line).collect()))
    }

    /// The node with that name: its shard and its index in it.
    pub(super) fn find(&self, name: &[u8]) -> Result<(&ShardView<'a>, usize), Reply<'static>> {
        let positions = self.shards.iter().flat_map(|shard| {
            shard.nodes.iter().enumerate().map(move |(index, node)| (shard, index, node))
        });
        let mut named = positions.filter(|(_, _, node)| node.name.as_bytes() == name);
        let (shard, index, _) = named.next().ok_or_else(|| {
            let name = super::errors::word(name);
            Reply::Error(format!("ERR Unknown node {name}").into())
        })?;
        Ok((shard, index))
    }

    /// CLUSTER SLOTS. Unreachable replicas are left out, so that clients do not read from them.
    pub(super) fn slots(&self) -> Reply<'static> {
        let mut ranges: Vec<_> = self
            .shards
            .iter()
            .flat_map(|shard| shard.ranges.iter().map(move |range| (range, shard)))
            .collect();
        ranges.sort_by_key(|(range, _)| range.first);
        let entry = |(range, shard): (&SlotRange, &ShardView<'_>)| {
            let mut entry =
                vec![Reply::Integer(range.first.into()), Reply::Integer(range.last.into())];
            let there = shard
                .nodes
                .iter()
                .enumerate()
                .filter(|(index, node)| *index == 0 || !node.unreachable);
            entry.extend(there.map(|(_, node)| {
                Reply::Array(vec![
                    text(&node.client.host),
                    Reply::Integer(node.client.port.into()),
                    text(&node.name),
                    Reply::Map(zone(node).collect()),
                ])
            }));
            Reply::Array(entry)
        };
        Reply::Array(ranges.into_iter().map(entry).collect())
    }

    /// CLUSTER SHARDS
    pub(super) fn shards(&self) -> Reply<'static> {
        let shard_map = |shard: &ShardView<'_>| {
            let slots = shard.ranges.iter().flat_map(|range| [range.first, range.last]);
            let slots = slots.map(|slot| Reply::Integer(slot.into())).collect();
            let nodes = shard.nodes.iter().enumerate();
            let nodes = nodes.map(|(index, node)| shard_node(node, index == 0)).collect();
            Reply::Map(vec![
                (text("slots"), Reply::Array(slots)),
                (text("nodes"), Reply::Array(nodes)),
            ])
        };
        Reply::Array(self.shards.iter().map(shard_map).collect())
    }

    /// CLUSTER LINKS: this node's streams to and from the other members of its group. They exist as
    /// long as the process.
    pub(super) fn links(&self, since_ms: u64) -> Reply<'static> {
        let own = self.shards.iter().find(|shard| shard.nodes.iter().any(|node| node.myself));
        let peers = own.iter().flat_map(|shard| &shard.nodes).filter(|node| !node.myself);
        let since = i64::try_from(since_ms).unwrap_or(i64::MAX);
        let link = |node: &NodeView<'_>, direction: &str| {
            Reply::Map(vec![
                (text("direction"), text(direction)),
                (text("node"), text(&node.name)),
                (text("create-time"), Reply::Integer(since)),
                (text("events"), text("rw")),
                (text("send-buffer-allocated"), Reply::Integer(0)),
                (text("send-buffer-used"), Reply::Integer(0)),
            ])
        };
        Reply::Array(peers.flat_map(|node| [link(node, "to"), link(node, "from")]).collect())
    }

    /// CLUSTER INFO. With `full_coverage`, a single shard without a leader makes the cluster's
    /// state `fail`; otherwise only the loss of this node's own shard does.
    pub(super) fn info(&self, full_coverage: bool) -> String {
        let slots = |shard: &ShardView<'_>| shard.ranges.iter().map(SlotRange::slots).sum::<u32>();
        let assigned: u32 = self.shards.iter().map(slots).sum();
        let failed: u32 = self.shards.iter().filter(|shard| !shard.has_leader).map(slots).sum();
        let own_led = self
            .shards
            .iter()
            .all(|shard| shard.has_leader || !shard.nodes.iter().any(|node| node.myself));
        let covered = assigned == u32::from(SLOTS) && failed == 0;
        let ok = own_led && (covered || !full_coverage);
        let nodes: usize = self.shards.iter().map(|shard| shard.nodes.len()).sum();
        let with_slots = self.shards.iter().filter(|shard| !shard.ranges.is_empty()).count();
        let fields = [
            ("cluster_state", if ok { "ok".to_owned() } else { "fail".to_owned() }),
            ("cluster_slots_assigned", assigned.to_string()),
            ("cluster_slots_ok", (assigned - failed).to_string()),
            ("cluster_slots_pfail", "0".to_owned()),
            ("cluster_slots_fail", failed.to_string()),
            ("cluster_known_nodes", nodes.to_string()),
            ("cluster_size", with_slots.to_string()),
            ("cluster_current_epoch", self.epoch.to_string()),
            ("cluster_my_epoch", self.epoch.to_string()),
            // There are no gossip messages.
            ("cluster_stats_messages_sent", "0".to_owned()),
            ("cluster_stats_messages_received", "0".to_owned()),
            ("total_cluster_links_buffer_limit_exceeded", "0".to_owned()),
        ];
        fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect()
    }

    fn node_line(&self, shard: &ShardView<'_>, index: usize) -> String {
        let node = &shard.nodes[index];
        let Address { host, port } = node.client;
        let mut line = format!("{} {host}:{port}@{}", node.name, node.peer_port);
        if host.parse::<IpAddr>().is_err() {
            // A host name is shown in place of the IP address, and also in the field for announced
            // host names.
            line.push_str(&format!(",{host}"));
        }
        line.push_str(if node.myself { " myself," } else { " " });
        line.push_str(if index == 0 { "master" } else { "slave" });
        line.push_str(if node.unreachable { ",fail " } else { " " });
        line.push_str(if index == 0 { "-" } else { &shard.nodes[0].name });
        let link = if node.unreachable { "disconnected" } else { "connected" };
        // The ping fields are 0: reachability comes from a stream to each node. Writing to a String
        // cannot fail.
        let _ = write!(line, " 0 0 {} {link}", self.epoch);
        if index == 0 && !shard.ranges.is_empty() {
            let _ = write!(line, " {}", join_ranges(shard.ranges));
        }
        line
    }
}

/// A gateway shows itself as a master without slots, since some clients need a node called `myself`.
fn gateway_view<'a>(node: &Node, topology: &'a Topology) -> Option<ShardView<'a>> {
    let id = node.router.peers().hub().own_id().filter(|_| node.router.is_gateway())?;
    let client = &topology.fleet()?.machine(id)?.address;
    let own = NodeView {
        name: topology.node_name(node.router.node_id()),
        client,
        peer_port: client.higher(cluster::PEER_PORT_OFFSET).port,
        myself: true,
        offset: 0,
        unreachable: false,
        zone: node.config.settings.availability_zone().borrow().clone(),
    };
    let is_free = topology.replicas().all(|(_, replica)| replica.client != *client);
    is_free.then(|| ShardView { ranges: &[], has_leader: true, nodes: vec![own] })
}

/// Whether a majority of a shard's replicas is reachable. Replicas that were never seen are not
/// voters yet.
fn has_quorum(shard: &Shard, presence_of: &dyn Fn(u64) -> Presence) -> bool {
    let presences = shard.replicas.iter().map(|replica| presence_of(replica.node_id));
    let (there, unreachable): (Vec<_>, Vec<_>) = presences
        .filter(|presence| *presence != Presence::NeverSeen)
        .partition(|presence| *presence == Presence::Reachable);
    there.len() > unreachable.len()
}

fn shard_node(node: &NodeView<'_>, master: bool) -> Reply<'static> {
    let host = &node.client.host;
    let offset = i64::try_from(node.offset).expect("a log never has 2^63 entries");
    let mut pairs = vec![
        (text("id"), text(&node.name)),
        (text("port"), Reply::Integer(node.client.port.into())),
        (text("ip"), text(host)),
        (text("endpoint"), text(host)),
    ];
    if host.parse::<IpAddr>().is_err() {
        pairs.push((text("hostname"), text(host)));
    }
    pairs.extend([
        (text("role"), text(if master { "master" } else { "replica" })),
        (text("replication-offset"), Reply::Integer(offset)),
        (text("health"), text(if node.unreachable { "fail" } else { "online" })),
    ]);
    pairs.extend(zone(node));
    Reply::Map(pairs)
}

/// A node's zone under the name that Valkey gives it, if it is known.
fn zone(node: &NodeView<'_>) -> impl Iterator<Item = (Reply<'static>, Reply<'static>)> {
    let is_known = !node.zone.is_empty();
    is_known.then(|| (text("availability-zone"), text(&node.zone))).into_iter()
}

fn text(text: &str) -> Reply<'static> {
    Reply::Bulk(text.as_bytes().to_vec().into())
}

#[cfg(test)]
mod tests {
    use cluster::topology::Change;

    use super::*;

    /// Two shards of two nodes each. Node 2 leads shard 0; shard 1 has no known leader.
    fn topology() -> Topology {
        let replica = |node_id: u64, host: &str| {
            let address =
                |base: u64| Address { host: host.to_owned(), port: (base + node_id) as u16 };
            let (client, peer, http) = (address(7000), address(17_000), address(27_000));
            Replica { node_id, client, peer, http }
        };
        let shard = |id, replicas| Shard { id, weight: 1, replicas };
        let shards = vec![
            shard(0, vec![replica(1, "127.0.0.1"), replica(2, "127.0.0.1")]),
            shard(1, vec![replica(3, "kv-1-0.kv"), replica(4, "::1")]),
        ];
        Topology::new("test", 3, shards).unwrap()
    }

    fn view(topology: &Topology) -> View<'_> {
        seen_from(topology, Side::Inside)
    }

    fn seen_from(topology: &Topology, side: Side) -> View<'_> {
        seen(topology, side, &|shard| (shard == 0).then_some(2), &|_| Presence::Reachable)
    }

    fn seen<'a>(
        topology: &'a Topology,
        side: Side,
        leader_of: &dyn Fn(u32) -> Option<u64>,
        presence_of: &dyn Fn(u64) -> Presence,
    ) -> View<'a> {
        let offset_of = &|node| node * 10;
        let zone_of = &|node| if node == 3 { "eu-1a".to_owned() } else { String::new() };
        View::new(topology, side, &Knowledge { me: 1, leader_of, offset_of, presence_of, zone_of })
    }

    #[test]
    fn outside_clients_see_the_announced_addresses() {
        let announce = |now: Topology, node_id, at: &str| {
            let address = Some(at.parse().unwrap());
            Topology::after(Some(&now), &Change::Announce { node_id, address }).unwrap()
        };
        let hosts = |topology: &Topology| {
            let view = seen_from(topology, Side::Outside);
            let nodes = view.shards.iter().map(|shard| &shard.nodes);
            let hosts = nodes.map(|nodes| nodes.iter().map(|node| node.client.to_string()));
            hosts.map(|hosts| hosts.collect::<Vec<_>>().join(" ")).collect::<Vec<_>>()
        };
        let one = announce(topology(), 1, "kv.example.com:1");
        assert_eq!(hosts(&one), ["kv.example.com:1", "kv-1-0.kv:7003 [::1]:7004"]);
        let both = announce(one, 2, "kv.example.com:2");
        assert_eq!(hosts(&both)[0], "kv.example.com:2 kv.example.com:1", "the leader is first");
    }

    #[test]
    fn nodes_are_lines_with_the_leader_as_master() {
        let topology = topology();
        let text = view(&topology).nodes();
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split(' ').collect()).collect();
        let name = |node| topology.node_name(node);
        assert_eq!(lines.len(), 4);
        assert_eq!(lines[0][..3], [&name(2), "127.0.0.1:7002@17002", "master"]);
        assert_eq!(lines[0][3..8], ["-", "0", "0", "3", "connected"]);
        assert_eq!(lines[0][8..].join(" "), join_ranges(topology.ranges(0)));
        assert_eq!(lines[1][..4], [&name(1), "127.0.0.1:7001@17001", "myself,slave", &name(2)]);
        assert_eq!(lines[1].len(), 8);
        assert_eq!(lines[2][..3], [&name(3), "kv-1-0.kv:7003@17003,kv-1-0.kv", "master"]);
        assert_eq!(lines[3][..4], [&name(4), "::1:7004@17004", "slave", &name(3)]);
    }

    #[test]
    fn slots_cover_the_ring_in_order() {
        let topology = topology();
        let Reply::Array(entries) = view(&topology).slots() else { panic!("an array") };
        let mut next = 0;
        for entry in entries {
            let Reply::Array(entry) = entry else { panic!("an array") };
            let [Reply::Integer(first), Reply::Integer(last)] = entry[..2] else { panic!("ends") };
            assert_eq!(first, next);
            next = last + 1;
            let master = if topology.owner(first as u16) == 0 { 2 } else { 3 };
            let (_, replica) = topology.replica(master).unwrap();
            let node = Reply::Array(vec![
                text(&replica.client.host),
                Reply::Integer(replica.client.port.into()),
                text(&topology.node_name(master)),
                Reply::Map(match master {
                    3 => vec![(text("availability-zone"), text("eu-1a"))],
                    _ => vec![],
                }),
            ]);
            assert_eq!(entry[2], node);
            assert_eq!(entry.len(), 4);
        }
        assert_eq!(next, 16_384);
    }

    #[test]
    fn shards_are_maps_of_slots_and_nodes() {
        let topology = topology();
        let Reply::Array(shards) = view(&topology).shards() else { panic!("an array") };
        let Reply::Map(second) = &shards[1] else { panic!("a map") };
        let Reply::Array(slots) = &second[0].1 else { panic!("an array") };
        assert_eq!(slots.len(), 2 * topology.ranges(1).len());
        let Reply::Array(nodes) = &second[1].1 else { panic!("an array") };
        let expected = Reply::Map(vec![
            (text("id"), text(&topology.node_name(3))),
            (text("port"), Reply::Integer(7003)),
            (text("ip"), text("kv-1-0.kv")),
            (text("endpoint"), text("kv-1-0.kv")),
            (text("hostname"), text("kv-1-0.kv")),
            (text("role"), text("master")),
            (text("replication-offset"), Reply::Integer(30)),
            (text("health"), text("online")),
            (text("availability-zone"), text("eu-1a")),
        ]);
        assert_eq!(nodes[0], expected);
    }

    #[test]
    fn a_shard_without_a_leader_fails_the_cluster_if_full_coverage_is_required() {
        let topology = topology();
        let field = |text: &str, name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            line.and_then(|rest| rest.strip_prefix(':')).unwrap().to_owned()
        };
        let strict = view(&topology).info(true);
        assert_eq!(field(&strict, "cluster_state"), "fail");
        assert_eq!(field(&strict, "cluster_slots_assigned"), "16384");
        assert_eq!(field(&strict, "cluster_known_nodes"), "4");
        assert_eq!(field(&strict, "cluster_size"), "2");
        assert_eq!(field(&view(&topology).info(false), "cluster_state"), "ok");
        let led = seen(&topology, Side::Inside, &|_| Some(1), &|_| Presence::Reachable).info(true);
        assert_eq!(field(&led, "cluster_state"), "ok");
        let leader_of = |shard| (shard == 1).then_some(3);
        let own_without_leader =
            seen(&topology, Side::Inside, &leader_of, &|_| Presence::Reachable);
        assert_eq!(field(&own_without_leader.info(false), "cluster_state"), "fail");
    }

    #[test]
    fn unreachable_nodes_are_marked_failed_and_left_out_of_slots() {
        let topology = topology();
        let leader_of = |shard| Some([2, 3][shard as usize]);
        let without = |presence| move |id| if id == 4 { presence } else { Presence::Reachable };
        let (unreachable, to_come) = (without(Presence::Lost), without(Presence::NeverSeen));
        let view = seen(&topology, Side::Inside, &leader_of, &unreachable);
        let text = view.nodes();
        let line = text.lines().find(|line| line.starts_with(&topology.node_name(4))).unwrap();
        assert!(line.contains(" slave,fail ") && line.ends_with(" disconnected"), "{line}");
        let Reply::Array(ranges) = view.slots() else { panic!("an array") };
        let nodes = |range: &Reply<'_>| match range {
            Reply::Array(parts) => parts.len() - 2,
            _ => panic!("an array"),
        };
        assert!(ranges.iter().any(|range| nodes(range) == 1), "shard 1 has one node left");
        assert!(ranges.iter().any(|range| nodes(range) == 2), "shard 0 has two");
        assert!(view.info(true).contains("cluster_state:fail"), "one of two is no majority");
        let view = seen(&topology, Side::Inside, &leader_of, &to_come);
        assert!(view.info(true).contains("cluster_state:ok"), "the other does not vote yet");
    }

    #[test]
    fn cluster_replicas_needs_a_masters_name() {
        let topology = topology();
        let view = view(&topology);
        let master = topology.node_name(2);
        let Ok(Reply::Array(lines)) = view.replicas(master.as_bytes()) else { panic!("lines") };
        assert_eq!(lines.len(), 1);
        let replica = topology.node_name(1);
        assert_eq!(
            view.replicas(replica.as_bytes()),
            Err(Reply::error("ERR The specified node is not a master"))
        );
        assert_eq!(view.replicas(b"foo"), Err(Reply::error("ERR Unknown node foo")));
    }

    #[test]
    fn links_connect_the_members_of_the_own_group() {
        let topology = topology();
        let Reply::Array(links) = view(&topology).links(5) else { panic!("an array") };
        assert_eq!(links.len(), 2);
        let Reply::Map(to) = &links[0] else { panic!("a map") };
        assert_eq!(to[0], (text("direction"), text("to")));
        assert_eq!(to[1], (text("node"), text(&topology.node_name(2))));
    }
}
