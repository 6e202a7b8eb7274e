use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;

use super::*;
use crate::client::ClientLink;
use crate::grpc::{Call, Method};
use crate::names::Replica;
use crate::tcp::{End, Piece};
use crate::wire::Ends;

const MS: u64 = 1_000_000;

/// Three replicas of shard 0, of which node 1 leads, and a check that has warmed up.
struct Fixture {
    check: Check,
    names: Names,
    now_ns: u64,
    /// The group that messages between nodes belong to.
    group: u32,
}

fn address(node: u64, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node as u8], port))
}

impl Fixture {
    fn new() -> Fixture {
        let replica = |node| Replica {
            node,
            shard: 0,
            host: format!("10.0.0.{node}"),
            client: vec![address(node, 6379)],
            peer: vec![address(node, 16379)],
            machine: Vec::new(),
        };
        let mut names = Names::default();
        names.set_replicas(&[replica(1), replica(2), replica(3)]);
        let mut fixture = Fixture { check: Check::new(0), names, now_ns: 2_000 * MS, group: 0 };
        // Both followers have been observed.
        fixture.append(1, 2, 1, &[]);
        fixture.append(1, 3, 1, &[]);
        fixture.acknowledge(2, 0);
        fixture.acknowledge(3, 0);
        fixture
    }

    fn note(&mut self, server: SocketAddr, what: What) {
        self.now_ns += MS;
        let caller = address(9, 5000);
        let ends = Ends { cgroup: 1, server, caller, end: End::Server };
        self.check.note(&Event { ends, time_ns: self.now_ns, what }, &self.names);
    }

    fn peer(&mut self, leader: u64, to: u64, message: PeerMessage) {
        let (from, group) = (Some(leader), Some(self.group));
        let call = Rc::new(Call { method: Method::Append, from, to: Some(to), group, stream: 1 });
        let seen = PeerEvent::Message { call, message, bytes: 0, latency_ns: None, idle: false };
        self.note(address(to, 16379), What::Peer(seen));
    }

    /// The leader sends entry `index` with this command, alone or after MULTI, or a heartbeat.
    fn append(&mut self, leader: u64, to: u64, term: u64, entry: &[(u64, &str)]) {
        let entries = entry.iter().map(|(index, command)| {
            let mut payload = vec![0; 34];
            payload[0] = 1;
            let (head, command) = match command.strip_prefix("MULTI ") {
                // Term, no watched keys, one command.
                Some(command) => (&[2, 1, 0, 1][..], command),
                None => (&[1][..], *command),
            };
            let args: Vec<&str> = command.split(' ').collect();
            payload.extend(head);
            payload.extend([0, args.len() as u8]);
            for arg in args {
                payload.push(arg.len() as u8);
                payload.extend(arg.as_bytes());
            }
            raft::Entry {
                id: Some(raft::LogId { term, index: *index }),
                checksum: 0,
                body: Some(raft::entry::Body::Payload(Bytes::from(payload))),
            }
        });
        let append = raft::AppendRequest {
            vote: Some(raft::Vote { term, node: leader, committed: true }),
            entries: entries.collect(),
            ..Default::default()
        };
        self.peer(leader, to, PeerMessage::Append(append));
    }

    fn acknowledge(&mut self, follower: u64, index: u64) {
        let upto = Some(raft::LogId { term: 1, index });
        let outcome = raft::append_reply::Outcome::Matched(raft::Matched { upto });
        let reply = raft::AppendReply { outcome: Some(outcome), ..raft::AppendReply::default() };
        self.peer(1, follower, PeerMessage::Appended(reply));
    }

    /// A client's command and its reply; `between` runs in between.
    fn command(&mut self, command: &str, reply: &str, between: impl FnOnce(&mut Fixture)) {
        self.exchange(ClientLink::from_start(), command, reply, between);
    }

    /// The same for the EXEC of a queued command.
    fn transaction(&mut self, queued: &str, between: impl FnOnce(&mut Fixture)) {
        let mut link = ClientLink::from_start();
        let queue = format!("MULTI\r\n{queued}\r\n");
        link.sent(Piece::Bytes(queue.as_bytes()), self.now_ns, true, &mut |_| {});
        link.received(Piece::Bytes(b"+OK\r\n+QUEUED\r\n"), self.now_ns, &mut |_| {});
        self.exchange(link, "EXEC", "*1\r\n+OK\r\n", between);
    }

    fn exchange(
        &mut self,
        mut link: ClientLink,
        command: &str,
        reply: &str,
        between: impl FnOnce(&mut Fixture),
    ) {
        let line = format!("{command}\r\n");
        link.sent(Piece::Bytes(line.as_bytes()), self.now_ns, true, &mut |_| {});
        between(self);
        let mut answered = None;
        self.now_ns += MS;
        let mut emit = |exchange| answered = Some(exchange);
        link.received(Piece::Bytes(reply.as_bytes()), self.now_ns, &mut emit);
        self.note(address(1, 6379), What::Command(answered.unwrap()));
    }

    fn violations(&mut self) -> Vec<String> {
        self.check.violations(self.now_ns + 1_000 * MS)
    }
}

#[test]
fn a_reply_after_the_quorum_is_no_violation() {
    let mut fixture = Fixture::new();
    fixture.command("SET k v", "+OK\r\n", |fixture| {
        fixture.append(1, 2, 1, &[(7, "SET k v")]);
        fixture.append(1, 3, 1, &[(7, "SET k v")]);
        fixture.acknowledge(3, 7);
    });
    fixture.acknowledge(2, 7);
    assert_eq!(fixture.violations(), Vec::<String>::new());
    assert_eq!((fixture.check.checked, fixture.check.unchecked), (1, 0));
}

