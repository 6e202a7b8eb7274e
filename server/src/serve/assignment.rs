//! `serve --await-place`: a node starts without an id or a shard, and waits until it is assigned both.
//!
//! Kubernetes starts identical nodes, so it cannot give each its id in advance. An id must also never be used with a
//! second disk: a replica that forgot its votes could cause lost writes. So a node reports its volume's id, and accepts
//! only an assignment for that volume. The assignment is stored with the data, and lost with them.
//!
//! Invariant: a volume never gets a second assignment.

use std::future::Future;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use base::random::random_id;
use cluster::admin::proto;
use cluster::admin::proto::unplaced_server::{Unplaced, UnplacedServer};
use cluster::topology::Topology;
use prost::Message;
use raft::{Life, NodeRecord, StorageResult};
use tokio::sync::{Mutex, mpsc};
use tonic::{Request, Response, Status};

use super::ServeError;
use crate::config::{
    ClusterConfig, Config, FileCluster, FileReplica, FileSeedNode, FileShard, Mistake, Origin,
    validate_cluster,
};

/// Time for the last answer to leave.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// This node may have got the address of a member, whose peers look its name up again only when they reconnect.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(2);

/// Adds the node's assignment to the configuration. Waits on the peers' socket for the assignment if none is stored.
/// `None`: the node was asked to stop.
pub(crate) async fn load_or_wait(
    config: Config,
    peers: Option<&TcpListener>,
    stop: impl Future<Output = &'static str>,
) -> Result<Option<Config>, ServeError> {
    if !config.awaits_assignment {
        return Ok(Some(config));
    }
    let dir = config.data_dir.as_path();
    let cannot =
        |error: std::io::Error| ServeError::System(format!("cannot use {}", dir.display()), error);
    std::fs::create_dir_all(dir).map_err(cannot)?;
    let assignment = match stored(dir)? {
        Some(assignment) => assignment,
        None => match wait(&config, peers, stop).await? {
            Some(assignment) => assignment,
            None => return Ok(None),
        },
    };
    Ok(Some(Config { cluster: Some(assignment), ..config }))
}

/// The assignment in a data folder.
pub(crate) fn stored(dir: &Path) -> Result<Option<ClusterConfig>, ServeError> {
    NodeRecord::open(dir)?
        .get()
        .assignment
        .as_ref()
        .map(|stored| decode(&stored.0, dir))
        .transpose()
}

/// Assigns a data folder to the only node of a new cluster.
pub(crate) fn store_first(
    record: &NodeRecord,
    first: &Topology,
    was_standalone: bool,
) -> StorageResult<()> {
    let (shard, replica) = first.replicas().next().expect("a topology has a replica");
    let replicas = vec![replica.to_status()];
    let assignment = proto::PlaceRequest {
        cluster_id: first.cluster_id().to_owned(),
        node_id: replica.node_id,
        bootstrap: true,
        shards: vec![proto::Shard {
            id: shard.id,
            weight: shard.weight,
            replicas,
            slots: Vec::new(),
        }],
        topology: first.encode(),
        was_standalone,
        ..proto::PlaceRequest::default()
    };
    store(record, &assignment)
}

/// Assigns a data folder.
pub(crate) fn store(record: &NodeRecord, assignment: &proto::PlaceRequest) -> StorageResult<()> {
    record.update(|state| {
        state.assignment = Some(assignment.encode_to_vec().into());
        state.life = if assignment.awaits_restore { Life::AwaitsRestore } else { Life::Member };
    })
}

fn decode(bytes: &[u8], dir: &Path) -> Result<ClusterConfig, ServeError> {
    let damaged = |why: &dyn std::fmt::Display| {
        ServeError::Assignment(format!("the assignment in {}: {why}", dir.display()))
    };
    let request = proto::PlaceRequest::decode(bytes).map_err(|why| damaged(&why))?;
    checked(request).map_err(|why| damaged(&why))
}

