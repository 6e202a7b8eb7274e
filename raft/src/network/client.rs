//! The sending side: openraft's requests to a peer.
//!
//! openraft never gives up a request, and counts a late answer from the time of the request. So every call has its own
//! timeout here, which only ends calls that will not be answered.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use futures::{FutureExt, pin_mut};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::ErrorSource;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BoxedErrorSource;
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::{Code, Request, Status};

use super::append_body::{AppendBody, WithBody};
use super::append_window::AppendWindow;
use super::channel::{Channel, Class};
use super::commit_piggyback::{CommitPiggyback, Piggybacks};
use super::follower_backlog::FollowerBacklog;
use super::outgoing::Outgoing;
use super::{Peers, SnapshotTransfers};
use super::{heartbeat_stream, limits};
use crate::checkpoint::Checkpoint;
use crate::clocks::Clocks;
use crate::group::{Condition, DiskStates, Placement, VoteLeases};
use crate::large::off_thread;
use crate::log::GroupReader;
use crate::pb::raft_client::RaftClient;
use crate::state_machine::{LogGrowth, Snapshot};
use crate::types::{TypeConfig, Vote};
use crate::wire::{self, Malformed};
use crate::{GroupId, NodeId, pb, uptime};

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// Interval between checks whether a peer still answers, and keeps up.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Pause when a stream cannot be opened. openraft backs off only while it makes a request, so it would spin.
const REFUSAL_PAUSE: Duration = Duration::from_millis(20);

/// Creates the links of one group, and holds their shared state.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) group: GroupId,
    pub(crate) peers: Peers,
    pub(crate) vote_leases: Arc<VoteLeases>,
    pub(crate) snapshot_transfers: Arc<SnapshotTransfers>,
    /// See [`GroupOptions`](crate::GroupOptions).
    pub(crate) snapshot_bytes_per_s: u64,
    pub(crate) disks: Arc<DiskStates>,
    pub(crate) growth: Arc<LogGrowth>,
    pub(crate) log: GroupReader,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) piggybacks: Arc<Piggybacks>,
    /// Nothing is sent while the replica is withdrawn; see `group::withdrawal`.
    pub(crate) condition: Arc<Mutex<Condition>>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, node: &BasicNode) -> Link {
        self.link(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &BasicNode) -> Link {
        self.link(target, node, true)
    }
}

impl Network {
    fn link(&self, target: NodeId, node: &BasicNode, heartbeat: bool) -> Link {
        // The address book is more up to date than the membership, which keeps the address that a member
        // joined with.
        if self.peers.address(target).is_none()
            && let Err(error) = self.peers.set(target, &node.addr)
        {
            tracing::error!(group = self.group, node = target, "{error}");
        }
        Link { network: self.clone(), target, heartbeat }
    }
}

/// One group's connection to one peer.
pub(crate) struct Link {
    network: Network,
    target: NodeId,
    /// Heartbeats are calls of their own, so that they never wait behind entries.
    heartbeat: bool,
}

impl Link {
    /// For heartbeats, votes and transfers of leadership.
    fn urgent_client(&self) -> RpcResult<RaftClient<Channel>> {
        Ok(RaftClient::new(self.channel(Class::Urgent)?)
            .max_encoding_message_size(limits::SMALL_BYTES_MAX)
            .max_decoding_message_size(limits::SMALL_BYTES_MAX))
    }

    fn channel(&self, class: Class) -> RpcResult<Channel> {
        if self.network.condition.lock().is_withdrawn() {
            return Err(unreachable("this node's disk hangs"));
        }
        self.network.peers.channel_for(self.target, class).ok_or_else(|| self.no_address())
    }

    fn read_vote_reply(
        &self,
        reply: pb::VoteReply,
        asked_at: Duration,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.network.clocks.answered(self.target, reply.unix_ms, asked_at);
        wire::read_vote_reply(reply).map_err(malformed_reply)
    }

    /// Returns a check whether another process has taken the peer's place since now. It may lack entries that the
    /// earlier one acknowledges.
    fn replaced_since_now(&self) -> impl Fn() -> bool + Send + use<> {
        self.network.peers.identity().presence(self.target).replaced_since_now()
    }

