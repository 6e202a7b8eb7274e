//! The node's side of the admin protocol.

mod archive;
mod configuration;
mod copies;
mod import;
mod in_doubt;
mod measurements;
mod status;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::unix_ms;
use cluster::Address;
use cluster::admin::proto;
use cluster::admin::proto::admin_server::{Admin, AdminServer};
use cluster::fleet::Fleet;
use cluster::load;
use cluster::ring::Weighted;
use cluster::survey::{Survey, Surveyed};
use cluster::topology::{Change, Recovery, Replica, Topology};
use keyspace::Keyspace;
use keyspace::slot::SLOTS;
use routing::ChangeError;
use routing::replicas::{self, ReplicaError};
use routing::upgrade;
use shard::MESSAGE_BYTES_MAX;
use tonic::{Request, Response, Status};

pub(crate) use self::measurements::{CELL_SLOTS, history, measurements};
use self::status::keys;
pub(crate) use self::status::{status, topology};
use crate::node::Node;
use crate::recovery;

/// The environment variable in which `ringfort up` tells a node the path of its control socket.
pub(crate) const SUPERVISOR: &str = "RINGFORT_UP";

/// The refusal of what only a cluster can do.
const STANDALONE: &str = "this is a standalone node, not part of a cluster: `ringfort start` and `ringfort admin init` \
    grow it into one";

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
        request: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusResponse>, Status> {
        Ok(Response::new(status(&self.node, request.get_ref().known_epoch).await))
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderResponse>, Status> {
        let node = &self.node;
        let proto::TransferLeaderRequest { shard, to, pins } = request.into_inner();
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
            let why = if pins { "as requested by an operator" } else { "to balance the leaders" };
            tracing::info!(shard, to, "transferring leadership, {why}");
            let group = node.shard.group();
            let moved = if pins { group.pin_leader(to) } else { group.transfer_leader(to) }.await;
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
        let weights = weights_to_set(node, shards, weights);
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
        let replica = Replica::of_status(&replica).map_err(invalid)?;
        let reserved = replicas::reserve(&node.router, shard, replica).await;
        let node_id = reserved.map_err(|error| refused(&error))?;
        Ok(Response::new(proto::ReserveReplicaResponse { node_id }))
    }

    async fn add_replica(
        &self,
        request: Request<proto::AddReplicaRequest>,
    ) -> Result<Response<proto::AddReplicaResponse>, Status> {
        let node = self.recovered()?;
        let added = replicas::add(&node.router, request.into_inner().node_id).await;
        added.map_err(|error| refused(&error))?;
        Ok(Response::new(proto::AddReplicaResponse {}))
    }

    async fn remove_replica(
        &self,
        request: Request<proto::RemoveReplicaRequest>,
    ) -> Result<Response<proto::RemoveReplicaResponse>, Status> {
        let node = self.clustered()?;
        let proto::RemoveReplicaRequest { node_id, voters_min } = request.into_inner();
        // It goes on without its caller, or a shard could stay with one voter less.
        let (router, (sender, removed)) = (node.router.clone(), tokio::sync::oneshot::channel());
        node.tasks.spawn(async move {
            drop(sender.send(replicas::remove(&router, node_id, voters_min).await));
        });
        let removed = removed.await.map_err(|_| Status::unavailable("the node is stopping"))?;
        removed.map_err(|error| refused(&error))?;
        Ok(Response::new(proto::RemoveReplicaResponse {}))
    }

    async fn set_fleet(
        &self,
        request: Request<proto::Fleet>,
    ) -> Result<Response<proto::SetFleetResponse>, Status> {
        let node = self.clustered()?;
        // Checked here too, since older nodes could not read the change.
        if node.router.topology().fleet().is_none() {
            return Err(Status::failed_precondition(
                cluster::topology::Refused::OtherFleet.to_string(),
            ));
        }
        let fleet = Fleet::of_message(request.get_ref()).map_err(invalid)?;
        // A copy of a machine may be unable to reach its original, which the cluster still does.
        let (topology, wire) = (node.router.topology(), node.router.peers().wire());
        for old in topology.fleet().map_or(&[][..], |before| &before.machines) {
            if fleet.machine(&old.id).is_some_and(|new| new.address != old.address)
                && cluster::machine::MachineClient::is_at(&old.id, &old.address, &wire).await
            {
                return Err(Status::failed_precondition(format!(
                    "that machine still runs at {}",
                    old.address
                )));
            }
        }
        let epoch = change_topology(node, &Change::SetFleet(fleet)).await?;
        Ok(Response::new(proto::SetFleetResponse { epoch }))
    }

    async fn get_topology(
        &self,
        _request: Request<proto::GetTopologyRequest>,
    ) -> Result<Response<proto::EncodedTopology>, Status> {
        Ok(Response::new(proto::EncodedTopology { topology: self.node.router.topology().encode() }))
    }

    async fn offer_topology(
        &self,
        request: Request<proto::EncodedTopology>,
    ) -> Result<Response<proto::OfferTopologyResponse>, Status> {
        let router = &self.clustered()?.router;
        router.identity().admit(&request)?;
        router
            .meta()
            .topology
            .update(Topology::decode(&request.get_ref().topology).map_err(invalid)?);
        Ok(Response::new(proto::OfferTopologyResponse {}))
    }

    async fn recover(
        &self,
        request: Request<proto::RecoverRequest>,
    ) -> Result<Response<proto::RecoverResponse>, Status> {
        let (node, request) = (self.clustered()?, request.into_inner());
        if let Some(replacement) = &request.replacement {
            let replacement = Some(Replica::of_status(replacement).map_err(invalid)?);
            let (shard, given_up) = (request.shard, request.given_up);
            let recovery =
                Recovery { shard, given_up, newest: None, replacement, at_ms: base::unix_ms() };
            change_topology(node, &Change::Recover(recovery)).await?;
        } else {
            recovery::accept(node, request).await.map_err(Status::failed_precondition)?;
        }
        Ok(Response::new(proto::RecoverResponse {}))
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
        let node = self.recovered()?;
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
        let node = self.with_data()?;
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
        archive::log(self.with_data()?, request.into_inner()).await.map(Response::new)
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
        archive::checkpoint(self.with_data()?, request.into_inner()).await.map(Response::new)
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
        let was_closed = recovery::end_restore(&self.node).await?;
        Ok(Response::new(proto::AcceptDataResponse { accepted: accepted || was_closed }))
    }
}