#[test]
fn a_reply_before_any_follower_has_the_entry_is_a_violation() {
    let mut fixture = Fixture::new();
    fixture.command("SET k v", "+OK\r\n", |fixture| {
        fixture.append(1, 2, 1, &[(7, "SET k v")]);
        fixture.append(1, 3, 1, &[(7, "SET k v")]);
    });
    fixture.acknowledge(3, 7);
    let expected = "SET k +1 arg of 10.0.0.9:5000 at s0/n1 was answered when 0 of 1 followers had entry 7 of s0";
    assert_eq!(fixture.violations(), [expected]);
}

#[test]
fn a_reply_before_the_entry_is_sent_is_a_violation() {
    let mut fixture = Fixture::new();
    fixture.command("SET k v", "+OK\r\n", |_| {});
    fixture.append(1, 2, 1, &[(7, "SET k v")]);
    let expected = "SET k +1 arg of 10.0.0.9:5000 at s0/n1 was answered before entry 7 of s0 was sent to any follower";
    assert_eq!(fixture.violations(), [expected]);
}

#[test]
fn errors_queued_commands_and_reads_are_no_violations() {
    let mut fixture = Fixture::new();
    fixture.command("SET k v", "-MOVED 1 10.0.0.2:6379\r\n", |_| {});
    fixture.command("SET k v", "+QUEUED\r\n", |_| {});
    fixture.command("GET k", "$1\r\nv\r\n", |_| {});
    fixture.append(1, 2, 1, &[(7, "SET k v")]);
    // A transaction may read, and is in the log with all its commands.
    fixture.command("EXISTS k", ":1\r\n", |_| {});
    fixture.append(1, 2, 1, &[(8, "MULTI EXISTS k")]);
    assert_eq!(fixture.violations(), Vec::<String>::new());
}

#[test]
fn a_transaction_is_checked_as_one_write() {
    let mut fixture = Fixture::new();
    for (index, in_time) in [(7, true), (8, false)] {
        fixture.transaction("SET k v", |fixture| {
            fixture.append(1, 2, 1, &[(index, "MULTI SET k v")]);
            if in_time {
                fixture.acknowledge(2, index);
            }
        });
    }
    fixture.transaction("SET k w", |_| {});
    fixture.append(1, 2, 1, &[(9, "MULTI SET k w")]);
    let who = "EXEC of SET k +1 arg of 10.0.0.9:5000 at s0/n1 was answered";
    let expected = [
        format!("{who} when 0 of 1 followers had entry 8 of s0"),
        format!("{who} before entry 9 of s0 was sent to any follower"),
    ];
    assert_eq!(fixture.violations(), expected);
}

#[test]
fn identical_commands_are_told_apart_by_their_order() {
    let mut fixture = Fixture::new();
    for index in 7..20 {
        fixture.command("INCR k", ":1\r\n", |fixture| {
            fixture.append(1, 2, 1, &[(index, "INCR k")]);
            fixture.acknowledge(2, index);
        });
    }
    assert_eq!(fixture.violations(), Vec::<String>::new());
    assert_eq!(fixture.check.checked, 13);
}

#[test]
fn without_names_only_the_groups_own_followers_are_needed() {
    let mut fixture = Fixture::new();
    fixture.names = Names::default();
    fixture.group = 1;
    fixture.acknowledge(5, 0);
    fixture.acknowledge(6, 0);
    fixture.group = 0;
    for (index, in_time) in [(7, true), (8, false)] {
        fixture.command("INCR k", ":1\r\n", |fixture| {
            fixture.append(1, 2, 1, &[(index, "INCR k")]);
            if in_time {
                fixture.acknowledge(2, index);
            }
        });
    }
    let expected = "INCR k of 10.0.0.9:5000 at 10.0.0.1:6379 was answered when 0 of 1 followers had entry 8 of s0";
    assert_eq!(fixture.violations(), [expected]);
}

#[test]
fn with_unobserved_followers_nothing_is_checked() {
    let mut fixture = Fixture::new();
    fixture.check = Check::new(0);
    fixture.acknowledge(2, 0);
    // The third replica may have made the quorum, and may have got the entry first.
    fixture.command("SET k v", "+OK\r\n", |fixture| fixture.append(1, 2, 1, &[(7, "SET k v")]));
    fixture.command("SET k w", "+OK\r\n", |_| {});
    fixture.append(1, 2, 1, &[(8, "SET k w")]);
    assert_eq!(fixture.violations(), Vec::<String>::new());
    assert_eq!((fixture.check.checked, fixture.check.unchecked), (0, 2));
}

#[test]
fn two_leaders_in_one_term_are_a_violation() {
    let mut fixture = Fixture::new();
    fixture.append(3, 2, 2, &[]);
    fixture.append(3, 1, 2, &[]);
    assert_eq!(fixture.violations(), Vec::<String>::new());
    fixture.append(1, 3, 2, &[]);
    assert_eq!(fixture.violations(), ["s0 has two leaders in term 2: nodes 3 and 1"]);
}

#[test]
fn after_a_loss_commands_in_flight_are_not_reported() {
    let mut fixture = Fixture::new();
    fixture.command("SET k v", "+OK\r\n", |fixture| {
        fixture.append(1, 2, 1, &[(7, "SET k v")]);
    });
    fixture.check.note_loss(fixture.now_ns);
    assert_eq!(fixture.violations(), Vec::<String>::new());
}
