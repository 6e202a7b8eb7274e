//! The node's side of the admin protocol.

mod archive;
mod configuration;
mod copies;
mod import;
mod in_doubt;
mod measurements;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::unix_ms;
use cluster::Address;
use cluster::admin::proto;
use cluster::admin::proto::admin_server::{Admin, AdminServer};
use cluster::load;
use cluster::ring::Weighted;
use cluster::survey::{Survey, Surveyed};
use cluster::topology::{Change, Migration, MoveState, Replica};
use keyspace::Keyspace;
use keyspace::slot::SLOTS;
use routing::ChangeError;
use routing::DatabaseNeed;
use routing::replicas::{self, ReplicaError};
use routing::upgrade::{self, UpgradeStatus};
use shard::MESSAGE_BYTES_MAX;
use tonic::{Request, Response, Status};

pub(crate) use self::measurements::{CELL_SLOTS, history, measurements};
use crate::node::Node;
use crate::{legacy, readiness};

/// The environment variable in which `ringfort up` tells a node the path of its control socket.
pub(crate) const SUPERVISOR: &str = "RINGFORT_UP";

/// Longest wait for an entry to be applied before the data are read.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a change waits for elections: a new shard may just have formed.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which it looks for leaders.
const ELECTION_POLL: Duration = Duration::from_millis(200);

