//! What apply does after each entry so that `maxmemory` bounds the process, not only the data.
//!
//! - A checkpoint keeps the old value of each key that is written before it gets there. Under a flood of writes that is
//!   most of the data. So apply waits while pins hold too much.
//! - Freed blocks of one size are of no use for another. So apply defragments while the process is too large and grows.
//!
//! Both are in proportion to the bytes written and have a limit, so small writes hardly notice, and a reader that is
//! stuck does not stop the shard.

use std::sync::Arc;
use std::time::Duration;

use base::long_work;
use keyspace::{Defragmenter, Keyspace};
use parking_lot::Mutex;
use settings::Settings;

/// Pins may hold this share of `maxmemory`, and [`PINNED_BYTES_MIN`] more.
const PINNED_ONE_IN: u64 = 16;
const PINNED_BYTES_MIN: u64 = 2 << 20;

/// Apply waits at most one [`WAIT`] for this many bytes of entries: it slows to about 16 MB/s.
const BYTES_PER_WAIT: usize = 16 << 10;
const WAIT: Duration = Duration::from_millis(1);

/// The most waits after one entry.
const WAITS_MAX: usize = 32;

/// The resident memory is looked at after this many bytes of entries.
const CHECK_BYTES: usize = 1 << 20;

/// Defragmentation begins when the process exceeds `maxmemory` by this share and by what an empty node takes under
/// load, and has grown by a hundredth of it since the last sweep.
const EXCESS_ONE_IN: u64 = 10;
const EXCESS_BYTES_MIN: u64 = 40 << 20;
const GROWTH_ONE_IN: u64 = 100;

/// Bytes of keys that a sweep passes for each byte written, and at most after one entry: some ten milliseconds.
const SWEPT_PER_BYTE: usize = 32;
const SWEPT_BYTES_MAX: usize = 32 << 20;

/// See the module's documentation.
pub(crate) struct Pacing {
    settings: Arc<Settings>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Bytes of entries since the last wait, and since the last look at the resident memory.
    unwaited_bytes: usize,
    unchecked_bytes: usize,
    defragmenter: Defragmenter,
    /// Sweeps that are still to be made.
    sweeps: u8,
    /// The resident memory when the last ones were decided.
    resident_bytes: u64,
}

impl Pacing {
    pub(super) fn new(settings: Arc<Settings>) -> Pacing {
        Pacing { settings, state: Mutex::default() }
    }

    /// Called after an entry of this size.
    pub(super) fn after_entry(&self, keyspace: &Keyspace, entry_bytes: usize) {
        let limit = self.settings.maxmemory_bytes();
        if limit > 0 {
            let mut state = self.state.lock();
            state.wait_for_pins(keyspace, entry_bytes, limit);
            state.defragment(keyspace, entry_bytes, limit);
        }
    }
}

impl State {
    fn wait_for_pins(&mut self, keyspace: &Keyspace, entry_bytes: usize, limit: u64) {
        let bytes = self.unwaited_bytes + entry_bytes;
        self.unwaited_bytes = bytes % BYTES_PER_WAIT;
        let waits = (bytes / BYTES_PER_WAIT).min(WAITS_MAX);
        let is_over = || keyspace.pinned_bytes() as u64 > limit / PINNED_ONE_IN + PINNED_BYTES_MIN;
        if waits > 0 && is_over() {
            long_work::run(|| {
                (0..waits).take_while(|_| is_over()).for_each(|_| std::thread::sleep(WAIT))
            });
        }
    }

    fn defragment(&mut self, keyspace: &Keyspace, entry_bytes: usize, limit: u64) {
        self.unchecked_bytes += entry_bytes;
        if self.unchecked_bytes >= CHECK_BYTES {
            self.unchecked_bytes = 0;
            let resident = base::resident_bytes();
            let is_large =
                resident > limit.saturating_add(limit / EXCESS_ONE_IN + EXCESS_BYTES_MIN);
            if is_large && resident > self.resident_bytes + limit / GROWTH_ONE_IN {
                // One to count and one to move, after the one in progress.
                (self.sweeps, self.resident_bytes) = (3, resident);
            }
            self.resident_bytes = self.resident_bytes.min(resident);
        }
        let bytes = entry_bytes.saturating_mul(SWEPT_PER_BYTE).min(SWEPT_BYTES_MAX);
        if self.sweeps > 0 && self.defragmenter.step(keyspace, bytes) {
            self.sweeps -= 1;
        }
    }
}
