//! Writes records to the disk, in one order for all groups.
//!
//! Invariants: records are written in the order in which they were submitted. A file is synced before
//! the next one is begun. A group's state changes ([`Effect`]) only when its records have been written, and
//! a callback reports success only when they are as durable as requested. After any error nothing more is
//! written: the caller poisons the log.
//!
//! Left out: when to sync and who waits; see `queue`.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use openraft::storage::IOFlushed;

use super::journal::{Link, Patch, Round};
use super::log_file::{self, FILE_HEADER_BYTES, FORMAT_2, FileHeader};
use super::record::{self, Header, Kind, Stamp};
use super::state::{GroupState, RecordLocation};
use super::{Files, Groups, LogFile};
use crate::disk::{Disk, File};
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// The buffer is handed to the kernel when it has this many bytes: large enough that the call costs
/// nothing, small enough to stay in the processor's cache.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// A longer body is written from where it is, in a call of its own, which costs less than to copy it.
const COPIED_BYTES_MAX: usize = 16 << 10;
/// A sync of this much lets the file grow by itself. Zeros ahead of such writes would double what the disk has to take,
/// to save a tenth of a millisecond in the file system's journal. For the same reason it does without a patch.
pub(super) const LARGE_SYNC_BYTES: u64 = 128 << 10;
/// Without [`Fsync::Always`](super::Fsync): after this much was written, a sync begins while writes go on.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

/// A request of a group.
#[derive(Debug)]
pub(super) enum Op {
    Append(Vec<Entry>),
    Vote(Vote),
    Committed(Option<LogId>),
    Truncate(Option<LogId>),
    Purge(LogId),
    /// A small write, which only serves to time its sync.
    Probe,
}

/// A request in the queue.
pub(super) struct Item {
    pub(super) group: Arc<GroupState>,
    pub(super) op: Op,
    pub(super) done: Option<IOFlushed<TypeConfig>>,
}

/// A change of a group's state, made when the records written so far are as durable as requested.
pub(super) enum Effect {
    Written(Arc<GroupState>, LogId, RecordLocation),
    Moved(Arc<GroupState>, u64, RecordLocation),
    Vote(Arc<GroupState>, Vote),
    Committed(Arc<GroupState>, Option<LogId>),
    Truncated(Arc<GroupState>, Option<LogId>),
    Purged(Arc<GroupState>, LogId),
    Done(IOFlushed<TypeConfig>),
}

/// The sizes a writer works with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub(super) file_bytes_max: u64,
    /// Files grow by this much ahead of the writes; `None`: they grow with the writes, since no caller
    /// waits for a sync.
    pub(super) extent_bytes: Option<u64>,
    pub(super) tail_bytes_max: usize,
}

/// Writes at the end of the log.
pub(super) struct Writer {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) sizes: Sizes,
    pub(super) files: Files,
    pub(super) groups: Groups,
    /// Bytes of live entries in each file; every file of the log is here.
    pub(super) live: BTreeMap<u64, u64>,
    pub(super) spares: Vec<String>,
    current: Current,
    /// Shared, since the writer is locked while it syncs.
    pub(super) durable_end: Arc<parking_lot::Mutex<super::LogEnd>>,
    buffer: Vec<u8>,
    pub(super) effects: Vec<Effect>,
    done: Vec<IOFlushed<TypeConfig>>,
    /// Entries that were evicted from memory; empty between two calls.
    evicted: Vec<Entry>,
    /// Entries were dropped or a file was begun: there may be something to free.
    pub(super) reclaim_due: bool,
    /// While it is set, "synced" bytes may be durable only in that journal.
    link: Option<Link>,
    /// With a link: the bytes after the synced ones, unless they are too many for a patch.
    unsynced: Vec<u8>,
}

/// The file being written.
struct Current {
    header: FileHeader,
    file: Arc<dyn File>,
    /// Where the next write goes; the buffer's first byte belongs here.
    position: u64,
    /// The offset after the header and the groups' states, where the first request's record goes.
    opening_end: u64,
    /// The file's length; up to here there are zeros or old bytes.
    file_bytes: u64,
    /// Known durable.
    synced: u64,
    /// The highest `synced` that a later record contains.
    recorded_synced: u64,
    /// Records other than marks were written since the last sync.
    unsynced: bool,
    /// Where the last sync began that did not stop the writes.
    sync_begun: u64,
}

