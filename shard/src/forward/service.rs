//! The receiving side: executes segments of other nodes' clients as if the clients were connected
//! here.
//!
//! Invariant: nothing that a peer sends reaches the log before it passed the same checks as a
//! client's commands in `dispatch`: known command, arity, and slots that this shard owns. A
//! malformed entry would stop every replica.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use keyspace::command::Flags;
use keyspace::entry::{EntryWriter, Record};
use keyspace::{Block, DATABASES_MAX, Run};
use raft::{Level, NodeId, uptime};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::proto::forward_server::Forward;
use super::proto::{
    self, ExecuteRequest, ExecuteResponse, FollowLeaderRequest, Leader, PublishRequest,
    PublishResponse,
};
use super::silence::{Silence, return_waits};
use super::{REQUESTS_MAX, RESPONSE_BYTES_MAX, decode_ops, protocol, receipt};
use crate::base::hangups::{self, Hangups};
use crate::base::measure::command_log;
use crate::base::measure::report::Report;
use crate::blocked::{BlockedNote, Blocking, Ending, Ticket};
use crate::local_shard::LocalShard;
use crate::migration::{Admission, SlotGate, SlotState};
use crate::router::{RequestReplySink, TaskReplySink, lead};
use crate::segment::{OpKind, Outcome, Segment, UnknownCause};
use crate::user_name::{ScriptUser, UserName};
use crate::watch::{Watch, WatchFlag, deletion_of_expired};

/// Responses that wait to be sent on one stream.
const RESPONSES_MAX: usize = 256;

/// After a stall, time to read what the other node sent before: requests, and the notes that
/// their clients have disconnected.
const READ_BACKLOG: Duration = Duration::from_millis(100);

/// The reply to each command of a request whose replies are too long for one response.
const REPLIES_TOO_LONG: &str = "ERR the command was executed, but its replies are too long to be \
     forwarded: send fewer commands at a time";

/// The service. Does not keep the node alive.
pub struct ForwardService(pub Weak<LocalShard>);

