//! Hundreds of clients at once, each of which wants too little to be slowed by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::standalone::Standalone;
use compat_tests::{resp, wait};

use super::{MB, info, waiters};

const LIMIT: Duration = Duration::from_secs(60);

/// Fewer than the usual limit of open files.
const CLIENTS: usize = 800;

/// Of the process, in MB.
const MEMORY_MB: usize = 160;

fn small_node() -> Standalone {
    Standalone::start(&["fsync=no", &format!("memory-limit={MEMORY_MB}mb")])
}

#[track_caller]
fn expect_within_limit(node: &Standalone) {
    let peak_mb = node.process.peak_bytes() as usize / MB;
    assert!(peak_mb < MEMORY_MB, "it has taken {peak_mb} MB");
}

fn encoded(args: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    resp::request(args, &mut bytes);
    bytes
}

/// Lets all clients send a pipeline before any reads, and then checks each one's replies on a thread of its own.
fn burst(clients: Vec<Client>, pipeline: &[u8], check: impl Fn(&mut Client) + Sync) {
    let barrier = std::sync::Barrier::new(clients.len());
    std::thread::scope(|scope| {
        for mut client in clients {
            let (barrier, check) = (&barrier, &check);
            scope.spawn(move || {
                barrier.wait();
                client.send(pipeline).expect("it is open");
                check(&mut client);
            });
        }
    });
}

#[test]
#[ignore = "cargo xtask test"]
fn pipelines_of_short_replies_stay_within_the_memory() {
    let (node, value) = (small_node(), "x".repeat(30_000));
    node.client().call(&["SET", "k", &value]);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| node.client()).collect();
    let pipeline = encoded(&["GET", "k"]).repeat(40);
    clients.iter_mut().for_each(|client| client.send(&pipeline).expect("it is open"));
    burst(clients, b"", |client| {
        (0..40).for_each(|_| assert!(client.reply().unwrap().text() == value))
    });
    expect_within_limit(&node);
}

