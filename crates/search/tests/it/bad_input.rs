//! Limits, parameters, and the fuzz target on mutations of valid commands.

use crate::cluster::{Cluster, Fields, text};

#[test]
fn what_exceeds_a_limit_is_refused() {
    let mut cluster = Cluster::new(1, "SCHEMA t TEXT g TAG");
    let words: Vec<String> = (0..100_001).map(|number| format!("w0{number}")).collect();
    cluster.put(
        "k",
        Some(Fields::of([("t", text(words.join(" "))), ("g", text(words[..900].join(",")))])),
    );
    let doubled = "APPLY format('%s%s',@g,@g) AS g ".repeat(30);
    for (command, query, options, error) in [
        ("FT.SEARCH", "(".repeat(100_000), String::new(), "nested more than 256"),
        ("FT.SEARCH", "-~".repeat(100_000), "DIALECT 2".into(), "nested more than 256"),
        ("FT.SEARCH", "@t:".repeat(100_000), String::new(), "nested more than 256"),
        ("FT.SEARCH", "word ".repeat(100_000), String::new(), "more than 16384 conditions"),
        ("FT.SEARCH", "w0*".into(), String::new(), "more than 100000 words"),
        (
            "FT.SEARCH",
            "%%%w01234%%% ".repeat(100),
            "TIMEOUT 10".into(),
            "Timeout limit was reached",
        ),
        ("FT.SEARCH", "*".into(), "LIMIT 0 1000001".into(), "LIMIT exceeds maximum"),
        (
            "FT.AGGREGATE",
            "*".into(),
            format!("FILTER {}1", "!(".repeat(1000)),
            "nested more than 64",
        ),
        ("FT.AGGREGATE", "*".into(), "FILTER 1 ".repeat(65), "more than 64 steps"),
        ("FT.AGGREGATE", "*".into(), doubled, "longer than 16 MB"),
        (
            "FT.AGGREGATE",
            "*".into(),
            "APPLY split(@g) AS s GROUPBY 4 @s @s @s @s".into(),
            "Timeout limit was reached",
        ),
    ] {
        let reply = cluster.run(command, &query, &options, b"");
        assert!(reply[0].starts_with('-') && reply[0].contains(error), "{error}: {:?}", reply[0]);
    }
    // The deepest query that is allowed fits into a thread's stack.
    let deepest = format!("{}w01{}", "(w02 ".repeat(255), ")".repeat(255));
    assert_eq!(cluster.search(&deepest, "NOCONTENT DIALECT 2"), ["1", "k"]);
}

#[test]
fn a_parameter_is_never_read_as_a_query() {
    let mut cluster = Cluster::new(1, "SCHEMA t TEXT g TAG n NUMERIC");
    cluster.put(
        "secret",
        Some(Fields::of([("t", text("secret")), ("g", text("secret")), ("n", text("1"))])),
    );
    cluster.put("odd", Some(Fields::of([("g", text("x | secret}"))])));
    let found = |query, value: &str| {
        cluster.run("FT.SEARCH", query, "NOCONTENT DIALECT 2", value.as_bytes()).join(" ")
    };
    for value in
        ["*", "x|secret", "sec*", "%secre%", "-x", "$v", "\"secret\"", "x) | (secret", "w'*'"]
    {
        for query in ["$v", "@t:($v)", "@g:{$v}", "$v*"] {
            assert_eq!(found(query, value), "0", "{query} with {value}");
        }
        assert!(found("@n:[$v $v]", value).starts_with("-Invalid numeric value"), "{value}");
    }
    assert_eq!(found("@g:{$v}", "x | secret}"), "1 odd");
    assert_eq!(found("@g:{$v}", r"x\ \|\ secret\}"), "1 odd");
}

#[test]
fn mutations_of_valid_commands_do_not_panic() {
    let mut random = crate::random();
    let seeds = crate::fuzzed::SEEDS;
    assert!(seeds.iter().all(|seed| crate::fuzzed::run(seed.as_bytes())), "the seeds are valid");
    for _ in 0..40_000 {
        let mut input = seeds[random.usize(..seeds.len())].as_bytes().to_vec();
        for _ in 0..random.usize(1..4) {
            let (other, at) =
                (seeds[random.usize(..seeds.len())].as_bytes(), random.usize(..=input.len()));
            let (from, end) =
                (random.usize(..other.len()), input.len().min(at + random.usize(..4)));
            let piece = match random.u8(..4) {
                0 => vec![random.u8(..)],
                1 => [&b"18446744073709551615"[..], b"0", b"-1", b"inf", b"1e308", b"\\"]
                    [random.usize(..6)]
                .to_vec(),
                _ => other[from..other.len().min(from + random.usize(..12))].to_vec(),
            };
            input.splice(at..end, piece);
        }
        let ran = std::panic::catch_unwind(|| crate::fuzzed::run(&input));
        assert!(ran.is_ok(), "{}", input.escape_ascii());
    }
}
