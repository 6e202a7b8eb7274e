//! The way to start a shard again whose log has an entry that ends or stops every replica. Decision 0035.
//!
//! ```text
//! DATA/applying     the attempt and the number of the entry that is being applied again after a start; else blank
//! ```
//!
//! A process that runs out of memory cannot say why. So it notes each entry from before its start while it applies it,
//! and the next start names the entry that was not finished. An entry's number is its random seed, which no entry of
//! another shard has: the setting can be given to a whole cluster, and can stay.
//!
//! Other shards of the process may have been in the middle of an entry too. So second attempts take turns, and only the
//! guilty one is noted twice. That replica is then not started any more, so that the others can serve.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cluster::migration::Step;
use keyspace::entry::{EntryReader, Record};
use parking_lot::Mutex;
use raft::{Committed, Level, Machine, NodeRecord, Pinned, Unreadable};

use base::unix_ms;

use crate::large_writes::without_parts;

const APPLYING: &str = "applying";

/// A client may send its command again, so several entries may have to be skipped before the next checkpoint.
const SKIPPED_MAX: usize = 100;

/// Names of commands in the message about an entry.
const NAMES_MAX: usize = 10;

/// Digits of an attempt, a space, and digits of the longest number.
const LINE_WIDTH: usize = 21;

/// Attempts at an entry that may end a process with other shards.
const ATTEMPTS_MAX: u64 = 2;

/// Held during a repeated attempt.
static SUSPECT: Mutex<()> = Mutex::new(());

/// A machine that skips the entries which an operator has named.
pub(crate) struct SkippingMachine {
    machine: Arc<dyn Machine>,
    skipped: Vec<u64>,
    /// The entry that the last process did not finish.
    unfinished: Option<u64>,
    started_at_ms: u64,
    /// `None`: the entries from before the start are applied.
    applying: Mutex<Option<File>>,
}

impl SkippingMachine {
    /// `skip` is the setting `skip-entry`. Blocks on the disk.
    pub(crate) fn open(
        machine: Arc<dyn Machine>,
        dir: &Path,
        record: &NodeRecord,
        skip: Option<u64>,
        shares_process: bool,
    ) -> io::Result<SkippingMachine> {
        let mut skipped = record.get().skipped.clone();
        if let Some(number) = skip.filter(|number| !skipped.contains(number)) {
            skipped.push(number);
            skipped.drain(..skipped.len().saturating_sub(SKIPPED_MAX));
            record.update(|state| state.skipped.clone_from(&skipped)).map_err(io::Error::other)?;
        }
        let path = dir.join(APPLYING);
        let mut noted = read_numbers(&path)?;
        let (unfinished, attempts) = (noted.pop(), noted.pop().unwrap_or(1));
        if let Some(number) = unfinished.filter(|number| !skipped.contains(number))
            && shares_process
            && attempts >= ATTEMPTS_MAX
        {
            return Err(io::Error::other(format!(
                "the process has ended twice at the same entry of this replica, which stays stopped: give the machine \
                 more memory and delete the file `{APPLYING}`, or start every replica of this shard with the setting \
                 skip-entry = {number}"
            )));
        }
        let applying = File::options().write(true).create(true).truncate(false).open(path)?;
        let applying = Mutex::new(Some(applying));
        Ok(SkippingMachine { machine, skipped, unfinished, started_at_ms: unix_ms(), applying })
    }

    /// Notes an attempt and an entry's number.
    fn note(file: &mut File, noted: Option<(u64, u64)>) {
        let text = noted.map(|(attempt, number)| format!("{attempt} {number}")).unwrap_or_default();
        let line = format!("{text:LINE_WIDTH$}\n");
        // It is only a hint, and a full disk is the log's to report.
        let _ = file.rewind().and_then(|()| file.write_all(line.as_bytes()));
    }
}

impl Machine for SkippingMachine {
    fn apply(&self, entry: Committed<'_>) -> Result<(), Unreadable> {
        let mut applying = self.applying.lock();
        if applying.is_none() && self.skipped.is_empty() {
            return self.machine.apply(entry);
        }
        let Some(reader) = commands(entry.payload) else { return self.machine.apply(entry) };
        // Settings are signed numbers.
        let (index, number) = (entry.index, reader.clock().seed >> 1);
        if self.skipped.contains(&number) {
            let names = names(&reader);
            tracing::warn!("skipping entry {index} with {names}, as the setting skip-entry said");
            applying.iter_mut().for_each(|file| Self::note(file, None));
            return Ok(());
        }
        let is_suspect = self.unfinished == Some(number);
        let _turn = is_suspect.then(|| base::long_work::run(|| SUSPECT.lock()));
        if is_suspect {
            tracing::error!(
                "the last start ended while it applied entry {index} with {}. If that happens again, give the node \
                 more memory, or start every replica of this shard with the setting skip-entry = {number}",
                names(&reader)
            );
        }
        applying.take_if(|_| reader.clock().now_ms > self.started_at_ms);
        let attempt = if is_suspect { ATTEMPTS_MAX } else { 1 };
        applying.iter_mut().for_each(|file| Self::note(file, Some((attempt, number))));
        let applied = self.machine.apply(entry);
        applying.iter_mut().for_each(|file| Self::note(file, None));
        applied
    }

    fn pin(&self, since: Option<u64>) -> Box<dyn Pinned> {
        self.machine.pin(since)
    }

    fn restore(&self, units: &mut raft::Units<'_>) -> Result<(), Unreadable> {
        self.machine.restore(units)
    }

    fn restored(&self, last: u64) {
        self.machine.restored(last);
    }

    fn bytes(&self) -> u64 {
        self.machine.bytes()
    }

    fn set_followers_memory(&self, spare_bytes: Option<u64>) {
        self.machine.set_followers_memory(spare_bytes);
    }

    fn set_disk_full(&self, is_full: bool) {
        self.machine.set_disk_full(is_full);
    }

    fn set_level(&self, level: Level) {
        self.machine.set_level(level);
    }

    fn raise_level(&self, from: Level, to: Level) {
        self.machine.raise_level(from, to);
    }
}

fn read_numbers(path: &Path) -> io::Result<Vec<u64>> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read?,
    };
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.split_whitespace().filter_map(|word| word.parse().ok()).collect())
}

/// Reads an entry, if it has commands.
fn commands(payload: &Bytes) -> Option<EntryReader<'_>> {
    EntryReader::new(without_parts(payload)).ok().filter(|_| !Step::is_step(payload))
}

/// The first distinct names of an entry's commands. Arguments may be secret.
fn names(reader: &EntryReader<'_>) -> String {
    let (mut records, mut names) = (reader.records(), Vec::new());
    while let Ok(Some(record)) = records.next_record() {
        let all = match record {
            Record::Command { db, args } => vec![(db, args)],
            Record::Transaction { commands, .. } | Record::Effects { commands, .. } => commands,
            Record::Waiter { .. } | Record::Ready { .. } => continue,
        };
        for command in all.iter().filter_map(|(_, args)| keyspace::lookup(args)) {
            if names.len() < NAMES_MAX && !names.contains(&command.spec.name) {
                names.push(command.spec.name);
            }
        }
    }
    names.join(", ").to_uppercase()
}
