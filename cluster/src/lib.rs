//! The slot ring, the cluster topology, slot migration between shards, the planner of changes, and the admin
//! protocol. No I/O except for the admin client.

mod address;
pub mod admin;
pub mod balance;
pub mod fleet;
pub mod load;
pub mod machine;
pub mod meta;
pub mod migration;
pub mod overview;
pub mod plan;
pub mod recovery;
pub mod ring;
pub mod survey;
pub mod topology;

pub use address::{Address, BadAddress, HTTP_PORT_OFFSET, PEER_PORT_OFFSET};

/// The cluster id of a node without peers.
pub const STANDALONE_CLUSTER_ID: &str = "standalone";
