//! Encodes a request's replies, up to a limit.

use std::sync::Arc;

use keyspace::Keyspace;
use memory::Memory;
use resp::{Protocol, Reply, encode_array_header};

use crate::request::Response;

/// A request with writes is measured before it runs, but only by the data as they were. So once its replies exceed
/// this, or the lower limit while the process has no memory left, its further reads are answered with an error.
const REPLIES_BYTES_MAX: usize = 256 * 1024 * 1024;
const UNCHECKED_BYTES_MAX: usize = 8 << 20;

const REPLY_OMITTED: Reply<'static> = Reply::error(
    "ERR reply omitted, since the replies before it are too long: send fewer commands at a time",
);

static EXECUTED_REPLY_OMITTED: Reply<'static> = Reply::error(
    "ERR the command was executed, but its reply is omitted, since those before it are too long: send fewer commands \
     at a time",
);

/// Where a request's replies go.
pub(crate) struct Output<'a> {
    protocol: Protocol,
    pub(super) response: &'a mut Response,
    /// The data that the writes change; `None` on a draft.
    data: Option<&'a Keyspace>,
    memory: &'a Arc<Memory>,
    /// Their size after the last write beyond the limit, or 0.
    data_bytes: usize,
    is_limited: bool,
}

impl<'a> Output<'a> {
    pub(super) fn new(
        protocol: Protocol,
        response: &'a mut Response,
        (data, memory): (Option<&'a Keyspace>, &'a Arc<Memory>),
    ) -> Output<'a> {
        Output { protocol, response, data, memory, data_bytes: 0, is_limited: true }
    }

    /// Appends the reply of a read, and returns its length.
    pub(super) fn put_read(&mut self, reply: &Reply<'_>) -> usize {
        let before = self.response.out.len();
        let reply = if self.is_beyond_limit() { &REPLY_OMITTED } else { reply };
        self.response.out.put(reply, self.protocol, self.memory);
        self.response.out.len() - before
    }

    /// The same for a write.
    #[inline]
    pub(super) fn put_write(&mut self, reply: &Reply<'_>) -> usize {
        let before = self.response.out.len();
        let is_omitted = self.is_beyond_limit() && self.omits(reply);
        let reply = if is_omitted { &EXECUTED_REPLY_OMITTED } else { reply };
        self.response.out.put(reply, self.protocol, self.memory);
        self.response.out.len() - before
    }

    #[inline]
    fn is_beyond_limit(&self) -> bool {
        let bytes = self.response.out.len();
        bytes > UNCHECKED_BYTES_MAX
            && self.is_limited
            && (bytes > REPLIES_BYTES_MAX || self.memory.last_plan().is_short)
    }

    /// For reads that stay within their sender's room.
    pub(super) fn without_limit(self) -> Output<'a> {
        Output { is_limited: false, ..self }
    }

    /// Whether to omit a write's reply beyond the limit. What a write has taken out of the data, as a pop does, has to
    /// reach the client. A draft cannot tell that, so its limit is twice as high.
    #[cold]
    fn omits(&mut self, reply: &Reply<'_>) -> bool {
        let is_needed = match self.data {
            Some(data) => {
                let before = std::mem::replace(&mut self.data_bytes, data.data_bytes());
                before == 0 || self.data_bytes < before
            }
            None => self.response.out.len() / 2 <= REPLIES_BYTES_MAX,
        };
        let is_short = matches!(
            reply,
            Reply::Status(_) | Reply::Error(_) | Reply::Integer(_) | Reply::Null | Reply::NullArray
        );
        !is_needed && !is_short
    }

    /// Starts a transaction's array of `count` replies.
    pub(super) fn begin_transaction(&mut self, count: usize) {
        encode_array_header(count, self.protocol, self.response.out.buffer());
        self.response.transaction = Some(Vec::with_capacity(count));
    }

    /// Marks the end of one of the transaction's replies.
    pub(super) fn end_reply(&mut self) {
        let end = u32::try_from(self.response.out.len()).unwrap_or(u32::MAX);
        self.response.transaction.get_or_insert_default().push(end);
    }

    pub(super) fn abort_transaction(&mut self) {
        self.response.abort_transaction(self.protocol);
    }
}
