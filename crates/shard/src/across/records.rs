//! The records of transactions across shards that wait for an entry.

use keyspace::entry::RecordReader;
use parking_lot::Mutex;
use proto::transaction::record::Kind;
use proto::transaction::{Forget, Record};
use tokio::sync::oneshot;
use transaction::BatchId;

/// Records of one entry, unless a single one is larger.
const ENTRY_BYTES_MAX: usize = 16 << 20;

/// What became of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    Applied,
    /// It is in no entry that runs.
    Never,
    Unknown,
}

/// A record with the step that waits for it.
pub(crate) struct Queued {
    pub(crate) batch: BatchId,
    pub(crate) record: Kind,
    /// The only term in which it may be applied.
    pub(crate) term: u64,
    /// The time that its entry should have at least.
    pub(crate) not_before_ms: u64,
    pub(crate) stored: Option<oneshot::Sender<Stored>>,
}

impl Queued {
    /// As an entry has it.
    pub(crate) fn for_entry(&self) -> Record {
        Record { id: Some(self.batch.into()), kind: Some(self.record.clone()) }
    }

    /// Whether its session ends with it.
    pub(crate) fn ends_session(&self) -> bool {
        matches!(self.record, Kind::Prepared(_) | Kind::Committed(_))
    }

    pub(crate) fn answer(self, stored: Stored) {
        // An error means that the step has given up.
        let _ = self.stored.map(|step| step.send(stored));
    }
}

/// See the module's documentation. Bounded by the sessions, the prepared batches and the outcomes.
#[derive(Default)]
pub(crate) struct Records {
    queued: Mutex<Vec<Queued>>,
}

impl Records {
    pub(crate) fn push(&self, queued: Queued) {
        self.queued.lock().push(queued);
    }

    /// Takes a batch's records back, as far as they are in no entry yet.
    pub(crate) fn withdraw(&self, id: BatchId) -> Vec<Queued> {
        self.queued.lock().extract_if(.., |queued| queued.batch == id).collect()
    }

    /// Queues the records that forget outcomes.
    pub(crate) fn forget(&self, ids: &[BatchId], term: u64) {
        let forget = |&batch: &BatchId| {
            let record = Kind::Forgotten(Forget {});
            Queued { batch, record, term, not_before_ms: 0, stored: None }
        };
        self.queued.lock().extend(ids.iter().map(forget));
    }

    /// Takes the records for an entry that has room for `room_bytes`.
    pub(crate) fn take(&self, room_bytes: usize) -> Vec<Queued> {
        let (mut queued, mut bytes) = (self.queued.lock(), 0);
        let fits = |next: &&Queued| {
            let is_first = bytes == 0;
            bytes += next.record.encoded_len();
            bytes <= room_bytes && (is_first || bytes <= ENTRY_BYTES_MAX)
        };
        let count = queued.iter().take_while(fits).count();
        queued.drain(..count).collect()
    }

    /// Drops all of them, since this node does not lead.
    pub(crate) fn clear(&self) -> Vec<Queued> {
        std::mem::take(&mut *self.queued.lock())
    }
}

/// Calls `look` with the keys that records name.
pub fn each_key(records: &[u8], look: &mut dyn FnMut(u8, &[u8])) {
    let mut records = RecordReader::new(records);
    while let Ok(Some(record)) = records.next_record() {
        record.each_command(&mut |db, args| {
            let Some(command) = keyspace::lookup(args) else { return };
            // Malformed key arguments name no key.
            let _ = command.spec.key_indexes(args, &mut |index| look(db, args[index]));
        });
    }
}
