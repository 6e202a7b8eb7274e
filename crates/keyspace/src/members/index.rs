//! A hash index from names to the positions of their elements.
//!
//! It grows and shrinks by one page at a time (linear hashing; Litwin, 1980): the lower bits of a hash select the page.
//! A page is a small table with linear probing, in which the upper bits select the home bucket. Pages that wait for
//! their split have twice the entries of the others, so each page has its own size.
//!
//! Invariants: an entry is in its home bucket or after it, wrapping around, with no empty bucket in between; every page
//! has an empty bucket.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::LazyLock;

use crate::hashing;
use crate::pages::{COUNT_BYTES, Directory, Shared, unshared};
use crate::size_class::size_class;

/// Another page is added above this many entries for each. The largest then take about 4 KiB.
const PAGE_LEN_MAX: usize = 160;

/// A page is removed below this many entries for each.
const PAGE_LEN_MIN: usize = PAGE_LEN_MAX / 3;

/// What an entry takes on average, with its share of empty buckets and of the directory.
const ENTRY_BYTES: usize = 14;

/// Unknown to clients, so that they cannot cause collisions. Different in each process, which is
/// safe since nothing depends on the order of the index: clients see only the positions of
/// elements, and those depend only on the operations.
static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().build_hasher().finish());

/// The hash of `name` in the index.
pub(super) fn hash(name: &[u8]) -> u32 {
    (hashing::hash(*SEED, name) >> 32) as u32
}

/// Positions by hash. Several positions may have the same hash.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    /// The first bucket of a page is its header: the `position` is the number of its entries.
    pages: Directory<Bucket>,
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bucket {
    hash: u32,
    position: u32,
}

const EMPTY: Bucket = Bucket { hash: 0, position: u32::MAX };

impl Index {
    /// The position with this hash for which `is` returns `true`.
    #[inline]
    pub(super) fn find(&self, hash: u32, mut is: impl FnMut(usize) -> bool) -> Option<usize> {
        if self.len == 0 {
            return None;
        }
        let page = self.pages.page(self.page_of(hash));
        let found =
            page[probe(page, hash, |entry| entry.hash == hash && is(entry.position as usize))];
        (found != EMPTY).then_some(found.position as usize)
    }

    /// Adds a position.
    pub(super) fn insert(&mut self, hash: u32, position: usize) {
        let position = u32::try_from(position).ok().filter(|position| *position != EMPTY.position);
        let position = position.expect("4,294,967,295 elements are 96 GiB without names");
        if self.len >= self.pages.len() * PAGE_LEN_MAX {
            self.split();
        }
        let page = self.pages.page_mut(self.page_of(hash));
        // At a load of 4/5, an unsuccessful search reads two cache lines.
        if (page[0].position as usize + 1) * 5 > (page.len() - 1) * 4 {
            *page = page_with(entries(page));
        }
        put(unshared(page), Bucket { hash, position });
        self.len += 1;
    }

    /// Removes a position, which must be there under this hash.
    pub(super) fn remove(&mut self, hash: u32, position: usize) {
        let shared = self.pages.page_mut(self.page_of(hash));
        let page = unshared(shared);
        let mut gap = bucket_of(page, hash, position);
        // Moves the following entries into the gap, unless that is before their home.
        let mut bucket = next(page, gap);
        while page[bucket] != EMPTY {
            let behind =
                |from| if bucket >= from { bucket - from } else { bucket + page.len() - from };
            if behind(home(page, page[bucket].hash)) >= behind(gap) {
                page[gap] = page[bucket];
                gap = bucket;
            }
            bucket = next(page, bucket);
        }
        page[gap] = EMPTY;
        page[0].position -= 1;
        if (page[0].position as usize + 2) * 5 < page.len() {
            *shared = page_with(entries(shared));
        }
        self.len -= 1;
        if self.pages.len() > 1 && self.len < self.pages.len() * PAGE_LEN_MIN {
            self.merge();
        }
    }

