//! Random calls: some with nonsensical arguments, some exactly as described in the command table.

use keyspace::across::Spread;
use keyspace::command::{Arg, ArgKind, all};
use keyspace::{Command, Run};
use proptest::prelude::*;

use super::{Store, pick};

/// Every command that can be in a log entry, with the words of its name.
fn commands() -> Vec<(Vec<&'static str>, &'static Command)> {
    let mut found = Vec::new();
    for command in all() {
        match command.run {
            Run::Container(inner) => {
                found.extend(inner.iter().map(|sub| (vec![command.spec.name, sub.spec.name], sub)));
            }
            _ => found.push((vec![command.spec.name], command)),
        }
    }
    // Scripts are never in a log.
    found.retain(|(_, command)| !matches!(command.run, Run::Draft(_)));
    found
}

/// Appends arguments as described in the table: every mandatory one, and some of the optional ones.
fn generate_args(args: &[Arg], random: &mut impl FnMut() -> u64, call: &mut Vec<String>) {
    let mut counts_keys = false;
    let mut keys = 0;
    for arg in args {
        if arg.optional && random().is_multiple_of(2) {
            continue;
        }
        let mut repeats = if arg.multiple { random() % 3 + 1 } else { 1 };
        if counts_keys {
            *call.last_mut().expect("the count") = repeats.to_string();
            keys = repeats;
        }
        counts_keys = ["numkeys", "numids", "numfields"].contains(&arg.name);
        // One for each key.
        if arg.name == "weight" {
            repeats = keys;
        }
        for repeat in 0..repeats {
            // Usually the keyword precedes the first value only.
            if repeat == 0 || arg.multiple_token || matches!(arg.kind, ArgKind::Block(_)) {
                call.extend(arg.token.map(str::to_owned));
            }
            match arg.kind {
                ArgKind::Key => call.push(pick("K", random())),
                // The row does not list the operations, as in Redis.
                ArgKind::String | ArgKind::Pattern => call.push(pick("V", random())),
                // Valid as a count, offset, time and database.
                ArgKind::Integer | ArgKind::Double => call.push("1".to_owned()),
                ArgKind::UnixTime => call.push(pick("A", random())),
                ArgKind::PureToken => {}
                ArgKind::OneOf(choices) => {
                    let choice = random() as usize % choices.len();
                    generate_args(&choices[choice..=choice], random, call);
                }
                ArgKind::Block(parts) => generate_args(parts, random, call),
            }
        }
    }
}

/// Arguments that are likely to expose bugs. No offset among them would allocate hundreds of
/// megabytes.
const EDGE_CASES: &[&[u8]] = &[
    b"",
    b"a",
    b"b",
    b"0",
    b"-1",
    b"1",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"18446744073709551615",
    b"1e4932",
    b"-inf",
    b"0x",
    b"nan",
    b"3.14",
    b"\x00\xff\r\n",
    b"[",
    b"*",
    b"[a-",
    b"\\",
    b"EX",
    b"PX",
    b"EXAT",
    b"PXAT",
    b"KEEPTTL",
    b"NX",
    b"XX",
    b"GT",
    b"LT",
    b"GET",
    b"PERSIST",
    b"DB",
    b"REPLACE",
    b"COUNT",
    b"MATCH",
    b"TYPE",
    b"LEN",
    b"IDX",
    b"MINMATCHLEN",
    b"WITHMATCHLEN",
    b"ASYNC",
    b"BIT",
    b"NOT",
    b"XOR",
    b"SET",
    b"INCRBY",
    b"u63",
    b"i64",
    b"#7",
    b"OVERFLOW",
    b"FAIL",
    b"LEFT",
    b"RIGHT",
    b"BEFORE",
    b"RANK",
    b"MAXLEN",
    b"BY",
    b"STORE",
    b"LIMIT",
    b"ALPHA",
    b"*->a",
    b"536870912",
    b"99999",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// An entry that panics would stop all replicas.
    #[test]
    fn nonsensical_calls_never_panic(
        seeds in proptest::collection::vec((any::<u16>(), any::<[u16; 9]>(), 0usize..7), 100),
    ) {
        let commands = commands();
        let mut store = Store::new();
        for (which, random, extra) in seeds {
            let (name, command) = &commands[usize::from(which) % commands.len()];
            let mut args: Vec<&[u8]> = name.iter().map(|word| word.as_bytes()).collect();
            let arity = command.spec.arity;
            let wanted = arity.unsigned_abs() as usize + if arity < 0 { extra } else { 0 };
            for at in args.len()..wanted {
                args.push(EDGE_CASES[usize::from(random[at % 9]) % EDGE_CASES.len()]);
            }
            let reply = store.run((which % 2) as u8, &args);
            prop_assert!(reply.ends_with("\r\n"));
            store.0.now_ms += 1;
        }
    }

    /// Handlers must accept calls as they are described in the table.
    #[test]
    fn handlers_accept_calls_as_described_in_the_table(seed: u64) {
        let mut state = seed;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state >> 33
        };
        let mut store = Store::new();
        for (name, command) in commands() {
            let mut call: Vec<String> = name.iter().map(|word| (*word).to_owned()).collect();
            generate_args(command.spec.args, &mut random, &mut call);
            let words: Vec<&str> = call.iter().map(String::as_str).collect();
            // In Redis' description both are optional, but they exclude each other.
            if words.contains(&"IDLETIME") && words.contains(&"FREQ") {
                continue;
            }
            // The table cannot say that the last arguments are a command, or that one is a binary header.
            if command.spec.spread == Spread::AtEarlierTime || words[0].starts_with("ringfort.restore-part") {
                continue;
            }
            let reply = store.words(0, &words);
            // A syntax error with more text is about a combination of arguments (XTRIM's LIMIT).
            prop_assert!(!reply.contains("syntax error\r"), "{words:?}: {reply}");
            prop_assert!(!reply.contains("number of arguments"), "{words:?}: {reply}");
            prop_assert!(!reply.contains("Unsupported"), "{words:?}: {reply}");
        }
    }
}
