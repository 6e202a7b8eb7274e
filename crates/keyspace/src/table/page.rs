//! A page of a slot's keys: an ordered hash table (Amble and Knuth, "Ordered Hash Tables", 1974).
//!
//! Open addressing with linear probing, with the entries sorted by hash. The home bucket of a key
//! is its hash scaled to the table's size, so iterating over the table yields keys in the order of
//! their hashes, *whatever the table's size*. That is why a SCAN cursor can be a hash: each step
//! costs only what it visits, even in a slot of millions, and stays valid when the table grows or
//! shrinks. The order depends only on the keys, so it is the same on every replica.
//!
//! It takes less memory than a table that doubles: any size works, so it grows by a quarter. Five
//! buckets share a cache line: their 32-bit hashes, which are all that most misses read, and their
//! pointers. So a lookup in a cold table costs one cache miss, and another for the entry.
//!
//! A line's last four bytes say when the first of the keys that are at home in it can expire. So the search for expired
//! keys reads the lines, and only a few keys for each one that it finds.
//!
//! Invariants: an entry is in its home bucket or after it, with no empty bucket in between; hashes
//! never decrease from left to right; the last bucket is empty, so that every probe ends.

use super::ExpiryCheck;
use crate::packed::Packed;

/// Marks an empty bucket; greater than every hash.
pub(super) const EMPTY: u32 = u32::MAX;

/// Home buckets of the smallest table.
const HOMES_MIN: usize = 4;

/// The longest distance from home that shrinking may cause: several times what random hashes cause
/// in the largest table.
const DISPLACEMENT_MAX: usize = 256;

/// The minimum number of buckets after the last home: the empty last one, and one for an entry that
/// is displaced past the last home.
const TAIL_MIN: usize = 2;

/// Buckets in a cache line: five hashes of 4 bytes and five pointers of 8.
const LINE_BUCKETS: usize = 5;

/// Lines that are read in the time of one key.
const LINES_PER_KEY: usize = 8;

/// A Unix time, rounded down to 1,024 ms so that it fits into a line. Times after the year 2109 count as that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CoarseTime(u32);

impl CoarseTime {
    const NEVER: CoarseTime = CoarseTime(u32::MAX);
    const DROPPED_BITS: u32 = 10;

    fn of(ms: u64) -> CoarseTime {
        match ms {
            u64::MAX => CoarseTime::NEVER,
            _ => CoarseTime((ms >> Self::DROPPED_BITS).min(u64::from(u32::MAX - 1)) as u32),
        }
    }

    fn ms(self) -> u64 {
        if self == CoarseTime::NEVER { u64::MAX } else { u64::from(self.0) << Self::DROPPED_BITS }
    }
}

/// Keys, sorted by hash.
#[derive(Clone, Default)]
pub(super) struct Page {
    lines: Box<[Line]>,
    homes: u32,
    len: u32,
}

/// The buckets that share a cache line.
#[derive(Clone)]
#[repr(align(64))]
struct Line {
    /// For each bucket the hash of its entry, or `EMPTY`.
    hashes: [u32; LINE_BUCKETS],
    /// No key whose home is one of these buckets expires before this, and none of its fields.
    next_expiry: CoarseTime,
    entries: [Option<Packed>; LINE_BUCKETS],
}

/// The index of a bucket, valid until the table changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bucket(usize);

/// The number of home buckets for `len` keys and a quarter more: 8/7 for the load limit in
/// `insert`, times 5/4.
fn homes_for(len: usize) -> usize {
    (len * 10 / 7 + 1).max(HOMES_MIN)
}

/// The home bucket of a hash.
fn home(hash: u32, homes: usize) -> usize {
    ((u64::from(hash) * homes as u64) >> 32) as usize
}

impl Page {
    /// A page with the first `len` entries, which are in the order of their hashes.
    pub(super) fn from_sorted(len: usize, entries: impl Iterator<Item = (u32, Packed)>) -> Page {
        let mut page = Page::default();
        page.reserve(len);
        for (hash, packed) in entries.take(len) {
            let bucket = page.find(hash, packed.key()).expect_err("keys are unique");
            let next_expiry_ms = packed.next_expiry_ms();
            page.insert(bucket, hash, packed);
            page.note_expiry(hash, next_expiry_ms);
        }
        page
    }

