//! Applies log entries to two replicas: no entry may cause a panic, and both replicas must end in
//! the same state although one of them is restored from a checkpoint in between.
//!
//! The input selects commands and their arguments, mostly from meaningful words. An input that
//! starts with 0xFF is used as a raw entry payload. One that starts with [`MULTIPLYING`] may also
//! have long values, large counts and thousands of repeated arguments.
//!
//! No reply and no data may exceed a limit. libFuzzer limits the process' memory and time as well
//! (`xtask/src/fuzz.rs`).

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use keyspace::command::Keys;
use keyspace::entry::{EntryReader, EntryWriter, GrowthLimits, Origin, Record};
use keyspace::slot::slot_of;
use keyspace::{Call, Clock, Command, Keyspace, Observer, Run, command, lookup};
use resp::Reply;

const DATABASES: u8 = 2;
const RECORDS_MAX: usize = 48;
const ARGS_MAX: usize = 12;
const CLOCK: Clock = Clock { now_ms: 1_700_000_000_000, seed: 7 };

/// What an entry may add, as if by `maxmemory`.
const ROOM_BYTES: i64 = 32 << 20;
/// The one command that passes that limit may make the longest string, with as much spare capacity. The rest is for a
/// transaction's reserve and for arguments.
const DATA_BYTES_MAX: usize = (1024 + 512) << 20;
/// By how much a reply may exceed what the data and the arguments explain: twice a command's budget.
const REPLY_EXCESS_BYTES_MAX: usize = 256 << 20;
/// Bytes of a reply for a byte of data: a list stores an element in two.
const REPLY_FACTOR: usize = size_of::<Reply<'_>>();

/// No raw payload starts like this: no entry has that version.
pub(crate) const MULTIPLYING: [u8; 2] = [0xFF, 0xFF];
/// In such an input, these bytes stand for arguments: a long value; the next of [`MORE_WORDS`]; repeats of the last
/// argument; those of the last two; a number of repeats, and then those of the next argument; that many different
/// numbers.
pub(crate) const LONG_VALUE: u8 = 0xFF;
pub(crate) const MORE_WORD: u8 = 0xFE;
pub(crate) const REPEATS: u8 = 0xFD;
pub(crate) const REPEATED_PAIRS: u8 = 0xFC;
pub(crate) const COUNTED_REPEATS: u8 = 0xFB;
pub(crate) const NUMBERS: u8 = 0xFA;
/// A byte after them is the logarithm of the number, up to these. Their product, 4 GB, exceeds every limit.
const VALUE_BYTES_LOG_MAX: u8 = 19;
const REPEATS_LOG_MAX: u8 = 13;
/// Such commands take long, and three are enough to prepare for a fourth.
const MULTIPLYING_COMMANDS_MAX: usize = 4;

/// Words for such inputs. They are not in [`WORDS`], whose length is part of the meaning of every input.
pub(crate) const MORE_WORDS: &[&[u8]] = &[
    b"100000",
    b"-100000",
    b"1000000",
    b"-1000000",
    b"{k}*",
    b"{k}*->field",
    b"#",
    b"nosort",
    b"FIELDS",
    b"PERSIST",
    b"OR",
    b"$..*",
];