#[test]
#[ignore = "cargo xtask test"]
fn half_read_requests_that_have_filled_the_memory_are_all_answered() {
    for size in [30_000, 100_000, 500_000] {
        let (node, set) = (small_node(), encoded(&["SET", "k", &"x".repeat(size)]));
        let mut clients: Vec<Client> = (0..CLIENTS).map(|_| node.client()).collect();
        let (first, rest) = set.split_at(25_000);
        clients.iter_mut().for_each(|client| client.send(first).expect("it is open"));
        burst(clients, rest, |client| assert_eq!(client.reply().unwrap().text(), "OK"));
        expect_within_limit(&node);
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn half_read_requests_take_no_more_than_is_reserved_for_them() {
    const BEGUN: usize = 24;
    let (node, echo) = (Standalone::start(&["fsync=no"]), encoded(&["ECHO", &"x".repeat(16 * MB)]));
    let mut whole = node.client();
    let before = node.process.resident_bytes() as usize;
    // The buffer of each gets the memory that a whole request has just freed.
    let begin = |count| {
        whole.send(&echo).expect("it is open");
        assert_eq!(whole.reply().unwrap().text().len(), 16 * MB);
        let mut client = node.client();
        client.send(&echo[..MB * 3 / 2]).expect("it is open");
        wait::until_true("the first part to be read", LIMIT, || {
            info(&mut whole, "mem_clients_normal") >= count * MB * 3 / 2
        });
        client
    };
    let _begun: Vec<Client> = (1..=BEGUN).map(begin).collect();
    wait::until_true("the process to return the rest", LIMIT, || {
        node.process.resident_bytes() as usize <= before + BEGUN * 5 * MB + 30 * MB
    });
}

/// Their list has 700 KB.
fn named_clients(node: &Standalone) -> Vec<Client> {
    let (mut clients, name): (Vec<Client>, _) =
        ((0..CLIENTS).map(|_| node.client()).collect(), "n".repeat(500));
    clients.iter_mut().for_each(|client| drop(client.call(&["CLIENT", "SETNAME", &name])));
    clients
}

#[test]
#[ignore = "cargo xtask test"]
fn lists_of_clients_that_nobody_reads_stay_within_the_memory() {
    let node = small_node();
    let (mut clients, lists) = (named_clients(&node), encoded(&["CLIENT", "LIST"]).repeat(3));
    clients.iter_mut().for_each(|client| client.send(&lists).expect("it is open"));
    wait::until_true("a client to wait for memory", LIMIT, || {
        expect_within_limit(&node);
        waiters(&node) > 0
    });
    assert_eq!(node.client().call(&["PING"]).text(), "PONG");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_transaction_of_such_lists_does_too() {
    let node = small_node();
    let (mut sender, mut clients) = (node.client(), named_clients(&node));
    // The names shift each list, so that they share no memory.
    let step = |len| {
        [encoded(&["CLIENT", "SETNAME", &"n".repeat(len)]), encoded(&["CLIENT", "LIST"])].concat()
    };
    let steps: Vec<u8> = (1..=400).flat_map(step).collect();
    sender.send(&[encoded(&["MULTI"]), steps, encoded(&["EXEC"])].concat()).expect("it is open");
    wait::until_true("the reply to EXEC", LIMIT, || {
        info(&mut clients[0], "mem_clients_normal") > 10 * MB
    });
    expect_within_limit(&node);
}

#[test]
#[ignore = "cargo xtask test"]
fn long_pipelines_across_shards_do_not_fail_one_by_one() {
    const CLIENTS: usize = 100;
    let cluster = Cluster::start(3, 1, &["single-redis=yes", "fsync=no"]);
    let connect = || Client::connect(cluster.ports()[0]).expect("it listens");
    let (mut observer, value) = (connect(), "x".repeat(50_000));
    let keys: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    keys.iter().for_each(|key| drop(observer.call(&["SET", key, &value])));
    let pipeline: Vec<u8> = keys.iter().flat_map(|key| encoded(&["GET", key])).collect();
    burst((0..CLIENTS).map(|_| connect()).collect(), &pipeline, |client| {
        keys.iter().for_each(|_| assert!(client.reply().unwrap().text() == value));
    });
    let aborted = info(&mut observer, "cross_shard_batches_aborted");
    assert!(aborted < CLIENTS, "{aborted} batches were aborted");
}

#[test]
#[ignore = "cargo xtask test"]
fn replies_across_shards_stay_within_the_memory() {
    const SHARDS: usize = 12;
    let limit = format!("memory-limit={MEMORY_MB}mb");
    let cluster = Cluster::start(SHARDS, 1, &["single-redis=yes", "fsync=no", &limit]);
    let (mut writer, keys) = (cluster.client(0), (0..180).map(|n| n.to_string()));
    let value = |key: &str| key.repeat(100_000 / key.len());
    keys.clone().for_each(|key| drop(writer.call(&["SET", &key, &value(&key)])));
    let pipeline: Vec<u8> = keys.clone().flat_map(|key| encoded(&["GET", &key])).collect();
    burst((0..12).map(|_| cluster.client(0)).collect(), b"", |client| {
        for _ in 0..3 {
            client.send(&pipeline).expect("it is open");
            keys.clone().for_each(|key| assert!(client.reply().unwrap().text() == value(&key)));
        }
    });
    let peak_mb = cluster.nodes[0].process.as_ref().expect("it runs").peak_bytes() as usize / MB;
    assert!(peak_mb < MEMORY_MB, "it has taken {peak_mb} MB");
}

#[test]
fn other_clients_pass_the_slow_server_commands_of_a_transaction() {
    /// With their names, fewer than the runtime lets a task do before it has to yield anyway.
    const REPORTS: usize = 50;
    let cluster = Cluster::start(1, 1, &["io-threads=1", "fsync=no"]);
    let (mut client, mut observer) = (cluster.client(0), cluster.client(0));
    let id = client.call(&["CLIENT", "ID"]).integer().to_string();
    wait::until_true("a client to be served during EXEC", LIMIT, || {
        client.call(&["CLIENT", "SETNAME", "first"]);
        client.call(&["MULTI"]);
        for stage in (1..REPORTS).map(|it| format!("stage{it}")).chain(["last".to_owned()]) {
            client.call(&["CLUSTER", "SLOT-STATS", "ORDERBY", "KEY-COUNT", "LIMIT", "1"]);
            client.call(&["CLIENT", "SETNAME", &stage]);
        }
        client.send(&encoded(&["EXEC"])).unwrap();
        let mut stages = BTreeSet::new();
        wait::until_true("the end of EXEC", LIMIT, || {
            let line = observer.call(&["CLIENT", "LIST", "ID", &id]).text();
            stages.extend(line.split(' ').find(|it| it.contains("=stage")).map(str::to_owned));
            line.contains(" name=last ")
        });
        assert!(!client.reply().unwrap().is_error());
        // The runtime may have made it yield once.
        stages.len() > 1
    });
}
