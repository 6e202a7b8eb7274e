//! Disks that fill up, and keys that are too large to move at once.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::disk::Disk;
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::{LIMIT, log_in};
use compat_tests::random::Random;
use compat_tests::resp::Value;
use compat_tests::{http, wait};

const DISK_MIB: u64 = 256;
const VALUE_BYTES: usize = 32 << 10;

/// It cannot be compressed.
fn value(number: usize) -> Vec<u8> {
    let mut random = Random::new(number as u64);
    (0..VALUE_BYTES / 8).flat_map(|_| random.bits().to_le_bytes()).collect()
}

/// Whether the key was written, and not refused for lack of room.
fn set(client: &mut Client, number: usize) -> bool {
    let reply =
        client.call(&[b"SET".to_vec(), format!("key:{number}").into_bytes(), value(number)]);
    assert!(!reply.is_error() || is_refusal(&reply), "{reply}");
    !reply.is_error()
}

fn try_call(port: u16, words: &[&[u8]]) -> Option<Value> {
    log_in(port)?.try_call(words).ok()
}

fn is_refusal(reply: &Value) -> bool {
    reply.is_error() && reply.to_string().contains("MISCONF The disk is nearly full")
}

/// The sum of a metric over a machine's replicas.
fn metric(port: u16, name: &str) -> f64 {
    let page = http::get(port - 1, "/metrics").expect("the machine answers");
    let lines = page.lines().filter(|line| line.split('{').next() == Some(name));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Until a checkpoint has all entries, the log that it replaces may be what fills a disk.
fn wait_for_checkpoints(ports: &[u16]) {
    for port in ports {
        let applied = metric(*port, "ringfort_raft_applied_index");
        wait::until_true("checkpoints", LIMIT, || {
            metric(*port, "ringfort_raft_checkpoint_index") >= applied
        });
    }
}

fn on_small_disks() -> (Fleet, Vec<Disk>) {
    let mut disks = Vec::new();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let parent = dir.path().to_owned();
    let mut fleet = Fleet::prepare(dir, 3, 3, "", |folder| {
        let name = folder.file_name().expect("it is named by its port").to_string_lossy();
        disks.push(Disk::create(&parent, &name, DISK_MIB));
    });
    fleet.init(3, AS_DEPLOYED);
    (fleet, disks)
}

fn expect_no_replica_stopped(fleet: &Fleet) {
    for (_, machine) in &fleet.machines {
        assert!(!machine.log().contains("stopped"), "{}", machine.log());
    }
}

/// Neither a script that deletes first nor a kept reply gets around the refusal.
fn expect_growth_refused_whole(client: &mut Client, number: usize) {
    let key = format!("key:{number}");
    let script = "redis.call('DEL', KEYS[1]) return redis.pcall('SET', KEYS[2], 1)";
    for other in [&key, "a", "b", "c"] {
        let reply = client.call(&["EVAL", script, "2", &key, other]);
        assert!(is_refusal(&reply), "{reply}");
    }
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a right clock").as_millis();
    let reply = client.call(&["ONCE", &key, &format!("{now_ms}-5f0c1b7e"), "GETDEL", &key]);
    assert!(is_refusal(&reply), "{reply}");
    assert!(client.call(&["GET", &key]) == Value::Bulk(value(number)));
    assert_eq!(
        client.call(&["EVAL", "return redis.call('DEL', KEYS[1])", "1", "none"]),
        Value::Integer(0)
    );
}

#[test]
#[ignore = "cargo xtask test: root"]
fn data_that_outgrow_their_disks_raise_an_alert_and_then_stop_growing() {
    let (mut fleet, _disks) = on_small_disks();
    let ports = fleet.ports();
    let mut clients: Vec<Client> = ports.iter().map(|port| log_in(*port).unwrap()).collect();
    let (mut stored, mut stored_at_alert, mut last) = (Vec::new(), None, 0);
    // Early checkpoints make room a few times, and each shard notices by itself.
    for number in 0.. {
        if set(&mut clients[number % 3], number) {
            stored.push(number);
            last = number;
        } else if number == last + 100 {
            wait_for_checkpoints(&ports);
        } else if number > last + 400 {
            break;
        } else {
            std::thread::sleep(Duration::from_millis(10));
        }
        if number % 50 == 0 && metric(ports[0], "ringfort_disk_low") > 0.0 {
            stored_at_alert.get_or_insert(stored.len());
        }
    }
    let mib = (stored.len() * VALUE_BYTES) as u64 >> 20;
    assert!(mib > DISK_MIB / 5, "only {mib} MiB fit");
    assert!(
        stored_at_alert.is_some_and(|count| count < stored.len() * 9 / 10),
        "{stored_at_alert:?} of {}",
        stored.len()
    );
    for client in &mut clients {
        assert!(is_refusal(&client.call(&[
            "EVAL",
            "return redis.call('SET', KEYS[1], 1)",
            "1",
            "new"
        ])));
        assert!(is_refusal(&client.call(&["MSET", "a", "1", "b", "2", "c", "3", "d", "4"])));
    }
    for (at, number) in stored.iter().take(12).enumerate() {
        expect_growth_refused_whole(&mut clients[at % 3], *number);
    }
    let status = fleet.admin(0, "status");
    assert!(status.contains("its disk is nearly full"), "{status}");
    expect_no_replica_stopped(&fleet);

    fleet.machines[0].1.kill();
    fleet.start_again(&[0], LIMIT);
    let mut client = log_in(ports[0]).unwrap();
    for number in &stored {
        let key = format!("key:{number}");
        assert!(client.call(&["GET", &key]) == Value::Bulk(value(*number)), "{key}");
        if number % 2 == 0 {
            assert_eq!(client.call(&["DEL", &key]), Value::Integer(1));
        }
    }
    wait::until_true("room", LIMIT, || (0..20).all(|number| set(&mut client, number)));
    expect_no_replica_stopped(&fleet);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn disks_that_another_program_fills_still_take_deletions() {
    let (mut fleet, disks) = on_small_disks();
    let ports = fleet.ports();
    let mut client = log_in(ports[1]).unwrap();
    assert!((0..300).all(|number| set(&mut client, number)));
    disks.iter().for_each(Disk::take_free_space);
    wait::until_true("refusals", LIMIT, || (1000..1020).all(|number| !set(&mut client, number)));
    for number in 0..200 {
        assert_eq!(client.call(&["DEL", &format!("key:{number}")]), Value::Integer(1));
    }
    assert!(client.call(&["GET", "key:200"]) == Value::Bulk(value(200)));
    fleet.machines.iter_mut().for_each(|(_, machine)| machine.kill());
    fleet.start_again(&[0, 1, 2], LIMIT);
    let mut client = log_in(ports[1]).unwrap();
    assert!(client.call(&["GET", "key:200"]) == Value::Bulk(value(200)));
    assert!(!client.call(&["FLUSHALL"]).is_error());
    // One that began before may still fail.
    wait::until_true("a small checkpoint", LIMIT, || !client.call(&["SAVE"]).is_error());
    disks.iter().for_each(Disk::free);
    wait::until_true("room", LIMIT, || (0..20).all(|number| set(&mut client, number)));
    expect_no_replica_stopped(&fleet);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_change_that_waits_for_full_disks_says_so_and_ends_when_they_have_room() {
    let (fleet, disks) = on_small_disks();
    let mut client = log_in(fleet.ports()[0]).unwrap();
    disks.iter().for_each(Disk::take_free_space);
    wait::until_true("refusals", LIMIT, || (0..20).all(|number| !set(&mut client, number)));
    fleet.admin(0, "scale --shards 2");
    wait::until_true("the cause", LIMIT, || {
        fleet.admin(0, "status").contains("takes no slots while its disks are nearly full")
    });
    disks.iter().for_each(Disk::free);
    fleet.admin(0, "scale --shards 2 --wait");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn large_values_that_arrive_at_once_do_not_fill_the_disks() {
    let (fleet, _disks) = on_small_disks();
    let large: Vec<u8> = (0..960).flat_map(value).collect();
    std::thread::scope(|scope| {
        for (number, port) in (0..9).zip(fleet.ports().into_iter().cycle()) {
            let (key, large) = (format!("large:{number}"), &large);
            scope.spawn(move || {
                // On a busy host, so much at once may cost a leader its term.
                let reply = try_call(port, &[b"SET", key.as_bytes(), large]);
                assert!(reply.is_none_or(|reply| !reply.is_error() || is_refusal(&reply)));
            });
        }
    });
    for words in [&[&b"FLUSHALL"[..]][..], &[b"SET", b"smaller", &large[..2 << 20]]] {
        wait::until_true("a write", LIMIT, || {
            try_call(fleet.ports()[0], words).is_some_and(|reply| !reply.is_error())
        });
    }
    expect_no_replica_stopped(&fleet);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_machine_whose_disk_has_room_again_takes_a_new_shard() {
    let (fleet, disks) = on_small_disks();
    fleet.admin(0, "scale --shards 2 --wait");
    let (port, mut number) = (fleet.ports()[0], 0);
    let mut client = log_in(port).unwrap();
    wait::until_true("a replica to stop", LIMIT, || {
        disks[2].fill();
        number += 1;
        let words = [b"SET".to_vec(), format!("key:{number}").into_bytes(), value(number)];
        // The replica that stops may lead.
        if client.try_call(&words).is_err() {
            client = wait::until("a connection", LIMIT, || log_in(port));
        }
        fleet.machines[2].1.log().contains("the replica has stopped")
    });
    disks[2].free();
    fleet.admin(0, "scale --shards 3 --wait");
}

#[test]
fn large_keys_move_while_they_are_written() {
    const MEMBERS: usize = 50_000;
    let mut fleet = Fleet::prepare(tempfile::tempdir().unwrap(), 3, 2, "", |_| {});
    fleet.init(1, AS_DEPLOYED);
    let (ports, keys) = (fleet.ports(), ["a", "b", "c", "d", "e", "f"]);
    let mut client = log_in(ports[2]).unwrap();
    let mut add = |key: &str, numbers: std::ops::Range<usize>| {
        let pairs =
            numbers.clone().flat_map(|number| [number.to_string(), format!("member:{number}")]);
        let words: Vec<String> = ["ZADD".into(), key.into()].into_iter().chain(pairs).collect();
        assert_eq!(client.call(&words), Value::Integer(numbers.len() as i64));
    };
    keys.iter().for_each(|key| add(key, 0..MEMBERS));
    let mut members = MEMBERS;
    std::thread::scope(|scope| {
        let scaling = scope.spawn(|| fleet.admin(0, "scale --shards 2 --wait"));
        while !scaling.is_finished() {
            keys.iter().for_each(|key| add(key, members..members + 1));
            members += 1;
        }
    });
    let moved: f64 =
        ports.iter().map(|port| metric(*port, "ringfort_slots_given_keys_total")).sum();
    assert!(moved > 0.0, "none of the keys has moved");
    for key in keys {
        let all = client.call(&["ZCOUNT", key, "0", "+inf"]);
        assert_eq!(
            (all, client.call(&["ZRANK", key, "member:33333"])),
            (Value::Integer(members as i64), Value::Integer(33_333))
        );
    }
}
