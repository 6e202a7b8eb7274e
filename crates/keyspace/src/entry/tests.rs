//! Entries are read as they were written.

use proptest::prelude::*;

use super::*;

const ORIGIN: Origin = Origin { boot: 7, batch: 9 };
const CLOCK: Clock = Clock { now_ms: 1_700_000_000_000, seed: u64::MAX };

type Args = Vec<Vec<u8>>;

fn slices(args: &Args) -> Vec<&[u8]> {
    args.iter().map(Vec::as_slice).collect()
}

fn args() -> impl Strategy<Value = Args> {
    prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 1..12)
}

proptest! {
    #[test]
    fn records_are_read_back_as_written(
        commands in prop::collection::vec((0..16_u8, args()), 0..8),
        watched in prop::collection::vec((0..16_u8, prop::collection::vec(any::<u8>(), 0..9)), 0..4),
        term: u64,
    ) {
        let mut first = EntryWriter::default();
        for (db, args) in &commands {
            first.command(*db, &slices(args));
        }
        let mut blocked = EntryWriter::default();
        blocked.command(3, &[b"blpop", b"k", b"0"]);
        let mut writer = EntryWriter::default();
        writer.waiter(term, &blocked);
        writer.ready(3, b"k");
        writer.append(&first);
        let queued: Vec<(u8, Vec<&[u8]>)> =
            commands.iter().map(|(db, args)| (*db, slices(args))).collect();
        writer.transaction(
            term,
            watched.iter().map(|(db, key)| (*db, &key[..])),
            queued.iter().map(|(db, args)| (*db, &args[..])),
        );
        prop_assert_eq!(writer.records(), commands.len() + 3);
        let copy = EntryWriter::from_raw(writer.raw()).unwrap();
        prop_assert_eq!(copy.records(), writer.records());
        let payload = writer.finish(ORIGIN, CLOCK);
        prop_assert_eq!(writer.bytes(), 0);

        let reader = EntryReader::new(&payload).unwrap();
        prop_assert_eq!(reader.origin(), ORIGIN);
        prop_assert_eq!(reader.clock().now_ms, CLOCK.now_ms);
        prop_assert_eq!(reader.clock().seed, CLOCK.seed);
        prop_assert_eq!(reader.has_watched(), !watched.is_empty());
        let mut records = reader.records();
        prop_assert!(records.next_is_about_waiters());
        let args = [&b"blpop"[..], b"k", b"0"][..].into();
        let waiter = records.next_record().unwrap();
        prop_assert_eq!(waiter, Some(Record::Waiter { waiter: term, db: 3, args }));
        prop_assert!(records.next_is_about_waiters());
        let ready = records.next_record().unwrap();
        prop_assert_eq!(ready, Some(Record::Ready { db: 3, key: b"k" }));
        prop_assert!(!records.next_is_about_waiters());
        for (db, args) in &commands {
            let args = slices(args).into();
            let record = records.next_record().unwrap();
            prop_assert_eq!(record, Some(Record::Command { db: *db, args }));
        }
        let transaction = records.next_record().unwrap();
        prop_assert_eq!(transaction, Some(Record::Transaction {
            term,
            watched: watched.iter().map(|(db, key)| (*db, &key[..])).collect(),
            commands: queued.into_iter().map(|(db, args)| (db, args.into())).collect(),
        }));
        prop_assert_eq!(records.next_record().unwrap(), None);
    }

    #[test]
    fn skipping_a_command_returns_its_database_and_key(
        commands in prop::collection::vec((0..16_u8, args()), 1..8),
    ) {
        let mut writer = EntryWriter::default();
        for (db, args) in &commands {
            writer.command(*db, &slices(args));
        }
        writer.ready(0, b"k");
        let mut reader = writer.reader();
        for (db, args) in &commands {
            let key = args.get(1).map_or(&b""[..], Vec::as_slice);
            prop_assert_eq!(reader.skip_command(), Some((*db, key)));
        }
        prop_assert_eq!(reader.skip_command(), None);
        prop_assert!(reader.next_is_about_waiters(), "a failed skip must not advance the reader");
    }

    #[test]
    fn decoding_garbage_never_panics(
        mut bytes in prop::collection::vec(any::<u8>(), 0..300),
        tag in 1..5_u8,
    ) {
        if let Some(first) = bytes.first_mut() {
            *first = tag;
        }
        let mut reader = RecordReader { rest: &bytes };
        while let Ok(Some(_)) = reader.next_record() {}
        // The same bytes as a whole payload.
        let _ = EntryReader::new(&bytes);
    }

    #[test]
    fn a_payload_cut_short_is_refused(args in args(), cut in 1..20_usize) {
        let mut writer = EntryWriter::default();
        writer.command(0, &slices(&args));
        let payload = writer.finish(ORIGIN, CLOCK);
        let cut = &payload[..payload.len() - cut.min(payload.len() - HEADER_BYTES - 1)];
        let mut records = EntryReader::new(cut).unwrap().records();
        prop_assert!(records.next_record().is_err());
    }
}

#[test]
fn records_that_were_taken_can_be_restored() {
    let mut first = EntryWriter::default();
    first.command(3, &[b"set", b"k", b"v"]);
    let records = first.raw().to_vec();
    let mut writer = EntryWriter::default();
    writer.take(&mut first);
    assert_eq!((first.records(), first.bytes(), writer.records()), (1, 0, 1));
    let growth = GrowthLimits { max: Some(-7), ceiling: Some(9) };
    let payload = writer.finish_with(ORIGIN, CLOCK, Trailer { growth, follows: Some(3) });
    let reader = EntryReader::new(&payload).unwrap();
    assert_eq!((reader.records, reader.growth_limits()), (&records[..], growth));
    first.restore(&payload);
    assert_eq!((first.records(), first.raw()), (1, &records[..]));
    // It can become a payload again.
    assert_eq!(first.finish_with(ORIGIN, CLOCK, Trailer { growth, follows: Some(3) }), payload);
}

#[test]
fn a_huge_declared_count_allocates_nothing() {
    let bytes = [TAG_COMMAND, 0, 0xFF, 0xFF, 0xFF, 0xFF, 0x0F];
    let mut reader = RecordReader { rest: &bytes };
    assert_eq!(reader.next_record(), Err(BadEntry("cut short")));
}
