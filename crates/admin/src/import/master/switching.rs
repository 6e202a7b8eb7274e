//! The end of a master's import: pauses its writes, takes the last of them, and makes sure that the copy is equal.

use std::time::{Duration, Instant};

use redis_source::compare::Extent;
use redis_source::{Keys, SourceError};

use super::{Master, Switched};
use crate::error::{Error, Result};
use crate::import::compare::{Comparer, Comparison, Leftovers};
use crate::import::feed::{KeyCopy, Next};

/// The pause is renewed this long before it would end.
const PAUSE_MARGIN: Duration = Duration::from_secs(20);

const SOURCE_HAS_WRITES: &str = "the source cannot be paused, and is still written to: stop your application's \
    writes, and then \
    run this again";

impl Master {
    /// Afterwards the cluster has all data, except for [`crate::import::state::ImportState::missing`].
    pub(super) async fn switch(&mut self) -> Result<Switched> {
        let begun = Instant::now();
        self.take_last_writes().await?;
        let mut keys: Vec<_> = self.feed.dirty().keys(true).cloned().collect();
        while !keys.is_empty() {
            self.feed.resync_keys(&mut keys, self.position.as_ref()).await?;
            self.keep_paused().await?;
        }
        let (took, writes) = (begun.elapsed(), self.writes);
        // Notifications can get lost, and some changes have none.
        let is_unsure = self.import.options.by_scan || self.feed.dirty().has_unnamed;
        let mut compared = Comparison::default();
        let needs_all = match self.import.compared {
            _ if is_unsure => true,
            Some(sample @ Extent::Sample(_)) => {
                self.compare(sample, &mut compared).await?;
                compared.repaired > 0 || self.counts_differ().await?
            }
            extent => extent.is_some(),
        };
        if needs_all {
            self.compare(Extent::All, &mut compared).await?;
        }
        // Renews the pause, so that the application gets all of `--pause` to switch.
        self.take_last_writes().await?;
        if self.is_unpaused && (self.writes > writes || compared.repaired > 0) {
            return Err(Error::Refused(SOURCE_HAS_WRITES.into()));
        }
        Ok(Switched { took, compared, is_unpaused: self.is_unpaused, reader: None })
    }

    async fn take_last_writes(&mut self) -> Result<()> {
        let last = self.pause().await?;
        while !self.status.follows.get()
            || self.position.as_ref().is_none_or(|position| position.offset < last)
        {
            if self.step().await? != Next::Continue {
                return Err(Error::Unavailable(
                    "the source has begun a new history during the switch: try again".into(),
                ));
            }
            self.keep_paused().await?;
        }
        self.feed.drain().await
    }

    /// Whether the cluster has another number of keys than the source, apart from those that it has refused.
    async fn counts_differ(&mut self) -> Result<bool> {
        let databases = self.feed.own_databases();
        let source = Keys::open(&self.endpoint).await?.databases().await?;
        let source: u64 = source.iter().map(|(_, keys)| keys).sum();
        let copied = self.import.target.count_keys(&self.feed.slots, &databases).await?;
        let refused = self.feed.dirty().keys(true).count() as u64;
        Ok(!databases.is_empty() && copied.is_some_and(|copied| copied + refused != source))
    }

    /// Compares keys, and makes those equal that differ.
    async fn compare(&mut self, extent: Extent, found: &mut Comparison) -> Result<()> {
        let mut comparer = Comparer::start(&self.endpoint, extent).await?;
        while let Some(copies) = comparer.next(&self.import.target, self.feed.now_ms()).await? {
            self.status.compared.set(Some(comparer.keys));
            self.repair(copies, found).await?;
        }
        found.keys = comparer.keys;
        if extent == Extent::All { self.delete_leftovers(found).await } else { Ok(()) }
    }

    async fn delete_leftovers(&mut self, found: &mut Comparison) -> Result<()> {
        let mut leftovers =
            Leftovers::start(&self.endpoint, &self.feed.slots, &self.feed.own_databases()).await?;
        while let Some(copies) = leftovers.next(&self.import.target).await? {
            self.repair(copies, found).await?;
        }
        Ok(())
    }

    async fn repair(&mut self, mut copies: Vec<KeyCopy>, found: &mut Comparison) -> Result<()> {
        // These were just refused.
        copies.retain(|(key, _)| !self.feed.dirty().has(key));
        let keys: Vec<_> = copies.iter().map(|(key, _)| key.clone()).collect();
        self.feed.repair(copies, self.position.as_ref()).await?;
        found.record(
            keys.iter().filter(|key| !self.feed.dirty().has(key)).map(|(_, name)| &name[..]),
        );
        self.keep_paused().await
    }

    /// Renews the pause before it ends.
    async fn keep_paused(&mut self) -> Result<()> {
        if self.paused.elapsed() + PAUSE_MARGIN > self.import.pause {
            self.pause().await?;
        }
        Ok(())
    }

    /// Pauses the source's writes if it allows that, and returns the offset after the last one.
    async fn pause(&mut self) -> Result<u64> {
        self.paused = Instant::now();
        let pause_ms = u64::try_from(self.import.pause.as_millis()).unwrap_or(u64::MAX);
        let last = match self.reader.pause_writes(pause_ms).await {
            Err(SourceError::NotPermitted { .. }) if self.import.options.by_scan => {
                self.is_unpaused = true;
                self.reader.catch_up(pause_ms).await
            }
            last => last,
        };
        Ok(last?)
    }
}
