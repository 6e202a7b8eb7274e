//! Subscribers and tools at any node see one Redis.

use compat_tests::client::is_closed;
use rustix::process::Signal;

use super::*;

const SET_AND_PUBLISH: &str =
    "redis.call('incr',KEYS[#KEYS])~return~redis.call('publish','c',ARGV[1])";
const COUNT_AND_PUBLISH: &str = "redis.call('incr',KEYS[#KEYS]..'x')~return~redis.call('publish','c',redis.call('incr',KEYS[1]))";

fn call(client: &mut Client, line: &str) -> Value {
    send(client, line);
    client.reply().expect("the node answers")
}

fn subscriber(cluster: &Cluster, node: usize, line: &str) -> Client {
    let mut client = patient(cluster, node);
    call(&mut client, line);
    client
}

/// The content of the next message; `None`: the connection was closed.
fn next(subscriber: &mut Client) -> Option<String> {
    match subscriber.reply() {
        Ok(Value::Array(parts)) => parts.last().map(|last| last.text().to_string()),
        Err(error) if is_closed(&error) => None,
        other => panic!("no message: {other:?}"),
    }
}

fn expect_numbers(subscriber: &mut Client, numbers: impl Iterator<Item = usize>) {
    numbers.for_each(|number| assert_eq!(next(subscriber), Some(number.to_string())));
}

fn figure(client: &mut Client, line: &str, name: &str) -> u64 {
    let info = call(client, line).text().to_string();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|value| value.parse().ok()).expect("INFO has the field")
}

#[test]
fn messages_keep_their_order_however_and_wherever_they_are_sent() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let tags = tags(&cluster);
    let mut subscribers =
        [subscriber(&cluster, 1, "SUBSCRIBE c"), subscriber(&cluster, 2, "PSUBSCRIBE c*")];
    let way = |n: usize| match n % 5 {
        0 => vec![format!("PUBLISH c {n}")],
        1 => vec![format!("EVAL {SET_AND_PUBLISH} 1 {} {n}", tags[n % 3])],
        2 => vec![format!("EVAL {SET_AND_PUBLISH} 2 {} {} {n}", tags[0], tags[2])],
        3 => vec![format!("EVAL return~redis.call('publish','c',ARGV[1]) 0 {n}")],
        _ => vec![
            "MULTI".into(),
            format!("INCR {}", tags[n % 3]),
            format!("PUBLISH c {n}"),
            "EXEC".into(),
        ],
    };
    let mut pool = [0, 1, 2].map(|node| patient(&cluster, node));
    for n in 0..60 {
        let last = way(n).iter().map(|line| call(&mut pool[n % 3], line)).last().unwrap();
        let receivers = if let Value::Array(all) = last { all[1].clone() } else { last };
        assert_eq!(receivers, Value::Integer(2), "{:?}", way(n));
    }
    let lines: Vec<String> = (60..300).flat_map(way).collect();
    pool[0].pipeline(&encode(&lines), lines.len()).unwrap();
    subscribers.iter_mut().for_each(|it| expect_numbers(it, 0..300));
    assert_eq!(call(&mut pool[0], "PUBSUB NUMPAT"), Value::Integer(1));
    assert!(
        matches!(call(&mut pool[0], "PUBSUB NUMSUB c"), Value::Array(it) if it[1] == Value::Integer(1))
    );
}

#[test]
fn the_messages_of_scripts_on_one_key_have_the_order_of_its_writes() {
    const ROUNDS: usize = 50;
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let (tags, mut subscriber) = (tags(&cluster), subscriber(&cluster, 0, "SUBSCRIBE c"));
    std::thread::scope(|scope| {
        for node in (0..3).chain(0..3) {
            let mut client = patient(&cluster, node);
            let line = format!("EVAL {COUNT_AND_PUBLISH} 2 {} {}", tags[1], tags[node]);
            scope.spawn(move || (0..ROUNDS).for_each(|_| _ = call(&mut client, &line)));
        }
    });
    expect_numbers(&mut subscriber, 1..=6 * ROUNDS);
}

