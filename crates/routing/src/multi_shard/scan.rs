//! SCAN over the whole cluster.
//!
//! Keys are scanned by slot, and within a slot by hash. A cursor is a position in this order:
//! `shard << 46 | slot << 32 | hash`. All slots before it are done, and in its own slot all lower
//! hashes. Hashes differ between shards, so the cursor names the shard. If the slot has moved, it
//! is scanned from its beginning. Decision 0015 shows that no key is missed.
//!
//! A call asks only the owners of the next slots: of as many as should have COUNT keys, judging by this node's replica.
//! It advances as far as the slowest of them, and asks for more slots if those had too few keys.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use keyspace::slot::{SLOTS, slot_of};
use resp::{Reply, Value};

use super::{ShardClient, encode_slots_argument};

/// Keys that a call looks at by default, as in Redis.
const COUNT: u64 = 10;

/// The slots that a call begins with if it knows nothing of the keys, and by how much it multiplies them at most.
const WIDTH_FIRST: u64 = 16;
const GROWTH_MAX: u64 = 32;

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
    let (count, is_filtered) = count_of(&args[1..]);
    let estimate = estimated_width(client, count);
    let (mut from, mut found) =
        (ScanPosition { slot: from.slot.max(slots.start), ..from }, Vec::new());
    // All keys may have one hash tag.
    let mut width = if from.hash > 0 { 1 } else { estimate.unwrap_or(WIDTH_FIRST) };
    let cursor = loop {
        let end = (u64::from(from.slot).saturating_add(width)).min(slots.end.into()) as u16;
        let options = with_count(&args[1..], count - found.len() as u64);
        let args_for = |shard, slots: &[u16]| {
            let cursor = from.for_shard(shard).within_shard().to_string().into_bytes();
            let head = [b"ringfort.scan".to_vec(), encode_slots_argument(slots), cursor];
            head.into_iter()
                .map(Cow::from)
                .chain(options.iter().map(|it| Cow::from(&it[..])))
                .collect()
        };
        let answers = client.execute_on_owners(from.slot..end, args_for).await;
        if let Some(error) = client.failure(answers.iter().map(|(_, answer)| answer), false) {
            return error;
        }
        let before = found.len() as u64;
        let merge = move || (merge_answers(answers, &mut found), found);
        let stop;
        (stop, found) = client.room.work(client.bytes.load(Relaxed), merge).await;
        let (all, has_enough_slots) =
            (found.len() as u64, estimate.is_some_and(|enough| width >= enough));
        from = ScanPosition { slot: end, hash: 0, shard: 0 };
        match stop {
            Some(stop) => break stop.encode(),
            None if end == slots.end => break 0,
            None if all >= count || (is_filtered && has_enough_slots) => break from.encode(),
            None => {}
        }
        let growth = ((count - all).saturating_mul(2) / (all - before).max(1)).clamp(1, GROWTH_MAX);
        let grown = width.saturating_mul(if all > before { growth } else { GROWTH_MAX });
        width = estimate.filter(|_| !has_enough_slots).unwrap_or(grown);
    };
    Reply::Array(vec![Reply::Bulk(cursor.to_string().into_bytes().into()), Reply::Array(found)])
}

/// How many slots have a little more than `count` keys; `None`: this replica has none to judge by.
fn estimated_width(client: &ShardClient, count: u64) -> Option<u64> {
    let shards = client.router.topology().shards().len() as u64;
    let keys = client.router.shard.keyspace().len(client.db) as u64 * shards;
    // A small database is scanned in one call, as in Redis.
    let count = if count.saturating_mul(2) >= keys { keys } else { count + count / 4 };
    Some((count.saturating_mul(SLOTS.into())).checked_div(keys)? + 1)
}

/// COUNT, and whether there are other options. The shards reply to malformed ones with the error.
fn count_of(options: &[Vec<u8>]) -> (u64, bool) {
    let counts = || options.chunks_exact(2).filter_map(valid_count);
    (counts().next_back().unwrap_or(COUNT), options.len() > 2 * counts().count())
}

/// The options with another COUNT.
fn with_count(options: &[Vec<u8>], count: u64) -> Vec<Cow<'_, [u8]>> {
    let others = options.chunks(2).filter(|pair| valid_count(pair).is_none()).flatten();
    let first = [Cow::from(b"COUNT"), count.to_string().into_bytes().into()];
    first.into_iter().chain(others.map(Cow::from)).collect()
}

fn valid_count(pair: &[Vec<u8>]) -> Option<u64> {
    let [name, count] = pair else { return None };
    let count = std::str::from_utf8(count)
        .ok()?
        .parse::<i64>()
        .ok()
        .filter(|count| *count > 0 && name.eq_ignore_ascii_case(b"COUNT"))?;
    Some(count.unsigned_abs())
}

/// Adds the shards' keys up to the position where the first shard stopped, and returns that. Keys behind it are found
/// again by the next call.
fn merge_answers(
    answers: Vec<(u32, Value)>,
    found: &mut Vec<Reply<'static>>,
) -> Option<ScanPosition> {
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
    for (next, keys) in parts {
        let stopped_first = next.is_some() && next == end;
        let is_before = |key: &[u8]| end.is_none_or(|end| slot_of(key) < end.slot);
        found.extend(strings(keys).filter(|key| match key {
            Reply::Bulk(key) => stopped_first || is_before(key),
            _ => false,
        }));
    }
    end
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
        let bulk = |text: &str| Reply::Bulk(text.as_bytes().to_vec().into());
        let mut found = Vec::new();
        assert_eq!(merge_answers(answers, &mut found), Some(stopped));
        assert_eq!(
            merge_answers(vec![(0, answer(0, &[foo])), (1, answer(0, &[]))], &mut found),
            None
        );
        assert_eq!(found, [b, c, foo].map(bulk));
    }

    #[test]
    fn only_a_valid_count_is_replaced() {
        let options = |line: &str| -> Vec<Vec<u8>> {
            line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
        };
        for (given, count, sent) in [
            ("", (10, false), "COUNT 4"),
            ("match count count 7", (7, true), "COUNT 4 match count"),
            ("COUNT 1 COUNT 100", (100, false), "COUNT 4"),
            ("COUNT", (10, true), "COUNT 4 COUNT"),
            ("COUNT 0", (10, true), "COUNT 4 COUNT 0"),
        ] {
            assert_eq!(
                (count_of(&options(given)), with_count(&options(given), 4)),
                (count, options(sent).into_iter().map(Cow::from).collect())
            );
        }
    }
}
