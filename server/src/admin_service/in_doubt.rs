//! The batches of transactions that wait for their home shard, summed up for the node's status.

use std::collections::BTreeMap;

use bytes::Bytes;
use cluster::admin::proto;
use shard::BatchInDoubt;

/// Homes in one answer. With more shards down than that, their locks are a detail.
const HOMES_MAX: usize = 16;
/// Names for each home: enough to recognize the program that is held up.
const KEYS_MAX: usize = 10;
/// Bytes of a name. More than is ever shown, so that the reader marks a name that was cut.
const KEY_BYTES_MAX: usize = 1024;

/// One message for each home, the longest wait first.
pub(super) fn by_home(batches: &[BatchInDoubt]) -> Vec<proto::InDoubt> {
    let mut homes = BTreeMap::<u32, proto::InDoubt>::new();
    for batch in batches {
        let sum = homes.entry(batch.home).or_default();
        sum.home = batch.home;
        sum.batches += 1;
        sum.age_ms = sum.age_ms.max(batch.age.as_millis() as u64);
        sum.key_count += batch.key_count as u64;
        sum.locks_all |= batch.locks_all;
        let keys = batch.keys.iter().take(KEYS_MAX - sum.keys.len());
        sum.keys
            .extend(keys.map(|key| Bytes::copy_from_slice(&key[..key.len().min(KEY_BYTES_MAX)])));
    }
    let mut homes: Vec<_> = homes.into_values().collect();
    homes.sort_by_key(|sum| std::cmp::Reverse(sum.age_ms));
    homes.truncate(HOMES_MAX);
    homes
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_status_stays_small_however_much_is_locked() {
        let batch = |number: u32| BatchInDoubt {
            home: number % 20,
            age: Duration::from_secs(number.into()),
            keys: vec![vec![b'k'; 5_000]; 4],
            key_count: 30,
            locks_all: number == 39,
        };
        let homes = by_home(&(0..100).map(batch).collect::<Vec<_>>());
        assert_eq!(homes.len(), HOMES_MAX);
        let keys = vec![Bytes::from(vec![b'k'; KEY_BYTES_MAX]); KEYS_MAX];
        let oldest = proto::InDoubt {
            home: 19,
            batches: 5,
            age_ms: 99_000,
            key_count: 150,
            keys,
            locks_all: true,
        };
        assert_eq!(homes[0], oldest);
    }
}
