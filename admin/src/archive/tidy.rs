//! Deletes what `--keep` gives up, and joins short logs, beside a running backup.

use std::time::Duration;

use archive::{Archive, ArchiveError, CLOCKS_DIFFER_MS, Catalog, Join, LedgerWriter, RecordWriter};
use base::random::random_u64;
use cluster::admin::proto::ArchivedEntry;
use futures::StreamExt;
use prost::Message;
use shard::base::clock::unix_ms;
use shard::replay::time_of;

use super::{millis, shown_span, text};

/// Logs that are joined at a time: three hours of 16 shards. An archive with more catches up in later hours.
const JOINED_MAX: usize = 20_000;
/// Uncompressed size at which logs stay apart.
const JOINED_BYTES_MAX: usize = 64 << 20;
/// Logs that are requested before they are read.
const LOGS_AHEAD: usize = 16;

/// One time of tidying.
pub(super) struct Tidy {
    pub(super) archive: Archive,
    pub(super) now_ms: u64,
    pub(super) keep: Option<Duration>,
    /// If the bucket forbids deleting, joined logs would only be stored twice.
    pub(super) can_delete: bool,
}

/// The archive afterwards.
pub(super) struct Tidied {
    /// Its recent part.
    pub(super) catalog: Catalog,
    pub(super) bytes: u64,
}

impl Tidy {
    pub(super) async fn run(self) -> Result<Tidied, String> {
        let listing = self.archive.listing().await.map_err(text)?;
        let mut catalog = listing.catalog;
        // One clock that is ahead must not delete the backup.
        let now_ms = self.now_ms.min(unix_ms()).min(listing.storage_ms.unwrap_or(u64::MAX));
        let old = self.keep.map(|keep| catalog.give_up_before(now_ms.saturating_sub(millis(keep))));
        let old = old.map(|old| old.names()).unwrap_or_default();
        if let Some(lost) = catalog.lost().first() {
            eprintln!(
                "the moments {} can no longer be restored: objects were deleted",
                shown_span(*lost)
            );
        }
        if self.can_delete || !old.is_empty() {
            // First the ledger, so that a program that is killed leaves no loss.
            LedgerWriter::new(random_u64())
                .store(&self.archive, &catalog.ledger)
                .await
                .map_err(text)?;
            self.archive.delete(&old).await.map_err(text)?;
            // It has all that these have.
            if self.archive.delete(&listing.ledgers).await.is_ok() {
                self.join_all(catalog.joins(now_ms)).await;
            }
        }
        let bytes = catalog.bytes();
        catalog.forget_the_past();
        Ok(Tidied { catalog, bytes })
    }

    /// The newest first: an old one that cannot be joined is in nobody's way.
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
                // Only the name of its log tells when an entry of a wrong clock was written.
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
