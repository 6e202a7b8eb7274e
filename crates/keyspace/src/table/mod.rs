//! One slot's keys, in the order of their hashes (decision 0004).
//!
//! Nearly every slot is a single [`Page`]. A hash tag can put millions of keys into one slot, and resizing a page takes
//! time in proportion to its keys. So a full page is split by the next bit of the hashes (extendible hashing).
//! Pages are not merged, since an empty one takes only its place in the list. Clones of a split table share its
//! pages.
//!
//! Invariant: the parts are in the order of their ranges, which together cover all hashes.

mod page;

use self::page::Page;
use crate::packed::Packed;
use crate::pages::Shared;

/// Keys at which a page is split. Resizing it takes some twenty microseconds.
const PAGE_LEN_MAX: usize = 4096;

/// Bits of the hashes after which a page is no longer split. Only colliding hashes get that far.
const DEPTH_MAX: u32 = 20;

/// See the module's documentation.
#[derive(Clone)]
pub(crate) struct Table(Form);

#[derive(Clone)]
enum Form {
    One(Page),
    Split(Box<Parts>),
}

#[derive(Clone)]
struct Parts {
    parts: Vec<Part>,
    /// The keys and the heap bytes of all pages.
    len: usize,
    bytes: usize,
}

/// The keys whose hashes begin with the first `depth` bits of `start`. Its page has the remaining bits.
#[derive(Clone)]
struct Part {
    start: u32,
    depth: u32,
    page: Shared<Page>,
    /// None of its keys expires before this, and none of their fields.
    next_expiry_ms: u64,
}

/// A search for expired keys.
pub(crate) struct ExpiryCheck<'c> {
    pub(crate) now_ms: u64,
    /// How many more keys it may look at.
    pub(crate) keys_left: &'c mut usize,
    /// Gets keys that may have expired. `false`: the search stops, and will continue with this key.
    pub(crate) visit: &'c mut dyn FnMut(&Packed) -> bool,
}

impl ExpiryCheck<'_> {
    fn key(&mut self, packed: &Packed) -> bool {
        let Some(left) = self.keys_left.checked_sub(1) else { return false };
        *self.keys_left = left;
        (self.visit)(packed)
    }
}

/// The place of a key, valid until the table changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bucket {
    part: usize,
    within: page::Bucket,
}

/// The part of a key's hash that the table uses.
pub(crate) fn truncate_hash(hash: u64) -> u32 {
    ((hash >> 32) as u32).min(page::EMPTY - 1)
}

impl Default for Table {
    fn default() -> Table {
        Table(Form::One(Page::default()))
    }
}

impl Table {
    /// An empty table for this many keys. Needed before inserting keys in the order of their hashes: in a table that
    /// grew with them, each would end up far from home.
    pub(crate) fn with_capacity(len: usize) -> Table {
        let count = len.div_ceil(PAGE_LEN_MAX * 7 / 8).next_power_of_two();
        let page = || {
            let mut page = Page::default();
            page.reserve(len.div_ceil(count));
            page
        };
        if count == 1 {
            return Table(Form::One(page()));
        }
        let depth = count.ilog2();
        let part = |number: u32| Part {
            start: number << (u32::BITS - depth),
            depth,
            page: Shared::new(page()),
            next_expiry_ms: u64::MAX,
        };
        let parts: Vec<Part> = (0..1 << depth).map(part).collect();
        let bytes = parts.iter().map(|part| part.page.heap_bytes()).sum();
        Table(Form::Split(Box::new(Parts { parts, len: 0, bytes })))
    }

