//! Reading: limits, evicted entries, real files and the thread.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use super::super::group_log::{GroupLog, READ_BYTES_MAX};
use super::super::log_file::file_name;
use super::super::{DURABLE_BIT, DURABLE_GROUPS, EXTENT_BYTES, Fsync, Log, LogError, LogOptions};
use super::script::{self, entry};
use crate::GroupId;
use crate::disk::Disk;
use crate::disk::sim::{SimDisk, Survival};
use crate::types::{Entry, Payload, TypeConfig};

fn options(fsync: Fsync) -> LogOptions {
    LogOptions {
        fsync,
        file_bytes_max: 256 << 10,
        tail_bytes_max: 64 << 10,
        ..LogOptions::default()
    }
}

async fn append(group: &mut GroupLog, entries: Vec<Entry>) -> std::io::Result<()> {
    let (sender, receiver) = TypeConfig::oneshot();
    group.append(entries, IOFlushed::signal(sender)).await?;
    receiver.await.expect("the callback fires")
}

/// An entry whose payload repeats one byte.
fn filled(index: u64, byte: u8, bytes: usize) -> Entry {
    Entry::new_normal(entry(1, 1, index, 0).log_id, Payload(vec![byte; bytes].into()))
}

/// The last entry that a power cut now would leave.
async fn last_durable(disk: &SimDisk, group: GroupId) -> Option<u64> {
    let log = script::open(&disk.after_crash(Survival::Lost), Fsync::No).unwrap();
    log.group(group).get_log_state().await.unwrap().last_log_id.map(|last| last.index)
}