    /// Number of keys.
    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    /// The bucket of `key`; `Err`: the bucket in which to insert it.
    pub(super) fn find(&self, hash: u32, key: &[u8]) -> Result<Bucket, Bucket> {
        if self.homes == 0 {
            return Err(Bucket(0));
        }
        let mut index = self.lower_bound(hash);
        while self.hash(index) == hash {
            if self.entry(index).is_some_and(|packed| packed.key() == key) {
                return Ok(Bucket(index));
            }
            index += 1;
        }
        Err(Bucket(index))
    }

    /// The cache line in which the search for a hash starts, for prefetching.
    pub(super) fn first_line(&self, hash: u32) -> Option<&impl Sized> {
        self.lines.get(self.home(hash) / LINE_BUCKETS)
    }

    /// An entry with that hash, if the line in which the search starts has one, for prefetching.
    pub(super) fn find_in_first_line(&self, hash: u32) -> Option<&Packed> {
        let line = self.lines.get(self.home(hash) / LINE_BUCKETS)?;
        let index = line.hashes.iter().position(|other| *other == hash)?;
        line.entries[index].as_ref()
    }

    /// The entry in a bucket that `find` returned.
    pub(super) fn at(&self, bucket: Bucket) -> &Packed {
        self.entry(bucket.0).expect("the table has not changed since find")
    }

    /// The entry in a bucket that `find` returned, mutable; its key must stay the same.
    pub(super) fn at_mut(&mut self, bucket: Bucket) -> &mut Packed {
        let entry = self.entry_mut(bucket.0).as_mut();
        entry.expect("the table has not changed since find")
    }

    /// Replaces the entry by another one with the same key.
    pub(super) fn replace(&mut self, bucket: Bucket, packed: Packed) -> Packed {
        std::mem::replace(self.at_mut(bucket), packed)
    }

    /// Replaces the entry by what `change` returns; the key must stay the same.
    pub(super) fn replace_with(&mut self, bucket: Bucket, change: impl FnOnce(Packed) -> Packed) {
        let entry = self.entry_mut(bucket.0);
        let packed = entry.take().expect("the table has not changed since find");
        *entry = Some(change(packed));
    }

    /// Inserts a key at the bucket that `find` returned as an error.
    pub(super) fn insert(&mut self, bucket: Bucket, hash: u32, packed: Packed) {
        let mut index = bucket.0;
        // The load limit is 7/8: then an unsuccessful lookup reads 32 hashes on average, a handful
        // of cache lines.
        if self.len() + 1 > self.homes as usize * 7 / 8 {
            self.resize(self.len() + 1);
            index = self.lower_bound(hash);
        }
        let mut end = self.cluster_end(index);
        if end + 1 == self.buckets() {
            // The last cluster reached the end of the table. A longer tail always helps, even if
            // all hashes are equal.
            self.rebuild(self.homes as usize, self.buckets() * 5 / 4 + LINE_BUCKETS);
            index = self.lower_bound(hash);
            end = self.cluster_end(index);
        }
        while end > index {
            self.move_entry(end - 1, end);
            end -= 1;
        }
        self.set(index, hash, Some(packed));
        self.len += 1;
    }

    /// Removes the entry, and moves the following ones back until one is in its home bucket.
    pub(super) fn remove(&mut self, bucket: Bucket) -> Packed {
        let mut index = bucket.0;
        let hash = self.hash(index);
        let packed = self.entry_mut(index).take().expect("the table has not changed since find");
        while self.hash(index + 1) != EMPTY && self.home(self.hash(index + 1)) <= index {
            self.move_entry(index + 1, index);
            index += 1;
        }
        self.set(index, EMPTY, None);
        self.len -= 1;
        // Shrink below a load of a third: far enough from the limit that alternating inserts and
        // removals do not resize. An attempt scans the whole table and may fail, so hashes select
        // about one of `homes / 8` removals for it.
        let is_selected = hash.is_multiple_of((self.homes / 8).max(1));
        if self.len == 0 || (is_selected && self.len() < self.homes as usize / 3) {
            self.shrink();
        }
        packed
    }