/// The service of this node.
pub(crate) fn service(node: &Arc<Node>) -> AdminServer<AdminService> {
    AdminServer::new(AdminService { node: node.clone() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Answers for one node.
pub(crate) struct AdminService {
    node: Arc<Node>,
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn status(
        &self,
        _request: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusResponse>, Status> {
        Ok(Response::new(status(&self.node).await))
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderResponse>, Status> {
        let node = &self.node;
        let proto::TransferLeaderRequest { shard, to } = request.into_inner();
        if shard != node.shard.id() || !node.shard.group().leads() {
            let (id, leads) = (node.router.node_id(), "does not lead shard");
            return Err(Status::failed_precondition(format!("node {id} {leads} {shard}")));
        }
        let to = match to {
            Some(to) => to,
            None => least_lagging(node)
                .ok_or_else(|| Status::failed_precondition("the shard has no other replica"))?,
        };
        if to != node.router.node_id() {
            tracing::info!(shard, to, "transferring leadership, as requested by an operator");
            let moved = node.shard.group().transfer_leader(to).await;
            moved.map_err(|error| Status::failed_precondition(error.to_string()))?;
        }
        Ok(Response::new(proto::TransferLeaderResponse { leader: to }))
    }

    async fn digest(
        &self,
        request: Request<proto::DigestRequest>,
    ) -> Result<Response<proto::DigestResponse>, Status> {
        let node = &self.node;
        let proto::DigestRequest { per_slot, applied_min } = request.into_inner();
        wait_applied(node, applied_min).await?;
        let before = node.shard.group().status().applied;
        let keyspace = node.shard.keyspace().clone();
        let slots = tokio::task::spawn_blocking(move || slot_digests(&keyspace))
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let after = node.shard.group().status().applied;
        Ok(Response::new(proto::DigestResponse {
            applied: after,
            exact: before == after && !node.shard.is_restoring(),
            digest: combined_digest(&slots),
            slots: if per_slot { slots } else { Vec::new() },
            keys: keys(node),
        }))
    }

    async fn scale(
        &self,
        request: Request<proto::ScaleRequest>,
    ) -> Result<Response<proto::ScaleResponse>, Status> {
        let node = &self.node;
        let proto::ScaleRequest { shards, epoch, weights } = request.into_inner();
        let weights = weights_to_set(node, shards, weights)?;
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        while let Some(shard) = shard_without_leader(node, shards, &weights).await {
            if Instant::now() >= deadline {
                let why = format!("shard {shard} has no leader that is ready: no slots can move");
                return Err(Status::failed_precondition(why));
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
        let change = Change::Scale { epoch, shards, weights, now_ms: unix_ms() };
        let epoch = change_topology(node, &change).await?;
        Ok(Response::new(proto::ScaleResponse { epoch }))
    }

    async fn cancel_scale(
        &self,
        _request: Request<proto::CancelScaleRequest>,
    ) -> Result<Response<proto::CancelScaleResponse>, Status> {
        let node = &self.node;
        let topology = node.router.topology();
        let migration = topology.migration();
        let migration =
            migration.ok_or_else(|| Status::failed_precondition("no slots are moving"))?;
        let epoch = change_topology(node, &Change::Cancel(migration.id)).await?;
        Ok(Response::new(proto::CancelScaleResponse { epoch }))
    }

    async fn reserve_replica(
        &self,
        request: Request<proto::ReserveReplicaRequest>,
    ) -> Result<Response<proto::ReserveReplicaResponse>, Status> {
        let node = self.clustered()?;
        let proto::ReserveReplicaRequest { shard, replica } = request.into_inner();
        let replica =
            replica.ok_or_else(|| Status::invalid_argument("the request names no replica"))?;
        let replica = Replica {
            node_id: replica.node_id,
            client: parsed(&replica.client)?,
            peer: parsed(&replica.peer)?,
            http: parsed(&replica.http)?,
        };
        let reserved = replicas::reserve(&node.router, shard, replica).await;
        let node_id = reserved.map_err(|error| refused(&error))?;
        Ok(Response::new(proto::ReserveReplicaResponse { node_id }))
    }

    async fn add_replica(
        &self,
        request: Request<proto::AddReplicaRequest>,
    ) -> Result<Response<proto::AddReplicaResponse>, Status> {
        let node = self.clustered()?;
        let added = replicas::add(&node.router, request.into_inner().node_id).await;
        added.map_err(|error| refused(&error))?;
        Ok(Response::new(proto::AddReplicaResponse {}))
    }

    async fn remove_replica(
        &self,
        request: Request<proto::RemoveReplicaRequest>,
    ) -> Result<Response<proto::RemoveReplicaResponse>, Status> {
        let node = self.clustered()?;
        let removed = replicas::remove(&node.router, request.into_inner().node_id).await;
        removed.map_err(|error| refused(&error))?;
        Ok(Response::new(proto::RemoveReplicaResponse {}))
    }

    async fn announce(
        &self,
        request: Request<proto::Announced>,
    ) -> Result<Response<proto::AnnounceResponse>, Status> {
        let proto::Announced { node_id, address } = request.into_inner();
        let address = match address.as_str() {
            "" => None,
            text => Some(parsed(text)?),
        };
        let node = &self.node;
        change_topology(node, &Change::Announce { node_id, address }).await?;
        Ok(Response::new(proto::AnnounceResponse {}))
    }

    async fn measurements(
        &self,
        request: Request<proto::MeasurementsRequest>,
    ) -> Result<Response<proto::MeasurementsResponse>, Status> {
        let node = &self.node;
        Ok(Response::new(measurements(node, request.get_ref().per_slot)))
    }

    async fn history(
        &self,
        request: Request<proto::HistoryRequest>,
    ) -> Result<Response<proto::HistoryResponse>, Status> {
        let steps = history(&self.node, request.get_ref());
        Ok(Response::new(proto::HistoryResponse { steps }))
    }

    async fn finish_upgrade(
        &self,
        _request: Request<proto::FinishUpgradeRequest>,
    ) -> Result<Response<proto::FinishUpgradeResponse>, Status> {
        let finished = upgrade::finish(&self.node.router).await;
        finished.map_err(|why| Status::failed_precondition(why.to_string()))?;
        Ok(Response::new(proto::FinishUpgradeResponse {}))
    }

    async fn change_member(
        &self,
        request: Request<proto::ChangeMemberRequest>,
    ) -> Result<Response<proto::ChangeMemberResponse>, Status> {
        let node = self.clustered()?;
        let changed = replicas::change_member(&node.router, request.get_ref()).await;
        let changed = changed.map_err(|error| refused(&error))?;
        let leader = changed.err().flatten();
        Ok(Response::new(proto::ChangeMemberResponse { made: changed.is_ok(), leader }))
    }

    type BackupStream = copies::Pieces;

    async fn backup(
        &self,
        request: Request<proto::BackupRequest>,
    ) -> Result<Response<copies::Pieces>, Status> {
        let node = &self.node;
        wait_applied(node, request.get_ref().applied_min).await?;
        copies::backup(node, &request.get_ref().target).map(Response::new)
    }

    type HoldWritesStream = copies::Held;

    async fn hold_writes(
        &self,
        request: Request<tonic::Streaming<proto::HoldWritesRequest>>,
    ) -> Result<Response<copies::Held>, Status> {
        Ok(Response::new(copies::hold_writes(self.node.clone(), request.into_inner())))
    }

    type ArchiveLogStream = archive::Pieces;

    async fn archive_log(
        &self,
        request: Request<proto::ArchiveLogRequest>,
    ) -> Result<Response<archive::Pieces>, Status> {
        archive::log(&self.node, request.into_inner()).await.map(Response::new)
    }

    async fn keep_log(
        &self,
        request: Request<proto::KeepLogRequest>,
    ) -> Result<Response<proto::KeepLogResponse>, Status> {
        let kept = self.node.shard.group().keep_log_for_archive(request.get_ref().from).await;
        kept.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(proto::KeepLogResponse {}))
    }

    type ArchiveCheckpointStream = archive::Pieces;

    async fn archive_checkpoint(
        &self,
        request: Request<proto::ArchiveCheckpointRequest>,
    ) -> Result<Response<archive::Pieces>, Status> {
        archive::checkpoint(&self.node, request.into_inner()).await.map(Response::new)
    }

    async fn get_configuration(
        &self,
        _request: Request<proto::GetConfigurationRequest>,
    ) -> Result<Response<proto::Configuration>, Status> {
        Ok(Response::new(configuration::get(&self.node)))
    }

    async fn set_configuration(
        &self,
        request: Request<proto::Configuration>,
    ) -> Result<Response<proto::SetConfigurationResponse>, Status> {
        configuration::set(&self.node, request.into_inner()).await?;
        Ok(Response::new(proto::SetConfigurationResponse {}))
    }

    async fn restore(
        &self,
        request: Request<proto::RestoreRequest>,
    ) -> Result<Response<proto::RestoreResponse>, Status> {
        copies::restore(&self.node, request.get_ref()).await.map(Response::new)
    }

    async fn import(
        &self,
        request: Request<proto::ImportRequest>,
    ) -> Result<Response<proto::ImportResponse>, Status> {
        import::import(&self.node, request.get_ref()).await.map(Response::new)
    }

    async fn checkpoint(
        &self,
        _request: Request<proto::CheckpointRequest>,
    ) -> Result<Response<proto::CheckpointResponse>, Status> {
        let node = &self.node;
        let made = node.shard.group().checkpoint_now().await;
        made.map_err(|error| Status::unavailable(error.to_string()))?;
        let index = node.shard.group().status().checkpoint;
        Ok(Response::new(proto::CheckpointResponse { index }))
    }

    async fn accept_data(
        &self,
        _request: Request<proto::AcceptDataRequest>,
    ) -> Result<Response<proto::AcceptDataResponse>, Status> {
        let accepted = self.clustered()?.shard.group().accept_data().await;
        let accepted = accepted.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(proto::AcceptDataResponse { accepted }))
    }
}

impl AdminService {
    fn clustered(&self) -> Result<&Node, Status> {
        match self.node.router.is_clustered() {
            true => Ok(&self.node),
            false => {
                Err(Status::failed_precondition("this is a standalone node, not part of a cluster"))
            }
        }
    }
}

/// The node's own answer to [`Admin::status`].
pub(crate) async fn status(node: &Node) -> proto::StatusResponse {
    let not_ready = readiness::check(node).await.err();
    // A leader may be ready without a lease: then a quorum has just confirmed it.
    let is_led = not_ready.is_none() || readiness::has_working_leader(node.shard.group());
    let (upgrade, need) = (UpgradeStatus::of(&node.router), DatabaseNeed::of(&node.router));
    proto::StatusResponse {
        version: env!("CARGO_PKG_VERSION").into(),
        node_id: node.router.node_id(),
        shard: node.shard.id(),
        topology: Some(topology(node)),
        group: Some(group(node, is_led)),
        keys: keys(node),
        memory_bytes: node.shard.keyspace().memory_bytes() as u64,
        clients: node.clients.len() as u64,
        uptime_ms: node.router.uptime_ms(),
        founding: Some(node.shard.group().founding()),
        now_ms: node.shard.now_ms(),
        evicted_keys: node.metrics.stats.evicted.load(std::sync::atomic::Ordering::Relaxed),
        ready: not_ready.is_none(),
        not_ready: not_ready.map(|why| why.to_string()).unwrap_or_default(),
        supervisor: std::env::var(SUPERVISOR).unwrap_or_default(),
        difference: node.shard.status().difference,
        level_max: upgrade.level_max,
        level: upgrade.level,
        stays: upgrade.stays,
        databases: need.setting.into(),
        databases_in_use: need.in_use.into(),
        archives: node.archives().into_iter().map(archive).collect(),
        single_redis: node.config.settings.is_single_redis(),
        problem: node.problem().unwrap_or_default(),
        settings: settings(node),
        needs_login: !node.acl.users().default.is_open(),
        in_doubt: in_doubt::by_home(&node.shard.batches_in_doubt()),
    }
}

fn settings(node: &Node) -> Vec<proto::NodeSetting> {
    let comparable = node.config.settings.comparable().into_iter();
    comparable
        .map(|(name, value, is_default)| proto::NodeSetting {
            name: name.into(),
            value,
            is_default,
        })
        .collect()
}

fn archive((address, until_ms): (String, u64)) -> proto::ArchiveProgress {
    proto::ArchiveProgress { address, until_ms }
}

async fn wait_applied(node: &Node, index: u64) -> Result<(), Status> {
    let applied = tokio::time::timeout(APPLY_TIMEOUT, node.shard.group().wait_applied(index)).await;
    applied
        .map_err(|_| Status::deadline_exceeded("the replica lags too far behind"))?
        .map_err(|error| Status::unavailable(error.to_string()))
}

fn refused(error: &ReplicaError) -> Status {
    match error {
        ReplicaError::Refused(why) => Status::failed_precondition(why),
        ReplicaError::Unavailable(why) => Status::deadline_exceeded(why),
    }
}

/// The weights that a request to scale sets: those that it names, or those of new shards in a cluster that is balanced
/// by load.
fn weights_to_set(node: &Node, shards: u32, named: Vec<u32>) -> Result<Vec<u32>, Status> {
    let understood = legacy::understands_weights(node);
    if !named.is_empty() {
        let why = "other weights need a finished upgrade: see `ringfort admin upgrade`";
        return if understood { Ok(named) } else { Err(Status::failed_precondition(why)) };
    }
    let topology = node.router.topology();
    let kept = topology.shards().iter().take(shards as usize);
    let kept: Vec<Weighted> =
        kept.map(|shard| Weighted { shard: shard.id, weight: shard.weight }).collect();
    let of_new = load::weights_of_new_shards(&kept, topology.slots()).filter(|_| understood);
    Ok(of_new.unwrap_or_default())
}

/// A shard that would give or get slots, but has no leader that is ready. Moves would wait for it forever.
async fn shard_without_leader(node: &Node, shards: u32, weights: &[u32]) -> Option<u32> {
    let now = node.router.topology();
    let moves = now.moves_to(shards, weights);
    if moves.is_empty() || now.migration().is_some() {
        // The meta group checks the request and answers.
        return None;
    }
    let concerned: BTreeSet<u32> = moves.iter().flat_map(|step| [step.from, step.to]).collect();
    let survey = Survey::of(topology(node), &node.config.wire()).await?;
    let is_led = |shard| survey.leader(shard).is_some_and(Surveyed::is_ready);
    concerned.into_iter().find(|&shard| !is_led(shard))
}

/// Changes the topology, through the meta group's leader.
async fn change_topology(node: &Node, change: &Change) -> Result<u64, Status> {
    if !node.router.is_clustered() {
        return Err(Status::failed_precondition(
            "this is a standalone node, not part of a cluster",
        ));
    }
    node.router.meta().change(change).await.map_err(|error| match error {
        ChangeError::Refused(why) => Status::failed_precondition(why),
        ChangeError::Unavailable => Status::deadline_exceeded(error.to_string()),
    })
}

fn parsed(text: &str) -> Result<Address, Status> {
    text.parse().map_err(|bad| Status::invalid_argument(format!("{text:?}: {bad}")))
}

fn migration(migration: &Migration) -> proto::Migration {
    let (slots, slots_done) = migration.progress();
    let done = migration.moves.iter().filter(|planned| planned.state != MoveState::Pending);
    let count = |number: usize| u32::try_from(number).expect("there are 16,384 slots");
    proto::Migration {
        id: migration.id,
        shards: migration.shards,
        cancelled: migration.cancelled,
        started_ms: migration.started_ms,
        moves: count(migration.moves.len()),
        moves_done: count(done.count()),
        slots: count(slots),
        slots_done: count(slots_done),
    }
}

pub(crate) fn topology(node: &Node) -> proto::Topology {
    let topology = node.router.topology();
    let shards = topology.shards().iter().map(|shard| proto::Shard {
        id: shard.id,
        weight: shard.weight,
        replicas: shard
            .replicas
            .iter()
            .map(|replica| proto::Replica {
                node_id: replica.node_id,
                client: replica.client.to_string(),
                peer: replica.peer.to_string(),
                http: replica.http.to_string(),
            })
            .collect(),
        slots: topology
            .ranges(shard.id)
            .iter()
            .map(|range| proto::SlotRange { first: range.first.into(), last: range.last.into() })
            .collect(),
    });
    proto::Topology {
        cluster_id: topology.cluster_id().into(),
        epoch: topology.epoch(),
        shards: shards.collect(),
        slots_checksum: topology.slots().checksum(),
        migration: topology.migration().map(migration),
        next_node_id: topology.next_node_id(),
        confirmed: node.router.meta().topology.is_confirmed(),
        announced: topology
            .announced()
            .map(|(node_id, at)| proto::Announced { node_id, address: at.to_string() })
            .collect(),
        migrations_over: topology.migrations_over(),
        databases: node.router.databases().into(),
    }
}

fn group(node: &Node, is_led: bool) -> proto::Group {
    let status = node.shard.group().status();
    proto::Group {
        term: status.term,
        leader: status.leader.filter(|_| is_led),
        last_log: status.last_log,
        committed: status.committed,
        applied: status.applied,
        checkpoint: status.checkpoint,
        purged: status.purged,
        matched: status
            .matched
            .into_iter()
            .map(|(node_id, index)| proto::Matched { node_id, index })
            .collect(),
        voters: status.voters,
    }
}

/// The follower whose log is known to be the longest.
fn least_lagging(node: &Node) -> Option<u64> {
    let matched = node.shard.group().status().matched;
    matched
        .iter()
        .filter(|(id, _)| *id != node.router.node_id())
        .max_by_key(|(_, index)| *index)
        .map(|(id, _)| *id)
}

/// Keys in all databases.
fn keys(node: &Node) -> u64 {
    (0..node.shard.keyspace().databases()).map(|db| node.shard.keyspace().len(db) as u64).sum()
}

/// Without the last databases if they are empty, since replicas of an older version do not have them.
fn slot_digests(keyspace: &Keyspace) -> Vec<u64> {
    let all_slots =
        (0..keyspace.databases_in_use()).flat_map(|db| (0..SLOTS).map(move |slot| (db, slot)));
    all_slots.map(|(db, slot)| keyspace.digest(db, slot)).collect()
}

/// One digest for all slots: FNV-1a over their digests in order. It also changes if two slots exchange their
/// contents.
fn combined_digest(slots: &[u64]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let bytes = slots.iter().flat_map(|digest| digest.to_le_bytes());
    bytes.fold(OFFSET, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use super::combined_digest;

    #[test]
    fn the_combined_digest_depends_on_order_and_content() {
        assert_eq!(combined_digest(&[1, 2, 3]), combined_digest(&[1, 2, 3]));
        assert_ne!(combined_digest(&[1, 2, 3]), combined_digest(&[2, 1, 3]));
        assert_ne!(combined_digest(&[0, 0]), combined_digest(&[0, 1 << 63]));
    }
}
