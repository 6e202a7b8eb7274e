//! A group's state on disk as of some log entry.
//!
//! A checkpoint is a manifest and the chunks it names. It is written beside the current one, read back, and
//! then made current in one step: a restart finds either the old checkpoint or the new one. Units that did
//! not change since the last checkpoint are not written again.
//!
//! Invariant: every chunk that the current manifest names exists in [`packs`] and is whole; else the store is corrupt
//! and the node refuses to start on it.
//!
//! All calls block on the disk, except those that only hand out the current checkpoint.

mod file;
mod incoming;
mod manifest;
mod packs;
mod stores;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread;

use parking_lot::Mutex;

pub(crate) use self::incoming::Incoming;
pub(crate) use self::manifest::{CHUNK_BYTES, Manifest, Unit};
use self::packs::{Packed, Packs, StoredChunk};
pub(crate) use self::stores::{StoreRecord, Stores};
use crate::level::GroupLevel;
use crate::types::{LogId, StoredMembership};
use crate::{Level, Pinned, StorageError, StorageResult, UnitId};

/// Runs blocking work off the runtime's threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> StorageResult<T> + Send + 'static,
) -> StorageResult<T> {
    let done = tokio::task::spawn_blocking(|| base::trimming(work)).await;
    done.unwrap_or_else(|ended| Err(StorageError::Stopped(ended.to_string())))
}

/// The nice value of work that no client waits for: a tenth of the share of a thread that serves clients.
#[cfg(target_os = "linux")]
const BACKGROUND_NICE: i32 = 10;

/// Does work that no client waits for. On Linux it runs at a low priority.
pub(crate) async fn background<T: Send + 'static>(
    work: impl FnOnce() -> StorageResult<T> + Send + 'static,
) -> StorageResult<T> {
    let lowered = move || {
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::process::setpriority_process(None, BACKGROUND_NICE) {
            tracing::debug!(%error, "a checkpoint is written with the usual priority");
        }
        work()
    };
    // In a thread of its own, since its priority cannot be raised again. The runtime's thread waits for it, so that
    // nothing is written any more when the runtime has ended.
    blocking(move || {
        let started = thread::Builder::new().name("checkpoint".into()).spawn(lowered);
        let started = started
            .map_err(|error| StorageError::Stopped(format!("cannot start a thread: {error}")))?;
        let ended = |_| StorageError::Stopped("the thread for the checkpoint panicked".into());
        started.join().map_err(ended)?
    })
    .await
}

/// The checkpoints of one group: the current one, drafts, and old ones that are still read.
pub(crate) struct Checkpoints {
    packs: Arc<Packs>,
    level: Arc<GroupLevel>,
    /// Held while the current one changes.
    switch_lock: Mutex<()>,
    pub(crate) incoming: Incoming,
    /// How many were given up for lack of room.
    pub(crate) given_up: AtomicU64,
}

/// A handle on a stored checkpoint; keeps its chunks from being removed.
#[derive(Clone)]
pub(crate) struct Checkpoint {
    checkpoints: Arc<Checkpoints>,
    packed: Arc<Packed>,
}

impl Checkpoints {
    fn new(packs: Arc<Packs>, level: Arc<GroupLevel>) -> Arc<Checkpoints> {
        let (switch_lock, incoming, given_up) = Default::default();
        let checkpoints = Arc::new(Checkpoints { packs, level, switch_lock, incoming, given_up });
        if let Some(current) = checkpoints.current() {
            checkpoints.level.raise_to(current.manifest().level);
        }
        checkpoints
    }

    /// The group's feature level; applying its log raises it.
    pub(crate) fn level(&self) -> &Arc<GroupLevel> {
        &self.level
    }

    /// The checkpoint that a restart would find.
    pub(crate) fn current(self: &Arc<Self>) -> Option<Checkpoint> {
        Some(Checkpoint { checkpoints: Arc::clone(self), packed: self.packs.current()? })
    }

    /// What the current one takes on disk, and what is written of the next one.
    pub(crate) fn stored_bytes(&self) -> (u64, u64) {
        (self.packs.current().map_or(0, |current| current.stored_bytes), self.packs.drafted_bytes())
    }

    /// Removes the files of old checkpoints that were being read when the current one was made.
    pub(crate) fn remove_unused(&self) {
        self.packs.remove_unused();
    }

    /// Starts a new checkpoint: of all units, or of those that changed since `base`.
    pub(crate) fn draft(self: &Arc<Self>, base: Option<Checkpoint>) -> Draft {
        let pack = self.packs.draft(base.map(|base| base.packed));
        Draft { checkpoints: Arc::clone(self), pack }
    }

