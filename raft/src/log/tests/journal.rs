//! Logs that share a journal, on a machine that loses its power.

use std::io;
use std::sync::Arc;

use super::super::journal::Place;
use super::super::{Fsync, Log, LogError, LogOptions, LogThreads, log_file, replay};
use super::script::{self, History, Model};
use crate::disk::Disk;
use crate::disk::sim::{SimDisk, Survival};
use crate::level::NodeLevel;

/// So small that a script goes round it several times.
const JOURNAL_BYTES: u64 = 8 << 10;
const REQUESTS: u64 = 80;
/// The journal is begun in the background, so on a busy host the scripts may end without it.
const ATTEMPTS: usize = 10;
const LINK: &str = "journal";

/// The disks of two logs, and that of their journal.
#[derive(Default)]
struct Machine([SimDisk; 3]);

impl Machine {
    /// Runs a script on each log, until it ends or a disk stops. `then` is called while the logs are open.
    fn run(&self, level: u32, seed: u64, then: impl FnOnce(&[Log])) -> Vec<History> {
        let threads =
            LogThreads::new(2, Some(Place::Disk(Arc::new(self.0[2].clone()), JOURNAL_BYTES)));
        let open = |disk: &SimDisk| {
            let options = LogOptions { thread: true, ..script::options(Fsync::Always) };
            let log = Log::open_with(Arc::new(disk.clone()), options, threads.clone()).ok()?;
            let known = Arc::<NodeLevel>::default();
            known.raise_to(level);
            log.follow_level(known);
            Some(log)
        };
        let logs: Vec<Log> = self.0[..2].iter().map_while(open).collect();
        let work = |log: &Log, seed: u64| {
            let mut history = History::new(Model::new(), 0);
            let goes_on = |request| {
                history.run(log, seed * REQUESTS + request, 1)
                    && !self.0.iter().any(SimDisk::has_stopped)
            };
            if !(0..REQUESTS).all(goes_on) && self.0.iter().any(SimDisk::has_stopped) {
                self.lose_power();
            }
            history
        };
        let histories = std::thread::scope(|scope| {
            let scripts: Vec<_> = (2 * seed..)
                .zip(&logs)
                .map(|(seed, log)| scope.spawn(move || work(log, seed)))
                .collect();
            scripts.into_iter().map(|script| script.join().unwrap()).collect()
        });
        then(&logs);
        histories
    }

    /// A machine that lost its power while it used the journal, and the history of its first log.
    fn stopped_with_patches(seed: u64) -> (Machine, History) {
        let attempt = |_| {
            let machine = Machine::default();
            let history = machine.run(LEVEL, seed, |_| machine.lose_power()).remove(0);
            let is_used =
                machine.0[..2].iter().all(|log| is_linked(&log.after_crash(Survival::Lost)))
                    && machine.journal().iter().any(|byte| *byte != 0);
            is_used.then_some((machine, history))
        };
        (0..ATTEMPTS).find_map(attempt).expect("the logs use the journal")
    }

    /// What a power failure leaves of the journal.
    fn journal(&self) -> Vec<u8> {
        let disk = self.0[2].after_crash(Survival::Lost);
        log_file::read_all(&disk, &disk.file_names()[0], false).unwrap()
    }

    fn lose_power(&self) {
        self.0.iter().for_each(SimDisk::stop);
    }

    /// Expects every log to have what it acknowledged. Returns how many would not have it without the journal.
    fn check(&self, histories: &[History], survival: Survival, what: &str) -> usize {
        let mut needed = 0;
        for (disk, history) in self.0.iter().zip(histories) {
            let found = disk.after_crash(survival);
            complete(&found, &self.0[2].after_crash(survival))
                .unwrap_or_else(|why| panic!("{what}: {why}"));
            // What was copied back has to be durable itself.
            let model = read(&found.after_crash(Survival::Lost))
                .unwrap_or_else(|why| panic!("{what}: {why}"));
            assert!(history.allows(&model), "{what}, {survival:?}: {}", history.explain(&model));
            needed += usize::from(
                !read(&disk.after_crash(survival)).is_ok_and(|alone| history.allows(&alone)),
            );
        }
        needed
    }
}

fn complete(log: &SimDisk, journal: &SimDisk) -> Result<(), LogError> {
    replay(log, |id| log_file::read_all(journal, &format!("{id:016x}"), false).map(Some))
}

/// The bytes with which the patches of a log begin.
fn tag_of(log: &SimDisk) -> [u8; 8] {
    let link = log_file::read_all(&log.after_crash(Survival::Lost), LINK, false).unwrap();
    let link = String::from_utf8(link).unwrap();
    u64::from_str_radix(link.split(' ').nth(1).unwrap(), 16).unwrap().to_le_bytes()
}

fn read(disk: &SimDisk) -> io::Result<Model> {
    script::read(&script::open(disk, Fsync::Always).map_err(io::Error::other)?)
}

fn is_linked(disk: &SimDisk) -> bool {
    disk.file_names().iter().any(|name| name == LINK)
}

const LEVEL: u32 = base::level::INCARNATIONS;

#[test]
fn a_power_cut_at_any_operation_of_a_log_or_the_journal_loses_nothing_acknowledged() {
    let whole = Machine::default();
    whole.run(LEVEL, 0, |_| {});
    let mut needed = 0;
    for disk in [0, 2] {
        for operation in 1..=whole.0[disk].operations() {
            let machine = Machine::default();
            machine.0[disk].crash_at(operation);
            let histories = machine.run(LEVEL, operation % 5, |_| machine.lose_power());
            for survival in [Survival::Lost, Survival::Kept, Survival::Torn { seed: operation }] {
                needed += machine.check(
                    &histories,
                    survival,
                    &format!("disk {disk}, operation {operation}"),
                );
            }
        }
    }
    assert!(needed > 20, "the journal was needed only {needed} times");
}

