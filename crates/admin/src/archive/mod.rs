//! Backups in an archive (`ringfort admin backup s3://...`), from which any moment can be restored. Decision 0028.
//!
//! `run` writes the backup, with one `archiver` per shard, while `compaction` deletes and joins objects. `restore`
//! reads a backup, and `list` shows and verifies its moments. Only [`archive::Catalog::moments`] defines what counts as
//! stored.

mod archiver;
mod checkpoints;
mod clock;
mod compaction;
mod cutoff;
mod data_folders;
mod list;
mod lost_shards;
mod replay;
mod replayed;
mod report;
mod restore;
mod run;

use std::path::Path;

use archive::{Archive, Key, Listing, Span};
use cluster::STANDALONE_CLUSTER_ID;

pub(super) use self::data_folders::DataFolders;
pub(super) use self::list::list;
pub(super) use self::restore::restore;
pub(super) use self::run::backup;
use crate::error::{Error, Result};
use crate::moment::shown;

/// The argument as an archive's URL; `None` if it is a path.
pub(super) fn address(text: &Path) -> Option<&str> {
    text.to_str().filter(|text| Archive::is_address(text))
}

/// Opens the archive at an address, with the key in a file.
async fn open(address: &str, key_file: Option<&Path>) -> Result<Archive> {
    let key = key_file.map(Key::read).transpose()?;
    Ok(Archive::open(address, key).await?)
}

/// An archive that has a backup.
struct OpenBackup {
    archive: Archive,
    cluster: String,
    listing: Listing,
}

impl OpenBackup {
    async fn open(address: &str, key_file: Option<&Path>) -> Result<OpenBackup> {
        let archive = open(address, key_file).await?;
        let owner = archive.owner().await?;
        let cluster =
            owner.ok_or_else(|| Error::Usage(format!("{address} has no backup")))?.cluster;
        Ok(OpenBackup { listing: archive.listing().await?, archive, cluster })
    }

    fn is_clustered(&self) -> bool {
        self.cluster != STANDALONE_CLUSTER_ID
    }
}

fn shown_span(span: Span) -> String {
    format!("from {} until {}", shown(span.from_ms), shown(span.until_ms))
}

fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
