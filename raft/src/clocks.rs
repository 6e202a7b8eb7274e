//! The wall clocks of a group's replicas, and the time that they agree on. Decision 0034.
//!
//! Answers to heartbeats and votes contain the sender's wall clock, and a leader passes on what it knows. A clock is
//! remembered as its *offset* from this machine's monotonic clock, so a reading stays valid when its node is gone, and
//! when this node's own wall clock jumps.
//!
//! The agreed time is the median of the voters' clocks. A node whose clock is close to that uses its own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::{NodeId, pb, uptime};

/// Clocks that are closer than this agree. NTP keeps them within milliseconds; the rest is for slow messages.
pub const CLOCK_TOLERANCE_MS: u64 = 1_000;

/// A reading is off by up to half the round trip, so a slower answer says nothing.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(CLOCK_TOLERANCE_MS / 2);

/// A clock whose readings differ by less than this did not jump.
const JITTER_MS: u64 = 100;

/// Heartbeats that waited in the socket of a stopped process arrive at once, and show clocks that seem late. So a
/// clock that the leader passes on counts only if it is the same after this long.
const CONFIRMED_AFTER_MS: i64 = 2 * JITTER_MS as i64;

/// Far from every offset: the agreed time has to be determined again.
const UNDECIDED: i64 = i64::MIN;

/// A wall clock minus this machine's monotonic clock, in milliseconds.
type Offset = i64;

/// What a replica knows of the other replicas' wall clocks.
#[derive(Debug)]
pub(crate) struct Clocks {
    own: NodeId,
    /// The last median, so that a node with a good clock takes no lock. Changed only while `state` is locked.
    agreed: AtomicI64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    others: BTreeMap<NodeId, Offset>,
    /// What the leader has passed on and is not confirmed yet, and since when.
    passed_on: BTreeMap<NodeId, (Offset, i64)>,
    /// The last median on which at least two clocks agreed.
    confirmed: Option<Offset>,
}

fn uptime_ms() -> i64 {
    i64::try_from(uptime().as_millis()).unwrap_or(i64::MAX)
}

fn offset(unix_ms: u64, uptime_ms: i64) -> Offset {
    i64::try_from(unix_ms).unwrap_or(i64::MAX).saturating_sub(uptime_ms)
}

fn unix_ms(offset: Offset, uptime_ms: i64) -> u64 {
    u64::try_from(offset.saturating_add(uptime_ms)).unwrap_or(0)
}

fn agree(one: Offset, other: Offset) -> bool {
    one.abs_diff(other) <= CLOCK_TOLERANCE_MS
}

impl Clocks {
    pub(crate) fn new(own: NodeId) -> Clocks {
        Clocks { own, agreed: AtomicI64::new(UNDECIDED), state: Mutex::default() }
    }

    /// The agreed time. `own_ms` is this node's, `log_ms` that of the last entry.
    pub(crate) fn agreed_ms(
        &self,
        own_ms: u64,
        log_ms: u64,
        voters: impl FnOnce() -> Vec<NodeId>,
    ) -> u64 {
        let uptime_ms = uptime_ms();
        let own = offset(own_ms, uptime_ms);
        if agree(own, self.agreed.load(Ordering::Relaxed)) {
            return own_ms;
        }
        let voters = voters();
        let mut state = self.state.lock();
        let others = voters.iter().filter_map(|node| state.others.get(node));
        let all: Vec<Offset> = others.copied().chain([own]).collect();
        let agreed = median(all.clone(), state.confirmed, offset(log_ms, uptime_ms));
        if all.iter().filter(|clock| agree(**clock, agreed)).count() > 1 {
            state.confirmed = Some(agreed);
        }
        self.agreed.store(agreed, Ordering::Relaxed);
        if agree(own, agreed) { own_ms } else { unix_ms(agreed, uptime_ms) }
    }

    /// Records the clock in a node's answer to a call that was sent at this [`uptime`].
    pub(crate) fn answered(&self, node: NodeId, unix_ms: Option<u64>, asked_at: Duration) {
        let round_trip = uptime().saturating_sub(asked_at);
        let Some(unix_ms) = unix_ms.filter(|_| round_trip <= ROUND_TRIP_MAX) else { return };
        let read_at_ms = uptime_ms() - round_trip.as_millis() as i64 / 2;
        self.record(&mut self.state.lock(), node, offset(unix_ms, read_at_ms));
    }