    fn no_address(&self) -> RPCError<TypeConfig> {
        unreachable(&format!("no address is known for node {}", self.target))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let identity = self.network.peers.identity();
        identity.stamp(request.metadata_mut(), self.target, Some(self.network.group));
        request
    }

    async fn heartbeat<S>(
        &mut self,
        mut input: S,
    ) -> RpcResult<BoxStream<'static, RpcResult<AppendResult<TypeConfig>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    {
        let Some(request) = input.next().await else {
            return Ok(stream::empty().boxed());
        };
        let clocks = self.network.clocks.to_pass_on();
        let request = pb::AppendRequest { clocks, ..wire::append_request(request) };
        let (channel, asked_at) = (self.channel(Class::Urgent)?, uptime());
        let reply = match channel.machine_link().await {
            Some((link, port)) => {
                let stamp =
                    self.network.peers.identity().stamp_for(self.target, Some(self.network.group));
                let (port, stamp, request) = (port.into(), Some(stamp), Some(request));
                heartbeat_stream::send(&link, pb::GroupHeartbeat { id: 0, port, stamp, request })
                    .await
            }
            None => {
                let mut client = self.urgent_client()?;
                client.heartbeat(self.request(request)).await.map(tonic::Response::into_inner)
            }
        };
        let reply = reply.map_err(|status| failed(&status))?;
        self.network.vote_leases.shorten(self.target, Duration::from_millis(reply.patience_ms));
        self.network.clocks.answered(self.target, reply.unix_ms, asked_at);
        self.network.disks.note(self.target, reply.is_disk_full);
        self.network.disks.note_memory(self.target, reply.spare_memory_bytes);
        let result = wire::read_append_reply(reply).map_err(malformed_reply);
        Ok(stream::once(async { result }).boxed())
    }

    /// Opens a stream of appends, and returns that of the replies.
    async fn open_append(
        &mut self,
        body: Body,
        soft_ttl: Duration,
    ) -> RpcResult<tonic::Streaming<pb::AppendReply>> {
        let channel = self.channel(Class::Entries);
        if channel.is_err() {
            tokio::time::sleep(REFUSAL_PAUSE).await;
        }
        let channel = WithBody { channel: channel?, body };
        let mut client =
            RaftClient::new(channel).max_decoding_message_size(limits::SMALL_BYTES_MAX);
        let request = self.request(stream::empty());
        // Only the opening is timed: the service answers before the first append, and after that
        // the connection's keepalive notices a dead peer.
        let opening =
            self.network.peers.timeout(self.target, limits::CONNECT_TIMEOUT.max(soft_ttl));
        match tokio::time::timeout(opening, client.append(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => {
                tokio::time::sleep(REFUSAL_PAUSE).await;
                Err(failed(&status))
            }
            Err(_) => Err(no_answer()),
        }
    }

    async fn append<S>(
        &mut self,
        mut input: S,
        option: RPCOption,
    ) -> RpcResult<BoxStream<'static, RpcResult<AppendResult<TypeConfig>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let (group, to) = (self.network.group, self.target);
        let window = Arc::new(AppendWindow::default());
        let in_flight = Arc::clone(&window);
        let mut piggyback =
            CommitPiggyback::new(self.network.log.clone(), &self.network.piggybacks);
        let condition = Arc::clone(&self.network.condition);
        let is_replaced = self.replaced_since_now();
        let requests = stream::poll_fn(move |context| {
            if condition.lock().is_withdrawn() {
                return Poll::Ready(None);
            }
            ready!(in_flight.poll_room(context));
            let Some(request) = ready!(piggyback.poll_next(context, &mut input)) else {
                return Poll::Ready(None);
            };
            let last = request.entries.last().map(|entry| entry.log_id);
            let last = last.or(request.prev_log_id);
            in_flight.sent();
            let bytes = wire::payload_bytes(&request.entries);
            piggyback.sent(last, bytes);
            Poll::Ready(Some((request, bytes)))
        });
        let appends = requests.then(move |(request, bytes)| {
            off_thread(bytes, move || pb::AppendRequest {
                group,
                to,
                ..wire::append_request(request)
            })
        });
        let body = Body::new(AppendBody::new(appends.boxed()));
        let replies = self.open_append(body, option.soft_ttl()).await?;
        let (target, vote_leases) = (self.target, Arc::clone(&self.network.vote_leases));
        let mut last_reported_ms = None;
        // Ends when the service ends it, which it does cleanly after the input's end.
        let results = replies.map(move |reply| match reply {
            Ok(_) if is_replaced() => Err(failed(&replaced())),
            Ok(reply) => {
                if last_reported_ms.replace(reply.patience_ms) != Some(reply.patience_ms) {
                    vote_leases.replace(target, Duration::from_millis(reply.patience_ms));
                }
                wire::read_append_reply(reply).map_err(malformed_reply)
            }
            Err(status) => Err(failed(&status)),
        });
        let backlog = FollowerBacklog::new(Arc::clone(&self.network.growth));
        Ok(supervised(results, window, backlog, self.network.disks.given_up(target)))
    }
}

