//! Machines whose disks lose their power, fill up, or are damaged.

use compat_tests::disk::{self, Disk};
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::wait;

use super::queue::Queue;
use super::{counts, folders};

fn mount(machines: &Machines, host: usize) -> Disk {
    Disk::create(
        machines.data_dir(host).parent().expect("the test's folder"),
        &format!("data-{host}"),
        1_024,
    )
}

#[test]
#[ignore = "cargo xtask test: root"]
fn power_cuts_of_all_machines_lose_nothing_that_only_their_journals_had() {
    let mut machines = Machines::create(3, 3);
    let disks = [0, 1, 2].map(|host| mount(&machines, host));
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 3 --single-redis --password-file password");
    let queue = Queue::start(machines.port(0));
    for _ in 0..3 {
        let is_linked = |host| machines.data_dir(host).join("shard-1/log/journal").exists();
        wait::until_true("the journals", LIMIT, || (0..3).all(is_linked));
        queue.failures();
        queue.failures();
        disks.iter().for_each(Disk::cut_power);
        (0..3).for_each(|host| machines.kill(host));
        disks.iter().for_each(Disk::restore_power);
        (0..3).for_each(|host| machines.start(host));
        (0..3).for_each(|host| machines.wait_until_ready(host));
    }
    queue.finish(&mut machines.client(1), 0..0);
    for host in 0..3 {
        let log = machines.process(host).log();
        assert!(
            !log.contains("lost") && !log.contains("replace this node"),
            "no replica has needed another:\n{log}"
        );
        machines.kill(host);
    }
}

#[test]
#[ignore = "cargo xtask long: root"]
fn a_replica_with_a_full_disk_is_rebuilt_on_a_spare() {
    let mut machines = Machines::create(4, 3);
    let disk = mount(&machines, 1);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --rebuild-after 5s --single-redis --password-file password");
    machines.start(3);
    machines.wait_until(0, "there is a spare", |all| counts(all, "shards") == [1, 1, 1, 0]);
    disk.fill();
    let value = "x".repeat(1 << 20);
    wait::until_true("the replica to stop", LIMIT, || {
        machines.client(0).call(&["SET", "key", &value]);
        machines.process(1).log().contains("the replica has stopped")
    });
    // Its restart may free a little. That is enough to overwrite one key for ever, since log files are reused.
    machines.wait_until(0, "the spare has it", |all| {
        disk.fill();
        machines.client(0).call(&["SET", "key", &value]);
        counts(all, "shards") == [1, 0, 1, 1]
    });
    assert_eq!(machines.client(3).call(&["STRLEN", "key"]).integer(), 1 << 20);
    machines.kill(1);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn without_a_spare_a_damaged_replica_is_rebuilt_where_it_is() {
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 2 --rebuild-after 5s --single-redis --password-file password");
    let queue = Queue::start(machines.port(0));
    queue.failures();
    assert!(machines.process(1).terminate().success());
    for file in disk::files(&machines.data_dir(1).join("shard-1/log")) {
        let mut bytes = std::fs::read(&file).unwrap();
        bytes.iter_mut().skip(100).take(100).for_each(|byte| *byte ^= 0xff);
        std::fs::write(file, bytes).unwrap();
    }
    machines.start(1);
    wait::until_true("the status to say why", LIMIT, || {
        machines.try_admin(0, "status").1.contains("is damaged")
    });
    machines.wait_until_ready(1);
    let log = machines.process(1).log();
    let rebuilt = log.rsplit_once("replica has left").map_or("", |(_, after)| after);
    assert!(rebuilt.contains("ready: redis-cli"), "it is ready only with the new replica:\n{log}");
    machines.wait_until(0, "it is rebuilt", |all| counts(all, "shards") == [2, 2, 2]);
    wait::until_true("the damaged data to go", LIMIT, || {
        folders(&machines, 1, "removed-").is_empty()
    });
    queue.finish(&mut machines.client(1), 0..0);
}
