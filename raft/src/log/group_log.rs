//! One group's log, as openraft's log storage.
//!
//! Entries are readable when `append` returns, and acknowledged by the callback. Truncation waits until it
//! is written, so that memory and the locations on disk agree again before anything is appended; purging
//! does not wait.

use std::fmt::{self, Debug};
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use super::log_file;
use super::queue::Shared;
use super::record::{self, HEADER_BYTES};
use super::state::{Found, GroupState, RecordLocation};
use super::writer::{Item, Op};
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// A reader hands out no more than this at once, or one entry: four of them still fit into what
/// tonic decodes by default (4 MiB), with room for a message's other fields.
pub(crate) const READ_BYTES_MAX: usize = 1 << 20;
/// An entry can move at most once per file that is freed; more retries than this mean a bug.
const READ_ATTEMPTS_MAX: usize = 8;

/// One group's log: what openraft appends to.
pub(crate) struct GroupLog {
    reader: GroupReader,
}

/// Reads one group's log; cheap to clone.
#[derive(Clone)]
pub(crate) struct GroupReader {
    shared: Arc<Shared>,
    state: Arc<GroupState>,
}

impl GroupLog {
    pub(super) fn new(shared: Arc<Shared>, state: Arc<GroupState>) -> Self {
        Self { reader: GroupReader { shared, state } }
    }

    /// Reads without being able to append.
    pub(crate) fn reader(&self) -> GroupReader {
        self.reader.clone()
    }

    fn submit(&self, op: Op, done: Option<IOFlushed<TypeConfig>>) -> io::Result<()> {
        let group = Arc::clone(&self.reader.state);
        self.reader.shared.submit(Item { group, op, done })
    }

    /// Appends entries, which are readable from now on.
    pub(crate) fn write(
        &self,
        entries: Vec<Entry>,
        callback: IOFlushed<TypeConfig>,
    ) -> io::Result<()> {
        self.check(&entries)?;
        {
            let mut inner = self.reader.state.inner.lock();
            for entry in &entries {
                inner.push(entry.clone());
            }
        }
        self.submit(Op::Append(entries), Some(callback))
    }

    /// Deletes the entries up to this one.
    pub(crate) fn delete_upto(&self, last: LogId) -> io::Result<()> {
        {
            let mut inner = self.reader.state.inner.lock();
            if inner.purged.is_some_and(|purged| purged.index >= last.index) {
                return Ok(());
            }
            inner.purge(last);
        }
        self.submit(Op::Purge(last), None)
    }

    /// Submits a request and waits until it is written, and durable if it is a vote.
    async fn submit_and_wait(&self, op: Op) -> io::Result<()> {
        let (sender, receiver) = TypeConfig::oneshot();
        self.submit(op, Some(IOFlushed::signal(sender)))?;
        receiver.await.map_err(|_| io::Error::other("the log was closed"))?
    }

    /// Checks what is about to be appended; nothing of it is taken if something is wrong.
    fn check(&self, entries: &[Entry]) -> io::Result<()> {
        let refused = |text: String| Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        let inner = self.reader.state.inner.lock();
        let mut expected = None;
        for entry in entries {
            let index = entry.log_id.index;
            if expected.map_or(!inner.accepts(index), |expected| index != expected) {
                let next = expected.unwrap_or(inner.next);
                return refused(format!("entry {index} where the log expects {next}"));
            }
            expected = Some(index + 1);
            if let openraft::EntryPayload::Normal(payload) = &entry.payload
                && payload.0.len() > record::RECORD_BYTES_MAX - HEADER_BYTES
            {
                return refused(format!("entry {index} is longer than a record may be"));
            }
        }
        Ok(())
    }
}

impl RaftLogStorage<TypeConfig> for GroupLog {
    type LogReader = GroupReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let inner = self.reader.state.inner.lock();
        Ok(LogState { last_purged_log_id: inner.purged, last_log_id: inner.last })
    }

    async fn get_log_reader(&mut self) -> GroupReader {
        self.reader()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        // The promise is on disk already, and a restart needs not know that the candidate has won. Waiting would hold
        // up the new leader's first heartbeats, and their answers.
        let stored = self.reader.state.inner.lock().written.vote;
        if vote.committed && stored.is_some_and(|it| it.leader_id == vote.leader_id) {
            self.reader.state.inner.lock().committed_vote = Some(*vote);
            return self.submit(Op::Vote(*vote), None);
        }
        self.reader.state.inner.lock().committed_vote = None;
        self.submit_and_wait(Op::Vote(*vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.reader.state.inner.lock().committed = committed;
        self.submit(Op::Committed(committed), None)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.reader.state.inner.lock().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.write(entries.into_iter().collect(), callback)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.reader.state.inner.lock().truncate(last_log_id);
        self.submit_and_wait(Op::Truncate(last_log_id)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.delete_upto(log_id)
    }
}

impl RaftLogReader<TypeConfig> for GroupReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        if start < self.state.inner.lock().first() {
            // Purged while a follower was being served. Later entries would leave a gap in the follower's
            // log. openraft sends an empty result as a heartbeat, and then a snapshot.
            return Ok(Vec::new());
        }
        self.read(start, end, READ_BYTES_MAX).await
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let reader = self.clone();
        // In steps: after a restart the range may be longer than the memory.
        let steps = stream::try_unfold((reader, from), move |(reader, from)| async move {
            let entries = reader.read_to_apply(from, to).await?;
            let next = entries.last().map(|entry| entry.log_id.index + 1);
            Ok::<_, io::Error>(next.map(|next| (stream::iter(entries).map(Ok), (reader, next))))
        });
        Box::pin(steps.try_flatten())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let inner = self.state.inner.lock();
        Ok(inner.committed_vote.or(inner.written.vote))
    }
}

