//! What the last batches have taught: how to lock, and how much of a pipeline to run at once.

use std::time::Duration;

use tokio::time::Instant;

use super::SLOW_AFTER;

/// After so many batches in a row have met another one, batches lock in order at once, for that long. That takes a
/// round trip for each shard, but no work is thrown away.
const CONFLICTS_MAX: u32 = 2;
const IN_ORDER_FOR: Duration = Duration::from_millis(500);

/// Commands of a pipeline that run at once if their parts are known in advance: a few milliseconds of work.
const PLANNED_MAX: usize = 2048;

/// The same for scripts. With fewer, the commits would take most of the time.
const SCRIPTS_MIN: usize = 8;
const SCRIPTS_MAX: usize = 256;

/// See the module's documentation.
pub(crate) struct Pace {
    conflicts: u32,
    in_order_until: Option<Instant>,
    scripts: usize,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { conflicts: 0, in_order_until: None, scripts: SCRIPTS_MIN }
    }
}

impl Pace {
    /// Whether a batch should not even try to lock all its shards at once.
    pub(crate) fn locks_in_order(&self) -> bool {
        self.in_order_until.is_some_and(|until| Instant::now() < until)
    }

    /// Notes how such a try has ended.
    pub(crate) fn tried(&mut self, has_conflict: bool) {
        self.conflicts = if has_conflict { self.conflicts.saturating_add(1) } else { 0 };
        if self.conflicts >= CONFLICTS_MAX {
            self.in_order_until = Some(Instant::now() + IN_ORDER_FOR);
        }
    }

    /// How many commands of a pipeline may run together. Others wait for their keys meanwhile.
    pub(crate) fn records_max(&self, is_planned: bool) -> usize {
        if is_planned { PLANNED_MAX } else { self.scripts }
    }

    /// Notes that so many scripts have taken this long.
    pub(crate) fn ran_scripts(&mut self, count: usize, took: Duration) {
        let fitting = count as u128 * SLOW_AFTER.as_micros() / took.as_micros().max(1);
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        self.scripts = fitting.min(2 * self.scripts).clamp(SCRIPTS_MIN, SCRIPTS_MAX);
    }
}
