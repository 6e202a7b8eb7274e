//! Keeps the blocking commands of a batch that has no quorum, for as long as its entry may be committed.
//!
//! What they pop then has to be put back (`router::put_back`), and only their replies tell what that is. Bounded by the
//! batches in flight.

use super::Batcher;
use crate::delivery::Deliveries;
use crate::segment::{Outcome, Segment};

impl Batcher {
    /// If a batch of a single Redis has blocking commands, gives up only its other segments, and returns `true`.
    pub(super) fn keep_blocking(&self, batch: u64) -> bool {
        let mut batches = self.in_flight.lock();
        let Some((_, in_flight)) = batches.iter_mut().find(|(number, _)| *number == batch) else {
            return false;
        };
        let mut segments: Vec<&mut Segment> = in_flight
            .segments
            .iter_mut()
            .flat_map(Segment::client_segments_mut)
            .map(Box::as_mut)
            .collect();
        let has_blocking = segments.iter().any(|segment| segment.blocking.is_some())
            || !in_flight.listed.waiters.is_empty();
        if !has_blocking || !self.settings.is_single_redis() {
            return false;
        }
        let mut deliveries = Deliveries::default();
        for segment in segments.iter_mut().filter(|segment| segment.blocking.is_none()) {
            // Apply needs the segment itself, so its client gets a copy.
            let mut copy = segment.without_writes();
            copy.return_to = segment.return_to.take();
            copy.outcome = Outcome::Unknown(self.unknown_cause());
            deliveries.deliver(copy);
        }
        drop(batches);
        // They would wait behind this batch.
        self.queue.lock().return_segments(false, &mut deliveries);
        deliveries.flush();
        true
    }
}
