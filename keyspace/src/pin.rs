//! Pins: copy-on-write snapshots of the whole state, read slot by slot while writes go on.
//!
//! Each pin starts an epoch, and each slot remembers the epoch in which it last changed. Before a
//! change, what it overwrites is saved for every pin that has not yet returned the slot (`saved_slot`).
//! Once no pin needs more of a slot, its changes cost one comparison. Under the slot's lock, a pin
//! takes what was saved, and the rest from the slot's current state.
//!
//! Any number of pins may be open. Saved bytes are freed as the pin returns them. A slow reader
//! costs memory: at worst a copy of every slot. A collection of many megabytes is copied as a
//! whole. A pin of digests saves eight bytes per slot instead (`digests`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use crate::digests::slot_digest_bytes;
use crate::keyspace::{Keyspace, UnitId};
use crate::locks::{Held, Unit};
use crate::long_work::{LongWork, LongWorkHost};
use crate::once::KEPT_REPLIES;
use crate::saved_slot::{SavedSlot, Scope};
use crate::slot::SLOTS;
use crate::slot_data::SlotData;
use crate::unit::encode_slot;

/// A snapshot of the state at one log index, read unit by unit while writes go on (copy-on-write).
/// Dropping it ends the copying.
pub struct Pin {
    keyspace: Arc<Keyspace>,
    state: Arc<PinState>,
    meta: Option<(UnitId, Vec<u8>)>,
    has_field_expiries: bool,
}

/// What a pin returns for each slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Its serialized form, for checkpoints.
    Bytes,
    /// Its digest.
    Digest,
}

/// The state that a pin shares with the writer.
pub(crate) struct PinState {
    form: Form,
    epoch: u32,
    /// Only slots that changed after this epoch are returned.
    since: u32,
    /// Only these slots are returned; `None`: all.
    only: Option<Box<[bool]>>,
    /// The next unit to return; advances under that unit's lock.
    next: AtomicU32,
    /// Units that have changed since the pin, as they were then.
    saved: Mutex<BTreeMap<u32, SavedSlot>>,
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
    pub(crate) fn start(
        &mut self,
        form: Form,
        since: Option<u64>,
        only: Option<&[u16]>,
    ) -> Arc<PinState> {
        let only = only.map(|slots| {
            let mut only = vec![false; SLOTS.into()].into_boxed_slice();
            for slot in slots {
                only[usize::from(*slot)] = true;
            }
            only
        });
        let state = Arc::new(PinState {
            form,
            epoch: self.epoch,
            // Epochs have 32 bits. A larger one was not returned by a pin, so return everything.
            since: since.and_then(|epoch| u32::try_from(epoch).ok()).unwrap_or(0),
            only,
            next: AtomicU32::new(0),
            saved: Mutex::new(BTreeMap::new()),
        });
        self.epoch += 1;
        self.open.push(state.clone());
        state
    }

    /// Saves what is about to change for the open pins. Called before every change of the slot.
    pub(crate) fn save(&self, held: &mut Held<'_>, scope: Scope, long_work: &LongWorkHost) {
        if held.data.epochs.saved != self.epoch {
            self.save_now(held, scope, long_work);
        }
    }

    #[cold]
    fn save_now(&self, held: &mut Held<'_>, scope: Scope, long_work: &LongWorkHost) {
        let mut is_needed = false;
        for pin in &self.open {
            is_needed |= pin.save(held, scope, long_work);
        }
        let saved = if is_needed { 0 } else { self.epoch };
        held.data.epochs = Epochs { changed: self.epoch, saved };
    }

    /// Saves the rest of a slot of which pins have single keys, since the keys are about to get other
    /// hashes.
    pub(crate) fn save_before_rehash(&self, held: &Held<'_>, long_work: &LongWorkHost) {
        for pin in &self.open {
            if pin.saved.lock().contains_key(&held.unit.0) {
                pin.save(held, Scope::Slot, long_work);
            }
        }
    }
}

impl PinState {
    /// Saves what is about to change, if the pin needs it. Returns whether it still needs other keys of
    /// the slot.
    fn save(&self, held: &Held<'_>, scope: Scope, long_work: &LongWorkHost) -> bool {
        let data = &*held.data;
        // Taken out, so that the reader of other slots does not wait for a long copy.
        let before = self.saved.lock().remove(&held.unit.0);
        let saved = match (before, self.form) {
            (Some(before), _) => before.save(data, scope, long_work),
            (None, _) if !self.includes_current(held.unit, data) => return false,
            (None, Form::Bytes) => SavedSlot::new().save(data, scope, long_work),
            (None, Form::Digest) => {
                let digest = || slot_digest_bytes(data, true);
                SavedSlot::Whole(long_work.run(LongWork::Write, data.counts().bytes, digest))
            }
        };
        let needs_more = matches!(saved, SavedSlot::Keys(_));
        self.saved.lock().insert(held.unit.0, saved);
        needs_more
    }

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
        meta: (UnitId, Vec<u8>),
        has_field_expiries: bool,
    ) -> Pin {
        Pin { keyspace, state, meta: Some(meta), has_field_expiries }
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

    /// The next unit and its bytes (versioned; the store adds checksums). Empty bytes: the unit is
    /// empty. `None`: all were returned. Locks only that unit's slot.
    pub fn next_unit(&mut self) -> Option<(UnitId, Vec<u8>)> {
        if let Some(meta) = self.meta.take() {
            return Some(meta);
        }
        loop {
            let unit = Unit(self.state.next.load(Ordering::Relaxed));
            if unit.0 >= Unit::count(self.keyspace.databases()) && !unit.is_of_kept_replies() {
                let kept_replies = Unit::new(KEPT_REPLIES, 0);
                if unit > kept_replies || self.state.form == Form::Digest {
                    return None;
                }
                self.state.next.store(kept_replies.0, Ordering::Relaxed);
                continue;
            }
            let Some(slots) = self.keyspace.stored(unit.stored()).slots() else {
                // Never written before the pin. If it is written now, its slots do not belong to
                // the pin.
                let next = Unit::new(unit.stored(), 0).0 + u32::from(SLOTS);
                self.state.next.store(next, Ordering::Relaxed);
                continue;
            };
            let skipped = self.state.excluded_from(unit.slot());
            if skipped > 0 {
                self.state.next.store(unit.0 + skipped, Ordering::Relaxed);
                continue;
            }
            let data = slots[usize::from(unit.slot())].data.lock();
            let saved = self.state.saved.lock().remove(&unit.0);
            let bytes = saved.map(|saved| saved.into_bytes(&data)).or_else(|| {
                self.state.includes_current(unit, &data).then(|| match self.state.form {
                    Form::Bytes => encode_slot(&data),
                    Form::Digest => slot_digest_bytes(&data, false),
                })
            });
            self.state.next.store(unit.0 + 1, Ordering::Relaxed);
            if let Some(bytes) = bytes {
                self.keyspace.census().count(unit, &data);
                // Unit 0 is the keyspace's metadata.
                return Some((unit.0 + 1, bytes));
            }
        }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.keyspace.writer().pins.open.retain(|pin| !Arc::ptr_eq(pin, &self.state));
    }
}
