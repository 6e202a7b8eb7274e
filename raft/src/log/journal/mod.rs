//! A machine's journal: one write and one sync make the newest bytes of all its logs durable. Decision 0045.
//!
//! ```text
//! MACHINE/journal/ID       a ring of patches, in two halves
//! REPLICA/log/journal      the link: this log's files may lack bytes which that journal has
//! ```
//!
//! A log writes its files as always, but does not sync them. A *patch* has the same bytes, and says where they belong.
//! After a crash, the log copies its patches back before it is read (`replay`).
//!
//! Invariants:
//! - A log's link is durable before its first patch, and is removed only after its files were synced.
//! - A half is overwritten only after every log was synced since the half's last patch.
//! - After any failure, of the journal or of a linked log, the file is never written again. The logs then sync their
//!   own files, until there is a new journal. A journal is deleted when no link names it.

mod link;
mod patch;
mod replay;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::random::random_u64;
use parking_lot::{Mutex, MutexGuard};

pub(super) use self::link::Link;
pub(super) use self::patch::Patch;
pub(crate) use self::replay::{read_beside, replay};
use crate::disk::{Disk, File, RealDisk};

/// The folder of a machine's journals.
const FOLDER: &str = "journal";
/// Seconds of small writes at full speed. Each log is synced twice for this much.
const JOURNAL_BYTES: u64 = 16 << 20;
/// Stands for no journal; their ids are random.
const NO_JOURNAL: u64 = 0;

/// See the module's documentation.
pub(super) struct Journal {
    place: Place,
    /// The id of the file in use.
    id: AtomicU64,
    ring: Mutex<Option<Ring>>,
    /// The half that is not being written has no patch that a log needs.
    is_other_half_free: AtomicBool,
}

pub(super) enum Place {
    /// A machine's folder.
    Machine(PathBuf),
    #[cfg(any(test, feature = "sim"))]
    Disk(Arc<dyn Disk>, u64),
}

struct Ring {
    id: u64,
    file: Arc<dyn File>,
    half_bytes: u64,
    position: u64,
    /// The end of the half that is being written.
    end: u64,
    buffer: Vec<u8>,
}

/// The patches of one write.
pub(super) struct Round<'a> {
    journal: &'a Journal,
    ring: MutexGuard<'a, Option<Ring>>,
    /// The round has begun the other half, so the logs have to be synced.
    pub(super) has_turned: bool,
}

impl Journal {
    pub(super) fn new(place: Place) -> Journal {
        let (id, is_other_half_free) = (AtomicU64::new(NO_JOURNAL), AtomicBool::new(true));
        Journal { place, id, ring: Mutex::default(), is_other_half_free }
    }

    /// The id of the file in use.
    pub(super) fn id(&self) -> Option<u64> {
        Some(self.id.load(Ordering::SeqCst)).filter(|id| *id != NO_JOURNAL)
    }

    /// Begins a new file.
    pub(super) fn open(&self) -> io::Result<()> {
        let (disk, bytes): (Arc<dyn Disk>, _) = match &self.place {
            Place::Machine(dir) => (Arc::new(RealDisk::open(&dir.join(FOLDER))?), JOURNAL_BYTES),
            #[cfg(any(test, feature = "sim"))]
            Place::Disk(disk, bytes) => (Arc::clone(disk), *bytes),
        };
        self.delete_unneeded();
        disk.volume()
            .map_or(Ok(()), |volume| volume.expect_room(&disk.path(""), |margin| bytes + margin))?;
        let id = random_u64().max(1);
        let file = disk.create(&file_name(id))?;
        // Later writes then change no metadata.
        file.write_zeros(0, bytes).inspect_err(|_| self.delete_unneeded())?;
        file.sync_data()?;
        disk.sync_dir()?;
        let half_bytes = bytes / 2;
        let ring = Ring { id, file, half_bytes, position: 0, end: half_bytes, buffer: Vec::new() };
        *self.ring.lock() = Some(ring);
        self.is_other_half_free.store(true, Ordering::SeqCst);
        self.id.store(id, Ordering::SeqCst);
        Ok(())
    }

    /// Deletes the files that no log needs.
    pub(super) fn delete_unneeded(&self) {
        #[allow(irrefutable_let_patterns, reason = "tests have another place")]
        let Place::Machine(dir) = &self.place else { return };
        let Ok(mut needed) = link::all_in(dir) else { return };
        needed.extend(self.id());
        let is_unneeded =
            |name: &str| u64::from_str_radix(name, 16).is_ok_and(|id| !needed.contains(&id));
        for file in std::fs::read_dir(dir.join(FOLDER)).into_iter().flatten().flatten() {
            if file.file_name().to_str().is_some_and(is_unneeded) {
                // The next start tries again.
                let _ = std::fs::remove_file(file.path());
            }
        }
    }

    /// This file is never written again.
    pub(super) fn abandon(&self, id: u64, why: &io::Error) {
        if self.id.compare_exchange(id, NO_JOURNAL, Ordering::SeqCst, Ordering::SeqCst).is_ok() {
            tracing::warn!("each replica syncs its own log until there is a new journal: {why}");
        }
    }

    /// All logs were synced since this file's last turn.
    pub(super) fn free_other_half(&self, id: u64) {
        let _one_file = self.ring.lock();
        if self.id() == Some(id) {
            self.is_other_half_free.store(true, Ordering::SeqCst);
        }
    }

    pub(super) fn begin_round(&self) -> Round<'_> {
        Round { journal: self, ring: self.ring.lock(), has_turned: false }
    }
}

impl Round<'_> {
    /// Adds a patch; `false`: its log has to sync itself.
    pub(super) fn add(&mut self, link: Link, patch: &Patch<'_>) -> bool {
        let is_linked = self.journal.id() == Some(link.journal);
        let Some(ring) = self.ring.as_mut().filter(|ring| is_linked && ring.id == link.journal)
        else {
            return false;
        };
        let bytes = ring.buffer.len() as u64 + patch.encoded_bytes();
        if ring.position + bytes > ring.end {
            let is_free = &self.journal.is_other_half_free;
            if bytes > ring.half_bytes || !is_free.swap(false, Ordering::SeqCst) {
                return false;
            }
            ring.position = ring.end % (2 * ring.half_bytes);
            (ring.end, self.has_turned) = (ring.position + ring.half_bytes, true);
        }
        patch.encode(link.tag, &mut ring.buffer);
        true
    }

    /// Returns whether the patches are durable.
    pub(super) fn commit(mut self) -> bool {
        let Some(ring) = self.ring.as_mut().filter(|ring| !ring.buffer.is_empty()) else {
            return true;
        };
        let written =
            ring.file.write_at(&ring.buffer, ring.position).and_then(|()| ring.file.sync_data());
        ring.position += ring.buffer.len() as u64;
        ring.buffer.clear();
        written.inspect_err(|error| self.journal.abandon(ring.id, error)).is_ok()
    }
}

pub(super) fn file_name(id: u64) -> String {
    format!("{id:016x}")
}

/// Where a journal may be for a replica's folder: the machine's folder has that one, or is that one.
fn paths(replica: &Path, id: u64) -> [PathBuf; 2] {
    [replica.join(".."), replica.to_owned()].map(|machine| machine.join(FOLDER).join(file_name(id)))
}
