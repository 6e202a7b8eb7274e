//! Directories of the operating system.
//!
//! Linux calls stand behind `cfg` with a fallback in `std`, so that macOS and Windows build and
//! run, with the durability their `sync_all` gives.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::volume::Volume;
use super::{Disk, File, shredder};
use crate::times::{Recorder, SYNCS};

/// Held while a process uses the directory; two writers would destroy the log.
const LOCK_NAME: &str = "LOCK";

/// A directory of the operating system, locked for this process.
#[derive(Debug)]
pub(crate) struct RealDisk {
    directory: PathBuf,
    /// The lock is held until this handle is dropped; the kernel drops it if the process dies.
    lock: Mutex<Option<fs::File>>,
    /// Records how long its syncs take.
    syncs: Option<&'static Recorder>,
    volume: Arc<Volume>,
}

impl RealDisk {
    /// Whether a process has the directory open.
    pub(crate) fn is_locked(directory: &Path) -> bool {
        fs::File::open(directory.join(LOCK_NAME)).is_ok_and(|lock| lock.try_lock_shared().is_err())
    }

    /// Creates the directory if it is missing, and locks it.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        // The names of the directory, and of those above it, must survive a power cut too: their creator
        // may not have synced them.
        for ancestor in directory.ancestors().skip(1) {
            match sync_directory(ancestor) {
                // We did not create a directory that we may not open, nor one on a file system that cannot
                // sync directories, such as a read-only image (EINVAL).
                Err(error) if is_not_ours(&error) => break,
                synced => synced?,
            }
        }
        let lock_path = directory.join(LOCK_NAME);
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&lock_path)?;
        if let Err(error) = lock.try_lock() {
            return Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("{} is in use by another process ({error})", directory.display()),
            ));
        }
        let volume = Volume::of(directory)?;
        let (directory, lock) = (directory.to_path_buf(), Mutex::new(Some(lock)));
        Ok(Self { directory, lock, syncs: Some(&SYNCS), volume })
    }

    /// Does not record how long syncs take. For all files but the log: their syncs are larger, and no
    /// caller waits for them.
    pub(crate) fn without_sync_times(self) -> Self {
        Self { syncs: None, ..self }
    }

    fn file(&self, file: fs::File) -> Arc<dyn File> {
        let volume = Arc::clone(&self.volume);
        Arc::new(RealFile { file, syncs: self.syncs, has_failed: Mutex::default(), volume })
    }
}

fn is_not_ours(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput)
}

impl Disk for RealDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(true).read(true).write(true);
        Ok(self.file(options.open(self.path(name))?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = OpenOptions::new().read(true).write(true).open(self.path(name))?;
        Ok(self.file(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        shredder::remove(&self.path(name), &self.volume)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
                && name != LOCK_NAME
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self) -> io::Result<()> {
        sync_directory(&self.directory)
    }

    #[cfg(unix)]
    fn is_in_place(&self) -> bool {
        use std::os::unix::fs::MetadataExt;
        let identity = |found: fs::Metadata| (found.dev(), found.ino());
        let lock = self.lock.lock();
        let Some(open) = lock.as_ref().and_then(|lock| lock.metadata().ok()) else { return true };
        match fs::metadata(self.path(LOCK_NAME)) {
            Ok(named) => identity(named) == identity(open),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    fn volume(&self) -> Option<&Arc<Volume>> {
        Some(&self.volume)
    }

    fn close(&self) {
        drop(self.lock.lock().take());
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }
}

#[cfg(unix)]
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    // The parent of a bare name is the empty path, which means the current directory.
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    fs::File::open(path)?.sync_all()
}

/// Windows cannot sync a directory; NTFS journals names itself.
#[cfg(not(unix))]
pub(super) fn sync_directory(_path: &Path) -> io::Result<()> {
    Ok(())
}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    syncs: Option<&'static Recorder>,
    /// Whether a sync has failed. The kernel tells only one of two threads that sync at once.
    has_failed: Mutex<bool>,
    volume: Arc<Volume>,
}

impl File for RealFile {
    #[cfg(unix)]
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        std::os::unix::fs::FileExt::read_exact_at(&self.file, buffer, offset)
    }

    #[cfg(windows)]
    fn read_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let count = std::os::windows::fs::FileExt::seek_read(&self.file, buffer, offset)?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            buffer = &mut buffer[count..];
            offset += count as u64;
        }
        Ok(())
    }

    #[cfg(unix)]
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let write = || std::os::unix::fs::FileExt::write_all_at(&self.file, data, offset);
        match write() {
            // Another thread may just have dropped the ballast.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                self.volume.drop_ballast();
                write()
            }
            written => written,
        }
    }

    #[cfg(windows)]
    fn write_at(&self, mut data: &[u8], mut offset: u64) -> io::Result<()> {
        while !data.is_empty() {
            let count = std::os::windows::fs::FileExt::seek_write(&self.file, data, offset)?;
            if count == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            data = &data[count..];
            offset += count as u64;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let (begun, mut has_failed) = (Instant::now(), self.has_failed.lock());
        if std::mem::replace(&mut *has_failed, true) {
            return Err(io::Error::other("an earlier sync of this file has failed"));
        }
        // Not `std`: its `sync_data` starts again after EINTR, and a sync that was interrupted
        // after an error would report success the second time.
        #[cfg(target_os = "linux")]
        rustix::fs::fdatasync(&self.file)?;
        #[cfg(not(target_os = "linux"))]
        self.file.sync_data()?;
        *has_failed = false;
        if let Some(syncs) = self.syncs {
            syncs.record(begun.elapsed());
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    #[cfg(target_os = "linux")]
    fn uncache(&self) -> io::Result<()> {
        rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed).map_err(Into::into)
    }
}
