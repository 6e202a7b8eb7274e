//! This node's replica of one shard: from a segment of commands to the entry in the log, and from there to the
//! data and the replies.
//!
//! Knows no sockets, sessions, users or commands of the server. What it needs of them is in the traits
//! [`client_events::ClientNotifier`], [`local_clients::LocalClients`] and [`scripts::ScriptServer`].

// Segments stay boxed as they pass between threads: a move copies a pointer, not 300 bytes.
#![allow(clippy::vec_box)]

pub mod across;
pub mod any_slots;
pub mod base;
pub mod batch;
pub mod blocked;
pub mod client_events;
pub mod clock_check;
pub mod consistency;
pub mod databases;
pub mod delivery;
pub mod eviction;
pub mod expiry;
pub mod forward;
pub mod leaders;
pub mod limits;
pub mod local_clients;
pub mod local_shard;
pub mod machine;
pub mod meta;
pub mod migration;
pub mod pause;
pub mod psync;
pub mod quorum;
pub mod receipts;
pub mod replay;
pub mod replica_lag;
pub mod replicas;
pub mod router;
pub mod scripts;
pub mod segment;
pub mod upgrade;
pub mod user_name;
pub mod watch;
