//! Keeps the blocking commands of a batch that has no quorum, for as long as its entry may be committed.
//!
//! What they pop then has to be put back (`Router::put_back`), and only their replies tell what that is. Bounded by
//! the batches in flight.

use super::{Batcher, InFlight};
use crate::request::Deliveries;
use crate::request::{Outcome, Segment};

impl Batcher {
    /// If a batch of a single Redis has blocking commands, gives up only its other segments, and returns `true`.
    pub(super) fn keep_blocking(&self, batch: u64) -> bool {
        let mut batches = self.in_flight.lock();
        let Some((_, in_flight)) = batches.iter_mut().find(|(number, _)| *number == batch) else {
            return false;
        };
        let InFlight { drafted, plain, listed, .. } = in_flight;
        let blocks = |segment: &Segment| segment.request.blocking().is_some();
        let has_blocking =
            plain.iter().any(|segment| blocks(segment)) || !listed.waiters.is_empty();
        if !has_blocking || !self.settings.mode().is_single_redis() {
            return false;
        }
        let mut deliveries = Deliveries::default();
        for segment in drafted.iter_mut().chain(plain).filter(|segment| !blocks(segment)) {
            // Apply needs the segment itself, so its client gets a copy.
            let mut copy = Segment::of(segment.request.without_writes());
            copy.return_to = segment.return_to.take();
            copy.response.outcome = Outcome::Unknown(self.unknown_cause());
            deliveries.deliver(copy);
        }
        drop(batches);
        // They would wait behind this batch.
        self.queue.lock().return_segments(false, &mut deliveries);
        deliveries.flush();
        true
    }
}
