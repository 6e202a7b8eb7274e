//! Latency spikes by event: what LATENCY shows.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;

use super::report::{self, Report};
use base::unix_ms;

/// Samples kept per event, as in Redis.
const SAMPLES_MAX: usize = 160;

/// The samples of one event.
#[derive(Clone, Debug, Default)]
pub struct Event {
    /// Unix time in seconds, and the longest time in milliseconds within that second; the oldest
    /// first.
    pub samples: VecDeque<(u64, u64)>,
    /// The longest time ever, in milliseconds.
    pub max_ms: u64,
}

/// The events by name.
#[derive(Default)]
pub struct LatencyEvents(Mutex<BTreeMap<&'static str, Event>>);

impl LatencyEvents {
    /// Records that a command took `ns` nanoseconds, here or in the report that this thread collects.
    pub(super) fn record(&self, is_fast: bool, ns: u64) {
        let keep_longest = |report: &mut Report| {
            let longest = &mut report.slowest_ns[usize::from(is_fast)];
            *longest = ns.max(*longest);
        };
        if report::divert(keep_longest) {
            return;
        }
        let event = if is_fast { "fast-command" } else { "command" };
        let ms = u64::try_from(Duration::from_nanos(ns).as_millis()).unwrap_or(u64::MAX);
        add(self.0.lock().entry(event).or_default(), unix_ms() / 1000, ms);
    }

    /// All events.
    pub fn all(&self) -> BTreeMap<&'static str, Event> {
        self.0.lock().clone()
    }

    /// Forgets the named events, or all if none is named; returns how many were forgotten.
    pub fn reset(&self, names: &[&[u8]]) -> usize {
        let mut events = self.0.lock();
        let before = events.len();
        events.retain(|event, _| {
            let is_named = |name: &&[u8]| name.eq_ignore_ascii_case(event.as_bytes());
            !names.is_empty() && !names.iter().any(is_named)
        });
        before - events.len()
    }
}

fn add(event: &mut Event, second: u64, ms: u64) {
    event.max_ms = event.max_ms.max(ms);
    match event.samples.back_mut() {
        Some((last, longest)) if *last == second => *longest = ms.max(*longest),
        _ => event.samples.push_back((second, ms)),
    }
    if event.samples.len() > SAMPLES_MAX {
        event.samples.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_has_one_sample_and_the_oldest_are_dropped() {
        let mut event = Event::default();
        for (second, ms) in [(1, 5), (1, 9), (1, 2), (2, 3)] {
            add(&mut event, second, ms);
        }
        assert_eq!((event.samples.make_contiguous(), event.max_ms), (&mut [(1, 9), (2, 3)][..], 9));
        (3..300).for_each(|second| add(&mut event, second, 1));
        assert_eq!((event.samples.len(), event.samples[0].0), (SAMPLES_MAX, 140));
    }
}
