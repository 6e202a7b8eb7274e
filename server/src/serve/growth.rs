//! A standalone node becomes the first node of a cluster while it serves. Decision 0041.
//!
//! ```text
//! DATA/grow            the request of `ringfort start`, a `GrowRequest`
//! DATA/grow.taken      the same, once the node has begun
//! DATA/grow.refused    why it has not grown
//! ```
//!
//! The request is a file because a standalone node may have no peer port, or other certificates than its machine.
//! Whoever can write to the data folder owns the data anyway.
//!
//! Invariant: storing the assignment is the one step that counts. Before it nothing but the feature level has changed.
//! If the process ends after it, the next start completes the growth.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::atomic_file::{self, Readers};
use cluster::admin::proto::GrowRequest;
use cluster::fleet::Fleet;
use cluster::topology::{Replica, Shard, Topology};
use cluster::{Address, PEER_PORT_OFFSET, STANDALONE_NODE_ID};
use keyspace::DATABASES_MAX;
use keyspace::limits::LIMITS;
use prost::Message as _;
use raft::{GroupOptions, Groups};
use settings::Id;
use settings::shared::shared;
use tls::{Credentials, Wire};

use super::start::start_meta_group;
use super::{ServeError, assignment, upkeep};
use crate::config::FIRST_EPOCH;
use crate::node::Node;
use crate::node::shared_settings::entry;
use crate::{listener, protection};

const REQUEST: &str = "grow";
const TAKEN: &str = "grow.taken";
const REFUSAL: &str = "grow.refused";

/// Interval at which the node looks for a request.
const NODE_POLL: Duration = Duration::from_millis(500);
/// Interval at which the machine looks for the answer.
const MACHINE_POLL: Duration = Duration::from_millis(50);
/// How long the machine waits until the node takes the request.
const TAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks the node of a data folder to grow, and waits until it has stored its assignment. An error is a sentence for the
/// user, and the node stays standalone.
pub(crate) async fn request(dir: &Path, request: &GrowRequest) -> Result<(), String> {
    let _ = [TAKEN, REFUSAL].map(|name| std::fs::remove_file(dir.join(name)));
    let written = atomic_file::write(&dir.join(REQUEST), &request.encode_to_vec(), Readers::Owner);
    written.map_err(|error| format!("cannot write into {}: {error}", dir.display()))?;
    let begun = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(MACHINE_POLL).await;
        let is_running = raft::Storage::is_in_use(dir);
        if assignment::stored(dir).map_err(|error| error.to_string())?.is_some() {
            return Ok(());
        }
        if let Ok(why) = std::fs::read_to_string(dir.join(REFUSAL)) {
            return Err(why);
        }
        if begun.elapsed() > TAKE_TIMEOUT && std::fs::remove_file(dir.join(REQUEST)).is_ok() {
            return Err("the standalone node does not react: wait until it has loaded its data, run it as the same \
                        user as `ringfort start`, and upgrade it to this version".into());
        }
        if !is_running && !dir.join(REQUEST).exists() {
            return Err("the standalone node has ended before it grew: repeat the command".into());
        }
    }
}

/// Withdraws a request that a machine has left when it was killed.
pub(crate) fn withdraw(dir: &Path) {
    // Usually there is none.
    let _ = std::fs::remove_file(dir.join(REQUEST));
}

/// What a request that was checked asks for.
pub(super) struct Growth {
    cluster_id: String,
    fleet: Fleet,
    replica: Replica,
    peer_listen: SocketAddr,
    credentials: Option<Arc<Credentials>>,
}

/// Waits for a request that the node can carry out, and refuses the others.
pub(super) async fn requested(node: &Node) -> Growth {
    loop {
        tokio::time::sleep(NODE_POLL).await;
        let dir = node.config.data_dir.clone();
        let taken = tokio::task::spawn_blocking(move || {
            std::fs::rename(dir.join(REQUEST), dir.join(TAKEN))?;
            let request = std::fs::read(dir.join(TAKEN));
            std::fs::remove_file(dir.join(TAKEN)).and(request)
        });
        let Ok(Ok(bytes)) = taken.await else { continue };
        let request = GrowRequest::decode(&*bytes).map_err(|error| error.to_string());
        match request.and_then(|request| check(node, request)) {
            Ok(growth) => return growth,
            Err(why) => refuse(node, &why),
        }
    }
}

fn check(node: &Node, request: GrowRequest) -> Result<Growth, String> {
    let malformed =
        |_| "the request is malformed: use the same version for `ringfort start`".to_owned();
    let address: Address = request.address.parse().map_err(drop).map_err(malformed)?;
    let listen = request.listen.parse().map_err(drop).map_err(malformed)?;
    let fleet =
        Fleet::of_message(&request.fleet.unwrap_or_default()).map_err(drop).map_err(malformed)?;
    let (default, client) = (node.acl.users().default.clone(), node.bound.client);
    if node.drain.has_begun() {
        return Err("the standalone node is stopping: repeat the command".into());
    } else if client.port() != address.port {
        return Err(format!(
            "the standalone node has port {0}: run `ringfort start --port {0}`",
            client.port()
        ));
    } else if node.shard.keyspace().databases() != DATABASES_MAX {
        return Err(format!(
            "a cluster has room for {DATABASES_MAX} databases: restart the standalone node with as many"
        ));
    } else if !request.password.is_empty()
        && (default.is_open() || !default.accepts_password(request.password.as_bytes()))
    {
        return Err(
            "the standalone node keeps its users, and does not have this password: leave out \
            --password-file, or first send it CONFIG SET requirepass"
                .into(),
        );
    }
    let load = |dir: &str| {
        let loaded = (!dir.is_empty()).then(|| Credentials::load(Path::new(dir)));
        loaded.transpose().map_err(|error| error.to_string())
    };
    let credentials = load(&request.tls_dir)?;
    let for_clients = load(&request.client_tls_dir)?.or(credentials.clone());
    protection::check_growth(node, listen, for_clients.as_deref())
        .map_err(|why| format!("the standalone node {why}"))?;
    Ok(Growth {
        cluster_id: request.cluster_id,
        fleet,
        peer_listen: listener::available(
            SocketAddr::new(listen, address.higher(PEER_PORT_OFFSET).port),
            listener::has_ipv6(),
        ),
        replica: Replica::with_usual_ports(STANDALONE_NODE_ID, address),
        credentials,
    })
}

