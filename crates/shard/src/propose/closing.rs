//! Encodes a batch as an entry: a fence with receipts, evictions, the waiters that it may serve, and its segments.

use std::sync::Arc;

use bytes::Bytes;
use keyspace::Clock;
use keyspace::Published;
use keyspace::entry::{
    Effects, EntriesInFlight, EntryWriter, Execution, Origin, ReceiptWriter, ScriptReplies,
    Trailer, Witnessed, records_end,
};
use keyspace::slot::slot_of;
use raft::ProposeError;

use super::across::{TakenRecords, entry_time, take_records};
use super::pipeline::Pipeline;
use super::{Batcher, InFlight, MOVED_BYTES_MIN, Parts, seed};
use crate::blocked::Listed;
use crate::eviction::{Evictions, Evictor, growth_limits};
use crate::long_commands::copying;
use crate::request::{Receipt, Segment};
use crate::witness;

/// Longest replies of a forwarded segment with scripts that go into the log. Longer ones are lost with their leader.
const SCRIPT_REPLIES_BYTES_MAX: usize = 64 << 20;
/// The same for one that has changed nothing, and for all while the log needs the rest of a full disk.
const SHORT_REPLIES_BYTES_MAX: usize = 16 << 10;

/// Identifies a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    /// Its number within this process.
    pub number: u64,
    /// The only term in which it may be executed; `None` where entries have no fence.
    pub fence: Option<u64>,
}

/// What may precede the segments in an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preamble {
    /// Nothing that changes data.
    None,
    /// Ready keys, and evictions that make room for the segments and for this many more bytes.
    WithRoomFor(usize),
}

/// The segments of a batch.
#[derive(Default)]
pub(crate) struct Contents {
    /// Segments that ran on a draft, and have their replies.
    pub drafted: Vec<Box<Segment>>,
    /// One record with their writes, if there are such segments.
    pub effects: EntryWriter,
    /// What their scripts publish.
    pub messages: Vec<Published>,
    /// Segments that run when the entry is applied, after the effects.
    pub plain: Vec<Box<Segment>>,
}

impl Contents {
    /// Only segments that ran on a draft.
    pub(crate) fn of_scripts(effects: &Effects, drafted: Vec<Box<Segment>>) -> Contents {
        assert!(!drafted.is_empty(), "effects come from segments");
        let mut contents = Contents { drafted, ..Contents::default() };
        contents.effects.effects(effects);
        contents
    }

    /// Only plain segments.
    pub(crate) fn of_plain(plain: Vec<Box<Segment>>) -> Contents {
        Contents { plain, ..Contents::default() }
    }

    /// Only one segment can have the stage.
    fn staged(&self) -> Option<StagedRecords> {
        let at = self.plain.iter().position(|segment| segment.staged.is_some())?;
        let mut sizes = self.plain[at..].iter().map(|segment| segment.request.writes.bytes());
        let (id, bytes) = (self.plain[at].staged.as_ref()?.id, sizes.next()?);
        Some(StagedRecords { id, bytes, later_bytes: sizes.sum() })
    }

    /// Their records, in the order of the entry.
    fn writes(&self) -> impl Iterator<Item = &EntryWriter> {
        let effects = Some(&self.effects).filter(|_| !self.drafted.is_empty());
        effects.into_iter().chain(self.plain.iter().map(|segment| &segment.request.writes))
    }
}

/// The place of staged records in their entry.
#[derive(Clone, Copy)]
struct StagedRecords {
    id: u64,
    bytes: usize,
    /// Of the records after them.
    later_bytes: usize,
}

/// Makes the entries of a proposer, and knows those in flight.
pub(crate) struct Closer {
    batcher: Arc<Batcher>,
    pipeline: Pipeline,
    /// The batches in flight that evict, each with its [`Evictions::excess_bytes`].
    evicting: Vec<(u64, usize)>,
}

