//! One client's connection: reads requests, passes them to `dispatch`, and writes the replies in
//! order, once per turn.
//!
//! A turn processes everything that one read returned, or several if commits are slow. A command that may block (BLPOP)
//! divides it.
//!
//! Memory is bounded: a connection holds the input of one turn (or one larger request), at most
//! [`OUTPUT_HIGH_BYTES`] of replies plus the last one, and one segment. Idle connections hold no
//! buffers. The sum over all connections follows the budget: `input` for requests, and the router for replies.

mod blocking;
mod buffers;
mod exchange;
mod gathering;
mod input;
mod latency;
mod moving;
mod pieces;
mod post;
mod psync;
mod reports;
mod stream;
mod transaction;
mod turns;

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use base::long_work;
use base::unix_ms;
use bytes::{Buf, BytesMut};
use futures::future::BoxFuture;
use keyspace::command::Flags;
use keyspace::{KeyRef, PREFETCH_KEYS_MAX};
use memory::{Held, UNCOUNTED_BYTES_MAX};
use metrics::stats::count;
use resp::{ArgVec, Limits, Parser, Reply};
use shard::{Outcome, Replies, Seen, Segment};
use smallvec::SmallVec;
use tls::Socket;
use tokio::net::TcpStream;
use tokio::time::Instant;

use self::buffers::{release_buffer, take_buffer};
use self::exchange::ConnectionReplySink;
pub use self::exchange::Exchange;
use self::latency::TurnLatency;
pub use self::moving::Moved;
use self::stream::{ClientStream, End};
use crate::clients::Mailbox;
use crate::clients::{Client, TlsNeed};
use crate::dispatch::{Action, Dispatch, Exec};
use crate::node::{Node, uses_data};
use crate::pubsub::Kind;
use crate::redirect::is_last;
use crate::session::Session;

/// Replies beyond this are written before the next command runs, so that a pipeline of large reads
/// needs no more memory than its largest reply.
pub const OUTPUT_HIGH_BYTES: usize = 256 * 1024;

/// A segment beyond this is sent before the next command is added: an entry's worth.
const SEGMENT_HIGH_BYTES: usize = 1024 * 1024;

/// A turn takes this much input for each millisecond of a commit, which is 16 MB a second...
const READ_AHEAD_BYTES_PER_MS: usize = 16 * 1024;
/// ...but as much with TLS, where a read returns one record, as without...
const READ_AHEAD_BYTES_MIN: usize = 64 * 1024;
/// ...and up to this. One read may double it, and a failover is hidden only with less than 1 MiB in flight.
const READ_AHEAD_BYTES_MAX: usize = 384 * 1024;

/// How long commands of one client may run before other clients of its thread get a turn.
const TURN_MAX: Duration = Duration::from_millis(10);

/// The same on a thread that also sends and answers heartbeats, which wait for every client that is ready.
const SHARED_TURN_MAX: Duration = Duration::from_micros(200);

/// The clock is read after this many fast commands.
const FAST_COMMANDS: u64 = 128;

/// A command with so many arguments takes its turn before it runs, since thousands may arrive at once.
const SLOW_ARGUMENTS: usize = 1024;

/// A longer argument is probably a script rather than a key, and not worth hashing in advance.
const PREFETCH_KEY_BYTES_MAX: usize = 256;

impl Dispatch {
    /// The output, with a buffer from the pool if it has none.
    fn output(&mut self) -> &mut Replies {
        if self.out.buffer().capacity() == 0 {
            *self.out.buffer() = take_buffer();
        }
        &mut self.out
    }
}

/// Why processing of the input stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopReason {
    /// It holds no further complete request.
    InputConsumed,
    /// The pending segment may block.
    Blocking,
}

