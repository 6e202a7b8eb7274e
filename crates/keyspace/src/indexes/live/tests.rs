//! An index within its limits of memory.

use search::{Moment, Part, Request, Round, Wait};

use super::*;
use crate::eviction::tests::{START_MS, run};
use crate::indexes::filling::UNCHECKED_BYTES_MAX;
use crate::indexes::reading::{Overlay, Reading, part_of_draft};
use crate::{IndexLimit, Room};

const ROOM_BYTES: usize = 4 << 20;

/// Hashes of unique words, with a new index that would take many times its room.
fn with_little_room() -> (Keyspace, Arc<LiveIndex>) {
    let keyspace = Keyspace::new(1);
    keyspace.keep_indexes(|| {});
    for key in 0..2_000 {
        let words: Vec<String> = (0..200).map(|word| format!("w{key}x{word}")).collect();
        run(&keyspace, START_MS, &format!("hset d:{key} t {}", words.join(",")));
    }
    let bytes = keyspace.data_bytes() + ROOM_BYTES;
    let limit = IndexLimit { data_bytes: bytes, new_bytes: bytes, ..IndexLimit::default() };
    keyspace.set_index_limit(limit);
    run(&keyspace, START_MS, "ringfort.index put i PREFIX 1 d: SCHEMA t TEXT");
    let index = keyspace.live_indexes().remove(0);
    (keyspace, index)
}

#[test]
fn an_index_exceeds_its_room_by_one_small_step_and_is_not_tried_again_in_vain() {
    let (keyspace, index) = with_little_room();
    while index.catch_up(&keyspace) {}
    let had_bytes = index.pin().failure.as_ref().expect("it does not fit").had_bytes;
    assert!(had_bytes < ROOM_BYTES + QUICK_WEIGHT * BYTES_PER_WEIGHT_MAX, "{had_bytes}");
    run(&keyspace, START_MS, "del d:0");
    assert!(!index.catch_up(&keyspace) && index.statistics().is_too_large());
}

/// A built index with little room in its process, beside 64 MB of other keys.
fn built_with_little_room(schema: &str, evicts: bool) -> (Keyspace, Arc<LiveIndex>) {
    let keyspace = Keyspace::new(1);
    keyspace.keep_indexes(|| {});
    run(&keyspace, START_MS, &format!("set other {}", "x".repeat(64 << 20)));
    run(&keyspace, START_MS, &format!("ringfort.index put i {schema}"));
    let index = keyspace.live_indexes().remove(0);
    while index.catch_up(&keyspace) {}
    let bytes = keyspace.data_bytes() + 4 * ROOM_BYTES;
    let limit = IndexLimit { data_bytes: bytes, new_bytes: bytes, evicts, ..Default::default() };
    keyspace.set_index_limit(IndexLimit { machine_bytes: bytes, ..limit });
    (keyspace, index)
}

fn unique(format: impl Fn(usize) -> String) -> String {
    (0..250_000).map(format).collect::<Vec<_>>().join(",")
}

#[test]
fn one_record_does_not_take_more_than_the_process_has() {
    let hash = format!("hset d t {}", unique(|n| format!("{n:x}")));
    let json = format!("json.set d $ [{}]", unique(|n| (n % 10).to_string()));
    let aliases = String::from_iter((0..9).map(|n| format!(" $ AS n{n} NUMERIC")));
    let vectors = Vec::from_iter((0..20_000).map(|n| format!("[{n}]"))).join(",");
    let vectors = format!("json.set d $ [{vectors}]");
    let graph = "VECTOR HNSW 8 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 M 512";
    for (schema, write, evicts) in [
        ("SCHEMA t TEXT".to_owned(), &hash, false),
        ("SCHEMA t TAG".to_owned(), &hash, false),
        ("SCHEMA t TAG".to_owned(), &hash, true),
        (format!("ON JSON SCHEMA{aliases}"), &json, false),
        (format!("ON JSON SCHEMA $[*] AS v {graph}"), &vectors, false),
    ] {
        let (keyspace, index) = built_with_little_room(&schema, evicts);
        run(&keyspace, START_MS, write);
        let pinned = index.current(&keyspace, true).expect("it may wait");
        let failed = pinned.built.failed.as_ref().expect(&schema);
        assert!(failed.index.bytes() <= 4 * ROOM_BYTES, "{schema}");
        assert_eq!(keyspace.indexes.growing_bytes.load(Ordering::Relaxed), 0);
        drop(pinned);
        assert!(!index.catch_up(&keyspace) && !index.catch_up(&keyspace));
        assert!(index.statistics().is_too_large());
        run(&keyspace, START_MS, "del d");
        while index.catch_up(&keyspace) {}
        assert!(index.is_built(), "{schema}");
    }
}

