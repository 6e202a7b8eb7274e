//! The entries in flight, and when another one may follow them (decision 0039).
//!
//! On one machine or in one rack a single entry in flight is best: the processor and the disk are the limit, and a
//! second entry only splits what one could carry. Between zones most of a commit is the network's delay, so several
//! entries are in flight, evenly spaced.

use std::time::Duration;

use bytes::Bytes;
use keyspace::entry::EntriesInFlight;

/// A quorum that is nearer than this gets one entry at a time.
const NEAR: Duration = Duration::from_micros(800);

/// The least time between two entries for a distant quorum: about what an entry costs the processor.
const SPACING_MIN: Duration = Duration::from_micros(400);

/// Entries in flight to a distant quorum. A write waits for half of their spacing on average.
const DISTANT_DEPTH: usize = 8;

/// After this time an entry may follow in any case: the one before it is large, or a link is slow.
pub(super) const SPACING_MAX: Duration = Duration::from_millis(20);

/// Entries in flight at once.
pub(super) const IN_FLIGHT_MAX: usize = 2 * DISTANT_DEPTH;

/// Scripts and watched transactions go through the entries in flight. With more bytes than this, they rather wait.
const EXAMINED_BYTES_MAX: usize = 256 << 10;

/// How long after an entry that is still in flight the next one may be proposed.
pub(super) fn spacing(quorum_round_trip: Duration) -> Duration {
    if quorum_round_trip < NEAR {
        return SPACING_MAX;
    }
    (quorum_round_trip / DISTANT_DEPTH as u32).clamp(SPACING_MIN, SPACING_MAX)
}

/// The entries with a fence that were proposed and have not come back.
#[derive(Default)]
pub(super) struct Pipeline {
    /// In the order of the log: the batch's number, the entry's seed, and its payload.
    entries: Vec<(u64, u64, Bytes)>,
}

impl Pipeline {
    pub(super) fn push(&mut self, batch: u64, seed: u64, payload: Bytes) {
        self.entries.push((batch, seed, payload));
    }

    pub(super) fn remove(&mut self, batch: u64) {
        self.entries.retain(|(other, ..)| *other != batch);
    }

    /// The seed of the last entry.
    pub(super) fn last_seed(&self) -> Option<u64> {
        self.entries.last().map(|(_, seed, _)| *seed)
    }

    /// The entries, if there are `count` and they are small enough to be examined.
    pub(super) fn entries(&self, count: usize) -> Option<EntriesInFlight> {
        let payloads = self.entries.iter().map(|(.., payload)| payload);
        let bytes: usize = payloads.clone().map(Bytes::len).sum();
        let is_all = self.entries.len() == count && bytes <= EXAMINED_BYTES_MAX;
        is_all.then(|| EntriesInFlight(payloads.cloned().collect()))
    }
}
