//! Moves keys out of pages that the allocator cannot release, because a few blocks in them are still used.
//!
//! That happens when the sizes of values change: the old size's blocks are freed one here and one there, and are of no
//! use for the new size. The allocator does not tell how full a page is. So each sweep over the keys adds up their
//! bytes by address, and the next one clones the keys in pages that were sparse. The clones fill up other such pages.
//!
//! Longer strings are moved only on request, and then all of them: their gaps return most of their memory anyway.
//!
//! Changes nothing that replicas share. Leaves out the elements of large collections.

use std::collections::HashMap;

use crate::keyspace::Keyspace;
use crate::locks::Unit;
use crate::packed::Packed;
use crate::prefetch::PREFETCH_KEYS_MAX;
use crate::slot::SLOTS;

/// The size and the alignment of mimalloc's pages for small blocks. Those for larger ones are counted in such parts.
const PAGE_BYTES: usize = 64 << 10;

/// Larger blocks can return most of their memory to the system when they are freed.
const BLOCK_BYTES_MAX: usize = 16 << 10;

/// A page with fewer bytes in use is sparse.
const DENSE_BYTES_MIN: usize = PAGE_BYTES * 5 / 6;

/// What looking at a key counts as at least, and an empty slot too.
const VISIT_BYTES_MIN: usize = 256;

/// The state of the sweeps.
#[derive(Default)]
pub struct Defragmenter {
    /// The unit and the hash at which this sweep continues.
    unit: u32,
    from: u32,
    /// The bytes in each page, as of the last sweep and as far as this one has come.
    before: HashMap<usize, usize>,
    now: HashMap<usize, usize>,
    moves_long_strings: bool,
}

impl Defragmenter {
    /// Begins the present sweep again, as one that also moves the longer strings.
    pub fn move_long_strings(&mut self) {
        let before = std::mem::take(&mut self.before);
        *self = Defragmenter { before, moves_long_strings: true, ..Defragmenter::default() };
    }

    /// Continues over about this many bytes of keys. Returns whether a sweep has ended. Call it on the thread that
    /// writes, since that one owns the pages.
    pub fn step(&mut self, keyspace: &Keyspace, mut bytes: usize) -> bool {
        if self.moves_long_strings && keyspace.is_pinned() {
            // A pin would keep the old strings beside the new ones.
            return false;
        }
        let _writer = keyspace.writer();
        while bytes > 0 {
            if self.unit >= Unit::count(keyspace.databases()) {
                *self = Defragmenter {
                    before: std::mem::take(&mut self.now),
                    ..Defragmenter::default()
                };
                return true;
            }
            let (unit, mut sparse) = (Unit(self.unit), Vec::new());
            let database = keyspace.stored(unit.stored());
            let Some(slots) = database.slots() else {
                self.unit += u32::from(SLOTS);
                continue;
            };
            // A long read may hold it. The next sweep comes soon.
            let Some(mut data) = slots[usize::from(unit.slot())].data.try_lock() else {
                (self.unit, self.from) = (self.unit + 1, 0);
                continue;
            };
            let mut next = (self.unit + 1, 0);
            let mut ahead = data.table().iter_from(self.from);
            ahead.by_ref().take(PREFETCH_KEYS_MAX).for_each(|(_, packed)| packed.fetch());
            for (hash, packed) in data.table().iter_from(self.from) {
                ahead.next().into_iter().for_each(|(_, packed)| packed.fetch());
                if bytes == 0 && hash > self.from {
                    next = (self.unit, hash);
                    break;
                }
                let own = blocks(packed).map(|(_, bytes)| bytes).sum::<usize>();
                let shared_bytes = packed.shared_string_bytes();
                let is_moved = match shared_bytes {
                    Some(_) => self.moves_long_strings,
                    None => self.is_sparse(packed),
                };
                let copied = shared_bytes.filter(|_| is_moved).unwrap_or(0);
                bytes = bytes.saturating_sub((own + copied).max(VISIT_BYTES_MIN));
                match is_moved {
                    true => sparse.push(hash),
                    false => count(&mut self.now, packed),
                }
            }
            drop(ahead);
            let counts = data.counts();
            for hash in sparse {
                let Some(moved) = data.reallocate(hash) else { continue };
                count(&mut self.before, moved);
                count(&mut self.now, moved);
            }
            database.update_totals(unit.slot(), counts, data.counts());
            (self.unit, self.from) = next;
            bytes = bytes.saturating_sub(VISIT_BYTES_MIN);
        }
        false
    }

    fn is_sparse(&self, packed: &Packed) -> bool {
        let is_sparse = |page| self.before.get(&page).is_some_and(|bytes| *bytes < DENSE_BYTES_MIN);
        blocks(packed).any(|(page, _)| is_sparse(page))
    }
}

/// The pages and the sizes of a key's small blocks.
fn blocks(packed: &Packed) -> impl Iterator<Item = (usize, usize)> {
    let small = packed.allocations().filter(|(_, bytes)| *bytes <= BLOCK_BYTES_MAX);
    small.map(|(address, bytes)| (address / PAGE_BYTES, bytes))
}

fn count(pages: &mut HashMap<usize, usize>, packed: &Packed) {
    blocks(packed).for_each(|(page, bytes)| *pages.entry(page).or_default() += bytes);
}
