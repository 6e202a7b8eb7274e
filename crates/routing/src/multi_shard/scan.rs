//! SCAN over the whole cluster.
//!
//! Keys are scanned by slot, and within a slot by hash. A cursor is a position in this order:
//! `shard << 46 | slot << 32 | hash`. All slots before it are done, and in its own slot all lower
//! hashes. Hashes differ between shards, so the cursor names the shard. If the slot has moved, it
//! is scanned from its beginning. Decision 0015 shows that no key is missed.
//!
//! Each call asks all shards from the cursor on, and advances as far as the slowest of them. So it
//! takes one round trip, however the slots are distributed.

use std::ops::Range;

use keyspace::slot::{SLOTS, slot_of};
use resp::{Reply, Value};

use super::{ShardClient, encode_slots_argument};

/// Keys that a call looks at by default, as in Redis.
const COUNT: u64 = 10;

/// Bits of the position within a slot, and of the slot's number.
const HASH_BITS: u32 = 32;
const SLOT_BITS: u32 = 14;

/// A position in the scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ScanPosition {
    slot: u16,
    /// The hash of the next key in the slot; 0: the slot's beginning, on any shard.
    hash: u32,
    /// The shard that computed the hash.
    shard: u32,
}

impl ScanPosition {
    fn decode(cursor: u64) -> ScanPosition {
        ScanPosition {
            slot: (cursor >> HASH_BITS) as u16 % SLOTS,
            hash: cursor as u32,
            shard: (cursor >> (HASH_BITS + SLOT_BITS)) as u32,
        }
    }

    fn encode(self) -> u64 {
        // At a slot's beginning the shard does not matter. Omitting it keeps the number short.
        let shard = if self.hash == 0 { 0 } else { self.shard };
        u64::from(shard) << (HASH_BITS + SLOT_BITS) | self.within_shard()
    }

    /// The cursor for a single shard.
    fn within_shard(self) -> u64 {
        u64::from(self.slot) << HASH_BITS | u64::from(self.hash)
    }

    /// Where `shard` begins: at this position if it computed the hash, else at the slot's
    /// beginning.
    fn for_shard(self, shard: u32) -> ScanPosition {
        let hash = if self.shard == shard { self.hash } else { 0 };
        ScanPosition { hash, shard, ..self }
    }
}

/// A step over some slots; `args` are `cursor [MATCH pattern] [COUNT count] [TYPE type]`.
pub(super) async fn run(
    client: &ShardClient,
    slots: Range<u16>,
    args: &[Vec<u8>],
) -> Reply<'static> {
    let Some(cursor) = std::str::from_utf8(&args[0]).ok().and_then(|text| text.parse().ok()) else {
        return Reply::error("ERR invalid cursor");
    };
    let from = ScanPosition::decode(cursor);
    if cursor != 0 && !slots.contains(&from.slot) {
        return Reply::error("ERR Cursor slot mismatch with SLOT argument");
    }
    let shards = client.router.topology().shards().len().max(1) as u64;
    let options = divide_count(&args[1..], shards);
    let args_for = |shard, slots: &[u16]| {
        let cursor = from.for_shard(shard).within_shard().to_string().into_bytes();
        let mut args = vec![b"ringfort.scan".to_vec(), encode_slots_argument(slots), cursor];
        args.extend(options.iter().cloned());
        args
    };
    let answers = client.execute_on_owners(from.slot.max(slots.start)..slots.end, args_for).await;
    if let Some(error) = client.failure(answers.iter().map(|(_, answer)| answer), false) {
        return error;
    }
    merge_answers(answers)
}

/// The options, with COUNT divided among the shards. Malformed options are passed on, and the
/// shards reply with the error.
fn divide_count(options: &[Vec<u8>], shards: u64) -> Vec<Vec<u8>> {
    let mut options = options.to_vec();
    let mut counted = false;
    for pair in options.chunks_exact_mut(2) {
        if pair[0].eq_ignore_ascii_case(b"COUNT")
            && let Some(count) =
                std::str::from_utf8(&pair[1]).ok().and_then(|n| n.parse::<u64>().ok())
            && count > 0
        {
            counted = true;
            pair[1] = count.div_ceil(shards).to_string().into_bytes();
        }
    }
    if !counted && options.len().is_multiple_of(2) {
        options.splice(0..0, [b"COUNT".to_vec(), COUNT.div_ceil(shards).to_string().into_bytes()]);
    }
    options
}

