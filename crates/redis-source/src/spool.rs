//! The spool: a folder with the data that the source has sent and the target has not stored yet.
//!
//! ```text
//! snapshot-2                       the second snapshot
//! stream-2-00000000000000012345    the writes after it, from this offset of the source's stream
//! ```
//!
//! The receiver writes as fast as the source sends, and the reader follows at the target's speed. The receiver waits
//! when the stream reaches its limit. A snapshot has no limit.
//!
//! Invariants: files of an older generation are never read again. The stream has no gaps: a file ends where the next
//! one starts.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::{Address, Position, SourceError};

/// The stream's files have this size, so that what the target has stored can soon be deleted.
const STREAM_FILE_BYTES: u64 = 64 << 20;

/// Resolution of the lag in seconds.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// One hour of samples.
const SAMPLES_MAX: usize = 3600;

/// Shared by the receiver, the spool's reader and the [`crate::SourceReader`].
pub(crate) struct Spool {
    dir: PathBuf,
    stream_bytes_max: u64,
    state: Mutex<State>,
    /// Wakes the reader.
    grown: Condvar,
}

#[derive(Default)]
pub(crate) struct State {
    /// Counts the snapshots. Data of another generation are outdated.
    pub(crate) generation: u64,
    pub(crate) snapshot: Option<Snapshot>,
    /// Where the stream's files start.
    stream_files: VecDeque<u64>,
    /// Where the stream starts, and the database that is selected there.
    pub(crate) start: (u64, u32),
    /// Where the stream ends.
    pub(crate) end: u64,
    pub(crate) stored: u64,
    /// The source's replication ids, each with the offset from which it is valid.
    names: Vec<(u64, String)>,
    /// The error that stopped the receiver.
    problem: Option<SourceError>,
    is_closed: bool,
    /// Where the master is.
    pub(crate) master: Option<Address>,
    /// The receiver's current activity, for display.
    pub(crate) status: String,
    /// See [`crate::Progress::is_in_doubt`].
    pub(crate) is_in_doubt: bool,
    pub(crate) reconnects: u64,
    /// All notifications from before this time have arrived, if the source is scanned.
    pub(crate) heard_at: Option<tokio::time::Instant>,
    /// The source's own offset, a moment ago.
    pub(crate) source_offset: u64,
    /// Samples of the stream's end offset, starting with the oldest that the target has not stored.
    pub(crate) samples: VecDeque<(Instant, u64)>,
}

/// The current snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) keys: Option<u64>,
    pub(crate) offset: u64,
    /// Its size, if the source says it.
    pub(crate) bytes: Option<u64>,
    pub(crate) received_bytes: u64,
    /// How much the reader has read.
    pub(crate) read_bytes: u64,
    pub(crate) is_whole: bool,
    /// The reader does not need the file any more.
    pub(crate) is_read: bool,
}

/// Why the reader cannot continue where it is.
#[derive(Debug)]
pub(crate) enum Stop {
    /// A new snapshot has begun.
    Outdated,
    /// The consumer is gone.
    Closed,
    Failed(SourceError),
}

