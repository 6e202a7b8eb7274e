//! A draft: a copy-on-write overlay over a keyspace. Its commands see the keyspace with their own
//! changes, and the keyspace itself does not change. Commands that write are recorded as
//! [`Effects`].
//!
//! Keys that are only read are read from the keyspace below, the base. A key that is about to be
//! written, or that a command names together with such a key, is first copied to the overlay, and
//! from then on the draft's commands use the copy.
//!
//! A draft can begin while entries are in flight. It then repeats their writes first (`in_flight`).
//!
//! Invariant: applied as one write, at the draft's time, directly after the entry on which the
//! draft is based, the effects leave the same data in the keyspace as in the draft, random choices
//! included.

mod across;
mod in_flight;
mod without_keys;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use resp::Reply;
use smallvec::SmallVec;

use crate::access::{KeyRef, View};
use crate::across::Remote;
use crate::budget::{Allowance, ELEMENT_BYTES};
use crate::command::{Flags, Run, lookup};
use crate::entry::{Effects, EntriesInFlight};
use crate::generic::{has_key_patterns, pattern_keys};
use crate::keyspace::{Call, Clock, Keyspace, Observer};
use crate::locks::{self, Locks};
use crate::once::KEPT_REPLIES;
use crate::packed::Packed;
use crate::pages::SharedBytes;
use crate::room::Lack;
use crate::shortage::Shortage;
use crate::slot::slot_of;
use crate::slot_data::{Hashed, SlotData};

/// Ends a script that has to wait. No client sees it.
const MUST_WAIT: Reply<'static> = Reply::error("ERR the script waits for earlier writes");

/// What a read is said to need that no machine is to run.
const BEYOND_MEMORY_BYTES: usize = 1 << 40;

/// The reply to a read that exceeds [`Draft::read_bytes_max`].
const TOO_LARGE: Reply<'static> = Reply::error(
    "OOM the machine has too little memory left for this read in a script: ask for less at once",
);

/// See the module's documentation.
pub(crate) struct Draft {
    base: Arc<Keyspace>,
    /// Holds the keys that were copied from the base or written since.
    overlay: Keyspace,
    /// For each database of the draft, the database of the base below it; `None` after it was
    /// flushed.
    base_databases: Vec<Option<u8>>,
    /// For each database of the base, the keys for which the overlay counts.
    copied_keys: Vec<BTreeMap<SharedBytes, Origin>>,
    /// Databases were flushed or swapped, so `copied_keys` does not say where the overlay has keys.
    databases_changed: bool,
    /// The replies that ONCE kept on this draft, by their names.
    kept_replies: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Their size.
    new_replies_bytes: usize,
    now_ms: u64,
    effects: Effects,
    /// The arguments of the effects that may have become elements.
    elements: usize,
    changed: ChangedKeys,
    /// Whether the draft began with entries in flight.
    is_ahead: bool,
    /// A command needed data that are known only when those entries are applied. The draft is useless then.
    must_wait: bool,
    /// It is useless because a script that had written would have added data to a full disk, or has written too much.
    lacks: Option<Shortage>,
    /// The memory for one read of the base, and for the effects.
    pub(crate) read_bytes_max: usize,
    /// Writes go on beside it, and must not wait for its reads.
    pub(crate) is_rehearsal: bool,
    pub(crate) effects_bytes_max: usize,
    /// What a read would have needed that has failed for that.
    pub(crate) wanted_bytes: usize,
    /// When its first search began.
    pub(crate) searches_since: Option<Instant>,
    /// At the coordinator of transactions across shards: where the data are.
    remote: Option<Remote>,
    /// SCRIPT FLUSH has run on it, so the scripts that other shards still have do not count.
    has_flushed_scripts: bool,
}

/// Where a key of the overlay comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    /// From the base, which has it like this.
    Base,
    /// From entries in flight.
    InFlight,
    /// Entries in flight change it in a way that only apply knows.
    Unknown,
}

/// The keys that the draft's commands changed.
#[derive(Default)]
struct ChangedKeys {
    keys: Vec<(u8, SharedBytes)>,
    count: u64,
    has_messages: bool,
}

impl Observer for ChangedKeys {
    fn touched(&mut self, db: u8, _: u16, key: &[u8]) {
        self.count += 1;
        if self.keys.last().is_none_or(|(last_db, last)| (*last_db, &**last) != (db, key)) {
            self.keys.push((db, key.into()));
        }
    }

    fn publish(&mut self, _: bool, _: &[u8], _: &[u8]) {
        self.has_messages = true;
    }
}

