//! A global allocator that counts the bytes each thread allocates, for tests that limit
//! allocations.
//!
//! Safety rule: every call is forwarded unchanged to the system's allocator.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static ALLOCATED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// What this thread has allocated less what it has freed, and the most that this has been.
    static LIVE_BYTES: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

/// A test program installs it with `#[global_allocator]`. Its function is told of each change in bytes.
pub struct Counting(pub fn(isize));

// SAFETY: all memory comes from and returns to `System`, with the caller's layout; counting only
// accesses a thread-local that needs neither allocation nor a destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        self.count(layout.size(), 0);
        // SAFETY: the caller keeps `GlobalAlloc::alloc`'s contract, which is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        self.count(0, layout.size());
        // SAFETY: the caller keeps `GlobalAlloc::dealloc`'s contract, which is the same.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        self.count(new_size, layout.size());
        // SAFETY: the caller keeps `GlobalAlloc::realloc`'s contract, which is the same.
        unsafe { System.realloc(pointer, layout, new_size) }
    }
}

impl Counting {
    fn count(&self, bytes: usize, freed_bytes: usize) {
        let ((live, peak), change) = (LIVE_BYTES.get(), bytes as isize - freed_bytes as isize);
        LIVE_BYTES.set((live + change, peak.max(live + change)));
        ALLOCATED_BYTES.set(ALLOCATED_BYTES.get() + bytes);
        (self.0)(change);
    }
}

/// Runs `work` and returns how many bytes this thread allocated meanwhile, freed or not.
pub fn allocated_bytes<T>(work: impl FnOnce() -> T) -> (usize, T) {
    drop(std::hint::black_box(Box::new(0_u8)));
    let before = ALLOCATED_BYTES.get();
    assert!(before > 0, "`Counting` is not the global allocator");
    let result = work();
    (ALLOCATED_BYTES.get() - before, result)
}

/// Runs `work` and returns the most bytes that this thread had at one time beyond those at its start.
pub fn peak_bytes<T>(work: impl FnOnce() -> T) -> (usize, T) {
    LIVE_BYTES.set((0, 0));
    let (_, result) = allocated_bytes(work);
    (LIVE_BYTES.get().1 as usize, result)
}
