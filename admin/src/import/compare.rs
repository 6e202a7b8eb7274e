//! Compares the copy with the source, key by key, and copies again what differs. The source must be paused.

use std::collections::BTreeMap;

use bytes::Bytes;
use follow::compare::{Entry, Extent, KeyReader, ValueComparison};
use follow::{Endpoint, FollowError};
use keyspace::slot::slot_of;

use super::across;
use super::plan::SlotCommand;
use super::target::Target;

/// Names of keys that are reported.
const SHOWN_MAX: usize = 10;

/// What a comparison found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    pub(super) keys: u64,
    /// Keys that were missing or different, and were copied again.
    pub(super) repaired: u64,
    /// The names of the first of them.
    pub(super) names: Vec<String>,
}

impl Comparison {
    /// Adds the result of another master.
    pub(super) fn add(&mut self, other: Comparison) {
        self.keys += other.keys;
        self.repaired += other.repaired;
        self.names.extend(other.names);
        self.names.truncate(SHOWN_MAX);
    }
}

/// Compares keys, one batch after the other.
pub(super) struct Comparer {
    reader: KeyReader,
    values: ValueComparison,
    pub(super) found: Comparison,
}

impl Comparer {
    pub(super) async fn start(
        endpoint: &Endpoint,
        extent: Extent,
    ) -> Result<Comparer, FollowError> {
        let reader = KeyReader::connect(endpoint, extent).await?;
        Ok(Comparer { reader, values: ValueComparison::default(), found: Comparison::default() })
    }

    /// Compares the next batch. Returns the commands that repair the copy; `None`: there are no more keys.
    pub(super) async fn next(
        &mut self,
        target: &Target,
        now_ms: u64,
    ) -> Result<Option<Vec<SlotCommand>>, String> {
        let batch = self.reader.next().await.map_err(|error| error.to_string())?;
        let Some(batch) = batch else { return Ok(None) };
        let mut by_database: BTreeMap<u32, Vec<Entry>> = BTreeMap::new();
        for entry in batch {
            by_database.entry(entry.database).or_default().push(entry);
        }
        let mut repairs = Vec::new();
        for (database, entries) in by_database {
            let database = u8::try_from(database).map_err(|_| "an unknown database".to_owned())?;
            let keys: Vec<&[u8]> = entries.iter().map(|entry| &entry.key[..]).collect();
            let copies = across::fetch(target, database, &keys, now_ms).await?;
            self.found.keys += entries.len() as u64;
            for (entry, copy) in entries.iter().zip(copies) {
                if !is_same(&self.values, entry, copy.as_ref()) {
                    self.found.repaired += 1;
                    if self.found.names.len() < SHOWN_MAX {
                        self.found.names.push(entry.key.escape_ascii().to_string());
                    }
                    repairs.push(repair(entry, database));
                }
            }
        }
        Ok(Some(repairs))
    }
}

fn is_same(values: &ValueComparison, entry: &Entry, copy: Option<&across::Copy>) -> bool {
    copy.is_some_and(|(payload, expires_at_ms)| {
        *expires_at_ms == entry.expires_at_ms.unwrap_or(0)
            && values.is_same(&entry.payload, payload) == Some(true)
    })
}

fn repair(entry: &Entry, database: u8) -> SlotCommand {
    let args = across::restore(&entry.key, entry.expires_at_ms.unwrap_or(0), &entry.payload);
    let args = args.into_iter().map(Bytes::from).collect();
    SlotCommand { slot: slot_of(&entry.key), database, databases: Vec::new(), args }
}
