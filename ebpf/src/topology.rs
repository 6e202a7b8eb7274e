//! Reads the cluster's topology from a node, and follows its changes on a thread.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::names::Replica;
use proto::admin::{FleetMachine, StatusRequest, StatusResponse};

use crate::error::TraceError;

/// Default peer addresses of nodes started by `ringfort up` and by `ringfort serve`.
const DEFAULT_NODES: [&str; 2] = ["127.0.0.1:17000", "127.0.0.1:16379"];

/// From a machine's first port for clients to its own.
const MACHINE_PORT_OFFSET: u32 = 9_999;

/// How long to wait for a node's answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two requests, and so until a new replica has a name.
const REFRESH: Duration = Duration::from_secs(3);

/// Returns the replicas, and a channel that gets them again whenever they change.
pub fn follow(node: Option<&str>) -> Result<(Vec<Replica>, Receiver<Vec<Replica>>), TraceError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| TraceError::Io("cannot start a runtime".into(), error))?;
    let candidates: Vec<String> = match node {
        Some(node) => vec![node.to_owned()],
        None => DEFAULT_NODES.map(str::to_owned).to_vec(),
    };
    let (first, replicas) = runtime.block_on(request_from_any(&candidates))?;
    let (sender, receiver) = channel();
    let known = replicas.clone();
    std::thread::spawn(move || runtime.block_on(refresh(first, known, &sender)));
    Ok((replicas, receiver))
}

/// Polls any node that answers, until the receiver is dropped.
async fn refresh(first: String, mut known: Vec<Replica>, sender: &Sender<Vec<Replica>>) {
    loop {
        tokio::time::sleep(REFRESH).await;
        let peers = known.iter().flat_map(|replica| &replica.peer).map(SocketAddr::to_string);
        let candidates: Vec<String> = std::iter::once(first.clone()).chain(peers).collect();
        // Keep the old names while no node answers.
        let Ok((_, replicas)) = request_from_any(&candidates).await else { continue };
        if replicas != known {
            known.clone_from(&replicas);
            if sender.send(replicas).is_err() {
                return;
            }
        }
    }
}

async fn request_from_any(candidates: &[String]) -> Result<(String, Vec<Replica>), TraceError> {
    let mut errors = BTreeSet::new();
    for candidate in candidates {
        match tokio::time::timeout(TIMEOUT, request_status(candidate)).await {
            Ok(Ok(status)) => return Ok((candidate.clone(), replicas(status).await)),
            Ok(Err(status)) => errors.insert(format!("{candidate}: {}", status.message())),
            Err(_) => errors.insert(format!("{candidate}: no answer in time")),
        };
    }
    Err(TraceError::NoTopology(errors.into_iter().collect()))
}

async fn request_status(node: &str) -> Result<StatusResponse, Status> {
    let unavailable = |error: tonic::transport::Error| Status::unavailable(error.to_string());
    let endpoint = Endpoint::from_shared(format!("http://{node}")).map_err(unavailable)?;
    let channel: Channel =
        endpoint.connect().await.map_err(|_| Status::unavailable("cannot connect"))?;
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.map_err(unavailable)?;
    let codec = ProstCodec::<StatusRequest, StatusResponse>::default();
    let path = PathAndQuery::from_static("/ringfort.admin.v1.Admin/Status");
    let answer = grpc.unary(Request::new(StatusRequest::default()), path, codec).await;
    answer.map(tonic::Response::into_inner)
}

async fn replicas(status: StatusResponse) -> Vec<Replica> {
    let mut replicas = Vec::new();
    let topology = status.topology.unwrap_or_default();
    let machines = topology.fleet.unwrap_or_default().machines;
    for shard in topology.shards {
        for replica in shard.replicas {
            let host = replica.client.rsplit_once(':').map_or("", |(host, _)| host);
            replicas.push(Replica {
                node: replica.node_id,
                shard: shard.id,
                host: host.trim_matches(['[', ']']).to_owned(),
                client: addresses(&replica.client).await,
                peer: addresses(&replica.peer).await,
                machine: machine_of(&machines, shard.id, &replica.client).await,
            });
        }
    }
    replicas
}

/// The own port of the machine that has a shard's replica at this address for clients.
async fn machine_of(machines: &[FleetMachine], shard: u32, client: &str) -> Vec<SocketAddr> {
    let own_port = |machine: &FleetMachine| {
        let (host, port) = machine.address.rsplit_once(':')?;
        let (port, seat) =
            (port.parse::<u32>().ok()?, machine.seats.iter().find(|seat| seat.shard == shard)?);
        (format!("{host}:{}", port + seat.offset) == client)
            .then(|| format!("{host}:{}", port + MACHINE_PORT_OFFSET))
    };
    match machines.iter().find_map(own_port) {
        Some(address) => addresses(&address).await,
        None => Vec::new(),
    }
}

/// A host name may have several addresses, or none while its pod is not running.
async fn addresses(name: &str) -> Vec<SocketAddr> {
    let mut found: Vec<SocketAddr> =
        tokio::net::lookup_host(name).await.map(Iterator::collect).unwrap_or_default();
    found.sort();
    found
}