type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Forward for ForwardService {
    type ExecuteStream = Outgoing<ExecuteResponse>;
    type FollowLeaderStream = Outgoing<Leader>;

    async fn execute(
        &self,
        request: Request<Streaming<ExecuteRequest>>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let local = self.local()?;
        let caller = local.identity.admit(&request)?;
        let (responses, outgoing) = mpsc::channel(RESPONSES_MAX);
        tokio::spawn(serve(local, caller.node, request.into_inner(), responses));
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }

    async fn follow_leader(
        &self,
        request: Request<FollowLeaderRequest>,
    ) -> Result<Response<Self::FollowLeaderStream>, Status> {
        let local = self.local()?;
        local.identity.admit(&request)?;
        if request.get_ref().shard != local.id {
            return Err(Status::invalid_argument("this node has no replica of that shard"));
        }
        let mut leaders = local.group.watch_leader();
        let mut zone = local.settings.availability_zone();
        let (sender, outgoing) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                let known = *leaders.borrow_and_update();
                let message = Leader {
                    term: known.term,
                    node: known.leader.unwrap_or(0),
                    availability_zone: zone.borrow_and_update().clone(),
                };
                if sender.send(Ok(message)).await.is_err() {
                    return;
                }
                tokio::select! {
                    changed = leaders.changed() => if changed.is_err() { return },
                    changed = zone.changed() => if changed.is_err() { return },
                    () = sender.closed() => return,
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }

    async fn publish(
        &self,
        request: Request<Streaming<PublishRequest>>,
    ) -> Result<Response<PublishResponse>, Status> {
        let local = self.local()?;
        local.identity.admit(&request)?;
        let clients = local.clients.clone();
        drop(local);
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
        let local = self.local()?;
        local.identity.admit(&request)?;
        let proto::ConfigureRequest { settings, active_expire } = request.into_inner();
        if let Some(expires) = active_expire {
            local.expires.store(expires, Ordering::Relaxed);
        }
        let settings: Vec<&[u8]> = settings.iter().map(|word| &word[..]).collect();
        let set = local.clients.upgrade().ok_or_else(stopping)?.configure(&settings);
        Ok(Response::new(proto::ConfigureResponse { error: set.err().unwrap_or_default() }))
    }
}

impl ForwardService {
    fn local(&self) -> Result<Arc<LocalShard>, Status> {
        self.0.upgrade().ok_or_else(stopping)
    }
}

fn stopping() -> Status {
    Status::unavailable("the node is stopping")
}

/// Serves one stream until it ends. Then the watches of its sessions end.
async fn serve(
    local: Arc<LocalShard>,
    caller: NodeId,
    mut requests: Streaming<ExecuteRequest>,
    responses: mpsc::Sender<Result<ExecuteResponse, Status>>,
) {
    let shared = Arc::<Requests>::default();
    shared.hangups.checked(uptime());
    // In a task of its own, since a long command may delay the task that serves the stream.
    tokio::spawn(send_keepalives(shared.clone(), responses.downgrade()));
    let mut sessions = Sessions {
        local: local.clone(),
        watches: HashMap::new(),
        tickets: HashMap::new(),
        hangups: shared.hangups.clone(),
    };
    let mut in_flight = FuturesUnordered::new();
    // Kept apart, since they may block without limit. There is at most one for each of the other
    // node's clients.
    let mut waiting = FuturesUnordered::new();
    let mut notes = FuturesUnordered::new();
    let mut silence = Silence::of(caller);
    loop {
        let unanswered = in_flight.len() + waiting.len();
        shared.unanswered.store(unanswered, Ordering::Relaxed);
        tokio::select! {
            biased;
            // Sent before the response that may follow at once.
            Some(note) = notes.next() => {
                if let Some(note) = note && responses.send(Ok(note)).await.is_err() {
                    return;
                }
            }
            Some(response) = waiting.next() => {
                let response: ExecuteResponse = response;
                sessions.tickets.remove(&response.id);
                if responses.send(Ok(response)).await.is_err() {
                    return;
                }
            }
            Some(response) = in_flight.next() => {
                let response: ExecuteResponse = response;
                shared.hangups.remove(response.id);
                if responses.send(Ok(response)).await.is_err() {
                    return;
                }
            }
            () = silence.begun(&local), if !waiting.is_empty() && local.settings.is_single_redis() => {
                return_waits(&local, sessions.tickets.values());
            }
            request = requests.message(), if in_flight.len() < REQUESTS_MAX => {
                // A broken stream ends like a finished one: the sender decides what its requests'
                // outcomes are.
                let Ok(Some(request)) = request else { return };
                // An ending from a newer version also ends the wait: such a message has no
                // operations, so it is not a request.
                if request.ending != 0 {
                    sessions.end_wait(&request);
                    continue;
                }
                if request.unwatch {
                    sessions.unwatch(request.session);
                    continue;
                }
                if request.block_ms.is_some() {
                    let (sender, note) = oneshot::channel();
                    notes.push(blocked_response(request.id, note));
                    let ticket = local.blocked.ticket_with_note(sender);
                    sessions.tickets.insert(request.id, ticket.clone());
                    let sink = shared.sink(request.id);
                    waiting.push(answer(local.clone(), sink, request, Watched::No, Some(ticket)));
                    continue;
                }
                let watch = sessions.prepare(&request);
                let sink = shared.sink(request.id);
                in_flight.push(answer(local.clone(), sink, request, watch, None));
            }
        }
    }
}

/// The state of one stream's requests.
#[derive(Default)]
struct Requests {
    /// Requests whose clients have disconnected.
    hangups: Arc<Hangups>,
    /// Number of unanswered requests.
    unanswered: AtomicUsize,
}

impl Requests {
    fn sink(&self, id: u64) -> RequestReplySink {
        RequestReplySink { hangups: self.hangups.clone(), id }
    }
}

/// Sends keepalives while the other node waits for responses. Ends with the stream.
async fn send_keepalives(
    requests: Arc<Requests>,
    responses: mpsc::WeakSender<Result<ExecuteResponse, Status>>,
) {
    let (mut checked_at, mut has_unanswered) = (uptime(), true);
    while let Some(responses) = responses.upgrade() {
        requests.hangups.checked(checked_at);
        if has_unanswered {
            // If there is no room, responses are waiting, which serve the same purpose.
            let _ = responses.try_send(Ok(ExecuteResponse::default()));
        }
        drop(responses);
        tokio::time::sleep(hangups::CHECK_INTERVAL).await;
        if uptime().saturating_sub(checked_at) > hangups::LONG_WAIT {
            tokio::time::sleep(READ_BACKLOG).await;
        }
        checked_at = uptime();
        has_unanswered = requests.unanswered.load(Ordering::Relaxed) > 0;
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

/// The watches and waits of the other node's clients.
struct Sessions {
    local: Arc<LocalShard>,
    watches: HashMap<u64, Watch>,
    /// By request id.
    tickets: HashMap<u64, Arc<Ticket>>,
    /// Requests whose clients have disconnected.
    hangups: Arc<Hangups>,
}

/// How a request uses watches.
enum Watched {
    /// Not at all.
    No,
    /// It watches keys, in this term; `None`: this node does not lead.
    Now(Option<u64>),
    /// It watches keys of which some have expired. This segment deletes them, then the other node
    /// asks again.
    After(Box<Segment>),
    /// It is an EXEC with this watch.
    Exec(Arc<WatchFlag>),
    /// It is an EXEC with a watch that this node does not have.
    Broken,
}

impl Sessions {
    fn prepare(&mut self, request: &ExecuteRequest) -> Watched {
        if !request.watch.is_empty() {
            return self.watch(request);
        }
        if !request.watched_exec {
            return Watched::No;
        }
        match self.watches.get(&request.session) {
            Some(watch) => Watched::Exec(watch.flag.clone()),
            None => Watched::Broken,
        }
    }

    fn watch(&mut self, request: &ExecuteRequest) -> Watched {
        let term = self.local.group.term();
        // A valid lease also means that all entries of earlier leaders are applied here.
        if request.shard != self.local.id || !self.local.group.lease_valid() {
            return Watched::Now(None);
        }
        let keys = request.watch.iter();
        let keys = keys.map(|watched| (u8::try_from(watched.db).unwrap_or(0), &watched.key[..]));
        if let Some(deletion) =
            deletion_of_expired(&self.local.keyspace, keys.clone(), self.local.now_ms())
        {
            return Watched::After(deletion);
        }
        let fresh = || {
            let watch = Watch { term, ..Watch::new(request.session, request.shard) };
            if request.watched_exec {
                // Its earlier keys were watched on a stream that broke.
                watch.flag.set();
            }
            watch
        };
        let watch = self.watches.entry(request.session).or_insert_with(fresh);
        for (db, key) in keys {
            watch.keys.push((db, key.to_vec()));
            self.local.watches.add(db, key, &watch.flag);
        }
        if watch.term != term {
            watch.flag.set();
        }
        Watched::Now(Some(term))
    }

    /// Ends a wait, or cancels a request that has not been executed yet. Has no effect if the
    /// response is on its way.
    fn end_wait(&self, request: &ExecuteRequest) {
        let ending = match request.ending() {
            // The getter returns `None` for an ending that it does not know.
            proto::Ending::None | proto::Ending::Gone => Ending::Gone,
            proto::Ending::TimedOut => Ending::TimedOut,
            proto::Ending::Unblocked => Ending::Unblocked,
            proto::Ending::Stopping => Ending::Stopping,
        };
        if let Some(ticket) = self.tickets.get(&request.id) {
            return self.local.blocked.end(ticket, ending);
        }
        if self.hangups.count() >= REQUESTS_MAX {
            // More than can be in flight: most were answered before this node learned that their
            // clients disconnected.
            self.hangups.clear();
        }
        self.hangups.add(request.id);
    }

    fn unwatch(&mut self, session: u64) {
        if let Some(watch) = self.watches.remove(&session) {
            self.local.watches.remove(&watch);
        }
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        #[expect(clippy::iter_over_hash_type, reason = "the order does not matter")]
        for (_, watch) in self.watches.drain() {
            self.local.watches.remove(&watch);
        }
        #[expect(clippy::iter_over_hash_type, reason = "the order does not matter")]
        for (_, ticket) in self.tickets.drain() {
            self.local.blocked.end(&ticket, Ending::Gone);
        }
    }
}

async fn answer(
    local: Arc<LocalShard>,
    sink: RequestReplySink,
    request: ExecuteRequest,
    watched: Watched,
    ticket: Option<Arc<Ticket>>,
) -> ExecuteResponse {
    let id = request.id;
    let not_leader = ExecuteResponse {
        id,
        outcome: proto::Outcome::NotExecuted.into(),
        ..ExecuteResponse::default()
    };
    let done = ExecuteResponse { outcome: proto::Outcome::Done.into(), ..not_leader.clone() };
    let done_in = |term| ExecuteResponse { term, as_of: local.reached_index(), ..done.clone() };
    if let Watched::Now(term) = watched {
        return term.map_or(not_leader, done_in);
    }
    if let Some(revoked) = request.revoke.map(receipt) {
        let is_revoked = local.batcher.revoke(revoked, &local.group).await;
        return if is_revoked { done_in(revoked.term) } else { not_leader };
    }
    if let Watched::After(deletion) = watched {
        // The other node sees the result when it asks to watch the keys again.
        lead(&local, &TaskReplySink, deletion).await;
        return not_leader;
    }
    if request.shard != local.id || !local.group.leads() {
        return not_leader;
    }
    let read_timeout = match request.waits_on {
        true => Duration::MAX,
        false => Duration::from_millis(request.timeout_ms.into()),
    };
    let mut segment = match decode_segment(&local, request, ticket) {
        Ok(segment) => segment,
        Err(why) => {
            tracing::warn!("refused a malformed request from another node: {why}");
            return not_leader;
        }
    };
    match watched {
        Watched::Exec(flag) => segment.watch = Some(flag),
        Watched::Broken => {
            resp::Reply::NullArray.encode(segment.protocol, &mut segment.out);
            return ExecuteResponse { replies: segment.out.freeze(), ..done };
        }
        Watched::No | Watched::Now(_) | Watched::After(_) => {}
    }
    if let Some(refusal) = refusal(&local, &segment) {
        segment.refuse(&refusal);
        return ExecuteResponse { replies: segment.out.freeze(), ..done };
    }
    let before = local.tracking.applied().max(local.group.applied());
    let only_reads = !segment.has_writes() && segment.blocking.is_none();
    let leading = lead(&local, &sink, segment);
    let segment = match only_reads {
        // By then, the caller has given up.
        true => match tokio::time::timeout(read_timeout, leading).await {
            Ok(segment) => segment,
            Err(_) => return not_leader,
        },
        false => leading.await,
    };
    response(id, segment, before)
}

/// The response with a finished segment. The shard had applied all entries up to `before` when the segment was sent.
fn response(id: u64, mut segment: Box<Segment>, before: u64) -> ExecuteResponse {
    let lost_quorum = segment.outcome == Outcome::Unknown(UnknownCause::Quorum);
    if lost_quorum {
        // Older versions know only one kind of unknown outcome, and pass these replies on.
        segment.refuse(&UnknownCause::Quorum.reply());
        segment.outcome = Outcome::Done;
    }
    limit_replies(&mut segment, RESPONSE_BYTES_MAX);
    // Reads in a segment with writes saw every earlier entry.
    let as_of = before.max(segment.index.saturating_sub(1));
    let report = segment.report.take();
    let report =
        report.map(|report| super::report::encode(*report, std::mem::take(&mut segment.logged)));
    if !segment.logged.is_empty() {
        // Only the node that sent it knows its client.
        command_log::add(std::mem::take(&mut segment.logged), "", b"");
    }
    let outcome = match segment.outcome {
        Outcome::Done => proto::Outcome::Done,
        Outcome::NotLeader | Outcome::Unavailable | Outcome::WatchOutdated => {
            proto::Outcome::NotExecuted
        }
        Outcome::Moved => proto::Outcome::Moved,
        Outcome::Unknown(_) | Outcome::Pending => proto::Outcome::Unknown,
    };
    ExecuteResponse {
        id,
        outcome: outcome.into(),
        index: segment.index,
        as_of,
        ends: segment.ends,
        replies: segment.out.freeze(),
        lost_quorum,
        report,
        ..ExecuteResponse::default()
    }
}

/// Replaces replies that are too long for a message with errors. Sending them would break the
/// stream, and with it all of the other node's requests in flight.
fn limit_replies(segment: &mut Segment, bytes_max: usize) {
    if segment.out.len() > bytes_max {
        segment.refuse(&resp::Reply::error(REPLIES_TOO_LONG));
    }
}

/// Decodes a request as a segment, after checking everything in it.
fn decode_segment(
    local: &LocalShard,
    request: ExecuteRequest,
    ticket: Option<Arc<Ticket>>,
) -> Result<Box<Segment>, &'static str> {
    let ops = decode_ops(&request.ops).ok_or("malformed operations")?;
    let protocol = protocol(request.resp).ok_or("unknown RESP version")?;
    let use_of_writes = if ticket.is_some() { RecordUse::Block } else { RecordUse::Write };
    let gate = local.slots.gate();
    let (admission, mut state) = (gate.admission(), SlotState::Served);
    if request.needs_all_slots {
        state = gate.state_of_all(None);
    }
    let writes = checked_records(&request.writes, use_of_writes, gate, &mut state)?;
    let reads = checked_records(&request.reads, RecordUse::Read, gate, &mut state)?;
    let has_scripts = has_scripts(&writes);
    let total = |kind| ops.iter().filter(|op| op.kind == kind).map(|op| op.count as usize).sum();
    let (w, r, l): (usize, usize, usize) =
        (total(OpKind::Write), total(OpKind::Read), total(OpKind::Literal));
    if (w, r, l) != (writes.records(), reads.records(), request.literals.len()) {
        return Err("the operations do not match the records");
    }
    let blocking = match ticket {
        Some(ticket) if (w, r, l) == (1, 0, 0) => {
            let block = block_of(&writes).ok_or("a blocking request whose command cannot block")?;
            Some(Blocking::new(ticket, block, request.block_ms.unwrap_or(0)))
        }
        Some(_) => return Err("a blocking request with more than one command"),
        None => None,
    };
    let script_user = script_user(&request, local.group.level());
    Ok(Box::new(Segment {
        ops,
        writes,
        reads,
        literals: request.literals.into(),
        protocol,
        blocking,
        has_scripts,
        script_user,
        needs_all_slots: request.needs_all_slots,
        receipt: request.receipt.map(receipt),
        report: request.wants_report.then(|| Report::new(request.is_monitored)),
        admission: if state == SlotState::Served { admission } else { Admission::NONE },
        ..Segment::default()
    }))
}

/// The user that a request's scripts run as, for a shard at this feature level; `None`: without
/// restrictions.
fn script_user(request: &ExecuteRequest, level: Level) -> Option<ScriptUser> {
    let user = match &request.script_user {
        Some(user) => UserName { name: user.name.to_vec(), id: user.id },
        None if request.scripts_unrestricted || level == 0 => return None,
        // A newer version may name users in another field. This user does not exist, so it has no
        // permissions.
        None => UserName { name: Vec::new(), id: u64::MAX },
    };
    Some(ScriptUser { user, client: None })
}

/// The error for a segment that only allocates memory while this shard is at its limit. The sender
/// checked only its own shard's memory. Segments that also read or free memory are let through.
fn refusal(local: &LocalShard, segment: &Segment) -> Option<resp::Reply<'static>> {
    if segment.reads.records() > 0 {
        return None;
    }
    let (mut records, mut refusal) = (segment.writes.reader(), None);
    while let Ok(Some(record)) = records.next_record() {
        let Record::Command { args, .. } = record else { return None };
        refusal = Some(local.refuses_write(&keyspace::lookup(&args)?.spec)?);
    }
    refusal
}

/// Whether any of these records runs a script.
fn has_scripts(writes: &EntryWriter) -> bool {
    let is_script = |args: &[&[u8]]| {
        keyspace::lookup(args).is_some_and(|command| matches!(command.run, Run::Draft(_)))
    };
    let mut records = writes.reader();
    while let Ok(Some(record)) = records.next_record() {
        let found = match &record {
            Record::Command { args, .. } => is_script(args),
            Record::Transaction { commands, .. } => {
                commands.iter().any(|(_, args)| is_script(args))
            }
            _ => false,
        };
        if found {
            return true;
        }
    }
    false
}

/// How the only command of these records blocks.
fn block_of(writes: &EntryWriter) -> Option<&'static Block> {
    let Ok(Some(Record::Command { args, .. })) = writes.reader().next_record() else { return None };
    match keyspace::lookup(&args)?.run {
        Run::Block(block) => Some(block),
        _ => None,
    }
}

