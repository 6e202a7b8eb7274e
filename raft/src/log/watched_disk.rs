//! A disk that reports its syncs. A turn may have several, as when it begins a file, and each one is progress.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::disk_wait::DiskWait;
use crate::disk::volume::Volume;
use crate::disk::{Disk, File};

#[derive(Debug)]
pub(super) struct WatchedDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) wait: Arc<DiskWait>,
}

#[derive(Debug)]
struct WatchedFile {
    file: Arc<dyn File>,
    wait: Arc<DiskWait>,
    unsynced_bytes: AtomicU64,
}

impl WatchedDisk {
    fn watch(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(WatchedFile {
            file,
            wait: Arc::clone(&self.wait),
            unsynced_bytes: AtomicU64::new(0),
        })
    }
}

impl Disk for WatchedDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.watch(self.disk.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.watch(self.disk.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir().inspect(|()| self.wait.synced())
    }

    fn has(&self, name: &str) -> bool {
        self.disk.has(name)
    }

    fn is_in_place(&self) -> bool {
        self.disk.is_in_place()
    }

    fn volume(&self) -> Option<&Arc<Volume>> {
        self.disk.volume()
    }

    fn close(&self) {
        self.disk.close();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path(name)
    }
}

impl File for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.unsynced_bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
        self.file.write_at(data, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.wait.allow_for(self.unsynced_bytes.swap(0, Ordering::Relaxed));
        self.file.sync_data().inspect(|()| self.wait.synced())
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn uncache(&self) -> io::Result<()> {
        self.file.uncache()
    }
}
