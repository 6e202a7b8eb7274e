//! A file system, as all groups of this process share it: how much is free, and how much they need. Decision 0048.
//!
//! A log can be purged only after a checkpoint, which is written beside the last one. So a disk counts as full while it
//! still has room for the next checkpoint of every group, and a margin for the entries that delete data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The margin is an eighth of the disk, within these limits.
const MARGIN_ONE_IN: u64 = 8;
const MARGIN_BYTES_MIN: u64 = 8 << 20;
const MARGIN_BYTES_MAX: u64 = 64 << 20;
/// Reserved in a file without a name, for when another program takes the margin.
const BALLAST_BYTES: u64 = 16 << 20;

/// What is to spare is divided among the groups, since their leaders may all take a large value at once; but by no
/// more than this, or a machine with many shards could store none.
const SHARING_GROUPS_MAX: u64 = 4;

/// By device.
static VOLUMES: Mutex<BTreeMap<u64, Weak<Volume>>> = Mutex::new(BTreeMap::new());

/// The room on the disk of a replica's data folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskRoom {
    /// What is free, or is being freed.
    pub free_bytes: u64,
    /// What has to be free.
    pub needed_bytes: u64,
    /// It will not be much more even after the next checkpoints: time for an alert.
    pub is_low: bool,
    /// It is hardly more: logs are kept short.
    pub is_short: bool,
    /// It is less: data should not grow.
    pub is_full: bool,
    /// A larger entry would use up more than this group's part of what is to spare. `None`: that is not known.
    pub entry_bytes_max: Option<u64>,
}

/// What groups will do to a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demand {
    pub(crate) groups: u64,
    /// What their next checkpoints write.
    pub(crate) checkpoint_bytes: u64,
    /// The part of it that is written already.
    pub(crate) drafted_bytes: u64,
    /// The part of it that replaces nothing, since the data have grown.
    pub(crate) grown_bytes: u64,
    /// What the checkpoints will free of the logs.
    pub(crate) log_bytes: u64,
}

impl Demand {
    /// This sum, with one of its parts replaced.
    fn replacing(self, old: Demand, new: Demand) -> Demand {
        let sum = |of: fn(&Demand) -> u64| of(&self) - of(&old) + of(&new);
        Demand {
            groups: sum(|it| it.groups),
            checkpoint_bytes: sum(|it| it.checkpoint_bytes),
            drafted_bytes: sum(|it| it.drafted_bytes),
            grown_bytes: sum(|it| it.grown_bytes),
            log_bytes: sum(|it| it.log_bytes),
        }
    }
}

/// What the system says.
#[derive(Clone, Copy, Debug)]
struct Space {
    free_bytes: u64,
    margin_bytes: u64,
}

impl DiskRoom {
    /// For operators, if it is low.
    pub fn warning(&self) -> Option<String> {
        let how = if self.is_full { "nearly full" } else { "getting full" };
        let (free, needed) = (self.free_bytes >> 20, self.needed_bytes >> 20);
        self.is_low.then(|| {
            format!(
                "its disk is {how} ({free} MiB are free, and below {needed} MiB no data can be added): enlarge it, \
                 or delete keys"
            )
        })
    }

