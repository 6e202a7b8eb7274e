//! The files in a backup's folder, and whether they are complete and belong together.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use crate::configuration::{FILE, Stored};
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
/// Whoever names only some has chosen them. With `partial` it only warns.
pub(crate) fn expect_whole(files: &[PathBuf], partial: bool) -> Result<()> {
    let dirs: BTreeSet<&Path> = files.iter().filter_map(|file| file.parent()).collect();
    for dir in dirs {
        match flaw(dir, files)? {
            Some(flaw) if partial => eprintln!("{flaw}"),
            Some(flaw) => {
                return Err(Error::Damaged(format!(
                    "{flaw}, so nothing was restored: copy or make the backup again, or add --partial to restore \
                     what is there"
                )));
            }
            None => {}
        }
    }
    Ok(())
}

/// The first thing that is wrong with the backup in a folder. Warns of what may be meant.
fn flaw(dir: &Path, files: &[PathBuf]) -> Result<Option<String>> {
    let is_named = |shard: &u32| files.contains(&file(dir, *shard));
    let of_file = |shard: u32, what: &str| format!("{} {what}", file(dir, shard).display());
    let mut shards = shards_in(dir);
    if !shards.iter().any(is_named) {
        return Ok(None);
    }
    let listed = match Stored::read(dir) {
        Err(Error::Damaged(_)) => {
            return Ok(Some(format!("{} is damaged", dir.join(FILE).display())));
        }
        // Another user may be allowed to read only the keys.
        stored => stored.ok().flatten().map(|stored| stored.checksums).unwrap_or_default(),
    };
    if listed.is_empty() {
        let last = shards.iter().copied().max().unwrap_or(0);
        if let Some(gap) = (0..last).find(|shard| !shards.contains(shard)) {
            eprintln!("{}", of_file(gap, "is not there, so this may be only a part of a backup"));
        }
    } else {
        for shard in shards.iter().copied().filter(is_named) {
            if listed.get(&shard) != Some(&checksum(&file(dir, shard))?) {
                return Ok(Some(of_file(shard, "is not the file that this backup has written")));
            }
        }
        shards = listed.into_keys().collect();
        let is_listed = |path: &PathBuf| shards.iter().any(|shard| *path == file(dir, *shard));
        for other in files.iter().filter(|path| path.parent() == Some(dir) && !is_listed(path)) {
            eprintln!(
                "{} is not part of the backup in its folder, and is restored too",
                other.display()
            );
        }
    }
    let (there, missing): (Vec<u32>, Vec<u32>) =
        shards.into_iter().partition(|shard| file(dir, *shard).exists());
    Ok(missing
        .first()
        .filter(|_| there.iter().all(is_named))
        .map(|shard| of_file(*shard, "is missing")))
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
