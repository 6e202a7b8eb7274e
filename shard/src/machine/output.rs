//! The buffer for a segment's replies, and its limit.

use keyspace::Keyspace;
use resp::{Reply, encode_array_header};

use crate::segment::{is_long, omit_executed, put_read};

/// The buffer for a segment's replies.
pub(super) struct Output<'a> {
    pub(super) protocol: resp::Protocol,
    pub(super) out: &'a mut bytes::BytesMut,
    pub(super) ends: &'a mut Vec<u32>,
}

impl Output<'_> {
    /// Appends a reply, and returns its length.
    pub(super) fn put(&mut self, reply: &Reply<'_>) -> usize {
        let before = self.out.len();
        reply.encode(self.protocol, self.out);
        self.out.len() - before
    }

    /// The same for a write, unless the replies before it are too long. What a write has taken out of the data, as a pop
    /// does, is never omitted. `data_bytes` is their size after the last such reply, or 0.
    #[inline]
    pub(super) fn put_write(
        &mut self,
        reply: &Reply<'_>,
        keyspace: &Keyspace,
        data_bytes: &mut usize,
    ) -> usize {
        if !is_long(self.out) {
            return self.put(reply);
        }
        let before = std::mem::replace(data_bytes, keyspace.data_bytes());
        self.put(if before == 0 || *data_bytes < before { reply } else { omit_executed(reply) })
    }

    /// The same for a read.
    pub(super) fn put_read(&mut self, reply: &Reply<'_>) -> usize {
        let before = self.out.len();
        put_read(reply, self.protocol, self.out);
        self.out.len() - before
    }

    /// Starts a transaction's array of `count` replies.
    pub(super) fn open_array(&mut self, count: usize) {
        encode_array_header(count, self.protocol, self.out);
        self.ends.clear();
    }

    /// Marks the end of one of the transaction's replies.
    pub(super) fn end_reply(&mut self) {
        self.ends.push(u32::try_from(self.out.len()).unwrap_or(u32::MAX));
    }
}
