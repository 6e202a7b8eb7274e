//! No command builds a reply without the memory for it, though each element takes many times what it does in its key.

use std::collections::BTreeSet;

use keyspace::across::PartDraft;
use keyspace::command::{self, Flags, Group};
use keyspace::entry::GrowthLimits;
use keyspace::{Call, Clock, Room, Run, lookup};
use resp::Reply;
use test_support::allocations::peak_bytes;

use crate::world::World;

/// The elements of most keys. Their replies take at least 16 MB.
const LEN: usize = 400_000;

/// What a draft or an entry has for a reply on a full machine, and what the doubling of a vector adds to that.
const FULL_BYTES_MAX: usize = 14 << 20;

/// The longest replies of all reads.
const READS: &[&str] = &[
    "getrange k 0 -1",
    "substr k 0 -1",
    "lcs k2 k2 idx",
    "bitcount k",
    "bitpos k 1",
    "pfcount none",
    "lindex l 1",
    "lpos l 1 count 0",
    "lrange l 0 -1",
    "sdiff s none",
    "sdiffcard 2 s none",
    "sinter s s",
    "sintercard 2 s s",
    "smembers s",
    "srandmember s 400000",
    "srandmember s -400000",
    "sscan s 0 count 400000",
    "sunion s none",
    "sunioncard 2 s none",
    "hgetall h",
    "hkeys h",
    "hvals h",
    "hrandfield h 400000 withvalues",
    "hscan h 0 count 400000",
    "zrange z 0 -1 withscores",
    "zrevrange z 0 -1 withscores",
    "zrangebyscore z -inf inf withscores",
    "zrevrangebyscore z inf -inf",
    "zrangebylex z - +",
    "zrevrangebylex z + -",
    "zrandmember z 400000 withscores",
    "zscan z 0 count 400000",
    "zunion 2 z none withscores",
    "zinter 2 z z withscores",
    "zdiff 2 z none withscores",
    "zintercard 2 z z",
    "geosearch z fromlonlat 1 1 byradius 9 km asc count 1",
    "geosearch z fromlonlat 1 1 byradius 9 km withcoord withdist withhash",
    "georadius_ro z 1 1 9 km withdist",
    "georadiusbymember_ro z 1 9 km",
    "xrange x - +",
    "xrevrange x + -",
    "xread streams x 0",
    "xpending x g",
    "xpending x g - + 400000",
    "xinfo stream x full count 0",
    "xinfo stream many full",
    "xinfo groups many",
    "xinfo consumers x g",
    "dump l",
    "keys *",
    "scan 0 count 400000",
    "randomkey",
    "sort_ro l",
    "sort_ro l by nosort get # get #",
    "memory usage l samples 0",
    "function dump",
    "function list withcode",
    "json.get j $[*]",
    "json.get j $..*",
    "json.mget j $[*]",
    "json.resp j",
    "json.resp j $[*]",
    "json.type j $[*]",
    "json.strlen j $[*]",
    "json.arrlen j $[*]",
    "json.arrindex j $[*] 1",
    "json.objlen j $[*]",
    "json.objkeys j $[*]",
    "json.objkeys o",
    "json.debug memory j $[*]",
];

/// Reads whose replies have about as many elements as their arguments.
const FOLLOW_ARGUMENTS: &[&str] = &["geodist", "geohash", "geopos", "exists"];

/// The same for the writes that can return far more elements than they have arguments.
const WRITES: &[&str] = &[
    "lpop l 400000",
    "rpop l 400000",
    "lmpop 1 l left count 400000",
    "blmpop 0 1 l left count 400000",
    "lmovem l to left left count 400000 bulk",
    "spop s 400000",
    "spop s 399999",
    "zpopmin z 400000",
    "zmpop 1 z max count 400000",
    "georadius z 1 1 9 km withcoord",
    "georadiusbymember z 1 9 km store to",
    "geosearchstore to z fromlonlat 1 1 byradius 9 km",
    "xreadgroup group new a noack streams x >",
    "xreadgroup group g a streams x 0",
    "xreadgroup group g b claim 0 streams x >",
    "xautoclaim x g b 0 0 count 400000",
    "sort l",
    "json.numincrby j $[*] 0",
    "json.toggle j $[*]",
    "json.arrpop j $[*]",
    "json.arrtrim j $[*] 0 0",
    "json.arrappend j $[*] 1",
    "json.strappend j $[*] \"\"",
];

