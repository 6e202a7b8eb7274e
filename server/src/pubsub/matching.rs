//! Limits the time for matching channels with patterns, and keeps it off Raft's thread.
//!
//! Clients choose both, and the time can be the product of their lengths. A thread of its own is not enough for that,
//! since Raft's thread needs the locks of the subscribers. So a slow message has its costly patterns decided first.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use base::long_work;
use keyspace::glob;
use parking_lot::Mutex;
use raft::uptime;

/// The steps that each comparison has whatever the others take, which is enough for usual names.
const OWN_STEPS: usize = 256;

/// What all comparisons of one [`Effort::matcher`] share beyond that. A step takes about two nanoseconds.
const SHARED_STEPS_MAX: usize = 8 << 20;

/// What is then divided among the subscribers, for the patterns that are still undecided.
const DIVIDED_STEPS_MAX: usize = 16 << 20;

/// What it costs to get to the next pattern or name.
const VISIT_STEPS: usize = 8;

/// After so many steps in all, another thread takes over the other tasks of this one.
const UNINTERRUPTED_STEPS_MAX: usize = 2 << 20;

/// A single message that takes so many is slow. Those that follow within this time are assumed to be so too.
const SLOW_STEPS: usize = 512 << 10;
const SLOW_MS: u64 = 1000;

/// Channels and patterns up to this length do not wait behind longer ones.
const SHORT_BYTES_MAX: usize = 1024;

/// One of this length counts as slow before it has been compared.
const SLOW_BYTES: usize = 64 << 10;

/// A channel or a pattern, which is cheap to copy however long it is.
pub type Name = Arc<[u8]>;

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

/// A pattern that needs more than its own steps, and its share of the divided ones.
pub(super) type Costly = (Name, f64);

/// The steps for one message or command.
#[derive(Default)]
pub(super) struct Effort {
    steps: Cell<usize>,
    /// It is expected to take long, so costly patterns have to be decided before any lock is taken.
    pub(super) is_slow: bool,
    /// What is known of those for the message's channel. `None`: they take too long.
    verdicts: RefCell<BTreeMap<Name, Option<bool>>>,
}

impl Effort {
    /// Compares patterns with channels. `None`: that takes too long, with what it has compared before.
    pub(super) fn matcher(&self) -> impl FnMut(&[u8], &[u8]) -> Option<bool> {
        let mut shared_steps = SHARED_STEPS_MAX;
        move |pattern, channel| {
            let (is_match, steps) = self.compare(pattern, channel, shared_steps);
            shared_steps = shared_steps.saturating_sub(steps.saturating_sub(OWN_STEPS));
            is_match
        }
    }

    /// Compares a pattern within its own steps. `None`: it is costly.
    pub(super) fn compare_briefly(&self, pattern: &[u8], channel: &[u8]) -> Option<bool> {
        // A single class of characters can be of any length.
        (pattern.len() <= OWN_STEPS).then(|| self.compare(pattern, channel, 0).0).flatten()
    }

    /// Compares costly patterns, unless that was done before. If the shared steps do not suffice, each gets its share
    /// of others, which `shares` tells for all of them.
    pub(super) fn decide<'p>(
        &self,
        patterns: impl Iterator<Item = &'p Name>,
        channel: &[u8],
        shares: impl FnOnce() -> Vec<f64>,
    ) {
        let (verdicts, mut matches) = (&mut *self.verdicts.borrow_mut(), self.matcher());
        let mut undecided = Vec::new();
        for (index, pattern) in patterns.enumerate() {
            if let Entry::Vacant(entry) = verdicts.entry(pattern.clone())
                && entry.insert(matches(pattern, channel)).is_none()
            {
                undecided.push((index, pattern));
            }
        }
        let shares = if undecided.is_empty() { Vec::new() } else { shares() };
        for (index, pattern) in undecided {
            let steps = (DIVIDED_STEPS_MAX as f64 * shares[index]) as usize;
            verdicts.insert(pattern.clone(), self.compare(pattern, channel, steps).0);
        }
    }

    /// The same for those that were copied, so that no lock is needed.
    pub(super) fn decide_copies(&self, costly: &[Costly], channel: &[u8]) {
        let shares = || costly.iter().map(|(_, share)| *share).collect();
        self.decide(costly.iter().map(|(pattern, _)| pattern), channel, shares);
    }

    /// Whether a costly pattern matches; `None`: it takes too long to decide.
    pub(super) fn verdict(&self, pattern: &[u8]) -> Option<bool> {
        self.verdicts.borrow().get(pattern).copied().flatten()
    }

    /// Also returns the steps that it has taken.
    fn compare(&self, pattern: &[u8], channel: &[u8], extra_steps: usize) -> (Option<bool>, usize) {
        let mut steps = 0;
        let is_match = glob::matches_counted(pattern, channel, |more| {
            steps += more;
            if steps <= OWN_STEPS + extra_steps { Ok(()) } else { Err(()) }
        });
        self.steps.set(self.steps.get() + VISIT_STEPS + steps);
        (is_match.ok(), steps)
    }
}

impl Matching {
    /// Runs work that compares `name` with those of subscribers. Its caller must hold no lock that Raft's thread needs.
    pub(super) fn run<T>(&self, name: &[u8], work: impl FnOnce(&Effort) -> T) -> T {
        if self.is_slow(name) {
            long_work::run(|| self.count(true, work))
        } else {
            self.count(false, work)
        }
    }

    /// The same for a client's own work. Slow ones take turns, so that a crowd leaves processors to others.
    pub(super) fn run_in_turn<T>(&self, name: &[u8], work: impl FnOnce(&Effort) -> T) -> T {
        if !self.is_slow(name) {
            return self.count(false, work);
        }
        long_work::run(|| {
            let _turn = self.turns[usize::from(name.len() > SHORT_BYTES_MAX)].lock();
            self.count(true, work)
        })
    }

    fn count<T>(&self, is_slow: bool, work: impl FnOnce(&Effort) -> T) -> T {
        let effort = Effort { is_slow, ..Effort::default() };
        let (result, steps) = (work(&effort), effort.steps.get());
        if steps >= SLOW_STEPS {
            self.slow_until_ms.store(uptime_ms() + SLOW_MS, Relaxed);
        } else if steps > 0 && self.steps.fetch_add(steps, Relaxed) >= UNINTERRUPTED_STEPS_MAX {
            self.steps.store(0, Relaxed);
            long_work::hand_over();
        }
        result
    }

    fn is_slow(&self, name: &[u8]) -> bool {
        match self.slow_until_ms.load(Relaxed) {
            _ if name.len() >= SLOW_BYTES => true,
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
        let found = matching.run(&channel, |effort| {
            let mut matches = effort.matcher();
            [&b"*b*"[..], &endless, b"*a", b"a*b"].map(|pattern| matches(pattern, &channel))
        });
        assert_eq!(found, [Some(false), None, Some(true), Some(false)]);
        assert!(matching.slow_until_ms.load(Relaxed) > 0);
    }
}
