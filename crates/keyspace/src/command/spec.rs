//! The row of a command: everything about it but its handler. A new command needs no line outside of its row.

use super::{
    AccessRule, Arg, Args, ChannelArgs, Coverage, DataCopy, Due, Flags, KeyAccess, Keys, Level,
    Misses, NeededLevel,
};
use crate::across::Spread;
use crate::budget::{ARGUMENT_WORK_BYTES, ELEMENT_BYTES, MANY_ARGUMENTS};
use crate::events::Events;
use crate::psync::Repeat;
use crate::slot::slot_of;
use crate::slot_ranges::decode_slots;

/// The number of a command or subcommand: unique in the process, from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommandId(pub u16);

/// Redis' command groups (`COMMAND DOCS` "group").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Commands on keys of any type.
    Generic,
    /// Strings.
    String,
    /// Bitmaps, which are strings.
    Bitmap,
    /// HyperLogLogs, which are strings.
    HyperLogLog,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Hashes.
    Hash,
    /// Sorted sets.
    SortedSet,
    /// Geographic positions, which are sorted sets.
    Geo,
    /// Streams.
    Stream,
    /// Bloom filters.
    Bloom,
    /// Count-min sketches.
    CountMin,
    /// Top-k lists.
    TopK,
    /// T-digests.
    Tdigest,
    /// Cuckoo filters.
    Cuckoo,
    /// Connection commands.
    Connection,
    /// Server commands.
    Server,
    /// Cluster commands.
    Cluster,
    /// Commands by which clients find a master.
    Sentinel,
    /// MULTI, EXEC, DISCARD, WATCH and UNWATCH.
    Transactions,
    /// Publishing and subscribing.
    PubSub,
    /// Functions and scripts.
    Scripting,
    /// JSON documents.
    Json,
    /// Indexes and searches.
    Search,
}

/// The metadata of a command; used for data commands and for the server's own.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// In lower case, and without the container's name for a subcommand (`encoding`).
    pub name: &'static str,
    /// Its group.
    pub group: Group,
    /// The Redis version that introduced it.
    pub since: &'static str,
    /// Its time complexity, for `COMMAND DOCS`.
    pub complexity: &'static str,
    /// One sentence.
    pub summary: &'static str,
    /// Number of arguments, the name included; if negative, the minimum.
    pub arity: i32,
    /// Where its keys are.
    pub keys: Keys,
    /// Its flags.
    pub flags: Flags,
    /// Its arguments.
    pub args: &'static [Arg],
    /// How it accesses its keys.
    pub access: AccessRule,
    /// The keyspace notifications of a write.
    pub events: Events,
    /// The keys for which it sends `keymiss` if they do not exist.
    pub misses: Misses,
    /// The data that it covers: its keys, a database, or scripts.
    pub coverage: Coverage,
    /// How it runs on keys of several shards.
    pub spread: Spread,
    /// The channels that it publishes or subscribes to.
    pub channels: ChannelArgs,
    /// The arguments that hold a password, which MONITOR and the slow log do not show.
    pub secrets: Option<fn(Args<'_>) -> std::ops::Range<usize>>,
    /// Returns an error if a cluster with this number of databases refuses these arguments.
    pub refused_in_cluster: Option<fn(Args<'_>, u8) -> Option<&'static str>>,
    /// If these arguments reach keys of any slot without naming them, returns the error for a cluster in which no
    /// shard has all slots.
    pub reaches_any_slot: Option<fn(Args<'_>) -> Option<&'static str>>,
    /// The feature level that it needs.
    pub needs_level: NeededLevel,
    /// How a Redis that follows by PSYNC repeats it.
    pub repeat: Repeat,
    /// For a command that may block: when it may find something although none of its keys has changed.
    pub due: Option<Due>,
    /// For a write, or a command that may block: how much it returns of data that stay.
    pub copy: Option<DataCopy>,
    /// Redis' tips for clients that send it to several nodes or compare its replies.
    pub tips: &'static [&'static str],
    /// Its ACL categories, if they do not follow from group and flags.
    pub categories: Option<&'static [&'static str]>,
    /// Set when the row is registered.
    pub id: CommandId,
}

