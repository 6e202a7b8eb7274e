//! Commands that combine keys of several slots (SMOVE, RENAME, SUNIONSTORE): the importer runs them on copies of
//! the keys, and writes the results slot by slot.
//!
//! The last key is written first. Commands that move data name the source before the destination, so after an
//! interruption the source key is intact and the command can be repeated.

use std::collections::BTreeSet;

use bytes::Bytes;
use keyspace::slot::slot_of;
use keyspace::{Call, Clock, ImportedCommands, Keyspace, Observer};
use redis_source::Command;
use resp::{Reply, Value};

use super::plan::SlotCommand;
use super::target::Target;
use crate::error::Result;

/// The writes that have the effect of `command`, in this order; `None`: it fails here. `now_ms` is the time of the
/// epoch's commands.
pub(super) async fn split(
    target: &Target,
    command: &Command,
    now_ms: u64,
) -> Result<Option<Vec<SlotCommand>>> {
    let words: Vec<&[u8]> = command.args.iter().map(|arg| &arg[..]).collect();
    let database = u8::try_from(command.database).expect("the plan has checked it");
    let row = keyspace::lookup(&words).expect("the plan has found it");
    if let Some(element) = MovedElement::of(row.spec.name, &words) {
        return element.split(target, database, now_ms).await;
    }
    let mut keys: Vec<&[u8]> = Vec::new();
    let found = row.spec.key_indexes(&words, &mut |index| keys.push(words[index]));
    found.expect("the plan has found them");
    let copies = Keyspace::new(1);
    for (key, copy) in keys.iter().zip(fetch(target, database, &keys, now_ms).await?) {
        if let Some((payload, expires_at_ms)) = copy
            && run(&copies, now_ms, &restore(key, expires_at_ms, &payload)).is_none()
        {
            return Ok(None);
        }
    }
    let written = run(&copies, now_ms, &words.iter().map(|word| word.to_vec()).collect::<Vec<_>>());
    let Some(written) = written else { return Ok(None) };
    let writes = keys.iter().rev().filter(|key| written.0.contains(**key)).map(|key| {
        let args = match read(&copies, now_ms, key) {
            Some((payload, expires_at_ms)) => restore(key, expires_at_ms, &payload),
            None => vec![b"DEL".to_vec(), key.to_vec()],
        };
        let args = args.into_iter().map(Bytes::from).collect();
        SlotCommand { slot: slot_of(key), database, databases: Vec::new(), args }
    });
    let (mut seen, mut unique) = (BTreeSet::new(), Vec::new());
    unique.extend(writes.filter(|write| seen.insert(write.args[1].clone())));
    Ok(Some(unique))
}

/// A command that takes one element from a list or set and adds it to another one.
struct MovedElement<'a> {
    source: &'a [u8],
    destination: &'a [u8],
    /// Reads the element or, for a set, whether it is there.
    read: Vec<&'a [u8]>,
    /// Adds the element, which follows.
    add: [&'a [u8]; 2],
    /// Removes it from the source.
    remove: Vec<&'a [u8]>,
    /// The element, if the command names it.
    named: Option<&'a [u8]>,
}

