//! The client of `ringfort start`, for other machines and for `ringfort admin`.

use std::time::Duration;

use tls::Wire;
use tonic::transport::Channel;

use crate::admin::proto::machine_service_client::MachineServiceClient;
use crate::admin::{ANSWER_BYTES_MAX, AdminError, STATUS_TIMEOUT, proto, with_timeout};
use crate::connections::Connection;
use crate::{Address, BadAddress, PEER_PORT_OFFSET};

/// A machine's first port for clients, unless it names another.
pub const DEFAULT_PORT: u16 = 6379;

/// From there to the machine's own port, which is just below the peer port of its first replica.
pub const MACHINE_PORT_OFFSET: u16 = PEER_PORT_OFFSET - 1;

/// A standalone node first ends the checkpoint that it is writing.
const FOUND_TIMEOUT: Duration = Duration::from_secs(600);

/// Reads `host` or `host:port`, a machine's first address for clients.
pub fn address(text: &str) -> Result<Address, BadAddress> {
    let text = text.trim();
    let host = if text.parse::<std::net::Ipv6Addr>().is_ok() { &format!("[{text}]") } else { text };
    text.parse().or_else(|_| format!("{host}:{DEFAULT_PORT}").parse())
}

/// A connection to one machine.
#[derive(Clone, Debug)]
pub struct MachineClient {
    client: MachineServiceClient<Channel>,
    connection: Connection,
}

impl MachineClient {
    /// Connects to the machine with this first address for clients.
    pub async fn connect(machine: &Address, wire: &Wire) -> Result<MachineClient, AdminError> {
        Connection::open(&machine.higher(MACHINE_PORT_OFFSET), wire).await.map(MachineClient::over)
    }

    pub(crate) fn over(connection: Connection) -> MachineClient {
        let client = MachineServiceClient::new(connection.channel.clone());
        MachineClient { client: client.max_decoding_message_size(ANSWER_BYTES_MAX), connection }
    }

    /// Asks a machine who it is, and for its topology if that is newer than `known_epoch`.
    pub async fn describe(
        machine: &Address,
        wire: &Wire,
        known_epoch: u64,
    ) -> Result<proto::DescribeResponse, AdminError> {
        MachineClient::connect(machine, wire).await?.ask(known_epoch).await
    }

    /// The same on this connection.
    pub async fn ask(&mut self, known_epoch: u64) -> Result<proto::DescribeResponse, AdminError> {
        let request = with_timeout(proto::DescribeRequest { known_epoch }, STATUS_TIMEOUT);
        self.connection.answer(self.client.describe(request).await)
    }

    /// Whether the link to the machine is broken, so that another one carries this connection.
    pub(crate) fn is_relayed(&self) -> bool {
        self.connection.is_tunnel()
    }

    /// Another machine has answered than was meant, so its name has to be resolved again.
    pub fn give_up(&self) {
        self.connection.give_up();
    }

    /// Whether the machine with this id answers at an address, and takes that for its own.
    pub async fn is_at(id: &str, address: &Address, wire: &Wire) -> bool {
        let there =
            MachineClient::describe(address, wire, u64::MAX).await.ok().and_then(|it| it.machine);
        there.is_some_and(|there| there.id == id && there.address == address.to_string())
    }

    /// Reserves the machine for a new cluster, or releases it.
    pub async fn claim(&mut self, request: proto::ClaimRequest) -> Result<(), AdminError> {
        let asked = self.client.claim(with_timeout(request, STATUS_TIMEOUT)).await;
        self.connection.answer(asked).map(drop)
    }

    /// Begins a cluster on the machine.
    pub async fn found(&mut self, request: proto::FoundRequest) -> Result<(), AdminError> {
        let asked = self.client.found(with_timeout(request, FOUND_TIMEOUT)).await;
        self.connection.answer(asked).map(drop)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_machine_needs_no_port() {
        for (text, full) in
            [("kv-1", "kv-1:6379"), ("kv-1:7", "kv-1:7"), ("fd00::1", "[fd00::1]:6379")]
        {
            assert_eq!(super::address(text).unwrap().to_string(), full);
        }
        assert!(
            ["", "kv 1", "kv-1:x", "kv-1:0"].into_iter().all(|text| super::address(text).is_err())
        );
    }
}
