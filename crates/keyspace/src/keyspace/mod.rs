//! The keyspace: databases of slots, and its entry points: read, write, pin (snapshot), restore.

mod running;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU32, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::access::{Found, KeyRef, View};
use crate::access_reports::AccessNotes;
use crate::budget::Allowance;
use crate::census::Census;
use crate::command::level::{redis_modules, redis_version};
use crate::command::{Args, Command, Level, Run};
use crate::database::Database;
use crate::digests::DigestPin;
use crate::discard::{Discarded, Discards};
use crate::events::{Classes, EnabledEvents, Event};
use crate::expired::ExpiryProgress;
use crate::hashing::hash;
use crate::indexes::{Indexes, Watchers};
use crate::limits::{ConfiguredLimits, Limits, SharedLimits};
use crate::locks::{Held, Locks, Unit};
use crate::log_time::TimeJumps;
use crate::long_work::LongWorkHost;
use crate::once::KEPT_REPLIES;
use crate::pin::{Pin, Pins};
use crate::script::{Catalog, CurrentScript, KillFlag};
use crate::shortage::MachineRoom;
use crate::slot::slot_of;
use crate::slot_data::{Hashed, SlotData};
use crate::table::{self, Table};
use crate::unit::{self, Meta};
use crate::value::Kind;
use crate::wire::{Fault, NEWER, WireReader};

/// One command to run in one database.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Its row in the command table.
    pub command: &'static Command,
    /// Its arguments, the name first. The caller has checked the arity.
    pub args: Args<'a>,
    /// The database, below the keyspace's number of them.
    pub db: u8,
}

/// The time and the random seed of a log entry.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Unix time in milliseconds, from the leader's clock. An earlier time than that of the last entry
    /// counts as that, unless it is far earlier (`log_time`).
    pub now_ms: u64,
    /// Seed of all random choices that the entry's commands make.
    pub seed: u64,
}

/// Callbacks during a write, under the slot's lock, for every key that is changed or deleted: for
/// WATCH, client-side caching, keyspace notifications and blocked clients. They must be quick.
pub trait Observer {
    /// The value or TTL of `key` in database `db` changed, or the key was deleted.
    fn touched(&mut self, db: u8, slot: u16, key: &[u8]);

    /// Called with `true` before databases are emptied and with `false` after. Their keys are reported in between.
    fn emptying(&mut self, _begins: bool) {}

    /// Called before `keys` keys change at once, with their slots locked. Reading their names takes long, so the
    /// observer may limit `touched` to the slots that it returns. `None`: it needs all.
    fn slots_of_interest(&self, _keys: usize) -> Option<BTreeSet<u16>> {
        None
    }

    /// Counts changes outside [`Observer::slots_of_interest`], instead of `touched`.
    fn touched_elsewhere(&mut self, _changes: usize) {}