fn world() -> World {
    let mut world = World::new(1);
    let mut run = |line: String| assert!(!matches!(world.words(&line), Reply::Error(_)), "{line}");
    let each = |first: usize, item: &dyn Fn(usize) -> String| -> String {
        (first..first + 1000).map(item).collect()
    };
    for first in (0..LEN).step_by(1000) {
        run(format!("rpush l{}", " 1".repeat(1000)));
        run(format!("sadd s{}", each(first, &|n| format!(" {n}"))));
        run(format!("hset h{}", each(first, &|n| format!(" {n} 1"))));
        run(format!("zadd z{}", each(first, &|n| format!(" 3377822707026402 {n}"))));
        run(format!("mset{}", each(first, &|n| format!(" {n} 1"))));
    }
    run("xgroup create x g 0 mkstream".into());
    run("xgroup create x new 0".into());
    run("xadd many * f v".into());
    for n in 1..=LEN / 4 {
        run(format!("xadd x {n} f v"));
        run(format!("xgroup createconsumer x g {n}"));
        if n % 2 == 0 {
            run(format!("xgroup create many {n} 0"));
        }
    }
    run("xreadgroup group g a streams x >".into());
    (1..=LEN / 4).step_by(2).for_each(|n| run(format!("xclaim x g {n} 0 {n} justid")));
    run(format!("set k {}", "k".repeat(LEN)));
    run(format!("set k2 {}", "ab".repeat(4000)));
    run(format!("json.set j $ [{}1]", "1,".repeat(LEN)));
    let fields: String = (0..LEN).map(|n| format!("\"{n}\":1,")).collect();
    run(format!("json.set o $ {{{fields}\"\":1}}"));
    for name in ["a", "b", "c"] {
        let code = format!(
            "#!lua name={name}\nredis.register_function('{name}', function() end) --{}",
            "-".repeat(4 << 20)
        );
        let loaded = world.run(&[b"function", b"load", code.as_bytes()]);
        assert_eq!(loaded, Reply::Bulk(name.as_bytes().into()));
    }
    world
}

fn with_call<T>(line: &str, work: impl FnOnce(&Call<'_>) -> T) -> T {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    work(&Call { command: lookup(&args).expect(line), args: &args, db: 0 })
}

/// Runs a read with as much room as it asks for. Fails with the first attempt that takes more than twice its room.
fn read_within_rooms(world: &World, call: &Call<'_>) -> Result<(), String> {
    let mut room = Room::of(1 << 20);
    loop {
        let mut check = |reply: Reply<'_>| assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        let calls = std::slice::from_ref(call);
        let (peak, read) =
            peak_bytes(|| world.keyspace.read_within(calls, world.now_ms, &room, &mut check));
        match read {
            _ if peak > 2 * room.bytes => return Err(format!("{peak} in {} bytes", room.bytes)),
            Ok(_) => return Ok(()),
            Err(lack) => room.bytes = lack.bytes().max(room.bytes + 1),
        }
    }
}

/// The memory that a command takes on a draft which has changed its key.
fn on_a_full_draft(world: &World, call: &Call<'_>) -> usize {
    let mut draft = PartDraft::new(world.keyspace.clone());
    draft.begin(Clock { now_ms: world.now_ms, seed: 1 }, None);
    for key in ["k", "k2", "l", "s", "h", "z", "x", "many", "j", "o"] {
        with_call(&format!("expire {key} 1000"), |call| draft.reply_bytes(call, 0));
    }
    peak_bytes(|| draft.reply_bytes(call, 0)).0
}

#[test]
fn every_read_whose_reply_can_be_long_has_a_case() {
    let covered: BTreeSet<_> =
        READS.iter().map(|line| with_call(line, |call| call.command.spec.summary)).collect();
    let all = command::all().flat_map(|command| match command.run {
        Run::Container(subcommands) => subcommands,
        _ => std::slice::from_ref(command),
    });
    let reads = all.filter(|command| matches!(command.run.attempt(), Run::Read(_)));
    // Searches have their own budget, and the replies of sketches follow their arguments.
    let others = [Group::Search, Group::CountMin, Group::TopK, Group::Tdigest];
    let missing: Vec<_> = reads
        .map(|command| &command.spec)
        .filter(|it| !it.is_short() && !it.flags.has(Flags::INTERNAL))
        .filter(|it| !others.contains(&it.group) && !FOLLOW_ARGUMENTS.contains(&it.name))
        .filter(|it| !covered.contains(it.summary))
        .map(|it| it.name)
        .collect();
    assert!(missing.is_empty(), "add cases for {missing:?}");
}

#[test]
fn replies_are_built_only_within_the_memory_for_them() {
    let (mut world, mut failures) = (world(), Vec::new());
    for line in READS {
        if let Err(why) = with_call(line, |call| read_within_rooms(&world, call)) {
            failures.push(format!("{line}: {why}"));
        }
    }
    world.keyspace.set_own_memory(0, false);
    for line in READS.iter().chain(WRITES) {
        match with_call(line, |call| on_a_full_draft(&world, call)) {
            ..=FULL_BYTES_MAX => {}
            peak => failures.push(format!("{line}: {peak} bytes on a draft")),
        }
    }
    for line in WRITES {
        let ceiling = Some(world.keyspace.growth() + (8 << 20));
        world.keyspace.begin_entry(GrowthLimits { max: None, ceiling });
        match peak_bytes(|| world.words(line)) {
            (..=FULL_BYTES_MAX, Reply::Error(text)) if text.starts_with("OOM ") => {}
            (peak, Reply::Error(text)) => failures.push(format!("{line}: {peak} bytes, {text}")),
            (peak, _) => failures.push(format!("{line}: {peak} bytes in an entry")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
