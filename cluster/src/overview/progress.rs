//! The progress of a migration, for people and as JSON.

use std::fmt;

use crate::admin::proto;
use serde::Serialize;

/// The progress of a migration.
#[derive(Clone, Debug, Serialize)]
pub struct Progress {
    id: u64,
    to_shards: u32,
    cancelled: bool,
    slots: u32,
    slots_done: u32,
    seconds: f64,
    slots_per_second: f64,
    /// `None` before the first slots have moved.
    seconds_left: Option<f64>,
}

impl Progress {
    /// The progress at this time.
    pub fn of(migration: &proto::Migration, now_ms: u64) -> Progress {
        let seconds = now_ms.saturating_sub(migration.started_ms) as f64 / 1000.0;
        let rate = f64::from(migration.slots_done) / seconds.max(0.001);
        let left = f64::from(migration.slots.saturating_sub(migration.slots_done));
        Progress {
            id: migration.id,
            to_shards: migration.shards,
            cancelled: migration.cancelled,
            slots: migration.slots,
            slots_done: migration.slots_done,
            seconds,
            slots_per_second: rate,
            seconds_left: (migration.slots_done > 0).then(|| left / rate),
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = f64::from(self.slots_done) * 100.0 / f64::from(self.slots.max(1));
        write!(
            f,
            "migration {} to {} shards: {} of {} slots ({percent:.0} %), {:.0} slots/s",
            self.id, self.to_shards, self.slots_done, self.slots, self.slots_per_second
        )?;
        match self.seconds_left {
            _ if self.cancelled => f.write_str(", cancelled"),
            Some(left) => write!(f, ", {left:.0} s left"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_a_rate_and_the_time_left() {
        let migration = proto::Migration {
            id: 3,
            shards: 4,
            started_ms: 1_000,
            slots: 4_000,
            slots_done: 1_000,
            ..proto::Migration::default()
        };
        let at = |now_ms| Progress::of(&migration, now_ms).to_string();
        let wanted = "migration 3 to 4 shards: 1000 of 4000 slots (25 %), 100 slots/s, 30 s left";
        assert_eq!(at(11_000), wanted);
        assert!(at(0).contains("1000 of 4000"), "a clock that is behind does no harm");
        let begun = proto::Migration { slots_done: 0, ..migration };
        assert!(Progress::of(&begun, 11_000).to_string().ends_with("0 slots/s"));
    }
}
