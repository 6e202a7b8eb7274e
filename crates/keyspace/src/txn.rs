//! The write access of handlers to the keyspace: [`Txn`], which derefs to its [`View`].
//!
//! Every change goes through `Txn::change`, which saves copies for open pins, updates the counts
//! and notifies the observer. A write that finds an expired key deletes it.

use std::ops::Deref;

use resp::Reply;
use search::Definitions;

use crate::access::{KeyRef, View};
use crate::access_data;
use crate::budget::BudgetExceeded;
use crate::command::{Flags, Spec};
use crate::events::Event;
use crate::keyspace::{Keyspace, Observer, Writer};
use crate::limits::{ConfiguredLimits, Limits};
use crate::locks::Unit;
use crate::long_string::StringMut;
use crate::long_work::lock_quickly;
use crate::object::{Data, Object};
use crate::packed::{Packed, Value};
use crate::script::Catalog;
use crate::slot::slot_of;
pub(crate) use crate::slot_data::Edit;
use crate::slot_data::{AccessContext, Hashed, SlotData, is_live};
use crate::slot_ranges::{EVERY_SLOT, SlotRange, first_from};
use crate::value::{Kind, StringValue, Ttl, WrongType};
use crate::wire::WireWriter;

/// A write, with its locked slots.
pub struct Txn<'a> {
    view: View<'a>,
    writer: &'a mut Writer,
    observer: &'a mut dyn Observer,
    /// How many changes of keys the observer was notified of.
    changes: u64,
    /// Whether what the command adds is counted ([`Keyspace::growth`]).
    counts_growth: bool,
}

impl<'a> Deref for Txn<'a> {
    type Target = View<'a>;

    fn deref(&self) -> &View<'a> {
        &self.view
    }
}

