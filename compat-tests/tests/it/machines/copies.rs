//! Machines that are cloned, and volumes that return.

use std::fs::rename;

use compat_tests::client::Client;
use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines, log_in};
use compat_tests::wait;
use rustix::process::Signal;

use super::{counts, folders};

fn cluster(hosts: usize, shards: u32) -> Machines {
    let mut machines = Machines::create(hosts, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, &format!("init --shards {shards} --single-redis --password-file password"));
    machines
}

#[test]
#[ignore = "cargo xtask long: root"]
fn a_test_system_from_a_snapshot_does_not_join_production() {
    let mut machines = cluster(5, 2);
    let mut client = machines.client(0);
    for command in [
        "MSET a 1 b 2 c 3 d 4",
        "SELECT 5",
        "RPUSH list x",
        "CONFIG SET maxmemory 99999999 tls-auth-clients yes",
        "CONFIG REWRITE",
    ] {
        assert!(!client.call(&command.split(' ').collect::<Vec<_>>()).is_error());
    }
    wait::until_true("equal replicas", LIMIT, || machines.try_admin(0, "digest").0);
    machines.clone_to(2, 3);
    machines.list(&[3]);
    machines.network().cut(2, 3);
    machines.expect_no_start(3, "--join names no machine of its cluster");
    machines.network().heal();
    machines.expect_no_start(3, "is a copy");
    machines.expect_refusal(3, "scale --shards 1", "is a copy");
    machines.kill(2);
    machines.list(&[0, 1, 2]);
    machines.expect_no_start(3, "is a copy");

    machines.list(&[4]);
    machines.start(4);
    let init = format!("init --replicas 1 --from {}", machines.data_dir(3).display());
    machines.expect_refusal(4, &format!("{init}/shard-1"), "name a replica of every shard");
    let mut other = compat_tests::standalone::Standalone::start(&[]);
    other.process.kill();
    machines.expect_refusal(
        4,
        &format!("init --replicas 1 --from {}", other.data_dir().display()),
        "not of machines",
    );
    let file = machines.data_dir(3).join("shard-1.toml");
    std::fs::remove_file(&file).expect("each replica has one");
    machines.expect_refusal(4, &init, "copy the machine's whole folder");
    // As in a folder of 0.3.0, nothing else has this setting.
    std::fs::write(&file, "[settings]\nmaxclients = \"77\"\n").expect("its folder");
    // As in the folder of a standalone node that has grown.
    for entry in machines.data_dir(3).join("shard-0").read_dir().expect("a replica").flatten() {
        let moved = machines.data_dir(3).join(entry.file_name());
        std::fs::rename(entry.path(), moved).expect("its folder");
    }
    std::thread::scope(|scope| {
        let init = scope.spawn(|| machines.admin(4, &init));
        let mut first = wait::until("its port", LIMIT, || Client::connect(machines.port(4)).ok());
        assert!(first.call(&["DBSIZE"]).is_error(), "the first client got in without a password");
        init.join().expect("no panic");
    });
    machines.expect_refusal(4, &init, "restore --users");
    let mut test = machines.client(4);
    assert_eq!(test.call(&["MGET", "a", "b", "c", "d"]).to_string(), r#"["1", "2", "3", "4"]"#);
    assert_eq!(test.call(&["CONFIG", "GET", "maxmemory"]).items()[1].text(), "99999999");
    assert_eq!(test.call(&["CONFIG", "GET", "tls-auth-clients"]).items()[1].text(), "yes");
    assert_eq!(test.call(&["CONFIG", "GET", "maxclients"]).items()[1].text(), "77");
    test.call(&["SELECT", "5"]);
    assert_eq!(test.call(&["LPOP", "list"]).text(), "x");
    assert_eq!(test.call(&["FLUSHALL"]).text(), "OK");
    assert_eq!(machines.client(0).call(&["DBSIZE"]).text(), "4");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_cloned_machine_does_not_vote_as_its_original_across_a_partition() {
    let mut machines = cluster(4, 1);
    machines.clone_to(2, 3);
    for (one, other) in [(0, 1), (0, 3), (2, 1), (2, 3)] {
        machines.network().cut(one, other);
        machines.network().cut(other, one);
    }
    machines.start(3);
    wait::until_true("the clone to wait", LIMIT, || {
        let log = machines.process(3).log();
        log.contains("was copied or moved") && log.contains("waits for a majority")
    });
    assert_eq!(machines.client(0).call(&["SET", "key", "kept"]).text(), "OK");
    assert!(log_in(machines.port(3)).is_none());
    machines.network().heal();
    wait::until("the clone to end", LIMIT, || machines.process(3).exit_status());
    machines.wait_until(0, "all is as before", |all| counts(all, "shards") == [1, 1, 1]);
    assert_eq!(machines.client(1).call(&["GET", "key"]).text(), "kept");
}

#[test]
#[ignore = "cargo xtask long: root"]
fn a_volume_that_returns_is_not_erased_while_its_shard_has_no_leader() {
    let mut machines = cluster(3, 1);
    machines.client(0).call(&["SET", "key", "kept"]);
    let dir = machines.data_dir(2);
    machines.kill(2);
    rename(&dir, dir.with_extension("volume")).expect("a writable folder");
    machines.start(2);
    machines.client(2);
    machines.wait_until(0, "it is rebuilt", |all| counts(all, "shards") == [1, 1, 1]);
    assert!(machines.process(2).log().contains("its volume is not mounted"));

    [1, 2].into_iter().for_each(|host| machines.kill(host));
    rename(&dir, dir.with_extension("hidden")).expect("a writable folder");
    rename(dir.with_extension("volume"), &dir).expect("a writable folder");
    machines.start(2);
    let kept = wait::until("it to be set aside", LIMIT, || folders(&machines, 2, "removed-").pop());
    // A machine deletes what it may as soon as it starts.
    machines.kill(2);
    let logged = machines.process(2).log().len();
    machines.start(2);
    wait::until_true("it to wait", LIMIT, || {
        machines.process(2).log()[logged..].contains("waits for a majority")
    });
    machines.expect_refusal(0, "status", "mounts");
    assert!(kept.join("log").is_dir());

    machines.start(1);
    wait::until_true("it to be deleted", LIMIT, || !kept.exists());
    assert_eq!(machines.client(2).call(&["GET", "key"]).text(), "kept");
}

#[test]
#[ignore = "cargo xtask long: root"]
fn a_replica_whose_record_is_destroyed_can_be_replaced() {
    let mut machines = cluster(3, 1);
    machines.client(0).call(&["SET", "key", "kept"]);
    machines.kill(0);
    std::fs::write(machines.data_dir(0).join("shard-0/node"), "").expect("a writable folder");
    machines.start(0);
    wait::until_true("the file's name", LIMIT, || {
        machines.process(0).log().contains("node is damaged")
    });
    assert_eq!(machines.client(1).call(&["GET", "key"]).text(), "kept");
    machines.admin(1, "replace 1");
    assert_eq!(machines.client(0).call(&["GET", "key"]).text(), "kept");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_second_replacement_does_not_leave_a_shard_with_one_voter() {
    let testbed = Testbed::start(3, 1, &[]);
    let (machines, leader) = (&testbed.machines, testbed.leader_of(0));
    let [paused, other] = [1, 2].map(|it| (leader + it) % 3);
    let [first, second] = [paused, other].map(|host| testbed.node_of(host, 0).unwrap());
    machines.started(paused).signal(Signal::STOP);
    let (is_ok, said) = std::thread::scope(|scope| {
        // It gives up waiting after a minute, and the change goes on.
        scope.spawn(|| machines.try_admin(leader, &format!("replace {first}")));
        wait::until_true("the first to leave", LIMIT, || {
            [leader, other].iter().any(|host| machines.started(*host).log().contains("RemoveNodes"))
        });
        let tried = machines.try_admin(leader, &format!("replace {second}"));
        machines.started(paused).signal(Signal::CONT);
        tried
    });
    assert!(!is_ok && said.contains("has only 2 of 3 replicas"), "{said}");
    machines.wait_until(leader, "the first is replaced", |all| counts(all, "shards") == [1, 1, 1]);
    machines.admin(leader, &format!("replace {second}"));
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_machine_whose_volume_vanishes_stops_instead_of_running_empty_nodes() {
    let mut machines = Machines::create(1, 1);
    machines.start(0);
    machines.admin(0, "init --replicas 1");
    let dir = machines.data_dir(0);
    rename(&dir, dir.with_extension("volume")).expect("a writable folder");
    wait::until("it to stop", LIMIT, || machines.process(0).exit_status());
    assert!(machines.process(0).log().contains("was unmounted or replaced") && !dir.exists());
}
