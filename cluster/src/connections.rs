//! Connections to nodes and machines that are kept between two rounds of questions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tls::{ExpectedPeer, Wire};
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::Address;
use crate::admin::{Admin, AdminError, answer, innermost_cause};
use crate::machine::{MACHINE_PORT_OFFSET, MachineClient};

/// A node that does not accept a connection within this time counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that was not used for this long is closed. Those who ask regularly do so more often.
const UNUSED_MAX: Duration = Duration::from_secs(40);

/// See the module's documentation. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Connections(Arc<Mutex<HashMap<Address, (Connection, Instant)>>>);

#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    pub(crate) address: Address,
    /// The next user connects anew, and so resolves the name again.
    is_broken: Arc<AtomicBool>,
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

    async fn get(&self, address: &Address, wire: &Wire) -> Result<Connection, AdminError> {
        let is_usable =
            |(known, _): &&mut (Connection, Instant)| !known.is_broken.load(Ordering::Relaxed);
        if let Some((known, used_at)) = self.0.lock().get_mut(address).filter(is_usable) {
            *used_at = Instant::now();
            return Ok(known.clone());
        }
        let new = Connection::open(address, wire).await?;
        self.close_unused();
        self.0.lock().insert(address.clone(), (new.clone(), Instant::now()));
        Ok(new)
    }
}

impl Connection {
    pub(crate) async fn open(address: &Address, wire: &Wire) -> Result<Connection, AdminError> {
        let unreachable = |error: tonic::transport::Error| AdminError::Unreachable {
            address: address.clone(),
            why: innermost_cause(&error),
        };
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(unreachable)?;
        let channel = wire.connect(&endpoint, ExpectedPeer::Anyone, CONNECT_TIMEOUT).await;
        Ok(Connection {
            channel: channel.map_err(unreachable)?,
            address: address.clone(),
            is_broken: Arc::default(),
        })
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
