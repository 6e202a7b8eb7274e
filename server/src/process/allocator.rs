//! The process' allocator: mimalloc.
//!
//! Rust passes an alignment with every request. mimalloc's functions that take one reserve room to move the block,
//! which is a size class more for most sizes: 64 bytes instead of 48, 384 instead of 320. Blocks are aligned to 16
//! bytes anyway, so only greater alignments need these functions.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};

use base::count_allocation;
use libmimalloc_sys as mi;

use super::gaps::Gaps;

/// The alignment of every block that is at least as large.
const ALIGNMENT: usize = 16;

/// See the module's documentation.
pub(crate) struct Allocator;

/// For how many milliseconds mimalloc keeps free memory. The crate has no name for this option.
const PURGE_DELAY: mi::mi_option_t = 15;

/// Those between the blocks of this allocator.
pub(super) static GAPS: Gaps = Gaps::new();

/// Gives the system's pages that lie wholly within a block back to it.
///
/// # Safety
/// The caller owns the block, and does not read it again.
#[cold]
#[cfg(target_os = "linux")]
unsafe fn discard(block: *mut u8, bytes: usize) {
    // SAFETY: this setting always exists.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.cast_unsigned() as usize;
    // The allocator is about to write into its first bytes.
    let start = (block.addr() + 1).next_multiple_of(page);
    let len = ((block.addr() + bytes) / page * page).saturating_sub(start);
    // SAFETY: the range is empty or within the block. If the call fails, the pages just stay resident.
    unsafe { libc::madvise(block.with_addr(start).cast(), len, libc::MADV_DONTNEED) };
}

/// Only Linux tells a process its limit.
#[cfg(not(target_os = "linux"))]
unsafe fn discard(_: *mut u8, _: usize) {}

/// Returns all free memory to the system, which takes long if that is gigabytes.
pub(super) fn release() {
    // SAFETY: it may be called at any time, on any thread.
    unsafe { mi::mi_collect(true) };
}

/// Gives all pages of a pool's thread back to the process. It may have one of 4 MiB for each size of large blocks.
/// Those in use have to go too: only their owner could return them once other threads have freed their blocks.
pub(super) fn trim_thread() {
    // SAFETY: this is what happens when one thread ends and another begins, and blocks outlive their thread. Without
    // the second call, the real end of the thread would use the freed heap.
    unsafe {
        mi::mi_thread_done();
        mi::mi_thread_init();
    }
}

/// After this time without a [`release`], whichever thread frees memory next does the same.
pub(super) fn release_after(delay_ms: u16) {
    // SAFETY: the option exists, and other threads only read it, as one word.
    unsafe { mi::mi_option_set(PURGE_DELAY, delay_ms.into()) };
}

fn is_aligned_anyway(layout: Layout) -> bool {
    layout.align() <= ALIGNMENT && layout.align() <= layout.size()
}

// SAFETY: mimalloc's functions keep the contract of `GlobalAlloc`, as malloc does; for the alignment see above.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocation(layout.size().cast_signed());
        GAPS.fill(layout.size());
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
        count_allocation(layout.size().cast_signed());
        GAPS.fill(layout.size());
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
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if GAPS.must_return(layout.size()) {
            // SAFETY: the caller gives the block up. Its unused end may be resident from an earlier use.
            unsafe { discard(block, mi::mi_usable_size(block.cast())) };
        }
        count_allocation(-layout.size().cast_signed());
        // SAFETY: the caller got the block from this allocator.
        unsafe { mi::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count_allocation(size.cast_signed() - layout.size().cast_signed());
        GAPS.fill(size);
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
    fn the_option_for_the_delay_has_the_known_default() {
        // SAFETY: the option exists.
        assert_eq!(unsafe { mi::mi_option_get(PURGE_DELAY) }, 1000);
    }

    #[test]
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    fn an_idle_thread_keeps_no_blocks_that_others_have_freed() {
        use std::os::unix::fs::FileExt;
        use std::ptr;
        use std::sync::{Barrier, mpsc};

        const THREADS: usize = 32;
        const PAGE_BYTES: usize = 4096;
        const IS_ALONE: &str = "RINGFORT_TEST_IS_ALONE";
        // It gets a process of its own, since other tests would use the freed pages again.
        if std::env::var_os(IS_ALONE).is_none() {
            let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
            let run = alone.arg("an_idle_thread_keeps").env(IS_ALONE, "1").output().unwrap();
            let output = String::from_utf8_lossy(&run.stdout);
            return assert!(run.status.success() && output.contains(" 1 passed"), "{output}");
        }
        let layout = Layout::new::<[u8; memory::CHUNK_BYTES]>();
        let pages = std::fs::File::open("/proc/self/pagemap").unwrap();
        let is_resident = |address: &&usize| {
            let (page, mut entry) = ((**address + layout.size() / 2) / PAGE_BYTES, [0; 8]);
            pages.read_exact_at(&mut entry, page as u64 * 8).unwrap();
            u64::from_ne_bytes(entry) >> 63 == 1
        };
        let (end, (sender, blocks)) = (Barrier::new(THREADS + 1), mpsc::channel());
        let work = || {
            // SAFETY: the block has this size.
            let block = unsafe {
                let block = Allocator.alloc(layout);
                block.write_bytes(1, layout.size());
                block
            };
            trim_thread();
            sender.send(block.expose_provenance()).unwrap();
            end.wait();
        };
        let (before, after) = std::thread::scope(|scope| {
            (0..THREADS).for_each(|_| drop(scope.spawn(work)));
            let blocks: Vec<usize> = blocks.iter().take(THREADS).collect();
            let before = blocks.iter().filter(is_resident).count();
            for address in &blocks {
                // SAFETY: each block is freed once, and only its address is used after that.
                unsafe { Allocator.dealloc(ptr::with_exposed_provenance_mut(*address), layout) };
            }
            // Only one thread at a time releases, and another test may be at it.
            let after = (0..100).map(|_| {
                release();
                blocks.iter().filter(is_resident).count()
            });
            let after = after.min();
            end.wait();
            (before, after)
        });
        assert_eq!(before, THREADS);
        assert!(after < Some(THREADS / 2), "{after:?} blocks are still resident");
    }

    #[test]
    fn a_thread_can_measure_what_it_holds() {
        let meter = base::AllocationMeter::start();
        let mut held = std::hint::black_box((vec![0_u8; 1000], Vec::<u8>::with_capacity(200)));
        assert_eq!(meter.bytes(), 1200);
        held.0.reserve_exact(30);
        assert_eq!(meter.bytes(), 1230);
        drop(held.0);
        assert_eq!(meter.bytes(), 200);
    }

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