#[tokio::test]
async fn only_small_entries_get_zeros_written_ahead_of_them() {
    let disk = SimDisk::default();
    let options = LogOptions { thread: false, ..LogOptions::default() };
    let log = Log::open(Arc::new(disk.clone()), options).unwrap();
    let mut group = log.group(1);
    let file = disk.open(&file_name(1)).unwrap();
    for (index, bytes) in (0..).zip([300_000, 300_000, 10, 3_000_000, 10]) {
        append(&mut group, vec![filled(index, 7, bytes)]).await.unwrap();
        let has_zeros = file.len().unwrap().is_multiple_of(EXTENT_BYTES);
        assert_eq!(has_zeros, bytes == 10, "after entry {index}");
        assert_eq!(last_durable(&disk, 1).await, Some(index));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_groups_share_one_log_and_find_everything_after_a_restart() {
    for fsync in [Fsync::Always, Fsync::EverySec, Fsync::No] {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open_dir(directory.path(), options(fsync)).unwrap();
        let writers: Vec<_> = (0..4u32)
            .map(|id| {
                let mut group = log.group(id);
                tokio::spawn(async move {
                    for index in 0..200 {
                        append(&mut group, vec![entry(id, 1, index, 2000)]).await.unwrap();
                        let last = entry(id, 1, index, 0).log_id;
                        group.save_committed(Some(last)).await.unwrap();
                    }
                })
            })
            .collect();
        for writer in writers {
            writer.await.unwrap();
        }
        check_groups(&log, fsync).await;
        drop(log);
        let log = Log::open_dir(directory.path(), options(fsync)).unwrap();
        check_groups(&log, fsync).await;
    }
}

async fn check_groups(log: &Log, fsync: Fsync) {
    for id in 0..4 {
        let mut reader = log.group(id).reader();
        let stream = reader.entries_stream(0..200).await;
        let entries: Vec<Entry> = stream.map(|entry| entry.unwrap()).collect().await;
        let expected: Vec<Entry> = (0..200).map(|index| entry(id, 1, index, 2000)).collect();
        assert_eq!(entries, expected, "{fsync:?}");
        let committed = log.group(id).read_committed().await.unwrap();
        assert_eq!(committed, Some(expected[199].log_id));
    }
}

#[tokio::test]
async fn entries_that_nobody_syncs_reach_the_disk_before_their_file_ends() {
    let disk = SimDisk::default();
    let options = LogOptions { fsync: Fsync::No, ..LogOptions::default() };
    let log = Log::open(Arc::new(disk.clone()), options).unwrap();
    let mut group = log.group(1);
    // A quarter of a file.
    for index in 0..160 {
        append(&mut group, vec![filled(index, 0, 100_000)]).await.unwrap();
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let kept = last_durable(&disk, 1).await;
        if kept.is_some_and(|last| last >= 80) {
            break;
        }
        assert!(Instant::now() < deadline, "a power cut leaves {kept:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn marked_entries_and_memberships_are_synced_even_with_fsync_no() {
    let disk = SimDisk::default();
    let log = Log::open(Arc::new(disk.clone()), options(Fsync::No)).unwrap();
    let mut group = log.group(1);
    append(&mut group, vec![filled(0, 1, 100)]).await.unwrap();
    assert_eq!(last_durable(&disk, 1).await, None);
    append(&mut group, vec![filled(1, 1, 100), filled(2, DURABLE_BIT, 100)]).await.unwrap();
    assert_eq!(last_durable(&disk, 1).await, Some(2));
    // A membership.
    append(&mut group, vec![entry(1, 1, 3, 0)]).await.unwrap();
    assert_eq!(last_durable(&disk, 1).await, Some(3));
    append(&mut log.group(DURABLE_GROUPS), vec![filled(0, 1, 100)]).await.unwrap();
    assert_eq!(last_durable(&disk, DURABLE_GROUPS).await, Some(0));
}

#[tokio::test]
async fn a_group_that_keeps_much_does_not_keep_the_files_of_others() {
    let disk = SimDisk::default();
    let log = Log::open(Arc::new(disk.clone()), options(Fsync::No)).unwrap();
    let (mut quiet, mut busy) = (log.group(1), log.group(2));
    // A quarter of a file.
    append(&mut quiet, (0..8).map(|index| entry(1, 1, index, 8_000)).collect()).await.unwrap();
    // Thirty files.
    for index in 0..800 {
        append(&mut busy, vec![entry(2, 1, index, 10_000)]).await.unwrap();
        if index % 10 == 9 {
            busy.purge(entry(2, 1, index - 5, 0).log_id).await.unwrap();
        }
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    while disk.file_names().len() > 15 {
        assert!(Instant::now() < deadline, "{:?} are kept", disk.file_names());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_limited_read_stays_below_what_a_message_may_hold() {
    let log = script::open(&SimDisk::default(), Fsync::Always).unwrap();
    let mut group = log.group(1);
    let sizes = [300_000, 300_000, 300_000, 300_000, 3_000_000, 10];
    let entries: Vec<Entry> =
        sizes.iter().zip(4..).map(|(bytes, index)| entry(1, 1, index, *bytes)).collect();
    append(&mut group, entries).await.unwrap();
    let mut reader = group.reader();
    let counts = [(4, 3), (5, 3), (7, 1), (8, 1), (9, 1)];
    for (start, count) in counts {
        let entries = reader.limited_get_log_entries(start, 10).await.unwrap();
        assert_eq!(entries[0].log_id.index, start);
        assert_eq!(entries.len(), count, "from {start}, at most {READ_BYTES_MAX} bytes");
    }
}

#[tokio::test]
async fn long_entries_are_found_after_a_power_cut_between_short_ones() {
    let disk = SimDisk::default();
    let log = Log::open(Arc::new(disk.clone()), LogOptions::default()).unwrap();
    let sizes = [50, 3_000_001, 50, 2_000_000, 50];
    let entries = (0..).zip(sizes).map(|(index, bytes)| filled(index, 1, bytes));
    let entries: Vec<Entry> = entries.collect();
    append(&mut log.group(1), entries[..2].to_vec()).await.unwrap();
    append(&mut log.group(1), entries[2..].to_vec()).await.unwrap();
    let log = script::open(&disk.after_crash(Survival::Lost), Fsync::Always).unwrap();
    assert_eq!(log.group(1).reader().try_get_log_entries(0..9).await.unwrap(), entries);
}

#[tokio::test]
async fn a_long_entry_is_not_read_back_from_the_disk_to_be_applied() {
    let disk = SimDisk::default();
    let log = Log::open(Arc::new(disk.clone()), options(Fsync::Always)).unwrap();
    let mut group = log.group(1);
    let long = filled(0, 1, 1_000_000);
    append(&mut group, vec![long.clone()]).await.unwrap();
    append(&mut group, vec![filled(1, 1, 10)]).await.unwrap();
    disk.fail_read(Some(0));
    let mut reader = group.reader();
    let applied = reader.entries_stream(0..1).await.map(Result::unwrap).collect::<Vec<_>>().await;
    assert_eq!(applied, [long]);
    reader.limited_get_log_entries(0, 1).await.expect_err("it has left the memory");
}

#[tokio::test]
async fn a_purged_entry_is_not_replaced_by_a_later_one() {
    let log = script::open(&SimDisk::default(), Fsync::Always).unwrap();
    let mut group = log.group(1);
    let entries: Vec<Entry> = (0..10).map(|index| entry(1, 1, index, 50)).collect();
    append(&mut group, entries.clone()).await.unwrap();
    group.purge(entries[4].log_id).await.unwrap();
    let mut reader = group.reader();
    assert_eq!(reader.limited_get_log_entries(3, 8).await.unwrap(), []);
    assert_eq!(reader.limited_get_log_entries(5, 8).await.unwrap(), entries[5..8]);
}

#[tokio::test]
async fn a_gap_is_refused_and_nothing_is_appended() {
    let log = script::open(&SimDisk::default(), Fsync::Always).unwrap();
    let mut group = log.group(1);
    append(&mut group, vec![entry(1, 1, 0, 50)]).await.unwrap();
    for entries in [vec![entry(1, 1, 2, 50)], vec![entry(1, 1, 1, 50), entry(1, 1, 3, 50)]] {
        let error = append(&mut group, entries).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
    }
    append(&mut group, vec![entry(1, 1, 1, 50)]).await.unwrap();
}

#[test]
fn a_directory_in_use_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open_dir(directory.path(), options(Fsync::Always)).unwrap();
    let group = log.group(1);
    let error = Log::open_dir(directory.path(), options(Fsync::Always)).unwrap_err();
    assert!(matches!(error, LogError::Io { .. }), "{error}");
    // Handles that outlive the log do not keep the directory locked.
    drop(log);
    Log::open_dir(directory.path(), options(Fsync::Always)).unwrap();
    drop(group);
}

#[tokio::test]
async fn a_closed_log_refuses_and_still_reads() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open_dir(directory.path(), options(Fsync::Always)).unwrap();
    let mut group = log.group(1);
    append(&mut group, vec![entry(1, 1, 0, 50)]).await.unwrap();
    drop(log);
    append(&mut group, vec![entry(1, 1, 1, 50)]).await.unwrap_err();
    assert_eq!(group.reader().limited_get_log_entries(0, 1).await.unwrap().len(), 1);
}
