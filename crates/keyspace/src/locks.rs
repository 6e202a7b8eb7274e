//! Which slots a command locks, and in which order.
//!
//! All locks are taken before the first command runs, in ascending order of units, so that two sets
//! of locks cannot deadlock. The only exception is a single read without keys (SCAN, KEYS): it
//! locks one slot after the other while it runs, and never two at a time.

use std::cell::Cell;

use parking_lot::{Mutex, MutexGuard};

use crate::access::KeyRef;
use crate::command::{Coverage, DatabaseCommand, Flags, Keys, Run};
use crate::generic::reads_other_slots;
use crate::keyspace::{Call, Keyspace};
use crate::long_work::lock_quickly;
use crate::number;
use crate::once::KEPT_REPLIES;
use crate::room::{Lack, Room};
use crate::slot::{SLOTS, slot_of};
use crate::slot_data::SlotData;

/// A slot of a database, by the database's index in storage (SWAPDB changes its number): `stored *
/// SLOTS + slot`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Unit(pub(crate) u32);

impl Unit {
    pub(crate) fn new(stored: u8, slot: u16) -> Unit {
        Unit(u32::from(stored) * u32::from(SLOTS) + u32::from(slot))
    }

    /// The number of units of a keyspace.
    pub(crate) fn count(databases: u8) -> u32 {
        u32::from(databases) * u32::from(SLOTS)
    }

    /// Whether it belongs to the database of the replies that ONCE keeps.
    pub(crate) fn is_of_kept_replies(self) -> bool {
        let first = Unit::new(KEPT_REPLIES, 0).0;
        (first..first + u32::from(SLOTS)).contains(&self.0)
    }

    /// Its number in checkpoints, where the keyspace's metadata come first.
    pub(crate) fn id(self) -> crate::keyspace::UnitId {
        self.0 + 1
    }

    pub(crate) fn stored(self) -> u8 {
        (self.0 / u32::from(SLOTS)) as u8
    }

    pub(crate) fn slot(self) -> u16 {
        (self.0 % u32::from(SLOTS)) as u16
    }
}

/// A locked slot.
pub(crate) struct Held<'a> {
    pub(crate) unit: Unit,
    pub(crate) data: MutexGuard<'a, SlotData>,
}

/// The only key of a single call, identified by the address of its bytes: the handler asks for that
/// same slice, so its slot need not be computed again. The call's arguments outlive the locks.
#[derive(Clone, Copy)]
pub(crate) struct OnlyKey {
    db: u8,
    address: usize,
    bytes: usize,
}

impl OnlyKey {
    fn of(db: u8, key: &[u8]) -> OnlyKey {
        OnlyKey { db, address: key.as_ptr().addr(), bytes: key.len() }
    }

    fn is(self, key_ref: KeyRef<'_>) -> bool {
        let OnlyKey { db, address, bytes } = OnlyKey::of(key_ref.db, key_ref.key);
        (self.db, self.address, self.bytes) == (db, address, bytes)
    }
}

/// The slots that a read or write has locked.
pub(crate) enum Locks<'a> {
    /// The only key's slot; `None` if its database was never written.
    One(Option<Held<'a>>, OnlyKey),
    /// In ascending order, without slots of databases that were never written.
    Many(Vec<Held<'a>>),
    /// None: a single read without keys locks each slot while it visits it.
    SlotBySlot,
}

/// A way to lock a slot. `None`: it is left out.
trait Lock<'a>: Fn(&'a Mutex<SlotData>) -> Option<MutexGuard<'a, SlotData>> {}

impl<'a, F: Fn(&'a Mutex<SlotData>) -> Option<MutexGuard<'a, SlotData>>> Lock<'a> for F {}

