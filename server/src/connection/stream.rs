//! A client's socket, with the input that arrived while the connection was waiting for something
//! else.
//!
//! Most clients send a whole pipeline before they read its first reply. If the server did not keep
//! reading while it cannot write, both sides would wait for each other. And a blocked client that has left would
//! still take a job, since the end of its stream comes after its input. So that input is buffered,
//! up to `client-query-buffer-limit`, and while the process has memory to spare.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memory::{Account, Held, Lane, Memory, UNCOUNTED_BYTES_MAX};
use metrics::stats::count;
use settings::OutputClass;
use shard::{Hangups, Replies};
use tls::Socket;
use tokio::task::{coop, yield_now};
use tokio::time::{sleep, timeout};

use super::OUTPUT_HIGH_BYTES;
use super::turns::Turns;
use crate::clients::{Buffer, Mailbox};
use crate::node::Node;
use crate::session::Session;

/// Buffer space for one read of such input.
const READ_BYTES: usize = 16 * 1024;

/// Longer output waits for a turn: a thousand subscribers may all have as much.
const PROMPT_BYTES_MAX: usize = 32 * 1024;

/// The pieces of one write.
const PIECES_MAX: usize = 16;

/// Interval of the check whether a client with unread input has disconnected.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Why a connection ends.
pub enum End {
    /// The client closed it or asked for it, or got an error for breaking the protocol.
    Closed,
    /// The socket failed.
    Socket,
    /// It goes on at another node of the machine.
    Moves,
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> End {
        End::Socket
    }
}

/// See the module's documentation.
pub struct ClientStream {
    socket: Arc<Socket>,
    /// Buffered input, which comes before what the socket has.
    buffered: Buffered,
    /// Those of its thread for long replies.
    turns: Arc<Turns>,
    /// The replies that have yet to be written, unless they are few.
    output: Option<Held>,
}

impl ClientStream {
    /// For a socket of which nothing was read.
    pub fn new(socket: Socket, turns: Arc<Turns>) -> ClientStream {
        ClientStream {
            socket: Arc::new(socket),
            buffered: Buffered::default(),
            turns,
            output: None,
        }
    }

    /// Called before a read: a client with much buffered input yields to the others of its thread.
    pub async fn yield_if_buffered(&self) {
        if !self.buffered.is_empty() {
            yield_now().await;
        }
    }

    /// Waits until a read may return something.
    pub async fn readable(&self) -> io::Result<()> {
        match self.buffered.is_empty() {
            true => self.socket.readable().await,
            false => Ok(()),
        }
    }

    /// Appends input, as far as there is room. 0 bytes: the end of the stream. `WouldBlock`: there
    /// is no input.
    pub fn try_read_buf(&mut self, input: &mut BytesMut) -> io::Result<usize> {
        if self.buffered.is_empty() {
            return self.socket.try_read_buf(input);
        }
        Ok(self.buffered.take(input))
    }

    /// The input that has left the socket, but was not read yet.
    pub fn buffered_bytes(&self) -> usize {
        self.buffered.len
    }

    /// Whether the last read has probably left input behind.
    pub fn has_more_input(&self) -> bool {
        !self.buffered.is_empty() || self.socket.has_more_input()
    }

