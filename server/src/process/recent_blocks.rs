//! The blocks that a thread has just allocated, by which the allocator tells buffers from stored values.
//!
//! Each record of TLS has such a buffer, and the next one gets the same block. Returning it to the system in between
//! would cost a system call and four page faults for every 16 KiB that the process sends or receives.

use std::cell::Cell;

/// A block is recent until its thread has allocated so much more.
const RECENT_BYTES_MAX: usize = 4 << 20;

/// A block is forgotten earlier if another one needs its place in the table.
const PLACES: usize = 251;

/// A table of one thread, which needs no memory from the allocator.
pub(super) struct RecentBlocks {
    /// The sum of all blocks that were noted. It wraps around.
    allocated_bytes: Cell<usize>,
    /// The address of a block, and that sum before it.
    places: [Cell<(usize, usize)>; PLACES],
}

impl RecentBlocks {
    pub(super) const fn new() -> RecentBlocks {
        let places = [const { Cell::new((0, 0)) }; PLACES];
        RecentBlocks { allocated_bytes: Cell::new(0), places }
    }

    /// Notes a new block.
    pub(super) fn add(&self, address: usize, bytes: usize) {
        let before = self.allocated_bytes.replace(self.allocated_bytes.get().wrapping_add(bytes));
        self.places[address % PLACES].set((address, before));
    }

    /// Forgets a block that is freed, and returns whether it was recent.
    pub(super) fn remove(&self, address: usize) -> bool {
        let place = &self.places[address % PLACES];
        place.get().0 == address
            && self.allocated_bytes.get().wrapping_sub(place.take().1) <= RECENT_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_recent_until_it_is_freed_or_much_else_is_allocated() {
        let (blocks, bytes) = (RecentBlocks::new(), 20 << 10);
        let [old, buffer, unknown] = [1, 2, 3].map(|number| number * bytes);
        blocks.add(old, bytes);
        for _ in 0..RECENT_BYTES_MAX / bytes {
            blocks.add(buffer, bytes);
            assert!(blocks.remove(buffer));
        }
        assert_eq!([old, buffer, unknown].map(|address| blocks.remove(address)), [false; 3]);
    }
}
