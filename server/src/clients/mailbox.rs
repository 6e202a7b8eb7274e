//! Messages that wait to be sent to one client.
//!
//! Bounded by `client-output-buffer-limit pubsub`. A client that does not read is closed: its
//! publishers must not wait for it, and memory must not grow.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use resp::{Protocol, Reply};
use settings::{OutputClass, Settings};
use tokio::sync::Notify;

use super::Client;

/// A message, encoded once for all of its receivers.
pub struct Message {
    parts: Reply<'static>,
    /// The RESP2 form, if it has another structure.
    parts_resp2: Option<Reply<'static>>,
    resp2: OnceLock<Bytes>,
    resp3: OnceLock<Bytes>,
}

/// The channel for invalidations in RESP2.
pub const INVALIDATE: &[u8] = b"__redis__:invalidate";

impl Message {
    /// For subscribers of a channel.
    pub fn to_channel(is_shard_channel: bool, channel: &[u8], message: &[u8]) -> Message {
        let word: &[u8] = if is_shard_channel { b"smessage" } else { b"message" };
        Message::published(&[word, channel, message])
    }

    /// For subscribers of a pattern that matches the channel.
    pub fn to_pattern(pattern: &[u8], channel: &[u8], message: &[u8]) -> Message {
        Message::published(&[b"pmessage", pattern, channel, message])
    }

    /// Invalidates keys, for clients that may cache them.
    pub fn invalid<'k>(keys: impl Iterator<Item = &'k [u8]>) -> Message {
        Message::invalid_list(Reply::Array(keys.map(bulk).collect()))
    }

    /// Invalidates all keys.
    pub fn all_invalid() -> Message {
        Message::invalid_list(Reply::Null)
    }

    fn invalid_list(list: Reply<'static>) -> Message {
        let resp2 = vec![bulk(b"message"), bulk(INVALIDATE), list.clone()];
        Message {
            parts_resp2: Some(Reply::Array(resp2)),
            ..Message::of(Reply::Push(vec![bulk(b"invalidate"), list]))
        }
    }

    /// For a client whose invalidations were redirected to a client that is gone.
    pub fn redirect_broken(gone: u64) -> Message {
        let gone = Reply::Integer(i64::try_from(gone).unwrap_or(i64::MAX));
        Message::of(Reply::Push(vec![bulk(b"tracking-redir-broken"), gone]))
    }

    /// A line for monitors.
    pub fn line(text: String) -> Message {
        Message::of(Reply::Status(text.into()))
    }

    fn published(parts: &[&[u8]]) -> Message {
        Message::of(Reply::Push(parts.iter().map(|part| bulk(part)).collect()))
    }

    fn of(parts: Reply<'static>) -> Message {
        Message { parts, parts_resp2: None, resp2: OnceLock::new(), resp3: OnceLock::new() }
    }

    fn encoded(&self, protocol: Protocol) -> Bytes {
        let (cell, parts) = match protocol {
            Protocol::Resp2 => (&self.resp2, self.parts_resp2.as_ref().unwrap_or(&self.parts)),
            Protocol::Resp3 => (&self.resp3, &self.parts),
        };
        let encode = || {
            let mut out = BytesMut::new();
            parts.encode(protocol, &mut out);
            out.freeze()
        };
        cell.get_or_init(encode).clone()
    }
}

fn bulk(bytes: &[u8]) -> Reply<'static> {
    Reply::Bulk(bytes.to_vec().into())
}

/// See the module's documentation.
pub struct Mailbox {
    /// Weak, since the client owns its mailbox.
    client: Weak<Client>,
    client_id: u64,
    settings: Arc<Settings>,
    arrived: Notify,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    messages: VecDeque<Bytes>,
    bytes: u64,
    /// Since when the soft limit has been exceeded.
    over_since: Option<Instant>,
    /// The limit was exceeded, so no more messages are kept.
    closed: bool,
}

impl Mailbox {
    /// The mailbox of a client.
    pub fn new(client: &Arc<Client>, settings: Arc<Settings>) -> Arc<Mailbox> {
        let (arrived, waiting) = (Notify::new(), Mutex::default());
        let (client, client_id) = (Arc::downgrade(client), client.id);
        Arc::new(Mailbox { client, client_id, settings, arrived, waiting })
    }

    /// The client's id.
    pub fn client_id(&self) -> u64 {
        self.client_id
    }

    /// The client, if it is still connected.
    pub fn client(&self) -> Option<Arc<Client>> {
        self.client.upgrade()
    }

    /// Adds a message, and returns whether the client counts as its receiver. One that was closed does not: it may
    /// have lost the permission to read it.
    pub fn put(&self, message: &Message) -> bool {
        let client = self.client().filter(|client| !client.is_closed.load(Ordering::Acquire));
        client.inspect(|client| self.push(client, message)).is_some()
    }

    /// Closes the client if too many messages are waiting.
    fn push(&self, client: &Client, message: &Message) {
        let resp3 = client.resp.load(Ordering::Relaxed) == 3;
        let bytes = message.encoded(if resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
        let limit = self.settings.output_limit(OutputClass::Pubsub);
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return;
        }
        waiting.bytes += bytes.len() as u64;
        let over_soft = limit.soft_bytes > 0 && waiting.bytes > limit.soft_bytes;
        let since = over_soft.then(|| *waiting.over_since.get_or_insert_with(Instant::now));
        waiting.over_since = since;
        let soft_limit_time = Duration::from_secs(limit.soft_seconds);
        let too_long = since.is_some_and(|since| since.elapsed() > soft_limit_time);
        if too_long || (limit.hard_bytes > 0 && waiting.bytes > limit.hard_bytes) {
            *waiting = Waiting { closed: true, ..Waiting::default() };
            drop(waiting);
            tracing::warn!(
                client = client.id,
                "closed a subscriber: its messages exceed client-output-buffer-limit pubsub"
            );
            client.kill();
            return;
        }
        waiting.messages.push_back(bytes);
        drop(waiting);
        self.arrived.notify_one();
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
    pub fn take(&self, out: &mut BytesMut, bytes_max: usize) {
        let mut waiting = self.waiting.lock();
        while out.len() < bytes_max
            && let Some(message) = waiting.messages.pop_front()
        {
            waiting.bytes -= message.len() as u64;
            out.extend_from_slice(&message);
        }
        if waiting.messages.is_empty() {
            waiting.over_since = None;
            // Free the memory of a burst.
            waiting.messages = VecDeque::new();
        } else {
            self.arrived.notify_one();
        }
    }
}
