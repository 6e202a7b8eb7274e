//! Files as they are written and read.

use std::sync::Arc;

use super::super::RdbTarget;
use super::*;
use crate::limits::Limits;
use crate::slot::{SLOTS, slot_of};
use crate::{Call, Clock, Keyspace, lookup};

struct Nobody;

impl crate::Observer for Nobody {
    fn touched(&mut self, _: u8, _: u16, _: &[u8]) {}
}

const NOW_MS: u64 = 1_700_000_000_000;

fn filled() -> Arc<Keyspace> {
    let keyspace = Arc::new(Keyspace::new(16));
    let requests: [(u8, &[&str]); 7] = [
        (0, &["SET", "text", "some text"]),
        (0, &["SET", "number", "12345", "PXAT", "1700000100000"]),
        (0, &["SET", "over", "x", "PXAT", "1700000000500"]),
        (3, &["RPUSH", "list", "a", "b", "7"]),
        (3, &["HSET", "hash", "field", "value"]),
        (3, &["ZADD", "zset", "1.5", "a"]),
        (3, &["XADD", "stream", "1-1", "field", "value"]),
    ];
    for (at, (db, words)) in requests.into_iter().enumerate() {
        let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let call = Call { command: lookup(&args).unwrap(), args: &args, db };
        let clock = Clock { now_ms: NOW_MS + at as u64 * 1_000, seed: 1 };
        keyspace.write(&[call], clock, &mut Nobody, &mut |reply| {
            assert!(!matches!(reply, resp::Reply::Error(_)), "{reply:?}");
        });
    }
    keyspace
}

fn file(keyspace: &Arc<Keyspace>, slots: Box<[bool]>) -> Vec<u8> {
    let mut writer = RdbWriter::new(keyspace.pin(None), 16, slots, RdbTarget::default());
    let mut out = Vec::new();
    while writer.write(&mut out).unwrap() {}
    out
}

fn all() -> Box<[bool]> {
    vec![true; SLOTS.into()].into()
}

/// The keys of a file, which the reader gets in pieces that grow only if it needs more.
fn records(file: &[u8]) -> Vec<(u64, String, Option<u64>)> {
    let (mut reader, mut at, mut end) = (RdbReader::default(), 0, 1);
    let mut found = Vec::new();
    loop {
        match reader.next(&file[at..end]).unwrap() {
            Some((bytes, record)) => {
                at += bytes;
                end = end.max(at + 1).min(file.len());
                match record {
                    Record::Key { database, key, expires_at_ms, payload } => {
                        let budget = crate::budget::Budget::new();
                        let loaded = crate::rdb::load(&payload, &Limits::default(), &budget);
                        assert!(matches!(loaded, Ok(Ok(_))));
                        let key = String::from_utf8(key.into_owned()).unwrap();
                        found.push((database, key, expires_at_ms));
                    }
                    Record::Skipped { what, why, .. } => {
                        found.push((99, format!("{what}: {why}"), None))
                    }
                    Record::Library(code) => {
                        found.push((98, String::from_utf8(code.into_owned()).unwrap(), None));
                    }
                    Record::Indexes(definitions) => {
                        for (db, change) in definitions.changes() {
                            found.push((
                                db.into(),
                                String::from_utf8(change.join(&b' ')).unwrap(),
                                None,
                            ));
                        }
                    }
                    Record::End => break,
                }
            }
            None => {
                assert!(end < file.len(), "the file has no end");
                end += 1;
            }
        }
    }
    found.sort();
    found
}

#[test]
fn a_written_file_reads_back() {
    let file = file(&filled(), all());
    let key = |db, name: &str, expires| (db, name.to_owned(), expires);
    let wanted = [
        key(0, "number", Some(1_700_000_100_000)),
        key(0, "text", None),
        key(3, "hash", None),
        key(3, "list", None),
        key(3, "stream", None),
        key(3, "zset", None),
    ];
    assert_eq!(records(&file), wanted);
}

