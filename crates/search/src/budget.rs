//! What one shard, or the coordinator, may spend on a query. Work is counted, so that a busy machine does not
//! change which queries fail. The clock only ends those whose steps take much longer than they are counted for.
//!
//! Memory is counted before it is taken. It is measured too, so that a query also ends if a count is too low.

use std::cell::Cell;
use std::time::{Duration, Instant};

use base::AllocationMeter;

use crate::error::{Error, Result};

/// A step is about a nanosecond, so this is some seconds.
const STEPS_MAX: u64 = 4_000_000_000;

/// The processor time of a query whatever its steps, and the steps between two looks at the clock.
const TIME_MAX: Duration = Duration::from_secs(10);
const STEPS_PER_LOOK: u64 = 1 << 20;

/// Steps for a millisecond of TIMEOUT. Rather too many: a query should not fail before its time.
const STEPS_PER_MS: u64 = 2_000_000;

/// Steps of a query that runs on a thread for which others wait.
const QUICK_STEPS: u64 = 4_000_000;

/// Bytes of results, and of the sets from which they are computed.
const BYTES_MAX: usize = 512 << 20;

/// What a query may allocate beyond its room. Its small buffers are not counted.
const UNCOUNTED_BYTES_MAX: usize = 4 << 20;

/// The values that the levels of one expression hold at once. No level counts for more than a quarter of this, since
/// only a property can be longer, and that is not copied.
const HELD_BYTES_MAX: usize = 64 << 20;

/// The steps and the time of a query for which writes wait. They wait for such queries of all clients in turn.
const BRIEF_STEPS: u64 = 8_000_000;
const VERY_BRIEF_STEPS: u64 = BRIEF_STEPS / 32;
const BRIEF_TIME_MAX: Duration = Duration::from_millis(10);

/// When a query ends although it has steps left.
#[derive(Clone, Copy)]
enum Deadline {
    Clock(Instant),
    /// In the processor time of its thread, which a busy machine may keep waiting for most of the time.
    #[cfg(target_os = "linux")]
    Thread(Duration),
}

impl Deadline {
    fn after_work(time: Duration) -> Deadline {
        #[cfg(target_os = "linux")]
        return Deadline::Thread(thread_time() + time);
        #[cfg(not(target_os = "linux"))]
        Deadline::Clock(Instant::now() + time)
    }

    fn has_passed(self) -> bool {
        match self {
            Deadline::Clock(end) => Instant::now() > end,
            #[cfg(target_os = "linux")]
            Deadline::Thread(end) => thread_time() > end,
        }
    }
}

#[cfg(target_os = "linux")]
fn thread_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// The steps and bytes that are left. It stays on the thread that has made it.
pub struct Budget {
    steps: Cell<u64>,
    bytes: Cell<usize>,
    until: Option<Deadline>,
    /// What is left of the memory that its caller has for it.
    room_bytes: Cell<usize>,
    /// What its thread has allocated since it was made, and the limit for that.
    allocated: AllocationMeter,
    allocated_bytes_max: usize,
    /// What is left of [`HELD_BYTES_MAX`].
    held_bytes: Cell<usize>,
    is_cancelled: Option<Box<dyn Fn() -> bool>>,
}

impl Budget {
    /// The budget of a query.
    pub fn full() -> Budget {
        Budget { until: Some(Deadline::after_work(TIME_MAX)), ..Budget::counted() }
    }

    /// The same for one that holds up writes. For those, its waiting counts too.
    pub fn holding_writes() -> Budget {
        Budget { until: Some(Deadline::Clock(Instant::now() + TIME_MAX)), ..Budget::counted() }
    }

    /// About ten milliseconds, for [`Moment::Briefly`](crate::Moment::Briefly).
    pub fn brief() -> Budget {
        let until = Some(Deadline::Clock(Instant::now() + BRIEF_TIME_MAX));
        Budget { steps: Cell::new(BRIEF_STEPS), until, ..Budget::counted() }
    }

    /// The same while other such queries have needed more: less than a millisecond.
    pub fn very_brief() -> Budget {
        Budget { steps: Cell::new(VERY_BRIEF_STEPS), ..Budget::counted() }
    }

    /// The same budget with at most so many bytes. Beyond them it fails with [`Error::TooLarge`].
    #[must_use]
    pub fn within(self, bytes: usize) -> Budget {
        let allocated_bytes_max = bytes.saturating_add(UNCOUNTED_BYTES_MAX);
        Budget { room_bytes: Cell::new(bytes), allocated_bytes_max, ..self }
    }

    /// The same budget for a caller that has so many more bytes for what is not counted, such as copies of results.
    #[must_use]
    pub fn beside(self, bytes: usize) -> Budget {
        Budget { allocated_bytes_max: self.allocated_bytes_max.saturating_add(bytes), ..self }
    }

    /// The same budget, which fails with [`Error::Interrupted`] within a millisecond when this says so.
    #[must_use]
    pub fn until(self, is_cancelled: impl Fn() -> bool + 'static) -> Budget {
        Budget { is_cancelled: Some(Box::new(is_cancelled)), ..self }
    }

