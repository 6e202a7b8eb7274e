//! Reads the source's keys again, all or some of them, to compare a copy with them.

use std::collections::VecDeque;

use bytes::Bytes;
use keyspace::{Call, Clock, Keyspace, NoObserver, lookup};
use resp::Reply;

use crate::{Endpoint, Keys, SourceError};

pub use crate::keys::Entry;

/// A batch is complete once it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// How many random names are asked for at once.
const SAMPLE_COUNT: u64 = 100;

/// Which keys to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// All keys. Some may come twice, if the source has writes.
    All,
    /// This many random keys; some may come twice.
    Sample(u64),
}

/// Reads keys in batches.
pub struct KeyReader {
    keys: Keys,
    /// The remaining work in each database.
    parts: VecDeque<Part>,
    /// Keys of the first part whose values have not been read yet.
    names: Vec<Bytes>,
}

struct Part {
    database: u32,
    /// `None`: all names were read.
    next: Option<Next>,
}

enum Next {
    Cursor(String),
    Random(u64),
}

impl KeyReader {
    /// Connects to the source.
    pub async fn connect(endpoint: &Endpoint, extent: Extent) -> Result<KeyReader, SourceError> {
        let mut keys = Keys::open(endpoint).await?;
        let databases = keys.databases().await?;
        let total: u64 = databases.iter().map(|(_, keys)| keys).sum();
        let parts = databases.into_iter().map(|(database, keys)| {
            let next = match extent {
                Extent::All => Next::Cursor("0".into()),
                Extent::Sample(count) if total <= count => Next::Cursor("0".into()),
                // Each key has the same chance.
                Extent::Sample(count) => Next::Random((count * keys).div_ceil(total.max(1))),
            };
            Part { database, next: Some(next) }
        });
        Ok(KeyReader { keys, parts: parts.collect(), names: Vec::new() })
    }

    /// The next keys; `None`: these were all.
    pub async fn next(&mut self) -> Result<Option<Vec<Entry>>, SourceError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(part) = self.parts.front_mut()
        {
            if !self.names.is_empty() {
                let values = self.keys.values(part.database, &mut self.names).await?;
                let values = values.into_iter().filter_map(|(_, entry)| entry);
                for entry in values {
                    bytes += entry.key.len() + entry.payload.len() + size_of::<Entry>();
                    batch.push(entry);
                }
                continue;
            }
            match &mut part.next {
                Some(Next::Cursor(cursor)) => {
                    (*cursor, self.names) = self.keys.scan(part.database, cursor).await?;
                    if cursor == "0" {
                        part.next = None;
                    }
                }
                Some(Next::Random(left)) => {
                    let count = (*left).min(SAMPLE_COUNT);
                    self.names = self.keys.random(part.database, count as usize).await?;
                    *left -= count;
                    if *left == 0 || self.names.is_empty() {
                        part.next = None;
                    }
                }
                None => drop(self.parts.pop_front()),
            }
        }
        Ok((!batch.is_empty()).then_some(batch))
    }
}

/// Compares values of different servers. Holds a keyspace of its own, so use one for many values.
pub struct ValueComparison(Keyspace);

/// A value without its encoding. Unordered types are sorted.
#[derive(PartialEq)]
struct Content {
    kind: Reply<'static>,
    parts: Vec<Reply<'static>>,
}

impl Default for ValueComparison {
    fn default() -> ValueComparison {
        ValueComparison(Keyspace::new(1))
    }
}

/// Fields of XINFO that differ between equal streams: storage details and consumer activity.
const STREAM_DETAILS: [&[u8]; 4] =
    [b"radix-tree-keys", b"radix-tree-nodes", b"seen-time", b"active-time"];

impl ValueComparison {
    /// Whether two payloads of DUMP hold the same value. Encodings do not matter, nor does order
    /// where the type has none. `None`: one of them cannot be loaded.
    pub fn is_same(&self, left: &[u8], right: &[u8]) -> Option<bool> {
        // The usual case if both servers have the same version.
        if left == right {
            return Some(true);
        }
        Some(self.content(left)? == self.content(right)?)
    }

