//! Every machine accepts clients, and keeps them while its replicas come and go.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines, log_in};
use compat_tests::resp::Value;
use compat_tests::{timing, wait};
use rustix::process::Signal;

use super::{counts, folders};

/// Sends a command whose reply is read later.
fn begin(client: &mut Client, line: &str) {
    client.send(format!("{line}\r\n").as_bytes()).expect("the client is connected");
}

fn call(client: &mut Client, line: &str) -> String {
    begin(client, line);
    client.frames(1).expect("the client is connected")
}

/// Connections in the states that a program leaves them in.
struct Clients {
    id: String,
    plain: Client,
    blocked: Client,
    queueing: Client,
    subscriber: Client,
}

impl Clients {
    fn connect(machines: &Machines, host: usize) -> Clients {
        let [mut plain, mut blocked, mut queueing, mut subscriber] =
            [(); 4].map(|()| machines.client(host));
        for line in ["SELECT 3", "CLIENT SETNAME worker", "SET mine 3"] {
            call(&mut plain, line);
        }
        begin(&mut blocked, "BLPOP jobs 0");
        for line in ["MULTI", "SET first 1"] {
            call(&mut queueing, line);
        }
        call(&mut subscriber, "SUBSCRIBE news");
        Clients { id: call(&mut plain, "CLIENT ID"), plain, blocked, queueing, subscriber }
    }

    /// `published` messages have the numbers from 0 on.
    fn expect_unharmed(mut self, published: usize) {
        assert_eq!(call(&mut self.plain, "CLIENT ID"), self.id);
        assert_eq!(self.plain.call(&["CLIENT", "GETNAME"]).text(), "worker");
        assert_eq!(self.plain.call(&["GET", "mine"]).text(), "3");
        for line in ["RPUSH jobs one", "EXEC"] {
            call(&mut self.queueing, line);
        }
        assert_eq!(self.queueing.call(&["GET", "first"]).text(), "1");
        assert!(self.blocked.frames(1).expect("it still waits").contains("one"));
        for number in 0..published {
            let message = self.subscriber.reply_bytes().expect("it is still subscribed");
            assert!(
                message.ends_with(format!("\r\n{number}\r\n").as_bytes()),
                "{number}: {}",
                message.escape_ascii()
            );
        }
    }
}

/// Publishes numbers and counts them in a key during `work`. Returns how many.
fn publishing(mut client: Client, work: impl FnOnce()) -> usize {
    /// Also after a panic.
    struct Ends<'a>(&'a AtomicBool);
    impl Drop for Ends<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let publisher = scope.spawn(|| {
            let numbers = (0..).take_while(|_| !is_over.load(Ordering::Relaxed));
            let publish = |number: &usize| {
                client.call(&["PUBLISH", "news", &number.to_string()]);
                assert_eq!(client.call(&["INCR", "published"]), Value::Integer(*number as i64 + 1));
            };
            numbers.inspect(publish).count()
        });
        let ends = Ends(&is_over);
        work();
        drop(ends);
        publisher.join().expect("the publisher has had no error")
    })
}

#[test]
#[ignore = "cargo xtask test: root"]
fn clients_stay_connected_while_their_machine_loses_its_only_replica_and_gets_one_again() {
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --single-redis --password-file password");
    let clients = Clients::connect(&machines, 2);
    let has_started =
        |machines: &mut Machines| machines.process(2).log().matches("ready: redis-cli").count();
    let publisher = machines.client(2);
    let published = publishing(publisher, || {
        machines.admin(0, "replicas 1");
        machines.wait_until(0, "only the first has one", |all| counts(all, "shards") == [1, 0, 0]);
        wait::until_true("the end of the replica", LIMIT, || {
            !machines.data_dir(2).join("shard-0").exists()
        });
        assert_eq!(has_started(&mut machines), 2, "a gateway has started");
        machines.wait_until_ready(2);
        expect_a_full_node(&machines, 2);
        machines.admin(0, "replicas 3");
        wait::until_true("the end of the gateway", LIMIT, || {
            !machines.data_dir(2).join("no-shard").exists()
        });
    });
    clients.expect_unharmed(published);
    assert!(!machines.process(2).log().contains("ERROR ringfort"), "{}", machines.process(2).log());
}

