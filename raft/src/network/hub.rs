//! What the nodes of one process share of the network: the ports that it serves, and its links to other machines.
//!
//! A machine's own port carries the calls for all its nodes. Such a call is the one that the node's own port would get,
//! with two more headers, which name the machine and that port. Decision 0045.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};

use base::Supervisor;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use health::Process;
use parking_lot::{Mutex, RwLock};
use tls::Wire;
use tokio::task::JoinHandle;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::links_service::LinksService;
use super::machine_link::MachineLink;
use super::neighbor::Neighbor;
use super::outgoing::Pace;
use super::port::{Port, PortService, mark_carried};
use super::{Groups, Health, heartbeat_stream, monitor, stamp};
use crate::pb::hub_server::HubServer;
use crate::{Group, pb};

pub(super) const MACHINE_KEY: &str = "ringfort-machine";
pub(super) const PORT_KEY: &str = "ringfort-port";

/// See the module's documentation. Cheap to clone. The default belongs to no machine, and calls each node at its own
/// port.
#[derive(Clone, Default)]
pub struct Hub(Arc<Shared>);

#[derive(Default)]
struct Shared {
    own: OnceLock<OwnMachine>,
    ports: RwLock<BTreeMap<u16, PortService>>,
    /// See [`Hub::set_foreign`].
    foreign: RwLock<Option<u16>>,
    directory: RwLock<Directory>,
    snapshot_pace: Pace,
    health: Health,
    monitor: Mutex<Option<JoinHandle<()>>>,
}

/// A reference that does not keep the hub alive.
pub(super) struct WeakHub(Weak<Shared>);

impl WeakHub {
    pub(super) fn upgrade(&self) -> Option<Hub> {
        self.0.upgrade().map(Hub)
    }
}

struct OwnMachine {
    name: MachineName,
    wire: Wire,
}

/// A machine, and the address of its own port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MachineName {
    /// Its id.
    pub id: String,
    /// `host:port`
    pub address: String,
}

/// A machine of the cluster.
pub struct MachineEntry {
    /// Who it is.
    pub name: MachineName,
    /// The peer addresses of its seats, with their ports.
    pub seats: Vec<(String, u16)>,
    /// Whether the connections to it stay while they are not used.
    pub is_close: bool,
}

#[derive(Default)]
struct Directory {
    cluster: String,
    epoch: u64,
    links: BTreeMap<MachineName, Arc<MachineLink>>,
    /// Those to the machines that are not close.
    distant: Vec<Arc<MachineLink>>,
    /// By peer address.
    seats: HashMap<String, Seat>,
}

/// Where a node of a machine runs.
#[derive(Clone)]
pub(super) enum Seat {
    Here(u16),
    There(Arc<MachineLink>, u16),
}

impl Hub {
    /// The process is this machine. Call it before any node starts.
    pub fn become_machine(&self, name: MachineName, wire: Wire) {
        assert!(self.0.own.set(OwnMachine { name, wire }).is_ok(), "a process is one machine");
    }

    /// The peer port of a standalone node that has grown, while it runs in its own process.
    pub fn set_foreign(&self, port: Option<u16>) {
        *self.0.foreign.write() = port;
    }

    /// Notes the machines of a topology, unless a newer one is known.
    pub fn set_machines(
        &self,
        (cluster, epoch): (&str, u64),
        machines: impl Iterator<Item = MachineEntry>,
    ) {
        let mut directory = self.0.directory.write();
        let Some(own) = self.0.own.get().filter(|_| epoch > directory.epoch) else { return };
        let next = Directory { cluster: cluster.to_owned(), epoch, ..Directory::default() };
        let mut before = std::mem::replace(&mut *directory, next);
        for MachineEntry { name, seats, is_close } in machines {
            if name == own.name {
                directory.seats.extend(seats.into_iter().map(|(at, port)| (at, Seat::Here(port))));
                continue;
            }
            let new = || MachineLink::new(&name, cluster, own.wire.clone());
            let Some(link) = before.links.remove(&name).or_else(new) else { continue };
            let there = |(at, port)| (at, Seat::There(Arc::clone(&link), port));
            directory.seats.extend(seats.into_iter().map(there));
            directory.distant.extend((!is_close).then(|| Arc::clone(&link)));
            directory.links.insert(name, link);
        }
        self.start_monitor();
    }

    /// The failure detector of the process.
    pub fn health(&self) -> &Health {
        &self.0.health
    }

    fn start_monitor(&self) {
        let mut monitor = self.0.monitor.lock();
        // A process that restarts its node may have a new runtime.
        monitor.take_if(|task| task.is_finished());
        // It goes on when a node stops, since the others of the process need it.
        monitor.get_or_insert_with(|| {
            tokio::spawn(monitor::run(WeakHub(Arc::downgrade(&self.0))).boxed())
        });
    }

    /// The replicated groups that run in this process.
    pub(super) fn groups(&self) -> Vec<Group> {
        let ports: Vec<_> =
            self.0.ports.read().values().filter_map(|port| port.0.upgrade()).collect();
        ports.iter().flat_map(|port| port.groups.all()).filter(|it| it.raft().is_ok()).collect()
    }

    /// The other machines, each with whether it is close.
    pub(super) fn neighbors(&self) -> Vec<(Process, Neighbor, bool)> {
        let directory = self.0.directory.read();
        let is_close = |link| !directory.distant.iter().any(|distant| Arc::ptr_eq(distant, link));
        let links = directory.links.values();
        links
            .map(|it| (it.process.clone(), Neighbor::Machine(Arc::clone(it)), is_close(it)))
            .collect()
    }

