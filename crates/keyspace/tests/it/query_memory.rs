//! A query stays within its room, however often it names one large value, and leaves nothing out in silence.

use keyspace::slot::SLOTS;
use keyspace::{Call, Room, encode_ranges, lookup};
use resp::{Protocol, Reply};
use search::{Budget, Joined, Part, Request, Round};
use test_support::allocations::peak_bytes;

use crate::world::World;

const MB: usize = 1 << 20;
const ROOM_BYTES: usize = 24 * MB;

/// Three hashes and a document, each with a text `t` of one repeated word and a value `b` of 1 MB.
fn world() -> World {
    let (mut world, text, blob) = (World::new(1), "w ".repeat(20_000), "b".repeat(MB));
    world.keyspace.keep_indexes(|| {});
    let vector = "VECTOR FLAT 6 TYPE FLOAT64 DIM 32768 DISTANCE_METRIC L2";
    world.words(&format!("ringfort.index put h SCHEMA t TEXT n NUMERIC v {vector}"));
    world.words("ringfort.index put j ON JSON SCHEMA $.n AS n NUMERIC");
    for key in ["h1", "h2", "h3"] {
        world.run(&["hset", key, "t", &text, "b", &blob, "n", "1"].map(str::as_bytes));
    }
    world.run(&["json.set", "j", "$", &format!(r#"{{"n":1,"b":"{blob}"}}"#)].map(str::as_bytes));
    for index in world.keyspace.live_indexes() {
        while index.catch_up(&world.keyspace) {}
    }
    world
}

/// Runs a query, whose words are separated by `~`. `None`: it has asked for more room.
fn search(world: &World, line: &str) -> Option<Reply<'static>> {
    let (query, round) = (Vec::from_iter(line.split('~').map(str::as_bytes)), Round::default());
    let (slots, encoded) = (encode_ranges([(0, SLOTS - 1)]), round.encode());
    let args = [&[b"ringfort.search", &slots[..], &encoded], &query[..]].concat();
    let call = Call { command: lookup(&args).expect("it is a command"), args: &args, db: 0 };
    let run = || {
        let mut part = None;
        let mut keep = |reply: Reply<'_>| match reply {
            Reply::Bulk(bytes) => part = Part::decode(&bytes).ok(),
            other => panic!("{other:?} for {line:.100}"),
        };
        world.keyspace.read_within(&[call], world.now_ms, &Room::of(ROOM_BYTES), &mut keep).ok()?;
        let (request, budget) =
            (Request::parse(&query).expect(line), Budget::full().within(ROOM_BYTES));
        match search::join(&request, (&round, vec![part?]), Protocol::Resp2, &|_| true, &budget) {
            Ok(Joined::Reply(reply)) => Some(reply),
            other => {
                assert_eq!(other.err(), Some(search::Error::TooLarge));
                None
            }
        }
    };
    let (peak, reply) = peak_bytes(run);
    assert!(peak <= 2 * ROOM_BYTES, "{} MB for {line:.100}", peak / MB);
    reply
}

fn times(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect()
}

#[test]
fn a_word_may_stand_everywhere_for_each_operand() {
    let world = world();
    let queries = |count: usize| {
        let words = "w ".repeat(count);
        [
            format!("\"{words}\""),
            format!("{words}~SLOP~1"),
            format!("w (w{})~SLOP~1", "|w".repeat(count)),
            format!("w (w{})~SCORER~TFIDF", "|w".repeat(count)),
        ]
        .map(|query| format!("ft.search~h~{query}~NOCONTENT"))
    };
    assert!(queries(2).iter().all(|query| search(&world, query).is_some()));
    assert!(queries(1000).iter().all(|query| search(&world, query).is_none()));
}

#[test]
fn the_steps_of_a_pipeline_may_repeat_a_value() {
    let world = world();
    let pipelines = |count: usize| {
        let reducers = |call| times(count, |n| format!("~REDUCE~{call}~AS~r{n}"));
        let repeated = "~GROUPBY~1~@n~REDUCE~FIRST_VALUE~1~@b~AS~b";
        [
            format!("~GROUPBY~1~@n{}", reducers("FIRST_VALUE~1~@b")),
            format!("~GROUPBY~1~@n{}", reducers("FIRST_VALUE~3~@n~BY~@b")),
            format!("{repeated}~GROUPBY~0{}", reducers("FIRST_VALUE~1~@b")),
            format!("~GROUPBY~0{}", reducers("TOLIST~1~@b")),
            times(count, |n| format!("~APPLY~upper(@b)~AS~a{n}")) + "~FILTER~0",
            format!(
                "~APPLY~split('{}')~AS~k~GROUPBY~1~@k~REDUCE~FIRST_VALUE~1~@b~AS~b~GROUPBY~0~REDUCE~RANDOM_SAMPLE~2~@b~999",
                times(count, |n| format!("{n},")),
            ),
            format!(
                "~APPLY~split('{}')~AS~k~GROUPBY~1~@k~REDUCE~RANDOM_SAMPLE~2~@b~999",
                "a,".repeat(count)
            ),
        ]
        .map(|steps| format!("ft.aggregate~h~*~LOAD~1~@b{steps}"))
    };
    assert!(pipelines(1).iter().all(|pipeline| search(&world, pipeline).is_some()));
    assert!(pipelines(60).iter().all(|pipeline| search(&world, pipeline).is_none()));
}

#[test]
fn a_path_may_select_a_value_many_times() {
    let world = world();
    let returned = |count: usize, dialect| {
        let path = format!(r#"$["b"{}]"#, r#","b""#.repeat(count - 1));
        let reply =
            search(&world, &format!("ft.search~j~*~RETURN~3~{path}~AS~b~DIALECT~{dialect}"))?;
        let Reply::Array(items) = reply else { panic!("{reply:?}") };
        let Reply::Map(fields) = &items[2] else { panic!("{:?}", items[2]) };
        let [(_, Reply::Bulk(value))] = &fields[..] else { panic!("{fields:?}") };
        Some(value.len() / MB)
    };
    assert_eq!([returned(3, 3), returned(600, 3), returned(600, 2)], [Some(3), None, Some(1)]);
}

#[test]
fn a_long_path_needs_room_before_it_is_read() {
    let (mut world, script) = (world(), "return redis.pcall(unpack(ARGV)).err or 0");
    world.keyspace.set_own_memory(8 * ROOM_BYTES, false);
    let paths = |count: usize| {
        [format!("$['x'{}]", ",'x'".repeat(count)), format!("$[0{}]", ",0".repeat(2 * count))]
    };
    for (short, long) in paths(1_000).into_iter().zip(paths(1_000_000)) {
        let query = |path| format!("ft.search~j~*~RETURN~3~{path}~AS~b");
        assert!(
            search(&world, &query(&short)).is_some() && search(&world, &query(&long)).is_none()
        );
        let mut get =
            |path| world.run(&["eval", script, "0", "json.get", "j", path].map(str::as_bytes));
        assert_eq!(get(&short), Reply::Integer(0));
        assert!(matches!(get(&long), Reply::Bulk(text) if text.starts_with(b"OOM ")));
    }
}

#[test]
fn the_last_steps_of_a_query_in_a_script_have_the_room_of_its_draft() {
    let mut world = world();
    world.keyspace.set_own_memory(8 * ROOM_BYTES, false);
    let mut in_script = |count| {
        let reducers = times(count, |n| format!(" REDUCE FIRST_VALUE 1 @b AS r{n}"));
        let query = format!("ft.aggregate h * LOAD 1 @b LIMIT 0 1 GROUPBY 0{reducers}");
        let script = ["eval", "return redis.pcall(unpack(ARGV)).err or 0", "0"];
        world.run(&Vec::from_iter(script.into_iter().chain(query.split(' ')).map(str::as_bytes)))
    };
    assert_eq!(in_script(1), Reply::Integer(0));
    let (peak, reply) = peak_bytes(|| in_script(120));
    assert!(matches!(&reply, Reply::Bulk(text) if text.starts_with(b"OOM ")), "{reply:?}");
    assert!(peak <= 2 * ROOM_BYTES, "{} MB", peak / MB);
}

#[test]
fn a_parameter_may_be_used_many_times() {
    let (world, value) = (world(), "p".repeat(MB));
    let with_value = |line: String| search(&world, &format!("{line}~PARAMS~2~p~{value}~DIALECT~2"));
    assert!(with_value("ft.search~h~$p".into()).is_some());
    assert!(with_value(format!("ft.search~h~{}", "$p ".repeat(100))).is_none());
    let near = |count| {
        let (ranges, vector) = ("@v:[VECTOR_RANGE 1 $p] ".repeat(count), &value[..MB / 4]);
        search(&world, &format!("ft.search~h~{ranges}~PARAMS~2~p~{vector}~DIALECT~2"))
    };
    assert!(near(1).is_some() && near(400).is_none());
    assert!(with_value(format!("ft.aggregate~h~*~FILTER~0{}", "&&$p".repeat(100))).is_some());
}

#[test]
fn a_command_takes_no_more_to_read_than_it_weighs() {
    let repeated = ["1+", "@a+", "@a*@a+", "--------1+", "!1+", "log(@a)+", "''+", "@a^@a*@a||"];
    let expressions = repeated.map(|it| format!("APPLY~{}1", it.repeat(9_000)));
    let others = [
        format!("FILTER~{}1", times(9_000, |n| format!("@{n}+"))),
        format!("GROUPBY~9000{}", "~@".repeat(9_000)),
        format!("GROUPBY~0{}", "~REDUCE~COUNT~0".repeat(9_000)),
        format!("GROUPBY~0~REDUCE~SUM~1~{}", "a".repeat(MB)),
        format!("LOAD~1000{}", "~a".repeat(1_000)),
    ];
    for steps in expressions.into_iter().chain(others) {
        let line = format!("ft.aggregate~h~*~{steps}");
        let args = Vec::from_iter(line.split('~').map(str::as_bytes));
        let (peak, _) = peak_bytes(|| Request::parse(&args).is_ok());
        assert!((1..=Request::weigh(&args)).contains(&peak), "{peak} for {line:.60}");
    }
}

#[test]
fn long_expressions_need_room_before_they_are_read() {
    let (mut world, step) = (world(), format!("~FILTER~{}1", "@n+".repeat(50_000)));
    let query = |count| format!("ft.aggregate~h~*{}", step.repeat(count));
    assert!(search(&world, &query(1)).is_some() && search(&world, &query(60)).is_none());
    world.keyspace.set_own_memory(8 * ROOM_BYTES, false);
    let (script, query) = (["eval", "return redis.pcall(unpack(ARGV)).err", "0"], query(60));
    let args = Vec::from_iter(script.into_iter().chain(query.split('~')).map(str::as_bytes));
    let (peak, reply) = peak_bytes(|| world.run(&args));
    assert!(matches!(&reply, Reply::Bulk(text) if text.starts_with(b"OOM ")), "{reply:?}");
    assert!(peak <= 2 * ROOM_BYTES, "{} MB", peak / MB);
}

#[test]
fn the_definitions_of_all_indexes_have_a_limit() {
    let (mut world, filter) = (World::new(1), format!("1{}", "+1".repeat(20_000)));
    world.keyspace.set_own_memory(8 * ROOM_BYTES, false);
    let mut run = |line: &str| {
        let script = ["eval", "return redis.pcall(unpack(ARGV)).err or 0", "0"];
        world.run(&Vec::from_iter(script.into_iter().chain(line.split(' ')).map(str::as_bytes)))
    };
    let create = |n: usize| format!("ft.create {n} FILTER {filter} SCHEMA t TAG");
    let created = (0..40).take_while(|n| run(&create(*n)) == Reply::Integer(0)).count();
    assert!((10..30).contains(&created), "{created}");
    assert!(matches!(run(&create(99)), Reply::Bulk(text) if text.starts_with(b"OOM ")));
    assert_eq!([run("ft.dropindex 0"), run(&create(99))], [Reply::Integer(0), Reply::Integer(0)]);
}
