//! The record survives damage, and its conversion survives a kill.

use std::fs;

use prost::Message as _;
use proto::admin::PlaceRequest;

use super::*;

fn filled(dir: &Path) -> NodeRecord {
    let record = NodeRecord::open(dir).unwrap();
    let assignment = PlaceRequest { awaits_restore: true, ..PlaceRequest::default() };
    let change = |state: &mut NodeState| {
        state.assignment = Some(assignment.encode_to_vec().into());
        (state.topology, state.users) = (Some(vec![1].into()), Some(vec![2].into()));
        (state.databases, state.skipped) = (16, vec![3, 4]);
        state.resolved = vec!["kv-1=10.0.0.1".into()];
        state.foundings.insert(0, 7_777);
    };
    record.update(change).unwrap();
    record
}

#[test]
fn every_life_is_kept_in_both_formats() {
    let dir = tempfile::tempdir().unwrap();
    let record = filled(dir.path());
    let (recovering, given_up) = (Life::Recovering(vec![5].into()), Life::GivenUp("why".into()));
    for _ in 0..2 {
        for life in [&Life::AwaitsRestore, &Life::Member, &recovering, &Life::Member, &given_up] {
            record.update(|state| state.life = life.clone()).unwrap();
            assert!(NodeRecord::open(dir.path()).unwrap().get() == record.get());
        }
        record.convert().unwrap();
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "only `node` and `place` are left");
}

#[test]
fn no_flipped_bit_changes_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let state = filled(dir.path()).get();
    let good = encode(&state);
    for bit in 0..good.len() * 8 {
        let mut bytes = good.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let (read, format) = decode(&bytes, dir.path()).unwrap();
        assert!(read == *state && format == Format::HalfDamaged, "bit {bit}");
    }
    assert!(matches!(decode(&good[1..good.len() - 1], dir.path()), Err(StorageError::Corrupt(_))));
}

#[test]
fn a_flipped_bit_in_a_file_for_the_previous_release_names_the_file() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path());
    let file = dir.path().join("foundings");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("7777", "7776")).unwrap();
    let error = NodeRecord::open(dir.path()).unwrap_err().to_string();
    assert!(error.contains("foundings is damaged"), "{error}");
}

#[test]
fn files_that_a_kill_has_left_beside_the_record_do_not_count() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path()).convert().unwrap();
    fs::write(dir.path().join("databases"), "3\n").unwrap();
    assert_eq!(NodeRecord::open_locked(dir.path()).unwrap().get().databases, 16);
    assert!(!dir.path().join("databases").exists());
    fs::remove_file(dir.path().join(FILE)).unwrap();
    assert!(NodeRecord::open(dir.path()).unwrap_err().to_string().contains("node is missing"));
}

#[test]
fn a_record_of_a_newer_version_is_not_called_damaged() {
    let line = format!("{:08x} 2 ?\n", crc32c(b"2 ?\n")).repeat(2);
    assert!(matches!(decode(line.as_bytes(), Path::new(FILE)), Err(StorageError::Newer { .. })));
}
