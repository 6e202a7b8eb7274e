//! Encoded replies. Short ones are in one buffer. A long one is in chunks, which the memory budget counts, and which it
//! shares with the stored value or with equal replies to other clients.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use memory::{CHUNK_BYTES, Memory};
use resp::{Protocol, Reply, Sink};

use crate::long_commands::copying;

/// A reply of this size is encoded into chunks.
const CHUNKED_BYTES_MIN: usize = CHUNK_BYTES / 2;

/// Fewer bytes are copied into the buffer: a piece of their own would cost more.
const PIECE_BYTES_MIN: usize = 16 << 10;

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub struct Replies {
    /// None is empty. `tail` follows them.
    pieces: VecDeque<Bytes>,
    pieces_bytes: usize,
    /// At most so much of them is on no account.
    loose_bytes: usize,
    tail: BytesMut,
}

/// Writing.
impl Replies {
    /// Appends a reply of any size.
    #[inline]
    pub fn put(&mut self, reply: &Reply<'_>, protocol: Protocol, memory: &Arc<Memory>) {
        let size = reply.size();
        if size.shared_bytes == 0
            && size.copied_bytes < CHUNKED_BYTES_MIN
            && self.tail.len() < 2 * CHUNK_BYTES
        {
            return reply.encode(protocol, &mut self.tail);
        }
        self.put_in_chunks(reply, size.copied_bytes, protocol, memory);
    }

    #[inline(never)]
    fn put_in_chunks(
        &mut self,
        reply: &Reply<'_>,
        copied_bytes: usize,
        protocol: Protocol,
        memory: &Arc<Memory>,
    ) {
        if copied_bytes >= CHUNKED_BYTES_MIN || self.tail.len() >= CHUNK_BYTES {
            // Equal replies then have equal chunks.
            self.end_chunk(memory);
        }
        copying(copied_bytes, || {
            reply.encode_to(protocol, &mut Chunking { replies: self, memory })
        });
        if self.tail.len() >= PIECE_BYTES_MIN {
            self.end_chunk(memory);
        }
        if self.tail.capacity() > CHUNK_BYTES / 2 {
            self.tail = BytesMut::from(&self.tail[..]);
        }
    }

    /// The buffer for what is short.
    #[inline]
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.tail
    }

    /// Appends what is encoded, and short.
    #[inline]
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Appends a copy of what another node has encoded.
    pub fn receive(&mut self, bytes: &[u8], memory: &Arc<Memory>) {
        match bytes.len() {
            ..PIECE_BYTES_MIN => self.tail.extend_from_slice(bytes),
            // A chunk of the sender stays one.
            len if len < 2 * CHUNK_BYTES => self.push(memory.keep(bytes)),
            len => {
                copying(len, || bytes.chunks(CHUNK_BYTES).for_each(|it| self.push(memory.keep(it))))
            }
        }
    }

    /// Appends bytes without a copy, unless they are few.
    pub fn push(&mut self, piece: Bytes) {
        if piece.len() < PIECE_BYTES_MIN {
            return self.tail.extend_from_slice(&piece);
        }
        self.end_tail();
        self.pieces_bytes += piece.len();
        self.pieces.push_back(piece);
    }

    /// Moves later replies here.
    #[inline]
    pub fn append(&mut self, later: &mut Replies) {
        if later.pieces.is_empty() && later.tail.len() < PIECE_BYTES_MIN {
            self.tail.extend_from_slice(&later.tail);
            return later.tail.clear();
        }
        self.end_tail();
        later.end_tail();
        self.pieces.append(&mut later.pieces);
        self.pieces_bytes += std::mem::take(&mut later.pieces_bytes);
        self.loose_bytes += std::mem::take(&mut later.loose_bytes);
    }

    /// Drops all but the first bytes.
    #[inline]
    pub fn truncate(&mut self, len: usize) {
        self.tail.truncate(len.saturating_sub(self.pieces_bytes));
        while self.pieces_bytes > len {
            let mut last = self.pieces.pop_back().expect("they have bytes");
            self.pieces_bytes -= last.len();
            if self.pieces_bytes < len {
                last.truncate(len - self.pieces_bytes);
                self.pieces_bytes = len;
                self.pieces.push_back(last);
            }
        }
    }

    /// Drops all.
    #[inline]
    pub fn clear(&mut self) {
        self.tail.clear();
        if self.pieces.capacity() > 0 {
            (self.pieces, self.pieces_bytes, self.loose_bytes) = Default::default();
        }
    }

    /// Frees the unused part of the buffer, and what was written of it.
    pub fn shrink(&mut self) {
        self.tail = BytesMut::from(&self.tail[..]);
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces_bytes += self.tail.len();
            self.loose_bytes += self.tail.len();
            self.pieces.push_back(self.tail.split().freeze());
        }
    }

    fn end_chunk(&mut self, memory: &Arc<Memory>) {
        if self.tail.len() < PIECE_BYTES_MIN {
            return self.end_tail();
        }
        self.pieces_bytes += self.tail.len();
        self.pieces.push_back(memory.keep(&self.tail));
        self.tail.clear();
    }
}