    /// A keyspace notification, if its class is enabled.
    fn notify(&mut self, _event: Event<'_>) {}

    /// A message of a script or a transaction.
    fn publish(&mut self, _to_shard: bool, _channel: &[u8], _message: &[u8]) {}
}

/// For writes that nobody watches.
pub struct NoObserver;

impl Observer for NoObserver {
    fn touched(&mut self, _: u8, _: u16, _: &[u8]) {}
}

/// A part of the state that is checkpointed separately: one slot of one database, or the keyspace's
/// own metadata (the last entry's time, the database map and so on).
pub type UnitId = u32;

/// The unit of a slot of a database. After SWAPDB, `db` is its index in storage.
pub fn slot_unit(db: u8, slot: u16) -> UnitId {
    Unit::new(db, slot).0 + 1
}

/// The unit of the keyspace's metadata; the slots' units follow.
pub(crate) const META_UNIT: UnitId = 0;

/// The bytes of a unit cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unit {unit}: {what}")]
pub struct Corrupt {
    /// The unit.
    pub unit: UnitId,
    /// What is wrong.
    pub what: String,
}

impl Corrupt {
    /// Whether the bytes are not corrupt, but were written by a newer version.
    pub fn is_newer(&self) -> bool {
        self.what == NEWER
    }
}

/// The data of one shard: databases of 16,384 slots, each slot with its own table and lock.
///
/// Lock order: the entry, the writer, then slots in ascending order of units. Never wait for the writer's lock
/// while holding a slot's.
pub struct Keyspace {
    /// In storage order: SWAPDB swaps entries of `map` and leaves the databases in place.
    databases: Box<[Database]>,
    kept_replies: Database,
    /// Logical database number to index in `databases`. Changed only while every slot is locked,
    /// together with `map_version`.
    map: Box<[AtomicU8]>,
    map_version: AtomicU64,
    last_now_ms: AtomicU64,
    /// [`Writer::growth`] after the last write, for a leader that closes an entry during the next one.
    last_growth: AtomicI64,
    /// The key of the tables' hash function, from the first entry's seed. All replicas have the
    /// same, so SCAN cursors stay valid across leaders; clients cannot know it.
    hash_seed: AtomicU64,
    lfu: AtomicBool,
    /// Not part of the replicated state.
    pub(crate) machine: MachineRoom,
    /// The feature level as of the last entry.
    level: AtomicU32,
    /// Part of the replicated state, as are the next two.
    limits: SharedLimits,
    configured_limits: Mutex<ConfiguredLimits>,
    catalog: Mutex<Arc<Catalog>>,
    /// The script that is running; not part of the replicated state.
    running: CurrentScript,
    /// Scripts that other threads or nodes run on its keys, and whether they are functions.
    announced: Mutex<Vec<(KillFlag, bool)>>,
    /// Whether this is the draft of a script, which only that script's commands use.
    is_draft: AtomicBool,
    discards: Discards,
    pub(crate) long_work: LongWorkHost,
    /// Which keyspace notifications are enabled; not part of the replicated state.
    enabled_events: EnabledEvents,
    expiry_progress: ExpiryProgress,
    /// Counts the reads that used random numbers, to give each another seed.
    random_reads: AtomicU64,
    census: Census,
    pub(crate) access_notes: AccessNotes,
    pub(crate) indexes: Indexes,
    /// Held while an entry is applied.
    entry: Mutex<()>,
    writer: Mutex<Writer>,
}

/// State that only the thread that writes needs.
pub(crate) struct Writer {
    pub(crate) pins: Pins,
    /// The last entry's seed. `random` is the current state of the generator that it started.
    entry_seed: u64,
    pub(crate) random: u64,
    /// What is left for the commands of this entry.
    pub(crate) allowance: Allowance,
    /// Part of the replicated state, as is the next; see [`Keyspace::growth`].
    pub(crate) growth: i64,
    pub(crate) time_jumps: TimeJumps,
    /// See [`Keyspace::fix_write_time`].
    pub(crate) fixed_now_ms: Option<u64>,
    pub(crate) watchers: Watchers,
}

impl Writer {
    /// Starts the random numbers of a new entry. Several writes of one entry share one sequence.
    fn enter(&mut self, clock: Clock) {
        if self.entry_seed != clock.seed {
            (self.entry_seed, self.random) = (clock.seed, clock.seed);
        }
    }
}

/// The most databases. Every node of a cluster has room for all of them, however many its clients may use, so
/// that each replica can apply every entry of the log.
pub const DATABASES_MAX: u8 = 16;

impl Keyspace {
    /// An empty keyspace with `databases` databases. A database allocates its slots on the first write.
    pub fn new(databases: u8) -> Keyspace {
        assert!(
            (1..KEPT_REPLIES).contains(&databases),
            "database 0 always exists, the last is reserved"
        );
        Keyspace {
            databases: std::iter::repeat_with(Database::new).take(databases.into()).collect(),
            kept_replies: Database::new(),
            map: (0..databases).map(AtomicU8::new).collect(),
            map_version: AtomicU64::new(0),
            last_now_ms: AtomicU64::new(0),
            last_growth: AtomicI64::new(0),
            hash_seed: AtomicU64::new(0),
            lfu: AtomicBool::new(false),
            machine: MachineRoom::default(),
            level: AtomicU32::new(Level::MAX),
            limits: SharedLimits::new(),
            configured_limits: Mutex::default(),
            catalog: Mutex::default(),
            running: CurrentScript::default(),
            announced: Mutex::default(),
            is_draft: AtomicBool::new(false),
            discards: Discards::default(),
            long_work: LongWorkHost::default(),
            enabled_events: EnabledEvents::default(),
            expiry_progress: ExpiryProgress::default(),
            random_reads: AtomicU64::new(0),
            census: Census::default(),
            entry: Mutex::new(()),
            writer: Mutex::new(Writer {
                pins: Pins::new(),
                entry_seed: 0,
                random: 0,
                allowance: Allowance::EACH_ALONE,
                growth: 0,
                time_jumps: TimeJumps::default(),
                fixed_now_ms: None,
                watchers: Watchers::default(),
            }),
            access_notes: AccessNotes::default(),
            indexes: Indexes::default(),
        }
    }

