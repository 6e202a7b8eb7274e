//! Binds the sockets that the configuration names.

use std::io;
use std::net::SocketAddr;

use cluster::topology::Side;
use socket2::Socket;

use super::{BindError, Entrances, Listener};
use crate::clients::{ListenerOptions, TlsNeed};
use crate::config::{Bound, Config};

/// A node's sockets. They are bound before anything else starts, so that a port in use is reported first.
pub struct Sockets {
    /// For clients; not listening yet.
    pub(crate) clients: Vec<ClientSocket>,
    pub(crate) peer: Option<std::net::TcpListener>,
    pub(crate) http: Option<std::net::TcpListener>,
    /// The bound addresses.
    pub bound: Bound,
}

/// A bound socket for clients.
pub(crate) enum ClientSocket {
    Tcp(Socket, ListenerOptions),
    #[cfg(unix)]
    Unix(Socket),
}

impl ClientSocket {
    /// Starts to listen.
    pub(crate) fn open(self) -> io::Result<Listener> {
        Ok(match self {
            ClientSocket::Tcp(socket, options) => Listener::Tcp(super::open(socket)?, options),
            #[cfg(unix)]
            ClientSocket::Unix(socket) => {
                super::listen_on(&socket)?;
                Listener::Unix(std::os::fd::OwnedFd::from(socket).into())
            }
        })
    }
}

/// Binds the sockets that the configuration names.
pub fn bind_sockets(config: &Config, entrances: &Entrances) -> Result<Sockets, BindError> {
    let startup = &config.startup;
    let has_ipv6 = super::has_ipv6();
    if !has_ipv6 && super::available(config.listen, has_ipv6) != config.listen {
        tracing::info!("the system has no IPv6: the node listens on 0.0.0.0 instead of [::]");
    }
    let available = |address| super::available(address, has_ipv6);
    let listen = |address| match cannot(address, super::listen(available(address))) {
        // Redis has neither of these ports, and Sentinel's default port is the same as the one for HTTP.
        Err(why) if startup.is_redis => {
            tracing::warn!(
                "{why}: the node runs without; peer-listen and http-listen choose other addresses"
            );
            Ok(None)
        }
        socket => socket.map(Some),
    };
    let address =
        |socket: &std::net::TcpListener| socket.local_addr().map_err(BindError::NoAddress);
    let several = !startup.more_clients.is_empty();
    // With several addresses, IPv4 has one of its own.
    let own = |address| if several { address } else { available(address) };
    let bind = |address| cannot(address, super::bind_one_of(own(address), several));
    let options = |encrypted| match encrypted {
        true => ListenerOptions { tls: TlsNeed::Always, ..ListenerOptions::MAIN },
        false => ListenerOptions::MAIN,
    };
    let (mut clients, mut client_address) = (Vec::new(), available(config.listen));
    if !entrances.is_first_port(config.listen) {
        let client = bind(config.listen)?;
        let bound = client.local_addr().ok().and_then(|address| address.as_socket());
        client_address = bound.ok_or(BindError::NoClientAddress)?;
        if !startup.is_without_tcp {
            clients.push(ClientSocket::Tcp(client, options(startup.is_encrypted)));
        }
    }
    for more in &startup.more_clients {
        match bind(more.address) {
            Ok(socket) => clients.push(ClientSocket::Tcp(socket, options(more.encrypted))),
            Err(why) if more.optional => tracing::info!("{why}"),
            Err(why) => return Err(why),
        }
    }
    if let Some(address) = config.outside_listen {
        let outside = ListenerOptions { side: Side::Outside, ..ListenerOptions::MAIN };
        clients.push(ClientSocket::Tcp(bind(address)?, outside));
    }
    #[cfg(unix)]
    if let Some(socket) = &startup.unix_socket {
        clients.push(ClientSocket::Unix(super::unix_socket::bind(socket)?));
    }
    let peer = config.peer_listen.map(listen).transpose()?.flatten();
    let http = config.http_listen.map(listen).transpose()?.flatten();
    let bound = Bound {
        client: client_address,
        peer: peer.as_ref().map(address).transpose()?,
        http: http.as_ref().map(address).transpose()?,
    };
    Ok(Sockets { clients, peer, http, bound })
}

fn cannot<T>(address: SocketAddr, socket: io::Result<T>) -> Result<T, BindError> {
    socket.map_err(|error| BindError::Tcp(address, error))
}
