//! What a simulation of whole nodes needs from this crate: a storage on disks that lose what was not
//! synced, with a task instead of a thread that writes the log; access to that log; and another clock for
//! leases.
//!
//! Behind the feature `sim`, which only tests turn on.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use crate::log::{Log, LogOptions, LogThreads};
use crate::recovery::folder::Folder;
use crate::recovery::refill::Refill;
use crate::{GroupId, NodeRecord, NodeState, SimDisk, Storage, StorageOptions, StorageResult};

/// So short that a few seconds of writes begin, free and recycle some.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// So little that followers a little behind are served from the disk.
const TAIL_BYTES_MAX: usize = 16 << 10;

thread_local! {
    static BOOT_CLOCK: Cell<Option<fn() -> u64>> = const { Cell::new(None) };
}

/// Makes the leases on this thread use `clock`: nanoseconds, including sleep.
pub fn use_boot_clock(clock: fn() -> u64) {
    BOOT_CLOCK.set(Some(clock));
}

pub(crate) fn boot_ns() -> Option<u64> {
    BOOT_CLOCK.get().map(|clock| clock())
}

/// An entry in a node's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its index.
    pub index: u64,
    /// The term of the leader that made it.
    pub term: u64,
    /// Of its kind and payload.
    pub checksum: u32,
}

/// A planted bug: lets a node take the groups of `stranger` for its own.
pub fn confuse_foundings(state: &mut NodeState, stranger: &NodeState) {
    if !stranger.foundings.is_empty() {
        state.foundings.clone_from(&stranger.foundings);
        state.heard.clear();
    }
}

impl Storage {
    /// The storage of a simulated node: `disk` has the log and the packs, and the folder in `options` everything else.
    /// Must be called on the runtime that the node runs on.
    /// With [`LogThreads::simulated`], the log shares its machine's journal.
    pub fn simulated(
        disk: &SimDisk,
        options: &StorageOptions,
        threads: Option<&LogThreads>,
    ) -> StorageResult<Storage> {
        let log_options = LogOptions {
            fsync: options.fsync,
            file_bytes_max: FILE_BYTES_MAX,
            tail_bytes_max: TAIL_BYTES_MAX,
            ..LogOptions::default()
        };
        let record = NodeRecord::open_locked(&options.dir)?;
        threads.map_or(Ok(()), |threads| threads.replay_into(disk))?;
        let refill = Refill::new(Arc::clone(&record));
        if refill.is_asked() {
            let before = LogOptions { thread: false, ..log_options };
            refill.record_lost_states(
                &Log::open(Arc::new(disk.clone()), before)?.persistent_states(),
            )?;
        }
        if refill.is_moving() {
            disk.format();
            refill.moved()?;
        }
        let log_options = LogOptions { end_min: record.get().own.log_end, ..log_options };
        let log = match threads {
            Some(threads) => Log::open_with(Arc::new(disk.clone()), log_options, threads.clone())?,
            None => Log::simulated(disk, log_options)?,
        };
        let packs = Arc::new(disk.clone());
        let storage = Storage::from_parts(log, packs, &options.cluster, options.node)?;
        Ok(storage.with(refill, Folder::new(record)))
    }

    /// A group's entries from index `from` on, as far as they were not purged.
    pub fn log_entries(&self, group: GroupId, from: u64) -> io::Result<Vec<LogEntry>> {
        let entries = self.group_log(group).reader().checksums(from)?;
        let entry = |(index, term, checksum)| LogEntry { index, term, checksum };
        Ok(entries.into_iter().map(entry).collect())
    }
}