#[test]
fn many_records_of_one_step_do_not_take_more_than_the_process_has() {
    let (keyspace, index) = built_with_little_room("SCHEMA t TAG", false);
    for key in 0..500 {
        let tags: Vec<String> = (0..500).map(|tag| format!("{key}x{tag}")).collect();
        run(&keyspace, START_MS, &format!("hset d:{key} t {}", tags.join(",")));
    }
    let pinned = index.current(&keyspace, true).expect("it may wait");
    assert!(pinned.built.failed.as_ref().unwrap().index.bytes() <= 4 * ROOM_BYTES);
}

#[test]
fn small_steps_do_not_take_more_than_the_process_has_while_eviction_lags() {
    let (keyspace, index) = built_with_little_room("SCHEMA t TAG", true);
    for key in 0..25 {
        let tags = Vec::from_iter((0..10_000).map(|tag| format!("{key}x{tag}"))).join(",");
        run(&keyspace, START_MS, &format!("hset d:{key} t {tags}"));
        index.catch_up(&keyspace);
        assert!(index.bytes() <= 4 * ROOM_BYTES);
    }
    assert!(index.statistics().is_too_large());
}

#[test]
fn replaced_vectors_count_until_their_graph_has_freed_them() {
    let schema =
        "ON JSON SCHEMA $[*] AS v VECTOR HNSW 8 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 M 512";
    let (keyspace, index) = built_with_little_room(schema, false);
    keyspace.set_index_limit(IndexLimit::default());
    let write_all = |round: usize| {
        for key in 0..10 {
            let vectors = Vec::from_iter((0..1000).map(|n| format!("[{round}{key}{n:03}]")));
            run(&keyspace, START_MS, &format!("json.set d:{key} $ [{}]", vectors.join(",")));
        }
        index.current(&keyspace, true).expect("it may wait").built.failure.is_some()
    };
    assert!(!write_all(1));
    let machine_bytes = keyspace.data_bytes() + 4 * ROOM_BYTES;
    keyspace.set_index_limit(IndexLimit { machine_bytes, ..IndexLimit::default() });
    assert!(write_all(2));
}

/// A built index without a limit, and a written key that would take tens of megabytes in it.
fn before_a_large_record() -> (Keyspace, Arc<LiveIndex>) {
    let (keyspace, index) = built_with_little_room("SCHEMA t TAG", false);
    keyspace.set_index_limit(IndexLimit::default());
    run(&keyspace, START_MS, &format!("hset d t {}", unique(|n| format!("{n:x}"))));
    (keyspace, index)
}

#[test]
fn a_step_stops_when_its_process_becomes_full_or_its_index_is_dropped() {
    type Event = fn(&Keyspace);
    let full: Event = |it| it.set_index_limit(IndexLimit { is_full: true, ..Default::default() });
    let dropped: Event = |it| it.live_indexes()[0].retire(it);
    for (event, stops) in [(full, true), (dropped, true), (|_| {}, false)] {
        let (keyspace, live) = before_a_large_record();
        let record = live.value_now(&keyspace, b"d").map(Stored::whole);
        let mut index = Index::new(live.definition().clone());
        let mut filling = Filling::begin(&keyspace, &live, &index, usize::MAX);
        event(&keyspace);
        filling.put(&mut index, (b"d", slot_of(b"d")), record.as_ref());
        assert_eq!(filling.refused_bytes.is_some(), stops);
        assert_eq!(index.bytes() <= UNCHECKED_BYTES_MAX, stops, "{}", index.bytes());
    }
}

