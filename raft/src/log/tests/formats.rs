//! The formats of files: what 0.1.0 reads and wrote, and what a newer version will write.

use std::sync::Arc;

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;

use super::super::log_file::{FORMAT_2, FileHeader, Scanned, file_name, scan, sequence_of};
use super::super::record::{self, Header, Kind, Stamp};
use super::super::{Fsync, Log, LogError, LogOptions};
use super::old::FILES;
use super::script::{self, entry};
use crate::disk::Disk;
use crate::disk::sim::{SimDisk, Survival};
use crate::error::{StorageError, VERSION};
use crate::legacy::log_format::FORMAT_1;
use crate::types::{CommittedLeaderId, Entry, LogId, Payload, TypeConfig, Vote};

fn open(disk: &SimDisk) -> Result<Log, LogError> {
    let options = LogOptions { file_bytes_max: 1 << 10, ..script::options(Fsync::Always) };
    Log::open(Arc::new(disk.clone()), options)
}

async fn append(log: &Log, entry: Entry) {
    let (sender, receiver) = TypeConfig::oneshot();
    log.group(1).append([entry], IOFlushed::signal(sender)).await.unwrap();
    receiver.await.unwrap().unwrap();
}

/// The requests with which 0.1.0 made [`FILES`].
async fn write(log: &Log) {
    let id = |term, index| LogId { leader_id: CommittedLeaderId::new(term), index };
    let mut group = log.group(1);
    let vote = Vote { leader_id: RaftLeaderId::new(1, 3), committed: true };
    group.save_vote(&vote).await.unwrap();
    for index in 0..12 {
        append(log, old_entry(index, if index == 0 { 0 } else { 250 })).await;
        if index == 5 {
            group.save_committed(Some(id(1, 2))).await.unwrap();
            group.truncate_after(Some(id(1, 4))).await.unwrap();
            append(log, old_entry(5, 20)).await;
        }
        if index == 7 {
            group.purge(id(1, 1)).await.unwrap();
        }
    }
}

