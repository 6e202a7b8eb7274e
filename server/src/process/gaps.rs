//! Limits the free memory that stays resident between large blocks that are in use.
//!
//! mimalloc keeps several such blocks in one of its pages, and returns that only when all are free. Until then, only
//! blocks of the same size class can fill the gaps. So each class keeps a few freed blocks for the next ones, such as
//! the buffers of TLS or values that are overwritten, and returns the others to the system as they are freed. That
//! costs a system call, and later page faults.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The blocks that can leave a gap have sizes between these powers of two. Smaller ones are defragmented instead.
const LOG_MIN: u32 = 13;
const LOG_MAX: u32 = 19;

/// mimalloc has four size classes for each power of two.
const CLASS_BITS: u32 = 2;
const CLASSES: usize = ((LOG_MAX - LOG_MIN) << CLASS_BITS) as usize;

/// An estimate of the gaps of one process.
pub(super) struct Gaps {
    /// For each class. With `usize::MAX`, nothing is counted.
    kept_bytes_max: AtomicUsize,
    /// What each class has freed, and neither returned nor allocated again.
    kept_bytes: [AtomicUsize; CLASSES],
}

impl Gaps {
    pub(super) const fn new() -> Gaps {
        let kept_bytes = [const { AtomicUsize::new(0) }; CLASSES];
        Gaps { kept_bytes_max: AtomicUsize::new(usize::MAX), kept_bytes }
    }

    /// Sets what each class may keep from now on.
    pub(super) fn set_limit(&self, kept_bytes_max: usize) {
        self.kept_bytes_max.store(kept_bytes_max, Relaxed);
    }

    /// Notes a new block.
    #[inline]
    pub(super) fn fill(&self, bytes: usize) {
        if let Some((kept, _)) = self.class_of(bytes) {
            let less = |kept: usize| (kept > 0).then(|| kept.saturating_sub(bytes));
            // It fails if there is no gap.
            let _ = kept.fetch_update(Relaxed, Relaxed, less);
        }
    }

    /// Notes a block that is being freed, and returns whether it has to return its memory.
    #[inline]
    pub(super) fn must_return(&self, bytes: usize) -> bool {
        self.class_of(bytes).is_some_and(|(kept, kept_max)| {
            let more = |kept: usize| Some(kept + bytes).filter(|sum| *sum <= kept_max);
            kept.fetch_update(Relaxed, Relaxed, more).is_err()
        })
    }

    /// The count for blocks of this size and its limit, if they have one.
    #[inline]
    fn class_of(&self, bytes: usize) -> Option<(&AtomicUsize, usize)> {
        let last = bytes.wrapping_sub(1);
        (1 << LOG_MIN..1 << LOG_MAX).contains(&last).then_some(())?;
        let kept_max = Some(self.kept_bytes_max.load(Relaxed)).filter(|it| *it < usize::MAX)?;
        let quarter = (last >> (last.ilog2() - CLASS_BITS)) % (1 << CLASS_BITS);
        let class = (((last.ilog2() - LOG_MIN) as usize) << CLASS_BITS) + quarter;
        Some((self.kept_bytes.get(class)?, kept_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_blocks_return_their_memory_and_replaced_ones_do_not() {
        let gaps = Gaps::new();
        let returned = |bytes| (0..100).filter(|_| gaps.must_return(bytes)).count();
        assert_eq!(returned(64 << 10), 0);
        gaps.set_limit(1 << 20);
        let sizes = [8 << 10, 64 << 10, 60 << 10, 65 << 10, 512 << 10, 513 << 10];
        assert_eq!(sizes.map(returned), [0, 84, 100, 85, 98, 0]);
        for _ in 0..100 {
            gaps.fill(64 << 10);
            assert!(!gaps.must_return(64 << 10));
        }
    }
}
