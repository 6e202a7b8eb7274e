//! The slots' part of a checkpoint: one unit for the group's slot state, and one for every incoming slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::migration::{GroupSlots, MoveId};
use keyspace::slot::SLOTS;
use keyspace::{DATABASES_MAX, Keyspace, Pin, kept_replies_slot, kept_replies_unit};
use raft::{UnitBytes, UnitId, Unreadable};

use super::staging::Staging;
use super::{Inner, Ordering, Slots, UsedUnits};
use crate::unreadable::of_unit;

/// The unit of the group's slot state; above every unit of the keyspace, which has 16,384 for each of at most
/// 256 databases.
pub(crate) const SLOTS_UNIT: UnitId = 1 << 24;

/// Units of one staging keyspace: those of its first database, rounded up.
const STAGING_UNITS: UnitId = 1 << 15;

/// The units of all staging keyspaces for the replies that ONCE keeps begin here.
const KEPT_REPLIES_UNITS: UnitId = 1 << 30;

/// The units of all staging keyspaces for their other databases begin here.
const OTHER_DATABASES_UNITS: UnitId = 1 << 31;

/// Units of one staging keyspace for all its databases.
const DATABASES_UNITS: UnitId = DATABASES_MAX as UnitId * SLOTS as UnitId;

/// The layout's version; readers refuse any other.
const VERSION: u8 = 1;

/// The number in a checkpoint of a unit of the staging keyspace with this index.
fn staged_unit(index: u32, unit: UnitId) -> UnitId {
    match kept_replies_slot(unit) {
        Some(slot) => KEPT_REPLIES_UNITS + index * STAGING_UNITS + UnitId::from(slot),
        None if unit > UnitId::from(SLOTS) => {
            OTHER_DATABASES_UNITS + index * DATABASES_UNITS + unit - 1
        }
        None => SLOTS_UNIT + (index + 1) * STAGING_UNITS + unit,
    }
}

/// The staging index and the unit of a number from [`staged_unit`].
fn unstaged_unit(unit: UnitId) -> Option<(u32, UnitId)> {
    if let Some(behind) = unit.checked_sub(OTHER_DATABASES_UNITS) {
        return Some((behind / DATABASES_UNITS, behind % DATABASES_UNITS + 1));
    }
    if let Some(behind) = unit.checked_sub(KEPT_REPLIES_UNITS) {
        return Some((behind / STAGING_UNITS, kept_replies_unit((behind % STAGING_UNITS) as u16)));
    }
    let behind = unit - SLOTS_UNIT;
    Some(((behind / STAGING_UNITS).checked_sub(1)?, behind % STAGING_UNITS))
}

/// The slots' state at one moment, read unit by unit.
pub(crate) struct PinnedSlots {
    /// Units that are already encoded, the last first.
    ready: Vec<(UnitId, Vec<u8>)>,
    pins: Vec<(u32, Pin)>,
}

impl PinnedSlots {
    /// See [`raft::Pinned::write_unit`].
    pub(crate) fn write_unit(&mut self, write: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId> {
        if let Some((unit, bytes)) = self.ready.pop() {
            write(unit, &bytes);
            return Some(unit);
        }
        while let Some((index, pin)) = self.pins.last_mut() {
            let mut write = |unit, piece: &[u8]| write(staged_unit(*index, unit), piece);
            if let Some(unit) = pin.write_unit(&mut write) {
                return Some(staged_unit(*index, unit));
            }
            self.pins.pop();
        }
        None
    }
}

/// What a restore has read so far.
#[derive(Default)]
pub(crate) struct Restoring {
    group: Option<Vec<u8>>,
    /// By staging index.
    keyspaces: BTreeMap<u32, Arc<Keyspace>>,
}

impl Slots {
    /// Pins the state between two entries. Returns every unit each time, since incoming data do not stay.
    pub(crate) fn pin(&self) -> PinnedSlots {
        let mut pinned = PinnedSlots { ready: Vec::new(), pins: Vec::new() };
        if self.is_standalone() {
            return pinned;
        }
        let mut inner = self.inner.lock();
        let Inner { used_indexes, staging, .. } = &mut *inner;
        // Delete the units of earlier checkpoints that do not exist any more.
        for (index, used) in used_indexes {
            let now = staging.values().find(|staging| staging.index() == *index);
            used.databases =
                now.map_or(1, |now| now.keyspace().stored_in_use()).max(used.databases);
            let units = std::iter::once(0).chain(used.units());
            let has = |unit: UnitId| {
                now.is_some_and(|staging| unit == 0 || staging.keyspace().has_keys_in(unit))
            };
            let gone = units.filter(|unit| !has(*unit));
            pinned.ready.extend(gone.map(|unit| (staged_unit(*index, unit), Vec::new())));
        }
        for staging in inner.staging.values() {
            pinned.pins.push((staging.index(), staging.keyspace().pin(None)));
        }
        pinned.ready.push((SLOTS_UNIT, encode(&inner)));
        pinned
    }