#[test]
fn only_the_wanted_slots_are_written() {
    let mut slots = vec![false; SLOTS.into()].into_boxed_slice();
    slots[usize::from(slot_of(b"list"))] = true;
    assert_eq!(records(&file(&filled(), slots)), [(3, "list".to_owned(), None)]);
}

#[test]
fn a_changed_byte_fails_the_checksum() {
    let whole = file(&filled(), all());
    let is_whole = |file: &[u8]| {
        let mut check = RdbChecksum::default();
        file.chunks(7).for_each(|piece| check.add(piece));
        check.is_whole()
    };
    assert!(is_whole(&whole));
    for at in (0..whole.len()).step_by(11) {
        let mut changed = whole.clone();
        changed[at] ^= 4;
        assert!(!is_whole(&changed), "{at}");
    }
    assert!(!is_whole(&whole[..whole.len() - 1]) && !is_whole(b"REDIS"));
}

#[test]
fn unsupported_files_are_refused() {
    let next = |bytes: &[u8]| RdbReader::default().next(bytes).unwrap_err();
    assert_eq!(next(b"*1\r\n$4\r\nPING"), "not an RDB file");
    let unknown = "key \"k\" of database 0 and all after it: the type of its value is unknown";
    assert_eq!(next(b"REDIS0009\x63\x01k\x01x\xff"), unknown);
    let newer = format!("{unknown} (in version 99 of the format)");
    assert_eq!(next(b"REDIS0099\x63\x01k\x01x\xff"), newer);
}

#[test]
fn a_key_that_cannot_be_loaded_is_named_and_the_rest_follows() {
    let skipped = |text: &str| (99, text.to_owned(), None);
    // A hash whose ziplist is too short: more bytes of the file would not help.
    let hash = b"\x0d\x01h\x03abc";
    // A list that ends in the middle of a quicklist node, and a sorted set with a member twice.
    let (list, zset) = (b"\x0e\x01l\x01\x02xx", b"\x03\x01z\x02\x01a\x011\x01a\xfe");
    // A value and other data of the module `AAAAAAAAB`, each with a number and a string.
    let module = b"\x07\x01m\x44\x00\x02\x05\x05\x01x\x00\xf7\x44\x00\x02\x01\x05\x01x\x00";
    let library = b"\xf6\x03lib\x03LUA\x01\x04text\x04code";
    let file: [&[u8]; 7] = [b"REDIS0009", hash, list, zset, module, library, b"\x00\x01a\x011\xff"];
    let wanted = [
        (0, "a".to_owned(), None),
        (98, "#!LUA name=lib\ncode".to_owned(), None),
        skipped("data of the module AAAAAAAAB: modules are not supported"),
        skipped("key \"h\" of database 0: cut short"),
        skipped("key \"l\" of database 0: cut short"),
        skipped("key \"m\" of database 0: its value belongs to the module AAAAAAAAB"),
        skipped("key \"z\" of database 0: a sorted set has a member twice"),
    ];
    assert_eq!(records(&file.concat()), wanted);
}

#[test]
fn only_a_file_with_expiring_fields_has_the_version_of_redis_7_4() {
    let keyspace = filled();
    assert!(file(&keyspace, all()).starts_with(b"REDIS0010"));
    let args: [&[u8]; 6] = [b"hexpire", b"hash", b"100", b"fields", b"1", b"field"];
    let call = Call { command: lookup(&args).unwrap(), args: &args, db: 3 };
    let clock = Clock { now_ms: NOW_MS, seed: 1 };
    keyspace.write(&[call], clock, &mut Nobody, &mut |_| {});
    let file = file(&keyspace, all());
    assert!(file.starts_with(b"REDIS0012"));
    assert!(records(&file).contains(&(3, "hash".to_owned(), None)));
}

#[test]
fn a_stream_with_a_wrong_length_is_loaded_with_the_right_one() {
    let mut file = file(&filled(), all());
    // After the listpack of the only entry: the length, and the last id.
    let at = file.windows(4).rposition(|bytes| bytes == b"\xff\x01\x01\x01").unwrap() + 1;
    file[at] = 7;
    assert!(records(&file).contains(&(3, "stream".to_owned(), None)));
}

