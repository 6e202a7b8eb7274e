//! The receiving side of forwarding: executes the requests of other nodes' clients as if the clients were connected
//! here.

mod sessions;
mod silence;
mod small_first;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ::proto::forward::forward_server::Forward;
use ::proto::forward::{
    self as proto, ExecuteRequest, ExecuteResponse, FollowLeaderRequest, Leader, PublishRequest,
    PublishResponse,
};
use futures::future::Either;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use memory::{CHUNK_BYTES, Held, NoRoom};
use prost::Message;
use raft::{NodeId, uptime};
use shard::{
    BeyondMemory, BlockedNote, Hangups, Outcome, Receipt, Replies, RequestReplySink, TaskReplySink,
    Ticket, WatchFlag,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::sessions::{Sessions, Watched};
use self::silence::Silence;
use self::small_first::SmallFirst;
use crate::links::REQUESTS_MAX;
use crate::long_messages::{self, ArrivingRequests, Interleaved, Sent};
use crate::router::Router;

/// Responses that wait to be sent on one stream.
const RESPONSES_MAX: usize = 256;

/// A byte of a read command takes about as long as so many bytes of its reply.
const READ_WEIGHT: usize = 16;

/// After a stall, time to read what the other node sent before: requests, and the notes that
/// their clients have disconnected.
const READ_BACKLOG: Duration = Duration::from_millis(100);

/// The gRPC service.
pub(crate) struct ForwardService(pub Arc<Router>);

type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Forward for ForwardService {
    type ExecuteStream = Outgoing<ExecuteResponse>;
    type FollowLeaderStream = Outgoing<Leader>;
    type RelayLeadersStream = Outgoing<proto::RelayedLeaders>;
    type FollowChangesStream = Outgoing<proto::Changes>;

    async fn execute(
        &self,
        request: Request<Streaming<ExecuteRequest>>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let router = &self.0;
        let caller = router.admit_for_clients(&request)?;
        expect_data(router)?;
        if router.shard.group().level() < base::level::TRANSACTIONS {
            return Err(Status::unavailable("the shard's feature level is too low"));
        }
        let (responses, outgoing) = Interleaved::channel(RESPONSES_MAX);
        let requests = SmallFirst::new(request.into_inner());
        base::spawn(serve(router.clone(), caller.node, requests, responses));
        Ok(Response::new(Box::pin(outgoing.map(Ok))))
    }

    async fn follow_leader(
        &self,
        request: Request<FollowLeaderRequest>,
    ) -> Result<Response<Self::FollowLeaderStream>, Status> {
        let router = &self.0;
        router.identity().admit(&request)?;
        if request.get_ref().shard != router.shard.id() {
            return Err(Status::invalid_argument("this node has no replica of that shard"));
        }
        expect_data(router)?;
        let reports = crate::leaders::reports(router.shard.group(), &router.settings);
        Ok(Response::new(Box::pin(reports.map(Ok))))
    }

    async fn relay_leaders(
        &self,
        request: Request<proto::RelayLeadersRequest>,
    ) -> Result<Response<Self::RelayLeadersStream>, Status> {
        let router = &self.0;
        router.identity().admit(&request)?;
        if router.shard.id() != crate::META_SHARD {
            return Err(Status::invalid_argument("only the nodes of shard 0 follow all others"));
        }
        Ok(Response::new(Box::pin(router.leaders.relayed().map(Ok))))
    }

    async fn follow_changes(
        &self,
        request: Request<proto::FollowChangesRequest>,
    ) -> Result<Response<Self::FollowChangesStream>, Status> {
        let router = &self.0;
        router.identity().admit(&request)?;
        if !router.leads(request.get_ref().shard) {
            return Err(Status::unavailable("this node does not lead that shard"));
        }
        let changes = router.clients.upgrade().ok_or_else(stopping)?.follow_changes();
        let changes = changes.ok_or_else(|| Status::resource_exhausted("too many nodes follow"))?;
        // An entry that is being applied may not report its keys.
        let reached = router.shard.reached_index();
        router.shard.group().wait_applied(reached).await.map_err(|_| stopping())?;
        Ok(Response::new(Box::pin(ReceiverStream::new(changes).map(Ok))))
    }

    async fn count_keys(
        &self,
        request: Request<proto::CountKeysRequest>,
    ) -> Result<Response<proto::KeyCounts>, Status> {
        let router = &self.0;
        router.identity().admit(&request)?;
        expect_data(router)?;
        if router.shard.is_restoring() || !router.shard.group().is_filled() {
            return Err(Status::unavailable("this replica is still receiving its data"));
        }
        Ok(Response::new(router.shard.settled_key_counts().await))
    }

    async fn publish(
        &self,
        request: Request<Streaming<PublishRequest>>,
    ) -> Result<Response<PublishResponse>, Status> {
        let router = &self.0;
        router.admit_for_clients(&request)?;
        let clients = router.clients.clone();
        let mut messages = request.into_inner();
        while let Some(PublishRequest { channel, message, shard }) = messages.message().await? {
            clients.upgrade().ok_or_else(stopping)?.publish(shard, &channel, &message);
        }
        Ok(Response::new(PublishResponse {}))
    }

    async fn configure(
        &self,
        request: Request<proto::ConfigureRequest>,
    ) -> Result<Response<proto::ConfigureResponse>, Status> {
        let router = &self.0;
        router.admit_for_clients(&request)?;
        let proto::ConfigureRequest { settings, active_expire } = request.into_inner();
        if let Some(expires) = active_expire {
            router.shard.set_active_expiry(expires);
        }
        let settings: Vec<&[u8]> = settings.iter().map(|word| &word[..]).collect();
        let set = router.clients.upgrade().ok_or_else(stopping)?.configure(&settings);
        let error = match set {
            Ok(()) => String::new(),
            Err(resp::Reply::Error(text)) => text.into_owned(),
            Err(_) => unreachable!("a refusal is an error"),
        };
        Ok(Response::new(proto::ConfigureResponse { error }))
    }
}

/// To other nodes, a shard that awaits a restore has no leader.
fn expect_data(router: &Router) -> Result<(), Status> {
    match router.awaits_restore() {
        true => Err(Status::unavailable("the shard is being restored")),
        false => Ok(()),
    }
}

fn stopping() -> Status {
    Status::unavailable("the node is stopping")
}

/// Serves one stream until it ends. Then the watches of its sessions end.
async fn serve(
    router: Arc<Router>,
    caller: NodeId,
    mut requests: SmallFirst<Streaming<ExecuteRequest>>,
    responses: mpsc::Sender<Sent<ExecuteResponse>>,
) {
    let (shared, mut work_bytes) = (Arc::<Requests>::default(), 0);
    shared.hangups.checked(uptime());
    // In a task of its own, since a long command may delay the task that serves the stream.
    base::spawn(send_keepalives(shared.clone(), responses.downgrade()));
    let mut sessions = Sessions::new(router.clone(), shared.hangups.clone());
    let mut in_flight = FuturesUnordered::new();
    // Kept apart, since they may block without limit. There is at most one for each of the other
    // node's clients.
    let mut waiting = FuturesUnordered::new();
    // As those: bounded by the other node's batches, and by the keys of its blocked clients.
    let mut steps = FuturesUnordered::new();
    let (mut notes, mut silence) = (FuturesUnordered::new(), Silence::of(caller));
    let mut arriving = ArrivingRequests::new(router.siblings.has_node(caller));
    loop {
        yield_after_much(&mut work_bytes).await;
        let unanswered = in_flight.len() + waiting.len() + steps.len();
        shared.unanswered.store(unanswered, Ordering::Relaxed);
        let response: Option<Sent<ExecuteResponse>> = tokio::select! {
            biased;
            // Sent before the response that may follow at once.
            Some(note) = notes.next() => Option::map(note, Sent::Short),
            Some((id, response)) = waiting.next() => {
                sessions.tickets.remove(&id);
                Some(response)
            }
            Some(response) = steps.next() => Some(response),
            Some((id, response)) = in_flight.next() => {
                shared.hangups.remove(id);
                Some(response)
            }
            () = silence.begun(&router), if !waiting.is_empty() && router.mode().is_single_redis() => {
                // Their node sends them again if it is alive.
                router.shard.return_blocked(&sessions.tickets.values().map(|ticket| ticket.id).collect());
                None
            }
            request = requests.next(), if in_flight.len() < REQUESTS_MAX => {
                // A broken stream ends like a finished one: the sender decides what its requests'
                // outcomes are.
                let Some(Ok(mut request)) = request else { return };
                work_bytes += READ_WEIGHT * request.reads.len();
                if request.whole_bytes > 0 {
                    // A sender that gets no keepalives takes this node for stalled.
                    shared.is_receiving.store(true, Ordering::Relaxed);
                    arriving.add(request, router.shard.memory());
                    continue;
                }
                match request.has_parts.then(|| arriving.complete(&mut request)).transpose() {
                    Err(NoRoom) => Some(Sent::Short(no_memory(&request))),
                    Ok(_) if sessions.take_notice(&request) => None,
                    Ok(held) if !request.step.is_empty() => {
                        steps.push(sessions.step(request, held));
                        None
                    }
                    Ok(_) if request.block_ms.is_some() => {
                        let (sender, note) = oneshot::channel();
                        notes.push(blocked_response(request.id, note));
                        let ticket = router.shard.ticket(Some(sender));
                        sessions.tickets.insert(request.id, ticket.clone());
                        let sink = shared.sink(request.id);
                        waiting.push(respond(router.clone(), sink, request, Watched::No, Some(ticket)));
                        None
                    }
                    Ok(held) => {
                        let (watch, sink) = (sessions.prepare(&request), shared.sink(request.id));
                        let responding = respond(router.clone(), sink, request, watch, None);
                        in_flight.push(apart_if(held.is_some(), held, responding));
                        None
                    }
                }
            }
        };
        let Some(response) = response else { continue };
        work_bytes += if let Sent::Short(it) = &response { it.replies.len() } else { CHUNK_BYTES };
        if responses.send(response).await.is_err() {
            return;
        }
    }
}

/// Thousands of requests may be ready, and heartbeats need this thread too.
async fn yield_after_much(work_bytes: &mut usize) {
    if *work_bytes >= CHUNK_BYTES {
        *work_bytes = 0;
        tokio::task::yield_now().await;
    }
}

/// Runs work that `may_be_long` in a task of its own, so that the stream's other requests do not wait for it. That task
/// has `held`, and ends when the result is dropped.
fn apart_if<T: Send + 'static>(
    may_be_long: bool,
    held: Option<Held>,
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> {
    if !may_be_long {
        return Either::Left(work);
    }
    let (mut sender, result) = oneshot::channel();
    base::spawn(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            result = work => drop(sender.send(result)),
        }
        drop(held);
    });
    Either::Right(async {
        match result.await {
            Ok(result) => result,
            // The node stops, and the stream with it.
            Err(_) => std::future::pending().await,
        }
    })
}

