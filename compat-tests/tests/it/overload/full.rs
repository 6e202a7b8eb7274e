//! A process with too little memory refuses what does not fit, and goes on.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::random::{self, Random};
use compat_tests::resp::Value;
use compat_tests::standalone::{self, Standalone};
use compat_tests::{cgroup, http, wait};

use super::{MB, info};

const LIMIT: Duration = Duration::from_secs(60);

#[track_caller]
pub(super) fn expect_oom(reply: &Value) {
    assert!(
        matches!(reply, Value::Error(text) if text.starts_with("OOM ")),
        "{:.100}",
        reply.to_string()
    );
}

/// Stores values until that is refused, and returns their number.
pub(super) fn fill(client: &mut Client) -> usize {
    let value = "x".repeat(100_000);
    let refused = (0..5_000)
        .map(|n| (n, client.call(&["SET", &n.to_string(), &value])))
        .find(|(_, it)| it.is_error());
    let (count, error) = refused.expect("500 MB do not fit");
    expect_oom(&error);
    count
}

fn expect_full_until_keys_are_deleted(mut node: Standalone) {
    let mut client = node.client();
    let count = fill(&mut client);
    assert!(count > 1_200, "only {count} values of 100 KB fit into 256 MB");
    assert_eq!(client.call(&["STRLEN", "0"]).integer(), 100_000);
    wait::until_true("a warning", LIMIT, || {
        node.process.log().contains("has nearly used up its 256")
    });
    let (_, status) = standalone::admin(node.port, &["status"]);
    assert!(status.contains("has nearly used up its 256"), "{status}");
    (0..count / 2).for_each(|n| assert_eq!(client.call(&["DEL", &n.to_string()]).integer(), 1));
    wait::until_true("room", LIMIT, || !client.call(&["SET", "again", "1"]).is_error());
    node.process.expect_running();
}

#[test]
fn without_maxmemory_a_full_process_refuses_growth() {
    expect_full_until_keys_are_deleted(Standalone::start(&["memory-limit=256mb"]));
}

#[test]
fn values_that_are_deleted_here_and_there_make_room_for_those_of_another_size() {
    let node = Standalone::start(&["memory-limit=256mb", "fsync=no"]);
    let mut client = node.client();
    let (count, larger) = (fill(&mut client), "x".repeat(MB));
    for n in (0..count).filter(|n| n % 4 > 0) {
        assert_eq!(client.call(&["DEL", &n.to_string()]).integer(), 1);
    }
    for n in 0..count * 100_000 / 2 / MB {
        wait::until_true("room for a larger value", LIMIT, || {
            !client.call(&["SET", &format!("larger:{n}"), &larger]).is_error()
        });
    }
}

#[test]
fn values_that_one_command_deletes_here_and_there_return_their_memory() {
    const VALUES: usize = 1000;
    let node = Standalone::start(&["memory-limit=1gb", "maxmemory=500mb", "fsync=no"]);
    let (mut client, value) = (node.client(), "x".repeat(300_000));
    (0..VALUES).for_each(|n| assert!(!client.call(&["SET", &n.to_string(), &value]).is_error()));
    let deleted = (0..VALUES).filter(|n| n % 5 > 0).map(|n| n.to_string());
    client.call(&Vec::from_iter(["DEL".to_owned()].into_iter().chain(deleted)));
    wait::until_true("the memory to return", LIMIT, || {
        node.process.resident_bytes() < 200 * MB as u64
    });
}

