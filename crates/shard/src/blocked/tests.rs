//! Blocked clients on a leader and a follower without Raft between them: entries are closed as the
//! proposer closes them, and applied by hand.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyspace::{Kind, Run};
use proptest::prelude::*;
use raft::{Committed, Machine, ProposeError};
use tokio::sync::oneshot;

use super::*;
use crate::apply::ShardMachine;
use crate::propose::{Batch, Closer, Contents, Preamble};
use crate::receipts::{Receipts, Verdict};
use crate::request::SegmentReceiver;
use crate::request::Transaction;
use crate::slots::Slots;

const NOW_MS: u64 = 1_800_000_000_000;
const TERM: u64 = 3;

/// Each process has its own boot number, so the follower takes no batch for its own.
fn machine(boot: u64) -> ShardMachine {
    ShardMachine::new(boot, (4, Slots::standalone()), Arc::default(), Default::default())
}

struct TestShard {
    closer: Closer,
    leader: ShardMachine,
    follower: ShardMachine,
    batch: u64,
}

/// The client that sent a command.
struct Client {
    segment: oneshot::Receiver<Box<Segment>>,
    ticket: Option<Arc<Ticket>>,
    answer: Option<(Outcome, String)>,
}

impl Client {
    /// The reply, if there is one.
    fn answer(&mut self) -> Option<(Outcome, String)> {
        if let Ok(segment) = self.segment.try_recv() {
            let text = String::from_utf8(segment.response.out.joined().to_vec()).unwrap();
            self.answer =
                Some((segment.response.outcome, text.replace("\r\n", " ").trim().to_owned()));
        }
        self.answer.clone()
    }

    fn text(&mut self) -> String {
        match self.answer() {
            Some((Outcome::Done, text)) => text,
            Some((outcome, _)) => format!("{outcome:?}"),
            None => "waits".into(),
        }
    }
}

/// A client's segment: one command, or several joined by `;` as a transaction; `db|command` runs in
/// another database.
fn segment(blocked: &Blocked, line: &str) -> (Box<Segment>, Client) {
    let (db, line) =
        line.split_once('|').map_or((0, line), |(db, rest)| (db.parse().unwrap(), rest));
    let split = |line: &'_ str| -> Vec<Vec<u8>> {
        line.split(' ').filter(|word| !word.is_empty()).map(|word| word.into()).collect()
    };
    let mut segment = Box::<Segment>::default();
    let commands: Vec<Vec<Vec<u8>>> = line.split(';').map(split).collect();
    let commands: Vec<(u8, Vec<&[u8]>)> = commands
        .iter()
        .map(|args| (db, args.iter().map(Vec::as_slice).collect::<Vec<&[u8]>>()))
        .collect();
    let mut ticket = None;
    if let [(db, args)] = &commands[..] {
        let command = keyspace::lookup(args).unwrap();
        if let Run::Block(block) = command.run {
            let timeout_ms = (block.timeout_ms)(args).unwrap();
            ticket = Some(blocked.ticket(None));
            let blocking = Blocking::new(ticket.clone().unwrap(), block, timeout_ms);
            segment.request.block(*db, args, false, blocking);
        } else {
            segment.request.write(*db, args, false);
        }
    } else {
        let all = Transaction { commands: &commands, writes: true, scripts: None, watch: None };
        segment.request.transaction(all, false);
    }
    let (sender, receiver) = oneshot::channel();
    segment.return_to = Some(SegmentReceiver::Task(sender));
    (segment, Client { segment: receiver, ticket, answer: None })
}

impl TestShard {
    /// Closes and applies a batch of one command that the follower forwarded to the leader of `term`.
    fn forward(&mut self, line: &str, receipts: &Receipts, term: u64) -> (Client, Option<String>) {
        let (mut segment, client) = segment(&self.leader.blocked, line);
        let expectation = receipts.expect(&segment.request, term, None);
        segment.request.receipt = Some(expectation.receipt);
        self.batch += 1;
        let batch = Batch { number: self.batch, fence: Some(TERM) };
        let payload =
            self.closer.close(batch, Contents::of_plain(vec![segment]), NOW_MS, Preamble::None);
        self.apply((self.batch, payload.unwrap()));
        let replies = expectation.verdict(false).map(|verdict| match verdict {
            Verdict::Executed(response) => response.out.joined().escape_ascii().to_string(),
            Verdict::Lost | Verdict::Never => "lost".into(),
        });
        (client, replies)
    }

