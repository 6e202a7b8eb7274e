//! The size of a machine: now, and at most on its way from the current checkpoint to now, which a restart repeats.

use parking_lot::Mutex;

/// Those sizes, in bytes.
#[derive(Default)]
pub(crate) struct Footprint(Mutex<Sizes>);

#[derive(Default)]
struct Sizes {
    now: u64,
    /// The most since the current checkpoint, and since the one that is being made.
    peak: u64,
    peak_since_pin: u64,
}

impl Footprint {
    /// Notes the size after an entry.
    pub(super) fn note(&self, bytes: u64) {
        let sizes = &mut *self.0.lock();
        *sizes = Sizes {
            now: bytes,
            peak: sizes.peak.max(bytes),
            peak_since_pin: sizes.peak_since_pin.max(bytes),
        };
    }

    /// The same after the current checkpoint was loaded.
    pub(super) fn reset(&self, bytes: u64) {
        *self.0.lock() = Sizes { now: bytes, peak: bytes, peak_since_pin: bytes };
    }

    pub(super) fn begin_checkpoint(&self) {
        let sizes = &mut *self.0.lock();
        sizes.peak_since_pin = sizes.now;
    }

    /// That checkpoint has become the current one.
    pub(super) fn end_checkpoint(&self) {
        let sizes = &mut *self.0.lock();
        sizes.peak = sizes.peak_since_pin;
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.lock().now
    }

    /// How much more than that a restart would need for a while.
    pub(crate) fn shrunk_bytes(&self) -> u64 {
        let sizes = self.0.lock();
        sizes.peak - sizes.now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_forgets_only_the_sizes_from_before_it_began() {
        let footprint = Footprint::default();
        footprint.reset(500);
        [800, 100].into_iter().for_each(|bytes| footprint.note(bytes));
        footprint.begin_checkpoint();
        [300, 200].into_iter().for_each(|bytes| footprint.note(bytes));
        assert_eq!(footprint.shrunk_bytes(), 600);
        footprint.end_checkpoint();
        assert_eq!(footprint.shrunk_bytes(), 100);
    }
}
