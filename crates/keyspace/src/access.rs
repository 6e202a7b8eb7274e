//! The read access of handlers to the keyspace: [`View`]. [`Txn`] adds the changes.
//!
//! A handler only names keys; databases, slots, locks and expiry are handled here. Expired keys are
//! hidden from every lookup.
//!
//! A handler may access the keys that its command's row declares (and, with
//! [`Flags::OTHER_DB`](crate::command::Flags::OTHER_DB), the same keys in the database that an
//! argument names), or all keys if the row has `KEYLESS_DATA`, or `PATTERN_KEYS` and the arguments
//! contain a pattern for keys of several slots. Other keys appear not to exist; changing one is a bug and panics.

use std::cell::Cell;
use std::sync::Arc;

use resp::Reply;

use crate::access_data;
use crate::budget::{self, Budget};
use crate::hashing::next_random;
use crate::keyspace::Keyspace;
use crate::limits::Limits;
use crate::locks::Locks;
use crate::long_string::StoredString;
use crate::lookups;
use crate::object::Data;
use crate::packed::{Packed, Value};
use crate::room::Taken;
use crate::script::{Catalog, CurrentScript};
use crate::slot_data::{data_of, is_live, string_of};
pub use crate::txn::Txn;
use crate::value::{EMBSTR_BYTES_MAX, Kind, WrongType};

/// Bytes of a key in its table: 12 for each bucket, at a load of at least 70 %.
const TABLE_BYTES_PER_KEY: usize = 16;

/// A read, with its locked slots.
pub struct View<'a> {
    pub(crate) keyspace: &'a Keyspace,
    pub(crate) locks: Locks<'a>,
    now_ms: u64,
    db: u8,
    /// The state of the random numbers; `None` in a read that has not used any.
    random: Cell<Option<u64>>,
    /// A key or a field was hidden that has expired by `now_ms`, but not by the last entry's time.
    hid_unlogged_expiry: Cell<bool>,
    budget: Budget,
    pub(crate) taken: Taken<'a>,
    /// If its slots have only clones of keys: the last entry's time when they were made.
    pub(crate) cloned_at_ms: Option<u64>,
}

/// A key that exists.
#[derive(Clone, Copy)]
pub struct Found<'v> {
    packed: &'v Packed,
    now_ms: u64,
}

/// A key of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRef<'k> {
    /// The database.
    pub db: u8,
    /// The key.
    pub key: &'k [u8],
}