    /// The arguments to retry a blocking command with, if they differ from its own; see
    /// [`Block::later`](crate::Block::later). Call it before anything else is written.
    pub fn later(&self, call: &Call<'_>) -> Option<Vec<Vec<u8>>> {
        let Run::Block(block) = call.command.run else { return None };
        let locks = Locks::take(self, std::slice::from_ref(call));
        let mut view = View::new(self, locks, self.last_now_ms(), None);
        view.enter(call.db);
        (block.later)(&view, call.args)
    }

    /// When a blocked command may find something although none of its keys has changed, in Unix milliseconds.
    pub fn due_ms(&self, call: &Call<'_>) -> Option<u64> {
        let due = call.command.spec.due?;
        let locks = Locks::take(self, std::slice::from_ref(call));
        let mut view = View::new(self, locks, self.last_now_ms(), None);
        view.enter(call.db);
        (due.at_ms)(&view, call.args)
    }

    /// The type of a key's value at the last entry's time; `None` if there is no such key.
    pub fn kind(&self, db: u8, key: &[u8]) -> Option<Kind> {
        let now_ms = self.last_now_ms();
        let data = self.lock_slot(db, slot_of(key))?;
        let packed = data.get_live(self.hashed(key), now_ms)?;
        Some(Found::new(packed, now_ms).kind())
    }

    /// Takes a snapshot of the state between two entries. With `since`, only of units that changed
    /// after the pin with that epoch.
    pub fn pin(self: &Arc<Self>, since: Option<u64>) -> Pin {
        self.start_pin(since, None)
    }

    /// Takes a snapshot of some slots of every database, and of the keyspace's metadata, between
    /// two entries.
    pub fn pin_slots(self: &Arc<Self>, slots: &[u16]) -> Pin {
        self.start_pin(None, Some(slots))
    }

    /// Like [`Keyspace::pin`], but with digests instead of data, to compare replicas.
    pub fn pin_digests(self: &Arc<Self>, since: Option<u64>) -> DigestPin {
        DigestPin(self.start_pin(since, None))
    }

    fn start_pin(self: &Arc<Self>, since: Option<u64>, only: Option<&[u16]>) -> Pin {
        let mut writer = self.writer();
        let meta = Meta {
            last_now_ms: self.last_now_ms(),
            hash_seed: self.hash_seed(),
            entry_seed: writer.entry_seed,
            random: writer.random,
            map: self.map(),
            limits: self.limits(),
            configured_limits: self.configured_limits(),
            catalog: self.catalog(),
            growth: writer.growth,
            time_jumps: writer.time_jumps,
        };
        let state = writer.pins.start(since, only);
        let has_field_expiries = self.databases.iter().any(|database| database.timed_len() > 0);
        Pin::new(self.clone(), state, meta.encode(), has_field_expiries)
    }

    /// Replaces the state of a unit by checkpointed bytes.
    pub fn load_unit(&self, unit: UnitId, bytes: &[u8]) -> Result<(), Corrupt> {
        self.load(unit, WireReader::new(bytes))
    }

