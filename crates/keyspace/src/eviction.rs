//! Which keys to evict when memory is full: Redis' `maxmemory-policy`, by sampling, as in Redis.
//!
//! Only the leader chooses, and deletes the keys by a log entry (`ringfort.evict`): access data
//! differ between replicas. So the choice need not be deterministic.

use std::collections::BTreeSet;

use crate::access::Found;
use crate::hashing::next_random;
use crate::keyspace::Keyspace;
use crate::slot_data::is_live;

/// Which keys are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Those whose last access is longest ago.
    LeastRecentlyUsed,
    /// Those that are accessed least often.
    LeastFrequentlyUsed,
    /// Those that expire soonest.
    ShortestLived,
    /// Random keys.
    Random,
}

/// A policy other than `noeviction`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// Whether only keys with an expiry may be evicted.
    pub volatile_only: bool,
    /// Which of them are evicted first.
    pub order: Order,
}

/// Keys to check in a slot for samples, since keys with an expiry can be rare.
const KEYS_CHECKED_PER_SLOT_MAX: usize = 2_000;

/// Consecutive rounds of sampling without a new victim after which the search ends.
const ROUNDS_WITHOUT_VICTIM_MAX: usize = 4;

/// Keys in a sample, of which the best fifth is evicted. So each victim is the best of five, as
/// with Redis' `maxmemory-samples 5`.
const SAMPLES: usize = 80;
const SAMPLES_PER_VICTIM: usize = 5;

struct Sample {
    /// The higher, the sooner it is evicted.
    priority: u64,
    /// What its deletion frees, also in the indexes.
    bytes: usize,
    db: u8,
    key: Vec<u8>,
}

impl Keyspace {
    /// Whether any key may be evicted.
    pub fn can_evict(&self, eviction: Eviction) -> bool {
        let keys = |db| if eviction.volatile_only { self.volatile_len(db) } else { self.len(db) };
        (0..self.databases()).any(|db| keys(db) > 0)
    }

    /// Chooses keys to evict that take at least `bytes` in total: at most `victims_max`, and fewer
    /// if sampling finds no more. `may_evict` decides for each slot whether its keys may be
    /// evicted; `seed` starts the random numbers.
    pub fn victims(
        &self,
        eviction: Eviction,
        bytes: usize,
        victims_max: usize,
        now_ms: u64,
        seed: u64,
        may_evict: &dyn Fn(u16) -> bool,
    ) -> BTreeSet<(u8, Vec<u8>)> {
        let (mut victims, mut found, mut random) = (BTreeSet::new(), 0, seed);
        let mut rounds_without_victim = 0;
        while found < bytes && victims.len() < victims_max {
            let mut samples = self.samples(eviction, now_ms, &mut random, may_evict);
            samples.sort_unstable_by_key(|sample| std::cmp::Reverse(sample.priority));
            let before = victims.len();
            let best = samples.len().div_ceil(SAMPLES_PER_VICTIM);
            for sample in samples.into_iter().take(best) {
                if found >= bytes || victims.len() == victims_max {
                    break;
                }
                if victims.insert((sample.db, sample.key)) {
                    found += sample.bytes;
                }
            }
            rounds_without_victim =
                if victims.len() == before { rounds_without_victim + 1 } else { 0 };
            if rounds_without_victim == ROUNDS_WITHOUT_VICTIM_MAX {
                break;
            }
        }
        victims
    }

    /// Draws keys, each as likely as any other, however they are spread over slots and databases.
    fn samples(
        &self,
        eviction: Eviction,
        now_ms: u64,
        random: &mut u64,
        may_evict: &dyn Fn(u16) -> bool,
    ) -> Vec<Sample> {
        let volatile_only = eviction.volatile_only;
        let keys = |db| if volatile_only { self.volatile_len(db) } else { self.len(db) };
        let total: usize = (0..self.databases()).map(keys).sum();
        let index_bytes = self.index_bytes_per_key();
        let mut draw = || {
            let mut rank = below(total, random);
            let mut has_rank =
                |db: &u8| rank.checked_sub(keys(*db)).map(|rest| rank = rest).is_none();
            let db = (0..self.databases()).find(&mut has_rank)?;
            let slot = self.database(db).slot_of_rank(rank, volatile_only)?;
            let data = may_evict(slot).then(|| self.lock_slot(db, slot))??;
            let table = data.table();
            let nearby = table.iter_from(next_random(random) as u32).chain(table.iter_from(0));
            let mut nearby = nearby.take(KEYS_CHECKED_PER_SLOT_MAX).map(|(_, packed)| packed);
            let packed =
                nearby.find(|packed| packed.expires_at_ms().is_some() || !volatile_only)?;
            let found = Found::new(packed, now_ms);
            let priority = match eviction.order {
                // An expired key is the best victim.
                _ if !is_live(packed, now_ms) => u64::MAX,
                Order::LeastRecentlyUsed => found.idle_seconds(),
                Order::LeastFrequentlyUsed => u64::from(u8::MAX - found.frequency()),
                Order::ShortestLived => u64::MAX - found.expires_at_ms().unwrap_or(u64::MAX),
                Order::Random => next_random(random),
            };
            let bytes = found.memory_bytes() + index_bytes(db, packed);
            Some(Sample { priority, bytes, db, key: packed.key().to_vec() })
        };
        (0..SAMPLES).filter_map(|_| draw()).collect()
    }
}