/// Reading.
impl Replies {
    /// Their length.
    #[inline]
    pub fn len(&self) -> usize {
        self.pieces_bytes + self.tail.len()
    }

    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory that no account has.
    pub fn uncharged_bytes(&self) -> usize {
        self.loose_bytes.min(self.pieces_bytes) + self.tail.capacity()
    }

    /// Their first bytes; all, if they are one short reply.
    #[inline]
    pub fn start(&self) -> &[u8] {
        self.pieces.front().map_or(&self.tail, |first| first)
    }

    /// Whether [`Replies::start`] is all.
    #[inline]
    pub fn is_in_one_buffer(&self) -> bool {
        self.pieces.is_empty()
    }

    /// The first pieces, for a vectored write.
    pub fn slices<const N: usize>(&self) -> [IoSlice<'_>; N] {
        let mut all = self.pieces.iter().map(|piece| &piece[..]).chain([&self.tail[..]]);
        std::array::from_fn(|_| IoSlice::new(all.next().unwrap_or_default()))
    }

    /// Drops the first bytes.
    #[inline]
    pub fn advance(&mut self, mut bytes: usize) {
        while let Some(first) = self.pieces.front_mut() {
            let taken = bytes.min(first.len());
            first.advance(taken);
            (bytes, self.pieces_bytes) = (bytes - taken, self.pieces_bytes - taken);
            if !first.is_empty() {
                return;
            }
            self.pieces.pop_front();
        }
        self.tail.advance(bytes);
    }

    /// Takes the first bytes, as far as there are any.
    pub fn split_to(&mut self, len: usize) -> Replies {
        let mut first = Replies::default();
        while let Some(piece) = self.pieces.front().filter(|_| first.len() < len) {
            let part = piece.slice(..piece.len().min(len - first.len()));
            self.advance(part.len());
            first.push(part);
        }
        let rest = (len - first.len()).min(self.tail.len());
        first.extend_from_slice(&self.tail[..rest]);
        self.tail.advance(rest);
        first
    }

    /// Whether they are these bytes.
    pub(crate) fn equals(&self, mut bytes: &[u8]) -> bool {
        self.len() == bytes.len()
            && self.pieces.iter().all(|piece| bytes.split_off(..piece.len()) == Some(piece))
            && bytes == self.tail
    }

    /// All bytes, copied unless they are in one buffer.
    pub fn joined(&self) -> Cow<'_, [u8]> {
        if self.is_in_one_buffer() {
            return Cow::Borrowed(&self.tail);
        }
        let mut all = Vec::with_capacity(self.len());
        copying(self.len(), || self.pieces.iter().for_each(|piece| all.extend_from_slice(piece)));
        all.extend_from_slice(&self.tail);
        Cow::Owned(all)
    }

    /// The same as a buffer.
    pub fn into_joined(self) -> BytesMut {
        match self.is_in_one_buffer() {
            true => self.tail,
            false => Bytes::from(self.joined().into_owned()).into(),
        }
    }

    /// All bytes without a copy, in parts of about a chunk at most.
    pub fn into_parts(mut self) -> impl Iterator<Item = Bytes> {
        self.end_tail();
        std::iter::from_fn(move || {
            let first = self.pieces.front_mut()?;
            if first.len() < 2 * CHUNK_BYTES {
                self.pieces.pop_front()
            } else {
                Some(first.split_to(CHUNK_BYTES))
            }
        })
    }
}

