//! Large writes and the advice on memory, on three machines.

use std::sync::atomic::{AtomicBool, Ordering};

use compat_tests::client::Client;
use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines, PASSWORD, log_in};
use compat_tests::{cgroup, wait};

use super::MB;

const HOSTS: usize = 3;
const VALUE_BYTES: usize = 8 * MB;

/// Each of its parts differs from the others.
fn value(number: usize) -> String {
    (0..VALUE_BYTES / 16).map(|at| format!("{number:08}{at:08}")).collect()
}

#[test]
#[ignore = "cargo xtask test: root"]
fn large_values_reach_the_log_in_parts_and_survive_checkpoints_between_those() {
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS), HOSTS);
    testbed.form_with(1, "--single-redis --set checkpoint-entries=10");
    let leader = testbed.leader_of(0);
    let (absent, applied) = ((leader + 1) % HOSTS, "ringfort_raft_applied_index");
    testbed.machines.kill(absent);
    let (mut client, before) =
        (testbed.machines.client(leader), testbed.metric(leader, applied)[&0]);
    for number in 0..4 {
        assert_eq!(client.call(&["SET", &number.to_string(), &value(number)]).text(), "OK");
    }
    wait::until_true("an entry for each 256 KiB", LIMIT, || {
        testbed.metric(leader, applied)[&0] >= before + 4 * 32
    });
    testbed.machines.kill_all();
    (0..HOSTS).for_each(|host| testbed.machines.start(host));
    testbed.wait_until_ready();
    for host in 0..HOSTS {
        testbed.transfer_leader(0, host);
        for number in 0..4 {
            let stored = wait::until("the value", LIMIT, || {
                let reply =
                    log_in(testbed.machines.port(host))?.try_call(&["GET", &number.to_string()]);
                reply.ok().filter(|reply| !reply.is_error())
            });
            assert!(stored.text() == value(number), "value {number} differs at machine {host}");
        }
    }
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn large_writes_are_answered_when_a_slow_leader_hands_over() {
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS), HOSTS);
    testbed.form_with(1, "--single-redis");
    let (leader, is_over) = (testbed.leader_of(0), &AtomicBool::new(false));
    let (value, follower) = (&"x".repeat(VALUE_BYTES), |n: usize| (leader + 1 + n % 2) % HOSTS);
    let _limit = cgroup::Limit::cpu(testbed.machines.started(leader).id(), 10);
    std::thread::scope(|scope| {
        for mut client in (0..4).map(|n| testbed.machines.client(follower(n))) {
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    assert_eq!(client.call(&["SET", "k", value]).text(), "OK");
                }
            });
        }
        let has_left = || (testbed.leader_of(0) != leader).then_some(());
        wait::within(LIMIT, has_left);
        is_over.store(true, Ordering::Relaxed);
    });
    assert_ne!(testbed.leader_of(0), leader);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn init_warns_of_a_maxmemory_that_does_not_fit_the_machines() {
    let mut machines = Machines::create(HOSTS, HOSTS);
    (0..HOSTS).for_each(|host| machines.start(host));
    let _limits = Vec::from_iter(
        (0..HOSTS).map(|host| cgroup::Limit::memory(machines.started(host).id(), 1 << 30)),
    );
    let output =
        machines.admin(0, "init --shards 3 --set maxmemory=500mb --password-file password");
    assert_eq!(output.matches("lower maxmemory").count(), HOSTS, "{output}");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_write_must_fit_the_replica_with_the_least_memory() {
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS), HOSTS);
    testbed.form_with(1, "--single-redis");
    let leader = testbed.leader_of(0);
    let (small, other) = ((leader + 1) % HOSTS, (leader + 2) % HOSTS);
    let _limit = cgroup::Limit::memory(testbed.machines.started(small).id(), 512 << 20);
    let mut client = testbed.machines.client(other);
    wait::until_true("the leader to know the limit", LIMIT, || {
        let reply = client.call(&["SETRANGE", "padded", "200000000", "x"]).to_string();
        client.call(&["DEL", "padded"]);
        reply.contains("OOM ")
    });
    let refusal = client.call(&[vec!["SADD", "k"], vec!["a"; 4_000_000]].concat()).to_string();
    assert!(refusal.contains("OOM "), "{refusal}");
    assert_eq!(client.call(&["SADD", "k", "a"]).integer(), 1);
    testbed.machines.process(small).expect_running();
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_full_machine_survives_dumps_and_its_restart() {
    const LIMIT_BYTES: u64 = 1145 << 20;
    let mut testbed = Testbed::new(Machines::create(1, 1), 1);
    testbed.form_with(3, "--single-redis --replicas 1");
    let limit = cgroup::Limit::memory(testbed.machines.started(0).id(), LIMIT_BYTES);
    let (mut client, value) = (testbed.machines.client(0), "x".repeat(8000));
    let mut store = |round: usize| {
        // Entries of many sizes.
        let (key, fields) = (format!("h{}", round % 12), 10 + round % 91);
        let pairs = (0..fields).flat_map(|field| [format!("{round}.{field}"), value.clone()]);
        client.call(&Vec::from_iter(["HSET".into(), key].into_iter().chain(pairs)))
    };
    let rounds = (0..4000).position(|round| store(round).is_error()).expect("1.7 GB do not fit");
    assert!(rounds > 1500, "it was full after {rounds} rounds");
    let lengths = |client: &mut Client| {
        Vec::from_iter((0..12).map(|n| client.call(&["HLEN", &format!("h{n}")]).integer()))
    };
    let stored = lengths(&mut client);
    std::thread::scope(|scope| {
        for n in 0..6 {
            // They wait for memory one after the other.
            let mut client = Client::connect_within(testbed.machines.port(0), LIMIT).unwrap();
            scope.spawn(move || {
                assert_eq!(client.call(&["AUTH", PASSWORD]).text(), "OK");
                let reply = client.call(&["DUMP", &format!("h{n}")]);
                assert!(!reply.is_error() || reply.to_string().contains("OOM "), "{reply}");
            });
        }
    });
    testbed.machines.kill(0);
    drop(limit);
    testbed.machines.start(0);
    let _limit = cgroup::Limit::memory(testbed.machines.started(0).id(), LIMIT_BYTES);
    testbed.wait_until_ready();
    assert_eq!(lengths(&mut testbed.machines.client(0)), stored);
    let peak = testbed.machines.started(0).peak_bytes();
    assert!(peak < LIMIT_BYTES - LIMIT_BYTES / 16, "its start took {} MB", peak >> 20);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_machine_that_applies_its_log_again_keeps_only_the_replies_that_fit() {
    const LIMIT_MB: usize = 512;
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS), HOSTS);
    testbed.form_with(1, &format!("--single-redis --set memory-limit={LIMIT_MB}mb"));
    let (leader, value) = (testbed.leader_of(0), value(0));
    testbed.machines.client(leader).call(&["SET", "k", &value]);
    let mut readers = Vec::from_iter((0..80).map(|_| testbed.machines.client(leader)));
    readers.iter_mut().for_each(|it| it.send(b"GETEX k PERSIST\r\n").expect("it is open"));
    std::thread::scope(|scope| {
        for reader in &mut readers {
            scope.spawn(|| assert!(reader.reply().expect("a reply").text() == value));
        }
    });
    let (follower, applied) = ((leader + 1) % HOSTS, "ringfort_raft_applied_index");
    testbed.machines.kill(follower);
    testbed.machines.start(follower);
    let last = testbed.metric(leader, applied)[&0];
    wait::until_true("the log to be applied", LIMIT, || {
        testbed.metric(follower, applied).get(&0) >= Some(&last)
    });
    let kept: u64 = testbed.metric(follower, "ringfort_standby_replies_bytes").values().sum();
    assert!((1..LIMIT_MB * MB / 2).contains(&(kept as usize)), "it keeps {} MB", kept >> 20);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn the_replies_that_all_replicas_keep_fit_their_full_machine() {
    const LIMIT_BYTES: u64 = 700 << 20;
    const KEYS: usize = 18;
    let mut testbed = Testbed::new(Machines::create(HOSTS, HOSTS), HOSTS);
    testbed.form_with(6, &format!("--single-redis --set memory-limit={LIMIT_BYTES}"));
    // Equal replies would share their memory.
    let values = Vec::from_iter((0..KEYS).map(|key| value(key)[..3 * MB].to_owned()));
    let (mut client, values) = (testbed.machines.client(0), &values);
    let mut store = |key: usize, value| client.call(&["SET", &key.to_string(), value]);
    (0..KEYS).for_each(|key| assert_eq!(store(key, &values[key][..]).text(), "OK"));
    let mut refused = (KEYS..10_000).filter(|key| store(*key, &values[0][..100_000]).is_error());
    assert!(refused.nth(100).is_some(), "1 GB does not fit");

    // A replica keeps the last reply of each client. Nobody releases those of a log that is applied again.
    let read_at_once = |testbed: &Testbed| {
        std::thread::scope(|scope| {
            for number in 0..180 {
                let port = testbed.machines.port(number % HOSTS);
                let mut reader = Client::connect_within(port, LIMIT).unwrap();
                scope.spawn(move || {
                    assert_eq!(reader.call(&["AUTH", PASSWORD]).text(), "OK");
                    for key in (number / HOSTS..).take(3) {
                        let reply = reader.call(&["GETEX", &(key % KEYS).to_string(), "PERSIST"]);
                        assert!(!reply.is_error(), "{reply}");
                        assert!(reply.text() == values[key % KEYS]);
                    }
                });
            }
        });
    };
    read_at_once(&testbed);
    testbed.machines.kill(2);
    testbed.machines.start(2);
    testbed.wait_until_ready();
    read_at_once(&testbed);
    let peaks = Vec::from_iter(
        (0..HOSTS).map(|host| testbed.machines.started(host).anonymous_peak_bytes()),
    );
    assert!(peaks.iter().all(|peak| *peak < LIMIT_BYTES), "they took {peaks:?} bytes");
}
