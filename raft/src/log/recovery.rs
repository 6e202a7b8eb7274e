//! Reads the log at a start.
//!
//! Files are replayed in order. A torn tail of the last one is normal after a crash: it stays where it
//! is, a warning is logged, and the log continues in a new file, so that nothing of the torn write can
//! ever be taken for a record. Everything else that is missing or damaged is an error that names file and
//! offset; nothing is skipped.

use std::collections::BTreeMap;
use std::io;

use super::log_file::{self, FileHeader, Scanned};
use super::record::{Kind, Record};
use super::state::{RecordLocation, Summary, WrittenState};
use super::writer::Start;
use super::{Files, LogEnd, LogError, LogFile};
use crate::GroupId;
use crate::disk::Disk;

/// The log as recovery found it.
pub(super) struct Recovered {
    pub(super) groups: BTreeMap<GroupId, WrittenState>,
    pub(super) start: Start,
    /// Files that are not needed and were not recycled before the crash.
    pub(super) leftovers: Vec<u64>,
}

/// Stands for the location of an entry that a file's beginning lists and whose copy was not read yet.
const NOT_READ_YET: RecordLocation = RecordLocation { sequence: 0, offset: 0, bytes: 0 };

/// Reads everything, and opens the files that are needed.
pub(super) fn recover(disk: &dyn Disk, files: &Files) -> Result<Recovered, LogError> {
    let names = disk.list().map_err(|source| LogError::Io { path: disk.path(""), source })?;
    let spares = names.iter().filter(|name| log_file::is_spare(name)).cloned().collect();
    let mut sequences: Vec<u64> =
        names.iter().filter_map(|name| log_file::sequence_of(name)).collect();
    sequences.sort_unstable();
    let Some(&last) = sequences.last() else {
        let start = Start { live: BTreeMap::new(), spares, resume: None, previous: (0, 0) };
        return Ok(Recovered { groups: BTreeMap::new(), start, leftovers: Vec::new() });
    };
    // The names that were found must be durable too before anything is built on them.
    disk.sync_dir().map_err(|source| LogError::Io { path: disk.path(""), source })?;
    let tail = log_file::scan(disk, last, None)?;
    let oldest = oldest_needed(&tail);
    let missing = (oldest..last).find(|sequence| sequences.binary_search(sequence).is_err());
    if let Some(sequence) = missing {
        return Err(LogError::Missing { path: disk.path(&log_file::file_name(sequence)) });
    }
    let mut replay = Replay { disk, groups: BTreeMap::new() };
    for sequence in oldest..last {
        let end = file_header(disk, sequence + 1)?.previous_end;
        let scanned = log_file::scan(disk, sequence, Some(end))?;
        replay.file(&scanned, sequence == oldest)?;
        open(disk, files, &scanned.header)?;
    }
    replay.file(&tail, last == oldest)?;
    open(disk, files, &tail.header)?;
    let groups = replay.finish(&tail)?;
    if tail.torn {
        let path = disk.path(&log_file::file_name(last));
        tracing::warn!(
            path = %path.display(),
            offset = tail.end,
            "the log ends in an unfinished write, as after a crash: unacknowledged entries are \
             dropped",
        );
    }
    let can_resume = !tail.torn && tail.header.format == log_file::FORMAT_2;
    let start = Start {
        live: live_bytes(oldest..=last, &groups),
        spares,
        resume: can_resume.then_some((tail.header, tail.end as u64)),
        previous: (last, tail.end as u64),
    };
    sequences.retain(|sequence| *sequence < oldest);
    Ok(Recovered { groups, start, leftovers: sequences })
}

/// Whether the log's last file ends within a record, or before `end_min`.
pub(crate) fn is_cut_short(disk: &dyn Disk, end_min: LogEnd) -> Result<bool, LogError> {
    let Some(tail) = last_file(disk)? else { return Ok(true) };
    let end = LogEnd { sequence: tail.header.sequence, offset: tail.end as u64 };
    Ok(tail.is_cut_short() || end < end_min)
}

/// Whether recovery reads the file with this number.
pub(super) fn is_needed(disk: &dyn Disk, sequence: u64) -> Result<bool, LogError> {
    Ok(last_file(disk)?.is_some_and(|tail| sequence >= oldest_needed(&tail)))
}

fn last_file(disk: &dyn Disk) -> Result<Option<Scanned>, LogError> {
    let names = disk.list().map_err(|source| LogError::Io { path: disk.path(""), source })?;
    let last = names.iter().filter_map(|name| log_file::sequence_of(name)).max();
    last.map(|sequence| log_file::scan(disk, sequence, None)).transpose()
}

/// The oldest file that is needed, as the last file says.
fn oldest_needed(tail: &Scanned) -> u64 {
    tail.records()
        .filter(|(_, record)| record.header.kind == Kind::Release)
        .map(|(_, record)| record.header.index)
        .fold(tail.header.oldest, u64::max)
}