impl AdminService {
    fn clustered(&self) -> Result<&Node, Status> {
        let node = &self.node;
        node.mode()
            .is_clustered()
            .then_some(&**node)
            .ok_or_else(|| Status::failed_precondition(STANDALONE))
    }

    /// A copy of a lost shard would be empty, and would count as newer than the backup that it is to be restored from.
    fn with_data(&self) -> Result<&Arc<Node>, Status> {
        match self.node.router.awaits_restore() {
            true => Err(Status::unavailable("it has lost its data, and awaits a restore")),
            false => Ok(&self.node),
        }
    }

    /// Members change only after a recovery is complete: until then, each start removes them again.
    fn recovered(&self) -> Result<&Node, Status> {
        match matches!(self.node.record().get().life, raft::Life::Recovering(_)) {
            true => Err(Status::deadline_exceeded("its recovery is not complete yet")),
            false => self.clustered(),
        }
    }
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
fn weights_to_set(node: &Node, shards: u32, named: Vec<u32>) -> Vec<u32> {
    if !named.is_empty() {
        return named;
    }
    let topology = node.router.topology();
    let kept = topology.shards().iter().take(shards as usize);
    let kept: Vec<Weighted> =
        kept.map(|shard| Weighted { shard: shard.id, weight: shard.weight }).collect();
    load::weights_of_new_shards(&kept, topology.slots()).unwrap_or_default()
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
    let survey = Survey::of(topology(node), &node.router.peers().wire()).await?;
    let is_led = |shard| survey.leader(shard).is_some_and(Surveyed::is_ready);
    concerned.into_iter().find(|&shard| !is_led(shard))
}

/// Changes the topology, through the meta group's leader.
async fn change_topology(node: &Node, change: &Change) -> Result<u64, Status> {
    if !node.mode().is_clustered() {
        return Err(Status::failed_precondition(STANDALONE));
    }
    node.router.meta().change(change).await.map_err(|error| match error {
        ChangeError::Refused(why) => Status::failed_precondition(why),
        ChangeError::Unavailable => Status::deadline_exceeded(error.to_string()),
    })
}

fn invalid(why: impl ToString) -> Status {
    Status::invalid_argument(why.to_string())
}

fn parsed(text: &str) -> Result<Address, Status> {
    text.parse().map_err(|bad| Status::invalid_argument(format!("{text:?}: {bad}")))
}

/// The follower whose log is known to be the longest.
fn least_lagging(node: &Node) -> Option<u64> {
    let matched = node.shard.group().status().matched;
    matched
        .iter()
        .filter(|(id, _)| *id != node.router.node_id())
        .max_by_key(|(id, index)| (node.shard.group().fitness(*id), *index))
        .map(|(id, _)| *id)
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
