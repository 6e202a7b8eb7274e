//! The machine without Raft: entries built as the proposer builds them, applied by hand.

use std::sync::Arc;

use bytes::Bytes;
use keyspace::Clock;
use keyspace::entry::{EntryWriter, Origin};
use raft::{Committed, Machine};
use resp::Reply;

use super::*;
use crate::execute::deletion_of_expired;
use crate::reading::{ReadResult, Reader};
use crate::request::{Op, OpKind, Segment, Transaction};
use crate::watch::{Watch, WatchFlag};

const NOW_MS: u64 = 1_800_000_000_000;
const TERM: u64 = 3;

/// A machine of a node that leads.
pub(crate) fn machine() -> ShardMachine {
    let machine =
        ShardMachine::new(1, (16, Slots::standalone()), Arc::default(), Default::default());
    machine.blocked.set_leading_term(Some(TERM));
    machine
}

fn payload(writes: &EntryWriter) -> Bytes {
    payload_at(writes, NOW_MS)
}

fn payload_at(writes: &EntryWriter, now_ms: u64) -> Bytes {
    let mut writer = EntryWriter::default();
    writer.append(writes);
    // The origin is another process, so nobody here waits for the entry.
    writer.finish(Origin { boot: 99, batch: 0 }, Clock { now_ms, seed: 1 })
}

fn follow(machine: &ShardMachine, term: u64, writes: &EntryWriter) {
    machine.apply(Committed { index: 1, term, payload: &payload(writes) }).unwrap();
}

/// Applies a segment as the leader does, and returns its replies.
fn lead(machine: &ShardMachine, segment: &mut Segment) -> String {
    let payload = payload(&segment.request.writes);
    let reader = EntryReader::new(&payload).unwrap();
    let mut applying = Applying::new(machine, &reader, (TERM, 1), true);
    let mut meter = Meter::new(machine.metrics.clone());
    assert_eq!(applying.run_segment(segment, &mut meter), Ok(Disposition::Deliver));
    String::from_utf8(segment.response.out.joined().to_vec()).unwrap()
}

fn get(machine: &ShardMachine, key: &[u8]) -> String {
    let mut segment = Segment::default();
    segment.request.read(0, &[b"get", key], false);
    let reader = Reader::new(
        (machine.keyspace.clone(), machine.slots.clone()),
        Arc::default(),
        Arc::default(),
    );
    assert_eq!(
        reader.attempt(&mut segment, NOW_MS, &keyspace::Room::QUICK),
        Ok(ReadResult::Ended(Outcome::Done))
    );
    String::from_utf8(segment.response.out.joined().to_vec()).unwrap()
}

fn watched_transaction(machine: &ShardMachine, key: &[u8]) -> (Segment, Arc<WatchFlag>) {
    let mut watch = Watch { term: TERM, ..Watch::new(1, 0) };
    machine.watches.add(0, key, &watch.flag);
    watch.keys.push((0, key.to_vec()));
    let mut segment = Segment::default();
    let commands = [(0, vec![&b"set"[..], key, b"from-exec"])];
    let exec =
        Transaction { commands: &commands, writes: true, scripts: None, watch: Some(&watch) };
    segment.request.transaction(exec, false);
    (segment, watch.flag)
}

#[test]
fn replies_come_in_the_order_of_the_commands() {
    let machine = machine();
    let mut segment = Segment::default();
    segment.request.write(0, &[b"set", b"k", b"1"], false);
    segment.request.read(0, &[b"get", b"k"], false);
    segment.request.literal(&Reply::Status("PONG".into()), segment.request.protocol);
    segment.request.write(0, &[b"incr", b"k"], false);
    segment.request.write(0, &[b"incr", b"k"], true);
    segment.request.read(0, &[b"get", b"k"], false);
    assert_eq!(lead(&machine, &mut segment), "+OK\r\n$1\r\n1\r\n+PONG\r\n:2\r\n$1\r\n3\r\n");
}

#[test]
fn operations_of_one_kind_are_merged_and_literals_are_not() {
    let mut segment = Segment::default();
    segment.request.write(0, &[b"incr", b"k"], false);
    segment.request.write(0, &[b"incr", b"k"], false);
    segment.request.literal(&Reply::OK, segment.request.protocol);
    segment.request.literal(&Reply::OK, segment.request.protocol);
    let counts: Vec<u32> = segment.request.ops.iter().map(|op| op.count).collect();
    assert_eq!(counts, [2, 5, 5]);
    assert_eq!(segment.request.ops[0], Op { kind: OpKind::Write, count: 2, silent: false });
    segment.refuse(Outcome::Done, &Reply::error("ERR no"), &Metrics::default().errors);
    assert_eq!(segment.response.out.start(), b"-ERR no\r\n-ERR no\r\n+OK\r\n+OK\r\n");
}

