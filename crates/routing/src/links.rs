//! The sending side of forwarding: one link to each node that this one forwards to.
//!
//! One long-lived stream carries all requests to a node. Each request has an id. A connection has at most one request
//! in flight, so its replies keep their order.
//!
//! Invariant: a write that was sent on the stream and not answered has an unknown outcome; one that
//! was not sent has certainly not been executed. A segment that was blocked at the leader may have
//! been served when the stream breaks. The same holds for requests at a former leader that does not
//! answer, since it may be stalled or cut off. The router may still find their outcomes in the log (`in_doubt`).
//!
//! A request waits for as long as the other node sends keepalives. Without them, nothing more is
//! sent to it. They may queue behind a large message, so a second, urgent link carries the keepalives of transactions
//! across shards, and an answer there counts too.
//!
//! When a path that still works is replaced, a link leaves new requests to its successor, and ends after the answers.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use base::Supervisor;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::OptionFuture;
use memory::Memory;
use parking_lot::Mutex;
use raft::{Group, Identity, NodeId, PathGuard, Peers, uptime};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior};

use crate::leaders::Leaders;
use crate::long_messages::{self, ArrivingResponse, Interleaved, Sent};
use crate::peer_error::PeerError;
use ::proto::forward::forward_client::ForwardClient;
use ::proto::forward::{self as proto, ExecuteRequest, ExecuteResponse};
use shard::{
    Blocking, Ending, MESSAGE_BYTES_MAX, Outcome, Receipt, Segment, SegmentReceiver, Ticket,
    UnknownCause, Watch, WriteWindow, outcome_of,
};

/// Requests in flight on one stream. Further ones are refused as not executed, and retried.
pub(crate) const REQUESTS_MAX: usize = 4096;

/// Interval of the check for requests past their deadline: fine enough for timeouts of seconds.
const SWEEP: Duration = Duration::from_millis(100);

/// A node on a local network that owes an answer and sends nothing for this long is unresponsive. It would have sent
/// two keepalives in that time.
const SILENCE_MAX: Duration = Duration::from_millis(600);

/// The leader of this node's own shard is not unresponsive if its last heartbeat is more recent
/// than this. A long command can delay its answers and keepalives, but not its heartbeats.
const HEARTBEAT_MAX: Duration = Duration::from_secs(1);

/// How long to wait for an answer from a node that sends no keepalives, since it runs an older
/// release.
const NO_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a former leader may take to report the outcome of its writes. A healthy one does so at
/// once. This allows for a busy machine.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// The same for a large write, while the former leader sends keepalives. It may have handed over because it is slow,
/// and may be the only one to have the outcome.
const SLOW_FORMER_LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// A write with so much room for its replies counts as large too. Replicas that lack memory do not keep those.
const LONG_REPLIES_BYTES_MIN: usize = 1 << 20;

/// Longest wait for a connection to the other node: a third of a command's default timeout, since
/// another node may lead by then.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// All links of a node.
pub(crate) struct Links {
    identity: Identity,
    peers: Peers,
    /// The leaders of the other shards, and this shard's group.
    leaders: (Leaders, Group),
    /// The runtime for the links; callers are on I/O threads. And their owner.
    runner: (Handle, Supervisor),
    memory: Arc<Memory>,
    next_id: AtomicU64,
    /// Streams that have ended.
    breaks: Arc<AtomicU64>,
    by_node: Mutex<HashMap<NodeId, Pair>>,
}

/// Which of the two links to a node a request takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Main,
    /// On another connection, which carries nothing large.
    Urgent,
}

/// The links to one node.
#[derive(Default)]
struct Pair {
    /// By [`Way`].
    senders: [Option<mpsc::Sender<LinkRequest>>; 2],
    /// The urgent one has got an answer since the main one last looked.
    was_heard: Arc<AtomicBool>,
}

/// A leader's answer to a request without commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answer {
    /// Its term.
    pub term: u64,
    /// The last entry that it had begun to apply; 0: its version does not say.
    pub as_of: u64,
    /// To a WATCH: the last entry that had ended before it.
    pub since: u64,
    /// To a step of a transaction across shards, or to an inquiry.
    pub encoded: Bytes,
}