/// A sector may end after a patch's tag, where the ring had a patch of another log before.
#[test]
fn a_torn_write_gives_no_log_the_bytes_of_another() {
    for seed in 0..5 {
        // Which of a machine's logs have patches left depends on their threads, so the others are of a second machine.
        let [(machine, history), (other, _)] = [seed; 2].map(Machine::stopped_with_patches);
        let (own_tag, other_tags) = (tag_of(&machine.0[0]), [0, 1].map(|at| tag_of(&other.0[at])));
        let mut foreign = other.journal();
        let words = foreign.as_chunks_mut().0.iter_mut();
        let tags: Vec<_> = words.filter(|word| other_tags.contains(word)).collect();
        assert!(!tags.is_empty(), "seed {seed}: the other logs have no patches");
        tags.into_iter().for_each(|tag| *tag = own_tag);

        let found = machine.0[0].after_crash(Survival::Lost);
        replay(&found, |_| Ok(Some([machine.journal(), foreign].concat()))).unwrap();
        let model = read(&found).unwrap();
        assert!(history.allows(&model), "seed {seed}: {}", history.explain(&model));
    }
}

#[test]
fn logs_go_on_when_the_journal_fails() {
    for operation in 1..40 {
        let machine = Machine::default();
        machine.0[2].fail_at(operation, io::ErrorKind::StorageFull);
        let histories = machine.run(LEVEL, operation, |logs| {
            assert!(logs.iter().all(|log| log.shared.failure().is_none()));
            machine.lose_power();
        });
        machine.check(
            &histories,
            Survival::Torn { seed: operation },
            &format!("operation {operation}"),
        );
    }
}

#[test]
fn a_log_that_fails_costs_the_other_nothing() {
    for operation in 20..100 {
        let machine = Machine::default();
        machine.0[0].fail_at(operation, io::ErrorKind::StorageFull);
        let histories = machine.run(LEVEL, operation, |logs| {
            assert!(logs[1].shared.failure().is_none());
            machine.lose_power();
        });
        machine.check(&histories, Survival::Lost, &format!("operation {operation}"));
    }
}

#[test]
fn a_power_cut_while_patches_are_copied_back_only_repeats_that() {
    let (machine, history) = Machine::stopped_with_patches(1);
    let journal = machine.0[2].after_crash(Survival::Lost);
    for operation in 1.. {
        let first = machine.0[0].after_crash(Survival::Lost);
        first.crash_at(operation);
        let is_done = complete(&first, &journal).is_ok();
        let second = first.after_crash(Survival::Torn { seed: operation });
        complete(&second, &journal).unwrap();
        assert!(history.allows(&read(&second).unwrap()), "operation {operation}");
        if is_done {
            break;
        }
    }
}

#[test]
fn a_closed_log_needs_no_journal() {
    let attempt = |_| {
        let (machine, mut was_linked) = (Machine::default(), false);
        let histories = machine.run(LEVEL, 2, |logs| {
            was_linked = is_linked(&machine.0[0]);
            logs.iter().for_each(Log::close);
        });
        was_linked.then_some((machine, histories))
    };
    let (machine, histories) = (0..ATTEMPTS).find_map(attempt).expect("the log uses the journal");
    assert!(!machine.0[..2].iter().any(|disk| is_linked(&disk.after_crash(Survival::Lost))));
    assert_eq!(machine.check(&histories, Survival::Lost, "closed"), 0);
}

#[test]
fn a_log_whose_journal_is_missing_is_refused() {
    let (machine, _) = Machine::stopped_with_patches(3);
    let refused = replay(&machine.0[0].after_crash(Survival::Lost), |_| Ok(None)).unwrap_err();
    assert!(matches!(refused, LogError::Corrupt { .. }), "{refused}");
}

#[test]
fn a_log_file_with_a_damaged_header_gets_its_patches_when_it_is_mended() {
    let (machine, history) = Machine::stopped_with_patches(3);
    let (found, journal) = (machine.0[0].after_crash(Survival::Lost), &machine.0[2]);
    let journal = journal.after_crash(Survival::Lost);
    let last = found.file_names().iter().filter_map(|name| log_file::sequence_of(name)).max();
    let file = found.open(&log_file::file_name(last.unwrap())).unwrap();
    let mut first = [0];
    file.read_at(&mut first, 0).unwrap();

    file.write_at(&[!first[0]], 0).unwrap();
    let refused = complete(&found, &journal).unwrap_err();
    assert!(matches!(refused, LogError::Corrupt { .. }) && is_linked(&found), "{refused}");

    file.write_at(&first, 0).unwrap();
    complete(&found, &journal).unwrap();
    assert!(history.allows(&read(&found).unwrap()));
}

#[test]
fn a_damaged_file_that_is_no_longer_needed_does_not_stop_the_replay() {
    let (machine, history) = Machine::stopped_with_patches(3);
    let found = machine.0[0].after_crash(Survival::Lost);
    found.create(&log_file::file_name(0)).unwrap();
    complete(&found, &machine.0[2].after_crash(Survival::Lost)).unwrap();
    assert!(!is_linked(&found) && history.allows(&read(&found).unwrap()));
}

#[test]
fn there_is_no_journal_while_the_previous_release_may_return() {
    let machine = Machine::default();
    let histories = machine.run(LEVEL - 1, 4, |_| machine.lose_power());
    assert_eq!(machine.0[2].operations(), 0);
    assert_eq!(machine.check(&histories, Survival::Lost, "an older level"), 0);
}
