//! Segments that wait for a batch, and those held back because their slots are moving to another
//! shard.
//!
//! Invariants: a segment is in a batch only if the gate (`slots::gate`) admits it there. A held
//! segment leaves when its slots are served again, when they belong to another shard, when this node
//! no longer leads, or after [`HELD_MAX`]. Bounded, since a connection has at most one segment in
//! flight.

use std::collections::VecDeque;
use std::time::Duration;

use metrics::errors::ErrorCounts;
use resp::Reply;
use tokio::time::Instant;

use crate::request::Deliveries;
use crate::request::{Admission, Outcome, Segment};
use crate::slots::{SlotGate, SlotState};

/// Slots are frozen for some milliseconds. After this time, the router checks again who owns the
/// slots.
const HELD_MAX: Duration = Duration::from_millis(1_500);

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Queue {
    waiting: VecDeque<Box<Segment>>,
    held: VecDeque<(Instant, Box<Segment>)>,
    /// The gate's admission when the held segments were last checked; [`Admission::NONE`]: a hold
    /// has ended since.
    held_checked: Admission,
    next_batch: u64,
    /// Batches in flight, a handful, in order.
    in_flight: VecDeque<u64>,
    /// The replies of waiting segments may have been measured before a large write ran.
    pub(super) follows_large: bool,
}

impl Queue {
    /// Appends segments.
    pub(super) fn extend(&mut self, segments: impl IntoIterator<Item = Box<Segment>>) {
        self.waiting.extend(segments);
    }

    /// Number of waiting segments.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Bytes of their writes.
    pub(super) fn bytes(&self) -> usize {
        self.waiting.iter().map(|segment| segment.request.writes.bytes()).sum()
    }

    /// Number of those without scripts.
    pub(super) fn len_without_scripts(&self) -> usize {
        self.waiting.iter().filter(|segment| segment.request.scripts().is_none()).count()
    }

    /// Whether any of them has scripts.
    pub(super) fn has_scripts(&self) -> bool {
        self.waiting.iter().any(|segment| segment.request.scripts().is_some())
    }

    /// Removes the first segment unchecked, to be put back later.
    pub(super) fn pass(&mut self) -> Option<Box<Segment>> {
        self.waiting.pop_front()
    }

    /// Puts segments that were taken but not run back at the front.
    pub(super) fn put_back(&mut self, segments: Vec<Box<Segment>>) {
        for segment in segments.into_iter().rev() {
            self.waiting.push_front(segment);
        }
    }

    /// The next segment; its slots are not checked yet.
    pub(super) fn front(&self) -> Option<&Segment> {
        self.waiting.front().map(|segment| &**segment)
    }

    /// Starts a batch. Queues the held segments again if the slots may have changed for them.
    pub(super) fn begin(&mut self, gate: &SlotGate) -> u64 {
        let batch = self.next_batch;
        self.next_batch += 1;
        self.in_flight.push_back(batch);
        let admission = gate.admission();
        if std::mem::replace(&mut self.held_checked, admission) != admission {
            while let Some((_, segment)) = self.held.pop_back() {
                self.waiting.push_front(segment);
            }
        }
        batch
    }

    /// Takes the first segment for a batch; `None`: it cannot run now, and was held back or
    /// delivered.
    pub(super) fn take(
        &mut self,
        batch: u64,
        gate: &SlotGate,
        deliveries: &mut Deliveries,
    ) -> Option<Box<Segment>> {
        let mut segment = self.waiting.pop_front()?;
        match gate.for_batch(&segment.request, batch) {
            SlotState::Served => return Some(segment),
            SlotState::Frozen => {
                let since = *segment.held_since.get_or_insert_with(Instant::now);
                self.held.push_back((since, segment));
            }
            SlotState::Foreign => {
                segment.response.outcome = Outcome::Moved;
                deliveries.deliver(segment);
            }
        }
        None
    }

    /// Called when a batch came back, or turned out to be empty.
    pub(super) fn completed(&mut self, batch: u64) {
        self.in_flight.retain(|other| *other != batch);
    }

    /// Whether every batch before number `batch` has come back.
    pub(super) fn all_completed_before(&self, batch: u64) -> bool {
        self.in_flight.front().is_none_or(|oldest| *oldest >= batch)
    }