    /// Restores a unit whose number is [`SLOTS_UNIT`] or higher.
    pub(crate) fn restore_unit(
        &self,
        restoring: &mut Restoring,
        unit: UnitId,
        mut bytes: UnitBytes<'_>,
        databases: u8,
    ) -> Result<(), Unreadable> {
        if bytes.len == 0 {
            return Ok(());
        }
        if unit == SLOTS_UNIT {
            restoring.group = Some(bytes.join()?);
            return Ok(());
        }
        let (index, unit) = unstaged_unit(unit).ok_or("a unit with an unused number")?;
        let keyspace =
            restoring.keyspaces.entry(index).or_insert_with(|| Arc::new(Keyspace::new(databases)));
        keyspace.load_pieces(unit, bytes.len, &mut bytes.pieces).map_err(of_unit)
    }

    /// Notes that the data of all slots are about to be replaced.
    pub(crate) fn begin_restoring(&self) {
        self.restoring.store(true, Ordering::SeqCst);
    }

    /// Replaces the slot state with the restored one. Called once all data are loaded.
    pub(crate) fn restored(&self, restoring: Restoring) -> Result<(), Unreadable> {
        if !self.is_standalone() {
            self.replace(restoring)?;
        }
        self.restoring.store(false, Ordering::SeqCst);
        Ok(())
    }

    fn replace(&self, restoring: Restoring) -> Result<(), Unreadable> {
        let Restoring { group, mut keyspaces } = restoring;
        let mut new = Inner::default();
        if let Some(bytes) = group {
            decode(&bytes, &mut new, &mut keyspaces)?;
        }
        for export in self.exports.lock().drain(..).filter_map(|export| export.upgrade()) {
            export.lose();
        }
        let mut inner = self.inner.lock();
        *inner = new;
        self.gate.set_all(&inner.group);
        self.moving.store(inner.group.is_moving(), Ordering::Relaxed);
        Ok(())
    }
}

/// Version, the group's state, then for each incoming move: its id, staging index, partial unit.
fn encode(inner: &Inner) -> Vec<u8> {
    let mut out = vec![VERSION];
    put(&mut out, &inner.group.encode());
    out.extend_from_slice(&(inner.staging.len() as u32).to_le_bytes());
    for (id, staging) in &inner.staging {
        out.extend_from_slice(&id.migration.to_le_bytes());
        for number in [id.number, id.attempt, staging.index()] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put(&mut out, staging.partial());
    }
    out
}

fn decode(
    bytes: &[u8],
    inner: &mut Inner,
    keyspaces: &mut BTreeMap<u32, Arc<Keyspace>>,
) -> Result<(), Unreadable> {
    let mut rest = bytes;
    match take(&mut rest)? {
        [VERSION] => {}
        [version] if version > VERSION => return Err(Unreadable::Newer),
        _ => return Err("the slots' unit is of an unknown version".into()),
    }
    let group = GroupSlots::decode(take_bytes(&mut rest)?);
    inner.group = group.map_err(|bad| match bad.is_newer() {
        true => Unreadable::Newer,
        false => format!("the slots' unit: {bad}").into(),
    })?;
    for _ in 0..u32::from_le_bytes(take(&mut rest)?) {
        let migration = u64::from_le_bytes(take(&mut rest)?);
        let mut number = || take(&mut rest).map(u32::from_le_bytes);
        let (number, attempt, index) = (number()?, number()?, number()?);
        let id = MoveId { migration, number, attempt };
        let partial = take_bytes(&mut rest)?.to_vec();
        let keyspace = keyspaces.remove(&index).ok_or("a move's data are missing")?;
        let slots = inner
            .group
            .incoming()
            .get(&id)
            .ok_or("the slots' unit has an unknown move")?
            .slots
            .clone();
        let databases = keyspace.stored_in_use();
        inner.used_indexes.insert(index, UsedUnits { slots, databases });
        inner.staging.insert(id, Staging::restored(index, keyspace, partial));
    }
    if !rest.is_empty() || inner.staging.len() != inner.group.incoming().len() {
        return Err("the slots' unit contradicts itself".into());
    }
    Ok(())
}

fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
    out.extend_from_slice(bytes);
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Unreadable> {
    let (bytes, behind) = rest.split_first_chunk().ok_or("the slots' unit is cut short")?;
    *rest = behind;
    Ok(*bytes)
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Unreadable> {
    let len = usize::try_from(u64::from_le_bytes(take(rest)?)).unwrap_or(usize::MAX);
    let (bytes, behind) = rest.split_at_checked(len).ok_or("the slots' unit is cut short")?;
    *rest = behind;
    Ok(bytes)
}
