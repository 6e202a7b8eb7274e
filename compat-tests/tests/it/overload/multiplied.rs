//! Commands that take far more memory than their arguments and their keys.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::{MB, info};

const LIMIT: Duration = Duration::from_secs(60);

fn is_oom(reply: &Value) -> bool {
    reply.is_error() && reply.to_string().contains("OOM ")
}

#[test]
fn a_reply_is_not_built_without_the_memory_for_it() {
    let node = Standalone::start(&["memory-limit=200mb"]);
    let mut client = node.client();
    client.call(&["JSON.SET", "nested", "$", &format!("[{}]", ["[1]"; 1000].join(","))]);
    let mut indented = |by| client.call(&["JSON.GET", "nested", "INDENT", &" ".repeat(by), "$"]);
    assert_eq!(indented(1000).text().len() / 1000, 7006);
    assert!(is_oom(&indented(18_000)));
    assert!(node.process.peak_bytes() < 200 * MB as u64, "{}", node.process.peak_bytes());
}

fn block_on(client: &mut Client, keys: usize) -> Value {
    let keys = (0..keys).map(|key| key.to_string());
    client
        .call(&["BLPOP".into()].into_iter().chain(keys).chain(["0.01".into()]).collect::<Vec<_>>())
}

#[test]
fn a_client_blocks_only_on_as_many_keys_as_fit() {
    let node = Standalone::start(&["memory-limit=200mb"]);
    assert!(is_oom(&block_on(&mut node.client(), 400_000)));
    assert_eq!(block_on(&mut node.client(), 50_000), Value::Null);
}

#[test]
fn keys_of_several_shards_take_more() {
    let cluster = Cluster::start(3, 1, &["single-redis=yes", "memory-limit=200mb"]);
    let mut client = Client::connect(cluster.ports()[0]).expect("it listens");
    assert!(is_oom(&block_on(&mut client, 50_000)));
    assert_eq!(block_on(&mut client, 500), Value::Null);
}

#[test]
fn compiled_scripts_do_not_pile_up_and_are_dropped_when_nobody_calls_them() {
    let node = Standalone::start(&["fsync=no"]);
    let (mut client, text) = (node.client(), "x".repeat(MB));
    for number in 0..80 {
        let script = format!("return #'{number:02}{text}'");
        assert_eq!(client.call(&["EVAL", &script, "0"]).integer(), MB as i64 + 2);
        assert!(info(&mut client, "used_memory_lua") < 48 * MB, "after {number} scripts");
    }
    wait::until_true("the state to be dropped", LIMIT, || {
        info(&mut client, "used_memory_lua") < 2 * MB
    });
}