const SEARCH: [&[u8]; 4] = [b"ft.search", b"i", b"*", b"nocontent"];

fn search_within(keyspace: &Keyspace, room: Room) -> search::Result<Part> {
    let (request, round) = (&Request::parse(&SEARCH)?, &Round::default());
    Reading { keyspace, request, round, slots: None, now_ms: START_MS, room, may_wait: true }
        .part(0, &|_| true)
}

#[test]
fn a_search_indexes_later_keys_for_itself_only_within_its_room() {
    let (keyspace, index) = before_a_large_record();
    let _other_query = index.pin();
    assert_eq!(search_within(&keyspace, Room::of(ROOM_BYTES)).err(), Some(Error::TooLarge));
    assert!(search_within(&keyspace, Room::of(1 << 30)).is_ok_and(|it| it.waits().is_none()));
}

#[test]
fn searches_wait_for_earlier_ones_once_they_have_indexed_later_keys_for_long() {
    let (keyspace, index) = before_a_large_record();
    let (other_query, waits) =
        (index.pin(), || search_within(&keyspace, Room::of(1 << 30)).unwrap().waits());
    assert_eq!(waits(), None);
    assert!((0..50).any(|_| matches!(waits(), Some(Wait::Building(_)))));
    drop(other_query);
    assert_eq!((waits(), index.statistics().documents), (None, 1));
}

/// The reply to a round of a transaction that has written nothing.
fn on_draft(keyspace: &Keyspace, moment: Moment, command: &[&[u8]]) -> resp::Reply<'static> {
    let (own, mut round) = (Keyspace::new(1), Round::default());
    own.edit_catalog(|it| it.clone_from(&keyspace.catalog()));
    round.moment = moment;
    let (round, overlay) =
        (round.encode(), Overlay { keyspace: &own, db: 0, base: Some((0, vec![])) });
    let args = [&[b"ringfort.search-all", &round[..]], command].concat();
    part_of_draft(keyspace, &overlay, &args, START_MS).0
}

#[test]
fn a_search_in_a_transaction_is_put_off_instead_of_indexing_many_later_keys() {
    let (keyspace, index) = before_a_large_record();
    let _other_query = index.pin();
    assert_eq!(on_draft(&keyspace, Moment::Briefly, &SEARCH), Error::TooLong.into());
    assert!(index.notes.lock().bypassing.is_zero());
}

#[test]
fn the_kept_moments_have_a_limit_together() {
    let (keyspace, index) = before_a_large_record();
    keyspace.set_index_limit(IndexLimit { copies_bytes: 100 << 10, ..IndexLimit::default() });
    let (_other_query, is_done) = (index.pin(), |moment| {
        !matches!(on_draft(&keyspace, moment, &SEARCH), resp::Reply::Error(_))
    });
    let kept = (0..100).take_while(|number| is_done(Moment::Keep(*number))).count();
    assert!((2..10).contains(&kept), "{kept}");
    assert!(is_done(Moment::Release(0)) && is_done(Moment::Keep(100)));
}