#[test]
#[ignore = "cargo xtask test"]
fn the_remains_of_values_of_many_sizes_do_not_use_up_the_advised_memory() {
    let node = Standalone::start(&["maxmemory=300mb", "memory-limit=686mb", "fsync=no"]);
    let (mut client, mut random) = (node.client(), Random::new(random::seed()));
    for kb in [17, 21, 25, 33, 41, 49, 65, 81, 97, 129, 161] {
        let (value, name) = ("x".repeat(kb << 10), |number| format!("{kb}:{number}"));
        let is_stored = |number: &usize| !client.call(&["SET", &name(*number), &value]).is_error();
        let count = (0..).take_while(is_stored).count();
        let resident_mb = node.process.resident_bytes() as usize / MB;
        assert!(resident_mb < 560, "it takes {resident_mb} MB with values of {kb} KB");
        assert!(info(&mut client, "used_memory") > 290 * MB);
        let deleted = (0..count).filter(|_| random.below(12) > 0).map(name);
        client.call(&Vec::from_iter(["DEL".to_owned()].into_iter().chain(deleted)));
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn the_limit_of_its_cgroup_counts_without_a_setting() {
    let node = Standalone::start(&[]);
    let _limit = cgroup::Limit::memory(node.process.id(), 256 << 20);
    wait::until_true("it to know its limit", LIMIT, || {
        http::get(node.port, "/metrics")
            .is_some_and(|page| page.contains("ringfort_memory_limit_bytes 268435456"))
    });
    expect_full_until_keys_are_deleted(node);
}

#[test]
fn a_maxmemory_that_does_not_fit_is_warned_of() {
    let node = Standalone::start(&["memory-limit=256mb", "maxmemory=1gb"]);
    wait::until_true("a warning", LIMIT, || node.process.log().contains("lower maxmemory"));
    let (_, status) = standalone::admin(node.port, &["status"]);
    assert!(status.contains("lower maxmemory"), "{status}");
}

#[test]
fn what_can_never_fit_is_refused_and_the_connection_goes_on() {
    let node = Standalone::start(&["memory-limit=200mb"]);
    let (mut client, value) = (node.client(), "x".repeat(MB));
    expect_oom(&client.call(&["SET", "k", &value.repeat(150), "NX"]));
    expect_oom(&client.call(&["SET", "k", &value.repeat(100)]));
    assert_eq!(client.call(&["SET", "k", &value]).text(), "OK");
    for length in (10..=60).step_by(10).map(|mb| mb * MB) {
        let padded = client.call(&["SETRANGE", "paged", &(length - 1).to_string(), "x"]);
        assert_eq!(padded.integer(), length as i64);
    }
    expect_oom(&client.call(&["MGET", "paged", "paged"]));
    client.call(&["DEL", "paged"]);
    client.call(&["MULTI"]);
    (0..150).for_each(|n| drop(client.call(&["SET", &n.to_string(), &value])));
    let aborted = client.call(&["EXEC"]).to_string();
    assert!(aborted.contains("EXECABORT Transaction discarded because of: OOM"), "{aborted}");
    assert_eq!(client.call(&["DBSIZE"]).integer(), 1);
    assert!(node.process.peak_bytes() < 200 << 20, "{} MB", node.process.peak_bytes() >> 20);
}

#[test]
fn a_page_of_a_long_sorted_list_needs_no_memory_for_a_long_reply() {
    let node = Standalone::start(&["memory-limit=256mb"]);
    let mut client = node.client();
    let push = [vec!["RPUSH", "list"], vec!["7"; 10_000]].concat();
    (1..=100).for_each(|n| assert_eq!(client.call(&push).integer(), n * 10_000));
    let page = client.call(&["SORT", "list", "LIMIT", "0", "2"]);
    assert_eq!(page, Value::Array(vec![Value::Bulk(b"7".to_vec()); 2]));
}

#[test]
fn emptied_databases_take_none_of_maxmemory() {
    let node = Standalone::start(&["maxmemory=2mb"]);
    let mut client = node.client();
    for db in 0..16 {
        client.call(&["SELECT", &db.to_string()]);
        assert_eq!(client.call(&["SET", "k", "v"]).text(), "OK");
        client.call(&["DEL", "k"]);
    }
    assert!(info(&mut client, "used_memory") < 10_000);
}

#[test]
fn a_result_that_does_not_fit_is_refused_before_it_is_built() {
    let node = Standalone::start(&["memory-limit=256mb"]);
    let mut client = node.client();
    let document = format!("[{}1]", r#"{"a":[1]},"#.repeat(MB));
    let members = "for i = 1, 1e4 do local t = {} for j = 1, 1000 do t[j] = i * 1000 + j end \
        redis.call('SADD', 'k', unpack(t)) end";
    for command in [
        &["SETRANGE", "k", "500000000", "x"][..],
        &["JSON.SET", "k", "$", &document],
        &["EVAL", members, "1", "k"],
    ] {
        expect_oom(&client.call(command));
    }
    expect_oom(&client.call(&[vec!["SADD", "k"], vec!["a"; 1_800_000]].concat()));
    let padding = client.call(&["EVAL", "return redis.call('SETBIT', 'k', 4e9, 1)", "1", "k"]);
    expect_oom(&padding);
    wait::until_true("the memory of those commands to return to the system", LIMIT, || {
        !client.call(&["SETRANGE", "k", "30000000", "x"]).is_error()
    });
    assert_eq!(client.call(&["STRLEN", "k"]).integer(), 30_000_001);
    assert!(node.process.peak_bytes() < 256 << 20, "{} bytes", node.process.peak_bytes());
}

#[test]
fn the_names_that_clients_keep_have_a_limit() {
    let node = Standalone::start(&["memory-limit=256mb"]);
    let (mut other, name) = (node.client(), |n| format!("{n:04}{}", "x".repeat(100_000)));
    let tracking = ["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX"];
    for command in [&["SUBSCRIBE"][..], &["PSUBSCRIBE"], &["WATCH"], &tracking] {
        let mut client = node.client();
        let refusal =
            (0..2_000).map(|n| client.call(&[command, &[&name(n)]].concat())).find(Value::is_error);
        expect_oom(&refusal.expect("400 MB do not fit"));
        assert!(info(&mut other, "mem_clients_normal") > 16 * MB);
        assert_eq!(other.call(&["WATCH", "k"]).text(), "OK");
        drop(client);
        // It leaves the list of clients before its names are freed.
        wait::until_true("its names to go", LIMIT, || {
            let is_empty = |line: &str| line.contains(r#"account="names""#) && line.ends_with(" 0");
            http::get(node.port, "/metrics").is_some_and(|page| page.lines().any(is_empty))
        });
    }
}

#[test]
fn the_keys_that_clients_cache_have_a_limit() {
    let node = Standalone::start(&["memory-limit=256mb"]);
    let (mut client, mut target) = (node.client(), node.client());
    let id = target.call(&["CLIENT", "ID"]).integer().to_string();
    assert_eq!(client.call(&["CLIENT", "TRACKING", "ON", "REDIRECT", &id]).text(), "OK");
    (0..300).for_each(|n| drop(client.call(&["GET", &format!("{n}{}", "x".repeat(100_000))])));
    assert!((100..200).contains(&info(&mut client, "tracking_total_keys")));
}

#[test]
fn a_monitor_gets_the_beginning_of_a_large_value() {
    let node = Standalone::start(&["memory-limit=256mb"]);
    let (mut client, mut monitor) = (node.client(), node.client());
    assert_eq!(monitor.call(&["MONITOR"]).text(), "OK");
    assert_eq!(client.call(&["SET", "k", &"\0".repeat(30 * MB)]).text(), "OK");
    assert!(monitor.reply().unwrap().text().ends_with(r#" more bytes)""#));
    assert!(node.process.peak_bytes() < 256 << 20, "{} MB", node.process.peak_bytes() >> 20);
}

#[test]
fn many_patterns_share_a_large_message() {
    let node = Standalone::start(&["memory-limit=256mb"]);
    let mut subscribers = Vec::from_iter((0..100).map(|_| node.client()));
    for (number, subscriber) in subscribers.iter_mut().enumerate() {
        subscriber.call(&["PSUBSCRIBE", &format!("[c{number}]")]);
    }
    let message = "x".repeat(6 * MB);
    assert_eq!(node.client().call(&["PUBLISH", "c", &message]).integer(), 100);
    for (number, subscriber) in subscribers.iter_mut().enumerate() {
        let parts = Vec::from_iter(subscriber.reply().unwrap().items().iter().map(Value::text));
        assert!(parts == ["pmessage", &format!("[c{number}]"), "c", &message], "at {number}");
    }
    assert!(node.process.peak_bytes() < 256 << 20, "{} MB", node.process.peak_bytes() >> 20);
}