/// A request to a link.
enum LinkRequest {
    Segment {
        request: ExecuteRequest,
        shard: u32,
        segment: Box<Segment>,
        sent_at: Instant,
        /// Applies only while the leader is unresponsive. `None`: the segment is blocked at the
        /// leader, which ends the wait.
        deadline: Option<Instant>,
        /// The leader was told that the client has disconnected.
        has_disconnected: bool,
    },
    /// Ends the wait of the segment with this ticket, if it was sent on this link.
    EndWait { ticket: u64, ending: Ending },
    /// A request without commands, which its sender may give up: a WATCH, a revocation, an inquiry, or a step.
    Question {
        request: ExecuteRequest,
        /// The shard that the other node has to lead, if any.
        leading: Option<u32>,
        /// `None`: the other node has not done it.
        answer: oneshot::Sender<Option<Answer>>,
        deadline: Instant,
    },
    /// A request whose answer nobody waits for: the end of a watch, or released replies.
    Notice { request: ExecuteRequest },
}

impl Links {
    /// Links from the node `identity` to `peers`, whose tasks `runner` runs.
    pub(crate) fn new(
        identity: Identity,
        peers: Peers,
        leaders: (Leaders, Group),
        runner: (Handle, Supervisor),
        memory: Arc<Memory>,
    ) -> Links {
        let (next_id, by_node) = (AtomicU64::new(1), Mutex::default());
        Links { identity, peers, leaders, runner, memory, next_id, breaks: Arc::default(), by_node }
    }