#[test]
fn a_burst_slows_its_publisher_and_loses_nothing() {
    const MESSAGES: usize = 400;
    let cluster = Cluster::start(2, 1, &["fsync=no", "client-output-buffer-limit=pubsub 0 0 0"]);
    let (mut subscriber, padding) = (subscriber(&cluster, 1, "SUBSCRIBE c"), "x".repeat(200_000));
    let lines: Vec<String> = (0..MESSAGES).map(|n| format!("PUBLISH c {n}{padding}")).collect();
    patient(&cluster, 0).pipeline(&encode(&lines), MESSAGES).unwrap();
    (0..MESSAGES).for_each(|n| assert!(next(&mut subscriber) == Some(format!("{n}{padding}"))));
}

#[test]
fn a_burst_to_many_subscribers_and_patterns_closes_none() {
    const MESSAGES: usize = 2_000;
    let cluster = Cluster::start(2, 1, &["single-redis=yes", "fsync=no", "raft-election-ms=1000"]);
    let mut subscribers: Vec<_> =
        (0..400).map(|_| subscriber(&cluster, 1, "SUBSCRIBE c")).collect();
    let patterns: Vec<String> = (0..20_000).map(|n| format!("PSUBSCRIBE other:{n}:*")).collect();
    let mut bystander = patient(&cluster, 1);
    pipeline(&mut bystander, &patterns);
    let counts = pipeline(&mut patient(&cluster, 0), &["PUBLISH c x"; MESSAGES]);
    assert_eq!(counts, vec![Value::Integer(400); MESSAGES]);
    (0..MESSAGES).for_each(|_| assert!(next(&mut subscribers[399]).is_some()));
    assert_eq!(call(&mut bystander, "PING").items()[0].text(), "pong");
}

#[test]
fn a_new_shard_gets_what_config_set_has_changed() {
    let mut cluster = Cluster::start(1, 1, SINGLE_REDIS);
    let settings = [("hash-max-listpack-entries", "9"), ("notify-keyspace-events", "xE")];
    for (name, value) in settings {
        assert_eq!(cluster.client(0).call(&["CONFIG", "SET", name, value]).text(), "OK");
    }
    cluster.add_shard();
    for (name, value) in settings {
        wait::until_true(name, PATIENCE, || {
            let found = cluster.client(1).call(&["CONFIG", "GET", name]);
            matches!(found, Value::Array(pair) if pair[1].text() == value)
        });
    }
}

#[test]
fn a_subscriber_stays_and_gets_each_message_once_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(1, 3, SINGLE_REDIS);
    let leader = cluster.leader(0);
    let mut subscriber = subscriber(&cluster, (leader + 1) % 3, "SUBSCRIBE c");
    let mut client = patient(&cluster, (leader + 2) % 3);
    let line = format!("EVAL {COUNT_AND_PUBLISH} 1 n");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..600).for_each(|_| assert_eq!(call(&mut client, &line), Value::Integer(1)))
        });
        expect_numbers(&mut subscriber, 1..=100);
        cluster.kill_node(leader);
        expect_numbers(&mut subscriber, 101..=600);
    });
}

#[test]
fn a_frozen_node_stops_no_publisher_and_closes_its_subscribers_although_the_publisher_dies() {
    let mut cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [mut served, mut frozen] = [1, 2].map(|node| subscriber(&cluster, node, "SUBSCRIBE c"));
    let mut client = patient(&cluster, 0);
    cluster.signal(2, Signal::STOP);
    (0..10).for_each(|n| _ = call(&mut client, &format!("PUBLISH c {n}")));
    assert_eq!(figure(&mut client, "INFO", "pubsub_clients"), 1);
    assert_eq!(figure(&mut client, "INFO clients", "silent_peers"), 1);
    for line in ["CLIENT PAUSE 1", "CLIENT KILL TYPE replica", "CLIENT UNBLOCK 1"] {
        assert!(
            matches!(call(&mut client, line), Value::Error(it) if it.contains("did not answer"))
        );
    }
    cluster.kill_node(0);
    cluster.signal(2, Signal::CONT);
    expect_numbers(&mut served, 0..10);
    assert!(std::iter::from_fn(|| next(&mut frozen)).count() < 10);
}

