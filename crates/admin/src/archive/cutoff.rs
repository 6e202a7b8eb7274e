//! Decides which entries of a shard's log were written before a moment, also if its clock has jumped.
//!
//! An entry whose timestamp is out of order is treated as written together with the next entry that is in order.

use archive::{CLOCKS_DIFFER_MS, Plan};

/// Limit of the entries buffered while waiting for one that is in order. Beyond it, they count as later than the
/// moment.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// Takes a log's entries in order, and returns those that belong to the moment.
pub(super) struct Cutoff<T> {
    at_ms: u64,
    /// The entries up to this one belong to it.
    certain: u64,
    /// The time of the last entry that was in order.
    reached_ms: u64,
    /// The time of the first entry that waits, if it is after the moment.
    later_ms: Option<u64>,
    waiting: Vec<T>,
    waiting_bytes: usize,
}

impl<T> Cutoff<T> {
    pub(super) fn new(plan: &Plan, at_ms: u64) -> Cutoff<T> {
        let (certain, reached_ms) = (plan.certain, plan.certain_ms);
        Cutoff { at_ms, certain, reached_ms, later_ms: None, waiting: Vec::new(), waiting_bytes: 0 }
    }

    /// Takes the next entry, with its index, time and size. Returns the entries to apply now; `None`: the cutoff is
    /// reached.
    pub(super) fn take(
        &mut self,
        entry: T,
        index: u64,
        time_ms: Option<u64>,
        bytes: usize,
    ) -> Option<std::vec::Drain<'_, T>> {
        self.waiting.push(entry);
        self.waiting_bytes += bytes + size_of::<T>();
        let belongs = match time_ms {
            _ if index <= self.certain => true,
            None => self.waiting.len() == 1,
            Some(ms) if ms > self.at_ms => {
                self.later_ms.get_or_insert(ms);
                false
            }
            Some(ms) => {
                let is_behind = ms + CLOCKS_DIFFER_MS < self.reached_ms;
                // The clock of the next leader may be a little behind.
                let was_ahead =
                    self.later_ms.is_none_or(|later_ms| later_ms > ms + CLOCKS_DIFFER_MS);
                self.reached_ms = self.reached_ms.max(ms);
                !is_behind && was_ahead
            }
        };
        if belongs {
            (self.later_ms, self.waiting_bytes) = (None, 0);
            return Some(self.waiting.drain(..));
        }
        (self.waiting_bytes <= WAITING_BYTES_MAX).then(|| self.waiting.drain(..0))
    }
}

#[cfg(test)]
mod tests {
    use archive::TimelineId;

    use super::*;

    /// How many entries with these times in seconds belong to second 100, of which the first is certain.
    fn applied(seconds: &[u64]) -> usize {
        let (checkpoints, logs) = (Vec::new(), Vec::new());
        let plan = Plan {
            timeline: TimelineId::default(),
            checkpoints,
            logs,
            certain: 0,
            certain_ms: 90_000,
        };
        let mut cutoff = Cutoff::new(&plan, 100_000);
        let take =
            |(index, at): (u64, &u64)| cutoff.take((), index, Some(at * 1_000), 0).unwrap().count();
        (0..).zip(seconds).map(take).sum()
    }

    #[test]
    fn an_entry_of_a_wrong_clock_counts_as_written_with_the_next_right_one() {
        assert_eq!(applied(&[9_999, 95, 100, 101, 102]), 3);
        assert_eq!(applied(&[90, 95, 3_700, 3_701, 97, 101]), 5, "ahead for a moment");
        assert_eq!(applied(&[90, 95, 3_700, 101]), 2);
        assert_eq!(applied(&[90, 95, 5, 97, 6, 101]), 4, "behind for a moment");
        assert_eq!(applied(&[90, 101, 100]), 1, "another leader");
    }
}
