//! Which keys cause transactions across shards, by their prefixes: a hash tag there would keep them in one shard.

use super::Heat;

/// A key without a colon in this many bytes has no prefix beyond them.
const PREFIX_BYTES_MAX: usize = 64;

impl Heat {
    /// Counts a transaction, once for each prefix of these keys.
    pub fn count_spread(&self, keys: &[&[u8]]) {
        let mut spread = self.spread.lock();
        for (index, key) in keys.iter().enumerate() {
            if keys[..index].iter().all(|earlier| prefix(earlier) != prefix(key)) {
                spread.add(0, 0, prefix(key), 1.0);
            }
        }
    }

    /// The prefixes with the most transactions, the first has most, each with its transactions a second.
    pub fn spread_prefixes(&self, count: usize) -> Vec<(Vec<u8>, f64)> {
        self.spread.lock().top(count).into_iter().map(|(prefix, rate)| (prefix.key, rate)).collect()
    }
}

/// Up to the first colon or, without one, up to the first digit.
fn prefix(key: &[u8]) -> &[u8] {
    let key = &key[..key.len().min(PREFIX_BYTES_MAX)];
    let find = |is_end: fn(&u8) -> bool| key.iter().skip(1).position(is_end);
    let end = find(|byte| *byte == b':').map(|at| at + 2);
    &key[..end.or_else(|| find(u8::is_ascii_digit).map(|at| at + 1)).unwrap_or(key.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_counts_once_for_each_prefix() {
        let heat = Heat::default();
        heat.count_spread(&[b"bull:mail:wait", b"bull:mail:7", b"queues"]);
        heat.count_spread(&[b"bull:x", b":1:page", b"job42", b""]);
        let top = heat.spread_prefixes(9);
        let top: Vec<(&[u8], f64)> =
            top.iter().map(|(prefix, count)| (&prefix[..], *count)).collect();
        let expected: [(&[u8], f64); 5] =
            [(b"bull:", 2.0), (b"", 1.0), (b":1:", 1.0), (b"job", 1.0), (b"queues", 1.0)];
        assert_eq!(top, expected);
    }
}
