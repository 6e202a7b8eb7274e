//! Where a node accepts its clients, and how the nodes of a machine stand in for each other.
//!
//! A machine's first port belongs to the replica that has its seat there. While there is none, or it does not serve,
//! another replica or the gateway accepts on that port, as far as clients cannot tell. The port is closed while no node
//! can, so that clients try another machine.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{OptionFuture, try_join, try_join_all};
use metrics::stats::count;
use parking_lot::Mutex;
use settings::files;
use tokio::sync::watch;

use super::threads::{self, IoThread};
use super::{Accepted, AsyncListener, BindError, ClientSocket, Listener};
use crate::clients::ListenerOptions;
use crate::node::Node;

/// Pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Between attempts to stand in on a first port that another process has, such as a standalone node that has grown.
const BIND_INTERVAL: Duration = Duration::from_secs(5);

const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";
const PROTECTED: &[u8] = b"-DENIED protected mode: the default user has no password, so only clients on the same \
    machine are accepted. Set requirepass, or `protected-mode no` if everyone on the network is trusted.\r\n";
const NO_TLS: &[u8] = b"-ERR the cluster requires TLS: start this machine with --tls-dir\r\n";

/// The nodes of a process that accept clients. The default is for one node.
#[derive(Default)]
pub struct Entrances {
    /// The address on which a machine's first port listens.
    first_port: Option<SocketAddr>,
    /// Each node that could accept there keeps it open.
    listener: Mutex<Weak<AsyncListener>>,
    open: watch::Sender<Vec<(Weak<Entrance>, Option<Claim>)>>,
}

/// How well a node is suited to accept on the first port, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Owner,
    Replica,
    Gateway,
    LeavingOwner,
}

/// A node's threads for clients. They serve until this is dropped.
pub struct Entrance {
    pub(super) node: Arc<Node>,
    pub(super) threads: Vec<IoThread>,
    all: Arc<Entrances>,
}

/// A node is among the open ones until this is dropped.
struct Listed<'a>(&'a Entrance);

impl Entrances {
    /// For a machine whose first port listens on this address.
    pub(crate) fn of_machine(first_port: SocketAddr) -> Entrances {
        Entrances { first_port: Some(first_port), ..Entrances::default() }
    }

    /// Whether this address is the first port's, which no node binds for itself.
    pub(super) fn is_first_port(&self, address: SocketAddr) -> bool {
        self.first_port.is_some_and(|first| first.port() == address.port())
    }

    /// The node that takes over the clients of one that leaves.
    pub(crate) fn heir(&self) -> Option<Arc<Entrance>> {
        let open: Vec<_> = self.open.borrow().iter().filter_map(|(it, _)| it.upgrade()).collect();
        let stays = |it: &Arc<Entrance>| !it.node.drain.is_leaving() && it.node.serves_any_client();
        open.into_iter()
            .filter(stays)
            .min_by_key(|it| (it.node.router.is_gateway(), it.node.bound.client.port()))
    }

    /// Waits until there is one.
    pub(super) async fn next_heir(&self) -> Arc<Entrance> {
        let mut changes = self.open.subscribe();
        loop {
            if let Some(heir) = self.heir() {
                return heir;
            }
            // The sender is part of this.
            let _ = changes.changed().await;
        }
    }

    /// Opens the first port, unless it is open.
    fn first_listener(&self, address: SocketAddr) -> io::Result<Arc<AsyncListener>> {
        let mut known = self.listener.lock();
        if let Some(open) = known.upgrade() {
            return Ok(open);
        }
        let socket = super::listen(super::available(address, super::has_ipv6()));
        let socket = socket.map_err(|error| io::Error::other(BindError::Tcp(address, error)))?;
        let open = Arc::new(AsyncListener::of(Listener::Tcp(socket, ListenerOptions::MAIN))?);
        *known = Arc::downgrade(&open);
        Ok(open)
    }
}

impl Entrance {
    /// Starts a node's I/O threads.
    pub(crate) fn start(node: &Arc<Node>, all: Arc<Entrances>) -> io::Result<Arc<Entrance>> {
        Ok(Arc::new(Entrance { threads: threads::start(node, &all)?, node: node.clone(), all }))
    }

    /// Serves a node's clients on Raft's runtime alone.
    pub fn here(node: &Arc<Node>, all: Arc<Entrances>) -> Arc<Entrance> {
        Arc::new(Entrance {
            threads: vec![threads::start_here(node, &all)],
            node: node.clone(),
            all,
        })
    }

    /// Those of its process.
    pub(crate) fn all(&self) -> &Entrances {
        &self.all
    }