/// See the module's documentation.
pub struct Connection {
    stream: ClientStream,
    input: BytesMut,
    /// The memory of the input, and of the commands since MULTI, unless they are few.
    held: Option<Held>,
    /// The part of it that is for working on very many arguments.
    argument_bytes: usize,
    /// The request that is arriving has been refused.
    is_skipping: bool,
    /// No byte of a request has arrived yet.
    is_new: bool,
    parser: Parser,
    sink: ConnectionReplySink,
    dispatch: Dispatch,
    /// When `yield_if_slow` first read the clock in this turn, and how long it may take from then on.
    turn_since: Option<Instant>,
    turn_max: Duration,
    latency: TurnLatency,
}

impl Connection {
    /// For a client that has just connected.
    pub fn new(
        node: Arc<Node>,
        exchange: Arc<Exchange>,
        stream: Arc<TcpStream>,
        client: Arc<Client>,
    ) -> Connection {
        let settings = &node.config.settings;
        let required = match client.listener.tls {
            TlsNeed::AsSet => settings.tls_required(),
            need => need == TlsNeed::Always,
        };
        let socket =
            Socket::new(stream, node.config.tls.as_deref(), settings.tls_auth_clients(), required);
        let session = Session::new(client, node.acl.users().default.clone());
        let stream = ClientStream::new(socket, exchange.chunks.clone());
        Connection::of(node, exchange, stream, session)
    }

    fn of(
        node: Arc<Node>,
        exchange: Arc<Exchange>,
        stream: ClientStream,
        session: Session,
    ) -> Connection {
        let index = exchange.register(session.client.clone());
        Connection {
            stream,
            input: BytesMut::new(),
            held: None,
            argument_bytes: 0,
            is_skipping: false,
            is_new: true,
            parser: Parser::new(),
            turn_since: None,
            latency: TurnLatency::start(),
            turn_max: if long_work::is_raft_thread() { SHARED_TURN_MAX } else { TURN_MAX },
            sink: ConnectionReplySink(exchange, index),
            dispatch: Dispatch::new(node, session),
        }
    }

    /// Serves the client. Returns `true` if it is to go on at another node ([`Connection::move_to`]), and otherwise
    /// when it is gone ([`Connection::close`]).
    pub async fn serve(&mut self) -> bool {
        poll_fn(|context| {
            self.client().set_waker(context.waker());
            Poll::Ready(())
        })
        .await;
        // There is nobody to report another end to.
        matches!(self.run().await, Err(End::Moves))
    }

    /// Ends the connection.
    pub fn close(mut self) {
        if self.dispatch.session.mailbox().is_some_and(|mailbox| mailbox.has_overflowed()) {
            count(&self.dispatch.node.metrics.stats.closed_at_output_limit, 1);
        }
        self.stream.close();
        if self.client().is_closed() && self.input.len() > UNCOUNTED_BYTES_MAX {
            self.client().reset_at_close();
        }
        // Others may still hold the client, such as those that send it invalidations.
        self.client().kill();
        self.leave_node();
    }

    fn leave_node(&mut self) {
        self.dispatch.unwatch();
        let (node, client) = (&self.dispatch.node, self.client());
        node.tracking.leave(client);
        node.monitors.remove(client);
        node.clients.remove(client.id);
        if client.is_redirect_target.load(Ordering::SeqCst) {
            node.pubsub.remove(Kind::Redirect, &client.id.to_be_bytes(), client.id, None);
        }
        self.sink.0.unregister(self.sink.1);
    }

    fn client(&self) -> &Arc<Client> {
        &self.dispatch.session.client
    }

    async fn run(&mut self) -> Result<(), End> {
        if !(self.dispatch.out.is_empty() && self.dispatch.segment.request.is_empty()) {
            // Boxed, or every connection's future would have room for it.
            Box::pin(self.resume()).await?;
        }
        while !self.dispatch.session.closing {
            let bytes = self.read().await?;
            // Boxed, or every connection's future would have room for it.
            if self.has_input_to_count() && !Box::pin(self.hold_input(bytes)).await? {
                continue;
            }
            self.latency = TurnLatency::start();
            self.dispatch.session.client.set_in_turn(true);
            if self.dispatch.node.drain.refuses_commands() {
                return Err(Box::pin(self.linger()).await);
            }
            if self.dispatch.node.acl.freshness.is_stale() {
                Box::pin(self.dispatch.node.acl.freshness.wait()).await;
            }
            long_work::each_poll(self.has_large_input(), std::pin::pin!(self.turn())).await?;
            self.end_turn();
            self.dispatch.session.count_names();
            self.release_input();
            self.release_buffers();
        }
        let Some(request) = self.dispatch.session.sync.take() else { return Ok(()) };
        self.client().cannot_move.store(true, Ordering::Relaxed);
        psync::serve(&mut self.stream, &self.dispatch, request).await
    }

