//! Client connections: the sockets, a node's `entrance`, and the `threads` that serve them.

mod entrance;
mod sockets;
mod threads;
#[cfg(unix)]
mod unix_socket;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

pub use self::entrance::{Entrance, Entrances};
pub(crate) use self::sockets::ClientSocket;
pub use self::sockets::{Sockets, bind_sockets};
pub use self::threads::thread_count;
use crate::clients::ListenerOptions;

/// The kernel's queue of connections not yet accepted: Redis' `tcp-backlog`.
const BACKLOG: i32 = 511;

/// Why a socket cannot be bound. The operator has to choose another address, or to free this one.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// A port.
    #[error("cannot listen on {0}: {1}")]
    Tcp(SocketAddr, io::Error),
    /// The Unix socket.
    #[error("cannot listen on the Unix socket {path}: {1}", path = .0.display())]
    Unix(PathBuf, io::Error),
    /// The group that should own the Unix socket does not exist.
    #[error("unixsocketgroup: there is no group '{0}'")]
    NoGroup(String),
    /// The system does not report a bound socket's address.
    #[error("a socket has no address: {0}")]
    NoAddress(io::Error),
    /// The same for the clients' socket.
    #[error("the clients' socket has no address")]
    NoClientAddress,
}

/// A listening socket.
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    open(bind(address)?)
}

/// Starts listening on a socket from [`bind`].
pub fn open(socket: Socket) -> io::Result<std::net::TcpListener> {
    listen_on(&socket)?;
    Ok(socket.into())
}

/// Accepts connections on a socket of any kind from now on.
pub fn listen_on(socket: &Socket) -> io::Result<()> {
    socket.listen(BACKLOG)
}

/// A bound socket that refuses connections until it is passed to [`open`].
pub fn bind(address: SocketAddr) -> io::Result<Socket> {
    bind_one_of(address, false)
}

/// The same if other sockets may have the same port: `[::]` then leaves IPv4 to them. Otherwise it accepts both,
/// whatever the system's default is.
pub fn bind_one_of(address: SocketAddr, several: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() && (several || address.ip().is_unspecified()) {
        socket.set_only_v6(several)?;
    }
    // A restarted node must get its port back at once. Not on Windows, where this option lets
    // another process take over a port in use.
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Whether the kernel has IPv6.
pub fn has_ipv6() -> bool {
    Socket::new(Domain::IPV6, Type::STREAM, Some(Protocol::TCP)).is_ok()
}

/// The address to listen on in place of `address`: without IPv6, `0.0.0.0` stands for `[::]`, which accepts both
/// kinds of clients elsewhere.
pub fn available(address: SocketAddr, has_ipv6: bool) -> SocketAddr {
    match address.is_ipv6() && address.ip().is_unspecified() && !has_ipv6 {
        true => SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port()),
        false => address,
    }
}

/// The address of an IPv4 client that connected to `[::]`, without IPv6's prefix for it.
fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        ip @ IpAddr::V4(_) => SocketAddr::new(ip, address.port()),
        // With its zone.
        IpAddr::V6(_) => address,
    }
}

/// A listening socket for clients.
pub enum Listener {
    /// A TCP port.
    Tcp(std::net::TcpListener, ListenerOptions),
    /// The Unix socket.
    #[cfg(unix)]
    Unix(std::os::unix::net::UnixListener),
}

/// A connection that no thread serves yet.
struct Accepted {
    stream: std::net::TcpStream,
    addr: SocketAddr,
    laddr: SocketAddr,
    options: ListenerOptions,
}

/// A [`Listener`] in use.
enum AsyncListener {
    Tcp(TcpListener, ListenerOptions),
    #[cfg(unix)]
    Unix(tokio::net::UnixListener),
}

impl AsyncListener {
    fn of(listener: Listener) -> io::Result<AsyncListener> {
        Ok(match listener {
            Listener::Tcp(listener, options) => {
                AsyncListener::Tcp(TcpListener::from_std(listener)?, options)
            }
            #[cfg(unix)]
            Listener::Unix(listener) => {
                AsyncListener::Unix(tokio::net::UnixListener::from_std(listener)?)
            }
        })
    }

    async fn accept(&self) -> io::Result<Accepted> {
        match self {
            AsyncListener::Tcp(listener, options) => {
                let (stream, addr) = listener.accept().await?;
                let stream = stream.into_std()?;
                // A client that has left already has no local address; its thread notices that it left.
                let laddr = canonical(stream.local_addr().unwrap_or(addr));
                Ok(Accepted { stream, addr: canonical(addr), laddr, options: *options })
            }
            #[cfg(unix)]
            AsyncListener::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let stream = unix_socket::as_tcp(stream.into_std()?);
                let here = SocketAddr::new(std::net::Ipv4Addr::LOCALHOST.into(), 0);
                let options = ListenerOptions {
                    tls: crate::clients::TlsNeed::Never,
                    ..ListenerOptions::MAIN
                };
                Ok(Accepted { stream, addr: here, laddr: here, options })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_ipv6_all_addresses_are_those_of_ipv4() {
        let listened =
            |address: &str, has_ipv6| available(address.parse().unwrap(), has_ipv6).to_string();
        assert_eq!(listened("[::]:6379", true), "[::]:6379");
        assert_eq!(listened("[::]:6379", false), "0.0.0.0:6379");
        assert_eq!(listened("[::1]:6379", false), "[::1]:6379", "another machine's, or an error");
        assert_eq!(listened("10.0.0.1:6379", false), "10.0.0.1:6379");
    }

    #[test]
    fn clients_of_both_kinds_have_their_usual_addresses() {
        let shown = |address: &str| canonical(address.parse().unwrap()).to_string();
        assert_eq!(shown("[::ffff:10.0.0.1]:50000"), "10.0.0.1:50000");
        assert_eq!(shown("[fe80::1%2]:50000"), "[fe80::1%2]:50000");
    }
}
