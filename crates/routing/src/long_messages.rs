//! Long requests and responses travel in parts, so that short ones on the same stream pass them (decision 0051).
//!
//! Invariant: the parts of one message keep their order, and the message itself follows them without their bytes.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::Stream;
use futures::future::BoxFuture;
use memory::{Account, CHUNK_BYTES, FREE_ROOM_BYTES, Held, Memory, NoRoom};
use prost::Message;
use proto::forward::{ExecuteRequest, ExecuteResponse};
use shard::Replies;
use tokio::sync::mpsc;
use tokio::task::yield_now;

/// After so many short messages, a part of a long one is next.
const PASSING_MAX: usize = 256;

/// Longer responses let others pass, since thousands of them may be queued.
const SHORT_RESPONSE_BYTES_MAX: usize = FREE_ROOM_BYTES / 2;

/// A leader holds a request as it has arrived, decoded, and in the log's buffer. A read does not enter the log.
const COPIES: usize = 3;
const READ_COPIES: usize = 2;

/// A message to send.
pub(crate) enum Sent<M> {
    Short(M),
    Long(Box<dyn Iterator<Item = M> + Send>),
}

/// The messages of a channel in the order in which they are sent: short ones first, and long ones in turns.
pub(crate) struct Interleaved<M> {
    arriving: mpsc::Receiver<Sent<M>>,
    /// Bounded by the requests in flight.
    long: VecDeque<Box<dyn Iterator<Item = M> + Send>>,
    passed: usize,
    /// What the first long message has sent in its turn, and all of them since the last pause.
    turn_bytes: usize,
    unpaused_bytes: usize,
    /// After a chunk's worth of parts, the thread looks at its sockets. Between two nodes of one process, nothing
    /// else would make it.
    pause: Option<BoxFuture<'static, ()>>,
}

impl<M: Message> Interleaved<M> {
    pub(crate) fn channel(capacity: usize) -> (mpsc::Sender<Sent<M>>, Interleaved<M>) {
        let (sender, arriving) = mpsc::channel(capacity);
        let (long, passed, turn_bytes, unpaused_bytes) = Default::default();
        (sender, Interleaved { arriving, long, passed, turn_bytes, unpaused_bytes, pause: None })
    }

    fn next_part(&mut self) -> Option<M> {
        self.passed = 0;
        loop {
            let Some(part) = self.long.front_mut()?.next() else {
                self.long.pop_front();
                self.turn_bytes = 0;
                continue;
            };
            let bytes = part.encoded_len();
            self.turn_bytes += bytes;
            if self.turn_bytes >= CHUNK_BYTES {
                self.long.rotate_left(1);
                self.turn_bytes = 0;
            }
            self.unpaused_bytes += bytes;
            if self.unpaused_bytes >= CHUNK_BYTES {
                self.pause = Some(Box::pin(yield_now()));
                self.unpaused_bytes = 0;
            }
            return Some(part);
        }
    }
}

impl<M: Message> Stream for Interleaved<M> {
    type Item = M;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<M>> {
        if self.passed >= PASSING_MAX
            && let Some(part) = self.next_part()
        {
            return Poll::Ready(Some(part));
        }
        loop {
            match self.arriving.poll_recv(context) {
                Poll::Ready(Some(Sent::Short(message))) => {
                    self.passed += 1;
                    return Poll::Ready(Some(message));
                }
                Poll::Ready(Some(Sent::Long(parts))) => self.long.push_back(parts),
                Poll::Ready(None) => return Poll::Ready(self.next_part()),
                Poll::Pending => {
                    if let Some(pause) = &mut self.pause {
                        ready!(pause.as_mut().poll(context));
                        self.pause = None;
                    }
                    return self.next_part().map_or(Poll::Pending, |it| Poll::Ready(Some(it)));
                }
            }
        }
    }
}

fn chunks(mut bytes: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        (!bytes.is_empty()).then(|| bytes.split_to(bytes.len().min(CHUNK_BYTES)))
    })
}

fn long_fields(request: &mut ExecuteRequest) -> [&mut Bytes; 3] {
    [&mut request.writes, &mut request.reads, &mut request.step]
}

