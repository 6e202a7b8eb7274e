//! The other processes of the cluster, and the calls to them.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use base::level;
use cluster::STANDALONE_NODE_ID;
use cluster::fleet::State;
use futures::Stream;
use futures::stream::BoxStream;
use health::Process;
use proto::post::post_client::PostClient;
use proto::post::{Answer, Parcel, Question, Receipt};
use raft::{Channel, MachineChannel, NodeId};
use routing::{Router, machine_name};
use shard::MESSAGE_BYTES_MAX;
use tonic::{Code, Status, Streaming};

use super::link::Reach;

/// A process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// A machine, by its id.
    Machine(String),
    /// A node that has a process of its own.
    Node(NodeId),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Machine(id) => write!(f, "machine {id}"),
            Peer::Node(id) => write!(f, "node {id}"),
        }
    }
}

/// The process of a router.
pub(super) fn own(router: &Router) -> Peer {
    let machine = router.peers().hub().own_id();
    machine.map_or(Peer::Node(router.node_id()), |id| Peer::Machine(id.into()))
}

/// The others, and whether each counts for a majority. `hosted` keeps the nodes that were seen in a machine's process.
pub(super) fn others(router: &Router, hosted: &mut BTreeSet<NodeId>) -> BTreeMap<Peer, bool> {
    let topology = router.topology();
    let (fleet, has_older) =
        (topology.fleet(), router.shard().group().level() < level::INCARNATIONS);
    if has_older {
        // One may return as an older version.
        hosted.clear();
    }
    hosted.extend(
        router.leaders().hosted().iter().filter(|id| has_older || **id == STANDALONE_NODE_ID),
    );
    let nodes = topology.replicas().map(|(_, replica)| replica.node_id).filter(|id| {
        // Without machines of 0.3.0, only a standalone node that has grown runs beside its machine.
        fleet.is_none() || (!hosted.contains(id) && (has_older || *id == STANDALONE_NODE_ID))
    });
    let mut all: BTreeMap<Peer, bool> = nodes.map(|id| (Peer::Node(id), fleet.is_none())).collect();
    for machine in fleet.iter().flat_map(|fleet| &fleet.machines) {
        let is_voter = machine.state != State::Replaced && !machine.seats.is_empty();
        all.insert(Peer::Machine(machine.id.clone()), is_voter);
    }
    all.remove(&own(router));
    all
}

/// The messages of a call. With a lifetime in its type, the compiler cannot prove that the call is `Send`.
pub(super) struct Outgoing<T>(pub(super) BoxStream<'static, T>);

impl<T> Stream for Outgoing<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.as_mut().poll_next(context)
    }
}

enum Way {
    Machine(PostClient<MachineChannel>),
    Node(PostClient<Channel>, NodeId),
}

impl Peer {
    /// Its name at the failure detector.
    pub(super) fn process(&self) -> Process {
        match self {
            Peer::Machine(id) => Process::Machine(id.as_str().into()),
            Peer::Node(id) => Process::Node(*id),
        }
    }

    fn way(&self, router: &Router) -> Result<Way, Status> {
        let way = match self {
            Peer::Machine(id) => {
                let topology = router.topology();
                let machine = topology.fleet().and_then(|fleet| fleet.machine(id));
                let channel = machine.and_then(|it| router.peers().machine(&machine_name(it)));
                channel.map(|it| {
                    Way::Machine(PostClient::new(it).max_decoding_message_size(MESSAGE_BYTES_MAX))
                })
            }
            Peer::Node(id) => router.peers().channel(*id).map(|it| {
                Way::Node(PostClient::new(it).max_decoding_message_size(MESSAGE_BYTES_MAX), *id)
            }),
        };
        way.ok_or_else(|| Status::unavailable("no address is known"))
    }

    /// Opens a stream. The future does not keep the router, whose node may stop meanwhile.
    pub(super) fn deliver(
        &self,
        router: &Router,
        parcels: Outgoing<Parcel>,
    ) -> impl Future<Output = Result<Streaming<Receipt>, Status>> + use<> {
        let (way, identity) = (self.way(router), router.identity().clone());
        async move {
            let response = match way? {
                Way::Machine(mut client) => client.deliver(identity.request(0, parcels)).await,
                Way::Node(mut client, id) => client.deliver(identity.request(id, parcels)).await,
            };
            Ok(response?.into_inner())
        }
    }

    pub(super) fn ask(
        &self,
        router: &Router,
        question: Question,
    ) -> impl Future<Output = Result<Answer, Status>> + use<> {
        let (way, identity) = (self.way(router), router.identity().clone());
        async move {
            let response = match way? {
                Way::Machine(mut client) => client.ask(identity.request(0, question)).await,
                Way::Node(mut client, id) => client.ask(identity.request(id, question)).await,
            };
            Ok(response?.into_inner())
        }
    }

    /// What a failed call says of it.
    pub(super) fn reach_after(&self, failure: &Status) -> Reach {
        let mut causes = std::iter::successors(failure.source(), |&error| error.source());
        let is_refused = causes.any(|cause| {
            let error = cause.downcast_ref::<std::io::Error>();
            error.is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
        });
        match (failure.code(), self) {
            (Code::Unimplemented, Peer::Node(_)) => Reach::Older,
            // The nodes of a machine of 0.3.0 are processes.
            (Code::Unimplemented | Code::AlreadyExists, _) => Reach::Needless,
            _ if is_refused => Reach::Stopped,
            _ => Reach::Trying,
        }
    }
}
