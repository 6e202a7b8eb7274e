//! The client of the admin protocol, used by `ringfort admin` and the Kubernetes operator.
//!
//! Every call has a timeout. Leaves out: finding the leader, and retries.

use std::error::Error;
use std::time::Duration;

use tls::Wire;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::connections::Connection;
use crate::fleet::Fleet;
use crate::topology::Topology;
use crate::{Address, plan};
use proto::admin_client::AdminClient;
use proto::unplaced_client::UnplacedClient;

pub use ::proto::admin as proto;
/// A status comes from memory; the rest is a margin for busy machines.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for two elections.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);
/// A change of the topology, including an election in the meta group.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// A joining replica receives every key.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1_800);
/// A digest reads every key.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(120);
/// A batch of keys, with an election in between.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
/// A first checkpoint writes every key.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(600);

/// Asks for a status without the topology, which is most of it.
pub const WITHOUT_TOPOLOGY: proto::StatusRequest = proto::StatusRequest { known_epoch: u64::MAX };

/// A connection to one node.
#[derive(Clone, Debug)]
pub struct Admin {
    client: AdminClient<Channel>,
    unplaced: UnplacedClient<Channel>,
    connection: Connection,
}

/// A node's answer to [`Admin::greet`].
#[derive(Clone, Debug, PartialEq)]
pub enum Greeting {
    /// It is a member of a cluster.
    Placed(Box<proto::StatusResponse>),
    /// It waits to be assigned to a cluster, with this empty volume.
    Unplaced(proto::VolumeResponse),
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// The node cannot be reached, or did not answer in time: the request may or may not have been
    /// executed.
    #[error("{address} is unreachable: {why}")]
    Unreachable {
        /// The node's peer address.
        address: Address,
        /// The cause.
        why: String,
    },
    /// The node refused the request.
    #[error("{address}: {why}")]
    Refused {
        /// The node's peer address.
        address: Address,
        /// The node's own message.
        why: String,
    },
}

impl AdminError {
    pub(crate) fn late(address: &Address) -> AdminError {
        AdminError::Unreachable { address: address.clone(), why: "no answer in time".into() }
    }
}

impl Admin {
    /// Connects to a node's peer address.
    pub async fn connect(address: &Address, wire: &Wire) -> Result<Admin, AdminError> {
        Connection::open(address, wire).await.map(Admin::over)
    }

    pub(crate) fn over(connection: Connection) -> Admin {
        let channel = connection.channel.clone();
        let client = AdminClient::new(channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        Admin { client, unplaced: UnplacedClient::new(channel), connection }
    }

    /// Lets the next user connect anew.
    pub(crate) fn give_up(&self) {
        self.connection.give_up();
    }

    /// Refuses an answer from another node than the one that was meant.
    pub fn expect_node(
        &self,
        id: u64,
        answer: proto::StatusResponse,
    ) -> Result<proto::StatusResponse, AdminError> {
        if answer.node_id == id {
            return Ok(answer);
        }
        self.give_up();
        let why = format!("node {} answers at this address", answer.node_id);
        Err(AdminError::Refused { address: self.connection.address.clone(), why })
    }

    /// Asks for the node's status, whether it is a member of a cluster or waits for its assignment.
    pub async fn greet(&mut self) -> Result<Greeting, AdminError> {
        self.greet_since(0).await
    }

    /// The same, but the status may lack the topology unless that has a higher epoch.
    pub async fn greet_since(&mut self, known_epoch: u64) -> Result<Greeting, AdminError> {
        let request = with_timeout(proto::StatusRequest { known_epoch }, STATUS_TIMEOUT);
        let asked = self.client.status(request).await;
        if !asked.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return self.answer(asked).map(|status| Greeting::Placed(Box::new(status)));
        }
        let asked =
            self.unplaced.volume(with_timeout(proto::VolumeRequest {}, STATUS_TIMEOUT)).await;
        self.answer(asked).map(Greeting::Unplaced)
    }

    /// Assigns a waiting node to a cluster.
    pub async fn place(&mut self, place: proto::PlaceRequest) -> Result<(), AdminError> {
        let asked = self.unplaced.place(with_timeout(place, STATUS_TIMEOUT)).await;
        self.answer(asked).map(|_| ())
    }

    /// The status of the node and its Raft group, and the topology that it knows.
    pub async fn status(&mut self) -> Result<proto::StatusResponse, AdminError> {
        self.status_since(0).await
    }