/// The purpose of records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordUse {
    Write,
    Read,
    /// To run through the log, even if they only read.
    Block,
}

/// Decodes records that have to pass the checks of `dispatch`. Lowers `state` to that of their slots.
fn checked_records(
    records: &Bytes,
    wanted: RecordUse,
    gate: &SlotGate,
    state: &mut SlotState,
) -> Result<EntryWriter, &'static str> {
    let writer = EntryWriter::from_raw(records).map_err(|_| "malformed records")?;
    let mut reader = writer.reader();
    while let Ok(Some(record)) = reader.next_record() {
        match record {
            Record::Command { db, args } => {
                check_database(db)?;
                check(&args, wanted, gate, state)?;
            }
            Record::Transaction { commands, .. } => {
                for (db, args) in &commands {
                    check_database(*db)?;
                    // A transaction that writes may also read.
                    check(args, wanted, gate, state)
                        .or_else(|_| check(args, RecordUse::Read, gate, state))?;
                }
            }
            Record::Waiter { .. } | Record::Ready { .. } | Record::Effects { .. } => {
                return Err("a record that only a leader creates");
            }
        }
    }
    Ok(writer)
}

/// Every replica would stop at an entry for a database that it has no room for.
fn check_database(db: u8) -> Result<(), &'static str> {
    if db < DATABASES_MAX { Ok(()) } else { Err("a database that this version does not have") }
}

