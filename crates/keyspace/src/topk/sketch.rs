//! The counters of a top-k: rows of buckets, of which each item has one per row.
//!
//! A bucket counts one item. Others let its count decay, the less likely the higher it is, and take the bucket when it
//! reaches 0. So frequent items keep their buckets.

use murmur2::murmur2;

use super::list::{Entry, List, fingerprint};
use crate::budget::{Budget, BudgetExceeded};
use crate::hashing::next_random;
use crate::object::{Data, Object};
use crate::packed::Value;
use crate::pages::{Paged, Shared};
use crate::parts::{InParts, PartWriter};
use crate::sketch::{ITEM_STEPS_FREE, SKETCH_BYTES_MAX, row_steps};
use crate::sketch::{read_run, write_runs};
use crate::unit::Extent;
use crate::value::Kind;
use crate::wire::{Fault, WireReader, WireWriter, put_string, put_varint};

/// The bits of a random number that fit a double, and how many such numbers there are.
const RANDOM_BITS: u32 = f64::MANTISSA_DIGITS;
const RANDOM_NUMBERS: f64 = (1_u64 << RANDOM_BITS) as f64;

/// The steps of [`power`]; a random draw is one.
const POWER_STEPS: u64 = 4;

/// What a bucket and a place in the list count as. They decide which commands are refused, so they stay if the types
/// change.
const BUCKET_BYTES: usize = 8;
const ENTRY_BYTES: usize = 24;

/// The counts of items, and a list of those with the highest ones.
#[derive(Clone, Debug)]
pub(crate) struct TopK {
    shape: Shape,
    /// Row after row.
    buckets: Paged<Bucket>,
    list: List,
}

/// What a client chooses for a new top-k.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// The length of the list.
    pub(crate) k: u64,
    /// Buckets in a row.
    pub(crate) width: u64,
    /// Rows.
    pub(crate) depth: u64,
    /// The probability that a count of 1 decays; for a count of n, it is this to the power of n.
    pub(crate) decay: f64,
}

/// The count of one item.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bucket {
    pub(crate) fingerprint: u32,
    pub(crate) count: u32,
}

impl Shape {
    /// Whether all of it is in range, and it is not too large.
    fn is_valid(&self) -> bool {
        let list_bytes = self.k.checked_mul(ENTRY_BYTES as u64);
        let buckets = self.width.checked_mul(self.depth);
        let bucket_bytes = buckets.and_then(|count| count.checked_mul(BUCKET_BYTES as u64));
        let bytes = list_bytes.zip(bucket_bytes).and_then(|(list, all)| list.checked_add(all));
        let is_small = bytes.is_some_and(|bytes| bytes <= SKETCH_BYTES_MAX);
        is_small && self.k > 0 && buckets > Some(0) && self.decay > 0.0 && self.decay <= 1.0
    }
}

impl TopK {
    /// An empty top-k; `None` if it would be too large.
    pub(super) fn new(shape: Shape) -> Option<TopK> {
        shape.is_valid().then(|| TopK {
            shape,
            buckets: Paged::filled((shape.width * shape.depth) as usize, Bucket::default()),
            list: List::new(Paged::filled(shape.k as usize, Entry::default())),
        })
    }

    /// A top-k from a dump; `None` if it is damaged.
    pub(crate) fn from_parts(
        shape: Shape,
        mut buckets: Paged<Bucket>,
        entries: Paged<Entry>,
    ) -> Option<TopK> {
        let is_valid = shape.is_valid()
            && buckets.len() as u64 == shape.width * shape.depth
            && entries.len() as u64 == shape.k;
        buckets.shrink_to_fit();
        is_valid.then(|| TopK { shape, buckets, list: List::new(entries) })
    }

    pub(crate) fn shape(&self) -> &Shape {
        &self.shape
    }

    pub(crate) fn buckets(&self) -> &Paged<Bucket> {
        &self.buckets
    }

    /// The list in the order of the heap, free places included.
    pub(crate) fn entries(&self) -> &Paged<Entry> {
        self.list.entries()
    }

