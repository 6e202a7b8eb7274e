//! An archive's metadata: its owner, the ledgers, and which stores were restored from it.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt};
use object_store::ObjectStoreExt;
use serde::{Deserialize, Serialize};

use crate::objects::BEST_EFFORT_TIMEOUT;

use crate::{Archive, ArchiveError, Catalog, Era, Key, Ledger, RecordWriter, VERSION};

const OWNER: &str = "ringfort-backup.json";

const LEDGERS: &str = "ledger";
const ERAS: &str = "eras";

/// A run deletes its older ledgers, so one may be gone between a list and its reading.
const READS_MAX: usize = 5;
/// Ledgers that are read at the same time. Every run leaves one in a bucket that forbids deleting.
const READ_AT_ONCE: usize = 16;

/// After a failed deletion, a run retries every this many ledgers. Compaction deletes the leftovers.
const DELETE_AGAIN_EVERY: u64 = 30;

/// Whose archive it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    version: u32,
    /// The id of the cluster.
    pub cluster: String,
    /// The check value of its key; `None`: it is not encrypted.
    key: Option<String>,
}

/// An archive as it was read.
pub struct Listing {
    /// What it contains.
    pub catalog: Catalog,
    /// The ledgers that the catalog has. They can be deleted once it is stored.
    pub ledgers: Vec<String>,
    /// Those that cannot be read.
    pub damaged: Vec<ArchiveError>,
    /// The latest time of the storage's own clock; `None`: it has no ledger.
    pub storage_ms: Option<u64>,
}

/// Stores the ledgers of one run. No object is replaced, which some buckets forbid.
pub struct LedgerWriter {
    run: String,
    stored: u64,
    /// Whether the last attempt to delete succeeded.
    pub can_delete: bool,
}

impl LedgerWriter {
    /// `run` is a random number.
    pub fn new(run: u64) -> LedgerWriter {
        LedgerWriter { run: format!("{run:016x}"), stored: 0, can_delete: true }
    }

    /// Stores the next ledger. The one before stays, for programs that are listing.
    pub async fn store(&mut self, archive: &Archive, ledger: &Ledger) -> Result<(), ArchiveError> {
        // Also after a failure: it may have been stored.
        self.stored += 1;
        let name = |number: u64| format!("{LEDGERS}/{}-{number:012}", self.run);
        archive.write_json(&name(self.stored), ledger).await?;
        if self.stored == 1 {
            // The ledger has all that it said. If it stayed, it would pass for the present once all ledgers are lost.
            let old = [crate::legacy::PROGRESS.to_owned()];
            let _ = tokio::time::timeout(BEST_EFFORT_TIMEOUT, archive.delete(&old)).await;
        }
        if self.stored > 2 && (self.can_delete || self.stored.is_multiple_of(DELETE_AGAIN_EVERY)) {
            let old = [name(self.stored - 2)];
            let deleted = tokio::time::timeout(BEST_EFFORT_TIMEOUT, archive.delete(&old)).await;
            self.can_delete = matches!(deleted, Ok(Ok(())));
        }
        Ok(())
    }
}

impl Archive {
    /// Checks whose archive it is, and that this is its key. `None`: there is none yet.
    pub async fn owner(&self) -> Result<Option<Owner>, ArchiveError> {
        let owner = match self.read_json::<Owner>(OWNER).await {
            Ok(Some(owner)) => owner,
            lacking @ (Ok(None) | Err(ArchiveError::Damaged(..))) => {
                let Some(copy) = self.ledgers().await?.catalog.ledger.owner else { return lacking };
                copy
            }
            Err(error) => return Err(error),
        };
        if owner.version > VERSION {
            return Err(ArchiveError::Newer(self.address().into()));
        }
        let refused = |why: &str| Err(ArchiveError::Refused(format!("{}: {why}", self.address())));
        match (&owner.key, &self.key) {
            (None, Some(_)) => refused("this backup is not encrypted: leave out --key-file"),
            (Some(_), None) => refused("this backup is encrypted: name its key with --key-file"),
            (Some(known), Some(key)) if *known != key.check_value() => {
                refused(&format!("this backup was encrypted with another key{}", key.hint()))
            }
            _ => Ok(Some(owner)),
        }
    }

    /// Claims the archive for a cluster, and lists it. Fails if it belongs to another cluster.
    pub async fn claim(&self, cluster: &str) -> Result<Listing, ArchiveError> {
        let key = self.key.as_ref().map(Key::check_value);
        let own = Owner { version: VERSION, cluster: cluster.to_owned(), key };
        let mut owner = self.owner().await?;
        if owner.as_ref().is_none_or(|owner| *owner == own) && !self.has(OWNER).await? {
            // Another backup may begin at the same moment.
            let written = self.write_json(OWNER, &own).await;
            owner = self.owner().await?;
            owner.is_none().then_some(written).transpose()?;
        }
        if let Some(Owner { cluster, .. }) = owner.filter(|owner| owner.cluster != cluster) {
            let why = format!(
                "{} has the backup of cluster {cluster}: choose another folder",
                self.address()
            );
            return Err(ArchiveError::Refused(why));
        }
        let mut listing = self.listing().await?;
        listing.catalog.ledger.owner = Some(own);
        Ok(listing)
    }