#[test]
fn a_value_that_is_compressed_beyond_the_budget_of_restore_is_loaded() {
    const COPIES: u32 = 600_000;
    // A list of one element: a literal, and copies of 264 bytes.
    let mut list = b"REDIS0004\x01\x01k\x01\xc3\x80".to_vec();
    list.extend((2 + 3 * COPIES).to_be_bytes());
    list.push(0x80);
    list.extend((1 + 264 * COPIES).to_be_bytes());
    list.extend([&b"\x00x"[..], &b"\xe0\xff\x00".repeat(COPIES as usize), b"\xff"].concat());
    let Ok(Some((_, Record::Key { payload, .. }))) = RdbReader::default().next(&list) else {
        panic!("no key");
    };
    let loaded = crate::rdb::load(&payload, &Limits::default(), &crate::budget::Budget::new());
    assert!(matches!(loaded, Ok(Ok(_))));
}

#[test]
fn a_file_from_before_there_were_checksums_is_whole() {
    let mut check = RdbChecksum::default();
    b"REDIS0003\xfe\x00\x00\x01a\x011\xff".chunks(4).for_each(|piece| check.add(piece));
    assert!(check.is_whole());
}

#[test]
fn empty_collections_are_skipped() {
    let list = b"\xfd\x01\x00\x00\x00\x01\x01l\x00";
    let (set, zset, hash) = (b"\x02\x01s\x00", b"\x05\x01z\x00", b"\x04\x01h\x00");
    let file: [&[u8]; 6] = [b"REDIS0003\xfe\x00", list, set, zset, hash, b"\x00\x01a\x011\xff"];
    assert_eq!(records(&file.concat()), [(0, "a".to_owned(), None)]);
}

/// A file with a newer version than 5, without a checksum.
fn records_of(parts: &[&[u8]]) -> Vec<(u64, String, Option<u64>)> {
    records(&parts.concat())
}

fn key(name: &str, expires_at_ms: Option<u64>) -> (u64, String, Option<u64>) {
    (0, name.to_owned(), expires_at_ms)
}

fn skipped(text: &str) -> (u64, String, Option<u64>) {
    (99, text.to_owned(), None)
}

#[test]
fn a_newer_version_is_read_as_long_as_its_records_are_known() {
    let mut reader = RdbReader::default();
    let bytes = b"REDIS0099\x00\x01a\x011\xff";
    assert!(matches!(reader.next(bytes), Ok(Some((14, Record::Key { .. })))));
    assert_eq!(reader.newer_version(), Some(99));
    assert_eq!(records_of(&[bytes]), [key("a", None)]);
}

#[test]
fn hashes_with_templates_are_read() {
    // Template 5 has the fields `a` and `bb`. One hash has its values in a listpack, one does not.
    let template = b"\xf2\x05\x02\x01a\x02bb";
    let listpack = b"\x1e\x01h\x0d\x0d\x00\x00\x00\x03\x00\x05\x01\x01\x01\x02\x01\xff";
    let fields = b"\x20\x01i\x05\x01x\x01y";
    let unknown = b"\x20\x01j\x06\x01x\x01y";
    let parts: [&[u8]; 5] = [b"REDIS0015", template, listpack, fields, b"\xff"];
    assert_eq!(records_of(&parts), [key("h", None), key("i", None)]);
    let without: [&[u8]; 3] = [b"REDIS0015", template, unknown];
    let mut reader = RdbReader::default();
    let fault = reader.next(&without.concat()).unwrap_err();
    assert!(fault.ends_with("all after it: a hash has an unknown template"), "{fault}");
}

#[test]
fn metadata_of_modules_is_named_and_its_key_is_loaded() {
    // The module `AAAB` knows a number of the key, which expires, and is never evicted.
    let parts: [&[u8]; 4] = [
        b"REDIS0017\xfc\x07\x00\x00\x00\x00\x00\x00\x00\xf1",
        b"\xf3\x01\x00\x01\x00\x00\x02\x05\x00",
        b"\x00\x01a\x011",
        b"\x00\x01b\x011\xff",
    ];
    let metadata = skipped("metadata AAAB of key \"a\" of database 0: modules are not supported");
    assert_eq!(records_of(&parts), [key("a", Some(7)), key("b", None), metadata]);
}