    fn of(Space { free_bytes, margin_bytes }: Space, demand: Demand, before: DiskRoom) -> DiskRoom {
        let whole_bytes = demand.checkpoint_bytes + margin_bytes;
        let needed_bytes = whole_bytes - demand.drafted_bytes;
        // With some more to end a state than to begin it.
        let slack = |did: bool| u64::from(did) * margin_bytes / 4;
        let lacks = |free: u64, wanted: u64, did: bool| free < wanted + slack(did);
        let is_full = lacks(free_bytes, needed_bytes, before.is_full);
        let is_short =
            lacks(free_bytes, needed_bytes + needed_bytes / 4 + margin_bytes, before.is_short);
        // By the room after the next checkpoints, which is the same before, during and after them.
        let wanted = whole_bytes + whole_bytes / 2 + 2 * margin_bytes + demand.grown_bytes;
        let freed_bytes = demand.log_bytes + demand.drafted_bytes;
        let is_low = is_full || lacks(free_bytes + freed_bytes, wanted, before.is_low);
        // A value takes room in the log, and again in a checkpoint.
        let parts = 2 * demand.groups.clamp(1, SHARING_GROUPS_MAX);
        let entry_bytes_max = Some(free_bytes.saturating_sub(needed_bytes) / parts);
        let needed_bytes = needed_bytes + slack(is_full);
        DiskRoom { free_bytes, needed_bytes, is_low, is_short, is_full, entry_bytes_max }
    }
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Volume {
    state: Mutex<State>,
    /// As in the state's room, without its lock.
    is_short: AtomicBool,
    /// Bytes of removed files that are not free yet.
    freeing: AtomicU64,
    ballast: Mutex<Option<File>>,
}

#[derive(Debug, Default)]
struct State {
    /// The sum of all shares.
    demand: Demand,
    room: DiskRoom,
}

impl Volume {
    /// The volume that has this directory.
    pub(super) fn of(directory: &Path) -> io::Result<Arc<Volume>> {
        let (device, mut volumes) = (system::device(directory)?, VOLUMES.lock());
        let volume = volumes.get(&device).and_then(Weak::upgrade).unwrap_or_default();
        volumes.insert(device, Arc::downgrade(&volume));
        Ok(volume)
    }

    pub(crate) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    pub(super) fn add_freeing(&self, bytes: u64) {
        self.freeing.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn remove_freeing(&self, bytes: u64) {
        self.freeing.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Frees the reserve, if there is one.
    pub(super) fn drop_ballast(&self) {
        *self.ballast.lock() = None;
    }

    /// Fails as a full disk does unless so many bytes are free, given the margin. For work that can be given up.
    pub(crate) fn expect_room(
        &self,
        directory: &Path,
        wanted: impl Fn(u64) -> u64,
    ) -> io::Result<()> {
        let freeing = self.freeing.load(Ordering::Relaxed);
        let lacks = |space: Space| space.free_bytes + freeing < wanted(space.margin_bytes);
        if system::space(directory).is_some_and(lacks) { Err(system::no_space()) } else { Ok(()) }
    }

    fn measure(&self, directory: &Path) -> Option<DiskRoom> {
        let mut space = system::space(directory)?;
        if space.free_bytes < space.margin_bytes / 4 {
            self.drop_ballast();
        } else if space.free_bytes > 2 * space.margin_bytes + BALLAST_BYTES {
            let mut ballast = self.ballast.lock();
            *ballast = ballast.take().or_else(|| system::reserve(directory, BALLAST_BYTES));
        }
        space.free_bytes += self.freeing.load(Ordering::Relaxed);
        let mut state = self.state.lock();
        let (before, room) = (state.room, DiskRoom::of(space, state.demand, state.room));
        state.room = room;
        self.is_short.store(room.is_short, Ordering::Relaxed);
        drop(state);
        let (path, free) = (directory.display(), room.free_bytes >> 20);
        let is_worse = !before.is_low || (room.is_full && !before.is_full);
        if let Some(warning) = room.warning().filter(|_| is_worse) {
            tracing::warn!("{path}: {warning}");
        } else if before.is_full && !room.is_full {
            tracing::info!("{path}: its disk has room again: {free} MiB are free");
        }
        Some(room)
    }
}

/// One group's part of a volume's demand, until it is dropped.
pub(crate) struct Share {
    volume: Arc<Volume>,
    demand: Demand,
}

impl Share {
    pub(crate) fn of(volume: Arc<Volume>) -> Share {
        Share { volume, demand: Demand::default() }
    }

    pub(crate) fn is_of_same_volume(&self, other: &Share) -> bool {
        Arc::ptr_eq(&self.volume, &other.volume)
    }

    /// Replaces the demand, and asks the system, which may block. `None`: it does not say.
    pub(crate) fn measure(&mut self, demand: Demand, directory: &Path) -> Option<DiskRoom> {
        self.set(demand);
        self.volume.measure(directory)
    }

    fn set(&mut self, new: Demand) {
        let (old, all) =
            (std::mem::replace(&mut self.demand, new), &mut self.volume.state.lock().demand);
        *all = all.replacing(old, new);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(Demand::default());
    }
}

#[cfg(unix)]
mod system {
    use super::*;

    pub(super) fn device(directory: &Path) -> io::Result<u64> {
        Ok(std::os::unix::fs::MetadataExt::dev(&directory.metadata()?))
    }

    /// Some file systems report no size at all.
    pub(super) fn space(directory: &Path) -> Option<Space> {
        let found = rustix::fs::statvfs(directory).ok().filter(|found| found.f_blocks > 0)?;
        let margin_bytes = found.f_blocks.saturating_mul(found.f_frsize) / MARGIN_ONE_IN;
        Some(Space {
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize).min(u64::MAX / 4),
            margin_bytes: margin_bytes.clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX),
        })
    }

