//! The files of checkpoints (decision 0022).
//!
//! ```text
//! identity                  the node that the data belongs to
//! GROUP.patience            the replica's vote lease
//! GROUP.archived            empty; there while an archive follows the group's log
//! GROUP.manifest            the current checkpoint: which packs have its units, and where
//! GROUP-NUMBER.pack         units, written once; see `pack`
//! ```
//! A checkpoint writes the units that changed into a new pack, reads them back, and then replaces the
//! manifest. A pack that would be less than half in use is given up: its live units are written again with
//! the changed ones. So the packs take less than twice the size of the data, besides those that are being
//! read or written.
//!
//! Invariants:
//! - Every pack that the manifest on disk names is whole; else the node refuses to start.
//! - A pack is removed only when no manifest on disk names it, and nobody reads or writes it.
//! - Packs that the manifest does not name when a group is opened were left by a crash, and are removed.

mod compression;
mod pack;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};
use prost::Message;

pub(crate) use self::pack::StoredChunk;
use self::pack::{Pack, Writer};
use super::file::{self, Label, SmallFile, cannot};
use super::manifest::{ByteRange, CHUNK_BYTES, Manifest, Unit, out_of_order};
use crate::disk::Disk;
use crate::types::{LogId, StoredMembership};
use crate::wire::Malformed;
use crate::{GroupId, LEVEL_MAX, Level, StorageError, StorageResult, UnitId, pb};

const MANIFEST_MAGIC: [u8; 8] = *b"rf-mani\n";
const MANIFEST_SUFFIX: &str = ".manifest";

/// When there are this many packs, the smallest ones are joined, since each pack is an open file. They are
/// so small by then that this costs little.
const PACKS_MAX: usize = 64;

/// The checkpoints of one group, in packs.
#[derive(Debug)]
pub(super) struct Packs {
    disk: Arc<dyn Disk>,
    group: GroupId,
    current: RwLock<Option<Arc<Packed>>>,
    /// Serialises replacing the manifest and removing old packs.
    gc: Mutex<GcState>,
    /// The last pack that was begun.
    newest: Mutex<Weak<Pack>>,
}

#[derive(Debug, Default)]
struct GcState {
    number_last: u64,
    /// All packs on disk. One that only this list references is in no checkpoint that is used.
    packs: Vec<Arc<Pack>>,
    /// The manifest was replaced, but perhaps not durably: a restart may find either one, so nothing may be
    /// removed.
    is_unsure: bool,
}

/// A checkpoint; keeps its packs from being removed.
#[derive(Debug)]
pub(super) struct Packed {
    pub(super) manifest: Manifest,
    /// What its units take of the packs.
    pub(super) stored_bytes: u64,
    packs: BTreeMap<u64, Arc<Pack>>,
}

fn manifest_name(group: GroupId) -> String {
    format!("{group:08x}{MANIFEST_SUFFIX}")
}

/// Whether any group has a checkpoint here.
pub(super) fn is_any(disk: &dyn Disk) -> StorageResult<bool> {
    let names = disk.list().map_err(|error| cannot("list", disk, "", error))?;
    Ok(names.iter().any(|name| name.ends_with(MANIFEST_SUFFIX)))
}

fn label(group: GroupId) -> Label {
    Label { magic: MANIFEST_MAGIC, group, number: 0 }
}

impl Packs {
    /// Reads a group's manifest and removes what a crash left behind.
    pub(super) fn open(disk: Arc<dyn Disk>, group: GroupId) -> StorageResult<Arc<Packs>> {
        let manifest_name = manifest_name(group);
        let manifest = match file::read(&*disk, &manifest_name, &label(group))? {
            None => None,
            Some(small) => Some(checked(&*disk, &manifest_name, &small)?),
        };
        let names = disk.list().map_err(|error| cannot("list", &*disk, "", error))?;
        let found = names.iter().filter_map(|name| pack::named(name));
        let found: Vec<u64> = found.filter(|(of, _)| *of == group).map(|(_, pack)| pack).collect();
        if manifest.is_some() || !found.is_empty() {
            // The names that were found must be durable before anything is built on them: the log is purged
            // up to this checkpoint.
            disk.sync_dir().map_err(|error| cannot("sync", &*disk, "", error))?;
        }
        let units = manifest.iter().flat_map(|manifest| manifest.units.values());
        let needed: BTreeSet<u64> = units.map(|unit| unit.generation).collect();
        let mut packs = BTreeMap::new();
        for number in &needed {
            packs.insert(*number, Arc::new(Pack::open(&disk, group, *number)?));
        }
        let left = found.iter().filter(|number| !needed.contains(number));
        for name in left.map(|number| pack::name(group, *number)) {
            disk.remove(&name).map_err(|error| cannot("remove", &*disk, &name, error))?;
        }
        let generation = manifest.as_ref().map_or(0, |manifest| manifest.generation);
        let gc = GcState {
            number_last: found.into_iter().fold(generation, u64::max),
            packs: packs.values().cloned().collect(),
            is_unsure: false,
        };
        let current = manifest.map(|manifest| Packed::new(manifest, packs));
        let (current, gc) = (RwLock::new(current), Mutex::new(gc));
        Ok(Arc::new(Packs { disk, group, current, gc, newest: Mutex::default() }))
    }

