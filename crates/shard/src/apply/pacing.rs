//! What apply does after each entry so that `maxmemory` bounds the process, not only the data. Without one, three
//! quarters of the machine's memory stand in for it.
//!
//! - A checkpoint keeps the old value of each key that is written before it gets there. Under a flood of writes that is
//!   most of the data. So apply waits while pins hold too much.
//! - Freed blocks of one size are of no use for another. So while the process is too large and grows, apply
//!   defragments, and returns free memory without the allocator's delay.
//!
//! Both are in proportion to the bytes written and have a limit, so a reader that is stuck does not stop the shard.
//!
//! Invariant: an entry that this node proposed waits for at most one such pause, however many are ahead of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::long_work;
use keyspace::{Defragmenter, Keyspace};
use memory::Memory;
use parking_lot::Mutex;
use settings::Settings;

/// Pins may hold this share of `maxmemory`, and [`PINNED_BYTES_MIN`] more.
const PINNED_ONE_IN: u64 = 16;
const PINNED_BYTES_MIN: u64 = 2 << 20;

/// Apply waits at most one [`WAIT`] for this many bytes of entries and copied pages: it slows to about 16 MB/s.
const BYTES_PER_WAIT: usize = 16 << 10;
const WAIT: Duration = Duration::from_millis(1);

/// The most waits in one pause.
const WAITS_MAX: usize = 32;

/// The resident memory is looked at after this many bytes of entries.
const CHECK_BYTES: usize = 1 << 20;

/// The same for the budget.
const MEASURE_BYTES: usize = 2 << 20;

/// Defragmentation begins when the process exceeds the `maxmemory` of all its replicas by this share and by what an
/// empty node takes under load, and has grown by a hundredth of it since the last sweep.
const EXCESS_ONE_IN: u64 = 10;
const EXCESS_BYTES_MIN: u64 = 40 << 20;
const GROWTH_ONE_IN: u64 = 100;

/// Long strings are moved too when the process, without what clients hold, exceeds it by this much, and has grown by
/// this share of it since they were last moved. That copies all of them.
const GREAT_EXCESS_ONE_IN: u64 = 4;
const GREAT_EXCESS_BYTES_MIN: u64 = 120 << 20;
const GREAT_GROWTH_ONE_IN: u64 = 8;

/// Bytes of keys that a sweep passes for each byte written, and at most in one pause: some ten milliseconds.
const SWEPT_PER_BYTE: usize = 32;
const SWEPT_BYTES_MAX: usize = 32 << 20;

/// The replicas of this process, which all have the same `maxmemory` as a rule.
static REPLICAS: AtomicU64 = AtomicU64::new(0);

/// See the module's documentation.
pub(crate) struct Pacing {
    settings: Arc<Settings>,
    memory: Arc<Memory>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Entries that were in flight at the end of the last pause, and are not applied yet.
    delayed_entries: usize,
    /// Bytes of entries since the last chance for a pause, the last wait, and the last look at the resident memory.
    unpaced_bytes: usize,
    unwaited_bytes: usize,
    unchecked_bytes: usize,
    /// The same since the process was last measured, and the size of the data and the kept replies then.
    unmeasured_bytes: usize,
    measured_data_bytes: usize,
    /// The size that the data can reach without a `maxmemory`; 0: not known yet.
    machine_limit: u64,
    /// Pages of large values that were copied since no pin was open. A pin may still hold the old ones.
    copied_bytes: usize,
    defragmenter: Defragmenter,
    /// Sweeps that are still to be made.
    sweeps: u8,
    /// The resident memory when the last ones were decided.
    resident_bytes: u64,
    /// Its least size, without what clients hold, since long strings were last to be moved.
    least_own_bytes: u64,
}

impl Pacing {
    pub(super) fn new(settings: Arc<Settings>, memory: Arc<Memory>) -> Pacing {
        REPLICAS.fetch_add(1, Ordering::Relaxed);
        Pacing { settings, memory, state: Mutex::default() }
    }

    /// Called after an entry of this size. `kept_bytes` are the replies that the replica keeps, and `in_flight` counts
    /// the later entries that this node has proposed.
    pub(super) fn after_entry(
        &self,
        keyspace: &Keyspace,
        entry_bytes: usize,
        kept_bytes: usize,
        in_flight: impl FnOnce() -> usize,
    ) {
        let mut state = self.state.lock();
        state.measure(keyspace.stored_bytes() + kept_bytes, entry_bytes, &self.memory);
        let limits = [self.settings.maxmemory_bytes(), state.machine_limit];
        let Some(limit) = limits.into_iter().filter(|limit| *limit > 0).min() else { return };
        state.count(keyspace, entry_bytes);
        state.delayed_entries = state.delayed_entries.saturating_sub(1);
        if state.delayed_entries > 0 {
            return;
        }
        let has_waited = state.wait_for_pins(keyspace, limit);
        let limit = limit.saturating_mul(REPLICAS.load(Ordering::Relaxed));
        let has_swept = state.defragment(keyspace, limit, &self.memory);
        if has_waited || has_swept {
            state.delayed_entries = in_flight();
        }
    }
}