#[test]
fn a_follower_reaches_the_same_state_as_the_leader() {
    let (leader, follower) = (machine(), machine());
    let mut segment = Segment::default();
    segment.request.write(0, &[b"set", b"a", b"1"], false);
    segment.request.write(0, &[b"append", b"a", b"2"], false);
    segment.request.write(5, &[b"set", b"b", b"x", b"px", b"5000"], false);
    follow(&follower, TERM, &segment.request.writes);
    lead(&leader, &mut segment);
    for db in [0, 5] {
        for slot in 0..keyspace::slot::SLOTS {
            let both = [&leader, &follower].map(|machine| machine.keyspace.digest(db, slot));
            assert_eq!(both[0], both[1]);
        }
    }
    assert_eq!(get(&follower, b"a"), "$2\r\n12\r\n");
}

#[test]
fn a_watched_transaction_runs_if_nothing_changed() {
    let machine = machine();
    let (mut segment, flag) = watched_transaction(&machine, b"k");
    assert!(!flag.is_set());
    assert_eq!(lead(&machine, &mut segment), "*1\r\n+OK\r\n");
    assert_eq!(get(&machine, b"k"), "$9\r\nfrom-exec\r\n");
}

#[test]
fn a_change_sets_the_flag_of_its_watchers() {
    let machine = machine();
    let (_, flag) = watched_transaction(&machine, b"k");
    let mut other = EntryWriter::default();
    other.command(0, &[b"set", b"other", b"1"]);
    follow(&machine, TERM, &other);
    assert!(!flag.is_set());
    other.clear();
    other.command(0, &[b"set", b"k", b"1"]);
    follow(&machine, TERM, &other);
    assert!(flag.is_set());
}

#[test]
fn a_flush_or_swap_of_many_keys_is_counted_and_breaks_exactly_their_watches() {
    const KEYS: u64 = 140_000;
    assert!(!crate::watch::Changed::has_room_for(KEYS as usize));
    let commands: [(&[&[u8]], u64); 2] =
        [(&[b"flushall"], KEYS), (&[b"swapdb", b"0", b"1"], 2 * KEYS)];
    for (command, changes) in commands {
        let (machine, mut writes) = (machine(), EntryWriter::default());
        (0..KEYS).for_each(|key| writes.command(0, &[b"set", key.to_string().as_bytes(), b"v"]));
        follow(&machine, TERM, &writes);
        let flags = [&b"7"[..], b"{7}absent"].map(|key| watched_transaction(&machine, key).1);
        writes.clear();
        writes.command(0, command);
        follow(&machine, TERM, &writes);
        assert_eq!(flags.map(|flag| flag.is_set()), [true, false]);
        assert_eq!(machine.metrics.stats.changes.load(Ordering::Relaxed), KEYS + changes);
    }
}

#[test]
fn a_watched_transaction_aborts_after_a_change_in_its_own_entry() {
    let machine = machine();
    let (exec, _) = watched_transaction(&machine, b"k");
    let mut writes = EntryWriter::default();
    writes.command(0, &[b"set", b"k", b"first"]);
    writes.append(&exec.request.writes);
    follow(&machine, TERM, &writes);
    assert_eq!(get(&machine, b"k"), "$5\r\nfirst\r\n");
}

#[test]
fn a_watched_transaction_aborts_in_another_term() {
    let machine = machine();
    let (exec, _) = watched_transaction(&machine, b"k");
    follow(&machine, TERM + 1, &exec.request.writes);
    assert_eq!(get(&machine, b"k"), "$-1\r\n");
}

/// A machine that still stores `k`, which has expired.
fn machine_with_expired_key() -> ShardMachine {
    let machine = machine();
    let mut writes = EntryWriter::default();
    writes.command(0, &[b"set", b"k", b"1", b"px", b"1"]);
    let payload = payload_at(&writes, NOW_MS - 2);
    machine.apply(Committed { index: 1, term: TERM, payload: &payload }).unwrap();
    writes.clear();
    writes.command(0, &[b"ringfort.time"]);
    follow(&machine, TERM, &writes);
    assert_eq!(machine.keyspace.len(0), 1);
    machine
}

#[test]
fn a_watched_transaction_aborts_when_its_key_has_expired() {
    let (leader, follower) = (machine_with_expired_key(), machine_with_expired_key());
    let (mut exec, _) = watched_transaction(&leader, b"k");
    follow(&follower, TERM, &exec.request.writes);
    assert_eq!(lead(&leader, &mut exec), "*-1\r\n");
    assert_eq!(get(&follower, b"k"), "$-1\r\n");
}