    /// The same, but it may lack the topology unless that has a higher epoch.
    pub async fn status_since(
        &mut self,
        known_epoch: u64,
    ) -> Result<proto::StatusResponse, AdminError> {
        let request = with_timeout(proto::StatusRequest { known_epoch }, STATUS_TIMEOUT);
        let asked = self.client.status(request).await;
        // Every version has this call, once it is assigned.
        self.answer(asked.map_err(|status| match status.code() {
            Code::Unimplemented => Status::failed_precondition(
                "no replica runs here: this is a node on an empty data folder, or a machine's own port"
            ),
            _ => status,
        }))
    }

    /// Asks a shard's leader to transfer leadership to another voter; `None`: to the one with the
    /// smallest lag. Returns the new leader.
    pub async fn transfer_leader(
        &mut self,
        shard: u32,
        to: Option<u64>,
    ) -> Result<u64, AdminError> {
        self.transfer(proto::TransferLeaderRequest { shard, to, pins: false }).await
    }

    /// The same as an operator's choice, which the cluster does not undo for a while.
    pub async fn pin_leader(&mut self, shard: u32, to: Option<u64>) -> Result<u64, AdminError> {
        self.transfer(proto::TransferLeaderRequest { shard, to, pins: true }).await
    }

    async fn transfer(&mut self, request: proto::TransferLeaderRequest) -> Result<u64, AdminError> {
        let asked = self.client.transfer_leader(with_timeout(request, TRANSFER_TIMEOUT)).await;
        self.answer(asked).map(|answer| answer.leader)
    }

    /// A digest of the node's data, taken after it has applied entry `applied_min`.
    pub async fn digest(
        &mut self,
        per_slot: bool,
        applied_min: u64,
    ) -> Result<proto::DigestResponse, AdminError> {
        let request = proto::DigestRequest { per_slot, applied_min };
        let asked = self.client.digest(with_timeout(request, DIGEST_TIMEOUT)).await;
        self.answer(asked)
    }

    /// Writes a checkpoint and waits until it is on disk; returns the index of the last entry in
    /// it.
    pub async fn checkpoint(&mut self) -> Result<u64, AdminError> {
        let request = with_timeout(proto::CheckpointRequest {}, CHECKPOINT_TIMEOUT);
        let asked = self.client.checkpoint(request).await;
        self.answer(asked).map(|answer| answer.index)
    }

    /// Raises the feature level of the groups that the node leads.
    pub async fn finish_upgrade(&mut self) -> Result<(), AdminError> {
        let request = with_timeout(proto::FinishUpgradeRequest {}, CHANGE_TIMEOUT);
        let asked = self.client.finish_upgrade(request).await;
        self.answer(asked).map(|_| ())
    }

    /// Lets the node trust its data folder although the others remember a later state; returns
    /// whether it did not before.
    pub async fn accept_data(&mut self) -> Result<bool, AdminError> {
        let asked = self
            .client
            .accept_data(with_timeout(proto::AcceptDataRequest {}, CHANGE_TIMEOUT))
            .await;
        self.answer(asked).map(|answer| answer.accepted)
    }

    /// Streams the shard's data as an RDB file, taken after the node has applied entry
    /// `applied_min`, for a target such as `redis-7.0`; empty: for Ringfort.
    pub async fn backup(
        &mut self,
        applied_min: u64,
        target: &str,
    ) -> Result<Streaming<proto::BackupPiece>, AdminError> {
        // No timeout: the duration depends on the amount of data.
        let request = proto::BackupRequest { applied_min, target: target.to_owned() };
        let asked = self.client.backup(Request::new(request)).await;
        self.answer(asked)
    }

    /// Holds back the writes of all shards until `end` yields a message.
    pub async fn hold_writes(
        &mut self,
        end: impl tonic::IntoStreamingRequest<Message = proto::HoldWritesRequest>,
    ) -> Result<Streaming<proto::WritesHeld>, AdminError> {
        let asked = self.client.hold_writes(end).await;
        self.answer(asked)
    }

    /// Streams the shard's committed entries for an archive.
    pub async fn archive_log(
        &mut self,
        request: proto::ArchiveLogRequest,
    ) -> Result<Streaming<proto::ArchivePiece>, AdminError> {
        // No timeout: the duration depends on the amount of data.
        let asked = self.client.archive_log(Request::new(request)).await;
        self.answer(asked)
    }