impl Drop for Pacing {
    fn drop(&mut self) {
        REPLICAS.fetch_sub(1, Ordering::Relaxed);
    }
}

impl State {
    /// Lets the budget see every few megabytes of growth, so that writes are refused in time.
    fn measure(&mut self, data_bytes: usize, entry_bytes: usize, memory: &Memory) {
        self.unmeasured_bytes += entry_bytes;
        if self.unmeasured_bytes.max(data_bytes.abs_diff(self.measured_data_bytes)) >= MEASURE_BYTES
        {
            let plan = if data_bytes.abs_diff(self.measured_data_bytes) >= MEASURE_BYTES {
                memory.measure()
            } else {
                memory.plan()
            };
            let replicas = REPLICAS.load(Ordering::Relaxed).max(1);
            self.machine_limit = plan.usage.limit_bytes as u64 / 4 * 3 / replicas;
            (self.unmeasured_bytes, self.measured_data_bytes) = (0, data_bytes);
        }
    }

    fn count(&mut self, keyspace: &Keyspace, entry_bytes: usize) {
        let copied = keyspace::take_copied_bytes();
        if self.copied_bytes + copied > 0 {
            self.copied_bytes = if keyspace.is_pinned() { self.copied_bytes + copied } else { 0 };
        }
        self.unpaced_bytes += entry_bytes;
        self.unwaited_bytes += entry_bytes + copied;
    }

    /// Returns whether it has waited.
    fn wait_for_pins(&mut self, keyspace: &Keyspace, limit: u64) -> bool {
        let waits = (self.unwaited_bytes / BYTES_PER_WAIT).min(WAITS_MAX);
        self.unwaited_bytes %= BYTES_PER_WAIT;
        let held =
            || if keyspace.is_pinned() { keyspace.pinned_bytes() + self.copied_bytes } else { 0 };
        let is_over = || held() as u64 > limit / PINNED_ONE_IN + PINNED_BYTES_MIN;
        let must_wait = waits > 0 && is_over();
        if must_wait {
            long_work::run(|| {
                (0..waits).take_while(|_| is_over()).for_each(|_| std::thread::sleep(WAIT))
            });
        }
        must_wait
    }

    /// Returns whether it has swept.
    fn defragment(&mut self, keyspace: &Keyspace, limit: u64, memory: &Memory) -> bool {
        let entry_bytes = std::mem::take(&mut self.unpaced_bytes);
        self.unchecked_bytes += entry_bytes;
        if self.unchecked_bytes >= CHECK_BYTES {
            self.unchecked_bytes = 0;
            let resident = base::resident_bytes();
            let is_large =
                resident > limit.saturating_add(limit / EXCESS_ONE_IN + EXCESS_BYTES_MIN);
            if is_large && resident > self.resident_bytes + limit / GROWTH_ONE_IN {
                release_memory();
                // One to count and one to move, after the one in progress.
                (self.sweeps, self.resident_bytes) = (3, base::resident_bytes());
            }
            self.resident_bytes = self.resident_bytes.min(resident);
            self.check_long_strings(resident, limit, memory);
        }
        let bytes = entry_bytes.saturating_mul(SWEPT_PER_BYTE).min(SWEPT_BYTES_MAX);
        let must_sweep = self.sweeps > 0;
        if must_sweep && self.defragmenter.step(keyspace, bytes) {
            self.sweeps -= 1;
            release_memory();
        }
        must_sweep
    }

    /// Begins to move long strings if the process has become much too large.
    fn check_long_strings(&mut self, resident: u64, limit: u64, memory: &Memory) {
        let own = |resident: u64| resident.saturating_sub(memory.all_held_bytes() as u64);
        let bytes_max = limit
            .saturating_add(limit / GREAT_EXCESS_ONE_IN + GREAT_EXCESS_BYTES_MIN)
            .max(self.least_own_bytes + limit / GREAT_GROWTH_ONE_IN);
        self.least_own_bytes = self.least_own_bytes.min(own(resident));
        if own(resident) > bytes_max {
            release_memory();
            if own(base::resident_bytes()) > bytes_max {
                self.defragmenter.move_long_strings();
                (self.sweeps, self.least_own_bytes) = (self.sweeps.max(1), own(resident));
            }
        }
    }
}

/// Returns free memory to the system. A page counts as free only when the thread that owns it has noticed, and large
/// entries are applied on other threads than small ones.
pub(super) fn release_memory() {
    base::release_memory();
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn(async { base::release_memory() });
    }
}
