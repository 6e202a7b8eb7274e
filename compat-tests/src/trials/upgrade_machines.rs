//! Machines of an older release are upgraded one by one, go back, and are upgraded again, while a client writes,
//! also across shards.
//!
//! No acknowledged write may be lost, and no command may fail at a machine that is not being restarted.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Instant;

use crate::client::Client;
use crate::disk::Disk;
use crate::golden::Release;
use crate::machines::{LIMIT, Machines};
use crate::resp::Value;
use crate::{http, wait};

const HOSTS: usize = 3;
const SHARDS: u16 = 3;
const DISK_MIB: u64 = 2_048;
/// Acknowledged writes before and after each step.
const WRITES: u64 = 100;
/// What a group logs when its upgrade is finished.
const RISEN: &str = "the feature level is 5";
/// Enough keys to be in several shards.
const SHARED: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// A script that works like MSET, without declaring its keys.
const SET_ALL: &str =
    "for n = 1, #ARGV, 2 do redis.call('set', ARGV[n], ARGV[n + 1]) end return 'OK'";

pub(super) fn run(older: &Path) -> String {
    refuse_to_finish_with_an_old_spare(older);
    let mut machines = Machines::create(HOSTS, HOSTS);
    let folder = machines.data_dir(0).parent().expect("the trial's folder").to_owned();
    let disks = [0, 1, 2].map(|host| Disk::create(&folder, &format!("data-{host}"), DISK_MIB));
    for host in 0..HOSTS {
        machines.install(host, Some(older.to_owned()));
        machines.start(host);
    }
    machines.admin(0, &format!("init --shards {SHARDS} --single-redis --password-file password"));
    let (written, had_journals) = (AtomicU64::new(0), Release::of(older).has_journals());
    let has_journal = |machines: &Machines| machines.data_dir(0).join("journal").exists();
    let rises = |machines: &Machines, host| machines.started(host).log().matches(RISEN).count();
    for program in [None, Some(older), None] {
        for host in 0..HOSTS {
            under_load(&mut machines, (host + 1) % HOSTS, &written, |machines| {
                assert!(machines.process(host).terminate().success());
                machines.install(host, program.map(Path::to_owned));
                restart(machines, host);
            });
        }
        // The previous release finds every write also after a kill.
        under_load(&mut machines, 1, &written, |machines| {
            assert_eq!(rises(machines, 0), 0, "the upgrade is not finished");
            assert_eq!(has_journal(machines), had_journals);
            machines.kill(0);
            restart(machines, 0);
        });
    }
    // The logs change when a machine begins its journal, and when each of them is linked to that. After a release with
    // journals, the cuts come when some groups have risen and others have not.
    for (host, file) in [(0, "journal"), (1, "shard-1/log/journal")] {
        let is_due = |machines: &Machines| match had_journals {
            true => rises(machines, host) > host,
            false => machines.data_dir(host).join(file).exists(),
        };
        cut_power_while_finishing(&mut machines, &disks, &written, host, is_due);
    }
    under_load(&mut machines, 0, &written, |machines| {
        machines.admin(0, "upgrade --finish");
        let is_linked = |host| machines.data_dir(host).join("shard-1/log/journal").exists();
        wait::until_true("the journals", LIMIT, || (0..HOSTS).all(is_linked));
    });
    disks.iter().for_each(Disk::cut_power);
    restore_power(&mut machines, &disks);
    let (mut client, count) = (machines.client(2), written.load(SeqCst));
    assert_eq!(client.call(&["DBSIZE"]).integer(), count.cast_signed() + SHARED.len() as i64);
    machines.admin(0, "digest");
    (0..HOSTS).for_each(|host| machines.kill(host));
    format!(
        "machines: {count} acknowledged writes through three passes, and three power cuts as the upgrade ends"
    )
}

