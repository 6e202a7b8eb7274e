//! Measures how long a log waits for its disk, and notices a disk that neither finishes nor fails, as a frozen file
//! system or a volume without its network does.
//!
//! The limit is on the time without progress. A log that waits behind several slow syncs does not hang, and one that
//! waits behind a stuck sync does.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A sync takes milliseconds, and up to a second or two on a saturated disk.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// A long write gets extra time, by the throughput of the slowest cloud volumes.
const BYTES_PER_MS_MIN: u64 = 20_000;

/// The fewest whose median ignores an outlier.
const SAMPLES: usize = 3;

/// Short enough that a caller who asks every second gets a new sample each time.
const SAMPLE_FRESH: Duration = Duration::from_millis(500);

/// When the jobs of a pool, or its rounds, last advanced. During a long write, that is in the future.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<Option<Instant>>);

impl Progress {
    pub(super) fn advance(&self) {
        self.advance_to(Instant::now());
    }

    fn advance_to(&self, at: Instant) {
        let mut last = self.0.lock();
        *last = (*last).max(Some(at));
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |at| at.elapsed())
    }
}

/// One log's wait, and the times of its last syncs.
#[derive(Debug)]
pub(super) struct DiskWait {
    state: Mutex<State>,
    /// Of its pool, in which other logs may wait behind this one.
    jobs: Arc<Progress>,
}

#[derive(Debug, Default)]
struct State {
    wait: Wait,
    samples: VecDeque<Duration>,
    sampled_at: Option<Instant>,
    is_probing: bool,
}

#[derive(Debug, Default)]
enum Wait {
    #[default]
    None,
    /// It waits for a thread, or for the end of a round.
    Scheduled { since: Instant, behind: Arc<Progress> },
    /// It has a thread. Only the first sync is a sample: later ones begin or free files.
    Turn { since: Instant, has_synced: bool },
}

impl DiskWait {
    pub(super) fn new(jobs: Arc<Progress>) -> DiskWait {
        DiskWait { state: Mutex::default(), jobs }
    }

    pub(super) fn schedule(&self, behind: &Arc<Progress>) {
        self.state.lock().wait =
            Wait::Scheduled { since: Instant::now(), behind: Arc::clone(behind) };
    }

    pub(super) fn begin_turn(&self) {
        self.state.lock().wait = Wait::Turn { since: Instant::now(), has_synced: false };
    }

    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        (state.wait, state.is_probing) = (Wait::None, false);
    }

    /// So many bytes are about to be written or synced.
    pub(super) fn allow_for(&self, bytes: u64) {
        if bytes >= BYTES_PER_MS_MIN {
            let until = Instant::now() + Duration::from_millis(bytes / BYTES_PER_MS_MIN);
            self.jobs.advance_to(until);
            if let Wait::Turn { since, .. } = &mut self.state.lock().wait {
                *since = until.max(*since);
            }
        }
    }

    /// A sync of the log's own files has ended.
    pub(super) fn synced(&self) {
        let (now, mut state) = (Instant::now(), self.state.lock());
        self.jobs.advance_to(now);
        if let Wait::Turn { since, has_synced } = state.wait {
            state.wait = Wait::Turn { since: since.max(now), has_synced: true };
            drop(state);
            if !has_synced {
                self.add_sample(now.saturating_duration_since(since));
            }
        }
    }

    pub(super) fn add_sample(&self, took: Duration) {
        let mut state = self.state.lock();
        state.samples.truncate(SAMPLES - 1);
        state.samples.push_front(took);
        state.sampled_at = Some(Instant::now());
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.state.lock().wait.without_progress() > WAIT_MAX
    }

    /// The median of the samples, or the current time without progress if that is longer.
    pub(super) fn sync_time(&self) -> Duration {
        let mut state = self.state.lock();
        let median = match *state.samples.make_contiguous() {
            [a, b, c] => c.clamp(a.min(b), a.max(b)),
            ref fewer => fewer.iter().copied().min().unwrap_or_default(),
        };
        median.max(state.wait.without_progress())
    }

    /// Whether the last sample is old. If so, the caller has to cause a sync, and gets `false` until a turn has ended.
    pub(super) fn claim_probe(&self) -> bool {
        let mut state = self.state.lock();
        state.sampled_at.is_none_or(|at| at.elapsed() > SAMPLE_FRESH)
            && !std::mem::replace(&mut state.is_probing, true)
    }
}

impl Wait {
    fn without_progress(&self) -> Duration {
        match self {
            Wait::None => Duration::ZERO,
            Wait::Scheduled { since, behind } => since.elapsed().min(behind.elapsed()),
            Wait::Turn { since, .. } => since.elapsed(),
        }
    }
}
