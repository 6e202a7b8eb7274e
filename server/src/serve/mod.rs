//! `ringfort serve`: starts a node's components, runs them, and shuts them down in order.

pub(crate) mod assignment;
mod data_folder;
mod drain;
mod error;
pub(crate) mod growth;
mod opening;
mod start;
mod unready;
mod upkeep;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::long_work;
use raft::{Group, Groups};
use settings::files;

pub use self::error::ServeError;
pub use self::start::{start, storage_options};
use crate::config::{Bound, Config};
use crate::http::starting::Starting;
use crate::listener::{self, ClientSocket, IoThread, Sockets, bind_sockets};
use crate::node::Node;
use crate::process::daemon::{self, RunFile};
use crate::process::restart::restart;
use crate::process::{Signals, private, systemd};
use crate::{admin_service, http, recovery, shared_config};

/// Threads for Raft, gRPC and apply. A single one handles all steps of an entry without waking another. During long
/// work another replaces it: `long_work`.
const RAFT_THREADS: usize = 1;

/// How long a starting node refuses clients until the cluster has the settings of its file.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a node until it is asked to stop.
pub fn run(config: Config) -> Result<(), ServeError> {
    stop_on_panic();
    files::adjust_open_files_limit(&config.settings);
    let data_dir = config.data_dir.clone();
    let alone = config.cluster.is_none() && !config.awaits_assignment;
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
        .map_err(ServeError::system("cannot start threads"))?;
    // Install signal handlers first: the kernel drops signals that PID 1 does not handle.
    let serving = async { serve(config, Signals::listen()?).await };
    let result = runtime.block_on(serving);
    // The process ends now. Skip the runtime's shutdown, which would wait for the disk.
    std::mem::forget(runtime);
    match result {
        Err(cause) if raft::starts_over(&data_dir) || matches!(cause, ServeError::Recovers) => {
            tracing::warn!("restarting: {cause}");
            Err(ServeError::NotRestarted(Box::new(cause), restart()))
        }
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

async fn serve(config: Config, mut signals: Signals) -> Result<(), ServeError> {
    let sockets = bind_sockets(&config)?;
    daemon::detach();
    let _pidfile = config.startup.pidfile.as_deref().and_then(RunFile::pidfile);
    let _socket = config.startup.unix_socket.as_ref().map(|socket| RunFile::of(&socket.path));
    private::close_folder(&config.data_dir, &config.startup.public_files());
    let starting = Arc::<Starting>::default();
    if !config.awaits_assignment {
        // Before the first probe is answered, which would report that the node awaits its assignment.
        starting.loads(config.assignment());
    }
    let unready = unready::answer(&starting, &sockets);
    let unready = unready.map_err(ServeError::system("cannot answer probes"))?;
    let assigned = assignment::load_or_wait(config, sockets.peer.as_ref(), signals.next()).await?;
    let Some(config) = assigned else { return Ok(()) };
    let (node, groups) = tokio::select! {
        loaded = load(config, sockets.bound, &starting) => loaded?,
        signal = signals.next() => {
            tracing::info!("{signal}: stopping, before the data were loaded");
            return Ok(());
        }
    };
    drop(unready);
    upkeep::start_for_dashboard(&node);
    let threads = listener::start_threads(&node)?;
    run_node(&node, groups, sockets, threads, async || signals.next().await).await
}

/// Opens the data folder and starts the node's components on it.
async fn load(
    config: Config,
    bound: Bound,
    starting: &Starting,
) -> Result<(Arc<Node>, Groups), ServeError> {
    starting.loads(config.assignment());
    let opening = config.clone();
    let opened = tokio::task::spawn_blocking(move || data_folder::open(&opening, bound));
    let storage = opened.await.map_err(io::Error::other)??;
    start(config, bound, storage, starting.metrics.clone()).await
}

/// Runs a started node's background tasks and serves its peers and clients, until something fails or
/// `asked` resolves, which requests a stop. Then stops these tasks.
pub async fn run_node(
    node: &Arc<Node>,
    groups: Groups,
    sockets: Sockets,
    threads: Vec<IoThread>,
    asked: impl AsyncFnMut() -> &'static str,
) -> Result<(), ServeError> {
    upkeep::start(node);
    let peers = serve_peers(node, groups, sockets.peer);
    let http = http::serve(node.clone(), sockets.http);
    let clients = async {
        node.shard.group().storage().accepted().await;
        match opening::wait(node).await {
            Ok(()) => ended_with(
                "the client listener",
                serve_clients(node, sockets.clients, threads).await,
            ),
            Err(why) => why.to_string(),
        }
    };
    let stopped = |sentence| Err(ServeError::Stopped(sentence));
    let ended = tokio::select! {
        sentence = failed(node.shard.group()) => stopped(sentence),
        sentence = meta_failed(node) => stopped(sentence),
        sentence = recovery::given_up(node) => stopped(sentence),
        sentence = node.router.identity().found_to_be_copy() => stopped(sentence),
        ended = recovery::run(node) => ended.map_or_else(stopped, |()| Err(ServeError::Recovers)),
        sentence = clients => stopped(sentence),
        ended = peers => stopped(ended_with("the peer listener", ended)),
        ended = http => stopped(ended_with("the HTTP listener", ended)),
        // The node keeps serving while it drains, since the branches above are still polled.
        () = stop_on_request(node, asked) => Ok(()),
    };
    node.tasks.stop().await;
    ended
}

/// Reports the node's settings to its cluster, and then accepts clients.
async fn serve_clients(
    node: &Arc<Node>,
    sockets: Vec<ClientSocket>,
    threads: Vec<IoThread>,
) -> io::Result<()> {
    if node.mode().is_clustered() {
        // A new cluster has reached its feature level only now.
        let _ =
            tokio::time::timeout(REPORT_TIMEOUT, shared_config::settings::report_file(node)).await;
    }
    let listeners = sockets.into_iter().map(ClientSocket::open).collect::<io::Result<Vec<_>>>()?;
    assert!(node.shard.group().level() >= routing::upgrade::SERVED_MIN, "the start has waited");
    node.is_open.store(true, Ordering::Relaxed);
    node.tasks.spawn(crate::protection::compare_with_cluster(node.clone()));
    systemd::notify(systemd::READY);
    let (startup, address) = (&node.config.startup, node.bound.client);
    match &startup.unix_socket {
        Some(socket) if startup.is_without_tcp => {
            tracing::info!("ready: redis-cli -s {}", socket.path.display())
        }
        // Nobody can connect to the address of all interfaces.
        _ if address.ip().is_unspecified() => {
            tracing::info!("ready: redis-cli -p {}", address.port())
        }
        _ => tracing::info!("ready: redis-cli -h {} -p {}", address.ip(), address.port()),
    }
    listener::run(node.clone(), listeners, threads).await
}

/// Resolves when the group stops, with the reason.
async fn failed(group: &Group) -> String {
    match group.failed().wait_for(Option::is_some).await {
        Ok(sentence) => sentence.clone().unwrap_or_default(),
        Err(_) => "the Raft group ended".into(),
    }
}

async fn meta_failed(node: &Node) -> String {
    // A standalone node that grows has a meta group before that group's first topology.
    let mut changes = node.router.meta().topology.changes();
    let _ = changes.wait_for(|_| node.router.meta().host().is_some()).await;
    match node.router.meta().host() {
        Some(host) => failed(&host.group).await,
        None => std::future::pending().await,
    }
}

fn ended_with(what: &str, result: io::Result<()>) -> String {
    match result {
        Ok(()) => format!("{what} ended"),
        Err(error) => format!("{what} ended: {error}"),
    }
}

/// Serves peers. A standalone node gets another socket for them if it grows.
async fn serve_peers(
    node: &Arc<Node>,
    groups: Groups,
    mut socket: Option<std::net::TcpListener>,
) -> io::Result<()> {
    while !node.mode().is_clustered() {
        let request = tokio::select! {
            ended = serve_peers_on(node, groups.clone(), socket.take()) => return ended,
            request = growth::requested(node) => request,
        };
        socket = growth::grow(node, &groups, request).await.map_err(io::Error::other)?;
    }
    serve_peers_on(node, groups, socket).await
}

/// Serves Raft, forwarding and administration.
async fn serve_peers_on(
    node: &Arc<Node>,
    groups: Groups,
    socket: Option<std::net::TcpListener>,
) -> io::Result<()> {
    let Some(socket) = socket else { return std::future::pending().await };
    let socket = tokio::net::TcpListener::from_std(socket)?;
    let routes =
        node.router.add_services(raft::service(groups)).add_service(admin_service::service(node));
    let (wire, cluster) = (node.router.peers().wire(), node.router.identity().cluster().to_owned());
    let incoming = wire.incoming(socket, Some(&cluster));
    raft::peer_server()
        .add_routes(routes)
        .serve_with_incoming(incoming)
        .await
        .map_err(io::Error::other)
}

/// Waits for a stop request and drains the node. A second request stops it at once.
async fn stop_on_request(node: &Arc<Node>, mut asked: impl AsyncFnMut() -> &'static str) {
    let signal = tokio::select! {
        signal = asked() => signal,
        () = growth::removed(node) => "removed from the cluster",
    };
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