    /// The same without the clock, for what all replicas have to agree on.
    pub(crate) fn counted() -> Budget {
        Budget {
            steps: Cell::new(STEPS_MAX),
            bytes: Cell::new(BYTES_MAX),
            until: None,
            room_bytes: Cell::new(usize::MAX),
            allocated: AllocationMeter::start(),
            allocated_bytes_max: usize::MAX,
            held_bytes: Cell::new(HELD_BYTES_MAX),
            is_cancelled: None,
        }
    }

    /// A few milliseconds, for a first attempt that is repeated elsewhere if it needs more.
    pub fn quick() -> Budget {
        Budget { steps: Cell::new(QUICK_STEPS), ..Budget::counted() }
    }

    /// Lowers it to a TIMEOUT; 0 is none.
    pub(crate) fn limit(&self, timeout_ms: u64) {
        if timeout_ms > 0 {
            self.steps.set(self.steps.get().min(timeout_ms.saturating_mul(STEPS_PER_MS)));
        }
    }

    /// Counts steps.
    #[inline]
    pub fn spend(&self, steps: u64) -> Result<()> {
        self.measure()?;
        let left = self.steps.get().checked_sub(steps).ok_or(Error::TooLong)?;
        let is_due = self.steps.replace(left) / STEPS_PER_LOOK != left / STEPS_PER_LOOK;
        if is_due { self.look() } else { Ok(()) }
    }

    #[inline]
    fn measure(&self) -> Result<()> {
        if self.allocated.bytes() > self.allocated_bytes_max {
            Err(Error::TooLarge)
        } else {
            Ok(())
        }
    }

    /// Fails if the query was cancelled, or if its time is over.
    #[cold]
    pub fn look(&self) -> Result<()> {
        if self.is_cancelled.as_ref().is_some_and(|is_cancelled| is_cancelled()) {
            return Err(Error::Interrupted);
        }
        if self.until.is_some_and(Deadline::has_passed) { Err(Error::TooLong) } else { Ok(()) }
    }

    /// Runs a part of an expression while so many bytes of its other values are held.
    pub(crate) fn holding<T>(&self, bytes: usize, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let before = self.held_bytes.get();
        let left = before.checked_sub(bytes.min(HELD_BYTES_MAX / 4)).ok_or(
            "ERR the expression holds more than 64 MB of values at once: nest fewer long texts in it",
        )?;
        self.take_room(bytes)?;
        self.held_bytes.set(left);
        let result = work();
        self.held_bytes.set(before);
        self.return_room(bytes);
        result
    }

    /// The steps that are left.
    pub(crate) fn left(&self) -> u64 {
        self.steps.get()
    }

    /// Counts bytes that are kept until the query ends, and the steps to make them.
    pub(crate) fn keep(&self, bytes: usize) -> Result<()> {
        let left = self.bytes.get().checked_sub(bytes).ok_or(
            "ERR the query needs more than 512 MB: ask for fewer results or fields, or narrow it with a filter",
        )?;
        self.take_room(bytes)?;
        self.bytes.set(left);
        self.spend(bytes as u64 / 4)
    }

    /// Counts memory that only the caller's room limits.
    pub(crate) fn take_room(&self, bytes: usize) -> Result<()> {
        self.room_bytes.set(self.room_bytes.get().checked_sub(bytes).ok_or(Error::TooLarge)?);
        self.measure()
    }

    /// Undoes [`Budget::take_room`].
    pub(crate) fn return_room(&self, bytes: usize) {
        self.room_bytes.set(self.room_bytes.get().saturating_add(bytes));
    }

    /// Returns bytes that are no longer kept.
    pub(crate) fn release(&self, bytes: usize) {
        self.return_room(bytes);
        self.bytes.set(self.bytes.get() + bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_ends_after_its_time_although_it_has_steps_left() {
        let late =
            Budget { until: Some(Deadline::after_work(Duration::ZERO)), ..Budget::counted() };
        assert_eq!((0..100 * STEPS_PER_LOOK).try_for_each(|_| late.spend(1)), Err(Error::TooLong));
        assert_eq!(Budget::full().spend(STEPS_MAX), Ok(()));
    }

    #[test]
    fn a_query_ends_when_it_has_allocated_more_than_it_has_counted() {
        let budget = Budget::full().within(100).beside(10);
        base::count_allocation(110 + UNCOUNTED_BYTES_MAX.cast_signed());
        assert_eq!(budget.spend(1), Ok(()));
        base::count_allocation(1);
        assert_eq!([budget.spend(1), budget.take_room(1)], [const { Err(Error::TooLarge) }; 2]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_time_in_which_a_query_has_no_processor_does_not_count() {
        let time = Duration::from_millis(50);
        let deadline = Deadline::after_work(time);
        std::thread::sleep(2 * time);
        assert!(!deadline.has_passed());
    }
}
