//! The sizes at which collections change their encodings, under Redis' names
//! (`hash-max-listpack-entries` and so on).
//!
//! They are part of the replicated state: the encoding determines the order of elements, and so
//! which ones are picked at random. Every replica must therefore change a limit at the same
//! command. A node whose configuration file sets other values proposes `ringfort.configure`.

use std::sync::atomic::{AtomicI64, Ordering};

use resp::Reply;

use crate::access::Txn;
use crate::argument::integer;
use crate::command::level::{Level, REDIS_8};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Run, Spec};
use crate::keyspace::Keyspace;
use crate::psync::Repeat;

/// One limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The most fields of a listpack hash.
    HashEntries,
    /// The most bytes of a field or value in a listpack hash.
    HashValue,
    /// The size of a list's node: a number of elements if positive; -1 to -5 for 4 KiB to 64 KiB.
    ListSize,
    /// Accepted for compatibility; nodes are never compressed.
    ListCompress,
    /// The most members of an intset.
    IntsetEntries,
    /// The most members of a listpack set.
    SetEntries,
    /// The most bytes of a member of a listpack set.
    SetValue,
    /// The most members of a listpack sorted set.
    ZsetEntries,
    /// The most bytes of a member of a listpack sorted set.
    ZsetValue,
    /// The most bytes of a stream's node.
    StreamBytes,
    /// The most entries of a stream's node.
    StreamEntries,
    /// The most bytes of a sparse HyperLogLog.
    HllSparse,
}

/// A limit's names and range.
#[derive(Clone, Copy, Debug)]
pub struct LimitRow {
    /// The limit.
    pub limit: Limit,
    /// The setting's name.
    pub name: &'static str,
    /// Its name before Redis 7, if that was different.
    pub alias: Option<&'static str>,
    /// Redis' default.
    pub default: i64,
    /// The smallest value.
    pub min: i64,
    /// The largest value.
    pub max: i64,
    /// One sentence for the docs.
    pub about: &'static str,
}

const COUNT: usize = 12;

/// The limits that configuration files set last, in the order of [`LIMITS`]; `None`: not set yet.
pub(crate) type ConfiguredLimits = [Option<i64>; COUNT];

/// More than anyone needs; keeps sums far from overflow.
const MANY: i64 = 1 << 40;

/// Every limit, in the order of [`Limit`].
pub static LIMITS: [LimitRow; COUNT] = [
    LimitRow {
        limit: Limit::HashEntries,
        name: "hash-max-listpack-entries",
        alias: Some("hash-max-ziplist-entries"),
        default: 512,
        min: 0,
        max: MANY,
        about: "Fields above which a hash is converted from a listpack to a hashtable.",
    },
    LimitRow {
        limit: Limit::HashValue,
        name: "hash-max-listpack-value",
        alias: Some("hash-max-ziplist-value"),
        default: 64,
        min: 0,
        max: MANY,
        about: "Bytes of a field or value above which a hash is converted to a hashtable.",
    },
    LimitRow {
        limit: Limit::ListSize,
        name: "list-max-listpack-size",
        alias: Some("list-max-ziplist-size"),
        default: -2,
        min: i32::MIN as i64,
        max: i32::MAX as i64,
        about: "Size of a list's node: elements if positive; -1 to -5 are 4, 8, 16, 32 and 64 KiB.",
    },
    LimitRow {
        limit: Limit::ListCompress,
        name: "list-compress-depth",
        alias: None,
        default: 0,
        min: 0,
        max: i32::MAX as i64,
        about: "Accepted for compatibility with Redis; nodes are never compressed.",
    },
    LimitRow {
        limit: Limit::IntsetEntries,
        name: "set-max-intset-entries",
        alias: None,
        default: 512,
        min: 0,
        max: MANY,
        about: "Members above which a set of integers is converted from an intset.",
    },
    LimitRow {
        limit: Limit::SetEntries,
        name: "set-max-listpack-entries",
        alias: None,
        default: 128,
        min: 0,
        max: MANY,
        about: "Members above which a set is converted from a listpack to a hashtable.",
    },
    LimitRow {
        limit: Limit::SetValue,
        name: "set-max-listpack-value",
        alias: None,
        default: 64,
        min: 0,
        max: MANY,
        about: "Bytes of a member above which a set is converted to a hashtable.",
    },
    LimitRow {
        limit: Limit::ZsetEntries,
        name: "zset-max-listpack-entries",
        alias: Some("zset-max-ziplist-entries"),
        default: 128,
        min: 0,
        max: MANY,
        about: "Members above which a sorted set is converted from a listpack to a skiplist.",
    },
    LimitRow {
        limit: Limit::ZsetValue,
        name: "zset-max-listpack-value",
        alias: Some("zset-max-ziplist-value"),
        default: 64,
        min: 0,
        max: MANY,
        about: "Bytes of a member above which a sorted set is converted to a skiplist.",
    },
    LimitRow {
        limit: Limit::StreamBytes,
        name: "stream-node-max-bytes",
        alias: None,
        default: 4096,
        min: 0,
        max: MANY,
        about: "Maximum bytes of a stream's node; 0 is no limit.",
    },
    LimitRow {
        limit: Limit::StreamEntries,
        name: "stream-node-max-entries",
        alias: None,
        default: 100,
        min: 0,
        max: MANY,
        about: "Maximum entries of a stream's node; 0 is no limit.",
    },
    LimitRow {
        limit: Limit::HllSparse,
        name: "hll-sparse-max-bytes",
        alias: None,
        default: 3000,
        min: 0,
        max: MANY,
        about: "Bytes above which a HyperLogLog is converted from sparse to dense.",
    },
];

