//! What a command does to data: how it accesses its keys, and which other data it covers.

use super::{Args, Flags};

/// How a command accesses one key, as COMMAND INFO reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccess {
    /// Reads the value.
    Reads,
    /// Reads only metadata of the value, such as its type or size.
    ReadsMetadata,
    /// Reads the value and changes it.
    Modifies,
    /// Changes the value without returning any of it.
    Updates,
    /// Adds to the value.
    Inserts,
    /// Removes from the value.
    Deletes,
    /// Changes the value and removes from it, without returning any of it (XACKDEL).
    UpdatesAndDeletes,
    /// Removes from the value, and returns what it removed.
    Takes,
    /// Reads the value and adds to it.
    Merges,
    /// Reads the value, and may store something derived from it there (PFCOUNT).
    Caches,
    /// Replaces the value.
    Overwrites,
    /// Creates the key.
    Creates,
    /// Removes the key.
    Removes,
    /// Replaces the value, and may return the old one (SET).
    Exchanges,
    /// It is a channel with a slot, not a key.
    Channel,
}

impl KeyAccess {
    /// Redis' flags: first those for the key's entry in the database, then those for its value.
    pub const fn flags(self) -> &'static [&'static str] {
        match self {
            KeyAccess::Reads => &["RO", "access"],
            KeyAccess::ReadsMetadata => &["RO"],
            KeyAccess::Modifies => &["RW", "access", "update"],
            KeyAccess::Updates => &["RW", "update"],
            KeyAccess::Inserts => &["RW", "insert"],
            KeyAccess::Deletes => &["RW", "delete"],
            KeyAccess::UpdatesAndDeletes => &["RW", "update", "delete"],
            KeyAccess::Takes => &["RW", "access", "delete"],
            KeyAccess::Merges => &["RW", "access", "insert"],
            KeyAccess::Caches => &["RW", "access"],
            KeyAccess::Overwrites => &["OW", "update"],
            KeyAccess::Creates => &["OW", "insert"],
            KeyAccess::Removes => &["RM", "delete"],
            KeyAccess::Exchanges => &["RW", "access", "update", "variable_flags"],
            KeyAccess::Channel => &["not_key"],
        }
    }

    /// Whether it reads or returns the value.
    pub fn reads(self) -> bool {
        self.flags().contains(&"access")
    }

    /// Whether it changes or removes the value.
    pub fn writes(self) -> bool {
        self.flags().iter().any(|flag| ["insert", "update", "delete"].contains(flag))
    }
}

/// How a command accesses each of its keys.
#[derive(Clone, Copy, Debug)]
pub enum AccessRule {
    /// A write modifies all of them, another command reads them.
    ByFlags,
    /// It accesses all of them in this way.
    All(KeyAccess),
    /// The access to the first key, the second, and so on. The last one also applies to all further keys.
    Each(&'static [KeyAccess]),
    /// A function derives the access from the arguments. The second value is the access without options.
    ByOptions(fn(Args<'_>) -> KeyAccess, KeyAccess),
}

impl AccessRule {
    /// How the key with this ordinal is accessed if the command has no options.
    pub fn of_key(self, flags: Flags, ordinal: usize) -> KeyAccess {
        match self {
            AccessRule::ByFlags if flags.has(Flags::WRITE) => KeyAccess::Modifies,
            AccessRule::ByFlags => KeyAccess::Reads,
            AccessRule::All(access) | AccessRule::ByOptions(_, access) => access,
            AccessRule::Each(all) => all[ordinal.min(all.len() - 1)],
        }
    }
}

/// The keys for which Redis sends `keymiss` if they do not exist.
#[derive(Clone, Copy, Debug)]
pub enum Misses {
    /// All keys of a command that only reads; none of a write, which looks its keys up for writing.
    OfReads,
    /// No key.
    None,
    /// The first key.
    First,
    /// All keys.
    All,
    /// All keys after the first, which is the destination.
    AfterFirst,
    /// All keys, if this function returns true. It gets the arguments, and whether the command changed anything.
    If(fn(Args<'_>, bool) -> bool),
}

/// The data that a command covers. A cluster that forwards runs it on every shard that has a part of them.
#[derive(Clone, Copy, Debug)]
pub enum Coverage {
    /// Its keys. [`Spread`](crate::across::Spread) says how it runs if they are in several shards.
    Keys,
    /// Its keys, in any slots: each shard executes its part, and the replies are merged.
    Split(Merge),
    /// The same for arguments for which this function returns true. With others, a part of the keys would not be
    /// enough to decide whether to execute the command.
    SplitIf(fn(Args<'_>) -> bool, Merge),
    /// A whole database, or all of them.
    Database(DatabaseCommand),
    /// The scripts or functions, which every shard has.
    Scripts,
}

/// How the replies of several shards are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// Their sum.
    Sum,
    /// The values in the order of the keys.
    Values,
    /// OK, once all shards have replied OK.
    Ok,
    /// 1, once all shards have replied 1.
    One,
}

/// The commands about whole databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseCommand {
    /// DBSIZE
    Size,
    /// KEYS
    Keys,
    /// RANDOMKEY
    RandomKey,
    /// SCAN
    Scan,
    /// FLUSHDB
    Flush,
    /// FLUSHALL
    FlushAll,
    /// SWAPDB, which a cluster refuses
    Swap,
}

/// The channels among a command's arguments, for the permissions of users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelArgs {
    /// None.
    None,
    /// The first argument.
    First,
    /// Every argument.
    All,
    /// Every argument, each a pattern.
    Patterns,
}
