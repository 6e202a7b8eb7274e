//! Parses the spool into events, on its own thread.
//!
//! Invariants: the position of an event is never before that of an earlier one, except after a new
//! snapshot has begun. Nothing waits in a batch while the reader waits for the source.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use keyspace::{RdbChecksum, RdbReader, Record};
use tokio::sync::mpsc;

use crate::spool::{Snapshot, Spool, Stop};
use crate::stream::Stream;
use crate::{Event, Position, SourceError};

/// Events are batched to save messages between threads: up to this many bytes, or one longer event.
const BATCH_BYTES: usize = 256 << 10;
/// Batches that wait for the target. More would only take memory, since the rest is on disk.
const BATCHES_MAX: usize = 4;
/// The size of a read.
const READ_BYTES: u64 = 256 << 10;

pub(crate) type Batch = Vec<(Event, Position)>;

pub(crate) struct SpoolReader {
    spool: Arc<Spool>,
    /// For messages.
    address: String,
    batches: mpsc::Sender<Result<Batch, SourceError>>,
    batch: Batch,
    batch_bytes: usize,
}

/// The bounded channel for batches of events.
pub(crate) fn channel() -> (mpsc::Sender<Result<Batch, SourceError>>, Batches) {
    mpsc::channel(BATCHES_MAX)
}

pub(crate) type Batches = mpsc::Receiver<Result<Batch, SourceError>>;

impl SpoolReader {
    pub(crate) fn new(
        spool: Arc<Spool>,
        address: String,
        batches: mpsc::Sender<Result<Batch, SourceError>>,
    ) -> SpoolReader {
        SpoolReader { spool, address, batches, batch: Vec::new(), batch_bytes: 0 }
    }

    /// Reads until the consumer is gone or the source fails.
    pub(crate) fn run(mut self) {
        loop {
            let (generation, start, snapshot) = {
                let state = self.spool.state();
                (state.generation, state.start, state.snapshot.clone())
            };
            let read = match snapshot {
                Some(snapshot) => self.read_snapshot(generation, start, &snapshot),
                None => Ok(()),
            };
            match read.and_then(|()| self.read_stream(generation, start)) {
                Ok(never) => match never {},
                Err(Stop::Outdated) => {}
                Err(Stop::Closed) => return,
                Err(Stop::Failed(error)) => {
                    if self.flush().is_ok() {
                        // Fails only if the consumer is gone.
                        let _ = self.batches.blocking_send(Err(error));
                    }
                    return;
                }
            }
        }
    }

    fn read_snapshot(
        &mut self,
        generation: u64,
        start: (u64, u32),
        snapshot: &Snapshot,
    ) -> Result<(), Stop> {
        let position = self.position(start);
        self.push(Event::SnapshotStarted { keys: snapshot.keys }, &position, 0)?;
        let path = self.spool.snapshot(generation);
        let mut file = SnapshotFile::new(self.open(generation, &path)?, path);
        let mut reader = RdbReader::default();
        loop {
            let found =
                reader.next(&file.bytes[file.at..]).map_err(|why| self.bad_snapshot(&why))?;
            match found {
                Some((bytes, record)) => {
                    file.at += bytes;
                    if record == Record::End {
                        break;
                    }
                    self.push(Event::Record(owned(record)), &position, bytes)?;
                }
                None => {
                    // At least doubles what was read of a record, so that a long one is not parsed
                    // too often.
                    let more = READ_BYTES.max((file.bytes.len() - file.at) as u64);
                    if self.read_more(generation, &mut file, more)? == 0 {
                        return Err(self.bad_snapshot("it ends within a key"));
                    }
                }
            }
        }
        while self.read_more(generation, &mut file, READ_BYTES)? > 0 {
            file.at = file.bytes.len();
        }
        if !file.checksum.is_whole() {
            return Err(self.bad_snapshot("its checksum is wrong, so it was damaged on its way"));
        }
        if let Some(snapshot) = &mut self.spool.state().snapshot {
            snapshot.is_read = true;
        }
        self.push(Event::SnapshotEnded, &position, 0)
    }

    /// Appends up to `more` bytes of the snapshot: fewer only at its end.
    fn read_more(
        &mut self,
        generation: u64,
        file: &mut SnapshotFile,
        more: u64,
    ) -> Result<u64, Stop> {
        let read = file.read_bytes;
        let bytes = self.wait(generation, |state| {
            let snapshot = state.snapshot.as_ref()?;
            let left = snapshot.received_bytes - read;
            (left >= more || snapshot.is_whole).then_some(left.min(more))
        })?;
        file.read(bytes)?;
        if let Some(snapshot) = &mut self.spool.state().snapshot {
            snapshot.read_bytes = file.read_bytes;
        }
        Ok(bytes)
    }