    /// Runs a task on Raft's runtime, whichever thread calls it.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _entered = self.runner.0.enter();
        self.runner.1.spawn(task);
    }

    /// Sends a segment. It always comes back to its receiver.
    pub(crate) fn send(&self, to: NodeId, shard: u32, segment: Box<Segment>, deadline: Instant) {
        let sent_at = Instant::now();
        let ExecuteRequest { id, timeout_ms, .. } =
            self.request(shard, sent_at + NO_KEEPALIVE_TIMEOUT);
        let request = ExecuteRequest { id, shard, timeout_ms, ..segment.request_message() };
        let (deadline, has_disconnected) = (Some(deadline), false);
        self.enqueue(
            (to, Way::Main),
            LinkRequest::Segment { request, shard, segment, sent_at, deadline, has_disconnected },
        );
    }

    /// Ends a wait at whichever leader has it. If the message is lost, the stream has broken, which
    /// also ends the wait.
    pub(crate) fn end_wait(&self, ticket: &Ticket, ending: Ending) {
        let senders: Vec<_> = self
            .by_node
            .lock()
            .values()
            .filter_map(|pair| pair.senders[Way::Main as usize].clone())
            .collect();
        for sender in senders {
            // If the queue is full or closed, the caller asks again.
            let _ = sender.try_send(LinkRequest::EndWait { ticket: ticket.id, ending });
        }
    }

    /// Watches more keys at the leader for a session of this node. `None`: try again.
    pub(crate) async fn watch(
        &self,
        to: NodeId,
        watch: &Watch,
        keys: &[(u8, Vec<u8>)],
        deadline: Instant,
    ) -> Option<Answer> {
        let watched = |(db, key): &(u8, Vec<u8>)| proto::WatchedKey {
            db: u32::from(*db),
            key: key.clone().into(),
        };
        let request = ExecuteRequest {
            session: watch.session,
            watch: keys.iter().map(watched).collect(),
            watched_exec: !watch.keys.is_empty(),
            ..self.request(watch.shard, deadline)
        };
        self.ask((to, Way::Main), request, deadline).await
    }

    /// Makes sure that a leader does not execute a request after the entry that it names. `None`: try again.
    pub(crate) async fn revoke(
        &self,
        to: NodeId,
        shard: u32,
        receipt: Receipt,
        deadline: Instant,
    ) -> Option<Answer> {
        let revoke = Some(receipt.into());
        self.ask(
            (to, Way::Main),
            ExecuteRequest { revoke, ..self.request(shard, deadline) },
            deadline,
        )
        .await
    }

    /// Asks a replica of another shard what became of a request. Returns its encoded testimony. It is also sent to a
    /// node that seems unresponsive, and awaited there: large replies may only be slow.
    pub(crate) async fn inquire(
        &self,
        to: NodeId,
        shard: u32,
        inquiry: proto::Inquiry,
        deadline: Instant,
    ) -> Option<Bytes> {
        let request = ExecuteRequest { inquiry: Some(inquiry), ..self.request(shard, deadline) };
        self.ask((to, Way::Main), request, deadline).await.map(|answer| answer.encoded)
    }

    /// Lets a replica drop the replies to these requests. If the message is lost, it does so later.
    pub(crate) fn release(&self, to: NodeId, shard: u32, released: Vec<proto::Receipt>) {
        let inquiry = Some(proto::Inquiry { released, ..proto::Inquiry::default() });
        let request = ExecuteRequest { inquiry, ..self.request(shard, Instant::now()) };
        // The node may be down, and each main link that ends has this node's watches renewed.
        self.enqueue((to, Way::Urgent), LinkRequest::Notice { request });
    }

    /// Sends an encoded step of a transaction across shards. `None`: it may or may not have arrived.
    pub(crate) async fn step(
        &self,
        to: (NodeId, Way),
        shard: u32,
        step: Bytes,
        deadline: Instant,
    ) -> Option<Bytes> {
        // The step itself limits its replies.
        let request =
            ExecuteRequest { step, room_bytes: u64::MAX, ..self.request(shard, deadline) };
        self.ask(to, request, deadline).await.map(|answer| answer.encoded)
    }

    async fn ask(
        &self,
        to: (NodeId, Way),
        request: ExecuteRequest,
        deadline: Instant,
    ) -> Option<Answer> {
        let (answer, answered) = oneshot::channel();
        let is_for_leader = request.inquiry.as_ref().is_none_or(|it| !it.handed_over.is_empty());
        let leading = is_for_leader.then_some(request.shard);
        self.enqueue(to, LinkRequest::Question { request, leading, answer, deadline });
        answered.await.ok().flatten()
    }

    /// Number of streams that have ended. With each, a leader has dropped this node's watches.
    pub(crate) fn breaks(&self) -> u64 {
        self.breaks.load(Ordering::Acquire)
    }

    /// Ends a session's watch at the leader. If the message is lost, the stream has broken, which
    /// also ends the watch.
    pub(crate) fn unwatch(&self, to: NodeId, shard: u32, session: u64) {
        let request =
            ExecuteRequest { session, unwatch: true, ..self.request(shard, Instant::now()) };
        self.enqueue((to, Way::Main), LinkRequest::Notice { request });
    }

    fn request(&self, shard: u32, deadline: Instant) -> ExecuteRequest {
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        ExecuteRequest {
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            shard,
            timeout_ms: u32::try_from(left).unwrap_or(u32::MAX),
            ..ExecuteRequest::default()
        }
    }

    fn enqueue(&self, (to, way): (NodeId, Way), link_request: LinkRequest) {
        let mut by_node = self.by_node.lock();
        let Pair { senders, was_heard } = by_node.entry(to).or_default();
        let sender = match &senders[way as usize] {
            Some(sender) if !sender.is_closed() => sender.clone(),
            _ => {
                let (sender, link_requests) = mpsc::channel(REQUESTS_MAX);
                senders[way as usize] = Some(sender.clone());
                let context = Context {
                    identity: self.identity.clone(),
                    peers: self.peers.clone(),
                    leaders: self.leaders.clone(),
                    breaks: self.breaks.clone(),
                    memory: self.memory.clone(),
                    to,
                    way,
                    was_heard: was_heard.clone(),
                };
                self.spawn(run(context, link_requests));
                sender
            }
        };
        drop(by_node);
        if let Err(refused) = sender.try_send(link_request) {
            return_request(refused.into_inner(), Outcome::NotLeader);
        }
    }
}

impl LinkRequest {
    /// Whether it is for a shard's leader, which may be another node if this one does not answer.
    fn is_for_leader(&self) -> bool {
        matches!(self, LinkRequest::Segment { .. } | LinkRequest::Question { leading: Some(_), .. })
    }
}

