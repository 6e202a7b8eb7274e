//! The tracer finds a command's first key at the position that the server's COMMAND reply gives.

use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;
use compat_tests::tracer::{Tracer, may_trace};

/// Arguments that are invalid for every command, so that none has an effect.
const WORDS: [&str; 5] = ["a1", "a2", "a3", "a4", "a5"];

/// The position of a command's first key, from its row of COMMAND or those of its subcommands.
fn first_key(row: &[Value]) -> i64 {
    let subcommands = row.get(9).map_or(&[][..], Value::items);
    let of_subcommands = subcommands.iter().map(|row| row.items()[3].integer());
    of_subcommands.chain([row[3].integer()]).max().unwrap_or(0)
}

#[test]
#[ignore = "cargo xtask test: root"]
fn the_first_key_is_at_the_position_that_the_server_reports() {
    if !may_trace("the_first_key_is_at_the_position_that_the_server_reports") {
        return;
    }
    let node = Standalone::start(&[]);
    let port = node.port.to_string();
    let table = node.client().call(&["COMMAND"]);
    let tracer = Tracer::start(&["--port", &port, "--json"]);
    let mut expected = Vec::new();
    for row in table.items().iter().map(Value::items) {
        let (name, flags) = (row[0].text(), row[2].items());
        // The position of their keys depends on the arguments.
        if flags.iter().any(|flag| flag.text() == "movablekeys") {
            continue;
        }
        let words: Vec<&str> = std::iter::once(name.as_str()).chain(WORDS).collect();
        // A new connection for each, because some commands change its state or close it.
        let _ = node.client().try_call(&words);
        let key = usize::try_from(first_key(row) - 1).ok().map(|place| WORDS[place]);
        expected.push((name.to_uppercase(), key.map(str::to_owned)));
    }
    let trace = tracer.stop();
    let mut seen = Vec::new();
    for event in trace.events.iter().filter(|event| event["kind"] == "command") {
        let name = event["command"].as_str().expect("a name").to_owned();
        seen.push((name, event["key"].as_str().map(str::to_owned)));
    }
    expected.sort();
    seen.sort();
    let wrong: Vec<_> = expected.iter().filter(|pair| !seen.contains(pair)).collect();
    assert!(expected.len() > 150, "only {} commands", expected.len());
    assert!(wrong.is_empty(), "wrong or missing in the trace: {wrong:?}");
}