impl Spool {
    /// An empty spool. Deletes what an earlier one left in the folder.
    pub(crate) fn create(dir: &Path, stream_bytes_max: u64) -> Result<Spool, SourceError> {
        let failed = |error| SourceError::of_file(dir, error);
        std::fs::create_dir_all(dir).map_err(failed)?;
        for entry in std::fs::read_dir(dir).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name();
            if ["snapshot-", "stream-"].iter().any(|own| name.to_string_lossy().starts_with(own)) {
                std::fs::remove_file(entry.path()).map_err(failed)?;
            }
        }
        Ok(Spool {
            dir: dir.into(),
            stream_bytes_max,
            state: Mutex::default(),
            grown: Condvar::new(),
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// What `probe` finds in the state; `None`: nothing yet.
    pub(crate) fn probe<T>(
        &self,
        generation: u64,
        probe: impl Fn(&State) -> Option<T>,
    ) -> Result<Option<T>, Stop> {
        self.state().probe(generation, probe)
    }

    /// Waits until `probe` finds something.
    pub(crate) fn wait<T>(
        &self,
        generation: u64,
        probe: impl Fn(&State) -> Option<T>,
    ) -> Result<T, Stop> {
        let mut state = self.state();
        loop {
            if let Some(found) = state.probe(generation, &probe)? {
                return Ok(found);
            }
            self.grown.wait(&mut state);
        }
    }

    /// Deletes what the target has stored. Ignores positions with an outdated replication id: the target may not have
    /// seen the new snapshot yet.
    pub(crate) fn stored(&self, position: &Position) {
        let mut state = self.state();
        if !state.names.iter().any(|(_, name)| *name == position.replication_id) {
            return;
        }
        state.stored = state.stored.max(position.offset.min(state.end));
        while state.stream_files.get(1).is_some_and(|next| *next <= state.stored) {
            let start = state.stream_files.pop_front().expect("there are two");
            // Best effort: a file that remains only wastes space.
            let _ = std::fs::remove_file(self.stream_file(state.generation, start));
        }
        let stored = state.stored;
        if state
            .snapshot
            .take_if(|snapshot| snapshot.is_read && snapshot.offset <= stored)
            .is_some()
        {
            let _ = std::fs::remove_file(self.snapshot(state.generation));
        }
        while state.samples.front().is_some_and(|(_, end)| *end <= stored) {
            state.samples.pop_front();
        }
    }

    /// Whether the target lags by more than the limit. Stored bytes in the oldest file do not count, so that a limit
    /// below one file's size works.
    pub(crate) fn is_full(&self) -> bool {
        let state = self.state();
        state.end - state.stored.max(state.start.0) > self.stream_bytes_max
    }

    /// Records the stream's current end offset, to measure the lag in seconds.
    pub(crate) fn sample(&self) {
        let mut state = self.state();
        let (now, end) = (Instant::now(), state.end);
        let last = state.samples.back().copied();
        let is_due = last.is_none_or(|(at, last)| end > last && now - at >= SAMPLE_INTERVAL);
        if is_due && end > state.stored {
            state.samples.push_back((now, end));
        }
        if state.samples.len() > SAMPLES_MAX {
            // Not the first, which tells how old the oldest write is.
            state.samples.remove(1);
        }
    }

    /// Sets the receiver's current activity.
    pub(crate) fn set_status(&self, status: String) {
        self.state().status = status;
    }

    /// Records an error, which the reader reports after all earlier data.
    pub(crate) fn fail(&self, problem: SourceError) {
        self.state().problem = Some(problem);
        self.grown.notify_all();
    }

    /// Ends the reader, and deletes the files.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        self.delete(&mut state);
        self.grown.notify_all();
    }

    /// Deletes all files. Best effort, as in [`Spool::stored`].
    fn delete(&self, state: &mut State) {
        if state.snapshot.take().is_some() {
            let _ = std::fs::remove_file(self.snapshot(state.generation));
        }
        for start in state.stream_files.drain(..) {
            let _ = std::fs::remove_file(self.stream_file(state.generation, start));
        }
    }

    pub(crate) fn snapshot(&self, generation: u64) -> PathBuf {
        self.dir.join(format!("snapshot-{generation}"))
    }

    pub(crate) fn stream_file(&self, generation: u64, start: u64) -> PathBuf {
        self.dir.join(format!("stream-{generation}-{start:020}"))
    }
}

impl State {
    fn probe<T>(
        &mut self,
        generation: u64,
        probe: impl Fn(&State) -> Option<T>,
    ) -> Result<Option<T>, Stop> {
        if self.is_closed {
            return Err(Stop::Closed);
        }
        if self.generation != generation {
            return Err(Stop::Outdated);
        }
        match probe(self) {
            Some(found) => Ok(Some(found)),
            None => self.problem.take().map_or(Ok(None), |problem| Err(Stop::Failed(problem))),
        }
    }

    /// Where the file of the stream starts that has the byte after `offset`, and how many bytes it
    /// has from there on; `None`: the byte has not arrived.
    pub(crate) fn find(&self, offset: u64) -> Option<(u64, u64)> {
        let next = self.stream_files.partition_point(|start| *start <= offset);
        let start = *self.stream_files.get(next.checked_sub(1)?)?;
        let end = self.stream_files.get(next).copied().unwrap_or(self.end);
        (end > offset).then_some((start, end - offset))
    }

