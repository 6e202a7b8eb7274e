//! Client connections: one acceptor distributes them over the I/O threads, which serve them.
//!
//! Each I/O thread has a runtime of its own, and a connection stays there: a read touches no other
//! thread. The nodes of a process share them. With two processors, or fewer, the first clients share Raft's thread.

mod sockets;
#[cfg(unix)]
mod unix_socket;

use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::unix_ms;
use metrics::stats::count;
use settings::{Settings, files};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

pub(crate) use self::sockets::ClientSocket;
pub use self::sockets::{Sockets, bind_sockets};
use crate::clients::{ListenerOptions, TlsNeed};
use crate::connection::{self, Exchange};
use crate::node::Node;
use crate::process::threads::cores;

/// The kernel's queue of connections not yet accepted: Redis' `tcp-backlog`.
const BACKLOG: i32 = 511;

/// Accepted connections that may wait for one I/O thread to take them.
const ACCEPTED_QUEUE_MAX: usize = 128;

/// Clients of Raft's thread, if the node has peers: a heartbeat waits for a turn of each of them.
const SHARED_CLIENTS_MAX: usize = 256;

/// Pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";
const PROTECTED: &[u8] = b"-DENIED protected mode: the default user has no password, so only clients on the same \
    machine are accepted. Set requirepass, or `protected-mode no` if everyone on the network is trusted.\r\n";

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

/// Counts a connection, for its node and for its thread, until it is dropped.
struct Counted([Arc<AtomicUsize>; 2]);

impl Counted {
    fn on(thread: &IoThread) -> Counted {
        let counts = [thread.count.clone(), thread.of_all_nodes.clone()];
        counts.iter().for_each(|count| _ = count.fetch_add(1, Ordering::Relaxed));
        Counted(counts)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.iter().for_each(|count| _ = count.fetch_sub(1, Ordering::Relaxed));
    }
}

/// The acceptor's handle of an I/O thread. Dropping it closes the node's clients there.
pub struct IoThread {
    connections: mpsc::Sender<(Accepted, Counted)>,
    /// Its clients of this node.
    count: Arc<AtomicUsize>,
    of_all_nodes: Arc<AtomicUsize>,
    /// It also runs Raft, so that a write of one of its clients wakes no other thread.
    is_shared: bool,
    /// If it has so many clients, other threads serve the next ones.
    clients_max: usize,
}

/// Number of I/O threads.
pub fn thread_count(settings: &Settings) -> usize {
    match settings.io_threads() {
        // The other half of the cores is for Raft, apply and the network between replicas. Besides,
        // a thread spends less on each command the more connections are ready at once.
        0 => cores().div_ceil(2),
        threads => threads,
    }
}

/// Starts the I/O threads. A single one is Raft's thread, with another for more clients than may delay heartbeats.
pub fn start_threads(node: &Arc<Node>) -> io::Result<Vec<IoThread>> {
    let count = thread_count(&node.config.settings);
    let others = if count > 1 || node.mode().is_clustered() { count } else { 0 };
    let start = |(runtime, of_all_nodes): (Handle, _)| {
        let (thread, connections) = connection_queue(of_all_nodes);
        let _entered = runtime.enter();
        node.tasks.supervisor().spawn(serve_clients(node.clone(), connections));
        thread
    };
    let others = node.host.threads.io(others)?.into_iter().map(start);
    Ok((count == 1).then(|| start_here(node)).into_iter().chain(others).collect())
}

/// Accepts clients until the node is drained. These threads serve them until this is dropped.
pub async fn run(
    node: Arc<Node>,
    listeners: Vec<Listener>,
    threads: Vec<IoThread>,
) -> io::Result<()> {
    let accepting = listeners.into_iter().map(|listener| accept_all(&node, listener, &threads));
    futures::future::try_join_all(accepting).await?;
    // The threads keep serving the clients that are connected.
    std::future::pending().await
}

