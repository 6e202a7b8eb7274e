//! The order in which the replicas of a process catch up, so that they need no more memory than their shards have had.
//!
//! During an absence, one shard may have shrunk and another have grown into its room. So the replicas follow the order
//! of time: only the one with the oldest entry grows freely, and the others by one step. A snapshot comes first if it
//! is smaller than its replica, and otherwise last. While a replica frees what it has dropped, all others wait.

use std::time::Duration;

use memory::{Backlog, Plan};
use raft::Group;

/// A leader begins to send what a replica lacks within this time of their first contact.
const CONTACT_MAX: Duration = Duration::from_secs(2);

/// A replica that was frozen or had no leader for longer than this may be far behind.
const ABSENCE_MAX: Duration = Duration::from_secs(3);

/// Nobody waits for a replica that has not got anywhere for this long, such as one of a shard without a leader.
const STUCK_MAX: Duration = Duration::from_secs(30);

/// Dropped data leave the process within this time, or not at all.
const FREEING_MAX: Duration = Duration::from_secs(5);

/// The least that a replica may grow out of its turn.
const STEP_BYTES_MIN: usize = 8 << 20;

/// What a replica knows at one moment.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sample {
    at: Duration,
    has_leader: bool,
    /// The size of the snapshot that is arriving.
    snapshot_bytes: Option<u64>,
    applied: u64,
    /// The time of that entry.
    applied_ms: u64,
    committed: u64,
    bytes: u64,
    /// By how much it has been larger since its checkpoint; 0 if it cannot make one.
    shrunk_bytes: u64,
}

impl Sample {
    pub(crate) fn of(group: &Group, applied_ms: u64) -> Sample {
        let (lag, applied) = (group.lag(), group.applied());
        Sample {
            at: raft::uptime(),
            has_leader: group.leads() || group.hears_leader(),
            snapshot_bytes: group.arriving_snapshot_bytes(),
            applied,
            applied_ms,
            committed: applied + lag,
            bytes: group.machine_bytes(),
            shrunk_bytes: if group.disk_room().is_full { 0 } else { group.shrunk_bytes() },
        }
    }

    fn has_smaller_snapshot(&self) -> bool {
        self.snapshot_bytes.is_some_and(|bytes| bytes < self.bytes)
    }

    fn position_ms(&self) -> u64 {
        if self.snapshot_bytes.is_some() { u64::MAX } else { self.applied_ms }
    }
}

/// What the process allows a replica that catches up.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    /// So much growth, or dropped data, are in nobody's way.
    step_bytes: u64,
    /// Whether the process is larger than its data and clients explain.
    has_garbage: bool,
}

impl Allowance {
    pub(crate) fn of(plan: &Plan) -> Allowance {
        Allowance {
            step_bytes: (plan.slack_bytes() / plan.replicas).max(STEP_BYTES_MIN) as u64,
            has_garbage: plan.transient_bytes > plan.slack_bytes(),
        }
    }
}

/// What such a replica has to do.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Orders {
    /// The size up to which it may take data in; `None`: any.
    pub(crate) bytes_max: Option<u64>,
    /// Others wait for a checkpoint of it: the last one may hold dropped data, and a restart would load them.
    pub(crate) needs_checkpoint: bool,
}

/// Follows whether a replica is behind its shard.
#[derive(Default)]
pub(crate) struct CatchUp {
    last: Sample,
    /// When it last had a leader.
    led_at: Option<Duration>,
    /// `None`: it has caught up, or has had no sample.
    behind: Option<Behind>,
}

#[derive(Default)]
struct Behind {
    /// Its size when it fell behind, or when it last had its turn.
    base_bytes: u64,
    /// When it last had no leader, and when it last got anywhere or had to wait.
    alone_at: Duration,
    moved_at: Duration,
    /// It has caught up when it has applied this entry; `None`: it has yet to learn of one.
    target: Option<u64>,
    /// When it last was seen to hold data that it is dropping, unless they have left the process since.
    dropping_at: Option<Duration>,
    /// It has reached its target and needed no checkpoint. A shard that shrinks all the time must not stop the others.
    is_saved: bool,
}