    /// Appends the input that has arrived, until `input` has about `bytes_max`. Returns how many bytes it has added.
    /// The next read finds the end of the stream again.
    pub fn read_ahead(&mut self, input: &mut BytesMut, bytes_max: usize) -> io::Result<usize> {
        let before = input.len();
        // TLS records without data must not keep the thread.
        for _ in 0..bytes_max / READ_BYTES {
            if input.len() >= bytes_max || !self.has_more_input() {
                break;
            }
            input.reserve(READ_BYTES);
            match self.try_read_buf(input) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
        Ok(input.len() - before)
    }

    /// Whether the next read is a step of a TLS handshake.
    pub fn is_handshaking(&self) -> bool {
        self.socket.is_handshaking()
    }

    /// [`ClientStream::try_read_buf`] for such a step. It runs on another thread: a command or a heartbeat passes
    /// through many tasks, and each of them would wait for a signature.
    pub async fn shake_hands(&self, input: &mut BytesMut, memory: &Memory) -> io::Result<usize> {
        let (turn, socket) = (memory.turn(Lane::Handshakes).await, self.socket.clone());
        if socket.has_abandoned_handshake() {
            return Ok(0);
        }
        let mut first = BytesMut::new();
        let (read, first) = turn.run(move || (socket.try_read_buf(&mut first), first)).await;
        input.extend_from_slice(&first);
        read
    }

    /// Counts these replies until they are written.
    #[inline]
    pub fn count_output(&mut self, out: &Replies, node: &Node) {
        if out.len() > UNCOUNTED_BYTES_MAX {
            self.charge(out.uncharged_bytes(), node);
        }
    }

    fn charge(&mut self, bytes: usize, node: &Node) {
        let buffer = || node.host.memory.charge(Account::Replies, 0).into_buffer();
        self.output.get_or_insert_with(buffer).resize(bytes);
    }

    /// Writes all of `out`. Waits for a client that does not read, which is the back-pressure on
    /// it, until the time of its output limit has passed.
    pub async fn write(
        &mut self,
        out: &mut Replies,
        node: &Node,
        session: &Session,
    ) -> Result<(), End> {
        // It needs another turn when no more than this is left.
        let (all, mut turn_end) = (out.len() as u64, out.len());
        self.count_output(out, node);
        while !out.is_empty() || self.socket.has_unsent_bytes() {
            if out.len() <= turn_end && out.len() > PROMPT_BYTES_MAX {
                Box::pin(self.turns.next()).await;
                turn_end = out.len().saturating_sub(OUTPUT_HIGH_BYTES);
            }
            let written = match out.is_in_one_buffer() {
                true => self.socket.try_write(out.start()),
                false => self.socket.try_write_vectored(&out.slices::<PIECES_MAX>()),
            };
            match written {
                Ok(bytes) => out.advance(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    // Boxed, or every connection's future would have room for it.
                    Box::pin(self.stall(out, node, session)).await?;
                    turn_end = out.len();
                }
                Err(error) => return Err(error.into()),
            }
        }
        out.clear();
        self.output = None;
        count(&node.metrics.stats.output_bytes, all);
        count(&node.metrics.stats.replies, u64::from(all > 0));
        Ok(())
    }

    /// Counts the replies for as long as their client does not read.
    async fn stall(
        &mut self,
        out: &mut Replies,
        node: &Node,
        session: &Session,
    ) -> Result<(), End> {
        let (buffers, encrypted_bytes) = (&session.client.buffers, self.socket.unsent_bytes());
        if node.host.memory.is_tight() {
            out.shrink();
        }
        self.charge(out.uncharged_bytes() + encrypted_bytes, node);
        buffers.set(Buffer::Output, out.len() + encrypted_bytes);
        buffers.set_stalled_since(stalled_since(node, session, base::unix_ms()));
        let writable = self.writable(node, session).await;
        buffers.set(Buffer::Output, 0);
        buffers.set(Buffer::Ahead, 0);
        buffers.set_stalled_since(0);
        writable
    }

    /// Waits until the client can receive more. Buffers its input meanwhile.
    async fn writable(&mut self, node: &Node, session: &Session) -> Result<(), End> {
        let limit = node.config.settings.output_limit(OutputClass::Normal);
        let write_timeout = match limit.soft_bytes == 0 || limit.soft_seconds == 0 {
            true => Duration::MAX,
            false => Duration::from_secs(limit.soft_seconds),
        };
        let ClientStream { socket, buffered, .. } = self;
        let mut writable = std::pin::pin!(timeout(write_timeout, socket.writable()));
        let mut has_ended = false;
        loop {
            let may_read = buffered.may_grow(node, session);
            tokio::select! {
                biased;
                writable = &mut writable => {
                    let written_in_time = writable.map_err(|_| {
                        tracing::warn!(
                            client = session.client.id,
                            "closed a client: it has not read for the time of client-output-buffer-limit"
                        );
                        count(&node.metrics.stats.closed_at_output_limit, 1);
                        End::Closed
                    });
                    return Ok(written_in_time??);
                }
                readable = socket.readable(), if !has_ended && may_read => {
                    readable?;
                    has_ended = buffered.read(socket)?;
                    coop::consume_budget().await;
                }
                () = sleep(CHECK_INTERVAL), if !has_ended && !may_read => {}
            }
        }
    }

    /// Writes `out` to a server that follows by PSYNC, which may read nothing while it loads its copy of the data.
    /// Returns after a second at the latest, and whether everything was written.
    pub async fn write_some(&mut self, out: &mut BytesMut, node: &Node) -> io::Result<bool> {
        let mut is_over = std::pin::pin!(sleep(CHECK_INTERVAL));
        while !out.is_empty() || self.socket.has_unsent_bytes() {
            match self.socket.try_write(out) {
                Ok(bytes) => {
                    out.advance(bytes);
                    count(&node.metrics.stats.output_bytes, bytes as u64);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => tokio::select! {
                    writable = self.socket.writable() => writable?,
                    () = &mut is_over => return Ok(false),
                },
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Writes some of the messages that wait for a subscriber. If there are more, its mailbox wakes
    /// the connection again.
    pub async fn deliver(
        &mut self,
        mailbox: &Mailbox,
        out: &mut Replies,
        node: &Node,
        session: &Session,
    ) -> Result<(), End> {
        mailbox.take(out, OUTPUT_HIGH_BYTES);
        node.acl.freshness.wait().await;
        self.write(out, node, session).await?;
        // Messages may arrive as fast as they are written, and other connections need a turn too.
        coop::consume_budget().await;
        Ok(())
    }

    /// Resolves when the client has disconnected. Leaves its input in the socket.
    pub async fn closed(&self) {
        while !self.socket.is_left().await {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// The same for a short wait, which a client that has closed only its sending side may outlast.
    pub async fn left(&self) {
        sleep(Hangups::LONG_WAIT).await;
        self.closed().await;
    }

    /// Resolves when the client has disconnected. The end of the stream comes after its input, so that is buffered.
    pub async fn disconnected(&mut self, node: &Node, session: &Session) {
        let mut ahead = None;
        loop {
            if ahead.is_none() && self.buffered.len >= READ_BYTES {
                ahead = Some(Ahead::of(node, session));
            }
            if ahead.is_some() && !self.buffered.may_grow(node, session) {
                if Box::pin(timeout(CHECK_INTERVAL, self.closed())).await.is_ok() {
                    return;
                }
            } else if self.socket.readable().await.is_err()
                || self.buffered.read(&self.socket).unwrap_or(true)
            {
                return;
            }
            coop::consume_budget().await;
        }
    }

    /// Closes the stream cleanly, as far as that works without waiting.
    pub fn close(&mut self) {
        self.socket.close();
    }
}

/// Since when a client counts as stalled that begins to be now. One that has not logged in gets no time: strangers must
/// not make others wait for memory.
pub(super) fn stalled_since(node: &Node, session: &Session, now_ms: u64) -> u64 {
    if session.authenticated || node.acl.users().default.is_open() { now_ms } else { 1 }
}

/// A client with input behind a command that waits. Until this is dropped, it may be closed if others need the memory.
struct Ahead<'s>(&'s Session);

impl<'s> Ahead<'s> {
    fn of(node: &Node, session: &'s Session) -> Ahead<'s> {
        session.client.buffers.set_stalled_since(stalled_since(node, session, base::unix_ms()));
        Ahead(session)
    }
}

impl Drop for Ahead<'_> {
    fn drop(&mut self) {
        self.0.client.buffers.set(Buffer::Ahead, 0);
        self.0.client.buffers.set_stalled_since(0);
    }
}

/// Input that has arrived, in pieces: a single buffer would be copied as it grows, and keep what was taken from it.
#[derive(Default)]
struct Buffered {
    /// None is empty.
    pieces: VecDeque<BytesMut>,
    len: usize,
}

impl Buffered {
    fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Reports its size, and returns whether more input may be buffered now. That needs a client that has logged in.
    fn may_grow(&self, node: &Node, session: &Session) -> bool {
        session.client.buffers.set(Buffer::Ahead, self.len);
        node.note_client_buffers();
        let (settings, memory) = (&node.config.settings, &node.host.memory);
        (session.authenticated || node.acl.users().default.is_open())
            && (self.len as u64) < settings.query_buffer_bytes_max()
            // It has no reservation, since the client's own requests could then wait for it.
            && (self.len < READ_BYTES || memory.spare_bytes() > memory.last_plan().work_bytes)
    }

    /// Adds the input that has arrived. Returns whether the stream has ended.
    fn read(&mut self, socket: &Socket) -> io::Result<bool> {
        let has_room = |piece: &mut BytesMut| piece.capacity() - piece.len() >= READ_BYTES;
        let fresh =
            || BytesMut::with_capacity(self.len.clamp(READ_BYTES, OUTPUT_HIGH_BYTES) + READ_BYTES);
        let mut piece = self.pieces.pop_back_if(has_room).unwrap_or_else(fresh);
        let read = socket.try_read_buf(&mut piece);
        self.pieces.extend((!piece.is_empty()).then_some(piece));
        match read {
            Ok(bytes) => {
                self.len += bytes;
                Ok(bytes == 0)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Moves bytes into the spare room of `input`, and returns how many.
    fn take(&mut self, input: &mut BytesMut) -> usize {
        let first = self.pieces.front_mut().expect("its caller has checked");
        let bytes = first.len().min(input.capacity() - input.len());
        input.extend_from_slice(&first[..bytes]);
        first.advance(bytes);
        self.pieces.pop_front_if(|first| first.is_empty());
        self.len -= bytes;
        bytes
    }
}