    /// The process of this cluster that has a peer port at an address: a node's, a seat's, or a machine's own.
    pub(super) fn process_at(&self, address: &str) -> Option<Process> {
        let of_machine = match self.seat(address) {
            Some(Seat::There(link, _)) => Some(link.process.clone()),
            _ => {
                let directory = self.0.directory.read();
                let found = directory.links.iter().find(|(name, _)| name.address == address);
                found.map(|(_, link)| link.process.clone())
            }
        };
        of_machine.or_else(|| {
            let peers = self.groups().first()?.peers().clone();
            let is_there = |node: &u64| peers.address(*node).is_some_and(|at| at == address);
            peers.nodes().into_iter().find(is_there).map(Process::Node)
        })
    }

    /// The id of the machine that this process is.
    pub fn own_id(&self) -> Option<&str> {
        self.0.own.get().map(|own| &*own.name.id)
    }

    /// Closes the connections to distant machines on which no call has begun since the last time.
    pub fn close_unused(&self) {
        self.0.directory.read().distant.iter().for_each(|link| link.close_if_unused());
    }

    pub(super) fn snapshot_pace(&self) -> &Pace {
        &self.0.snapshot_pace
    }

    pub(super) fn link(&self, name: &MachineName) -> Option<Arc<MachineLink>> {
        self.0.directory.read().links.get(name).cloned()
    }

    /// Admits a call on the machine's port if a node of its cluster has made it, through [`super::Peers::machine`].
    pub fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let (stamp, directory) = (stamp::read(request.metadata()), self.0.directory.read());
        let peer = request.extensions().get::<tls::Peer>();
        let certificate = peer.and_then(|peer| peer.certificate.as_ref());
        let is_node =
            |from| certificate.is_none_or(|shown| shown.is_node(&directory.cluster, from));
        // The port has compared it with this machine's id.
        let is_meant = request.metadata().contains_key(MACHINE_KEY);
        match is_meant
            && stamp.cluster.as_ref() == Some(&directory.cluster)
            && stamp.from.is_some_and(is_node)
        {
            true => Ok(()),
            false => {
                Err(Status::permission_denied("the caller is no node of this machine's cluster"))
            }
        }
    }

    /// `None`: the node is called at its own port.
    pub(super) fn seat(&self, address: &str) -> Option<Seat> {
        let seat = self.0.directory.read().seats.get(address).cloned();
        seat.filter(|seat| !matches!(seat, Seat::Here(port) if self.is_foreign(*port)))
    }

    fn is_foreign(&self, port: u16) -> bool {
        *self.0.foreign.read() == Some(port)
    }

    /// Serves a node's peer port within the process and on the machine's port, until the result is dropped. Calls that
    /// are under way end when `owner` stops.
    pub fn open(
        &self,
        number: u16,
        routes: Routes,
        groups: Groups,
        owner: Supervisor,
    ) -> Arc<Port> {
        let is_carried = self.0.own.get().is_some();
        let routes =
            routes.add_service(LinksService::server(self.clone(), Some(groups.identity().clone())));
        let port = Arc::new(Port { routes: routes.prepare(), groups, owner, is_carried });
        self.0.ports.write().insert(number, port.service());
        if !self.groups().is_empty() {
            self.start_monitor();
        }
        port
    }

    pub(super) fn port(&self, number: u16) -> PortService {
        self.0.ports.read().get(&number).cloned().unwrap_or_default()
    }

    /// The service of the machine's port: the calls for its nodes, and `routes` for itself.
    pub fn service(&self, routes: Routes) -> MachinePort {
        let routes = routes.add_service(LinksService::server(self.clone(), None));
        let routes = routes.add_service(HubServer::new(self.clone())).prepare();
        MachinePort { hub: self.clone(), routes }
    }
}

/// See [`Hub::service`].
#[derive(Clone)]
pub struct MachinePort {
    hub: Hub,
    routes: Routes,
}

impl Service<http::Request<Body>> for MachinePort {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let refuse = |why| std::future::ready(Ok(Status::unavailable(why).into_http())).boxed();
        let Some(meant) = request.headers().get(MACHINE_KEY) else {
            return self.routes.call(request).boxed();
        };
        let is_meant = self.hub.0.own.get().is_some_and(|own| own.name.id == *meant);
        // A node that refuses a caller hangs up, so that names are resolved again. But others need this connection.
        let peer = request.extensions_mut().get_mut::<tls::Peer>();
        let hangup = peer.map(|peer| std::mem::take(&mut peer.hangup));
        if !is_meant {
            hangup.inspect(tls::Hangup::request);
            return refuse("another machine answers at this address");
        }
        let Some(port) = request.headers().get(PORT_KEY) else {
            return self.routes.call(request).boxed();
        };
        let port = port.to_str().ok().and_then(|text| text.parse().ok());
        let Some(port) = port.filter(|port| !self.hub.is_foreign(*port)) else {
            return refuse("the node runs in another process");
        };
        let answering = self.hub.port(port).answer(request);
        Box::pin(async {
            let mut response = answering.await;
            mark_carried(&mut response);
            Ok(response)
        })
    }
}

#[tonic::async_trait]
impl pb::hub_server::Hub for Hub {
    type HeartbeatsStream = BoxStream<'static, Result<pb::HeartbeatAnswers, Status>>;

    async fn ports(
        &self,
        _: Request<pb::PortsRequest>,
    ) -> Result<Response<pb::PortsReply>, Status> {
        let foreign = self.0.foreign.read().iter().map(|port| u32::from(*port)).collect();
        Ok(Response::new(pb::PortsReply { foreign }))
    }

    async fn heartbeats(
        &self,
        request: Request<Streaming<pb::HeartbeatBatch>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        let peer = request.extensions().get::<tls::Peer>().cloned();
        Ok(Response::new(heartbeat_stream::answer(self.clone(), peer, request.into_inner())))
    }
}
