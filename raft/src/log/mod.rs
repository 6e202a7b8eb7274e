//! The log: one ordered, checksummed, power-loss-safe queue for the entries, votes and commit indexes of
//! all groups of a node.
//!
//! ```text
//! GroupLog --submit--> queue --a thread: write, fdatasync--> files
//!    |                   |
//!    +--- state: tail in memory, locations on disk ---- GroupReader
//! ```
//!
//! The logs of one process share their `threads` and, on a machine, their syncs (`journal`).
//!
//! Invariants:
//! - A later write is never on the disk without an earlier one (one file at a time, and a file
//!   is synced before its successor is begun).
//! - With [`Fsync::Always`] an entry's callback fires after the `fdatasync` that covers it. All waiting
//!   entries share one.
//! - A vote is durable before `save_vote` returns, whatever [`Fsync`] says: a vote forgotten in a power cut
//!   could elect two leaders in one term, and the entries of both would be accepted. Votes are rare, so
//!   this costs nothing.
//! - The same holds for truncations, for memberships, and for entries that [`Fsync::covers`].
//! - After a failed write or sync the log is poisoned: nothing is written any more, every waiting
//!   and every later request gets the error. A sync is never tried twice, since the kernel forgets
//!   what it could not write. A restart reads back what is really there. A full disk is no
//!   exception; the error's kind is [`io::ErrorKind::StorageFull`] and a restart with free space
//!   finds a consistent log.
//! - Recovery refuses damage and never skips it; see `recovery`. Unacknowledged entries in a torn tail are
//!   dropped with a warning. One kind of damage looks the same: to the very last write of a node that died
//!   before its log was idle for [`TICK`]. A log that was cut short is told by [`LogOptions::end_min`].
//!
//! The commit index is a hint and waits for the next write or tick. Losing it delays a restarted node and
//! harms nothing, because nothing is served before an entry of the new term is applied.
//!
//! Files have format 2: memberships and the groups' states are messages of our own (`raft.proto`), and each file names
//! the version that wrote it. Files of 0.1.0 (`legacy::log_format`) are read, and never continued. What a newer version
//! wrote is distinguished from damage, and never dropped.
//!
//! Left out: removing a group (its few entries are copied forward for ever), compression,
//! encryption.

mod disk_wait;
mod file_gc;
mod group_log;
mod journal;
mod log_file;
mod queue;
mod record;
mod recovery;
mod state;
#[cfg(test)]
mod tests;
mod threads;
mod watched_disk;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};

use self::disk_wait::DiskWait;
pub(crate) use self::group_log::{GroupLog, GroupReader};
pub(crate) use self::journal::{read_beside, replay};
use self::queue::Shared;
pub(crate) use self::recovery::is_cut_short;
use self::state::{GroupState, Inner};
pub use self::threads::LogThreads;
use self::watched_disk::WatchedDisk;
use self::writer::{Item, Op, Sizes, Writer};
use crate::GroupId;
use crate::disk::{Disk, File, RealDisk};
use crate::types::{LogId, Vote};

/// The length of a file. Large enough that beginning one (three syncs) does not matter, small enough
/// that a purge frees space soon and recovery can hold one in memory.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// A new file is zero-filled in steps of this; see `Writer::grow`.
const EXTENT_BYTES: u64 = 1 << 20;
/// Each group's newest entries stay in memory up to this, for followers that are a little behind
/// and for the state machine; older ones are read back from the disk.
const TAIL_BYTES_MAX: usize = 8 << 20;
/// How often postponed records are written, and with [`Fsync::EverySec`] everything is synced.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// A payload that begins with this bit is on disk before it is acknowledged, whatever [`Fsync`] says: for
/// agreements between two groups, of which one must not forget its part.
pub const DURABLE_BIT: u8 = 0x80;
/// The same holds for all entries of groups from this id on.
const DURABLE_GROUPS: GroupId = 1 << 31;

/// When an entry's callback fires; named as Redis' `appendfsync`. Votes are always synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fsync {
    /// When the entry is on the disk. Loses nothing that was acknowledged.
    #[default]
    Always,
    /// When it was given to the operating system; synced each second. A power cut on a quorum of
    /// machines at once loses about a second; the crash of a process loses nothing.
    EverySec,
    /// When it was given to the operating system, which writes it at some time, usually within half a
    /// minute. As above, but a power cut loses more, and damage to unsynced data looks like a torn tail.
    No,
}

impl Fsync {
    /// Whether an entry with this payload is on the disk before its callback fires. It always is if
    /// the payload's first bit is set, or that of the group's id.
    pub fn covers(self, group: GroupId, payload: &[u8]) -> bool {
        let is_marked = payload.first().is_some_and(|first| first & DURABLE_BIT != 0);
        self == Fsync::Always || group >= DURABLE_GROUPS || is_marked
    }
}

