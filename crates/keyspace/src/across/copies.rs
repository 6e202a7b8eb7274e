//! Runs a command on copies of its keys, and writes back those that it has changed.

use std::collections::{BTreeMap, BTreeSet};

use resp::Reply;

use super::plan::key_indexes;
use super::remote::{Interrupted, Remote, Sent};
use crate::command::{Flags, Group, KeyAccess, lookup};
use crate::entry::EntryWriter;
use crate::events::{Class, Event};
use crate::generic::{has_key_patterns, pattern_keys};
use crate::keyspace::{Call, Clock, Keyspace, Observer};
use crate::locks;
use crate::unit::{decode_one_key, encode_one_key};

/// Database and name.
type Key = (u8, Vec<u8>);

/// How much of a key is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Depth {
    /// Whether it exists, and its expiry: the command only replaces it.
    Outline,
    Whole,
}

/// `scratch` is an empty keyspace, and stays so.
pub(super) fn run(remote: &mut Remote, call: &Call<'_>, scratch: &Keyspace, now_ms: u64) -> Sent {
    let mut copies = Copies { scratch, keys: BTreeMap::new() };
    copies.fetch(remote, named_keys(call, scratch))?;
    if has_key_patterns(call) {
        let keys = scratch.look(call, |view| pattern_keys(view, call.args));
        copies
            .fetch(remote, keys.into_iter().map(|key| ((call.db, key), Depth::Whole)).collect())?;
    }
    let (reply, changes) = remote.at_its_time(call.args, |args| {
        let command = lookup(args).expect("it is the call's, or an internal one");
        run_here(&Call { command, args, db: call.db }, scratch, now_ms)
    });
    // RENAME takes no memory in one Redis, but here it moves a value to another shard. No client expects that it
    // fails after the earlier commands of its transaction, so those are refused with it.
    if remote.shards.state().is_full
        && !changes.keys.is_empty()
        && !call.command.spec.flags.has(Flags::DENYOOM)
    {
        remote.lacks_memory = true;
        return Err(Interrupted);
    }
    let mut parts = EntryWriter::default();
    for key @ (db, name) in &changes.keys {
        let value = scratch.copy(*db, name).as_ref().map(encode_one_key).unwrap_or_default();
        let mut args: Vec<&[u8]> = vec![b"ringfort.put", name, &value];
        for (_, class, event) in changes.events.iter().filter(|(of, ..)| of == key) {
            args.extend([&class[..], event.as_bytes()]);
        }
        parts.command(*db, &args);
    }
    drop(copies);
    remote.send(parts).map(|_| reply)
}

/// The reply of a command that changes nothing if its keys do not exist.
pub(super) fn dry_run(call: &Call<'_>, scratch: &Keyspace, now_ms: u64) -> Reply<'static> {
    let (reply, changes) = run_here(call, scratch, now_ms);
    assert!(changes.keys.is_empty(), "{} has created a key", call.command.spec.name);
    reply
}

fn run_here(call: &Call<'_>, scratch: &Keyspace, now_ms: u64) -> (Reply<'static>, Changes) {
    let (mut reply, mut changes) = (Reply::Null, Changes::default());
    let clock = Clock { now_ms, seed: scratch.last_seed() };
    scratch.write(&[*call], clock, &mut changes, &mut |answer| reply = answer.into_owned());
    (reply, changes)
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

/// The keys that may be in the scratch keyspace, until this is dropped.
struct Copies<'k> {
    scratch: &'k Keyspace,
    keys: BTreeMap<Key, Depth>,
}

impl Copies<'_> {
    fn fetch(&mut self, remote: &mut Remote, mut keys: BTreeMap<Key, Depth>) -> Sent<()> {
        keys.retain(|key, depth| self.keys.get(key) < Some(depth));
        let bytes_max = remote.bytes_left.unwrap_or(0).to_string();
        let mut parts = EntryWriter::default();
        for ((db, name), depth) in &keys {
            match depth {
                Depth::Outline => parts.command(*db, &[b"ringfort.outline", name]),
                Depth::Whole => {
                    parts.command(*db, &[b"ringfort.export", name, bytes_max.as_bytes()])
                }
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
                Ok(Some(packed)) => self.scratch.insert_packed(key.0, &key.1, packed),
                Err(_) => return remote.spend(usize::MAX),
            }
            self.keys.insert(key, depth);
        }
        Ok(())
    }
}

impl Drop for Copies<'_> {
    fn drop(&mut self) {
        self.keys.keys().for_each(|(db, name)| drop(self.scratch.remove_packed(*db, name)));
    }
}

/// What a command did to the copies.
#[derive(Default)]
struct Changes {
    keys: BTreeSet<Key>,
    /// Each with its class as two bytes, and its name.
    events: Vec<(Key, [u8; 2], String)>,
}

impl Observer for Changes {
    fn touched(&mut self, db: u8, _: u16, key: &[u8]) {
        self.keys.insert((db, key.to_vec()));
    }

    fn notify(&mut self, Event { class, name, db, key }: Event<'_>) {
        // An outline has no type, so the key's shard finds that out.
        if class != Class::TypeChanged {
            let class = (class as u16).to_le_bytes();
            self.events.push(((db, key.to_vec()), class, name.into()));
        }
    }
}
