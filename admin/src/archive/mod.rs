//! Backups in an archive (`ringfort admin backup s3://...`), from which any moment can be restored. Decision 0028.
//!
//! `run` stores, with an `archiver` for each shard, and `tidy` deletes and joins objects meanwhile. `restore` is the way
//! back, and `list` shows and verifies the moments. What counts as stored is decided in one place,
//! [`archive::Catalog::moments`].

mod archiver;
mod checkpoints;
mod clock;
mod cut;
mod list;
mod replay;
mod report;
mod restore;
mod run;
mod tidy;

use std::path::Path;

use archive::{Archive, ArchiveError, Key, Listing, Span};
use cluster::STANDALONE_CLUSTER_ID;

pub(super) use self::list::list;
pub(super) use self::restore::restore;
pub(super) use self::run::backup;
use crate::moment::shown;

/// The address, if this is one, and not a path.
pub(super) fn address(text: &Path) -> Option<&str> {
    text.to_str().filter(|text| Archive::is_address(text))
}

/// Opens the archive at an address, with the key in a file.
async fn open(address: &str, key_file: Option<&Path>) -> Result<Archive, String> {
    let key = key_file.map(Key::read).transpose().map_err(text)?;
    Archive::open(address, key).await.map_err(text)
}

/// An archive that has a backup.
struct Existing {
    archive: Archive,
    cluster: String,
    listing: Listing,
}

impl Existing {
    async fn open(address: &str, key_file: Option<&Path>) -> Result<Existing, String> {
        let archive = open(address, key_file).await?;
        let owner = archive.owner().await.map_err(text)?;
        let cluster = owner.ok_or_else(|| format!("{address} has no backup"))?.cluster;
        Ok(Existing { listing: archive.listing().await.map_err(text)?, archive, cluster })
    }

    fn is_clustered(&self) -> bool {
        self.cluster != STANDALONE_CLUSTER_ID
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn text(error: ArchiveError) -> String {
    error.to_string()
}

fn shown_span(span: Span) -> String {
    format!("from {} until {}", shown(span.from_ms), shown(span.until_ms))
}

fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