impl CatchUp {
    /// Takes the next sample.
    pub(crate) fn note(&mut self, sample: Sample) {
        let (last, now) = (std::mem::replace(&mut self.last, sample), sample.at);
        let was_away = self.led_at.is_none_or(|at| now.saturating_sub(at) > ABSENCE_MAX);
        self.led_at = sample.has_leader.then_some(now).or(self.led_at);
        let receives_snapshot = sample.snapshot_bytes.is_some();
        if was_away || receives_snapshot {
            let new = Behind { base_bytes: sample.bytes, moved_at: now, ..Behind::default() };
            let behind = self.behind.get_or_insert(new);
            (behind.target, behind.is_saved) = (None, false);
        }
        let Some(behind) = &mut self.behind else { return };
        if was_away || !sample.has_leader {
            behind.alone_at = now;
        }
        if receives_snapshot || last.applied != sample.applied {
            behind.moved_at = now;
        }
        if sample.has_smaller_snapshot() {
            behind.dropping_at = Some(now);
        }
        if !receives_snapshot && now.saturating_sub(behind.alone_at) >= CONTACT_MAX {
            behind.target.get_or_insert(sample.committed);
        }
    }

    /// What the other replicas have to know, as of that sample.
    pub(crate) fn backlog(&self) -> Option<Backlog> {
        let behind = self.behind.as_ref()?;
        let is_dropping = behind.dropping_at.is_some();
        Some(Backlog {
            position_ms: Some(self.last.position_ms()).filter(|_| !is_dropping),
            is_moving: is_dropping || self.last.at.saturating_sub(behind.moved_at) < STUCK_MAX,
        })
    }