/// An entry with the payload of this length that it has in [`FILES`].
fn old_entry(index: u64, bytes: usize) -> Entry {
    let mut entry = entry(1, 1, index, bytes);
    if let EntryPayload::Normal(Payload(payload)) = &mut entry.payload {
        let files = log_files(&old_disk());
        let mut records = files.iter().flat_map(Scanned::records).map(|(_, record)| record);
        let old = records.find(|old| (old.header.index, old.body.len()) == (index, bytes));
        *payload = old.unwrap().body.to_vec().into();
    }
    entry
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn log_files(disk: &SimDisk) -> Vec<Scanned> {
    let names = disk.file_names();
    let sequences = names.iter().filter_map(|name| sequence_of(name));
    sequences.map(|sequence| scan(disk, sequence, None).unwrap()).collect()
}

/// A disk as 0.1.0 left it.
fn old_disk() -> SimDisk {
    let disk = SimDisk::default();
    for (sequence, hex) in FILES {
        let digits = hex.as_bytes().as_chunks::<2>().0;
        let byte = |digits: &[u8; 2]| {
            u8::from_str_radix(std::str::from_utf8(digits).unwrap(), 16).unwrap()
        };
        let bytes: Vec<u8> = digits.iter().map(byte).collect();
        let file = disk.create(&file_name(*sequence)).unwrap();
        file.write_at(&bytes, 0).unwrap();
        file.sync_data().unwrap();
    }
    disk.sync_dir().unwrap();
    disk
}

/// A file's bytes without its salt, which is drawn, and the checksums, which depend on it.
fn unsalted(file: &Scanned) -> Vec<u8> {
    let mut bytes = file.data[..file.end].to_vec();
    bytes[8..12].fill(0);
    bytes[32..36].fill(0);
    for (at, _) in file.records() {
        bytes[at..at + 4].fill(0);
    }
    bytes
}

#[test]
fn a_new_log_begins_in_the_newest_format() {
    let disk = SimDisk::default();
    let log = Log::open(Arc::new(disk.clone()), LogOptions::default()).unwrap();
    block_on(write(&log));
    log.level().raise_to(crate::LEVEL_MAX);
    block_on(append(&log, entry(1, 1, 12, 20)));
    drop(log);
    let formats: Vec<u32> = log_files(&disk).iter().map(|file| file.header.format).collect();
    assert_eq!(formats, [FORMAT_2], "and a higher level begins no file");
}

#[test]
fn at_level_0_the_log_has_the_bytes_of_0_1_0() {
    let disk = SimDisk::default();
    let log = open(&disk).unwrap();
    block_on(write(&log));
    drop(log);
    let (old, new) = (log_files(&old_disk()), log_files(&disk));
    assert_eq!(old.len(), new.len());
    for (old, new) in old.iter().zip(&new) {
        assert_eq!(unsalted(old), unsalted(new), "log file {}", old.header.sequence);
    }
}

#[test]
fn the_log_of_0_1_0_goes_on_in_the_new_format_and_stays_whole() {
    let disk = old_disk();
    let log = open(&disk).unwrap();
    let mut expected = script::read(&log).unwrap();
    assert_eq!(expected[&1].entries.len(), 10, "2 to 11 were not purged");
    log.level().raise_to(1);
    for index in 12..40 {
        let entry = entry(1, 1, index, 250);
        block_on(append(&log, entry.clone()));
        let group = expected.get_mut(&1).unwrap();
        group.last = Some(entry.log_id);
        group.entries.push(entry);
    }
    assert_eq!(script::read(&log).unwrap(), expected);
    drop(log);

    let disk = disk.after_crash(Survival::Lost);
    let of_format =
        |format| log_files(&disk).into_iter().filter(|file| file.header.format == format).count();
    assert!(of_format(FORMAT_1) > 0 && of_format(FORMAT_2) > 1);
    for file in log_files(&disk).iter().filter(|file| file.header.format == FORMAT_2) {
        let version = &file.data[48..48 + VERSION.len()];
        assert_eq!(version, VERSION.as_bytes());
        let is_json = |kind| matches!(kind, Kind::MembershipJson | Kind::StateJson);
        assert!(!file.records().any(|(_, record)| is_json(record.header.kind)));
    }
    let log = open(&disk).unwrap();
    assert_eq!(script::read(&log).unwrap(), expected);
}

#[test]
fn a_membership_in_json_is_copied_forward_in_the_new_form() {
    let membership = entry(1, 1, 3, 0);
    let (kind, json) = record::entry_body(&membership, FORMAT_1);
    assert_eq!(kind, Kind::MembershipJson);
    let copied = record::copied_body(kind, &json, FORMAT_2).unwrap();
    assert_eq!(copied, record::entry_body(&membership, FORMAT_2));
    let read = record::entry_from(membership.log_id, copied.0, copied.1.into_owned().into());
    assert_eq!(read, Some(membership));
}

#[test]
fn a_clean_end_in_the_old_format_is_not_continued_at_level_1() {
    let disk = old_disk();
    let last = log_files(&disk).last().unwrap().header.sequence;
    let log = open(&disk).unwrap();
    log.level().raise_to(1);
    block_on(append(&log, entry(1, 1, 12, 20)));
    drop(log);
    let next = |disk: &SimDisk| {
        let log_files = log_files(disk);
        let last = log_files.last().unwrap();
        (last.header.sequence, last.header.format)
    };
    assert_eq!(next(&disk), (last + 1, FORMAT_2));
    // The groups have not raised the level again yet.
    let log = open(&disk).unwrap();
    block_on(append(&log, entry(1, 1, 13, 20)));
    drop(log);
    assert_eq!(next(&disk), (last + 1, FORMAT_2));
}

/// The error of a start on this disk.
fn refused(disk: &SimDisk) -> String {
    StorageError::from(open(disk).unwrap_err()).to_string()
}

#[test]
fn a_record_of_an_unknown_kind_is_not_dropped() {
    let disk = SimDisk::default();
    let log = open(&disk).unwrap();
    log.level().raise_to(1);
    block_on(write(&log));
    drop(log);
    let log_files = log_files(&disk);
    let last = log_files.last().unwrap();
    let FileHeader { sequence, salt, .. } = last.header;
    let mut newer = Vec::new();
    let stamp = Stamp { sequence, salt, synced: 0 };
    record::encode(&mut newer, &stamp, &Header::plain(1, Kind::Newer, 12), b"of tomorrow");
    let file = disk.open(&file_name(sequence)).unwrap();
    file.write_at(&newer, last.end as u64).unwrap();
    let message = refused(&disk);
    let wanted = format!(
        "{} was written by Ringfort {VERSION}: start that version or a newer one",
        disk.path(&file_name(sequence)).display()
    );
    assert_eq!(message, format!("the log's {wanted}"));
}

#[test]
fn a_file_of_a_newer_format_names_the_version_that_wrote_it() {
    let disk = old_disk();
    let sequence = log_files(&disk).last().unwrap().header.sequence;
    let file = disk.open(&file_name(sequence)).unwrap();
    let mut header = vec![0; 64];
    file.read_at(&mut header, 0).unwrap();
    header[12] = 3;
    let mut refused_of = |version: &[u8]| {
        header[48..48 + version.len()].copy_from_slice(version);
        let checksum = crc32c::crc32c(&header[12..]);
        header[8..12].copy_from_slice(&checksum.to_le_bytes());
        file.write_at(&header, 0).unwrap();
        refused(&disk)
    };
    let message = refused_of(b"");
    assert!(message.contains(&format!("Ringfort newer than {VERSION}: start")), "{message}");
    let message = refused_of(b"0.9.1");
    assert!(message.ends_with("written by Ringfort 0.9.1: start that version or a newer one"));
}
