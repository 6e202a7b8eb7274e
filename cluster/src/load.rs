//! Chooses the shards' weights so that each shard gets about the same load, not only the same number of slots.
//!
//! The ring assigns slots by weight, and its bound holds for their number. A shard with hot slots therefore gets a
//! lower weight. The search starts at the present weights and ends at the first map that is good enough, so few slots
//! move.
//!
//! Leaves out: measuring the load. A slot cannot be split, so a slot with more load than a shard's share stays the
//! limit.

use crate::ring::{SlotMap, WEIGHT_MAX, Weighted};

/// The busiest shard's load that the search aims for, as a multiple of the mean. The ring gives a shard up to 1.05
/// times its share of slots, so even load on all slots comes near this.
pub const BUSIEST_WANTED: f64 = 1.06;

/// The mean of the weights that are chosen: fine enough for steps of a few slots.
const WEIGHT_MEAN: f64 = 1_000.0;

/// Maps that are tried. Each takes about a millisecond.
const ROUNDS: usize = 200;

/// A choice of weights, and what it does.
#[derive(Clone, Debug, PartialEq)]
pub struct Balance {
    /// The weights, in the order of the shards.
    pub weights: Vec<u32>,
    /// The resulting map.
    pub slots: SlotMap,
    /// The busiest shard's load now and then, as multiples of the mean.
    pub busiest: [f64; 2],
}

/// Balances the `load` of all slots over these shards. `now` is the present map. Without any load, the present
/// weights stay.
pub fn balance(shards: &[Weighted], now: &SlotMap, load: &[f32]) -> Balance {
    let weight_now: f64 = shards.iter().map(|shard| f64::from(shard.weight)).sum();
    let scale = WEIGHT_MEAN * shards.len() as f64 / weight_now;
    let mut weights: Vec<f64> =
        shards.iter().map(|shard| f64::from(shard.weight) * scale).collect();
    let busiest_now = busiest(&loads(shards, now, load));
    let unchanged = || Balance {
        weights: shards.iter().map(|shard| shard.weight).collect(),
        slots: now.clone(),
        busiest: [busiest_now; 2],
    };
    if busiest_now <= BUSIEST_WANTED {
        return unchanged();
    }
    let mut best = unchanged();
    for _ in 0..ROUNDS {
        let weighted: Vec<Weighted> = shards
            .iter()
            .zip(&weights)
            .map(|(shard, weight)| Weighted { shard: shard.shard, weight: rounded(*weight) })
            .collect();
        let slots = SlotMap::new(&weighted);
        let loads = loads(shards, &slots, load);
        let then = busiest(&loads);
        if then < best.busiest[1] {
            let weights = weighted.iter().map(|shard| shard.weight).collect();
            best = Balance { weights, slots, busiest: [busiest_now, then] };
        }
        if best.busiest[1] <= BUSIEST_WANTED {
            break;
        }
        let mean = loads.iter().sum::<f64>() / loads.len() as f64;
        for (weight, load) in weights.iter_mut().zip(&loads) {
            /// Smaller steps converge, although a shard's load does not follow its weight evenly.
            const STEP: f64 = 0.5;
            /// A shard without load would otherwise get all slots at once.
            const FACTOR_MAX: f64 = 2.0;
            let factor = (mean / load.max(mean / 100.0)).powf(STEP);
            *weight = (*weight * factor.min(FACTOR_MAX)).clamp(1.0, f64::from(WEIGHT_MAX));
        }
    }
    best
}

/// Weights for `shards` of which some own no slots yet: these get the mean of the others. `None`: the weights were
/// never chosen by load, so all have their own.
pub fn weights_of_new_shards(shards: &[Weighted], now: &SlotMap) -> Option<Vec<u32>> {
    /// Weights that people configure are small numbers.
    const CHOSEN_MEAN_MIN: u64 = 100;
    let owns = |shard: &&Weighted| now.count(shard.shard) > 0;
    let (count, sum) = shards
        .iter()
        .filter(owns)
        .fold((0, 0), |(count, sum), shard| (count + 1, sum + u64::from(shard.weight)));
    let mean = (sum / u64::max(count, 1)).try_into().expect("a mean of such numbers");
    let is_chosen = u64::from(mean) >= CHOSEN_MEAN_MIN && !shards.iter().all(|shard| owns(&shard));
    let weight = |shard: &Weighted| if owns(&shard) { shard.weight } else { mean };
    is_chosen.then(|| shards.iter().map(weight).collect())
}