    /// All known clocks, for a heartbeat.
    pub(crate) fn to_pass_on(&self) -> Vec<pb::WallClock> {
        let (state, now_ms) = (self.state.lock(), uptime_ms());
        let others = state.others.iter().map(|(node, clock)| (*node, unix_ms(*clock, now_ms)));
        let all = others.chain([(self.own, base::unix_ms())]);
        all.map(|(node, unix_ms)| pb::WallClock { node, unix_ms }).collect()
    }

    /// Takes the clocks in a leader's heartbeat.
    pub(crate) fn passed_on(&self, clocks: &[pb::WallClock]) {
        let (mut state, now_ms) = (self.state.lock(), uptime_ms());
        for clock in clocks.iter().filter(|clock| clock.node != self.own) {
            let read = offset(clock.unix_ms, now_ms);
            let (first, since_ms) = *state.passed_on.entry(clock.node).or_insert((read, now_ms));
            if first.abs_diff(read) > JITTER_MS {
                state.passed_on.insert(clock.node, (read, now_ms));
            } else if now_ms - since_ms >= CONFIRMED_AFTER_MS {
                self.record(&mut state, clock.node, read);
            }
        }
    }

    /// Forgets the clocks of nodes that have left the group.
    pub(crate) fn keep_only(&self, members: &[NodeId]) {
        let mut state = self.state.lock();
        state.others.retain(|node, _| members.contains(node));
        state.passed_on.retain(|node, _| members.contains(node));
        self.agreed.store(UNDECIDED, Ordering::Relaxed);
    }

    fn record(&self, state: &mut State, node: NodeId, clock: Offset) {
        if state.others.get(&node).is_none_or(|known| known.abs_diff(clock) > JITTER_MS) {
            state.others.insert(node, clock);
            self.agreed.store(UNDECIDED, Ordering::Relaxed);
        }
    }
}

/// The median clock. Of two middle clocks, the one closer to the last `confirmed` time wins. Without such a time the
/// earlier one wins, since an expired key is lost for good, unless it is before the time of the `log`.
fn median(mut clocks: Vec<Offset>, confirmed: Option<Offset>, log: Offset) -> Offset {
    clocks.sort_unstable();
    let (earlier, later) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
    let is_later_better = match confirmed {
        Some(confirmed) => later.abs_diff(confirmed) < earlier.abs_diff(confirmed),
        None => earlier < log && later.abs_diff(log) < earlier.abs_diff(log),
    };
    if is_later_better { later } else { earlier }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 365 * 24 * 3_600_000;

    #[test]
    fn one_wrong_clock_does_not_decide() {
        for wrong in [YEAR_MS, -YEAR_MS] {
            assert_eq!(median(vec![wrong, 0, 0], None, -5_000), 0);
            assert_eq!(median(vec![wrong, 0], Some(3), -5_000), 0, "the third node is gone");
            assert_eq!(median(vec![wrong, 0], None, -5_000), 0, "and the others have restarted");
        }
        assert_eq!(median(vec![YEAR_MS, 0], None, -9 * YEAR_MS), 0, "the log is old");
        assert_eq!(median(vec![YEAR_MS], Some(0), 0), YEAR_MS, "there is no other");
    }

    #[test]
    fn a_node_uses_its_own_clock_unless_it_is_outvoted() {
        let clocks = Clocks::new(1);
        let ahead_ms = || {
            clocks.agreed_ms(base::unix_ms(), 0, || vec![1, 2, 3]) as i64 - base::unix_ms() as i64
        };
        let answers = |node, by_ms: i64| {
            clocks.answered(node, base::unix_ms().checked_add_signed(by_ms), uptime());
        };
        answers(2, 0);
        answers(3, YEAR_MS);
        answers(4, YEAR_MS);
        assert!(agree(ahead_ms(), 0), "node 4 does not vote");
        answers(2, YEAR_MS);
        assert!(agree(ahead_ms(), YEAR_MS));
        clocks.keep_only(&[1]);
        assert!(agree(ahead_ms(), 0));
    }

    #[test]
    fn heartbeats_that_have_waited_do_not_set_the_time() {
        let clocks = Clocks::new(1);
        for late_ms in [9_000, 9_000, 8_000] {
            let unix_ms = base::unix_ms() - late_ms;
            clocks.passed_on(&[2, 3].map(|node| pb::WallClock { node, unix_ms }));
        }
        assert!(clocks.state.lock().others.is_empty());
    }
}