/// Merges the shards' answers up to the position where the first shard stopped. Keys behind it are
/// found again by the next call.
fn merge_answers(answers: Vec<(u32, Value)>) -> Reply<'static> {
    let mut parts = Vec::new();
    for (shard, answer) in answers {
        let Value::Array(answer) = answer else { continue };
        let Ok([next, keys]) = <[Value; 2]>::try_from(answer) else { continue };
        let Value::Bulk(next) = next else { continue };
        let next: u64 = std::str::from_utf8(&next).ok().and_then(|n| n.parse().ok()).unwrap_or(0);
        parts.push((
            (next != 0).then(|| ScanPosition { shard, ..ScanPosition::decode(next) }),
            keys,
        ));
    }
    let end = parts.iter().filter_map(|(next, _)| *next).min();
    let mut found = Vec::new();
    for (next, keys) in parts {
        let stopped_first = next.is_some() && next == end;
        let is_before = |key: &[u8]| end.is_none_or(|end| slot_of(key) < end.slot);
        found.extend(strings(keys).filter(|key| match key {
            Reply::Bulk(key) => stopped_first || is_before(key),
            _ => false,
        }));
    }
    let cursor = end.map_or(0, ScanPosition::encode).to_string().into_bytes();
    Reply::Array(vec![Reply::Bulk(cursor.into()), Reply::Array(found)])
}

/// The strings in an array.
fn strings(answer: Value) -> impl Iterator<Item = Reply<'static>> {
    let values = if let Value::Array(values) = answer { values } else { Vec::new() };
    values.into_iter().filter_map(|value| match value {
        Value::Bulk(bytes) => Some(Reply::Bulk(Vec::from(bytes).into())),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_encodes_its_position_and_fits_a_double_for_half_of_the_shards() {
        let position = ScanPosition { slot: SLOTS - 1, hash: u32::MAX, shard: 127 };
        assert_eq!(ScanPosition::decode(position.encode()), position);
        assert!(position.encode() < 1 << 53);
        let last = ScanPosition { shard: 255, ..position };
        assert_eq!(ScanPosition::decode(last.encode()), last);
        assert_eq!(ScanPosition { hash: 0, ..position }.encode(), u64::from(SLOTS - 1) << 32);
    }

    #[test]
    fn a_slot_that_moved_is_scanned_again() {
        let position = ScanPosition { slot: 7, hash: 9, shard: 1 };
        assert_eq!(position.for_shard(1), position);
        assert_eq!(position.for_shard(2), ScanPosition { slot: 7, hash: 0, shard: 2 });
    }

    #[test]
    fn a_call_ends_where_the_first_shard_stopped() {
        // Slots 12182, 3300 and 7365.
        let (foo, b, c) = ("foo", "b", "c");
        let answer = |next: u64, keys: &[&str]| {
            let text = |text: &str| Value::Bulk(text.as_bytes().to_vec().into());
            Value::Array(vec![
                text(&next.to_string()),
                Value::Array(keys.iter().map(|key| text(key)).collect()),
            ])
        };
        let stopped = ScanPosition { slot: 7365, hash: 5, shard: 1 };
        let answers = vec![(0, answer(0, &[b, foo])), (1, answer(stopped.within_shard(), &[c]))];
        let Reply::Array(step) = merge_answers(answers) else { panic!("an array") };
        assert_eq!(step[0], Reply::Bulk(stopped.encode().to_string().into_bytes().into()));
        let bulk = |text: &str| Reply::Bulk(text.as_bytes().to_vec().into());
        assert_eq!(step[1], Reply::Array(vec![bulk(b), bulk(c)]));
        let done = merge_answers(vec![(0, answer(0, &[foo])), (1, answer(0, &[]))]);
        assert_eq!(done, Reply::Array(vec![bulk("0"), Reply::Array(vec![bulk(foo)])]));
    }

    #[test]
    fn count_is_divided_among_the_shards() {
        let options = |words: &[&str]| -> Vec<Vec<u8>> {
            words.iter().map(|word| word.as_bytes().to_vec()).collect()
        };
        let shared = |words: &[&str]| divide_count(&options(words), 3);
        assert_eq!(shared(&[]), options(&["COUNT", "4"]));
        assert_eq!(shared(&["match", "a*", "count", "1"]), options(&["match", "a*", "count", "1"]));
        assert_eq!(shared(&["COUNT", "100"]), options(&["COUNT", "34"]));
        assert_eq!(shared(&["COUNT"]), options(&["COUNT"]));
        assert_eq!(shared(&["COUNT", "0"]), options(&["COUNT", "4", "COUNT", "0"]));
    }
}
