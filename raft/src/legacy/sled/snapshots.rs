//! Keeps sled from deleting the only snapshot of its metadata.
//!
//! sled (1.0.0-alpha.124) finds the values in its files by a snapshot and the logs after it. Each opening
//! writes `snapshot_M`, where M is the number of the newest log, then removes the snapshot that it read and
//! the logs, and then begins `log_M+1`. If there is no log after the snapshot that it reads, it writes that
//! snapshot again, under the same name, and removes it. A process that is killed before `log_M+1` exists
//! leaves such a state: the next opening works, and every later one finds no store.
//!
//! So an empty log is created after the newest snapshot before sled opens the store. A kill between any two
//! of these steps leaves a state that they repair the next time.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Where sled keeps snapshots and logs, in its folder.
const FOLDER: &str = "metadata";
const SNAPSHOT: &str = "snapshot_";
const LOG: &str = "log_";

/// Prepares a store that is not open, so that sled can open it without losing anything.
///
/// `WouldBlock`: sled's own threads still hold the folder.
pub(super) fn protect(store: &Path) -> io::Result<()> {
    let path = store.join(FOLDER);
    let folder = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    // As sled locks it.
    folder.try_lock()?;
    let repair = Repair::of(&numbers(&path, SNAPSHOT)?, &numbers(&path, LOG)?)
        .map_err(|what| io::Error::new(io::ErrorKind::InvalidData, what))?;
    if let Some(log) = repair.log {
        File::create_new(path.join(name(LOG, log)))?;
    }
    // The newest snapshot's name is durable before an older one goes.
    folder.sync_all()?;
    for snapshot in repair.superseded {
        fs::remove_file(path.join(name(SNAPSHOT, snapshot)))?;
    }
    Ok(())
}

/// Makes the names of the files durable that sled created while it opened the store. After a power cut an
/// older Ringfort, which does not [`protect`], must not find the snapshot without a log.
pub(super) fn sync(store: &Path) -> io::Result<()> {
    File::open(store.join(FOLDER))?.sync_all()
}

fn name(kind: &str, number: u64) -> String {
    format!("{kind}{number:016x}")
}

fn numbers(folder: &Path, kind: &str) -> io::Result<BTreeSet<u64>> {
    let mut numbers = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let found = entry?.file_name();
        // Unfinished snapshots (`.tmp`) have no number.
        let number = found.to_str().and_then(|found| found.strip_prefix(kind));
        numbers.extend(number.and_then(|number| u64::from_str_radix(number, 16).ok()));
    }
    Ok(numbers)
}

/// What has to be done before sled opens the store.
#[derive(Debug, Default, PartialEq, Eq)]
struct Repair {
    /// An empty log to begin.
    log: Option<u64>,
    /// Snapshots that a kill kept sled from removing: without the newest one it would take them for
    /// the store's state.
    superseded: Vec<u64>,
}

impl Repair {
    /// Logs are numbered without gaps, from the newest snapshot on, or from 1 on. A gap means that the
    /// snapshot before it is gone, and with it the locations of all values.
    fn of(snapshots: &BTreeSet<u64>, logs: &BTreeSet<u64>) -> Result<Repair, &'static str> {
        let newest = snapshots.last().copied();
        let next = newest.unwrap_or(0) + 1;
        let log = match logs.range(next..).next() {
            Some(first) if *first != next => return Err("the snapshot of its metadata is missing"),
            Some(_) => None,
            None => newest.map(|_| next),
        };
        let superseded = snapshots.range(..newest.unwrap_or(0)).copied().collect();
        Ok(Repair { log, superseded })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_without_a_log_behind_it_gets_one() {
        let repair = |snapshots: &[u64], logs: &[u64]| {
            let set = |numbers: &[u64]| numbers.iter().copied().collect();
            Repair::of(&set(snapshots), &set(logs))
        };
        let whole = Ok(Repair::default());
        assert_eq!(repair(&[], &[]), whole, "a new store");
        assert_eq!(repair(&[], &[1, 2]), whole, "its first snapshot was empty");
        assert_eq!(repair(&[7], &[8, 9]), whole);
        assert_eq!(repair(&[7], &[]), Ok(Repair { log: Some(8), superseded: vec![] }));
        // Killed before the old snapshot and the logs were removed.
        assert_eq!(repair(&[4, 7], &[5, 6, 7]), Ok(Repair { log: Some(8), superseded: vec![4] }));
        assert_eq!(repair(&[4, 7], &[8]), Ok(Repair { log: None, superseded: vec![4] }));
        // An older version has opened it after such a kill.
        assert!(repair(&[], &[8]).is_err());
        assert!(repair(&[4], &[8]).is_err());
    }
}