    /// The same from pieces that have this many bytes together.
    pub fn load_pieces(
        &self,
        unit: UnitId,
        bytes: usize,
        pieces: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<(), Corrupt> {
        self.load(unit, WireReader::of_pieces(bytes, pieces))
    }

    fn load(&self, unit: UnitId, mut reader: WireReader<'_>) -> Result<(), Corrupt> {
        let mut writer = self.writer();
        let loaded = if unit == META_UNIT {
            reader.bytes(reader.left()).and_then(|bytes| self.load_meta(&mut writer, bytes))
        } else {
            self.load_slot(&mut writer, unit, reader)
        };
        loaded.map_err(|what| Corrupt { unit, what: what.to_owned() })
    }

    pub(crate) fn load_meta(&self, writer: &mut Writer, bytes: &[u8]) -> Result<(), Fault> {
        let meta = Meta::decode(bytes, self.databases.len())?;
        // The map may change only while every slot is locked.
        if self.map() != meta.map {
            let _all = Locks::all(self);
            self.set_map(&meta.map);
        }
        self.last_now_ms.store(meta.last_now_ms, Ordering::Relaxed);
        (writer.entry_seed, writer.random) = (meta.entry_seed, meta.random);
        (writer.growth, writer.time_jumps) = (meta.growth, meta.time_jumps);
        self.last_growth.store(meta.growth, Ordering::Relaxed);
        self.set_limits(meta.limits);
        self.set_configured_limits(meta.configured_limits);
        *self.catalog.lock() = meta.catalog;
        self.follow_definitions(writer, false);
        self.set_hash_seed(writer, meta.hash_seed);
        Ok(())
    }

    fn load_slot(
        &self,
        writer: &mut Writer,
        unit: UnitId,
        reader: WireReader<'_>,
    ) -> Result<(), Fault> {
        let slot_unit = Unit(unit - 1);
        if !self.has_unit(slot_unit) {
            return Err("an unknown database");
        }
        let database = self.stored(slot_unit.stored());
        let data = unit::decode_slot(reader, slot_unit.slot(), self.hash_seed())?;
        if data.table().len() == 0 && database.slots().is_none() {
            return Ok(());
        }
        let slot = &database.slots_or_make()[usize::from(slot_unit.slot())];
        let mut held = Held { unit: slot_unit, data: slot.data.lock() };
        self.replace(writer, &mut held, data);
        self.census.count(slot_unit, &held.data);
        Ok(())
    }

    pub(crate) fn has_unit(&self, unit: Unit) -> bool {
        unit.0 < Unit::count(self.databases()) || unit.is_of_kept_replies()
    }

    /// Empties every database, before a snapshot is loaded.
    pub fn clear(&self) {
        let mut writer = self.writer();
        *self.catalog.lock() = Arc::default();
        self.follow_definitions(&mut writer, false);
        let mut locks = Locks::all(self);
        for held in locks.held_mut() {
            self.replace(&mut writer, held, SlotData::default());
        }
        self.last_now_ms.store(0, Ordering::Relaxed);
        self.hash_seed.store(0, Ordering::Relaxed);
        (writer.entry_seed, writer.random) = (0, 0);
        (writer.growth, writer.time_jumps) = (0, TimeJumps::default());
        self.last_growth.store(0, Ordering::Relaxed);
        self.set_limits(Limits::initial());
        self.set_configured_limits(ConfiguredLimits::default());
        let identity: Vec<u8> = (0..self.databases()).collect();
        self.set_map(&identity);
    }

    /// Keys in one database, including expired ones that are not yet deleted (DBSIZE).
    pub fn len(&self, db: u8) -> usize {
        self.database(db).len()
    }

    /// Whether a database has no keys.
    pub fn is_empty(&self, db: u8) -> bool {
        self.len(db) == 0
    }

    /// Keys with a TTL in one database.
    pub fn volatile_len(&self, db: u8) -> usize {
        self.database(db).volatile_len()
    }

    /// Hashes with fields that expire, in one database.
    pub fn hashes_with_expiries(&self, db: u8) -> usize {
        self.database(db).timed_len()
    }

    /// Keys in one slot of a database.
    pub fn slot_len(&self, db: u8, slot: u16) -> usize {
        self.lock_slot(db, slot).map_or(0, |data| data.table().len())
    }

    /// Keys in one slot of all databases.
    pub fn slot_len_of_all(&self, slot: u16) -> usize {
        (0..self.databases()).map(|db| self.slot_len(db, slot)).sum()
    }

    /// Whether a checkpoint's unit has any keys.
    pub fn has_keys_in(&self, unit: UnitId) -> bool {
        let Some(unit) = unit.checked_sub(1).map(Unit) else { return false };
        let slots = self.stored(unit.stored()).slots();
        slots.is_some_and(|slots| slots[usize::from(unit.slot())].data.lock().table().len() > 0)
    }

    /// Up to `count` keys of one slot of a database.
    pub fn slot_keys(&self, db: u8, slot: u16, count: usize) -> Vec<Vec<u8>> {
        let Some(data) = self.lock_slot(db, slot) else { return Vec::new() };
        data.table().iter().take(count).map(|packed| packed.key().to_vec()).collect()
    }

    /// The last applied entry's time, in Unix milliseconds.
    pub fn last_now_ms(&self) -> u64 {
        self.last_now_ms.load(Ordering::Relaxed)
    }

    /// How many databases there are.
    pub fn databases(&self) -> u8 {
        self.databases.len() as u8
    }

    /// The number of databases up to the last one with keys; at least 1.
    pub fn databases_in_use(&self) -> u8 {
        (1..self.databases()).rfind(|db| !self.is_empty(*db)).map_or(1, |last| last + 1)
    }

    /// The same by their indexes in storage, which units have. They differ after SWAPDB.
    pub fn stored_in_use(&self) -> u8 {
        (1..self.databases())
            .rfind(|stored| self.stored(*stored).len() > 0)
            .map_or(1, |last| last + 1)
    }

    /// Bytes of all keys, values, tables and indexes, without allocator overhead.
    pub fn memory_bytes(&self) -> usize {
        self.stored_bytes() + self.index_bytes()
    }

    /// The same without the indexes: what a checkpoint has.
    pub fn stored_bytes(&self) -> usize {
        self.databases.iter().chain([&self.kept_replies]).map(Database::bytes).sum()
    }

    /// The part of the memory which the replies of ONCE take. They cannot be evicted, and have a limit of their own.
    pub fn kept_replies_bytes(&self) -> usize {
        self.kept_replies.bytes()
    }

    /// The rest, which `maxmemory` limits.
    pub fn data_bytes(&self) -> usize {
        self.databases.iter().map(Database::bytes).sum::<usize>() + self.needed_index_bytes()
    }

    /// The bytes that commands with [`Flags::EXPANDS`](crate::command::Flags::EXPANDS) have added under a limit. Unlike
    /// the memory, this is the same on all replicas, so a leader gives its entries a limit for it. Only differences
    /// have a meaning.
    pub fn growth(&self) -> i64 {
        self.last_growth.load(Ordering::Relaxed)
    }

    /// Sets whether accesses of keys are counted for LFU eviction (`maxmemory-policy *-lfu`).
    pub fn set_lfu(&self, lfu: bool) {
        self.lfu.store(lfu, Ordering::Relaxed);
    }

    pub(crate) fn lfu(&self) -> bool {
        self.lfu.load(Ordering::Relaxed)
    }

    /// Passes large deleted values to `sink` instead of freeing them under the slot's lock (Redis:
    /// lazyfree). The sink must be quick.
    pub fn discard_to(&self, sink: impl Fn(Discarded) + Send + Sync + 'static) {
        self.discards.to(Arc::new(sink));
    }

    /// The same with the sink of another keyspace.
    pub fn discard_like(&self, other: &Keyspace) {
        self.discards.like(&other.discards);
    }

    /// Sets the classes of keyspace notifications that observers get (`notify-keyspace-events`).
    pub fn set_notification_classes(&self, classes: Classes) {
        self.enabled_events.set_classes(classes.published());
    }

    /// Sets the callback for `keymiss` notifications of reads, if that class is enabled. It must be
    /// quick, like an observer.
    pub fn on_key_miss(&self, sink: impl Fn(Event<'_>) + Send + Sync + 'static) {
        self.enabled_events.on_miss(Box::new(sink));
    }

    pub(crate) fn enabled_events(&self) -> &EnabledEvents {
        &self.enabled_events
    }

    pub(crate) fn discards(&self) -> &Discards {
        &self.discards
    }

    /// The sizes at which collections change their encodings.
    pub fn limits(&self) -> Limits {
        self.limits.load()
    }

    /// The seed of the last entry that ran a command. It is unique to that entry.
    pub fn last_seed(&self) -> u64 {
        self.writer().entry_seed
    }

    /// Sets [`Keyspace::last_seed`] at the end of an entry, whether that ran a command or not.
    pub fn end_entry(&self, seed: u64) {
        self.writer().enter(Clock { now_ms: 0, seed });
    }

    /// Held while an entry is applied, so that a draft can begin between two entries.
    pub fn lock_entry(&self) -> MutexGuard<'_, ()> {
        self.long_work.lock(&self.entry)
    }

    /// The loaded scripts and function libraries.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog.lock().clone()
    }