    /// Keeps the log from this entry on, for an archive that continues there.
    pub async fn keep_log(&mut self, from: u64) -> Result<(), AdminError> {
        let request = with_timeout(proto::KeepLogRequest { from }, STATUS_TIMEOUT);
        let asked = self.client.keep_log(request).await;
        self.answer(asked).map(drop)
    }

    /// Streams the node's last checkpoint for an archive.
    pub async fn archive_checkpoint(
        &mut self,
        request: proto::ArchiveCheckpointRequest,
    ) -> Result<Streaming<proto::ArchivePiece>, AdminError> {
        let asked = self.client.archive_checkpoint(Request::new(request)).await;
        self.answer(asked)
    }

    /// The users and the cluster's settings.
    pub async fn configuration(&mut self) -> Result<proto::Configuration, AdminError> {
        let request = with_timeout(proto::GetConfigurationRequest {}, STATUS_TIMEOUT);
        let asked = self.client.get_configuration(request).await;
        self.answer(asked)
    }

    /// Replaces the users, unless there are none, and changes the settings.
    pub async fn configure(&mut self, wanted: proto::Configuration) -> Result<(), AdminError> {
        let asked = self.client.set_configuration(with_timeout(wanted, CHANGE_TIMEOUT)).await;
        self.answer(asked).map(drop)
    }

    /// Sets keys of any shard; returns how many existed and were left unchanged.
    pub async fn restore(&mut self, request: proto::RestoreRequest) -> Result<u64, AdminError> {
        let asked = self.client.restore(with_timeout(request, RESTORE_TIMEOUT)).await;
        self.answer(asked).map(|answer| answer.existing)
    }

    /// Runs commands of another server. Returns their replies, encoded in RESP3.
    pub async fn import(
        &mut self,
        request: proto::ImportRequest,
    ) -> Result<Vec<prost::bytes::Bytes>, AdminError> {
        let asked = self.client.import(with_timeout(request, RESTORE_TIMEOUT)).await;
        self.answer(asked).map(|answer| answer.replies)
    }

    /// What the node has measured lately; with the rate of each slot if `per_slot`.
    pub async fn measurements(
        &mut self,
        per_slot: bool,
    ) -> Result<proto::MeasurementsResponse, AdminError> {
        let request = with_timeout(proto::MeasurementsRequest { per_slot }, STATUS_TIMEOUT);
        let asked = self.client.measurements(request).await;
        self.answer(asked)
    }

    /// What the node has measured over the last two weeks.
    pub async fn history(
        &mut self,
        request: proto::HistoryRequest,
    ) -> Result<Vec<proto::HistoryStep>, AdminError> {
        let asked = self.client.history(with_timeout(request, STATUS_TIMEOUT)).await;
        self.answer(asked).map(|answer| answer.steps)
    }

    /// Starts to move slots as requested, and returns the new epoch.
    pub async fn scale(&mut self, request: proto::ScaleRequest) -> Result<u64, AdminError> {
        let request = with_timeout(request, CHANGE_TIMEOUT);
        let asked = self.client.scale(request).await;
        self.answer(asked).map(|answer| answer.epoch)
    }

    /// Adds a node that has not started yet to the topology; returns its id, a new one if `replica`
    /// has id 0.
    pub async fn reserve_replica(
        &mut self,
        shard: u32,
        replica: proto::Replica,
    ) -> Result<u64, AdminError> {
        let request = proto::ReserveReplicaRequest { shard, replica: Some(replica) };
        let asked = self.client.reserve_replica(with_timeout(request, CHANGE_TIMEOUT)).await;
        self.answer(asked).map(|answer| answer.node_id)
    }

    /// Adds a reserved replica, whose node runs, to its Raft groups; it is a voter when this
    /// returns.
    pub async fn add_replica(&mut self, node_id: u64) -> Result<(), AdminError> {
        let request = with_timeout(proto::AddReplicaRequest { node_id }, MEMBER_TIMEOUT);
        let asked = self.client.add_replica(request).await;
        self.answer(asked).map(|_| ())
    }

