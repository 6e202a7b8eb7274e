//! Blocking reads of streams; and the cost of commands on large streams and groups. A command that
//! visits every entry would take a hundred times as long for a hundred times as many.

use keyspace::{Block, Call, Run, lookup};
use resp::Reply;

use crate::world::World;

/// Greater than one, since a small stream fits into the CPU's caches, and other tests run at the
/// same time.
const RATIO_MAX: u32 = 30;

/// A stream `s` of `len` entries, all pending in group `g` for `c`.
fn filled(len: usize) -> World {
    let mut world = World::new(1);
    for at in 1..=len {
        let id = format!("{at}-0");
        world.run(&[b"xadd", b"s", id.as_bytes(), b"field", b"value"]);
    }
    assert_eq!(world.words("xlen s"), Reply::Integer(len as i64));
    world.words("xgroup create s g 0");
    for _ in 0..len.div_ceil(10_000) {
        world.words("xreadgroup group g c count 10000 streams s >");
    }
    let Reply::Array(pending) = world.words("xpending s g") else { panic!("a group") };
    assert_eq!(pending[0], Reply::Integer(len as i64));
    world
}

#[test]
fn commands_on_a_million_entries_take_hardly_longer_than_on_10_000() {
    let (mut small, mut large) = (filled(10_000), filled(1_000_000));
    for (at_small, at_large) in [
        ("xrange s 5000 5009", "xrange s 500000 500009"),
        ("xrevrange s 5009 5000", "xrevrange s 500009 500000"),
        ("xrange s - + count 10", "xrange s - + count 10"),
        ("xrange s 20000 +", "xrange s 2000000 +"),
        ("xread count 10 streams s 5000", "xread count 10 streams s 500000"),
        ("xadd s * field value", "xadd s * field value"),
        ("xadd s maxlen ~ 10000 * field value", "xadd s maxlen ~ 1000000 * field value"),
        ("xtrim s maxlen ~ 10000", "xtrim s maxlen ~ 1000000"),
        ("xdel s 5005", "xdel s 500005"),
        ("xlen s", "xlen s"),
        ("xinfo stream s", "xinfo stream s"),
        ("xinfo groups s", "xinfo groups s"),
        ("xreadgroup group g c count 10 streams s >", "xreadgroup group g c count 10 streams s >"),
        (
            "xreadgroup group g c count 9 streams s 5000",
            "xreadgroup group g c count 9 streams s 500000",
        ),
        ("xack s g 5001", "xack s g 500001"),
        ("xdelex s acked ids 1 5003", "xdelex s acked ids 1 500003"),
        ("xackdel s g delref ids 1 5004", "xackdel s g delref ids 1 500004"),
        ("xnack s g fail ids 2 5006 5007", "xnack s g fail ids 2 500006 500007"),
        (
            "xreadgroup group g d count 9 claim 0 streams s >",
            "xreadgroup group g d count 9 claim 0 streams s >",
        ),
        ("xpending s g", "xpending s g"),
        ("xpending s g 5000 + 10", "xpending s g 500000 + 10"),
        ("xpending s g 5000 + 10 c", "xpending s g 500000 + 10 c"),
        ("xclaim s g d 0 5050", "xclaim s g d 0 500050"),
        ("xautoclaim s g d 0 5060 count 5", "xautoclaim s g d 0 500060 count 5"),
    ] {
        let words = |line: &'static str| line.split(' ').collect::<Vec<&str>>();
        let (cost_small, cost_large) = (small.cost(&words(at_small)), large.cost(&words(at_large)));
        assert!(
            cost_large < cost_small * RATIO_MAX,
            "{at_large}: {cost_large:?} against {cost_small:?}"
        );
    }
}

/// The row of a blocking command.
fn block(args: &[&[u8]]) -> &'static Block {
    let Run::Block(block) = lookup(args).expect("a command").run else { panic!("it never blocks") };
    block
}

#[test]
fn the_timeout_is_that_of_the_block_option() {
    for (line, timeout_ms) in [
        ("xread streams s 0", None),
        ("xread block 0 streams s $", Some(0)),
        ("xread count 1 BLOCK 1500 streams s $", Some(1500)),
        ("xread block -1 streams s $", None),
        ("xread block x streams s $", None),
        ("xread block 5 streams s", None),
        ("xread block 5 group g c streams s 0", None),
        ("xreadgroup group g c streams s >", None),
        ("xreadgroup group g c block 7 streams s >", Some(7)),
        ("xreadgroup block 7 streams s >", None),
    ] {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        assert_eq!((block(&args).timeout_ms)(&args), timeout_ms, "{line}");
    }
}

#[test]
fn a_dollar_means_the_last_entry_when_the_client_blocked() {
    let mut world = World::new(1);
    world.words("xadd s 5-3 field value");
    let later = |world: &World, line: &str| {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let command = lookup(&args).expect("a command");
        let later = world.keyspace.later(&Call { command, args: &args, db: 0 });
        later.map(|args| String::from_utf8(args.join(&b' ')).expect("text"))
    };
    let line = "xread block 0 streams s $ none $ 7";
    assert_eq!(later(&world, line), None, "unbalanced, for which the attempt returns an error");
    let line = "xread block 0 streams s $ none $ 1 $";
    let expected = "xread block 0 streams s $ none 5-3 1 0-0";
    assert_eq!(later(&world, line).as_deref(), Some(expected), "a key may be named $");
    assert_eq!(later(&world, "xread block 0 streams s 5-3"), None);
    assert_eq!(later(&world, "xreadgroup group g c block 0 streams s >"), None);
}

