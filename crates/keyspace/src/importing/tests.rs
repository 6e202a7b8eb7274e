use resp::Reply;

use super::*;
use crate::keyspace::{Clock, Keyspace, NoObserver};

const NOW_MS: u64 = 1_700_000_000_000;

fn run_at(keyspace: &Keyspace, now_ms: u64, db: u8, args: &[Vec<u8>]) -> Reply<'static> {
    let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let call = Call { command: lookup(&args).unwrap(), args: &args, db };
    let mut answer = Reply::Null;
    let clock = Clock { now_ms, seed: now_ms };
    keyspace.write(&[call], clock, &mut NoObserver, &mut |reply| answer = reply.into_owned());
    answer
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

/// Imports commands about keys in the slot of `a`, with the first one's number and the source's time.
fn import_at(keyspace: &Keyspace, first: u64, now_ms: u64, lines: &[&str]) -> Reply<'static> {
    let mut commands = ImportedCommands::new(1, now_ms);
    for (number, line) in (first..).zip(lines) {
        commands.push(number, &words(line));
    }
    run_at(keyspace, NOW_MS, 0, &commands.into_args(slot_of(b"a"), &[1]))
}

fn import(keyspace: &Keyspace, number: u64, lines: &[&str]) -> Reply<'static> {
    import_at(keyspace, number, NOW_MS, lines)
}

fn get(keyspace: &Keyspace, line: &str) -> Reply<'static> {
    run_at(keyspace, NOW_MS, 0, &words(line))
}

fn numbers(numbers: &[i64]) -> Reply<'static> {
    Reply::Array(numbers.iter().copied().map(Reply::Integer).collect())
}

#[test]
fn commands_that_are_sent_again_run_once() {
    let keyspace = Keyspace::new(2);
    let skipped = |count| vec![Reply::Null; count];
    assert_eq!(import(&keyspace, 5, &["incr a", "incr a"]), numbers(&[1, 2]));
    assert_eq!(import(&keyspace, 5, &["incr a", "incr a"]), Reply::Array(skipped(2)));
    // Another importer continues, with more commands in one request.
    let expected = [skipped(2), vec![Reply::Integer(3)]].concat();
    assert_eq!(import(&keyspace, 5, &["incr a"; 3]), Reply::Array(expected));
    // Without a number they only read.
    assert_eq!(import(&keyspace, 0, &["strlen a"]), numbers(&[1]));
}

#[test]
fn a_key_that_expires_while_its_source_is_behind_can_get_more_time_there() {
    let keyspace = Keyspace::new(2);
    let soon = format!("set a 1 pxat {}", NOW_MS - 10);
    import_at(&keyspace, 1, NOW_MS - 1_000, &[&soon]);
    assert_eq!(get(&keyspace, "get a"), Reply::Null, "clients do not see it");
    let mut found = Vec::new();
    keyspace.expired(NOW_MS, 10, &|_| true, &mut found);
    assert_eq!(found, [], "the leader does not delete it");
    import_at(&keyspace, 2, NOW_MS - 999, &["incr a", "persist a"]);
    assert_eq!(get(&keyspace, "incr a"), Reply::Integer(3));

    import_at(&keyspace, 4, NOW_MS - 998, &[&soon]);
    run_at(&keyspace, NOW_MS, 0, &end_import_args(slot_of(b"a")));
    keyspace.expired(NOW_MS, 10, &|_| true, &mut found);
    assert_eq!(found.len(), 1, "after the import it expires as usual");
}

#[test]
fn a_new_snapshot_empties_the_slot_in_every_database_that_is_named() {
    let keyspace = Keyspace::new(2);
    import(&keyspace, 1, &["set a 1", "set {a}b 1", "move {a}b 1"]);
    run_at(&keyspace, NOW_MS, 0, &words("set other 1"));
    assert_eq!((keyspace.len(0), keyspace.len(1)), (2, 1));
    import(&keyspace, 4, &["flushdb"]);
    assert_eq!((keyspace.len(0), keyspace.len(1)), (1, 1), "only this slot of this database");
    import(&keyspace, 5, &["set a 1", "flushall"]);
    assert_eq!((keyspace.len(0), keyspace.len(1)), (1, 0), "this slot of the locked databases");
}

#[test]
fn nothing_runs_if_a_key_is_in_another_slot() {
    let keyspace = Keyspace::new(2);
    let refused = import(&keyspace, 1, &["set a 1", "set b 1"]);
    assert_eq!(refused, Reply::error("ERR imported commands: a key of another slot"));
    assert!(keyspace.is_empty(0));
    assert_eq!(import(&keyspace, 1, &["set a 1"]), Reply::Array(vec![Reply::OK]));
}

#[test]
fn commands_about_other_things_than_keys_are_refused() {
    let keyspace = Keyspace::new(2);
    let Reply::Array(replies) = import(&keyspace, 1, &["nope", "keys *", "ringfort.time", "get"])
    else {
        panic!("an array")
    };
    assert!(replies.iter().all(|reply| matches!(reply, Reply::Error(_))), "{replies:?}");
}

#[test]
fn notes_are_kept_beside_the_position_until_the_import_ends() {
    let (keyspace, slot) = (Keyspace::new(1), slot_of(b"a"));
    let notes = |notes| run_at(&keyspace, NOW_MS, 0, &import_notes_args(slot, notes));
    assert_eq!(notes(Some(b"00000002second")), Reply::Null);
    assert_eq!(notes(Some(b"00000001first")), Reply::Bulk(b"00000002second".into()));
    assert_eq!(notes(None), Reply::Bulk(b"00000002second".into()));
    assert_eq!(run_at(&keyspace, NOW_MS, 0, &end_import_args(slot)), Reply::Integer(1));
    assert_eq!(notes(None), Reply::Null);
}
