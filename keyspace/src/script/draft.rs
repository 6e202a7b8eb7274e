//! A draft: a copy-on-write overlay over a keyspace. Its commands see the keyspace with their own
//! changes, and the keyspace itself does not change. Commands that write are recorded as
//! [`Effects`].
//!
//! Keys that are only read are read from the keyspace below, the base. A key that is about to be
//! written, or that a command names together with such a key, is first copied to the overlay, and
//! from then on the draft's commands use the copy.
//!
//! Invariant: applied as one write, at the draft's time, directly after the entry on which the
//! draft is based, the effects leave the same data in the keyspace as in the draft, random choices
//! included.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use resp::Reply;

use crate::access::{KeyRef, View};
use crate::command::{Args, Coverage, DatabaseCommand, Flags, lookup};
use crate::entry::Effects;
use crate::generic::{has_key_patterns, pattern_keys};
use crate::keyspace::{Call, Clock, Keyspace, Observer};
use crate::locks::{self, Locks};
use crate::number::parse_i64;
use crate::once::KEPT_REPLIES;
use crate::packed::Packed;
use crate::slot::slot_of;
use crate::slot_data::{Hashed, SlotData};

/// See the module's documentation.
pub(crate) struct Draft {
    base: Arc<Keyspace>,
    /// Holds the keys that were copied from the base or written since.
    overlay: Keyspace,
    /// For each database of the draft, the database of the base below it; `None` after it was
    /// flushed.
    base_databases: Vec<Option<u8>>,
    /// For each database of the base, the keys for which the overlay counts.
    copied_keys: Vec<BTreeSet<Vec<u8>>>,
    /// Databases were flushed or swapped, so `copied_keys` does not say where the overlay has keys.
    databases_changed: bool,
    /// The replies that ONCE kept on this draft, by their names.
    kept_replies: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Their size.
    new_replies_bytes: usize,
    now_ms: u64,
    effects: Effects,
    changed: ChangedKeys,
}

/// The keys that the draft's commands changed.
#[derive(Default)]
pub(crate) struct ChangedKeys(BTreeSet<(u8, Vec<u8>)>);

