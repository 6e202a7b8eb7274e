//! Why a shard refuses the writes that add data.

use std::sync::atomic::Ordering;

use resp::Reply;

use crate::keyspace::Keyspace;

/// What a shard lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shortage {
    /// Its data exceed `maxmemory`.
    #[default]
    Memory,
    /// The disks of a quorum have hardly room for another checkpoint.
    Disk,
}

impl Shortage {
    /// The text of the error. Redis, too, says `MISCONF` when its disk is full.
    pub const fn text(self) -> &'static str {
        match self {
            Shortage::Memory => "OOM command not allowed when used memory > 'maxmemory'.",
            Shortage::Disk => {
                "MISCONF The disk is nearly full, so commands that add data are refused: delete keys, or free or \
                 enlarge the disk"
            }
        }
    }

    /// The reply to a refused command.
    pub const fn reply(self) -> Reply<'static> {
        Reply::error(self.text())
    }
}

impl Keyspace {
    /// Notes whether its shard has [`Shortage::Disk`]. Only those who admit commands ask; apply does not.
    pub fn set_disk_full(&self, is_full: bool) {
        self.is_disk_full.store(is_full, Ordering::Relaxed);
    }

    /// What was noted last.
    #[inline]
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed)
    }
}
