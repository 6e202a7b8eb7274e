//! What is streamed repeats the writes.

use std::collections::BTreeSet;

use resp::{Limits, Parser};

use super::*;
use crate::slot::slot_of;
use crate::{ImportedCommands, NoObserver, lookup};

const NOW_MS: u64 = 1_700_000_000_000;

/// Runs a transaction, and appends to the stream what repeats it.
fn run(keyspace: &Keyspace, commands: &[&str], now_ms: u64, stream: &mut CommandStream) {
    let args: Vec<Vec<&[u8]>> =
        commands.iter().map(|command| command.split(' ').map(str::as_bytes).collect()).collect();
    let call = |args| Call { command: lookup(args).expect("a known command"), args, db: 0 };
    let calls: Vec<Call<'_>> = args.iter().map(|args| call(&args[..])).collect();
    let clock = Clock { now_ms, seed: now_ms };
    keyspace.write_streamed(&calls, clock, &mut NoObserver, &mut |_| {}, stream);
}

/// Runs what a follower gets. Returns the names of the commands.
fn follow(keyspace: &Keyspace, bytes: &[u8], now_ms: u64) -> Vec<String> {
    let (mut parser, mut names) = (Parser::new(), Vec::new());
    while let Some(args) = parser.next(bytes, &Limits::authenticated(1 << 20)).unwrap() {
        let name = String::from_utf8(args[0].to_vec()).unwrap();
        if !["SELECT", "MULTI", "EXEC"].contains(&name.as_str()) {
            let command = lookup(&args).expect("a known command");
            let calls = [Call { command, args: &args, db: 0 }];
            let clock = Clock { now_ms, seed: 1 };
            keyspace.write(&calls, clock, &mut NoObserver, &mut |reply| {
                assert!(!matches!(reply, Reply::Error(_)), "{name}: {reply:?}");
            });
        }
        names.push(name);
    }
    names
}

fn ask(keyspace: &Keyspace, question: &str, now_ms: u64) -> Reply<'static> {
    let args: Vec<&[u8]> = question.split(' ').map(str::as_bytes).collect();
    let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
    let mut answer = Reply::Null;
    keyspace.read(&calls, now_ms, &mut |reply| answer = reply.into_owned());
    answer
}

/// A key's value and expiry.
fn value(keyspace: &Keyspace, key: &str, now_ms: u64) -> [Reply<'static>; 2] {
    ["DUMP", "PEXPIRETIME"].map(|name| ask(keyspace, &format!("{name} {key}"), now_ms))
}

const KEYS: [&str; 10] =
    ["text", "other", "list", "set", "hash", "zset", "stream", "hll", "json", "moved"];

#[test]
fn followers_have_the_same_data_after_every_write() {
    let (here, there) = (Keyspace::new(16), Keyspace::new(16));
    let transactions: [&[&str]; 29] = [
        &["SET text value PX 5", "SET other 1"],
        &["RPUSH list a b c d e"],
        &["APPEND text later"],
        &["BLPOP none list 0"],
        &["LMPOP 2 none list RIGHT COUNT 2"],
        &["EXPIRE list 100"],
        &["SADD set a b c d e f"],
        &["SPOP set"],
        &["SPOP set 2", "SADD set x", "EXPIRE set 50"],
        &["HSET hash f 1 g 2 h 3"],
        &["HINCRBYFLOAT hash f 0.1"],
        &["HPEXPIRE hash 3 FIELDS 1 g", "HEXPIRE hash 100 FIELDS 1 h"],
        &["HSET hash i 4"],
        &["HINCRBY hash g 1"],
        &["ZADD zset 1 a 2 b 3 c"],
        &["BZPOPMIN zset 0"],
        &["ZMPOP 1 zset MAX"],
        &["XADD stream * f v"],
        &["XADD stream MAXLEN ~ 1 * f v"],
        &["PERSIST list"],
        &["GETDEL other"],
        &["PFADD hll a b c"],
        &["JSON.SET json $ {\"a\":1}"],
        &["RENAME list moved", "COPY moved list"],
        &["ringfort.expire hash text"],
        &["SORT list ALPHA STORE list"],
        &["BLPOP none 0"],
        &["SET text old PX 2", "SET other 1"],
        &["COPY text other REPLACE"],
    ];
    let (mut stream, mut names) = (CommandStream::default(), BTreeSet::new());
    for (at, commands) in (0..).zip(transactions) {
        let now_ms = NOW_MS + at * 3;
        run(&here, commands, now_ms, &mut stream);
        names.extend(follow(&there, &std::mem::take(&mut stream.bytes), now_ms));
        for key in KEYS {
            assert_eq!(value(&here, key, now_ms), value(&there, key, now_ms), "{commands:?}");
        }
    }
    assert!(!stream.is_broken);
    assert_eq!(stream.needs, Needs { field_expiries: true, modules: true });
    for relative in ["EXPIRE", "SPOP", "BLPOP", "HINCRBYFLOAT"] {
        assert!(!names.contains(relative), "{names:?}");
    }
    run(&here, &["FLUSHALL"], NOW_MS, &mut stream);
    follow(&there, &std::mem::take(&mut stream.bytes), NOW_MS);
    assert_eq!(there.len(0), 0);
}

