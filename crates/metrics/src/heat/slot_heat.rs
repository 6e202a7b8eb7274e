//! What the commands for each slot cost, in total and lately.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use keyspace::slot::SLOTS;
use parking_lot::Mutex;

use super::Cost;

/// Part of a rate that remains after a second: half of it after ten.
const KEPT_OF_RECENT: f32 = 0.933_033;
/// The same for the balance between shards: half of it after five minutes, so that slots do not move for every
/// burst.
const KEPT_OF_STEADY: f32 = 0.997_692;

/// The counters of one slot since the start or CONFIG RESETSTAT.
#[derive(Default)]
struct Counters {
    commands: AtomicU64,
    ns: AtomicU64,
    input_bytes: AtomicU64,
    output_bytes: AtomicU64,
}

/// The costs of all slots.
#[derive(Default)]
pub struct SlotHeat {
    /// Half a megabyte, which an idle node does without.
    counters: OnceLock<Box<[Counters]>>,
    rates: Mutex<Rates>,
}

/// The rates of all slots.
#[derive(Default)]
struct Rates {
    /// The counters at the last tick.
    seen: Vec<u64>,
    recent: Vec<f32>,
    steady: Vec<f32>,
    /// How much of a rate the ticks so far have filled: a new process knows it from its first second on.
    filled: [f32; 2],
}

impl SlotHeat {
    pub(super) fn add(&self, slot: u16, cost: Cost) {
        let all = self.counters.get_or_init(|| (0..SLOTS).map(|_| Counters::default()).collect());
        let counters = &all[usize::from(slot)];
        counters.commands.fetch_add(cost.commands, Ordering::Relaxed);
        counters.ns.fetch_add(cost.ns, Ordering::Relaxed);
        counters.input_bytes.fetch_add(cost.input_bytes, Ordering::Relaxed);
        counters.output_bytes.fetch_add(cost.output_bytes, Ordering::Relaxed);
    }

    /// What the commands for a slot below [`SLOTS`] cost since the start or CONFIG RESETSTAT.
    pub fn counts(&self, slot: u16) -> Cost {
        let Some(counters) = self.counters().get(usize::from(slot)) else { return Cost::default() };
        Cost {
            commands: counters.commands.load(Ordering::Relaxed),
            ns: counters.ns.load(Ordering::Relaxed),
            input_bytes: counters.input_bytes.load(Ordering::Relaxed),
            output_bytes: counters.output_bytes.load(Ordering::Relaxed),
        }
    }

    /// The commands a second of every slot: over the last seconds, or over minutes if `steady`.
    pub fn rates(&self, steady: bool) -> Vec<f32> {
        let rates = self.rates.lock();
        let (sums, filled) = match steady {
            false => (&rates.recent, rates.filled[0]),
            true => (&rates.steady, rates.filled[1]),
        };
        if sums.is_empty() {
            return vec![0.0; usize::from(SLOTS)];
        }
        sums.iter().map(|sum| sum / filled).collect()
    }

    pub(super) fn tick(&self) {
        let mut rates = self.rates.lock();
        let Rates { seen, recent, steady, filled } = &mut *rates;
        if seen.is_empty() {
            let slots = usize::from(SLOTS);
            (*seen, *recent, *steady) = (vec![0; slots], vec![0.0; slots], vec![0.0; slots]);
        }
        for (slot, counters) in self.counters().iter().enumerate() {
            let commands = counters.commands.load(Ordering::Relaxed);
            // After a reset, the counter has started anew.
            let new = commands.checked_sub(seen[slot]).unwrap_or(commands) as f32;
            seen[slot] = commands;
            recent[slot] = recent[slot] * KEPT_OF_RECENT + new;
            steady[slot] = steady[slot] * KEPT_OF_STEADY + new;
        }
        filled[0] = filled[0] * KEPT_OF_RECENT + 1.0;
        filled[1] = filled[1] * KEPT_OF_STEADY + 1.0;
    }

    fn counters(&self) -> &[Counters] {
        self.counters.get().map_or(&[], |all| all)
    }

    pub(super) fn reset(&self) {
        for counters in self.counters() {
            counters.commands.store(0, Ordering::Relaxed);
            counters.ns.store(0, Ordering::Relaxed);
            counters.input_bytes.store(0, Ordering::Relaxed);
            counters.output_bytes.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_known_from_the_first_second_and_follows_changes() {
        const SLOT: u16 = 16_000;
        let heat = SlotHeat::default();
        let rate = |steady| heat.rates(steady)[usize::from(SLOT)];
        let second = |commands| {
            heat.add(SLOT, Cost { commands, ..Cost::default() });
            heat.tick();
        };
        second(100);
        assert!((rate(false) - 100.0).abs() < 1.0, "{}", rate(false));
        for _ in 0..60 {
            second(1_000);
        }
        assert!((950.0..1_001.0).contains(&rate(false)), "{}", rate(false));
        for _ in 0..60 {
            second(0);
        }
        assert!(rate(false) < 20.0, "{}", rate(false));
        assert!(rate(true) > 400.0, "{}", rate(true));
        assert_eq!(heat.counts(SLOT).commands, 60_100);
    }
}