    /// Removes a replica from its Raft groups and from the topology.
    /// It is refused if fewer than `voters_min` voters would remain, by leaders from 0.5.0 on.
    pub async fn remove_replica(
        &mut self,
        node_id: u64,
        voters_min: u32,
    ) -> Result<(), AdminError> {
        let request =
            with_timeout(proto::RemoveReplicaRequest { node_id, voters_min }, MEMBER_TIMEOUT);
        let asked = self.client.remove_replica(request).await;
        self.answer(asked).map(|_| ())
    }

    /// Sets the address at which clients outside reach a node; `None` removes it.
    pub async fn announce(
        &mut self,
        node_id: u64,
        address: Option<&Address>,
    ) -> Result<(), AdminError> {
        let address = address.map(Address::to_string).unwrap_or_default();
        let request = with_timeout(proto::Announced { node_id, address }, CHANGE_TIMEOUT);
        let asked = self.client.announce(request).await;
        self.answer(asked).map(|_| ())
    }

    /// Replaces the fleet, unless it has changed since it had this version. Returns the new epoch.
    pub async fn set_fleet(&mut self, fleet: &Fleet) -> Result<u64, AdminError> {
        let asked = self.client.set_fleet(with_timeout(fleet.to_message(), CHANGE_TIMEOUT)).await;
        self.answer(asked).map(|answer| answer.epoch)
    }

    /// The whole topology that the node knows.
    pub async fn topology(&mut self) -> Result<Topology, AdminError> {
        let request = with_timeout(proto::GetTopologyRequest {}, STATUS_TIMEOUT);
        let asked = self.client.get_topology(request).await;
        Topology::decode(&self.answer(asked)?.topology).map_err(|bad| AdminError::Refused {
            address: self.connection.address.clone(),
            why: format!("its topology is unusable: {bad}"),
        })
    }

    /// Continues a shard that has lost its majority.
    pub async fn recover(&mut self, request: proto::RecoverRequest) -> Result<(), AdminError> {
        let asked = self.client.recover(with_timeout(request, CHANGE_TIMEOUT)).await;
        self.answer(asked).map(drop)
    }

    /// Carries out a planned change.
    pub async fn carry_out(&mut self, change: &plan::Change) -> Result<(), AdminError> {
        match change.clone() {
            plan::Change::Add(id) => self.add_replica(id).await,
            plan::Change::Remove(id) => self.remove_replica(id, 0).await,
            plan::Change::Scale { shards, weights, epoch } => {
                self.scale(proto::ScaleRequest { shards, epoch, weights }).await.map(drop)
            }
            plan::Change::CancelScale => self.cancel_scale().await.map(drop),
        }
    }

    /// Cancels the migration: slots that have not moved yet stay. Returns the new epoch.
    pub async fn cancel_scale(&mut self) -> Result<u64, AdminError> {
        let request = with_timeout(proto::CancelScaleRequest {}, CHANGE_TIMEOUT);
        let asked = self.client.cancel_scale(request).await;
        self.answer(asked).map(|answer| answer.epoch)
    }

    fn answer<T>(&self, asked: Result<tonic::Response<T>, Status>) -> Result<T, AdminError> {
        self.connection.answer(asked)
    }
}

pub(crate) fn answer<T>(
    address: &Address,
    asked: Result<tonic::Response<T>, Status>,
) -> Result<T, AdminError> {
    let status = match asked {
        Ok(answer) => return Ok(answer.into_inner()),
        Err(status) => status,
    };
    let address = address.clone();
    let why = match status.code() {
        Code::DeadlineExceeded | Code::Cancelled => "no answer in time".into(),
        Code::Unavailable => status.source().map_or(status.message().into(), innermost_cause),
        // A connection that broke after the request was sent. A node's own answer has no source.
        _ if status.source().is_some() => innermost_cause(&status),
        Code::Unimplemented => {
            let why = "its version does not have this command: upgrade the node".into();
            return Err(AdminError::Refused { address, why });
        }
        _ => return Err(AdminError::Refused { address, why: status.message().into() }),
    };
    Err(AdminError::Unreachable { address, why })
}

/// Limit of an answer's size. The largest one has the digests of all slots of 16 databases: 2 MiB.
pub(crate) const ANSWER_BYTES_MAX: usize = 8 << 20;

/// The timeout is sent with the request, so that the node stops working on it too.
pub(crate) fn with_timeout<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

/// tonic's own message is only "transport error"; the cause is the innermost source.
pub(crate) fn innermost_cause(error: &dyn Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