/// A request for a node that `takes_parts`, or does not.
#[inline]
pub(crate) fn request(
    mut request: ExecuteRequest,
    takes_parts: impl FnOnce() -> bool,
) -> Sent<ExecuteRequest> {
    let (id, bytes) =
        (request.id, long_fields(&mut request).iter().map(|it| it.len()).sum::<usize>());
    // The end of a wait must not pass its request.
    if bytes <= CHUNK_BYTES || request.block_ms.is_some() || !takes_parts() {
        return Sent::Short(request);
    }
    let fields = long_fields(&mut request).map(std::mem::take).into_iter().enumerate();
    let parts = fields.flat_map(move |(field, all)| {
        chunks(all).map(move |chunk| {
            let mut part =
                ExecuteRequest { id, whole_bytes: bytes as u64, ..ExecuteRequest::default() };
            *long_fields(&mut part)[field] = chunk;
            part
        })
    });
    Sent::Long(Box::new(parts.chain([ExecuteRequest { has_parts: true, ..request }])))
}

/// A response with its replies. `held` lasts until they are sent.
#[inline]
pub(crate) fn response(
    mut response: ExecuteResponse,
    (replies, held): (Replies, Option<Held>),
    takes_parts: bool,
) -> Sent<ExecuteResponse> {
    if replies.len() + response.answer.len() <= SHORT_RESPONSE_BYTES_MAX || !takes_parts {
        response.replies = replies.into_joined().freeze();
        return Sent::Short(response);
    }
    let (id, wanted_bytes) = (response.id, response.answer.len() as u64);
    let part = move || ExecuteResponse { id, is_part: true, ..ExecuteResponse::default() };
    let answer = chunks(std::mem::take(&mut response.answer));
    let answer = answer.map(move |answer| ExecuteResponse { answer, wanted_bytes, ..part() });
    let replies = replies.into_parts().map(move |replies| ExecuteResponse { replies, ..part() });
    let last = std::iter::once_with(move || {
        drop(held);
        response
    });
    Sent::Long(Box::new(answer.chain(replies).chain(last)))
}

/// The requests of one stream that have partly arrived, by id.
#[derive(Default)]
pub(crate) struct ArrivingRequests {
    all: HashMap<u64, Result<([BytesMut; 3], Held), NoRoom>>,
    /// The sender runs in this process. It has found the memory for a transaction's steps before it made them, and
    /// they would be refused for its own reservations.
    is_from_sibling: bool,
}

impl ArrivingRequests {
    pub(crate) fn new(is_from_sibling: bool) -> ArrivingRequests {
        ArrivingRequests { all: HashMap::new(), is_from_sibling }
    }

    /// Keeps a part. The stream cannot wait for memory: other requests follow, which release some.
    pub(crate) fn add(&mut self, mut part: ExecuteRequest, memory: &Arc<Memory>) {
        let whole_bytes = usize::try_from(part.whole_bytes).unwrap_or(usize::MAX);
        // The writes of a request come before its reads.
        let bytes =
            whole_bytes.saturating_mul(if part.reads.is_empty() { COPIES } else { READ_COPIES });
        let is_admitted = self.is_from_sibling && !part.step.is_empty();
        let begin = || {
            let mut held =
                memory.reserve_now(Account::Requests, if is_admitted { 0 } else { bytes })?;
            held.resize(bytes);
            Ok((Default::default(), held))
        };
        let Ok((fields, _)) = self.all.entry(part.id).or_insert_with(begin) else { return };
        let missing = whole_bytes.saturating_sub(fields.iter().map(BytesMut::len).sum());
        for (field, bytes) in
            fields.iter_mut().zip(long_fields(&mut part)).filter(|(_, it)| !it.is_empty())
        {
            field.reserve(missing);
            field.extend_from_slice(bytes);
        }
    }

    /// Gives a request the bytes of its parts, and returns their memory.
    pub(crate) fn complete(&mut self, request: &mut ExecuteRequest) -> Result<Held, NoRoom> {
        let (fields, mut held) = self.all.remove(&request.id).ok_or(NoRoom)??;
        // A read is decoded at once, and may then wait for memory. Whoever has that must not wait for its copies.
        let is_read = fields[0].is_empty() && !fields[1].is_empty();
        held.set_resident(if is_read {
            held.bytes()
        } else {
            fields.iter().map(BytesMut::len).sum()
        });
        long_fields(request).into_iter().zip(fields).for_each(|(to, from)| *to = from.freeze());
        Ok(held)
    }
}

/// What has arrived of a response. Its request has reserved the memory.
#[derive(Default)]
pub(crate) struct ArrivingResponse {
    pub(crate) replies: Replies,
    pub(crate) answer: BytesMut,
}

