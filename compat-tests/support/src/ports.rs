//! Reserves loopback ports for tests, so that a port stays a test's own while nothing listens on it: before a
//! process has started, while a node restarts, or when connections have to be refused.
//!
//! A reservation is a UDP socket with the number of the TCP port. The kernel grants it to one thread of one process,
//! so it also holds between test runs, and ends with a killed one. It lasts until the reserving thread ends, which in
//! a test is the end of the test.
//!
//! Invariant: all ports are below 32,768, where Linux begins to assign ports to outgoing connections and to listeners
//! on port 0. A machine whose `ip_local_port_range` begins lower is not supported.
//!
//! A listener that stays open for the whole test needs no reservation: it can use port 0.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Socket, Type};

/// The ports that are handed out.
const PORTS: Range<u16> = 10_500..12_700;
/// A reservation includes the ports at these distances: a node's ports for outside clients, peers and HTTP.
const OFFSETS: [u16; 4] = [0, 5_000, 10_000, 20_000];
/// A thread that reserves more ports loses its oldest: a chore starts clusters for hours in one thread. Far more than
/// any test uses at once, and far less than the usual limit of 1,024 open files.
const RESERVED_MAX: usize = 128;

/// Ports that this process has tried. A released port is reused last, since its former peers may still call it.
static TRIED: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// This thread's reservations, the oldest first.
    static RESERVED: RefCell<VecDeque<UdpSocket>> = RefCell::default();
}

/// Reserves a port until this thread ends.
pub fn reserve() -> u16 {
    reserve_block(1)
}

/// Reserves a port like [`reserve`], and returns it with the loopback address.
pub fn reserve_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, reserve()).into()
}

/// Reserves `count` consecutive ports until this thread ends, and returns the first.
pub fn reserve_block(count: u16) -> u16 {
    assert!(usize::from(count) <= RESERVED_MAX, "at most {RESERVED_MAX} ports, not {count}");
    let starts = u32::from(PORTS.end - PORTS.start - count);
    for _ in 0..starts {
        // Processes begin at different ports, so that they rarely try the same.
        let tried = TRIED.fetch_add(count.into(), Ordering::Relaxed);
        let distance = std::process::id().wrapping_add(tried) % starts;
        let first = PORTS.start + u16::try_from(distance).expect("less than the number of ports");
        if let Some(block) = (first..first + count).map(try_reserve).collect::<Option<Vec<_>>>() {
            RESERVED.with_borrow_mut(|reserved| {
                reserved.extend(block);
                reserved.drain(..reserved.len().saturating_sub(RESERVED_MAX));
            });
            return first;
        }
    }
    panic!("no {count} consecutive free ports in {PORTS:?}");
}

/// `None` if the port is reserved, or if a program listens on it or on a port that belongs to it.
fn try_reserve(port: u16) -> Option<UdpSocket> {
    let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    OFFSETS.iter().all(|offset| is_free(port + offset)).then_some(reservation)
}

/// Whether no process listens on the port. This does not listen itself: a child that another test starts meanwhile
/// holds a copy of the socket for a moment, which would block the port.
pub fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("an option of every socket");
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_is_not_handed_out_again_while_its_node_restarts() {
        let address = reserve_address();
        drop(TcpListener::bind(address).unwrap());
        // Twice around all ports, which also needs the oldest reservations to be released.
        let others = || (0..2 * PORTS.len()).map(|_| reserve()).collect::<Vec<u16>>();
        let others = std::thread::spawn(others).join().unwrap();
        assert!(!others.contains(&address.port()));
        TcpListener::bind(address).unwrap();
    }

    #[test]
    fn every_port_of_a_block_is_reserved() {
        let first = reserve_block(3);
        assert!((first..first + 3).all(|port| try_reserve(port).is_none()));
    }

    #[test]
    fn a_port_is_in_use_while_a_program_listens_on_it() {
        let address = reserve_address();
        assert!(is_free(address.port()));
        let _listener = TcpListener::bind(address).unwrap();
        assert!(!is_free(address.port()));
    }

    #[test]
    fn no_port_belongs_to_two_reservations_or_to_outgoing_connections() {
        assert!(OFFSETS.windows(2).all(|pair| PORTS.end + pair[0] <= PORTS.start + pair[1]));
        assert!(OFFSETS.iter().all(|offset| PORTS.end + offset <= 32_768));
    }
}
