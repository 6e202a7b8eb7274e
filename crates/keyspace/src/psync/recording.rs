//! Collects what repeats one write. It looks at the data before and after each of the write's commands, so a command
//! is repeated in the same way alone, in a transaction, and among the effects of a script.
//!
//! A large value that has to be sent whole is *deferred* to the end of the write, so that it is sent once. The follower
//! has an old value until then, so the keys of later commands that depend on it are sent whole, too.
//!
//! Invariant: apart from deferred keys, a follower has what is live here, and some of what has expired but is still
//! stored. That is deleted there before a command would see it, and at the latest when it is deleted here.

use std::collections::BTreeSet;

use resp::{Reply, encode_request};

use super::repeat::{Commands, Executed, Repeat, command, stored};
use super::{CommandStream, Needs, values};
use crate::access::{Found, View};
use crate::command::{Flags, Group, KeyAccess};
use crate::hash::HashRef;
use crate::internal::FIELDS_MAX;
use crate::keyspace::{Call, Keyspace};
use crate::locks;
use crate::once::KEPT_REPLIES;
use crate::packed::Value;
use crate::slot_data::is_live;

/// A value of up to this size is sent at once, since it costs about as much as a command.
const UNDEFERRED_BYTES_MAX: usize = 1024;

/// By how much a value may exceed what the write's arguments can allocate, and still be written although no connected
/// follower can take it. That takes some tens of microseconds, and spares one that comes back a full copy.
const UNWANTED_BYTES_MAX: usize = 64 * 1024;

/// A key with its database.
type Key<'a> = (u8, &'a [u8]);

/// See the module's documentation.
pub(super) struct Recording<'a> {
    stream: &'a mut CommandStream,
    /// Commands with their databases.
    repeated: Vec<(u8, Commands)>,
    deferred: BTreeSet<Key<'a>>,
    argument_bytes: usize,
}

/// What was found before a command.
pub(super) struct Before<'a> {
    /// Sorted; a key that is named twice is there twice.
    keys: Vec<Key<'a>>,
    has_found_key: bool,
    /// Whether the follower may have other values for them.
    needs_values: bool,
}

impl<'a> Recording<'a> {
    pub(super) fn new(stream: &'a mut CommandStream, calls: &[Call<'_>]) -> Recording<'a> {
        let argument_bytes = calls.iter().flat_map(|call| call.args).map(|arg| arg.len()).sum();
        Recording { stream, repeated: Vec::new(), deferred: BTreeSet::new(), argument_bytes }
    }

    /// Deletes at the follower what the call must not see. `None`: the call does not concern followers.
    pub(super) fn before(&mut self, view: &View<'_>, call: &Call<'a>) -> Option<Before<'a>> {
        if !call.command.run.writes() || call.db == KEPT_REPLIES {
            return None;
        }
        if call.command.spec.flags.has(Flags::KEYLESS_DATA) {
            // SWAPDB would move them.
            self.put_deferred(view);
        }
        let only_deletes = matches!(call.command.spec.repeat, Repeat::Expired);
        let keys = concerned_keys(view.keyspace, call);
        let (now_ms, mut has_found_key, mut needs_values) = (view.now_ms(), false, false);
        for mentions in keys.chunk_by(|left, right| left == right) {
            let (db, key) = mentions[0];
            if self.deferred.contains(&(db, key)) {
                needs_values = true;
                continue;
            }
            let Some(packed) = stored(view, db, key) else { continue };
            if !is_live(packed, now_ms) {
                self.repeated.push((db, vec![command(&[b"DEL", key])]));
                continue;
            }
            has_found_key = true;
            match packed.value() {
                // Without a live field the key still exists here, with its expiry, but cannot exist there.
                Value::Hash(hash) if hash.len(now_ms) == 0 => {
                    self.repeated.push((db, vec![command(&[b"DEL", key])]));
                    needs_values = true;
                }
                Value::Hash(hash) if hash.expired_len(now_ms) > 0 => {
                    let fields = expired_fields(hash, call, mentions.len(), now_ms);
                    if !fields.is_empty() {
                        self.repeated.push((db, vec![[command(&[b"HDEL", key]), fields].concat()]));
                    }
                }
                _ => {}
            }
        }
        (!only_deletes).then_some(Before { keys, has_found_key, needs_values })
    }

    /// Repeats a call that has not failed.
    pub(super) fn after(
        &mut self,
        view: &View<'_>,
        &Call { command: row, args, db }: &Call<'_>,
        before: Before<'a>,
        reply: &Reply<'static>,
    ) {
        let (spec, now_ms) = (&row.spec, view.now_ms());
        let commands = match spec.repeat {
            _ if before.needs_values => None,
            Repeat::Same => Some(vec![command(args)]),
            Repeat::By(repeat) => repeat(&Executed { view, db, args, reply, now_ms }),
            Repeat::Values | Repeat::ValuesOf(_) | Repeat::Expired => None,
        };
        let Some(commands) = commands else {
            self.stream.is_broken |= match spec.repeat {
                Repeat::ValuesOf(find) => find(args).is_none(),
                _ => spec.flags.has(Flags::KEYLESS_DATA),
            };
            return self.put_or_defer(view, before.keys);
        };
        let needs = Needs::of(&commands);
        let exists = |(db, key): &Key<'_>| live(view, (*db, key)).is_some();
        // JSON.DEL of a missing key is no reason to lose a follower that does not know JSON.
        if !needs.modules || before.has_found_key || before.keys.iter().any(exists) {
            self.stream.needs.add(needs);
            self.repeated.push((db, commands));
        }
    }

    /// Sends the values of a call that has failed, but changed a key.
    pub(super) fn after_failure(&mut self, view: &View<'_>, before: Before<'a>) {
        self.put_or_defer(view, before.keys);
    }

    fn put_or_defer(&mut self, view: &View<'_>, mut keys: Vec<Key<'a>>) {
        keys.dedup();
        for key in keys {
            if live(view, key).is_some_and(|found| found.memory_bytes() > UNDEFERRED_BYTES_MAX) {
                self.deferred.insert(key);
            } else {
                self.deferred.remove(&key);
                self.put_value(view, key);
            }
        }
    }

    /// Sends the values that were deferred.
    pub(super) fn put_deferred(&mut self, view: &View<'_>) {
        for key in std::mem::take(&mut self.deferred) {
            self.put_value(view, key);
        }
    }

    fn put_value(&mut self, view: &View<'_>, (db, key): Key<'_>) {
        let (found, stream) = (live(view, (db, key)), &mut *self.stream);
        if let Some(found) = &found {
            let needs = values::needs(found);
            stream.needs.add(needs);
            let is_unwanted = stream.is_unattended || needs.overlaps(stream.unknown);
            stream.is_broken |=
                is_unwanted && found.memory_bytes() > UNWANTED_BYTES_MAX + 2 * self.argument_bytes;
        }
        if !stream.is_broken {
            let commands = values::commands(found, key, view.now_ms());
            stream.needs.add(Needs::of(&commands));
            self.repeated.push((db, commands));
        }
    }

    /// Appends all commands to the stream, as a transaction if there are several.
    pub(super) fn finish(self) {
        let Recording { stream, repeated, .. } = self;
        let is_transaction = repeated.iter().map(|(_, commands)| commands.len()).sum::<usize>() > 1;
        if is_transaction {
            encode_request(&["MULTI"], &mut stream.bytes);
        }
        repeated.iter().for_each(|(db, commands)| stream.put(*db, commands));
        if is_transaction {
            encode_request(&["EXEC"], &mut stream.bytes);
        }
    }
}