fn refuse(node: &Node, why: &str) {
    tracing::warn!("this node does not grow into a cluster: {why}");
    let file = node.config.data_dir.join(REFUSAL);
    if let Err(error) = atomic_file::write(&file, why.as_bytes(), Readers::AsBefore) {
        tracing::warn!("cannot write {}: {error}", file.display());
    }
}

/// Grows, or refuses. The old socket for peers has to be closed; returns the one to use from now on. After an error the
/// node has to stop.
pub(super) async fn grow(
    node: &Arc<Node>,
    groups: &Groups,
    growth: Growth,
) -> Result<Option<TcpListener>, ServeError> {
    // The users go into the first topology, so they must not change before the cluster has them.
    let _users = node.acl.changing.lock().await;
    let first = first_topology(node, &growth);
    let socket = match commit(node, &growth, &first).await {
        Ok(socket) => socket,
        // The assignment may be there although it could not be synced.
        Err(why) if assignment::stored(&node.config.data_dir)?.is_some() => {
            return Err(ServeError::Stopped(why));
        }
        Err(why) => {
            refuse(node, &why);
            return Ok(node.bound.peer.and_then(|address| listener::listen(address).ok()));
        }
    };
    let (router, peers, group) = (&node.router, node.router.peers(), node.shard.group());
    let known = &router.meta().topology;
    peers.begin_cluster(
        first.cluster_id(),
        growth.credentials.clone().map_or(Wire::Plain, Wire::Tls),
    )?;
    known.begin_cluster(first.clone());
    // With it, clients wait through the election that follows.
    node.config.settings.become_single_redis();
    node.settings_changed();
    node.shard.grow().await?;
    let members = vec![(STANDALONE_NODE_ID, growth.replica.peer.to_string())];
    let options = GroupOptions { members, standalone: false, ..group.options().clone() };
    let host = start_meta_group(options, known, group.storage(), peers).await?;
    groups.insert(&host.group);
    router.meta().set_host(host);
    node.shared_settings.forget_configuration(&node.config.settings);
    known.keep_in(node.record());
    node.config.settings.join_cluster();
    upkeep::start_for_cluster(node, first, Vec::new());
    if let Some(credentials) = &growth.credentials {
        node.tasks.spawn(Credentials::follow(Arc::downgrade(credentials)));
    }
    tracing::info!(cluster = growth.cluster_id, "this node is the first of a cluster now");
    Ok(Some(socket))
}

/// Does what can fail without harm, and then stores the assignment.
async fn commit(node: &Node, growth: &Growth, first: &Topology) -> Result<TcpListener, String> {
    let address = growth.peer_listen;
    let socket = listener::listen(address)
        .map_err(|error| format!("cannot listen on {address}: {error}"))?;
    routing::upgrade::finish(&node.router).await.map_err(|why| why.to_string())?;
    let (record, first) = (node.record().clone(), first.clone());
    let stored =
        tokio::task::spawn_blocking(move || assignment::store_first(&record, &first, true)).await;
    stored
        .expect("a panic ends the process")
        .map_err(|error| format!("cannot store the assignment: {error}"))?;
    Ok(socket)
}

/// The topology with this node, its users and its settings.
fn first_topology(node: &Node, growth: &Growth) -> Topology {
    let settings = &node.config.settings;
    let is_changed =
        |id: &Id| *id != Id::Redirect && settings.value(*id) != settings.default_value(*id);
    let shared = shared().filter(is_changed).map(|id| entry(settings, id)).collect();
    let mut fleet = growth.fleet.clone();
    for (name, value) in protection::settings_for_replicas(node) {
        fleet.settings.entry(name.to_owned()).or_insert(value);
    }
    let limits = node.shard.keyspace().limits();
    for row in LIMITS.iter().filter(|row| limits.get(row.limit) != row.default) {
        fleet.settings.entry(row.name.to_owned()).or_insert(limits.get(row.limit).to_string());
    }
    fleet.settings.insert(Id::SingleRedis.row().name.into(), "yes".into());
    let shards = vec![Shard { id: 0, weight: 1, replicas: vec![growth.replica.clone()] }];
    let topology =
        Topology::new(&growth.cluster_id, FIRST_EPOCH, shards).expect("it has a replica");
    topology.for_fleet(fleet, &node.acl.users().list, shared, DATABASES_MAX)
}

/// Resolves when a node that has grown in this process is removed. Its machine has not started it, and cannot stop it.
pub(super) async fn removed(node: &Node) {
    let mut changes = node.router.meta().topology.changes();
    let has_grown = node.config.cluster.is_none();
    if !has_grown || changes.wait_for(|now| now.has_removed(STANDALONE_NODE_ID)).await.is_err() {
        std::future::pending().await
    }
}