    /// Number of keys.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Form::One(page) => page.len(),
            Form::Split(split) => split.len,
        }
    }

    /// Bytes of the table itself, without what its entries point to.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Form::One(page) => page.heap_bytes(),
            Form::Split(split) => split.bytes + size_of_val(&split.parts[..]),
        }
    }

    /// The bucket of `key`; `Err`: the bucket in which to insert it.
    #[inline]
    pub(crate) fn find(&self, hash: u32, key: &[u8]) -> Result<Bucket, Bucket> {
        let (part, page, hash) = self.locate(hash);
        let bucket = |within| Bucket { part, within };
        page.find(hash, key).map(bucket).map_err(bucket)
    }

    /// The cache line in which the search for a hash starts, for prefetching.
    pub(crate) fn first_line(&self, hash: u32) -> Option<&impl Sized> {
        let (_, page, hash) = self.locate(hash);
        page.first_line(hash)
    }

    /// An entry with that hash, if the line in which the search starts has one, for prefetching.
    pub(crate) fn find_in_first_line(&self, hash: u32) -> Option<&Packed> {
        let (_, page, hash) = self.locate(hash);
        page.find_in_first_line(hash)
    }

    /// The entry in a bucket that `find` returned.
    #[inline]
    pub(crate) fn at(&self, bucket: Bucket) -> &Packed {
        match &self.0 {
            Form::One(page) => page.at(bucket.within),
            Form::Split(split) => split.parts[bucket.part].page.at(bucket.within),
        }
    }

    /// The entry in a bucket that `find` returned, mutable; its key must stay the same.
    #[inline]
    pub(crate) fn at_mut(&mut self, bucket: Bucket) -> &mut Packed {
        self.page_mut(bucket).at_mut(bucket.within)
    }

    /// Replaces the entry by another one with the same key.
    pub(crate) fn replace(&mut self, bucket: Bucket, packed: Packed) -> Packed {
        self.page_mut(bucket).replace(bucket.within, packed)
    }

    /// Replaces the entry by what `change` returns; the key must stay the same.
    pub(crate) fn replace_with(&mut self, bucket: Bucket, change: impl FnOnce(Packed) -> Packed) {
        self.page_mut(bucket).replace_with(bucket.within, change);
    }

    /// Inserts a key at the bucket that `find` returned as an error.
    pub(crate) fn insert(&mut self, bucket: Bucket, hash: u32, packed: Packed) {
        match &mut self.0 {
            Form::One(page) if page.len() < PAGE_LEN_MAX => {
                page.insert(bucket.within, hash, packed)
            }
            Form::One(page) => {
                let (len, bytes) = (page.len(), page.heap_bytes());
                let page = Shared::new(std::mem::take(page));
                let parts = vec![Part { start: 0, depth: 0, page, next_expiry_ms: 0 }];
                self.0 = Form::Split(Box::new(Parts { parts, len, bytes }));
                self.insert(bucket, hash, packed);
            }
            Form::Split(split) => {
                split.edit(bucket.part, |part| {
                    Shared::make_mut(&mut part.page).insert(
                        bucket.within,
                        hash << part.depth,
                        packed,
                    )
                });
                split.split_if_full(bucket.part);
            }
        }
    }

    /// Removes the entry.
    pub(crate) fn remove(&mut self, bucket: Bucket) -> Packed {
        let split = match &mut self.0 {
            Form::One(page) => return page.remove(bucket.within),
            Form::Split(split) => split,
        };
        let packed =
            split.edit(bucket.part, |part| Shared::make_mut(&mut part.page).remove(bucket.within));
        if split.len == 0 {
            *self = Table::default();
        }
        packed
    }

    /// The entries whose hash is at least `from`, in the order of hashes.
    pub(crate) fn iter_from(&self, from: u32) -> impl Iterator<Item = (u32, &Packed)> {
        let (one, parts) = match &self.0 {
            Form::One(page) => (Some((0, 0, page)), &[][..]),
            Form::Split(split) => (None, &split.parts[split.part_of(from)..]),
        };
        let pages =
            one.into_iter().chain(parts.iter().map(|part| (part.start, part.depth, &*part.page)));
        pages.flat_map(move |(start, depth, page): (u32, u32, &Page)| {
            let entries = page.iter_from(from.saturating_sub(start) << depth);
            entries.map(move |(hash, packed)| (start | hash >> depth, packed))
        })
    }

    /// Notes when the stored key with this hash expires, or a field of it.
    pub(crate) fn note_expiry(&mut self, hash: u32, at_ms: u64) {
        match &mut self.0 {
            Form::One(page) => page.note_expiry(hash, at_ms),
            Form::Split(split) => {
                let number = split.part_of(hash);
                let part = &mut split.parts[number];
                part.next_expiry_ms = part.next_expiry_ms.min(at_ms);
                Shared::make_mut(&mut part.page).note_expiry(hash << part.depth, at_ms);
            }
        }
    }

    /// Visits the keys from a hash on that may have expired, and a few of their neighbours. Returns a time before which
    /// nothing in the table expires; `Err`: it has stopped, and has to continue from this hash.
    pub(crate) fn check_expiries(
        &mut self,
        from: u32,
        check: &mut ExpiryCheck<'_>,
    ) -> Result<u64, u32> {
        let split = match &mut self.0 {
            Form::One(page) => return page.check_expiries(from, check),
            Form::Split(split) => split,
        };
        let (first, now_ms) = (split.part_of(from), check.now_ms);
        for part in split.parts[first..].iter_mut().filter(|part| part.next_expiry_ms < now_ms) {
            let Part { start, depth, .. } = *part;
            if *check.keys_left == 0 {
                return Err(from.max(start));
            }
            let page = Shared::make_mut(&mut part.page);
            let checked = page.check_expiries(from.saturating_sub(start) << depth, check);
            part.next_expiry_ms = checked.map_err(|hash| start | hash >> depth)?;
        }
        Ok(split.parts.iter().map(|part| part.next_expiry_ms).fold(u64::MAX, u64::min))
    }

    /// All entries, in the order of hashes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Packed> {
        self.iter_from(0).map(|(_, packed)| packed)
    }

    /// All entries, taken out.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = Packed> {
        let pages = match self.0 {
            Form::One(page) => vec![page],
            Form::Split(split) => {
                split.parts.into_iter().map(|part| Shared::unwrap_or_clone(part.page)).collect()
            }
        };
        pages.into_iter().flat_map(Page::into_entries).map(|(_, packed)| packed)
    }

    /// The number of a hash's part, its page, and the hash within it.
    #[inline]
    fn locate(&self, hash: u32) -> (usize, &Page, u32) {
        match &self.0 {
            Form::One(page) => (0, page, hash),
            Form::Split(split) => {
                let number = split.part_of(hash);
                let part = &split.parts[number];
                (number, &part.page, hash << part.depth)
            }
        }
    }

    #[inline]
    fn page_mut(&mut self, bucket: Bucket) -> &mut Page {
        match &mut self.0 {
            Form::One(page) => page,
            Form::Split(split) => Shared::make_mut(&mut split.parts[bucket.part].page),
        }
    }
}