/// What recovery hands to a new writer.
pub(super) struct Start {
    pub(super) live: BTreeMap<u64, u64>,
    pub(super) spares: Vec<String>,
    /// The file to continue and its end, or `None` to begin one after `previous`.
    pub(super) resume: Option<(FileHeader, u64)>,
    /// The last file's number and end; 0 and 0 in a new log.
    pub(super) previous: (u64, u64),
}

/// A position up to which a sync outside the writer makes the log durable.
pub(super) struct SyncPoint {
    pub(super) file: Arc<dyn File>,
    sequence: u64,
    position: u64,
}

impl Writer {
    pub(super) fn start(
        disk: Arc<dyn Disk>,
        sizes: Sizes,
        files: Files,
        groups: Groups,
        start: Start,
    ) -> io::Result<Self> {
        let Start { mut live, mut spares, resume, previous } = start;
        let current = match resume {
            Some((header, end)) => resume_file(&*disk, &files, header, end)?,
            None => {
                let sequence = previous.0 + 1;
                live.insert(sequence, 0);
                let oldest = *live.keys().next().expect("the new one is there");
                let header = FileHeader {
                    format: FORMAT_2,
                    sequence,
                    oldest,
                    salt: log_file::fresh_salt(),
                    previous_end: previous.1,
                };
                begin_file(&*disk, &files, &groups, header, spares.pop())?
            }
        };
        Ok(Self {
            disk,
            sizes,
            files,
            groups,
            durable_end: Arc::default(),
            live,
            spares,
            current,
            buffer: Vec::new(),
            effects: Vec::new(),
            done: Vec::new(),
            evicted: Vec::new(),
            reclaim_due: true,
            link: None,
            unsynced: Vec::new(),
        })
    }

    /// Writes these requests, and syncs if asked to. After an error the requests that were not
    /// reached are still in `items`.
    pub(super) fn process(&mut self, items: &mut VecDeque<Item>, sync: bool) -> io::Result<()> {
        self.put_all(items)?;
        self.grow()?;
        if sync {
            self.sync()?;
        }
        self.complete();
        Ok(())
    }

    /// Hands these requests to the kernel.
    pub(super) fn put_all(&mut self, items: &mut VecDeque<Item>) -> io::Result<()> {
        while let Some(item) = items.pop_front() {
            // Known before anything can fail, so that a failure reaches the callback.
            let done = item.done.map(Effect::Done);
            let result = self.put(&item.group, item.op);
            self.effects.extend(done);
            result?;
        }
        self.write()
    }

    /// From now on, patches in this journal may take the place of syncs.
    pub(super) fn link(&mut self, journal: u64) -> io::Result<()> {
        self.sync()?;
        let linked = Link::create(&*self.disk, journal);
        self.link = Some(self.add_context_at("link", linked)?);
        Ok(())
    }