impl GroupReader {
    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.state.inner.lock().last
    }

    /// The first entry to keep if, of those up to `upto`, at most `entries_max` with `bytes_max` bytes in
    /// all are kept.
    pub(crate) fn kept_from(&self, upto: u64, entries_max: u64, bytes_max: u64) -> u64 {
        self.state.inner.lock().kept_from(upto, entries_max, bytes_max)
    }

    /// The bytes on disk of the entries from this one on.
    pub(crate) fn bytes_from(&self, from: u64) -> u64 {
        self.state.inner.lock().written.bytes_from(from)
    }

    /// Some of the first entries of a range, for an archive. The first one has another index than `from` if that
    /// entry was purged.
    pub(crate) async fn read_committed(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        self.read(from, to, READ_BYTES_MAX).await
    }

    /// The entries of a range that exist: all, or the first ones up to `bytes_max`, at least one.
    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let found = self.state.inner.lock().find(from, to, bytes_max);
        self.load(found).await
    }

    /// Reads a range for the state machine, which reads each entry once.
    pub(crate) async fn read_to_apply(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let tail_bytes_max = self.shared.options.tail_bytes_max;
        let found = self.state.inner.lock().take(from, to, READ_BYTES_MAX, tail_bytes_max);
        self.load(found).await
    }

    async fn load(&self, found: Vec<Found>) -> io::Result<Vec<Entry>> {
        let in_memory = found.iter().all(|found| matches!(found, Found::Memory(_)));
        if in_memory || !self.shared.options.thread {
            return self.gather(found);
        }
        let reader = self.clone();
        let read = tokio::task::spawn_blocking(move || base::trimming(|| reader.gather(found)));
        read.await.map_err(io::Error::other)?
    }

    fn gather(&self, found: Vec<Found>) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::with_capacity(found.len());
        for found in found {
            match found {
                Found::Memory(entry) => entries.push(entry),
                Found::Disk(index, location) => entries.extend(self.fetch(index, location)?),
            }
        }
        Ok(entries)
    }

    /// Index, term and checksum of every entry from `from` on, read by the caller.
    #[cfg(feature = "sim")]
    pub(crate) fn checksums(&self, from: u64) -> io::Result<Vec<(u64, u64, u32)>> {
        let found = self.state.inner.lock().find(from, u64::MAX, usize::MAX);
        let entries = self.gather(found)?;
        let checksum = |entry: &Entry| {
            let (kind, body) = record::entry_body(entry);
            let id = entry.log_id;
            (id.index, id.leader_id.term, crate::checksum::crc32c_append(kind as u32, &body))
        };
        Ok(entries.iter().map(checksum).collect())
    }

    /// Reads an entry back; `None` if it was purged meanwhile.
    fn fetch(&self, index: u64, location: RecordLocation) -> io::Result<Option<Entry>> {
        let mut location = location;
        for _ in 0..READ_ATTEMPTS_MAX {
            let error = match self.fetch_at(index, location) {
                Ok(entry) => return Ok(Some(entry)),
                Err(error) => error,
            };
            // The file may have been freed meanwhile: the entry was purged, or moved.
            let now = self.state.inner.lock().find(index, index + 1, usize::MAX).pop();
            match now {
                None => return Ok(None),
                Some(Found::Memory(entry)) => return Ok(Some(entry)),
                Some(Found::Disk(_, new)) if new != location => location = new,
                Some(Found::Disk(..)) => {
                    tracing::error!(group = self.state.id, index, %error, "cannot read the log");
                    return Err(error);
                }
            }
        }
        Err(io::Error::other(format!("entry {index} moved faster than it could be read")))
    }

    fn fetch_at(&self, index: u64, location: RecordLocation) -> io::Result<Entry> {
        let path = self.shared.disk.path(&log_file::file_name(location.sequence));
        let damaged = |what: &str| {
            let text =
                format!("{} is corrupt at offset {}: {what}", path.display(), location.offset);
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let open = self.shared.files.read().get(&location.sequence).cloned();
        let open = open.ok_or_else(|| damaged("the log file is gone"))?;
        let mut data = vec![0; location.bytes as usize];
        open.file
            .read_at(&mut data, u64::from(location.offset))
            .map_err(|error| io::Error::new(error.kind(), damaged(&error.to_string())))?;
        let record = record::decode(&data, location.sequence, open.salt)
            .ok_or_else(|| damaged("an entry's checksum is wrong"))?;
        let header = record.header;
        let end = HEADER_BYTES + record.body.len();
        let id = header.log_id().filter(|id| id.index == index && header.group == self.state.id);
        let id = id.ok_or_else(|| damaged("this is a different entry"))?;
        let body = Bytes::from(data).slice(HEADER_BYTES..end);
        record::entry_from(id, header.kind, body).ok_or_else(|| damaged("this is not an entry"))
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl fmt::Debug for GroupLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupLog").field("group", &self.reader.state.id).finish_non_exhaustive()
    }
}

impl fmt::Debug for GroupReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupReader").field("group", &self.state.id).finish_non_exhaustive()
    }
}