impl Parts {
    fn part_of(&self, hash: u32) -> usize {
        self.parts.partition_point(|part| part.start <= hash) - 1
    }

    /// Changes a part, and updates the totals.
    fn edit<R>(&mut self, number: usize, change: impl FnOnce(&mut Part) -> R) -> R {
        let part = &mut self.parts[number];
        let (len, bytes) = (self.len - part.page.len(), self.bytes - part.page.heap_bytes());
        let result = change(part);
        (self.len, self.bytes) = (len + part.page.len(), bytes + part.page.heap_bytes());
        result
    }

    fn split_if_full(&mut self, number: usize) {
        let Part { start, depth, ref page, next_expiry_ms } = self.parts[number];
        if page.len() <= PAGE_LEN_MAX || depth >= DEPTH_MAX {
            return;
        }
        const HALF: u32 = 1 << 31;
        let (len, upper_len) = (page.len(), page.iter_from(HALF).count());
        let page = self.edit(number, |part| std::mem::take(&mut part.page));
        let mut entries = Shared::unwrap_or_clone(page).into_entries();
        let upper =
            Part { start: start | HALF >> depth, depth, page: Shared::default(), next_expiry_ms };
        self.parts.insert(number + 1, upper);
        for (number, len) in [(number, len - upper_len), (number + 1, upper_len)] {
            self.edit(number, |part| {
                part.depth += 1;
                let entries = entries.by_ref().map(|(hash, packed)| (hash << 1, packed));
                part.page = Shared::new(Page::from_sorted(len, entries));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packed::NewValue;

    #[test]
    fn a_split_table_finds_its_keys_and_keeps_their_order() {
        let hash = |name: u32| truncate_hash(crate::hashing::hash(1, &name.to_le_bytes()));
        let names = 0..5 * PAGE_LEN_MAX as u32;
        for mut table in [Table::default(), Table::with_capacity(2 * PAGE_LEN_MAX)] {
            for name in names.clone() {
                let (hash, key) = (hash(name), name.to_le_bytes());
                let bucket = table.find(hash, &key).unwrap_err();
                table.insert(bucket, hash, Packed::new(&key, NewValue::Int(0), None, 0));
            }
            let mut hashes: Vec<u32> = names.clone().map(hash).collect();
            hashes.sort_unstable();
            for first in [0, 1, 7_000, hashes.len() - 1] {
                let found = table.iter_from(hashes[first]).map(|(hash, _)| hash);
                assert!(found.eq(hashes[first..].iter().copied()));
            }
            assert!(matches!(&table.0, Form::Split(split) if split.parts.len() == 8));
            assert!(table.heap_bytes() < 20 * table.len());
            for name in names.clone() {
                let bucket = table.find(hash(name), &name.to_le_bytes()).unwrap();
                assert_eq!(table.remove(bucket).key(), name.to_le_bytes());
            }
            assert_eq!((table.len(), table.heap_bytes()), (0, 0));
        }
    }
}
