//! The step Await: tells a coordinator when a blocking command on one key would find something. It is only a hint, so
//! it needs neither locks nor a lease.

use std::sync::Arc;
use std::time::Duration;

use keyspace::across::Reach;
use keyspace::entry::{EntryWriter, Record, RecordReader};
use keyspace::{Args, Call, Clock, DATABASES_MAX};
use proto::transaction::{Answer, Status};
use tokio::time::{Instant, timeout_at};

use crate::blocked::Keys;
use crate::shard::Shard;
use crate::watch::{WatchFlag, WatchedKey};

/// The longest wait. Then the coordinator asks again, if it still has clients for it.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A watch that ends when it is dropped.
struct Watching<'a>(&'a Shard, &'a [WatchedKey], Arc<WatchFlag>);

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        self.0.unwatch(self.1, &self.2);
    }
}

impl Shard {
    pub(super) async fn await_data(
        &self,
        record: &[u8],
        answer: &mut Answer,
    ) -> Result<(), Status> {
        let Ok(Some(Record::Command { db, args })) = RecordReader::new(record).next_record() else {
            return Err(Status::Unavailable);
        };
        let command = keyspace::lookup(&args).filter(|command| command.spec.accepts(args.len()));
        let command = command.filter(|_| db < DATABASES_MAX).ok_or(Status::Unavailable)?;
        let keys: Vec<WatchedKey> =
            Keys::of(command, &args).awaited.iter().map(|key| (db, key.to_vec())).collect();
        let (reach, deadline) =
            (Reach::of_records(RecordReader::new(record)), Instant::now() + WAIT_MAX);
        loop {
            let watching = Watching(self, &keys, Arc::default());
            self.watch(&keys, &watching.2);
            if !reach.keys.iter().all(|key| self.gate().serves(key.slot())) {
                return Err(Status::Moved);
            }
            if self.finds(db, &args)? {
                return Ok(());
            }
            if let Some(later) = self.keyspace.later(&Call { command, args: &args, db }) {
                let mut record = EntryWriter::default();
                record.command(db, &later.iter().map(Vec::as_slice).collect::<Vec<_>>());
                answer.replies = record.raw().to_vec().into();
                return Err(Status::Pending);
            }
            timeout_at(deadline, watching.2.until_set()).await.map_err(|_| Status::Pending)?;
        }
    }

    fn finds(&self, db: u8, args: Args<'_>) -> Result<bool, Status> {
        let mut draft = self.across.sessions.draft(&self.keyspace);
        draft.begin(Clock { now_ms: self.now_ms(), seed: 1 }, None);
        let finds = draft.finds(db, args);
        self.across.sessions.recycle(Some(draft));
        finds.map_err(|_| Status::Unavailable)
    }
}