impl<'a> Txn<'a> {
    pub(crate) fn new(
        view: View<'a>,
        writer: &'a mut Writer,
        observer: &'a mut dyn Observer,
    ) -> Txn<'a> {
        Txn { view, writer, observer, changes: 0, counts_growth: false }
    }

    pub(crate) fn enter(&mut self, db: u8) {
        self.view.enter(db);
    }

    /// Gives the next command its budget. Returns whether there is room for it.
    #[inline]
    pub(crate) fn begin_command(&mut self, spec: &Spec, is_in_transaction: bool) -> bool {
        let allowance = &self.writer.allowance;
        self.view.budget().begin(allowance.work_max());
        self.view.budget().set_reply_bytes(allowance.reply_bytes);
        self.counts_growth = false;
        !spec.flags.has(Flags::EXPANDS) || self.begin_expanding(spec, is_in_transaction)
    }

    fn begin_expanding(&mut self, spec: &Spec, is_in_transaction: bool) -> bool {
        let (allowance, growth) = (&self.writer.allowance, self.writer.growth);
        let may_refuse = spec.flags.has(Flags::DENYOOM);
        let headroom = allowance.headroom(growth);
        self.counts_growth = allowance.counts_growth() || headroom.is_some();
        if let Some(headroom) = headroom {
            if headroom < 0 && may_refuse {
                return false;
            }
            self.view.budget().set_headroom(usize::try_from(headroom).unwrap_or(0));
        }
        allowance.admits_growth(growth, is_in_transaction || !may_refuse)
    }

    /// Returns whether the command was within its budget.
    #[inline]
    pub(crate) fn end_command(&mut self) -> bool {
        self.writer.allowance.subtract(self.view.budget());
        !self.view.budget().is_exceeded()
    }

    /// Counts bytes that a command with [`Flags::EXPANDS`] adds to a collection in place, or frees if they are
    /// negative. New values and longer strings are counted here.
    pub(crate) fn grow(&mut self, bytes: impl FnOnce() -> i64) {
        if self.counts_growth {
            self.writer.growth = self.writer.growth.saturating_add(bytes());
            self.writer.allowance.note_growth();
        }
    }

    /// Counts a value that replaces the one at a key.
    fn grow_by_replacing(&mut self, key_ref: KeyRef<'_>, bytes: impl FnOnce() -> usize) {
        if self.counts_growth {
            let before = self.stored(key_ref).map_or(0, |packed| self.weight(packed));
            self.grow(|| bytes() as i64 - before as i64);
        }
    }

    /// What a value counts for in [`Keyspace::growth`].
    fn weight(&self, packed: &Packed) -> usize {
        let counts_tables = self.writer.allowance.counts_tables();
        match packed.value() {
            Value::Int(number) => StringValue::Int(number).len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::Hash(hash) => {
                WireWriter::count(|out| hash.encode(out))
                    + if counts_tables { hash.table_bytes() } else { 0 }
            }
            Value::Object(object) => object.weight(counts_tables),
        }
    }

    /// Spends the reply of a command that pops up to `count` items from a key, of so many elements each.
    #[inline]
    pub(crate) fn spend_on_popped<T: Data>(
        &self,
        key: &[u8],
        (count, elements): (usize, usize),
        len: impl FnOnce(T::Ref<'_>) -> usize,
    ) -> Result<(), Reply<'static>> {
        if !self.budget().has_elements(count.saturating_mul(elements)) {
            let len = self.view.data::<T>(key)?.map_or(0, len);
            self.budget().spend_elements(count.min(len) * elements)?;
        }
        Ok(())
    }

    /// Spends the memory for padding the string at `key` to this length.
    pub(crate) fn spend_padding(&self, key: &[u8], len_min: usize) -> Result<(), Reply<'static>> {
        if !self.budget().has_headroom(len_min) {
            let len = self.view.string(key)?.map_or(0, |value| value.len());
            self.budget().spend_memory(len_min.saturating_sub(len))?;
        }
        Ok(())
    }

    /// Counts a string that is padded to this length.
    fn grow_by_padding(&mut self, len: usize, len_min: usize) {
        self.grow(|| len_min.saturating_sub(len) as i64);
    }

    pub(crate) fn set_now_ms(&mut self, now_ms: u64) {
        self.view.set_now_ms(now_ms);
    }

    /// The number of changes of keys so far.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether the key is stored, even if it has expired.
    pub(crate) fn is_stored(&self, key_ref: KeyRef<'_>) -> bool {
        self.stored(key_ref).is_some()
    }

    pub(crate) fn notify(&mut self, event: Event<'_>) {
        self.observer.notify(event);
    }

    pub(crate) fn publish(&mut self, to_shard: bool, channel: &[u8], message: &[u8]) {
        self.observer.publish(to_shard, channel, message);
    }

    /// Sets `key` to a string, replacing any value.
    pub fn set(&mut self, key: &[u8], value: StringValue<'_>, ttl: Ttl) {
        let key_ref = self.key_ref(key);
        self.grow_by_replacing(key_ref, || value.len());
        let now_ms = self.view.now_ms();
        let before = self.change(key_ref, |data, hashed| data.set(hashed, value, ttl, now_ms));
        self.discard(before);
    }

    /// Deletes `key`. Returns whether it existed.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        let taken = self.take(self.key_ref(key));
        let existed = taken.is_some();
        if let Some(packed) = taken.as_ref().filter(|_| self.writer.allowance.has_grown()) {
            self.writer.growth = self.writer.growth.saturating_sub(self.weight(packed) as i64);
        }
        self.discard(taken);
        existed
    }

    /// Sets or, with `None`, clears the TTL. Returns whether the key exists. If the time has
    /// passed, the key is hidden at once.
    pub fn set_expiry(&mut self, key: &[u8], expires_at_ms: Option<u64>) -> bool {
        let key_ref = self.key_ref(key);
        self.remove_expired(key);
        let exists = self.view.contains(key);
        if exists {
            self.change(key_ref, |data, hashed| data.set_expiry(hashed, expires_at_ms));
        }
        exists
    }

    /// Appends to the string at `key` and returns the new length. A missing key is created, as an
    /// integer if `bytes` are one, as APPEND does.
    pub fn append(&mut self, key: &[u8], bytes: &[u8]) -> Result<usize, WrongType> {
        let Some(value) = self.view.string(key)? else {
            self.set(key, StringValue::encode(bytes), Ttl::Clear);
            return Ok(bytes.len());
        };
        self.write_string(key, value.len(), bytes)
    }

    /// Overwrites a part of the string at `key`, as [`Txn::edit_string`] does, and returns the new length.
    pub(crate) fn write_string(
        &mut self,
        key: &[u8],
        at: usize,
        bytes: &[u8],
    ) -> Result<usize, WrongType> {
        self.edit_string(key, at + bytes.len(), |string, _| {
            string.write(at, bytes);
            (string.len(), true)
        })
    }

    /// Changes the string at `key` in place. A missing key is created, and the string padded with zero bytes to
    /// `len_min`. Its TTL stays, and its encoding becomes `raw`.
    ///
    /// `edit` gets the previous length, and returns whether the string is different now: watchers are notified only
    /// then. Redis, too, pads a string or makes it `raw` without a notification if no bit was set (SETBIT, BITFIELD).
    pub(crate) fn edit_string<R>(
        &mut self,
        key: &[u8],
        len_min: usize,
        edit: impl FnOnce(&mut StringMut<'_>, usize) -> (R, bool),
    ) -> Result<R, WrongType> {
        self.remove_expired(key);
        let before = self.view.string(key)?.map_or(0, |value| value.len());
        self.grow_by_padding(before, len_min);
        let now_ms = self.view.now_ms();
        let result = self.view.keyspace.long_work.run(len_min.saturating_sub(before), || {
            self.edit_by(key, |data, hashed| {
                data.string_mut(hashed, len_min, now_ms)
                    .map(|mut string| Some(edit(&mut string, before)))
            })
        })?;
        Ok(result.expect("the closure above returns Some"))
    }

    /// Sets `key` to a string that is encoded as `raw` however short it is (BITOP).
    pub(crate) fn set_raw(&mut self, key: &[u8], bytes: &[u8], ttl: Ttl) {
        let key_ref = self.key_ref(key);
        self.grow_by_replacing(key_ref, || bytes.len());
        let now_ms = self.view.now_ms();
        let before = self.change(key_ref, |data, hashed| data.set_raw(hashed, bytes, ttl, now_ms));
        self.discard(before);
    }

    /// Changes the collection at `key`; `None` if the key does not exist. Deletes the key if the
    /// collection is empty after.
    pub(crate) fn edit<T: Data, R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<Option<R>, WrongType> {
        call_once(edit, |edit| self.edit_collection(key, Missing::Skip, edit))
    }

    /// Changes the collection at `key`, or an empty one if the key does not exist. If it is empty
    /// after, the key is deleted or not created.
    pub(crate) fn edit_or_create<T: Data, R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<R, WrongType> {
        let result = call_once(edit, |edit| self.edit_collection(key, Missing::Create, edit));
        result.map(|result| result.expect("created if missing"))
    }

    fn edit_collection<T: Data>(
        &mut self,
        key: &[u8],
        missing: Missing,
        edit: Editor<'_, T>,
    ) -> Result<Option<()>, WrongType> {
        let context = self.access_context();
        self.edit_by(key, |data, hashed| match missing {
            Missing::Skip => data.edit(hashed, context, edit),
            Missing::Create => data.edit_or_create(hashed, context, edit),
        })
    }

    /// Sets `key` to a non-empty collection, replacing any value (the STORE commands).
    pub(crate) fn put<T: Data>(&mut self, key: &[u8], data: T, ttl: Ttl) {
        assert!(
            !data.is_empty() || T::KIND == Kind::Stream,
            "a key never holds an empty collection"
        );
        self.put_object(key, data.into_object(), ttl);
    }

    /// Creates a sketch. Its empty pages are shared, and take their memory only later.
    pub(crate) fn put_sketch<T: Data>(
        &mut self,
        key: &[u8],
        sketch: T,
    ) -> Result<(), BudgetExceeded> {
        self.budget().spend_memory(sketch.content_bytes())?;
        self.put(key, sketch, Ttl::Clear);
        Ok(())
    }

    /// [`Txn::put`] for an object of any type (RESTORE).
    pub(crate) fn put_object(&mut self, key: &[u8], object: Object, ttl: Ttl) {
        let key_ref = self.key_ref(key);
        let counts_tables = self.writer.allowance.counts_tables();
        self.grow_by_replacing(key_ref, || object.weight(counts_tables));
        let context = self.access_context();
        let before = self.change(key_ref, |slot, hashed| slot.put(hashed, object, ttl, context));
        self.discard(before);
    }

    /// Stores a key as it is, with its TTL, replacing any value.
    pub(crate) fn put_packed(&mut self, packed: Packed, key: &[u8]) {
        self.insert(self.key_ref(key), packed);
    }

    /// Sets the idle time and access counter of a key, if given; does not count as a change.
    pub(crate) fn set_use(&self, key: &[u8], idle_seconds: Option<u64>, frequency: Option<u8>) {
        if let Some(packed) = self.stored(self.key_ref(key)) {
            access_data::set(packed.access(), self.view.now_ms(), idle_seconds, frequency);
        }
    }

    /// Sets the sizes at which collections change their encodings.
    pub(crate) fn set_limits(&mut self, limits: Limits) {
        self.view.keyspace.set_limits(limits);
    }

    /// The limits that configuration files set.
    pub(crate) fn configured_limits(&self) -> ConfiguredLimits {
        self.view.keyspace.configured_limits()
    }

    pub(crate) fn set_configured_limits(&mut self, configured_limits: ConfiguredLimits) {
        self.view.keyspace.set_configured_limits(configured_limits);
    }

    /// Changes the loaded scripts and libraries.
    pub(crate) fn edit_catalog<R>(&mut self, edit: impl FnOnce(&mut Catalog) -> R) -> R {
        self.view.keyspace.edit_catalog(edit)
    }

    /// Changes the definitions of indexes.
    pub(crate) fn edit_definitions<R>(&mut self, edit: impl FnOnce(&mut Definitions) -> R) -> R {
        let result = self.edit_catalog(|catalog| edit(catalog.definitions_mut()));
        self.view.keyspace.follow_definitions(self.writer, true);
        result
    }

    /// Drops the indexes of one database, or of all.
    fn flush_definitions(&mut self, db: Option<u8>) {
        if !self.view.catalog().definitions().is_empty() {
            self.edit_definitions(|definitions| definitions.flush(db));
        }
    }

    /// Moves a value with its TTL to another key, slot or database, replacing any value there
    /// (RENAME, MOVE). Returns whether `from` existed. Does nothing if `from == to`.
    pub fn rename(&mut self, from: KeyRef<'_>, to: KeyRef<'_>) -> bool {
        if from == to {
            return self.view.peek_at(from).is_some();
        }
        let Some(packed) = self.take(from) else { return false };
        let expires_at_ms = packed.expires_at_ms();
        self.insert(to, packed.repacked(to.key, expires_at_ms));
        true
    }

    /// Copies a value with its TTL, replacing any value there (COPY). Returns whether `from`
    /// existed.
    pub(crate) fn copy(
        &mut self,
        from: KeyRef<'_>,
        to: KeyRef<'_>,
    ) -> Result<bool, BudgetExceeded> {
        let Some(found) = self.view.peek_at(from) else { return Ok(false) };
        let packed = found.copied(to.key);
        let bytes = if self.counts_growth { self.weight(&packed) } else { 0 };
        self.budget().spend_memory(bytes)?;
        self.grow_by_replacing(to, || bytes);
        self.insert(to, packed);
        Ok(true)
    }

    /// Empties the command's database (FLUSHDB), and drops its indexes.
    pub fn flush_db(&mut self) {
        self.flush_definitions(Some(self.view.db()));
        self.flush_within(EVERY_SLOT);
    }

    /// Empties some of the slots of the command's database.
    pub(crate) fn flush_within(&mut self, within: &[SlotRange]) {
        self.observer.emptying(true);
        self.flush(self.view.db(), within);
        self.observer.emptying(false);
    }

    /// Empties those slots of a database that are locked.
    pub(crate) fn clear_locked(&mut self, db: u8) {
        self.flush(db, EVERY_SLOT);
    }

    /// Empties every database (FLUSHALL), and drops all indexes.
    pub fn flush_all(&mut self) {
        self.flush_definitions(None);
        self.flush_all_within(EVERY_SLOT);
    }

    /// Empties some of the slots of every database.
    pub(crate) fn flush_all_within(&mut self, within: &[SlotRange]) {
        self.observer.emptying(true);
        for db in 0..self.view.databases() {
            self.flush(db, within);
        }
        self.observer.emptying(false);
    }

    /// Swaps two databases (SWAPDB), both below [`View::databases`].
    pub fn swap_db(&mut self, first: u8, second: u8) {
        if first == second {
            return;
        }
        let keyspace = self.view.keyspace;
        let (mut map, databases): (Vec<u8>, _) = (Vec::new(), keyspace.databases());
        map.extend((0..databases).map(|db| keyspace.stored_at(db)));
        map.swap(usize::from(first), usize::from(second));
        keyspace.set_map(&map);
        if !self.view.catalog().definitions().is_empty() {
            self.edit_definitions(|definitions| definitions.swap(first, second));
        }
        // Each key moved to the other database: it changed in both.
        let stored = [map[usize::from(first)], map[usize::from(second)]];
        self.touch_all(&[first, second], |unit| stored.contains(&unit.stored()));
    }

    /// Deletes `key` if it has expired, and returns whether it had (the leader's expiry command).
    pub fn remove_expired(&mut self, key: &[u8]) -> bool {
        let key_ref = self.key_ref(key);
        let has_expired = match self.stored(key_ref) {
            Some(packed) => !is_live(packed, self.view.now_ms()),
            None => false,
        };
        if has_expired {
            let before = self.change(key_ref, SlotData::remove);
            self.discard(before);
        }
        has_expired
    }

    fn access_context(&self) -> AccessContext {
        AccessContext { now_ms: self.view.now_ms(), lfu: self.view.lfu() }
    }

    /// Runs `edit` on the key's slot. It also returns whether the value changed; the observer is
    /// notified only then.
    fn edit_by<R>(
        &mut self,
        key: &[u8],
        edit: impl FnOnce(&mut SlotData, Hashed<'_>) -> Result<Option<(R, bool)>, WrongType>,
    ) -> Result<Option<R>, WrongType> {
        let keyspace = self.view.keyspace;
        let key_ref = self.key_ref(key);
        let held = self.view.locks.get_mut(keyspace, key_ref);
        let held = held.expect("the command's row declares this key");
        let hashed = keyspace.hashed(key);
        if self.writer.watchers.may_cover(key) {
            self.writer.watchers.note(keyspace, held, hashed);
        }
        let Some((result, changed)) =
            keyspace.change(self.writer, held, hashed.hash, |data| edit(data, hashed))?
        else {
            return Ok(None);
        };
        if changed {
            self.changes += 1;
            self.observer.touched(key_ref.db, held.unit.slot(), key);
        }
        Ok(Some(result))
    }

    fn key_ref<'k>(&self, key: &'k [u8]) -> KeyRef<'k> {
        KeyRef { db: self.view.db(), key }
    }

    /// The stored entry, even if it has expired.
    fn stored(&self, key_ref: KeyRef<'_>) -> Option<&Packed> {
        let held = self.view.locks.get(self.view.keyspace, key_ref)?;
        held.data.get(self.view.keyspace.hashed(key_ref.key))
    }

    /// Removes the entry from its table; `None` if there was none or it had expired.
    fn take(&mut self, key_ref: KeyRef<'_>) -> Option<Packed> {
        self.stored(key_ref)?;
        let packed = self.change(key_ref, SlotData::remove)?;
        is_live(&packed, self.view.now_ms()).then_some(packed)
    }

    fn insert(&mut self, key_ref: KeyRef<'_>, packed: Packed) {
        let before = self.change(key_ref, |data, hashed| data.insert(hashed.hash, packed));
        self.discard(before);
    }

    fn discard(&self, packed: Option<Packed>) {
        if let Some(packed) = packed {
            self.view.keyspace.discards().key(packed);
        }
    }

    fn flush(&mut self, db: u8, within: &[SlotRange]) {
        let keyspace = self.view.keyspace;
        let stored = keyspace.stored_at(db);
        let is_meant = |unit: Unit| {
            let slot = unit.slot().into();
            unit.stored() == stored && first_from(within, slot) == Some(slot)
        };
        self.touch_all(&[db], is_meant);
        let tables = (self.view.locks.held_mut())
            .filter(|held| is_meant(held.unit) && held.data.table().len() > 0)
            .map(|held| keyspace.replace(self.writer, held, SlotData::default()));
        keyspace.discards().slots(tables.collect());
    }

    /// Tells the observer that all keys of some locked slots change in each of `dbs`.
    fn touch_all(&mut self, dbs: &[u8], is_meant: impl Fn(Unit) -> bool) {
        let slots: Vec<_> = self.view.locks.held_mut().filter(|held| is_meant(held.unit)).collect();
        let keys = slots.iter().map(|held| held.data.table().len()).sum();
        let of_interest = self.observer.slots_of_interest(keys);
        for held in slots {
            let (slot, table) = (held.unit.slot(), held.data.table());
            if of_interest.as_ref().is_some_and(|slots| !slots.contains(&slot)) {
                self.observer.touched_elsewhere(table.len() * dbs.len());
                continue;
            }
            for packed in table.iter() {
                dbs.iter().for_each(|db| self.observer.touched(*db, slot, packed.key()));
            }
        }
    }

    /// Changes a key in its slot, which must be locked. `edit` must change no other key.
    fn change<R>(
        &mut self,
        key_ref: KeyRef<'_>,
        edit: impl FnOnce(&mut SlotData, Hashed<'_>) -> R,
    ) -> R {
        let keyspace = self.view.keyspace;
        let held = self.view.locks.get_mut(keyspace, key_ref);
        let held = held.expect("the command's row declares this key");
        let hashed = keyspace.hashed(key_ref.key);
        if self.writer.watchers.may_cover(key_ref.key) {
            self.writer.watchers.note(keyspace, held, hashed);
        }
        let result = keyspace.change(self.writer, held, hashed.hash, |data| edit(data, hashed));
        self.changes += 1;
        self.observer.touched(key_ref.db, held.unit.slot(), key_ref.key);
        result
    }
}

