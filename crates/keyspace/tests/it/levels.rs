//! Below the feature level of an option, a command must do exactly what versions without the option do.

use base::level;
use resp::Reply;

use crate::world::World;

/// The level before commands and options of Redis 8.
const BEFORE_REDIS_8: u32 = 1;

fn world() -> World {
    let mut world = World::new(1);
    world.keyspace.set_level(BEFORE_REDIS_8);
    for line in ["set s 1", "set count 1", "rpush l a", "zadd z 1 a", "zadd aggregate 2 a"] {
        world.words(line);
    }
    world
}

#[test]
fn new_options_are_syntax_errors_until_all_nodes_know_them() {
    let mut world = world();
    let before = world.digests();
    for line in [
        "set s 2 ifeq 1",
        "set s 2 px 1 ifne 0",
        "msetex 1 s 2",
        "increx s",
        "delex s",
        "delifeq s 1",
        "digest s",
        "bitop one s s",
        "lmovem l l left left",
        "sdiffcard 1 m",
        "zunion 1 z aggregate count",
        "zinterstore z 1 z weights 2 aggregate count",
    ] {
        let answer = world.block(&[line]).remove(0);
        assert_eq!(answer, Reply::error("ERR syntax error"), "{line}");
    }
    assert_eq!(world.digests(), before);
}

/// Older nodes execute these, so newer ones have to do so too.
#[test]
fn values_named_like_new_options_are_no_options() {
    let mut world = world();
    for line in [
        "set ifeq ifeq",
        "set count 0 xx",
        "bitop or one one",
        "zunionstore to 2 aggregate count",
        "zscan z 0 match noscores",
    ] {
        let is_refused = matches!(world.block(&[line])[0], Reply::Error(_));
        // `count` holds a string, which the lookup notices.
        assert_eq!(is_refused, line.starts_with("zunionstore"), "{line}");
    }
    world.words("del count");
    assert_eq!(world.block(&["zunionstore to 2 aggregate count"]), [Reply::Integer(1)]);
}

#[test]
fn lrem_refuses_the_smallest_count_once_all_nodes_do() {
    let mut world = world();
    let lrem = "lrem l -9223372036854775808 a";
    world.keyspace.set_level(level::REDIS_8);
    assert!(matches!(world.words(lrem), Reply::Error(_)));
    world.keyspace.set_level(BEFORE_REDIS_8);
    assert_eq!(world.words(lrem), Reply::Integer(1));
}

#[test]
fn idmpauto_ignores_the_order_of_fields_once_all_nodes_do() {
    for (level, entries) in [(level::REDIS_8, 2), (level::TRANSACTIONS, 1)] {
        let mut world = world();
        world.keyspace.set_level(level);
        world.words("xadd x idmpauto p * b 2 a 1");
        world.words("xadd x idmpauto p * a 1 b 2");
        assert_eq!(world.words("xlen x"), Reply::Integer(entries));
        world.words("xadd x idmpauto p * a 2 b 1");
        assert_eq!(world.words("xlen x"), Reply::Integer(entries + 1));
    }
}

#[test]
fn a_message_that_is_sent_again_after_an_upgrade_is_a_duplicate() {
    let mut world = world();
    world.keyspace.set_level(level::REDIS_8);
    world.words("xadd x idmpauto p * b 2 a 1");
    world.keyspace.set_level(level::TRANSACTIONS);
    world.words("xadd x idmpauto p * b 2 a 1");
    assert_eq!(world.words("xlen x"), Reply::Integer(1));
}