impl<'a> View<'a> {
    pub(crate) fn new(
        keyspace: &'a Keyspace,
        locks: Locks<'a>,
        now_ms: u64,
        random: Option<u64>,
    ) -> View<'a> {
        let (random, hid_unlogged_expiry) = (Cell::new(random), Cell::new(false));
        let (budget, taken, cloned_at_ms) = (Budget::new(), Taken::default(), None);
        View {
            keyspace,
            locks,
            now_ms,
            db: 0,
            random,
            hid_unlogged_expiry,
            budget,
            taken,
            cloned_at_ms,
        }
    }

    /// Selects the database of the next call.
    pub(crate) fn enter(&mut self, db: u8) {
        self.db = db;
    }

    /// Begins the next read, in this database.
    #[inline]
    pub(crate) fn begin_read(&mut self, db: u8) {
        self.db = db;
        self.budget.begin(budget::WORK_MAX);
    }

    /// Gives the next reads a room.
    #[inline]
    pub(crate) fn keep_within(&mut self, taken: Taken<'a>) {
        taken.room.into_iter().for_each(|room| self.budget.keep_within(room));
        self.taken = taken;
    }

    /// What the command may cost.
    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) fn random_state(&self) -> Option<u64> {
        self.random.get()
    }

    /// The command's time in Unix milliseconds: never behind the last entry's.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Sets the time of the next commands; only for commands that ran at another server before.
    pub(crate) fn set_now_ms(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    /// The command's database.
    pub fn db(&self) -> u8 {
        self.db
    }

    /// How many databases there are.
    pub fn databases(&self) -> u8 {
        self.keyspace.databases()
    }

    /// Whether access frequencies are counted for eviction (`maxmemory-policy *-lfu`). OBJECT FREQ
    /// works only then, OBJECT IDLETIME only otherwise.
    pub fn lfu(&self) -> bool {
        self.keyspace.lfu()
    }

    /// The key, if it exists; counts as an access (TOUCH, GET).
    pub fn find(&self, key: &[u8]) -> Option<Found<'_>> {
        let found = self.peek(key);
        // Writes always have a random state. Redis does not count their lookups either.
        let is_read = self.random.get().is_none();
        if is_read {
            lookups::count(found.is_some());
        }
        let found = found?;
        // The other replicas see writes themselves.
        if access_data::touch(found.packed.access(), self.now_ms, self.lfu()) && is_read {
            self.keyspace.note_access(KeyRef { db: self.db, key }, self.now_ms);
        }
        Some(found)
    }

    /// The key, if it exists; does not count as an access (TTL, TYPE, OBJECT).
    pub fn peek(&self, key: &[u8]) -> Option<Found<'_>> {
        self.peek_at(KeyRef { db: self.db, key })
    }

    /// [`View::peek`] in another database.
    pub fn peek_at(&self, key_ref: KeyRef<'_>) -> Option<Found<'_>> {
        let held = self.locks.get(self.keyspace, key_ref)?;
        let packed = held.data.get(self.keyspace.hashed(key_ref.key))?;
        self.is_live(packed).then(|| self.found(packed))
    }

    /// The keys in the slot of this one, which must be locked.
    pub(crate) fn table_beside(&self, key: &[u8]) -> Option<&crate::table::Table> {
        Some(self.locks.get(self.keyspace, KeyRef { db: self.db, key })?.data.table())
    }

    /// Whether a key has not expired.
    pub(crate) fn is_live(&self, packed: &Packed) -> bool {
        if is_live(packed, self.now_ms) {
            return true;
        }
        if is_live(packed, self.log_ms()) {
            self.hid_unlogged_expiry.set(true);
        }
        false
    }

    /// The last entry's time.
    fn log_ms(&self) -> u64 {
        self.cloned_at_ms.unwrap_or_else(|| self.keyspace.last_now_ms())
    }

    /// Whether every hidden key has also expired by the last entry's time, so that no leader will
    /// return it again.
    pub(crate) fn is_settled(&self) -> bool {
        !self.hid_unlogged_expiry.get()
    }

    /// Whether the key exists; does not count as an access.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.peek(key).is_some()
    }

    /// The string at `key`; counts as an access.
    pub(crate) fn string(&self, key: &[u8]) -> Result<Option<StoredString<'_>>, WrongType> {
        self.find(key).map(|found| found.string()).transpose()
    }

    /// The same as the reply of a write, which has to copy it before it changes the key.
    pub(crate) fn copied_string(&self, key: &[u8]) -> Result<Reply<'static>, WrongType> {
        let copy = |string: StoredString<'_>| {
            self.keyspace.long_work.run(string.len(), || string.reply().into_owned())
        };
        Ok(self.string(key)?.map_or(Reply::Null, copy))
    }

    /// The collection at `key`; counts as an access.
    pub(crate) fn data<T: Data>(&self, key: &[u8]) -> Result<Option<T::Ref<'_>>, WrongType> {
        let data = self.find(key).map(|found| found.data::<T>()).transpose()?;
        // Its reader hides elements that have expired by `now_ms`.
        let expired = |now_ms| data.map_or(0, |data| T::expired_len(data, now_ms));
        let hidden = expired(self.now_ms);
        if hidden > 0 && hidden != expired(self.log_ms()) {
            self.hid_unlogged_expiry.set(true);
        }
        Ok(data)
    }

    /// The sizes at which collections change their encodings.
    pub fn limits(&self) -> Limits {
        self.keyspace.limits()
    }

    /// The loaded scripts and function libraries.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.keyspace.catalog()
    }

    /// The script that is running, if any.
    pub(crate) fn running(&self) -> &CurrentScript {
        self.keyspace.running()
    }

    /// Continues the random numbers from a recorded state.
    pub(crate) fn set_random_state(&self, state: u64) {
        self.random.set(Some(state));
    }

    /// The next random number. In a write it is derived from the entry's seed, so it is the same on
    /// every replica.
    pub fn random(&self) -> u64 {
        let mut state = self.random.get().unwrap_or_else(|| self.keyspace.read_seed(self.now_ms));
        let random = next_random(&mut state);
        self.random.set(Some(state));
        random
    }

    /// A random number below `bound`, which is not 0.
    pub fn random_below(&self, bound: u64) -> u64 {
        assert!(bound > 0, "no number is below 0");
        // Scaling makes some numbers likelier than others, by bound / 2^64.
        ((u128::from(self.random()) * u128::from(bound)) >> 64) as u64
    }

    /// Keys in the command's database, including expired ones that are not yet deleted (DBSIZE).
    pub fn len(&self) -> usize {
        self.keyspace.len(self.db)
    }

    /// Whether the command's database has no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn found<'v>(&self, packed: &'v Packed) -> Found<'v> {
        Found::new(packed, self.now_ms)
    }
}