impl From<BytesMut> for Replies {
    fn from(tail: BytesMut) -> Replies {
        Replies { tail, ..Replies::default() }
    }
}

/// Ends a chunk whenever the buffer is full.
struct Chunking<'c> {
    replies: &'c mut Replies,
    memory: &'c Arc<Memory>,
}

impl Sink for Chunking<'_> {
    #[inline]
    fn buffer(&mut self) -> &mut BytesMut {
        if self.replies.tail.len() >= CHUNK_BYTES {
            self.replies.end_chunk(self.memory);
        }
        &mut self.replies.tail
    }

    #[inline]
    fn put_string(&mut self, bytes: &[u8]) -> &mut BytesMut {
        match bytes.len() {
            ..CHUNKED_BYTES_MIN => self.replies.tail.extend_from_slice(bytes),
            _ => {
                self.replies.end_chunk(self.memory);
                bytes.chunks(CHUNK_BYTES).for_each(|it| self.replies.receive(it, self.memory));
            }
        }
        &mut self.replies.tail
    }

    fn put_shared(&mut self, bytes: &Bytes) -> &mut BytesMut {
        self.replies.push(self.memory.share(bytes));
        &mut self.replies.tail
    }
}

#[cfg(test)]
mod tests {
    use memory::Account;
    use proptest::prelude::*;

    use super::*;

    fn reply(kind: u8, len: usize) -> Reply<'static> {
        let bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        match kind {
            0 => Reply::Bulk(bytes.into()),
            1 => Reply::Shared(bytes.into()),
            _ => {
                Reply::Array(bytes.chunks(900).map(|it| Reply::Bulk(it.to_vec().into())).collect())
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn pieces_have_the_bytes_of_one_buffer(
            replies in prop::collection::vec((0..3_u8, prop_oneof![0..100_usize, 0..700_000_usize]), 1..5),
            cuts: [prop::sample::Index; 3],
        ) {
            let (memory, mut all, mut expected) = (Arc::default(), Replies::default(), BytesMut::new());
            for reply in replies.into_iter().map(|(kind, len)| reply(kind, len)) {
                let mut one = Replies::default();
                one.put(&reply, Protocol::Resp2, &memory);
                all.append(&mut one);
                reply.encode(Protocol::Resp2, &mut expected);
            }
            let mut cuts = cuts.map(|cut| cut.index(expected.len()));
            cuts.sort_unstable();
            all.truncate(cuts[2]);
            all.advance(cuts[0]);
            let first = all.split_to(cuts[1] - cuts[0]);
            prop_assert!(*first.joined() == expected[cuts[0]..cuts[1]]);
            prop_assert!(all.into_parts().flatten().eq(expected[cuts[1]..cuts[2]].iter().copied()));
            drop(first);
            prop_assert_eq!(memory.held_bytes(Account::Replies), 0);
        }
    }

    #[test]
    fn equal_replies_take_the_memory_of_one_whatever_precedes_them() {
        for reply in [0, 1, 2].map(|kind| reply(kind, 2_000_000)) {
            let memory = Arc::default();
            let reader = |before: usize| {
                let mut replies = Replies::default();
                replies.extend_from_slice(&vec![b'+'; before]);
                replies.put(&reply, Protocol::Resp2, &memory);
                replies
            };
            let readers: Vec<Replies> = (0..10).map(reader).collect();
            let uncharged: usize = readers.iter().map(Replies::uncharged_bytes).sum();
            assert!(memory.held_bytes(Account::Replies) + uncharged < 2_500_000);
        }
    }
}
