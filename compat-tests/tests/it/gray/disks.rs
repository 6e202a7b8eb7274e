//! A disk that is slow or hangs stops no shard whose other replicas are healthy.

use std::time::Duration;

use compat_tests::cluster::{Cluster, Site};
use compat_tests::disk::Disk;
use compat_tests::gray::{Fault, POLL_INTERVAL, Roles, SETTLING, Testbed};
use compat_tests::random::Random;
use compat_tests::{ports, resp, timing};

const VALUE_BYTES: usize = 300_000;

/// Incompressible.
fn large_value() -> Vec<u8> {
    let mut random = Random::new(1);
    (0..VALUE_BYTES / 8).flat_map(|_| random.bits().to_le_bytes()).collect()
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn the_log_that_is_kept_for_a_hung_follower_does_not_fill_the_leaders_disk() {
    const DISK_MIB: u64 = 600;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let disks = [0, 1, 2].map(|index| Disk::create(dir.path(), &format!("disk-{index}"), DISK_MIB));
    let site =
        |index: usize| Site { data_dir: Some(disks[index].path().join("data")), ..Site::default() };
    let cluster = Cluster::start_at(ports::free_block(3), 1, 3, &["redirect=forward"], site);
    let (leader, value) = (cluster.leader(0), large_value());
    let mut client = cluster.client(leader);
    assert_eq!(client.call(&["SET", "key", "small"]).text(), "OK");
    cluster.wait_until_replicas_agree();
    let frozen = disks[(leader + 1) % 3].freeze();
    // A quarter more than fits on a disk.
    for number in 0..(DISK_MIB << 20) * 5 / 4 / VALUE_BYTES as u64 {
        let reply = client.try_call(&[b"SET".as_slice(), b"key", &value]);
        assert!(reply.as_ref().is_ok_and(|it| !it.is_error()), "write {number}: {reply:?}");
    }
    assert_eq!(client.call(&["SET", "key", "last"]).text(), "OK");
    drop(frozen);
    cluster.wait_until_replicas_agree();
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_follower_with_a_slow_disk_is_only_a_few_syncs_behind_when_the_majority_needs_it() {
    const SYNC: Duration = Duration::from_secs(1);
    /// One at a time, so that each is an entry. At 64 for each sync, they would take half a minute.
    const WRITES: usize = 2_000;
    let mut testbed = Testbed::start(3, 1, &[Fault::SlowDisk(0)]);
    let leader = testbed.leader_of(0);
    testbed.machines.delay_syncs((leader + 1) % 3, SYNC);
    let mut client = testbed.machines.client(leader);
    (0..WRITES).for_each(|_| assert!(client.call(&["INCR", "count"]).integer() > 0));
    testbed.machines.kill((leader + 2) % 3);
    let written = testbed.time_to_write(leader, 0, SYNC * 60);
    timing::expect(written.is_some_and(|time| time < SYNC * 10), &format!("{written:?}"));
    assert_eq!(client.call(&["GET", "count"]).text(), WRITES.to_string());
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_machine_whose_disk_hangs_gives_up_all_its_leaders() {
    const SHARDS: usize = 9;
    /// More than a log queues for its disk.
    const WRITTEN_BYTES: usize = 20 << 20;
    let mut testbed = Testbed::start(3, SHARDS, &[Fault::HungDisk]);
    let victim = testbed.leader_of(0);
    let (peer, led, value) = ((victim + 1) % 3, testbed.led_by(victim), large_value());
    Fault::HungDisk.during(&mut testbed, Roles { victim, peer }, |testbed| {
        for shard in 0..SHARDS {
            let written = testbed.time_to_write(peer, shard, Duration::from_secs(30));
            timing::expect(written.is_some(), &format!("shard {shard} takes no write"));
        }
        timing::until_true(
            "all its replicas to report the hang, and none to lead",
            SETTLING,
            || {
                std::thread::sleep(POLL_INTERVAL);
                let hanging: u64 = testbed.metric(victim, "ringfort_disk_hangs").values().sum();
                hanging == SHARDS as u64 && testbed.led_by(victim).is_empty()
            },
        );
        let mut client = testbed.machines.client(peer);
        for key in led.keys().map(|shard| testbed.key_in(*shard)) {
            for _ in 0..WRITTEN_BYTES / VALUE_BYTES {
                assert_eq!(client.call(&[b"SET".as_slice(), key.as_bytes(), &value]).text(), "OK");
            }
        }
    });
    testbed.wait_until_ready();
    let mut client = testbed.machines.client(victim);
    for shard in led.keys() {
        assert_eq!(client.call(&["STRLEN", &testbed.key_in(*shard)]).integer(), VALUE_BYTES as i64);
    }
    testbed.machines.admin(peer, "digest");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn entries_in_flight_do_not_evict_for_the_same_bytes() {
    /// Long enough for the most entries that can be in flight.
    const SYNC: Duration = Duration::from_millis(400);
    const KEYS: i64 = 2_000;
    let testbed = Testbed::start(3, 1, &[Fault::SlowDisk(0)]);
    let leader = testbed.leader_of(0);
    let (mut client, value) = (testbed.machines.client(leader), "v".repeat(1_000));
    let pairs = (0..KEYS).flat_map(|key| [key.to_string(), value.clone()]);
    client.call(&Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs)));
    (0..3).for_each(|host| testbed.machines.delay_syncs(host, SYNC));
    let used = || testbed.metric(leader, "ringfort_memory_used_bytes")[&0];
    let limit = used() * 9 / 10;
    let set = format!("CONFIG SET maxmemory-policy allkeys-random maxmemory {limit}");
    assert_eq!(client.call(&Vec::from_iter(set.split(' '))).text(), "OK");
    timing::until_true("keys to be evicted", SETTLING, || used() <= limit);
    // It follows all evictions that were in flight.
    assert_eq!(client.call(&["SET", "last", "1"]).text(), "OK");
    let left = client.call(&["DBSIZE"]).integer();
    assert!((KEYS * 8 / 10..=KEYS * 19 / 20).contains(&left), "{left} of {KEYS} keys are left");
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_pipeline_of_large_values_needs_few_slow_commits() {
    const SYNC: Duration = Duration::from_millis(100);
    const WRITES: usize = 100;
    /// With one entry for each read of 66 KiB, there would be thirty. Over TLS, there would be one for each write.
    const ENTRIES_MAX: u64 = 20;
    let testbed = Testbed::start(3, 1, &[Fault::SlowDisk(0)]);
    (0..3).for_each(|host| testbed.machines.delay_syncs(host, SYNC));
    let (leader, value) = (testbed.leader_of(0), "v".repeat(20_000));
    let mut client = testbed.machines.client(leader);
    // The machines measure their syncs.
    (1..=20).for_each(|count| assert_eq!(client.call(&["INCR", "syncs"]).integer(), count));
    let mut requests = Vec::new();
    (0..WRITES).for_each(|key| resp::request(&["SET", &key.to_string(), &value], &mut requests));
    let applied = || testbed.metric(leader, "ringfort_raft_applied_index")[&0];
    let before = applied();
    let replies = client.pipeline(&requests, WRITES).expect("every write is answered");
    assert!(replies.iter().all(|reply| reply == b"+OK\r\n"));
    assert_eq!(client.call(&["DBSIZE"]).integer(), WRITES as i64 + 1);
    let entries = applied() - before;
    timing::expect(entries <= ENTRIES_MAX, &format!("{entries} entries for {WRITES} writes"));
}