#[test]
fn an_expired_key_is_deleted_before_it_is_watched() {
    let machine = machine_with_expired_key();
    let keys = &[(0, b"k".to_vec()), (0, b"none".to_vec())];
    let deletion =
        deletion_of_expired(&machine.keyspace, keys, base::unix_ms(), false).expect("there is one");
    follow(&machine, TERM, &deletion.request.writes);
    assert!(deletion_of_expired(&machine.keyspace, keys, base::unix_ms(), false).is_none());
    let (mut exec, _) = watched_transaction(&machine, b"k");
    assert_eq!(lead(&machine, &mut exec), "*1\r\n+OK\r\n");
}

#[test]
fn an_entry_that_cannot_be_decoded_stops_the_node() {
    let machine = machine();
    let apply = |payload: Bytes| machine.apply(Committed { index: 1, term: 1, payload: &payload });
    assert!(apply(Bytes::from_static(b"garbage")).is_err());
    let mut unknown = EntryWriter::default();
    unknown.command(0, &[b"no-such-command"]);
    assert!(apply(payload(&unknown)).is_err());
    let mut short = EntryWriter::default();
    short.command(0, &[b"set", b"k"]);
    assert!(apply(payload(&short)).is_err());
}

#[test]
fn a_restored_machine_has_the_pinned_state() {
    let (first, second) = (machine(), machine());
    let mut writes = EntryWriter::default();
    writes.command(0, &[b"set", b"a", b"1"]);
    follow(&first, TERM, &writes);
    let mut pin = first.pin(None);
    writes.clear();
    writes.command(0, &[b"set", b"a", b"2"]);
    follow(&first, TERM, &writes);
    let mut units =
        std::iter::from_fn(|| pin.next_unit()).map(|(unit, bytes)| Ok((unit, bytes.into())));
    second.restore(&mut units).unwrap();
    assert_eq!(get(&second, b"a"), "$1\r\n1\r\n");
}

#[test]
fn a_machine_reports_that_it_is_being_restored() {
    let machine = machine();
    let mut pin = machine.pin(None);
    let mut units = std::iter::from_fn(|| {
        assert!(machine.slots.is_restoring(), "a backup would be incomplete");
        pin.next_unit().map(|(unit, bytes)| Ok((unit, bytes.into())))
    });
    machine.restore(&mut units).unwrap();
    assert!(!machine.slots.is_restoring());
}

#[test]
fn entries_in_flight_share_one_pause_for_a_checkpoint() {
    let machine = machine();
    let overwrite = || {
        let mut writes = EntryWriter::default();
        writes.command(0, &[b"set", b"k", &vec![b'x'; 8 << 20]]);
        follow(&machine, TERM, &writes);
    };
    overwrite();
    let _checkpoint = machine.keyspace.pin(None);
    overwrite();
    let settings = Settings::default();
    settings.set("maxmemory", "16mb").unwrap();
    let pacing = Pacing::new(Arc::new(settings), Arc::default());
    let pauses_after = |entry_bytes: &[usize], in_flight: usize| {
        let has_paused = |(number, bytes): &(usize, &usize)| {
            let mut has_paused = false;
            pacing.after_entry(&machine.keyspace, **bytes, 0, || {
                has_paused = true;
                if *number == 0 { in_flight } else { 0 }
            });
            has_paused
        };
        entry_bytes
            .iter()
            .enumerate()
            .filter(has_paused)
            .map(|(number, _)| number)
            .collect::<Vec<_>>()
    };
    // The last entry is small, so the pause after it is for the others.
    let entries = [64 << 10, 64 << 10, 64 << 10, 10];
    assert_eq!(pauses_after(&entries, 3), [0, 3]);
    assert_eq!(pauses_after(&entries, 0), [0, 1, 2], "nobody waits for a follower");
}

#[test]
fn a_write_whose_parts_another_leader_has_replaced_is_skipped() {
    let mut writes = EntryWriter::default();
    writes.command(0, &[b"set", b"k", b"staged"]);
    let (whole, records) = (payload(&writes), writes.raw());
    let part = |id: u64| {
        let numbers = [id, records.len() as u64, 0].map(u64::to_le_bytes);
        Bytes::from([&[PART_BYTE], numbers.as_flattened(), records].concat())
    };
    for (last_id, reply) in [(1, "$6\r\nstaged\r\n"), (2, "$-1\r\n")] {
        let (machine, end) = (machine(), keyspace::entry::records_end(&whole));
        let apply = |payload| machine.apply(Committed { index: 1, term: TERM, payload: &payload });
        apply(part(1)).unwrap();
        let shortened = machine.stage.shorten(1, &whole, end - records.len()..end).unwrap();
        apply(part(last_id)).unwrap();
        apply(shortened).unwrap();
        assert_eq!(get(&machine, b"k"), reply);
    }
}