/// How a log is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogOptions {
    /// When callbacks fire.
    pub(crate) fsync: Fsync,
    /// How long a file is; at most 1 GiB, since offsets are 32 bits wide.
    pub(crate) file_bytes_max: u64,
    /// How much of each group is kept in memory.
    pub(crate) tail_bytes_max: usize,
    /// Whether a thread writes. Without one everything happens in the caller, and ticks only when the
    /// caller requests them: for simulations that must not depend on the scheduler.
    pub(crate) thread: bool,
    /// The log is known to have been durable up to here.
    pub(crate) end_min: LogEnd,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            fsync: Fsync::Always,
            file_bytes_max: FILE_BYTES_MAX,
            tail_bytes_max: TAIL_BYTES_MAX,
            thread: true,
            end_min: LogEnd::default(),
        }
    }
}

/// Why a log cannot be opened. None of these is ever repaired by guessing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    /// Data that was durable has changed.
    #[error("{} is corrupt at offset {offset}: {what}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Where the damaged record begins.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// A newer version wrote this; nothing is wrong with it.
    #[error("{} was written by Ringfort {version}", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
        /// The version that wrote it.
        version: String,
    },
    /// A file that is needed is not there.
    #[error("{} is missing from the log", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The disk failed.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The failure.
        source: io::Error,
    },
}

/// What a replica must not forget (the Raft paper's persistent state): its vote, and the end of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PersistentState {
    pub(crate) group: GroupId,
    pub(crate) vote: Option<Vote>,
    pub(crate) last: Option<LogId>,
}

/// A place in the log's files.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    serde::Serialize,
    serde::Deserialize,
)]
pub(crate) struct LogEnd {
    sequence: u64,
    offset: u64,
}

/// An open file of the log, and the salt of its records.
#[derive(Clone, Debug)]
struct LogFile {
    file: Arc<dyn File>,
    salt: u32,
}

type Files = Arc<RwLock<BTreeMap<u64, LogFile>>>;
type Groups = Arc<Mutex<BTreeMap<GroupId, Arc<GroupState>>>>;

/// A node's log. Dropping it writes and syncs what is queued, and stops it.
pub(crate) struct Log {
    shared: Arc<Shared>,
}

impl Log {
    /// Opens the log in a directory, which is created if it is missing and locked.
    pub(crate) fn open_dir(directory: &Path, options: LogOptions) -> Result<Self, LogError> {
        Self::open_shared(directory, options, LogThreads::default())
    }

    /// The same for a replica's log, which shares the threads of its process.
    pub(crate) fn open_shared(
        directory: &Path,
        options: LogOptions,
        threads: LogThreads,
    ) -> Result<Self, LogError> {
        let disk = RealDisk::open(directory)
            .map_err(|source| LogError::Io { path: directory.to_path_buf(), source })?;
        replay(&disk, |id| read_beside(&directory.join(".."), id))?;
        Self::open_with(Arc::new(disk), options, threads)
    }