impl Keyspace {
    /// Whether a key has expired but is still stored, so that a later write will delete it.
    pub fn is_over(&self, db: u8, key: &[u8], now_ms: u64) -> bool {
        self.lock_slot(db, slot_of(key)).is_some_and(|data| self.is_over_in(&data, key, now_ms))
    }

    /// The same without waiting for a long write of its slot; `None`: there is one.
    pub fn is_over_at_a_glance(&self, db: u8, key: &[u8], now_ms: u64) -> Option<bool> {
        let Some(slots) = self.database(db).slots() else { return Some(false) };
        let data = lock_quickly(&slots[usize::from(slot_of(key))].data)?;
        Some(self.is_over_in(&data, key, now_ms))
    }

    fn is_over_in(&self, data: &SlotData, key: &[u8], now_ms: u64) -> bool {
        let now_ms = now_ms.max(self.last_now_ms());
        data.get(self.hashed(key)).is_some_and(|packed| !is_live(packed, now_ms))
    }

    /// The same for the key, or for any of its fields.
    pub fn is_partly_over(&self, db: u8, key: &[u8], now_ms: u64) -> bool {
        let (now_ms, data) = (now_ms.max(self.last_now_ms()), self.lock_slot(db, slot_of(key)));
        let packed = data.as_ref().and_then(|data| data.get(self.hashed(key)));
        packed.is_some_and(|it| !is_live(it, now_ms) || crate::expired::expired_len(it, now_ms) > 0)
    }
}

/// What to do when the collection to change does not exist.
#[derive(Clone, Copy)]
enum Missing {
    Skip,
    Create,
}

/// A handler's change of a collection. It is not generic, so that the way to the collection is compiled once for each
/// type, and not for each of seventy handlers.
type Editor<'e, T> = &'e mut dyn FnMut(&mut Edit<'_, T>);

/// Lends `edit` to `run` as an [`Editor`]. Returns its result, if it was called.
fn call_once<T, R>(
    edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    run: impl FnOnce(Editor<'_, T>) -> Result<Option<()>, WrongType>,
) -> Result<Option<R>, WrongType> {
    let (mut edit, mut result) = (Some(edit), None);
    run(&mut |data| result = edit.take().map(|edit| edit(data)))?;
    Ok(result)
}
