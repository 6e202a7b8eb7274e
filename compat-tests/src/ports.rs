//! Reserves ports, and maps a node's client port to its address.
//!
//! Most nodes listen on the loopback interface. Those with a host of their own (`network`) have ports from a
//! reserved range, from which their addresses are derived.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;

pub use test_support::ports::{reserve as free, reserve_block as free_block};

/// Client ports of nodes that have a host of their own.
const HOST_PORTS: Range<u16> = 9_216..10_240;
/// The network of their addresses, which is private and rarely used.
const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 213, 0, 0);
/// Each bridge is a subnet of 16 addresses.
pub const PREFIX_BITS: u32 = 28;
const ADDRESSES_PER_BRIDGE: u16 = 16;
/// Without the subnet's first and last address, which are reserved, and the bridge's own.
pub const HOSTS_PER_BRIDGE: u16 = ADDRESSES_PER_BRIDGE - 3;

/// The first port of each possible bridge.
pub fn bridges() -> impl Iterator<Item = u16> {
    HOST_PORTS.step_by(usize::from(ADDRESSES_PER_BRIDGE))
}

/// The address of the node with this client port.
pub fn host(port: u16) -> Ipv4Addr {
    if HOST_PORTS.contains(&port) { nth(port - HOST_PORTS.start + 1) } else { Ipv4Addr::LOCALHOST }
}

/// The address of a bridge, which is also the source address of clients.
pub fn bridge_address(first_port: u16) -> Ipv4Addr {
    nth(first_port - HOST_PORTS.start + ADDRESSES_PER_BRIDGE - 2)
}

/// A node's port with its address; `offset`: 0 for clients, 10,000 for nodes, 20,000 for HTTP.
pub fn address(port: u16, offset: u16) -> SocketAddrV4 {
    SocketAddrV4::new(host(port), port + offset)
}

fn nth(number: u16) -> Ipv4Addr {
    Ipv4Addr::from_bits(NETWORK.to_bits() + u32::from(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_of_hosts_map_to_the_bridges_subnet_and_others_to_localhost() {
        assert_eq!(address(10_500, 10_000).to_string(), "127.0.0.1:20500");
        let second = bridges().nth(1).expect("there are many");
        assert_eq!(address(second + 2, 0).to_string(), "10.213.0.19:9234");
        assert_eq!(bridge_address(second).to_string(), "10.213.0.30");
    }
}
