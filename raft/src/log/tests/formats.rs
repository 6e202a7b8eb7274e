//! The formats of files: what 0.1.0 wrote, and what a newer version will write.

use std::sync::Arc;

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use super::super::log_file::{FORMAT_2, FileHeader, Scanned, file_name, scan, sequence_of};
use super::super::record::{self, Header, Kind, Stamp};
use super::super::{Fsync, Log, LogError, LogOptions};
use super::old::FILES;
use super::script::{self, entry};
use crate::disk::Disk;
use crate::disk::sim::{SimDisk, Survival};
use crate::error::{StorageError, VERSION};
use crate::legacy::log_format::FORMAT_1;
use crate::types::{Entry, TypeConfig};

fn open(disk: &SimDisk) -> Result<Log, LogError> {
    let options = LogOptions { file_bytes_max: 1 << 10, ..script::options(Fsync::Always) };
    Log::open(Arc::new(disk.clone()), options)
}

async fn append(log: &Log, entry: Entry) {
    let (sender, receiver) = TypeConfig::oneshot();
    log.group(1).append([entry], IOFlushed::signal(sender)).await.unwrap();
    receiver.await.unwrap().unwrap();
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
pub(super) fn old_disk() -> SimDisk {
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
    // Its operations count from here.
    disk.after_crash(Survival::Lost)
}

#[test]
fn the_log_of_0_1_0_goes_on_in_the_new_format_and_stays_whole() {
    let disk = old_disk();
    let log = open(&disk).unwrap();
    let mut expected = script::read(&log).unwrap();
    assert_eq!(expected[&1].entries.len(), 10, "2 to 11 were not purged");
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
    let EntryPayload::Membership(members) = &membership.payload else { panic!("{membership}") };
    let json = serde_json::to_vec(members).unwrap();
    let copied = record::copied_body(Kind::MembershipJson, &json).unwrap();
    assert_eq!(copied, record::entry_body(&membership));
    let read = record::entry_from(membership.log_id, copied.0, copied.1.into_owned().into());
    assert_eq!(read, Some(membership));
}

#[test]
fn a_clean_end_in_the_old_format_is_not_continued() {
    let disk = old_disk();
    let last = log_files(&disk).last().unwrap().header.sequence;
    let log = open(&disk).unwrap();
    block_on(append(&log, entry(1, 1, 12, 20)));
    drop(log);
    let next = |disk: &SimDisk| {
        let log_files = log_files(disk);
        let last = log_files.last().unwrap();
        (last.header.sequence, last.header.format)
    };
    assert_eq!(next(&disk), (last + 1, FORMAT_2));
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
    block_on(append(&log, entry(1, 1, 0, 20)));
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
