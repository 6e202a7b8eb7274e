//! The keys of one slot, all changes to them, and the counts that these changes affect.
//!
//! Leaves out: locks, copies for pins, notifying observers.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::access_data;
use crate::hashing::hash;
use crate::long_string::{LongString, StoredString, StringMut};
use crate::object::{Data, Object};
use crate::packed::{EMBEDDED_BYTES_MAX, NewValue, Packed, Value};
use crate::pin::Epochs;
use crate::table::{self, Bucket, ExpiryCheck, Table};
use crate::value::{StringValue, Ttl, WrongType};

/// One slot's keys, with their counts.
pub(crate) struct SlotData {
    table: Table,
    /// They belong to the slot, and stay when its keys are replaced.
    pub(crate) epochs: Epochs,
    /// Bytes of the keys and values, without the table.
    packed_bytes: usize,
    /// No key and no field of a hash expires before this.
    next_expiry_ms: u64,
    /// Keys with an expiry.
    volatile: u32,
    /// Hashes with fields that expire.
    timed: u32,
}

/// A slot's contribution to the counts of its database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) keys: usize,
    pub(crate) volatile: usize,
    pub(crate) timed: usize,
    pub(crate) bytes: usize,
    pub(crate) next_expiry_ms: u64,
}

/// A key's contribution to the counts of its slot.
#[derive(Clone, Copy)]
struct Share {
    bytes: usize,
    expires_at_ms: Option<u64>,
    /// The earliest expiry of a field, if it is a hash with fields that expire.
    next_field_expiry_ms: Option<u64>,
}

impl Share {
    fn of(packed: &Packed) -> Share {
        let next_field_expiry_ms = match packed.value() {
            Value::Hash(hash) => hash.next_expiry_ms(),
            Value::Int(_) | Value::Bytes(_) | Value::Object(_) => None,
        };
        let (bytes, expires_at_ms) = (packed.heap_bytes(), packed.expires_at_ms());
        Share { bytes, expires_at_ms, next_field_expiry_ms }
    }

    fn next_expiry_ms(self) -> Option<u64> {
        self.expires_at_ms.into_iter().chain(self.next_field_expiry_ms).min()
    }
}

/// A key with its hash.
#[derive(Clone, Copy)]
pub(crate) struct Hashed<'k> {
    pub(crate) key: &'k [u8],
    pub(crate) hash: u32,
}

/// The time of an access, and whether it counts for LFU.
#[derive(Clone, Copy)]
pub(crate) struct AccessContext {
    pub(crate) now_ms: u64,
    pub(crate) lfu: bool,
}

/// A collection that is being changed.
pub(crate) struct Edit<'e, T> {
    data: &'e mut T,
    changed: bool,
}

impl<T> Edit<'_, T> {
    /// Reports that nothing changed, so that the observer is not notified.
    pub(crate) fn unchanged(&mut self) {
        self.changed = false;
    }
}

impl<T> Deref for Edit<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.data
    }
}

impl<T> DerefMut for Edit<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.data
    }
}

impl Default for SlotData {
    fn default() -> SlotData {
        SlotData {
            table: Table::default(),
            epochs: Epochs::default(),
            packed_bytes: 0,
            next_expiry_ms: u64::MAX,
            volatile: 0,
            timed: 0,
        }
    }
}

impl SlotData {
    /// A slot with `len` keys, which may come in any order.
    pub(crate) fn of(len: usize, keys: impl Iterator<Item = Packed>, hash_seed: u64) -> SlotData {
        let mut data = SlotData { table: Table::with_capacity(len), ..SlotData::default() };
        for packed in keys {
            data.insert(table::truncate_hash(hash(hash_seed, packed.key())), packed);
        }
        data
    }

    /// A slot with the keys of a table, which are hashed anew. They are cloned if a pin still has the table.
    pub(crate) fn rehashed(table: Arc<Table>, hash_seed: u64) -> SlotData {
        SlotData::of(table.len(), Arc::unwrap_or_clone(table).into_entries(), hash_seed)
    }