/// Arguments that pass the first checks: a few keys, so that commands share them, and the names of
/// options.
pub(crate) const WORDS: &[&[u8]] = &[
    b"{k}a",
    b"{k}b",
    b"{k}c",
    b"d",
    b"0",
    b"1",
    b"2",
    b"3",
    b"-1",
    b"7",
    b"64",
    b"100",
    b"1.5",
    b"-inf",
    b"+inf",
    b"nan",
    b"(1",
    b"[a",
    b"-",
    b"+",
    b"$",
    b">",
    b"*",
    b"0-0",
    b"1-1",
    b"5-*",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"1e300",
    b"a",
    b"b",
    b"field",
    b"value",
    b"",
    b"GET",
    b"EX",
    b"PX",
    b"NX",
    b"XX",
    b"GT",
    b"LT",
    b"CH",
    b"INCR",
    b"COUNT",
    b"MATCH",
    b"LIMIT",
    b"BY",
    b"STORE",
    b"ALPHA",
    b"DESC",
    b"WITHSCORES",
    b"WITHSCORE",
    b"WITHVALUES",
    b"REV",
    b"BYLEX",
    b"BYSCORE",
    b"WEIGHTS",
    b"AGGREGATE",
    b"MIN",
    b"MAX",
    b"LEFT",
    b"RIGHT",
    b"BEFORE",
    b"AFTER",
    b"STREAMS",
    b"GROUP",
    b"MAXLEN",
    b"MINID",
    b"~",
    b"=",
    b"NOACK",
    b"MKSTREAM",
    b"REPLACE",
    b"DB",
    b"FROMLONLAT",
    b"FROMMEMBER",
    b"BYRADIUS",
    b"BYBOX",
    b"km",
    b"u8",
    b"i64",
    b"#1",
    b"OVERFLOW",
    b"SAT",
    b"SET",
    b"INCRBY",
    b"BIT",
    b"AND",
    b"XOR",
    b"NOT",
    b"RANK",
    b"MAXLEN",
    b"IDX",
    b"LEN",
];

/// The keys that were changed in any database.
#[derive(Default)]
struct Touched(BTreeSet<Vec<u8>>);

impl Touched {
    fn slots(&self) -> BTreeSet<u16> {
        self.0.iter().map(|key| slot_of(key)).collect()
    }
}

impl Observer for Touched {
    fn touched(&mut self, _: u8, _: u16, key: &[u8]) {
        self.0.insert(key.to_vec());
    }
}

/// Runs one input; panics if it finds a bug.
pub(crate) fn run(input: &[u8]) {
    let payload = match (input.strip_prefix(&MULTIPLYING), input) {
        (Some(input), _) => build_multiplying_entry(input),
        (None, [0xFF, payload @ ..]) => payload.to_vec(),
        (None, _) => build_entry(input),
    };
    // Reused, since creating a keyspace or checking all its slots would take most of the time.
    static REPLICAS: LazyLock<[Arc<Keyspace>; 3]> =
        LazyLock::new(|| [(); 3].map(|()| Arc::new(Keyspace::new(DATABASES))));
    let [one, other, third] = &*REPLICAS;
    let (mut replicas, mut touched) = ([one, other], Touched::default());
    apply(replicas, &payload, &mut touched);
    if input.len().is_multiple_of(8) {
        restore(one, third, &touched);
        replicas[1] = third;
    }
    apply(replicas, &payload, &mut touched);
    // Include the slots of all words, to find changes that were not reported to the observer.
    let mut slots = touched.slots();
    slots.extend(WORDS.iter().map(|word| slot_of(word)));
    for slot in slots {
        for db in 0..DATABASES {
            let [one, other] = replicas.map(|replica| replica.digest(db, slot));
            assert_eq!(one, other, "replicas differ");
        }
    }
    REPLICAS.iter().for_each(|replica| empty(replica, &touched));
}

/// Resets a replica to its state before the input.
fn empty(replica: &Keyspace, touched: &Touched) {
    let mut calls: Vec<[&[u8]; 2]> = touched.0.iter().map(|key| [&b"del"[..], key]).collect();
    calls.extend(touched.0.iter().map(|key| [&b"ringfort.end-import"[..], key]));
    calls.push([b"function", b"flush"]);
    // Another seed, so that the random numbers restart with the next input.
    let clock = Clock { seed: CLOCK.seed + 1, ..CLOCK };
    for (args, db) in calls.iter().flat_map(|args| (0..DATABASES).map(move |db| (args, db))) {
        let call = Call { command: lookup(args).expect("a command"), args, db };
        replica.write(&[call], clock, &mut Touched::default(), &mut |_| {});
    }
    assert!(
        (0..DATABASES).all(|db| replica.is_empty(db)),
        "a changed key was not reported to the observer"
    );
}

