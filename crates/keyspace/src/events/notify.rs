//! Derives the keyspace notifications of a command, in Redis' order.
//!
//! For each key, `expired` comes first, then `new` or `overwritten`, then the command's own event, then `del`. The
//! command's row determines its own event (`rules`).

use std::collections::BTreeSet;

use resp::Reply;

use super::rules::{Destination, Rule};
use super::{Class, Event};
use crate::access::{KeyRef, Txn, View};
use crate::command::{Args, Misses};
use crate::keyspace::Call;
use crate::stream::Stream;
use crate::value::Kind;

/// The state of a key before the command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyState {
    /// Its type; `None` if it did not exist.
    kind: Option<Kind>,
    /// Whether it had expired, but was still stored.
    expired: bool,
    /// Whether it had a TTL.
    pub(crate) expires: bool,
    /// For a stream: its entries, and the consumers of all its groups.
    pub(crate) entries: u64,
    pub(crate) consumers: usize,
}

impl KeyState {
    pub(crate) fn exists(&self) -> bool {
        self.kind.is_some()
    }
}

/// A key of the command, with its state before.
pub(crate) struct Key<'c> {
    pub(crate) key_ref: KeyRef<'c>,
    pub(crate) before: KeyState,
}

/// Runs a command that writes, and sends its notifications.
pub(crate) fn run_and_notify(
    txn: &mut Txn<'_>,
    call: &Call<'_>,
    run: fn(&mut Txn<'_>, Args<'_>) -> Reply<'static>,
) -> Reply<'static> {
    let mut keys = Vec::new();
    // With malformed key arguments there are no keys, and the reply is an error.
    let _ = call.command.spec.key_indexes(call.args, &mut |index| {
        let key_ref = KeyRef { db: call.db, key: call.args[index] };
        keys.push(Key { key_ref, before: key_state(txn, key_ref) });
    });
    let before = txn.changes();
    let reply = run(txn, call.args);
    let changes = txn.changes() - before;
    Notifier { txn, call, keys: &keys, changes }.notify(&reply);
    reply
}

/// Notifies of the keys that a read did not find.
pub(crate) fn notify_misses(view: &View<'_>, call: &Call<'_>) {
    if matches!(call.command.spec.misses, Misses::None) {
        return;
    }
    let _ = call.command.spec.key_indexes(call.args, &mut |index| {
        if !view.contains(call.args[index]) {
            view.keyspace.enabled_events().notify_miss(call.db, call.args[index]);
        }
    });
}

fn key_state(txn: &Txn<'_>, key_ref: KeyRef<'_>) -> KeyState {
    let Some(found) = txn.peek_at(key_ref) else {
        return KeyState { expired: txn.is_stored(key_ref), ..KeyState::default() };
    };
    let stream = found.data::<Stream>().ok();
    let consumers =
        |stream: &Stream| stream.groups.iter().map(|(_, group)| group.consumers().len()).sum();
    KeyState {
        kind: Some(found.kind()),
        expired: false,
        expires: found.expires_at_ms().is_some(),
        entries: stream.map_or(0, |stream| stream.log.len()),
        consumers: stream.map_or(0, consumers),
    }
}

/// Sends the notifications of a write that was executed.
pub(crate) struct Notifier<'t, 'a, 'c> {
    txn: &'t mut Txn<'a>,
    call: &'c Call<'c>,
    pub(crate) keys: &'c [Key<'c>],
    /// How many changes of keys the command made.
    pub(crate) changes: u64,
}