    fn new() -> TestShard {
        let leader = machine(1);
        let closer = Closer::new(leader.batcher.clone());
        let shard = TestShard { leader, closer, follower: machine(2), batch: 0 };
        shard.leader.blocked.set_leading_term(Some(TERM));
        shard
    }

    /// Closes a batch of these commands, each from a client of its own.
    fn close(&mut self, lines: &[&str]) -> (Option<(u64, Bytes)>, Vec<Client>) {
        let made = lines.iter().map(|line| segment(&self.leader.blocked, line));
        let (segments, clients): (Vec<_>, Vec<_>) = made.unzip();
        self.batch += 1;
        let payload = self.closer.close(
            Batch { number: self.batch, fence: Some(TERM) },
            Contents::of_plain(segments),
            NOW_MS,
            Preamble::WithRoomFor(0),
        );
        (payload.map(|payload| (self.batch, payload)), clients)
    }

    fn apply(&mut self, (index, payload): (u64, Bytes)) {
        for machine in [&self.leader, &self.follower] {
            machine.apply(Committed { index, term: TERM, payload: &payload }).unwrap();
        }
    }

    /// Closes and applies one batch; returns its clients.
    fn run(&mut self, lines: &[&str]) -> Vec<Client> {
        let (entry, clients) = self.close(lines);
        self.apply(entry.expect("there are commands"));
        clients
    }

    fn run_one(&mut self, line: &str) -> Client {
        self.run(&[line]).remove(0)
    }

    /// Closes and applies batches without commands until no key is ready; returns how many.
    fn run_until_idle(&mut self) -> usize {
        for count in 0..1000 {
            let (entry, _) = self.close(&[]);
            match entry {
                Some(entry) => self.apply(entry),
                None => return count,
            }
        }
        panic!("entries without end");
    }

    fn expect_equal_replicas(&self) {
        let both = [&self.leader, &self.follower];
        for db in 0..4 {
            if both.iter().all(|machine| machine.keyspace.is_empty(db)) {
                continue;
            }
            for slot in 0..keyspace::slot::SLOTS {
                let [one, other] = both.map(|machine| machine.keyspace.digest(db, slot));
                assert_eq!(one, other, "the replicas differ in slot {slot} of database {db}");
            }
        }
    }
}

fn texts(clients: &mut [Client]) -> Vec<String> {
    clients.iter_mut().map(Client::text).collect()
}

#[test]
fn a_forwarded_pop_is_executed_only_in_the_term_of_its_receipt() {
    let mut shard = TestShard::new();
    let receipts = shard.follower.receipts.clone();
    shard.run_one("rpush k a");
    let (mut late, replies) = shard.forward("blpop k 0", &receipts, TERM - 1);
    assert_eq!((late.text().as_str(), replies), ("NotLeader", None));
    let (mut client, replies) = shard.forward("blpop k 0", &receipts, TERM);
    assert_eq!(client.text(), "*2 $1 k $1 a");
    assert_eq!(replies.as_deref(), Some("*2\\r\\n$1\\r\\nk\\r\\n$1\\r\\na\\r\\n"));
    shard.expect_equal_replicas();
}

#[test]
fn a_snapshot_makes_the_outcome_of_a_forwarded_pop_unknown() {
    let follower = machine(2);
    let (segment, _) = segment(&follower.blocked, "blpop k 0");
    let expectation = follower.receipts.expect(&segment.request, TERM, None);
    follower.restore(&mut std::iter::empty()).unwrap();
    assert!(expectation.verdict(false).is_none(), "a later entry may still serve it");
    assert!(matches!(expectation.verdict(true), Some(Verdict::Lost)));
}

#[test]
fn a_waiter_is_served_after_the_push_and_before_the_next_command() {
    let mut shard = TestShard::new();
    let mut waits = shard.run_one("blpop k 0");
    assert_eq!(waits.text(), "waits");
    let mut others = shard.run(&["rpush k a", "lpop k", "llen k"]);
    assert_eq!(waits.text(), "*2 $1 k $1 a");
    assert_eq!(texts(&mut others), [":1", "$-1", ":0"]);
    assert_eq!(shard.run_until_idle(), 0);
    assert!(!shard.leader.blocked.any());
    shard.expect_equal_replicas();
}

#[test]
fn waiters_are_served_in_the_order_of_arrival() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop k 0", "brpop other k 0", "blpop k 0", "blpop k 0"]);
    shard.run(&["rpush k a b", "get x", "rpush k c"]);
    assert_eq!(texts(&mut waiting), ["*2 $1 k $1 a", "*2 $1 k $1 b", "*2 $1 k $1 c", "waits"]);
    assert_eq!(shard.run_until_idle(), 0);
    shard.expect_equal_replicas();
}

