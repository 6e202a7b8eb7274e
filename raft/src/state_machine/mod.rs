//! openraft's state machine: applies committed entries to the [`Machine`], and makes and installs
//! checkpoints of it.
//!
//! Entries are applied on an async task of openraft's, one call at a time; a large entry, and everything
//! that uses the checkpoint store, runs on a blocking thread. Invariant: `applied` and `membership` change
//! only together with the machine.

mod footprint;

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::{io, mem};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::entry::EntryPayload;
use openraft::storage::{EntryResponder, RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias;
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use self::footprint::Footprint;
use crate::checkpoint::{Checkpoint, Checkpoints, background};
use crate::disk::volume::Demand;
use crate::large::{is_large, off_thread};
use crate::level::{self, GroupLevel};
use crate::log::GroupLog;
use crate::types::{Entry, LogId, Payload, StoredMembership, TypeConfig};
use crate::{
    Committed, GroupId, LEVEL_MAX, Level, Machine, Pinned, StorageError, StorageResult, UnitBytes,
    Unreadable,
};

/// openraft's description of a checkpoint.
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A checkpoint with its description, as openraft passes it around.
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, Checkpoint>;

/// The state machine of one group.
pub(crate) struct StateMachine {
    group: GroupId,
    machine: Arc<dyn Machine>,
    checkpoints: Arc<Checkpoints>,
    applied: Option<LogId>,
    membership: StoredMembership,
    level: Arc<GroupLevel>,
    growth: Arc<LogGrowth>,
    /// The last checkpoint that this process made of this machine, with the epoch of its pin: the next one
    /// writes only what changed since. `None` after a restore, which restarts the epochs.
    last_made: Arc<Mutex<Option<(u64, Checkpoint)>>>,
    failure: Arc<OnceLock<String>>,
}

/// What an entry of the log costs besides its bytes, expressed in bytes: memory for its location, and time
/// to apply it again.
const ENTRY_COST: u64 = 1024;

/// So much log is a small part of what a full disk still has free.
const GROWTH_STEP_BYTES: u64 = 1 << 20;

/// The bytes of all entries that were applied since the start, and of the machine.
#[derive(Clone, Copy, Default)]
struct Sizes {
    applied_bytes: u64,
    machine_bytes: u64,
}

/// How much was applied since the last checkpoint, and whether a new one is due. The log must have grown by
/// at least the size of the last checkpoint, or a large state with small writes would be written all the
/// time.
pub(crate) struct LogGrowth {
    entries: AtomicU64,
    bytes: AtomicU64,
    /// The index of the last entry that was applied, and the bytes of all since the start.
    applied: AtomicU64,
    applied_bytes: AtomicU64,
    /// The size of the last checkpoint.
    checkpoint_bytes: AtomicU64,
    entries_max: u64,
    bytes_max: u64,
    building: AtomicBool,
    /// As of the current checkpoint.
    basis: Mutex<Sizes>,
    /// The memory of the machine.
    pub(crate) footprint: Footprint,
    /// The next checkpoint was asked for, and is not postponed.
    is_urgent: AtomicBool,
    /// Notified after every [`GROWTH_STEP_BYTES`].
    pub(crate) grown: Notify,
    /// Notified when a checkpoint is due.
    pub(crate) due: Notify,
    /// Notified when a checkpoint was made, or failed.
    pub(crate) made: Notify,
}

impl LogGrowth {
    pub(crate) fn new(entries_max: u64, bytes_max: u64) -> LogGrowth {
        LogGrowth {
            entries: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            applied_bytes: AtomicU64::new(0),
            checkpoint_bytes: AtomicU64::new(0),
            entries_max,
            bytes_max,
            building: AtomicBool::new(false),
            basis: Mutex::default(),
            footprint: Footprint::default(),
            is_urgent: AtomicBool::new(false),
            grown: Notify::new(),
            due: Notify::new(),
            made: Notify::new(),
        }
    }

    /// Counts applied entries, of which `last` is the last.
    pub(crate) fn add(&self, last: u64, entries: u64, bytes: u64) {
        self.applied.store(last, Ordering::Relaxed);
        if self.applied_bytes.fetch_add(bytes, Ordering::Relaxed) % GROWTH_STEP_BYTES + bytes
            >= GROWTH_STEP_BYTES
        {
            self.grown.notify_one();
        }
        self.entries.fetch_add(entries, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.notify_if_due();
    }

    fn notify_if_due(&self) {
        if self.calls_for(1) && !self.building.load(Ordering::Relaxed) {
            self.due.notify_one();
        }
    }

    /// Makes a checkpoint due, unless one is being made.
    pub(crate) fn hurry(&self) {
        if !self.is_building() {
            self.is_urgent.store(true, Ordering::Relaxed);
            self.due.notify_one();
        }
    }

    /// Whether that was called since the last checkpoint began.
    pub(crate) fn is_urgent(&self) -> bool {
        self.is_urgent.load(Ordering::Relaxed)
    }

    /// The size of the machine in the current checkpoint.
    pub(crate) fn machine_bytes_at_checkpoint(&self) -> u64 {
        self.basis.lock().machine_bytes
    }

    /// The machine was replaced by the current checkpoint.
    fn note_restored(&self, machine: &dyn Machine) {
        let sizes = self.sizes(machine);
        *self.basis.lock() = sizes;
        self.footprint.reset(sizes.machine_bytes);
    }

    /// Whether enough was applied since the last checkpoint to justify this many.
    pub(crate) fn calls_for(&self, checkpoints: u64) -> bool {
        let (entries, bytes) =
            (self.entries.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed));
        self.is_worth(checkpoints, entries, bytes)
    }

    /// The end of what was applied: its index, and the bytes up to there.
    pub(crate) fn end_of_log(&self) -> (u64, u64) {
        (self.applied.load(Ordering::Relaxed), self.applied_bytes.load(Ordering::Relaxed))
    }

    /// Whether this much log justifies this many checkpoints.
    pub(crate) fn is_worth(&self, checkpoints: u64, entries: u64, bytes: u64) -> bool {
        let is_long = entries >= self.entries_max.saturating_mul(checkpoints)
            || bytes >= self.bytes_max.saturating_mul(checkpoints);
        let cost = entries.saturating_mul(ENTRY_COST).saturating_add(bytes);
        let checkpoint_bytes = self.checkpoint_bytes.load(Ordering::Relaxed);
        is_long && cost >= checkpoint_bytes.saturating_mul(checkpoints)
    }

    /// What the next checkpoint will write at most, and free of the log, if the current one has `stored_bytes`.
    pub(crate) fn demand(
        &self,
        machine: &dyn Machine,
        stored_bytes: u64,
        drafted_bytes: u64,
    ) -> Demand {
        let (basis, now) = (*self.basis.lock(), self.sizes(machine));
        let log_bytes = now.applied_bytes - basis.applied_bytes;
        let grown_bytes = now.machine_bytes.saturating_sub(basis.machine_bytes);
        // An entry may replace data that could be compressed, or add more than its own bytes.
        let checkpoint_bytes = now.machine_bytes.min(stored_bytes + log_bytes.max(grown_bytes));
        let drafted_bytes = drafted_bytes.min(checkpoint_bytes);
        Demand { groups: 1, checkpoint_bytes, drafted_bytes, grown_bytes, log_bytes }
    }

    /// Whether a checkpoint is being made.
    pub(crate) fn is_building(&self) -> bool {
        self.building.load(Ordering::Relaxed)
    }

    fn sizes(&self, machine: &dyn Machine) -> Sizes {
        Sizes {
            applied_bytes: self.applied_bytes.load(Ordering::Relaxed),
            machine_bytes: machine.bytes(),
        }
    }

    fn begin(&self) {
        self.building.store(true, Ordering::Relaxed);
        self.is_urgent.store(false, Ordering::Relaxed);
        self.footprint.begin_checkpoint();
        self.entries.store(0, Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
    }

    fn end(&self, checkpoint_bytes: u64) {
        self.checkpoint_bytes.store(checkpoint_bytes, Ordering::Relaxed);
        self.building.store(false, Ordering::Relaxed);
        self.made.notify_one();
        self.notify_if_due();
    }
}

impl StateMachine {
    /// Restores the machine from the group's current checkpoint, if there is one. Blocks.
    pub(crate) fn open(
        group: GroupId,
        machine: Arc<dyn Machine>,
        checkpoints: Arc<Checkpoints>,
        growth: Arc<LogGrowth>,
        failure: Arc<OnceLock<String>>,
    ) -> StorageResult<StateMachine> {
        let level = Arc::clone(checkpoints.level());
        let mut state = StateMachine {
            group,
            machine,
            checkpoints,
            applied: None,
            membership: StoredMembership::default(),
            level,
            growth,
            last_made: Arc::default(),
            failure,
        };
        if let Some(checkpoint) = state.checkpoints.current() {
            restore(group, &*state.machine, &checkpoint)?;
            state.growth.end(checkpoint.bytes());
            state.growth.note_restored(&*state.machine);
            state.applied = checkpoint.manifest().last;
            state.membership = checkpoint.manifest().membership.clone();
        }
        state.machine.set_level(state.level.get());
        Ok(state)
    }

    /// Applies the entries that the log records as committed. openraft would do so itself, but reads 64
    /// entries at a time, which may be many times the node's memory. A log that begins after the checkpoint
    /// is left to openraft, which refuses it.
    pub(crate) async fn catch_up(&mut self, log: &mut GroupLog) -> Result<(), io::Error> {
        let next = self.applied.map_or(0, |id| id.index() + 1);
        let purged = log.get_log_state().await?.last_purged_log_id;
        let committed = log.read_committed().await?.filter(|id| id.index() >= next);
        let Some(committed) = committed.filter(|_| purged.is_none_or(|id| id.index() < next))
        else {
            return Ok(());
        };
        let mut reader = log.reader();
        let entries = reader.entries_stream(next..=committed.index()).await;
        self.apply(entries.map(|entry| entry.map(|entry| (entry, None)))).await
    }

    /// The checkpoints it makes and installs.
    pub(crate) fn checkpoints(&self) -> &Arc<Checkpoints> {
        &self.checkpoints
    }

    /// The members, as of the last applied entry.
    pub(crate) fn membership(&self) -> &StoredMembership {
        &self.membership
    }

    /// The last applied entry.
    pub(crate) fn applied(&self) -> Option<LogId> {
        self.applied
    }

    /// Applies the next entry.
    pub(crate) async fn apply_one(&mut self, entry: Entry) -> Result<(), io::Error> {
        let index = entry.log_id.index();
        let bytes = self.apply_entry(entry).await?;
        self.growth.add(index, 1, bytes);
        Ok(())
    }

    /// Applies the next entry on this thread; it must not be large.
    pub(crate) fn apply_now(&mut self, entry: Entry) -> Result<(), io::Error> {
        let index = entry.log_id.index();
        let bytes = self.apply_here(entry)?;
        debug_assert!(!is_large(bytes as usize), "large entries are applied on another thread");
        self.growth.add(index, 1, bytes);
        Ok(())
    }

    /// Records the first failure for the operator, and returns it for openraft, which stops.
    fn fail(&self, error: &StorageError) -> io::Error {
        fail(&self.failure, error)
    }

    fn raise(&self, to: Level) -> Result<(), io::Error> {
        if to > LEVEL_MAX {
            let what = format!("feature level {to} of group {}", self.group);
            return Err(self.fail(&StorageError::newer(what)));
        }
        let from = self.level.get();
        self.level.raise_to(to);
        self.machine.raise_level(from, self.level.get());
        tracing::info!(group = self.group, "the feature level is {to}");
        Ok(())
    }

    async fn apply_entry(&mut self, entry: Entry) -> Result<u64, io::Error> {
        let id = self.next_id(&entry);
        let payload = match entry.payload {
            EntryPayload::Normal(Payload(payload)) if is_large(payload.len()) => payload,
            payload => return self.apply_here(Entry { payload, ..entry }),
        };
        let bytes = payload.len() as u64;
        let machine = Arc::clone(&self.machine);
        let applied = off_thread(payload.len(), move || apply(&*machine, id, &payload));
        applied.await.map_err(|unreadable| self.cannot_apply(id, unreadable))?;
        self.applied = Some(id);
        Ok(bytes)
    }

    fn apply_here(&mut self, entry: Entry) -> Result<u64, io::Error> {
        let id = self.next_id(&entry);
        let mut bytes = 0;
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(Payload(payload)) if level::raised_level(&payload).is_some() => {
                self.raise(level::raised_level(&payload).unwrap_or_default())?;
            }
            EntryPayload::Normal(Payload(payload)) => {
                bytes = payload.len() as u64;
                apply(&*self.machine, id, &payload)
                    .map_err(|unreadable| self.cannot_apply(id, unreadable))?;
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(id), membership);
            }
        }
        self.applied = Some(id);
        Ok(bytes)
    }

    fn next_id(&self, entry: &Entry) -> LogId {
        let is_new = self.applied.is_none_or(|last| last.index < entry.log_id.index);
        assert!(is_new, "entries are applied in order, and once");
        debug_assert!(self.applied < Some(entry.log_id), "applied terms never fall");
        entry.log_id
    }

    fn cannot_apply(&self, id: LogId, unreadable: Unreadable) -> io::Error {
        let (group, index, term) = (self.group, id.index(), id.committed_leader_id().term);
        self.fail(&match unreadable {
            Unreadable::Newer => {
                StorageError::newer(format!("entry {index} of term {term} in group {group}"))
            }
            Unreadable::Malformed(what) => StorageError::Stopped(format!(
                "group {group} cannot apply entry {index} of term {term}: {what}"
            )),
        })
    }
}

