//! Keeps what a slow search in a transaction has to see, so that it can run when the transaction has ended.
//!
//! A moment pins its index. The node that has searched it releases it. That may never happen, so it also ends after a
//! while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use search::{Error, Part, Result};

use super::live::LiveIndex;
use super::reading::Seen;

/// How long a moment is kept for its first use, behind the transaction's other searches, and after each use.
const UNUSED_MAX: Duration = Duration::from_secs(60);
const IDLE_MAX: Duration = Duration::from_secs(15);

/// The moments of all clients.
const MOMENTS_MAX: usize = 16_384;

const LOST: &str = "TRYAGAIN the transaction was executed, but its slow search has failed, since the shards or the \
    index have changed meanwhile";

const NO_ROOM: &str = "OOM the transaction was executed, but there is no memory for its slow search: send fewer of \
    them at once";

/// By number.
#[derive(Default)]
pub(super) struct Moments(Mutex<BTreeMap<u64, Kept>>);

struct Kept {
    seen: Arc<Seen>,
    bytes: usize,
    end: Instant,
}

impl Moments {
    /// Fails unless another one may be kept. Those that are kept already may have up to `bytes_max`.
    pub(super) fn admit(&self, bytes_max: usize) -> Result<()> {
        let all = self.0.lock();
        (all.len() < MOMENTS_MAX).then_some(()).ok_or(Error::TooLong)?;
        let bytes: usize = all.values().map(|it| it.bytes).sum();
        if bytes <= bytes_max { Ok(()) } else { Err(NO_ROOM.into()) }
    }

    /// Keeps one that was admitted.
    pub(super) fn keep(&self, number: u64, seen: Seen) {
        let kept =
            Kept { bytes: seen.bytes(), seen: Arc::new(seen), end: Instant::now() + UNUSED_MAX };
        self.0.lock().insert(number, kept);
    }

    /// Searches a moment.
    pub(super) fn with(
        &self,
        number: u64,
        search: impl FnOnce(&Seen) -> Result<Part>,
    ) -> Result<Part> {
        let seen = self.0.lock().get(&number).map(|it| it.seen.clone()).ok_or(LOST)?;
        let part = search(&seen);
        // The first attempt is a quick one, and the next may wait for a thread.
        if !matches!(part, Err(Error::TooLong | Error::TooLarge)) {
            self.0.lock().entry(number).and_modify(|it| it.end = Instant::now() + IDLE_MAX);
        }
        // The keys of slots that have arrived are in no moment.
        match part == Err(Error::Interrupted) || seen.live.has_replaced_slots() {
            true => Err(LOST.into()),
            false => part,
        }
    }

    pub(super) fn release(&self, number: u64) {
        let released = self.0.lock().remove(&number);
        // It may have the last copy of large keys, so it is freed without the lock.
        drop(released);
    }

    pub(super) fn expire(&self) {
        let now = Instant::now();
        self.0.lock().retain(|_, it| it.end > now);
    }

    pub(super) fn drop_those_of(&self, index: &LiveIndex) {
        self.0.lock().retain(|_, it| !std::ptr::eq(&*it.seen.live, index));
    }
}
