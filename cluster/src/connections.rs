//! Connections to nodes and machines that are kept between two rounds of questions.
//!
//! A connection is direct, or a tunnel through another node if the link to its peer is broken.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use proto::raft::TunnelData;
use proto::raft::links_client::LinksClient;
use tls::{ExpectedPeer, Path, Wire};
use tokio::time::{Instant, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::Address;
use crate::admin::{Admin, AdminError, STATUS_TIMEOUT, answer, innermost_cause};
use crate::machine::{MACHINE_PORT_OFFSET, MachineClient};

/// A node that does not accept a connection within this time counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that was not used for this long is closed. Those who ask regularly do so more often.
const UNUSED_MAX: Duration = Duration::from_secs(40);
/// A tunnel takes four round trips to open, with its TLS handshake.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, the next user of a tunnel tries the direct link again.
const TUNNEL_AGE_MAX: Duration = Duration::from_secs(60);

/// See the module's documentation. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Connections(Arc<Mutex<HashMap<Address, (Connection, Instant)>>>);

#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    pub(crate) address: Address,
    /// The next user connects anew, and so resolves the name again.
    is_broken: Arc<AtomicBool>,
    /// When it was opened, if it is a tunnel.
    tunnel_since: Option<Instant>,
}

impl Connections {
    /// A connection to a node's peer address.
    pub async fn node(&self, peer: &Address, wire: &Wire) -> Result<Admin, AdminError> {
        self.get(peer, wire).await.map(Admin::over)
    }

    /// A connection to the machine with this first address for clients.
    pub async fn machine(
        &self,
        machine: &Address,
        wire: &Wire,
    ) -> Result<MachineClient, AdminError> {
        self.get(&machine.higher(MACHINE_PORT_OFFSET), wire).await.map(MachineClient::over)
    }

    /// Closes the connections that nobody has asked for lately.
    pub fn close_unused(&self) {
        self.0.lock().retain(|_, (_, used_at)| used_at.elapsed() < UNUSED_MAX);
    }

    /// Whether a connection to a peer port is kept, and has not failed.
    pub(crate) fn has(&self, address: &Address) -> bool {
        self.kept(address).is_some()
    }

    /// Connects to `address` through the first of these nodes that reaches it, and keeps that connection for the next
    /// users. Only nodes with a direct connection are asked. Returns whether one has opened a tunnel.
    pub(crate) async fn bypass(&self, address: &Address, wire: &Wire, relays: &[&Address]) -> bool {
        let relays = relays.iter().filter_map(|relay| self.kept(relay));
        let paths = relays.filter(|it| !it.is_tunnel()).filter_map(|it| it.tunnel_to(address));
        let mut attempts: FuturesUnordered<_> = paths
            .map(|path| timeout(TUNNEL_TIMEOUT, Connection::open_on(path, address, wire)))
            .collect();
        while let Some(attempt) = attempts.next().await {
            if let Ok(Ok(tunnel)) = attempt {
                self.keep(Connection { tunnel_since: Some(Instant::now()), ..tunnel });
                return true;
            }
        }
        false
    }

    async fn get(&self, address: &Address, wire: &Wire) -> Result<Connection, AdminError> {
        if let Some(known) = self.kept(address) {
            return Ok(known);
        }
        Connection::open(address, wire).await.inspect(|new| self.keep(new.clone()))
    }

    fn kept(&self, address: &Address) -> Option<Connection> {
        let mut all = self.0.lock();
        let (known, used_at) = all.get_mut(address).filter(|(known, _)| known.is_usable())?;
        *used_at = Instant::now();
        Some(known.clone())
    }

    fn keep(&self, new: Connection) {
        self.close_unused();
        self.0.lock().insert(new.address.clone(), (new, Instant::now()));
    }
}

impl Connection {
    pub(crate) async fn open(address: &Address, wire: &Wire) -> Result<Connection, AdminError> {
        // The kernel accepts connections for a process that is frozen, whose TLS handshake then hangs.
        let opening = Connection::open_on(Path::Direct(CONNECT_TIMEOUT), address, wire);
        timeout(STATUS_TIMEOUT, opening).await.unwrap_or_else(|_| Err(AdminError::late(address)))
    }

    async fn open_on(path: Path, address: &Address, wire: &Wire) -> Result<Connection, AdminError> {
        let unreachable = |error: tonic::transport::Error| AdminError::Unreachable {
            address: address.clone(),
            why: innermost_cause(&error),
        };
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(unreachable)?;
        let channel = wire.connect(&endpoint, ExpectedPeer::Anyone, path).await;
        Ok(Connection {
            channel: channel.map_err(unreachable)?,
            address: address.clone(),
            is_broken: Arc::default(),
            tunnel_since: None,
        })
    }

    pub(crate) fn is_tunnel(&self) -> bool {
        self.tunnel_since.is_some()
    }

    fn is_usable(&self) -> bool {
        !self.is_broken.load(Ordering::Relaxed)
            && self.tunnel_since.is_none_or(|since| since.elapsed() < TUNNEL_AGE_MAX)
    }

    /// The path to `address` with this connection's node as the relay. `None`: no header can name that address.
    fn tunnel_to(&self, address: &Address) -> Option<Path> {
        let address: AsciiMetadataValue = address.to_string().parse().ok()?;
        let relay = LinksClient::new(self.channel.clone());
        Some(Path::Tunnel(Arc::new(move || {
            let (mut relay, address) = (relay.clone(), address.clone());
            let opening = tls::tunnel::open(|chunks| {
                let mut request = Request::new(chunks.map(message));
                request.metadata_mut().insert(tls::tunnel::ADDRESS_KEY, address);
                async move { Ok(relay.tunnel(request).await?.into_inner().map_ok(|it| it.data)) }
            });
            opening.boxed()
        })))
    }

    /// The outcome of a call.
    pub(crate) fn answer<T>(
        &self,
        asked: Result<tonic::Response<T>, Status>,
    ) -> Result<T, AdminError> {
        answer(&self.address, asked).inspect_err(|_| self.give_up())
    }

    /// It has failed, or has reached somebody else.
    pub(crate) fn give_up(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }
}

fn message(data: bytes::Bytes) -> TunnelData {
    TunnelData { to: None, data }
}
