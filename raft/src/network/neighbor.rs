//! Another process as the receiver of probes and tunnels, whether it is a machine or a single node.

use std::sync::Arc;

use tonic::Request;
use tonic::transport::Channel;

use super::channel::{Class, Route};
use super::connections::Connections;
use super::machine_link::MachineLink;
use super::{Identity, limits};
use crate::NodeId;
use crate::pb::links_client::LinksClient;

/// The connections to a process, and what its calls have to say to be admitted. Cheap to clone.
#[derive(Clone)]
pub(super) enum Neighbor {
    Machine(Arc<MachineLink>),
    Node { from: Identity, to: NodeId, route: Arc<Route> },
}

impl Neighbor {
    pub(super) fn connections(&self) -> &Connections {
        match self {
            Neighbor::Machine(link) => &link.connections,
            Neighbor::Node { route, .. } => &route.own_port,
        }
    }

    /// `false` also for the same process at another address.
    pub(super) fn is(&self, other: &Neighbor) -> bool {
        std::ptr::eq(self.connections(), other.connections())
    }

    /// A client and a request for a call that is never relayed.
    pub(super) fn call<T>(&self, class: Class, message: T) -> (LinksClient<Channel>, Request<T>) {
        let client = LinksClient::new(self.connections().direct(class));
        let request = match self {
            Neighbor::Machine(link) => link.request(message),
            Neighbor::Node { from, to, .. } => from.request(*to, message),
        };
        (client.max_decoding_message_size(limits::SMALL_BYTES_MAX), request)
    }
}
