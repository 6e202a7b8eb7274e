//! What a simulation of whole nodes needs from this crate: a storage on disks that lose what was not
//! synced, with a task instead of a thread that writes the log; access to that log; and another clock for
//! leases.
//!
//! Behind the feature `sim`, which only tests turn on.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::checkpoint::Stores;
use crate::disk::{RealDisk, files};
use crate::legacy::log_format::FORMAT_1;
use crate::legacy::records::{CheckpointStore, SledStore};
use crate::log::{Log, LogOptions};
use crate::recovery::folder::Folder;
use crate::recovery::refill::Refill;
use crate::types::StoredMembership;
use crate::{
    GroupId, Level, MemoryStore, NodeRecord, NodeState, SimDisk, Storage, StorageOptions,
    StorageResult, UnitId,
};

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

/// Writes a checkpoint into an empty folder, as a group at this level does, makes it current, and reads it
/// back as a start does. Returns how long both took.
pub fn time_checkpoint(
    dir: &Path,
    level: Level,
    units: impl Iterator<Item = (UnitId, Vec<u8>)>,
) -> StorageResult<(Duration, Duration)> {
    let open = |is_new| {
        let packs = RealDisk::open(&dir.join("packs"));
        let packs = packs.map_err(|error| files::cannot("open", dir, error))?.without_sync_times();
        let records: Option<Arc<dyn CheckpointStore>> = match level {
            0 => Some(Arc::new(SledStore::open(&dir.join("checkpoints"))?)),
            _ => None,
        };
        Stores::open(Arc::new(packs), records, "timed", 1, is_new)
    };
    let begun = Instant::now();
    let checkpoints = open(true)?.checkpoints(0)?;
    let mut draft = checkpoints.draft(None, level);
    for (id, bytes) in units {
        draft.put_unit(id, &bytes)?;
    }
    checkpoints.make_current(&draft.finish(None, StoredMembership::default(), level)?)?;
    let written = begun.elapsed();
    drop(checkpoints);
    let begun = Instant::now();
    let checkpoints = open(false)?.checkpoints(0)?;
    let current = checkpoints.current().expect("it was made current");
    current.units().try_for_each(|unit| unit.map(drop))?;
    Ok((written, begun.elapsed()))
}

/// Prepares empty disks as 0.1.0 does at its first start, so that [`Storage::simulated`] has something to migrate.
pub fn create_legacy_storage(
    disk: &SimDisk,
    records: Arc<MemoryStore>,
    options: &StorageOptions,
) -> StorageResult<()> {
    let log_options =
        LogOptions { thread: false, new_log_format: FORMAT_1, ..LogOptions::default() };
    let log = Log::open(Arc::new(disk.clone()), log_options)?;
    let (packs, cluster) = (Arc::new(disk.clone()), &options.cluster);
    Storage::from_parts(log, packs, Some(records), cluster, options.node).map(drop)
}

/// A planted bug: lets a node take the groups of `stranger` for its own.
pub fn confuse_foundings(state: &mut NodeState, stranger: &NodeState) {
    if !stranger.foundings.is_empty() {
        state.foundings.clone_from(&stranger.foundings);
        state.heard.clear();
    }
}

impl Storage {
    /// The storage of a simulated node: `disk` has the log and the packs, `records` stands for the sled store of an
    /// earlier release unless it is empty, and the folder in `options` has everything else. Must be called on the
    /// runtime that the node runs on.
    pub fn simulated(
        disk: &SimDisk,
        records: Arc<MemoryStore>,
        options: &StorageOptions,
    ) -> StorageResult<Storage> {
        let log_options = LogOptions {
            fsync: options.fsync,
            file_bytes_max: FILE_BYTES_MAX,
            tail_bytes_max: TAIL_BYTES_MAX,
            ..LogOptions::default()
        };
        let record = NodeRecord::open_locked(&options.dir)?;
        let refill = Refill::new(Arc::clone(&record));
        if refill.is_asked() {
            let before = LogOptions { thread: false, ..log_options };
            refill.record_lost_states(
                &Log::open(Arc::new(disk.clone()), before)?.persistent_states(),
            )?;
        }
        if refill.is_moving() {
            disk.format();
            records.format();
            refill.moved()?;
        }
        let log =
            Log::simulated(disk, LogOptions { end_min: record.get().own.log_end, ..log_options })?;
        if Stores::is_all_in_packs(disk)? {
            records.format();
        }
        let records = (!records.keys(b"")?.is_empty()).then_some(records as _);
        let packs = Arc::new(disk.clone());
        let storage = Storage::from_parts(log, packs, records, &options.cluster, options.node)?;
        Ok(storage.with(refill, Folder::new(record)))
    }

    /// A group's entries from index `from` on, as far as they were not purged.
    pub fn log_entries(&self, group: GroupId, from: u64) -> io::Result<Vec<LogEntry>> {
        let entries = self.group_log(group).reader().checksums(from)?;
        let entry = |(index, term, checksum)| LogEntry { index, term, checksum };
        Ok(entries.into_iter().map(entry).collect())
    }
}
