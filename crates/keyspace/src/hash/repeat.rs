//! How a follower (PSYNC) repeats the commands on expiring fields.
//!
//! It gets only HSET, HDEL, HPERSIST and HPEXPIREAT, which Redis and Valkey have alike. The last two are sent only for
//! fields that expire, so an older follower stays as long as none does.

use std::collections::BTreeMap;

use resp::Reply;

use super::{Hash, HashRef};
use crate::command::Args;
use crate::psync::{Commands, Executed, command};

/// The commands that give these fields the values and expiries that they have in `hash`, or delete them.
pub(crate) fn fields_of(
    hash: Option<HashRef<'_>>,
    key: &[u8],
    names: impl Iterator<Item = impl AsRef<[u8]>>,
    now_ms: u64,
) -> Commands {
    let mut changes = Changes::default();
    for name in names {
        let name = name.as_ref();
        match hash.and_then(|hash| hash.field(name, now_ms)) {
            None => changes.deleted.push(name.to_vec()),
            Some(field) => {
                changes.set.extend([name.to_vec(), field.value.to_bytes().into_owned()]);
                if let Some(at_ms) = field.expires_at_ms {
                    changes.by_expiry.entry(at_ms).or_default().push(name.to_vec());
                }
            }
        }
    }
    changes.into_commands(key)
}

/// [`fields_of`] the hash that a command has changed.
pub(super) fn fields<'n>(
    executed: &Executed<'_>,
    names: impl Iterator<Item = &'n [u8]>,
) -> Option<Commands> {
    let key = executed.args[1];
    let hash = executed.view.peek(key).and_then(|found| found.data::<Hash>().ok());
    Some(fields_of(hash, key, names, executed.now_ms))
}

/// The fields at the end of a command for which its reply has a value or a positive number: those that it may have
/// changed.
pub(super) fn changed_fields<'e>(
    executed: &Executed<'e>,
) -> Option<impl Iterator<Item = &'e [u8]> + use<'e>> {
    let Reply::Array(replies) = executed.reply else { return None };
    let names: Args<'e> = &executed.args[executed.args.len().checked_sub(replies.len())?..];
    let is_changed = |reply: &Reply<'_>| !reply.is_null() && !matches!(reply, Reply::Integer(..=0));
    Some(
        names
            .iter()
            .zip(replies)
            .filter(move |(_, reply)| is_changed(reply))
            .map(|(name, _)| *name),
    )
}

/// For commands that set the expiry of fields, or delete them. Values are not sent.
pub(super) fn expiries(executed: &Executed<'_>) -> Option<Commands> {
    let (key, mut changes) = (executed.args[1], Changes::default());
    let hash = executed.view.peek(key).and_then(|found| found.data::<Hash>().ok());
    for name in changed_fields(executed)? {
        let field = hash.and_then(|hash| hash.field(name, executed.now_ms));
        let names = match field.map(|field| field.expires_at_ms) {
            None => &mut changes.deleted,
            Some(None) => &mut changes.persisted,
            Some(Some(at_ms)) => changes.by_expiry.entry(at_ms).or_default(),
        };
        names.push(name.to_vec());
    }
    Some(changes.into_commands(key))
}

#[derive(Default)]
struct Changes {
    /// Names, each followed by its value.
    set: Vec<Vec<u8>>,
    deleted: Vec<Vec<u8>>,
    persisted: Vec<Vec<u8>>,
    by_expiry: BTreeMap<u64, Vec<Vec<u8>>>,
}

impl Changes {
    fn into_commands(self, key: &[u8]) -> Commands {
        let mut commands = Vec::new();
        let mut push = |start: &[&[u8]], rest: Vec<Vec<u8>>| {
            if !rest.is_empty() {
                commands.push(command(start).into_iter().chain(rest).collect());
            }
        };
        push(&[b"HSET", key], self.set);
        push(&[b"HDEL", key], self.deleted);
        let count = self.persisted.len().to_string();
        push(&[b"HPERSIST", key, b"FIELDS", count.as_bytes()], self.persisted);
        for (at_ms, names) in self.by_expiry {
            let (time, count) = (at_ms.to_string(), names.len().to_string());
            push(&[b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", count.as_bytes()], names);
        }
        commands
    }
}
