//! A string in pages must behave as the same string in one piece.

use resp::Reply;

use crate::generator::Random;
use crate::world::World;

/// Several pages, and more than a string that is changed in one piece.
const LEN: usize = 20_000;

fn bytes(world: &mut World, key: &str) -> Vec<u8> {
    match world.words(&format!("get {key}")) {
        Reply::Bulk(bytes) => bytes.into_owned(),
        reply => panic!("{reply:?}"),
    }
}

/// A position near the border of two pages, which have 2,040 bytes.
fn position(random: &mut Random) -> usize {
    (random.below(11) * 2_040 + random.below(20)).saturating_sub(10)
}

#[test]
fn changed_parts_are_read_back_and_leave_copies_alone() {
    let (mut world, mut random) = (World::new(1), Random::new(5));
    let mut model = vec![0; LEN];
    world.run(&[b"set", b"k", &model]);
    for turn in 0..200 {
        let (before, at, value) = (model.clone(), position(&mut random), random.below(1 << 30));
        world.words("copy k copy replace");
        let (at, part, line) = match turn % 3 {
            0 => (at, value.to_string().into_bytes(), format!("setrange k {at} {value}")),
            1 => (model.len(), value.to_string().into_bytes(), format!("append k {value}")),
            _ => {
                let part = (value as i64).to_be_bytes().to_vec();
                (at, part, format!("bitfield k set i64 {} {value}", at * 8))
            }
        };
        world.words(&line);
        model.resize(model.len().max(at + part.len()), 0);
        model[at..at + part.len()].copy_from_slice(&part);
        assert!(bytes(&mut world, "k") == model, "{line}");
        assert!(bytes(&mut world, "copy") == before, "{line}");
    }
}

#[test]
fn readers_see_no_borders_of_pages() {
    let (mut paged, mut whole, mut random) = (World::new(1), World::new(1), Random::new(6));
    for _ in 0..30 {
        paged.words(&format!("setbit k {} 1", position(&mut random) * 8 + random.below(8)));
    }
    let string = bytes(&mut paged, "k");
    whole.run(&[b"set", b"source", &string]);
    // The result is in one piece, and `raw` as the other.
    whole.words("bitop or k source");
    let digest = |world: &World| world.keyspace.digest(0, keyspace::slot::slot_of(b"k"));
    assert_eq!(digest(&paged), digest(&whole));
    for world in [&paged, &whole] {
        assert!(bytes(&mut world.restored(), "k") == string);
    }
    assert!(bytes(&mut whole.restored(), "source") == string);
    let mut compare = |line: &str| assert!(paged.words(line) == whole.words(line), "{line}");
    for line in ["strlen k", "digest k", "dump k", "mget k none k", "incr k", "incrbyfloat k 1"] {
        compare(line);
    }
    for line in ["pfcount k", "set l a", "lcs k l", "rpush list l k", "sort list by * alpha get *"]
    {
        compare(line);
    }
    for operation in ["and", "xor", "one", "diff1"] {
        compare(&format!("bitop {operation} result l k"));
        compare("get result");
    }
    for _ in 0..300 {
        let [start, end] = [(); 2].map(|()| position(&mut random) * 8 + random.below(8));
        compare(&format!("getrange k {} {}", start / 8, end / 8));
        compare(&format!("bitcount k {start} {end} bit"));
        compare(&format!("bitpos k {} {start} {end} bit", end % 2));
        compare(&format!("bitfield_ro k get i64 {start} get u1 {end}"));
    }
    assert_eq!(paged.run(&[b"delifeq", b"k", &string[1..]]), Reply::Integer(0));
    assert_eq!(paged.run(&[b"delifeq", b"k", &string]), Reply::Integer(1));
}

#[test]
fn a_hyperloglog_may_be_in_pages() {
    let mut world = World::new(1);
    world.words("pfadd whole a");
    world.words("pfdebug todense whole");
    let string = bytes(&mut world, "whole");
    world.run(&[b"setrange", b"paged", b"0", &string]);
    for key in ["whole", "paged"] {
        world.words(&format!("pfadd {key} b c d"));
        assert_eq!(world.words(&format!("pfcount {key}")), Reply::Integer(4));
    }
    assert!(bytes(&mut world, "paged") == bytes(&mut world, "whole"));
}

#[test]
fn repeats_of_a_string_in_pages_are_spent_before_they_are_copied() {
    let mut world = World::new(1);
    world.words("setrange k 1000000 x");
    world.words(&format!("rpush list{}", " k".repeat(100_000)));
    for line in [format!("mget{}", " k".repeat(100_000)), "sort list by nosort get *".into()] {
        assert!(matches!(world.words(&line), Reply::Error(_)));
    }
}

/// A replica that was restored from a checkpoint shares nothing, and has to spend as much as the others.
#[test]
fn sort_takes_no_copies_of_a_key_for_repeats() {
    let mut world = World::new(1);
    let value = vec![b'x'; 1 << 20];
    world.run(&[b"set", b"string", &value]);
    world.run(&[b"hset", b"hash", b"field", &value]);
    // As repeats, the weights would take more than the steps of a command.
    for copy in 0..600 {
        world.words(&format!("copy string string{copy}"));
        world.words(&format!("copy hash hash{copy}"));
        world.words(&format!("rpush list {copy}"));
    }
    for by in ["string*", "hash*->field"] {
        let reply = world.words(&format!("sort list by {by} alpha limit 0 0"));
        assert_eq!(reply, Reply::Array(Vec::new()));
    }
}
