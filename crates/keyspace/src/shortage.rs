//! Why a shard refuses the writes that add data.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use resp::Reply;

use crate::command::Flags;
use crate::keyspace::Keyspace;

/// What a shard lacks. The later ones refuse more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// Its data exceed `maxmemory`, or the memory of one of its machines.
    #[default]
    Memory,
    /// The disks of a quorum have hardly room for another checkpoint.
    Disk,
    /// One of its machines is full, and what Redis allows beyond `maxmemory` has used up the reserve.
    Reserve,
}

impl Shortage {
    /// The text of the error. Redis, too, says `MISCONF` when its disk is full.
    pub const fn text(self) -> &'static str {
        match self {
            Shortage::Memory => "OOM command not allowed when used memory > 'maxmemory'.",
            Shortage::Reserve => {
                "OOM command not allowed when a machine has no memory left: delete keys, acknowledge pending entries, \
                 or give the machines more memory"
            }
            Shortage::Disk => {
                "MISCONF The disk is nearly full, so commands that add data are refused: delete keys, or free or \
                 enlarge the disk"
            }
        }
    }

    /// Whether it refuses a command with these flags.
    pub fn refuses(self, flags: Flags) -> bool {
        flags.has(Flags::DENYOOM) || (self == Shortage::Reserve && flags.has(Flags::GROWS))
    }

    /// Whether it also stops the scripts that Redis would let go on: after their first write, or with `allow-oom`.
    pub(crate) fn is_strict(self) -> bool {
        self != Shortage::Memory
    }

    /// The reply to a refused command.
    pub const fn reply(self) -> Reply<'static> {
        Reply::error(self.text())
    }
}

/// What the machines of a shard have room for, as far as this replica knows. Apply never looks at it.
pub(crate) struct MachineRoom {
    is_disk_full: AtomicBool,
    /// For this process, and for the one of the followers that has least.
    spare_bytes: [AtomicUsize; 2],
    is_memory_full: AtomicBool,
    /// The size of the data when a machine became full; `usize::MAX`: none is.
    full_at_bytes: AtomicUsize,
    /// By how much they may grow from there.
    reserve_bytes: AtomicUsize,
    /// By how much the data of each replica of this process may grow, and how many they are.
    share_bytes: AtomicUsize,
    replicas: AtomicUsize,
}

impl Default for MachineRoom {
    fn default() -> MachineRoom {
        let spare_bytes = [usize::MAX; 2].map(AtomicUsize::new);
        let (is_disk_full, is_memory_full) = Default::default();
        let (share_bytes, replicas) = (usize::MAX.into(), 1.into());
        let (full_at_bytes, reserve_bytes) = (usize::MAX.into(), 0.into());
        MachineRoom {
            is_disk_full,
            spare_bytes,
            is_memory_full,
            full_at_bytes,
            reserve_bytes,
            share_bytes,
            replicas,
        }
    }
}

/// A script may take this share of the spare memory for its state, as much for its writes, and at least so much.
const DRAFT_ONE_IN: usize = 4;
const DRAFT_BYTES_MIN: usize = 8 << 20;

/// By how much the states of the scripts that run in this process may grow together.
static PROMISED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// By how much the state of a script may grow, for as long as it runs.
pub(crate) struct Promise<'a> {
    pub(crate) bytes: usize,
    sum: &'a AtomicUsize,
}

impl Promise<'_> {
    /// A share of what is not promised yet. Scripts that begin together would each count on the same memory.
    fn of(sum: &AtomicUsize, spare_bytes: usize, bytes_max: usize) -> Promise<'_> {
        let share = |promised| {
            (spare_bytes.saturating_sub(promised) / DRAFT_ONE_IN).clamp(DRAFT_BYTES_MIN, bytes_max)
        };
        let order = Ordering::Relaxed;
        Promise { bytes: share(sum.update(order, order, |before| before + share(before))), sum }
    }
}