impl<'a> MovedElement<'a> {
    fn of(name: &str, words: &[&'a [u8]]) -> Option<MovedElement<'a>> {
        let (from_left, to_left) = match (name, words) {
            ("smove", &[_, source, destination, member]) => {
                return Some(MovedElement {
                    source,
                    destination,
                    read: vec![b"SISMEMBER", source, member],
                    add: [b"SADD", destination],
                    remove: vec![b"SREM", source, member],
                    named: Some(member),
                });
            }
            ("rpoplpush", [_, _, _]) => (false, true),
            ("lmove", [_, _, _, from, to]) => {
                (from.eq_ignore_ascii_case(b"left"), to.eq_ignore_ascii_case(b"left"))
            }
            _ => return None,
        };
        let (source, destination) = (words[1], words[2]);
        Some(MovedElement {
            source,
            destination,
            read: vec![b"LINDEX", source, if from_left { b"0" } else { b"-1" }],
            add: [if to_left { b"LPUSH" } else { b"RPUSH" }, destination],
            remove: vec![if from_left { b"LPOP" } else { b"RPOP" }, source],
            named: None,
        })
    }

    /// The writes, the destination first.
    async fn split(
        self,
        target: &Target,
        database: u8,
        now_ms: u64,
    ) -> Result<Option<Vec<SlotCommand>>> {
        let mut question = ImportedCommands::new(0, now_ms);
        question.push(0, &self.read);
        let reads = vec![(slot_of(self.source), database, question)];
        let reply = target.read(reads).await?.pop().and_then(|mut replies| replies.pop());
        let element = match (reply, self.named) {
            (Some(Value::Integer(1)), Some(member)) => Bytes::copy_from_slice(member),
            (Some(Value::Bulk(element)), None) => element,
            // This command may already have run, and later ones may have removed the element.
            _ => return Ok(None),
        };
        let write = |key: &[u8], args: &[&[u8]]| SlotCommand {
            slot: slot_of(key),
            database,
            databases: Vec::new(),
            args: args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect(),
        };
        let [add, destination] = self.add;
        Ok(Some(vec![
            write(self.destination, &[add, destination, &element]),
            write(self.source, &self.remove),
        ]))
    }
}

/// A value as DUMP returns it, and when it expires; 0: never.
pub(super) type Dump = (Vec<u8>, u64);

/// Reads keys from the cluster, also those that have expired by now but not at the source.
pub(super) async fn fetch(
    target: &Target,
    database: u8,
    keys: &[&[u8]],
    now_ms: u64,
) -> Result<Vec<Option<Dump>>> {
    let requests = keys.iter().map(|key| {
        let mut commands = ImportedCommands::new(0, now_ms);
        commands.push(0, &[b"DUMP", *key]);
        commands.push(0, &[b"PEXPIRETIME", *key]);
        (slot_of(key), database, commands)
    });
    let replies = target.read(requests.collect()).await?;
    let copies = replies.into_iter().map(|replies| match &replies[..] {
        [Value::Bulk(payload), Value::Integer(expires_at_ms)] => {
            Some((payload.to_vec(), u64::try_from(*expires_at_ms).unwrap_or(0)))
        }
        _ => None,
    });
    Ok(copies.collect())
}

/// The arguments that restore a copy.
pub(super) fn restore(key: &[u8], expires_at_ms: u64, payload: &[u8]) -> Vec<Vec<u8>> {
    let expires_at_ms = expires_at_ms.to_string();
    let words: [&[u8]; 6] =
        [b"RESTORE", key, expires_at_ms.as_bytes(), payload, b"REPLACE", b"ABSTTL"];
    words.map(<[u8]>::to_vec).into()
}

fn read(copies: &Keyspace, now_ms: u64, key: &[u8]) -> Option<Dump> {
    let read = |name: &'static [u8]| {
        let (args, mut answer) = ([name, key], Reply::Null);
        let command = keyspace::lookup(&args).expect("the keyspace has it");
        copies.read(&[Call { command, args: &args, db: 0 }], now_ms, &mut |reply| {
            answer = reply.into_owned();
        });
        answer
    };
    match (read(b"DUMP"), read(b"PEXPIRETIME")) {
        (Reply::Bulk(payload), Reply::Integer(expires_at_ms)) => {
            Some((payload.into_owned(), u64::try_from(expires_at_ms).unwrap_or(0)))
        }
        _ => None,
    }
}

/// The keys that a command has written.
#[derive(Default)]
struct Written(BTreeSet<Vec<u8>>);

impl Observer for Written {
    fn touched(&mut self, _: u8, _: u16, key: &[u8]) {
        self.0.insert(key.to_vec());
    }
}

/// `None`: it has failed.
fn run(copies: &Keyspace, now_ms: u64, args: &[Vec<u8>]) -> Option<Written> {
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let command = keyspace::lookup(&args).expect("it was looked up before");
    let mut written = Written::default();
    let calls = [Call { command, args: &args, db: 0 }];
    let mut has_failed = false;
    copies.write(&calls, Clock { now_ms, seed: 1 }, &mut written, &mut |reply| {
        has_failed = matches!(reply, Reply::Error(_))
    });
    (!has_failed).then_some(written)
}