/// The values of all limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits([i64; COUNT]);

impl Default for Limits {
    fn default() -> Limits {
        Limits(std::array::from_fn(|index| LIMITS[index].default))
    }
}

impl Limits {
    /// Those with which every log begins: the defaults of 0.1.0.
    pub(crate) fn initial() -> Limits {
        Limits::default().with(Limit::HashEntries, 128).expect("it is in range")
    }

    /// Those after an entry that raises the feature level: newer defaults, unless another value was set.
    pub(crate) fn raised(self, from: Level, to: Level, configured: &ConfiguredLimits) -> Limits {
        let limit = Limit::HashEntries;
        let was_set =
            self.get(limit) != Limits::initial().get(limit) || configured[limit as usize].is_some();
        if from >= REDIS_8 || to < REDIS_8 || was_set {
            return self;
        }
        self.with(limit, Limits::default().get(limit)).expect("a default is in range")
    }

    /// A limit's value.
    pub fn get(&self, limit: Limit) -> i64 {
        self.0[limit as usize]
    }

    /// A limit that is never negative.
    pub(crate) fn size(&self, limit: Limit) -> usize {
        usize::try_from(self.get(limit)).unwrap_or(0)
    }

    /// The same with one limit changed, if its range allows the value.
    pub fn with(mut self, limit: Limit, value: i64) -> Option<Limits> {
        let row = &LIMITS[limit as usize];
        (row.min..=row.max).contains(&value).then(|| {
            self.0[limit as usize] = value;
            self
        })
    }

    /// All values, in the order of [`LIMITS`].
    pub(crate) fn values(&self) -> &[i64; COUNT] {
        &self.0
    }

    /// Limits from values in the order of [`LIMITS`]; `None` if one is out of range.
    pub(crate) fn from_values(values: &[i64]) -> Option<Limits> {
        if values.len() != COUNT {
            return None;
        }
        let mut limits = Limits::default();
        for (row, value) in LIMITS.iter().zip(values) {
            limits = limits.with(row.limit, *value)?;
        }
        Some(limits)
    }
}

impl Keyspace {
    /// An entry raises the feature level: defaults that are newer come into force where nothing else was set.
    pub fn raise_level(&self, from: Level, to: Level) {
        self.set_level(to);
        self.begin_time_jumps(from, to);
        self.set_limits(self.limits().raised(from, to, &self.configured_limits()));
    }
}

/// The current limits; only the one writer changes them.
pub(crate) struct SharedLimits([AtomicI64; COUNT]);

impl SharedLimits {
    pub(crate) fn new() -> SharedLimits {
        SharedLimits(Limits::initial().0.map(AtomicI64::new))
    }

    pub(crate) fn load(&self) -> Limits {
        Limits(std::array::from_fn(|index| self.0[index].load(Ordering::Relaxed)))
    }