    /// The items in the list with their counts, the highest first.
    pub(super) fn ranking(&self) -> Vec<(&[u8], u32)> {
        let entries = self.list.entries().iter();
        let mut items: Vec<(&[u8], u32)> = entries
            .filter_map(|entry| entry.item.as_deref().map(|item| (item, entry.count)))
            .collect();
        items.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        items
    }

    /// Whether an item is in the list.
    pub(super) fn contains(&self, item: &[u8]) -> bool {
        self.list.position(item).is_some()
    }

    /// The estimated count of an item.
    pub(super) fn estimate(&self, item: &[u8]) -> u32 {
        let fingerprint = fingerprint(item);
        // Lower counts of an item in the list were taken from another one, with the same fingerprint.
        let count_min = if self.contains(item) { self.list.count_min() } else { 0 };
        let own = |row: u64| {
            let bucket = self.buckets[position(&self.shape, row, item)];
            (bucket.fingerprint == fingerprint && bucket.count >= count_min).then_some(bucket.count)
        };
        (0..self.shape.depth).filter_map(own).max().unwrap_or(0)
    }

    /// What is charged for [`TopK::contains`].
    pub(super) fn contains_steps(&self, item: &[u8]) -> u64 {
        self.list.search_steps(item)
    }

    /// What is charged for [`TopK::estimate`].
    pub(super) fn estimate_steps(&self, item: &[u8]) -> u64 {
        row_steps(self.shape.depth, item) + self.list.search_steps(item)
    }

    /// What [`TopK::add`] takes if every occurrence lets a count decay in every row.
    pub(super) fn add_steps_max(&self, item: &[u8], increment: u32) -> u64 {
        let decaying = self.shape.depth * (POWER_STEPS + (1 + POWER_STEPS) * u64::from(increment));
        self.estimate_steps(item) + decaying.saturating_sub(ITEM_STEPS_FREE)
    }

    /// Counts an item this many times more. Returns the item that it replaces in the list. If it exceeds the budget,
    /// some rows have counted it.
    pub(super) fn add(
        &mut self,
        item: &[u8],
        increment: u32,
        random: &mut u64,
        budget: &Budget,
    ) -> Result<Option<Shared<[u8]>>, BudgetExceeded> {
        budget.spend_work(row_steps(self.shape.depth, item))?;
        let (shape, fingerprint) = (self.shape, fingerprint(item));
        let mut highest = 0;
        for row in 0..shape.depth {
            let bucket = &mut self.buckets[position(&shape, row, item)];
            if bucket.count == 0 {
                *bucket = Bucket { fingerprint, count: increment };
            } else if bucket.fingerprint == fingerprint {
                bucket.count = bucket.count.saturating_add(increment);
            } else if let Some(left) = bucket.decay(shape.decay, increment, random, budget)? {
                *bucket = Bucket { fingerprint, count: left };
            } else {
                continue;
            }
            highest = highest.max(bucket.count);
        }
        if highest < self.list.count_min() {
            return Ok(None);
        }
        budget.spend_work(self.list.search_steps(item))?;
        Ok(self.list.set(item, highest))
    }
}

impl Bucket {
    /// Lets the count decay, with one chance for each occurrence of another item. If it reaches 0, returns how many
    /// occurrences are left, that one included.
    fn decay(
        &mut self,
        decay: f64,
        occurrences: u32,
        random: &mut u64,
        budget: &Budget,
    ) -> Result<Option<u32>, BudgetExceeded> {
        let mut decaying_draws = power(decay, self.count) * RANDOM_NUMBERS;
        let (count_before, mut left) = (self.count, occurrences);
        // Below one draw it practically never decays; going on would take long for a large increment.
        while left > 0 && self.count > 0 && decaying_draws >= 1.0 {
            left -= 1;
            let draw = next_random(random) >> (u64::BITS - RANDOM_BITS);
            if (draw as f64) < decaying_draws {
                self.count -= 1;
                decaying_draws = power(decay, self.count) * RANDOM_NUMBERS;
            }
        }
        let powers = 1 + u64::from(count_before - self.count);
        budget.spend_work(u64::from(occurrences - left) + POWER_STEPS * powers)?;
        Ok((self.count == 0).then_some(left + 1))
    }
}

