//! Atomic file replacement: a reader finds either the old or the new content, also after a power failure.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use parking_lot::Mutex;

/// Who may read the written file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    /// Only its owner, since it holds secrets.
    Owner,
    /// As the replaced file's permissions say.
    AsBefore,
}

/// Serializes writes, since all writers of a path share the temporary name `<path>.new`. Files are few and
/// small.
static WRITING: Mutex<()> = Mutex::new(());

/// Creates the file at `path`, or replaces its content.
pub fn write(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    let _alone = WRITING.lock();
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = Path::new(&temporary);
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    if readers == Readers::Owner {
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }
    let write = || {
        let mut file = options.open(temporary)?;
        if readers == Readers::AsBefore
            && let Ok(before) = fs::metadata(path)
        {
            file.set_permissions(before.permissions())?;
        }
        file.write_all(bytes)?;
        file.sync_all()?;
        put(temporary, path)
    };
    write().inspect_err(|_| {
        // The temporary file is incomplete, or was not even created.
        let _ = fs::remove_file(temporary);
    })
}

/// Moves a synced file to `path` and syncs the folder, so that the replacement survives a power failure.
pub fn put(temporary: &Path, path: &Path) -> io::Result<()> {
    fs::rename(temporary, path)?;
    sync_folder_of(path)
}

/// Removes a file, so that it stays away after a power failure.
pub fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    sync_folder_of(path)
}

fn sync_folder_of(path: &Path) -> io::Result<()> {
    // Windows cannot open a folder as a file.
    if cfg!(unix) {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}