    /// Opens the log on a disk.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<Self, LogError> {
        Self::open_with(disk, options, LogThreads::default())
    }

    /// Reads everything back, and begins to accept requests.
    pub(crate) fn open_with(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        threads: LogThreads,
    ) -> Result<Self, LogError> {
        let threads = options.thread.then_some(threads);
        let shared = Self::recover(Arc::clone(&disk), options, threads.clone())?;
        let added = threads.map_or(Ok(()), |threads| threads.add(&shared));
        added.map_err(|source| LogError::Io { path: disk.path(""), source })?;
        Ok(Self { shared })
    }

    /// Opens the log on a simulated disk, with a task of this runtime in place of the thread.
    #[cfg(feature = "sim")]
    pub(crate) fn simulated(disk: &crate::SimDisk, options: LogOptions) -> Result<Self, LogError> {
        let shared = Self::recover(Arc::new(disk.clone()), options, None)?;
        tokio::spawn(queue::run_as_task(Arc::clone(&shared), disk.clone()));
        Ok(Self { shared })
    }

    fn recover(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        threads: Option<LogThreads>,
    ) -> Result<Arc<Shared>, LogError> {
        let wait = Arc::new(DiskWait::new(
            threads.as_ref().map(LogThreads::job_progress).unwrap_or_default(),
        ));
        let disk: Arc<dyn Disk> = Arc::new(WatchedDisk { disk, wait: Arc::clone(&wait) });
        let files = Files::default();
        let recovered = recovery::recover(&*disk, &files)?;
        let (sequence, offset) = recovered.start.previous;
        if (LogEnd { sequence, offset }) < options.end_min {
            return Err(LogError::Corrupt {
                path: disk.path(&log_file::file_name(options.end_min.sequence)),
                offset: if sequence == options.end_min.sequence { offset } else { 0 },
                what: "durable entries are missing: the file was cut short or deleted, or its disk is not mounted".into(),
            });
        }
        let groups = recovered.groups.into_iter().map(|(id, written)| {
            (id, Arc::new(GroupState { id, inner: Mutex::new(Inner::recovered(written)) }))
        });
        let groups: Groups = Arc::new(Mutex::new(groups.collect()));
        let sizes = Sizes {
            file_bytes_max: options.file_bytes_max.min(record::RECORD_BYTES_MAX as u64),
            extent_bytes: (options.fsync == Fsync::Always).then_some(EXTENT_BYTES),
            tail_bytes_max: options.tail_bytes_max,
        };
        let start = || {
            let mut writer = Writer::start(
                Arc::clone(&disk),
                sizes,
                Arc::clone(&files),
                Arc::clone(&groups),
                recovered.start,
            )?;
            writer.clear_leftovers(recovered.leftovers)?;
            Ok(writer)
        };
        let writer =
            start().map_err(|source: io::Error| LogError::Io { path: disk.path(""), source })?;
        Ok(Arc::new(Shared::new(writer, disk, wait, files, groups, options, threads)))
    }

    /// One group's part of the log. One handle at a time may append; any number may read.
    pub(crate) fn group(&self, id: GroupId) -> GroupLog {
        let mut groups = self.shared.groups.lock();
        let state = groups
            .entry(id)
            .or_insert_with(|| Arc::new(GroupState { id, inner: Mutex::new(Inner::default()) }));
        GroupLog::new(Arc::clone(&self.shared), Arc::clone(state))
    }

    /// Back-pressure: waits while too much is queued. Appends themselves never wait, since openraft's main
    /// task would wait with them.
    pub(crate) async fn wait_for_room(&self) {
        self.shared.wait_for_room().await;
    }

    /// Tells it where to find its node's feature level.
    pub(crate) fn follow_level(&self, level: Arc<crate::level::NodeLevel>) {
        self.shared.level.get_or_init(|| level);
    }

    /// Writes and syncs what is queued, and accepts nothing more. Blocks on the disk.
    pub(crate) fn close(&self) {
        self.shared.close();
    }

    pub(crate) fn fsync(&self) -> Fsync {
        self.shared.options.fsync
    }

    /// Whether the write or sync that it waits for is long overdue, be it that of another log.
    pub(crate) fn disk_hangs(&self) -> bool {
        self.shared.disk_wait.is_overdue()
    }

    /// How long a sync has recently taken.
    pub(crate) fn sync_time(&self) -> Duration {
        self.shared.disk_wait.sync_time()
    }

    /// Queues a small write and its sync, unless there was a sync lately.
    pub(crate) fn refresh_sync_time(&self) {
        let any_group = self.shared.groups.lock().values().next().cloned();
        if let Some(group) = any_group.filter(|_| self.shared.disk_wait.claim_probe()) {
            // The next append reports a failure.
            let _ = self.shared.submit(Item { group, op: Op::Probe, done: None });
        }
    }

    /// The groups the log knows.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.shared.groups.lock().keys().copied().collect()
    }

    /// Whether a start would find what is written: the directory was neither deleted nor replaced, and has
    /// the file that is being written.
    pub(crate) fn is_in_place(&self) -> bool {
        let newest = || self.shared.files.read().last_key_value().map(|(sequence, _)| *sequence);
        let is_there = |sequence| self.shared.disk.has(&log_file::file_name(sequence));
        // Between the two checks the file may have got a successor, and have been freed.
        self.shared.disk.is_in_place()
            && newest().is_none_or(|sequence| is_there(sequence) || newest() != Some(sequence))
    }

    /// Gives up the files that it can do without while room is short. Blocks on the disk.
    pub(crate) fn shrink(&self) {
        self.shared.request_reclaim();
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.shared.disk
    }

    /// Runs a check that may wait for the disk.
    pub(crate) async fn check<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let Some(threads) = &self.shared.threads else { return Some(work()) };
        let (sender, result) = tokio::sync::oneshot::channel();
        threads.call(move || drop(sender.send(work())));
        result.await.ok()
    }

    /// Up to where this process has synced the log.
    pub(crate) fn durable_end(&self) -> LogEnd {
        *self.shared.durable_end.lock()
    }

    /// The persistent state of each group, as far as it is written.
    pub(crate) fn persistent_states(&self) -> Vec<PersistentState> {
        let persistent_state = |group: &Arc<GroupState>| {
            let written = &group.inner.lock().written;
            PersistentState { group: group.id, vote: written.vote, last: written.last }
        };
        self.shared.groups.lock().values().map(persistent_state).collect()
    }

    /// What the thread does each second: writes postponed records, and syncs with [`Fsync::EverySec`].
    #[cfg(test)]
    pub(crate) fn tick(&self) {
        self.shared.tick();
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.close();
        self.shared.disk.close();
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("groups", &self.groups()).finish_non_exhaustive()
    }
}
