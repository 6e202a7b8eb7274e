//! The keys with the most commands, or whatever else is counted, in a fixed amount of memory.
//!
//! The algorithm is that of Misra and Gries, in batches (Anderson et al., 2017): when the table is full, every
//! key loses the median of the counts, and half of the keys leave. So a key's count is at most 2 / [`KEYS_MAX`] of
//! all commands too low.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// Keys in the table. A key with more than a half percent of the commands is always in it.
const KEYS_MAX: usize = 512;

/// Bytes kept of a key. Longer keys are told apart by a hash of all their bytes.
const KEY_BYTES_MAX: usize = 4096;

/// Part of a count that remains after a second: half of it after ten.
const KEPT: f64 = 0.933_033;

/// A key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HotKey {
    /// Its database.
    pub db: u8,
    /// Its slot.
    pub slot: u16,
    /// Its first [`KEY_BYTES_MAX`] bytes.
    pub key: Vec<u8>,
}

struct Counted {
    slot: u16,
    amount: f64,
}

/// Counts by key.
#[derive(Default)]
pub(super) struct HotKeys {
    /// By database, the start of the key, and the length of the rest with its hash.
    counts: Option<HashMap<Identity, Counted>>,
    /// How much of a rate the seconds so far have filled; 0: [`HotKeys::decay`] was never called.
    filled: f64,
}

/// Tells keys apart.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Identity {
    db: u8,
    start: Box<[u8]>,
    /// A hash of the rest.
    rest: u64,
}

impl Identity {
    fn of(db: u8, key: &[u8]) -> Identity {
        let (start, rest) = key.split_at(key.len().min(KEY_BYTES_MAX));
        let mut hasher = DefaultHasher::new();
        rest.hash(&mut hasher);
        Identity { db, start: start.into(), rest: hasher.finish() }
    }
}

impl HotKeys {
    pub(super) fn add(&mut self, db: u8, slot: u16, key: &[u8], amount: f64) {
        let counts = self.counts.get_or_insert_default();
        let identity = Identity::of(db, key);
        if let Some(counted) = counts.get_mut(&identity) {
            counted.amount += amount;
            return;
        }
        if counts.len() >= KEYS_MAX {
            let mut all: Vec<f64> = counts.values().map(|counted| counted.amount).collect();
            let (_, median, _) = all.select_nth_unstable_by(KEYS_MAX / 2, f64::total_cmp);
            let median = *median;
            counts.retain(|_, counted| {
                counted.amount -= median;
                counted.amount > 0.0
            });
        }
        counts.insert(identity, Counted { slot, amount });
    }

    /// Lets a second pass.
    pub(super) fn decay(&mut self) {
        /// Below this, a key has had no command for minutes.
        const FORGOTTEN: f64 = 0.01;
        self.filled = self.filled * KEPT + 1.0;
        if let Some(counts) = &mut self.counts {
            counts.retain(|_, counted| {
                counted.amount *= KEPT;
                counted.amount > FORGOTTEN
            });
        }
    }

    /// The keys with the highest counts, the highest first, each with its count: a rate if there was any decay.
    pub(super) fn top(&self, count: usize) -> Vec<(HotKey, f64)> {
        let Some(counts) = &self.counts else { return Vec::new() };
        let mut all: Vec<(&Identity, &Counted)> = counts.iter().collect();
        all.sort_by(|(one, a), (other, b)| {
            b.amount.total_cmp(&a.amount).then_with(|| one.start.cmp(&other.start))
        });
        let hot = all.into_iter().take(count).map(|(identity, counted)| {
            let key = identity.start.to_vec();
            let hot = HotKey { db: identity.db, slot: counted.slot, key };
            (hot, counted.amount / self.filled.max(1.0))
        });
        hot.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_a_twentieth_of_the_commands_is_found_among_a_million() {
        let mut keys = HotKeys::default();
        for second in 0..5_u64 {
            for number in 0..10_000_u64 {
                let key = match number % 20 {
                    0 => "hot".to_owned(),
                    _ => format!(
                        "key:{}",
                        (second * 10_000 + number).wrapping_mul(7_919) % 1_000_003
                    ),
                };
                keys.add(0, 1, key.as_bytes(), 1.0);
            }
            keys.decay();
        }
        let top = keys.top(3);
        assert_eq!(top[0].0.key, b"hot");
        assert!((350.0..550.0).contains(&top[0].1), "{}", top[0].1);
        assert!(top[1].1 < 50.0, "{top:?}");
    }

    #[test]
    fn long_keys_with_the_same_start_are_told_apart() {
        let mut keys = HotKeys::default();
        let mut long = vec![b'x'; 1 << 20];
        keys.add(0, 1, &long, 1.0);
        long.push(b'y');
        keys.add(0, 2, &long, 1.0);
        keys.add(1, 2, &long, 1.0);
        let top = keys.top(10);
        assert_eq!(top.len(), 3);
        assert!(top.iter().all(|(hot, _)| hot.key.len() == KEY_BYTES_MAX));
    }

    #[test]
    fn keys_without_commands_are_forgotten() {
        let mut keys = HotKeys::default();
        keys.add(0, 1, b"k", 1.0);
        (0..100).for_each(|_| keys.decay());
        assert!(keys.top(1).is_empty());
    }
}
