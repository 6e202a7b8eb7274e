//! Commands on strings, hashes, sets, sorted sets and lists whose cost multiplies: each is refused without an effect,
//! or is cheap.
//!
//! A case is commands between semicolons, of which the last is tested. In them, `W*N` is N times the word W, `(V W)*N`
//! the same for several words, `#N` the words from 0 to N-1, `x:N` a word of N bytes, `V+W` one word of both, and `""`
//! the empty word.

use keyspace::entry::GrowthLimits;
use keyspace::{Allowance, Shortage};
use resp::Reply;

use crate::world::World;

const TOO_LARGE: &str = "ERR the result would be more than 128 MB";
const NO_ROOM: &str = "OOM a machine has too little memory";
const TOO_LONG: &str = "ERR the command would keep the shard busy";

const LARGE_RESULTS: &[&str] = &[
    "SET k x:1000000 ; MGET k*5000",
    "HSET k f x:1000000 ; HMGET k f*5000",
    "HSET k f x:1000000 ; HGETEX k EX 100 FIELDS 5000 f*5000",
    "HSET k f x:1000000 ; HRANDFIELD k -500 WITHVALUES",
    "SADD k x:1000000 ; SRANDMEMBER k -500",
    "ZADD k 1 x:1000000 ; ZRANDMEMBER k -500",
    "SET v x:1000000 ; RPUSH k \"\"*5000 ; SORT k BY nosort GET v* STORE d",
    "HSET v f x:1000000 ; RPUSH k \"\"*5000 ; SORT_RO k BY nosort GET v*->f",
    "RPUSH k x:1000000 ; SORT k ALPHA (GET #)*5000",
    "RPUSH k #20000 ; SORT k (GET #)*20000 STORE d",
];

const LONG_WORK: &[&str] = &[
    "HSET k #1024 ; HDEL k f*300000",
    "HSET k #1024 ; HMGET k f*300000",
    "HSET k #1024 ; HTTL k FIELDS 300000 f*300000",
    "HSET k #1024 ; HGETDEL k FIELDS 200000 f*200000",
    "HSET k #1024 ; HEXPIRE k 100 FIELDS 100000 1022*100000",
    "HSET k #1024 ; HGETEX k EX 100 FIELDS 100000 1022*100000",
    "ringfort.limits hash-max-listpack-entries 1000000 ; HSET k #100000",
    "ringfort.limits hash-max-listpack-entries 1000000 ; HSETEX k EX 100 FIELDS 50000 #100000",
    "ringfort.limits set-max-listpack-entries 1000000 ; SADD k a #100000",
    "ringfort.limits set-max-intset-entries 1000000 ; SADD k 999999 #200000",
    "ringfort.limits set-max-listpack-entries 1000000 ; SADD k a #4000 ; SREM k b*100000",
    "ringfort.limits set-max-listpack-entries 1000000 ; SADD k a #4000 ; SMISMEMBER k b*100000",
    "ringfort.limits zset-max-listpack-entries 1000000 ; ZADD k #100000",
    "ringfort.limits zset-max-listpack-entries 1000000 ; ZADD k #4000 ; ZREM k a*100000",
    "ringfort.limits zset-max-listpack-entries 1000000 ; ZADD k #4000 ; ZMSCORE k a*100000",
    "ringfort.limits zset-max-listpack-entries 1000000 ; ZADD k #4000 ; GEOPOS k a*100000",
    "ZADD k #20000 ; ZUNIONSTORE d 20000 k*20000",
    "ZADD k #20000 ; ZINTERSTORE d 20000 k*20000",
    "SADD k x:1000000 ; ZUNION 20000 k*20000",
    "SADD k x:1000000 ; ZINTERCARD 20000 k*20000",
];

