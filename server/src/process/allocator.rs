//! The process' allocator: mimalloc.
//!
//! Rust passes an alignment with every request. mimalloc's functions that take one reserve room to move the block,
//! which is a size class more for most sizes: 64 bytes instead of 48, 384 instead of 320. Blocks are aligned to 16
//! bytes anyway, so only greater alignments need these functions.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys as mi;

/// The alignment of every block that is at least as large.
const ALIGNMENT: usize = 16;

/// See the module's documentation.
pub(crate) struct Allocator;

/// Returns free memory to the system: `all`, or what has been free for a second. By itself, mimalloc does the latter,
/// and only while the process allocates.
pub(super) fn release(all: bool) {
    // SAFETY: it may be called at any time, on any thread.
    unsafe { mi::mi_collect(all) };
}

fn is_aligned_anyway(layout: Layout) -> bool {
    layout.align() <= ALIGNMENT && layout.align() <= layout.size()
}

// SAFETY: mimalloc's functions keep the contract of `GlobalAlloc`, as malloc does; for the alignment see above.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: any size and any power of two are allowed.
        unsafe {
            match is_aligned_anyway(layout) {
                true => mi::mi_malloc(layout.size()),
                false => mi::mi_malloc_aligned(layout.size(), layout.align()),
            }
        }
        .cast()
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe {
            match is_aligned_anyway(layout) {
                true => mi::mi_zalloc(layout.size()),
                false => mi::mi_zalloc_aligned(layout.size(), layout.align()),
            }
        }
        .cast()
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        // SAFETY: the caller got the block from this allocator.
        unsafe { mi::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above; the caller checked that the new size makes a valid layout.
        unsafe {
            match is_aligned_anyway(Layout::from_size_align_unchecked(size, layout.align())) {
                true => mi::mi_realloc(block.cast(), size),
                false => mi::mi_realloc_aligned(block.cast(), size, layout.align()),
            }
        }
        .cast()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_have_their_alignment() {
        for align in [1, 8, 16, 32, 64] {
            for size in (align..2_000).step_by(align) {
                let layout = Layout::from_size_align(size, align).expect("it is valid");
                // SAFETY: the block is freed with its layout, and not used after that.
                let address = unsafe {
                    let block = Allocator.alloc(layout);
                    Allocator.dealloc(block, layout);
                    block.addr()
                };
                assert_eq!(address % align, 0, "{layout:?}");
            }
        }
    }

    #[test]
    fn blocks_of_a_size_class_are_next_to_each_other() {
        for size in [48, 96, 320, 640] {
            let blocks: Vec<Vec<u8>> = (0..1_000).map(|_| Vec::with_capacity(size)).collect();
            let mut addresses: Vec<usize> =
                blocks.iter().map(|block| block.as_ptr().addr()).collect();
            addresses.sort_unstable();
            let distances = addresses.windows(2).map(|pair| pair[1] - pair[0]);
            assert_eq!(distances.min(), Some(size));
        }
    }
}