    /// Decides how it goes on beside the backlogs of the `others`.
    pub(crate) fn follow(
        &mut self,
        others: impl Iterator<Item = Backlog>,
        Allowance { step_bytes, has_garbage }: Allowance,
    ) -> Orders {
        let (last, now) = (self.last, self.last.at);
        let Some(behind) = &mut self.behind else { return Orders::default() };
        // After a long partition, the others may find their leaders a moment later.
        let is_patient = now.saturating_sub(behind.alone_at) < STUCK_MAX;
        let awaited = others.filter(|other| other.is_moving || is_patient);
        let oldest = awaited.map(|other| other.position_ms).min();

        let needs_checkpoint =
            oldest.is_some() && last.shrunk_bytes > step_bytes && !behind.is_saved;
        behind.is_saved = !needs_checkpoint && behind.target.is_some_and(|it| last.applied >= it);
        let is_leaving = |at: &Duration| *at == now || (has_garbage && now - *at < FREEING_MAX);
        behind.dropping_at =
            if needs_checkpoint { Some(now) } else { behind.dropping_at.filter(is_leaving) };
        if behind.is_saved && behind.dropping_at.is_none() {
            self.behind = None;
            return Orders::default();
        }

        let has_turn = oldest.is_none_or(|oldest| Some(last.position_ms()) <= oldest);
        if has_turn {
            behind.base_bytes = last.bytes;
        } else if last.has_leader {
            behind.moved_at = now;
        }
        let is_free = oldest.is_none()
            || last.has_smaller_snapshot()
            || (has_turn && last.snapshot_bytes.is_some());
        Orders { bytes_max: (!is_free).then_some(behind.base_bytes + step_bytes), needs_checkpoint }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const ALLOWANCE: Allowance = Allowance { step_bytes: 10 * MB, has_garbage: false };

    /// Of a replica with 100 MB, whose last entry has the time 50.
    fn sample(second: u64, applied: u64, committed: u64) -> Sample {
        let (at, bytes) = (Duration::from_secs(second), 100 * MB);
        let replica = Sample { has_leader: true, applied_ms: 50, bytes, ..Sample::default() };
        Sample { at, applied, committed, ..replica }
    }

    fn at(position_ms: u64) -> Backlog {
        Backlog { position_ms: Some(position_ms), is_moving: true }
    }

    /// The size to which it may grow after a sample.
    fn mb_max(catch_up: &mut CatchUp, sample: Sample, other: Backlog) -> Option<u64> {
        catch_up.note(sample);
        catch_up.follow([other].into_iter(), ALLOWANCE).bytes_max.map(|bytes| bytes / MB)
    }

    #[test]
    fn a_replica_catches_up_although_its_shard_goes_on() {
        let mut catch_up = CatchUp::default();
        let is_behind = |(second, applied, committed)| {
            mb_max(&mut catch_up, sample(second, applied, committed), at(0)).is_some()
        };
        let samples =
            [(0, 5, 5), (1, 5, 5), (2, 5, 90), (3, 80, 95), (4, 92, 99), (5, 93, 99), (60, 93, 99)];
        assert_eq!(samples.map(is_behind), [true, true, true, true, false, false, true]);
    }

    #[test]
    fn an_election_is_no_absence() {
        let mut catch_up = CatchUp::default();
        let is_behind = |second| {
            let sample = Sample { has_leader: second < 4, ..sample(second, 5, 5) };
            mb_max(&mut catch_up, sample, at(0)).is_some()
        };
        assert_eq!([0, 3, 4, 5, 7].map(is_behind), [true, false, false, false, true]);
    }

    #[test]
    fn only_the_replica_with_the_oldest_entry_grows_by_more_than_a_step() {
        let mut catch_up = CatchUp::default();
        let limit = |(mb, other)| {
            mb_max(&mut catch_up, Sample { bytes: mb * MB, ..sample(0, 5, 90) }, at(other))
        };
        let limits = [(100, 40), (109, 49), (109, 50), (118, 60), (125, 40)].map(limit);
        assert_eq!(limits, [110, 110, 119, 128, 128].map(Some));
    }

    #[test]
    fn a_smaller_snapshot_comes_first_and_a_larger_one_last() {
        let with = |mb, other| {
            let (mut catch_up, snapshot_bytes) = (CatchUp::default(), Some(mb * MB));
            let limit = mb_max(&mut catch_up, Sample { snapshot_bytes, ..sample(0, 5, 90) }, other);
            (limit, catch_up.backlog().map(|backlog| backlog.position_ms))
        };
        assert_eq!(with(20, Backlog { position_ms: None, is_moving: true }), (None, Some(None)));
        assert_eq!(with(500, at(9000)), (Some(110), Some(Some(u64::MAX))));
        assert_eq!(with(500, at(u64::MAX)).0, None);
    }

    #[test]
    fn nobody_waits_for_a_replica_that_is_stuck() {
        let (mut catch_up, stuck) = (CatchUp::default(), Backlog { is_moving: false, ..at(0) });
        let waits = |second: &u64| mb_max(&mut catch_up, sample(*second, 5, 90), stuck).is_some();
        assert_eq!((0..100).take_while(waits).count(), 30);
    }

    #[test]
    fn others_wait_until_dropped_data_have_left_the_checkpoint_and_the_process() {
        let seconds_awaited = |checkpoint_at: u64, freed_at: u64| {
            let mut catch_up = CatchUp::default();
            let is_awaited = |second: &u64| {
                // It shrinks again right after that checkpoint.
                let shrunk_bytes = if *second == checkpoint_at { 0 } else { 200 * MB };
                catch_up.note(Sample { shrunk_bytes, ..sample(*second, 90, 90) });
                let allowance = Allowance { has_garbage: *second < freed_at, ..ALLOWANCE };
                let orders = catch_up.follow([at(60)].into_iter(), allowance);
                assert_eq!(orders.needs_checkpoint, *second < checkpoint_at);
                catch_up.backlog().is_some_and(|it| it.position_ms.is_none() && it.is_moving)
            };
            (0..1000).take_while(is_awaited).count()
        };
        assert_eq!([0, 102, 1000].map(|freed_at| seconds_awaited(100, freed_at)), [100, 102, 104]);
    }
}