    /// What it contains.
    pub async fn listing(&self) -> Result<Listing, ArchiveError> {
        // Metadata is read first: the objects that it refers to were stored before it.
        let progress = self.read_progress().await?;
        let mut listing = self.ledgers().await?;
        let catalog = &mut listing.catalog;
        // A file that is empty was cut off.
        self.list(None, |name, object| {
            catalog.add(if object.size > 0 { name } else { "" }, object.size)
        })
        .await?;
        catalog.sort();
        listing.merge_progress(progress);
        Ok(listing)
    }

    /// Records that the shard with this founding was restored from the archive, so that it may continue it.
    pub async fn record_restore(&self, founding: u64) -> Result<(), ArchiveError> {
        self.write(&restored(founding), &RecordWriter::default()).await.map(drop)
    }

    /// When [`Archive::record_restore`] was called, by the storage's clock.
    pub async fn restored_at_ms(&self, founding: u64) -> Result<Option<u64>, ArchiveError> {
        let name = restored(founding);
        match self
            .store
            .get(&self.path(&name))
            .await
            .map_err(|error| self.failed_to_read(&name, &error))
        {
            Ok(found) => Ok(u64::try_from(found.meta.last_modified.timestamp_millis()).ok()),
            Err(ArchiveError::Missing(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Tells running backups that a history has begun.
    pub async fn record_era(&self, era: Era) -> Result<(), ArchiveError> {
        self.write(&format!("{ERAS}/{era}"), &RecordWriter::default()).await.map(drop)
    }

    /// Whether [`Archive::record_era`] was called.
    pub async fn has_era(&self, era: Era) -> Result<bool, ArchiveError> {
        self.has(&format!("{ERAS}/{era}")).await
    }

    /// The last ledgers of all runs, merged.
    async fn ledgers(&self) -> Result<Listing, ArchiveError> {
        for _ in 0..READS_MAX {
            let (mut runs, mut storage_ms) = (BTreeMap::<String, Vec<String>>::new(), None);
            self.list(Some(LEDGERS), |name, object| {
                let run = name.split('-').next().unwrap_or_default();
                runs.entry(run.to_owned()).or_default().push(name.to_owned());
                storage_ms =
                    storage_ms.max(u64::try_from(object.last_modified.timestamp_millis()).ok());
            })
            .await?;
            let names = runs.values().flatten().cloned().collect();
            let read =
                futures::stream::iter(runs.into_values()).map(|names| self.last_ledger(names));
            let read: Vec<_> = read.buffer_unordered(READ_AT_ONCE).try_collect().await?;
            let Some(read) = read.into_iter().collect::<Option<Vec<_>>>() else { continue };
            let mut listing = Listing {
                catalog: Catalog::default(),
                ledgers: names,
                damaged: Vec::new(),
                storage_ms,
            };
            for (ledger, damaged) in read {
                listing.catalog.ledger.merge(ledger);
                listing.damaged.extend(damaged);
            }
            return Ok(listing);
        }
        Err(ArchiveError::Storage(format!(
            "{}: its ledgers change too fast to be read",
            self.address()
        )))
    }

    /// The last ledger of a run that can be read, and the errors of later ones. `None`: one was deleted meanwhile.
    async fn last_ledger(
        &self,
        mut names: Vec<String>,
    ) -> Result<Option<(Ledger, Vec<ArchiveError>)>, ArchiveError> {
        let mut damaged = Vec::new();
        names.sort();
        while let Some(name) = names.pop() {
            match self.read_json(&name).await {
                Err(error @ ArchiveError::Damaged(..)) => damaged.push(error),
                read => return Ok(read?.map(|ledger| (ledger, damaged))),
            }
        }
        Ok(Some((Ledger::default(), damaged)))
    }
}

fn restored(founding: u64) -> String {
    format!("restored/{founding:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_clusters_archive_and_a_wrong_key_are_refused_also_without_the_oldest_object() {
        let dir = tempfile::tempdir().unwrap();
        let address = format!("file://{}/backups", dir.path().display());
        let open = async |key: Option<[u8; 32]>| {
            Archive::open(&address, key.map(|key| Key::new(&key).unwrap())).await.unwrap()
        };
        let (one, other) = (Some([7; 32]), Some([8; 32]));
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(
            async {
                let archive = open(one).await;
                assert_eq!(archive.owner().await, Ok(None));
                let ledger = archive.claim("shop").await.unwrap().catalog.ledger;
                LedgerWriter::new(1).store(&archive, &ledger).await.unwrap();
                let refused = async |key, cluster| {
                    open(key).await.claim(cluster).await.err().unwrap().to_string()
                };
                for _ in 0..2 {
                    assert!(
                        refused(one, "bank")
                            .await
                            .ends_with("has the backup of cluster shop: choose another folder")
                    );
                    assert!(refused(other, "shop").await.ends_with("with another key"));
                    assert!(refused(None, "shop").await.ends_with("name its key with --key-file"));
                    archive.delete(&[OWNER.into()]).await.unwrap();
                }
            },
        );
    }
}