impl Closer {
    pub(crate) fn new(batcher: Arc<Batcher>) -> Closer {
        Closer { batcher, pipeline: Pipeline::default(), evicting: Vec::new() }
    }

    /// The entries in flight, if there are `count` and they can be examined.
    pub(super) fn entries(&self, count: usize) -> Option<EntriesInFlight> {
        self.pipeline.entries(count)
    }

    /// Called when a batch came back. Returns its segments, unless apply has.
    pub(crate) fn completed(&mut self, batch: u64, result: Result<(), ProposeError>) {
        self.pipeline.remove(batch);
        self.evicting.retain(|(other, _)| *other != batch);
        self.batcher.flights.completed(batch, result);
    }

    /// Encodes segments as one entry and keeps them as a batch in flight. `None`: there is nothing to propose.
    pub(crate) fn close(
        &mut self,
        batch: Batch,
        mut contents: Contents,
        now_ms: u64,
        preamble: Preamble,
    ) -> Option<Bytes> {
        let (Batch { number, fence }, parts) = (batch, &*self.batcher.parts);
        let bytes: usize = contents.writes().map(EntryWriter::bytes).sum();
        debug_assert!(
            contents.plain.iter().all(|segment| segment.request.scripts().is_none()),
            "scripts run before their entry, which has only their writes"
        );
        let term = fence.filter(|_| preamble != Preamble::None);
        let records = term.map(|term| take_records(parts, term, bytes)).unwrap_or_default();
        let now_ms = entry_time(parts, now_ms, &records);
        let is_locked = |key: &[u8]| parts.across.blocks_write(key, &records.ending);
        let is_open = |slot| parts.slots.gate().takes_writes(slot, number);
        let seed = seed(parts.boot, number);
        let mut before = EntryWriter::default();
        let Evictions { records: evictions, excess_bytes } = match preamble {
            Preamble::None => Evictions::default(),
            Preamble::WithRoomFor(more) => {
                let coming = bytes + more + records.effects_bytes;
                self.evictor(now_ms, seed).make_room(coming, &is_open, &is_locked, &mut before)
            }
        };
        let sets_time_back =
            preamble != Preamble::None && parts.slots.sets_time_back(&parts.keyspace, now_ms);
        let has_writes = contents.writes().next().is_some() || !records.queued.is_empty();
        let is_needed = has_writes || evictions > 0 || sets_time_back;
        if !is_needed && !parts.blocked.has_ready_keys() {
            return None;
        }
        let is_closed = |key: &[u8]| preamble == Preamble::None || !is_open(slot_of(key));
        let filters = (&is_closed as _, &is_locked as _);
        parts.blocked.measure_backlogs(&parts.keyspace, &parts.memory);
        let listed = parts.blocked.list_waiters(number, contents.writes(), filters, &mut before);
        if !is_needed && listed.is_empty() {
            return None;
        }
        let receipts =
            Table::of(&listed, before.records(), &contents, parts.keyspace.is_disk_full());
        let (mut writer, staged) = (EntryWriter::default(), contents.staged());
        let has_prefix = before.records() + records.queued.len() > 0 || receipts.term.is_some();
        let moves = !has_prefix && bytes >= MOVED_BYTES_MIN;
        let moves_segment = match (&contents.drafted[..], &mut contents.plain[..]) {
            // A segment that may block is needed again after its entry.
            ([], [only]) if moves && only.request.blocking().is_none() => {
                writer.take(&mut only.request.writes);
                true
            }
            (_, []) if moves => {
                writer.take(&mut contents.effects);
                false
            }
            _ => {
                writer = receipts.begin_entry(fence, &records, before.bytes() + bytes);
                writer.append(&before);
                contents.writes().for_each(|records| writer.append(records));
                false
            }
        };
        let payload = self.finish(writer, batch, Clock { now_ms, seed });
        let moved_into = moves_segment.then(|| payload.clone());
        let in_flight = InFlight::new(contents, (evictions, listed), records.queued, moved_into);
        self.batcher.flights.add(number, in_flight);
        self.evicting.extend((excess_bytes > 0).then_some((number, excess_bytes)));
        Some(staged.and_then(|staged| self.shorten(&payload, staged)).unwrap_or(payload))
    }