    /// The checkpoint in this store: itself, or a copy if it belongs to another store, as one does that
    /// came over a transport within the process.
    pub(crate) fn adopt(self: &Arc<Self>, checkpoint: Checkpoint) -> StorageResult<Checkpoint> {
        if Arc::ptr_eq(self, &checkpoint.checkpoints) {
            return Ok(checkpoint);
        }
        let Manifest { last, membership, level, .. } = checkpoint.manifest();
        let mut draft = self.draft(None);
        for unit in checkpoint.units() {
            let (id, bytes) = unit?;
            draft.put_unit(id, &bytes)?;
        }
        draft.finish(*last, membership.clone(), *level)
    }

    /// Makes a finished checkpoint the current one, durably; `false`: the current one is of a later entry,
    /// and stays.
    pub(crate) fn make_current(self: &Arc<Self>, to: &Checkpoint) -> StorageResult<bool> {
        assert!(
            Arc::ptr_eq(self, &to.checkpoints),
            "a checkpoint is on this disk before it is current"
        );
        let _switching = self.switch_lock.lock();
        let current = self.current();
        if current.is_some_and(|current| current.manifest().last > to.manifest().last) {
            return Ok(false);
        }
        self.incoming.forget();
        self.packs.make_current(&to.packed).map(|()| true)
    }
}

impl Checkpoint {
    /// What it consists of.
    pub(crate) fn manifest(&self) -> &Manifest {
        &self.packed.manifest
    }

    /// How long all units are together.
    pub(crate) fn bytes(&self) -> u64 {
        self.manifest().units.values().map(|unit| unit.bytes).sum()
    }

    /// Every unit with its bytes, ascending.
    pub(crate) fn units(&self) -> impl Iterator<Item = StorageResult<(UnitId, Vec<u8>)>> + '_ {
        self.manifest().units.iter().map(|(id, unit)| Ok((*id, self.packed.unit(*id, unit)?)))
    }

    /// The chunks of one of its units, checked one by one and as a whole.
    pub(crate) fn chunks(&self, id: UnitId) -> impl Iterator<Item = StorageResult<Vec<u8>>> + '_ {
        self.manifest().units[&id].checked_chunks(id, move |number| self.chunk(id, number))
    }

    /// One chunk.
    pub(crate) fn chunk(&self, id: UnitId, number: u32) -> StorageResult<Vec<u8>> {
        self.packed.chunk(id, self.unit_with(id, number), number)
    }

    /// One chunk as it is stored.
    pub(crate) fn stored_chunk(&self, id: UnitId, number: u32) -> StorageResult<StoredChunk> {
        self.packed.stored_chunk(id, self.unit_with(id, number), number)
    }

    fn unit_with(&self, id: UnitId, chunk: u32) -> &Unit {
        let unit = self.manifest().units.get(&id).filter(|unit| chunk < unit.chunks);
        unit.expect("chunks are asked for by the manifest")
    }

    /// Whether this is the checkpoint that a restart would find.
    pub(crate) fn is_current(&self) -> bool {
        self.checkpoints.packs.current().is_some_and(|current| Arc::ptr_eq(&self.packed, &current))
    }
}

/// A checkpoint that is not finished.
pub(crate) struct Draft {
    checkpoints: Arc<Checkpoints>,
    pack: packs::Draft,
}

impl Draft {
    /// Writes a unit; without bytes: it became empty.
    pub(crate) fn put_unit(&mut self, id: UnitId, bytes: &[u8]) -> StorageResult<()> {
        self.pack.put_unit(id, bytes)
    }

    /// Writes the next unit of a pin; `false`: there is no other.
    pub(crate) fn put_next_unit(&mut self, pinned: &mut dyn Pinned) -> StorageResult<bool> {
        let (mut chunk, mut chunks, mut written) = (Vec::new(), 0, Ok(()));
        let unit = pinned.write_unit(&mut |id, mut piece| {
            while written.is_ok() && chunk.len() + piece.len() >= CHUNK_BYTES {
                let first;
                (first, piece) = piece.split_at(CHUNK_BYTES - chunk.len());
                chunk.extend_from_slice(first);
                written = self.put_chunk(id, chunks, &chunk);
                chunks += 1;
                chunk.clear();
            }
            if written.is_ok() {
                chunk.extend_from_slice(piece);
            }
        });
        written?;
        let Some(id) = unit else { return Ok(false) };
        if chunks == 0 {
            self.put_unit(id, &chunk)?;
        } else if !chunk.is_empty() {
            self.put_chunk(id, chunks, &chunk)?;
        }
        Ok(true)
    }

    /// Writes one chunk of a unit, whose chunks must come in order.
    pub(crate) fn put_chunk(&mut self, id: UnitId, number: u32, data: &[u8]) -> StorageResult<()> {
        self.pack.put_chunk(id, number, data)
    }

    /// Makes everything durable and reads it back. The result is not current yet.
    pub(crate) fn finish(
        self,
        last: Option<LogId>,
        membership: StoredMembership,
        level: Level,
    ) -> StorageResult<Checkpoint> {
        let packed = self.pack.finish(last, membership, level)?;
        Ok(Checkpoint { checkpoints: self.checkpoints, packed })
    }
}