/// Afterwards the spare could never run a replica.
fn refuse_to_finish_with_an_old_spare(older: &Path) {
    let mut machines = Machines::create(2, 1);
    (0..2).for_each(|host| machines.install(host, Some(older.to_owned())));
    machines.start(0);
    machines.admin(0, "init --replicas 1 --single-redis --password-file password");
    machines.start(1);
    machines.wait_until(0, "there is a spare", |all| all.len() == 2);
    let upgrade = |machines: &mut Machines, host| {
        assert!(machines.process(host).terminate().success());
        machines.install(host, None);
        machines.start(host);
        machines.wait_until_ready(host);
    };
    upgrade(&mut machines, 0);
    machines.expect_refusal(0, "upgrade --finish", "runs an older Ringfort");
    upgrade(&mut machines, 1);
    machines.admin(0, "upgrade --finish");
    assert_eq!(machines.client(1).call(&["SET", "key", "value"]).text(), "OK");
}

/// Cuts the power of all machines as soon as that is due. The write that fails is the next one to be sent.
fn cut_power_while_finishing(
    machines: &mut Machines,
    disks: &[Disk],
    written: &AtomicU64,
    host: usize,
    is_due: impl Fn(&Machines) -> bool + Sync,
) {
    let mut client = machines.client(host);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while client
                .try_call(&["SET", &written.load(SeqCst).to_string(), "1"])
                .is_ok_and(|it| it == Value::Status("OK".into()))
            {
                written.fetch_add(1, SeqCst);
            }
        });
        scope.spawn(|| {
            let deadline = Instant::now() + LIMIT;
            while !is_due(machines) && Instant::now() < deadline {
                std::thread::yield_now();
            }
            let has_come = is_due(machines);
            disks.iter().for_each(Disk::cut_power);
            assert!(has_come, "machine {host} did not begin to use the new formats");
        });
        // It may fail with the machines.
        machines.try_admin(0, "upgrade --finish");
    });
    restore_power(machines, disks);
}

fn restore_power(machines: &mut Machines, disks: &[Disk]) {
    (0..HOSTS).for_each(|host| machines.kill(host));
    disks.iter().for_each(Disk::restore_power);
    (0..HOSTS).for_each(|host| machines.start(host));
    (0..HOSTS).for_each(|host| machines.wait_until_ready(host));
}

/// Starts a machine, and waits on the ports that every release has.
fn restart(machines: &mut Machines, host: usize) {
    machines.start(host);
    let ports =
        (0..SHARDS).map(|offset| crate::ports::address(machines.port(host), 20_000 + offset));
    let is_ready =
        |port| http::request_at(port, "/readyz", "").is_some_and(|page| page.contains(" 200 "));
    wait::until_true("its replicas", LIMIT, || ports.clone().all(is_ready));
}

/// Sets the key with this number: alone, or with [`SHARED`] in a transaction across shards.
fn write(client: &mut Client, number: u64) {
    let key = number.to_string();
    let mut command = match number % 3 {
        0 => vec!["SET", &key, "1"],
        1 => vec!["MSET", &key, "1"],
        _ => vec!["EVAL", SET_ALL, "0", &key, "1"],
    };
    let is_across = command[0] != "SET";
    command.extend(SHARED.iter().filter(|_| is_across).flat_map(|shared| [*shared, &key]));
    assert_eq!(client.call(&command).text(), "OK", "key {key}");
    if is_across {
        let values = client.call(&[&["MGET"], &SHARED[..]].concat());
        assert!(values.items().iter().all(|value| value.text() == key), "{key}: {values}");
    }
}

fn under_load(
    machines: &mut Machines,
    host: usize,
    written: &AtomicU64,
    step: impl FnOnce(&mut Machines),
) {
    /// Ends the load also when the step fails.
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, SeqCst);
        }
    }
    let (mut client, is_over) = (machines.client(host), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _end = End(&is_over);
        let writer = scope.spawn(|| {
            while !is_over.load(SeqCst) {
                write(&mut client, written.load(SeqCst));
                written.fetch_add(1, SeqCst);
            }
        });
        let expect_writes = || {
            let before = written.load(SeqCst);
            wait::until_true("writes", LIMIT, || {
                writer.is_finished() || written.load(SeqCst) > before + WRITES
            });
        };
        expect_writes();
        step(machines);
        expect_writes();
    });
}