#[test]
fn a_pop_that_blocks_before_a_push_in_its_own_batch_is_served_by_the_next_entry() {
    let mut shard = TestShard::new();
    let mut clients = shard.run(&["blpop k 0", "rpush k a"]);
    assert_eq!(texts(&mut clients), ["waits", ":1"]);
    assert_eq!(shard.run_until_idle(), 1);
    assert_eq!(clients[0].text(), "*2 $1 k $1 a");
    shard.expect_equal_replicas();
}

#[test]
fn a_pop_does_not_block_if_the_key_has_data() {
    let mut shard = TestShard::new();
    let mut clients = shard.run(&["rpush k a", "blpop k 0", "blmpop 0 1 k left"]);
    assert_eq!(texts(&mut clients), [":1", "*2 $1 k $1 a", "waits"]);
    assert_eq!(shard.run_until_idle(), 0);
}

#[test]
fn waiters_are_served_after_the_whole_transaction() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop a 0", "blpop b 0"]);
    let mut exec = shard.run_one("rpush a 1;del a;rpush b 2;llen b");
    assert_eq!(exec.text(), "*4 :1 :1 :1 :1");
    assert_eq!(texts(&mut waiting), ["waits", "*2 $1 b $1 2"]);
    assert_eq!(shard.run_until_idle(), 0);
    shard.expect_equal_replicas();
}

#[test]
fn a_reader_claims_an_entry_when_it_has_been_pending_for_long_enough() {
    let mut shard = TestShard::new();
    shard.run(&[
        "xadd s 1-1 f v",
        "xgroup create s g 0",
        "xreadgroup group g a block 0 streams s >",
    ]);
    let mut waits = shard.run_one("xreadgroup group g b block 0 claim 1000 streams s >");
    assert_eq!(waits.text(), "waits");
    let TestShard { leader, .. } = &shard;
    leader.blocked.mark_due(&leader.keyspace, 0, NOW_MS + 999);
    assert!(!leader.blocked.has_ready_keys());
    leader.blocked.mark_due(&leader.keyspace, 0, NOW_MS + 1000);
    let entry = shard.closer.close(
        Batch { number: 100, fence: Some(TERM) },
        Contents::default(),
        NOW_MS + 1000,
        Preamble::WithRoomFor(0),
    );
    shard.apply((100, entry.expect("the key is ready")));
    assert_eq!(waits.text(), "*1 *2 $1 s *1 *4 $3 1-1 *2 $1 f $1 v :1000 :1");
    assert_eq!(shard.run_until_idle(), 0);
    // An entry that its consumer gives back is due at once.
    let mut waits = shard.run_one("xreadgroup group g a block 0 claim 1000 streams s >");
    shard.run_one("xnack s g fail ids 1 1-1");
    assert_eq!(shard.run_until_idle(), 1);
    assert_eq!(waits.text(), "*1 *2 $1 s *1 *4 $3 1-1 *2 $1 f $1 v :-1 :2");
    shard.expect_equal_replicas();
}

#[test]
fn a_chain_of_moves_is_served_within_one_entry() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&[
        "blmove a b left right 0",
        "brpoplpush b c 0",
        "blpop c 0",
        "blmove x x left left 0",
    ]);
    let mut others = shard.run(&["rpush a 1", "exists a b c"]);
    assert_eq!(texts(&mut waiting), ["$1 1", "$1 1", "*2 $1 c $1 1", "waits"]);
    assert_eq!(texts(&mut others), [":1", ":0"]);
    assert_eq!(shard.run_until_idle(), 0);
    shard.run(&["rpush x 1"]);
    assert_eq!(waiting[3].text(), "$1 1");
    shard.expect_equal_replicas();
}

#[test]
fn a_move_serves_the_waiters_of_its_destination() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop b 0", "rpush a 1"]);
    let mut moves = shard.run(&["blmove a b left left 0", "llen b"]);
    assert_eq!(texts(&mut moves), ["$1 1", ":0"]);
    assert_eq!(waiting[0].text(), "*2 $1 b $1 1");
    assert_eq!(shard.run_until_idle(), 0);
}

