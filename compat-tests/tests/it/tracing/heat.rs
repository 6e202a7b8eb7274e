//! `--heat` counts every command for its slot in the kernel, also within pipelines.

use std::collections::BTreeMap;

use compat_tests::cluster::Cluster;
use compat_tests::resp;
use compat_tests::tracer::{Tracer, may_trace};

/// Commands, each with the key that determines its slot, if there is one.
const COMMANDS: [(&[&str], Option<&str>); 9] = [
    (&["SET", "plain", "*3\r\n$3\r\nSET"], Some("plain")),
    (&["get", "plain"], Some("plain")),
    (&["MSET", "{tag}a", "1", "b{tag}{no}", "2"], Some("tag")),
    (&["GET", "{}empty{tag}"], Some("{}empty{tag}")),
    (&["PING", "plain"], None),
    (&["OBJECT", "ENCODING", "plain"], Some("plain")),
    (&["EVAL", "return 1", "1", "script"], Some("script")),
    (&["EVAL", "return 1", "0", "plain"], None),
    (&["BITOP", "AND", "{tag}c", "{tag}a", "{tag}d"], Some("tag")),
];

#[test]
#[ignore = "cargo xtask test: root"]
fn the_kernel_counts_every_command_for_its_slot() {
    if !may_trace("the_kernel_counts_every_command_for_its_slot") {
        return;
    }
    let cluster = Cluster::start(1, 1, &[]);
    let mut client = cluster.client(0);
    let mut expected = BTreeMap::new();
    let repeats = [1, 1, 5, 32];
    for key in COMMANDS.iter().filter_map(|(_, key)| *key) {
        let slot = client.call(&["CLUSTER", "KEYSLOT", key]).integer();
        *expected.entry(slot.to_string()).or_default() += repeats.iter().sum::<u64>();
    }
    let node = format!("127.0.0.1:{}", cluster.nodes[0].port + 10_000);
    let tracer = Tracer::start(&["--node", &node, "--heat", "--json"]);
    for repeat in repeats {
        let mut bytes = Vec::new();
        for (command, _) in COMMANDS.iter().cycle().take(COMMANDS.len() * repeat as usize) {
            resp::request(command, &mut bytes);
        }
        client.pipeline(&bytes, COMMANDS.len() * repeat as usize).expect("the node answers");
    }
    let trace = tracer.stop();
    let mut counted: BTreeMap<String, u64> = BTreeMap::new();
    for event in &trace.events {
        for (slot, count) in event["slots"].as_object().expect("slots with their counts") {
            *counted.entry(slot.clone()).or_default() += count.as_u64().expect("a count");
        }
    }
    assert_eq!(counted, expected, "{}", trace.text);
}
