//! Commands on streams, JSON and the probabilistic types, and scripts, whose output or work multiplies.
//!
//! A case is some commands, separated by ` ; `. In a word, `<text*N>` stands for N times the text, with `_` for the end
//! of a word, and with `#` for the number of the repetition.

use keyspace::Allowance;
use keyspace::entry::GrowthLimits;
use resp::Reply;

use crate::world::World;

const BYTES: &str = "ERR the result would be more than 128 MB larger";
const WORK: &str = "ERR the command would keep the shard busy";

const PENDING: &str =
    "XADD k 1 f <x*1000000> ; XGROUP CREATE k g 0 ; XREADGROUP GROUP g c STREAMS k >";
const LONG_CONSUMER: &str = "<XADD_k_*_f_v_;_*200>XGROUP CREATE k g 0 ; \
                             XREADGROUP GROUP g <c*1000000> STREAMS k >";
const ARRAYS: &str = "JSON.SET k $ [<[],*200>[]]";
const LONG_STRING: &str = "JSON.SET k $ [\"<x*1000000>\"]";

/// The setup, the command, and its error.
const REFUSED: &[(&str, &str, &str)] = &[
    (PENDING, "XCLAIM k g d 0 <1_*200>FORCE", BYTES),
    (PENDING, "XREAD STREAMS <k_*200><0_*199>0", BYTES),
    (PENDING, "XREADGROUP GROUP g c STREAMS <k_*200><0_*199>0", BYTES),
    (PENDING, "XREADGROUP GROUP g d CLAIM 0 STREAMS <k_*200><>_*199>>", BYTES),
    (PENDING, "XREADGROUP GROUP g <d*1000000> STREAMS <k_*200><0_*199>0", BYTES),
    (LONG_CONSUMER, "XPENDING k g - + 200", BYTES),
    (LONG_CONSUMER, "XINFO STREAM k FULL COUNT 0", BYTES),
    ("XADD k 1 <f_v_*20000>f v", "XDEL k <2_*5000>1", WORK),
    (ARRAYS, "JSON.SET k $[*] \"<x*1000000>\"", BYTES),
    (ARRAYS, "JSON.MERGE k $[*] \"<x*1000000>\"", BYTES),
    (ARRAYS, "JSON.MSET k $[0] 1 k $[*] \"<x*1000000>\"", BYTES),
    (ARRAYS, "JSON.ARRAPPEND k $[*] \"<x*1000000>\"", BYTES),
    (ARRAYS, "JSON.TYPE k $[?(<@||*400000>@)]", BYTES),
    (LONG_STRING, "JSON.RESP k $[<0,*200>0]", BYTES),
    (LONG_STRING, "JSON.STRAPPEND k $[<0,*20000>0] \"y\"", WORK),
    ("JSON.SET k $ [\"<x*2000000>\"]", "JSON.GET k $[?(@=~\"x{300}y\")]", WORK),
    ("JSON.SET k $ <[*100>1<]*100>", "JSON.GET k INDENT <x*100000> $", BYTES),
    ("BF.RESERVE k 0.01 1 EXPANSION 200000000", "BF.MADD k a b", BYTES),
    ("CF.RESERVE k 8192 EXPANSION 32768", "CF.INSERT k ITEMS <#_*100><a_*9>a", BYTES),
    ("CMS.INITBYDIM k 1 100000", "CMS.INCRBY k a 1 <x*100000> 1", WORK),
    ("CMS.INITBYDIM k 1 100000", "CMS.QUERY k <x*100000>", WORK),
    ("CMS.INITBYDIM k 100000 1", "CMS.MERGE k 3000 <k_*2999>k", WORK),
    ("TOPK.RESERVE k 1 1 100000 1", "TOPK.COUNT k <x*100000>", WORK),
    ("TOPK.RESERVE k 100000", "TOPK.QUERY k <a_*20000>a", WORK),
    (LARGE_DIGEST, "TDIGEST.MERGE k 1000 <k_*999>k", BYTES),
    (LARGE_DIGEST, "TDIGEST.CDF k <1_*60000>1", WORK),
];

const LARGE_DIGEST: &str = "TDIGEST.CREATE k COMPRESSION 1000000 ; TDIGEST.ADD k <#_*10000>0";

/// Writes that spend while they work. They run late in an entry, where they reach their limit much sooner.
const REFUSED_HALFWAY: &[(&str, &str)] = &[
    ("TOPK.RESERVE k 1 1 100 1 ; TOPK.INCRBY k a 100000", "TOPK.INCRBY k c 1 b 100000"),
    ("BF.RESERVE k 1e-300 1000", "BF.MADD k <#_*100>a"),
    ("CF.RESERVE k 64 MAXITERATIONS 5000 ; CF.ADD k a", "CF.INSERT k ITEMS <#_*1000>a"),
    ("TDIGEST.CREATE k ; TDIGEST.ADD k <#_*100>0", "TDIGEST.MERGE k 500 <k_*499>k"),
    ("JSON.SET k $ <[*40>1<]*40>", "JSON.DEL k $..*..*..*..*..a"),
];

