//! Reads a client's input, as far as the memory budget has room for it (decision 0051).
//!
//! Input is counted after each read, with the copies that its execution will make. The next read waits until that is
//! reserved, and so does the client. While the process is crowded, even the first read waits. A request that can
//! never fit is skipped as it arrives, and gets an error.

use std::io;

use bytes::{Buf, BytesMut};
use keyspace::Args;
use memory::{
    Account, CHUNK_BYTES, FREE_ROOM_BYTES, Held, NoRoom, SMALL_BYTES_MAX, UNCOUNTED_BYTES_MAX,
};
use resp::Reply;
use shard::copying;

use super::Connection;
use super::buffers::{READ_BYTES, take_buffer};
use super::stream::{End, stalled_since};
use crate::clients::Buffer;
use crate::dispatch::Dispatch;

/// A request is held as input or as a message, in its segment, and in the log's buffer.
const COPIES: usize = 3;

/// With TLS, one read appends up to two records, and grows a buffer that has no room for them.
const DECRYPTED_BYTES_MAX: usize = 32 << 10;

/// What the parser and the dispatcher need for each argument.
const ARGUMENT_BYTES: usize = 48;

impl Connection {
    /// In a crowd: waits for the memory of the input that has arrived, which stays in the kernel meanwhile.
    #[cold]
    pub(super) async fn await_room_to_read(&mut self) -> Result<(), End> {
        let bytes = self.input.len() + self.stream.buffered_bytes() + self.client().unread_bytes();
        if bytes <= UNCOUNTED_BYTES_MAX || self.stream.is_handshaking() {
            return Ok(());
        }
        let wanted = COPIES * bytes.min(FREE_ROOM_BYTES) + UNCOUNTED_BYTES_MAX;
        let held = tokio::select! {
            biased;
            held = self.dispatch.node.host.memory.reserve(Account::Requests, wanted) => held,
            () = self.stream.left() => return Err(End::Closed),
        };
        // Without it, the request is refused when it grows.
        self.held = held.ok().map(Held::into_buffer);
        Ok(())
    }

    /// Appends what has arrived to the input. 0 bytes: the end of the stream. `WouldBlock`: nothing has.
    pub(super) fn try_read(&mut self) -> io::Result<usize> {
        let (len, memory) = (self.input.len(), &self.dispatch.node.host.memory);
        let usual = if memory.is_tight() { UNCOUNTED_BYTES_MAX } else { READ_BYTES / 4 };
        if self.input.capacity() == 0 && usual > UNCOUNTED_BYTES_MAX {
            self.input = take_buffer();
        }
        // The rest of a long value may just fit.
        let least = if len > FREE_ROOM_BYTES { self.parser.wanted(usual).max(1) } else { usual };
        if self.input.capacity() - len < least {
            // The buffer grows only as far as it is reserved, whatever length the client has announced. Its empty part
            // is resident too if the allocator has just got it back from another request.
            let missing = self.parser.wanted((COPIES - 1) * len + READ_BYTES);
            copying(len, || self.input.reserve(missing + usual));
        }
        let may_grow = self.input.capacity() - len < DECRYPTED_BYTES_MAX;
        copying(if may_grow { len } else { 0 }, || self.stream.try_read_buf(&mut self.input))
    }

    /// Whether [`Connection::hold_input`] has anything to do.
    #[inline]
    pub(super) fn has_input_to_count(&self) -> bool {
        self.input.len() + self.queued_bytes() > UNCOUNTED_BYTES_MAX || self.is_skipping
    }

    /// Whether the next turn may end a command with very many arguments, or a large transaction.
    #[inline]
    pub(super) fn has_large_input(&self) -> bool {
        shard::is_large(self.queued_bytes(), self.parser.args_read())
    }

    fn queued_bytes(&self) -> usize {
        self.dispatch.session.multi.as_ref().map_or(0, |multi| multi.bytes)
    }

    fn needed_bytes(&self) -> usize {
        COPIES * (self.input.len() + self.queued_bytes()) + ARGUMENT_BYTES * self.parser.args_read()
    }

    /// Reserves the input's memory after a read of so many bytes. `false`: there is nothing to process yet.
    pub(super) async fn hold_input(&mut self, read_bytes: usize) -> Result<bool, End> {
        let (needed, len, queued) = (self.needed_bytes(), self.input.len(), self.queued_bytes());
        self.note_input();
        self.client().buffers.set_stalled_since(0);
        let memory = &self.dispatch.node.host.memory;
        let held = self.held.get_or_insert_with(|| memory.nothing(Account::Requests).into_buffer());
        // The parser has not seen the last read yet. What it lacks is the rest of a long argument.
        let missing = self.parser.wanted(usize::MAX / (2 * COPIES)).saturating_sub(read_bytes);
        if COPIES * missing > SMALL_BYTES_MAX {
            held.expect(needed + COPIES * missing);
        }
        held.set_resident(len + queued);
        if needed <= COPIES * memory.free_room_bytes() {
            held.resize(needed.max(held.bytes()));
        } else if needed > held.bytes() && !self.is_skipping {
            let grown = tokio::select! {
                biased;
                grown = held.grow(needed + CHUNK_BYTES.min(needed / 4)) => grown,
                () = self.stream.left() => return Err(End::Closed),
            };
            if grown.is_err() {
                self.refuse_input();
            }
        }
        if len / CHUNK_BYTES != len.saturating_sub(read_bytes) / CHUNK_BYTES {
            self.sink.0.chunks.next().await;
        }
        if self.is_skipping { self.skip_input() } else { Ok(true) }
    }