#[test]
fn imported_commands_are_streamed_as_values() {
    let (here, there) = (Keyspace::new(16), Keyspace::new(16));
    let import = |number, words: &[&str], stream: &mut CommandStream| {
        let mut commands = ImportedCommands::new(1, NOW_MS);
        commands.push(number, words);
        let args = commands.into_args(slot_of(b"k"), &[]);
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
        let clock = Clock { now_ms: NOW_MS, seed: 1 };
        here.write_streamed(&calls, clock, &mut NoObserver, &mut |_| {}, stream);
    };
    let mut stream = CommandStream::default();
    import(1, &["RPUSH", "k", "a", "b"], &mut stream);
    import(2, &["LPOP", "k"], &mut stream);
    follow(&there, &std::mem::take(&mut stream.bytes), NOW_MS);
    assert_eq!(here.digest(0, slot_of(b"k")), there.digest(0, slot_of(b"k")));
    assert!(there.len(0) == 1 && !stream.is_broken);
    import(3, &["FLUSHDB"], &mut stream);
    assert!(stream.is_broken, "followers need all data again");
}

#[test]
fn groups_keep_their_pending_entries() {
    let (here, there) = (Keyspace::new(1), Keyspace::new(1));
    let mut stream = CommandStream::default();
    for (at, command) in (0..).zip([
        "XADD s 1-1 f v",
        "XADD s 2-1 f v",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c COUNT 1 STREAMS s >",
        "XREADGROUP GROUP g c NOACK STREAMS s >",
        "XREADGROUP GROUP g d STREAMS s >",
        "XACK s g 2-1",
        "XADD s 3-1 f v",
        "XREADGROUP GROUP g e NOACK STREAMS s >;XADD t 1-1 f v",
    ]) {
        let transaction: Vec<&str> = command.split(';').collect();
        run(&here, &transaction, NOW_MS + at, &mut stream);
        follow(&there, &std::mem::take(&mut stream.bytes), NOW_MS + at);
    }
    for question in ["XPENDING s g - + 10", "XINFO GROUPS s"] {
        let answer = |keyspace| ask(keyspace, question, NOW_MS + 7);
        assert_eq!(answer(&here), answer(&there), "{question}");
    }
}

/// A keyspace and its follower, whose clock stands still: it sees expired keys and fields, as a Redis does.
struct Followed {
    here: Keyspace,
    there: Keyspace,
    stream: CommandStream,
}

impl Followed {
    fn new() -> Followed {
        let (here, there) = (Keyspace::new(1), Keyspace::new(1));
        Followed { here, there, stream: CommandStream::default() }
    }

    /// Runs commands that are separated by semicolons as a transaction. Returns the bytes that the follower got.
    fn run(&mut self, commands: &str, after_ms: u64) -> usize {
        let commands: Vec<&str> = commands.split(';').collect();
        run(&self.here, &commands, NOW_MS + after_ms, &mut self.stream);
        let bytes = std::mem::take(&mut self.stream.bytes);
        follow(&self.there, &bytes, NOW_MS);
        bytes.len()
    }

    /// Compares the hash `h`, in which the follower may have another order.
    fn assert_same_fields(&self, names: &str, after_ms: u64, context: &str) {
        let count = names.split(' ').count();
        let questions =
            [format!("HMGET h {names}"), format!("HPEXPIRETIME h FIELDS {count} {names}")];
        for question in questions.iter().map(String::as_str).chain(["HLEN h"]) {
            let answer = |keyspace| ask(keyspace, question, NOW_MS + after_ms);
            assert_eq!(answer(&self.here), answer(&self.there), "{context}: {question}");
        }
    }
}

