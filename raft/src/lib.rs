//! One replicated log per group: openraft, the log and checkpoints on disk, the network between
//! replicas.
//!
//! Knows nothing of Redis: payloads and units are opaque bytes. openraft, sled and the log engine
//! do not leave this crate.
//!
//! | topic | where |
//! |---|---|
//! | proposing, reading, members | `group`; without openraft in `group::standalone` (decision 0030) |
//! | may a replica vote or lead | `group::condition`: one enum with pure transitions |
//! | the log | `log`: one queue for a node's groups. A machine's nodes share threads and syncs (`log::journal`) |
//! | replication | `network`. Followers learn of a commit with the next entry; heartbeats have their own connection |
//! | apply | `state_machine`; `large` moves work that grows with a payload to other threads |
//! | checkpoints | `checkpoint` writes the units that changed, and `group::purging` then purges the log |
//! | formats | `level`; `legacy` reads those of earlier releases (decision 0022) |
//! | time | `clocks` agrees on it (decision 0034) |
//! | a node's state | `record`: one checksummed file (decision 0044) |
//! | lost or old folders | `recovery::marks` notices them, and `recovery::refill` fills them again (decision 0021) |
//! | a group that was formed anew | `group::forming` keeps it apart (decision 0033) |
//! | copied folders | `network::presence` and `recovery::site` (decision 0043) |
//! | growth; a lost majority | `group::growth` hands Raft a log, `group::takeover` one member (decision 0042) |
//! | a disk that fills | `disk::volume` measures it, and `group::disk_watch` acts (decision 0048) |
//! | a disk that hangs | `log::disk_wait` notices it, and `group::withdrawal` gives up the lead |
//! | sick peers, broken links | `network::monitor` runs the failure detector; `group::placement` moves the lead |

mod archive;
mod checkpoint;
mod checksum;
mod clocks;
mod disk;
mod error;
mod flaw;
mod founding;
#[cfg(test)]
mod fuzzed;
mod group;
mod large;
mod legacy;
mod level;
mod log;
mod machine;
mod network;
mod record;
mod recovery;
#[cfg(feature = "sim")]
pub mod sim;
mod state_machine;
mod storage;
mod stored_replica;
mod times;
mod types;
mod wire;

#[cfg(any(test, feature = "sim"))]
pub use disk::sim::{Hang, SimDisk, SkippedSyncs, Survival};

pub use archive::{ArchivedCheckpoint, ArchivedEntry, Position, Replay};
pub use checksum::crc32c;
pub use clocks::CLOCK_TOLERANCE_MS;
pub use disk::volume::DiskRoom;
pub use error::{StorageError, StorageResult};
pub use flaw::Flaw;
pub use group::{
    Group, GroupOptions, GroupStatus, Leadership, Member, MemberError, PAYLOAD_BYTES_MAX,
    ProposeError, ReadError, Timing, TransferError, uptime,
};
pub use health::Symptom;
pub use level::{LEVEL_MAX, Level};
pub use log::{DURABLE_BIT, Fsync, LogThreads};
pub use machine::{Committed, Machine, Pinned, UnitBytes, UnitId, Units, Unreadable};
pub use network::{
    Caller, Channel, Groups, Health, Hub, Identity, MachineChannel, MachineEntry, MachineName,
    MachinePort, PathGuard, Peers, Port, PortService, peer_server, service,
};
pub use record::{Encoded, Life, NodeRecord, NodeState};
pub use recovery::refill::starts_over;
pub use recovery::site::Site;
pub use storage::{Storage, StorageOptions};
pub use stored_replica::StoredReplica;
pub use times::Times;

/// A replica's id, unique in its cluster and never reused after its disk is lost.
pub type NodeId = u64;
/// A Raft group's id: its shard's number.
pub type GroupId = u32;

use proto::raft as pb;
