//! A draft that begins while entries are in flight answers as if they were applied, or says that it has to wait.

use std::sync::Arc;

use bytes::Bytes;
use keyspace::entry::{EntriesInFlight, EntryReader, EntryWriter, Origin, Record, Trailer};
use keyspace::script::Engine;
use keyspace::{Call, Clock, lookup};
use resp::Reply;

use crate::generator::Generator;
use crate::world::{TestScriptHost, World};

/// A leader with entries in flight.
struct Leader {
    world: World,
    engine: Engine,
    in_flight: EntriesInFlight,
    seed: u64,
}

impl Leader {
    fn new() -> Leader {
        let world = World::new(1);
        let engine = Engine::new(world.keyspace.clone(), Arc::new(TestScriptHost));
        Leader { world, engine, in_flight: EntriesInFlight::default(), seed: 0 }
    }

    fn clock(&self) -> Clock {
        Clock { now_ms: self.world.now_ms, seed: self.seed + 1 }
    }

    fn propose(&mut self, mut writer: EntryWriter) -> Bytes {
        let trailer = Trailer { follows: Some(self.seed), ..Trailer::default() };
        let payload = writer.finish_with(Origin { boot: 0, batch: 0 }, self.clock(), trailer);
        self.seed += 1;
        self.in_flight.0.push(payload.clone());
        payload
    }

    fn propose_plain(&mut self, args: &[&[u8]]) -> Bytes {
        let mut writer = EntryWriter::default();
        writer.command(0, args);
        self.propose(writer)
    }

    /// Runs a command on a draft. Returns its reply, and its entry if it needs one; `None`: it has to wait.
    fn draft(&mut self, args: &[&[u8]]) -> Option<(Reply<'static>, Option<Bytes>)> {
        self.engine.begin_after(self.clock(), &self.in_flight);
        let (call, mut answer) = (Call { command: lookup(args)?, args, db: 0 }, Reply::Null);
        self.engine.call(&call, &mut |reply| answer = reply.into_owned()).then_some(())?;
        let (effects, mut writer) = (self.engine.finish().0, EntryWriter::default());
        writer.effects(&effects);
        Some((answer, (!effects.is_empty()).then(|| self.propose(writer))))
    }
}

fn apply(world: &mut World, payload: &[u8]) {
    let entry = EntryReader::new(payload).expect("the test wrote it");
    let commands =
        match entry.records().next_record().expect("the test wrote it").expect("the test wrote it")
        {
            Record::Command { db, args } => vec![(db, args)],
            Record::Effects { after, commands } if after == world.keyspace.last_seed() => commands,
            other => panic!("{other:?} does not run"),
        };
    let calls: Vec<Call<'_>> = commands
        .iter()
        .map(|(db, args)| Call { command: lookup(args).expect("the test wrote it"), args, db: *db })
        .collect();
    world.keyspace.write(&calls, entry.clock(), &mut world.touched, &mut |_| {});
    world.keyspace.end_entry(entry.clock().seed);
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

#[test]
fn random_commands_answer_as_on_a_leader_without_entries_in_flight() {
    let mut generator = Generator::for_scripts(11);
    let (mut ahead, mut settled) = (Leader::new(), Leader::new());
    let (mut applied, mut compared) = (0, 0);
    for step in 0..4_000 {
        let made = if step % 4 == 0 { generator.make_setup() } else { generator.make() };
        let args: Vec<&[u8]> = made.args.iter().map(Vec::as_slice).collect();
        ahead.world.now_ms += generator.random.below(10) as u64;
        (settled.world.now_ms, settled.seed) = (ahead.world.now_ms, ahead.seed);
        let is_random =
            ["randomkey", "srandmember", "hrandfield", "zrandmember", "memory", "object"];
        let entry = if lookup(&args).unwrap().run.writes() && generator.random.once_in(2) {
            Some(ahead.propose_plain(&args))
        } else if let Some((reply, entry)) = ahead.draft(&args) {
            let (expected, _) = settled.draft(&args).expect("nothing is in flight");
            if !is_random.contains(&made.named.words[0]) && !ahead.in_flight.0.is_empty() {
                assert_eq!(
                    format!("{reply:?}"),
                    format!("{expected:?}"),
                    "step {step}: {:?}",
                    made.named.words
                );
                compared += 1;
            }
            entry
        } else {
            None
        };
        settled.in_flight.0.clear();
        entry.iter().for_each(|entry| apply(&mut settled.world, entry));
        // An entry is applied some time before it comes back.
        if let Some(entry) = ahead.in_flight.0.get(applied).filter(|_| generator.random.once_in(2))
        {
            apply(&mut ahead.world, entry);
            applied += 1;
        }
        if ahead.in_flight.0.len() > 6 {
            ahead.in_flight.0[applied..].iter().for_each(|entry| apply(&mut ahead.world, entry));
            ahead.in_flight.0.drain(..5);
            applied = ahead.in_flight.0.len();
        }
    }
    assert!(compared > 1_500, "only {compared} commands did not wait");
}

#[test]
fn a_read_of_a_write_in_flight_needs_an_entry_and_other_reads_do_not() {
    let mut leader = Leader::new();
    leader.propose_plain(&words("incr n"));
    assert_eq!(leader.draft(&words("exists other")), Some((Reply::Integer(0), None)));
    let (reply, entry) = leader.draft(&words("exists n")).unwrap();
    assert_eq!((reply, entry.is_some()), (Reply::Integer(1), true));
}

#[test]
fn a_script_waits_for_what_only_apply_knows() {
    let mut leader = Leader::new();
    for line in ["sadd s a b c", "spop s", "sunionstore t s"] {
        leader.propose_plain(&words(line));
    }
    let swallows = b"while true do pcall(redis.call, 'scard', 't') end";
    assert_eq!(leader.draft(&[b"eval", swallows, b"0"]), None);
    assert_eq!(leader.draft(&words("dbsize")), None);
    assert!(leader.draft(&[b"eval", b"return redis.call('incr', 'n')", b"0"]).is_some());
    leader.propose_plain(&words("flushall"));
    assert_eq!(leader.draft(&words("get n")), None);
}

#[test]
fn a_watched_transaction_waits_only_for_entries_that_may_change_its_keys() {
    let (mut leader, mut watching) = (Leader::new(), EntryWriter::default());
    watching.transaction(1, [(0, &b"k"[..])].into_iter(), [(0, &words("set x 1")[..])].into_iter());
    for (line, waits) in [("set x 2", false), ("mset a 1 k 2", true), ("flushall", true)] {
        leader.in_flight.0.clear();
        leader.propose_plain(&words(line));
        assert_eq!(leader.in_flight.may_change_watched(&watching), waits, "{line}");
    }
}
