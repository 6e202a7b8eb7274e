//! Checkpoints as records of a key-value store, as version 0.1.0 reads and writes them: those of groups at
//! feature level 0 (decision 0022).
//!
//! A checkpoint is written beside the current one, under a generation of its own, read back, and then made
//! current by one atomic record. Units that did not change since the last checkpoint are not written again:
//! the new manifest names their old chunks.
//!
//! Invariants:
//! - A chunk is removed only when no manifest names it that is current, being drafted or being
//!   read, for a restore or for a peer.
//! - A chunk that no durable manifest names belongs to a marked generation, so that a crash leaks nothing:
//!   marked generations are cleaned up when the store is opened.

mod draft;
mod keys;
#[cfg(any(test, feature = "sim"))]
mod memory;
mod sled;
mod store;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

pub(crate) use self::draft::Draft;
use self::draft::UNFLUSHED_BYTES_MAX;
pub(super) use self::keys::{
    IDENTITY_KEY, MANIFESTS, VOTE_LEASES, group_of, seal, unseal, vote_lease_key,
};
#[cfg(any(test, feature = "sim"))]
pub use self::memory::MemoryStore;
pub(crate) use self::sled::SledStore;
pub(crate) use self::store::{Batch, CheckpointStore};
use crate::checkpoint::{CHUNK_BYTES, Manifest, Unit};
use crate::{GroupId, StorageError, StorageResult, UnitId};

/// Bytes of changes that are written in one go: large enough to spread a batch's cost, small
/// enough not to hold the store's locks for long.
pub(crate) const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// The checkpoints of one group: the current one, drafts, and old ones that are still read.
pub(crate) struct Records {
    store: Arc<dyn CheckpointStore>,
    group: GroupId,
    current: RwLock<Option<Arc<Manifest>>>,
    /// Serialises changing the current manifest and removing old chunks.
    gc: Mutex<GcState>,
}

/// Which chunks may still have to be removed.
#[derive(Default)]
struct GcState {
    generation_last: u64,
    /// Manifests that are not current. One that only this list references is dead: nobody reads it.
    others: Vec<Arc<Manifest>>,
    /// Generations marked on disk.
    marks: BTreeSet<u64>,
    /// Generations being drafted; their marks stay.
    drafts: BTreeSet<u64>,
}

impl Records {
    /// Reads a group's manifest and removes what a crash left behind.
    pub(crate) fn open(
        store: Arc<dyn CheckpointStore>,
        group: GroupId,
    ) -> StorageResult<Arc<Records>> {
        let key = keys::manifest_key(group);
        let current = match store.get(&key)? {
            None => None,
            Some(value) => Some(Arc::new(keys::unseal_manifest(&key, value)?)),
        };
        let mut generation_last = current.as_ref().map_or(0, |manifest| manifest.generation);
        let (mut dead, mut marks) = (Vec::new(), Batch::default());
        for mark in store.keys(&keys::mark_prefix(group))? {
            let generation = keys::marked_generation(&mark).unwrap_or_default();
            generation_last = generation_last.max(generation);
            for key in store.keys(&keys::generation_prefix(group, generation))? {
                let (unit, chunk) = keys::chunk_of(&key).unwrap_or_default();
                if !current.as_ref().is_some_and(|m| m.names(generation, unit, chunk)) {
                    dead.push((key, CHUNK_BYTES));
                }
            }
            marks.remove(mark, 0);
        }
        remove_chunks(&*store, dead)?;
        if !marks.is_empty() {
            store.write(marks)?;
            store.flush()?;
        }
        let gc = Mutex::new(GcState { generation_last, ..GcState::default() });
        Ok(Arc::new(Records { store, group, current: RwLock::new(current), gc }))
    }

    /// The checkpoint that a restart would find.
    pub(crate) fn current(&self) -> Option<Arc<Manifest>> {
        self.current.read().clone()
    }

    /// Starts a new checkpoint: of all units, or of those that changed since `base`.
    pub(crate) fn draft(self: &Arc<Self>, base: Option<Arc<Manifest>>) -> Draft {
        let mut gc = self.gc.lock();
        // Interrupted snapshots must not fill the disk until one succeeds.
        if let Err(error) = self.sweep(&mut gc) {
            tracing::warn!(group = self.group, "cannot remove old checkpoints: {error}");
        }
        gc.generation_last += 1;
        let generation = gc.generation_last;
        gc.drafts.insert(generation);
        gc.marks.insert(generation);
        drop(gc);
        Draft::new(Arc::clone(self), base, generation)
    }