/// `base` to the power of `exponent`. The standard library's result depends on the platform.
fn power(mut base: f64, mut exponent: u32) -> f64 {
    let mut product = 1.0;
    while exponent > 0 {
        if exponent % 2 == 1 {
            product *= base;
        }
        base *= base;
        exponent /= 2;
    }
    product
}

/// The index of an item's bucket in a row.
fn position(shape: &Shape, row: u64, item: &[u8]) -> usize {
    (row * shape.width + u64::from(murmur2(item, row as u32)) % shape.width) as usize
}

impl Default for TopK {
    fn default() -> TopK {
        let shape = Shape { k: 1, width: 1, depth: 1, decay: 1.0 };
        TopK::new(shape).expect("it has a few bytes")
    }
}

impl Data for TopK {
    const KIND: Kind = Kind::TopK;

    type Ref<'v> = &'v TopK;

    fn of(value: Value<'_>) -> Option<&TopK> {
        match value {
            Value::Object(Object::TopK(data)) => Some(data),
            _ => None,
        }
    }

    fn of_mut(object: &mut Object) -> Option<&mut TopK> {
        match object {
            Object::TopK(data) => Some(data),
            _ => None,
        }
    }

    fn into_object(self) -> Object {
        Object::TopK(Box::new(self))
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        size_of::<TopK>() + self.buckets.heap_bytes() + self.list.heap_bytes()
    }

    fn is_empty(&self) -> bool {
        false
    }

    /// A free place of the list takes memory, too.
    fn content_bytes(&self) -> usize {
        BUCKET_BYTES * self.buckets.len()
            + ENTRY_BYTES * self.list.entries().len()
            + self.list.item_bytes()
    }

    fn encode(&self, out: &mut WireWriter<'_>) {
        self.encode_extent(Extent::Whole, out);
    }

    fn decode(reader: &mut WireReader<'_>) -> Result<TopK, Fault> {
        TopK::decode_extent(Extent::Whole, reader)
    }
}

/// The serialized form. That of a start has zeros in place of its arrays.
impl TopK {
    fn encode_extent(&self, extent: Extent, out: &mut WireWriter<'_>) {
        let Shape { k, width, depth, decay } = self.shape;
        [k, width, depth].into_iter().for_each(|number| put_varint(out, number));
        out.extend_from_slice(&decay.to_le_bytes());
        if extent == Extent::Whole {
            self.buckets.runs().for_each(|run| put_buckets(run, out));
        }
        for entry in self.list.entries().iter() {
            out.push(entry.item.is_some().into());
            if let Some(item) = &entry.item {
                put_varint(out, entry.count.into());
                put_string(out, item);
            }
        }
    }

    fn decode_extent(extent: Extent, reader: &mut WireReader<'_>) -> Result<TopK, Fault> {
        let (k, width, depth) = (reader.varint()?, reader.varint()?, reader.varint()?);
        let shape = Shape { k, width, depth, decay: f64::from_bits(reader.u64()?) };
        if !shape.is_valid() {
            return Err(DAMAGED);
        }
        let buckets = match extent {
            Extent::Whole => {
                (0..width * depth).map(|_| read_bucket(reader)).collect::<Result<_, _>>()?
            }
            Extent::Start => Paged::filled((width * depth) as usize, Bucket::default()),
        };
        let mut entries = Paged::default();
        for _ in 0..k {
            entries.push(match reader.byte()? {
                0 => Entry::default(),
                _ => {
                    let count = read_count(reader)?;
                    Entry::new(reader.string()?, count)
                }
            });
        }
        TopK::from_parts(shape, buckets, entries).ok_or(DAMAGED)
    }
}