    pub(crate) fn edit_catalog<R>(&self, edit: impl FnOnce(&mut Catalog) -> R) -> R {
        edit(Arc::make_mut(&mut self.catalog.lock()))
    }

    /// Stops the running script, if there is one.
    pub fn kill_script(&self) {
        if let Some(running) = &*self.running.lock() {
            running.killed.set();
        }
    }

    /// Whether a function is running rather than a script; `None`: neither is.
    pub fn runs_function(&self) -> Option<bool> {
        self.running.lock().as_ref().map(|running| running.is_function)
    }

    /// Lets SCRIPT KILL, or FUNCTION KILL, set the result for as long as it exists.
    pub fn announce_script(&self, is_function: bool) -> KillFlag {
        let flag = KillFlag::default();
        self.announced().push((flag.clone(), is_function));
        flag
    }

    /// The scripts that are announced now.
    pub(crate) fn announced(&self) -> MutexGuard<'_, Vec<(KillFlag, bool)>> {
        let mut announced = self.announced.lock();
        announced.retain(|(flag, _)| flag.is_shared());
        announced
    }

    /// The script that is running, if any.
    pub(crate) fn running(&self) -> &CurrentScript {
        &self.running
    }

    /// The number of loaded scripts, libraries and functions.
    pub fn known_scripts(&self) -> [usize; 3] {
        let catalog = self.catalog();
        let libraries = catalog.libraries();
        let functions = libraries.values().map(|library| library.functions.len()).sum();
        [catalog.scripts(), libraries.len(), functions]
    }