/// The words that `word` makes of the numbers below `count`.
fn words(count: usize, word: impl Fn(usize) -> String) -> String {
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_write_to_a_large_key_streams_few_bytes_alone_and_in_a_transaction() {
    let mut followed = Followed::new();
    let pairs = words(2_000, |n| format!("f{n} {n}"));
    followed.run(&format!("HSET h {pairs};XADD s * {pairs};RPUSH l {pairs};SADD m {pairs}"), 0);
    followed.run(&format!("HPEXPIRE h 5 FIELDS 1500 {}", words(1_500, |n| format!("f{n}"))), 0);
    for write in [
        "XADD s * f v",
        "EXPIRE l 100",
        "SPOP m",
        "HSET h f1 v",
        "HINCRBY h f2 1",
        "HEXPIRE h 100 FIELDS 2 f1900 f3",
        "HINCRBYFLOAT h f1900 0.1",
        "HSETEX h KEEPTTL FIELDS 2 f1900 v f4 v",
        "HSETEX h EX 50 FIELDS 2 f1901 v f1902 v",
        "HSETEX h FNX PXAT 1 FIELDS 1 f1901 v",
        "HSETEX h PXAT 1 FIELDS 1 f1903 v",
        "HPERSIST h FIELDS 1 f1901",
        "HGETEX h PERSIST FIELDS 1 f1902",
        "HGETEX h EX 70 FIELDS 2 f1904 none",
        "HGETEX h FIELDS 1 f1904",
        "HGETDEL h FIELDS 2 f1905 f5",
        "HEXPIRE h 0 FIELDS 1 f1906",
    ] {
        for commands in [write.to_owned(), format!("SET k v;{write};PFADD p a;{write}")] {
            let bytes = followed.run(&commands, 10);
            assert!(bytes < 1_000, "{bytes} bytes for {commands}");
            let names = "f1 f2 f3 f4 f5 f1900 f1901 f1902 f1903 f1904 f1905 f1906";
            followed.assert_same_fields(names, 10, &commands);
        }
    }
    // Only names are sent, and afterwards the follower stores no expired field either.
    for _ in 0..2 {
        assert!(followed.run("ringfort.expire h l", 10) < 12_000);
    }
    assert_eq!(ask(&followed.there, "HLEN h", NOW_MS), ask(&followed.here, "HLEN h", NOW_MS));
    for key in ["s", "l", "k", "p"] {
        assert_eq!(
            value(&followed.here, key, NOW_MS),
            value(&followed.there, key, NOW_MS),
            "{key}"
        );
    }
}

#[test]
fn a_hash_whose_fields_have_all_expired_keeps_its_own_expiry() {
    let mut followed = Followed::new();
    followed.run("HSETEX h PX 5 FIELDS 1 f v;EXPIRE h 100", 0);
    followed.run("HSET h f w", 10);
    followed.assert_same_fields("f", 10, "HSET");
    let expiry = |keyspace| ask(keyspace, "PEXPIRETIME h", NOW_MS + 10);
    assert_eq!(expiry(&followed.here), expiry(&followed.there));
}

#[test]
fn a_whole_value_is_sent_once_and_later_commands_see_it() {
    let mut followed = Followed::new();
    let bytes = followed.run(&format!("RPUSH l {}", words(2_000, |n| format!("item{n}"))), 0);
    let sorts = "SORT l ALPHA STORE d;RPUSH d x;SORT l ALPHA DESC STORE d;LMOVE d e LEFT LEFT";
    assert!(followed.run(sorts, 1) < bytes);
    for question in ["LRANGE d 0 -1", "LRANGE e 0 -1"] {
        assert_eq!(ask(&followed.here, question, NOW_MS), ask(&followed.there, question, NOW_MS));
    }
}

#[test]
fn a_large_value_that_no_follower_takes_is_not_written() {
    let mut followed = Followed::new();
    followed.run(&format!("RPUSH l {}", words(2_000, |n| format!("{n:a>100}"))), 0);
    followed.stream.is_unattended = true;
    assert!(followed.run("RPUSH l x;PFADD p a", 1) > 0 && !followed.stream.is_broken);
    assert_eq!(followed.run("SORT l ALPHA STORE d", 2), 0);
    assert!(followed.stream.is_broken);
}

#[test]
fn writes_without_expiring_fields_or_modules_keep_an_old_follower() {
    let mut followed = Followed::new();
    followed.run("HSETEX h FIELDS 2 f 1 g 2;HGETEX h PERSIST FIELDS 1 f;JSON.DEL none", 0);
    followed.run("HPERSIST h FIELDS 1 f;HEXPIRE h 0 FIELDS 1 g;HEXPIRE h 9 FIELDS 1 none", 1);
    assert_eq!(followed.stream.needs, Needs::default());
}