/// Returns a request that was not sent, or not answered.
fn return_request(link_request: LinkRequest, outcome: Outcome) {
    match link_request {
        LinkRequest::Segment { mut segment, .. } => {
            if let Some(blocking) = segment.request.blocking() {
                blocking.ticket.set_blocked(false);
            }
            // A blocked segment may have been served just before.
            segment.fail(outcome);
            segment.deliver();
        }
        // An error means that the caller has given up.
        LinkRequest::Question { answer, .. } => {
            let _ = answer.send(None);
        }
        LinkRequest::Notice { .. } | LinkRequest::EndWait { .. } => {}
    }
}

/// The context of a link.
struct Context {
    identity: Identity,
    peers: Peers,
    leaders: (Leaders, Group),
    breaks: Arc<AtomicU64>,
    memory: Arc<Memory>,
    to: NodeId,
    way: Way,
    was_heard: Arc<AtomicBool>,
}

impl Context {
    /// Whether a node other than this link's is known to lead a shard.
    fn is_led_elsewhere(&self, shard: u32) -> bool {
        let (others, own) = &self.leaders;
        others.of_any(shard, own).is_some_and(|leader| leader != self.to)
    }

    /// Makes the next request start a new link, whose stream has none of this one's watches.
    fn close(&self, link_requests: &mut mpsc::Receiver<LinkRequest>) {
        self.breaks.fetch_add(u64::from(self.way == Way::Main), Ordering::AcqRel);
        link_requests.close();
    }

    fn takes_parts(&self) -> bool {
        self.leaders.1.level() >= base::level::HEALTH
    }

    /// Whether this link's node leads this node's own shard, and sent a heartbeat recently.
    fn has_heartbeats(&self) -> bool {
        let (_, own) = &self.leaders;
        own.leader() == Some(self.to)
            && own.leader_heard_ago().is_some_and(|ago| ago < HEARTBEAT_MAX)
    }
}

/// Sends requests until the stream breaks. The next request after that starts a new link.
async fn run(context: Context, mut link_requests: mpsc::Receiver<LinkRequest>) {
    let mut in_flight = InFlight::default();
    if let Err(why) = run_stream(&context, &mut link_requests, &mut in_flight).await {
        tracing::debug!(node = context.to, "forwarding link ended: {why}");
    }
    context.close(&mut link_requests);
    #[expect(clippy::iter_over_hash_type, reason = "the order does not matter")]
    for (_, link_request) in in_flight.link_requests.drain() {
        return_request(link_request, Outcome::Unknown(UnknownCause::Leader));
    }
    while let Some(link_request) = link_requests.recv().await {
        return_request(link_request, Outcome::NotLeader);
    }
}

/// Requests that were sent on the stream and not answered yet.
#[derive(Default)]
struct InFlight {
    /// By request id.
    link_requests: HashMap<u64, LinkRequest>,
    /// The parts of their responses.
    parts: HashMap<u64, ArrivingResponse>,
    /// Request ids of blocking segments, by ticket.
    tickets: HashMap<u64, u64>,
    /// Requests that were given up here, or whose clients disconnected. The other node has not been
    /// told yet.
    given_up: Vec<u64>,
    /// Shards that are now led by another node, with the time when this node learned of it.
    led_elsewhere: BTreeMap<u32, Instant>,
    /// The other node sends keepalives.
    sends_keepalives: bool,
    /// It has sent something, or owed nothing, since the last check.
    was_heard: bool,
    /// Checks since then.
    unresponsive_sweeps: u32,
    /// They are more than the failure detector allows that node.
    is_overdue: bool,
}

