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

#[test]
fn a_long_text_is_not_divided_into_millions_of_words() {
    let (node, words) = (Standalone::start(&[]), "1 ".repeat(5 * MB));
    let (mut client, script) = (node.client(), format!("#!lua {words}\nreturn"));
    let before = node.process.peak_bytes() as usize;
    assert!(client.call(&["CONFIG", "SET", "save", &words]).is_error());
    assert!(client.call(&["EVAL", &script, "0"]).is_error());
    assert!(client.call(&["FUNCTION", "LOAD", &script]).is_error());
    let added = node.process.peak_bytes() as usize - before;
    assert!(added < 15 * words.len(), "it took {} MB", added / MB);
}

#[test]
fn lists_and_logs_have_only_the_beginning_of_a_long_name() {
    let (node, name) = (Standalone::start(&["slowlog-log-slower-than=0"]), "n".repeat(MB));
    let mut client = node.client();
    client.call(&["CLIENT", "SETNAME", &name]);
    client.call(&["CLIENT", "SETINFO", "lib-name", &name]);
    assert!(call(&mut client, "AUTH nobody secret").is_error());
    for line in ["CLIENT LIST", "ACL LOG", "SLOWLOG GET 1"] {
        let shown = call(&mut client, line).to_string();
        assert!(shown.contains(&name[..1024]) && !shown.contains(&name[..1025]), "{line}");
    }
    assert!(call(&mut client, "CLIENT GETNAME").text() == name);
}

/// Runs a command for each number up to `count`, which is `n` in its arguments.
fn repeat(client: &mut Client, count: usize, args: &str) {
    for first in (1..=count).step_by(1000) {
        let script = format!("for n = {first}, {} do redis.call({args}) end", first + 999);
        assert_eq!(client.call(&["EVAL", &script, "0"]), Value::Null);
    }
}

fn call(client: &mut Client, line: &str) -> Value {
    client.call(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn nor_is_one_of_very_many_short_elements() {
    let node = Standalone::start(&["memory-limit=200mb", "fsync=no"]);
    let mut client = node.client();
    repeat(&mut client, 400_000, "'geoadd', 'places', 1, n / 1e6, n");
    repeat(&mut client, 50_000, &format!("'rpush', 'list'{}", ", 1".repeat(100)));
    repeat(&mut client, 50_000, "'xadd', 'stream', n, 'f', 'v'");
    for group in 0..10 {
        call(&mut client, &format!("XGROUP CREATE stream {group} 0"));
        assert!(
            !call(&mut client, &format!("XREADGROUP GROUP {group} c STREAMS stream >")).is_error()
        );
    }
    for line in [
        "GEORADIUS places 1 0 900 km WITHCOORD WITHDIST WITHHASH",
        "GEORADIUS_RO places 1 0 900 km WITHCOORD WITHDIST WITHHASH",
        "XINFO STREAM stream FULL COUNT 0",
        "LPOP list 5000000",
        "EVAL redis.call('rpush','list',1)return#redis.call('lrange','list',0,-1) 0",
    ] {
        let reply = call(&mut client, line);
        assert!(is_oom(&reply), "{line}: {:.200}", reply.to_string());
        assert!(
            node.process.peak_bytes() < 200 * MB as u64,
            "{line}: {}",
            node.process.peak_bytes()
        );
    }
    assert_eq!(call(&mut client, "LPOP list 100000").items().len(), 100_000);
    assert_eq!(call(&mut client, "GEORADIUS places 1 0 900 km COUNT 9 ANY").items().len(), 9);
}

#[test]
#[ignore = "cargo xtask test"]
fn nor_is_that_of_a_query_with_many_columns() {
    let node = Standalone::start(&["memory-limit=300mb", "fsync=no"]);
    // A search that nearly fits is repeated for a minute.
    let mut client = Client::connect_within(node.port, 3 * LIMIT).expect("it listens");
    call(&mut client, "FT.CREATE i SCHEMA n NUMERIC");
    repeat(&mut client, 50_000, "'hset', n, 'n', n");
    for first in ["LOAD 1 @n", "GROUPBY 1 @n"] {
        let query = |columns| {
            let steps = (0..columns).map(|column| format!(" APPLY @n AS c{column}"));
            format!("FT.AGGREGATE i * {first}{}", steps.collect::<String>())
        };
        assert_eq!(call(&mut client, &query(3)).items().len(), 50_001, "{first}");
        assert!(is_oom(&call(&mut client, &query(35))), "{first}");
        assert!(node.process.peak_bytes() < 300 * MB as u64, "{}", node.process.peak_bytes());
    }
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
fn a_long_argument_is_not_repeated_for_each_key_of_several_shards() {
    let cluster = Cluster::start(3, 1, &["single-redis=yes"]);
    let mut client = Client::connect(cluster.ports()[0]).expect("it listens");
    let (name, keys) = ("n".repeat(MB), Vec::from_iter((0..1000).map(|n| n.to_string())).join(" "));
    call(&mut client, &format!(r#"JSON.SET 7 $ {{"{name}":1}}"#));
    let found = call(&mut client, &format!("JSON.MGET {keys} $.{name}"));
    assert_eq!(found.items()[6..8], [Value::Null, Value::Bulk(b"[1]".to_vec())]);
    let read = format!("XREADGROUP GROUP g {name} STREAMS {keys}{}", " >".repeat(1000));
    assert!(call(&mut client, &read).to_string().contains("are too long for so many streams"));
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
