//! Finds out when a blocking command on one key would find something, for clients that block on several shards. It is
//! only a hint, so it needs neither locks nor a lease.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyspace::across::Reach;
use keyspace::entry::{EntryWriter, Record, RecordReader};
use keyspace::{Args, Call, Clock, DATABASES_MAX};
use proto::transaction::Status;
use tokio::time::{Instant, timeout_at};

use crate::blocked::Keys;
use crate::shard::Shard;
use crate::watch::{WatchFlag, WatchedKey};

/// The longest wait. Then the coordinator asks again, if it still has clients for it.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How a wait has ended.
pub enum Awaited {
    /// So many clients would find something.
    Clients(u32),
    /// This record has to replace the probe, whose `$` means another id from now on.
    Later(Bytes),
}

/// A watch that ends when it is dropped.
struct Watching<'a>(&'a Shard, &'a [WatchedKey], Arc<WatchFlag>);

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        self.0.unwatch(self.1, &self.2);
    }
}

impl Shard {
    /// Waits until the probe in `record` finds something for some of the `clients`. `PENDING`: not for a while.
    pub async fn await_data(
        &self,
        record: &[u8],
        clients: impl Fn() -> u32,
    ) -> Result<Awaited, Status> {
        let Ok(Some(Record::Command { db, args })) = RecordReader::new(record).next_record() else {
            return Err(Status::Unavailable);
        };
        let command = keyspace::lookup(&args).filter(|command| command.spec.accepts(args.len()));
        let command = command.filter(|_| db < DATABASES_MAX).ok_or(Status::Unavailable)?;
        let keys: Vec<WatchedKey> =
            Keys::of(command, &args).awaited.iter().map(|key| (db, key.to_vec())).collect();
        let (reach, deadline) =
            (Reach::of_records(RecordReader::new(record)), Instant::now() + WAIT_MAX);
        let mut has_changed = false;
        loop {
            let watching = Watching(self, &keys, Arc::default());
            self.watch(&keys, &watching.2);
            if !reach.keys.iter().all(|key| self.gate().serves(key.slot())) {
                return Err(Status::Moved);
            }
            if let served @ 1.. = self.serves(db, &args, clients().max(1))? {
                self.across.passed_over.found_something(&reach.keys);
                return Ok(Awaited::Clients(served));
            }
            self.across.passed_over.found_nothing(&reach.keys, has_changed && command.run.writes());
            if let Some(later) = self.keyspace.later(&Call { command, args: &args, db }) {
                let mut record = EntryWriter::default();
                record.command(db, &later.iter().map(Vec::as_slice).collect::<Vec<_>>());
                return Ok(Awaited::Later(record.raw().to_vec().into()));
            }
            timeout_at(deadline, watching.2.until_set()).await.map_err(|_| Status::Pending)?;
            has_changed = true;
        }
    }

    fn serves(&self, db: u8, args: Args<'_>, clients: u32) -> Result<u32, Status> {
        let mut draft = self.across.drafts.take(&self.keyspace);
        draft.begin(Clock { now_ms: self.now_ms(), seed: 1 }, None);
        let served = draft.serves(db, args, clients);
        self.across.drafts.recycle(draft);
        served.map_err(|_| Status::Unavailable)
    }
}