fn checked(assignment: proto::PlaceRequest) -> Result<ClusterConfig, Mistake> {
    let replica = |replica: proto::Replica| FileReplica {
        node_id: replica.node_id,
        client: replica.client,
        peer: replica.peer,
        http: replica.http,
    };
    let shard = |shard: proto::Shard| FileShard {
        id: shard.id,
        weight: shard.weight,
        replicas: shard.replicas.into_iter().map(replica).collect(),
    };
    let seed_node = |seed: proto::Replica| FileSeedNode { node_id: seed.node_id, peer: seed.peer };
    let proto::PlaceRequest { topology, was_standalone, awaits_restore, .. } = assignment;
    let origin = Origin { topology, was_standalone, awaits_restore };
    if !origin.topology.is_empty() && Topology::decode(&origin.topology).is_err() {
        return Err("its topology cannot be read".into());
    }
    let cluster = validate_cluster(FileCluster {
        cluster_id: assignment.cluster_id,
        node_id: assignment.node_id,
        bootstrap: assignment.bootstrap,
        join: assignment.join.into_iter().map(seed_node).collect(),
        shards: assignment.shards.into_iter().map(shard).collect(),
    })?;
    Ok(ClusterConfig { origin, ..cluster })
}

/// Serves only requests that assign the node, until one succeeds.
async fn wait(
    config: &Config,
    peers: Option<&TcpListener>,
    stop: impl Future<Output = &'static str>,
) -> Result<Option<ClusterConfig>, ServeError> {
    let peers = peers.ok_or_else(|| {
        ServeError::Assignment("a node gets its place on its peer port, which is not open".into())
    })?;
    // The node continues to listen on the socket itself, so that no peer is refused in between.
    let socket = peers.try_clone().and_then(tokio::net::TcpListener::from_std);
    let socket = socket.map_err(ServeError::system("cannot listen for peers"))?;
    let record = NodeRecord::open(&config.data_dir)?;
    // This thread also accepts the peers of the machine's other nodes.
    let dir = config.data_dir.clone();
    let reading = tokio::task::spawn_blocking(move || volume(&record, &dir).map(|it| (it, record)));
    let (volume, record) = reading.await.expect("a panic ends the process")?;
    let address = peers.local_addr().map_err(ServeError::system("a socket has no address"))?;
    tracing::info!(%address, volume, "waiting for a place in a cluster");

    let (assigned, mut assignment) = mpsc::channel(1);
    let waiting = Waiting { volume, record, assigned: Mutex::new(Some(assigned)) };
    let (leave, left) = tokio::sync::oneshot::channel::<()>();
    let server = tonic::transport::Server::builder()
        .max_connection_age(CONNECTION_AGE_MAX)
        .add_service(UnplacedServer::new(waiting))
        .serve_with_incoming_shutdown(config.wire().incoming(socket, None), async {
            // An error means that the sender was dropped, which requests the same.
            let _ = left.await;
        });
    let mut server = tokio::spawn(server);
    let assignment = tokio::select! {
        assignment = assignment.recv() => assignment,
        signal = stop => {
            tracing::info!("{signal}: stopping");
            None
        }
        ended = &mut server => return Err(ServeError::Stopped(format!("the peer listener ended: {ended:?}"))),
    };
    drop(leave);
    if tokio::time::timeout(LAST_ANSWER_TIMEOUT, &mut server).await.is_err() {
        server.abort();
        let _ = server.await;
    }
    Ok(assignment)
}

/// Reads the volume's id, or creates it if the folder is new.
fn volume(record: &NodeRecord, dir: &Path) -> Result<String, ServeError> {
    if let Life::Unassigned(volume) = &record.get().life {
        return Ok(volume.clone());
    }
    let entries = std::fs::read_dir(dir).map_err(ServeError::system(dir.display()))?;
    // The folder still counts as new if the node stopped while it wrote the id.
    if entries.flatten().any(|entry| entry.path().extension().is_none_or(|end| end != "new")) {
        return Err(ServeError::Assignment(format!(
            "{} has data of a node that was configured without --await-place: start it without \
             --await-place, or use an empty folder",
            dir.display()
        )));
    }
    let volume = random_id();
    record.update(|state| state.life = Life::Unassigned(volume.clone()))?;
    Ok(volume)
}

/// The gRPC service of a node without an assignment.
struct Waiting {
    volume: String,
    record: NodeRecord,
    /// `None`: the node has accepted an assignment.
    assigned: Mutex<Option<mpsc::Sender<ClusterConfig>>>,
}

#[tonic::async_trait]
impl Unplaced for Waiting {
    async fn volume(
        &self,
        _request: Request<proto::VolumeRequest>,
    ) -> Result<Response<proto::VolumeResponse>, Status> {
        let version = env!("CARGO_PKG_VERSION").into();
        Ok(Response::new(proto::VolumeResponse { volume: self.volume.clone(), version }))
    }