impl Draft {
    /// An empty draft over `base`; [`Draft::begin`] comes first.
    pub(crate) fn new(base: Arc<Keyspace>) -> Draft {
        let databases = base.databases();
        Draft {
            base,
            overlay: Keyspace::new(databases),
            base_databases: (0..databases).map(Some).collect(),
            copied_keys: vec![BTreeMap::new(); databases.into()],
            databases_changed: false,
            kept_replies: BTreeMap::new(),
            new_replies_bytes: 0,
            now_ms: 0,
            effects: Effects::default(),
            elements: 0,
            changed: ChangedKeys::default(),
            is_ahead: false,
            must_wait: false,
            lacks: None,
            read_bytes_max: usize::MAX,
            is_rehearsal: false,
            effects_bytes_max: usize::MAX,
            wanted_bytes: 0,
            searches_since: None,
            remote: None,
            has_flushed_scripts: false,
        }
    }

    /// Starts again from the base's state after the entries in flight, whatever happened to the previous draft. Until
    /// the effects are applied, nothing else may write to the base.
    pub(crate) fn begin(
        &mut self,
        clock: Clock,
        room_bytes: Option<i64>,
        in_flight: &EntriesInFlight,
    ) {
        self.clear();
        (self.is_ahead, self.must_wait, self.lacks) = (!in_flight.0.is_empty(), false, None);
        (self.wanted_bytes, self.searches_since) = (0, None);
        let after = match self.is_ahead {
            true => self.repeat(in_flight),
            false => {
                self.overlay.become_draft_of(&self.base);
                self.base.last_seed()
            }
        };
        self.overlay.begin_draft(clock, Allowance::of_draft(room_bytes, self.base.ceiling_bytes()));
        self.now_ms = clock.now_ms.max(self.overlay.last_now_ms());
        (self.effects, self.elements) = (Effects::after(after), 0);
        (self.has_flushed_scripts, self.changed.has_messages) = (false, false);
        if let Some(remote) = &mut self.remote {
            (remote.random, remote.has_libraries) = (clock.seed, false);
        }
    }

    /// Whether the draft began with entries in flight.
    pub(crate) fn is_ahead(&self) -> bool {
        self.is_ahead
    }

    /// Whether the draft is useless, since a command has to wait for the entries in flight.
    pub(crate) fn must_wait(&self) -> bool {
        self.must_wait
    }

    /// Makes the draft useless, since a command cannot run on it.
    pub(crate) fn interrupt(&mut self) {
        self.must_wait = true;
    }

    /// The same for lack of room.
    pub(crate) fn interrupt_for(&mut self, shortage: Shortage) {
        (self.must_wait, self.lacks) = (true, Some(shortage));
    }

