//! Encodes a request's replies, up to a limit.

use keyspace::Keyspace;
use resp::{Protocol, Reply, encode_array_header};

use crate::long_commands::encode_reply;
use crate::request::Response;

/// Once a request's replies exceed this, its further reads are answered with an error. Otherwise a
/// few short requests for long values could fill the node's memory.
const REPLIES_BYTES_MAX: usize = 256 * 1024 * 1024;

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
    /// Their size after the last write beyond the limit, or 0.
    data_bytes: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(
        protocol: Protocol,
        response: &'a mut Response,
        data: Option<&'a Keyspace>,
    ) -> Output<'a> {
        Output { protocol, response, data, data_bytes: 0 }
    }

    /// Appends the reply of a read, and returns its length.
    pub(super) fn put_read(&mut self, reply: &Reply<'_>) -> usize {
        let before = self.response.out.len();
        let reply = if before > REPLIES_BYTES_MAX { &REPLY_OMITTED } else { reply };
        encode_reply(reply, self.protocol, &mut self.response.out);
        self.response.out.len() - before
    }

    /// The same for a write.
    #[inline]
    pub(super) fn put_write(&mut self, reply: &Reply<'_>) -> usize {
        let before = self.response.out.len();
        let is_omitted = before > REPLIES_BYTES_MAX && self.omits(reply);
        let reply = if is_omitted { &EXECUTED_REPLY_OMITTED } else { reply };
        reply.encode(self.protocol, &mut self.response.out);
        self.response.out.len() - before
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
        encode_array_header(count, self.protocol, &mut self.response.out);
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