impl<'v> Found<'v> {
    pub(crate) fn new(packed: &'v Packed, now_ms: u64) -> Found<'v> {
        Found { packed, now_ms }
    }

    /// Its type.
    pub fn kind(&self) -> Kind {
        self.packed.value().kind()
    }

    /// Its encoding's name in OBJECT ENCODING.
    pub fn encoding(&self) -> &'static str {
        match self.packed.value() {
            Value::Int(_) => "int",
            Value::Bytes(bytes) if bytes.len() <= EMBSTR_BYTES_MAX && !self.packed.is_raw() => {
                "embstr"
            }
            Value::Bytes(_) => "raw",
            Value::Hash(hash) => hash.encoding(),
            Value::Object(object) => object.encoding(),
        }
    }

    /// The string, if it is one.
    pub(crate) fn string(&self) -> Result<StoredString<'v>, WrongType> {
        string_of(self.packed)
    }

    /// The collection, if it is one of this type.
    pub(crate) fn data<T: Data>(&self) -> Result<T::Ref<'v>, WrongType> {
        data_of::<T>(self.packed)
    }

    /// The value in the form in which it is stored.
    pub(crate) fn value(&self) -> Value<'v> {
        self.packed.value()
    }

    /// The key as it is stored.
    pub(crate) fn packed(&self) -> &'v Packed {
        self.packed
    }

    /// When it expires, in Unix milliseconds; `None`: never.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.packed.expires_at_ms()
    }

    /// Seconds since its last access (OBJECT IDLETIME).
    pub fn idle_seconds(&self) -> u64 {
        access_data::idle_seconds(self.packed.access(), self.now_ms).into()
    }

    /// The logarithmic access counter (OBJECT FREQ), after its decay.
    pub fn frequency(&self) -> u8 {
        access_data::frequency(self.packed.access(), self.now_ms)
    }

    /// When and how often it was accessed.
    pub(crate) fn access(&self) -> &std::sync::atomic::AtomicU32 {
        self.packed.access()
    }

    /// A copy for another key.
    pub(crate) fn copied(&self, key: &[u8]) -> Packed {
        self.packed.copied(key)
    }

    /// Bytes it takes, its share of the table included (MEMORY USAGE).
    pub fn memory_bytes(&self) -> usize {
        self.packed.heap_bytes() + TABLE_BYTES_PER_KEY
    }
}