fn apply(machine: &dyn Machine, id: LogId, payload: &Bytes) -> Result<(), Unreadable> {
    machine.apply(Committed { index: id.index(), term: id.committed_leader_id().term, payload })
}

/// Yields to the tasks that are ready. Unlike tokio's `yield_now`, it does not poll for I/O events.
async fn let_ready_tasks_run() {
    let mut has_waited = false;
    poll_fn(|context| {
        if mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn fail(first: &OnceLock<String>, error: &StorageError) -> io::Error {
    let message = error.to_string();
    // Only the first failure is the cause; later ones are its consequences.
    let _ = first.set(message.clone());
    io::Error::other(message)
}

/// Replaces the machine's state by a checkpoint's.
fn restore(group: GroupId, machine: &dyn Machine, from: &Checkpoint) -> StorageResult<()> {
    let corrupt = &Cell::new(None);
    let mut units = from.manifest().units.iter().map(|(id, unit)| {
        let pieces = from
            .chunks(*id)
            .map_while(|chunk| chunk.map_err(|error| corrupt.set(Some(error))).ok());
        let len = usize::try_from(unit.bytes).unwrap_or(usize::MAX);
        Ok((*id, UnitBytes { len, pieces: Box::new(pieces) }))
    });
    let restored = machine.restore(&mut units);
    match (corrupt.take(), restored) {
        (Some(error), _) => Err(error),
        (None, Ok(())) => {
            machine.restored(from.manifest().last.map_or(0, |id| id.index()));
            Ok(())
        }
        (None, Err(Unreadable::Newer)) => {
            Err(StorageError::newer(format!("the checkpoint of group {group}")))
        }
        (None, Err(Unreadable::Malformed(what))) => Err(StorageError::Corrupt(format!(
            "group {group} cannot restore its checkpoint: {what}"
        ))),
    }
}

fn snapshot(checkpoint: Checkpoint) -> Snapshot {
    let manifest = checkpoint.manifest();
    let meta =
        SnapshotMeta { last_log_id: manifest.last, last_membership: manifest.membership.clone() };
    Snapshot { meta, snapshot: checkpoint }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Checkpoint;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // The end of the last call woke openraft's main task on this thread, and no other thread may take
        // it over. Without this it would have to wait for these entries too, and the followers for its
        // heartbeats.
        let_ready_tasks_run().await;
        let (mut count, mut bytes) = (0, 0);
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            bytes += self.apply_entry(entry).await?;
            self.growth.footprint.note(self.machine.bytes());
            count += 1;
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        self.growth.add(self.applied.map_or(0, |id| id.index()), count, bytes);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.growth.begin();
        // Taken out, so that what only this checkpoint uses can be removed when the next one becomes
        // current.
        let last_made = self.last_made.lock().take();
        // A checkpoint that is no longer current was superseded by an installed one.
        let last_made = last_made.filter(|(_, checkpoint)| checkpoint.is_current());
        let pinned = self.machine.pin(last_made.as_ref().map(|(epoch, _)| *epoch));
        Builder {
            checkpoints: Arc::clone(&self.checkpoints),
            work: Mutex::new(Some((pinned, last_made))),
            sizes: self.growth.sizes(&*self.machine),
            applied: self.applied,
            membership: self.membership.clone(),
            level: self.level.get(),
            growth: Arc::clone(&self.growth),
            last_made: Arc::clone(&self.last_made),
            failure: Arc::clone(&self.failure),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        checkpoint: Checkpoint,
    ) -> Result<(), io::Error> {
        let (group, level) = (self.group, checkpoint.manifest().level);
        let machine = Arc::clone(&self.machine);
        let checkpoints = Arc::clone(&self.checkpoints);
        let installed = spawn_blocking(move || {
            let checkpoint = checkpoints.adopt(checkpoint)?;
            if !checkpoint.is_current() && !checkpoints.make_current(&checkpoint)? {
                let what =
                    format!("group {group}: the received checkpoint is older than the current one");
                return Err(StorageError::Stopped(what));
            }
            restore(group, &*machine, &checkpoint)
        });
        *self.last_made.lock() = None;
        installed.await.map_err(io::Error::other)?.map_err(|error| self.fail(&error))?;
        self.growth.note_restored(&*self.machine);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.level.raise_to(level);
        self.machine.set_level(self.level.get());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.checkpoints.current().map(snapshot))
    }
}

/// A pinned state, and the checkpoint whose unchanged units are reused, with the epoch of its pin.
type Work = (Box<dyn Pinned>, Option<(u64, Checkpoint)>);

/// Makes one checkpoint of a pinned machine, while further entries are applied.
pub(crate) struct Builder {
    checkpoints: Arc<Checkpoints>,
    /// Taken once. Never contended: only the lock makes this `Sync`, which a pinned state need not be.
    work: Mutex<Option<Work>>,
    sizes: Sizes,
    applied: Option<LogId>,
    membership: StoredMembership,
    level: Level,
    growth: Arc<LogGrowth>,
    last_made: Arc<Mutex<Option<(u64, Checkpoint)>>>,
    failure: Arc<OnceLock<String>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Checkpoint;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (pinned, base) = self.work.lock().take().expect("openraft builds with a builder once");
        let checkpoints = Arc::clone(&self.checkpoints);
        let (applied, group) = (self.applied, (self.membership.clone(), self.level));
        let last_made = Arc::clone(&self.last_made);
        let (growth, sizes) = (Arc::clone(&self.growth), self.sizes);
        let built = background(move || {
            let reused = base.as_ref().map(|(_, checkpoint)| checkpoint.clone());
            match build(&checkpoints, pinned, reused, applied, group, &last_made) {
                Err(error) if error.is_disk_full() => {
                    *last_made.lock() = base;
                    give_up(&checkpoints, &error)
                }
                built => {
                    drop(base);
                    checkpoints.remove_unused();
                    built.inspect(|_| {
                        *growth.basis.lock() = sizes;
                        growth.footprint.end_checkpoint();
                    })
                }
            }
        });
        Ok(snapshot(built.await.map_err(|error| fail(&self.failure, &error))?))
    }
}

impl Drop for Builder {
    fn drop(&mut self) {
        self.growth.end(self.checkpoints.current().map_or(0, |current| current.bytes()));
    }
}

/// The checkpoint that stays when the disk has no room for another. The log still has everything.
fn give_up(checkpoints: &Arc<Checkpoints>, error: &StorageError) -> StorageResult<Checkpoint> {
    tracing::warn!("a checkpoint is put off: {error}");
    checkpoints.given_up.fetch_add(1, Ordering::Relaxed);
    let empty = || checkpoints.draft(None).finish(None, StoredMembership::default(), 0);
    checkpoints.current().map_or_else(empty, Ok)
}

/// Writes the pinned state as a new checkpoint and makes it current.
fn build(
    checkpoints: &Arc<Checkpoints>,
    mut pinned: Box<dyn Pinned>,
    base: Option<Checkpoint>,
    applied: Option<LogId>,
    (membership, level): (StoredMembership, Level),
    last_made: &Mutex<Option<(u64, Checkpoint)>>,
) -> StorageResult<Checkpoint> {
    let mut draft = checkpoints.draft(base);
    while draft.put_next_unit(&mut *pinned)? {}
    let built = draft.finish(applied, membership, level)?;
    if checkpoints.make_current(&built)? {
        *last_made.lock() = Some((pinned.epoch(), built.clone()));
        return Ok(built);
    }
    // A checkpoint of a later entry was installed meanwhile: return that one.
    Ok(checkpoints.current().expect("a checkpoint of a later entry is current"))
}

#[cfg(test)]
mod tests;
