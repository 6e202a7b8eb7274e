//! A checkpoint being written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{BATCH_BYTES_MAX, Batch, CHUNK_BYTES, Manifest, Records, Unit, keys};
use crate::types::{LogId, StoredMembership};
use crate::{Level, StorageResult, UnitId};

/// Bytes written between flushes: what is not flushed stays in memory.
pub(super) const UNFLUSHED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// An unfinished checkpoint; after it was dropped, a sweep removes what it wrote.
pub(crate) struct Draft {
    records: Arc<Records>,
    /// Its unchanged units are reused.
    base: Option<Arc<Manifest>>,
    generation: u64,
    batch: Batch,
    unflushed: usize,
    /// What was written, or became empty.
    units: BTreeMap<UnitId, Unit>,
    finished: bool,
}

impl Draft {
    pub(super) fn new(
        records: Arc<Records>,
        base: Option<Arc<Manifest>>,
        generation: u64,
    ) -> Draft {
        let mut batch = Batch::default();
        // In one batch with the first chunk, so that no chunk is ever without its mark.
        batch.put(keys::mark_key(records.group, generation), Vec::new());
        let units = BTreeMap::new();
        Draft { records, base, generation, batch, unflushed: 0, units, finished: false }
    }

    /// Writes a unit; without bytes: it became empty.
    pub(crate) fn put_unit(&mut self, id: UnitId, bytes: &[u8]) -> StorageResult<()> {
        self.units.insert(id, self.empty_unit());
        for (number, chunk) in (0..).zip(bytes.chunks(CHUNK_BYTES)) {
            self.put_chunk(id, number, chunk)?;
        }
        Ok(())
    }

    /// Writes one chunk of a unit, whose chunks must come in order.
    pub(crate) fn put_chunk(&mut self, id: UnitId, number: u32, data: &[u8]) -> StorageResult<()> {
        let empty = self.empty_unit();
        let unit = self.units.entry(id).or_insert(empty);
        unit.append(id, number, data)?;
        let key = keys::chunk_key(self.records.group, self.generation, id, number);
        let value = keys::seal(&key, data);
        self.batch.put(key, value);
        if self.batch.bytes() >= BATCH_BYTES_MAX {
            self.write()?;
        }
        Ok(())
    }

    fn empty_unit(&self) -> Unit {
        Unit { generation: self.generation, ..Unit::default() }
    }

    fn write(&mut self) -> StorageResult<()> {
        self.unflushed += self.batch.bytes();
        self.records.store.write(std::mem::take(&mut self.batch))?;
        if self.unflushed >= UNFLUSHED_BYTES_MAX {
            self.records.store.flush()?;
            self.unflushed = 0;
        }
        Ok(())
    }

    /// Makes everything durable and reads it back. The result is not current yet.
    pub(crate) fn finish(
        mut self,
        last: Option<LogId>,
        membership: StoredMembership,
        level: Level,
    ) -> StorageResult<Arc<Manifest>> {
        self.write()?;
        self.records.store.flush()?;
        let mut units = self.base.as_ref().map_or_else(BTreeMap::new, |base| base.units.clone());
        for (id, unit) in &self.units {
            if unit.chunks == 0 {
                units.remove(id);
                continue;
            }
            self.records.unit(*id, unit)?;
            units.insert(*id, *unit);
        }
        let manifest =
            Arc::new(Manifest { last, membership, level, units, generation: self.generation });
        self.finished = true;
        let mut gc = self.records.gc.lock();
        gc.drafts.remove(&self.generation);
        gc.others.push(Arc::clone(&manifest));
        drop(gc);
        Ok(manifest)
    }

    pub(crate) fn records(&self) -> &Arc<Records> {
        &self.records
    }

    /// What was written so far.
    pub(crate) fn units(&self) -> &BTreeMap<UnitId, Unit> {
        &self.units
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        let manifest = Manifest {
            last: None,
            membership: StoredMembership::default(),
            level: 0,
            units: std::mem::take(&mut self.units),
            generation: self.generation,
        };
        let mut gc = self.records.gc.lock();
        gc.drafts.remove(&self.generation);
        // Nobody else holds it, so the next sweep removes its chunks.
        gc.others.push(Arc::new(manifest));
    }
}