impl ArrivingResponse {
    pub(crate) fn add(&mut self, part: &ExecuteResponse, memory: &Arc<Memory>) {
        self.replies.receive(&part.replies, memory);
        let whole_bytes = (part.wanted_bytes as usize).min(shard::MESSAGE_BYTES_MAX);
        self.answer.reserve(whole_bytes.saturating_sub(self.answer.len()));
        self.answer.extend_from_slice(&part.answer);
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;

    fn writes(id: u64, len: usize) -> ExecuteRequest {
        let (writes, reads) = ((0..len).map(|at| (at % 251) as u8).collect(), Bytes::from("r"));
        ExecuteRequest { id, writes, reads, ..ExecuteRequest::default() }
    }

    #[tokio::test]
    async fn a_short_request_passes_long_ones_which_arrive_whole() {
        let (sender, sent) = Interleaved::channel(4);
        let all = [writes(1, 9 * CHUNK_BYTES), writes(2, 2 * CHUNK_BYTES), writes(3, 10)];
        all.iter().for_each(|it| assert!(sender.try_send(request(it.clone(), || true)).is_ok()));
        drop(sender);
        let (memory, mut arriving, mut arrived) =
            (Arc::default(), ArrivingRequests::default(), Vec::new());
        for mut message in sent.collect::<Vec<_>>().await {
            if message.whole_bytes > 0 {
                arriving.add(message, &memory);
                continue;
            } else if std::mem::take(&mut message.has_parts) {
                arriving.complete(&mut message).unwrap();
            }
            arrived.insert(0, message);
        }
        assert!(arrived == all);
        assert_eq!(memory.held_bytes(Account::Requests), 0);
    }

    #[test]
    fn the_parts_of_long_messages_are_sent_in_turns_of_a_chunk() {
        let (sender, mut sent) = Interleaved::channel(4);
        for id in 1..=2 {
            let parts = (0..3).map(move |_| writes(id, CHUNK_BYTES / 2));
            assert!(sender.try_send(Sent::Long(Box::new(parts))).is_ok());
        }
        let mut next = || sent.next().now_or_never().flatten().map_or(0, |part| part.id);
        // 0 is a pause.
        assert_eq!([(); 8].map(|()| next()), [1, 1, 0, 2, 2, 0, 1, 2]);
    }

    #[test]
    fn a_request_without_memory_is_dropped_as_it_arrives() {
        let (memory, mut arriving) = (Arc::<Memory>::default(), ArrivingRequests::default());
        memory.set_limit(20 << 20);
        let Sent::Long(parts) = request(writes(1, 10 << 20), || true) else { panic!("it is long") };
        parts.filter(|part| !part.has_parts).for_each(|part| arriving.add(part, &memory));
        assert!(arriving.complete(&mut writes(1, 0)).is_err());
    }

    #[test]
    fn a_read_that_has_arrived_does_not_hold_up_a_transaction() {
        let (memory, mut arriving) = (Arc::<Memory>::default(), ArrivingRequests::default());
        memory.set_limit(40 << 20);
        let mut read =
            ExecuteRequest { id: 1, reads: vec![0; 10 << 20].into(), ..Default::default() };
        let Sent::Long(parts) = request(read.clone(), || true) else { panic!("it is long") };
        parts.filter(|part| !part.has_parts).for_each(|part| arriving.add(part, &memory));
        let may_run = || memory.reserve_for_copies(10 << 20, 30 << 20).is_ok();
        assert!(!may_run());
        let held = arriving.complete(&mut read).expect("it fits");
        assert_eq!((held.bytes(), may_run()), (20 << 20, true));
    }

    #[test]
    fn a_transaction_does_not_refuse_its_own_step_to_a_replica_in_its_process() {
        let memory = Arc::<Memory>::default();
        memory.set_limit(40 << 20);
        let _turn = memory.reserve_for_copies(20 << 20, 30 << 20).expect("it fits");
        let arrives = |is_from_sibling| {
            let mut arriving = ArrivingRequests::new(is_from_sibling);
            let step =
                ExecuteRequest { id: 1, step: vec![0; 5 << 20].into(), ..Default::default() };
            let Sent::Long(parts) = request(step, || true) else { panic!("it is long") };
            parts.filter(|part| !part.has_parts).for_each(|part| arriving.add(part, &memory));
            arriving.complete(&mut writes(1, 0)).map(|held| held.bytes())
        };
        assert_eq!([true, false].map(arrives), [Ok(15 << 20), Err(NoRoom)]);
    }
}