/// Writes whose worst case is far beyond the budget, and what they take is not.
const ACCEPTED: &[&str] = &[
    "TOPK.RESERVE k 10 1000 7 0.9 ; TOPK.INCRBY k <#_100000_*100>a 1",
    "BF.RESERVE k 0.01 10 EXPANSION 1 ; BF.MADD k <#_*3000>a ; BF.MEXISTS k <#_*3000>a",
    "CF.RESERVE k 10000 MAXITERATIONS 65535 BUCKETSIZE 4 EXPANSION 2 ; CF.INSERT k ITEMS <#_*20000>a",
    "XADD k 1 <f*100> v ; XGROUP CREATE k g 0 ; XREADGROUP GROUP g c CLAIM 0 STREAMS k k > 0 ; \
     XAUTOCLAIM k g d 0 0 ; XCLAIM k g c 0 1 1",
];

#[test]
fn a_command_that_multiplies_is_refused_and_changes_nothing() {
    for (setup, command, error) in REFUSED {
        assert_refused(&mut prepared(setup), command, error);
    }
}

#[test]
fn a_write_that_is_refused_halfway_changes_nothing() {
    for (setup, command) in REFUSED_HALFWAY {
        let mut world = prepared(&format!("{setup} ; CMS.INITBYDIM deep 1 100000"));
        for _ in 0..2 {
            assert_refused(&mut world, "CMS.INCRBY deep <x*100000> 1", WORK);
        }
        assert_refused(&mut world, command, WORK);
    }
}

#[test]
fn a_write_within_its_budget_does_the_same_as_without_one() {
    for commands in ACCEPTED {
        let mut lifted = World::new(1);
        lifted.keyspace.replace_allowance(Allowance::UNLIMITED);
        run(&mut lifted, commands);
        assert_eq!(prepared(commands).digests(), lifted.digests(), "{commands}");
    }
}

#[test]
fn many_items_of_an_array_are_deleted_at_once() {
    let mut world = prepared("JSON.SET k $ [<#,*200000>7] ; JSON.DEL k $[0:200000]");
    assert_eq!(world.words("JSON.GET k"), Reply::Bulk(b"[7]".into()));
    run(&mut world, "JSON.SET k $ [0,[0,2,0],0,{\"b\":[0,3]},0,5] ; JSON.DEL k $..[0,2]");
    assert_eq!(world.words("JSON.GET k"), Reply::Bulk(b"[[2],{\"b\":[3]},0,5]".into()));
}

#[test]
fn many_ids_do_not_ask_each_of_many_groups() {
    let mut world = prepared(
        "<XADD_k_1-#_f_v_;_*3000><XGROUP_CREATE_k_#_$_;_*3000>XCLAIM k 7 c 0 1-5 1-2000 FORCE",
    );
    assert_eq!(run(&mut world, "XDELEX k ACKED IDS 3 1-2000 1-6 1-5"), integers(&[2, 1, 2]));
    assert_eq!(world.words("XTRIM k MAXLEN 0 ACKED"), Reply::Integer(2997));
    run(&mut world, "XDELEX k DELREF IDS 100000 <1-#_*99999>1-5");
    assert_eq!(world.words("XPENDING k 7 - + 10"), Reply::Array(Vec::new()));
}

/// Short commands that make large sketches, each after its setup.
const LARGE_SKETCHES: [(&str, &str); 7] = [
    ("SET a b", "BF.RESERVE k 0.01 1000000"),
    ("SET a b", "BF.INSERT k CAPACITY 1000000 ITEMS a"),
    ("BF.RESERVE k 0.01 1 EXPANSION 1000000", "BF.MADD k a b"),
    ("SET a b", "CF.RESERVE k 1000000"),
    ("CF.RESERVE k 1024 EXPANSION 1024", "CF.INSERT k ITEMS a a a a a"),
    ("SET a b", "CMS.INITBYDIM k 100000 5"),
    ("SET a b", "TOPK.RESERVE k 50000"),
];

#[test]
fn a_pipeline_of_writes_that_expand_is_refused_at_the_limit() {
    let cases = [
        (LARGE_DIGEST, "TDIGEST.MERGE m 1 k"),
        (ARRAYS, "JSON.SET k $[*] \"<x*1000>\""),
        (ARRAYS, "JSON.ARRAPPEND k $[*] \"<x*1000>\""),
    ];
    for (setup, command) in LARGE_SKETCHES.into_iter().chain(cases) {
        let mut world = prepared(setup);
        world.keyspace.begin_entry(GrowthLimits { max: Some(100_000), ceiling: None });
        assert_eq!(error_of(&run(&mut world, command)), "", "{command}");
        assert!(error_of(&run(&mut world, command)).starts_with("OOM"), "{command}");
    }
}