#[test]
fn waiters_beyond_the_limit_of_an_entry_are_served_by_the_next_one() {
    let mut shard = TestShard::new();
    let lines = vec!["blpop k 0"; 3000];
    let mut waiting = shard.run(&lines);
    let elements: Vec<String> = (0..2500).map(|n| n.to_string()).collect();
    shard.run(&[&format!("rpush k {}", elements.join(" "))]);
    assert!(shard.run_until_idle() > 1);
    for (n, client) in waiting.iter_mut().enumerate() {
        let n = n.to_string();
        let wanted = match n.parse::<usize>() {
            Ok(..2500) => format!("*2 $1 k ${} {n}", n.len()),
            _ => "waits".into(),
        };
        assert_eq!(client.text(), wanted);
    }
    shard.expect_equal_replicas();
}

#[test]
fn a_renamed_copied_or_moved_key_serves_waiters() {
    for line in ["rename from k", "copy from k", "1|move k 0", "swapdb 0 1"] {
        let mut shard = TestShard::new();
        let mut waiting = shard.run(&["blpop k 0", "blpop k 0", "blpop k 0"]);
        shard.run(&["rpush from a b", "1|rpush k a b"]);
        assert_eq!(shard.run_until_idle(), 0);
        let mut later = shard.run(&[line, "lpop k"]);
        assert_eq!(texts(&mut waiting), ["*2 $1 k $1 a", "*2 $1 k $1 b", "waits"], "{line}");
        assert_eq!(later[1].text(), "$-1", "{line}");
        assert_eq!(shard.run_until_idle(), 0, "{line}");
        shard.expect_equal_replicas();
    }
}

#[test]
fn a_key_of_another_type_does_not_end_the_wait() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run_one("blpop k 0");
    shard.run(&["set k v", "append k v"]);
    assert_eq!(shard.run_until_idle(), 0);
    assert_eq!(waiting.text(), "waits");
    shard.run(&["del k", "rpush k a"]);
    assert_eq!(waiting.text(), "*2 $1 k $1 a");
    let mut at_once = shard.run(&["set k v", "blpop k 0"]);
    assert!(at_once[1].text().starts_with("-WRONGTYPE"));
}

#[test]
fn a_pop_runs_again_if_a_key_of_another_type_hides_its_data() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run_one("blpop a b 0");
    shard.run(&["set a v", "rpush b x"]);
    assert_eq!(waiting.text(), "NotLeader");

    // Older replicas serve it in such an entry, so this one must, too.
    let mut waiting = shard.run_one("blpop c d 0");
    shard.run(&["set c v", "rpush d x", "del c", "rpush d y"]);
    assert_eq!(waiting.text(), "*2 $1 d $1 x");
    shard.expect_equal_replicas();
}

#[test]
fn a_destination_of_another_type_ends_the_wait_with_an_error() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blmove k to left left 0", "set to v"]);
    shard.run(&["rpush k a"]);
    assert!(waiting[0].text().starts_with("-WRONGTYPE"), "{}", waiting[0].text());
    assert_eq!(shard.run_one("llen k").text(), ":1");
    shard.expect_equal_replicas();
}

#[test]
fn a_wait_that_times_out_gets_a_null_reply() {
    let mut shard = TestShard::new();
    let begun = Instant::now();
    let mut waiting =
        shard.run(&["blpop k 10", "blmove k to left left 5", "blpop k 0", "blpop k 10"]);
    let after = |seconds| begun + Duration::from_secs(seconds);
    shard.leader.blocked.expire(after(4));
    assert_eq!(texts(&mut waiting), ["waits", "waits", "waits", "waits"]);
    shard.leader.blocked.expire(after(6));
    assert_eq!(texts(&mut waiting), ["waits", "*-1", "waits", "waits"]);
    shard.run(&["rpush k a"]);
    shard.leader.blocked.expire(after(11));
    assert_eq!(texts(&mut waiting), ["*2 $1 k $1 a", "*-1", "waits", "*-1"]);
}

#[test]
fn a_wait_does_not_end_while_an_entry_in_flight_may_serve_it() {
    let mut shard = TestShard::new();
    let begun = Instant::now();
    let mut waiting = shard.run(&["blpop k 1", "blpop k 1", "blpop k 0", "blpop k 0", "blpop k 0"]);
    let (entry, _) = shard.close(&["rpush k a b c d", "lpop k"]);
    let late = begun + Duration::from_secs(2);
    shard.leader.blocked.expire(late);
    for client in &waiting[2..4] {
        shard.leader.blocked.end(client.ticket.as_ref().unwrap(), Ending::Unblocked);
    }
    shard.leader.blocked.set_leading_term(None);
    assert_eq!(texts(&mut waiting), ["waits", "waits", "waits", "waits", "NotLeader"]);
    shard.apply(entry.unwrap());
    let served = ["a", "b", "c", "d"].map(|element| format!("*2 $1 k $1 {element}"));
    assert_eq!(texts(&mut waiting[..4]), served);
}