#[test]
fn overlapping_indexes_scan_slots_again_instead_of_copying_too_many_keys() {
    const COPIES_BYTES: usize = 64 << 10;
    let keyspace = Keyspace::new(1);
    keyspace.keep_indexes(|| {});
    keyspace.set_index_limit(IndexLimit { copies_bytes: COPIES_BYTES, ..IndexLimit::default() });
    (0..5).for_each(|n| run(&keyspace, START_MS, &format!("ringfort.index put {n} SCHEMA t TAG")));
    let indexes = keyspace.live_indexes();
    let documents = || {
        indexes.iter().for_each(|index| while index.catch_up(&keyspace) {});
        assert_eq!(keyspace.indexes.copied_bytes.load(Ordering::Relaxed), 0);
        Vec::from_iter(indexes.iter().map(|index| index.statistics().documents))
    };
    let noted = || Vec::from_iter(indexes.iter().map(|it| it.notes.lock().changed.len()));
    assert_eq!(documents(), [0; 5]);
    (0..2000).for_each(|key| run(&keyspace, START_MS, &format!("hset d:{key} t a")));
    assert!(noted()[0] == 2000 && noted()[1..].iter().sum::<usize>() < COPIES_BYTES / 96);
    assert_eq!(documents(), [2000; 5]);
    (0..1500).for_each(|key| run(&keyspace, START_MS, &format!("del d:{key}")));
    assert_eq!(documents(), [500; 5]);

    // Small entries never get that far.
    for key in 0..1500 {
        run(&keyspace, START_MS, &format!("hset d:{key} t a"));
        keyspace.relieve_indexes();
        assert!(!indexes.iter().any(|index| index.has_replaced_slots()));
    }
}

#[test]
fn the_name_of_a_key_counts_before_it_is_copied() {
    let (keyspace, index) = built_with_little_room("SCHEMA t TAG", false);
    let name = "k".repeat(5 * ROOM_BYTES);
    run(&keyspace, START_MS, &format!("hset {name} t a"));
    let pinned = index.current(&keyspace, true).expect("it may wait");
    assert_eq!(pinned.built.failed.as_ref().unwrap().index.bytes(), 0);
    assert!(pinned.built.failure.as_ref().unwrap().large_key.is_none());
}

#[test]
fn a_thread_for_which_others_wait_does_not_index_a_large_record() {
    let (keyspace, index) = built_with_little_room("SCHEMA t TAG", false);
    run(&keyspace, START_MS, "hset d t small");
    assert!(index.current(&keyspace, false).is_some());
    run(&keyspace, START_MS, &format!("hset d t {}", unique(|_| "a".into())));
    assert!(index.current(&keyspace, false).is_none());
}

#[test]
fn an_index_that_failed_during_a_replay_may_fill_its_shard_as_it_did_before() {
    let (keyspace, index) = with_little_room();
    let limit = IndexLimit { started_ms: START_MS + 1, ..keyspace.indexes.limit() };
    keyspace.set_index_limit(IndexLimit { new_bytes: 0, ..limit });
    while index.catch_up(&keyspace) {}
    assert!(index.statistics().is_too_large());
    (10..2_000).for_each(|key| run(&keyspace, START_MS + 1, &format!("del d:{key}")));
    while index.catch_up(&keyspace) {}
    assert_eq!(index.statistics().documents, 10);
}

#[test]
fn an_index_that_is_being_built_is_described_during_a_step() {
    let (keyspace, index) = with_little_room();
    keyspace.set_index_limit(IndexLimit::default());
    index.step(&keyspace, Arc::get_mut(&mut index.built.lock()).unwrap(), QUICK_WEIGHT);
    let _step = index.built.lock();
    let request = &Request::parse(&[b"ft.info", b"i"]).unwrap();
    let (now_ms, protocol) = (START_MS, resp::Protocol::Resp2);
    let info = crate::QuickSearch { db: 0, request, now_ms, protocol, may_read: &|_| true };
    let reply = keyspace.search_quickly(&info);
    assert!(!matches!(reply, None | Some(resp::Reply::Error(_))), "{reply:?}");
}

#[test]
fn only_the_background_task_frees_an_index_that_has_failed() {
    let (keyspace, index) = with_little_room();
    while !index.statistics().is_too_large() {
        index.current(&keyspace, true);
    }
    let users = || Arc::strong_count(index.definition());
    let with_failed = users();
    index.catch_up(&keyspace);
    assert!(users() < with_failed);
}