fn check(
    args: &[&[u8]],
    wanted: RecordUse,
    gate: &SlotGate,
    state: &mut SlotState,
) -> Result<(), &'static str> {
    let command = keyspace::lookup(args).ok_or("unknown command")?;
    let fits = match command.run.attempt() {
        Run::Write(_) => wanted != RecordUse::Read,
        Run::Read(_) => wanted != RecordUse::Write,
        Run::Draft(_) => wanted == RecordUse::Write,
        Run::Container(_) | Run::Block(_) => false,
    };
    if !fits || !command.spec.accepts(args.len()) {
        return Err("a command in a record of the wrong kind");
    }
    match gate.check(command, args, None, state) {
        // Malformed key arguments name no key, and the answer will be an error.
        Err(_) if !command.spec.flags.has(Flags::NAMES_SLOTS) => Ok(()),
        found => found,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::Slots;

    fn check_line(line: &str, wanted: RecordUse) -> Result<(), &'static str> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        check(&args, wanted, Slots::standalone().gate(), &mut SlotState::Served)
    }

    #[test]
    fn commands_without_keys_or_with_malformed_keys_are_accepted() {
        for line in ["eval return 0", "fcall f 0", "zunionstore to 0 a"] {
            assert_eq!(check_line(line, RecordUse::Write), Ok(()), "{line}");
        }
        for line in ["zunion 0 a", "sintercard x a", "xread streams a b 0"] {
            assert_eq!(check_line(line, RecordUse::Read), Ok(()), "{line}");
        }
        assert!(
            check_line("ringfort.count x", RecordUse::Read).is_err(),
            "no node encodes slots like this"
        );
    }

    #[test]
    fn scripts_without_a_user_are_unrestricted_only_if_the_sender_says_so_or_is_old() {
        let user = |request: ExecuteRequest, level| {
            script_user(&request, level).map(|script| (script.user.name, script.user.id))
        };
        let unrestricted =
            || ExecuteRequest { scripts_unrestricted: true, ..ExecuteRequest::default() };
        assert_eq!(user(ExecuteRequest::default(), 0), None);
        assert_eq!(user(unrestricted(), 0), None);
        assert_eq!(user(unrestricted(), 1), None);
        let nobody = user(ExecuteRequest::default(), 1);
        assert_eq!(nobody, Some((Vec::new(), u64::MAX)));
        let named = Some(proto::User { name: "ann".into(), id: 4 });
        let request = || ExecuteRequest { script_user: named.clone(), ..unrestricted() };
        assert_eq!(user(request(), 0), Some((b"ann".to_vec(), 4)));
        assert_eq!(user(request(), 1), Some((b"ann".to_vec(), 4)));
    }

    #[test]
    fn replies_too_long_for_a_message_become_errors() {
        let mut segment = Segment::default();
        segment.write(0, &[b"incr", b"n"], false);
        segment.literal(&resp::Reply::OK, segment.protocol);
        segment.read(0, &[b"get", b"k"], false);
        let replies = b":1\r\n+OK\r\n$4\r\nlong\r\n";
        segment.out.extend_from_slice(replies);
        limit_replies(&mut segment, replies.len());
        assert_eq!(&segment.out[..], replies);
        limit_replies(&mut segment, replies.len() - 1);
        let wanted = format!("-{REPLIES_TOO_LONG}\r\n+OK\r\n-{REPLIES_TOO_LONG}\r\n");
        assert_eq!(&segment.out[..], wanted.as_bytes());
    }
}