#[test]
fn listed_waiters_that_were_not_served_end_when_their_entry_comes_back() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop k 1", "blpop k 0", "blpop k 0", "blpop k 0", "blpop k 0"]);
    let (entry, _) = shard.close(&["rpush k a b c d e;del k"]);
    shard.leader.blocked.expire(Instant::now() + Duration::from_secs(2));
    for (client, ending) in
        waiting[1..].iter().zip([Ending::Gone, Ending::TimedOut, Ending::Unblocked])
    {
        shard.leader.blocked.end(client.ticket.as_ref().unwrap(), ending);
    }
    shard.apply(entry.unwrap());
    let unblocked = "-UNBLOCKED client unblocked via CLIENT UNBLOCK";
    assert_eq!(texts(&mut waiting), ["*-1", "", "*-1", unblocked, "waits"]);
    assert!(waiting[4].ticket.as_ref().unwrap().is_blocked());
    assert!(!waiting[3].ticket.as_ref().unwrap().is_blocked());
}

#[test]
fn a_waiter_whose_client_disconnected_pops_nothing() {
    let mut shard = TestShard::new();
    let mut gone = shard.run_one("blpop k 0");
    shard.leader.blocked.end(gone.ticket.as_ref().unwrap(), Ending::Gone);
    assert_eq!(gone.answer(), Some((Outcome::Done, String::new())));
    shard.run(&["rpush k a"]);
    assert_eq!(shard.run_until_idle(), 0);
    assert_eq!(shard.run_one("llen k").text(), ":1");
}

#[test]
fn a_command_that_was_ended_before_it_blocks_does_not_block() {
    let mut shard = TestShard::new();
    let (entry, mut clients) = shard.close(&["blpop k 0"]);
    shard.leader.blocked.end(clients[0].ticket.as_ref().unwrap(), Ending::Gone);
    shard.apply(entry.unwrap());
    // The router, which sent it, knows the ending and replies.
    assert_eq!(clients[0].text(), "NotLeader");
    assert!(!shard.leader.blocked.any());
}

#[test]
fn blocked_commands_are_rerouted_when_leadership_is_lost() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop k 0", "blpop j 5"]);
    let (entry, mut late) = shard.close(&["blpop k 0"]);
    shard.leader.blocked.set_leading_term(Some(TERM + 1));
    assert_eq!(texts(&mut waiting), ["NotLeader", "NotLeader"]);
    shard.apply(entry.unwrap());
    assert_eq!(late[0].text(), "NotLeader");
    assert!(!shard.leader.blocked.any());
}

#[test]
fn after_an_entry_that_was_not_executed_its_waiters_and_ready_keys_remain() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop k 0", "blpop j 0", "rpush k a"]);
    let (entry, mut pushes) = shard.close(&["rpush j b"]);
    let not_leader = Err(ProposeError::NotLeader { leader: None });
    shard.closer.completed(entry.unwrap().0, not_leader);
    assert_eq!(texts(&mut pushes), ["NotLeader"]);
    assert_eq!(texts(&mut waiting[..2]), ["waits", "waits"]);
    assert_eq!(shard.run_until_idle(), 1);
    assert_eq!(texts(&mut waiting[..2]), ["*2 $1 k $1 a", "waits"]);
}

#[test]
fn an_entry_with_an_unknown_outcome_ends_the_waits_that_it_lists() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop k 0", "blpop j 0"]);
    let (entry, mut pushes) = shard.close(&["rpush j b"]);
    let entry = entry.unwrap();
    shard.closer.completed(entry.0, Err(ProposeError::Unknown));
    assert_eq!(texts(&mut pushes), ["Unknown(Leadership)"]);
    assert_eq!(texts(&mut waiting), ["waits", "Unknown(Leadership)"]);
    // The entry is committed after all: every replica pops the element for the client that got
    // UNKNOWN.
    shard.apply(entry);
    assert_eq!(shard.run_one("llen j").text(), ":0");
    shard.expect_equal_replicas();
}

#[test]
fn a_waiter_is_listed_by_one_entry_at_a_time() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop k 0", "blpop k 0"]);
    let (first, _) = shard.close(&["rpush k a"]);
    let (second, _) = shard.close(&["rpush k b"]);
    let (third, _) = shard.close(&["rpush k c"]);
    shard.apply(first.unwrap());
    assert_eq!(texts(&mut waiting), ["*2 $1 k $1 a", "waits"]);
    shard.apply(second.unwrap());
    shard.apply(third.unwrap());
    assert_eq!(texts(&mut waiting), ["*2 $1 k $1 a", "*2 $1 k $1 b"]);
    assert_eq!(shard.run_one("llen k").text(), ":1");
    shard.expect_equal_replicas();
}