impl InParts for TopK {
    fn encode_start(&self, out: &mut WireWriter<'_>) {
        self.encode_extent(Extent::Start, out);
    }

    fn decode_start(reader: &mut WireReader<'_>) -> Result<TopK, Fault> {
        TopK::decode_extent(Extent::Start, reader)
    }

    fn write_rest(&self, parts: &mut PartWriter<'_>) {
        write_runs(&self.buckets, parts, |_| {}, put_buckets);
    }

    fn add_part(&mut self, reader: &mut WireReader<'_>) -> Result<(), Fault> {
        for at in read_run(self.buckets.len(), reader)? {
            self.buckets[at] = read_bucket(reader)?;
        }
        Ok(())
    }
}

const DAMAGED: Fault = "a damaged top-k";

fn put_buckets(buckets: &[Bucket], out: &mut WireWriter<'_>) {
    for bucket in buckets {
        put_varint(out, bucket.count.into());
        out.extend_from_slice(&bucket.fingerprint.to_le_bytes());
    }
}

fn read_bucket(reader: &mut WireReader<'_>) -> Result<Bucket, Fault> {
    Ok(Bucket { count: read_count(reader)?, fingerprint: reader.u32()? })
}

fn read_count(reader: &mut WireReader<'_>) -> Result<u32, Fault> {
    u32::try_from(reader.varint()?).map_err(|_| DAMAGED)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a decay of 1, every other item lowers a count, so nothing is random.
    #[test]
    fn a_count_that_decays_to_0_loses_its_bucket() {
        let mut top = TopK::new(Shape { k: 1, width: 1, depth: 1, decay: 1.0 }).unwrap();
        let mut random = 1;
        assert_eq!(top.add(b"a", 2, &mut random, &Budget::new()).unwrap(), None);
        assert_eq!(top.add(b"b", 1, &mut random, &Budget::new()).unwrap(), None);
        assert_eq!((top.estimate(b"a"), top.estimate(b"b")), (0, 0));
        assert_eq!(
            top.add(b"b", 3, &mut random, &Budget::new()).unwrap().as_deref(),
            Some(&b"a"[..])
        );
        assert_eq!(top.ranking(), [(&b"b"[..], 3)]);
    }

    /// The paper's promise: frequent items are found among many rare ones, and never counted too often.
    #[test]
    fn frequent_items_are_found_and_never_overestimated() {
        for seed in 0..20 {
            let shape = Shape { k: 10, width: 200, depth: 5, decay: 0.9 };
            let (mut top, mut random) = (TopK::new(shape).unwrap(), seed);
            let (mut draws, mut counts) = (seed + 1_000, [0_u32; 10]);
            for _ in 0..20_000 {
                let draw = next_random(&mut draws);
                let item = if draw.is_multiple_of(2) { draw / 2 % 10 } else { draw % 100_000 + 10 };
                if let Some(count) = counts.get_mut(item as usize) {
                    *count += 1;
                }
                top.add(item.to_string().as_bytes(), 1, &mut random, &Budget::new()).unwrap();
            }
            for (item, count) in counts.iter().enumerate() {
                let item = item.to_string();
                assert!(top.contains(item.as_bytes()), "seed {seed}: {item} is missing");
                let estimate = top.estimate(item.as_bytes());
                assert!(estimate <= *count && estimate > count / 2, "{estimate} of {count}");
            }
        }
    }

    #[test]
    fn a_write_after_a_clone_copies_a_few_pages() {
        let mut top = TopK::new(Shape { k: 10_000, width: 100_000, depth: 3, decay: 0.9 }).unwrap();
        let clone = top.clone();
        top.add(b"a", 2, &mut 1, &Budget::new()).unwrap();
        assert!(top.contains(b"a") && !clone.contains(b"a"));
        assert!(crate::sketch::unshared_bytes(&top.buckets, &clone.buckets) <= 8 << 10);
        assert!(crate::sketch::unshared_bytes(top.entries(), clone.entries()) <= 20 << 10);
    }
}
