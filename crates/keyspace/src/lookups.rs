//! Hits and misses of key lookups by reads, for INFO. Counted per thread, and collected by the
//! thread that ran the reads: a shared counter would cost a GET more than its lock.

use std::cell::Cell;

thread_local! {
    static LOOKUPS: Cell<Lookups> = const { Cell::new(Lookups { hits: 0, misses: 0 }) };
}

/// Key lookups by reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lookups {
    /// Lookups that found their key.
    pub hits: u64,
    /// Lookups that did not.
    pub misses: u64,
}

/// Returns and resets the counts of this thread.
pub fn take_lookups() -> Lookups {
    LOOKUPS.take()
}

/// Runs reads that no client has sent.
pub fn without_lookups<R>(read: impl FnOnce() -> R) -> R {
    let (before, result) = (LOOKUPS.get(), read());
    LOOKUPS.set(before);
    result
}

/// Undoes the count of a read that has found its key, and will run again.
pub fn take_back_hit() {
    let before = LOOKUPS.get();
    LOOKUPS.set(Lookups { hits: before.hits.saturating_sub(1), ..before });
}

#[inline]
pub(crate) fn count(found: bool) {
    let Lookups { hits, misses } = LOOKUPS.get();
    let (hit, miss) = (u64::from(found), u64::from(!found));
    LOOKUPS.set(Lookups { hits: hits + hit, misses: misses + miss });
}