/// The response to a request whose parts were dropped. One without operations is a step.
fn no_memory(request: &ExecuteRequest) -> ExecuteResponse {
    use ::proto::transaction::{Answer, Status};
    let (outcome, answer) = match request.ops.is_empty() {
        true => (
            proto::Outcome::Done,
            Answer { status: Status::NoMemory.into(), ..Answer::default() }.encode_to_vec(),
        ),
        false => (proto::Outcome::NoMemory, Vec::new()),
    };
    ExecuteResponse {
        id: request.id,
        outcome: outcome.into(),
        answer: answer.into(),
        ..ExecuteResponse::default()
    }
}

/// The state of one stream's requests.
#[derive(Default)]
struct Requests {
    /// Requests whose clients have disconnected.
    hangups: Arc<Hangups>,
    /// Number of unanswered requests.
    unanswered: AtomicUsize,
    /// A part of one has arrived since the last keepalive.
    is_receiving: AtomicBool,
}

impl Requests {
    fn sink(&self, id: u64) -> RequestReplySink {
        RequestReplySink { hangups: self.hangups.clone(), id }
    }
}

/// Sends keepalives while the other node waits for responses. Ends with the stream.
async fn send_keepalives(
    requests: Arc<Requests>,
    responses: mpsc::WeakSender<Sent<ExecuteResponse>>,
) {
    let (mut checked_at, mut has_unanswered) = (uptime(), true);
    while let Some(responses) = responses.upgrade() {
        requests.hangups.checked(checked_at);
        if has_unanswered {
            // If there is no room, responses are waiting, which serve the same purpose.
            let _ = responses.try_send(Sent::Short(ExecuteResponse::default()));
        }
        drop(responses);
        base::tick(Hangups::CHECK_INTERVAL).await;
        if uptime().saturating_sub(checked_at) > Hangups::LONG_WAIT {
            tokio::time::sleep(READ_BACKLOG).await;
        }
        checked_at = uptime();
        has_unanswered = requests.is_receiving.swap(false, Ordering::Relaxed)
            || requests.unanswered.load(Ordering::Relaxed) > 0;
    }
}