impl Observer for ChangedKeys {
    fn touched(&mut self, db: u8, _: u16, key: &[u8]) {
        self.0.insert((db, key.to_vec()));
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
            copied_keys: vec![BTreeSet::new(); databases.into()],
            databases_changed: false,
            kept_replies: BTreeMap::new(),
            new_replies_bytes: 0,
            now_ms: 0,
            effects: Effects::default(),
            changed: ChangedKeys::default(),
        }
    }

    /// Starts again from the base's current state, whatever happened to the previous draft. Until
    /// the effects are applied, nothing else may write to the base.
    pub(crate) fn begin(&mut self, clock: Clock, room_bytes: Option<i64>) {
        self.clear();
        self.overlay.begin_like(&self.base, clock, room_bytes);
        self.now_ms = clock.now_ms.max(self.base.last_now_ms());
        self.effects = Effects::after(self.base.last_seed());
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
            self.copied_keys.iter_mut().for_each(BTreeSet::clear);
        }
        // Only keys that were copied can be in the overlay; checking every slot would cost more
        // than a script.
        for (db, keys) in (0..).zip(&mut self.copied_keys) {
            while let Some(key) = keys.pop_first() {
                self.overlay.remove_packed(db, &key);
            }
        }
        self.changed.0.clear();
        self.kept_replies.clear();
        self.new_replies_bytes = 0;
    }

    /// Size of the effects so far.
    pub(crate) fn effects_bytes(&self) -> usize {
        self.effects.bytes()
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
        watched.iter().any(|(db, key)| {
            self.changed.0.contains(&(*db, key.to_vec()))
                || self.base.is_over(*db, key, self.now_ms)
        })
    }

    /// A reply that ONCE kept, in the base or on this draft.
    pub(crate) fn kept_reply(&mut self, name: &[u8]) -> Option<Vec<u8>> {
        if let Some(reply) = self.kept_replies.get(name) {
            return Some(reply.clone());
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
        self.base.database(KEPT_REPLIES).content_bytes() + self.new_replies_bytes
    }

    /// Keeps a reply for ONCE until this time.
    pub(crate) fn keep_reply(&mut self, name: Vec<u8>, reply: Vec<u8>, expires_at_ms: u64) {
        let time = expires_at_ms.to_string();
        self.effects.push(KEPT_REPLIES, &[b"set", &name, &reply, b"pxat", time.as_bytes()]);
        self.new_replies_bytes += name.len() + reply.len();
        self.kept_replies.insert(name, reply);
    }

    /// Runs an internal command, which names no key.
    pub(crate) fn record(&mut self, args: &[&[u8]]) {
        let command = lookup(args).expect("internal commands are in the table");
        self.call(&Call { command, args, db: 0 }, &mut |_| {});
    }

    /// Runs one command. The caller has checked its arity, and that its keys may be accessed.
    pub(crate) fn call(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        let spec = &call.command.spec;
        if spec.flags.has(Flags::KEYLESS_DATA) {
            return self.call_without_keys(call, reply);
        }
        let mut keys_by_db = Vec::new();
        for db in locks::databases(&self.overlay, call) {
            // Malformed key arguments name no key, and the answer will be an error.
            let _ =
                spec.key_indexes(call.args, &mut |index| keys_by_db.push((db, call.args[index])));
        }
        let by_patterns = has_key_patterns(call);
        // SORT must run in the overlay: there it knows that it runs for a script, and sorts sets.
        let sorts = spec.flags.has(Flags::PATTERN_KEYS);
        let only_reads = !call.command.run.writes() && !keys_by_db.is_empty() && !sorts;
        if only_reads
            && let Some(base_db) = self.base_databases[usize::from(call.db)]
            && keys_by_db
                .iter()
                .all(|(_, key)| !self.copied_keys[usize::from(base_db)].contains(*key))
        {
            return self.read_base(&Call { db: base_db, ..*call }, reply);
        }
        keys_by_db.iter().for_each(|(db, key)| self.copy_up(*db, key));
        if by_patterns {
            let named = self.overlay.look(call, |view| pattern_keys(view, call.args));
            named.iter().for_each(|key| self.copy_up(call.db, key));
        }
        self.run_in_overlay(call, reply);
    }

    fn read_base(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        let is_settled = self.base.read(std::slice::from_ref(call), self.now_ms, reply);
        if !is_settled && self.effects.is_empty() {
            // Puts the time into the log, so that all replicas agree on which keys have expired.
            self.effects.push(0, &[b"ringfort.time"]);
        }
    }

    fn run_in_overlay(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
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
    }

    /// Copies a key to the overlay, unless that was done before.
    fn copy_up(&mut self, db: u8, key: &[u8]) {
        let Some(base_db) = self.base_databases[usize::from(db)] else { return };
        let copied_keys = &mut self.copied_keys[usize::from(base_db)];
        if copied_keys.contains(key) {
            return;
        }
        copied_keys.insert(key.to_vec());
        if let Some(packed) = self.base.copy(base_db, key) {
            self.overlay.insert_packed(db, packed);
        }
    }

    /// Runs a command that names no keys but may access all: FLUSHALL, DBSIZE, KEYS.
    fn call_without_keys(&mut self, call: &Call<'_>, reply: &mut dyn FnMut(Reply<'_>)) {
        let db = usize::from(call.db);
        if call.command.run.writes() {
            let mut refused = false;
            self.databases_changed = true;
            self.run_in_overlay(call, &mut |answer| {
                refused = matches!(answer, Reply::Error(_));
                reply(answer);
            });
            match call.command.spec.coverage {
                _ if refused => {}
                Coverage::Database(DatabaseCommand::Flush) => self.base_databases[db] = None,
                Coverage::Database(DatabaseCommand::FlushAll) => self.base_databases.fill(None),
                Coverage::Database(DatabaseCommand::Swap) => {
                    let index = |arg| parse_i64(arg).and_then(|index| usize::try_from(index).ok());
                    if let (Some(a), Some(b)) = (index(call.args[1]), index(call.args[2])) {
                        self.base_databases.swap(a, b);
                    }
                }
                _ => {}
            }
            return;
        }
        match self.base_databases[db] {
            None => self.run_in_overlay(call, reply),
            Some(base_db) if self.copied_keys[usize::from(base_db)].is_empty() => {
                self.read_base(&Call { db: base_db, ..*call }, reply);
            }
            Some(base_db) => reply(self.read_merged(call, base_db)),
        }
    }

    /// Answers a read of a whole database of which some keys are in the overlay.
    fn read_merged(&self, call: &Call<'_>, base_db: u8) -> Reply<'static> {
        let copied_keys = &self.copied_keys[usize::from(base_db)];
        let is_in_base = |name: &Reply<'_>| match name {
            Reply::Bulk(key) => !copied_keys.contains(&key[..]),
            _ => true,
        };
        match call.command.spec.coverage {
            Coverage::Database(DatabaseCommand::Size) => {
                let gone = copied_keys.iter().filter(|key| self.base.holds(base_db, key)).count();
                let count = self.base.len(base_db) - gone + self.overlay.len(call.db);
                Reply::Integer(count as i64)
            }
            Coverage::Database(DatabaseCommand::Keys) => {
                let base = self.read_one(&self.base, base_db, call.args);
                match (base, self.read_one(&self.overlay, call.db, call.args)) {
                    (Reply::Array(mut names), Reply::Array(more)) => {
                        names.retain(is_in_base);
                        names.extend(more);
                        Reply::Array(names)
                    }
                    (Reply::Array(_), error) | (error, _) => error,
                }
            }
            Coverage::Database(DatabaseCommand::RandomKey) => {
                // Any key will do: one of the base, if a few tries find one that was not copied.
                let drawn = || self.read_one(&self.base, base_db, call.args);
                let found = (0..RANDOM_DRAWS_MAX).map(|_| drawn()).find(is_in_base);
                found
                    .filter(|key| !key.is_null())
                    .unwrap_or_else(|| self.read_one(&self.overlay, call.db, call.args))
            }
            _ => self.scan(call, base_db, &is_in_base),
        }
    }

    /// A step of SCAN: walks over the base, and adds all keys of the overlay to the last step.
    fn scan(
        &self,
        call: &Call<'_>,
        base_db: u8,
        is_in_base: &dyn Fn(&Reply<'_>) -> bool,
    ) -> Reply<'static> {
        let answer = self.read_one(&self.base, base_db, call.args);
        let Reply::Array(parts) = answer else { return answer };
        let [cursor, names] = <[Reply<'static>; 2]>::try_from(parts).expect("SCAN answers two");
        let mut names = items(names);
        names.retain(is_in_base);
        if matches!(&cursor, Reply::Bulk(text) if &text[..] == b"0")
            || matches!(cursor, Reply::BulkInteger(0))
        {
            let mut all: Vec<&[u8]> = call.args.to_vec();
            all[1] = b"0";
            all.extend([&b"COUNT"[..], b"1000000000"]);
            let more = self.read_one(&self.overlay, call.db, &all);
            let Reply::Array(parts) = more else { return more };
            names.extend(parts.into_iter().nth(1).map(items).unwrap_or_default());
        }
        Reply::Array(vec![cursor, Reply::Array(names)])
    }

    fn read_one(&self, keyspace: &Keyspace, db: u8, args: Args<'_>) -> Reply<'static> {
        let command = lookup(args).expect("it was found before");
        let mut answer = Reply::Null;
        let calls = [Call { command, args, db }];
        keyspace.read(&calls, self.now_ms, &mut |reply| answer = reply.into_owned());
        answer
    }
}

/// How often RANDOMKEY tries the base before it takes a key of the overlay.
const RANDOM_DRAWS_MAX: usize = 100;

fn items(reply: Reply<'static>) -> Vec<Reply<'static>> {
    match reply {
        Reply::Array(items) => items,
        _ => Vec::new(),
    }
}

impl Keyspace {
    /// A copy of a stored key, expired or not.
    fn copy(&self, db: u8, key: &[u8]) -> Option<Packed> {
        let data = self.lock_slot(db, slot_of(key))?;
        data.get(self.hashed(key)).cloned()
    }

    /// Whether a key is stored, expired or not.
    fn holds(&self, db: u8, key: &[u8]) -> bool {
        let data = self.lock_slot(db, slot_of(key));
        data.is_some_and(|data| data.get(self.hashed(key)).is_some())
    }

    /// Calls `look` with a view of what a call may access.
    fn look<R>(&self, call: &Call<'_>, look: impl FnOnce(&View<'_>) -> R) -> R {
        let locks = Locks::take(self, std::slice::from_ref(call));
        let mut view = View::new(self, locks, self.last_now_ms(), None);
        view.enter(call.db);
        look(&view)
    }

    fn insert_packed(&self, db: u8, packed: Packed) {
        let key = packed.key().to_vec();
        self.change_at(KeyRef { db, key: &key }, |data, hashed| data.insert(hashed.hash, packed));
    }

    fn remove_packed(&self, db: u8, key: &[u8]) -> Option<Packed> {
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
