//! A target in memory, which applies events and is compared with the source.

use std::time::{SystemTime, UNIX_EPOCH};

use keyspace::{Call, Clock, Keyspace, NoObserver, Record, lookup};
use redis_source::compare::{Extent, KeyReader, ValueComparison};
use redis_source::{Endpoint, Event, Position, SourceReader};
use resp::Reply;

const DATABASES: u8 = 16;

pub(crate) struct Target {
    keyspace: Keyspace,
    /// How many snapshots have begun.
    pub(crate) snapshots: u32,
    /// Up to where it has everything.
    pub(crate) position: Position,
}

impl Target {
    pub(crate) fn new() -> Target {
        let (keyspace, position) = (Keyspace::new(DATABASES), Position::default());
        Target { keyspace, snapshots: 0, position }
    }

    /// Applies events until a condition holds, and no snapshot is incomplete.
    pub(crate) async fn follow(
        &mut self,
        follower: &mut SourceReader,
        is_enough: impl Fn(&Target) -> bool,
    ) {
        let mut is_whole = true;
        while !is_whole || !is_enough(self) {
            let (event, position) = follower.next().await.unwrap();
            match event {
                Event::SnapshotStarted { .. } => {
                    self.keyspace.clear();
                    self.snapshots += 1;
                    is_whole = false;
                }
                Event::SnapshotEnded => is_whole = true,
                Event::Record(record) => self.restore(record),
                Event::Commands(commands) => {
                    for command in commands {
                        let args: Vec<&[u8]> = command.args.iter().map(|arg| &arg[..]).collect();
                        self.run(command.database, &args);
                    }
                }
            }
            if is_whole {
                follower.stored(&position);
                self.position = position;
            }
        }
    }

    fn restore(&self, record: Record<'_>) {
        let Record::Key { database, key, expires_at_ms, payload } = record else {
            panic!("{record:?} is no key");
        };
        let expires = expires_at_ms.unwrap_or(0).to_string();
        let args: [&[u8]; 6] =
            [b"RESTORE", &key, expires.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
        self.run(database as u32, &args);
    }

    fn run(&self, database: u32, args: &[&[u8]]) -> Reply<'static> {
        let command = lookup(args).unwrap();
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let call = Call { command, args, db: database as u8 };
        let mut result = Reply::Null;
        self.keyspace.write(&[call], Clock { now_ms, seed: 1 }, &mut NoObserver, &mut |reply| {
            assert!(!matches!(reply, Reply::Error(_)), "{args:?}: {reply:?}");
            result = reply.into_owned();
        });
        result
    }

    /// Panics unless it has the same keys and values as the source.
    pub(crate) async fn expect_equal(&self, endpoint: &Endpoint) {
        let mut keys = KeyReader::connect(endpoint, Extent::All).await.unwrap();
        let values = ValueComparison::default();
        let mut count = 0;
        while let Some(batch) = keys.next().await.unwrap() {
            for entry in batch {
                let name = &entry.key[..];
                let Reply::Bulk(own) = self.run(entry.database, &[b"DUMP", name]) else {
                    panic!("{:?} is missing", entry.key);
                };
                assert_eq!(values.is_same(&own, &entry.payload), Some(true), "{:?}", entry.key);
                let expires = entry.expires_at_ms.map_or(-1, |time| time as i64);
                let own = self.run(entry.database, &[b"PEXPIRETIME", name]);
                assert_eq!(own, Reply::Integer(expires), "{:?}", entry.key);
                count += 1;
            }
        }
        let own: usize = (0..DATABASES).map(|database| self.keyspace.len(database)).sum();
        assert_eq!(own, count, "keys");
    }
}
