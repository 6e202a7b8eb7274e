//! Machines of an older release are upgraded one by one, go back, and are upgraded again, while a client writes.
//!
//! No acknowledged write may be lost, and no command may fail at a machine that is not being restarted.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use crate::machines::{LIMIT, Machines};
use crate::{http, wait};

const HOSTS: usize = 3;
const SHARDS: u16 = 3;
/// Acknowledged writes before and after each step.
const WRITES: u64 = 100;

pub(super) fn run(older: &Path) -> String {
    let mut machines = Machines::create(HOSTS, HOSTS);
    for host in 0..HOSTS {
        machines.install(host, Some(older.to_owned()));
        machines.start(host);
    }
    machines.admin(0, &format!("init --shards {SHARDS} --single-redis --password-file password"));
    let written = AtomicU64::new(0);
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
            assert!(!machines.data_dir(0).join("journal").exists(), "the upgrade is not finished");
            machines.kill(0);
            restart(machines, 0);
        });
    }
    under_load(&mut machines, 0, &written, |machines| {
        machines.admin(0, "upgrade --finish");
        let is_linked = |host| machines.data_dir(host).join("shard-1/log/journal").exists();
        wait::until_true("the journals", LIMIT, || (0..HOSTS).all(is_linked));
    });
    (0..HOSTS).for_each(|host| machines.kill(host));
    (0..HOSTS).for_each(|host| machines.start(host));
    (0..HOSTS).for_each(|host| machines.wait_until_ready(host));
    let (mut client, count) = (machines.client(2), written.load(SeqCst));
    assert_eq!(client.call(&["DBSIZE"]).integer(), count.cast_signed());
    machines.admin(0, "digest");
    format!("machines: {count} acknowledged writes through three passes and the end of the upgrade")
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
                let key = written.load(SeqCst).to_string();
                assert_eq!(client.call(&["SET", &key, "1"]).text(), "OK", "key {key}");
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
