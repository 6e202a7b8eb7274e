//! What is known of one group: its vote, its commit index, and where its entries are.
//!
//! There are two views. [`Inner`] is what openraft has submitted, and what readers see. [`WrittenState`] is
//! what has been written, in the order of the disk; it lags behind. The newest entries are in memory; an
//! entry is evicted only when it has a location on disk.
//!
//! Invariants: readable entries are `first()..next`. The tail is `tail_first()..next`, without gaps.
//! Everything below `tail_first()` has a location. `truncate` is awaited before anything is appended, so
//! for entries below `next` the locations and the tail never disagree.

use std::collections::VecDeque;

use parking_lot::Mutex;
use prost::Message;
use serde::Deserialize;

use super::record::Kind;
use crate::legacy::log_format;
use crate::types::{Entry, LogId, Vote};
use crate::{GroupId, pb, wire};

/// Where a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordLocation {
    pub(super) sequence: u64,
    pub(super) offset: u32,
    /// With header and padding.
    pub(super) bytes: u32,
}

/// One group's state, shared by its handles and the writer.
#[derive(Debug)]
pub(super) struct GroupState {
    pub(super) id: GroupId,
    pub(super) inner: Mutex<Inner>,
}

/// A group's log: what is written, and the tail in memory.
#[derive(Debug, Default)]
pub(super) struct Inner {
    /// The written vote, marked as committed. That mark may still be queued.
    pub(super) committed_vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    pub(super) committed: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// The index after the last entry.
    pub(super) next: u64,
    tail: VecDeque<Entry>,
    tail_bytes: usize,
    /// The state machine has read the entries below this.
    taken: u64,
    pub(super) written: WrittenState,
}

/// The state that was written, in the order of the disk.
#[derive(Debug, Default)]
pub(super) struct WrittenState {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// The index of the first location.
    pub(super) first: u64,
    pub(super) locations: VecDeque<RecordLocation>,
}

/// A group's state, as recorded where each file begins.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Summary {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    pub(super) first: u64,
    pub(super) next: u64,
}

impl Summary {
    /// The body of its record.
    pub(super) fn encode(&self) -> Vec<u8> {
        let id = |id: &Option<LogId>| id.as_ref().map(wire::log_id);
        let message = pb::LogState {
            vote: self.vote.as_ref().map(wire::vote),
            committed: id(&self.committed),
            purged: id(&self.purged),
            last: id(&self.last),
            first: self.first,
            next: self.next,
        };
        message.encode_to_vec()
    }

    /// The inverse of [`Summary::encode`].
    pub(super) fn decode(kind: Kind, body: &[u8]) -> Option<Summary> {
        if kind == Kind::StateJson {
            return log_format::decode(body);
        }
        let message = pb::LogState::decode(body).ok()?;
        let vote = message.vote.map(|vote| wire::read_vote(Some(vote)));
        Some(Summary {
            vote: vote.transpose().ok()?,
            committed: message.committed.map(wire::read_log_id),
            purged: message.purged.map(wire::read_log_id),
            last: message.last.map(wire::read_log_id),
            first: message.first,
            next: message.next,
        })
    }
}

/// Where to find an entry.
pub(super) enum Found {
    Memory(Entry),
    Disk(u64, RecordLocation),
}