    /// Batches that have begun and have not come back.
    pub(super) fn batches_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Number of the next batch.
    pub(super) fn next_batch(&self) -> u64 {
        self.next_batch
    }

    /// Checks the held segments again for the next batch, since a hold has ended.
    pub(super) fn recheck_held(&mut self) {
        self.held_checked = Admission::NONE;
    }

    /// Answers all waiting segments with an error; none of them was executed.
    pub(super) fn refuse(
        &mut self,
        error: &Reply<'_>,
        errors: &ErrorCounts,
        deliveries: &mut Deliveries,
    ) {
        for mut segment in self.waiting.drain(..) {
            segment.refuse(Outcome::Done, error, errors);
            deliveries.deliver(segment);
        }
    }

    /// Whether any segment is held back.
    pub(super) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns segments to the router: those held for too long or, if this node does not lead, all
    /// of them. None of them was executed.
    pub(super) fn return_segments(&mut self, leads: bool, deliveries: &mut Deliveries) {
        let mut deliver = |mut segment: Box<Segment>, outcome| {
            segment.response.outcome = outcome;
            segment.held_since = None;
            deliveries.deliver(segment);
        };
        let held = if leads { Outcome::Moved } else { Outcome::NotLeader };
        while let Some((since, _)) = self.held.front()
            && (!leads || since.elapsed() > HELD_MAX)
        {
            deliver(self.held.pop_front().expect("it has a front").1, held);
        }
        if !leads {
            self.waiting.drain(..).for_each(|segment| deliver(segment, Outcome::NotLeader));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster::migration::{MoveId, SlotSet, Step};
    use keyspace::Keyspace;
    use keyspace::slot::slot_of;

    use super::*;
    use crate::slots::Slots;

    const ID: MoveId = MoveId { migration: 1, number: 0, attempt: 0 };

    struct Fixture {
        queue: Queue,
        slots: Slots,
        keyspace: Arc<Keyspace>,
        deliveries: Deliveries,
    }

    impl Fixture {
        /// A shard that owns the slots of the tags `a` and `b`.
        fn new() -> Fixture {
            let (slots, keyspace) = (Slots::clustered(), Arc::new(Keyspace::new(1)));
            let deliveries = Deliveries::default();
            let mut fixture = Fixture { queue: Queue::default(), slots, keyspace, deliveries };
            fixture.step(Step::Claim { slots: set(&["a", "b"]) });
            fixture
        }

        fn step(&mut self, step: Step) {
            self.slots.apply(&step, 1, &self.keyspace);
        }

        fn submit(&mut self, lines: &[&str]) {
            let admission = self.slots.gate().admission();
            let segments = lines.iter().map(|line| {
                let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
                // As dispatch does while slots move.
                let admission = if *line == "flushall" { Admission::NONE } else { admission };
                let mut segment = Box::<Segment>::default();
                segment.request.admission = admission;
                segment.request.write(0, &args, false);
                segment
            });
            self.queue.extend(segments);
        }

        /// Holds writes back, as [`Batcher::hold_writes`](super::super::Batcher::hold_writes) does.
        fn hold(&mut self, tags: &[&str]) -> u64 {
            self.slots.gate().hold_writes(&set(tags), self.queue.next_batch())
        }

        fn release(&mut self, hold: u64) {
            self.slots.gate().release_writes(hold);
            self.queue.recheck_held();
        }

        /// Takes the next batch; returns its commands' first keys, and its number.
        fn take_batch(&mut self) -> (Vec<String>, u64) {
            let gate = self.slots.gate();
            let batch = self.queue.begin(gate);
            let mut taken = Vec::new();
            while self.queue.front().is_some() {
                if let Some(segment) = self.queue.take(batch, gate, &mut self.deliveries) {
                    let mut records = segment.request.writes.reader();
                    let record = records.next_record().unwrap().unwrap();
                    let keyspace::entry::Record::Command { args, .. } = record else { panic!() };
                    taken.push(String::from_utf8_lossy(args.get(1).unwrap_or(&args[0])).into());
                }
            }
            (taken, batch)
        }
    }

    fn set(tags: &[&str]) -> SlotSet {
        tags.iter().map(|tag| slot_of(tag.as_bytes())).collect()
    }

    #[test]
    fn segments_wait_while_writes_to_their_slots_are_held() {
        let mut fixture = Fixture::new();
        let hold = fixture.hold(&["a"]);
        fixture.submit(&["set a 1", "set b 1", "flushall", "mset {a}x 1 {a}y 2"]);
        assert_eq!(fixture.take_batch().0, ["b"]);
        fixture.submit(&["set b 2"]);
        assert_eq!(fixture.take_batch().0, ["b"], "held segments are not checked without a change");
        fixture.release(hold);
        assert_eq!(fixture.take_batch().0, ["a", "flushall", "{a}x"]);
        assert!(!fixture.queue.has_held());
    }

    #[test]
    fn segments_that_are_put_back_run_first() {
        let mut fixture = Fixture::new();
        fixture.submit(&["set {a}1 1", "set {a}2 1"]);
        let gate = fixture.slots.gate();
        let mut take = || fixture.queue.take(0, gate, &mut fixture.deliveries);
        let taken = vec![take().unwrap(), take().unwrap()];
        fixture.submit(&["set {a}3 1"]);
        fixture.queue.put_back(taken);
        assert_eq!(fixture.take_batch().0, ["{a}1", "{a}2", "{a}3"]);
    }

    #[test]
    fn segments_wait_while_their_slots_are_frozen() {
        let mut fixture = Fixture::new();
        fixture.step(Step::Export { id: ID, slots: set(&["a"]), to: 1 });
        fixture.submit(&["set a 1"]);
        fixture.step(Step::Freeze { id: ID });
        fixture.submit(&["set b 1", "flushall"]);
        assert_eq!(fixture.take_batch().0, ["b"]);
        fixture.step(Step::Cancel { id: ID });
        assert_eq!(fixture.take_batch().0, ["a", "flushall"]);
    }

    #[test]
    fn checking_a_held_segment_again_does_not_extend_its_time() {
        let mut fixture = Fixture::new();
        fixture.hold(&["a"]);
        fixture.submit(&["set a 1"]);
        fixture.take_batch();
        let since = fixture.queue.held[0].0;
        // Another slot's step changes the generation.
        fixture.step(Step::Export { id: ID, slots: set(&["b"]), to: 1 });
        fixture.step(Step::Freeze { id: ID });
        fixture.take_batch();
        assert_eq!(fixture.queue.held[0].0, since);
    }

    #[test]
    fn segments_of_released_slots_are_not_executed_here() {
        let mut fixture = Fixture::new();
        fixture.step(Step::Export { id: ID, slots: set(&["a"]), to: 1 });
        let hold = fixture.hold(&["a"]);
        fixture.submit(&["set a 1", "set b 1"]);
        assert_eq!(fixture.take_batch().0, ["b"]);
        fixture.step(Step::Freeze { id: ID });
        fixture.step(Step::Release { id: ID });
        fixture.release(hold);
        fixture.submit(&["set b 2"]);
        assert_eq!(fixture.take_batch().0, ["b"]);
        assert!(!fixture.queue.has_held(), "it was returned to the router");
    }

    #[test]
    fn a_hold_takes_effect_when_all_earlier_batches_have_come_back() {
        let mut fixture = Fixture::new();
        fixture.submit(&["set a 1"]);
        let (_, first) = fixture.take_batch();
        let (_, second) = fixture.take_batch();
        let next_batch = fixture.queue.next_batch();
        let (_, third) = fixture.take_batch();
        assert!(!fixture.queue.all_completed_before(next_batch));
        fixture.queue.completed(second);
        assert!(!fixture.queue.all_completed_before(next_batch));
        fixture.queue.completed(first);
        assert!(fixture.queue.all_completed_before(next_batch), "batch {third} cannot touch them");
    }

    #[test]
    fn a_node_that_lost_leadership_holds_no_segments() {
        let mut fixture = Fixture::new();
        fixture.hold(&["a"]);
        fixture.submit(&["set a 1"]);
        fixture.take_batch();
        fixture.queue.return_segments(true, &mut fixture.deliveries);
        assert!(fixture.queue.has_held());
        fixture.queue.return_segments(false, &mut fixture.deliveries);
        assert!(!fixture.queue.has_held());
    }
}