/// These spend while they work, or would pass with a whole budget. To be fast, they get only what is left at the end of
/// an expensive entry.
const LONG_WORK_AT_THE_END: &[&str] = &[
    "SET k x:1000 ; LCS k k",
    "SET x:10000 v ; KEYS *+x:5000+y*",
    "SET x:10000 v ; SCAN 0 MATCH *+x:5000+y*",
    "HSET k x:10000 v ; HSCAN k 0 MATCH *[+x:5000+]y*",
    "SADD k x:10000 ; SSCAN k 0 MATCH *+x:5000+y*",
    "ZADD k 1 x:10000 ; ZSCAN k 0 MATCH *+x:5000+y*",
    "RPUSH k #100 ; SORT k BY x:10000+* STORE d",
    "SET v x:10000 ; RPUSH k \"\"*100 ; SORT k BY v* ALPHA STORE d",
    "HSET v #1024 ; RPUSH k \"\"*100 ; SORT k BY v*->f STORE d",
    "ringfort.limits set-max-listpack-entries 9000 ; SADD k a #3500 ; SUNIONSTORE d k",
    "ringfort.limits set-max-listpack-entries 9000 ; SADD k a #3500 ; COPY k v ; SINTER k v",
    "ringfort.limits set-max-listpack-entries 9000 ; SADD k a #3500 ; COPY k v ; SDIFFSTORE d k v",
    "ringfort.limits set-max-listpack-entries 9000 ; SADD k a #3500 ; COPY k v ; ZDIFF 2 k v",
];

/// A case, and a short command with the same result.
const CHEAP: &[(&str, &str)] = &[
    ("SADD k #20000 ; SUNIONSTORE d k*20000", "SUNIONSTORE d k"),
    ("SADD k #500 ; SUNION k*100000", "SUNION k"),
    ("SADD k #20000 ; SUNIONCARD 20000 k*20000 APPROX", "SUNIONCARD 2 k k APPROX"),
    ("SADD k #20000 ; COPY k v ; SINTERSTORE d k v*20000", "SINTERSTORE d k v"),
    ("SADD k #20000 ; SADD v a #10000 ; SDIFFSTORE d k v*20000", "SDIFFSTORE d k v"),
    ("SADD k x:1000000 ; SADD v a #200 ; SDIFFCARD 20001 k v*20000", "SDIFFCARD 2 k v"),
    ("ZADD k #20000 ; ZADD v #10000 ; ZDIFFSTORE d 20001 k v*20000", "ZDIFFSTORE d 2 k v"),
    ("ZADD k #20 ; ZDIFFSTORE d 20 k*20", "ZDIFFSTORE d 2 k k"),
    ("SET k x:1000000 ; BITOP XOR d k*20001", "BITOP XOR d k"),
    ("SET k x:1000000 ; BITOP XOR d k*20000", "BITOP XOR d k k"),
    ("SET k x:1000000 ; SET v y ; BITOP ONE d v k*20001", "BITOP ONE d v k k"),
    ("SET k x:1000000 ; BITOP AND d k #20000", "BITOP AND d k 0"),
    ("PFADD k #20000 ; PFCOUNT k*100000", "PFCOUNT k"),
    ("PFADD k #20000 ; PFMERGE d k*100000", "PFMERGE d k"),
    ("PFADD d #1000 ; PFADD d (a b)*100000", "PFADD d a b"),
    ("HSET k f x:1000000 ; HGETEX k PXAT 1 FIELDS 200 f*200 ; EXISTS k", "EXISTS nothing"),
];

const ORDINARY: &[&str] = &[
    "HSET k #1024 ; HSET k #1024",
    "HSET k #1024 ; HEXPIRE k 100 FIELDS 500 #500",
    "HSET k #100000",
    "SADD k a #100000",
    "ZADD k #100000",
    "ZADD k (1 x:100000)*100",
    "ringfort.limits set-max-intset-entries 1000000 ; SADD k #100000 ; SUNIONSTORE d k",
    "ZADD k #20000 ; ZUNIONSTORE d 2 k k",
    "RPUSH k #20000 ; SORT k BY w* GET v* STORE d",
    "SET x:100000 v ; KEYS *y+x:100+*",
    "SET x:10000 v ; KEYS *+x:5000+y",
];

