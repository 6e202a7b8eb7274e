//! Messages that wait to be sent to one client.
//!
//! Bounded by `client-output-buffer-limit pubsub`. A client that does not read is closed: its
//! publishers must not wait for it, and memory must not grow.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use resp::{Protocol, Reply, ReplyDecoder, Value};
use settings::{OutputClass, OutputLimit, Settings};
use shard::Replies;
use tokio::sync::Notify;

use super::Client;

/// Shorter messages are copied into each mailbox, which costs less than sharing them between threads.
const COPIED_BYTES_MAX: usize = 1024;

/// What waits beyond this is on the budget's account. A subscriber that keeps up has less.
const UNCHARGED_BYTES_MAX: u64 = 128 << 10;

/// A message, encoded once for all of its receivers.
pub struct Message<'a> {
    parts: Reply<'a>,
    /// The RESP2 form, if it has another structure.
    parts_resp2: Option<Reply<'a>>,
    resp2: OnceCell<Bytes>,
    resp3: OnceCell<Bytes>,
    /// Its last two parts, if it has them in common with other messages. They are not in `parts`.
    tail: Option<&'a Bytes>,
}

/// The channel for invalidations in RESP2.
pub const INVALIDATE: &[u8] = b"__redis__:invalidate";

impl<'a> Message<'a> {
    /// For subscribers of a channel.
    pub fn to_channel(is_shard_channel: bool, channel: &'a [u8], message: &'a [u8]) -> Message<'a> {
        let word: &[u8] = if is_shard_channel { b"smessage" } else { b"message" };
        Message::published(&[word, channel, message])
    }

    /// For subscribers of a pattern that matches the channel. All patterns share the `tail` of a long message.
    pub fn to_pattern(
        pattern: &'a [u8],
        (channel, message): (&'a [u8], &'a [u8]),
        tail: &'a OnceCell<Bytes>,
    ) -> Message<'a> {
        if channel.len() + message.len() <= COPIED_BYTES_MAX {
            return Message::published(&[b"pmessage", pattern, channel, message]);
        }
        let tail = tail.get_or_init(|| {
            let mut out = BytesMut::new();
            [channel, message].iter().for_each(|it| bulk(it).encode(Protocol::Resp2, &mut out));
            out.freeze()
        });
        Message { tail: Some(tail), ..Message::published(&[b"pmessage", pattern]) }
    }

    /// Invalidates keys, for clients that may cache them.
    pub fn invalid(keys: impl Iterator<Item = &'a [u8]>) -> Message<'a> {
        Message::invalid_list(Reply::Array(keys.map(bulk).collect()))
    }

    /// Invalidates all keys.
    pub fn all_invalid() -> Message<'a> {
        Message::invalid_list(Reply::Null)
    }

    fn invalid_list(list: Reply<'a>) -> Message<'a> {
        let resp2 = vec![bulk(b"message"), bulk(INVALIDATE), list.clone()];
        Message {
            parts_resp2: Some(Reply::Array(resp2)),
            ..Message::of(Reply::Push(vec![bulk(b"invalidate"), list]))
        }
    }

    /// The keys of an invalidation, for another process.
    pub fn encoded_keys(&self) -> BytesMut {
        let mut out = BytesMut::new();
        if let Reply::Push(parts) = &self.parts {
            parts.last().inspect(|keys| keys.encode(Protocol::Resp2, &mut out));
        }
        out
    }

    /// The invalidation of those.
    pub fn of_encoded_keys(encoded: &[u8]) -> Message<'a> {
        let Ok(Some(Value::Array(keys))) =
            ReplyDecoder::new(usize::MAX).decode(&mut encoded.into())
        else {
            return Message::all_invalid();
        };
        let key = |key| {
            if let Value::Bulk(key) = key {
                Reply::Bulk(Vec::from(key).into())
            } else {
                Reply::Null
            }
        };
        Message::invalid_list(Reply::Array(keys.into_iter().map(key).collect()))
    }

    /// For a client whose invalidations were redirected to a client that is gone.
    pub fn redirect_broken(gone: u64) -> Message<'a> {
        let gone = Reply::Integer(i64::try_from(gone).unwrap_or(i64::MAX));
        Message::of(Reply::Push(vec![bulk(b"tracking-redir-broken"), gone]))
    }

    /// A line for monitors.
    pub fn line(text: Cow<'_, str>) -> Message<'a> {
        Message::of(Reply::Status(text.into_owned().into()))
    }

    fn published(parts: &[&'a [u8]]) -> Message<'a> {
        Message::of(Reply::Push(parts.iter().map(|part| bulk(part)).collect()))
    }

    fn of(parts: Reply<'a>) -> Message<'a> {
        Message {
            parts,
            parts_resp2: None,
            resp2: OnceCell::new(),
            resp3: OnceCell::new(),
            tail: None,
        }
    }

    /// Its beginning, and the rest if that is shared.
    pub(super) fn encoded(&self, protocol: Protocol) -> (&Bytes, Option<&Bytes>) {
        /// Room for most messages.
        const USUAL_BYTES: usize = 256;
        let (cell, parts) = match protocol {
            Protocol::Resp2 => (&self.resp2, self.parts_resp2.as_ref().unwrap_or(&self.parts)),
            Protocol::Resp3 => (&self.resp3, &self.parts),
        };
        let head = cell.get_or_init(|| {
            let mut out = BytesMut::with_capacity(USUAL_BYTES);
            parts.encode(protocol, &mut out);
            if self.tail.is_some() {
                // The number of its parts, which has one digit.
                out[1] += 2;
            }
            out.freeze()
        });
        (head, self.tail)
    }
}

fn bulk(bytes: &[u8]) -> Reply<'_> {
    Reply::Bulk(bytes.into())
}

/// See the module's documentation.
pub struct Mailbox {
    settings: Arc<Settings>,
    arrived: Notify,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Whole messages, one or several in each, or a message with its tail. Those in `last` follow.
    pieces: VecDeque<(Bytes, Option<Bytes>)>,
    last: BytesMut,
    bytes: u64,
    /// As when the last piece was begun.
    limit: OutputLimit,
    /// Since when the soft limit has been exceeded.
    over_since: Option<Instant>,
    /// The limit was exceeded, so no more messages are kept.
    closed: bool,
}

impl Waiting {
    fn is_over_limit(&mut self) -> bool {
        let OutputLimit { hard_bytes, soft_bytes, soft_seconds } = self.limit;
        let is_over_soft = soft_bytes > 0 && self.bytes > soft_bytes;
        self.over_since = is_over_soft.then(|| self.over_since.unwrap_or_else(Instant::now));
        self.over_since.is_some_and(|since| since.elapsed() > Duration::from_secs(soft_seconds))
            || (hard_bytes > 0 && self.bytes > hard_bytes)
    }
}

impl Mailbox {
    pub(super) fn new(settings: Arc<Settings>) -> Arc<Mailbox> {
        Arc::new(Mailbox { settings, arrived: Notify::new(), waiting: Mutex::default() })
    }

    /// Adds a message for its client, and closes that if too many are waiting.
    pub(super) fn put(&self, client: &Client, (message, tail): (&Bytes, Option<&Bytes>)) {
        /// A piece is taken as a whole.
        const PIECE_BYTES: usize = 64 * 1024;
        let waiting = &mut *self.waiting.lock();
        if waiting.closed {
            return;
        } else if waiting.last.is_empty() {
            waiting.limit = self.settings.output_limit(OutputClass::Pubsub);
        }
        if waiting.bytes == 0 {
            self.arrived.notify_one();
        }
        let is_behind = waiting.bytes > UNCHARGED_BYTES_MAX;
        waiting.bytes += (message.len() + tail.map_or(0, Bytes::len)) as u64;
        let (is_copied, memory) =
            (message.len() <= COPIED_BYTES_MAX && tail.is_none(), &client.memory);
        let lacks_memory = is_behind && memory.is_tight() && memory.last_plan().is_short;
        if waiting.is_over_limit() || lacks_memory {
            *waiting = Waiting { closed: true, ..Waiting::default() };
            let limit = if lacks_memory {
                "the machine's memory"
            } else {
                "client-output-buffer-limit pubsub"
            };
            tracing::warn!(client = client.id, "closed a subscriber: its messages exceed {limit}");
            return client.kill();
        }
        if !waiting.last.is_empty()
            && (!is_copied || waiting.last.len() + message.len() > PIECE_BYTES)
        {
            let last = std::mem::take(&mut waiting.last);
            let last = if is_behind { memory.keep(&last) } else { last.freeze() };
            waiting.pieces.push_back((last, None));
        }
        let kept = |bytes: &Bytes| if is_behind { memory.share(bytes) } else { bytes.clone() };
        match is_copied {
            true => waiting.last.extend_from_slice(message),
            false => waiting.pieces.push_back((kept(message), tail.map(kept))),
        }
    }

    /// The size of the waiting messages.
    pub(super) fn bytes(&self) -> usize {
        self.waiting.lock().bytes as usize
    }

    /// Whether the client was closed because of its limit.
    pub fn has_overflowed(&self) -> bool {
        self.waiting.lock().closed
    }

    /// Waits until there may be a message.
    pub async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Takes waiting messages in order, up to about `bytes_max`. If there are more,
    /// [`Mailbox::arrived`] resolves again.
    pub fn take(&self, out: &mut Replies, bytes_max: usize) {
        let mut waiting = self.waiting.lock();
        while out.len() < bytes_max && waiting.bytes > 0 {
            let next = waiting.pieces.pop_front();
            let (head, tail) =
                next.unwrap_or_else(|| (std::mem::take(&mut waiting.last).freeze(), None));
            for piece in std::iter::once(head).chain(tail) {
                waiting.bytes -= piece.len() as u64;
                out.push(piece);
            }
        }
        if waiting.bytes == 0 {
            waiting.over_since = None;
            // Free the memory of a burst.
            waiting.pieces = VecDeque::new();
        } else {
            self.arrived.notify_one();
        }
    }
}