#[test]
#[ignore = "cargo xtask test: root"]
fn clients_stay_connected_while_their_machines_only_replica_is_replaced_again_and_again() {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.form_with(1, "--single-redis");
    let machines = &testbed.machines;
    let clients = Clients::connect(machines, 2);
    let published = publishing(machines.client(2), || {
        for _ in 0..5 {
            let node = wait::until("the replica", LIMIT, || testbed.node_of(2, 0));
            machines.admin(0, &format!("replace {node}"));
            wait::until_true("the end of the gateway", LIMIT, || {
                !machines.data_dir(2).join("no-shard").exists()
            });
        }
    });
    clients.expect_unharmed(published);
}

/// What a client of a spare can do.
fn expect_a_full_node(machines: &Machines, spare: usize) {
    let (mut here, mut there) = (machines.client(spare), machines.client(0));
    assert!(
        call(&mut Client::connect(machines.port(spare)).expect("it listens"), "GET key")
            .contains("NOAUTH")
    );
    for (line, part) in [
        ("SET key value", "OK"),
        ("EVAL \"return redis.call('get', 'key')\" 0", "value"),
        ("KEYS k*", "key"),
        ("INFO keyspace", "db0:keys="),
        ("SYNC", "has no replica"),
    ] {
        let reply = call(&mut here, line);
        assert!(reply.contains(part), "{line}: {reply}");
    }
    let mut here = machines.client(spare);
    call(&mut there, "CONFIG SET slowlog-max-len 7");
    assert!(call(&mut here, "CONFIG GET slowlog-max-len").contains('7'));
    for round in 0..20 {
        call(&mut there, &format!("ACL SETUSER guest reset on >{round} +@all"));
        assert!(call(&mut here, &format!("AUTH guest {round}")).contains("OK"));
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_spare_forwards_for_one_shard_and_redirects_for_several() {
    let mut machines = Machines::create(4, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --password-file password");
    machines.start(3);
    machines.wait_until_ready(3);
    let mut client = machines.client(3);
    assert!(call(&mut client, "SET key value").contains("OK"), "with one shard, as at a follower");
    assert!(call(&mut client, "CLUSTER NODES").contains("myself,master"));
    machines.admin(0, "scale --shards 2 --wait");
    machines.admin(0, "replicas 1");
    machines
        .wait_until(0, "two are spares", |all| counts(all, "shards").iter().sum::<usize>() == 2);
    for host in 0..4 {
        wait::until_true("the key, or where it is", LIMIT, || {
            let reply = log_in(machines.port(host)).and_then(|mut client| {
                client.send(b"GET key\r\n").and_then(|()| client.frames(1)).ok()
            });
            let reply = reply.unwrap_or_default();
            reply.contains("value") || reply.contains("MOVED")
        });
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn clients_blocked_on_removed_shards_stay_when_their_machine_loses_several_replicas() {
    let mut machines = Machines::create(2, 2);
    (0..2).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 4 --replicas 1 --single-redis --password-file password");
    let keys = (0..12).map(|number| format!("jobs{number}"));
    let mut blocked: Vec<_> = keys.map(|key| (machines.client(1), key)).collect();
    blocked.iter_mut().for_each(|(client, key)| begin(client, &format!("BLPOP {key} 0")));
    let clients = Clients::connect(&machines, 1);
    let published = publishing(machines.client(1), || {
        machines.admin(0, "scale --shards 1 --wait");
        wait::until_true("the end of its replicas", LIMIT, || {
            folders(&machines, 1, "shard-").is_empty()
        });
    });
    clients.expect_unharmed(published);
    for (mut client, key) in blocked {
        machines.client(0).call(&["RPUSH", &key, "job"]);
        assert!(client.frames(1).expect("it still waits").contains(&key));
    }
    assert!(
        !machines.process(0).log().contains("unexpected state"),
        "{}",
        machines.process(0).log()
    );
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_spare_that_was_frozen_serves_no_deleted_user_and_a_drained_one_closes_its_subscribers() {
    let mut machines = Machines::create(2, 1);
    machines.start(0);
    machines.admin(0, "init --replicas 1 --single-redis --password-file password");
    machines.start(1);
    machines.wait_until_ready(1);
    let (mut owner, mut guest) = (machines.client(0), machines.client(1));
    call(&mut owner, "ACL SETUSER guest on >word +@all ~* &*");
    for line in ["AUTH guest word", "SET key before"] {
        assert!(call(&mut guest, line).contains("OK"));
    }
    let [mut listening, mut waiting] = [(); 2].map(|()| machines.client(1));
    for (client, line) in [(&mut listening, "SUBSCRIBE news"), (&mut waiting, "BLPOP jobs 0")] {
        call(client, "AUTH guest word");
        begin(client, line);
    }
    listening.frames(1).expect("it is subscribed");
    call(&mut owner, "PUBLISH news allowed");
    listening.frames(1).expect("messages reach it");
    wait::until_true("the wait", LIMIT, || {
        call(&mut guest, "INFO clients").contains("blocked_clients:1")
    });
    machines.process(1).signal(Signal::STOP);
    assert_eq!(owner.call(&["ACL", "DELUSER", "guest"]).integer(), 1);
    begin(&mut guest, "SET key after");
    call(&mut owner, "PUBLISH news secret");
    call(&mut owner, "RPUSH jobs secret");
    // It is stopped again before it has the users, for longer than it waits for them.
    machines.process(0).signal(Signal::STOP);
    machines.process(1).signal(Signal::CONT);
    std::thread::sleep(Duration::from_millis(100));
    machines.process(1).signal(Signal::STOP);
    machines.process(0).signal(Signal::CONT);
    std::thread::sleep(Duration::from_millis(1_500));
    machines.process(1).signal(Signal::CONT);
    for mut client in [guest, listening, waiting] {
        assert_eq!(client.read_to_close().unwrap_or_default().escape_ascii().to_string(), "");
    }
    wait::until_true("the element to be back", LIMIT, || {
        owner.call(&["LLEN", "jobs"]).integer() == 1
    });
    assert_eq!(owner.call(&["GET", "key"]).text(), "before");

    let mut subscriber = machines.client(1);
    // With a transaction open, it is never idle.
    for line in ["HELLO 3", "SUBSCRIBE news", "MULTI"] {
        call(&mut subscriber, line);
    }
    let mut busy = machines.client(1);
    call(&mut busy, "MULTI");
    machines.admin(0, &format!("drain {}:{}", machines.ip(1), machines.port(1)));
    assert_eq!(subscriber.read_to_close().unwrap_or_default(), b"");
    assert!(
        call(&mut busy, "PING").contains("QUEUED"),
        "the subscriber has not waited for the others"
    );
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_worker_keeps_its_place_in_line_however_long_and_a_wrong_command_gets_its_error() {
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 3 --single-redis --password-file password");
    (0..3).for_each(|host| machines.wait_until_ready(host));
    let (mut workers, mut other) = ([0; 5].map(|host| machines.client(host)), machines.client(0));
    let has = |client: &mut Client, field: &str| call(client, "INFO everything").contains(field);
    let queues = (0..20).map(|number| format!("queue{number}")).collect::<Vec<_>>().join(" ");
    let until_blocked = |other: &mut Client, count: usize| {
        wait::until_true("the workers", LIMIT, || has(other, &format!("blocked_clients:{count}")));
    };
    let block = |worker: &mut Client, other: &mut Client, blocked: usize| {
        begin(worker, &format!("BRPOP {queues} 0"));
        until_blocked(other, blocked);
    };
    let serve = |worker: &mut Client, other: &mut Client, blocked: usize| {
        other.call(&["LPUSH", "queue7", "job"]);
        assert_eq!(worker.reply().unwrap().items()[1].text(), "job");
        until_blocked(other, blocked);
    };
    let tried = |other: &mut Client| {
        let info = call(other, "INFO everything");
        let count = info.lines().find_map(|line| line.strip_prefix("cross_shard_transactions:"));
        count.expect("the field").parse::<u64>().expect("a number")
    };
    call(&mut other, "SET text 1");
    (0..4).for_each(|number| block(&mut workers[number], &mut other, number + 1));
    // At the first job the queue's leader may know only of the first worker.
    (0..2).for_each(|number| serve(&mut workers[number], &mut other, 3 - number));
    let before = tried(&mut other);
    block(&mut workers[4], &mut other, 3);
    assert!(call(&mut other, &format!("BRPOP {queues} text 0")).contains("WRONGTYPE"));
    // Meanwhile the last worker has been checked too. It has tried only if it came a second after the job.
    timing::expect(tried(&mut other) == before + 1, "the last worker has tried");
    (2..5).for_each(|number| serve(&mut workers[number], &mut other, 4 - number));
}
