//! Runs a command on copies of its keys, and writes back those that it has changed.
//!
//! A request with many such commands keeps its copies from one to the next, and runs other commands on them too, so
//! that a value does not travel a thousand times. They are written back before any other command goes to the shards.

use std::collections::{BTreeMap, BTreeSet};

use resp::Reply;

use super::Spread;
use super::plan::{Plan, key_indexes};
use super::remote::{Interrupted, Remote, Sent};
use crate::command::{Command, Flags, Group, KeyAccess, Run, lookup};
use crate::entry::EntryWriter;
use crate::events::{Class, Event};
use crate::generic::{has_key_patterns, pattern_keys};
use crate::hashing::next_random;
use crate::keyspace::{Call, Clock, Keyspace, Observer};
use crate::locks;
use crate::unit::{decode_one_key, encode_one_key};

/// Copies are kept after so many commands of a request. Notifications then come key by key, not command by command.
const KEPT_AFTER: usize = 16;

/// They are written back after so many commands, or with more keys: both take memory that nothing has counted yet.
const KEPT_COMMANDS_MAX: usize = 1024;
const KEPT_KEYS_MAX: usize = 8;

/// Database and name.
type Key = (u8, Vec<u8>);

/// How much of a key is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Depth {
    /// Whether it exists, and its expiry: the command only replaces it.
    Outline,
    Whole,
}

/// Runs a command, on the copies in `scratch` and on further ones.
pub(super) fn run(remote: &mut Remote, call: &Call<'_>, scratch: &Keyspace, now_ms: u64) -> Sent {
    fetch(remote, scratch, named_keys(call, scratch))?;
    if has_key_patterns(call) {
        let keys = scratch.look(call, |view| pattern_keys(view, call.args));
        fetch(
            remote,
            scratch,
            keys.into_iter().map(|key| ((call.db, key), Depth::Whole)).collect(),
        )?;
    }
    let (mut changes, seed) =
        (std::mem::take(&mut remote.copies.changes), next_random(&mut remote.random));
    let reply = remote.at_its_time(call.args, |args| {
        let command = lookup(args).expect("it is the call's, or an internal one");
        run_here(
            &Call { command, args, db: call.db },
            scratch,
            Clock { now_ms, seed },
            &mut changes,
        )
    });
    let (is_full, copies) = (remote.shards.state().shortage.is_some(), &mut remote.copies);
    copies.keys.extend(changes.keys.iter().map(|key| (key.clone(), Depth::Whole)));
    (copies.changes, copies.commands) = (changes, copies.commands + 1);
    // RENAME takes no memory in one Redis, but here it moves a value to another shard. No client expects that it
    // fails after the earlier commands of its transaction, so those are refused with it.
    if is_full && !copies.changes.keys.is_empty() && !call.command.spec.flags.has(Flags::DENYOOM) {
        remote.lacks_memory = true;
        return Err(Interrupted);
    }
    let are_kept = copies.commands > KEPT_AFTER
        && !copies.commands.is_multiple_of(KEPT_COMMANDS_MAX)
        && copies.keys.len() <= KEPT_KEYS_MAX
        && !is_full
        && remote.earlier_ms.is_none();
    if !are_kept {
        write_back(remote, scratch)?;
    }
    Ok(reply)
}

/// Sends the changed copies to their shards, and empties `scratch`.
pub(super) fn write_back(remote: &mut Remote, scratch: &Keyspace) -> Sent<()> {
    if remote.copies.keys.is_empty() {
        return Ok(());
    }
    let (mut parts, changes) = (EntryWriter::default(), &remote.copies.changes);
    for key @ (db, name) in &changes.keys {
        let events = changes.events.get(key).into_iter().flatten();
        let value = scratch.copy(*db, name).as_ref().map(encode_one_key).unwrap_or_default();
        let mut args: Vec<&[u8]> = vec![b"ringfort.put", name, &value];
        args.extend(events.flat_map(|(class, event)| [&class[..], event.as_bytes()]));
        parts.command(*db, &args);
    }
    remote.copies.discard(scratch);
    remote.send(parts).map(drop)
}

/// The reply of a command that changes nothing if its keys do not exist.
pub(super) fn dry_run(call: &Call<'_>, scratch: &Keyspace, now_ms: u64) -> Reply<'static> {
    let (clock, mut changes) = (Clock { now_ms, seed: scratch.last_seed() }, Changes::default());
    let reply = run_here(call, scratch, clock, &mut changes);
    assert!(changes.keys.is_empty(), "{} has created a key", call.command.spec.name);
    reply
}

fn run_here(
    call: &Call<'_>,
    scratch: &Keyspace,
    clock: Clock,
    changes: &mut Changes,
) -> Reply<'static> {
    let mut reply = Reply::Null;
    scratch.write(&[*call], clock, changes, &mut |answer| reply = answer.into_owned());
    reply
}