    /// Whether this is a script's draft.
    pub(crate) fn is_draft(&self) -> bool {
        self.is_draft.load(Ordering::Relaxed)
    }

    /// Makes this keyspace a draft of `base`: takes over its state besides the keys.
    pub(crate) fn become_draft_of(&self, base: &Keyspace) {
        self.is_draft.store(true, Ordering::Relaxed);
        self.last_now_ms.store(base.last_now_ms(), Ordering::Relaxed);
        self.set_limits(base.limits());
        self.set_lfu(base.lfu());
        self.set_level(base.level());
        *self.catalog.lock() = base.catalog();
    }

    /// Gives the commands of a draft `clock`'s random numbers and this allowance.
    pub(crate) fn begin_draft(&self, clock: Clock, allowance: Allowance) {
        let mut writer = self.writer();
        (writer.entry_seed, writer.random) = (clock.seed, clock.seed);
        (writer.allowance, writer.growth) = (allowance, 0);
    }

    /// The feature level; a new keyspace understands everything.
    pub fn level(&self) -> Level {
        self.level.load(Ordering::Relaxed)
    }

    /// The Redis version whose commands and replies clients get at this level.
    pub fn redis_version(&self) -> &'static str {
        redis_version(self.level())
    }

    /// The names and versions of Redis' modules whose commands clients get at this level.
    pub fn redis_modules(&self) -> &'static [(&'static str, i64)] {
        redis_modules(self.level())
    }

    /// Sets the feature level from the next entry on.
    pub fn set_level(&self, level: Level) {
        self.level.store(level, Ordering::Relaxed);
    }

    /// Moves the last entry's time forward to at least this.
    pub fn advance(&self, now_ms: u64) {
        let now_ms = now_ms.max(self.last_now_ms());
        self.last_now_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn set_last_now_ms(&self, now_ms: u64) {
        self.last_now_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn set_limits(&self, limits: Limits) {
        self.limits.store(limits);
    }

    /// The limits that configuration files set.
    pub(crate) fn configured_limits(&self) -> ConfiguredLimits {
        *self.configured_limits.lock()
    }

    pub(crate) fn set_configured_limits(&self, configured_limits: ConfiguredLimits) {
        *self.configured_limits.lock() = configured_limits;
    }

    /// The progress of the search for expired keys.
    pub(crate) fn expiry_progress(&self) -> &ExpiryProgress {
        &self.expiry_progress
    }

    /// Waits for the end of the write that runs, which may take long.
    #[inline]
    pub(crate) fn writer(&self) -> MutexGuard<'_, Writer> {
        self.long_work.lock(&self.writer)
    }

    /// Whether a write runs, and does not end in a moment.
    pub(crate) fn is_writing_for_long(&self) -> bool {
        crate::long_work::lock_quickly(&self.writer).is_none()
    }

    /// A database by its index in storage.
    pub(crate) fn stored(&self, stored: u8) -> &Database {
        match stored {
            KEPT_REPLIES => &self.kept_replies,
            _ => &self.databases[usize::from(stored)],
        }
    }

    /// The index in storage of a database.
    pub(crate) fn stored_at(&self, db: u8) -> u8 {
        match db {
            KEPT_REPLIES => KEPT_REPLIES,
            _ => self.map[usize::from(db)].load(Ordering::Acquire),
        }
    }

    /// A database by the number that clients use.
    pub(crate) fn database(&self, db: u8) -> &Database {
        self.stored(self.stored_at(db))
    }

    pub(crate) fn unit(&self, key_ref: KeyRef<'_>) -> Unit {
        Unit::new(self.stored_at(key_ref.db), slot_of(key_ref.key))
    }

    pub(crate) fn map_version(&self) -> u64 {
        self.map_version.load(Ordering::Acquire)
    }

    /// The index in storage of each database.
    fn map(&self) -> Vec<u8> {
        self.map.iter().map(|stored| stored.load(Ordering::Relaxed)).collect()
    }

    /// Replaces the map from databases to storage. The caller must hold every lock.
    pub(crate) fn set_map(&self, map: &[u8]) {
        for (entry, stored) in self.map.iter().zip(map) {
            entry.store(*stored, Ordering::Release);
        }
        self.map_version.fetch_add(1, Ordering::Release);
    }

    /// The key with its hash. The caller must hold the slot's lock, or the seed could change.
    pub(crate) fn hashed<'k>(&self, key: &'k [u8]) -> Hashed<'k> {
        Hashed { key, hash: table::truncate_hash(hash(self.hash_seed(), key)) }
    }

    /// A seed for a read that uses random numbers.
    pub(crate) fn read_seed(&self, now_ms: u64) -> u64 {
        let count = self.random_reads.fetch_add(1, Ordering::Relaxed);
        hash(count, &now_ms.to_le_bytes())
    }

    /// Changes the key with this hash in a slot's data: saves it for open pins first, and updates the
    /// database's counts after.
    #[inline]
    pub(crate) fn change<R>(
        &self,
        writer: &mut Writer,
        held: &mut Held<'_>,
        hash: u32,
        edit: impl FnOnce(&mut SlotData) -> R,
    ) -> R {
        writer.pins.save_key(held, hash);
        let before = held.data.counts();
        let result = edit(&mut held.data);
        let database = self.stored(held.unit.stored());
        database.update_totals(held.unit.slot(), before, held.data.counts());
        result
    }

    /// Replaces all keys of a slot. Returns the table of the old ones, which open pins may share.
    pub(crate) fn replace(
        &self,
        writer: &mut Writer,
        held: &mut Held<'_>,
        mut data: SlotData,
    ) -> Arc<Table> {
        let before = held.data.counts();
        let table = Arc::new(held.data.clear());
        writer.pins.save_table(held, &table, before.bytes);
        writer.watchers.note_slot(self, held.unit);
        data.epochs = held.data.epochs;
        *held.data = data;
        let database = self.stored(held.unit.stored());
        database.update_totals(held.unit.slot(), before, held.data.counts());
        table
    }

    pub(crate) fn census(&self) -> &Census {
        &self.census
    }

    pub(crate) fn hash_seed(&self) -> u64 {
        self.hash_seed.load(Ordering::Relaxed)
    }

    /// Rehashes every table with another seed. Their contents do not change.
    pub(crate) fn set_hash_seed(&self, writer: &mut Writer, hash_seed: u64) {
        if self.hash_seed() == hash_seed {
            return;
        }
        let mut locks = Locks::all(self);
        self.hash_seed.store(hash_seed, Ordering::Relaxed);
        for held in locks.held_mut().filter(|held| held.data.table().len() > 0) {
            let table = self.replace(writer, held, SlotData::default());
            self.replace(writer, held, SlotData::rehashed(table, hash_seed));
        }
    }

    pub(crate) fn lock_slot(&self, db: u8, slot: u16) -> Option<MutexGuard<'_, SlotData>> {
        Some(self.long_work.lock(&self.database(db).slots()?[usize::from(slot)].data))
    }
}