#[test]
fn connections_and_statistics_are_the_clusters() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [mut admin, mut worker, mut monitor] = [0, 1, 2].map(|node| patient(&cluster, node));
    let Value::Integer(id) = call(&mut worker, "CLIENT ID") else { panic!("no id") };
    for line in ["CONFIG SET slowlog-log-slower-than 0", "CONFIG RESETSTAT", "SLOWLOG RESET"] {
        assert_eq!(call(&mut admin, line).text(), "OK");
    }
    call(&mut monitor, "MONITOR");
    call(&mut worker, "STRLEN seen");
    assert!(monitor.reply().unwrap().text().ends_with(r#""STRLEN" "seen""#));
    assert!(call(&mut admin, "INFO commandstats").text().contains("cmdstat_strlen:calls=1,"));
    assert!(!call(&mut admin, "INFO node commandstats").text().contains("strlen"));
    send(&mut admin, "SLOWLOG GET -1");
    assert!(admin.frames(1).unwrap().contains("STRLEN"));
    for (line, unblocked) in [("BLPOP nothing 0", Value::Null), ("WAIT 5 0", Value::Integer(0))] {
        send(&mut worker, line);
        wait::until_true("the worker blocks", PATIENCE, || {
            figure(&mut admin, "INFO", "blocked_clients") == 1
        });
        assert_eq!(call(&mut admin, &format!("CLIENT UNBLOCK {id}")), Value::Integer(1));
        assert_eq!(worker.reply().unwrap(), unblocked);
    }
    call(&mut admin, "CLIENT PAUSE 100000 WRITE");
    send(&mut worker, "SET paused 1");
    wait::until_true("the worker pauses", PATIENCE, || {
        figure(&mut admin, "INFO", "blocked_clients") == 1
    });
    call(&mut admin, "CLIENT UNPAUSE");
    assert_eq!(worker.reply().unwrap().text(), "OK");
    for node in 0..3 {
        call(&mut patient(&cluster, node), "AUTH nobody wrong");
    }
    let denied = call(&mut admin, "ACL LOG");
    assert!(matches!(denied.items(), [only] if only.items()[1] == Value::Integer(3)), "{denied}");
    assert!(call(&mut admin, "CLIENT LIST").text().contains(&format!("id={id} ")));
    assert_eq!(call(&mut admin, &format!("CLIENT KILL ID {id}")), Value::Integer(1));
    assert_eq!(next(&mut worker), None);
}

#[test]
fn invalidations_are_redirected_to_a_client_of_another_node() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [mut reader, mut target, mut writer] = [0, 1, 2].map(|node| patient(&cluster, node));
    let Value::Integer(id) = call(&mut target, "CLIENT ID") else { panic!("no id") };
    call(&mut target, "SUBSCRIBE __redis__:invalidate");
    assert!(matches!(call(&mut reader, "CLIENT TRACKING ON REDIRECT 5"), Value::Error(_)));
    assert_eq!(call(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {id}")).text(), "OK");
    let key = &tags(&cluster)[0];
    call(&mut reader, &format!("GET {key}"));
    call(&mut writer, &format!("SET {key} 1"));
    while !target.frames(1).unwrap().contains(key) {}
    drop(target);
    wait::until_true("the redirect is broken", PATIENCE, || {
        send(&mut reader, "CLIENT TRACKINGINFO");
        reader.frames(1).unwrap().contains("broken_redirect")
    });
}

#[test]
fn a_node_that_was_down_gets_what_config_set_has_changed_and_wait_counts_it() {
    let mut cluster = Cluster::start(1, 3, SINGLE_REDIS);
    let [asked, absent] = [1, 2].map(|after| (cluster.leader(0) + after) % 3);
    let mut client = patient(&cluster, asked);
    call(&mut client, "SET a 1");
    assert_eq!(call(&mut client, "WAIT 2 0"), Value::Integer(2));
    for value in ["7", "8", "9"] {
        call(&mut client, &format!("CONFIG SET set-max-intset-entries {value}"));
        let seen = call(&mut patient(&cluster, absent), "CONFIG GET set-max-intset-entries");
        assert_eq!(seen.items()[1].text(), value);
    }
    cluster.kill_node(absent);
    assert_eq!(call(&mut client, "CONFIG SET notify-keyspace-events Ex").text(), "OK");
    call(&mut client, "SET a 2");
    assert_eq!(call(&mut client, "WAIT 2 50"), Value::Integer(1));
    cluster.start_node(absent);
    cluster.wait_for_node(absent);
    let setting = call(&mut patient(&cluster, absent), "CONFIG GET notify-keyspace-events");
    assert!(matches!(setting, Value::Array(pair) if pair[1].text() == "xE"));
}
