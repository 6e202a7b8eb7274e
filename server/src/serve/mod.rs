//! `ringfort serve`: starts a node's components, runs them, and shuts them down in order.

mod start;
mod unready;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::long_work;
use cluster::topology::Side;
use raft::{Group, Groups, Storage};
use settings::files;
use socket2::Socket;
use tls::Credentials;

pub use self::start::{start, storage_options};
use crate::background::{self, RunFile};
use crate::config::Config;
use crate::http::starting::Starting;
use crate::listener::{self, Bound, Door, IoThread};
use crate::node::Node;
use crate::restart::restart_process;
use crate::session::{Entrance, TlsNeed};
#[cfg(unix)]
use crate::unix_socket;
use crate::{acl, admin_service, drain, history, http, place, sentinel, shared_settings, systemd};

/// Threads for Raft, gRPC and apply. A single one handles all steps of an entry without waking another. During long
/// work another takes its place: `long_work`.
const RAFT_THREADS: usize = 1;

/// How long a starting node refuses clients until the cluster has the settings of its file.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a node until it is asked to stop. An error is one sentence for the user.
pub fn run(config: Config) -> Result<(), String> {
    stop_on_panic();
    files::adjust_open_files_limit(&config.settings);
    let data_dir = config.data_dir.clone();
    let alone = config.cluster.is_none() && !config.awaits_place;
    // Without peers there are no heartbeats, so nothing has to replace a single thread during long work.
    let mut threads = match alone && listener::thread_count(&config.settings) == 1 {
        true => tokio::runtime::Builder::new_current_thread(),
        false => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = threads
        .worker_threads(RAFT_THREADS)
        .thread_name("raft")
        .on_thread_start(long_work::mark_raft_thread)
        // A thread's counters of commands stay allocated after it.
        .thread_keep_alive(Duration::MAX)
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start threads: {error}"))?;
    // Install signal handlers first: the kernel drops signals that PID 1 does not handle.
    let serving = async { serve(config, Signals::listen()?).await };
    let result = runtime.block_on(serving);
    // The process ends now. Skip the runtime's shutdown, which would wait for the disk.
    std::mem::forget(runtime);
    match result {
        Err(sentence) if raft::starts_over(&data_dir) => Err(restart_process(&sentence)),
        result => result,
    }
}

/// Aborts the process when any thread panics: a stopped replica is better than a wrong one.
fn stop_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
}

/// A node's sockets. They are bound before anything else starts, so that a port in use is reported first.
pub struct Sockets {
    /// For clients; not listening yet.
    clients: Vec<ClientSocket>,
    peer: Option<std::net::TcpListener>,
    http: Option<std::net::TcpListener>,
    /// The bound addresses.
    pub bound: Bound,
}

/// A bound socket for clients.
enum ClientSocket {
    Tcp(Socket, Entrance),
    #[cfg(unix)]
    Unix(Socket),
}

impl ClientSocket {
    /// Starts to listen.
    fn open(self) -> io::Result<Door> {
        Ok(match self {
            ClientSocket::Tcp(socket, entrance) => Door::Tcp(listener::open(socket)?, entrance),
            #[cfg(unix)]
            ClientSocket::Unix(socket) => {
                listener::listen_on(&socket)?;
                Door::Unix(std::os::fd::OwnedFd::from(socket).into())
            }
        })
    }
}

