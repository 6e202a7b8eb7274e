//! The size of a reply is known before a command runs that returns data and leaves them stored.

use keyspace::across::PartDraft;
use keyspace::{Call, Clock, lookup};
use resp::Protocol;

use crate::world::World;

/// Each collection has short elements, and one long one.
fn world() -> World {
    let (mut world, long) = (World::new(1), "x".repeat(100_000));
    for n in 1..=3_000 {
        let value = if n == 150 { &long } else { "0123456789" };
        world.words(&format!("xadd s {n}-0 field {value}"));
        world.words(&format!("rpush l {value}"));
        world.words(&format!("hset h {n} {value}"));
        world.words(&format!("geoadd g 10 {} place:{n}", f64::from(n) / 1000.0));
    }
    for line in [&format!("set k {long}"), &format!("lpush l {long}"), "xgroup create s g 0"] {
        world.words(line);
    }
    world.words(&format!("json.set j $ [{}1]", "123456789,".repeat(10_000)));
    world.words("xreadgroup group g a count 400 streams s >");
    world
}

#[test]
fn it_is_about_that_of_the_reply() {
    let original = world();
    for line in [
        "getex k persist",
        "set k v nx get",
        "hgetex h ex 10 fields 2 1 150",
        "hgetex h fields 1 1",
        "lmove l m left left",
        "blmove l m right left 0",
        "rpoplpush l m",
        "brpoplpush l m 0",
        "lmovem l m left left count 200 obo",
        "blmovem l m right left 0 count 5 bulk",
        "georadius g 10 1 5 km",
        "georadiusbymember g place:1 5 km",
        "georadius g 10 1 5000 km withdist withcoord withhash",
        "json.numincrby j $[*] 1",
        "xread block 0 streams s 0",
        "xread count 149 block 0 streams s 0",
        "xread count 1 block 0 streams s 149",
        "xread maxsize 1000 streams s 200",
        "xread block 0 streams s $",
        "xread streams s +",
        "xreadgroup group g b streams s >",
        "xreadgroup group g b count 10 streams s >",
        "xreadgroup group g a streams s 0",
        "xreadgroup group g a streams s 150",
        "xreadgroup group g b streams s 0",
        "xreadgroup group g b claim 0 streams s >",
        "xreadgroup group g b claim 1000 count 10 streams s >",
        "xclaim s g b 0 1 150",
        "xautoclaim s g b 0 0 count 1000",
        "xautoclaim s g b 0 100",
        "xautoclaim s g b 1000 100",
    ] {
        let (mut world, args) =
            (original.restored(), Vec::from_iter(line.split(' ').map(str::as_bytes)));
        let command = lookup(&args).unwrap();
        assert!(command.spec.copies_data(&args), "{line}");
        world.words("set now 1");
        let call = Call { command, args: &args, db: 0 };
        let expected = world.keyspace.reply_bytes(&call).unwrap_or_else(|| {
            let mut draft = PartDraft::new(world.keyspace.clone());
            draft.begin(Clock { now_ms: world.now_ms, seed: 1 }, None);
            draft.reply_bytes(&call, 0)
        });
        let mut encoded = bytes::BytesMut::new();
        let reply = world.run(&args);
        reply.encode(Protocol::Resp2, &mut encoded);
        // Numbers count with their longest form, as they do for reads. That can only make an estimate too high.
        let is_close = (expected == reply.size().bytes() && expected >= encoded.len())
            || expected.abs_diff(encoded.len()) <= 4_096 + encoded.len() / 4;
        assert!(is_close, "{line}: {expected} bytes were expected, and it has {}", encoded.len());
    }
}

#[test]
fn a_sort_counts_with_the_memory_that_it_works_in_unless_that_is_much() {
    let mut world = world();
    let estimate = |world: &World, name: &str| {
        let args = [name.as_bytes(), b"l", b"alpha"];
        world.keyspace.reply_bytes(&Call { command: lookup(&args).unwrap(), args: &args, db: 0 })
    };
    let reply_bytes = world.words("sort l alpha").size().bytes();
    for name in ["sort", "sort_ro"] {
        assert!((reply_bytes..4 * reply_bytes).contains(&estimate(&world, name).unwrap()));
    }
    world.words(&format!("rpush l{}", " 1".repeat(50_000)));
    assert_eq!([estimate(&world, "sort"), estimate(&world, "sort_ro")], [None; 2]);
}