async fn run_stream(
    context: &Context,
    link_requests: &mut mpsc::Receiver<LinkRequest>,
    in_flight: &mut InFlight,
) -> Result<(), PeerError> {
    let channel = match context.way {
        Way::Main => context.peers.channel(context.to),
        Way::Urgent => context.peers.urgent_channel(context.to),
    };
    let mut client = ForwardClient::new(channel.ok_or(PeerError::NoAddress)?)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let (requests, outgoing) = Interleaved::channel(REQUESTS_MAX);
    let opened = client.execute(context.identity.request(context.to, outgoing));
    let opened =
        tokio::time::timeout(context.peers.timeout(context.to, CONNECT_TIMEOUT), opened).await;
    let opened = opened.map_err(|_| PeerError::NoConnection)?;
    let (_, mut responses, extensions) = opened?.into_parts();
    let mut replaced = pin!(OptionFuture::from(extensions.get().map(PathGuard::replaced)).fuse());
    let (mut takes_requests, mut is_after_part) = (true, false);
    let mut sweep = tokio::time::interval(SWEEP);
    // After this process was stalled, missed ticks would count as silence of the other node.
    sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while takes_requests || in_flight.awaits_execution() {
        // Parts may arrive without a pause for seconds.
        let sends_first =
            is_after_part && takes_requests && !link_requests.is_empty() && requests.capacity() > 0;
        tokio::select! {
            biased;
            response = responses.message(), if !sends_first => match response {
                Ok(Some(response)) => {
                    if context.way == Way::Urgent {
                        context.was_heard.store(true, Ordering::Relaxed);
                    }
                    is_after_part = response.is_part;
                    in_flight.answered(response, &context.memory);
                }
                Ok(None) => return Ok(()),
                Err(status) => return Err(status.into()),
            },
            next = next_link_request(&requests, link_requests, in_flight.is_unresponsive()),
                if takes_requests =>
            {
                let Some((room, link_request)) = next else {
                    if requests.is_closed() {
                        return Ok(());
                    }
                    takes_requests = false;
                    continue;
                };
                let may_send = !in_flight.is_unresponsive() || !link_request.is_for_leader();
                match room {
                    Some(room) if may_send => {
                        if let Some(request) = in_flight.register(link_request) {
                            room.send(long_messages::request(request, || context.takes_parts()));
                        }
                    }
                    _ => {
                        return_request(link_request, Outcome::NotLeader);
                    }
                }
            }
            _ = sweep.tick(), if in_flight.needs_sweep() => in_flight.sweep(context),
            room = requests.reserve(), if !in_flight.given_up.is_empty() => {
                let Ok(room) = room else { return Ok(()) };
                let id = in_flight.given_up.pop().expect("the branch requires one");
                room.send(Sent::Short(end_wait(id, Ending::Gone)));
            }
            Some(()) = &mut replaced => context.close(link_requests),
        }
    }
    Ok(())
}

/// The next request, and room for it on the stream. Does not wait for room if the other node is
/// unresponsive. Cancel-safe: neither is lost. While the stream does not drain, requests wait in
/// their own bounded queue.
async fn next_link_request<'a>(
    requests: &'a mpsc::Sender<Sent<ExecuteRequest>>,
    link_requests: &mut mpsc::Receiver<LinkRequest>,
    is_unresponsive: bool,
) -> Option<(Option<mpsc::Permit<'a, Sent<ExecuteRequest>>>, LinkRequest)> {
    let room = match is_unresponsive {
        true => requests.try_reserve().ok(),
        false => Some(requests.reserve().await.ok()?),
    };
    let link_request = link_requests.recv().await?;
    Some((room, link_request))
}

/// Whether only the node that a segment was sent to can be relied on to tell its replies. The log has those of scripts
/// only up to a limit.
fn needs_answer(segment: &Segment) -> bool {
    !segment.request.is_repeatable()
        && (segment.request.receipt.is_none() || segment.request.scripts().is_some())
}

/// Whether a write or its replies are large. One that blocks may have to go on at the new leader instead.
fn is_large_write(Segment { request, .. }: &Segment) -> bool {
    let has_long_replies = request.room >= LONG_REPLIES_BYTES_MIN && request.blocking().is_none();
    WriteWindow::concerns(request) || (has_long_replies && !request.is_repeatable())
}

fn end_wait(id: u64, ending: Ending) -> ExecuteRequest {
    let ending = match ending {
        Ending::Gone => proto::Ending::Gone,
        Ending::TimedOut => proto::Ending::TimedOut,
        Ending::Unblocked => proto::Ending::Unblocked,
        Ending::Stopping => proto::Ending::Stopping,
    };
    ExecuteRequest { id, ending: ending.into(), ..ExecuteRequest::default() }
}

