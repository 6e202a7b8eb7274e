//! Gets a request to the leader that can execute it, and keeps what that takes: the topology, and who leads.
//!
//! [`Router::execute`] finds the shard's leader. If that is this node, it calls the shard. Otherwise the request
//! travels over a stream to the leader (`links`), which checks and executes it (`forward_service`). An attempt that was
//! certainly not executed is repeated until a deadline; one whose outcome is unknown never is (`execute`).
//!
//! Knows no sockets or sessions, and nothing of the inside of a shard. What it needs of the node's clients is in
//! [`LocalClients`].
//!
//! # A forwarded request
//!
//! 1. `execute::forwarding` gives it a receipt, if it is under 1 MiB, and `links` sends it to the leader.
//! 2. There, `forward_service` has it checked and calls `Shard::execute`. The response returns over the same stream.
//! 3. If the leader fails first, `execute::in_doubt` finds the receipt in this node's log. A node of another shard asks
//!    the followers (decision 0032).
//!
//! # A transaction across shards
//!
//! 1. `execute::spread` finds keys of several shards, in one command or in a pipeline. `batches` puts the request into
//!    a batch with others that wait.
//! 2. `across` opens a session at each leader, which locks the keys and runs its parts on a draft. A script's calls are
//!    predicted from the replicas in this process, and verified there at once.
//! 3. The batch is committed as the crate `transaction` says, and the client gets its reply.
//!
//! # The rest
//!
//! | topic | where |
//! |---|---|
//! | who leads, and the nodes' zones | `leaders`; in a large fleet, shard 0 relays that (`leaders::relay`) |
//! | the topology | `meta`: the meta group replicates it, every node follows it, and any may request a change |
//! | several nodes in one process | `siblings` share both |
//! | WATCH | `watch` places keys at the leader, which keeps them with the stream (`forward_service::sessions`) |
//! | keys of any slots | `any_slots` (decision 0031); blocking commands wait in `across::blocking` |
//! | late pops | `execute::put_back` undoes them; with slow commits, `execute::pop` and `slow_pops` pass them on |
//! | SCAN, DBSIZE, SCRIPT LOAD, FT.SEARCH; INFO | `multi_shard` asks all shards, without a transaction; `key_counts` |
//! | memory | each `room` reserves it for replies; `long_messages` travel in parts (decision 0051) |
//! | numbered databases | `databases` keeps their number in line with the nodes' settings (decision 0025) |
//! | upgrades | `upgrade` raises the feature level once all nodes understand it |

// Segments stay boxed as they pass between threads.
#![allow(clippy::vec_box)]

mod across;
mod any_slots;
mod batches;
mod configure;
mod databases;
mod execute;
mod forward_service;
mod key_counts;
mod lanes;
mod last_counts;
mod leaders;
mod limits;
mod links;
mod local_clients;
mod long_messages;
mod meta;
mod meta_service;
mod moves;
pub mod multi_shard;
mod peer_error;
pub mod recovery;
pub mod replicas;
mod router;
mod siblings;
mod slow_pops;
mod start;
mod topology_tasks;
pub mod upgrade;
mod watch;

pub use self::across::HoldError;
pub use self::any_slots::{AnySlots, SLOTS_SPREAD};
pub use self::configure::configure_others;
pub use self::databases::DatabaseNeed;
pub use self::execute::NO_LEADER;
pub use self::leaders::{Leaders, Presence};
pub use self::limits::set_limits;
pub use self::local_clients::{LocalClients, RequestGrouping};
pub use self::meta::{
    ChangeError, META_GROUP, META_SHARD, Meta, MetaHost, MetaMachine, TopologyCache,
    UPGRADE_UNFINISHED, machine_name, register_machines,
};
pub use self::peer_error::PeerError;
pub use self::router::Router;
pub use self::siblings::Siblings;
pub use self::start::RouterOptions;
