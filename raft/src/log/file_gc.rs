//! Reclaims log files: copies the last entries of quiet groups forward, and reuses empty files.
//!
//! A file can be reclaimed when there is no live entry in it or in any older one. Truncations recorded
//! in it concern only entries of its own or older files, and votes and commit indexes are repeated where
//! each file begins, so nothing else keeps it.
//!
//! The order makes a crash harmless: the copies are durable, then a record says which files are needed,
//! then that record is durable, and only then is a file renamed or reused.

use std::io;
use std::sync::Arc;

use super::log_file;
use super::record::{self, Header, Kind};
use super::state::{GroupState, RecordLocation};
use super::writer::{Effect, Writer};

/// Files kept for reuse: as many as the log grows by between two checkpoints, by default. Overwriting a file needs no
/// new blocks, and no new pages in the kernel's cache.
pub(super) const SPARES_MAX: usize = 4;
/// With more files than this, the last few entries of a quiet group are copied forward, so that they do
/// not keep the whole log from being reclaimed.
const FILES_BEFORE_COPY: usize = 4;
/// Live entries are copied only if they take at most this fraction of the files that can then be
/// reclaimed: copying adds at most an eighth to the writes.
const COPY_DIVISOR: u64 = 8;
/// How much is copied at once, while writes wait.
const COPY_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// While room is short, a file is ended for so many dead bytes, and copied for so few live ones.
const SHORT_DEAD_BYTES_MIN: u64 = 2 * 1024 * 1024;
const SHORT_COPY_BYTES_MAX: u64 = 1024 * 1024;

impl Writer {
    /// Reclaims files without live entries. Not part of `process`: no caller waits for it.
    pub(super) fn reclaim_files(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.reclaim_due) {
            if self.is_room_short() {
                self.shrink()?;
            }
            self.copy_forward()?;
            self.release()?;
        }
        Ok(())
    }

    fn is_room_short(&self) -> bool {
        self.disk.volume().is_some_and(|volume| volume.is_short())
    }

    /// Gives up the spare files, and lets the current one be reclaimed before it is full.
    fn shrink(&mut self) -> io::Result<()> {
        for name in std::mem::take(&mut self.spares) {
            self.add_context("remove", &name, self.disk.remove(&name))?;
        }
        let dead_bytes = self.position().saturating_sub(self.live[&self.sequence()]);
        if dead_bytes >= SHORT_DEAD_BYTES_MIN { self.rotate() } else { Ok(()) }
    }

    /// Recycles files that were not recycled because of a crash, and removes surplus spare files.
    pub(super) fn clear_leftovers(&mut self, leftovers: Vec<u64>) -> io::Result<()> {
        let excess = self.spares.split_off(self.spares.len().min(SPARES_MAX));
        if leftovers.is_empty() && excess.is_empty() {
            return Ok(());
        }
        for name in excess {
            self.disk.remove(&name)?;
        }
        for sequence in leftovers {
            self.recycle(sequence)?;
        }
        self.disk.sync_dir()
    }

    /// Copies the live entries of the oldest file to the end of the log, if they are few and the log is
    /// long.
    fn copy_forward(&mut self) -> io::Result<()> {
        let (&oldest, &live_bytes) = self.live.iter().next().expect("the current one is there");
        let is_urgent =
            self.is_room_short() && self.live.len() > 1 && live_bytes <= SHORT_COPY_BYTES_MAX;
        let is_due = self.live.len() > FILES_BEFORE_COPY && self.is_worth_copying();
        if live_bytes == 0 || !(is_urgent || is_due) {
            return Ok(());
        }
        let groups: Vec<Arc<GroupState>> = self.groups.lock().values().cloned().collect();
        let mut copied = 0;
        for group in groups {
            // Collected first: copying may begin a file, which looks at every group.
            let entries = group.inner.lock().written.in_file(oldest);
            for (index, location) in entries {
                if copied >= COPY_BYTES_MAX {
                    break;
                }
                self.copy_entry(&group, index, location)?;
                copied += u64::from(location.bytes);
            }
        }
        self.write()?;
        self.sync()?;
        self.complete();
        Ok(())
    }

    /// Whether the live entries in the oldest files are few compared with the size of these files,
    /// and of empty ones that follow them.
    fn is_worth_copying(&self) -> bool {
        let (mut alive, mut freed) = (0, 0);
        let full = self.live.range(..self.sequence());
        full.into_iter().any(|(_, live)| {
            alive += live;
            freed += u64::from(*live == 0 || freed == 0);
            alive <= self.sizes.file_bytes_max / COPY_DIVISOR * freed
        })
    }

    fn copy_entry(
        &mut self,
        group: &Arc<GroupState>,
        index: u64,
        location: RecordLocation,
    ) -> io::Result<()> {
        let files = self.files.read().get(&location.sequence).cloned();
        let open = files.expect("live entries keep a log file");
        let mut data = vec![0; location.bytes as usize];
        let read = open.file.read_at(&mut data, u64::from(location.offset));
        let path = self.disk.path(&log_file::file_name(location.sequence));
        let damaged = |what: &str| {
            let text = format!("{} is damaged at {}: {what}", path.display(), location.offset);
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        read.map_err(|error| damaged(&error.to_string()))?;
        let found = record::decode(&data, location.sequence, open.salt)
            .filter(|found| found.header.group == group.id && found.header.index == index);
        let found = found.ok_or_else(|| damaged("the entry that was written here is gone"))?;
        let body = record::copied_body(found.header.kind, found.body);
        let (kind, body) =
            body.ok_or_else(|| damaged("the entry that was written here cannot be decoded"))?;
        let moved = self.encode(&found.header.moved(kind), &body)?;
        self.effects.push(Effect::Moved(Arc::clone(group), index, moved));
        Ok(())
    }

    /// Recycles the oldest files, up to the first that has a live entry.
    fn release(&mut self) -> io::Result<()> {
        let current = self.sequence();
        let dead = |live: &u64| *live == 0;
        let needed = |(sequence, live): &(&u64, &u64)| **sequence == current || !dead(live);
        let oldest = *self.live.iter().find(needed).expect("the current one is needed").0;
        let free: Vec<u64> = self.live.range(..oldest).map(|(sequence, _)| *sequence).collect();
        if free.is_empty() {
            return Ok(());
        }
        self.encode(&Header::plain(0, Kind::Release, oldest), &[])?;
        self.write()?;
        self.sync()?;
        for sequence in free {
            self.live.remove(&sequence);
            self.files.write().remove(&sequence);
            let recycled = self.recycle(sequence);
            self.add_context("recycle", &log_file::file_name(sequence), recycled)?;
        }
        let synced = self.disk.sync_dir();
        self.add_context("sync", "", synced)
    }

    fn add_context(&self, verb: &str, name: &str, result: io::Result<()>) -> io::Result<()> {
        result.map_err(|error| {
            let text = format!("cannot {verb} {}: {error}", self.disk.path(name).display());
            io::Error::new(error.kind(), text)
        })
    }

    /// Keeps a file as a spare one, or removes it if there are enough or it is too long.
    pub(super) fn recycle(&mut self, sequence: u64) -> io::Result<()> {
        let name = log_file::file_name(sequence);
        let spare = log_file::spare_name(sequence);
        if self.spares.len() >= SPARES_MAX
            || self.is_room_short()
            || self.disk.open(&name)?.len()? > self.sizes.file_bytes_max
        {
            return self.disk.remove(&name);
        }
        self.disk.rename(&name, &spare)?;
        // A crash may have left one of this name.
        if !self.spares.contains(&spare) {
            self.spares.push(spare);
        }
        Ok(())
    }
}