impl InFlight {
    /// Registers a request and returns the message to send, if there is one.
    fn register(&mut self, mut link_request: LinkRequest) -> Option<ExecuteRequest> {
        let request = match &mut link_request {
            LinkRequest::Segment { request, .. }
            | LinkRequest::Question { request, .. }
            | LinkRequest::Notice { request } => std::mem::take(request),
            LinkRequest::EndWait { ticket, ending } => {
                return self.tickets.get(ticket).map(|id| end_wait(*id, *ending));
            }
        };
        if let LinkRequest::Segment { segment, .. } = &link_request {
            let ticket = segment.request.blocking().map(|blocking| &blocking.ticket);
            let is_connected = |return_to: &SegmentReceiver| return_to.is_connected(uptime());
            if !segment.return_to.as_ref().is_none_or(is_connected)
                || ticket.is_some_and(|ticket| ticket.ending().is_some())
            {
                return_request(link_request, Outcome::NotLeader);
                return None;
            }
            if let Some(ticket) = ticket {
                self.tickets.insert(ticket.id, request.id);
            }
        }
        if !matches!(link_request, LinkRequest::Notice { .. }) {
            self.was_heard |= self.link_requests.is_empty();
            self.link_requests.insert(request.id, link_request);
        }
        Some(request)
    }

    fn take_parts(&mut self, id: u64) -> Option<ArrivingResponse> {
        if self.parts.is_empty() { None } else { self.parts.remove(&id) }
    }

    fn remove(&mut self, id: u64) -> Option<LinkRequest> {
        let link_request = self.link_requests.remove(&id)?;
        self.take_parts(id);
        if let LinkRequest::Segment { segment, .. } = &link_request
            && let Some(Blocking { ticket, .. }) = segment.request.blocking()
        {
            self.tickets.remove(&ticket.id);
        }
        Some(link_request)
    }

    /// Notes that the request is blocked at the leader, which ends the wait, however long that
    /// takes.
    fn blocked(&mut self, response: ExecuteResponse) {
        let Some(LinkRequest::Segment { segment, deadline, .. }) =
            self.link_requests.get_mut(&response.id)
        else {
            return;
        };
        let Some(blocking) = segment.request.blocking() else { return };
        blocking.ticket.set_blocked(true);
        if blocking.ticket.end_if_forbidden() {
            self.given_up.push(response.id);
        }
        *deadline = None;
        if !response.later.is_empty() {
            segment.replace_blocked_command(&response.later);
        }
    }

    /// Passes a response to the receiver. Drops it if it comes too late.
    fn answered(&mut self, response: ExecuteResponse, memory: &Arc<Memory>) {
        (self.was_heard, self.unresponsive_sweeps, self.is_overdue) = (true, 0, false);
        if response.id == 0 {
            self.sends_keepalives = true;
            return;
        } else if response.is_part {
            let Some(request) = self.link_requests.get(&response.id) else { return };
            if let LinkRequest::Segment { segment, .. } = request
                && let Some(blocking) = segment.request.blocking()
            {
                blocking.ticket.set_blocked(false);
            }
            self.parts.entry(response.id).or_default().add(&response, memory);
            return;
        }
        let (outcome, parts) = (outcome_of(&response), self.take_parts(response.id));
        if outcome == proto::Outcome::Parked {
            return self.blocked(response);
        }
        match self.remove(response.id) {
            Some(LinkRequest::Segment { mut segment, .. }) => {
                if let Some(blocking) = segment.request.blocking() {
                    blocking.ticket.set_blocked(false);
                }
                segment.set_response(response, parts.map(|parts| parts.replies), memory);
                segment.deliver();
            }
            Some(LinkRequest::Question { answer, .. }) => {
                let done = Answer {
                    term: response.term,
                    as_of: response.as_of,
                    since: response.index,
                    encoded: parts.map_or(response.answer, |parts| parts.answer.freeze()),
                };
                // An error means that the connection is gone. It also sends an unwatch.
                let _ = answer.send((outcome == proto::Outcome::Done).then_some(done));
            }
            Some(LinkRequest::Notice { .. } | LinkRequest::EndWait { .. }) | None => {}
        }
    }

    /// Whether the other node owed answers, but sent neither an answer nor a keepalive, and still
    /// has not.
    fn is_unresponsive(&self) -> bool {
        self.sends_keepalives && self.is_overdue
    }

