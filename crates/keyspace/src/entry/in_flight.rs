//! The entries that a leader has proposed and that have not come back, and which keys they may change.

use bytes::Bytes;

use super::{EntryReader, EntryWriter, Record, RecordReader};
use crate::command::{Args, Flags, lookup};

/// Payloads in the order of the log. The first ones may be applied already.
#[derive(Clone, Debug, Default)]
pub struct EntriesInFlight(pub Vec<Bytes>);

impl EntriesInFlight {
    /// Each entry's header and records.
    pub(crate) fn readers(&self) -> impl Iterator<Item = EntryReader<'_>> {
        self.0.iter().map(|payload| EntryReader::new(payload).expect("this process wrote it"))
    }

    /// The latest time of an entry; 0 if there is none.
    pub fn now_ms(&self) -> u64 {
        self.readers().map(|entry| entry.clock().now_ms).max().unwrap_or(0)
    }

    /// Whether one of the entries may change a key for which `is_wanted` holds.
    pub fn may_change(&self, is_wanted: &dyn Fn(u8, &[u8]) -> bool) -> bool {
        self.readers().any(|entry| {
            let mut is_named = false;
            !entry.records().each_key(&mut |db, key| is_named |= is_wanted(db, key)) || is_named
        })
    }

    /// Whether one of the entries may change a key that a transaction among `records` watches.
    pub fn may_change_watched(&self, records: &EntryWriter) -> bool {
        let mut watched = Vec::new();
        let mut records = records.reader();
        while let Ok(Some(record)) = records.next_record() {
            if let Record::Transaction { watched: keys, .. } = record {
                watched.extend(keys);
            }
        }
        watched.sort_unstable();
        !watched.is_empty() && self.may_change(&|db, key| watched.binary_search(&(db, key)).is_ok())
    }
}

impl RecordReader<'_> {
    /// Calls `look` with the keys that the records name. Returns whether they change nothing else.
    pub(crate) fn each_key(mut self, look: &mut dyn FnMut(u8, &[u8])) -> bool {
        let mut is_all = true;
        while let Ok(Some(record)) = self.next_record() {
            match record {
                Record::Command { db, args } | Record::Waiter { db, args, .. } => {
                    is_all &= each_key(db, &args, look);
                }
                Record::Transaction { commands, .. } | Record::Effects { commands, .. } => {
                    commands.iter().for_each(|(db, args)| is_all &= each_key(*db, args, look));
                }
                Record::Ready { .. } => {}
            }
        }
        is_all
    }
}

/// The same for one command.
fn each_key(db: u8, args: Args<'_>, look: &mut dyn FnMut(u8, &[u8])) -> bool {
    const REACHES_FURTHER: [Flags; 4] =
        [Flags::KEYLESS_DATA, Flags::PATTERN_KEYS, Flags::OTHER_DB, Flags::KEPT_REPLIES];
    let Some(command) = lookup(args) else { return false };
    let spec = &command.spec;
    let mut has_keys = false;
    // Malformed key arguments name no key.
    let _ = spec.key_indexes(args, &mut |index| {
        has_keys = true;
        look(db, args[index]);
    });
    let changes_no_data = !command.run.writes() || spec.flags.has(Flags::CHANGES_NO_DATA);
    (has_keys || changes_no_data) && !REACHES_FURTHER.into_iter().any(|flag| spec.flags.has(flag))
}