/// The keys of a write for which Redis also sends `keymiss`: those that it looks up for reading. It
/// looks up keys for writing without that event.
fn keys_read<'k, 'c>(call: &Call<'_>, keys: &'k [Key<'c>], changed: bool) -> &'k [Key<'c>] {
    match call.command.spec.misses {
        Misses::OfReads | Misses::None => &[],
        Misses::First => &keys[..keys.len().min(1)],
        Misses::All => keys,
        Misses::AfterFirst => keys.get(1..).unwrap_or_default(),
        Misses::If(reads) => {
            if reads(call.args, changed) {
                keys
            } else {
                &[]
            }
        }
    }
}

impl<'c> Notifier<'_, '_, 'c> {
    fn notify(mut self, reply: &Reply<'_>) {
        self.notify_expired();
        let Notifier { call: Call { command, args, .. }, keys, changes, .. } = self;
        let ([first, ..], [.., last]) = (keys, keys) else { return };
        if !matches!(reply, Reply::Error(_)) {
            for key in
                keys_read(self.call, keys, changes > 0).iter().filter(|key| !key.before.exists())
            {
                self.send(Class::Miss, "keymiss", key.key_ref);
            }
        }
        match command.spec.events.0 {
            Rule::Always(notify) => notify(&mut self, reply),
            _ if changes == 0 => {}
            Rule::None => {}
            Rule::Change(class, event) => {
                self.send_change(first, class, event(args));
                self.send_if_deleted(first);
            }
            Rule::Store(class, event, at) => {
                let to = if at == Destination::LastKey { last } else { first };
                match self.exists(to.key_ref) {
                    true => self.send_replacement(to, class, event),
                    false => self.send_if_deleted(to),
                }
            }
            Rule::Changed(notify) => notify(&mut self, reply),
        }
    }

    /// Notifies of expired keys that the command deleted.
    fn notify_expired(&mut self) {
        let mut sent = BTreeSet::new();
        for key in self.keys {
            let deleted = key.before.expired
                && (self.exists(key.key_ref) || !self.txn.is_stored(key.key_ref))
                && sent.insert(key.key_ref.key);
            if deleted {
                self.send(Class::Expired, "expired", key.key_ref);
            }
        }
    }

    /// Sends an event for each key that the command deleted.
    pub(crate) fn notify_deleted(&mut self, event: &'static str, class: Class) {
        let mut sent = BTreeSet::new();
        for key in self.keys {
            if key.before.exists() && !self.exists(key.key_ref) && sent.insert(key.key_ref.key) {
                self.send(class, event, key.key_ref);
            }
        }
    }

    /// Sends the event of a pop. The reply starts with the key that the elements came from.
    pub(crate) fn notify_popped(&mut self, reply: &Reply<'_>, class: Class, event: &'static str) {
        let Reply::Array(parts) = reply else { return };
        let Some(Reply::Bulk(name)) = parts.first() else { return };
        let Some(key) = self.keys.iter().find(|key| key.key_ref.key == &name[..]) else { return };
        self.send(class, event, key.key_ref);
        self.send_if_deleted(key);
    }

    /// Sends the events of a key that was created by renaming, moving, copying or restoring: Redis always sends
    /// `new` for it.
    pub(crate) fn notify_created(&mut self, to: KeyRef<'_>, events: &[(&'static str, KeyRef<'_>)]) {
        self.send(Class::New, "new", to);
        for (event, key_ref) in events {
            self.send(Class::Generic, event, *key_ref);
        }
    }

    /// Sends `new` for the first key if the command created it.
    pub(crate) fn notify_new(&mut self) {
        let [first, ..] = self.keys else { return };
        if !first.before.exists() {
            self.send(Class::New, "new", first.key_ref);
        }
    }

    /// Sends `expire` or `persist` for the first key, or `del` if it is gone.
    pub(crate) fn notify_expiry(&mut self) {
        let [first, ..] = self.keys else { return };
        let found = self.txn.peek_at(first.key_ref);
        match found.map(|found| found.expires_at_ms().is_some()) {
            None => self.send_if_deleted(first),
            Some(true) => self.send(Class::Generic, "expire", first.key_ref),
            Some(false) => self.send(Class::Generic, "persist", first.key_ref),
        }
    }

    /// Calls `event` for each key with its current state, and sends the event that it returns. Sends nothing if
    /// the reply is an error.
    pub(crate) fn notify_streams(
        &mut self,
        reply: &Reply<'_>,
        event: impl Fn(&Key<'_>, KeyState) -> Option<&'static str>,
    ) {
        if matches!(reply, Reply::Error(_)) {
            return;
        }
        for key in self.keys {
            if let Some(event) = event(key, key_state(self.txn, key.key_ref)) {
                self.send_change(key, Class::Stream, event);
            }
        }
    }

    /// Notifies of consumers that a command created implicitly.
    pub(crate) fn notify_consumers(&mut self, reply: &Reply<'_>) {
        self.notify_streams(reply, |key, now| {
            (now.consumers > key.before.consumers).then_some("xgroup-createconsumer")
        });
    }

    /// The command's time.
    pub(crate) fn now_ms(&self) -> u64 {
        self.txn.now_ms()
    }

    /// The command's arguments.
    pub(crate) fn args(&self) -> Args<'c> {
        self.call.args
    }

    /// Whether the argument after the keys is this word.
    pub(crate) fn has_option_after_keys(&self, word: &[u8]) -> bool {
        let mut last = 0;
        let spec = &self.call.command.spec;
        let _ = spec.key_indexes(self.call.args, &mut |index| last = index);
        self.call.args.get(last + 1).is_some_and(|arg| arg.eq_ignore_ascii_case(word))
    }

    pub(crate) fn exists(&self, key_ref: KeyRef<'_>) -> bool {
        self.txn.peek_at(key_ref).is_some()
    }

    /// Sends an event for a key whose whole value the command set, and `new` or `overwritten` before it.
    pub(crate) fn send_replacement(&mut self, key: &Key<'_>, class: Class, event: &'static str) {
        self.send_overwritten(key);
        self.send_change(key, class, event);
    }

    /// Sends `overwritten` for a key that the command replaced, and `type_changed` if it has another type now.
    pub(crate) fn send_overwritten(&mut self, key: &Key<'_>) {
        let Some(before) = key.before.kind else { return };
        self.send(Class::Overwritten, "overwritten", key.key_ref);
        // Only SET can leave a value that has already expired.
        let now = self.txn.peek_at(key.key_ref).map_or(Kind::String, |found| found.kind());
        // For Redis, the types that it has in modules are one.
        if before != now && !(before.is_of_module() && now.is_of_module()) {
            self.send(Class::TypeChanged, "type_changed", key.key_ref);
        }
    }

    /// Sends an event for a key, and `new` before it if the key is new.
    pub(crate) fn send_change(&mut self, key: &Key<'_>, class: Class, event: &'static str) {
        if !key.before.exists() {
            self.send(Class::New, "new", key.key_ref);
        }
        self.send(class, event, key.key_ref);
    }

    pub(crate) fn send_if_deleted(&mut self, key: &Key<'_>) {
        if key.before.exists() && !self.exists(key.key_ref) {
            self.send(Class::Generic, "del", key.key_ref);
        }
    }

    pub(crate) fn send(&mut self, class: Class, name: &'static str, key_ref: KeyRef<'_>) {
        if self.txn.keyspace.enabled_events().classes().has(class) {
            self.txn.notify(Event { class, name, db: key_ref.db, key: key_ref.key });
        }
    }
}