impl<'a> Locks<'a> {
    /// Locks the slots that `calls` access.
    pub(crate) fn take(keyspace: &'a Keyspace, calls: &[Call<'_>]) -> Locks<'a> {
        Locks::take_by(keyspace, calls, &|data| Some(keyspace.long_work.lock(data)))
    }

    /// The same for reads. A quick one does not wait for a long write, since all clients of its thread would.
    #[inline]
    pub(crate) fn take_within(
        keyspace: &'a Keyspace,
        calls: &[Call<'_>],
        room: &Room,
    ) -> Result<Locks<'a>, Lack> {
        if !room.is_quick {
            return Ok(Locks::take(keyspace, calls));
        }
        let has_all = Cell::new(true);
        let locks = Locks::take_by(keyspace, calls, &|data| {
            let locked = if has_all.get() { lock_quickly(data) } else { None };
            has_all.set(locked.is_some());
            locked
        });
        if has_all.get() { Ok(locks) } else { Err(Lack::Lock) }
    }

    fn take_by(keyspace: &'a Keyspace, calls: &[Call<'_>], lock: &impl Lock<'a>) -> Locks<'a> {
        // SWAPDB changes the map while it holds every lock. So if the map is unchanged after we
        // have our locks, it stays unchanged. Otherwise release them and retry.
        loop {
            let version = keyspace.map_version();
            let locks = match calls {
                [call] => Locks::of_one(keyspace, call, lock),
                _ => Locks::of_many(keyspace, calls, lock),
            };
            if version == keyspace.map_version() {
                return locks;
            }
        }
    }

    /// Locks every slot.
    pub(crate) fn all(keyspace: &'a Keyspace) -> Locks<'a> {
        Locks::all_by(keyspace, &|data| Some(keyspace.long_work.lock(data)))
    }

    fn all_by(keyspace: &'a Keyspace, lock: &impl Lock<'a>) -> Locks<'a> {
        let mut held = Vec::new();
        for stored in (0..keyspace.databases()).chain([KEPT_REPLIES]) {
            let slots = keyspace.stored(stored).slots().unwrap_or_default();
            held.extend((0..SLOTS).zip(slots).filter_map(|(number, slot)| {
                Some(Held { unit: Unit::new(stored, number), data: lock(&slot.data)? })
            }));
        }
        Locks::Many(held)
    }

    fn of_one(keyspace: &'a Keyspace, call: &Call<'_>, lock: &impl Lock<'a>) -> Locks<'a> {
        if let Some(key) = only_key(call) {
            let unit = Unit::new(keyspace.stored_at(call.db), slot_of(key));
            if call.command.run.writes() {
                keyspace.stored(unit.stored()).slots_or_make();
            }
            return Locks::One(lock_unit(keyspace, unit, lock), OnlyKey::of(call.db, key));
        }
        let lone_read = matches!(call.command.run, Run::Read(_));
        if lone_read && call.command.spec.flags.has(Flags::KEYLESS_DATA) {
            return Locks::SlotBySlot;
        }
        Locks::of_many(keyspace, std::slice::from_ref(call), lock)
    }

    fn of_many(keyspace: &'a Keyspace, calls: &[Call<'_>], lock: &impl Lock<'a>) -> Locks<'a> {
        for call in calls.iter().filter(|call| call.command.run.writes()) {
            for db in databases(keyspace, call) {
                keyspace.stored(keyspace.stored_at(db)).slots_or_make();
            }
        }
        if let [call] = calls
            && let Some(locks) = Locks::of_flush(keyspace, call, lock)
        {
            return locks;
        }
        if calls.iter().any(touches_any_key) {
            return Locks::all_by(keyspace, lock);
        }
        let mut units = Vec::new();
        for call in calls {
            for db in databases(keyspace, call) {
                let stored = keyspace.stored_at(db);
                // Malformed key arguments lock nothing: the reply will be an error.
                let _ = call.command.spec.key_indexes(call.args, &mut |index| {
                    units.push(Unit::new(stored, slot_of(call.args[index])));
                });
            }
        }
        units.sort_unstable();
        units.dedup();
        Locks::Many(units.into_iter().filter_map(|unit| lock_unit(keyspace, unit, lock)).collect())
    }

    /// A flush on its own locks only the slots that have keys: the others look the same to readers before and after
    /// it. No slot gets a key meanwhile, since the caller is the only writer.
    fn of_flush(
        keyspace: &'a Keyspace,
        call: &Call<'_>,
        lock: &impl Lock<'a>,
    ) -> Option<Locks<'a>> {
        let spec = &call.command.spec;
        let only = match spec.coverage {
            Coverage::Database(DatabaseCommand::Flush) => Some(keyspace.stored_at(call.db)),
            Coverage::Database(DatabaseCommand::FlushAll) => None,
            _ if spec.flags.has(Flags::NAMES_SLOTS) && call.command.run.writes() => None,
            _ => return None,
        };
        let flushed =
            (0..keyspace.databases()).filter(|stored| only.is_none_or(|it| it == *stored));
        let units = flushed.flat_map(|stored| {
            keyspace.stored(stored).occupied_slots().map(move |slot| Unit::new(stored, slot))
        });
        Some(Locks::Many(units.filter_map(|unit| lock_unit(keyspace, unit, lock)).collect()))
    }

    /// The key's slot, if it is locked.
    pub(crate) fn get(&self, keyspace: &Keyspace, key_ref: KeyRef<'_>) -> Option<&Held<'a>> {
        match self {
            Locks::One(held, only) if only.is(key_ref) => held.as_ref(),
            _ => self.get_unit(keyspace.unit(key_ref)),
        }
    }

    /// The key's slot, mutable.
    pub(crate) fn get_mut(
        &mut self,
        keyspace: &Keyspace,
        key_ref: KeyRef<'_>,
    ) -> Option<&mut Held<'a>> {
        match self {
            Locks::One(held, only) => {
                let known = only.is(key_ref);
                held.as_mut().filter(|held| known || held.unit == keyspace.unit(key_ref))
            }
            Locks::Many(held) => {
                let unit = keyspace.unit(key_ref);
                let index = held.binary_search_by_key(&unit, |held| held.unit).ok()?;
                Some(&mut held[index])
            }
            Locks::SlotBySlot => None,
        }
    }

    /// The slot, if it is locked.
    pub(crate) fn get_unit(&self, unit: Unit) -> Option<&Held<'a>> {
        match self {
            Locks::One(held, _) => held.as_ref().filter(|held| held.unit == unit),
            Locks::Many(held) => {
                let index = held.binary_search_by_key(&unit, |held| held.unit).ok()?;
                Some(&held[index])
            }
            Locks::SlotBySlot => None,
        }
    }

    /// All the locked slots.
    pub(crate) fn held_mut(&mut self) -> impl Iterator<Item = &mut Held<'a>> {
        let held: &mut [Held<'a>] = match self {
            Locks::One(held, _) => held.as_mut_slice(),
            Locks::Many(held) => held,
            Locks::SlotBySlot => &mut [],
        };
        held.iter_mut()
    }
}

