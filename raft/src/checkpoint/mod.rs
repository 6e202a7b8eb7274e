//! A group's state on disk as of some log entry.
//!
//! A checkpoint is a manifest and the chunks it names. It is written beside the current one, read back, and
//! then made current in one step: a restart finds either the old checkpoint or the new one. Units that did
//! not change since the last checkpoint are not written again.
//!
//! Checkpoints are stored in [`packs`]. Only a data folder of an earlier release has records in sled instead, until it
//! is migrated (`legacy`).
//!
//! Invariants:
//! - Every chunk the current manifest names exists and is whole; else the store is corrupt and
//!   the node refuses to start on it.
//! - A group that has a checkpoint in packs has its current one there.
//!
//! All calls block on the disk, except those that only hand out the current checkpoint.

mod file;
mod manifest;
mod packs;
mod stores;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;

use parking_lot::Mutex;

pub(crate) use self::manifest::{CHUNK_BYTES, Manifest, Unit};
pub(crate) use self::packs::FREE_BYTES_MIN;
use self::packs::{Packed, Packs};
pub(crate) use self::stores::{StoreRecord, Stores};
use crate::legacy::records::{self, Records};
use crate::level::GroupLevel;
use crate::types::{LogId, StoredMembership};
use crate::{GroupId, Level, Pinned, StorageError, StorageResult, UnitId};

/// Runs blocking work off the runtime's threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> StorageResult<T> + Send + 'static,
) -> StorageResult<T> {
    let done = tokio::task::spawn_blocking(work).await;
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
    /// The checkpoints of an earlier release, until they are migrated. Their readers and writers hold a reference.
    pub(crate) records: Mutex<Option<Arc<Records>>>,
    level: Arc<GroupLevel>,
    /// Held while the current one changes.
    switch_lock: Mutex<()>,
    /// The last attempt to move to packs found the disk too full.
    pub(crate) lacked_room: AtomicBool,
}

/// A handle on a stored checkpoint; keeps its chunks from being removed.
#[derive(Clone)]
pub(crate) struct Checkpoint {
    checkpoints: Arc<Checkpoints>,
    stored: Stored,
}

#[derive(Clone)]
enum Stored {
    Records(Arc<Records>, Arc<Manifest>),
    Packs(Arc<Packed>),
}

impl Checkpoints {
    fn new(
        packs: Arc<Packs>,
        records: Option<Arc<Records>>,
        level: Arc<GroupLevel>,
    ) -> Arc<Checkpoints> {
        let checkpoints = Arc::new(Checkpoints {
            packs,
            records: Mutex::new(records),
            level,
            switch_lock: Mutex::default(),
            lacked_room: AtomicBool::new(false),
        });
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
        let stored = self.stored()?;
        Some(Checkpoint { checkpoints: Arc::clone(self), stored })
    }

    fn stored(&self) -> Option<Stored> {
        if let Some(packed) = self.packs.current() {
            return Some(Stored::Packs(packed));
        }
        let records = self.records.lock().clone()?;
        let manifest = records.current()?;
        Some(Stored::Records(records, manifest))
    }

    /// Starts a new checkpoint of a group at this level: of all units, or of those that changed since `base`.
    pub(crate) fn draft(self: &Arc<Self>, base: Option<Checkpoint>, level: Level) -> Draft {
        // A draft that is based on records stays there, even if a checkpoint in packs has arrived since:
        // that one is of a later entry.
        let kind = match base.map(|base| base.stored) {
            Some(Stored::Records(records, base)) => Kind::Records(records.draft(Some(base))),
            Some(Stored::Packs(base)) => Kind::Packs(self.packs.draft(Some(base), false)),
            None => match self.records_for(level) {
                Some(records) => Kind::Records(records.draft(None)),
                None => Kind::Packs(self.packs.draft(None, self.is_moving())),
            },
        };
        Draft { checkpoints: Arc::clone(self), kind }
    }

    /// Whether the current checkpoint is in packs.
    pub(crate) fn has_packs(&self) -> bool {
        self.packs.current().is_some()
    }

    pub(crate) fn group(&self) -> GroupId {
        self.packs.group()
    }

    /// The checkpoint in this store: itself, or a copy if it belongs to another store, as one does that
    /// came over a transport within the process.
    pub(crate) fn adopt(self: &Arc<Self>, checkpoint: Checkpoint) -> StorageResult<Checkpoint> {
        if Arc::ptr_eq(self, &checkpoint.checkpoints) {
            return Ok(checkpoint);
        }
        let Manifest { last, membership, level, .. } = checkpoint.manifest();
        let mut draft = self.draft(None, *level);
        for unit in checkpoint.units() {
            let (id, bytes) = unit?;
            draft.put_unit(id, &bytes)?;
        }
        draft.finish(*last, membership.clone(), *level)
    }

    /// Makes a finished checkpoint the current one, durably; `false`: the current one is of a later entry,
    /// and stays.
    pub(crate) fn make_current(self: &Arc<Self>, to: &Checkpoint) -> StorageResult<bool> {
        let _switching = self.switch_lock.lock();
        let current = self.current();
        if current.is_some_and(|current| current.manifest().last > to.manifest().last) {
            return Ok(false);
        }
        match &to.stored {
            Stored::Records(records, manifest) => records.make_current(manifest),
            Stored::Packs(packed) => self.packs.make_current(packed).map(|()| true),
        }
    }
}