/// Ends a stream of answers with an error when its peer acknowledges nothing, or falls too far behind.
fn supervised(
    mut results: impl Stream<Item = RpcResult<AppendResult<TypeConfig>>> + Send + Unpin + 'static,
    window: Arc<AppendWindow>,
    mut backlog: FollowerBacklog,
    mut given_up: BoxFuture<'static, ()>,
) -> BoxStream<'static, RpcResult<AppendResult<TypeConfig>>> {
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    let mut progressed_at = Instant::now();
    let results = stream::poll_fn(move |context| {
        if given_up.poll_unpin(context).is_ready() {
            return Poll::Ready(Some(Err(no_room())));
        }
        while checks.poll_tick(context).is_ready() {
            if window.is_empty() {
                progressed_at = Instant::now();
            } else if progressed_at.elapsed() > limits::APPEND_SILENCE_MAX {
                return Poll::Ready(Some(Err(unreachable("the peer acknowledges no entries"))));
            }
            if backlog.is_too_much() {
                return Poll::Ready(Some(Err(unreachable("the peer is too far behind"))));
            }
        }
        let result = ready!(results.poll_next_unpin(context));
        if let Some(Ok(_)) = &result {
            window.answered();
        }
        progressed_at = Instant::now();
        if let Some(Ok(Ok(Some(matched)))) = &result {
            backlog.matched(matched.index());
        }
        Poll::Ready(result)
    });
    // openraft drains the stream of an earlier term, also after an error.
    let until_error = stream::unfold(Some(results), |results| async {
        let mut results = results?;
        let result = results.next().await?;
        let rest = result.is_ok().then_some(results);
        Some((result, rest))
    });
    until_error.boxed()
}

/// The answer to a call, unless it takes longer than `wait_max`.
async fn within<T>(
    wait_max: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> RpcResult<T> {
    let answer = tokio::time::timeout(wait_max, call).await.map_err(|_| no_answer())?;
    answer.map(tonic::Response::into_inner).map_err(|status| failed(&status))
}

fn no_room() -> RPCError<TypeConfig> {
    unreachable("this node's disk has no room for what the peer lacks")
}

fn no_answer() -> RPCError<TypeConfig> {
    unreachable("the peer does not answer")
}

fn replaced() -> Status {
    Status::aborted("the peer has restarted since the call began")
}

fn unreachable(what: &str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(what))
}

/// A peer that sends malformed answers will do so again: back off as if it were unreachable.
fn malformed_reply(malformed: Malformed) -> RPCError<TypeConfig> {
    unreachable(&malformed.to_string())
}

fn failed(status: &Status) -> RPCError<TypeConfig> {
    let what = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        // A stream that broke in the middle: the connection is probably usable again at once.
        Code::Cancelled | Code::Aborted => RPCError::Network(NetworkError::from_string(what)),
        _ => unreachable(&what),
    }
}

impl NetStreamAppend<TypeConfig> for Link {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        async move {
            if self.heartbeat {
                let answer = tokio::time::timeout(limits::HEARTBEAT_TIMEOUT, self.heartbeat(input));
                answer.await.map_err(|_| no_answer())?
            } else {
                self.append(input, option).await
            }
        }
        .boxed()
    }
}