pub(super) fn file_header(disk: &dyn Disk, sequence: u64) -> Result<FileHeader, LogError> {
    let name = log_file::file_name(sequence);
    let read = || {
        let file = disk.open(&name)?;
        let mut data = vec![0; log_file::FILE_HEADER_BYTES.min(file.len()? as usize)];
        file.read_at(&mut data, 0)?;
        Ok(data)
    };
    let data =
        read().map_err(|source: io::Error| LogError::Io { path: disk.path(&name), source })?;
    FileHeader::decode(disk, &data, sequence)
}

fn open(disk: &dyn Disk, files: &Files, header: &FileHeader) -> Result<(), LogError> {
    let name = log_file::file_name(header.sequence);
    let file =
        disk.open(&name).map_err(|source| LogError::Io { path: disk.path(&name), source })?;
    files.write().insert(header.sequence, LogFile { file, salt: header.salt });
    Ok(())
}

fn live_bytes(
    sequences: std::ops::RangeInclusive<u64>,
    groups: &BTreeMap<GroupId, WrittenState>,
) -> BTreeMap<u64, u64> {
    let mut live: BTreeMap<u64, u64> = sequences.map(|sequence| (sequence, 0)).collect();
    for location in groups.values().flat_map(|written| &written.locations) {
        *live.entry(location.sequence).or_default() += u64::from(location.bytes);
    }
    live
}

struct Replay<'a> {
    disk: &'a dyn Disk,
    groups: BTreeMap<GroupId, WrittenState>,
}

impl Replay<'_> {
    fn file(&mut self, scanned: &Scanned, is_first: bool) -> Result<(), LogError> {
        let sequence = scanned.header.sequence;
        for (offset, record) in scanned.records() {
            let location =
                RecordLocation { sequence, offset: offset as u32, bytes: record.bytes as u32 };
            self.record(&record, location, is_first).map_err(|what| LogError::Corrupt {
                path: self.disk.path(&log_file::file_name(sequence)),
                offset: offset as u64,
                what: what.to_owned(),
            })?;
        }
        Ok(())
    }

    fn record(
        &mut self,
        record: &Record<'_>,
        location: RecordLocation,
        is_first: bool,
    ) -> Result<(), &'static str> {
        let header = &record.header;
        if matches!(header.kind, Kind::Release | Kind::Mark) {
            return Ok(());
        }
        let written = self.groups.entry(header.group).or_default();
        match header.kind {
            Kind::Blank | Kind::Normal | Kind::MembershipJson | Kind::Membership => {
                let id = header.log_id().ok_or("an entry has no log id")?;
                if header.is_moved() {
                    if !(written.first..written.next()).contains(&id.index) {
                        return Err("a copied entry is not in the log");
                    }
                    written.replace(id.index, location);
                } else {
                    if written.last.is_some() && id.index != written.next() {
                        return Err("an entry is out of order");
                    }
                    written.push(id, location);
                }
            }
            Kind::Vote => written.vote = Some(header.vote()),
            Kind::Committed => written.committed = header.log_id(),
            Kind::Truncate => drop(written.truncate(header.log_id())),
            Kind::Purge => {
                drop(written.purge(header.log_id().ok_or("a purge has no log id")?));
            }
            Kind::StateJson | Kind::State => {
                let summary = Summary::decode(header.kind, record.body)
                    .ok_or("a group's state cannot be decoded")?;
                if is_first {
                    *written = stub(summary);
                } else if written.summary() != summary {
                    return Err("a group's state contradicts the earlier log files");
                }
            }
            Kind::Release | Kind::Mark => {}
            Kind::Newer => unreachable!("the scan has refused the log file"),
        }
        Ok(())
    }

    /// Checks that every entry was found that a file's beginning listed.
    fn finish(self, tail: &Scanned) -> Result<BTreeMap<GroupId, WrittenState>, LogError> {
        for (group, written) in &self.groups {
            let lost = (written.first..)
                .zip(&written.locations)
                .find(|(_, location)| **location == NOT_READ_YET);
            if let Some((index, _)) = lost {
                return Err(LogError::Corrupt {
                    path: self.disk.path(&log_file::file_name(tail.header.sequence)),
                    offset: tail.end as u64,
                    what: format!("entry {index} of group {group} is in no log file"),
                });
            }
        }
        Ok(self.groups)
    }
}

/// A group of which only this summary is known yet.
fn stub(summary: Summary) -> WrittenState {
    let count = summary.next.saturating_sub(summary.first) as usize;
    WrittenState {
        vote: summary.vote,
        committed: summary.committed,
        purged: summary.purged,
        last: summary.last,
        first: summary.first,
        locations: std::iter::repeat_n(NOT_READ_YET, count).collect(),
    }
}