impl Checkpoint {
    /// What it consists of.
    pub(crate) fn manifest(&self) -> &Manifest {
        match &self.stored {
            Stored::Records(_, manifest) => manifest,
            Stored::Packs(packed) => &packed.manifest,
        }
    }

    /// How long all units are together.
    pub(crate) fn bytes(&self) -> u64 {
        self.manifest().units.values().map(|unit| unit.bytes).sum()
    }

    /// Every unit with its bytes, ascending.
    pub(crate) fn units(&self) -> impl Iterator<Item = StorageResult<(UnitId, Vec<u8>)>> + '_ {
        let read = |id, unit| match &self.stored {
            Stored::Records(records, _) => records.unit(id, unit),
            Stored::Packs(packed) => packed.unit(id, unit),
        };
        self.manifest().units.iter().map(move |(id, unit)| Ok((*id, read(*id, unit)?)))
    }

    /// The chunks of one of its units, checked one by one and as a whole.
    pub(crate) fn chunks(&self, id: UnitId) -> impl Iterator<Item = StorageResult<Vec<u8>>> + '_ {
        self.manifest().units[&id].checked_chunks(id, move |number| self.chunk(id, number))
    }

    /// One chunk.
    pub(crate) fn chunk(&self, id: UnitId, number: u32) -> StorageResult<Vec<u8>> {
        let unit = self.manifest().units.get(&id).filter(|unit| number < unit.chunks);
        let unit = unit.expect("chunks are asked for by the manifest");
        match &self.stored {
            Stored::Records(records, _) => records.chunk(id, unit, number),
            Stored::Packs(packed) => packed.chunk(id, unit, number),
        }
    }

    /// Whether this is the checkpoint that a restart would find.
    pub(crate) fn is_current(&self) -> bool {
        match (&self.stored, self.checkpoints.stored()) {
            (Stored::Records(_, own), Some(Stored::Records(_, current))) => {
                Arc::ptr_eq(own, &current)
            }
            (Stored::Packs(own), Some(Stored::Packs(current))) => Arc::ptr_eq(own, &current),
            _ => false,
        }
    }

    /// Whether the next checkpoint, of a group at this level, can reuse units of this one.
    pub(crate) fn is_base(&self, level: Level) -> bool {
        let is_same_kind = match &self.stored {
            Stored::Records(..) => self.checkpoints.records_for(level).is_some(),
            Stored::Packs(_) => true,
        };
        is_same_kind && self.is_current()
    }
}

/// A checkpoint that is not finished.
pub(crate) struct Draft {
    checkpoints: Arc<Checkpoints>,
    kind: Kind,
}

enum Kind {
    Records(records::Draft),
    Packs(packs::Draft),
}

impl Draft {
    /// Writes a unit; without bytes: it became empty.
    pub(crate) fn put_unit(&mut self, id: UnitId, bytes: &[u8]) -> StorageResult<()> {
        match &mut self.kind {
            Kind::Records(draft) => draft.put_unit(id, bytes),
            Kind::Packs(draft) => draft.put_unit(id, bytes),
        }
    }

    /// Writes the next unit of a pin, and returns its size; `None`: there is no other.
    pub(crate) fn put_next_unit(
        &mut self,
        pinned: &mut dyn Pinned,
    ) -> StorageResult<Option<usize>> {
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
        let Some(id) = unit else { return Ok(None) };
        if chunks == 0 {
            self.put_unit(id, &chunk)?;
        } else if !chunk.is_empty() {
            self.put_chunk(id, chunks, &chunk)?;
        }
        Ok(Some(chunks as usize * CHUNK_BYTES + chunk.len()))
    }

    /// Writes one chunk of a unit, whose chunks must come in order.
    pub(crate) fn put_chunk(&mut self, id: UnitId, number: u32, data: &[u8]) -> StorageResult<()> {
        match &mut self.kind {
            Kind::Records(draft) => draft.put_chunk(id, number, data),
            Kind::Packs(draft) => draft.put_chunk(id, number, data),
        }
    }

    /// Makes everything durable and reads it back. The result is not current yet.
    pub(crate) fn finish(
        self,
        last: Option<LogId>,
        membership: StoredMembership,
        level: Level,
    ) -> StorageResult<Checkpoint> {
        let stored = match self.kind {
            Kind::Records(draft) => {
                let records = Arc::clone(draft.records());
                Stored::Records(records, draft.finish(last, membership, level)?)
            }
            Kind::Packs(draft) => Stored::Packs(draft.finish(last, membership, level)?),
        };
        Ok(Checkpoint { checkpoints: self.checkpoints, stored })
    }

    /// What was written so far.
    pub(crate) fn units(&self) -> &std::collections::BTreeMap<UnitId, Unit> {
        match &self.kind {
            Kind::Records(draft) => draft.units(),
            Kind::Packs(draft) => draft.units(),
        }
    }
}

#[cfg(test)]
mod tests;
