//! What a row of the table says about its setting.

use super::table::Id;

/// What a value may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `yes` or `no`, `true` or `false`.
    Bool,
    /// A decimal number within inclusive bounds.
    Integer {
        /// Smallest.
        min: u64,
        /// Largest.
        max: u64,
    },
    /// A number of bytes with an optional unit: `k` is 1000; `kb`, `Ki` and `KiB` are 1024; and so on to `t`.
    Bytes {
        /// Smallest.
        min: u64,
        /// Largest.
        max: u64,
    },
    /// A size, or a percentage of `maxmemory` such as `10%`.
    BytesOrPercent,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// `class hard soft seconds` for one or more of the classes normal, replica and pubsub.
    OutputLimits,
    /// A file's name; empty: none.
    Path,
    /// Letters for the classes of keyspace notifications.
    Events,
    /// A password: shown by CONFIG GET, never in a log.
    Secret,
    /// Any text.
    Text,
    /// A file's permissions as an octal number.
    Permissions,
    /// Pairs of seconds and changes, at which Redis writes its file.
    SavePoints,
    /// Numbers from 0 to 100, which may have fractions.
    Percentiles,
    /// Up to [`super::value::MASTERS_MAX`] different names, separated by spaces.
    MasterNames,
    /// A text of one line, up to [`super::value::ZONE_BYTES_MAX`] bytes.
    Zone,
    /// A decimal number, or -1 for none.
    OrNone {
        /// Largest.
        max: u64,
    },
    /// Redis' name for another row.
    Alias(Id),
}

/// When a value may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// At any time, by CONFIG SET.
    Live,
    /// By the configuration file or `--set`, before the node starts.
    AtStart,
    /// Never: it only reports a state of the node.
    Never,
}

/// Whom a value belongs to. That decides what becomes of it when a standalone node grows into a cluster, on a new node,
/// and at a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The topology has it. Growth keeps it, a new node receives it, and it survives restarts.
    Cluster,
    /// It defines users. These are kept as for `Cluster`; the setting itself is not.
    Users,
    /// Each node has a value, usually the same. Growth gives it to all replicas. A new node has that of its
    /// configuration, or that which the machines have saved. CONFIG REWRITE keeps it over a restart.
    Replicas,
    /// It describes one process. Growth leaves it behind and says so, and a new node has that of its configuration.
    /// CONFIG REWRITE keeps it over a restart.
    Node,
    /// As `Node`, but it keeps clients out, so growth is refused unless the cluster keeps them out too.
    Access,
    /// It says what kind of cluster this is. Growth chooses it, and every start reads it from the configuration.
    Mode,
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// Its identifier.
    pub id: Id,
    /// Its name in files, on the command line and in CONFIG.
    pub name: &'static str,
    /// Which values it takes.
    pub kind: Kind,
    /// The default, in the form in which a user would write it.
    pub default: &'static str,
    /// When it may change.
    pub change: Change,
    /// What growth, a new node and a restart do with it.
    pub scope: Scope,
    /// Description for the documentation.
    pub about: &'static str,
}
