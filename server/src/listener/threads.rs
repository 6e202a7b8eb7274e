//! The I/O threads that serve a node's clients.
//!
//! Each has a runtime of its own, and a connection stays there: a read touches no other thread. The nodes of a process
//! share them. With two processors, or fewer, the first clients share Raft's thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::unix_ms;
use settings::Settings;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{Accepted, Entrances};
use crate::clients::{ListenerOptions, TlsNeed};
use crate::connection::{Connection, Exchange, Moved};
use crate::node::Node;
use crate::process::threads::cores;

/// Connections that may wait for one I/O thread to take them.
const ARRIVALS_MAX: usize = 128;

/// Clients of Raft's thread, if the node has peers: a heartbeat waits for a turn of each of them.
const SHARED_CLIENTS_MAX: usize = 256;

/// What the kernel buffers for a client beyond the bytes on the wire. It counts against the limit of the process.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 32 << 10;

/// A connection that no thread serves yet.
pub(super) enum Arrival {
    New(Accepted),
    /// From another node of the machine.
    Moved(Box<Moved>),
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

/// A node's handle of an I/O thread. Dropping it closes the node's clients there.
pub(super) struct IoThread {
    arrivals: mpsc::Sender<(Arrival, Counted)>,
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
pub(super) fn start(node: &Arc<Node>, entrances: &Arc<Entrances>) -> io::Result<Vec<IoThread>> {
    let count = thread_count(&node.config.settings);
    let others = if count > 1 || node.mode().is_clustered() { count } else { 0 };
    let start = |(runtime, of_all_nodes): (Handle, _)| {
        let (thread, serving) = IoThread::new(node, entrances, of_all_nodes);
        let _entered = runtime.enter();
        node.tasks.supervisor().spawn(serving);
        thread
    };
    let others = node.host.threads.io(others)?.into_iter().map(start);
    Ok((count == 1).then(|| start_here(node, entrances)).into_iter().chain(others).collect())
}

/// Serves clients in tasks of Raft's runtime instead of a separate I/O thread.
pub(super) fn start_here(node: &Arc<Node>, entrances: &Arc<Entrances>) -> IoThread {
    let (thread, serving) = IoThread::new(node, entrances, node.host.threads.on_raft.clone());
    node.tasks.spawn(serving);
    // A node without peers has no heartbeats.
    let clients_max = if node.mode().is_clustered() { SHARED_CLIENTS_MAX } else { usize::MAX };
    IoThread { is_shared: true, clients_max, ..thread }
}

impl IoThread {
    fn new(
        node: &Arc<Node>,
        entrances: &Arc<Entrances>,
        of_all_nodes: Arc<AtomicUsize>,
    ) -> (IoThread, impl Future<Output = ()> + Send + use<>) {
        let ((arrivals, arrived), count) = (mpsc::channel(ARRIVALS_MAX), Arc::default());
        let thread =
            IoThread { arrivals, count, of_all_nodes, is_shared: false, clients_max: usize::MAX };
        (thread, serve_clients(node.clone(), entrances.clone(), arrived))
    }

    /// Its clients of this node. Connections that it has not taken yet count too: each holds an open file.
    pub(super) fn clients(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}

/// Passes a connection to the shared thread, or to the one with the fewest.
pub(super) async fn pass(threads: &[IoThread], accepted: Accepted) -> io::Result<()> {
    let preferred = threads.iter().min_by_key(|thread| {
        let count = thread.of_all_nodes.load(Ordering::Relaxed);
        (count >= thread.clients_max, !thread.is_shared, count)
    });
    let thread = preferred.expect("there is at least one I/O thread");
    let sent = thread.arrivals.send((Arrival::New(accepted), Counted::on(thread))).await;
    sent.map_err(|_| io::Error::other("an I/O thread ended"))
}

/// Serves the clients that are sent to this thread.
async fn serve_clients(
    node: Arc<Node>,
    entrances: Arc<Entrances>,
    mut arrivals: mpsc::Receiver<(Arrival, Counted)>,
) {
    // A node may never get a client on this thread, and then needs no timer here.
    let mut next = arrivals.recv().await;
    let exchange = Exchange::new();
    // They end with this task. The supervisor would add a lock to each of their polls, which every write causes.
    let mut tasks = JoinSet::new();
    tasks.spawn(exchange.clone().run());
    tasks.spawn(exchange.clone().watch_hangups());
    tasks.spawn(exchange.clone().send_outgoing(node.shard.clone()));
    while let Some((arrival, counted)) = next {
        let (served, exchange, entrances) = (node.clone(), exchange.clone(), entrances.clone());
        tasks.spawn(node.tasks.supervisor().scope(async move {
            // An error means that the client has disconnected already.
            let Ok(mut connection) = connect(served.clone(), exchange, arrival) else { return };
            match connection.serve().await {
                true => Box::pin(hand_over(connection, &served, &entrances, &counted)).await,
                false => connection.close(),
            }
        }));
        next = loop {
            tokio::select! {
                next = arrivals.recv() => break next,
                // Frees the task of a client that has left.
                _ = tasks.join_next() => {}
            }
        };
    }
}

fn connect(node: Arc<Node>, exchange: Arc<Exchange>, arrival: Arrival) -> io::Result<Connection> {
    Ok(match arrival {
        Arrival::Moved(moved) => Connection::moved(node, exchange, *moved),
        Arrival::New(Accepted { stream, addr, laddr, options }) => {
            let stream = prepare(stream, options, &node)?;
            let client = node.clients.add(stream.clone(), addr, (laddr, options), unix_ms());
            Connection::new(node, exchange, stream, client)
        }
    })
}

/// Passes a connection to another node, on the same thread: its socket is registered there.
async fn hand_over(
    connection: Connection,
    node: &Node,
    entrances: &Entrances,
    Counted([_, of_all_nodes]): &Counted,
) {
    // The one that was there may be leaving too by now.
    let heir = tokio::select! {
        biased;
        heir = entrances.next_heir() => heir,
        () = node.drain.wait_until_refusing() => return connection.close(),
    };
    let same = heir.threads.iter().find(|thread| Arc::ptr_eq(&thread.of_all_nodes, of_all_nodes));
    let thread = same.unwrap_or(&heir.threads[0]);
    match thread.arrivals.reserve().await {
        Ok(room) => room
            .send((Arrival::Moved(Box::new(connection.move_to(&heir.node))), Counted::on(thread))),
        Err(_) => connection.close(),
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
        #[cfg(target_os = "linux")]
        SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        let idle = node.config.settings.tcp_keepalive_seconds();
        if idle > 0 {
            let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(idle));
            // If the value exceeds the kernel's maximum, the default stays.
            let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
        }
    }
    Ok(Arc::new(TcpStream::from_std(stream)?))
}