    /// Reserves capacity for this many more keys. Needed before inserting keys in the order of
    /// their hashes: in a table that grew with them, each would end up far from home.
    pub(super) fn reserve(&mut self, more: usize) {
        self.resize(self.len() + more);
    }

    /// The entries whose hash is at least `from`, in the order of hashes.
    pub(super) fn iter_from(&self, from: u32) -> impl Iterator<Item = (u32, &Packed)> {
        let start = if self.len == 0 { 0 } else { self.lower_bound(from) };
        (start..self.buckets()).filter_map(|index| Some((self.hash(index), self.entry(index)?)))
    }

    /// Notes when the stored key with this hash expires, or a field of it.
    pub(super) fn note_expiry(&mut self, hash: u32, at_ms: u64) {
        let number = self.home(hash) / LINE_BUCKETS;
        let line = &mut self.lines[number];
        line.next_expiry = line.next_expiry.min(CoarseTime::of(at_ms));
    }

    /// [`Table::check_expiries`](super::Table::check_expiries) for this page.
    pub(super) fn check_expiries(
        &mut self,
        from: u32,
        check: &mut ExpiryCheck<'_>,
    ) -> Result<u64, u32> {
        let (first, mut of_page) = (self.home(from) / LINE_BUCKETS, u64::MAX);
        for number in 0..self.lines.len() {
            let mut of_line = self.lines[number].next_expiry.ms();
            if of_line < check.now_ms && number >= first {
                of_line = u64::MAX;
                for (hash, packed) in self.at_home_in(number) {
                    if hash >= from && !check.key(packed) {
                        return Err(hash);
                    }
                    // Also of what has expired, since its deletion may fail.
                    of_line = of_line.min(packed.next_expiry_ms());
                }
                self.lines[number].next_expiry = CoarseTime::of(of_line);
            }
            of_page = of_page.min(of_line);
        }
        *check.keys_left = check.keys_left.saturating_sub(self.lines.len().div_ceil(LINES_PER_KEY));
        Ok(of_page)
    }

    /// The entries whose home is in a line.
    fn at_home_in(&self, number: usize) -> impl Iterator<Item = (u32, &Packed)> {
        let (start, end) = (number * LINE_BUCKETS, (number + 1) * LINE_BUCKETS);
        let may_follow = move |index: &usize| match self.hash(*index) {
            EMPTY => *index < end,
            hash => self.home(hash) < end,
        };
        let buckets = (start..self.buckets()).take_while(may_follow);
        let entries = buckets.filter_map(|index| Some((self.hash(index), self.entry(index)?)));
        entries.filter(move |(hash, _)| self.home(*hash) >= start)
    }

    /// All entries with their hashes, taken out.
    pub(super) fn into_entries(self) -> impl Iterator<Item = (u32, Packed)> {
        let buckets =
            self.lines.into_iter().flat_map(|line| line.hashes.into_iter().zip(line.entries));
        buckets.filter_map(|(hash, entry)| Some((hash, entry?)))
    }

    /// Bytes of the table itself, without what its entries point to.
    pub(super) fn heap_bytes(&self) -> usize {
        size_of_val(&self.lines[..])
    }

    fn buckets(&self) -> usize {
        self.lines.len() * LINE_BUCKETS
    }

    fn hash(&self, index: usize) -> u32 {
        self.lines[index / LINE_BUCKETS].hashes[index % LINE_BUCKETS]
    }

    fn entry(&self, index: usize) -> Option<&Packed> {
        self.lines[index / LINE_BUCKETS].entries[index % LINE_BUCKETS].as_ref()
    }

    fn entry_mut(&mut self, index: usize) -> &mut Option<Packed> {
        &mut self.lines[index / LINE_BUCKETS].entries[index % LINE_BUCKETS]
    }

