//! HOTKEYS: counts execution time and traffic by key, from one command to another.
//!
//! While a session is active, every `sample_ratio`-th command of each thread is a sample.

use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use super::Cost;
use super::hot_keys::HotKeys;
use base::unix_ms;

/// What a session counts.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// Execution time.
    pub cpu: bool,
    /// Bytes of requests and replies.
    pub net: bool,
    /// Keys in each list.
    pub count: usize,
    /// It ends by itself after this time.
    pub duration_ms: Option<u64>,
    /// One in this many commands is a sample; at least 1.
    pub sample_ratio: u32,
    /// Only these slots; empty: all.
    pub slots: Vec<u16>,
}

/// A session with its counts.
struct Session {
    options: SessionOptions,
    started_ms: u64,
    /// When it was stopped; or when it will end by itself.
    ends_ms: Option<u64>,
    by_ns: HotKeys,
    by_bytes: HotKeys,
    all: Cost,
    selected: Cost,
}

/// The results of a session.
#[derive(Clone, Debug)]
pub struct SessionReport {
    /// What it counts.
    pub options: SessionOptions,
    /// Whether it still does.
    pub is_active: bool,
    /// Unix time of its start.
    pub started_ms: u64,
    /// How long it has lasted.
    pub duration_ms: u64,
    /// The cost of all commands, as far as the samples tell.
    pub all: Cost,
    /// The same for the selected slots.
    pub selected: Cost,
    /// The keys with the longest execution time, in microseconds.
    pub by_us: Vec<(Vec<u8>, u64)>,
    /// The keys with the most traffic, in bytes.
    pub by_bytes: Vec<(Vec<u8>, u64)>,
}

/// The active or the last session.
#[derive(Default)]
pub struct Sessions {
    last: Mutex<Option<Session>>,
    /// Its sample ratio, read for every sample; 0: no session is active.
    ratio: AtomicU32,
}

/// A session is active already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Active;

impl Sessions {
    /// The mean distance between samples that a session asks for.
    pub(super) fn ratio(&self) -> Option<u32> {
        match self.ratio.load(Ordering::Relaxed) {
            0 => None,
            ratio => Some(ratio),
        }
    }

    /// Starts a session, in place of the last one.
    pub fn start(&self, options: SessionOptions) -> Result<(), Active> {
        let mut session = self.last.lock();
        let started_ms = unix_ms();
        if session.as_ref().is_some_and(|session| session.is_active(started_ms)) {
            return Err(Active);
        }
        self.ratio.store(options.sample_ratio.max(1), Ordering::Relaxed);
        *session = Some(Session {
            started_ms,
            ends_ms: options.duration_ms.map(|duration| started_ms.saturating_add(duration)),
            by_ns: HotKeys::default(),
            by_bytes: HotKeys::default(),
            all: Cost::default(),
            selected: Cost::default(),
            options,
        });
        Ok(())
    }

    /// Stops the session and keeps its results. Returns whether it was active.
    pub fn stop(&self) -> bool {
        let mut session = self.last.lock();
        let now_ms = unix_ms();
        let active = session.as_mut().filter(|session| session.is_active(now_ms));
        let was_active = active.map(|session| session.ends_ms = Some(now_ms)).is_some();
        self.ratio.store(0, Ordering::Relaxed);
        was_active
    }

    /// Forgets the results, unless the session is active.
    pub fn forget(&self) -> Result<(), Active> {
        let mut session = self.last.lock();
        if session.as_ref().is_some_and(|session| session.is_active(unix_ms())) {
            return Err(Active);
        }
        *session = None;
        Ok(())
    }

    /// The results so far; `None`: there was no session.
    pub fn report(&self) -> Option<SessionReport> {
        let session = self.last.lock();
        let session = session.as_ref()?;
        let now_ms = unix_ms();
        let count = session.options.count;
        let top = |keys: &HotKeys, unit: f64| {
            let top = keys.top(count).into_iter();
            top.map(|(hot, amount)| (hot.key, (amount / unit) as u64)).collect()
        };
        Some(SessionReport {
            options: session.options.clone(),
            is_active: session.is_active(now_ms),
            started_ms: session.started_ms,
            duration_ms: session.ends_ms.unwrap_or(now_ms).min(now_ms)
                - session.started_ms.min(now_ms),
            all: session.all,
            selected: session.selected,
            by_us: top(&session.by_ns, 1_000.0),
            by_bytes: top(&session.by_bytes, 1.0),
        })
    }

    /// Counts a sample.
    pub(super) fn add(&self, db: u8, slot: u16, key: &[u8], cost: Cost) {
        let mut session = self.last.lock();
        let Some(session) = session.as_mut() else { return };
        if !session.is_active(unix_ms()) {
            self.ratio.store(0, Ordering::Relaxed);
            return;
        }
        session.all.add(cost);
        let slots = &session.options.slots;
        if !slots.is_empty() && !slots.contains(&slot) {
            return;
        }
        session.selected.add(cost);
        if session.options.cpu {
            session.by_ns.add(db, slot, key, cost.ns as f64);
        }
        if session.options.net {
            session.by_bytes.add(db, slot, key, (cost.input_bytes + cost.output_bytes) as f64);
        }
    }
}

impl Session {
    fn is_active(&self, now_ms: u64) -> bool {
        self.ends_ms.is_none_or(|ends_ms| now_ms < ends_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_counts_the_selected_slots_until_it_is_stopped() {
        let sessions = Sessions::default();
        let options = SessionOptions {
            cpu: true,
            net: true,
            count: 2,
            duration_ms: None,
            sample_ratio: 1,
            slots: vec![7],
        };
        assert_eq!(sessions.start(options.clone()), Ok(()));
        assert_eq!((sessions.start(options), sessions.forget()), (Err(Active), Err(Active)));
        let cost = |ns| Cost { commands: 1, ns, input_bytes: 10, output_bytes: 5 };
        for (slot, key, ns) in [(7, "a", 5_000), (7, "b", 9_000), (7, "c", 1_000), (8, "d", 50_000)]
        {
            sessions.add(0, slot, key.as_bytes(), cost(ns));
        }
        assert!(sessions.stop());
        sessions.add(0, 7, b"a", cost(1_000_000));
        assert!(!sessions.stop());
        let report = sessions.report().unwrap();
        assert_eq!(report.by_us, [(b"b".to_vec(), 9), (b"a".to_vec(), 5)]);
        assert_eq!(report.by_bytes.len(), 2);
        assert!(!report.is_active && report.all.ns >= 65_000 && report.selected.ns == 15_000);
        assert_eq!(sessions.forget(), Ok(()));
    }
}
