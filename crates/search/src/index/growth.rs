//! Counts the memory that indexing one record takes, so that the caller can stop it in time.
//!
//! A record may have millions of words, and each takes many times its text. The count includes what is freed again
//! before the record is done. Should the thread have allocated more than that, the measurement counts instead.

use base::AllocationMeter;

/// The caller is asked again after so many bytes.
const UNASKED_BYTES_MAX: usize = 256 << 10;

/// The memory that one record has taken so far.
pub(crate) struct Growth<'g> {
    may_take: &'g mut dyn FnMut(usize) -> bool,
    bytes: usize,
    allocated: AllocationMeter,
    allowed_bytes: usize,
    is_refused: bool,
}

impl<'g> Growth<'g> {
    /// `may_take` says whether the record may take so many bytes in all.
    pub(crate) fn new(may_take: &'g mut dyn FnMut(usize) -> bool) -> Growth<'g> {
        let allocated = AllocationMeter::start();
        Growth {
            may_take,
            bytes: 0,
            allocated,
            allowed_bytes: UNASKED_BYTES_MAX,
            is_refused: false,
        }
    }

    /// Counts bytes. `None`: they, or earlier ones, were refused.
    #[inline]
    pub(crate) fn take(&mut self, bytes: usize) -> Option<()> {
        self.bytes = self.bytes.saturating_add(bytes);
        let taken = self.bytes.max(self.allocated.bytes());
        if taken > self.allowed_bytes && !self.is_refused {
            self.is_refused = !(self.may_take)(taken);
            self.allowed_bytes = taken.saturating_add(UNASKED_BYTES_MAX);
        }
        (!self.is_refused).then_some(())
    }

    /// The same for bytes that are freed before it is asked again.
    pub(crate) fn borrow(&mut self, bytes: usize) -> Option<()> {
        let before = self.bytes;
        let taken = self.take(bytes);
        self.bytes = before;
        taken
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_refused_when_it_has_allocated_more_than_it_has_counted() {
        let mut may_take = |bytes| bytes < 1 << 20;
        let mut growth = Growth::new(&mut may_take);
        assert!(growth.take(1).is_some());
        base::count_allocation(1 << 20);
        assert!(growth.take(1).is_none());
    }
}