    /// An entry without the records that the log has already.
    fn shorten(&self, payload: &[u8], staged: StagedRecords) -> Option<Bytes> {
        let end = records_end(payload) - staged.later_bytes;
        self.batcher.parts.stage.shorten(staged.id, payload, end - staged.bytes..end)
    }

    fn evictor(&self, now_ms: u64, seed: u64) -> Evictor<'_> {
        let Parts { keyspace, settings, .. } = &*self.batcher.parts;
        let excess_in_flight_bytes = self.evicting.iter().map(|(_, bytes)| bytes).sum();
        Evictor { keyspace, settings, now_ms, seed, excess_in_flight_bytes }
    }

    /// Ends an entry. One with a fence says what it follows, and joins the pipeline.
    fn finish(&mut self, mut writer: EntryWriter, batch: Batch, clock: Clock) -> Bytes {
        let parts = &*self.batcher.parts;
        let last_seed = || self.pipeline.last_seed();
        let follows =
            batch.fence.map(|_| last_seed().unwrap_or_else(|| parts.keyspace.last_seed()));
        let trailer = Trailer { growth: growth_limits(&parts.settings, &parts.keyspace), follows };
        let payload =
            writer.finish_with(Origin { boot: parts.boot, batch: batch.number }, clock, trailer);
        if follows.is_some() {
            self.pipeline.push(batch.number, clock.seed, payload.clone());
        }
        payload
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

    /// `first`: the index of the first record after the preamble.
    fn of(listed: &Listed, mut first: usize, contents: &Contents, is_disk_full: bool) -> Table {
        let mut table = Table::default();
        for (waiter, receipt, outline) in &listed.receipts {
            table.push(*receipt, outline, &Execution::Waiter(*waiter));
        }
        let is_alone = contents.drafted.len() == 1;
        for Segment { request, response, has_effects, .. } in
            contents.drafted.iter().map(Box::as_ref)
        {
            let Some(receipt) = request.receipt else { continue };
            let bytes_max = match *has_effects && !is_disk_full {
                true => SCRIPT_REPLIES_BYTES_MAX,
                false => SHORT_REPLIES_BYTES_MAX,
            };
            let encoded = (response.out.len() <= bytes_max).then(|| response.out.joined());
            let replies =
                encoded.as_deref().map(|encoded| ScriptReplies { encoded, ends: response.ends() });
            table.push(receipt, &[], &Execution::Scripts { is_alone, replies });
        }
        first += contents.effects.records();
        for segment in &contents.plain {
            if let Some(receipt) = segment.request.receipt {
                table.push(
                    receipt,
                    &witness::outline(&segment.request),
                    &Execution::Records(first),
                );
            }
            first += segment.request.writes.records();
        }
        table
    }

    fn push(
        &mut self,
        Receipt { id, term, lane }: Receipt,
        outline: &[u8],
        execution: &Execution<'_>,
    ) {
        self.receipts.push(id, lane.map(|lane| Witnessed { lane, outline }), execution);
        self.term = Some(self.term.map_or(term, |lowest| lowest.min(term)));
    }

    /// A writer with the fence and the records of transactions, if there are any, and with room for `bytes` more.
    fn begin_entry(&self, fence: Option<u64>, records: &TakenRecords, bytes: usize) -> EntryWriter {
        let fence_bytes =
            Table::FENCE_BYTES_MAX + self.receipts.raw().len() + records.encoded.len();
        let mut writer = EntryWriter::with_capacity(fence_bytes + bytes);
        if let Some(term) = fence.into_iter().chain(self.term).min() {
            writer.fence(term, &self.receipts);
        }
        if !records.encoded.is_empty() {
            copying(records.encoded.len(), || writer.across(&records.encoded));
        }
        writer
    }
}
