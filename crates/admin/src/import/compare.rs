//! Compares the copy with the source, key by key and both ways. The source must be paused.

use std::collections::BTreeMap;

use redis_source::compare::{Entry, Extent, KeyReader, ValueComparison};
use redis_source::{Endpoint, Keys, SourceError};

use super::dumps;
use super::feed::KeyCopy;
use super::target::Target;
use crate::error::{Error, Result};

/// Names of keys that are reported.
const SHOWN_MAX: usize = 10;
/// Slots whose keys are listed by one request, up to a thousand of each.
const SLOTS_AT_ONCE: usize = 256;

/// What a comparison found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    pub(super) keys: u64,
    /// Keys that were missing, different or left over, and were made equal.
    pub(super) repaired: u64,
    /// The names of the first of them.
    pub(super) names: Vec<String>,
}

impl Comparison {
    /// Counts keys that were made equal.
    pub(super) fn record<'k>(&mut self, repaired: impl Iterator<Item = &'k [u8]>) {
        for key in repaired {
            self.repaired += 1;
            self.names
                .extend((self.names.len() < SHOWN_MAX).then(|| key.escape_ascii().to_string()));
        }
    }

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
    /// Keys so far.
    pub(super) keys: u64,
}

impl Comparer {
    pub(super) async fn start(
        endpoint: &Endpoint,
        extent: Extent,
    ) -> Result<Comparer, SourceError> {
        let reader = KeyReader::connect(endpoint, extent).await?;
        Ok(Comparer { reader, values: ValueComparison::default(), keys: 0 })
    }

    /// Compares the next batch. Returns the keys that differ; `None`: there are no more keys.
    pub(super) async fn next(
        &mut self,
        target: &Target,
        now_ms: u64,
    ) -> Result<Option<Vec<KeyCopy>>> {
        let Some(batch) = self.reader.next().await? else { return Ok(None) };
        let mut by_database: BTreeMap<u32, Vec<Entry>> = BTreeMap::new();
        for entry in batch {
            by_database.entry(entry.database).or_default().push(entry);
        }
        let mut repairs = Vec::new();
        for (database, entries) in by_database {
            let database =
                u8::try_from(database).map_err(|_| Error::Refused("an unknown database".into()))?;
            let keys: Vec<&[u8]> = entries.iter().map(|entry| &entry.key[..]).collect();
            let copies = dumps::fetch(target, database, &keys, now_ms).await?;
            self.keys += entries.len() as u64;
            let different = entries
                .into_iter()
                .zip(copies)
                .filter(|(entry, copy)| !is_same(&self.values, entry, copy.as_ref()));
            repairs
                .extend(different.map(|(entry, _)| ((database, entry.key.to_vec()), Some(entry))));
        }
        Ok(Some(repairs))
    }
}

/// Finds the keys of the cluster that the source does not have.
pub(super) struct Leftovers {
    source: Keys,
    /// Databases with the cursors of some slots.
    left: Vec<(u8, Vec<(u16, i64)>)>,
}

impl Leftovers {
    pub(super) async fn start(
        endpoint: &Endpoint,
        slots: &[u16],
        databases: &[u8],
    ) -> Result<Leftovers, SourceError> {
        let cursors = |slots: &[u16]| slots.iter().map(|slot| (*slot, 0)).collect();
        let left = databases.iter().flat_map(|database| {
            slots.chunks(SLOTS_AT_ONCE).map(move |slots| (*database, cursors(slots)))
        });
        Ok(Leftovers { source: Keys::open(endpoint).await?, left: left.collect() })
    }

    /// Looks at the next keys; `None`: there are no more.
    pub(super) async fn next(&mut self, target: &Target) -> Result<Option<Vec<KeyCopy>>> {
        let Some((database, mut cursors)) = self.left.pop() else { return Ok(None) };
        let names = target.list_keys(database, &mut cursors).await?;
        self.left.extend((!cursors.is_empty()).then_some((database, cursors)));
        let lacking = self.source.lacking(database.into(), names).await?;
        Ok(Some(lacking.into_iter().map(|name| ((database, name.to_vec()), None)).collect()))
    }
}

fn is_same(values: &ValueComparison, entry: &Entry, copy: Option<&dumps::Dump>) -> bool {
    copy.is_some_and(|(payload, expires_at_ms)| {
        *expires_at_ms == entry.expires_at_ms.unwrap_or(0)
            && values.is_same(&entry.payload, payload) == Some(true)
    })
}