/// The keys that a call may write, and those that it reads at a follower, in all databases where it may. Sorted.
fn concerned_keys<'a>(keyspace: &Keyspace, call: &Call<'a>) -> Vec<Key<'a>> {
    let (spec, mut keys) = (&call.command.spec, Vec::new());
    for db in locks::databases(keyspace, call).filter(|db| *db != KEPT_REPLIES) {
        if let Repeat::ValuesOf(find) = spec.repeat {
            keys.extend(find(call.args).into_iter().flatten().map(|key| (db, key)));
            continue;
        }
        let mut ordinal = 0;
        // Malformed arguments name no key, and the reply is an error.
        let _ = spec.key_indexes(call.args, &mut |index| {
            let access = spec.key_access(call.args, ordinal);
            ordinal += 1;
            let is_read = matches!(access, KeyAccess::Reads | KeyAccess::ReadsMetadata);
            // A command that a follower runs itself must not read expired keys either.
            if !is_read || !matches!(spec.repeat, Repeat::Values) {
                keys.push((db, call.args[index]));
            }
        });
    }
    keys.sort_unstable();
    keys
}

/// The expired fields that a call would see at a follower, or deletes here. It names the hash `mentions` times.
fn expired_fields(
    hash: HashRef<'_>,
    call: &Call<'_>,
    mentions: usize,
    now_ms: u64,
) -> Vec<Vec<u8>> {
    let (spec, HashRef::Timed(timed)) = (&call.command.spec, hash) else { return Vec::new() };
    if matches!(spec.repeat, Repeat::Expired) {
        return timed.first_expired(now_ms, mentions * FIELDS_MAX);
    }
    // An argument that is no field can have the name of one. To delete that does no harm, since it has expired.
    let named = if spec.group == Group::Hash { &call.args[2..] } else { &[] };
    named.iter().filter(|name| timed.has_expired(name, now_ms)).map(|name| name.to_vec()).collect()
}

fn live<'v>(view: &'v View<'_>, (db, key): Key<'_>) -> Option<Found<'v>> {
    let packed = stored(view, db, key).filter(|packed| is_live(packed, view.now_ms()))?;
    Some(view.found(packed))
}
