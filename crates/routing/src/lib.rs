//! Gets a request to the leader that can execute it, and keeps what that takes: the topology, and who leads.
//!
//! [`Router::execute`] finds the shard's leader. If that is this node, it calls the shard. Otherwise the request
//! travels over a stream to the leader (`links`), which checks and executes it (`forward_service`). An attempt that was
//! certainly not executed is repeated until a deadline; one whose outcome is unknown never is (`execute`).
//!
//! Knows no sockets or sessions, and nothing of the inside of a shard. What it needs of the node's clients is in
//! [`LocalClients`].

// Segments stay boxed as they pass between threads.
#![allow(clippy::vec_box)]

mod across;
mod any_slots;
mod configure;
mod coordinator;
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
mod meta;
mod meta_service;
mod moves;
pub mod multi_shard;
mod peer_error;
pub mod recovery;
pub mod replicas;
mod router;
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
    UPGRADE_UNFINISHED,
};
pub use self::peer_error::PeerError;
pub use self::router::Router;
pub use self::start::RouterOptions;