    /// The replication id and offset for a partial resync; `None`: a snapshot is needed.
    pub(crate) fn resume_point(&self) -> Option<(String, u64)> {
        let has_data = self.snapshot.as_ref().is_none_or(|snapshot| snapshot.is_whole);
        (has_data && !self.names.is_empty()).then(|| (self.name(self.end), self.end))
    }

    /// The source's replication id at an offset.
    pub(crate) fn name(&self, offset: u64) -> String {
        let named = self.names.iter().rev().find(|(from, _)| *from <= offset);
        named.map(|(_, name)| name.clone()).unwrap_or_default()
    }
}

/// The receiver's side of the spool.
pub(crate) struct SpoolWriter {
    spool: Arc<Spool>,
    /// The file that is being written.
    open: Option<(File, PathBuf)>,
}

impl SpoolWriter {
    pub(crate) fn new(spool: Arc<Spool>) -> SpoolWriter {
        SpoolWriter { spool, open: None }
    }

    /// Continues at a position that the target has stored.
    pub(crate) fn begin_at(&mut self, position: &Position) {
        let mut state = self.spool.state();
        state.start = (position.offset, position.database);
        (state.end, state.stored) = (position.offset, position.offset);
        state.names = vec![(0, position.replication_id.clone())];
    }

    /// Begins a new list of changes, which replaces the earlier one.
    pub(crate) fn begin_changes(&mut self) {
        let mut state = self.spool.state();
        self.spool.delete(&mut state);
        self.open = None;
        state.generation += 1;
        state.start = (state.end, 0);
        state.samples.clear();
        self.spool.grown.notify_all();
    }

    /// Begins a snapshot, which replaces everything.
    pub(crate) fn begin_snapshot(
        &mut self,
        name: String,
        database: u32,
        snapshot: Snapshot,
    ) -> Result<(), SourceError> {
        let mut state = self.spool.state();
        self.spool.delete(&mut state);
        state.generation += 1;
        let path = self.spool.snapshot(state.generation);
        self.open = Some(create(path)?);
        state.start = (snapshot.offset, database);
        (state.end, state.stored) = (snapshot.offset, 0);
        state.samples.clear();
        state.names = vec![(0, name)];
        state.snapshot = Some(snapshot);
        self.spool.grown.notify_all();
        Ok(())
    }

    pub(crate) fn add_to_snapshot(&mut self, bytes: &[u8]) -> Result<(), SourceError> {
        self.write(bytes)?;
        self.change_snapshot(|snapshot| snapshot.received_bytes += bytes.len() as u64);
        Ok(())
    }

    pub(crate) fn end_snapshot(&mut self) {
        self.open = None;
        self.change_snapshot(|snapshot| snapshot.is_whole = true);
    }

    pub(crate) fn change_snapshot(&mut self, change: impl FnOnce(&mut Snapshot)) {
        // The snapshot is gone if the spool was closed.
        self.spool.state().snapshot.as_mut().map(change);
        self.spool.grown.notify_all();
    }

    /// Records a new replication id from the current offset on, after a failover.
    pub(crate) fn rename(&mut self, name: &str) {
        let mut state = self.spool.state();
        let end = state.end;
        if state.name(end) != name {
            state.names.push((end, name.into()));
        }
    }

    pub(crate) fn add_to_stream(&mut self, bytes: &[u8]) -> Result<(), SourceError> {
        let (generation, end, last) = {
            let state = self.spool.state();
            (state.generation, state.end, state.stream_files.back().copied())
        };
        let is_new =
            self.open.is_none() || last.is_none_or(|start| end - start >= STREAM_FILE_BYTES);
        if is_new {
            self.open = Some(create(self.spool.stream_file(generation, end))?);
        }
        self.write(bytes)?;
        let mut state = self.spool.state();
        if is_new {
            state.stream_files.push_back(end);
        }
        state.end += bytes.len() as u64;
        self.spool.grown.notify_all();
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SourceError> {
        let (file, path) = self.open.as_mut().expect("a file was created before");
        file.write_all(bytes).map_err(|error| SourceError::of_file(path, error))
    }
}

fn create(path: PathBuf) -> Result<(File, PathBuf), SourceError> {
    let created: io::Result<File> = File::create(&path);
    match created {
        Ok(file) => Ok((file, path)),
        Err(error) => Err(SourceError::of_file(&path, error)),
    }
}
