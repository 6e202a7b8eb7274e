//! The files in a backup's folder, and whether all of them are there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::configuration;
use crate::error::{Error, Result};

pub(super) fn file(dir: &Path, shard: u32) -> PathBuf {
    dir.join(format!("shard-{shard}.rdb"))
}

pub(super) fn unfinished_file(dir: &Path, shard: u32) -> PathBuf {
    dir.join(format!("shard-{shard}.rdb.new"))
}

/// Fails if these are all the files that a backup has left, and it had more. Whoever names only some has chosen them.
pub(crate) fn expect_whole(files: &[PathBuf]) -> Result<()> {
    let dirs: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).collect();
    for dir in dirs {
        let shards = configuration::shards(dir).unwrap_or_else(|| shards_in(dir));
        let (there, missing): (Vec<_>, Vec<_>) =
            shards.into_iter().map(|shard| file(dir, shard)).partition(|file| file.exists());
        let means_all = !there.is_empty() && there.iter().all(|file| files.contains(file));
        if let Some(name) = missing.first().and_then(|file| file.file_name()).filter(|_| means_all)
        {
            return Err(Error::Damaged(format!(
                "the backup with {} lacks {}, so nothing was restored: copy or make the backup again, or add \
                 --partial to restore the keys of the other shards",
                there[0].display(),
                name.display()
            )));
        }
    }
    Ok(())
}

/// The shards that have a file in the folder, finished or not.
fn shards_in(dir: &Path) -> Vec<u32> {
    // The folder of a bare file name is empty.
    let entries = std::fs::read_dir(Path::new(".").join(dir)).into_iter().flatten().flatten();
    let shard = |name: &str| {
        name.trim_end_matches(".new").strip_prefix("shard-")?.strip_suffix(".rdb")?.parse().ok()
    };
    entries.filter_map(|entry| shard(entry.file_name().to_str()?)).collect()
}