/// Copies a replica's state into an empty one through a checkpoint.
fn restore(from: &Arc<Keyspace>, to: &Keyspace, touched: &Touched) {
    let mut pin = from.pin_slots(&touched.slots().into_iter().collect::<Vec<u16>>());
    while let Some((unit, bytes)) = pin.next_unit() {
        to.load_unit(unit, &bytes).expect("a pin gave it");
    }
}

/// Applies an entry like a replica does. Stops at the first record that no leader can have written.
fn apply(replicas: [&Arc<Keyspace>; 2], payload: &[u8], touched: &mut Touched) {
    let Ok(entry) = EntryReader::new(payload) else { return };
    let (clock, mut records) = (entry.clock(), entry.records());
    for replica in replicas {
        // Not the entry's own limit: the replicas are reused, so their counts of growth differ.
        let limit = Some(replica.growth() + ROOM_BYTES);
        replica.begin_entry(GrowthLimits { max: limit, ceiling: limit });
    }
    for _ in 0..RECORDS_MAX {
        let commands = match records.next_record() {
            Ok(Some(Record::Command { db, args })) => vec![(db, args)],
            Ok(Some(Record::Transaction { commands, .. } | Record::Effects { commands, .. })) => {
                commands
            }
            Ok(Some(Record::Waiter { .. } | Record::Ready { .. })) => {
                continue;
            }
            Ok(None) | Err(_) => return,
        };
        let calls: Option<Vec<Call<'_>>> = commands
            .iter()
            .map(|(db, args)| {
                let command = lookup(args).filter(|command| is_runnable(command, args.len()))?;
                (*db < DATABASES).then_some(Call { command, args, db: *db })
            })
            .collect();
        let Some(calls) = calls else { return };
        // What an import keeps beside the keys of a slot has to be emptied too.
        let keeps = |call: &&Call<'_>| call.command.spec.flags.has(command::Flags::KEPT_REPLIES);
        touched.0.extend(calls.iter().filter(keeps).map(|call| call.args[1].to_vec()));
        let [one, other] = replicas.map(|replica| {
            let mut answers = Vec::new();
            let explained = (replica.data_bytes() + payload.len()) * REPLY_FACTOR;
            replica.write(&calls, clock, touched, &mut |reply| {
                let bytes = reply_bytes(&reply);
                assert!(bytes <= explained + REPLY_EXCESS_BYTES_MAX, "a reply has {bytes} bytes");
                answers.push(reply.into_owned());
            });
            assert!(replica.data_bytes() <= DATA_BYTES_MAX, "the data have grown without a limit");
            answers
        });
        // MEMORY USAGE depends on a value's spare capacity, which a checkpoint does not preserve.
        if !calls.iter().any(|call| call.command.spec.name == "usage") {
            assert_eq!(one, other, "answers to {commands:?} differ");
        }
    }
}

/// What a reply takes once it owns its strings.
fn reply_bytes(reply: &Reply<'_>) -> usize {
    size_of::<Reply<'_>>()
        + match reply {
            Reply::Bulk(bytes) => bytes.len(),
            Reply::Array(items) | Reply::Set(items) => items.iter().map(reply_bytes).sum(),
            Reply::ByProtocol(both) => both.iter().map(reply_bytes).sum(),
            Reply::Map(pairs)
            | Reply::FlatPairs(pairs)
            | Reply::PairedMap(pairs)
            | Reply::ValueMap(pairs) => {
                pairs.iter().map(|(first, second)| reply_bytes(first) + reply_bytes(second)).sum()
            }
            _ => 0,
        }
}

fn is_runnable(command: &Command, args: usize) -> bool {
    matches!(command.run.attempt(), Run::Read(_) | Run::Write(_)) && command.spec.accepts(args)
}

/// All commands, with the names of their containers.
pub(crate) static COMMANDS: LazyLock<Vec<(Option<&str>, &Command)>> = LazyLock::new(|| {
    let named = |command: &'static Command| match command.run {
        Run::Container(inner) => inner.iter().map(|row| (Some(command.spec.name), row)).collect(),
        _ => vec![(None, command)],
    };
    command::all().flat_map(named).collect()
});

