//! Keeps what a slow search in a transaction has to see, so that it can run when the transaction has ended.
//!
//! A moment pins its index. Nobody says when it is no longer needed, so it lasts only for a while.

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

/// By number, each with the time at which it ends.
#[derive(Default)]
pub(super) struct Moments(Mutex<BTreeMap<u64, (Arc<Seen>, Instant)>>);

impl Moments {
    pub(super) fn keep(&self, number: u64, seen: Seen) -> Result<()> {
        let mut all = self.0.lock();
        (all.len() < MOMENTS_MAX).then_some(()).ok_or(Error::TooLong)?;
        all.insert(number, (Arc::new(seen), Instant::now() + UNUSED_MAX));
        Ok(())
    }

    /// Searches a moment.
    pub(super) fn with(
        &self,
        number: u64,
        search: impl FnOnce(&Seen) -> Result<Part>,
    ) -> Result<Part> {
        let seen = self.0.lock().get(&number).map(|(seen, _)| seen.clone()).ok_or(LOST)?;
        let part = search(&seen);
        // The first attempt is a quick one, and the next may wait for a thread.
        if !matches!(part, Err(Error::TooLong | Error::TooLarge)) {
            self.0.lock().entry(number).and_modify(|(_, end)| *end = Instant::now() + IDLE_MAX);
        }
        // The keys of slots that have arrived are in no moment.
        match part == Err(Error::Interrupted) || seen.live.has_replaced_slots() {
            true => Err(LOST.into()),
            false => part,
        }
    }

    pub(super) fn expire(&self) {
        let now = Instant::now();
        self.0.lock().retain(|_, (_, end)| *end > now);
    }

    pub(super) fn drop_those_of(&self, index: &LiveIndex) {
        self.0.lock().retain(|_, (seen, _)| !std::ptr::eq(&*seen.live, index));
    }
}
