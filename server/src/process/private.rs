//! Keeps data, logs and backups from the other users of the machine.
//!
//! The process sets its own umask, so that also the files of libraries and of future code are private from their first
//! moment. Only what exists for other programs gets the permissions of the inherited umask: the Unix socket, and the
//! file with the process id.

use std::fs::{self, DirEntry, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::OnceLock;

use raft::Storage;
use rustix::fs::{Mode, RawMode};
use rustix::process::umask;

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
/// Marks a folder that is meant for its group, as Kubernetes does for `fsGroup`.
const SET_GROUP: u32 = 0o2000;
/// Marks a folder that is meant for everyone, as `/tmp`.
const STICKY: u32 = 0o1000;

/// The umask with which the process was started.
static INHERITED: OnceLock<Mode> = OnceLock::new();

/// From now on, new files and folders are for this user only.
pub fn begin() {
    INHERITED.get_or_init(|| umask(Mode::RWXG | Mode::RWXO));
}

/// Gives a new file the permissions that it would have had without [`begin`].
pub fn exempt(path: &Path, mode: RawMode) -> io::Result<()> {
    let Some(inherited) = INHERITED.get() else { return Ok(()) };
    Ok(rustix::fs::chmod(path, Mode::from_raw_mode(mode) & !*inherited)?)
}

/// Closes a data folder that an older release or an operator has created, and the data folders in it. A folder that
/// also serves another purpose, such as holding one of the `public` files, stays open, but not its data.
pub fn close_folder(dir: &Path, public: &[&Path]) {
    let Ok(dir) = dir.canonicalize() else { return };
    let is_inside = |path: &&Path| path.canonicalize().is_ok_and(|path| path.starts_with(&dir));
    let is_public = |entry: DirEntry| {
        entry.file_type().is_ok_and(|kind| kind.is_socket())
            || entry.path().extension().is_some_and(|end| end == "pid")
    };
    if !public.iter().chain([&Path::new(".")]).any(is_inside) && !entries(&dir).any(is_public) {
        close(&dir, GROUP | OTHERS);
    }
    let inner = entries(&dir).map(|entry| entry.path()).filter(|inner| Storage::exists(inner));
    inner.chain(Storage::parts(&dir)).for_each(|data| close(&data, GROUP | OTHERS));
}

/// Closes a log file that existed before. Its group keeps what it was given, as by logrotate.
pub fn close_log(path: &Path) {
    // Not `/dev/stdout`, or a pipe.
    if fs::symlink_metadata(path).is_ok_and(|file| file.is_file()) {
        close(path, OTHERS);
    }
}

fn close(path: &Path, to: u32) {
    let Ok(mode) = fs::metadata(path).map(|file| file.mode()) else { return };
    let to = if mode & SET_GROUP == 0 { to } else { OTHERS };
    if mode & to != 0
        && mode & STICKY == 0
        && let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & !to))
    {
        tracing::warn!(
            "{} stays open to other users ({error}): run chmod go= on it",
            path.display()
        );
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}