    /// Listens at once. The result accepts clients until the node is drained, and never ends without an error.
    pub(crate) fn open(
        self: &Arc<Entrance>,
        sockets: Vec<ClientSocket>,
    ) -> io::Result<impl Future<Output = io::Result<()>>> {
        let listeners = sockets.into_iter().map(|socket| AsyncListener::of(socket.open()?));
        let listeners = listeners.collect::<io::Result<Vec<_>>>()?;
        let first = self.first_port(self.claim())?;
        self.all.open.send_modify(|open| open.push((Arc::downgrade(self), None)));
        let listed = Listed(self);
        Ok(async move {
            let own =
                try_join_all(listeners.into_iter().map(async |it| self.accept_all(&it).await));
            tokio::select! {
                biased;
                ended = try_join(own, self.accept_on_first_port(first)) => drop(ended?),
                // The sockets close here, so the kernel refuses new clients and they try another node.
                () = self.node.drain.wait_until_refusing() => drop(listed),
            }
            // The threads keep serving the clients that are connected.
            std::future::pending().await
        })
    }

    fn claim(&self) -> Option<Claim> {
        let (node, first) = (&self.node, self.node.host.machine.as_ref()?);
        let is_gateway = node.router.is_gateway();
        if !is_gateway && self.all.is_first_port(node.bound.client) {
            return Some(if node.drain.is_leaving() { Claim::LeavingOwner } else { Claim::Owner });
        }
        // Clients that know the cluster take an address for one replica.
        let is_free =
            || node.router.topology().replicas().all(|(_, replica)| replica.client != *first);
        let is_hidden =
            if is_gateway { node.serves_any_client() } else { node.mode().is_single_redis() };
        (is_hidden || is_free()).then_some(if is_gateway { Claim::Gateway } else { Claim::Replica })
    }

    /// The first port, for a node with a claim. Only its owner cannot do without.
    fn first_port(&self, claim: Option<Claim>) -> io::Result<Option<Arc<AsyncListener>>> {
        let Some((claim, address)) = claim.zip(self.all.first_port) else { return Ok(None) };
        match self.all.first_listener(address) {
            Err(_) if claim == Claim::Replica => Ok(None),
            listener => listener.map(Some),
        }
    }

    /// Accepts there whenever no other node has a better claim.
    async fn accept_on_first_port(
        &self,
        mut listener: Option<Arc<AsyncListener>>,
    ) -> io::Result<()> {
        if self.all.first_port.is_none() {
            return std::future::pending().await;
        }
        let (mut open, mut topologies) =
            (self.all.open.subscribe(), self.node.router.meta().topology.changes());
        let is_own = |entrance: &Weak<Entrance>| std::ptr::eq(entrance.as_ptr(), self);
        loop {
            let (was_leaving, claim) = (self.node.drain.is_leaving(), self.claim());
            if listener.is_some() != claim.is_some() {
                listener = self.first_port(claim)?;
            }
            let held = claim.filter(|_| listener.is_some());
            self.all.open.send_if_modified(|open| {
                let own = open.iter_mut().find(|(entrance, _)| is_own(entrance));
                own.is_some_and(|(_, known)| std::mem::replace(known, held) != held)
            });
            let is_best = {
                let open = open.borrow_and_update();
                let claims =
                    open.iter().filter_map(|(entrance, claim)| Some((entrance, (*claim)?)));
                claims.min_by_key(|(_, claim)| *claim).is_some_and(|(entrance, _)| is_own(entrance))
            };
            let accepting = listener.as_deref().filter(|_| is_best).map(AsyncListener::accept);
            tokio::select! {
                biased;
                Ok(()) = open.changed() => {}
                Ok(()) = topologies.changed() => {}
                () = self.node.drain.wait_until_leaving(), if !was_leaving => {}
                Some(accepted) = OptionFuture::from(accepting) => self.admit(accepted).await?,
                () = async { base::tick(BIND_INTERVAL).await }, if held != claim => {}
            }
        }
    }

    async fn accept_all(&self, listener: &AsyncListener) -> io::Result<()> {
        loop {
            self.admit(listener.accept().await).await?;
        }
    }

    /// Passes a connection to a thread, or refuses it.
    async fn admit(&self, accepted: io::Result<Accepted>) -> io::Result<()> {
        let (node, host) = (&self.node, &self.node.host);
        let accepted = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!("cannot accept a client: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                return Ok(());
            }
        };
        count(&node.metrics.stats.connections, 1);
        let connected: usize = self.threads.iter().map(IoThread::clients).sum();
        // The other machines may have saved the setting.
        let lacks_certificates = node.config.settings.tls_required() && node.config.tls.is_none();
        let lacks_files =
            host.is_machine() && host.threads.clients() >= files::clients_of_all(host.node_count());
        let refusal = match connected as u64 >= node.config.settings.maxclients() || lacks_files {
            true => Some(TOO_MANY),
            false if lacks_certificates => Some(NO_TLS),
            false => node.is_protected_from(accepted.addr.ip()).then_some(PROTECTED),
        };
        let Some(refusal) = refusal else { return threads::pass(&self.threads, accepted).await };
        count(&node.metrics.stats.connections_refused, 1);
        // The error is sent if the socket takes it at once; the connection is closed anyway.
        let _ = (&accepted.stream).write(refusal);
        Ok(())
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        let is_other = |entrance: &Weak<Entrance>| !std::ptr::eq(entrance.as_ptr(), self.0);
        self.0.all.open.send_modify(|open| open.retain(|(entrance, _)| is_other(entrance)));
    }
}