#[test]
fn all_blocked_readers_of_a_stream_get_a_new_entry() {
    let mut shard = TestShard::new();
    shard.run(&["xadd s 1-1 f old"]);
    let mut waiting = shard.run(&["xread block 0 streams s $", "xread block 0 streams s 1-1"]);
    assert_eq!(texts(&mut waiting), ["waits", "waits"]);
    shard.run(&["xadd s 2-1 f new", "xadd s 3-1 f late"]);
    for client in &mut waiting {
        let text = client.text();
        assert!(text.contains("2-1") && !text.contains("1-1") && !text.contains("3-1"), "{text}");
    }
    assert_eq!(shard.run_until_idle(), 0);
    shard.expect_equal_replicas();
}

#[test]
fn a_rerouted_stream_read_keeps_its_position() {
    let mut shard = TestShard::new();
    shard.run(&["xadd s 1-1 f old"]);
    let mut waits = shard.run_one("xread block 0 streams s $");
    shard.leader.blocked.set_leading_term(None);
    let segment = waits.segment.try_recv().expect("it is rerouted");
    assert_eq!(segment.response.outcome, Outcome::NotLeader);
    let record = segment.request.writes.raw().to_vec();
    assert!(record.windows(3).any(|bytes| bytes == b"1-1"), "{}", record.escape_ascii());
}

#[test]
fn blocked_readers_of_a_consumer_group_share_new_entries() {
    let mut shard = TestShard::new();
    shard.run(&["xgroup create s g $ mkstream", "xgroup create s h $"]);
    let of = |group: &str| format!("xreadgroup group {group} me block 0 streams s >");
    let (of_g, of_h) = (of("g"), of("h"));
    let mut waiting = shard.run(&[&of_g, &of_g, &of_h]);
    shard.run(&["xadd s 1-1 f v"]);
    let [first, second, other] = &mut waiting[..] else { panic!("three wait") };
    assert!(first.text().contains("1-1") && other.text().contains("1-1"));
    assert_eq!(second.text(), "waits");
    assert_eq!(shard.run_until_idle(), 0);
    shard.run(&["del s"]);
    shard.run_until_idle();
    assert!(second.text().starts_with('-'), "its group was deleted: {}", second.text());
    shard.expect_equal_replicas();
}

impl TestShard {
    /// Applies a batch, and others until no key is ready. Returns how many waiters each of them listed.
    fn count_listed(&mut self, mut lines: &[&str]) -> Vec<usize> {
        let mut counts = Vec::new();
        while let (Some(entry), _clients) = self.close(std::mem::take(&mut lines)) {
            let registry = self.leader.blocked.registry.lock();
            counts.push(registry.blocked.values().filter(|one| one.listed_in.is_some()).count());
            drop(registry);
            self.apply(entry);
            assert!(counts.len() < 100, "entries without end");
        }
        counts
    }
}

/// How many clients have a reply. They must be the first ones.
fn answered(clients: &mut [Client]) -> usize {
    let texts = texts(clients);
    let count = texts.iter().take_while(|text| *text != "waits").count();
    assert!(texts[count..].iter().all(|text| text == "waits"), "{texts:?}");
    count
}

#[test]
fn a_new_entry_lists_one_waiter_of_each_consumer_group() {
    let mut shard = TestShard::new();
    shard.run(&["xgroup create s g $ mkstream", "xgroup create s h $"]);
    let mut of_g = shard.run(&["xreadgroup group g c count 1 block 0 streams s >"; 300]);
    let mut of_h = shard.run(&["xreadgroup group h c block 0 streams s >"; 3]);
    let mut plain = shard.run(&["xread block 0 streams s $"; 5]);
    assert_eq!(shard.count_listed(&["xadd s * f v g w"]), [1 + 1 + 5]);
    assert_eq!(answered(&mut plain), 5);
    assert_eq!(shard.count_listed(&["xadd s * f v", "xadd s * f v"]), [2 + 2]);
    assert_eq!([answered(&mut of_g), answered(&mut of_h)], [3, 3]);
    assert_eq!(shard.count_listed(&["xtrim s maxlen 2"]), [0]);

    // The group has three entries to read, of which only one was expected.
    shard.run(&["xgroup setid s g 0"]);
    assert_eq!(shard.count_listed(&["xadd s * f v"]), [1, 64]);
    assert_eq!(answered(&mut of_g), 6);

    assert_eq!(shard.count_listed(&["xgroup destroy s g"]).iter().sum::<usize>(), 294);
    assert_eq!(answered(&mut of_g), 300);
    shard.expect_equal_replicas();
}

