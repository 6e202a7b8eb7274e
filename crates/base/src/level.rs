//! Feature levels: which formats and commands all nodes of a cluster understand. Decision 0022.
//!
//! Each level has one name, here. Whatever is new in logs, checkpoints or messages belongs to the level of the version
//! that is not released yet.

/// A feature level: higher ones allow more formats and commands.
pub type Level = u32;

/// Release 0.1.0, whose nodes know nothing of levels.
pub const LEGACY: Level = 0;

/// Release 0.2.0: checkpoints in packs, and the log's own formats.
pub const PACKS: Level = 1;

/// Release 0.2.0: commands and options of Redis 7.4 to 8.2, several databases, and weights of shards.
pub const REDIS_8: Level = 2;

/// Release 0.3.0: transactions across shards, receipts, budgets, a time that can go back, the cluster's settings,
/// recovery, and the replies of Redis 8.8.
pub const TRANSACTIONS: Level = 3;

/// Release 0.4.0: the node record, with a data folder's incarnation and the rest of its state; messages in entries.
pub const INCARNATIONS: Level = 4;

/// Version 0.5.0: probes between processes, relayed connections, replies in checkpoints, large writes in parts, and
/// a ceiling for the results of an entry.
pub const HEALTH: Level = 5;

/// The highest level that this version understands.
pub const MAX: Level = HEALTH;