/// The message that a request is blocked; `None`: it was answered without blocking.
async fn blocked_response(
    id: u64,
    note: oneshot::Receiver<BlockedNote>,
) -> Option<ExecuteResponse> {
    let BlockedNote { later } = note.await.ok()?;
    Some(ExecuteResponse {
        id,
        outcome: proto::Outcome::Parked.into(),
        later,
        ..ExecuteResponse::default()
    })
}

/// Returns the request's id too.
async fn respond(
    router: Arc<Router>,
    sink: RequestReplySink,
    request: ExecuteRequest,
    watched: Watched,
    ticket: Option<Arc<Ticket>>,
) -> (u64, Sent<ExecuteResponse>) {
    let (id, takes_parts, mut replies) = (request.id, request.room_bytes > 0, Default::default());
    let response = answer(&router, &sink, request, (watched, ticket), &mut replies).await;
    (id, long_messages::response(response, replies, takes_parts))
}

async fn answer(
    router: &Router,
    sink: &RequestReplySink,
    request: ExecuteRequest,
    (watched, ticket): (Watched, Option<Arc<Ticket>>),
    replies: &mut (Replies, Option<Held>),
) -> ExecuteResponse {
    let id = request.id;
    let not_leader = ExecuteResponse {
        id,
        outcome: proto::Outcome::NotExecuted.into(),
        ..ExecuteResponse::default()
    };
    let done = ExecuteResponse { outcome: proto::Outcome::Done.into(), ..not_leader.clone() };
    let done_in =
        |term| ExecuteResponse { term, as_of: router.shard.reached_index(), ..done.clone() };
    match watched {
        Watched::Now { term, since } => return ExecuteResponse { index: since, ..done_in(term) },
        Watched::Refused => return not_leader,
        _ => {}
    }
    if let Some(revoked) = request.revoke.map(Receipt::from) {
        let is_revoked = router.shard.revoke(revoked).await;
        return if is_revoked { done_in(revoked.term) } else { not_leader };
    }
    if let Some(inquiry) = request.inquiry {
        if !inquiry.handed_over.is_empty() {
            let is_logged = router.shard.inherit(&inquiry.handed_over).await;
            return if is_logged { done } else { not_leader };
        }
        return ExecuteResponse {
            answer: router.shard.testify(&inquiry).encode_to_vec().into(),
            ..done
        };
    }
    if let Watched::After(segment) = watched {
        // The other node sees the result when it asks to watch the keys again.
        router.shard.execute(&TaskReplySink, segment).await;
        return not_leader;
    }
    let watch = if let Watched::Exec(flag) = watched { Some(flag) } else { None };
    let response = execute(router, sink, request, (watch, ticket), replies).await;
    response.map_or(not_leader, |response| ExecuteResponse { id, ..response })
}