/// Accepts clients and hands them to the threads until the node is drained.
async fn accept_all(node: &Node, listener: Listener, threads: &[IoThread]) -> io::Result<()> {
    let listener = AsyncListener::of(listener)?;
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            // The socket closes here, so the kernel refuses new clients and they try another node.
            () = node.drain.wait_until_refusing() => return Ok(()),
        };
        match accepted {
            Ok(accepted) => admit(node, accepted, threads).await?,
            Err(error) => {
                tracing::warn!("cannot accept a client: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

const NO_TLS: &[u8] = b"-ERR the cluster requires TLS: start this machine with --tls-dir\r\n";

/// Passes a connection to the shared thread or to the one with the fewest, or refuses it.
async fn admit(node: &Node, accepted: Accepted, threads: &[IoThread]) -> io::Result<()> {
    count(&node.metrics.stats.connections, 1);
    // Connections that no thread has taken yet count too: each holds an open file.
    let connected: usize = threads.iter().map(|thread| thread.count.load(Ordering::Relaxed)).sum();
    // The other machines may have saved the setting.
    let lacks_certificates = node.config.settings.tls_required() && node.config.tls.is_none();
    let host = &node.host;
    let lacks_files =
        host.is_machine() && host.threads.clients() >= files::clients_of_all(host.node_count());
    let refusal = match connected as u64 >= node.config.settings.maxclients() || lacks_files {
        true => Some(TOO_MANY),
        false if lacks_certificates => Some(NO_TLS),
        false => node.is_protected_from(accepted.addr.ip()).then_some(PROTECTED),
    };
    if let Some(refusal) = refusal {
        count(&node.metrics.stats.connections_refused, 1);
        // The error is sent if the socket takes it at once; the connection is closed anyway.
        let _ = (&accepted.stream).write(refusal);
        return Ok(());
    }
    let preferred = threads.iter().min_by_key(|thread| {
        let count = thread.of_all_nodes.load(Ordering::Relaxed);
        (count >= thread.clients_max, !thread.is_shared, count)
    });
    let thread = preferred.expect("there is at least one I/O thread");
    let sent = thread.connections.send((accepted, Counted::on(thread))).await;
    sent.map_err(|_| io::Error::other("an I/O thread ended"))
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
                let options = ListenerOptions { tls: TlsNeed::Never, ..ListenerOptions::MAIN };
                Ok(Accepted { stream, addr: here, laddr: here, options })
            }
        }
    }
}

/// Serves clients in tasks of Raft's runtime instead of a separate I/O thread.
pub fn start_here(node: &Arc<Node>) -> IoThread {
    let (thread, connections) = connection_queue(node.host.threads.on_raft.clone());
    node.tasks.spawn(serve_clients(node.clone(), connections));
    // A node without peers has no heartbeats.
    let clients_max = if node.mode().is_clustered() { SHARED_CLIENTS_MAX } else { usize::MAX };
    IoThread { is_shared: true, clients_max, ..thread }
}

fn connection_queue(
    of_all_nodes: Arc<AtomicUsize>,
) -> (IoThread, mpsc::Receiver<(Accepted, Counted)>) {
    let (connections, accepted) = mpsc::channel(ACCEPTED_QUEUE_MAX);
    let count = Arc::default();
    (
        IoThread { connections, count, of_all_nodes, is_shared: false, clients_max: usize::MAX },
        accepted,
    )
}

/// Serves the clients that the acceptor sends to this thread.
async fn serve_clients(node: Arc<Node>, mut connections: mpsc::Receiver<(Accepted, Counted)>) {
    // A node may never get a client on this thread, and then needs no timer here.
    let mut next = connections.recv().await;
    let exchange = Exchange::new();
    // They end with this task. The supervisor would add a lock to each of their polls, which every write causes.
    let mut tasks = JoinSet::new();
    tasks.spawn(exchange.clone().run());
    tasks.spawn(exchange.clone().watch_hangups());
    tasks.spawn(exchange.clone().send_outgoing(node.shard.clone()));
    while let Some((accepted, counted)) = next {
        let (served, exchange) = (node.clone(), exchange.clone());
        tasks.spawn(node.tasks.supervisor().scope(async move {
            let Accepted { stream, addr, laddr, options } = accepted;
            // An error means that the client has disconnected already.
            if let Ok(stream) = prepare(stream, options, &served) {
                let client = served.clients.add(stream.clone(), addr, (laddr, options), unix_ms());
                connection::serve(served, exchange, stream, client).await;
            }
            drop(counted);
        }));
        next = loop {
            tokio::select! {
                next = connections.recv() => break next,
                // Frees the task of a client that has left.
                _ = tasks.join_next() => {}
            }
        };
    }
}

fn prepare(
    stream: std::net::TcpStream,
    options: ListenerOptions,
    node: &Node,
) -> io::Result<Arc<TcpStream>> {
    // A Unix socket has neither delays nor probes.
    if options.tls != TlsNeed::Never {
        stream.set_nodelay(true)?;
        let idle = node.config.settings.tcp_keepalive_seconds();
        if idle > 0 {
            let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(idle));
            // If the value exceeds the kernel's maximum, the default stays.
            let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
        }
    }
    Ok(Arc::new(TcpStream::from_std(stream)?))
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