    /// Makes the files complete by themselves, when the log closes.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.sync()?;
        self.link.take().map_or(Ok(()), |_| Link::remove(&*self.disk))
    }

    /// Whether a write of about this many bytes and a patch are all that there is to do.
    pub(super) fn is_ready_for_patch(&self, bytes: u64) -> bool {
        !self.reclaim_due && self.current.position + bytes <= self.sizes.file_bytes_max
    }

    /// Adds what is not synced to the journal; `false`: that is not possible.
    pub(super) fn add_patch(&self, round: &mut Round<'_>) -> bool {
        let Current { synced: offset, position, .. } = self.current;
        let patch = Patch { sequence: self.sequence(), offset, bytes: &self.unsynced };
        let is_all = offset + patch.bytes.len() as u64 == position;
        self.link.is_some_and(|link| is_all && round.add(link, &patch))
    }

    /// That patch is durable.
    pub(super) fn patched(&mut self) {
        self.set_synced(self.current.position);
        self.current.unsynced = false;
    }

    /// The file being written.
    pub(super) fn file(&self) -> Arc<dyn File> {
        Arc::clone(&self.current.file)
    }

    /// The callbacks whose records are as durable as requested.
    pub(super) fn take_done(&mut self) -> Vec<IOFlushed<TypeConfig>> {
        std::mem::take(&mut self.done)
    }

    /// The callbacks whose records may not be durable because of an error.
    pub(super) fn take_failed(&mut self) -> Vec<IOFlushed<TypeConfig>> {
        let failed = self.effects.drain(..).filter_map(|effect| match effect {
            Effect::Done(callback) => Some(callback),
            _ => None,
        });
        failed.collect()
    }

    /// Whether this many bytes can be added to the current file by a write alone.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        let end = self.current.position + self.buffer.len() as u64 + bytes;
        let is_ready = end <= self.current.file_bytes || self.sizes.extent_bytes.is_none();
        is_ready && end <= self.sizes.file_bytes_max
    }

    /// The number of the file being written.
    pub(super) fn sequence(&self) -> u64 {
        self.current.header.sequence
    }

    /// The end of its records.
    pub(super) fn position(&self) -> u64 {
        self.current.position
    }

    /// Writes a record that contains the position of the last sync, so that damage to the last entries of a
    /// quiet log does not look like a torn tail.
    pub(super) fn mark(&mut self) -> io::Result<()> {
        if self.current.recorded_synced < self.current.synced {
            let unsynced = self.current.unsynced;
            self.encode(&Header::plain(0, Kind::Mark, 0), &[])?;
            self.write()?;
            self.current.unsynced = unsynced;
        }
        Ok(())
    }

    /// Whether a mark, or (if asked) a sync, is due.
    pub(super) fn has_leftovers(&self, sync: bool) -> bool {
        self.current.recorded_synced < self.current.synced || (sync && self.current.unsynced)
    }

    /// Whether so much was written that it should be synced now: at the file's end, all requests would
    /// wait for it.
    pub(super) fn is_sync_due(&self) -> bool {
        let Current { position, synced, sync_begun, .. } = self.current;
        position - synced.max(sync_begun) >= UNSYNCED_BYTES_MAX
    }

    /// What to sync so that everything written until now is durable; `None` if it is.
    pub(super) fn sync_point(&mut self) -> Option<SyncPoint> {
        self.current.sync_begun = self.current.position;
        self.current.unsynced.then(|| SyncPoint {
            file: Arc::clone(&self.current.file),
            sequence: self.current.header.sequence,
            position: self.current.position,
        })
    }

    /// The file of this point was synced.
    pub(super) fn synced(&mut self, point: &SyncPoint) {
        if point.sequence == self.current.header.sequence {
            self.set_synced(self.current.synced.max(point.position));
            self.current.unsynced &= self.current.position > point.position;
        }
    }

    /// Makes everything written durable in the log's own files.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if self.current.synced < self.current.position || self.link.is_some() {
            let result = self.current.file.sync_data();
            self.add_context_at("sync", result)?;
            self.set_synced(self.current.position);
        }
        self.current.unsynced = false;
        Ok(())
    }

    fn set_synced(&mut self, offset: u64) {
        self.current.synced = offset;
        self.unsynced.clear();
        *self.durable_end.lock() = super::LogEnd { sequence: self.sequence(), offset };
    }

    fn put(&mut self, group: &Arc<GroupState>, op: Op) -> io::Result<()> {
        match op {
            Op::Append(entries) => {
                for entry in &entries {
                    let (kind, body) = record::entry_body(entry);
                    let header = Header::of_log_id(group.id, kind, Some(&entry.log_id));
                    let location = self.encode(&header, &body)?;
                    self.effects.push(Effect::Written(Arc::clone(group), entry.log_id, location));
                }
            }
            Op::Vote(vote) => {
                self.encode(&Header::of_vote(group.id, &vote), &[])?;
                self.effects.push(Effect::Vote(Arc::clone(group), vote));
            }
            Op::Committed(id) => {
                self.encode(&Header::of_log_id(group.id, Kind::Committed, id.as_ref()), &[])?;
                self.effects.push(Effect::Committed(Arc::clone(group), id));
            }
            Op::Truncate(id) => {
                self.encode(&Header::of_log_id(group.id, Kind::Truncate, id.as_ref()), &[])?;
                self.effects.push(Effect::Truncated(Arc::clone(group), id));
            }
            Op::Probe => {
                self.encode(&Header::plain(0, Kind::Mark, 0), &[])?;
            }
            Op::Purge(id) => {
                self.encode(&Header::of_log_id(group.id, Kind::Purge, Some(&id)), &[])?;
                self.effects.push(Effect::Purged(Arc::clone(group), id));
            }
        }
        Ok(())
    }

    /// Adds a record to the buffer, in a new file if it does not fit into this one.
    pub(super) fn encode(&mut self, header: &Header, body: &[u8]) -> io::Result<RecordLocation> {
        let bytes = record::record_bytes(body.len()) as u64;
        let mut offset = self.current.position + self.buffer.len() as u64;
        // A record longer than a file gets one to itself, however long that becomes.
        let fits = offset + bytes <= self.sizes.file_bytes_max;
        if !fits && offset > self.current.opening_end {
            self.rotate()?;
            offset = self.current.position;
        }
        let stamp = self.current.stamp();
        if body.len() <= COPIED_BYTES_MAX {
            record::encode(&mut self.buffer, &stamp, header, body);
        } else {
            self.buffer.extend_from_slice(&record::head(&stamp, header, body));
            self.write()?;
            self.write_through(body)?;
            self.buffer.extend_from_slice(record::padding(body.len()));
        }
        self.current.recorded_synced = stamp.synced;
        self.current.unsynced = true;
        let location = RecordLocation {
            sequence: stamp.sequence,
            offset: u32::try_from(offset).expect("records are limited, so log files are"),
            bytes: bytes as u32,
        };
        if self.buffer.len() >= WRITE_BYTES_MAX {
            self.write()?;
        }
        Ok(location)
    }

    /// Hands the buffer to the kernel.
    pub(super) fn write(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        self.write_through(&buffer)?;
        buffer.clear();
        self.buffer = buffer;
        Ok(())
    }

    /// Hands bytes to the kernel.
    fn write_through(&mut self, bytes: &[u8]) -> io::Result<()> {
        let end = self.current.position + bytes.len() as u64;
        let result = self.current.file.write_at(bytes, self.current.position);
        self.add_context_at("write", result)?;
        if self.link.is_some() && end - self.current.synced <= 2 * LARGE_SYNC_BYTES {
            self.unsynced.extend_from_slice(bytes);
        }
        self.current.position = end;
        self.current.file_bytes = self.current.file_bytes.max(end);
        Ok(())
    }

    /// Writes zeros after the log's end, once that has reached the file's. In steps of a mebibyte and not a whole
    /// file at once: nine nodes that start on one laptop should not write half a gigabyte before their first
    /// entry. They become durable in the sync that the write before them needs anyway.
    fn grow(&mut self) -> io::Result<()> {
        let Some(extent_bytes) = self.sizes.extent_bytes else { return Ok(()) };
        let Current { position: end, file_bytes, synced, .. } = self.current;
        if end < file_bytes || end - synced >= LARGE_SYNC_BYTES {
            return Ok(());
        }
        let extents = end.next_multiple_of(extent_bytes) + extent_bytes;
        let to = extents.min(self.sizes.file_bytes_max).max(end);
        let result = self.current.file.write_zeros(end, to);
        self.add_context_at("grow", result)?;
        self.current.file_bytes = to;
        Ok(())
    }

    /// Ends this file and begins the next. Everything so far becomes durable on the way: a
    /// file with a successor never has a torn tail.
    pub(super) fn rotate(&mut self) -> io::Result<()> {
        self.write()?;
        self.sync()?;
        assert_eq!(self.current.synced, self.current.position, "only the last file can be torn");
        self.complete();
        let sequence = self.current.header.sequence + 1;
        let header = FileHeader {
            format: FORMAT_2,
            sequence,
            oldest: *self.live.keys().next().expect("the current log file is there"),
            salt: log_file::fresh_salt(),
            previous_end: self.current.position,
        };
        let spare = self.spares.pop();
        self.current = begin_file(&*self.disk, &self.files, &self.groups, header, spare)?;
        self.live.insert(sequence, 0);
        self.reclaim_due = true;
        Ok(())
    }

    /// Applies the effects of what has been written since the last call.
    pub(super) fn complete(&mut self) {
        let Self { effects, done, live, evicted, .. } = self;
        for effect in effects.drain(..) {
            let dropped = match effect {
                Effect::Written(group, id, location) => {
                    *live.entry(location.sequence).or_default() += u64::from(location.bytes);
                    let mut inner = group.inner.lock();
                    inner.written.push(id, location);
                    inner.evict(self.sizes.tail_bytes_max, evicted);
                    drop(inner);
                    evicted.clear();
                    continue;
                }
                Effect::Moved(group, index, location) => {
                    *live.entry(location.sequence).or_default() += u64::from(location.bytes);
                    let old = group.inner.lock().written.replace(index, location);
                    VecDeque::from([old])
                }
                Effect::Vote(group, vote) => {
                    let Current { synced, position, .. } = self.current;
                    debug_assert_eq!(synced, position, "a vote is on disk before it is given");
                    let before = group.inner.lock().written.vote.replace(vote);
                    let term = |vote: Vote| vote.leader_id.term;
                    debug_assert!(before.map(term) <= Some(term(vote)), "votes never go back");
                    continue;
                }
                Effect::Committed(group, id) => {
                    group.inner.lock().written.committed = id;
                    continue;
                }
                Effect::Truncated(group, id) => group.inner.lock().written.truncate(id),
                Effect::Purged(group, id) => group.inner.lock().written.purge(id),
                Effect::Done(callback) => {
                    done.push(callback);
                    continue;
                }
            };
            self.reclaim_due |= !dropped.is_empty();
            for location in dropped {
                let bytes = live.get_mut(&location.sequence).expect("live entries keep a log file");
                *bytes -= u64::from(location.bytes);
            }
        }
    }

    /// Adds operation, file and position to an error.
    fn add_context_at<T>(&self, verb: &str, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| {
            let Current { header, position, .. } = &self.current;
            let path = self.disk.path(&log_file::file_name(header.sequence));
            let text = format!("cannot {verb} {} at {position}: {error}", path.display());
            io::Error::new(error.kind(), text)
        })
    }
}