#[test]
fn a_result_that_multiplies_is_refused() {
    for case in LARGE_RESULTS {
        assert_refused(case, TOO_LARGE, |_| {});
    }
}

#[test]
fn work_that_multiplies_is_refused() {
    for case in LONG_WORK {
        assert_refused(case, TOO_LONG, |_| {});
    }
    for case in LONG_WORK_AT_THE_END {
        assert_refused(case, TOO_LONG, use_up_entry);
    }
}

#[test]
fn repeats_that_change_nothing_cost_nothing() {
    for (case, short) in CHEAP {
        let ((mut world, last), (mut other, _)) = (prepared(case), prepared(case));
        use_up_entry(&mut world);
        assert!(run(&mut world, last) == run(&mut other, short), "{case}");
        assert!(state(&world) == state(&other), "{case}");
    }
}

#[test]
fn ordinary_commands_pass_at_the_end_of_an_expensive_entry() {
    for case in ORDINARY {
        let (mut world, last) = prepared(case);
        use_up_entry(&mut world);
        assert_eq!(error(&run(&mut world, last)), None, "{case}");
    }
}

#[test]
fn a_lifted_budget_refuses_nothing() {
    for case in LONG_WORK_AT_THE_END {
        let (mut world, last) = prepared(case);
        world.keyspace.replace_allowance(Allowance::UNLIMITED);
        assert_eq!(error(&run(&mut world, last)), None, "{case}");
    }
    let (mut world, last) = prepared("RPUSH k #2100 ; SORT k (GET nothing)*2100 STORE d");
    assert!(error(&run(&mut world, last)).is_some());
    world.keyspace.replace_allowance(Allowance::UNLIMITED);
    assert_eq!(run(&mut world, last), Reply::Integer(2100 * 2100));
}

#[test]
fn a_refused_sample_leaves_the_random_numbers_alone() {
    let draw = |before: &str| {
        let (mut world, _) = prepared("SADD k x:1000000 ; SADD v #100 ; PING");
        world.block(&[before, "SRANDMEMBER v -20"]).remove(1)
    };
    assert_eq!(draw("SRANDMEMBER k -500"), draw("SCARD k"));
}

#[test]
fn a_script_cannot_list_more_keys_for_sort_than_its_budget_allows() {
    let (mut world, _) = prepared("RPUSH k #1000 ; PING");
    let script = "return redis.call('SORT', 'k', 'LIMIT', 0, 1, 'GET', ARGV[1])";
    let pattern = [&[b'x'; 1_000_000][..], b"*"].concat();
    let reply = world.run(&[b"EVAL", script.as_bytes(), b"1", b"k", &pattern]);
    assert!(error(&reply).is_some_and(|text| text.contains(TOO_LARGE)), "{reply:?}");
}

#[test]
fn a_payload_that_decompresses_too_far_is_refused() {
    const STRING: u8 = 0;
    const SET_INTSET: u8 = 11;
    const ZSET_LISTPACK: u8 = 17;
    let restore = |kind, copies| {
        World::new(1).run(&[b"RESTORE", b"k", b"0", &compressed_payload(kind, copies)])
    };
    assert_eq!(restore(STRING, 600_000), Reply::OK);
    for reply in [restore(SET_INTSET, 600_000), restore(ZSET_LISTPACK, 20_000)] {
        assert!(error(&reply).is_some_and(|text| text.starts_with(TOO_LARGE)), "{reply:?}");
    }
}