/// Builds an entry from the commands that the input selects.
fn build_entry(mut input: &[u8]) -> Vec<u8> {
    let mut writer = EntryWriter::default();
    while let [which, count, rest @ ..] = input {
        input = rest;
        let (container, command) = COMMANDS[usize::from(*which) % COMMANDS.len()];
        let mut args: Vec<&[u8]> = container.map(str::as_bytes).into_iter().collect();
        args.push(command.spec.name.as_bytes());
        let least = command.spec.arity.unsigned_abs() as usize;
        let more = if command.spec.arity < 0 { usize::from(*count) % ARGS_MAX } else { 0 };
        while args.len() < least + more {
            args.push(argument(&mut input));
        }
        writer.command(count >> 7, &args);
        // A command without keys visits all slots, which takes longer than a hundred others.
        if matches!(command.spec.keys, Keys::None) {
            break;
        }
    }
    writer.finish(Origin { boot: 1, batch: 1 }, CLOCK).to_vec()
}

/// The same for an input after [`MULTIPLYING`]. Two bytes select a command, and the third is the number of its
/// arguments, each of which may stand for many.
fn build_multiplying_entry(mut input: &[u8]) -> Vec<u8> {
    let mut writer = EntryWriter::default();
    for _ in 0..MULTIPLYING_COMMANDS_MAX {
        let [high, low, count, rest @ ..] = input else { break };
        input = rest;
        let which = usize::from(u16::from_be_bytes([*high, *low]));
        let (container, command) = COMMANDS[which % COMMANDS.len()];
        let names = container.into_iter().chain([command.spec.name]);
        let mut args: Vec<Cow<'_, [u8]>> = names.map(|name| name.as_bytes().into()).collect();
        for _ in 0..usize::from(*count) % ARGS_MAX {
            push_multiplying(&mut input, &mut args);
        }
        writer.command(0, &args.iter().map(|arg| &arg[..]).collect::<Vec<_>>());
    }
    writer.finish(Origin { boot: 1, batch: 1 }, CLOCK).to_vec()
}

/// Appends the arguments that the next bytes stand for.
fn push_multiplying<'i>(input: &mut &'i [u8], args: &mut Vec<Cow<'i, [u8]>>) {
    let [kind @ NUMBERS..=LONG_VALUE, size, ref rest @ ..] = **input else {
        return args.push(argument(input).into());
    };
    *input = rest;
    let count = 1_usize << (size % (REPEATS_LOG_MAX + 1));
    let number = |number: usize| Cow::Owned(number.to_string().into_bytes());
    match kind {
        LONG_VALUE => args.push(vec![b'x'; 1 << (size % (VALUE_BYTES_LOG_MAX + 1))].into()),
        MORE_WORD => args.push(MORE_WORDS[usize::from(size) % MORE_WORDS.len()].into()),
        NUMBERS => args.extend((0..count).map(number)),
        COUNTED_REPEATS => {
            args.push(number(count));
            args.extend(std::iter::repeat_n(Cow::Borrowed(argument(input)), count));
        }
        REPEATS | REPEATED_PAIRS => {
            let start = args.len().saturating_sub(if kind == REPEATS { 1 } else { 2 });
            let repeated = start..args.len();
            // Repeats of a long value would only make a long entry.
            let bytes: usize = args[start..].iter().map(|arg| arg.len()).sum();
            for _ in 0..count.min((1 << VALUE_BYTES_LOG_MAX) / bytes.max(1)) {
                args.extend_from_within(repeated.clone());
            }
        }
        ..NUMBERS => unreachable!("it is an ordinary argument"),
    }
}

/// A word, or raw bytes of the input.
fn argument<'i>(input: &mut &'i [u8]) -> &'i [u8] {
    let Some((&first, rest)) = input.split_first() else { return b"1" };
    *input = rest;
    if let Some(word) = WORDS.get(usize::from(first)) {
        return word;
    }
    let (bytes, rest) = rest.split_at(rest.len().min(usize::from(first) - WORDS.len()));
    *input = rest;
    bytes
}