#[test]
fn all_readers_get_a_long_entry_before_the_next_command() {
    let mut shard = TestShard::new();
    let mut readers = group_readers(&mut shard, 4);
    readers.extend(shard.run(&["xread block 0 streams s $"; 4]));
    shard.run(&[&format!("xadd s * f {}", "x".repeat(9 << 20)), "del s"]);
    assert!(texts(&mut readers).iter().all(|text| text.len() > 9 << 20));
}

fn group_readers(shard: &mut TestShard, count: usize) -> Vec<Client> {
    let reader = |group| {
        shard.run(&[&format!("xgroup create s {group} $ mkstream")]);
        shard.run_one(&format!("xreadgroup group {group} me block 0 streams s >"))
    };
    (0..count).map(reader).collect()
}

/// Readers that block in the entry that then adds so much, and so are not listed in it.
fn readers_with_backlog(shard: &mut TestShard, count: usize, bytes: usize) -> Vec<Client> {
    let add = format!("xadd s * f {}", "x".repeat(bytes));
    let mut readers =
        shard.run(&[vec!["xread block 1000 streams s 0"; count], vec![&add]].concat());
    readers.pop();
    readers
}

#[test]
fn an_entry_lists_few_readers_with_a_backlog_also_while_more_is_added() {
    let mut shard = TestShard::new();
    let mut readers = readers_with_backlog(&mut shard, 8, 3 << 20);
    assert_eq!(shard.count_listed(&["xadd s * f v"]), [3, 3, 2]);
    assert_eq!(answered(&mut readers), 8);
    shard.expect_equal_replicas();
}

#[test]
fn a_stream_that_is_renamed_is_a_backlog() {
    let mut shard = TestShard::new();
    shard.run(&[&format!("xadd t * f {}", "x".repeat(5 << 20))]);
    let mut readers = shard.run(&["xread block 0 streams s 0"; 3]);
    assert_eq!(shard.count_listed(&["rename t s"]), [0, 2, 1]);
    assert_eq!(answered(&mut readers), 3);
}

#[test]
fn a_reader_with_a_backlog_does_not_time_out() {
    let mut shard = TestShard::new();
    let mut readers = readers_with_backlog(&mut shard, 2, 9 << 20);
    shard.run(&[]);
    shard.leader.blocked.expire(Instant::now() + Duration::from_secs(2));
    assert_eq!(readers[1].text(), "NotLeader");
}

#[test]
fn readers_with_a_backlog_are_sent_again_while_memory_is_scarce() {
    let mut shard = TestShard::new();
    let mut readers = readers_with_backlog(&mut shard, 2, 3 << 20);
    shard.leader.keyspace.set_followers_memory(10 << 20);
    assert_eq!(shard.run_until_idle(), 0);
    assert_eq!(texts(&mut readers), ["NotLeader"; 2]);
}

#[test]
fn groups_with_a_backlog_that_do_not_fit_into_the_next_entry_are_sent_again() {
    let mut shard = TestShard::new();
    shard.run(&[&format!("xadd s * f {}", "x".repeat(9 << 20))]);
    let mut readers = group_readers(&mut shard, 3);
    shard.run(&["xgroup setid s 0 0", "xgroup setid s 1 0", "xgroup setid s 2 0"]);
    shard.leader.blocked.make_ready(0, b"s");
    assert_eq!(shard.count_listed(&[]), [1]);
    assert_eq!(texts(&mut readers[1..]), ["NotLeader"; 2]);
}

#[test]
fn an_entry_reaches_the_next_consumer_if_the_listed_one_is_served_by_another_stream() {
    let mut shard = TestShard::new();
    shard.run(&["xgroup create s g $ mkstream", "xgroup create t g $ mkstream"]);
    let mut waiting = shard.run(&["xreadgroup group g c block 0 streams s t > >"; 3]);
    assert_eq!(shard.count_listed(&["xadd s * f v", "xadd t * f v"]), [1, 2]);
    assert_eq!(answered(&mut waiting), 2);
}

