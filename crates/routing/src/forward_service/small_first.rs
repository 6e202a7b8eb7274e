//! Lets the small requests of a stream pass its large reads.
//!
//! The leader serves its other work after each large read, so a hundred of them take a hundred rounds. Nothing depends
//! on their place in the stream: a connection has one request in flight, and they change nothing.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use ::proto::forward::ExecuteRequest;
use futures::{Stream, StreamExt};
use memory::FREE_ROOM_BYTES;
use prost::Message;

use crate::links::REQUESTS_MAX;

/// Read commands of so many bytes are a large read, and so is any whose sender has reserved room for its replies.
const LARGE_BYTES_MIN: usize = 1 << 10;

/// After so many other requests, a large read is next.
const PASSING_MAX: usize = 64;

/// While large reads of so many bytes wait here, further requests stay in the stream. All that a stream has in
/// flight fit, unless they have many commands.
const WAITING_BYTES_MAX: usize = REQUESTS_MAX * LARGE_BYTES_MIN;

/// The requests of a stream in the order in which they are executed.
pub(super) struct SmallFirst<S> {
    arriving: S,
    large: VecDeque<ExecuteRequest>,
    large_bytes: usize,
    passed: usize,
}

impl<S> SmallFirst<S> {
    pub(super) fn new(arriving: S) -> SmallFirst<S> {
        SmallFirst { arriving, large: VecDeque::new(), large_bytes: 0, passed: 0 }
    }
}

#[inline]
fn is_large_read(request: &ExecuteRequest) -> bool {
    (request.room_bytes > FREE_ROOM_BYTES as u64 || request.reads.len() >= LARGE_BYTES_MIN)
        && !request.reads.is_empty()
        && request.writes.is_empty()
        // These have to keep their order with other messages.
        && !(request.watched_exec || request.block_ms.is_some() || request.whole_bytes > 0)
}

fn size(request: &ExecuteRequest) -> usize {
    size_of::<ExecuteRequest>() + request.encoded_len()
}

impl<E, S: Stream<Item = Result<ExecuteRequest, E>> + Unpin> Stream for SmallFirst<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        while self.passed < PASSING_MAX && self.large_bytes < WAITING_BYTES_MAX {
            match self.arriving.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(request))) if is_large_read(&request) => {
                    self.large_bytes += size(&request);
                    self.large.push_back(request);
                }
                // At the end of the stream, nobody waits for the others any more.
                Poll::Ready(next) => {
                    self.passed += usize::from(!self.large.is_empty());
                    return Poll::Ready(next);
                }
                Poll::Pending => break,
            }
        }
        let Some(request) = self.large.pop_front() else { return Poll::Pending };
        (self.large_bytes, self.passed) = (self.large_bytes - size(&request), 0);
        Poll::Ready(Some(Ok(request)))
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, stream};

    use super::*;

    fn read(bytes: usize) -> ExecuteRequest {
        ExecuteRequest { reads: vec![0; bytes].into(), ..ExecuteRequest::default() }
    }

    /// Their positions, in the order of their execution.
    fn order(requests: Vec<ExecuteRequest>) -> Vec<u64> {
        let numbered = (0..).zip(requests).map(|(id, it)| Ok::<_, ()>(ExecuteRequest { id, ..it }));
        let mut all = SmallFirst::new(stream::iter(numbered).chain(stream::pending()));
        std::iter::from_fn(|| Some(all.next().now_or_never()??.unwrap().id)).collect()
    }

    #[test]
    fn small_requests_pass_long_pipelines_and_reads_with_long_replies() {
        let with_room = ExecuteRequest { room_bytes: 1 << 20, ..read(10) };
        assert_eq!(order(vec![read(4000), with_room, read(10)]), [2, 0, 1]);
    }

    #[test]
    fn writes_parts_and_requests_that_other_messages_refer_to_keep_their_places() {
        let requests = vec![
            ExecuteRequest { writes: "w".into(), ..read(4000) },
            ExecuteRequest { whole_bytes: 8000, ..read(4000) },
            ExecuteRequest { watched_exec: true, ..read(4000) },
            ExecuteRequest { block_ms: Some(0), ..read(4000) },
            read(10),
        ];
        assert_eq!(order(requests), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_large_read_is_not_passed_for_ever() {
        let requests = [vec![read(4000)], vec![read(10); 2 * PASSING_MAX]].concat();
        assert_eq!(order(requests)[PASSING_MAX], 0);
    }

    #[test]
    fn only_so_many_large_reads_leave_the_stream_to_wait() {
        let requests = [vec![read(WAITING_BYTES_MAX / 4); 6], vec![read(10)]].concat();
        assert_eq!(order(requests), [0, 1, 2, 6, 3, 4, 5]);
    }
}