impl Current {
    fn stamp(&self) -> Stamp {
        let FileHeader { sequence, salt, .. } = self.header;
        Stamp { sequence, salt, synced: self.synced }
    }
}

/// Continues after the last valid record of a file without a torn tail. Recovery has synced it.
fn resume_file(
    disk: &dyn Disk,
    files: &Files,
    header: FileHeader,
    end: u64,
) -> io::Result<Current> {
    let file = disk.open(&log_file::file_name(header.sequence))?;
    files.write().insert(header.sequence, LogFile { file: Arc::clone(&file), salt: header.salt });
    Ok(Current {
        header,
        position: end,
        opening_end: FILE_HEADER_BYTES as u64,
        file_bytes: file.len()?,
        file,
        synced: end,
        recorded_synced: 0,
        unsynced: false,
        sync_begun: 0,
    })
}

/// Writes a file under another name, with every group's state at its beginning, and then gives it its
/// own.
fn begin_file(
    disk: &dyn Disk,
    files: &Files,
    groups: &Groups,
    header: FileHeader,
    spare: Option<String>,
) -> io::Result<Current> {
    let FileHeader { sequence, salt, .. } = header;
    let stamp = Stamp { sequence, salt, synced: 0 };
    let mut bytes = header.encode().to_vec();
    for group in groups.lock().values() {
        let state = group.inner.lock().written.summary().encode();
        record::encode(&mut bytes, &stamp, &Header::plain(group.id, Kind::State, 0), &state);
    }
    let name = log_file::file_name(sequence);
    let add_context = |error: io::Error| {
        let text = format!("cannot begin {}: {error}", disk.path(&name).display());
        io::Error::new(error.kind(), text)
    };
    let make = || {
        let (aside, file) = match spare {
            Some(spare) => {
                let file = disk.open(&spare)?;
                (spare, file)
            }
            None => {
                let aside = log_file::spare_name(sequence);
                let file = disk.create(&aside)?;
                (aside, file)
            }
        };
        file.write_at(&bytes, 0)?;
        file.sync_data()?;
        disk.rename_durably(&aside, &name)?;
        let file_bytes = file.len()?;
        Ok((file, file_bytes))
    };
    let (file, file_bytes) = make().map_err(add_context)?;
    files.write().insert(sequence, LogFile { file: Arc::clone(&file), salt });
    let end = bytes.len() as u64;
    Ok(Current {
        header,
        file,
        position: end,
        opening_end: end,
        file_bytes,
        synced: end,
        recorded_synced: end,
        unsynced: false,
        sync_begun: 0,
    })
}
