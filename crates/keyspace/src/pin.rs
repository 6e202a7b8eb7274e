//! Pins: copy-on-write snapshots of the whole state, read slot by slot while writes go on.
//!
//! Each pin starts an epoch, and each slot remembers the epoch in which it last changed. Before a
//! change, what it overwrites is saved for every pin that has not yet read it (`saved_slot`).
//! Once no pin needs more of a slot, its changes cost one comparison.
//!
//! Any number of pins may be open. What they saved is freed as they read it, so a slow reader costs memory
//! ([`Keyspace::pinned_bytes`]): at worst a copy of all data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::census::SlotCount;
use crate::database::Slot;
use crate::keyspace::{Keyspace, META_UNIT, UnitId};
use crate::locks::{Held, Unit};
use crate::once::KEPT_REPLIES;
use crate::packed::Packed;
use crate::saved_slot::SavedSlot;
use crate::slot::SLOTS;
use crate::slot_data::SlotData;
use crate::table::Table;
use crate::unit::SlotEncoder;

/// A snapshot of the state at one log index, read unit by unit while writes go on (copy-on-write).
/// Dropping it ends the copying.
pub struct Pin {
    keyspace: Arc<Keyspace>,
    state: Arc<PinState>,
    meta: Option<Vec<u8>>,
    has_field_expiries: bool,
    /// Kept from slot to slot.
    buffer: Vec<u8>,
}

/// Takes the keys of a slot.
pub(crate) trait KeyVisitor {
    /// A key, while its slot is locked.
    fn small(&mut self, packed: &Packed);

    /// Called after each step, without the lock, with the keys that were too large for [`KeyVisitor::small`].
    fn unlocked(&mut self, large: &[Packed]);
}

impl<F: FnMut(&Packed)> KeyVisitor for F {
    fn small(&mut self, packed: &Packed) {
        self(packed);
    }

    fn unlocked(&mut self, large: &[Packed]) {
        large.iter().for_each(self);
    }
}

/// The state that a pin shares with the writer.
pub(crate) struct PinState {
    epoch: u32,
    /// Only slots that changed after this epoch are returned.
    since: u32,
    /// Only these slots are returned; `None`: all.
    only: Option<Box<[bool]>>,
    /// The next unit to return; advances under that unit's lock.
    next: AtomicU32,
    /// Units that have changed since the pin, or are partly read. Each is used only under its slot's lock.
    saved: Mutex<BTreeMap<u32, SavedSlot>>,
    /// Their memory.
    bytes: AtomicUsize,
}

/// What the pins note in each slot: two of their epochs; 0: none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Epochs {
    /// The slot last changed in this one.
    changed: u32,
    /// In this one, no pin needs anything more of the slot.
    saved: u32,
}

/// The open pins, as the writer knows them.
pub(crate) struct Pins {
    /// The current epoch, greater than that of every pin; slots that change now are marked with it.
    /// 32 bits last for a century of one pin per second, and keep a slot within a cache line.
    epoch: u32,
    open: Vec<Arc<PinState>>,
}

impl Pins {
    pub(crate) fn new() -> Pins {
        // 0 marks slots that never changed.
        Pins { epoch: 1, open: Vec::new() }
    }

    /// Starts a pin.
    pub(crate) fn start(&mut self, since: Option<u64>, only: Option<&[u16]>) -> Arc<PinState> {
        let only = only.map(|slots| {
            let mut only = vec![false; SLOTS.into()].into_boxed_slice();
            for slot in slots {
                only[usize::from(*slot)] = true;
            }
            only
        });
        let state = Arc::new(PinState {
            epoch: self.epoch,
            // Epochs have 32 bits. A larger one was not returned by a pin, so return everything.
            since: since.and_then(|epoch| u32::try_from(epoch).ok()).unwrap_or(0),
            only,
            next: AtomicU32::new(0),
            saved: Mutex::new(BTreeMap::new()),
            bytes: AtomicUsize::new(0),
        });
        self.epoch += 1;
        self.open.push(state.clone());
        state
    }

    /// Saves the key with this hash for the open pins. Called before every change of a key.
    #[inline]
    pub(crate) fn save_key(&self, held: &mut Held<'_>, hash: u32) {
        if held.data.epochs.saved != self.epoch {
            self.save(held, &|saved, data| saved.save_key(hash, data.table()));
        }
    }

    /// Gives the open pins the table that was just taken out of a slot, with keys of this many bytes.
    pub(crate) fn save_table(&self, held: &mut Held<'_>, table: &Arc<Table>, bytes: usize) {
        self.save(held, &|saved, _| saved.save_table(table, bytes));
    }

    #[cold]
    fn save(&self, held: &mut Held<'_>, save: &dyn Fn(&mut SavedSlot, &SlotData)) {
        let mut is_needed = false;
        for pin in &self.open {
            let mut units = pin.saved.lock();
            if pin.includes_current(held.unit, &held.data) || units.contains_key(&held.unit.0) {
                let saved = units.entry(held.unit.0).or_default();
                let before = saved.bytes();
                save(saved, &held.data);
                pin.bytes.fetch_add(saved.bytes() - before, Ordering::Relaxed);
                is_needed |= saved.follows_slot();
            }
        }
        let saved = if is_needed { 0 } else { self.epoch };
        held.data.epochs = Epochs { changed: self.epoch, saved };
    }
}

impl Keyspace {
    /// Whether a pin is open.
    pub fn is_pinned(&self) -> bool {
        !self.writer().pins.open.is_empty()
    }

