//! The slot ring, the cluster topology, slot migration between shards, the planner of changes, and the admin
//! protocol. No I/O except for the admin client.
//!
//! | topic | where |
//! |---|---|
//! | which shard should own a slot | `ring`, from weights that `load` can choose |
//! | changes of the topology | `topology::change` |
//! | moves of slots | `migration`: the rules, pure (decision 0007) |
//! | the next change of members or shards | `plan`, for machines, `up` and the operator; `fleet` chooses seats |
//! | the survivor of a lost majority | `recovery` (decision 0042) |
//! | asking all nodes | `survey`, and `overview` for the dashboard |

mod address;
pub mod admin;
pub mod balance;
mod connections;
pub mod fleet;
pub mod load;
pub mod machine;
pub mod meta;
pub mod migration;
pub mod overview;
pub mod plan;
pub mod recovery;
mod relays;
pub mod ring;
pub mod survey;
pub mod topology;

pub use address::{Address, BadAddress, HTTP_PORT_OFFSET, PEER_PORT_OFFSET};
pub use connections::Connections;

/// The cluster id of a node without peers.
pub const STANDALONE_CLUSTER_ID: &str = "standalone";

/// The id of a node without peers.
pub const STANDALONE_NODE_ID: u64 = 1;