/// Binds the sockets that the configuration names.
pub fn bind_sockets(config: &Config) -> Result<Sockets, String> {
    let startup = &config.startup;
    let has_ipv6 = listener::has_ipv6();
    if !has_ipv6 && listener::available(config.listen, has_ipv6) != config.listen {
        tracing::info!("the system has no IPv6: the node listens on 0.0.0.0 instead of [::]");
    }
    let available = |address| listener::available(address, has_ipv6);
    let listen = |address| match cannot(address, listener::listen(available(address))) {
        // Redis has neither of these ports, and Sentinel's default port is the same as the one for HTTP.
        Err(why) if startup.is_redis => {
            tracing::warn!(
                "{why}: the node runs without; peer-listen and http-listen choose other addresses"
            );
            Ok(None)
        }
        socket => socket.map(Some),
    };
    let address = |socket: &std::net::TcpListener| {
        socket.local_addr().map_err(|error| format!("a socket has no address: {error}"))
    };
    let several = !startup.more_clients.is_empty();
    // With several addresses, IPv4 has one of its own.
    let own = |address| if several { address } else { available(address) };
    let bind = |address| cannot(address, listener::bind_one_of(own(address), several));
    let entrance = |encrypted| match encrypted {
        true => Entrance { tls: TlsNeed::Always, ..Entrance::MAIN },
        false => Entrance::MAIN,
    };
    let client = bind(config.listen)?;
    let client_address = client.local_addr().ok().and_then(|address| address.as_socket());
    let client_address = client_address.ok_or("the clients' socket has no address")?;
    let mut clients = Vec::new();
    if !startup.is_without_tcp {
        clients.push(ClientSocket::Tcp(client, entrance(startup.is_encrypted)));
    }
    for more in &startup.more_clients {
        match bind(more.address) {
            Ok(socket) => clients.push(ClientSocket::Tcp(socket, entrance(more.encrypted))),
            Err(why) if more.optional => tracing::info!("{why}"),
            Err(why) => return Err(why),
        }
    }
    if let Some(address) = config.outside_listen {
        let outside = Entrance { side: Side::Outside, ..Entrance::MAIN };
        clients.push(ClientSocket::Tcp(bind(address)?, outside));
    }
    #[cfg(unix)]
    if let Some(socket) = &startup.unix_socket {
        clients.push(ClientSocket::Unix(unix_socket::bind(socket)?));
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

fn cannot<T>(address: SocketAddr, socket: io::Result<T>) -> Result<T, String> {
    socket.map_err(|error| format!("cannot listen on {address}: {error}"))
}

async fn serve(config: Config, mut signals: Signals) -> Result<(), String> {
    let sockets = bind_sockets(&config)?;
    background::detach();
    let _pidfile = config.startup.pidfile.as_deref().and_then(RunFile::pidfile);
    let _socket = config.startup.unix_socket.as_ref().map(|socket| RunFile::of(&socket.path));
    let starting = Arc::<Starting>::default();
    if !config.awaits_place {
        // Before the first probe is answered, which would hear that the node waits for its place.
        starting.loads(config.place());
    }
    let unready = unready::answer(&starting, &sockets);
    let unready = unready.map_err(|error| format!("cannot answer probes: {error}"))?;
    let placed = place::load_or_wait(config, sockets.peer.as_ref(), signals.next()).await?;
    let Some(config) = placed else { return Ok(()) };
    let (node, groups) = tokio::select! {
        loaded = load(config, sockets.bound, &starting) => loaded?,
        signal = signals.next() => {
            tracing::info!("{signal}: stopping, before the data were loaded");
            return Ok(());
        }
    };
    drop(unready);
    keep_history(&node);
    let threads = listener::start_threads(&node).map_err(|error| error.to_string())?;
    run_node(&node, groups, sockets, threads, async || signals.next().await).await
}

/// Starts to record the node's history. Without the files it is kept in memory.
fn keep_history(node: &Arc<Node>) {
    node.tasks.spawn(Node::count_small_store(Arc::downgrade(node)));
    let recorded = node.clone();
    node.tasks.spawn(async move {
        let opening = recorded.clone();
        let open = move || opening.history.open(&opening.config.data_dir);
        let opened = tokio::task::spawn_blocking(open).await.expect("a panic ends the process");
        if let Err(error) = opened {
            tracing::warn!("cannot keep the history for the dashboard: {error}");
        }
        history::record(Arc::downgrade(&recorded)).await;
    });
}

/// Opens the data folder and starts the node's components on it.
async fn load(
    config: Config,
    bound: Bound,
    starting: &Starting,
) -> Result<(Arc<Node>, Groups), String> {
    starting.loads(config.place());
    let options = storage_options(&config);
    let databases = config.cluster.is_none().then(|| config.settings.databases());
    let opened = tokio::task::spawn_blocking(move || {
        let storage = Storage::open(&options).map_err(|trouble| trouble.to_string())?;
        databases.map_or(Ok(()), |count| settings::databases::provide(&options.dir, count))?;
        Ok::<_, String>(storage)
    });
    let storage = opened.await.map_err(|error| error.to_string())??;
    start(config, bound, storage, starting.metrics.clone()).await
}

/// Runs a started node's background tasks and serves its peers and clients, until something fails or
/// `asked` resolves, which requests a stop.
pub async fn run_node(
    node: &Arc<Node>,
    groups: Groups,
    sockets: Sockets,
    threads: Vec<IoThread>,
    asked: impl AsyncFnMut() -> &'static str,
) -> Result<(), String> {
    let bound = sockets.bound;
    let joins = node.config.cluster.iter().flat_map(|cluster| &cluster.join);
    let contacts = joins.map(|contact| contact.node_id).collect();
    node.router.start_upkeep(node.config.topology(bound), contacts, &node.tasks);
    if node.router.is_clustered() {
        node.tasks.spawn(acl::follow(Arc::downgrade(node)));
        node.tasks.spawn(shared_settings::keep_reporting_file(Arc::downgrade(node)));
        node.tasks.spawn(sentinel::announce(Arc::downgrade(node)));
    }
    node.tasks.spawn(listener::close_idle(Arc::downgrade(node)));
    if let Some(credentials) = &node.config.tls {
        node.tasks.spawn(Credentials::follow(Arc::downgrade(credentials)));
    }
    node.tasks.spawn(Node::sample_throughput(Arc::downgrade(node)));
    let peers = serve_peers(node, groups, sockets.peer)?;
    let http = http::serve(node.clone(), sockets.http);
    let clients = async {
        tokio::join!(node.router.wait_until_usable(), acl::sync_before_serving(node));
        if node.router.is_clustered() {
            // A new cluster has reached its feature level only now.
            let _ = tokio::time::timeout(REPORT_TIMEOUT, shared_settings::report_file(node)).await;
        }
        let doors = sockets.clients.into_iter().map(ClientSocket::open);
        let doors = doors.collect::<io::Result<Vec<_>>>()?;
        node.is_open.store(true, Ordering::Relaxed);
        systemd::notify(systemd::READY);
        match &node.config.startup.unix_socket {
            Some(socket) if node.config.startup.is_without_tcp => {
                tracing::info!("ready: redis-cli -s {}", socket.path.display());
            }
            _ => tracing::info!(
                "ready: redis-cli -h {} -p {}",
                bound.client.ip(),
                bound.client.port()
            ),
        }
        listener::run(node.clone(), doors, threads).await
    };
    tokio::select! {
        sentence = failed(node.shard.group()) => Err(sentence),
        sentence = meta_failed(node) => Err(sentence),
        ended = clients => Err(ended_with("the client listener", ended)),
        ended = peers => Err(ended_with("the peer listener", ended)),
        ended = http => Err(ended_with("the HTTP listener", ended)),
        // The node keeps serving while it drains, since the branches above are still polled.
        () = stop_on_request(node, asked) => Ok(()),
    }
}

/// Resolves when the group stops, with the reason.
async fn failed(group: &Group) -> String {
    match group.failed().wait_for(Option::is_some).await {
        Ok(sentence) => sentence.clone().unwrap_or_default(),
        Err(_) => "the Raft group ended".into(),
    }
}

async fn meta_failed(node: &Node) -> String {
    match &node.router.meta().host {
        Some(host) => failed(&host.group).await,
        None => std::future::pending().await,
    }
}

fn ended_with<E: std::fmt::Display>(what: &str, result: Result<(), E>) -> String {
    match result {
        Ok(()) => format!("{what} ended"),
        Err(error) => format!("{what} ended: {error}"),
    }
}

/// Serves Raft, forwarding and administration to peers.
fn serve_peers(
    node: &Arc<Node>,
    groups: Groups,
    socket: Option<std::net::TcpListener>,
) -> Result<impl Future<Output = Result<(), String>> + use<>, String> {
    let routes =
        node.router.add_services(raft::service(groups)).add_service(admin_service::service(node));
    let socket = socket.map(tokio::net::TcpListener::from_std).transpose();
    let socket = socket.map_err(|error: io::Error| error.to_string())?;
    let (wire, cluster) = (node.config.wire(), node.router.identity().cluster().to_owned());
    Ok(async move {
        let Some(socket) = socket else { return std::future::pending().await };
        raft::peer_server()
            .add_routes(routes)
            .serve_with_incoming(wire.incoming(socket, Some(&cluster)))
            .await
            .map_err(|error| error.to_string())
    })
}

/// Waits for a stop request and drains the node. A second request stops it at once.
async fn stop_on_request(node: &Arc<Node>, mut asked: impl AsyncFnMut() -> &'static str) {
    let signal = asked().await;
    tracing::info!("{signal}: stopping");
    systemd::notify(systemd::STOPPING);
    tokio::select! {
        () = drain::run(node) => {}
        signal = asked() => {
            tracing::info!("{signal}: stopping at once");
            drain::shut_down(node).await;
        }
    }
}

/// Receives stop signals. Registered for the whole run, so that no signal is lost between two waits.
#[cfg(unix)]
pub struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    /// Registers the signal handlers.
    pub fn listen() -> Result<Signals, String> {
        use tokio::signal::unix::{SignalKind, signal};
        let listen = |kind| signal(kind).map_err(|error| format!("cannot catch signals: {error}"));
        Ok(Signals {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "Ctrl-C",
            _ = self.terminate.recv() => "SIGTERM",
        }
    }
}

/// Receives stop signals.
#[cfg(not(unix))]
pub struct Signals;

#[cfg(not(unix))]
impl Signals {
    /// Registers nothing: Ctrl-C is caught only during [`Signals::next`].
    pub fn listen() -> Result<Signals, String> {
        Ok(Signals)
    }

    /// Waits for the next signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        if tokio::signal::ctrl_c().await.is_err() {
            // Without a handler Ctrl-C ends this process at once.
            std::future::pending::<()>().await;
        }
        "Ctrl-C"
    }
}
