//! Logs that wait for each other's syncs, on a disk that is slow or hangs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::super::journal::Place;
use super::super::writer::{Item, Op};
use super::super::{Log, LogOptions, LogThreads};
use crate::disk::sim::{Hang, SimDisk};
use crate::level::NodeLevel;

const SLOW: Duration = Duration::from_secs(2);

/// Three logs with one thread for their jobs. The last disk is the journal's.
struct Machine {
    disks: [SimDisk; 4],
    logs: Vec<Log>,
}

impl Machine {
    fn new(has_journal: bool) -> Machine {
        let disks = <[SimDisk; 4]>::default();
        let place = Place::Disk(Arc::new(disks[3].clone()), 1 << 20);
        let threads = LogThreads::new(1, has_journal.then_some(place));
        let open = |disk: &SimDisk| {
            let log =
                Log::open_with(Arc::new(disk.clone()), LogOptions::default(), threads.clone())
                    .unwrap();
            let level = Arc::<NodeLevel>::default();
            level.raise_to(base::level::INCARNATIONS);
            log.follow_level(level);
            drop(log.group(1));
            log
        };
        let logs: Vec<Log> = disks[..3].iter().map(open).collect();
        for (log, disk) in logs.iter().zip(&disks).filter(|_| has_journal) {
            until("a link to the journal", || {
                write(log);
                disk.file_names().iter().any(|name| name == "journal")
            });
        }
        Machine { disks, logs }
    }

    /// Writes to the first log, and to the others once that one waits for the disk.
    fn write_behind_the_first(&self) {
        write(&self.logs[0]);
        until("a wait", || self.logs[0].sync_time() > SLOW / 10);
        self.logs[1..].iter().for_each(write);
    }

    fn repair(&self) {
        for disk in &self.disks {
            disk.hang(Hang::None);
            disk.delay_syncs(Duration::ZERO);
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.repair();
    }
}

fn write(log: &Log) {
    let group = Arc::clone(&log.shared.groups.lock()[&1]);
    log.shared.submit(Item { group, op: Op::Probe, done: None }).unwrap();
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(30), "no end of waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn logs_behind_a_stuck_round_or_job_count_as_hanging() {
    let machines = [true, false].map(Machine::new);
    for machine in &machines {
        machine.disks.iter().for_each(|disk| disk.hang(Hang::Timed));
        machine.write_behind_the_first();
    }
    for machine in &machines {
        until("all logs to hang", || machine.logs.iter().all(Log::disk_hangs));
        assert!(machine.logs.iter().all(|log| log.sync_time() > SLOW));
        machine.repair();
        until("no log to hang", || !machine.logs.iter().any(Log::disk_hangs));
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn logs_behind_several_slow_syncs_do_not_count_as_hanging() {
    for has_journal in [true, false] {
        let machine = Machine::new(has_journal);
        machine.disks.iter().for_each(|disk| disk.delay_syncs(SLOW));
        let began = Instant::now();
        machine.write_behind_the_first();
        until("three syncs", || {
            assert!(!machine.logs.iter().any(Log::disk_hangs));
            began.elapsed() > 3 * SLOW
        });
    }
}

#[test]
fn the_sync_time_of_an_idle_log_falls_only_when_it_is_refreshed() {
    for has_journal in [true, false] {
        let machine = Machine::new(has_journal);
        let (log, delay) = (&machine.logs[0], SLOW / 10);
        machine.disks.iter().for_each(|disk| disk.delay_syncs(delay));
        for _ in 0..5 {
            let end = log.durable_end();
            write(log);
            until("a sync", || log.durable_end() > end);
        }
        machine.repair();
        assert!(log.sync_time() >= delay / 2);
        until("a short sync time", || {
            log.refresh_sync_time();
            log.sync_time() < delay / 2
        });
    }
}