fn rounded(weight: f64) -> u32 {
    (weight.round() as u32).clamp(1, WEIGHT_MAX)
}

/// Each shard's load, in the order of the shards.
fn loads(shards: &[Weighted], slots: &SlotMap, load: &[f32]) -> Vec<f64> {
    let mut loads = vec![0.0; shards.len()];
    for (slot, load) in (0..).zip(load) {
        let owner = slots.owner(slot);
        // Slots of shards that leave belong to none of these.
        if let Some(index) = shards.iter().position(|shard| shard.shard == owner) {
            loads[index] += f64::from(*load);
        }
    }
    loads
}

/// The highest load as a multiple of the mean; 1 without any load.
fn busiest(loads: &[f64]) -> f64 {
    let mean = loads.iter().sum::<f64>() / loads.len() as f64;
    let highest = loads.iter().copied().fold(0.0, f64::max);
    if mean > 0.0 { highest / mean } else { 1.0 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ring::SLOTS;

    fn even(count: u32) -> Vec<Weighted> {
        (0..count).map(|shard| Weighted { shard, weight: 1 }).collect()
    }

    /// The load of keys whose popularity falls with their rank, as that of most applications does.
    fn skewed(seed: u64) -> Vec<f32> {
        let mut load = vec![0.0; usize::from(SLOTS)];
        for rank in 1..100_000_u64 {
            let slot = (rank + seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 50;
            load[slot as usize] += 1_000.0 / (rank as f32 + 20.0);
        }
        load
    }

    #[test]
    fn the_busiest_shard_has_at_most_a_tenth_more_than_the_mean() {
        for (count, seed) in (2..=12).flat_map(|count| (0..5).map(move |seed| (count, seed))) {
            let balance = balance(&even(count), &SlotMap::even(count), &skewed(seed));
            let [before, after] = balance.busiest;
            assert!(after <= 1.1, "{count} shards, seed {seed}: {before:.2} to {after:.2}");
        }
    }

    #[test]
    fn a_balanced_cluster_keeps_its_slots() {
        let shards = even(3);
        let now = SlotMap::even(3);
        for load in [vec![0.0; usize::from(SLOTS)], vec![5.0; usize::from(SLOTS)]] {
            let balance = balance(&shards, &now, &load);
            assert_eq!((balance.weights, balance.slots), (vec![1; 3], now.clone()));
        }
        let load = skewed(1);
        let first = balance(&shards, &now, &load);
        let weighted: Vec<Weighted> = (0..)
            .zip(&first.weights)
            .map(|(shard, weight)| Weighted { shard, weight: *weight })
            .collect();
        assert_eq!(SlotMap::new(&weighted), first.slots);
        assert_eq!(balance(&weighted, &first.slots, &load).slots, first.slots);
    }

    #[test]
    fn a_slot_hotter_than_a_share_stays_the_limit() {
        let mut load = vec![1.0; usize::from(SLOTS)];
        load[5] = f32::from(SLOTS);
        let [_, after] = balance(&even(4), &SlotMap::even(4), &load).busiest;
        assert!((2.0..2.1).contains(&after), "{after}");
    }

    #[test]
    fn a_new_shard_gets_the_mean_of_weights_that_were_chosen() {
        let weighted = |weights: &[u32]| -> Vec<Weighted> {
            (0..).zip(weights).map(|(shard, weight)| Weighted { shard, weight: *weight }).collect()
        };
        let now = SlotMap::even(2);
        let weights = |all: &[u32]| weights_of_new_shards(&weighted(all), &now);
        assert_eq!(weights(&[900, 1_100, 1]), Some(vec![900, 1_100, 1_000]));
        assert_eq!(weights(&[900, 1_100]), None, "no shard is new");
        assert_eq!(weights(&[2, 1, 1]), None, "people chose these");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]

        #[test]
        fn no_load_makes_the_balance_worse(
            count in 1u32..20,
            hot in prop::collection::vec((0..SLOTS, 0f32..1e6), 0..50),
        ) {
            let mut load = vec![0.1; usize::from(SLOTS)];
            hot.into_iter().for_each(|(slot, more)| load[usize::from(slot)] += more);
            let balance = balance(&even(count), &SlotMap::even(count), &load);
            prop_assert!(balance.busiest[1] <= balance.busiest[0]);
            prop_assert!(balance.weights.iter().all(|weight| (1..=WEIGHT_MAX).contains(weight)));
        }
    }
}