    /// Whether a segment is unanswered, other than one that is blocked at the leader, which may take for ever.
    fn awaits_execution(&self) -> bool {
        let mut all = self.link_requests.values();
        all.any(|it| matches!(it, LinkRequest::Segment { deadline: Some(_), .. }))
    }

    fn needs_sweep(&self) -> bool {
        !(self.link_requests.is_empty() && self.led_elsewhere.is_empty())
            || self.unresponsive_sweeps > 0
    }

    /// Returns requests that are given up, and notes which clients have disconnected.
    fn sweep(&mut self, context: &Context) {
        // An unresponsive node stays so until it sends something, even if it no longer owes an
        // answer.
        let owes_nothing = self.link_requests.is_empty() && !self.is_unresponsive();
        let is_alive = context.way == Way::Main && context.was_heard.swap(false, Ordering::Relaxed);
        let was_heard = std::mem::take(&mut self.was_heard)
            || owes_nothing
            || is_alive
            || context.has_heartbeats();
        self.unresponsive_sweeps =
            if was_heard { 0 } else { self.unresponsive_sweeps.saturating_add(1) };
        // Rounded, or the round trip of a local network would add a whole sweep.
        let silence = SWEEP * self.unresponsive_sweeps + SWEEP / 2;
        self.is_overdue = !was_heard && silence >= context.peers.timeout(context.to, SILENCE_MAX);
        self.led_elsewhere.retain(|shard, _| context.is_led_elsewhere(*shard));
        for (id, cause) in self.expired(context, Instant::now()) {
            let Some(link_request) = self.remove(id) else { continue };
            if let LinkRequest::Segment { .. } = &link_request {
                self.given_up.push(id);
            }
            return_request(link_request, Outcome::Unknown(cause));
        }
        let disconnected =
            self.link_requests.iter_mut().filter_map(|(id, link_request)| match link_request {
                LinkRequest::Segment { segment, has_disconnected, .. } if !*has_disconnected => {
                    let only_reads = !segment.request.has_writes();
                    *has_disconnected =
                        segment.return_to.as_ref().is_some_and(|it| it.has_hung_up(only_reads));
                    has_disconnected.then_some(*id)
                }
                _ => None,
            });
        self.given_up.extend(disconnected);
    }

    /// Requests past their deadline, or left at a former leader.
    fn expired(&mut self, context: &Context, now: Instant) -> Vec<(u64, UnknownCause)> {
        let is_unresponsive = self.is_unresponsive();
        let InFlight { link_requests, led_elsewhere, sends_keepalives, .. } = self;
        let is_alive = *sends_keepalives && !is_unresponsive;
        let mut is_at_former_leader = |shard: u32, segment: &Segment| {
            context.is_led_elsewhere(shard) && {
                let since = *led_elsewhere.entry(shard).or_insert(now);
                let is_slow = is_alive && is_large_write(segment);
                let most = if is_slow { SLOW_FORMER_LEADER_TIMEOUT } else { FORMER_LEADER_TIMEOUT };
                !(is_slow || needs_answer(segment))
                    || now - since >= context.peers.timeout(context.to, most)
            }
        };
        let expired = link_requests.iter().filter_map(|(id, link_request)| {
            let has_expired = match link_request {
                // Without a deadline, it is blocked at the leader and may be served at any time.
                LinkRequest::Segment { deadline: None, segment, .. } if needs_answer(segment) => {
                    false
                }
                LinkRequest::Segment { shard, segment, .. }
                    if is_at_former_leader(*shard, segment) =>
                {
                    return Some((*id, UnknownCause::Leadership));
                }
                LinkRequest::Segment { deadline: None, .. } => false,
                LinkRequest::Segment { deadline: Some(deadline), .. } if *sends_keepalives => {
                    is_unresponsive && *deadline <= now
                }
                LinkRequest::Segment { sent_at, .. } => now - *sent_at >= NO_KEEPALIVE_TIMEOUT,
                LinkRequest::Question { leading, deadline, .. } => {
                    let has_failed = |shard| is_unresponsive || context.is_led_elsewhere(shard);
                    *deadline <= now || leading.is_some_and(has_failed)
                }
                LinkRequest::Notice { .. } | LinkRequest::EndWait { .. } => true,
            };
            has_expired.then_some((*id, UnknownCause::Leader))
        });
        expired.collect()
    }
}