    fn set(&mut self, index: usize, hash: u32, entry: Option<Packed>) {
        let line = &mut self.lines[index / LINE_BUCKETS];
        line.hashes[index % LINE_BUCKETS] = hash;
        line.entries[index % LINE_BUCKETS] = entry;
    }

    /// Moves an entry from one bucket to another.
    fn move_entry(&mut self, from: usize, to: usize) {
        let (hash, entry) = (self.hash(from), self.entry_mut(from).take());
        self.set(to, hash, entry);
    }

    fn home(&self, hash: u32) -> usize {
        home(hash, self.homes as usize)
    }

    /// The first bucket from the hash's home on whose hash is not lower. The table must not be
    /// empty.
    fn lower_bound(&self, hash: u32) -> usize {
        let mut index = self.home(hash);
        while self.hash(index) < hash {
            index += 1;
        }
        index
    }

    /// The first empty bucket from `index` on.
    fn cluster_end(&self, mut index: usize) -> usize {
        while self.hash(index) != EMPTY {
            index += 1;
        }
        index
    }

    /// Resizes the table for `len` entries and a quarter more.
    fn resize(&mut self, len: usize) {
        if len == 0 {
            *self = Page::default();
            return;
        }
        let homes = homes_for(len);
        self.rebuild(homes, homes + TAIL_MIN);
    }

    /// Shrinks the table to fit its keys, unless they would end up far from home. They would while
    /// keys are deleted in the order of their hashes (SCAN, expiry): the remaining ones are close
    /// together.
    fn shrink(&mut self) {
        let homes = homes_for(self.len());
        let (mut end, mut farthest) = (0, 0);
        for (hash, _) in self.iter_from(0) {
            let home = home(hash, homes);
            farthest = farthest.max(end.max(home) - home);
            end = end.max(home) + 1;
        }
        if farthest <= DISPLACEMENT_MAX {
            self.resize(self.len());
        }
    }

    fn rebuild(&mut self, homes: usize, buckets_min: usize) {
        let (before, homes_before) = (std::mem::take(&mut self.lines), self.homes as usize);
        self.homes = u32::try_from(homes).expect("a table of 2^32 entries needs 64 GiB");
        // Entries are sorted, so each goes to its home or right after the previous one. The size is
        // computed before allocating, since the last cluster may need a longer tail.
        let hashes = before.iter().flat_map(|line| line.hashes).filter(|hash| *hash != EMPTY);
        let end = hashes.clone().fold(0, |end, hash| end.max(self.home(hash)) + 1);
        let buckets = buckets_min.max(end + TAIL_MIN);
        self.lines =
            std::iter::repeat_with(Line::empty).take(buckets.div_ceil(LINE_BUCKETS)).collect();
        if before.iter().any(|line| line.next_expiry != CoarseTime::NEVER) {
            for hash in hashes {
                let line = &before[home(hash, homes_before) / LINE_BUCKETS];
                self.note_expiry(hash, line.next_expiry.ms());
            }
        }
        let mut next = 0;
        for (hash, entry) in
            before.into_iter().flat_map(|line| line.hashes.into_iter().zip(line.entries))
        {
            if entry.is_some() {
                next = self.home(hash).max(next);
                self.set(next, hash, entry);
                next += 1;
            }
        }
    }
}