    /// Changes a position, which must be there under this hash.
    pub(super) fn move_to(&mut self, hash: u32, from: usize, to: usize) {
        let page = unshared(self.pages.page_mut(self.page_of(hash)));
        page[bucket_of(page, hash, from)].position = to as u32;
    }

    /// The estimated heap bytes of an index with `len` entries. The exact number depends on the
    /// hashes, which differ between replicas.
    pub(super) fn heap_bytes(len: usize) -> usize {
        len * ENTRY_BYTES
    }

    #[inline]
    fn page_of(&self, hash: u32) -> usize {
        let round = self.pages.len().next_power_of_two();
        let page = hash as usize & (round - 1);
        if page < self.pages.len() { page } else { page - round / 2 }
    }

    /// Adds a page, which takes its entries from the one whose number lacks its highest bit.
    #[cold]
    fn split(&mut self) {
        let Some(highest) = self.pages.len().checked_ilog2() else {
            return self.pages.push(page_with(std::iter::empty()));
        };
        let page = self.pages.page_mut(self.pages.len() - (1 << highest));
        let half =
            |bit| page_with(entries(page).filter(move |entry| entry.hash >> highest & 1 == bit));
        let (stays, moves) = (half(0), half(1));
        *page = stays;
        self.pages.push(moves);
    }

    /// Undoes the last split.
    #[cold]
    fn merge(&mut self) {
        let last = self.pages.pop().expect("there are at least two");
        let page = self.pages.page_mut(self.pages.len() - (1 << self.pages.len().ilog2()));
        *page = page_with(entries(page).chain(entries(&last)));
    }

    /// The bytes of each page.
    #[cfg(test)]
    pub(super) fn page_bytes(&self) -> impl Iterator<Item = usize> {
        (0..self.pages.len()).map(|number| COUNT_BYTES + size_of_val(self.pages.page(number)))
    }
}

/// A page with these entries, at most 3/5 full.
fn page_with(entries: impl Iterator<Item = Bucket> + Clone) -> Shared<[Bucket]> {
    let buckets = entries.clone().count() * 5 / 3 + 4;
    let bytes = size_class(COUNT_BYTES + buckets * size_of::<Bucket>()) - COUNT_BYTES;
    let mut shared: Shared<[Bucket]> =
        std::iter::repeat_n(EMPTY, bytes / size_of::<Bucket>()).collect();
    let page = unshared(&mut shared);
    page[0].position = 0;
    entries.for_each(|entry| put(page, entry));
    shared
}

fn entries(page: &[Bucket]) -> impl Iterator<Item = Bucket> + Clone {
    page[1..].iter().copied().filter(|bucket| *bucket != EMPTY)
}

fn put(page: &mut [Bucket], entry: Bucket) {
    page[probe(page, entry.hash, |_| false)] = entry;
    page[0].position += 1;
}

fn bucket_of(page: &[Bucket], hash: u32, position: usize) -> usize {
    let bucket = probe(page, hash, |entry| entry.position as usize == position);
    assert!(page[bucket] != EMPTY, "every element is in the index");
    bucket
}

/// The first bucket from the hash's home on that is empty, or whose entry `is` accepts.
#[inline]
fn probe(page: &[Bucket], hash: u32, mut is: impl FnMut(Bucket) -> bool) -> usize {
    let mut bucket = home(page, hash);
    while page[bucket].position != EMPTY.position && !is(page[bucket]) {
        bucket = next(page, bucket);
    }
    bucket
}

#[inline]
fn home(page: &[Bucket], hash: u32) -> usize {
    1 + ((u64::from(hash) * (page.len() as u64 - 1)) >> 32) as usize
}

#[inline]
fn next(page: &[Bucket], bucket: usize) -> usize {
    if bucket + 1 < page.len() { bucket + 1 } else { 1 }
}
