//! Transactions across shards that meet a lost quorum, a full shard or an expiring key.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::{self, Value};
use compat_tests::wait;
use rustix::process::Signal;

const SINGLE_REDIS: &[&str] = &["single-redis=yes", "fsync=no"];
const PATIENCE: Duration = Duration::from_secs(30);

/// A hash tag of each shard, with its braces.
fn tags(cluster: &Cluster) -> Vec<String> {
    cluster.tags().iter().map(|tag| format!("{{{tag}}}")).collect()
}

/// Sends commands at once, whose words are separated by spaces.
fn send(client: &mut Client, lines: &[&str]) {
    let mut requests = Vec::new();
    for line in lines {
        resp::request(&line.split(' ').collect::<Vec<_>>(), &mut requests);
    }
    client.send(&requests).expect("the node is running");
}

fn say(client: &mut Client, lines: &[&str]) -> String {
    send(client, lines);
    lines.iter().map(|_| client.reply().expect("a reply").to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "cargo xtask test"]
fn a_pop_over_shards_loses_no_job_while_a_quorum_is_away() {
    // The long lease keeps the leader at work until the pop is in its log.
    let cluster = Cluster::start(2, 3, &["single-redis=yes", "raft-election-ms=1500"]);
    let [empty, queue] = &tags(&cluster)[..] else { panic!("two shards") };
    let (mut worker, mut other) = (cluster.client(0), cluster.client(0));
    assert_eq!(worker.call(&["LPUSH", queue, "job"]).integer(), 1);
    // The job has to return although its shard is full.
    worker.call(&["SETRANGE", &format!("{queue}ballast"), "6000000", "x"]);
    assert_eq!(say(&mut worker, &["CONFIG SET forward-timeout-ms 500 maxmemory 4mb"]), "+OK");
    let leader = cluster.leader(1);
    let signal = |signal| {
        (3..6).filter(|node| *node != leader).for_each(|node| cluster.signal(node, signal))
    };
    signal(Signal::STOP);
    send(&mut worker, &[&format!("BRPOP {queue} {empty} 0.1")]);
    wait::until_true("a command to give up", PATIENCE, || {
        other.try_call(&["LLEN", queue]).is_err()
    });
    for _ in 0..4 {
        assert!(cluster.client(0).try_call(&["LLEN", queue]).is_err(), "there is no quorum");
    }
    signal(Signal::CONT);
    // If the pop has not reached the log, the connection may close.
    let is_delivered = worker.reply().is_ok_and(|reply| reply.to_string().contains("job"));
    let left = wait::until("the shard to return", PATIENCE, || {
        cluster.client(0).try_call(&["LLEN", queue]).ok()
    });
    assert_eq!(left.integer() + i64::from(is_delivered), 1);
}

#[test]
#[ignore = "cargo xtask test"]
fn a_full_shard_refuses_only_its_own_transactions_and_never_half_of_one() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [a, b, full] = &tags(&cluster)[..] else { panic!("three shards") };
    let mut client = cluster.client(2);
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    let once =
        |key: &str, token: usize, line: &str| format!("ONCE {key} {now_ms}-{token:08} {line}");
    client.call(&["SETRANGE", full, "6000000", "x"]);
    say(&mut client, &[&once(full, 0, &format!("GETRANGE {full} 0 3000000"))]);
    assert_eq!(say(&mut client, &["CONFIG SET maxmemory 4mb once-maxmemory 2mb"]), "+OK");
    assert!(
        say(&mut client, &[&once(full, 1, &format!("DEL {full}x"))]).contains("once-maxmemory")
    );

    let script = format!("EVAL redis.call('incr',KEYS[1])redis.call('incr',ARGV[1]) 1 {a}n {b}n");
    let keyless = format!("EVAL redis.call('incr',ARGV[1]) 0 {a}n");
    let (set, del, rename) = (format!("SET {a} 1"), format!("DEL {b}"), format!("RENAME {a} {b}"));
    let (is_done, mut replies) = (AtomicBool::new(false), Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let mut stranger = cluster.client(2);
                wait::until_true("the other client", PATIENCE, || {
                    for _ in 0..20 {
                        say(&mut stranger, &[&format!("DEL {a}old {b}old {full}old")]);
                    }
                    is_done.load(Ordering::Relaxed)
                });
            });
        }
        for round in 0..20 {
            replies.push(say(&mut client, &["MULTI", &set, &del, &rename, "EXEC"]));
            replies.push(say(&mut client, &[&script]));
            replies.push(say(&mut client, &[&keyless]));
            replies.push(say(&mut client, &[&once(a, round, &format!("MSET {a} 1 {b} 1"))]));
            replies.push(say(&mut client, &[&script, &format!("STRLEN {full}")]));
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert_eq!(replies.iter().enumerate().find(|(_, reply)| reply.contains("OOM")), None);
    assert_eq!(client.call(&["GET", &format!("{a}n")]).text(), "60");

    let into_full = format!("RENAME {a} {full}new");
    assert!(say(&mut client, &["MULTI", &del, &into_full, "EXEC"]).contains("OOM"));
    let undeclared = script.replace(&format!("{b}n"), &format!("{full}n"));
    assert!(say(&mut client, &[&undeclared]).contains("OOM"));
    assert_eq!(client.call(&["EXISTS", a, b, &format!("{full}n")]).integer(), 2);
    assert_eq!(client.call(&["GET", &format!("{a}n")]).text(), "60");
}

#[test]
fn a_script_across_shards_does_not_revive_what_has_expired() {
    let cluster = Cluster::start(2, 1, &[SINGLE_REDIS, &["enable-debug-command=yes"]].concat());
    let [a, b] = &tags(&cluster)[..] else { panic!("two shards") };
    let (mut holder, mut observer, key) =
        (cluster.client(0), cluster.client(0), format!("{a}lease"));
    assert_eq!(say(&mut observer, &["DEBUG SET-ACTIVE-EXPIRE 0"]), "+OK");
    // The script waits for a subscriber, which it sees without a lock.
    let wait = "while redis.call('publish', ARGV[2], '') == 0 do for i = 1, 1e5 do end end";
    for (write, read, renew) in [
        ("SET K 1 PX 500", "GET K", "redis.call('persist', ARGV[1])"),
        ("SET K 1 PX 500", "GET K", "redis.call('dbsize') redis.call('persist', ARGV[1])"),
        (
            "HSETEX K PX 500 FIELDS 1 f 1",
            "HGET K f",
            "redis.call('hpersist', ARGV[1], 'fields', 1, 'f')",
        ),
    ] {
        let (write, read) = (write.replace('K', &key), read.replace('K', &key));
        assert!(!say(&mut holder, &[&write]).starts_with('-'));
        let mut request = Vec::new();
        resp::request(&["EVAL", &format!("{wait} {renew}"), "2", a, b, &key, renew], &mut request);
        holder.send(&request).unwrap();
        let mut is_absent = || observer.call(&read.split(' ').collect::<Vec<_>>()) == Value::Null;
        wait::until_true("the expiry", PATIENCE, &mut is_absent);
        let mut subscriber = cluster.client(0);
        subscriber.call(&["SUBSCRIBE", renew]);
        assert_eq!(holder.reply().unwrap(), Value::Null);
        assert!(is_absent(), "{renew}");
    }
}