    pub(crate) fn store(&self, limits: Limits) {
        for (place, value) in self.0.iter().zip(limits.0) {
            place.store(value, Ordering::Relaxed);
        }
    }
}

/// Sets limits, given as pairs of a setting's name and its value. As in Redis, existing collections
/// keep their encoding until the next write.
pub(crate) const SET_LIMITS: Command = Command {
    spec: Spec {
        name: "ringfort.limits",
        group: Group::Generic,
        since: "7.0.0",
        complexity: "O(N) for N limits",
        summary: "Sets the sizes at which collections change their encodings.",
        arity: -3,
        keys: Keys::None,
        flags: Flags::WRITE.and(Flags::INTERNAL).and(Flags::KEYLESS_DATA),
        args: &[Arg::new(
            "limit",
            ArgKind::Block(&[
                Arg::new("name", ArgKind::String),
                Arg::new("value", ArgKind::Integer),
            ]),
        )
        .multiple()],
        repeat: Repeat::NOTHING,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| set_limits(txn, args, |_, _| true)),
};

/// Sets the limits from a node's configuration file, except for those whose value in the file has
/// not changed since the last `ringfort.configure`. So restarting a node does not undo a later
/// CONFIG SET.
pub(crate) const CONFIGURE: Command = Command {
    spec: Spec {
        name: "ringfort.configure",
        summary: "Sets the limits whose value in the configuration file has changed.",
        repeat: Repeat::NOTHING,
        ..SET_LIMITS.spec
    },
    run: Run::Write(|txn, args| {
        let (mut configured, current) = (txn.configured_limits(), txn.limits());
        let reply = set_limits(txn, args, |limit, value| {
            let configured = &mut configured[limit as usize];
            // If the file has the current value, nothing changes and nothing is noted, so that the
            // files of other nodes have no effect either.
            let is_current = configured.is_some() && current.get(limit) == value;
            !is_current && configured.replace(value) != Some(value)
        });
        if reply == Reply::OK {
            txn.set_configured_limits(configured);
        }
        reply
    }),
};

fn set_limits(
    txn: &mut Txn<'_>,
    args: Args<'_>,
    mut should_set: impl FnMut(Limit, i64) -> bool,
) -> Reply<'static> {
    let mut limits = txn.limits();
    let (pairs, rest) = args[1..].as_chunks::<2>();
    for [name, value] in pairs {
        let row = LIMITS.iter().find(|row| row.name.as_bytes() == *name);
        let changed = row.zip(integer(value).ok()).and_then(|(row, value)| {
            let changed = limits.with(row.limit, value)?;
            Some(if should_set(row.limit, value) { changed } else { limits })
        });
        match changed {
            Some(changed) => limits = changed,
            None => return Reply::error("ERR unknown limit, or value out of range"),
        }
    }
    if !rest.is_empty() {
        return Reply::error("ERR a limit without a value");
    }
    txn.set_limits(limits);
    Reply::OK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_level_brings_newer_defaults_unless_a_value_was_set() {
        let entries = |limits: Limits| limits.get(Limit::HashEntries);
        let mut configured = ConfiguredLimits::default();
        let initial = Limits::initial();
        assert_eq!(entries(initial), 128);
        assert_eq!(initial.raised(0, REDIS_8, &configured), Limits::default());
        assert_eq!(entries(Limits::default()), 512);
        assert_eq!(entries(initial.raised(0, 1, &configured)), 128);
        assert_eq!(entries(initial.raised(REDIS_8, REDIS_8, &configured)), 128);
        let changed = initial.with(Limit::HashEntries, 100).expect("it is in range");
        assert_eq!(entries(changed.raised(0, REDIS_8, &configured)), 100);
        configured[Limit::HashEntries as usize] = Some(128);
        assert_eq!(entries(initial.raised(0, REDIS_8, &configured)), 128);
    }

    #[test]
    fn rows_are_in_the_order_of_the_enum() {
        for (index, row) in LIMITS.iter().enumerate() {
            assert_eq!(row.limit as usize, index, "{}", row.name);
            assert!((row.min..=row.max).contains(&row.default), "{}", row.name);
        }
    }
}
