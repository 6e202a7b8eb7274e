//! The tracer decodes streams between nodes equally well, whether it saw their start or not.

use std::collections::{BTreeMap, BTreeSet};

use compat_tests::cluster::Cluster;
use compat_tests::tracer::{Trace, Tracer, may_trace};
use serde_json::Value;

/// After this time, every stream has had a message from which the tracer can synchronize.
const WARM_UP_US: u64 = 500_000;

/// The messages in each direction of each connection: method, nodes, group, and text.
type Messages = BTreeMap<(String, bool), Vec<String>>;

fn messages(trace: &Trace, from_us: u64) -> Messages {
    let mut messages = Messages::new();
    for event in trace.events.iter().filter(|event| event["kind"] == "message") {
        if event["time_us"].as_u64().expect("a time") < from_us {
            continue;
        }
        let text = |name: &str| event[name].to_string();
        let words = ["method", "from", "to", "group", "text"].map(text).join(" ");
        let caller = event["caller"].as_str().expect("a connection").to_owned();
        let request = event["request"].as_bool().expect("a direction");
        messages.entry((caller, request)).or_default().push(words);
    }
    messages
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_late_tracer_shows_the_same_as_an_early_one() {
    if !may_trace("a_late_tracer_shows_the_same_as_an_early_one") {
        return;
    }
    let mut cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let node = format!("127.0.0.1:{}", cluster.nodes[leader].port + 10_000);
    let arguments = ["--node", &node, "--json", "--heartbeats"];
    let early = Tracer::start(&arguments);
    // Connections to a restarted node are new, so the early tracer sees them from the start.
    let follower = (leader + 1) % 3;
    cluster.kill_node(follower);
    cluster.start_node(follower);
    cluster.wait_until_ready();
    let mut client = cluster.client(leader);
    let mut write = |count: usize| {
        for number in 0..count {
            client.call(&["SET", &format!("k{number}"), "v"]);
        }
    };
    write(50);
    let late = Tracer::start(&arguments);
    write(400);
    std::thread::sleep(std::time::Duration::from_millis(700));
    write(400);
    let (late, early) = (late.stop(), early.stop());

    let first = late.events.iter().find_map(|event| event["time_us"].as_u64()).expect("an event");
    let (late_messages, early_messages) =
        (messages(&late, first + WARM_UP_US), messages(&early, 0));
    let new: Vec<_> = early.events.iter().filter(|event| is_opening_call(event)).collect();
    println!("{} directions, {} messages late", late_messages.len(), late.events.len());
    let mut compared = 0;
    for (direction, late) in &late_messages {
        let early = early_messages
            .get(direction)
            .unwrap_or_else(|| panic!("the early tracer missed {direction:?}"));
        let found = early.windows(late.len()).any(|window| window == late);
        assert!(found, "{direction:?} differs: late\n{late:#?}\nearly\n{early:#?}");
        compared += late.len();
    }
    assert!(compared > 800, "only {compared} messages were compared");
    assert!(!new.is_empty(), "the early tracer saw no new connection");
    // Each of the two followers received each write, possibly more than once.
    let appends = late.events.iter().filter(|event| event["commands"].as_u64() > Some(0));
    let entries: BTreeSet<(String, u64)> = appends
        .flat_map(|event| {
            let index = |name: &str| event[name].as_u64().expect("an index");
            (index("first")..=index("last")).map(|index| (event["to"].to_string(), index))
        })
        .collect();
    assert!(entries.len() >= 1600, "{} entries\n{}", entries.len(), late.text);
}

/// The tracer reports a call with its status only if it saw the call's headers.
fn is_opening_call(event: &Value) -> bool {
    event["kind"] == "call" && event["status"] == 0
}
