//! What Redis allows beyond `maxmemory` has an end on a full machine.

use compat_tests::client::Client;
use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::full::{expect_oom, fill};

const ROUNDS: usize = 200;

/// A command for each round, whose words are separated by spaces.
type Command<'c> = &'c dyn Fn(usize) -> String;

/// Fills the memory, and repeats a command until it is refused. It works again when keys are deleted.
fn expect_end_of_reserve(client: &mut Client, command: Command<'_>) {
    let count = fill(client);
    let call = |client: &mut Client, n| client.call(&Vec::from_iter(command(n).split(' ')));
    let refused = (0..ROUNDS).map(|n| (n, call(client, n))).find(|(_, reply)| reply.is_error());
    let (allowed, error) = refused.expect("the reserve has an end");
    assert!(allowed > 0, "there is no reserve: {error}");
    expect_oom(&error);
    (count / 2..count).for_each(|n| assert_eq!(client.call(&["DEL", &n.to_string()]).integer(), 1));
    wait::until_true("room", LIMIT, || !call(client, allowed).is_error());
}

/// Each round's group has 5,000 entries to read.
fn add_stream(client: &mut Client, key: &str) {
    let script = "for i = 1, 5000 do redis.call('XADD', KEYS[1], '*', 'f', i) end";
    assert!(!client.call(&["EVAL", script, "1", key]).is_error());
    (0..ROUNDS).for_each(|n| drop(client.call(&["XGROUP", "CREATE", key, &n.to_string(), "0"])));
}

/// Its first write lets it go on.
fn script(first: &str, second: &str) -> String {
    let script = "redis.call('DEL',KEYS[1]);redis.call('RPUSH',KEYS[2],('x'):rep(3e5))";
    format!("EVAL {script} 2 {first} {second}")
}

#[test]
fn consumers_scripts_and_longer_names_end_at_the_reserve() {
    let commands: [Command<'_>; 3] =
        [&|n| format!("XREADGROUP GROUP {n} c STREAMS s >"), &|_| script("a", "b"), &|n| {
            format!("RENAME {n} {n}{}", "x".repeat(300_000))
        }];
    for command in commands {
        let node = Standalone::start(&["memory-limit=256mb", "fsync=no"]);
        add_stream(&mut node.client(), "s");
        expect_end_of_reserve(&mut node.client(), command);
        assert!(node.process.peak_bytes() < 256 << 20, "{} MB", node.process.peak_bytes() >> 20);
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn writes_that_were_under_way_when_it_became_full_leave_the_reserve_to_consumers() {
    let mut testbed = Testbed::new(Machines::create(1, 1), 1);
    testbed.form_with(4, "--single-redis --replicas 1 --set memory-limit=400mb");
    let (mut consumer, job) = (testbed.machines.client(0), &"x".repeat(500_000));
    consumer.call(&["XGROUP", "CREATE", "jobs", "workers", "0", "MKSTREAM"]);
    std::thread::scope(|scope| {
        for mut producer in (0..30).map(|_| testbed.machines.client(0)) {
            let add = move |_| producer.call(&["XADD", "jobs", "*", "job", job]);
            let refusal = move || (0..1_000).map(add).find(|reply| reply.is_error());
            scope.spawn(move || expect_oom(&refusal().expect("500 MB do not fit")));
        }
    });
    let read = consumer
        .call(&Vec::from_iter("XREADGROUP GROUP workers c COUNT 1 STREAMS jobs >".split(' ')));
    assert!(!read.is_error(), "{read}");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn they_do_across_shards_too() {
    for is_script in [false, true] {
        let mut testbed = Testbed::new(Machines::create(1, 1), 1);
        testbed.form_with(2, "--single-redis --replicas 1 --set memory-limit=400mb");
        let (mut client, [a, b]) =
            (testbed.machines.client(0), [0, 1].map(|it| testbed.key_in(it)));
        if is_script {
            expect_end_of_reserve(&mut client, &|_| script(&a, &b));
        } else {
            [&a, &b].into_iter().for_each(|key| add_stream(&mut client, key));
            expect_end_of_reserve(&mut client, &|n| {
                format!("XREADGROUP GROUP {n} c STREAMS {a} {b} > >")
            });
        }
    }
}