    /// The checkpoint that a restart would find.
    pub(super) fn current(&self) -> Option<Arc<Packed>> {
        self.current.read().clone()
    }

    /// What is written of a checkpoint that is not current yet.
    pub(super) fn drafted_bytes(&self) -> u64 {
        let current = self.current().map_or(0, |current| current.manifest.generation);
        let newest = self.newest.lock().upgrade().filter(|pack| pack.number > current);
        newest.map_or(0, |pack| pack.written.load(Ordering::Relaxed))
    }

    /// Removes the packs that only a reader has kept.
    pub(super) fn remove_unused(&self) {
        self.sweep(&mut self.gc.lock());
    }

    /// Starts a new checkpoint: of all units, or of those that changed since `base`.
    pub(super) fn draft(self: &Arc<Self>, base: Option<Arc<Packed>>) -> Draft {
        let mut gc = self.gc.lock();
        // Interrupted snapshots must not fill the disk until one succeeds.
        self.sweep(&mut gc);
        gc.number_last += 1;
        let number = gc.number_last;
        drop(gc);
        let (packs, units) = (Arc::clone(self), BTreeMap::new());
        Draft { packs, base, number, writer: None, units }
    }

    /// Makes a finished checkpoint the current one, durably.
    pub(super) fn make_current(&self, to: &Arc<Packed>) -> StorageResult<()> {
        let mut gc = self.gc.lock();
        let (name, content) = (manifest_name(self.group), encode(&to.manifest));
        let replaced = file::replace(&*self.disk, &name, &label(self.group), &content);
        gc.is_unsure |= matches!(replaced, Err(StorageError::Stopped(_)));
        replaced?;
        *self.current.write() = Some(Arc::clone(to));
        self.sweep(&mut gc);
        Ok(())
    }

    /// Removes the packs that nobody needs any more. One that stays is tried again at the next checkpoint.
    fn sweep(&self, gc: &mut GcState) {
        if gc.is_unsure {
            return;
        }
        gc.packs.retain(|pack| {
            if Arc::strong_count(pack) > 1 {
                return true;
            }
            match self.disk.remove(&pack.name()) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let path = self.disk.path(&pack.name());
                    tracing::warn!("cannot remove {}: {error}", path.display());
                    true
                }
                _ => false,
            }
        });
    }
}

impl Packed {
    fn new(manifest: Manifest, packs: BTreeMap<u64, Arc<Pack>>) -> Arc<Packed> {
        let stored_bytes = manifest.units.values().map(|unit| unit.range.bytes).sum();
        Arc::new(Packed { manifest, stored_bytes, packs })
    }

    fn pack(&self, unit: &Unit) -> &Pack {
        self.packs.get(&unit.generation).expect("a manifest comes with all packs that it names")
    }

    pub(super) fn unit(&self, id: UnitId, unit: &Unit) -> StorageResult<Vec<u8>> {
        self.pack(unit).unit(id, unit)
    }

    pub(super) fn chunk(&self, id: UnitId, unit: &Unit, number: u32) -> StorageResult<Vec<u8>> {
        self.pack(unit).chunk(id, unit, number)
    }

    pub(super) fn stored_chunk(
        &self,
        id: UnitId,
        unit: &Unit,
        number: u32,
    ) -> StorageResult<StoredChunk> {
        self.pack(unit).stored_chunk(id, unit, number)
    }
}