impl Line {
    fn empty() -> Line {
        Line {
            hashes: [EMPTY; LINE_BUCKETS],
            next_expiry: CoarseTime::NEVER,
            entries: Default::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::packed::NewValue;

    fn packed(key: u16) -> Packed {
        Packed::new(&key.to_be_bytes(), NewValue::Int(0), None, 0)
    }

    fn key(packed: &Packed) -> u16 {
        u16::from_be_bytes(packed.key().try_into().unwrap())
    }

    /// A bad hash on purpose: clusters, collisions, and everything at the end of the table.
    fn hash(key: u16, spread: u32) -> u32 {
        (u32::from(key) / 3).wrapping_mul(spread).min(EMPTY - 1)
    }

    fn check(table: &Page, spread: u32) {
        assert!(table.buckets() == 0 || table.hash(table.buckets() - 1) == EMPTY);
        let mut last = 0;
        for index in 0..table.buckets() {
            let hash = table.hash(index);
            assert_eq!(table.entry(index).is_none(), hash == EMPTY);
            let Some(entry) = table.entry(index) else { continue };
            assert_eq!(hash, super::tests::hash(key(entry), spread));
            assert!(hash >= last);
            last = hash;
            let home = table.home(hash);
            assert!(home <= index);
            assert!((home..index).all(|index| table.entry(index).is_some()));
        }
        assert_eq!(table.iter_from(0).count(), table.len());
    }

    proptest! {
        // Each of up to 400 steps walks the whole table.
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_behaves_like_a_set_sorted_by_hash(
            steps in prop::collection::vec((prop::bool::weighted(0.7), 0..300_u16), 0..400),
            spread in prop_oneof![Just(0), Just(u32::MAX), Just(1), Just(1 << 23), any::<u32>()],
            from: u32,
        ) {
            let mut table = Page::default();
            let mut model = BTreeSet::new();
            for (insert, name) in steps {
                let hash = hash(name, spread);
                match table.find(hash, &name.to_be_bytes()) {
                    Ok(bucket) => {
                        prop_assert!(model.contains(&name));
                        prop_assert_eq!(key(table.at(bucket)), name);
                        if !insert {
                            prop_assert_eq!(key(&table.remove(bucket)), name);
                            model.remove(&name);
                        }
                    }
                    Err(bucket) => {
                        prop_assert!(!model.contains(&name));
                        if insert {
                            table.insert(bucket, hash, packed(name));
                            model.insert(name);
                        }
                    }
                }
                check(&table, spread);
            }
            let all: BTreeSet<u16> = table.iter_from(0).map(|(_, packed)| key(packed)).collect();
            prop_assert_eq!(&all, &model);
            let tail: BTreeSet<u16> = table.iter_from(from).map(|(_, packed)| key(packed)).collect();
            let expected: BTreeSet<u16> =
                model.into_iter().filter(|name| hash(*name, spread) >= from).collect();
            prop_assert_eq!(tail, expected);
        }
    }

    #[test]
    fn a_line_fills_one_cache_line() {
        assert_eq!(size_of::<Line>(), 64);
    }

    #[test]
    fn keys_stay_near_home_when_inserted_or_removed_in_hash_order() {
        let farthest = |table: &Page| {
            let buckets = (0..table.buckets()).filter(|index| table.hash(*index) != EMPTY);
            buckets.map(|index| index - table.home(table.hash(index))).max().unwrap_or(0)
        };
        let mut hashes: Vec<u32> =
            (0..50_000_u32).map(|name| name.wrapping_mul(2_654_435_769).min(EMPTY - 1)).collect();
        hashes.sort_unstable();
        let mut table = Page::default();
        table.reserve(hashes.len());
        for (name, hash) in (0..).zip(&hashes) {
            let bucket = table.find(*hash, &u16::to_be_bytes(name)).unwrap_err();
            table.insert(bucket, *hash, packed(name));
        }
        assert!(farthest(&table) <= DISPLACEMENT_MAX);
        for (name, hash) in (0..).zip(&hashes) {
            let bucket = table.find(*hash, &u16::to_be_bytes(name)).unwrap();
            table.remove(bucket);
            if name % 1_000 == 0 {
                assert!(farthest(&table) <= DISPLACEMENT_MAX, "{} keys are left", table.len());
            }
        }
        assert_eq!(table.heap_bytes(), 0);
    }

    #[test]
    fn an_emptied_table_takes_no_memory() {
        let mut table = Page::default();
        for name in 0..100 {
            let bucket = table.find(hash(name, 1 << 20), &name.to_be_bytes()).unwrap_err();
            table.insert(bucket, hash(name, 1 << 20), packed(name));
        }
        for name in 0..100 {
            let bucket = table.find(hash(name, 1 << 20), &name.to_be_bytes()).unwrap();
            table.remove(bucket);
        }
        assert_eq!(table.heap_bytes(), 0);
    }
}