fn below(bound: usize, random: &mut u64) -> usize {
    ((u128::from(next_random(random)) * bound as u128) >> 64) as usize
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{Call, Clock, NoObserver, lookup};

    pub(crate) const START_MS: u64 = 1_700_000_000_000;

    pub(crate) fn run(keyspace: &Keyspace, now_ms: u64, words: &str) {
        let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        let calls = [Call { command: lookup(&args).unwrap(), args: &args, db: 0 }];
        keyspace.write(&calls, Clock { now_ms, seed: 1 }, &mut NoObserver, &mut |_| {});
    }

    /// A thousand keys, every other one with an expiry. Only the first 200 are accessed again.
    fn filled() -> Keyspace {
        let keyspace = Keyspace::new(2);
        for number in 0..1_000 {
            run(&keyspace, START_MS, &format!("set key:{number} value"));
            if number % 2 == 0 {
                run(&keyspace, START_MS, &format!("expire key:{number} {}", 1_000 + number));
            }
        }
        keyspace.set_lfu(true);
        for number in 0..200 {
            for minute in 0..20 {
                run(&keyspace, START_MS + 60_000 + minute, &format!("get key:{number}"));
            }
        }
        keyspace
    }

    fn numbers(keyspace: &Keyspace, volatile_only: bool, order: Order) -> Vec<u32> {
        let eviction = Eviction { volatile_only, order };
        let victims = keyspace.victims(eviction, 5_000, 1_000, START_MS + 61_000, 7, &|_| true);
        let number = |key: &Vec<u8>| std::str::from_utf8(&key[4..]).unwrap().parse().unwrap();
        assert!((30..150).contains(&victims.len()), "{}", victims.len());
        victims.iter().map(|(_, key)| number(key)).collect()
    }

    #[test]
    fn lru_and_lfu_keep_the_keys_that_are_used() {
        let keyspace = filled();
        for order in [Order::LeastRecentlyUsed, Order::LeastFrequentlyUsed] {
            assert!(numbers(&keyspace, false, order).iter().all(|number| *number >= 200));
        }
        let random = numbers(&keyspace, false, Order::Random);
        assert!(random.iter().any(|number| *number < 200));
    }

    #[test]
    fn the_hot_keys_stay_beside_a_large_hash_tag() {
        let keyspace = Keyspace::new(1);
        keyspace.set_lfu(true);
        (0..20_000)
            .for_each(|number| run(&keyspace, START_MS, &format!("set {{t}}{number} v ex 900")));
        for number in 0..200 {
            run(&keyspace, START_MS + 9_000, &format!("set hot:{number} v ex 9000"));
            run(&keyspace, START_MS + 9_000, &format!("get hot:{number}"));
        }
        for order in [Order::LeastRecentlyUsed, Order::LeastFrequentlyUsed, Order::ShortestLived] {
            let eviction = Eviction { volatile_only: order == Order::ShortestLived, order };
            let victims =
                keyspace.victims(eviction, usize::MAX, 2_000, START_MS + 9_000, 7, &|_| true);
            assert_eq!(victims.len(), 2_000);
            assert!(victims.iter().all(|(_, key)| key.starts_with(b"{t}")), "{order:?}");
        }
    }

    #[test]
    fn volatile_policies_evict_only_keys_with_an_expiry() {
        let keyspace = filled();
        for order in [Order::LeastRecentlyUsed, Order::Random, Order::ShortestLived] {
            let numbers = numbers(&keyspace, true, order);
            assert!(numbers.iter().all(|number| number % 2 == 0), "{order:?}");
        }
        let short: u32 = numbers(&keyspace, true, Order::ShortestLived).iter().sum::<u32>();
        let any: u32 = numbers(&keyspace, true, Order::Random).iter().sum::<u32>();
        assert!(short < any, "the shortest lived have low numbers");
    }

    #[test]
    fn a_key_with_an_expiry_is_found_among_hashes_with_expiring_fields() {
        let keyspace = Keyspace::new(1);
        for number in 0..1_000 {
            run(&keyspace, START_MS, &format!("hsetex hash:{number} ex 100 fields 1 f v"));
        }
        let volatile = Eviction { volatile_only: true, order: Order::LeastRecentlyUsed };
        assert!(!keyspace.can_evict(volatile));
        run(&keyspace, START_MS, "set key v ex 100");
        assert_eq!(keyspace.victims(volatile, 1, 1_000, START_MS, 1, &|_| true).len(), 1);
    }

    #[test]
    fn expired_keys_are_evicted_first() {
        let keyspace = Keyspace::new(1);
        for number in 0..100 {
            run(&keyspace, START_MS, &format!("set {{k}}{number} value"));
            if number % 2 == 0 {
                run(&keyspace, START_MS, &format!("pexpire {{k}}{number} 10"));
            }
        }
        for order in [Order::LeastRecentlyUsed, Order::LeastFrequentlyUsed, Order::Random] {
            let eviction = Eviction { volatile_only: false, order };
            let victims = keyspace.victims(eviction, 500, 1_000, START_MS + 11, 7, &|_| true);
            let is_even = |key: &[u8]| key.last().is_some_and(|digit| b"02468".contains(digit));
            assert!(!victims.is_empty());
            assert!(victims.iter().all(|(_, key)| is_even(key)), "{order:?}");
        }
    }

    /// A thousand hashes, whose index takes far more than they do. It is brought up to date only by `catch_up`.
    fn indexed() -> Keyspace {
        let keyspace = Keyspace::new(1);
        keyspace.keep_indexes(|| {});
        run(&keyspace, START_MS, "ringfort.index put i PREFIX 1 d: SCHEMA t TEXT");
        for key in 0..1_000 {
            let words: Vec<String> = (0..40).map(|word| format!("w{key}x{word}")).collect();
            run(&keyspace, START_MS, &format!("hset d:{key} t {}", words.join(",")));
        }
        catch_up(&keyspace);
        let (index, keys) = (keyspace.index_bytes(), keyspace.database(0).bytes());
        assert!(index > 4 * keys, "{index} bytes of index, {keys} of keys");
        keyspace
    }

    fn catch_up(keyspace: &Keyspace) {
        while keyspace.live_indexes().iter().any(|index| index.catch_up(keyspace)) {}
    }

    #[test]
    fn a_victim_counts_with_its_part_of_the_index() {
        let keyspace = indexed();
        let eviction = Eviction { volatile_only: false, order: Order::Random };
        let tenth = (keyspace.index_bytes() + keyspace.database(0).bytes()) / 10;
        let victims = keyspace.victims(eviction, tenth, 1_000, START_MS, 7, &|_| true).len();
        assert!((90..=110).contains(&victims), "{victims} of 1,000 keys go for a tenth");
    }

    #[test]
    fn a_deletion_makes_room_before_the_index_has_seen_it() {
        let keyspace = indexed();
        (0..500).for_each(|key| run(&keyspace, START_MS, &format!("del d:{key}")));
        let at_once = keyspace.data_bytes();
        catch_up(&keyspace);
        let later = keyspace.data_bytes();
        assert!(at_once.abs_diff(later) < later / 10, "{at_once} bytes at once, {later} later");
        assert_eq!(later, keyspace.memory_bytes());
    }

    #[test]
    fn a_replaced_index_leaves_no_room_behind() {
        let keyspace = indexed();
        (0..500).for_each(|key| run(&keyspace, START_MS, &format!("del d:{key}")));
        run(&keyspace, START_MS, "ringfort.index put i PREFIX 1 d: SCHEMA t TEXT u TAG");
        catch_up(&keyspace);
        assert!(keyspace.index_bytes() > 0);
        assert_eq!(keyspace.data_bytes(), keyspace.memory_bytes());
    }

    #[test]
    fn without_candidates_there_is_no_victim() {
        let keyspace = Keyspace::new(1);
        let random = Eviction { volatile_only: false, order: Order::Random };
        let volatile = Eviction { volatile_only: true, order: Order::Random };
        assert!(!keyspace.can_evict(random));
        assert_eq!(keyspace.victims(random, 1, 1_000, START_MS, 1, &|_| true).len(), 0);
        run(&keyspace, START_MS, "set k v");
        assert!(keyspace.can_evict(random) && !keyspace.can_evict(volatile));
        assert_eq!(keyspace.victims(volatile, 1, 1_000, START_MS, 1, &|_| true).len(), 0);
        assert_eq!(keyspace.victims(random, 1, 1_000, START_MS, 1, &|_| false).len(), 0);
        assert_eq!(keyspace.victims(random, usize::MAX, 1_000, START_MS, 1, &|_| true).len(), 1);
    }
}
