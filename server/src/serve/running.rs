//! A node that has loaded its data: serves peers, clients and HTTP until something fails or it is asked to stop.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::{Group, Groups};

use super::{ServeError, drain, growth, hand_over, opening, upkeep};
use crate::listener::{ClientSocket, Entrance, Sockets};
use crate::node::Node;
use crate::process::systemd;
use crate::{admin_service, http, recovery, shared_config};

/// How long a starting node refuses clients until the cluster has the settings of its file.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a started node's background tasks and serves its peers and clients, until something fails or
/// `asked` resolves, which requests a stop. Then stops these tasks.
pub async fn run_node(
    node: &Arc<Node>,
    groups: Groups,
    sockets: Sockets,
    entrance: Arc<Entrance>,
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
                serve_clients(node, sockets.clients, &entrance).await,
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
        () = stop_on_request(node, &entrance, asked) => Ok(()),
    };
    node.tasks.stop().await;
    ended
}

/// Reports the node's settings to its cluster, and then accepts clients.
async fn serve_clients(
    node: &Arc<Node>,
    sockets: Vec<ClientSocket>,
    entrance: &Arc<Entrance>,
) -> io::Result<()> {
    if node.mode().is_clustered() {
        // A new cluster has reached its feature level only now.
        let _ =
            tokio::time::timeout(REPORT_TIMEOUT, shared_config::settings::report_file(node)).await;
    }
    let accepting = entrance.open(sockets)?;
    assert!(node.shard.group().level() >= routing::upgrade::SERVED_MIN, "the start has waited");
    node.is_open.store(true, Ordering::Relaxed);
    node.tasks.spawn(crate::protection::compare_with_cluster(node.clone()));
    notify(node, systemd::READY);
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
    accepting.await
}

/// Tells systemd, unless a machine speaks for all its nodes.
fn notify(node: &Node, state: &str) {
    if !node.host.is_machine() {
        systemd::notify(state);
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
    let routes = node.router.add_services(raft::service(groups.clone()));
    let routes = routes.add_service(admin_service::service(node));
    let routes = routes.add_service(crate::post_service::of_node(node));
    let port = node.host.hub.open(
        socket.local_addr()?.port(),
        routes,
        groups,
        node.tasks.supervisor().clone(),
    );
    let (wire, cluster) = (node.router.peers().wire(), node.router.identity().cluster().to_owned());
    let incoming = wire.incoming(socket, Some(&cluster));
    // With a signal, even one that never comes, the connections end when this is dropped.
    let serving = raft::peer_server().serve_with_incoming_shutdown(
        port.service(),
        incoming,
        std::future::pending(),
    );
    serving.await.map_err(io::Error::other)
}

/// Waits for a stop request and drains the node. A second request stops it at once.
async fn stop_on_request(
    node: &Arc<Node>,
    entrance: &Entrance,
    mut asked: impl AsyncFnMut() -> &'static str,
) {
    let signal = tokio::select! {
        signal = asked() => signal,
        () = growth::removed(node) => "removed from the cluster",
    };
    tracing::info!("{signal}: stopping");
    notify(node, systemd::STOPPING);
    node.drain.leave();
    let leaving = async {
        hand_over::run(node, entrance).await;
        drain::run(node).await;
    };
    tokio::select! {
        () = leaving => {}
        signal = asked() => {
            tracing::info!("{signal}: stopping at once");
            drain::shut_down(node).await;
        }
    }
}