    /// Adds the memory for working on the arguments of a request. `false`: there is none, and it has its reply.
    #[cold]
    pub(super) async fn await_argument_room(
        &mut self,
        bytes: usize,
        args: Args<'_>,
    ) -> Result<bool, End> {
        self.dispatch.pause_meter();
        self.release_argument_room();
        let memory = &self.dispatch.node.host.memory;
        let held = self.held.get_or_insert_with(|| memory.nothing(Account::Requests).into_buffer());
        let needed = held.bytes() + bytes;
        held.expect(needed);
        let grown = tokio::select! {
            biased;
            grown = held.grow(needed) => grown,
            () = self.stream.left() => return Err(End::Closed),
        };
        self.dispatch.refresh(base::unix_ms());
        match (grown, &mut self.dispatch.session.multi) {
            (Ok(()), _) => self.argument_bytes = bytes,
            // It is EXEC, which will say so.
            (Err(NoRoom), Some(multi)) if args.len() == 1 => multi.refuse_for_memory(),
            (Err(NoRoom), _) => {
                self.dispatch.refuse(Reply::error(NoRoom::TEXT));
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Releases that memory if its request has been executed.
    #[inline]
    pub(super) fn release_argument_room(&mut self) {
        if self.argument_bytes > 0
            && self.dispatch.segment.request.is_empty()
            && let Some(held) = &mut self.held
        {
            held.resize(held.bytes().saturating_sub(std::mem::take(&mut self.argument_bytes)));
        }
    }

    /// Says that the segment's requests are executed now, which allocates all their copies but the last. Otherwise
    /// those would count twice, and this process might refuse the request's own parts for its other shards.
    #[inline]
    pub(super) fn note_execution(&mut self) {
        if let Some(held) = &mut self.held {
            let copies = (COPIES - 1) * self.dispatch.segment.request.bytes();
            held.set_resident(copies + self.argument_bytes);
            match self.dispatch.segment.request.blocking() {
                // It may do so for ever.
                Some(_) => held.end_loan(),
                None => held.note_loan_used(),
            }
        }
    }

    /// Says that they have been executed. A later command of their pipeline may wait for ever.
    #[inline]
    pub(super) fn note_executed(&mut self) {
        self.held.iter_mut().for_each(Held::end_loan);
    }

    /// Gives up the transaction that is being queued, and a large request that is arriving.
    #[cold]
    fn refuse_input(&mut self) {
        self.is_skipping = self.parser.is_within_array();
        if let Some(multi) = &mut self.dispatch.session.multi {
            multi.refuse_for_memory();
        }
    }

    /// Returns whether the request has ended.
    #[cold]
    fn skip_input(&mut self) -> Result<bool, End> {
        let skipped = self.parser.skip(&self.input, &self.limits()).map_err(|_| End::Closed)?;
        self.input.advance(skipped);
        (self.input, self.is_skipping) =
            (BytesMut::from(&self.input[..]), self.parser.is_within_array());
        self.release_input();
        if !self.is_skipping {
            self.dispatch.refuse(Reply::error(NoRoom::TEXT));
            self.dispatch.end_request();
        }
        Ok(!self.is_skipping)
    }

    /// Releases the memory of the requests that are answered.
    pub(super) fn release_input(&mut self) {
        let (needed, is_counted) = (self.needed_bytes(), self.has_input_to_count());
        let resident = self.input.len() + self.queued_bytes();
        let Some(held) = &mut self.held else { return };
        held.set_resident(resident);
        if self.dispatch.commands > 0 || !is_counted {
            held.expect(0);
        }
        // A long pipeline must not keep an overdraft from one request to the next.
        let slack_max = if held.is_overdraft() { needed.min(CHUNK_BYTES) } else { CHUNK_BYTES };
        match is_counted {
            true if needed + slack_max < held.bytes() => {
                held.resize(needed);
                // The rest would keep the whole buffer of a large request.
                self.input = BytesMut::from(&self.input[..]);
            }
            true => {}
            false if self.input.is_empty() => self.held = None,
            false => (self.held, self.input) = (None, BytesMut::from(&self.input[..])),
        }
        self.note_input();
        let Dispatch { node, session, now_ms, .. } = &self.dispatch;
        session.client.buffers.set_stalled_since(if is_counted {
            stalled_since(node, session, *now_ms)
        } else {
            0
        });
    }

    fn note_input(&self) {
        let (buffers, node) = (&self.client().buffers, &self.dispatch.node);
        buffers.set(Buffer::Input, self.input.len());
        buffers.set(Buffer::Queued, self.queued_bytes());
        buffers.set_overdraws(self.held.as_ref().is_some_and(Held::is_overdraft));
        node.note_client_buffers();
    }
}
