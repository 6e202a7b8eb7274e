//! Encodes a batch as an entry: a fence with receipts, evictions, the waiters that it may serve, and its segments.

use bytes::Bytes;
use keyspace::Clock;
use keyspace::entry::{EntryWriter, Execution, Origin, ReceiptWriter, ScriptReplies};
use keyspace::slot::slot_of;

use super::{Batcher, InFlight, MOVED_BYTES_MIN, seed};
use crate::blocked::Listed;
use crate::eviction::{Evictor, growth_max};
use crate::receipts::Receipt;
use crate::segment::Segment;

/// Longest replies of a forwarded segment with scripts that go into the log: enough for a job with its arguments.
/// Longer ones are lost with their leader.
const SCRIPT_REPLIES_BYTES_MAX: usize = 16 * 1024;

/// Identifies a batch.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// Its number within this process.
    pub number: u64,
    /// The only term in which it may be executed; `None` where entries have no fence.
    pub fence: Option<u64>,
}

/// What may precede the segments in an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preamble {
    /// Nothing that changes data.
    None,
    /// Ready keys, and evictions that make room for the segments and for this many more bytes.
    WithRoomFor(usize),
}

impl Batcher {
    /// Encodes segments as one entry and keeps them as a batch in flight. `None`: there is nothing to propose.
    pub fn close(
        &self,
        batch: Batch,
        mut segments: Vec<Box<Segment>>,
        now_ms: u64,
        preamble: Preamble,
    ) -> Option<Bytes> {
        let Batch { number, fence } = batch;
        let bytes: usize = segments.iter().map(|segment| segment.writes.bytes()).sum();
        let is_open = |slot| self.slots.gate().takes_writes(slot, number);
        let seed = seed(self.boot, number);
        let evictor = Evictor { keyspace: &self.keyspace, settings: &self.settings, now_ms, seed };
        let mut before = EntryWriter::default();
        let evictions = match preamble {
            Preamble::None => 0,
            Preamble::WithRoomFor(more) => evictor.make_room(bytes + more, &is_open, &mut before),
        };
        let sets_time_back =
            preamble != Preamble::None && self.slots.sets_time_back(&self.keyspace, now_ms);
        let is_needed = !segments.is_empty() || evictions > 0 || sets_time_back;
        if !is_needed && !self.blocked.has_ready_keys() {
            return None;
        }
        let is_closed = |key: &[u8]| preamble == Preamble::None || !is_open(slot_of(key));
        let listed = self.blocked.list_waiters(number, &segments, &is_closed, &mut before);
        if !is_needed && listed.is_empty() {
            return None;
        }
        let receipts = Table::of(&listed, before.records(), &segments);
        let mut writer = EntryWriter::default();
        let moves = before.records() == 0 && receipts.term.is_none() && bytes >= MOVED_BYTES_MIN;
        let moves = match &mut segments[..] {
            // A segment that may block is needed again after its entry.
            [only] if moves && only.blocking.is_none() => {
                writer.take(&mut only.writes);
                true
            }
            all => {
                writer = receipts.begin_entry(fence, before.bytes() + bytes);
                writer.append(&before);
                all.iter().for_each(|segment| writer.append(&segment.writes));
                false
            }
        };
        let (origin, clock) = (Origin { boot: self.boot, batch: number }, Clock { now_ms, seed });
        let payload =
            writer.finish_limited(origin, clock, growth_max(&self.settings, &self.keyspace));
        let moved_into = moves.then(|| payload.clone());
        self.in_flight.lock().push((number, InFlight { evictions, segments, listed, moved_into }));
        Some(payload)
    }
}

/// The receipts of an entry.
#[derive(Default)]
struct Table {
    receipts: ReceiptWriter,
    /// The lowest of their terms. A waiter may be left from an earlier term for a moment, and must not be served
    /// in this one.
    term: Option<u64>,
}

impl Table {
    /// Room for a fence without its receipts: two numbers.
    const FENCE_BYTES_MAX: usize = 20;

    /// `first`: the index of the first segment's first record.
    fn of(listed: &Listed, mut first: usize, segments: &[Box<Segment>]) -> Table {
        let mut table = Table::default();
        for (waiter, receipt) in &listed.receipts {
            table.push(*receipt, &Execution::Waiter(*waiter));
        }
        for segment in segments {
            if let Some(receipt) = segment.receipt {
                table.push(receipt, &Execution::Records(first));
            }
            first += segment.writes.records();
            for drafted in &segment.drafted {
                let Some(receipt) = drafted.receipt else { continue };
                let replies = (drafted.out.len() <= SCRIPT_REPLIES_BYTES_MAX)
                    .then(|| ScriptReplies { encoded: &drafted.out, ends: drafted.ends.clone() });
                table.push(
                    receipt,
                    &Execution::Scripts { is_alone: segment.drafted.len() == 1, replies },
                );
            }
        }
        table
    }

    fn push(&mut self, Receipt { id, term }: Receipt, execution: &Execution<'_>) {
        self.receipts.push(id, execution);
        self.term = Some(self.term.map_or(term, |lowest| lowest.min(term)));
    }

    /// A writer with the fence, if there is one, and with room for `bytes` of records.
    fn begin_entry(&self, fence: Option<u64>, bytes: usize) -> EntryWriter {
        let fence_bytes = Table::FENCE_BYTES_MAX + self.receipts.raw().len();
        let mut writer = EntryWriter::with_capacity(fence_bytes + bytes);
        if let Some(term) = fence.into_iter().chain(self.term).min() {
            writer.fence(term, &self.receipts);
        }
        writer
    }
}