impl Inner {
    /// A group as recovery found it.
    pub(super) fn recovered(written: WrittenState) -> Self {
        Self {
            committed_vote: None,
            purged: written.purged,
            committed: written.committed,
            last: written.last,
            next: written.next(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            taken: 0,
            written,
        }
    }

    /// The first readable index.
    pub(super) fn first(&self) -> u64 {
        match &self.purged {
            Some(id) => id.index + 1,
            None if self.written.locations.is_empty() => self.tail_first(),
            None => self.written.first,
        }
    }

    /// Whether an entry of this index may come next. The very first one may have any index.
    pub(super) fn accepts(&self, index: u64) -> bool {
        index == self.next || self.last.is_none()
    }

    /// Takes an entry that [`Inner::accepts`].
    pub(super) fn push(&mut self, entry: Entry) {
        debug_assert!(self.accepts(entry.log_id.index), "the log has no holes");
        debug_assert!(self.last < Some(entry.log_id), "the terms in a log never fall");
        self.next = entry.log_id.index + 1;
        self.last = Some(entry.log_id);
        self.tail_bytes += memory_bytes(&entry);
        self.tail.push_back(entry);
    }

    pub(super) fn truncate(&mut self, last: Option<LogId>) {
        let last = last.max(self.purged);
        let next = last.map_or(0, |id| id.index + 1);
        if next >= self.next {
            return;
        }
        let is_dropped = |id: LogId| (next..self.next).contains(&id.index);
        debug_assert!(!self.committed.is_some_and(is_dropped), "a committed entry stays");
        (self.last, self.next) = (last, next);
        while self.tail.back().is_some_and(|entry| entry.log_id.index >= self.next) {
            let entry = self.tail.pop_back().expect("there is a last one");
            self.tail_bytes -= memory_bytes(&entry);
        }
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        self.purged = Some(upto);
        while self.tail.front().is_some_and(|entry| entry.log_id.index <= upto.index) {
            self.pop_front();
        }
        if self.next <= upto.index {
            self.next = upto.index + 1;
            self.last = Some(upto);
        }
    }

    /// Evicts the oldest entries in memory that can be read back from the disk; the caller drops them after
    /// it has released the lock. One that the state machine still has to read stays if the others are
    /// within the limit; otherwise each entry larger than the limit would be read back at once.
    pub(super) fn evict(&mut self, tail_bytes_max: usize, evicted: &mut Vec<Entry>) {
        while let Some(front) = self.tail.front()
            && self.tail_bytes > tail_bytes_max
            && front.log_id.index < self.written.next()
        {
            let others_bytes = self.tail_bytes - memory_bytes(front);
            if front.log_id.index >= self.taken && others_bytes <= tail_bytes_max {
                break;
            }
            self.tail_bytes = others_bytes;
            evicted.extend(self.tail.pop_front());
        }
    }

    /// [`Inner::find`] for the state machine.
    pub(super) fn take(
        &mut self,
        from: u64,
        to: u64,
        bytes_max: usize,
        tail_bytes_max: usize,
    ) -> Vec<Found> {
        let found = self.find(from, to, bytes_max);
        self.taken = from.max(self.first()) + found.len() as u64;
        // Nothing is freed here: the caller has the same entries.
        self.evict(tail_bytes_max, &mut Vec::new());
        found
    }

    /// Where to find the entries of a range, cut to those that exist; at least one if there is
    /// one, and no more than `bytes_max` in all.
    pub(super) fn find(&self, from: u64, to: u64, bytes_max: usize) -> Vec<Found> {
        let (from, to) = (from.max(self.first()), to.min(self.next));
        let tail_first = self.tail_first();
        let mut found = Vec::with_capacity((to.saturating_sub(from) as usize).min(1024));
        let mut bytes = 0;
        for index in from..to {
            let (entry, entry_bytes) = if index >= tail_first {
                let entry = &self.tail[(index - tail_first) as usize];
                (Found::Memory(entry.clone()), memory_bytes(entry))
            } else {
                let location = self.written.locations[(index - self.written.first) as usize];
                (Found::Disk(index, location), location.bytes as usize)
            };
            bytes += entry_bytes;
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(entry);
        }
        found
    }

    /// See [`GroupReader::kept_from`](super::GroupReader::kept_from).
    pub(super) fn kept_from(&self, upto: u64, entries_max: u64, bytes_max: u64) -> u64 {
        let (first, mut from, mut bytes) = (self.first(), upto + 1, 0);
        while from > first && upto + 1 - from < entries_max {
            // An entry that is still being written has no location; its size does not matter here.
            let location = (from - 1).checked_sub(self.written.first);
            let location = location.and_then(|at| self.written.locations.get(at as usize));
            bytes += location.map_or(0, |location| u64::from(location.bytes));
            if bytes > bytes_max {
                break;
            }
            from -= 1;
        }
        from
    }

    fn tail_first(&self) -> u64 {
        self.tail.front().map_or(self.next, |entry| entry.log_id.index)
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.tail.pop_front() {
            self.tail_bytes -= memory_bytes(&entry);
        }
    }
}

impl WrittenState {
    /// The index after the last location.
    pub(super) fn next(&self) -> u64 {
        self.first + self.locations.len() as u64
    }

    pub(super) fn push(&mut self, id: LogId, location: RecordLocation) {
        if self.locations.is_empty() {
            self.first = id.index;
        }
        assert_eq!(id.index, self.next(), "entries reach the disk without holes");
        self.locations.push_back(location);
        self.last = Some(id);
    }

    /// Removes the locations of entries after `last`, and returns them.
    pub(super) fn truncate(&mut self, last: Option<LogId>) -> VecDeque<RecordLocation> {
        let last = last.max(self.purged);
        let next = last.map_or(0, |id| id.index + 1);
        if next >= self.next() {
            return VecDeque::new();
        }
        self.last = last;
        let kept = next.saturating_sub(self.first) as usize;
        let dropped = self.locations.split_off(kept.min(self.locations.len()));
        if self.locations.is_empty() {
            self.first = next;
        }
        dropped
    }

    /// Removes the locations of entries up to `upto`, and returns them.
    pub(super) fn purge(&mut self, upto: LogId) -> VecDeque<RecordLocation> {
        self.purged = Some(upto);
        let dropped = (upto.index + 1).saturating_sub(self.first) as usize;
        let dropped: VecDeque<_> =
            self.locations.drain(..dropped.min(self.locations.len())).collect();
        if self.locations.is_empty() {
            self.first = upto.index + 1;
            if self.last.is_none_or(|last| last.index <= upto.index) {
                self.last = Some(upto);
            }
        } else {
            self.first += dropped.len() as u64;
        }
        dropped
    }

    /// Gives an entry another location, and returns the old one.
    pub(super) fn replace(&mut self, index: u64, location: RecordLocation) -> RecordLocation {
        let at = (index - self.first) as usize;
        std::mem::replace(&mut self.locations[at], location)
    }

    /// See [`GroupReader::bytes_from`](super::GroupReader::bytes_from).
    pub(super) fn bytes_from(&self, from: u64) -> u64 {
        let before = from.saturating_sub(self.first) as usize;
        self.locations.iter().skip(before).map(|location| u64::from(location.bytes)).sum()
    }

    /// The entries in this file, with their locations.
    pub(super) fn in_file(&self, sequence: u64) -> Vec<(u64, RecordLocation)> {
        let indexed = (self.first..).zip(self.locations.iter().copied());
        indexed.filter(|(_, location)| location.sequence == sequence).collect()
    }

    pub(super) fn summary(&self) -> Summary {
        Summary {
            vote: self.vote,
            committed: self.committed,
            purged: self.purged,
            last: self.last,
            first: self.first,
            next: self.next(),
        }
    }
}

/// An entry's size in memory and on the wire, roughly: its payload, and a fixed share for the rest, so that
/// a flood of empty entries is limited too.
pub(super) fn memory_bytes(entry: &Entry) -> usize {
    const OVERHEAD_BYTES: usize = 128;
    OVERHEAD_BYTES
        + match &entry.payload {
            openraft::EntryPayload::Normal(payload) => payload.0.len(),
            openraft::EntryPayload::Blank | openraft::EntryPayload::Membership(_) => 0,
        }
}