#[test]
fn no_sketch_or_document_goes_beyond_the_ceiling() {
    let cases = [
        ("SET a b", "JSON.SET k $ [<{},*1000>1]"),
        ("JSON.SET k $ []", "JSON.ARRAPPEND k $ <{}_*2000>1"),
        (ARRAYS, "JSON.SET k $[*] \"<x*1000>\""),
    ];
    let limits = GrowthLimits { max: None, ceiling: Some(100_000) };
    for (setup, command) in LARGE_SKETCHES.into_iter().chain(cases) {
        let mut world = prepared(setup);
        world.keyspace.begin_entry(limits);
        assert_refused(&mut world, command, "OOM");
    }
    let mut world = prepared("SET a b");
    world.keyspace.begin_entry(limits);
    assert_eq!(
        error_of(&run(&mut world, r#"JSON.SET k $ "\\\"<{},*1000>""#)),
        "",
        "it is only text"
    );
}

#[test]
fn no_consumer_goes_beyond_the_ceiling() {
    let mut world = prepared("<XADD_k_*_f_v_;_*100>XGROUP CREATE k g 0");
    world.keyspace.begin_entry(GrowthLimits { max: None, ceiling: Some(1_000) });
    assert_refused(&mut world, "XREADGROUP GROUP g c STREAMS k >", "OOM");
    for options in ["COUNT 10", "COUNT 85 NOACK", ""] {
        let command = format!("XREADGROUP GROUP g c {options} STREAMS k >").replace("  ", " ");
        assert_eq!(error_of(&run(&mut world, &command)), "", "{command}");
    }
}

#[test]
fn consumers_are_refused_only_far_beyond_the_limit() {
    let mut world = prepared("<XADD_k_*_f_v_;_*100>XGROUP CREATE k g 0 ; XGROUP CREATE k h 0");
    world.keyspace.begin_entry(GrowthLimits { max: Some(1_000 - (128 << 20)), ceiling: None });
    assert_eq!(error_of(&run(&mut world, "XREADGROUP GROUP g c STREAMS k >")), "");
    assert!(error_of(&run(&mut world, "XREADGROUP GROUP h c STREAMS k >")).starts_with("OOM"));
}

#[test]
fn a_script_cannot_multiply_a_string_outside_of_its_memory() {
    const MANY: &str = "local s, t = string.rep('x', 1e6), {} for i = 1, 200 do t[i] = s end";
    let cases = [
        ("for i = 1, 200 do t[i] = {err = s} end return t", "reply is too long"),
        ("return redis.call('RPUSH', 'k', unpack(t))", "arguments are too long"),
        ("return cmsgpack.pack(t)", "too long"),
        ("return struct.unpack(string.rep('c1', 9000), s)", "too many results"),
    ];
    for (script, error) in cases {
        let reply = World::new(1).run(&[b"EVAL", format!("{MANY} {script}").as_bytes(), b"0"]);
        assert!(error_of(&reply).contains(error), "{script}: {}", error_of(&reply));
    }
}

fn assert_refused(world: &mut World, command: &str, error: &str) {
    let before = world.digests();
    let reply = run(world, command);
    assert!(error_of(&reply).starts_with(error), "{command}: {}", error_of(&reply));
    assert_eq!(world.digests(), before, "{command}");
}

/// A keyspace after these commands, at the beginning of an entry.
fn prepared(commands: &str) -> World {
    let mut world = World::new(1);
    for command in expanded(commands).split(" ; ") {
        world.keyspace.begin_entry(GrowthLimits::default());
        assert_eq!(error_of(&world.words(command)), "", "{commands}");
    }
    world.keyspace.begin_entry(GrowthLimits::default());
    world
}

/// Returns the last reply.
fn run(world: &mut World, commands: &str) -> Reply<'static> {
    expanded(commands).split(" ; ").fold(Reply::Null, |_, command| world.words(command))
}

fn expanded(commands: &str) -> String {
    let mut parts = commands.split('<');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (inside, rest) = part.split_at(part[1..].find('>').expect("a repetition ends") + 1);
        let (repeated, count) = inside.rsplit_once('*').expect("a repetition has a count");
        let (repeated, count) = (repeated.replace('_', " "), count.parse().expect("a count"));
        match repeated.contains('#') {
            true => text.extend((0..count).map(|at| repeated.replace('#', &at.to_string()))),
            false => text += &repeated.repeat(count),
        }
        text += &rest[1..];
    }
    text
}

/// Empty if it is none.
fn error_of<'r>(reply: &'r Reply<'_>) -> &'r str {
    if let Reply::Error(text) = reply { text } else { "" }
}

fn integers(numbers: &[i64]) -> Reply<'static> {
    Reply::Array(numbers.iter().copied().map(Reply::Integer).collect())
}
