//! Lets the small requests of a stream pass its large reads.
//!
//! The leader serves its other work after each large read, so a hundred of them take a hundred rounds. Nothing depends
//! on their place in the stream: a connection has one request in flight, and they change nothing. Large reads wait
//! among those of a similar size, and the sizes take turns. So one of 5 KB does not wait for thousands of 30 KB.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use ::proto::forward::ExecuteRequest;
use futures::{Stream, StreamExt};
use memory::UNCOUNTED_BYTES_MAX;
use prost::Message;

use super::READ_WEIGHT;
use crate::links::REQUESTS_MAX;

/// Read commands of so many bytes are a large read, and so is any whose sender expects long replies.
const LARGE_BYTES_MIN: usize = 1 << 10;

/// The queues of large reads. Those of each are twice as large as those of the one before.
const QUEUES: usize = 10;

/// After so many other requests, a large read is next.
const PASSING_MAX: usize = 64;

/// While large reads of so many bytes wait here, further requests stay in the stream. All that a stream has in
/// flight fit, unless they have many commands.
const WAITING_BYTES_MAX: usize = REQUESTS_MAX * LARGE_BYTES_MIN;

/// The requests of a stream in the order in which they are executed.
pub(super) struct SmallFirst<S> {
    arriving: S,
    large: [VecDeque<ExecuteRequest>; QUEUES],
    large_bytes: usize,
    /// The queue whose turn it was last.
    served: usize,
    passed: usize,
}

impl<S> SmallFirst<S> {
    pub(super) fn new(arriving: S) -> SmallFirst<S> {
        SmallFirst { arriving, large: Default::default(), large_bytes: 0, served: 0, passed: 0 }
    }

    /// Takes a large read from the next queue that has one.
    fn take_large(&mut self) -> Option<ExecuteRequest> {
        let mut queues = (1..=QUEUES).map(|step| (self.served + step) % QUEUES);
        self.served = queues.find(|queue| !self.large[*queue].is_empty())?;
        let request = self.large[self.served].pop_front()?;
        (self.large_bytes, self.passed) = (self.large_bytes - size(&request), 0);
        Some(request)
    }
}

#[inline]
fn is_large_read(request: &ExecuteRequest) -> bool {
    (request.expected_bytes > 0 || request.reads.len() >= LARGE_BYTES_MIN)
        && !request.reads.is_empty()
        && request.writes.is_empty()
        // These have to keep their order with other messages.
        && !(request.watched_exec || request.block_ms.is_some() || request.whole_bytes > 0)
}

fn queue_of(request: &ExecuteRequest) -> usize {
    let work_bytes = request.expected_bytes.max((READ_WEIGHT * request.reads.len()) as u64);
    let doublings = (work_bytes / UNCOUNTED_BYTES_MAX as u64).checked_ilog2().unwrap_or(0);
    (doublings as usize).min(QUEUES - 1)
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
                    self.large[queue_of(&request)].push_back(request);
                }
                // At the end of the stream, nobody waits for the others any more.
                Poll::Ready(next) => {
                    self.passed += usize::from(self.large_bytes > 0);
                    return Poll::Ready(next);
                }
                Poll::Pending => break,
            }
        }
        let large = if self.large_bytes > 0 { self.take_large() } else { None };
        large.map_or(Poll::Pending, |request| Poll::Ready(Some(Ok(request))))
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, stream};

    use super::*;

    fn read(bytes: usize) -> ExecuteRequest {
        ExecuteRequest { reads: vec![0; bytes].into(), ..ExecuteRequest::default() }
    }

    fn expecting(expected_bytes: u64) -> ExecuteRequest {
        ExecuteRequest { expected_bytes, ..read(10) }
    }

    /// Their positions, in the order of their execution.
    fn order(requests: Vec<ExecuteRequest>) -> Vec<u64> {
        let numbered = (0..).zip(requests).map(|(id, it)| Ok::<_, ()>(ExecuteRequest { id, ..it }));
        let mut all = SmallFirst::new(stream::iter(numbered).chain(stream::pending()));
        std::iter::from_fn(|| Some(all.next().now_or_never()??.unwrap().id)).collect()
    }

    #[test]
    fn small_requests_pass_long_pipelines_and_reads_with_long_replies() {
        assert_eq!(order(vec![read(4000), expecting(1 << 20), read(10)]), [2, 0, 1]);
    }

    #[test]
    fn a_read_does_not_wait_for_a_crowd_of_another_size() {
        for (crowd, other) in [(30_000, 5000), (5000, 1 << 30)] {
            let requests = [vec![expecting(crowd); 3000], vec![expecting(other)]].concat();
            assert!(order(requests)[..2].contains(&3000));
        }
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