impl Spec {
    /// Defaults for the fields that few commands need.
    pub const BASE: Spec = Spec {
        name: "",
        group: Group::Generic,
        since: "",
        complexity: "",
        summary: "",
        arity: 0,
        keys: Keys::None,
        flags: Flags::NONE,
        args: &[],
        access: AccessRule::ByFlags,
        events: Events::NONE,
        misses: Misses::OfReads,
        coverage: Coverage::Keys,
        spread: Spread::Copies,
        channels: ChannelArgs::None,
        secrets: None,
        refused_in_cluster: None,
        reaches_any_slot: None,
        needs_level: None,
        repeat: Repeat::Values,
        due: None,
        copy: None,
        tips: &[],
        categories: None,
        id: CommandId(0),
    };

    /// The same row with these tips, for rows that a function makes.
    pub const fn with_tips(self, tips: &'static [&'static str]) -> Spec {
        Spec { tips, ..self }
    }

    /// The same row, repeated in this way.
    pub(crate) const fn with_repeat(self, repeat: Repeat) -> Spec {
        Spec { repeat, ..self }
    }

    /// The same row with these notifications.
    pub(crate) const fn with_events(self, events: Events) -> Spec {
        Spec { events, ..self }
    }

    /// Calls `found` with the index of each key in `args`, which must have passed the arity check.
    /// Fails if the arguments are malformed (a bad count): then nothing is locked, and the handler
    /// runs only to return Redis' exact error.
    pub fn key_indexes(
        &self,
        args: Args<'_>,
        found: &mut dyn FnMut(usize),
    ) -> Result<(), &'static str> {
        self.keys.indexes(args, found)
    }

    /// How these arguments access the key with this ordinal.
    pub fn key_access(&self, args: Args<'_>, ordinal: usize) -> KeyAccess {
        match self.access {
            AccessRule::ByOptions(access, _) => access(args),
            rule => rule.of_key(self.flags, ordinal),
        }
    }

    /// Calls `found` with the slot of each key, as [`Spec::key_indexes`] does, or with each slot
    /// that the arguments list if the command has [`Flags::NAMES_SLOTS`].
    pub fn slots(&self, args: Args<'_>, found: &mut dyn FnMut(u16)) -> Result<(), &'static str> {
        if self.flags.has(Flags::NAMES_SLOTS) {
            let ranges = decode_slots(args[1]).ok_or("ERR malformed slots")?;
            ranges.into_iter().flat_map(|(first, last)| first..=last).for_each(found);
            return Ok(());
        }
        self.key_indexes(args, &mut |index| found(slot_of(args[index])))
    }

    /// The feature level that these arguments need. Too few or too many need none, since every version
    /// refuses them.
    pub fn level(&self, args: Args<'_>) -> Level {
        let needs_level = self.needs_level.filter(|_| self.accepts(args.len()));
        needs_level.map_or(0, |level| level(args))
    }

    /// Whether these arguments need a higher feature level than `level`.
    #[inline]
    pub fn is_too_new(&self, args: Args<'_>, level: Level) -> bool {
        // Almost all clusters have the highest level. There, no command pays for its options.
        level < base::level::MAX && self.level(args) > level
    }

    /// Whether a request with this write may have long replies, and so is measured before the log.
    #[inline]
    pub fn is_measured(&self, args: Args<'_>) -> bool {
        self.flags.has(Flags::EXPOSES) || self.copies_data(args)
    }

    /// Whether it has a [`DataCopy`] with these arguments.
    #[inline]
    pub fn copies_data(&self, args: Args<'_>) -> bool {
        self.copy.is_some_and(|copy| self.accepts(args.len()) && (copy.applies)(args))
    }

    /// Whether its time depends on little more than the number of its arguments.
    pub fn is_short(&self) -> bool {
        self.flags.has(Flags::FAST) || self.complexity == "O(1)"
    }

    /// How many of these arguments may be stored as elements: those after the key of a command that adds data.
    #[inline]
    pub fn elements(&self, args: &[&[u8]]) -> usize {
        if self.flags.has(Flags::DENYOOM) { args.len().saturating_sub(2) } else { 0 }
    }

    /// What a replica that runs the command needs for these arguments, beside their bytes.
    #[inline]
    pub fn replica_bytes(&self, args: &[&[u8]]) -> usize {
        match args.len() {
            ..MANY_ARGUMENTS => self.elements(args) * ELEMENT_BYTES,
            count if self.flags.has(Flags::BULK) || self.flags.has(Flags::INTERNAL) => {
                count * ELEMENT_BYTES
            }
            count => count * ARGUMENT_WORK_BYTES,
        }
    }

    /// Whether the arity allows `count` arguments, the name included.
    pub fn accepts(&self, count: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity >= 0 { count == wanted } else { count >= wanted }
    }
}