    /// A slot with a table that another one has given up, and that one's counts.
    pub(crate) fn with_table(table: Arc<Table>, counts: Counts) -> SlotData {
        SlotData {
            packed_bytes: counts.bytes - table.heap_bytes(),
            table: Arc::unwrap_or_clone(table),
            epochs: Epochs::default(),
            next_expiry_ms: counts.next_expiry_ms,
            volatile: counts.volatile as u32,
            timed: counts.timed as u32,
        }
    }

    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            keys: self.table.len(),
            volatile: self.volatile as usize,
            timed: self.timed as usize,
            bytes: self.packed_bytes + self.table.heap_bytes(),
            next_expiry_ms: self.next_expiry_ms,
        }
    }

    /// The key, even if it has expired.
    pub(crate) fn get(&self, hashed: Hashed<'_>) -> Option<&Packed> {
        self.table.find(hashed.hash, hashed.key).ok().map(|bucket| self.table.at(bucket))
    }

    /// The key, unless it has expired.
    pub(crate) fn get_live(&self, hashed: Hashed<'_>, now_ms: u64) -> Option<&Packed> {
        self.get(hashed).filter(|packed| is_live(packed, now_ms))
    }

    /// Removes the key.
    pub(crate) fn remove(&mut self, hashed: Hashed<'_>) -> Option<Packed> {
        let bucket = self.table.find(hashed.hash, hashed.key).ok()?;
        let packed = self.table.remove(bucket);
        self.subtract(Share::of(&packed));
        Some(packed)
    }

    /// Inserts an entry. Returns the one that it replaces, for the caller to free.
    pub(crate) fn insert(&mut self, hash: u32, packed: Packed) -> Option<Packed> {
        let share = Share::of(&packed);
        let before = match self.table.find(hash, packed.key()) {
            Ok(bucket) => {
                let before = self.table.replace(bucket, packed);
                self.subtract(Share::of(&before));
                Some(before)
            }
            Err(bucket) => {
                self.table.insert(bucket, hash, packed);
                None
            }
        };
        self.add(hash, share);
        before
    }

    /// Sets the key to a string: in place, without allocating, if it fits. Otherwise returns the
    /// entry that it replaces, for the caller to free.
    pub(crate) fn set(
        &mut self,
        hashed: Hashed<'_>,
        value: StringValue<'_>,
        ttl: Ttl,
        now_ms: u64,
    ) -> Option<Packed> {
        let Ok(bucket) = self.table.find(hashed.hash, hashed.key) else {
            let packed = Packed::new(
                hashed.key,
                new_value(value),
                ttl.of_new_key(),
                access_data::new(now_ms),
            );
            return self.insert(hashed.hash, packed);
        };
        let before = self.table.at(bucket);
        let expires_at_ms = match ttl {
            Ttl::Keep => before.expires_at_ms().filter(|_| is_live(before, now_ms)),
            Ttl::Clear | Ttl::At(_) => ttl.of_new_key(),
        };
        let access = access_data::renewed(before.access(), now_ms);
        let packed = self.table.at_mut(bucket);
        // A change in place, without an expiry before or after, affects no counts.
        if expires_at_ms.is_none() && packed.expires_at_ms().is_none() && overwrite(packed, value) {
            packed.access().store(access, Ordering::Relaxed);
            return None;
        }
        self.recount(bucket, hashed.hash, |table| {
            let packed = table.at_mut(bucket);
            if packed.expires_at_ms().is_some() == expires_at_ms.is_some()
                && overwrite(packed, value)
            {
                packed.set_expiry(expires_at_ms);
                packed.access().store(access, Ordering::Relaxed);
                None
            } else {
                let packed = Packed::new(hashed.key, new_value(value), expires_at_ms, access);
                Some(table.replace(bucket, packed))
            }
        })
    }

    /// Sets the key to a string that is encoded as `raw` however short it is. Returns the replaced
    /// entry.
    pub(crate) fn set_raw(
        &mut self,
        hashed: Hashed<'_>,
        bytes: &[u8],
        ttl: Ttl,
        now_ms: u64,
    ) -> Option<Packed> {
        let before = self.set(hashed, StringValue::Bytes(bytes), ttl, now_ms);
        let bucket = self.table.find(hashed.hash, hashed.key).expect("set just now");
        self.table.at_mut(bucket).set_raw(true);
        before
    }

    /// Sets or clears the expiry of a key, if it exists.
    pub(crate) fn set_expiry(&mut self, hashed: Hashed<'_>, expires_at_ms: Option<u64>) {
        let Ok(bucket) = self.table.find(hashed.hash, hashed.key) else { return };
        self.recount(bucket, hashed.hash, |table| {
            if !table.at_mut(bucket).set_expiry(expires_at_ms) {
                table.replace_with(bucket, |packed| packed.repacked(hashed.key, expires_at_ms));
            }
        });
    }

    /// The string's bytes, for changes in place: padded with zero bytes to `len_min`. A missing key
    /// becomes an empty string first.
    pub(crate) fn string_mut(
        &mut self,
        hashed: Hashed<'_>,
        len_min: usize,
        now_ms: u64,
    ) -> Result<StringMut<'_>, WrongType> {
        if self.get(hashed).is_none() {
            self.set(hashed, StringValue::Bytes(b""), Ttl::Clear, now_ms);
        }
        let bucket =
            self.table.find(hashed.hash, hashed.key).expect("inserted just now if missing");
        let len = string_of(self.table.at(bucket))?.len().max(len_min);
        self.recount(bucket, hashed.hash, |table| {
            if !resize_in_place(table.at_mut(bucket), len) {
                let before = table.at(bucket);
                let expires_at_ms = before.expires_at_ms();
                let access = access_data::renewed(before.access(), now_ms);
                let bytes = string_of(before).expect("seen above").to_bytes();
                let packed = resized_entry(hashed.key, &bytes, len, expires_at_ms, access);
                table.replace(bucket, packed);
            }
            table.at_mut(bucket).set_raw(true);
        });
        let packed = self.table.at_mut(bucket);
        if packed.embedded_mut(len).is_some() {
            // Called twice, since the borrow checker does not accept returning the first borrow
            // from one branch and taking another one in the other.
            let bytes = packed.embedded_mut(len).expect("it had the capacity just now");
            return Ok(StringMut::Bytes(bytes));
        }
        let Some(Object::String(string)) = packed.object_mut() else {
            unreachable!("a resized string is embedded or an object");
        };
        Ok(string.parts_mut())
    }

    /// Changes the collection at a key. Returns the result and whether something changed; `None` if
    /// the key does not exist or has expired.
    pub(crate) fn edit<T: Data, R>(
        &mut self,
        hashed: Hashed<'_>,
        context: AccessContext,
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<Option<(R, bool)>, WrongType> {
        let Ok(bucket) = self.table.find(hashed.hash, hashed.key) else { return Ok(None) };
        if !is_live(self.table.at(bucket), context.now_ms) {
            return Ok(None);
        }
        self.edit_at(bucket, hashed, context, edit).map(Some)
    }

    /// Changes the collection at a key, or an empty one if the key does not exist. Always returns
    /// `Some`.
    pub(crate) fn edit_or_create<T: Data, R>(
        &mut self,
        hashed: Hashed<'_>,
        context: AccessContext,
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<Option<(R, bool)>, WrongType> {
        if let Ok(bucket) = self.table.find(hashed.hash, hashed.key) {
            if is_live(self.table.at(bucket), context.now_ms) {
                return self.edit_at(bucket, hashed, context, edit).map(Some);
            }
            self.remove(hashed);
        }
        let mut data = T::default();
        let mut editing = Edit { data: &mut data, changed: true };
        let result = edit(&mut editing);
        let changed = editing.changed;
        if !data.is_empty() {
            self.put(hashed, data.into_object(), Ttl::Clear, context);
        }
        Ok(Some((result, changed)))
    }

    fn edit_at<T: Data, R>(
        &mut self,
        bucket: Bucket,
        hashed: Hashed<'_>,
        context: AccessContext,
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<(R, bool), WrongType> {
        let packed = self.table.at_mut(bucket);
        access_data::touch(packed.access(), context.now_ms, context.lfu);
        T::of(packed.value()).ok_or(WrongType)?;
        let edited = self.recount(bucket, hashed.hash, |table| {
            let packed = table.at_mut(bucket);
            if let Some(object) = packed.object_mut() {
                return edit_object(object, edit);
            }
            // An embedded collection: a copy is changed, and stored again.
            let Value::Hash(hash) = packed.value() else {
                unreachable!("only hashes are embedded")
            };
            let mut object = Object::Hash(hash.to_hash());
            let edited = edit_object(&mut object, edit);
            if !edited.is_empty && !packed.replace_embedded(&object) {
                table.replace_with(bucket, |packed| packed.with_object(object));
            }
            edited
        });
        if edited.is_empty {
            self.remove(hashed);
        }
        Ok((edited.result, edited.changed))
    }

    /// Sets the key to an object. Returns the replaced entry, for the caller to free.
    pub(crate) fn put(
        &mut self,
        hashed: Hashed<'_>,
        object: Object,
        ttl: Ttl,
        context: AccessContext,
    ) -> Option<Packed> {
        let before = self.get(hashed);
        let expires_at_ms = match (ttl, before) {
            (Ttl::Keep, Some(before)) => {
                before.expires_at_ms().filter(|_| is_live(before, context.now_ms))
            }
            _ => ttl.of_new_key(),
        };
        let access = match before {
            Some(before) => access_data::renewed(before.access(), context.now_ms),
            None => access_data::new(context.now_ms),
        };
        let packed = Packed::new(hashed.key, NewValue::Object(object), expires_at_ms, access);
        self.insert(hashed.hash, packed)
    }

    /// Moves the first key with this hash to new memory, and returns it. Its content stays the same.
    pub(crate) fn reallocate(&mut self, hash: u32) -> Option<&Packed> {
        let clone = crate::unit::reallocated(self.table.iter_from(hash).next()?.1);
        let bucket = self.table.find(hash, clone.key()).ok()?;
        self.recount(bucket, hash, |table| table.replace(bucket, clone));
        Some(self.table.at(bucket))
    }

    /// Changes the object at a key, expired or not, without counting that as an access. It must not become empty.
    /// `None`: the key has no object.
    pub(crate) fn change_object<R>(
        &mut self,
        hashed: Hashed<'_>,
        change: impl FnOnce(&mut Object) -> R,
    ) -> Option<R> {
        let bucket = self.table.find(hashed.hash, hashed.key).ok()?;
        self.recount(bucket, hashed.hash, |table| table.at_mut(bucket).object_mut().map(change))
    }

    /// [`Table::check_expiries`], whose result becomes the bound on the next expiry.
    pub(crate) fn check_expiries(
        &mut self,
        from: u32,
        check: &mut ExpiryCheck<'_>,
    ) -> Result<(), u32> {
        self.next_expiry_ms = self.table.check_expiries(from, check)?;
        Ok(())
    }

    /// Empties the slot and returns its table.
    pub(crate) fn clear(&mut self) -> Table {
        let empty = SlotData { epochs: self.epochs, ..SlotData::default() };
        std::mem::replace(self, empty).table
    }

    /// Changes the entry in a bucket, and updates the counts.
    fn recount<R>(&mut self, bucket: Bucket, hash: u32, change: impl FnOnce(&mut Table) -> R) -> R {
        self.subtract(Share::of(self.table.at(bucket)));
        let result = change(&mut self.table);
        self.add(hash, Share::of(self.table.at(bucket)));
        result
    }

    fn subtract(&mut self, share: Share) {
        self.packed_bytes -= share.bytes;
        self.volatile -= u32::from(share.expires_at_ms.is_some());
        self.timed -= u32::from(share.next_field_expiry_ms.is_some());
        if self.volatile == 0 && self.timed == 0 {
            self.next_expiry_ms = u64::MAX;
        }
    }

    /// Counts the key with this hash, which is in the table.
    fn add(&mut self, hash: u32, share: Share) {
        self.packed_bytes += share.bytes;
        self.volatile += u32::from(share.expires_at_ms.is_some());
        self.timed += u32::from(share.next_field_expiry_ms.is_some());
        if let Some(at_ms) = share.next_expiry_ms() {
            self.next_expiry_ms = self.next_expiry_ms.min(at_ms);
            self.table.note_expiry(hash, at_ms);
        }
    }
}

/// What [`edit_object`] did.
struct Edited<R> {
    result: R,
    changed: bool,
    is_empty: bool,
}

/// Changes an object, which is a collection of type `T`.
fn edit_object<T: Data, R>(
    object: &mut Object,
    edit: impl FnOnce(&mut Edit<'_, T>) -> R,
) -> Edited<R> {
    let data = T::of_mut(object).expect("the caller checked the type");
    let mut editing = Edit { data, changed: true };
    let result = edit(&mut editing);
    let changed = editing.changed;
    Edited { result, changed, is_empty: data.is_empty() }
}

/// Whether a key has not expired. As in Redis, it lives through the millisecond of its expiry.
pub(crate) fn is_live(packed: &Packed, now_ms: u64) -> bool {
    packed.expires_at_ms().is_none_or(|time| now_ms <= time)
}

/// The string, if the value is one.
pub(crate) fn string_of(packed: &Packed) -> Result<StoredString<'_>, WrongType> {
    match packed.value() {
        Value::Int(number) => Ok(StoredString::Int(number)),
        Value::Bytes(bytes) => Ok(StoredString::Bytes(bytes)),
        Value::Object(Object::String(string)) => Ok(string.view()),
        Value::Hash(_) | Value::Object(_) => Err(WrongType),
    }
}

/// The collection, if the value is one of this type.
pub(crate) fn data_of<T: Data>(packed: &Packed) -> Result<T::Ref<'_>, WrongType> {
    T::of(packed.value()).ok_or(WrongType)
}

/// The stored form of a new string.
pub(crate) fn new_value(value: StringValue<'_>) -> NewValue<'_> {
    match value {
        StringValue::Int(number) => NewValue::Int(number),
        StringValue::Bytes(bytes) if bytes.len() <= EMBEDDED_BYTES_MAX => NewValue::Bytes(bytes),
        StringValue::Bytes(bytes) => NewValue::Object(Object::String(bytes.into())),
    }
}

/// Overwrites the value with a new string, if it fits: a short one may waste half of the capacity.
fn overwrite(packed: &mut Packed, value: StringValue<'_>) -> bool {
    let done = match value {
        StringValue::Int(number) => packed.set_integer(number),
        StringValue::Bytes(bytes) if bytes.len() <= EMBEDDED_BYTES_MAX => {
            let buffer = if packed.has_fitting_capacity(bytes.len()) {
                packed.embedded_mut(bytes.len())
            } else {
                None
            };
            buffer.is_some_and(|buffer| {
                buffer.copy_from_slice(bytes);
                true
            })
        }
        StringValue::Bytes(bytes) => match packed.object_mut() {
            Some(Object::String(string)) => string.overwrite(bytes),
            _ => false,
        },
    };
    if done {
        packed.set_raw(false);
    }
    done
}

/// Resizes the string to `len` bytes in place, if possible.
fn resize_in_place(packed: &mut Packed, len: usize) -> bool {
    match packed.object_mut() {
        Some(Object::String(string)) => {
            string.prepare_change(len);
            true
        }
        Some(_) => unreachable!("the caller checked that it is a string"),
        None => packed.embedded_mut(len).is_some(),
    }
}

/// A new entry for a string that outgrew its allocation.
fn resized_entry(
    key: &[u8],
    bytes: &[u8],
    len: usize,
    expires_at_ms: Option<u64>,
    access: u32,
) -> Packed {
    if len > EMBEDDED_BYTES_MAX {
        let object = Object::String(LongString::padded(bytes, len));
        return Packed::new(key, NewValue::Object(object), expires_at_ms, access);
    }
    let mut longer = [0; EMBEDDED_BYTES_MAX];
    longer[..bytes.len()].copy_from_slice(bytes);
    Packed::new(key, NewValue::Bytes(&longer[..len]), expires_at_ms, access)
}
