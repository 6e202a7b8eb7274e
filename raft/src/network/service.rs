//! The receiving side: calls of peers, handed to openraft.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use futures::stream::{self, Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
};
use parking_lot::RwLock;
use prost::Message;
use tokio::sync::mpsc;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

use super::folders::FoldersService;
use super::identity::{Caller, Identity, of_another_founding};
use super::limits;
use crate::checkpoint::Manifest;
use crate::large::off_thread;
use crate::pb::folders_server::FoldersServer;
use crate::pb::raft_server::{Raft, RaftServer};
use crate::pb::snapshot_part::Part;
use crate::state_machine::{Snapshot, SnapshotMeta};
use crate::types::{LogId, TypeConfig, Vote};
use crate::wire::{self, Malformed};
use crate::{Group, GroupId, NodeId, StorageError, pb};

/// The groups a node hosts, by id; cheap to clone.
#[derive(Clone)]
pub struct Groups {
    identity: Identity,
    groups: Arc<RwLock<BTreeMap<GroupId, Group>>>,
}

impl Groups {
    /// No groups yet.
    pub fn new(identity: Identity) -> Groups {
        Groups { identity, groups: Arc::default() }
    }

    /// Makes a group reachable for its peers.
    pub fn insert(&self, group: &Group) {
        self.groups.write().insert(group.id(), group.clone());
    }

    /// Makes a group unreachable.
    pub fn remove(&self, group: GroupId) {
        self.groups.write().remove(&group);
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(super) fn all(&self) -> Vec<Group> {
        self.groups.read().values().cloned().collect()
    }

    /// A group.
    pub fn get(&self, group: GroupId) -> Option<Group> {
        self.groups.read().get(&group).cloned()
    }
}

/// The gRPC service through which peers reach `groups`; for a tonic `Router`.
pub fn service(groups: Groups) -> Routes {
    let identity = groups.identity.clone();
    let folders = FoldersServer::new(FoldersService { groups: groups.clone() })
        .max_decoding_message_size(limits::SMALL_BYTES_MAX);
    let server = RaftServer::new(Receiver { groups })
        .max_decoding_message_size(limits::APPEND_BYTES_MAX)
        .max_encoding_message_size(limits::SMALL_BYTES_MAX);
    // Runs before a byte of the message is read.
    let checked_by = |check: fn(&Identity, &Request<()>) -> Result<Caller, Status>| {
        let identity = identity.clone();
        move |mut request: Request<()>| {
            let caller = check(&identity, &request)?;
            request.extensions_mut().insert(caller);
            Ok(request)
        }
    };
    Routes::new(InterceptedService::new(server, checked_by(Identity::admit)))
        .add_service(InterceptedService::new(folders, checked_by(Identity::identify)))
}

struct Receiver {
    groups: Groups,
}

impl Groups {
    /// The group that an admitted call is about.
    fn called_by(&self, caller: &Caller) -> Result<Group, Status> {
        let id = caller.group.ok_or_else(|| Status::invalid_argument("no group named"))?;
        // A node that starts serves its peers before its groups are restored.
        let group = self.get(id);
        let group =
            group.ok_or_else(|| Status::unavailable(format!("group {id} does not run here")))?;
        group.condition().may_answer()?;
        group.check_founding(caller.founding)?;
        Ok(group)
    }

    /// The same for a leader, which sends the log or a part of it.
    async fn led_by(&self, caller: &Caller) -> Result<Group, Status> {
        let group = self.called_by(caller)?;
        group.accepts_log_from(caller.node)?;
        group.adopt_founding(caller.founding).await?;
        Ok(group)
    }
}

fn caller_of<T>(request: &Request<T>) -> Result<Caller, Status> {
    let caller = request.extensions().get::<Caller>().copied();
    caller.ok_or_else(|| Status::internal("the caller was not checked"))
}

impl Receiver {
    fn admitted<T>(&self, request: &Request<T>) -> Result<(Caller, Group), Status> {
        let caller = caller_of(request)?;
        Ok((caller, self.groups.called_by(&caller)?))
    }