    /// Makes a finished checkpoint the current one, durably; `false`: the current one is of a later entry,
    /// and stays.
    pub(crate) fn make_current(&self, to: &Arc<Manifest>) -> StorageResult<bool> {
        let mut gc = self.gc.lock();
        let before = self.current.read().clone();
        if before.as_ref().is_some_and(|current| current.last > to.last) {
            return Ok(false);
        }
        let key = keys::manifest_key(self.group);
        let mut batch = Batch::default();
        for generation in superseded(before.as_deref(), to) {
            batch.put(keys::mark_key(self.group, generation), Vec::new());
            gc.marks.insert(generation);
        }
        batch.put(key.clone(), keys::seal_manifest(&key, to));
        self.store.write(batch)?;
        self.store.flush()?;
        // The log is purged on the strength of this record, so it is read back like the chunks.
        let read = self.store.get(&key)?.ok_or_else(|| self.missing("manifest"))?;
        if keys::unseal_manifest(&key, read)? != **to {
            return Err(StorageError::Corrupt(format!(
                "group {}: the checkpoint's manifest reads differently than written",
                self.group
            )));
        }
        gc.others.retain(|other| !Arc::ptr_eq(other, to));
        gc.others.extend(before);
        *self.current.write() = Some(Arc::clone(to));
        self.sweep(&mut gc)?;
        Ok(true)
    }

    /// Removes the chunks of manifests that nobody reads any more.
    fn sweep(&self, gc: &mut GcState) -> StorageResult<()> {
        let current = self.current.read().clone();
        let (dead, alive): (Vec<_>, Vec<_>) =
            gc.others.drain(..).partition(|other| Arc::strong_count(other) == 1);
        // Those that are still read must not be forgotten if the store fails below.
        gc.others = alive;
        let alive = &gc.others;
        let kept = |generation, unit| {
            let named = |m: &Arc<Manifest>| m.names(generation, unit, 0);
            current.as_ref().is_some_and(named) || alive.iter().any(named)
        };
        let mut chunks = Vec::new();
        for (id, unit) in dead.iter().flat_map(|manifest| &manifest.units) {
            if kept(unit.generation, *id) {
                continue;
            }
            let bytes = CHUNK_BYTES.min(unit.bytes as usize);
            let key = |chunk| keys::chunk_key(self.group, unit.generation, *id, chunk);
            chunks.extend((0..unit.chunks).map(|chunk| (key(chunk), bytes)));
        }
        remove_chunks(&*self.store, chunks)?;
        let mut batch = Batch::default();
        let mut marked: BTreeSet<u64> = gc.drafts.clone();
        for other in alive {
            match &current {
                Some(current) => marked.extend(superseded(Some(other), current)),
                // One that was received and is not current yet.
                None => marked.extend(other.units.values().map(|unit| unit.generation)),
            }
        }
        for generation in gc.marks.difference(&marked) {
            batch.remove(keys::mark_key(self.group, *generation), 0);
        }
        gc.marks.retain(|generation| marked.contains(generation));
        self.store.write(batch)
    }

    fn missing(&self, what: &str) -> StorageError {
        StorageError::Corrupt(format!("group {}: the checkpoint's {what} is missing", self.group))
    }

    /// A chunk's bytes, checked.
    pub(crate) fn chunk(&self, id: UnitId, unit: &Unit, chunk: u32) -> StorageResult<Vec<u8>> {
        let key = keys::chunk_key(self.group, unit.generation, id, chunk);
        let which = || format!("chunk {chunk} of unit {id} in generation {}", unit.generation);
        let value = self.store.get(&key)?.ok_or_else(|| self.missing(&which()))?;
        keys::unseal(&key, value).ok_or_else(|| {
            let group = self.group;
            StorageError::Corrupt(format!("group {group}: the checkpoint's {} is damaged", which()))
        })
    }

    /// A unit's bytes, checked chunk by chunk and as a whole.
    pub(crate) fn unit(&self, id: UnitId, unit: &Unit) -> StorageResult<Vec<u8>> {
        let joined = unit.join(|chunk| self.chunk(id, unit, chunk))?;
        joined.ok_or_else(|| {
            let group = self.group;
            StorageError::Corrupt(format!(
                "group {group}: the checkpoint's unit {id} does not match its manifest"
            ))
        })
    }
}

/// Removes chunks, each with its size, a few at a time: the store reads what it removes, and may hold it
/// until a flush.
fn remove_chunks(store: &dyn CheckpointStore, chunks: Vec<(Vec<u8>, usize)>) -> StorageResult<()> {
    let (mut batch, mut unflushed) = (Batch::default(), 0);
    for (key, bytes) in chunks {
        batch.remove(key, bytes);
        if batch.bytes() < BATCH_BYTES_MAX {
            continue;
        }
        unflushed += batch.bytes();
        store.write(std::mem::take(&mut batch))?;
        if unflushed >= UNFLUSHED_BYTES_MAX {
            store.flush()?;
            unflushed = 0;
        }
    }
    if batch.is_empty() { Ok(()) } else { store.write(batch) }
}

/// The generations of which `before` names chunks that `after` does not.
fn superseded(before: Option<&Manifest>, after: &Manifest) -> BTreeSet<u64> {
    let units = before.into_iter().flat_map(|manifest| &manifest.units);
    let left = units.filter(|(id, unit)| !after.names(unit.generation, **id, 0));
    left.map(|(_, unit)| unit.generation).collect()
}