#[test]
fn waiters_for_lists_and_for_sorted_sets_do_not_affect_each_other() {
    let mut shard = TestShard::new();
    let mut waiting = shard.run(&["blpop k 0", "bzpopmin k 0", "bzmpop 0 1 k max count 2"]);
    shard.run(&["zadd k 1 a 2 b 3 c", "zcard k"]);
    assert_eq!(waiting[0].text(), "waits");
    assert!(waiting[1].text().contains("$1 a"), "{}", waiting[1].text());
    assert!(waiting[2].text().contains("$1 c"), "{}", waiting[2].text());
    shard.run(&["rpush k x"]);
    assert_eq!(waiting[0].text(), "*2 $1 k $1 x");
    shard.expect_equal_replicas();
}

#[test]
fn commands_do_not_block_on_a_stopping_node() {
    let mut shard = TestShard::new();
    shard.leader.blocked.stop();
    assert_eq!(shard.run_one("blpop k 0").text(), "NotLeader");
}

/// Random client commands on a few keys. With `drops`, some of them discard elements that nobody
/// popped.
fn commands(drops: bool) -> impl Strategy<Value = String> {
    let key = || prop::sample::select(vec!["a", "b", "c"]);
    let count = 1..4_usize;
    prop_oneof![
        3 => (key(), count).prop_map(|(key, count)| format!("rpush {key}{}", " #".repeat(count))),
        3 => (key(), key()).prop_map(|(one, two)| format!("blpop {one} {two} 0")),
        2 => (key(), key()).prop_map(|(from, to)| format!("blmove {from} {to} left right 0")),
        1 => key().prop_map(|key| format!("lpop {key}")),
        u32::from(drops) => (key(), key()).prop_map(|(from, to)| format!("rename {from} {to}")),
        u32::from(drops) => key().prop_map(|key| format!("set {key} string")),
        1 => (key(), key()).prop_map(|(one, two)| format!("rpush {one} #;rpush {two} #;lpop {one}")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// For all commands and overlapping batches: the replicas agree, no element is delivered twice
    /// or lost, no client stays blocked while its key has data, and the shard comes to rest.
    #[test]
    fn no_element_is_delivered_twice_and_no_wake_up_is_lost(
        (drops, batches) in any::<bool>().prop_flat_map(|drops| {
            let batch = prop::collection::vec(commands(drops), 1..6);
            (Just(drops), prop::collection::vec(batch, 1..12))
        }),
        depth in 1..4_usize,
    ) {
        let mut shard = TestShard::new();
        let mut number = 0;
        let mut clients: Vec<(String, Client)> = Vec::new();
        let mut in_flight = std::collections::VecDeque::new();
        for batch in &batches {
            let mut lines = Vec::new();
            for line in batch {
                let mut line = line.clone();
                while line.contains('#') {
                    number += 1;
                    line = line.replacen('#', &format!("e{number}e"), 1);
                }
                lines.push(line);
            }
            let (entry, made) = shard.close(&lines.iter().map(String::as_str).collect::<Vec<_>>());
            in_flight.push_back(entry.unwrap());
            clients.extend(lines.into_iter().zip(made));
            if in_flight.len() >= depth {
                shard.apply(in_flight.pop_front().unwrap());
            }
        }
        while let Some(entry) = in_flight.pop_front() {
            shard.apply(entry);
        }
        shard.run_until_idle();
        shard.expect_equal_replicas();

        let popped: Vec<String> = clients
            .iter_mut()
            .filter(|(line, _)| line.contains("pop"))
            .flat_map(|(_, client)| {
                let text = client.text();
                text.split(' ').filter(|word| word.starts_with('e')).map(str::to_owned).collect::<Vec<_>>()
            })
            .collect();
        let mut once = popped.clone();
        once.sort_unstable();
        once.dedup();
        prop_assert_eq!(once.len(), popped.len(), "delivered twice: {:?}", popped);

        if !drops {
            let left: i64 = ["a", "b", "c"]
                .iter()
                .map(|key| shard.run_one(&format!("llen {key}")).text()[1..].parse::<i64>().unwrap())
                .sum();
            prop_assert_eq!(popped.len() as i64 + left, number, "popped but not delivered");
        }

        let kind = |key: &str| shard.leader.keyspace.kind(0, key.as_bytes());
        for (line, client) in &mut clients {
            if client.text() == "waits" {
                let words: Vec<&str> = line.split(' ').collect();
                let keys = if words[0] == "blmove" { &words[1..2] } else { &words[1..3] };
                let list = keys.iter().any(|key| kind(key) == Some(Kind::List));
                prop_assert!(!list, "{} still waits", line);
            }
        }
    }
}
