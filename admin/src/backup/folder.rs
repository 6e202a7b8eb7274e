//! The files in a backup's folder, and whether they are complete and belong together.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use crate::configuration::Stored;
use crate::error::{Error, Result};

pub(super) fn file(dir: &Path, shard: u32) -> PathBuf {
    dir.join(format!("shard-{shard}.rdb"))
}

pub(super) fn unfinished_file(dir: &Path, shard: u32) -> PathBuf {
    dir.join(format!("shard-{shard}.rdb.new"))
}

/// The checksum with which an RDB file ends.
pub(super) fn checksum(path: &Path) -> Result<u64> {
    let mut last = [0; 8];
    let read = File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::End(-8))?;
        file.read_exact(&mut last)
    });
    read.map(|()| u64::from_le_bytes(last)).map_err(|error| Error::file("read", path, error))
}

/// Fails if one of the files is not that of its backup, or if they are all that a backup has left, and it had more.
/// Whoever names only some has chosen them.
pub(crate) fn expect_whole(files: &[PathBuf]) -> Result<()> {
    let dirs: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).collect();
    dirs.into_iter().try_for_each(|dir| expect_whole_in(dir, files))
}

fn expect_whole_in(dir: &Path, files: &[PathBuf]) -> Result<()> {
    let is_named = |shard: &u32| files.contains(&file(dir, *shard));
    let mut shards = shards_in(dir);
    if !shards.iter().any(is_named) {
        return Ok(());
    }
    let listed = match Stored::read(dir) {
        Err(damage @ Error::Damaged(_)) => return Err(damage),
        // Another user may be allowed to read only the keys.
        stored => stored.ok().flatten().map(|stored| stored.checksums).unwrap_or_default(),
    };
    let refuse = |shard: u32, what: &str| {
        Err(Error::Damaged(format!(
            "{} {what}, so nothing was restored: copy or make the backup again, or add --partial to restore what is there",
            file(dir, shard).display()
        )))
    };
    if !listed.is_empty() {
        for shard in shards.into_iter().filter(is_named) {
            if listed.get(&shard) != Some(&checksum(&file(dir, shard))?) {
                return refuse(shard, "is not the file that this backup has written");
            }
        }
        shards = listed.into_keys().collect();
    }
    let (there, missing): (Vec<u32>, Vec<u32>) =
        shards.into_iter().partition(|shard| file(dir, *shard).exists());
    match missing.first() {
        Some(&shard) if there.iter().all(is_named) => refuse(shard, "is missing"),
        _ => Ok(()),
    }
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