/// A manifest as stored: the length of the message, the message, and for each of its units where it is in
/// its pack, which peers need not know.
fn encode(manifest: &Manifest) -> Vec<u8> {
    let message = manifest.encode().encode_to_vec();
    let mut bytes = (message.len() as u64).to_le_bytes().to_vec();
    bytes.extend(message);
    for unit in manifest.units.values() {
        bytes.extend(unit.range.offset.to_le_bytes());
        bytes.extend(unit.range.bytes.to_le_bytes());
    }
    bytes
}

fn decode(bytes: &[u8]) -> Result<Manifest, Malformed> {
    let cut_off = Malformed("it is cut off");
    let (message_bytes, rest) = bytes.split_first_chunk().ok_or(cut_off)?;
    let message_bytes = usize::try_from(u64::from_le_bytes(*message_bytes)).unwrap_or(usize::MAX);
    let (message, ranges) = rest.split_at_checked(message_bytes).ok_or(cut_off)?;
    let message = pb::Manifest::decode(message).map_err(|_| Malformed("it is not a manifest"))?;
    let mut manifest = Manifest::decode(message)?;
    let (ranges, rest) = ranges.as_chunks::<8>();
    let (ranges, odd) = ranges.as_chunks::<2>();
    if ranges.len() != manifest.units.len() || !rest.is_empty() || !odd.is_empty() {
        return Err(Malformed("it does not say where each unit is"));
    }
    for (unit, [offset, bytes]) in manifest.units.values_mut().zip(ranges) {
        unit.range =
            ByteRange { offset: u64::from_le_bytes(*offset), bytes: u64::from_le_bytes(*bytes) };
    }
    Ok(manifest)
}

/// The manifest in this file, if this version understands the group's data.
fn checked(disk: &dyn Disk, name: &str, small: &SmallFile) -> StorageResult<Manifest> {
    let shown = disk.path(name).display().to_string();
    let manifest = decode(&small.content).map_err(|Malformed(what)| {
        StorageError::Corrupt(format!("{shown} cannot be decoded: {what}"))
    })?;
    if manifest.level > LEVEL_MAX {
        return Err(StorageError::Newer { what: shown, version: small.version.clone() });
    }
    Ok(manifest)
}

/// An unfinished checkpoint; after it was dropped, a sweep removes what it wrote.
pub(super) struct Draft {
    packs: Arc<Packs>,
    /// Its unchanged units are reused.
    base: Option<Arc<Packed>>,
    number: u64,
    /// `None`: nothing was written yet.
    writer: Option<Writer>,
    /// What was written, or became empty.
    units: BTreeMap<UnitId, Unit>,
}

impl Draft {
    /// Writes a unit; without bytes: it became empty.
    pub(super) fn put_unit(&mut self, id: UnitId, bytes: &[u8]) -> StorageResult<()> {
        self.end_unit();
        self.units.insert(id, self.empty_unit());
        for (number, chunk) in (0..).zip(bytes.chunks(CHUNK_BYTES)) {
            self.put_chunk(id, number, chunk)?;
        }
        Ok(())
    }

    /// Writes one chunk of a unit, whose chunks must come in order, without those of others in between.
    pub(super) fn put_chunk(&mut self, id: UnitId, number: u32, data: &[u8]) -> StorageResult<()> {
        self.add_chunk(id, number, data)?;
        self.writer()?.put(id, number, data)
    }

    /// The same for a compressed chunk of another node's pack.
    pub(super) fn put_compressed(
        &mut self,
        id: UnitId,
        number: u32,
        stored: &[u8],
    ) -> StorageResult<()> {
        let data = compression::decompress(stored, CHUNK_BYTES)
            .ok()
            .filter(|data| data.len() > stored.len());
        let data = data.ok_or_else(|| {
            StorageError::Refused(format!("chunk {number} of unit {id} is malformed"))
        })?;
        self.add_chunk(id, number, &data)?;
        self.writer()?.put_stored(id, number, stored)
    }

    fn add_chunk(&mut self, id: UnitId, number: u32, data: &[u8]) -> StorageResult<()> {
        if self.writer.as_ref().and_then(Writer::unit) != Some(id) {
            self.end_unit();
            if number != 0 {
                return Err(out_of_order(id, number));
            }
        }
        let empty = self.empty_unit();
        self.units.entry(id).or_insert(empty).append(id, number, data)
    }

    fn empty_unit(&self) -> Unit {
        Unit { generation: self.number, ..Unit::default() }
    }