impl Drop for Promise<'_> {
    fn drop(&mut self) {
        self.sum.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The spare memory is divided among the replicas of a process, which may all build a result at once, and so many more
/// parts: for their clients, and for a second copy of a result.
const UNUSED_PARTS: usize = 2;

impl Keyspace {
    /// Notes the memory that this process has left, and whether its data must not grow.
    pub fn set_own_memory(&self, spare_bytes: usize, is_full: bool) {
        self.machine.spare_bytes[0].store(spare_bytes, Ordering::Relaxed);
        self.machine.is_memory_full.store(is_full, Ordering::Relaxed);
        self.note_fullness();
    }

    fn note_fullness(&self) {
        let (full_at, order) = (&self.machine.full_at_bytes, Ordering::Relaxed);
        if !self.is_memory_full() {
            full_at.store(usize::MAX, order);
        } else if full_at.load(order) == usize::MAX {
            full_at.store(self.lasting_bytes(), order);
        }
    }

    /// The size of the data, without indexes that may yet fail.
    pub fn lasting_bytes(&self) -> usize {
        self.data_bytes().saturating_sub(self.unfinished_index_bytes())
    }

    /// Notes by how much its data may grow while a machine is full, so that consumers can drain their queues.
    pub fn set_reserve(&self, bytes: usize) {
        self.machine.reserve_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Notes that so much of the growth since a machine became full does not count against the reserve.
    pub fn exempt_from_reserve(&self, bytes: usize) {
        let raise = |full_at: usize| (full_at < usize::MAX).then(|| full_at + bytes);
        // It fails if no machine is full any more.
        let _ =
            self.machine.full_at_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, raise);
    }

    /// What is left of the reserve; `None`: no machine is full.
    #[inline]
    pub fn reserve_bytes(&self) -> Option<usize> {
        let full_at = self.machine.full_at_bytes.load(Ordering::Relaxed);
        (full_at < usize::MAX).then(|| {
            (full_at + self.machine.reserve_bytes.load(Ordering::Relaxed))
                .saturating_sub(self.lasting_bytes())
        })
    }

    /// Notes by how much its data may grow if those of all `replicas` of this process do.
    pub fn set_share_of_memory(&self, bytes: usize, replicas: usize) {
        self.machine.share_bytes.store(bytes, Ordering::Relaxed);
        self.machine.replicas.store(replicas, Ordering::Relaxed);
    }

    /// Notes the least that a follower has left; 0: its data must not grow.
    pub fn set_followers_memory(&self, spare_bytes: usize) {
        self.machine.spare_bytes[1].store(spare_bytes, Ordering::Relaxed);
        self.note_fullness();
    }

    /// What was noted for this process.
    pub fn own_spare_bytes(&self) -> usize {
        self.machine.spare_bytes[0].load(Ordering::Relaxed)
    }

    /// The same for the followers.
    #[inline]
    pub fn followers_spare_bytes(&self) -> usize {
        self.machine.spare_bytes[1].load(Ordering::Relaxed)
    }

    /// Whether this process or a follower's has no room for more data.
    #[inline]
    pub fn is_memory_full(&self) -> bool {
        self.machine.is_memory_full.load(Ordering::Relaxed) || self.followers_spare_bytes() == 0
    }

    /// The memory for the state of a script that begins, which has no use for more than `bytes_max`.
    pub(crate) fn promise_to_script(&self, bytes_max: usize) -> Promise<'static> {
        let spare_bytes = self.own_spare_bytes().min(self.followers_spare_bytes());
        Promise::of(&PROMISED_BYTES, spare_bytes, bytes_max)
    }

    /// The memory for the writes of a draft, and for one of its reads.
    pub fn draft_bytes_max(&self) -> usize {
        let spare_bytes = self.own_spare_bytes().min(self.followers_spare_bytes());
        (spare_bytes / DRAFT_ONE_IN).max(DRAFT_BYTES_MIN)
    }

    /// The memory that the commands of one entry may take for what they build.
    pub fn result_bytes_max(&self) -> i64 {
        let spare_bytes = self.own_spare_bytes().min(self.followers_spare_bytes());
        let parts = self.machine.replicas.load(Ordering::Relaxed) + UNUSED_PARTS;
        let bytes = (spare_bytes / parts).min(self.machine.share_bytes.load(Ordering::Relaxed));
        i64::try_from(bytes.max(DRAFT_BYTES_MIN)).unwrap_or(i64::MAX)
    }

    /// The same within the reserve, if a machine is full.
    pub fn ceiling_bytes(&self) -> i64 {
        self.result_bytes_max().min(self.reserve_bytes().map_or(i64::MAX, |bytes| bytes as i64))
    }

    /// Notes whether its shard has [`Shortage::Disk`]. Only those who admit commands ask; apply does not.
    pub fn set_disk_full(&self, is_full: bool) {
        self.machine.is_disk_full.store(is_full, Ordering::Relaxed);
    }

    /// What was noted last.
    #[inline]
    pub fn is_disk_full(&self) -> bool {
        self.machine.is_disk_full.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_that_run_at_once_are_promised_no_more_than_is_spare() {
        let sum = AtomicUsize::new(0);
        let promise = |_| Promise::of(&sum, 1 << 30, 512 << 20);
        let all: Vec<_> = (0..12).map(promise).collect();
        assert_eq!([all[0].bytes, all[1].bytes], [256 << 20, 192 << 20]);
        assert!(sum.load(Ordering::Relaxed) < 1 << 30);
        drop(all);
        assert_eq!(promise(0).bytes, 256 << 20);
    }
}
