//! What is slow or dead holds up only the commands on its keys.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use compat_tests::client::is_closed;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;
use compat_tests::{http, timing, wait};

use super::{PATIENCE, SINGLE_REDIS, ask, meanwhile, patient, pipeline, send, tags};

#[test]
#[ignore = "cargo xtask test"]
fn a_pipeline_of_short_scripts_gives_nobody_busy() {
    let cluster = Cluster::start(3, 1, &[SINGLE_REDIS, &["busy-reply-threshold=500"]].concat());
    let [a, b, _] = &tags(&cluster)[..] else { panic!("three shards") };
    let spin = "for~n=1,1e6~do~end~redis.call('incr',KEYS[1])";
    let script = format!("EVAL {spin}return~redis.call('incr',KEYS[2]) 2 {a} {b}");
    let (mut runner, mut stranger) = (patient(&cluster, 0), patient(&cluster, 1));
    let mut refusals = Vec::new();
    let read =
        || refusals.extend(Some(ask(&mut stranger, &format!("GET {a}"))).filter(Value::is_error));
    let replies = meanwhile(read, || pipeline(&mut runner, &vec![script; 400]));
    assert!(replies.iter().map(Value::integer).eq(1..=400));
    timing::expect(refusals.is_empty(), &format!("{refusals:?}"));
}

/// Each script begins at the shard of its declared key, and half of them turn out to need another one.
#[test]
#[ignore = "cargo xtask test"]
fn a_burst_of_scripts_with_undeclared_keys_runs_each_a_few_times() {
    const SCRIPTS: usize = 600;
    let cluster = Cluster::start(2, 1, SINGLE_REDIS);
    let [a, b] = &tags(&cluster)[..] else { panic!("two shards") };
    let mut clients: Vec<_> = (0..SCRIPTS).map(|_| patient(&cluster, 0)).collect();
    let script = "redis.log(redis.LOG_WARNING,'a~run')redis.call('incr',ARGV[1])return~redis.call('incr',KEYS[1])";
    for (number, client) in clients.iter_mut().enumerate() {
        send(client, &format!("EVAL {script} 1 {a} {}{number}", [a, b][number % 2]));
    }
    let counts = clients.iter_mut().map(|client| client.reply().unwrap().integer());
    assert!(counts.collect::<BTreeSet<_>>().into_iter().eq(1..=SCRIPTS as i64));
    let runs = cluster.log(0).matches("a run").count();
    assert!((SCRIPTS..5 * SCRIPTS).contains(&runs), "{runs} runs");
}

/// The scripts end only when the test lets them, so nothing that it asks meanwhile has waited for them.
#[test]
fn a_slow_script_holds_up_only_commands_on_its_keys() {
    let cluster = Cluster::start(3, 1, &[SINGLE_REDIS, &["busy-reply-threshold=50000"]].concat());
    let [a, b, c] = &tags(&cluster)[..] else { panic!("three shards") };
    let wait = "while~redis.call('publish',ARGV[1],'')==0~do~for~n=1,1e5~do~end~end";
    for (channel, keys) in [("across", format!("2 {a} {b}")), ("local", format!("1 {b}"))] {
        let (mut runner, mut stranger) = (cluster.client(0), cluster.client(0));
        send(&mut runner, &format!("EVAL redis.call('incr',KEYS[1]){wait} {keys} {channel}"));
        for round in 1..=30 {
            let write = format!("MSET {a}other {round} {c}other {round}");
            assert_eq!(ask(&mut stranger, &write).to_string(), "+OK");
            let read = ask(&mut stranger, &format!("MGET {a}other {b}other {c}other"));
            assert_eq!(read.items()[2].text(), round.to_string());
            assert!(ask(&mut stranger, "DBSIZE").integer() >= 2);
            assert!(!ask(&mut stranger, "INFO keyspace").is_error());
        }
        let mut subscribers = [0, 1].map(|node| cluster.client(node));
        subscribers.iter_mut().for_each(|it| drop(it.call(&["SUBSCRIBE", channel])));
        assert_eq!(runner.reply().unwrap(), Value::Null);
    }
}