#[test]
fn types_that_only_redis_has_are_named_and_skipped() {
    let array = b"\x1c\x01a\x02\x01\x05\x00\x00\x01x\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00";
    let set = b"\x23\x01s\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01\x01m";
    let (bitmap, limit) = (b"\x21\x01b\x07\x03abc", b"\x24\x01g\x07");
    let parts: [&[u8]; 6] = [b"REDIS0017", array, set, bitmap, limit, b"\x00\x01k\x011\xff"];
    let unsupported =
        |key: &str| skipped(&format!("key \"{key}\" of database 0: its type is not supported"));
    let named = ["a", "b", "g", "s"].map(unsupported);
    assert_eq!(records_of(&parts), [&[key("k", None)][..], &named].concat());
}

#[test]
fn keys_of_slots_that_valkey_was_importing_are_left_out() {
    let slot = slot_of(b"a");
    let import = [&b"\xf3\x03job\x01"[..], &(0x4000 | slot).to_be_bytes().repeat(2)].concat();
    let parts: [&[u8]; 3] = [b"VALKEY080", &import, b"\x00\x01a\x011\x00\x01b\x011\xff"];
    let why = "they had not all arrived: the node that owned these slots has them";
    let import = skipped(&format!("keys of the slots {slot}-{slot}: {why}"));
    assert_eq!(records_of(&parts), [key("b", None), import]);
    let write = RdbReader::default().next(b"VALKEY081\xf2*1\r\n$4\r\nPING\r\n").unwrap_err();
    assert!(write.contains("SAVE"), "{write}");
}

#[test]
fn a_file_for_an_older_program_names_what_that_cannot_read() {
    let keyspace = filled();
    let requests: [&[&str]; 3] = [
        &["HSET", "timed", "f", "v"],
        &["HPEXPIREAT", "timed", "1900000000000", "FIELDS", "1", "f"],
        &["JSON.SET", "json", "$", "1"],
    ];
    for words in requests {
        let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let call = Call { command: lookup(&args).unwrap(), args: &args, db: 0 };
        keyspace.write(&[call], Clock { now_ms: NOW_MS, seed: 1 }, &mut Nobody, &mut |_| {});
    }
    let file_for = |target: &str| {
        let target: RdbTarget = target.parse().unwrap();
        let mut writer = RdbWriter::new(keyspace.pin(None), 16, all(), target);
        let mut out = Vec::new();
        while writer.write(&mut out).unwrap() {}
        let mut left_out = writer.take_left_out();
        left_out.sort();
        assert_eq!(records(&out).len() + left_out.len(), 8);
        (String::from_utf8(out[..9].to_vec()).unwrap(), left_out)
    };
    let json = "key \"json\" of database 0: its type needs Redis 8.0".to_owned();
    let timed = "key \"timed\" of database 0: it has fields that expire, which needs Redis 7.4 or \
                 Valkey 9.0";
    let both = vec![json.clone(), timed.to_owned()];
    assert_eq!(file_for("redis-6.2"), ("REDIS0009".into(), both.clone()));
    assert_eq!(file_for("redis-7.2.4"), ("REDIS0010".into(), both.clone()));
    assert_eq!(file_for("redis-7.4"), ("REDIS0012".into(), vec![json.clone()]));
    assert_eq!(file_for("redis-8"), ("REDIS0012".into(), vec![]));
    assert_eq!(file_for("valkey-8.1"), ("REDIS0010".into(), both));
    assert_eq!(file_for("valkey-9.0"), ("VALKEY080".into(), vec![json]));
    for wrong in ["redis-4.0", "valkey-7.0", "redis-x", "redis", "keydb-6"] {
        assert!(wrong.parse::<RdbTarget>().is_err(), "{wrong}");
    }
}