    /// The memory of overwritten and deleted keys that open pins have yet to read.
    pub fn pinned_bytes(&self) -> usize {
        self.writer().pins.open.iter().map(|pin| pin.bytes.load(Ordering::Relaxed)).sum()
    }
}

impl PinState {
    /// Whether the current state of the slot belongs to the pin and has not been returned yet.
    fn includes_current(&self, unit: Unit, data: &SlotData) -> bool {
        let changed = data.epochs.changed;
        unit.0 >= self.next.load(Ordering::Relaxed)
            && self.since < changed
            && changed <= self.epoch
            && self.includes(unit.slot())
    }

    /// Whether the pin includes the slot.
    fn includes(&self, slot: u16) -> bool {
        self.only.as_ref().is_none_or(|only| only[usize::from(slot)])
    }

    /// The number of consecutive slots from this one on that the pin does not include.
    fn excluded_from(&self, slot: u16) -> u32 {
        let Some(only) = &self.only else { return 0 };
        only[usize::from(slot)..].iter().take_while(|included| !**included).count() as u32
    }
}

impl Pin {
    pub(crate) fn new(
        keyspace: Arc<Keyspace>,
        state: Arc<PinState>,
        meta: Vec<u8>,
        has_field_expiries: bool,
    ) -> Pin {
        Pin { keyspace, state, meta: Some(meta), has_field_expiries, buffer: Vec::new() }
    }

    /// Whether any hash had fields that expire.
    pub(crate) fn has_field_expiries(&self) -> bool {
        self.has_field_expiries
    }

    /// Identifies the snapshot. Pass it to [`Keyspace::pin`] for the next one, once its units are
    /// stored.
    pub fn epoch(&self) -> u64 {
        self.state.epoch.into()
    }

    /// Passes the bytes of the next unit to `write`, in pieces and without holding a lock (versioned; the store adds
    /// checksums). Returns the unit; `None`: all were returned. A unit without pieces is empty.
    pub fn write_unit(&mut self, write: &mut dyn FnMut(UnitId, &[u8])) -> Option<UnitId> {
        if let Some(meta) = self.take_meta() {
            write(META_UNIT, &meta);
            return Some(META_UNIT);
        }
        let unit = self.next_slot()?;
        let mut buffer = std::mem::take(&mut self.buffer);
        self.visit_slot(
            unit,
            &mut SlotEncoder::new(&mut buffer, &mut |piece| write(unit.id(), piece)),
        );
        self.buffer = buffer;
        Some(unit.id())
    }

    /// [`Pin::write_unit`] in one piece.
    pub fn next_unit(&mut self) -> Option<(UnitId, Vec<u8>)> {
        let mut bytes = Vec::new();
        let unit = self.write_unit(&mut |_, piece| bytes.extend_from_slice(piece))?;
        Some((unit, bytes))
    }

    /// The keyspace's metadata, which comes before the slots; `None` after the first call.
    pub(crate) fn take_meta(&mut self) -> Option<Vec<u8>> {
        self.meta.take()
    }

    /// The next slot of the pin. It stays the next one until it was visited.
    pub(crate) fn next_slot(&mut self) -> Option<Unit> {
        let next = &self.state.next;
        loop {
            let unit = Unit(next.load(Ordering::Relaxed));
            if !self.keyspace.has_unit(unit) {
                let kept_replies = Unit::new(KEPT_REPLIES, 0);
                if unit > kept_replies {
                    return None;
                }
                next.store(kept_replies.0, Ordering::Relaxed);
                continue;
            }
            let Some(slot) = self.slot(unit) else {
                // Never written before the pin. If it is written now, its slots do not belong to
                // the pin.
                next.store(Unit::new(unit.stored(), 0).0 + u32::from(SLOTS), Ordering::Relaxed);
                continue;
            };
            let skipped = self.state.excluded_from(unit.slot());
            if skipped > 0 {
                next.store(unit.0 + skipped, Ordering::Relaxed);
                continue;
            }
            let data = slot.data.lock();
            if self.state.includes_current(unit, &data)
                || self.state.saved.lock().contains_key(&unit.0)
            {
                return Some(unit);
            }
            next.store(unit.0 + 1, Ordering::Relaxed);
        }
    }

    /// Visits the keys of the slot that [`Pin::next_slot`] returned. Locks it for a short step at a time.
    pub(crate) fn visit_slot(&mut self, unit: Unit, visitor: &mut impl KeyVisitor) {
        let (slot, state) = (self.slot(unit).expect("the pin returned it"), &self.state);
        let mut count = SlotCount::default();
        loop {
            let data = slot.data.lock();
            let mut saved = state.saved.lock().remove(&unit.0).unwrap_or_default();
            let before = saved.bytes();
            let step = saved.step(data.table(), &mut |packed| {
                count.add(packed);
                visitor.small(packed);
            });
            let left = if step.is_last { 0 } else { saved.bytes() };
            state.bytes.fetch_sub(before - left, Ordering::Relaxed);
            match step.is_last {
                true => state.next.store(unit.0 + 1, Ordering::Relaxed),
                false => drop(state.saved.lock().insert(unit.0, std::mem::take(&mut saved))),
            }
            // A writer that waits must not lose the lock to the next step.
            MutexGuard::unlock_fair(data);
            step.large.iter().for_each(|packed| count.add(packed));
            visitor.unlocked(&step.large);
            if step.is_last {
                return self.keyspace.census().set(unit, count);
            }
        }
    }

    fn slot(&self, unit: Unit) -> Option<&Slot> {
        Some(&self.keyspace.stored(unit.stored()).slots()?[usize::from(unit.slot())])
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.keyspace.writer().pins.open.retain(|pin| !Arc::ptr_eq(pin, &self.state));
    }
}
