//! Compaction: deletes objects older than `--keep`, and joins short logs, while a backup runs.

use std::time::Duration;

use archive::{Archive, ArchiveError, CLOCKS_DIFFER_MS, Catalog, Join, LedgerWriter, RecordWriter};
use base::random::random_u64;
use base::unix_ms;
use cluster::admin::proto::ArchivedEntry;
use futures::StreamExt;
use prost::Message;
use shard::time_of;

use super::{millis, shown_span};
use crate::error::Result;

/// Logs that are joined at a time: three hours of 16 shards. An archive with more catches up in later hours.
const JOINED_MAX: usize = 20_000;
/// Logs are not joined beyond this uncompressed size.
const JOINED_BYTES_MAX: usize = 64 << 20;
/// Logs that are requested before they are read.
const LOGS_AHEAD: usize = 16;

/// One compaction of the archive.
pub(super) struct Compaction {
    pub(super) archive: Archive,
    pub(super) now_ms: u64,
    pub(super) keep: Option<Duration>,
    /// If the bucket forbids deleting, joined logs would only be stored twice.
    pub(super) can_delete: bool,
}

/// The archive afterwards.
pub(super) struct Compacted {
    /// Its recent part.
    pub(super) catalog: Catalog,
    pub(super) bytes: u64,
}

impl Compaction {
    pub(super) async fn run(self) -> Result<Compacted> {
        let listing = self.archive.listing().await?;
        let mut catalog = listing.catalog;
        // One clock that is ahead must not delete the backup.
        let now_ms = self.now_ms.min(unix_ms()).min(listing.storage_ms.unwrap_or(u64::MAX));
        let old = self.keep.map(|keep| catalog.prune_before(now_ms.saturating_sub(millis(keep))));
        let old = old.map(|old| old.names()).unwrap_or_default();
        if let Some(lost) = catalog.lost().first() {
            eprintln!(
                "the moments {} can no longer be restored: objects were deleted",
                shown_span(*lost)
            );
        }
        if self.can_delete || !old.is_empty() {
            // Store the ledger first, so that a crash does not make the deleted objects look lost.
            LedgerWriter::new(random_u64()).store(&self.archive, &catalog.ledger).await?;
            self.archive.delete(&old).await?;
            // The new ledger supersedes all listed ones.
            if self.archive.delete(&listing.ledgers).await.is_ok() {
                self.join_all(catalog.joins(now_ms)).await;
            }
        }
        let bytes = catalog.bytes();
        catalog.retain_latest();
        Ok(Compacted { catalog, bytes })
    }

    /// Starts with the newest, so that an old join that always fails does not block the others.
    async fn join_all(&self, mut joins: Vec<Join>) {
        joins.sort_by_key(|join| std::cmp::Reverse(join.joined.last_ms));
        let mut read = 0;
        for join in joins {
            read += join.parts.len();
            match self.join(&join).await {
                // Another backup has joined them.
                Ok(()) | Err(ArchiveError::Missing(_)) => {}
                Err(why) => eprintln!("short logs are not joined: {why}"),
            }
            if read >= JOINED_MAX {
                return;
            }
        }
    }

    async fn join(&self, join: &Join) -> Result<(), ArchiveError> {
        let (mut joined, mut last) = (RecordWriter::default(), join.joined.after.index);
        let parts = join.parts.clone().into_iter().map(|(log, span)| {
            let (archive, name) = (self.archive.clone(), join.timeline.log(&log));
            async move { (archive.read(&name).await, span) }
        });
        let mut parts = futures::stream::iter(parts.collect::<Vec<_>>()).buffered(LOGS_AHEAD);
        while let Some((records, span)) = parts.next().await {
            let mut records = records?;
            while let Some(record) = records.next().await? {
                let entry = ArchivedEntry::decode(record.clone())
                    .map_err(|_| records.damaged("it has no entries"))?;
                // An entry with a wrong timestamp is dated by its log's name, which joining would lose.
                let is_on_time =
                    |ms: u64| ms + CLOCKS_DIFFER_MS >= span.from_ms && ms <= span.until_ms;
                if entry.index == last + 1 {
                    if joined.bytes() > JOINED_BYTES_MAX
                        || !time_of(&entry.payload).is_none_or(is_on_time)
                    {
                        return Ok(());
                    }
                    joined.put_record(record);
                    last = entry.index;
                }
            }
        }
        let name = join.timeline.log(&join.joined);
        if last != join.joined.last.index {
            return Err(ArchiveError::Damaged(name, "its parts lack entries"));
        }
        if join.parts.len() > 1 {
            self.archive.write(&name, &joined).await?;
        }
        self.archive.delete(&join.replaced).await
    }
}
