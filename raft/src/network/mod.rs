//! The network between replicas: gRPC on long-lived connections.
//!
//! ```text
//! openraft --client--> Append: one long-lived stream per follower and group, pipelined --service--> openraft
//!                      Snapshot: a checkpoint, chunk by chunk
//!
//!                      Heartbeat, Vote, PreVote, TransferLeader: small calls on the other connection,
//!                      where they never wait behind what the first has in its socket's buffer
//! ```
//!
//! Between machines, all nodes share their connections (`hub`, `machine_link`) and one message for their heartbeats
//! (`heartbeat_stream`). `channel` chooses the way for each call.
//!
//! `monitor` runs the failure detector of the process, and sends its probes (`probe`). While a link is broken, the
//! `connections` on that link go through a `tunnel` at a third process.
//!
//! Every call names its cluster, sender and receiver (see `identity`); any other node refuses it before it
//! reads more. `tls::Wire` decides whether connections are encrypted. Over TLS the sender's certificate
//! must name the node that the sender claims to be.

mod append_body;
mod append_window;
mod channel;
mod client;
mod commit_piggyback;
mod connections;
mod folders;
mod follower_backlog;
mod heartbeat_stream;
mod hub;
mod identity;
mod limits;
mod links_service;
mod machine_link;
mod monitor;
mod neighbor;
mod outgoing;
mod peers;
mod port;
mod presence;
mod probe;
mod service;
mod snapshot_transfers;
mod stamp;
#[cfg(test)]
mod tests;
mod tunnel;

pub use channel::Channel;
pub(crate) use client::Network;
pub(crate) use commit_piggyback::Piggybacks;
pub use connections::PathGuard;
pub(crate) use folders::{
    Formation, LeaderState, ask_acceptance, ask_formation, introduce, last_entry,
};
pub use hub::{Hub, MachineEntry, MachineName, MachinePort};
pub(crate) use identity::of_another_founding;
pub use identity::{Caller, Identity};
pub use machine_link::MachineChannel;
pub use monitor::Health;
pub use peers::{Peers, peer_server};
pub use port::{Port, PortService};
pub use service::{Groups, service};
pub(crate) use snapshot_transfers::{SnapshotTransfer, SnapshotTransfers};