/// Locks a slot; `None` if its database was never written.
fn lock_unit<'a>(keyspace: &'a Keyspace, unit: Unit, lock: &impl Lock<'a>) -> Option<Held<'a>> {
    let slots = keyspace.stored(unit.stored()).slots()?;
    Some(Held { unit, data: lock(&slots[usize::from(unit.slot())].data)? })
}

/// Whether the arguments do not tell which keys a call will access.
fn touches_any_key(call: &Call<'_>) -> bool {
    call.command.spec.flags.has(Flags::KEYLESS_DATA) || reads_other_slots(call)
}

/// The key of a call whose keys are a range of one, which is the usual case.
fn only_key<'a>(call: &Call<'a>) -> Option<&'a [u8]> {
    let spec = &call.command.spec;
    let Keys::Range { first, last, step } = spec.keys else { return None };
    // The last key's index. For MSET it is a value's, hence the comparison with `first + step`.
    let last = match usize::try_from(last) {
        Ok(last) => last,
        Err(_) => call.args.len().checked_sub(last.unsigned_abs() as usize)?,
    };
    if last >= first + step || spec.flags.has(Flags::OTHER_DB) || touches_any_key(call) {
        return None;
    }
    call.args.get(first).copied()
}

/// The databases in which a call may access its keys: its own, and with `OTHER_DB` every one that
/// an argument after the keys could name, and with `KEPT_REPLIES` that of the kept replies. Locking a slot that is
/// not needed does no harm.
pub(crate) fn databases(keyspace: &Keyspace, call: &Call<'_>) -> impl Iterator<Item = u8> {
    let spec = &call.command.spec;
    let others = match spec.keys {
        // SWAPDB: a later command of the same entry may write to a database that was never written
        // before.
        Keys::None if spec.flags.has(Flags::OTHER_DB) => call.args.get(1..).unwrap_or_default(),
        Keys::Range { last, .. } if spec.flags.has(Flags::OTHER_DB) => {
            let behind_keys = usize::try_from(last).map_or(0, |last| last + 1);
            call.args.get(behind_keys..).unwrap_or_default()
        }
        _ => &[],
    };
    let databases = keyspace.databases();
    let others = others.iter().filter_map(|arg| u8::try_from(number::parse_i64(arg)?).ok());
    let kept_replies = spec.flags.has(Flags::KEPT_REPLIES).then_some(KEPT_REPLIES);
    std::iter::once(call.db).chain(others.filter(move |db| *db < databases)).chain(kept_replies)
}