#[test]
fn a_client_that_is_blocked_on_a_group_gets_an_error_when_it_is_deleted() {
    let attempt = "xreadgroup group g c block 0 streams s >";
    let args: Vec<&[u8]> = attempt.split(' ').map(str::as_bytes).collect();
    assert!(!block(&args).waits_on_wrong_type);
    assert!(block(&[b"xread"]).waits_on_wrong_type);
    for (line, text) in
        [("xgroup destroy s g", "NOGROUP"), ("del s", "NOGROUP"), ("set s v", "WRONGTYPE")]
    {
        let mut world = World::new(1);
        world.words("xgroup create s g $ mkstream");
        assert_eq!(world.words(attempt), Reply::NullArray);
        assert!(world.touched.0.is_empty(), "a blocked client must not wake up others");
        world.words(line);
        assert_eq!(world.touched.0, [(0, b"s".to_vec())], "{line}");
        let reply = world.words(attempt);
        assert!(matches!(&reply, Reply::Error(error) if error.starts_with(text)), "{reply:?}");
    }
}

#[test]
fn older_versions_refuse_the_newer_options_and_so_do_we_below_their_level() {
    let mut world = World::new(1);
    let dumped = |world: &mut World| match world.words("dump s") {
        Reply::Bulk(payload) => payload.into_owned(),
        reply => panic!("{reply:?}"),
    };
    world.words("xadd s idmp p m * f v");
    let payload = dumped(&mut world);
    world.words("del s");
    world.keyspace.set_level(1);
    for line in [
        "xadd s keepref 1-1 f v",
        "xadd s nomkstream maxlen 5 idmp p m * f v",
        "xtrim s maxlen 1 delref",
        "xreadgroup group g c claim 0 streams s >",
        "xdelex s ids 1 1-1",
    ] {
        assert_eq!(world.words(line), Reply::error("ERR syntax error"), "{line}");
    }
    assert_eq!(world.run(&[b"restore", b"s", b"0", &payload]), Reply::error("ERR syntax error"));
    // Only options before the id are new.
    assert_eq!(world.words("xadd s 1-1 keepref idmp"), Reply::Bulk(b"1-1"[..].into()));
    world.words("xgroup create s g 0 entriesread 5");
    let entries_read = |world: &mut World| match world.words("xinfo groups s") {
        Reply::Array(groups) => match &groups[0] {
            Reply::Map(fields) => fields[4].1.clone(),
            reply => panic!("{reply:?}"),
        },
        reply => panic!("{reply:?}"),
    };
    assert_eq!(entries_read(&mut world), Reply::Integer(5));
    world.keyspace.set_level(2);
    world.words("xgroup setid s g 0 entriesread 5");
    assert_eq!(entries_read(&mut world), Reply::Integer(1));
}

#[test]
fn released_entries_and_messages_of_producers_are_part_of_every_copy() {
    let mut world = World::new(1);
    for line in [
        "xadd s idmp p first * f 1",
        "xadd s idmpauto p * f 2",
        "xadd s * f 3",
        "xgroup create s g 0",
        "xreadgroup group g c streams s >",
    ] {
        world.words(line);
    }
    let Reply::Array(entries) = world.words("xrange s - +") else { panic!("a stream") };
    let id = |entry: &Reply<'_>| match entry {
        Reply::Array(parts) => match &parts[0] {
            Reply::Bulk(id) => String::from_utf8_lossy(id).into_owned(),
            part => panic!("{part:?}"),
        },
        entry => panic!("{entry:?}"),
    };
    world.words(&format!("xnack s g fail ids 2 {} {}", id(&entries[2]), id(&entries[0])));
    let Reply::Bulk(payload) = world.words("dump s") else { panic!("a payload") };
    assert_eq!(world.run(&[b"restore", b"{s}restored", b"0", &payload]), Reply::OK);
    world.words("copy s {s}copied");
    let mut loaded = world.restored();
    let slot = keyspace::slot::slot_of(b"s");
    assert_eq!(loaded.keyspace.digest(0, slot), world.keyspace.digest(0, slot));
    for key in ["s", "{s}restored", "{s}copied"] {
        let about = |world: &mut World, key: &str| world.words(&format!("xinfo stream {key} full"));
        assert_eq!(about(&mut loaded, key), about(&mut world, "s"));
        let again = loaded.words(&format!("xadd {key} idmp p first * f 1"));
        assert_eq!(again, Reply::Bulk(id(&entries[0]).into_bytes().into()), "{key}");
        let line = format!("xreadgroup group g d claim 1 count 2 streams {key} >");
        let Reply::PairedMap(claimed) = loaded.words(&line) else { panic!("{key}") };
        let Reply::Array(claimed) = &claimed[0].1 else { panic!("{key}") };
        assert!(claimed.iter().map(id).eq([id(&entries[2]), id(&entries[0])]), "in that order");
    }
}