    fn writer(&mut self) -> StorageResult<&mut Writer> {
        if self.writer.is_none() {
            let Packs { disk, group, gc, newest, .. } = &*self.packs;
            let writer = Writer::create(disk, *group, self.number)?;
            gc.lock().packs.push(Arc::clone(writer.pack()));
            *newest.lock() = Arc::downgrade(writer.pack());
            self.writer = Some(writer);
        }
        Ok(self.writer.as_mut().expect("it was just made"))
    }

    fn end_unit(&mut self) {
        if let Some((id, range)) = self.writer.as_mut().and_then(Writer::end_unit) {
            self.units.get_mut(&id).expect("it was begun").range = range;
        }
    }

    /// Makes everything durable and reads it back. The result is not current yet.
    pub(super) fn finish(
        mut self,
        last: Option<LogId>,
        membership: StoredMembership,
        level: Level,
    ) -> StorageResult<Arc<Packed>> {
        self.end_unit();
        let mut units =
            self.base.as_ref().map_or_else(BTreeMap::new, |base| base.manifest.units.clone());
        for (id, unit) in &self.units {
            if unit.chunks == 0 {
                units.remove(id);
            } else {
                units.insert(*id, *unit);
            }
        }
        self.rewrite_live_units(&mut units)?;
        let mut packs = self.base.as_ref().map_or_else(BTreeMap::new, |base| base.packs.clone());
        let needed: BTreeSet<u64> = units.values().map(|unit| unit.generation).collect();
        packs.retain(|number, _| needed.contains(number));
        if let Some(writer) = self.writer.take() {
            let pack = writer.finish()?;
            let disk = &*self.packs.disk;
            disk.sync_dir().map_err(|error| cannot("sync", disk, "", error))?;
            for (id, unit) in units.iter().filter(|(_, unit)| unit.generation == self.number) {
                let mut chunks = unit.checked_chunks(*id, |number| pack.chunk(*id, unit, number));
                chunks.try_for_each(|chunk| chunk.map(drop))?;
            }
            packs.insert(self.number, pack);
        }
        let is_stored = |unit: &Unit| packs.contains_key(&unit.generation);
        assert!(units.values().all(is_stored), "a checkpoint has every pack that it names");
        let manifest = Manifest { last, membership, level, units, generation: self.number };
        Ok(Packed::new(manifest, packs))
    }

    /// Writes the live units of old packs again that are not worth keeping.
    fn rewrite_live_units(&mut self, units: &mut BTreeMap<UnitId, Unit>) -> StorageResult<()> {
        let Some(base) = self.base.clone() else { return Ok(()) };
        let mut used: BTreeMap<u64, u64> = base.packs.keys().map(|number| (*number, 0)).collect();
        for unit in units.values() {
            used.entry(unit.generation).and_modify(|used| *used += unit.range.bytes);
        }
        let mut uses = Vec::new();
        for (pack, used) in
            base.packs.values().zip(used.into_values()).filter(|(_, used)| *used > 0)
        {
            uses.push(Use { pack: pack.number, used, bytes: pack.bytes()? });
        }
        let old = not_worth_keeping(uses);
        let moves = units.iter_mut().filter(|(_, unit)| old.contains(&unit.generation));
        for (id, unit) in moves {
            for number in 0..unit.chunks {
                self.put_chunk(*id, number, &base.chunk(*id, unit, number)?)?;
            }
            self.end_unit();
            *unit = self.units[id];
        }
        Ok(())
    }

    /// What was written so far.
    pub(super) fn units(&self) -> &BTreeMap<UnitId, Unit> {
        &self.units
    }
}

impl Drop for Draft {
    /// An unfinished one may have filled the disk.
    fn drop(&mut self) {
        self.writer = None;
        self.packs.sweep(&mut self.packs.gc.lock());
    }
}

/// How much of a pack a manifest names.
#[derive(Clone, Copy, Debug)]
struct Use {
    pack: u64,
    used: u64,
    bytes: u64,
}

/// Packs less than half in use, and the smallest if there are too many.
fn not_worth_keeping(uses: Vec<Use>) -> BTreeSet<u64> {
    let (old, mut kept): (Vec<Use>, Vec<Use>) =
        uses.into_iter().partition(|one| one.used < one.bytes / 2);
    kept.sort_by_key(|one| one.used);
    // Half of them at once, so that the others are left alone for a while.
    let too_many = if kept.len() < PACKS_MAX { 0 } else { kept.len() - PACKS_MAX / 2 };
    old.iter().chain(&kept[..too_many]).map(|one| one.pack).collect()
}

#[cfg(test)]
mod tests;