    async fn place(
        &self,
        request: Request<proto::PlaceRequest>,
    ) -> Result<Response<proto::PlaceResponse>, Status> {
        let assignment = request.into_inner();
        if assignment.volume != self.volume {
            let why = format!("this is volume {:?}, not {:?}", self.volume, assignment.volume);
            return Err(Status::failed_precondition(why));
        }
        let cluster =
            checked(assignment.clone()).map_err(|why| Status::invalid_argument(why.to_string()))?;
        let mut assigned = self.assigned.lock().await;
        let Some(sender) = assigned.take() else {
            return Err(Status::failed_precondition("this node already has a place"));
        };
        // On a slow disk this takes seconds, in which the machine's other nodes have to send heartbeats.
        if let Err(error) = base::long_work::run(|| store(&self.record, &assignment)) {
            *assigned = Some(sender);
            return Err(Status::unavailable(format!("cannot store the place: {error}")));
        }
        let (cluster_id, node) = (&cluster.cluster_id, cluster.node_id);
        tracing::info!(cluster_id, node, "accepted a place in the cluster");
        // This fails only if the node is stopping. It then loads the stored assignment at its next start.
        let _ = sender.send(cluster).await;
        Ok(Response::new(proto::PlaceResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use cluster::Address;
    use cluster::admin::{Admin, Greeting};

    use super::*;
    use crate::config::ServeArgs;
    use crate::listener;

    fn assignment(volume: &str, node_id: u64) -> proto::PlaceRequest {
        let at = |port: u16| format!("kv-{node_id}.kv:{port}");
        let replica = proto::Replica { node_id, client: at(1), peer: at(2), http: at(3) };
        proto::PlaceRequest {
            volume: volume.into(),
            cluster_id: "c1".into(),
            node_id,
            bootstrap: true,
            shards: vec![proto::Shard { id: 0, weight: 1, replicas: vec![replica], slots: vec![] }],
            ..proto::PlaceRequest::default()
        }
    }

    fn config(dir: &Path) -> Config {
        let args = ServeArgs {
            listen: Some("127.0.0.1:0".parse().unwrap()),
            data_dir: Some(dir.join("data")),
            await_place: true,
            set: vec!["tls-cluster=no".into()],
            ..ServeArgs::default()
        };
        Config::load(&args, crate::commands::catalog()).unwrap()
    }

    async fn greeted(peer: &Address) -> (Admin, String) {
        loop {
            if let Ok(mut admin) = Admin::connect(peer, &tls::Wire::Plain).await
                && let Ok(Greeting::Unplaced(there)) = admin.greet().await
            {
                return (admin, there.volume);
            }
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_volume_gets_one_assignment_and_keeps_it_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let socket = listener::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let at = socket.local_addr().unwrap();
        let peer = Address { host: at.ip().to_string(), port: at.port() };
        let never = || std::future::pending::<&'static str>();
        let before = config(dir.path());
        let waiting =
            tokio::spawn(async move { load_or_wait(before, Some(&socket), never()).await });
        let (mut admin, volume) = greeted(&peer).await;
        let other = admin.place(assignment("another", 7)).await.unwrap_err().to_string();
        assert!(other.contains(&format!("this is volume {volume:?}, not \"another\"")), "{other}");
        let mut wrong = assignment(&volume, 7);
        wrong.shards.clear();
        assert!(admin.place(wrong).await.unwrap_err().to_string().contains("1 to 1000 shards"));
        admin.place(assignment(&volume, 7)).await.unwrap();
        let cluster = waiting.await.unwrap().unwrap().unwrap().cluster.unwrap();
        assert_eq!((cluster.node_id, cluster.cluster_id.as_str()), (7, "c1"));

        let again = load_or_wait(config(dir.path()), None, never()).await.unwrap().unwrap();
        assert_eq!(again.cluster, Some(cluster));
    }

    #[tokio::test]
    async fn a_node_without_an_assignment_can_stop_and_keeps_its_volume_id() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let socket = listener::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        for _ in 0..2 {
            let stopped = load_or_wait(config.clone(), Some(&socket), async { "SIGTERM" });
            let stopped = stopped.await.unwrap();
            assert!(stopped.is_none());
        }
        let life = &NodeRecord::open(&config.data_dir).unwrap().get().life;
        assert!(matches!(life, Life::Unassigned(volume) if volume.len() == 32));
    }

    #[tokio::test]
    async fn await_place_refuses_the_data_of_a_configured_node() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        std::fs::create_dir_all(config.data_dir.join("log")).unwrap();
        let socket = listener::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let error =
            load_or_wait(config, Some(&socket), async { "SIGTERM" }).await.unwrap_err().to_string();
        assert!(error.contains("start it without --await-place"), "{error}");
    }
}