/// Each makes a value of 100 KB at `d`.
const EXPANDING: [&str; 16] = [
    "SETRANGE d 100000 x",
    "SETBIT d 800000 1",
    "BITFIELD d SET u8 800000 1",
    "SET k x:100000 ; BITOP NOT d k",
    "SET k x:100000 ; COPY k d",
    "RPUSH k x:100000 ; SORT k ALPHA STORE d",
    "SADD k x:100000 ; SUNIONSTORE d k",
    "SADD k x:100000 ; SINTERSTORE d k",
    "SADD k x:100000 ; SDIFFSTORE d k",
    "ZADD k 1 x:100000 ; ZUNIONSTORE d 1 k",
    "ZADD k 1 x:100000 ; ZINTERSTORE d 1 k",
    "ZADD k 1 x:100000 ; ZDIFFSTORE d 1 k",
    "ZADD k 1 x:100000 ; ZRANGESTORE d k 0 -1",
    "GEOADD k 1 1 x:100000 ; GEOSEARCHSTORE d k FROMLONLAT 1 1 BYRADIUS 1 km",
    "GEOADD k 1 1 x:100000 ; GEORADIUS k 1 1 1 km STORE d",
    "GEOADD k 1 1 x:100000 1 1 m ; GEORADIUSBYMEMBER k m 1 km STORE d",
];

#[test]
fn a_pipeline_of_commands_that_expand_stops_at_the_limit() {
    let cases = EXPANDING.into_iter().chain(["PFADD k #20000 ; PFMERGE d k"]);
    let assert_stops = |world: &mut World, mut args: Vec<Vec<u8>>, case: &str| {
        let destination = args.iter().position(|arg| arg == b"d").expect("a destination");
        world.keyspace.begin_entry(GrowthLimits {
            max: Some(world.keyspace.growth() + 10_000),
            ceiling: None,
        });
        assert_eq!(error(&world.entry(std::slice::from_ref(&args))[0]), None, "{case}");
        args[destination] = b"e".to_vec();
        assert_eq!(world.entry(&[args]), [Shortage::Memory.reply()], "{case}");
    };
    for case in cases {
        let (mut world, last) = prepared(case);
        assert_stops(&mut world, words(last), case);
    }
    let restore = [words("RESTORE d 0"), vec![compressed_payload(0, 400)]].concat();
    assert_stops(&mut World::new(1), restore, "RESTORE");
}

#[test]
fn no_result_goes_beyond_the_ceiling() {
    let of_members = [
        "SADD k #2000 ; SUNIONSTORE d k",
        "SADD k #2000 ; ZUNIONSTORE d 1 k",
        "HSET k #4000 ; COPY k d",
    ];
    for case in EXPANDING.into_iter().chain(of_members) {
        assert_refused(case, NO_ROOM, |world| begin_below_ceiling(world, 50_000));
        let (mut world, last) = prepared(case);
        begin_below_ceiling(&mut world, 500_000);
        assert_eq!(error(&run(&mut world, last)), None, "{case}");
    }
    let mut world = World::new(1);
    begin_below_ceiling(&mut world, 50_000);
    let restore = [words("RESTORE d 0"), vec![compressed_payload(0, 400)]].concat();
    assert!(error(&world.entry(&[restore])[0]).is_some_and(|text| text.starts_with(NO_ROOM)));
}

#[test]
fn the_results_of_an_entry_share_its_room_unless_they_replace_each_other() {
    let (mut world, _) = prepared("SADD k #2000 ; PING");
    begin_below_ceiling(&mut world, 200_000);
    let stores = ["d", "d", "d", "d", "e", "f"].map(|key| words(&format!("SUNIONSTORE {key} k")));
    let refused: Vec<bool> = world.entry(&stores).iter().map(|it| error(it).is_some()).collect();
    assert_eq!(refused, [false, false, false, false, false, true]);
}

fn begin_below_ceiling(world: &mut World, room: i64) {
    let ceiling = Some(world.keyspace.growth() + room);
    world.keyspace.begin_entry(GrowthLimits { max: None, ceiling });
}