    /// What it was interrupted for in that way.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.lacks
    }

    /// Whether a command with this key would have to wait for the entries in flight.
    pub(crate) fn is_unknown(&self, db: u8, key: &[u8]) -> bool {
        self.is_ahead && self.origin(db, key) == Some(Origin::Unknown)
    }

    /// `None`: the key is not in the overlay, unless its database was flushed.
    fn origin(&self, db: u8, key: &[u8]) -> Option<Origin> {
        let base_db = (*self.base_databases.get(usize::from(db))?)?;
        self.copied_keys[usize::from(base_db)].get(key).copied()
    }

    /// Makes sure that there are effects, so that the replies wait for an entry.
    fn need_entry(&mut self) {
        if self.effects.is_empty() {
            self.effects.push(0, &[b"ringfort.time"]);
        }
    }

    /// Ends the draft and returns its effects.
    pub(crate) fn finish(&mut self) -> Effects {
        // Apply can then change the values in place.
        self.clear();
        std::mem::take(&mut self.effects)
    }

    /// Empties the overlay.
    fn clear(&mut self) {
        if std::mem::take(&mut self.databases_changed) {
            self.overlay.clear();
            self.base_databases = (0..self.base.databases()).map(Some).collect();
            self.copied_keys.iter_mut().for_each(BTreeMap::clear);
        }
        // Only keys that were copied can be in the overlay; checking every slot would cost more
        // than a script.
        for (db, keys) in (0..).zip(&mut self.copied_keys) {
            for key in std::mem::take(keys).into_keys() {
                self.overlay.remove_packed(db, &key);
            }
        }
        self.changed.keys = Vec::new();
        self.kept_replies.clear();
        self.new_replies_bytes = 0;
    }

    /// Size of the effects so far.
    pub(crate) fn effects_bytes(&self) -> usize {
        self.shards_state().map_or(self.effects.bytes(), |shards| shards.effects_bytes)
    }

    /// About the memory that they take when they have run.
    pub(crate) fn effects_memory_bytes(&self) -> usize {
        self.effects.bytes() + self.elements * ELEMENT_BYTES
    }

    /// Whether the effects publish something.
    pub(crate) fn has_messages(&self) -> bool {
        self.changed.has_messages
    }

    /// The draft's time, which is the same for all its commands.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// The overlay. It also holds the draft's scripts, libraries and limits.
    pub(crate) fn overlay(&self) -> &Keyspace {
        &self.overlay
    }

    /// Whether the draft changed one of these keys, or one of them has expired.
    pub(crate) fn changed_any(&self, watched: &[(u8, &[u8])]) -> bool {
        let mut sorted = watched.to_vec();
        sorted.sort_unstable();
        self.changed.keys.iter().any(|(db, key)| sorted.binary_search(&(*db, key)).is_ok())
            || watched.iter().any(|(db, key)| self.base.is_over(*db, key, self.now_ms))
    }

    /// A reply that ONCE kept, in the base or on this draft.
    pub(crate) fn kept_reply(&mut self, name: &[u8]) -> Option<Vec<u8>> {
        if self.remote.is_some() {
            let Reply::Bulk(kept) = self.send(KEPT_REPLIES, &[b"get", name])? else { return None };
            return Some(kept.into_owned());
        }
        if let Some(reply) = self.kept_replies.get(name).cloned() {
            // It may be from an entry in flight.
            self.need_entry();
            return Some(reply);
        }
        let args: [&[u8]; 2] = [b"get", name];
        let command = lookup(&args).expect("there is GET");
        let mut kept = None;
        self.read_base(&Call { command, args: &args, db: KEPT_REPLIES }, &mut |reply| {
            if let Reply::Bulk(bytes) = reply {
                kept = Some(bytes.into_owned());
            }
        });
        kept
    }

    /// Bytes of the replies that ONCE keeps, in the base and on this draft.
    pub(crate) fn kept_replies_bytes(&self) -> usize {
        self.base.database(KEPT_REPLIES).bytes() + self.new_replies_bytes
    }

    /// Keeps a reply for ONCE until this time.
    pub(crate) fn keep_reply(&mut self, name: Vec<u8>, reply: Vec<u8>, expires_at_ms: u64) {
        if self.remote.is_some() {
            return self.keep_remote(&name, &reply, expires_at_ms);
        }
        let time = expires_at_ms.to_string();
        self.effects.push(KEPT_REPLIES, &[b"set", &name, &reply, b"pxat", time.as_bytes()]);
        self.new_replies_bytes += name.len() + reply.len();
        self.kept_replies.insert(name, reply);
    }

    /// Runs an internal command, which names no key.
    pub(crate) fn record(&mut self, args: &[&[u8]]) {
        let command = lookup(args).expect("internal commands are in the table");
        self.has_flushed_scripts |= command.spec.flags.has(Flags::FORGETS_SCRIPTS);
        self.call_here(&Call { command, args, db: 0 }, &mut |_| {});
        self.send(0, args);
    }

    /// Runs one command. The caller has checked its arity, and that its keys may be accessed.
    pub(crate) fn call(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        match self.remote {
            None => self.call_here(call, reply),
            Some(_) => reply(self.call_remote(call)),
        }
    }

    fn call_here(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        let spec = &call.command.spec;
        let by_patterns = has_key_patterns(call);
        self.must_wait |= self.is_ahead && (by_patterns || spec.flags.has(Flags::KEYLESS_DATA));
        if self.effects_memory_bytes() > self.effects_bytes_max {
            self.interrupt_for(Shortage::Memory);
        }
        if self.must_wait {
            return reply(MUST_WAIT);
        }
        if spec.flags.has(Flags::KEYLESS_DATA) {
            return self.call_without_keys(call, reply);
        }
        let mut keys_by_db: SmallVec<[_; 4]> = SmallVec::new();
        for db in locks::databases(&self.overlay, call) {
            // Malformed key arguments name no key, and the answer will be an error.
            let _ =
                spec.key_indexes(call.args, &mut |index| keys_by_db.push((db, call.args[index])));
        }
        let origin = keys_by_db.iter().filter_map(|(db, key)| self.origin(*db, key)).max();
        match origin {
            Some(Origin::Unknown) => {
                self.must_wait = true;
                return reply(MUST_WAIT);
            }
            // No client may see such a value before it is committed.
            Some(Origin::InFlight) => self.need_entry(),
            Some(Origin::Base) | None => {}
        }
        // SORT must run in the overlay: there it knows that it runs for a script, and sorts sets.
        let sorts = spec.flags.has(Flags::PATTERN_KEYS);
        let only_reads = !call.command.run.writes() && !keys_by_db.is_empty() && !sorts;
        if only_reads
            && let Some(base_db) = self.base_databases[usize::from(call.db)]
            && origin.is_none()
        {
            return self.read_base(&Call { db: base_db, ..*call }, reply);
        }
        keys_by_db.iter().for_each(|(db, key)| self.copy_up(*db, key, Origin::Base));
        if by_patterns {
            let named = self.overlay.look(call, |view| pattern_keys(view, call.args));
            named.iter().for_each(|key| self.copy_up(call.db, key, Origin::Base));
        }
        self.run_in_overlay(call, reply);
    }

    fn read_base(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        let within = (self.now_ms, self.read_bytes_max);
        let on_clones = self.is_rehearsal && !call.command.spec.is_short();
        let read = self.base.read_at(std::slice::from_ref(call), within, on_clones, reply);
        self.end_read(read, reply);
    }

    fn end_read(&mut self, read: Result<bool, Lack>, reply: &mut dyn FnMut(Reply<'_>)) {
        match read {
            Ok(true) => {}
            // Puts the time into the log, so that all replicas agree on which keys have expired.
            Ok(false) => self.need_entry(),
            Err(lack) => {
                // In the log, a read cannot begin again if that was too little.
                let is_guess = self.is_rehearsal && matches!(lack, Lack::Work(_));
                self.wanted_bytes = if is_guess { BEYOND_MEMORY_BYTES } else { lack.bytes() };
                reply(TOO_LARGE);
            }
        }
    }

    fn run_in_overlay(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        if matches!(call.command.run.attempt(), Run::Read(_)) && !call.command.spec.is_short() {
            let within = (self.now_ms, self.read_bytes_max);
            let read = self.overlay.read_at(std::slice::from_ref(call), within, false, reply);
            return self.end_read(read, reply);
        }
        let mut writer = self.overlay.writer();
        let before = writer.random;
        let clock = Clock { now_ms: self.now_ms, seed: before };
        let calls = std::slice::from_ref(call);
        let mut has_run = false;
        self.overlay
            .run(&mut writer, calls, clock, &mut self.changed, reply, &mut |_, _| has_run = true);
        let drew = writer.random != before;
        drop(writer);
        // Effects have no budget, so a command that was refused here would run there.
        if !call.command.run.writes() || !has_run {
            return;
        }
        if drew {
            let state = before.to_string();
            self.effects.push(call.db, &[b"ringfort.draw", state.as_bytes()]);
        }
        self.effects.push(call.db, call.args);
        self.elements += call.command.spec.elements(call.args);
    }

    /// Copies a key to the overlay, unless that was done before.
    fn copy_up(&mut self, db: u8, key: &[u8], origin: Origin) {
        let Some(base_db) = self.base_databases[usize::from(db)] else { return };
        let copied_keys = &mut self.copied_keys[usize::from(base_db)];
        let Entry::Vacant(place) = copied_keys.entry(key.into()) else { return };
        place.insert(origin);
        if let Some(packed) = self.base.copy(base_db, key) {
            self.overlay.insert_packed(db, key, packed);
        }
    }
}