    fn content(&self, payload: &[u8]) -> Option<Content> {
        let loaded = self.run(&[b"RESTORE", b"k", b"0", payload, b"REPLACE"]);
        if matches!(loaded, Reply::Error(_)) {
            return None;
        }
        let kind = self.run(&[b"TYPE", b"k"]);
        let is = |name: &str| kind == Reply::Status(name.into());
        let parts = if is("set") {
            let mut members = items(self.run(&[b"SMEMBERS", b"k"]));
            members.sort_by_cached_key(text);
            members
        } else if is("zset") {
            // Scores are compared as numbers: only the large encoding keeps the sign of a zero.
            vec![self.run(&[b"ZRANGE", b"k", b"0", b"-1", b"WITHSCORES"])]
        } else if is("hash") {
            self.fields()
        } else if is("stream") {
            vec![without_details(self.run(&[b"XINFO", b"STREAM", b"k", b"FULL", b"COUNT", b"0"]))]
        } else if let Reply::Array(registers) = self.run(&[b"PFDEBUG", b"GETREG", b"k"]) {
            // The string of a HyperLogLog also has an encoding, and perhaps its last estimate.
            registers
        } else {
            vec![self.run(&[b"DUMP", b"k"])]
        };
        Some(Content { kind, parts })
    }

    /// A hash' fields, each with its value and its expiry, in order.
    fn fields(&self) -> Vec<Reply<'static>> {
        let fields = items(self.run(&[b"HGETALL", b"k"]));
        let names: Vec<Vec<u8>> = fields.iter().step_by(2).map(text).collect();
        let count = names.len().to_string();
        let mut args: Vec<&[u8]> = vec![b"HPEXPIRETIME", b"k", b"FIELDS", count.as_bytes()];
        args.extend(names.iter().map(|name| &name[..]));
        let expiries = items(self.run(&args));
        let mut all: Vec<(Vec<u8>, Reply<'static>)> = names
            .into_iter()
            .zip(fields.into_iter().skip(1).step_by(2).zip(expiries))
            .map(|(name, (value, expiry))| (name, Reply::Array(vec![value, expiry])))
            .collect();
        all.sort_by(|(left, _), (right, _)| left.cmp(right));
        all.into_iter().flat_map(|(name, rest)| [Reply::Bulk(name.into()), rest]).collect()
    }

    fn run(&self, args: &[&[u8]]) -> Reply<'static> {
        let command = lookup(args).expect("the command exists");
        let mut result = Reply::Null;
        // At time 1, no key or field has expired.
        let clock = Clock { now_ms: 1, seed: 1 };
        self.0.write(&[Call { command, args, db: 0 }], clock, &mut NoObserver, &mut |reply| {
            result = reply.into_owned();
        });
        result
    }
}

/// The elements of an array, a set or a map.
fn items(reply: Reply<'static>) -> Vec<Reply<'static>> {
    match reply {
        Reply::Array(items) | Reply::Set(items) => items,
        Reply::Map(pairs) | Reply::FlatPairs(pairs) => {
            pairs.into_iter().flat_map(|(key, value)| [key, value]).collect()
        }
        other => vec![other],
    }
}

fn text(reply: &Reply<'static>) -> Vec<u8> {
    match reply {
        Reply::Bulk(bytes) => bytes.to_vec(),
        Reply::BulkInteger(number) => number.to_string().into_bytes(),
        _ => Vec::new(),
    }
}

fn without_details(reply: Reply<'static>) -> Reply<'static> {
    match reply {
        Reply::Array(items) => Reply::Array(items.into_iter().map(without_details).collect()),
        Reply::Map(pairs) => {
            let kept =
                pairs.into_iter().filter(|(key, _)| !STREAM_DETAILS.contains(&&text(key)[..]));
            Reply::Map(kept.map(|(key, value)| (key, without_details(value))).collect())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorted_sets_differ_by_members_and_scores_but_not_by_the_sign_of_zero() {
        let values = ValueComparison::default();
        let dump = |score: &str, member: &str| {
            values.run(&[b"DEL", b"k"]);
            // The long member gives it the large encoding.
            values.run(&[b"ZADD", b"k", b"9", &[b'x'; 100], score.as_bytes(), member.as_bytes()]);
            text(&values.run(&[b"DUMP", b"k"]))
        };
        let zero = dump("0", "a");
        assert_ne!(zero, dump("-0", "a"));
        assert_eq!(values.is_same(&zero, &dump("-0", "a")), Some(true));
        assert_eq!(values.is_same(&zero, &dump("5e-324", "a")), Some(false));
        assert_eq!(values.is_same(&zero, &dump("0", "b")), Some(false));
    }
}