fn assert_refused(case: &str, expected: &str, before: fn(&mut World)) {
    let (mut world, last) = prepared(case);
    before(&mut world);
    let state_before = state(&world);
    let reply = run(&mut world, last);
    assert!(error(&reply).is_some_and(|text| text.starts_with(expected)), "{case}");
    assert!(world.touched.0.is_empty() && state(&world) == state_before, "{case}");
}

/// Begins an entry and spends all of its work on commands that are refused at once.
fn use_up_entry(world: &mut World) {
    run(world, "ringfort.limits hash-max-listpack-entries 30000");
    world.keyspace.begin_entry(GrowthLimits::default());
    let request = words("HSET spent #40000");
    for reply in world.entry(&[request.clone(), request]) {
        assert!(error(&reply).is_some_and(|text| text.starts_with(TOO_LONG)));
    }
    run(world, "ringfort.limits hash-max-listpack-entries 512");
}

/// A replica after all commands of a case but the last, and that one.
fn prepared(case: &str) -> (World, &str) {
    let mut world = World::new(1);
    run(&mut world, "ringfort.limits hash-max-listpack-entries 512");
    let mut commands: Vec<&str> = case.split(" ; ").collect();
    let last = commands.pop().expect("a command");
    for command in commands {
        assert_eq!(error(&run(&mut world, command)), None, "{command}");
    }
    (world, last)
}

/// Runs a command as a write, as a read in a transaction is.
fn run(world: &mut World, command: &str) -> Reply<'static> {
    world.entry(&[words(command)]).remove(0)
}

fn state(world: &World) -> [u64; 3] {
    [b"k", b"v", b"d"].map(|key| world.keyspace.digest(0, keyspace::slot::slot_of(key)))
}

fn error<'r>(reply: &'r Reply<'_>) -> Option<&'r str> {
    if let Reply::Error(text) = reply { Some(text) } else { None }
}

/// The arguments that a command of a case stands for.
fn words(command: &str) -> Vec<Vec<u8>> {
    let (mut all, mut group_start) = (Vec::new(), None);
    for mut word in command.split(' ') {
        if let Some(rest) = word.strip_prefix('(') {
            (word, group_start) = (rest, Some(all.len()));
        }
        let (mut start, mut times) = (all.len(), 1);
        if let Some((one, Ok(count))) = word.rsplit_once('*').map(|(one, n)| (one, n.parse())) {
            (word, times) = (one, count);
        }
        if let Some(rest) = word.strip_suffix(')') {
            (word, start) = (rest, group_start.expect("a group has begun"));
        }
        match word.strip_prefix('#').map(str::parse::<usize>) {
            Some(Ok(count)) => all.extend((0..count).map(|number| number.to_string().into_bytes())),
            _ => all.push(word.split('+').flat_map(part).collect()),
        }
        let end = all.len();
        (1..times).for_each(|_| all.extend_from_within(start..end));
    }
    all
}

fn part(text: &str) -> Vec<u8> {
    match text.strip_prefix("x:") {
        Some(bytes) => vec![b'x'; bytes.parse().expect("a length")],
        None => text.trim_matches('"').into(),
    }
}

/// A payload whose value is one compressed string: a byte, and this many copies of 264 bytes.
fn compressed_payload(kind: u8, copies: usize) -> Vec<u8> {
    let compressed = [vec![0, b'x'], [0xE0, 0xFF, 0].repeat(copies)].concat();
    let mut payload = vec![kind, 0xC3];
    for length in [compressed.len(), 1 + 264 * copies] {
        payload.push(0x80);
        payload.extend((length as u32).to_be_bytes());
    }
    payload.extend(compressed);
    payload.extend(10_u16.to_le_bytes());
    let checksum = crc64(&payload);
    payload.extend(checksum.to_le_bytes());
    payload
}

/// Redis' checksum, bit by bit.
fn crc64(bytes: &[u8]) -> u64 {
    const POLYNOMIAL: u64 = 0x95AC_9329_AC4B_C9B5;
    let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
    bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift))
}