    /// Reads the request of a candidate, which must have shown that it has the latest data folder.
    fn candidacy(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<(VoteRequest<TypeConfig>, Group), Status> {
        let (caller @ Caller { node, .. }, group) = self.admitted(&request)?;
        if !self.groups.identity.has_latest_folder(&caller) {
            // It soon will, unless the folder is an old one.
            return Err(Status::unavailable(format!(
                "node {node} has not shown that its data folder is the latest"
            )));
        }
        let own = group.metrics().borrow_watched().vote;
        let request = wire::read_vote_request(request.into_inner(), own).map_err(malformed)?;
        check_sender(&request.vote, node).map_err(malformed)?;
        group.may_vote(&request)?;
        Ok((request, group))
    }
}

/// Answers the heartbeat of a caller that was admitted.
pub(super) async fn heartbeat(
    groups: &Groups,
    caller: Caller,
    mut request: pb::AppendRequest,
) -> Result<pb::AppendReply, Status> {
    let group = groups.led_by(&caller).await?;
    let clocks = std::mem::take(&mut request.clocks);
    let request = wire::read_append_request(request).map_err(malformed)?;
    check_sender(&request.vote, caller.node).map_err(malformed)?;
    group.check_not_withdrawn(&request.vote)?;
    check_history(&group, &request.vote, ids(&request)).await?;
    let result = group.raft()?.append_entries(request).await.map_err(stopped)?;
    note_leader(&group, &result);
    group.clocks().passed_on(&clocks);
    let (unix_ms, is_disk_full) = (Some(base::unix_ms()), group.disk_room().is_full);
    let spare_memory_bytes = group.reported_memory();
    Ok(pb::AppendReply {
        unix_ms,
        is_disk_full,
        spare_memory_bytes,
        ..append_reply(&group, result)
    })
}

fn malformed(malformed: Malformed) -> Status {
    Status::invalid_argument(malformed.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

/// Refuses a vote or an append that names another node than its sender.
fn check_sender(vote: &Vote, from: NodeId) -> Result<(), Malformed> {
    if vote.leader_id.voted_for == from { Ok(()) } else { Err(Malformed("another node's vote")) }
}

/// Refuses a leader whose log contradicts what is committed here: openraft would assume that both are the same.
async fn check_history(
    group: &Group,
    vote: &Vote,
    ids: impl Iterator<Item = LogId>,
) -> Result<(), Status> {
    let Some(reason) = group.contradiction(vote, ids) else { return Ok(()) };
    match group.resolve_contradiction(&reason).await {
        Ok(()) => Err(Status::unavailable(reason)),
        Err(error) => Err(Status::unavailable(format!("{reason}; {error}"))),
    }
}

/// The ids of the entry before those that are sent, and of these.
fn ids(request: &AppendEntriesRequest<TypeConfig>) -> impl Iterator<Item = LogId> {
    request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id))
}

/// A sender leads unless its appends are refused because of a higher vote.
fn note_leader(group: &Group, result: &AppendResult<TypeConfig>) {
    if !matches!(result, Err(AppendError::HigherVote(_))) {
        group.heard_leader();
    }
}

fn append_reply(group: &Group, result: AppendResult<TypeConfig>) -> pb::AppendReply {
    pb::AppendReply { patience_ms: group.vote_lease_ms(), ..wire::append_reply(result) }
}

type AppendReplies = Pin<Box<dyn Stream<Item = Result<pb::AppendReply, Status>> + Send>>;

#[tonic::async_trait]
impl Raft for Receiver {
    type AppendStream = AppendReplies;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<AppendReplies>, Status> {
        let caller = caller_of(&request)?;
        let group = self.groups.led_by(&caller).await?;
        Ok(Response::new(append_stream(caller, &group, request.into_inner())?))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendReply>, Status> {
        heartbeat(&self.groups, caller_of(&request)?, request.into_inner()).await.map(Response::new)
    }

    async fn vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let (request, group) = self.candidacy(request)?;
        let term = request.vote.leader_id.term;
        let reply = group.raft()?.vote(request).await.map_err(stopped)?;
        if reply.vote_granted {
            group.has_voted(term);
        }
        Ok(Response::new(pb::VoteReply {
            unix_ms: Some(base::unix_ms()),
            ..wire::vote_reply(&reply)
        }))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteReply>, Status> {
        let (request, group) = self.candidacy(request)?;
        let reply = group.raft()?.pre_vote(request).await.map_err(stopped)?;
        Ok(Response::new(pb::VoteReply {
            unix_ms: Some(base::unix_ms()),
            ..wire::vote_reply(&reply)
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferReply>, Status> {
        let (Caller { node: from, .. }, group) = self.admitted(&request)?;
        let request = request.into_inner();
        let vote = wire::read_vote(request.from).map_err(malformed)?;
        check_sender(&vote, from).map_err(malformed)?;
        if request.to == group.node() && !group.may_lead() {
            let refusal = format!(
                "node {} is about to stop or to be removed, lacks entries, or its disk hangs",
                group.node()
            );
            return Ok(Response::new(pb::TransferReply { refusal }));
        }
        let last = request.last.map(wire::read_log_id);
        group.expect_transfer(&vote, (request.to, request.pins), last).await;
        let request = TransferLeaderRequest::new(vote, request.to, last);
        let reply = group.raft()?.handle_transfer_leader(request).await.map_err(stopped)?;
        let refusal = reply.err().map(|error| error.to_string()).unwrap_or_default();
        Ok(Response::new(pb::TransferReply { refusal }))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        let caller = caller_of(&request)?;
        let group = self.groups.led_by(&caller).await?;
        let reply = receive_snapshot(caller, &group, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn offer_snapshot(
        &self,
        request: Request<pb::SnapshotOffer>,
    ) -> Result<Response<pb::SnapshotOfferReply>, Status> {
        let group = self.groups.led_by(&caller_of(&request)?).await?;
        let stored_chunks =
            group.checkpoints().incoming.stored_chunks(request.get_ref().fingerprint).await;
        Ok(Response::new(pb::SnapshotOfferReply { stored_chunks }))
    }
}

/// Replies to a stream of appends, in order, and ends cleanly when the stream does.
///
/// After an error that follows the last reply the leader would assume that entries were lost, and open the stream
/// again: two replicas can repeat that for ever.
fn append_stream(
    Caller { node: from, founding, .. }: Caller,
    group: &Group,
    requests: Streaming<pb::AppendRequest>,
) -> Result<AppendReplies, Status> {
    let refusal = Arc::new(OnceLock::new());
    let refused = Arc::clone(&refusal);
    let group_id = group.id();
    let is_replaced = group.peers().identity().presence(from).replaced_since_now();
    let requests = stream::unfold((requests, group.clone()), move |(mut requests, group)| {
        let (refused, is_replaced) = (Arc::clone(&refused), is_replaced.clone());
        async move {
            group.wait_for_room().await;
            group.wait_for_memory().await;
            let request = match requests.message().await {
                Ok(Some(request)) => request,
                Ok(None) => return None,
                Err(status) => {
                    tracing::debug!(
                        group = group_id,
                        from,
                        "the stream of appends broke off: {status}"
                    );
                    return None;
                }
            };
            let bytes = request.encoded_len();
            let read = off_thread(bytes, move || wire::read_append_request(request)).await;
            let read = read.and_then(|read| check_sender(&read.vote, from).map(|()| read));
            match read {
                Ok(request) => {
                    // The stream ends as if there were no more appends: a refusal would have to be one of
                    // openraft's results.
                    group.accepts_log_from(from).ok()?;
                    (group.has_founding(founding) && !is_replaced()).then_some(())?;
                    group.check_not_withdrawn(&request.vote).ok()?;
                    check_history(&group, &request.vote, ids(&request)).await.ok()?;
                    Some((request, (requests, group)))
                }
                Err(malformed) => {
                    tracing::warn!(group = group_id, from, "refused an append: {malformed}");
                    let _ = refused.set(malformed);
                    None
                }
            }
        }
    });
    let listener = group.clone();
    let replies = group.raft()?.stream_append(requests).map(move |result| match result {
        Ok(result) => {
            note_leader(&listener, &result);
            Ok(append_reply(&listener, result))
        }
        Err(fatal) => Err(stopped(fatal)),
    });
    let ending = stream::once(async move { refusal.get().map(|what| Err(malformed(*what))) });
    Ok(replies.chain(ending.filter_map(|end| async { end })).boxed())
}

/// Stores a checkpoint beside the current one, and passes it to openraft when it is complete.
async fn receive_snapshot(
    Caller { node: from, founding, .. }: Caller,
    group: &Group,
    mut parts: Streaming<pb::SnapshotPart>,
) -> Result<pb::SnapshotReply, Status> {
    let first = parts.message().await?.and_then(|part| part.part);
    let Some(Part::Head(head)) = first else {
        return Err(malformed(Malformed("a snapshot without head")));
    };
    let vote = wire::read_vote(head.vote).map_err(malformed)?;
    check_sender(&vote, from).map_err(malformed)?;
    let manifest = head.manifest.ok_or(Malformed("no manifest")).map_err(malformed)?;
    let manifest = Manifest::decode(manifest).map_err(malformed)?;
    check_history(group, &vote, manifest.last.into_iter()).await?;
    let (chunks, resumed) = (manifest.chunks(), head.resumed_chunks);
    tracing::info!(group = group.id(), from, chunks, resumed, "receiving a snapshot");
    let stored_bytes = manifest.units.values().map(|unit| unit.bytes).sum();
    let _arriving = group.expect_snapshot(head.memory_bytes.max(stored_bytes));
    group.wait_for_memory().await;

    let (sender, receiver) = mpsc::channel(limits::SNAPSHOT_PARTS_IN_FLIGHT);
    let checkpoints = Arc::clone(group.checkpoints());
    let writer = tokio::spawn(checkpoints.receive((manifest, resumed), receiver));
    while let Some(part) = parts.message().await? {
        let Some(Part::Chunk(chunk)) = part.part else {
            return Err(malformed(Malformed("a snapshot with two heads")));
        };
        // The writer stopped; it says why below.
        if sender.send(chunk).await.is_err() {
            break;
        }
    }
    drop(sender);
    let stored = writer.await.map_err(|error| Status::internal(error.to_string()))?;
    let checkpoint = stored.map_err(|error| {
        match error {
            // This node's own store has failed.
            StorageError::Io { .. } | StorageError::Corrupt(_) => group.fail(&error),
            _ => tracing::warn!(group = group.id(), from, "refused a snapshot: {error}"),
        }
        Status::aborted(error.to_string())
    })?;
    let meta = SnapshotMeta {
        last_log_id: checkpoint.manifest().last,
        last_membership: checkpoint.manifest().membership.clone(),
    };
    if !group.has_founding(founding) {
        return Err(of_another_founding());
    }
    let snapshot = Snapshot { meta, snapshot: checkpoint };
    let reply = group.raft()?.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
    Ok(pb::SnapshotReply {
        vote: Some(wire::vote(&reply.vote)),
        patience_ms: group.vote_lease_ms(),
    })
}