    fn read_stream(
        &mut self,
        generation: u64,
        (start, database): (u64, u32),
    ) -> Result<std::convert::Infallible, Stop> {
        let mut stream = Stream::new(start, database);
        let (mut offset, mut reported) = (start, start);
        let mut open: Option<(u64, File)> = None;
        loop {
            let bad = |why| SourceError::Protocol { address: self.address.clone(), why };
            let before = stream.boundary.0;
            match stream.next().map_err(|why| Stop::Failed(bad(why.to_string())))? {
                Some(commands) => {
                    reported = stream.boundary.0;
                    let position = self.position(stream.boundary);
                    self.push(Event::Commands(commands), &position, (reported - before) as usize)?;
                    continue;
                }
                None if self.spool.probe(generation, |state| state.find(offset))?.is_some() => {}
                None if reported < stream.boundary.0 => {
                    reported = stream.boundary.0;
                    let position = self.position(stream.boundary);
                    self.push(Event::Commands(Vec::new()), &position, 0)?;
                }
                None => {}
            }
            let (stream_file, left) = self.wait(generation, |state| state.find(offset))?;
            let path = self.spool.stream_file(generation, stream_file);
            let failed = |error| Stop::Failed(SourceError::of_file(&path, error));
            if open.as_ref().is_none_or(|(start, _)| *start != stream_file) {
                let mut file = self.open(generation, &path)?;
                file.seek(SeekFrom::Start(offset - stream_file)).map_err(failed)?;
                open = Some((stream_file, file));
            }
            let (_, file) = open.as_mut().expect("it was just opened");
            let bytes = left.min(READ_BYTES);
            file.take(bytes).read_to_end(stream.buffer()).map_err(failed)?;
            offset += bytes;
        }
    }

    /// Opens a file of the spool, which is gone if a new snapshot has begun.
    fn open(&self, generation: u64, path: &Path) -> Result<File, Stop> {
        File::open(path).or_else(|error| {
            self.spool.probe(generation, |_| Some(()))?;
            Err(Stop::Failed(SourceError::of_file(path, error)))
        })
    }

    /// Flushes the batch, and then waits for more data from the source.
    fn wait<T>(
        &mut self,
        generation: u64,
        probe: impl Fn(&crate::spool::State) -> Option<T>,
    ) -> Result<T, Stop> {
        match self.spool.probe(generation, &probe)? {
            Some(found) => Ok(found),
            None => {
                self.flush()?;
                self.spool.wait(generation, probe)
            }
        }
    }

    fn push(&mut self, event: Event, position: &Position, bytes: usize) -> Result<(), Stop> {
        self.batch.push((event, position.clone()));
        // An event takes memory even if it has no bytes.
        self.batch_bytes += bytes + size_of::<(Event, Position)>();
        if self.batch_bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), Stop> {
        self.batch_bytes = 0;
        match std::mem::take(&mut self.batch) {
            batch if batch.is_empty() => Ok(()),
            batch => self.batches.blocking_send(Ok(batch)).map_err(|_| Stop::Closed),
        }
    }

    fn position(&self, (offset, database): (u64, u32)) -> Position {
        Position { replication_id: self.spool.state().name(offset), offset, database }
    }

    fn bad_snapshot(&self, why: &str) -> Stop {
        let address = self.address.clone();
        Stop::Failed(SourceError::BadSnapshot { address, why: why.into() })
    }
}

/// A snapshot that may still grow.
struct SnapshotFile {
    file: File,
    path: PathBuf,
    checksum: RdbChecksum,
    bytes: Vec<u8>,
    /// Where in `bytes` the next record begins.
    at: usize,
    read_bytes: u64,
}

impl SnapshotFile {
    fn new(file: File, path: PathBuf) -> SnapshotFile {
        let (checksum, bytes) = (RdbChecksum::default(), Vec::new());
        SnapshotFile { file, path, checksum, bytes, at: 0, read_bytes: 0 }
    }

    fn read(&mut self, bytes: u64) -> Result<(), Stop> {
        self.bytes.drain(..self.at);
        self.at = 0;
        let start = self.bytes.len();
        let read = (&mut self.file).take(bytes).read_to_end(&mut self.bytes);
        read.map_err(|error| Stop::Failed(SourceError::of_file(&self.path, error)))?;
        self.checksum.add(&self.bytes[start..]);
        self.read_bytes += bytes;
        Ok(())
    }
}

fn owned(record: Record<'_>) -> Record<'static> {
    match record {
        Record::Key { database, key, expires_at_ms, payload } => {
            Record::Key { database, key: key.into_owned().into(), expires_at_ms, payload }
        }
        Record::Library(text) => Record::Library(text.into_owned().into()),
        Record::Indexes(definitions) => Record::Indexes(definitions),
        Record::Skipped { what, why, key } => Record::Skipped { what, why, key },
        Record::End => Record::End,
    }
}
