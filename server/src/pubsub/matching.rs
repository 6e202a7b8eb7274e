//! Limits the time for matching channels with patterns, and keeps it off Raft's thread.
//!
//! Clients choose both, and the time can be the product of their lengths. Locks are held meanwhile that the exchange
//! with other processes needs, so a thread of its own would not be enough.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use base::long_work;
use keyspace::glob;
use parking_lot::Mutex;
use raft::uptime;

/// The steps that each comparison has whatever the others take, which is enough for usual names.
const OWN_STEPS: usize = 256;

/// What all comparisons of one [`Effort::matcher`] share beyond that. A step takes about two nanoseconds.
const SHARED_STEPS_MAX: usize = 16 << 20;

/// What it costs to get to the next pattern or name.
const VISIT_STEPS: usize = 8;

/// After so many steps in all, another thread takes over the other tasks of this one.
const UNINTERRUPTED_STEPS_MAX: usize = 2 << 20;

/// A single message that takes so many is slow. Those that follow within this time are assumed to be so too.
const SLOW_STEPS: usize = 512 << 10;
const SLOW_MS: u64 = 1000;

/// Channels and patterns up to this length do not wait behind longer ones.
const SHORT_BYTES_MAX: usize = 1024;

/// What the matching in one process has cost lately.
#[derive(Default)]
pub(super) struct Matching {
    /// Since a thread was last handed over.
    steps: AtomicUsize,
    /// The [`uptime`] in milliseconds until which messages count as slow; 0: they do not.
    slow_until_ms: AtomicU64,
    /// For short names, and for long ones.
    turns: [Mutex<()>; 2],
}

/// The steps for one message or command.
#[derive(Default)]
pub(super) struct Effort(Cell<usize>);

impl Effort {
    /// Compares patterns with channels. `None`: that takes too long, with what it has compared before.
    pub(super) fn matcher(&self) -> impl FnMut(&[u8], &[u8]) -> Option<bool> {
        let mut shared_steps = SHARED_STEPS_MAX;
        move |pattern, channel| {
            let mut steps = 0;
            let is_match = glob::matches_counted(pattern, channel, |more| {
                steps += more;
                if steps <= OWN_STEPS + shared_steps { Ok(()) } else { Err(()) }
            });
            shared_steps = shared_steps.saturating_sub(steps.saturating_sub(OWN_STEPS));
            self.0.set(self.0.get() + VISIT_STEPS + steps);
            is_match.ok()
        }
    }
}

impl Matching {
    /// Runs work that matches. Its caller must hold no lock that Raft's thread needs.
    pub(super) fn run<T>(&self, work: impl FnOnce(&Effort) -> T) -> T {
        if self.is_slow() { long_work::run(|| self.count(work)) } else { self.count(work) }
    }

    /// The same for work that locks the links, and compares `name` with those of subscribers. Slow messages take turns,
    /// so that Raft's thread waits for few.
    pub(super) fn run_in_turn<T>(&self, name: &[u8], work: impl FnOnce(&Effort) -> T) -> T {
        if !self.is_slow() {
            return self.count(work);
        }
        long_work::run(|| {
            let _turn = self.turns[usize::from(name.len() > SHORT_BYTES_MAX)].lock();
            self.count(work)
        })
    }

    fn count<T>(&self, work: impl FnOnce(&Effort) -> T) -> T {
        let effort = Effort::default();
        let (result, steps) = (work(&effort), effort.0.get());
        if steps >= SLOW_STEPS {
            self.slow_until_ms.store(uptime_ms() + SLOW_MS, Relaxed);
        } else if steps > 0 && self.steps.fetch_add(steps, Relaxed) >= UNINTERRUPTED_STEPS_MAX {
            self.steps.store(0, Relaxed);
            long_work::hand_over();
        }
        result
    }

    fn is_slow(&self) -> bool {
        match self.slow_until_ms.load(Relaxed) {
            0 => false,
            until_ms if until_ms > uptime_ms() => true,
            // It fails if another message has just been slow.
            until_ms => self.slow_until_ms.compare_exchange(until_ms, 0, Relaxed, Relaxed).is_err(),
        }
    }
}

fn uptime_ms() -> u64 {
    uptime().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_that_takes_too_long_leaves_the_usual_ones_their_steps() {
        let (matching, channel) = (Matching::default(), vec![b'a'; 100_000]);
        let endless = [&b"*"[..], &[b'?'; 50_000], b"b*"].concat();
        let found = matching.run(|effort| {
            let mut matches = effort.matcher();
            [&b"*b*"[..], &endless, b"*a", b"a*b"].map(|pattern| matches(pattern, &channel))
        });
        assert_eq!(found, [Some(false), None, Some(true), Some(false)]);
        assert!(matching.slow_until_ms.load(Relaxed) > 0);
    }
}