fn named_keys(call: &Call<'_>, scratch: &Keyspace) -> BTreeMap<Key, Depth> {
    let (spec, mut keys) = (&call.command.spec, BTreeMap::new());
    // These look at the destination's size or type, whatever their rows say for permissions.
    let reads_all = matches!(spec.group, Group::Json | Group::CountMin | Group::Tdigest);
    for (ordinal, index) in key_indexes(call.command, call.args).into_iter().enumerate() {
        let depth = match spec.key_access(call.args, ordinal) {
            KeyAccess::Overwrites | KeyAccess::Creates if !reads_all => Depth::Outline,
            _ => Depth::Whole,
        };
        for db in locks::databases(scratch, call) {
            let known = keys.entry((db, call.args[index].to_vec())).or_insert(depth);
            *known = depth.max(*known);
        }
    }
    keys
}

/// What a request has in the scratch keyspace.
#[derive(Default)]
pub(crate) struct Copies {
    keys: BTreeMap<Key, Depth>,
    changes: Changes,
    /// The commands that it has run on copies.
    commands: usize,
}

impl Copies {
    /// Whether a command can run on the copies that are kept, or by fetching more.
    pub(super) fn serve(&self, call: &Call<'_>, scratch: &Keyspace) -> bool {
        let Command { spec, run } = call.command;
        if self.keys.is_empty()
            || !matches!(run, Run::Read(_) | Run::Write(_))
            || spec.spread != Spread::Copies
            || spec.flags.has(Flags::KEYLESS_DATA)
            || spec.flags.has(Flags::INTERNAL)
            || has_key_patterns(call)
        {
            return false;
        }
        let named = named_keys(call, scratch);
        let is_here = |key: &Key| self.keys.get(key) == Some(&Depth::Whole);
        !named.is_empty()
            && (named.keys().all(is_here) || Plan::of(call, &mut EntryWriter::default()).is_none())
    }

    /// Ends a request.
    pub(crate) fn reset(&mut self, scratch: &Keyspace) {
        self.discard(scratch);
        self.commands = 0;
    }

    fn discard(&mut self, scratch: &Keyspace) {
        for (db, name) in std::mem::take(&mut self.keys).into_keys() {
            scratch.remove_packed(db, &name);
        }
        self.changes = Changes::default();
    }
}

fn fetch(remote: &mut Remote, scratch: &Keyspace, mut keys: BTreeMap<Key, Depth>) -> Sent<()> {
    keys.retain(|key, depth| remote.copies.keys.get(key) < Some(depth));
    let bytes_max = remote.bytes_left.unwrap_or(0).to_string();
    let mut parts = EntryWriter::default();
    for ((db, name), depth) in &keys {
        match depth {
            Depth::Outline => parts.command(*db, &[b"ringfort.outline", name]),
            Depth::Whole => parts.command(*db, &[b"ringfort.export", name, bytes_max.as_bytes()]),
        }
    }
    for ((key, depth), reply) in keys.into_iter().zip(remote.send(parts)?) {
        let copy = match &reply {
            Reply::Null => Ok(None),
            Reply::Bulk(bytes) => {
                remote.spend(bytes.len())?;
                decode_one_key(bytes, &key.1).map(Some)
            }
            _ => Err("too large"),
        };
        match copy {
            Ok(None) => {}
            Ok(Some(packed)) => scratch.insert_packed(key.0, &key.1, packed),
            Err(_) => return remote.spend(usize::MAX),
        }
        remote.copies.keys.insert(key, depth);
    }
    Ok(())
}

/// What commands did to the copies.
#[derive(Default)]
struct Changes {
    keys: BTreeSet<Key>,
    /// Each with its class as two bytes, and its name.
    events: BTreeMap<Key, Vec<([u8; 2], String)>>,
}

impl Observer for Changes {
    fn touched(&mut self, db: u8, _: u16, key: &[u8]) {
        self.keys.insert((db, key.to_vec()));
    }

    fn notify(&mut self, Event { class, name, db, key }: Event<'_>) {
        // An outline has no type, so the key's shard finds that out.
        if class != Class::TypeChanged {
            let class = (class as u16).to_le_bytes();
            let events = self.events.entry((db, key.to_vec())).or_default();
            events.reserve_exact(usize::from(events.is_empty()));
            events.push((class, name.into()));
        }
    }
}