    pub(super) fn no_space() -> io::Error {
        rustix::io::Errno::NOSPC.into()
    }

    #[cfg(target_os = "linux")]
    pub(super) fn reserve(directory: &Path, bytes: u64) -> Option<File> {
        use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open};
        let file =
            open(directory, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR).ok()?;
        fallocate(&file, FallocateFlags::empty(), 0, bytes).ok()?;
        Some(file.into())
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn reserve(_: &Path, _: u64) -> Option<File> {
        None
    }
}

#[cfg(not(unix))]
mod system {
    use super::*;

    pub(super) fn device(_: &Path) -> io::Result<u64> {
        Ok(0)
    }

    pub(super) fn space(_: &Path) -> Option<Space> {
        None
    }

    pub(super) fn no_space() -> io::Error {
        io::ErrorKind::StorageFull.into()
    }

    pub(super) fn reserve(_: &Path, _: u64) -> Option<File> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demand(checkpoint_bytes: u64, log_bytes: u64) -> Demand {
        Demand { checkpoint_bytes, log_bytes, ..Demand::default() }
    }

    fn room(free_mib: u64, log_mib: u64, before: DiskRoom) -> DiskRoom {
        let space = Space { free_bytes: free_mib << 20, margin_bytes: MARGIN_BYTES_MAX };
        DiskRoom::of(space, demand(1000 << 20, log_mib << 20), before)
    }

    #[test]
    fn the_alert_comes_first_and_a_long_log_causes_none() {
        let states = |free_mib, log_mib| {
            let room = room(free_mib, log_mib, DiskRoom::default());
            [room.is_low, room.is_short, room.is_full]
        };
        assert_eq!(states(2000, 0), [false, false, false]);
        assert_eq!(states(1600, 0), [true, false, false]);
        assert_eq!(states(1300, 0), [true, true, false]);
        assert_eq!(states(1300, 700), [false, true, false]);
        assert_eq!(states(1050, 700), [true, true, true]);
    }

    #[test]
    fn the_alert_does_not_depend_on_whether_data_are_in_the_log_or_in_a_checkpoint() {
        const DATA: u64 = 1000 << 20;
        for (disk_mib, is_low) in [(2700_u64, true), (2750, false)] {
            let logged = Demand { grown_bytes: DATA, ..demand(DATA, DATA) };
            let drafting = Demand { drafted_bytes: DATA / 2, ..logged };
            for demand in [logged, drafting, demand(DATA, 0)] {
                let free_bytes = (disk_mib << 20) - DATA - demand.drafted_bytes;
                let space = Space { free_bytes, margin_bytes: MARGIN_BYTES_MAX };
                let room = DiskRoom::of(space, demand, DiskRoom::default());
                assert_eq!(room.is_low, is_low, "{disk_mib} MiB, {demand:?}");
            }
        }
    }

    #[test]
    fn a_full_disk_stays_so_until_it_has_some_room_to_spare() {
        let full = room(1050, 0, DiskRoom::default());
        assert!(room(1070, 0, full).is_full && !room(1070, 0, DiskRoom::default()).is_full);
        assert!(!room(1090, 0, full).is_full);
        assert_eq!(room(1070, 0, full).needed_bytes, 1080 << 20);
    }

    #[test]
    fn the_demands_of_groups_add_up_while_they_run() {
        let volume = Arc::<Volume>::default();
        let [mut first, mut second] = [(); 2].map(|()| Share::of(Arc::clone(&volume)));
        for (share, checkpoint_bytes) in [(&mut first, 5), (&mut second, 7)] {
            share.set(demand(100, 100));
            share.set(demand(checkpoint_bytes, 1));
        }
        assert_eq!(volume.state.lock().demand, demand(12, 2));
        drop(first);
        assert_eq!(volume.state.lock().demand, second.demand);
    }
}