/// Executes a request with commands; `None`: it was not executed, and should be sent again.
async fn execute(
    router: &Router,
    sink: &RequestReplySink,
    request: ExecuteRequest,
    (watch, ticket): (Option<Arc<WatchFlag>>, Option<Arc<Ticket>>),
    (replies, held): &mut (Replies, Option<Held>),
) -> Option<ExecuteResponse> {
    router.leads(request.shard).then_some(())?;
    let read_timeout = match request.waits_on {
        true => Duration::MAX,
        false => Duration::from_millis(request.timeout_ms.into()),
    };
    let admitted = router.shard.admit(request, ticket, watch);
    let mut segment = admitted
        .inspect_err(|why| tracing::warn!("refused a malformed request from another node: {why}"))
        .ok()?;
    let with = |outcome: proto::Outcome| ExecuteResponse {
        outcome: outcome.into(),
        ..ExecuteResponse::default()
    };
    match router.shard.beyond_memory(&segment.request) {
        BeyondMemory::All(shortage) => {
            segment.refuse(Outcome::Done, &shortage.reply(), &router.metrics.errors);
            *replies = segment.response.out;
            return Some(with(proto::Outcome::Done));
        }
        // That is refused as a whole, and then sent command by command.
        BeyondMemory::Some if router.mode().forwards() => {
            return Some(with(proto::Outcome::SpansShards));
        }
        BeyondMemory::Some | BeyondMemory::Nothing => {}
    }
    let (before, only_reads) = (router.shard.visible_index(), !segment.request.has_writes());
    let executing = router.shard.execute(sink, segment);
    let mut segment = match only_reads {
        // By then, the caller has given up.
        true => tokio::time::timeout(read_timeout, executing).await.ok()?,
        false => executing.await,
    };
    *held = segment.response.held.take();
    let response;
    (response, *replies) = segment.into_response_message(before, &router.metrics);
    Some(response)
}
