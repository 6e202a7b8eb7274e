//! Allocates free ports, and maps a node's client port to its address.
//!
//! Most nodes listen on the loopback interface. Those with a host of their own (`network`) have ports from a
//! reserved range, from which their addresses are derived.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::sync::atomic::{AtomicU16, Ordering};

use socket2::{Domain, Socket, Type};

/// The range of client ports. A node also uses the ports at a distance of 10,000 and 20,000, and with a port
/// for outside clients that at 5,000. All of them stay below 32,768, where Linux' ports for outgoing
/// connections begin.
const FIRST: u16 = 10_500;
const LAST: u16 = 12_700;

/// Client ports of nodes that have a host of their own.
const HOST_PORTS: Range<u16> = 9_216..10_240;
/// The network of their addresses, which is private and rarely used.
const NETWORK: Ipv4Addr = Ipv4Addr::new(10, 213, 0, 0);
/// Each bridge is a subnet of 16 addresses.
pub const PREFIX_BITS: u32 = 28;
const ADDRESSES_PER_BRIDGE: u16 = 16;
/// Without the subnet's first and last address, which are reserved, and the bridge's own.
pub const HOSTS_PER_BRIDGE: u16 = ADDRESSES_PER_BRIDGE - 3;

static NEXT: AtomicU16 = AtomicU16::new(0);

/// Returns a free port.
pub fn free() -> u16 {
    free_block(1)
}

/// Returns the first of `count` consecutive client ports that are free, as are the ports derived from them.
pub fn free_block(count: u16) -> u16 {
    // Test processes start at different ports, so that they rarely collide.
    let start = u16::try_from(std::process::id() % u32::from(LAST - FIRST)).expect("below u16");
    let _ = NEXT.compare_exchange(0, start, Ordering::Relaxed, Ordering::Relaxed);
    for _ in 0..u32::from(LAST - FIRST) {
        let at = FIRST + NEXT.fetch_add(count, Ordering::Relaxed) % (LAST - FIRST);
        if (at..at + count)
            .all(|port| [0, 5_000, 10_000, 20_000].iter().all(|offset| is_free(port + offset)))
        {
            return at;
        }
    }
    panic!("no {count} consecutive free ports from {FIRST} to {LAST}");
}

/// Whether no process listens on the port. This does not listen itself: a child that another test starts meanwhile
/// holds a copy of the socket for a moment, which would block the port.
pub fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("an option of every socket");
    socket.bind(&SocketAddrV4::new(Ipv4Addr::LOCALHOST, port).into()).is_ok()
}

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
        assert_eq!(address(FIRST, 10_000).to_string(), "127.0.0.1:20500");
        let second = bridges().nth(1).expect("there are many");
        assert_eq!(address(second + 2, 0).to_string(), "10.213.0.19:9234");
        assert_eq!(bridge_address(second).to_string(), "10.213.0.30");
    }
}