impl Keyspace {
    /// A copy of a stored key, expired or not.
    pub(crate) fn copy(&self, db: u8, key: &[u8]) -> Option<Packed> {
        let data = self.lock_slot(db, slot_of(key))?;
        data.get(self.hashed(key)).cloned()
    }

    /// Whether a key is stored, expired or not.
    fn holds(&self, db: u8, key: &[u8]) -> bool {
        let data = self.lock_slot(db, slot_of(key));
        data.is_some_and(|data| data.get(self.hashed(key)).is_some())
    }

    /// Calls `look` with a view of what a call may access.
    pub(crate) fn look<R>(&self, call: &Call<'_>, look: impl FnOnce(&View<'_>) -> R) -> R {
        let locks = Locks::take(self, std::slice::from_ref(call));
        let mut view = View::new(self, locks, self.last_now_ms(), None);
        view.enter(call.db);
        look(&view)
    }

    pub(crate) fn insert_packed(&self, db: u8, key: &[u8], packed: Packed) {
        self.change_at(KeyRef { db, key }, |data, hashed| data.insert(hashed.hash, packed));
    }

    pub(crate) fn remove_packed(&self, db: u8, key: &[u8]) -> Option<Packed> {
        self.change_at(KeyRef { db, key }, SlotData::remove)
    }

    fn change_at<R>(
        &self,
        place: KeyRef<'_>,
        change: impl FnOnce(&mut SlotData, Hashed<'_>) -> R,
    ) -> R {
        let mut writer = self.writer();
        let unit = self.unit(place);
        let slot = &self.stored(unit.stored()).slots_or_make()[usize::from(unit.slot())];
        let mut held = locks::Held { unit, data: slot.data.lock() };
        let hashed = self.hashed(place.key);
        self.change(&mut writer, &mut held, hashed.hash, |data| change(data, hashed))
    }
}