impl NetVote<TypeConfig> for Link {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let request = self.request(wire::vote_request(&request));
        let (mut client, asked_at) = (self.urgent_client()?, uptime());
        let reply = within(limits::VOTE_TIMEOUT, client.vote(request)).await?;
        self.read_vote_reply(reply, asked_at)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let request = self.request(wire::vote_request(&request));
        let (mut client, asked_at) = (self.urgent_client()?, uptime());
        // A late grant would start an election although the peer may hear a leader again.
        let wait_max = self.network.peers.timeout(self.target, option.hard_ttl() * 2);
        let reply = within(wait_max, client.pre_vote(request)).await?;
        self.read_vote_reply(reply, asked_at)
    }
}

impl NetTransferLeader<TypeConfig> for Link {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let message = pb::TransferRequest {
            from: Some(wire::vote(request.from_leader())),
            to: *request.to_node_id(),
            last: request.last_log_id().map(wire::log_id),
            pins: self.network.placement.pins_transfer_of(request.from_leader()),
        };
        let mut client = self.urgent_client()?;
        let reply =
            within(limits::VOTE_TIMEOUT, client.transfer_leader(self.request(message))).await?;
        if reply.refusal.is_empty() {
            return Ok(Ok(()));
        }
        tracing::info!(group = self.network.group, node = self.target, "{}", reply.refusal);
        let expected = request.last_log_id().cloned();
        Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
    }
}

impl NetBackoff<TypeConfig> for Link {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetSnapshot<TypeConfig> for Link {
    type SnapshotData = Checkpoint;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = RaftClient::new(self.channel(Class::Snapshots)?)
            .max_encoding_message_size(limits::SNAPSHOT_PART_BYTES_MAX)
            .max_decoding_message_size(limits::SMALL_BYTES_MAX);
        if self.network.disks.refuses_snapshot(self.target) {
            return Err(no_room().into());
        }
        let (checkpoint, mut given_up) =
            (snapshot.snapshot, self.network.disks.given_up(self.target));
        let offer =
            self.request(pb::SnapshotOffer { fingerprint: checkpoint.manifest().fingerprint() });
        pin_mut!(cancel);
        let offered = tokio::select! {
            closed = &mut cancel => return Err(closed.into()),
            () = &mut given_up => return Err(no_room().into()),
            offered = client.offer_snapshot(offer) => offered,
        };
        let resumed = match offered {
            Ok(reply) => Some(reply.into_inner().stored_chunks.min(checkpoint.manifest().chunks())),
            Err(status) if status.code() == Code::Unimplemented => None,
            Err(status) => return Err(failed(&status).into()),
        };
        // Includes the head. Held until the answer arrives, or the call has failed.
        let left = 1 + checkpoint.manifest().chunks() - resumed.unwrap_or(0);
        let transfer = self.network.snapshot_transfers.begin(self.target, left);
        let (parts, received) = mpsc::channel(limits::SNAPSHOT_PARTS_IN_FLIGHT);
        let (hub, bytes_per_s) =
            (self.network.peers.hub().clone(), self.network.snapshot_bytes_per_s);
        let memory_bytes = self.network.growth.machine_bytes_at_checkpoint();
        let outgoing = Outgoing { checkpoint, resumed, memory_bytes, hub, bytes_per_s };
        let reader = tokio::spawn(outgoing.send(vote, parts));
        let taken = Arc::downgrade(&transfer);
        let received = ReceiverStream::new(received).inspect(move |_| {
            if let Some(transfer) = taken.upgrade() {
                transfer.took_one();
            }
        });
        let is_replaced = self.replaced_since_now();
        let call = client.snapshot(self.request(received));
        let reply = tokio::select! {
            closed = cancel => return Err(closed.into()),
            () = given_up => return Err(no_room().into()),
            reply = call => reply,
        };
        // A checkpoint that cannot be read ends the stream early; the reader knows why.
        if let Ok(Err(error)) = reader.await {
            let source = BoxedErrorSource::from_string(error);
            return Err(openraft::StorageError::read_snapshot(None, source).into());
        }
        self.network
            .snapshot_transfers
            .end(self.target, reply.is_err() && transfer.left() + 1 < left);
        let reply = if is_replaced() { Err(replaced()) } else { reply };
        let reply = reply.map_err(|status| failed(&status))?.into_inner();
        self.network.vote_leases.shorten(self.target, Duration::from_millis(reply.patience_ms));
        let vote = wire::read_vote(reply.vote).map_err(malformed_reply)?;
        Ok(SnapshotResponse::new(vote))
    }
}