    /// Ends the stream, and waits until the client does. Closing at once, with input on its way, would reset the
    /// connection and drop the replies that the kernel has not sent yet.
    #[cold]
    async fn linger(&mut self) -> End {
        self.stream.close();
        self.client().end_output();
        self.stream.disconnected(&self.dispatch.node, &self.dispatch.session).await;
        End::Closed
    }

    fn end_turn(&self) {
        let Dispatch { node, session, last, .. } = &self.dispatch;
        self.latency.finish(&node.metrics);
        if node.drain.has_begun() && last.is_some_and(uses_data) {
            session.client.note_data_use(unix_ms());
        }
        session.client.set_in_turn(false);
    }

    /// Waits for input, and returns its size. Meanwhile, writes the messages that arrive for a subscriber.
    async fn read(&mut self) -> Result<usize, End> {
        self.stream.yield_if_buffered().await;
        loop {
            if self.client().take_request_to_move() && self.can_move() {
                return Err(End::Moves);
            } else if let Some(mailbox) = self.dispatch.session.mailbox().cloned() {
                tokio::select! {
                    // Input comes first: otherwise, a client that gets more messages than it can
                    // read could not unsubscribe.
                    biased;
                    readable = self.stream.readable() => readable?,
                    () = moving::asked(self.client()) => continue,
                    () = mailbox.arrived() => {
                        self.deliver(&mailbox).await?;
                        continue;
                    }
                }
            } else if !self.dispatch.session.watches.is_empty()
                && self.dispatch.node.router.renews_watches()
            {
                if !Box::pin(self.readable_with_watches()).await? {
                    continue;
                }
            } else if !readable(&self.stream, self.client()).await? {
                continue;
            }
            if self.held.is_none() && self.dispatch.node.host.memory.is_crowded() {
                Box::pin(self.await_room_to_read()).await?;
            }
            let read = if self.is_new && self.stream.is_handshaking() {
                let memory = &self.dispatch.node.host.memory;
                Box::pin(self.stream.shake_hands(&mut self.input, memory)).await
            } else {
                self.try_read()
            };
            match read {
                Ok(0) => return Err(self.write_last_messages().await),
                Ok(_) if self.input.len() as u64 > self.query_bytes_max() => {
                    tracing::warn!("closed a client: its input exceeds client-query-buffer-limit");
                    count(&self.dispatch.node.metrics.stats.closed_at_input_limit, 1);
                    return Err(End::Closed);
                }
                Ok(bytes) => {
                    let bytes = bytes + self.read_ahead()?;
                    count(&self.dispatch.node.metrics.stats.input_bytes, bytes as u64);
                    count(&self.dispatch.node.metrics.stats.reads, 1);
                    self.is_new = false;
                    return Ok(bytes);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if !(self.has_input_to_count() || self.stream.has_more_input()) {
                        self.held = None;
                    }
                    self.release_buffers();
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// A turn with writes waits for a commit. Where that is slow, a pipeline needs larger turns than one read gives.
    fn read_ahead(&mut self) -> io::Result<usize> {
        let Dispatch { node, session, .. } = &self.dispatch;
        if !(self.stream.has_more_input()
            && !node.host.memory.is_tight()
            && (session.authenticated || node.acl.users().default.is_open()))
        {
            return Ok(0);
        }
        let commit_ms = node.router.peers().health().detector().commit_time().as_millis() as usize;
        let bytes_max =
            (commit_ms * READ_AHEAD_BYTES_PER_MS).clamp(READ_AHEAD_BYTES_MIN, READ_AHEAD_BYTES_MAX);
        self.stream.read_ahead(&mut self.input, bytes_max)
    }

    /// Writes the messages that arrived before the end of the stream: their publishers have counted
    /// this client as a receiver.
    async fn write_last_messages(&mut self) -> End {
        if let Some(mailbox) = self.dispatch.session.mailbox().cloned() {
            mailbox.take(&mut self.dispatch.out, usize::MAX);
            self.dispatch.node.acl.freshness.wait().await;
            if let Err(end) = self.write().await {
                return end;
            }
        }
        End::Closed
    }

    /// Returns empty buffers to the pool.
    fn release_buffers(&mut self) {
        release_buffer(&mut self.input);
        release_buffer(self.dispatch.out.buffer());
    }

    /// Processes everything that was read.
    async fn turn(&mut self) -> Result<(), End> {
        while self.process_input().await? == StopReason::Blocking {
            self.block().await?;
        }
        // Other connections use the buffers while this one waits for the log.
        self.release_buffers();
        self.flush(None).await?;
        self.release_argument_room();
        self.resolve_invalidations(Seen::Here);
        let Some(mailbox) = self.dispatch.session.mailbox().cloned() else {
            return self.write().await;
        };
        // Invalidations caused by its own commands follow their replies, in the same write.
        self.deliver(&mailbox).await
    }

    /// Resolves the pending invalidations, now that the values were read.
    fn resolve_invalidations(&mut self, seen: Seen) {
        let Dispatch { pending_invalidations, session, node, .. } = &mut self.dispatch;
        if !pending_invalidations.is_empty() {
            let follows =
                seen == Seen::Elsewhere && node.tracking.follows_other_shards(&node.router);
            let is_followed = |key: &[u8]| {
                follows && node.router.owner(keyspace::slot::slot_of(key)) != node.shard.id()
            };
            pending_invalidations.resolve(seen, session.client.id, &node.tracking, &is_followed);
        }
    }

    /// Processes the input up to a command that may block.
    async fn process_input(&mut self) -> Result<StopReason, End> {
        let now_ms = unix_ms();
        self.dispatch.begin_turn(now_ms, &self.input);
        self.turn_since = None;
        self.dispatch.output();
        // The parser borrows the input while it returns requests.
        let input = std::mem::take(&mut self.input);
        let mut parser = std::mem::take(&mut self.parser);
        let result = self.requests(&mut parser, &input).await;
        (self.input, self.parser) = (input, parser);
        let consumed = self.parser.consume();
        self.input.advance(consumed);
        let session = &self.dispatch.session;
        session.client.note_turn(now_ms, self.dispatch.last);
        count(&self.dispatch.node.metrics.stats.commands, self.dispatch.commands);
        self.latency.count(self.dispatch.commands);
        result
    }

    async fn requests(&mut self, parser: &mut Parser, input: &BytesMut) -> Result<StopReason, End> {
        let mut prefetched = 0_usize;
        while !self.dispatch.session.closing {
            if prefetched == 0 && self.dispatch.commands > 0 {
                prefetched = self.prefetch(parser, input);
            }
            prefetched = prefetched.saturating_sub(1);
            let mut args = ArgVec::new();
            match parser.next_into(input, &self.limits(), &mut args) {
                Ok(true) => {
                    if args.len() >= SLOW_ARGUMENTS {
                        self.await_turn().await;
                    }
                    if self.request(&args).await? == StopReason::Blocking {
                        return Ok(StopReason::Blocking);
                    } else if self.dispatch.session.unconfirmed.needs_rest() {
                        self.share_time().await;
                    }
                }
                Ok(false) => break,
                Err(error) => {
                    self.flush(None).await?;
                    self.dispatch.reply(&Reply::Error(error.to_string().into()));
                    self.write().await?;
                    return Err(End::Closed);
                }
            }
        }
        Ok(StopReason::InputConsumed)
    }

    /// Prefetches the keys of the next requests, if that pays and they are read here; writes
    /// prefetch their keys when they are applied. Returns the number of keys.
    fn prefetch(&self, parser: &Parser, input: &[u8]) -> usize {
        let Dispatch { node, session, segment, .. } = &self.dispatch;
        if !segment.request.is_empty() || !node.shard.keyspace().should_prefetch(session.db) {
            return 0;
        }
        let keys = parser.keys_ahead(input).take_while(|key| key.len() <= PREFETCH_KEY_BYTES_MAX);
        let keys: SmallVec<[KeyRef<'_>; PREFETCH_KEYS_MAX]> =
            keys.take(PREFETCH_KEYS_MAX).map(|key| KeyRef { db: session.db, key }).collect();
        node.shard.keyspace().prefetch(&keys);
        keys.len()
    }

    fn query_bytes_max(&self) -> u64 {
        self.dispatch.node.config.settings.query_buffer_bytes_max()
    }

    fn limits(&self) -> Limits {
        let Dispatch { session, node, .. } = &self.dispatch;
        if session.authenticated || node.acl.users().default.is_open() {
            let bytes = self.dispatch.node.config.settings.bulk_bytes_max();
            Limits::authenticated(usize::try_from(bytes).unwrap_or(usize::MAX))
        } else {
            Limits::unauthenticated()
        }
    }

    /// Executes one request.
    async fn request(&mut self, args: &[&[u8]]) -> Result<StopReason, End> {
        let mut report_turn = None;
        loop {
            match self.dispatch.request(args) {
                Action::Done => {}
                Action::Flush => {
                    self.flush(None).await?;
                    self.release_argument_room();
                    self.end_if_gone().await?;
                    continue;
                }
                wait @ (Action::CatchUp | Action::Ask) => {
                    self.dispatch.wait_for_others(matches!(wait, Action::Ask), args).await;
                    continue;
                }
                Action::AwaitPost(need) => {
                    if Box::pin(self.await_post(need)).await? {
                        continue;
                    }
                }
                Action::AwaitReportTurn { asks_others } => {
                    report_turn = Box::pin(self.await_report_turn(asks_others)).await?;
                    if report_turn.is_some() {
                        continue;
                    }
                }
                Action::AwaitArgumentRoom(bytes) => {
                    if Box::pin(self.await_argument_room(bytes, args)).await? {
                        continue;
                    }
                }
                Action::Finish => self.flush(None).await?,
                Action::ReplyLater(answer) => self.answer_later(answer).await?,
                Action::Gather(answer) => Box::pin(self.answer_gathered(answer)).await?,
                Action::Watch(keys) => {
                    self.dispatch.pause_meter();
                    let reply = self.watch(keys).await?;
                    self.dispatch.reply(&reply);
                }
                Action::Exec(exec) => self.exec(exec).await?,
                Action::Block => {
                    self.dispatch.end_request();
                    return Ok(StopReason::Blocking);
                }
                Action::Pause => {
                    self.pause().await?;
                    continue;
                }
                Action::Close => return Err(End::Closed),
            }
            break;
        }
        self.dispatch.end_request();
        self.count_output();
        drop(report_turn);
        self.yield_if_slow().await?;
        self.release_argument_room();
        // A large last request is sent at the end of the turn, when the input buffer is free again.
        let is_last = || is_last(args, self.dispatch.input_end);
        if self.dispatch.segment.request.bytes() > SEGMENT_HIGH_BYTES && !is_last() {
            self.flush(None).await?;
            self.end_if_gone().await?;
        }
        if self.has_much_output() {
            self.flush(None).await?;
            self.release_argument_room();
            self.write().await?;
            self.dispatch.check_lease();
        }
        Ok(StopReason::InputConsumed)
    }

    /// Whether the replies have to be written before the next command runs.
    #[inline]
    fn has_much_output(&self) -> bool {
        let bytes = self.dispatch.out.len();
        let memory = &self.dispatch.node.host.memory;
        bytes > UNCOUNTED_BYTES_MAX
            && (bytes > OUTPUT_HIGH_BYTES
                || (memory.is_tight() && bytes > memory.free_room_bytes()))
    }

    /// Counts the replies before the connection waits for anything: thousands of others may do the same.
    #[inline]
    fn count_output(&mut self) {
        self.stream.count_output(&self.dispatch.out, &self.dispatch.node);
    }

    /// Yields to the thread's other tasks when this client's commands have run for long: a pipeline
    /// may have thousands of them.
    async fn yield_if_slow(&mut self) -> Result<(), End> {
        let Dispatch { segment, last, commands, .. } = &self.dispatch;
        let is_slow = last.is_some_and(|spec| !spec.flags.has(Flags::FAST));
        let is_queuing = !segment.request.is_empty();
        let is_due = match is_queuing {
            // What queued commands cost comes later.
            true => commands % FAST_COMMANDS == 0,
            false => (is_slow || commands % FAST_COMMANDS == 0) && self.is_turn_over(),
        };
        if is_due {
            self.await_turn().await;
            self.end_if_gone().await?;
        }
        Ok(())
    }

    fn is_turn_over(&mut self) -> bool {
        self.turn_since.get_or_insert_with(Instant::now).elapsed() > self.turn_max
    }

    /// Lets the small commands of other clients pass.
    async fn await_turn(&mut self) {
        self.dispatch.pause_meter();
        // Boxed, or every connection's future would have room for it.
        Box::pin(self.sink.0.commands.next()).await;
        self.turn_since = None;
        if self.dispatch.segment.request.is_empty() {
            self.dispatch.refresh(unix_ms());
        }
    }

    /// Replies with a result that may take long.
    async fn answer_later(
        &mut self,
        answer: BoxFuture<'static, Reply<'static>>,
    ) -> Result<(), End> {
        // Earlier replies must not wait for it.
        self.write().await?;
        let asked_at = Instant::now();
        self.dispatch.pause_meter();
        let reply = answer.await;
        self.close_if_unanswered(&reply).await?;
        self.dispatch.reply(&reply);
        self.dispatch.check_lease();
        if self.dispatch.last.is_some_and(|spec| spec.flags.has(Flags::BLOCKING)) {
            self.latency.exclude(asked_at.elapsed());
        }
        Ok(())
    }

    /// Waits until CLIENT PAUSE ends or changes.
    async fn pause(&mut self) -> Result<(), End> {
        // Earlier replies must not wait for it.
        self.write().await?;
        let client = self.client().clone();
        let paused_at = Instant::now();
        client.note_paused(true);
        let waited = tokio::select! {
            () = self.dispatch.node.pause.changed() => Ok(()),
            () = self.stream.closed() => Err(End::Closed),
        };
        client.note_paused(false);
        self.latency.exclude(paused_at.elapsed());
        self.dispatch.check_lease();
        waited
    }

    /// Finishes the pending segment. Its replies follow those that are ready.
    async fn flush(&mut self, mut exec: Option<&mut Exec>) -> Result<(), End> {
        self.dispatch.pause_meter();
        if self.dispatch.segment.request.is_empty() {
            return Ok(());
        }
        // No account has an empty buffer.
        release_buffer(self.dispatch.out.buffer());
        self.confirm().await?;
        self.note_execution();
        let dispatch = &mut self.dispatch;
        let mut segment = std::mem::take(&mut dispatch.segment);
        segment.request.may_divide = true;
        let (keys, needs_all_slots) =
            (std::mem::take(&mut dispatch.segment_keys), segment.request.needs_all_slots);
        let watches = exec.as_mut().map(|exec| &mut exec.watches).filter(|it| !it.is_empty());
        let mut segment = match watches.is_none() && !pieces::takes_turns(&segment, keys) {
            true => dispatch.node.router.execute(&self.sink, dispatch.shard, segment).await,
            // Boxed, or every connection's future would have room for the renewal of a watch.
            false => Box::pin(self.execute_in_turn(segment, keys, watches)).await?,
        };
        if let Outcome::TooLong(_) | Outcome::Partial(_) = segment.response.outcome {
            Box::pin(self.flush_in_pieces(&mut segment, keys, needs_all_slots)).await?;
        }
        if segment.response.outcome != Outcome::Done {
            self.close_if_single_redis(why_unanswered(segment.response.outcome)).await?;
        }
        self.note_executed();
        self.finished(segment, exec);
        Ok(())
    }

    /// Called instead of replying UNKNOWN or CLUSTERDOWN. Programs for a single Redis know neither, and some exit at
    /// them. They do know a connection that closes, as when Redis restarts.
    #[cold]
    async fn close_if_single_redis(&mut self, why: &str) -> Result<(), End> {
        if !self.dispatch.node.mode().is_single_redis() {
            return Ok(());
        }
        // The replies to earlier commands are certain.
        self.write().await?;
        Err(self.close_unanswered(why))
    }

    /// The same for the result of a command that has asked shards or nodes itself.
    async fn close_if_unanswered(&mut self, reply: &Reply<'_>) -> Result<(), End> {
        match reply {
            Reply::Error(text)
                if ["CLUSTERDOWN ", "UNKNOWN "].iter().any(|it| text.starts_with(it)) =>
            {
                self.close_if_single_redis(text).await
            }
            _ => Ok(()),
        }
    }

    /// The client sees only a closed connection, so the log has to say why.
    #[cold]
    fn close_unanswered(&self, why: &str) -> End {
        if !self.client().has_left() {
            tracing::warn!(client = self.client().id, "closed a client without a reply: {why}");
        }
        End::Closed
    }

    /// Takes over a finished segment's replies.
    fn finished(&mut self, mut segment: Box<Segment>, merge: Option<&mut Exec>) {
        self.take_replies(&mut segment, merge);
        self.resolve_invalidations(segment.response.seen);
        segment.clear();
        self.dispatch.segment = segment;
        self.dispatch.check_lease();
    }

    #[inline]
    fn take_replies(&mut self, segment: &mut Segment, merge: Option<&mut Exec>) {
        let dispatch = &mut self.dispatch;
        dispatch.log(std::mem::take(&mut segment.response.logged));
        if dispatch.shard == dispatch.node.shard.id() {
            let session = &mut dispatch.session;
            session.last_write_index = session.last_write_index.max(segment.response.index);
        }
        match merge {
            Some(exec) if !exec.merge.is_empty() => {
                let seen = segment.response.seen;
                exec.response = Some(Box::new(std::mem::take(&mut segment.response)));
                segment.response.seen = seen;
            }
            _ => dispatch.output().append(&mut segment.response.out),
        }
        self.count_output();
    }

    /// Writes all replies.
    async fn write(&mut self) -> Result<(), End> {
        self.confirm().await?;
        let Dispatch { out, node, session, .. } = &mut self.dispatch;
        self.stream.write(out, node, session).await
    }

    /// Writes the messages that wait for a subscriber after the replies.
    async fn deliver(&mut self, mailbox: &Mailbox) -> Result<(), End> {
        self.confirm().await?;
        let Dispatch { out, node, session, .. } = &mut self.dispatch;
        self.stream.deliver(mailbox, out, node, session).await
    }
}

/// Waits for input; `false`: the client got a mailbox meanwhile, which has to be watched too, or is asked to move.
async fn readable(stream: &ClientStream, client: &Client) -> io::Result<bool> {
    let mut readable = std::pin::pin!(stream.readable());
    poll_fn(|context| match client.has_mailbox() || client.is_asked_to_move() {
        true => Poll::Ready(Ok(false)),
        false => readable.as_mut().poll(context).map_ok(|()| true),
    })
    .await
}

/// Why a request that ended in this way has no replies.
fn why_unanswered(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Unknown(cause) => cause.text(),
        _ => "no leader took its command in time, or the keys stayed locked",
    }
}
