//! Data types and commands: synchronous and deterministic.
//!
//! Invariants: no clock, no randomness, no I/O, no async. The same entries applied in the same
//! order give the same state and the same replies on every replica. SCAN, KEYS and RANDOMKEY
//! iterate in hash order, so the hash seed is replicated too, and the order does not depend on a
//! table's history.
//!
//! From the outside in: [`command`] holds the command table; each row is defined next to its
//! handler, in one folder per family: `string`, `list`, `generic`, `expiry` and so on. Handlers
//! read through [`View`] and write through [`Txn`]; `object` defines what every collection type
//! provides. `keyspace` is the entry point, `locks` decides which slots a command locks,
//! `slot_data` is what one lock protects, `table` its hash table, `packed` one key with its value.
//! `pin` and `unit` take checkpoints of the state and load them; `rdb` serializes values in Redis'
//! format (DUMP, RESTORE).
//!
//! Leaves out: slot ownership, replication, sessions, sockets.
//!
//! # How values are stored
//!
//! `packed` stores a key and its value in one allocation: a short string or hash as bytes, another collection as an
//! `Object`. `listpack` and `set::intset` are Redis' compact encodings, and `limits` has the sizes at which they end.
//! `members` is for large sets, hashes and sorted sets, `zset::ranks` counts ranks, and `sketch` is for the
//! probabilistic types. Handlers change a collection through `Txn::edit`, which counts its bytes, notifies the
//! observer, and deletes it when empty. Large values consist of `pages` that their clones share, so drafts and pins
//! clone a key in constant time, and another thread frees them (`discard`). Decisions 0006 and 0038 have the reasons.
//!
//! | topic | where |
//! |---|---|
//! | scripts and functions | `script`, on a draft (decision 0011) |
//! | commands sent twice | `once`; its replies are strings in a hidden database, and move with keys (decision 0023) |
//! | commands that cost too much | `budget` refuses them (decision 0035); `long_work` recognizes long ones |
//! | reads that need much memory or time | `room` ends them, so that their caller can find more (decision 0051) |
//! | long replies of what goes through the log | `reply_size` measures them before |
//! | setting the time back | `log_time` (decision 0034) |
//! | keys of several shards | `across` splits commands, and joins their replies |
//! | imports, PSYNC | `importing` runs each command once (decision 0026); `psync` says what repeats a write |
//! | moves of slots | `parts` sends them, `replay` repeats later writes, `slot_transfer` takes them over |
//! | search | `indexes` keeps those of the crate `search` in step with the keys (decision 0049) |
//! | big keys | `census` counts a slot's keys when a checkpoint walks over it (decision 0024) |

mod access;
mod access_data;
mod access_reports;
pub mod across;
mod argument;
mod bitmap;
mod bloom;
mod budget;
mod census;
pub mod command;
mod countmin;
mod cuckoo;
mod database;
mod defrag;
mod digests;
mod discard;
pub mod entry;
pub mod events;
mod eviction;
mod expired;
mod expiry;
mod generic;
mod geo;
pub mod glob;
mod hash;
mod hashing;
mod hyperloglog;
mod importing;
mod indexes;
mod internal;
mod json;
mod keyspace;
pub mod limits;
mod list;
mod listpack;
mod locks;
mod log_time;
mod long_string;
mod long_work;
mod lookups;
mod members;
mod number;
mod object;
mod once;
mod packed;
mod pages;
mod parts;
mod pin;
mod prefetch;
mod psync;
mod publish;
mod put_back;
mod quote;
mod random_sample;
mod rdb;
mod replay;
mod reply_size;
mod room;
mod saved_slot;
mod scan;
mod scan_options;
pub mod script;
mod set;
mod shortage;
mod size_class;
mod sketch;
pub mod slot;
mod slot_data;
mod slot_ranges;
mod slot_transfer;
mod stream;
mod string;
mod table;
mod tdigest;
mod timeout;
mod topk;
mod txn;
mod unit;
mod value;
mod wire;
mod zset;

pub use access::{Found, KeyRef, Txn, View};
pub use access_reports::AccessReport;
pub use budget::{ARGUMENT_WORK_BYTES, Allowance, MANY_ARGUMENTS};
pub use census::{BigKey, TypeSize};
pub use command::{Args, Block, Command, Run, Spec, lookup};
pub use defrag::Defragmenter;
pub use digests::{DIGEST_VERSION, DigestPin, digest_of};
pub use discard::Discarded;
pub use eviction::{Eviction, Order};
pub use expired::Expired;
pub use generic::RestoreInParts;
pub use generic::option_with_other_keys;
pub use importing::{
    COUNT_KEYS, ImportedCommands, LIST_KEYS, end_import_args, import_notes_args,
    import_transaction_args,
};
pub use indexes::{IndexLimit, LATER_SEARCH, LiveIndex, QuickSearch};
pub use keyspace::{
    Call, Clock, Corrupt, DATABASES_MAX, Keyspace, NoObserver, Observer, UnitId, slot_unit,
};
pub use log_time::BEHIND_MS_MAX;
pub use lookups::{Lookups, take_back_hit, take_lookups, without_lookups};
pub use once::{inner_command, kept_replies_slot, kept_replies_unit};
pub use pages::take_copied_bytes;
pub use parts::BadPart;
pub use pin::Pin;
pub use prefetch::PREFETCH_KEYS_MAX;
pub use psync::{CommandStream, Executed, Needs, Repeat};
pub use publish::Published;
pub use put_back::PutBack;
pub use rdb::{
    FileFault, RdbChecksum, RdbJoin, RdbReader, RdbTarget, RdbWriter, ReadFault, Record,
};
pub use replay::BadRecord;
pub use room::{Lack, QUICK_BYTES, Room};
pub use shortage::Shortage;
pub use slot_ranges::{encode_ranges, encode_slots};
pub use value::{EMBSTR_BYTES_MAX, Kind, StringValue, Ttl, WrongType};
