//! How far this replica's data may lag behind when it answers READONLY clients (`replica-max-lag-ms`).
//!
//! Each message of a leader says what is committed. Once the replica has applied that, its data is current as of
//! the message. So the lag includes the entries that it still has to apply, and the time for which it has not heard
//! from its leader.
//!
//! Measured only while the setting is in use: from the first read that depends on it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use raft::{Group, uptime};
use tokio::runtime::Handle;

use settings::Settings;

/// Measurements within the longest lag allowed. The measured lag exceeds the real one by up to two intervals.
const MEASUREMENTS: u32 = 16;
/// Bounds of the interval between two measurements.
const INTERVAL_MIN: Duration = Duration::from_millis(5);
const INTERVAL_MAX: Duration = Duration::from_millis(250);

/// See the module's documentation.
pub(crate) struct ReplicaLag {
    settings: Arc<Settings>,
    group: Group,
    runtime: Handle,
    /// Whether [`measure`] runs.
    is_measured: AtomicBool,
    /// The data is current as of this [`uptime`] in milliseconds; 0: unknown.
    current_ms: AtomicU64,
}

impl ReplicaLag {
    /// `runtime` runs the measurements.
    pub(crate) fn new(settings: Arc<Settings>, group: Group, runtime: Handle) -> ReplicaLag {
        let (is_measured, current_ms) = Default::default();
        ReplicaLag { settings, group, runtime, is_measured, current_ms }
    }

    /// Whether READONLY clients may read this replica's data.
    pub(crate) fn allows_reads(self: &Arc<Self>) -> bool {
        let lag_ms_max = self.settings.replica_lag_ms_max();
        if lag_ms_max == 0 {
            return true;
        }
        if !self.is_measured.load(Ordering::Relaxed)
            && !self.is_measured.swap(true, Ordering::AcqRel)
        {
            self.runtime.spawn(measure(Arc::downgrade(self)));
        }
        let current_ms = self.current_ms.load(Ordering::Acquire);
        current_ms > 0 && millis(uptime()).saturating_sub(current_ms) <= lag_ms_max
    }
}

/// Measures the lag until the setting is 0.
async fn measure(lag: Weak<ReplicaLag>) {
    let mut messages = Messages::default();
    loop {
        let Some(lag) = lag.upgrade() else { return };
        let lag_max = Duration::from_millis(lag.settings.replica_lag_ms_max());
        if lag_max.is_zero() {
            return lag.is_measured.store(false, Ordering::Release);
        }
        let now = uptime();
        let current = match lag.group.lease_valid() {
            true => Some(now),
            false => {
                let heard_at = lag.group.leader_heard_ago().map(|ago| now.saturating_sub(ago));
                // In this order `committed` is never too low.
                let unapplied = lag.group.lag();
                let applied = lag.group.applied();
                messages.note(heard_at, [applied + unapplied, applied], lag_max)
            }
        };
        if let Some(current) = current {
            lag.current_ms.store(millis(current), Ordering::Release);
        }
        drop(lag);
        tokio::time::sleep((lag_max / MEASUREMENTS).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The leader's messages of which something is still to be applied.
#[derive(Default)]
struct Messages {
    /// When each came, and the last entry that was committed by then, in order.
    unapplied: VecDeque<(Duration, u64)>,
    /// When the last message came.
    heard_at: Option<Duration>,
}

impl Messages {
    /// Takes a measurement; returns as of when the data is current, if that is known anew.
    fn note(
        &mut self,
        heard_at: Option<Duration>,
        [committed, applied]: [u64; 2],
        lag_max: Duration,
    ) -> Option<Duration> {
        // The message that was the last one at the previous measurement: `committed` may not include the present
        // one yet.
        if let Some(at) = std::mem::replace(&mut self.heard_at, heard_at) {
            // Older messages would not allow reads any more, and with a few of the others the lag is known well
            // enough.
            self.unapplied.retain(|(message, _)| *message + lag_max >= at);
            let is_new = |(last, _): &(Duration, u64)| *last + lag_max / MEASUREMENTS <= at;
            if self.unapplied.back().is_none_or(is_new) {
                self.unapplied.push_back((at, committed));
            }
        }
        let done = self.unapplied.iter().take_while(|(_, committed)| *committed <= applied).count();
        self.unapplied.drain(..done).next_back().map(|(at, _)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG_MAX: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(ms))
    }

    #[test]
    fn data_is_current_as_of_the_last_message_that_is_applied() {
        let mut messages = Messages::default();
        let mut note =
            |heard_at, committed, applied| messages.note(heard_at, [committed, applied], LAG_MAX);
        assert_eq!(note(None, 0, 0), None, "there is no leader");
        assert_eq!(note(at(100), 5, 5), None, "the message may say more");
        assert_eq!(note(at(200), 9, 9), at(100));
        assert_eq!(note(at(300), 20, 9), None);
        assert_eq!(note(at(400), 30, 19), None, "20 entries were committed at 200");
        assert_eq!(note(at(500), 40, 30), at(300));
        assert_eq!(note(at(500), 40, 40), at(500));
        assert_eq!(note(at(500), 40, 40), at(500), "the leader is silent");
    }

    #[test]
    fn a_replica_that_is_far_behind_remembers_few_messages() {
        let mut messages = Messages::default();
        for ms in 1..10_000 {
            assert_eq!(messages.note(at(ms), [ms, 0], LAG_MAX), None);
            assert!(messages.unapplied.len() <= MEASUREMENTS as usize + 1);
        }
        let current = messages.note(at(10_000), [10_000, 9_500], LAG_MAX).unwrap();
        assert!(current > Duration::from_millis(9_400) && current <= Duration::from_millis(9_500));
    }
}
