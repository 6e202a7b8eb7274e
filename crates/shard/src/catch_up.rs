//! The order in which the replicas of a process catch up, when its memory is too little for them to do so at once.
//!
//! After an absence, one shard may have shrunk and another have grown into its room. So a replica grows beyond its
//! share of the free memory only when those that grow less, or shrink, have caught up. The one that grows least never
//! waits.

use std::time::Duration;

use memory::Backlog;
use raft::Group;

/// A leader begins to send what a replica lacks within this time of their first contact.
const CONTACT_MAX: Duration = Duration::from_secs(2);

/// After a longer time without a sample, the process was frozen.
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(3);

/// Nobody waits for a replica that has not got anywhere for this long, such as one of a shard without a leader.
const STUCK_MAX: Duration = Duration::from_secs(30);

/// Nobody waits for less growth than this.
const GROWTH_BYTES_MIN: i64 = 8 << 20;

/// What a replica knows at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    at: Duration,
    has_leader: bool,
    receives_snapshot: bool,
    applied: u64,
    committed: u64,
    bytes: u64,
}

impl Sample {
    pub(crate) fn of(group: &Group) -> Sample {
        let (lag, applied) = (group.lag(), group.applied());
        Sample {
            at: raft::uptime(),
            has_leader: group.leads() || group.hears_leader(),
            receives_snapshot: group.receives_snapshot(),
            applied,
            committed: applied + lag,
            bytes: group.machine_bytes(),
        }
    }
}

/// Follows whether a replica is behind its shard.
#[derive(Default)]
pub(crate) struct CatchUp {
    last: Option<Sample>,
    /// `None`: it has caught up, or has had no sample.
    behind: Option<Behind>,
}

struct Behind {
    /// Its size when it fell behind.
    base_bytes: u64,
    /// When it last had no leader, and when it last got anywhere.
    alone_at: Duration,
    moved_at: Duration,
    /// It has caught up when it has applied this entry; `None`: it has yet to learn of one.
    target: Option<u64>,
}

impl CatchUp {
    /// Takes the next sample.
    pub(crate) fn note(&mut self, sample: Sample) {
        let (last, now) = (self.last.replace(sample), sample.at);
        let was_away = last.is_none_or(|last| now.saturating_sub(last.at) > SAMPLE_INTERVAL_MAX);
        if was_away || !sample.has_leader || sample.receives_snapshot {
            let new =
                Behind { base_bytes: sample.bytes, alone_at: now, moved_at: now, target: None };
            let behind = self.behind.get_or_insert(new);
            behind.target = None;
            if was_away || !sample.has_leader {
                behind.alone_at = now;
            }
        }
        let Some(behind) = &mut self.behind else { return };
        if sample.receives_snapshot || last.is_some_and(|last| last.applied != sample.applied) {
            behind.moved_at = now;
        }
        let knows_all =
            !sample.receives_snapshot && now.saturating_sub(behind.alone_at) >= CONTACT_MAX;
        if knows_all && sample.applied >= *behind.target.get_or_insert(sample.committed) {
            self.behind = None;
        }
    }

    /// Its backlog, if it is going to have `expected_bytes`.
    pub(crate) fn backlog(&self, expected_bytes: impl FnOnce() -> u64) -> Option<Backlog> {
        let (behind, last) = (self.behind.as_ref()?, self.last?);
        Some(Backlog {
            growth_bytes: expected_bytes() as i64 - behind.base_bytes as i64,
            is_moving: last.at.saturating_sub(behind.moved_at) < STUCK_MAX,
            is_loading: false,
        })
    }

    /// The size up to which it may take data in beside the backlogs of the `others`, if each has `share_bytes` of the
    /// free memory.
    pub(crate) fn bytes_max(
        &self,
        others: impl Iterator<Item = Backlog>,
        share_bytes: usize,
    ) -> Option<u64> {
        let (behind, last) = (self.behind.as_ref()?, self.last?);
        // After a long partition, the others may find their leaders a moment later.
        let is_patient = last.at.saturating_sub(behind.alone_at) < STUCK_MAX;
        let mut is_any_loading = false;
        let others = others.inspect(|other| is_any_loading |= other.is_loading);
        let awaited = others.filter(|other| other.is_moving || is_patient);
        let least = awaited.map(|other| other.growth_bytes).min()?.max(GROWTH_BYTES_MIN);
        let fitting =
            if is_any_loading { 0 } else { last.bytes.saturating_add(share_bytes as u64) };
        Some((behind.base_bytes + least as u64).max(fitting))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn sample(second: u64, applied: u64, committed: u64) -> Sample {
        let at = Duration::from_secs(second);
        Sample {
            at,
            has_leader: true,
            receives_snapshot: false,
            applied,
            committed,
            bytes: 100 * MB,
        }
    }

    #[test]
    fn a_replica_catches_up_although_its_shard_goes_on() {
        let mut catch_up = CatchUp::default();
        let is_behind = |(second, applied, committed)| {
            catch_up.note(sample(second, applied, committed));
            catch_up.backlog(|| 0).is_some()
        };
        let samples =
            [(0, 5, 5), (1, 5, 5), (2, 5, 90), (3, 80, 95), (4, 92, 99), (5, 93, 99), (60, 93, 99)];
        assert_eq!(samples.map(is_behind), [true, true, true, true, false, false, true]);
    }

    #[test]
    fn a_replica_waits_for_those_that_grow_less_unless_they_are_stuck() {
        let mut catch_up = CatchUp::default();
        let mb_max = |catch_up: &CatchUp, mb: i64, is_moving| {
            let other = Backlog { growth_bytes: mb << 20, is_moving, is_loading: false };
            catch_up.bytes_max([other].into_iter(), 20 << 20).map(|bytes| bytes / MB)
        };
        catch_up.note(sample(0, 5, 90));
        assert_eq!([-500, 300].map(|mb| mb_max(&catch_up, mb, false)), [Some(120), Some(400)]);
        let loading = Backlog { growth_bytes: 0, is_moving: true, is_loading: true };
        assert_eq!(catch_up.bytes_max([loading].into_iter(), 900 << 20), Some(108 * MB));
        (1..=30).for_each(|second| catch_up.note(sample(second, 5, 90)));
        assert_eq!([true, false].map(|moves| mb_max(&catch_up, 0, moves)), [Some(120), None]);
    }
}