#[test]
fn those_who_wait_for_a_slow_script_take_nobody_with_them() {
    const WRITES: u64 = 200;
    let cluster = Cluster::start(2, 1, &[SINGLE_REDIS, &["busy-reply-threshold=300"]].concat());
    let [a, b] = &tags(&cluster)[..] else { panic!("two shards") };
    let (mut runner, mut stranger) = (patient(&cluster, 0), patient(&cluster, 1));
    let wait = "while~redis.call('publish','end','')==0~do~for~n=1,1e5~do~end~end";
    send(&mut runner, &format!("EVAL {wait} 2 {a} {b}"));
    let locked = format!("MSET {a} 1 {b}waiter 1");
    wait::until_true("BUSY", PATIENCE, || ask(&mut stranger, &locked).is_error());
    for node in [0, 1] {
        assert_eq!(ask(&mut patient(&cluster, node), &format!("BLPOP {a} 0.01")), Value::Null);
    }

    let mut waiters: Vec<_> = (0..8).map(|_| patient(&cluster, 1)).collect();
    let insist = || {
        waiters.iter_mut().for_each(|waiter| send(waiter, &locked));
        waiters.iter_mut().for_each(|waiter| assert!(waiter.reply().unwrap().is_error()));
    };
    let script = format!("EVAL return~redis.call('incr',KEYS[2]) 2 {a}own {b}own");
    let longest = meanwhile(insist, || {
        let took = (1..=WRITES).map(|count| {
            let began = Instant::now();
            assert_eq!(ask(&mut stranger, &script).integer(), count as i64);
            began.elapsed()
        });
        took.max().unwrap()
    });
    timing::expect(longest < Duration::from_secs(1), &format!("a stranger waited {longest:?}"));
}

#[test]
fn a_dead_shard_holds_up_only_commands_on_its_keys() {
    let mut cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [a, b, dead] = &tags(&cluster)[..] else { panic!("three shards") };
    let (mut client, mut unlucky) = (cluster.client(0), cluster.client(0));
    cluster.kill_node(2);
    send(&mut unlucky, &format!("MSET {a}x 1 {dead}x 1"));
    for round in 0..20 {
        assert_eq!(ask(&mut client, &format!("MSET {a}y {round} {b}y 1")).to_string(), "+OK");
    }
    let sha = ask(&mut client, "SCRIPT LOAD return~redis.call('incr',KEYS[1])").text();
    assert_eq!(ask(&mut client, &format!("EVALSHA {sha} 1 {b}y")).integer(), 2);

    ask(&mut client, &format!("LPUSH {b} job"));
    let popped = ask(&mut client, &format!("BRPOP {a} {b} {dead} 1"));
    assert_eq!(popped.items()[1].text(), "job");
    let began = Instant::now();
    let nothing = ask(&mut client, &format!("BRPOP {a} {dead} 0.3"));
    let waited = began.elapsed();
    assert!(!matches!(nothing, Value::Array(_)), "{nothing}");

    cluster.start_node(2);
    wait::until_true("the script to reach the shard", PATIENCE, || {
        let reply = cluster.client(0).try_call(&["EVALSHA", &sha, "1", dead]);
        reply.is_ok_and(|reply| reply == Value::Integer(1))
    });
    timing::expect(waited < Duration::from_secs(2), &format!("BRPOP took {waited:?}"));
}

#[test]
fn commands_that_ask_a_dead_shard_end_as_if_redis_restarted() {
    let mut cluster = Cluster::start(3, 1, &[SINGLE_REDIS, &["forward-timeout-ms=500"]].concat());
    assert_eq!(ask(&mut cluster.client(1), "FT.CREATE index SCHEMA field TAG").text(), "OK");
    let dead = &tags(&cluster)[0];
    cluster.kill_node(0);
    let read = format!("GET {dead}");
    for line in
        [&read, "DBSIZE", "RANDOMKEY", "SCAN 0 COUNT 20000", "FT.SEARCH index *", "ACL SETUSER a"]
    {
        let reply = patient(&cluster, 1).try_call(&line.split(' ').collect::<Vec<_>>());
        assert!(reply.as_ref().is_err_and(is_closed), "{line}: {reply:?}");
    }
}

#[test]
fn the_prefixes_that_cause_transactions_are_named() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [a, b, _] = &tags(&cluster)[..] else { panic!("three shards") };
    let mut client = cluster.client(1);
    let script =
        format!("EVAL redis.call('set','undeclared:{b}',1)redis.call('set','undeclared:{a}',1) 0");
    let lines =
        [script, format!("MSET jobs:{a} 1 jobs:{b} 1"), format!("MSET local:{a}1 1 local:{a}2 1")];
    let write = || {
        lines.iter().for_each(|line| drop(ask(&mut client, line)));
        let (watch, set) = (format!("WATCH watched:{a}"), format!("SET jobs:{b} 1"));
        pipeline(&mut client, &[&watch, "MULTI", &set, "EXEC"]);
    };
    meanwhile(write, || {
        wait::until_true("the prefix in admin top", PATIENCE, || {
            let (_, top) = cluster.admin(&["top"]);
            ["jobs:*", "undeclared:*", "watched:*"].iter().all(|prefix| top.contains(prefix))
        });
        let page = wait::until("the prefix on the dashboard", PATIENCE, || {
            http::get(cluster.ports()[0], "/keys.json")
                .filter(|it| it.contains(r#""prefix":"jobs:""#))
        });
        assert!(!page.contains(r#""prefix":"local:""#), "{page}");
    });
}
