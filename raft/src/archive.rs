//! A group's data for an archive outside the cluster, and how a machine is brought back to any entry of it.
//!
//! An archive consists of checkpoints and of the committed entries in between. A checkpoint with the entries
//! after it gives the state as of each of them.
//!
//! Leaves out: what the entries mean, when they were written, and where the archive is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::EntryPayload;
use tokio::time::Instant;

use crate::checkpoint::{self, Checkpoint, Stores};
use crate::level::{self, LEVEL_MAX, Level};
use crate::types::{Entry, LogId, Payload};
use crate::{Committed, Group, GroupId, Machine, StorageError, StorageResult, UnitId, Unreadable};

/// How long the log is kept after an archiver's last request: the archiver may be moving to another machine.
const KEPT_FOR: Duration = Duration::from_secs(15 * 60);

/// The retention at a start: if an archiver followed this replica before, the whole log until its next request.
pub(crate) fn kept_at_start(stores: &Stores, group: GroupId) -> Option<(u64, Instant)> {
    stores.is_archived(group).then(|| (0, Instant::now() + KEPT_FOR))
}

/// Identifies an entry in a group's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedEntry {
    /// Its index and term.
    pub at: Position,
    /// What the machine gets; empty if it is Raft's own.
    pub payload: Bytes,
}

/// A group's current checkpoint; keeps its data on disk.
pub struct ArchivedCheckpoint {
    /// The last entry in it.
    pub at: Position,
    /// The group's feature level as of that entry.
    pub level: Level,
    checkpoint: Checkpoint,
}

impl ArchivedCheckpoint {
    pub(crate) fn of(checkpoint: Checkpoint) -> ArchivedCheckpoint {
        let (at, level) = (position(checkpoint.manifest().last), checkpoint.manifest().level);
        ArchivedCheckpoint { at, level, checkpoint }
    }

    /// How long all units are together.
    pub fn bytes(&self) -> u64 {
        self.checkpoint.bytes()
    }

    /// Every unit with its bytes. Blocks on the disk.
    pub fn units(&self) -> impl Iterator<Item = StorageResult<(UnitId, Vec<u8>)>> + '_ {
        self.checkpoint.units()
    }

    /// Every unit with its length, ascending.
    pub fn unit_sizes(&self) -> impl Iterator<Item = (UnitId, u64)> + '_ {
        self.checkpoint.manifest().units.iter().map(|(id, unit)| (*id, unit.bytes))
    }

    /// The bytes of one of them, in short pieces. Blocks on the disk.
    pub fn chunks(&self, unit: UnitId) -> impl Iterator<Item = StorageResult<Vec<u8>>> + '_ {
        self.checkpoint.chunks(unit)
    }
}

impl Group {
    /// The checkpoint that a restart would find; makes one if there is none.
    pub async fn archived_checkpoint(&self) -> StorageResult<ArchivedCheckpoint> {
        let current = || self.checkpoints().current();
        if current().is_none() {
            self.checkpoint_now().await?;
        }
        let checkpoint = current()
            .ok_or_else(|| StorageError::Refused("the group has no entries yet".into()))?;
        Ok(ArchivedCheckpoint::of(checkpoint))
    }

    /// Keeps the log from this entry on for a while, as if a follower needed it: as long as it does not take too
    /// much of the disk. Called again and again while an archive follows the shard. Also counts for the next start.
    pub async fn keep_log_for_archive(&self, from: u64) -> StorageResult<()> {
        let before = self.kept_for_archive().replace((from, Instant::now() + KEPT_FOR));
        if before.is_none() { self.record_archive().await } else { Ok(()) }
    }

    /// Whether an archive has asked for the log lately.
    pub fn is_archived(&self) -> bool {
        self.kept_for_archive().is_some_and(|(_, until)| Instant::now() < until)
    }

    /// The first entry that an archive still needs.
    pub(crate) async fn needed_by_archive(&self) -> Option<u64> {
        let gone = self.kept_for_archive().take_if(|(_, until)| Instant::now() >= *until);
        if gone.is_some()
            && let Err(error) = self.record_archive().await
        {
            tracing::warn!("the next start keeps the log for an archive that is gone: {error}");
        }
        self.kept_for_archive().map(|(from, _)| from)
    }

    async fn record_archive(&self) -> StorageResult<()> {
        let group = self.clone();
        checkpoint::blocking(move || {
            let is_archived = || group.kept_for_archive().is_some();
            group.stores().record_archive(group.id(), is_archived)
        })
        .await
    }

    /// Reads applied entries from this index on: as many as fit into a message, and at least one if there is any.
    /// `None`: the first one was purged.
    pub async fn archived_entries(
        &self,
        from: u64,
        upto: u64,
    ) -> StorageResult<Option<Vec<ArchivedEntry>>> {
        let end = upto.min(self.applied()) + 1;
        let read = self.log_reader().read_committed(from, end).await;
        let entries = read.map_err(|error| StorageError::Log(error.to_string()))?;
        let is_gone = entries.first().is_some_and(|entry| entry.log_id.index != from);
        Ok((!is_gone).then(|| entries.into_iter().map(archived).collect()))
    }
}

pub(crate) fn position(id: Option<LogId>) -> Position {
    id.map_or_else(Position::default, |id| Position {
        index: id.index(),
        term: id.committed_leader_id().term,
    })
}

pub(crate) fn archived(entry: Entry) -> ArchivedEntry {
    let payload = match entry.payload {
        EntryPayload::Normal(Payload(payload)) => payload,
        EntryPayload::Blank | EntryPayload::Membership(_) => Bytes::new(),
    };
    ArchivedEntry { at: position(Some(entry.log_id)), payload }
}

/// Applies archived entries to a machine that belongs to no group.
pub struct Replay {
    machine: Arc<dyn Machine>,
    at: Position,
    level: Level,
}

impl Replay {
    /// Restores the state of a checkpoint.
    pub fn begin(
        machine: Arc<dyn Machine>,
        at: Position,
        level: Level,
        units: &mut crate::Units<'_>,
    ) -> StorageResult<Replay> {
        let what = || format!("the checkpoint at entry {}", at.index);
        if level > LEVEL_MAX {
            return Err(StorageError::newer(what()));
        }
        machine.restore(units).map_err(|unreadable| storage_error(unreadable, what))?;
        machine.restored(at.index);
        machine.set_level(level);
        Ok(Replay { machine, at, level })
    }

    /// The last entry that was applied.
    pub fn at(&self) -> Position {
        self.at
    }

    /// Applies the next entry; refuses any other.
    pub fn apply(&mut self, entry: &ArchivedEntry) -> StorageResult<()> {
        let Position { index, term } = entry.at;
        let what = || format!("entry {index}");
        if index != self.at.index + 1 || term < self.at.term {
            let after = self.at.index;
            return Err(StorageError::Refused(format!(
                "entry {index} does not follow entry {after}"
            )));
        }
        if let Some(level) = level::raised_level(&entry.payload) {
            if level > LEVEL_MAX {
                return Err(StorageError::newer(what()));
            }
            let from = self.level;
            self.level = from.max(level);
            self.machine.raise_level(from, self.level);
        } else if !entry.payload.is_empty() {
            let committed = Committed { index, term, payload: &entry.payload };
            self.machine.apply(committed).map_err(|unreadable| storage_error(unreadable, what))?;
        }
        self.at = entry.at;
        Ok(())
    }
}

fn storage_error(unreadable: Unreadable, what: impl Fn() -> String) -> StorageError {
    match unreadable {
        Unreadable::Newer => StorageError::newer(what()),
        Unreadable::Malformed(why) => {
            StorageError::Refused(format!("{} is damaged: {why}", what()))
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::Pinned;

    /// Keeps what it was told.
    #[derive(Default)]
    struct Told(Mutex<Vec<String>>);

    impl Machine for Told {
        fn apply(&self, entry: Committed<'_>) -> Result<(), Unreadable> {
            self.0.lock().push(format!("{} {:?}", entry.index, entry.payload));
            Ok(())
        }

        fn pin(&self, _: Option<u64>) -> Box<dyn Pinned> {
            unreachable!("a replay makes no checkpoints")
        }

        fn restore(&self, units: &mut crate::Units<'_>) -> Result<(), Unreadable> {
            for unit in units {
                self.0.lock().push(format!("unit {}", unit?.0));
            }
            Ok(())
        }

        fn set_level(&self, level: Level) {
            self.0.lock().push(format!("level {level}"));
        }
    }

    fn entry(index: u64, payload: &'static [u8]) -> ArchivedEntry {
        ArchivedEntry { at: Position { index, term: 2 }, payload: payload.into() }
    }

    #[test]
    fn a_replay_takes_each_entry_once_and_in_order() {
        let machine = Arc::<Told>::default();
        let mut units = [Ok((7, vec![1].into()))].into_iter();
        let at = Position { index: 4, term: 1 };
        let mut replay = Replay::begin(machine.clone(), at, 1, &mut units).unwrap();
        replay.apply(&entry(5, b"")).unwrap();
        replay.apply(&entry(6, b"a")).unwrap();
        let raise = ArchivedEntry { payload: level::raise_payload(2), ..entry(7, b"") };
        replay.apply(&raise).unwrap();
        let refused = |replay: &mut Replay, entry| replay.apply(&entry).unwrap_err().to_string();
        assert_eq!(refused(&mut replay, entry(7, b"a")), "entry 7 does not follow entry 7");
        assert_eq!(refused(&mut replay, entry(9, b"a")), "entry 9 does not follow entry 7");
        assert_eq!(*machine.0.lock(), ["unit 7", "level 1", "6 b\"a\"", "level 2"]);
    }

    #[test]
    fn what_a_newer_version_wrote_is_not_called_damaged() {
        let machine = || Arc::<Told>::default();
        let begin =
            |level| Replay::begin(machine(), Position::default(), level, &mut std::iter::empty());
        assert!(matches!(begin(LEVEL_MAX + 1), Err(StorageError::Newer { .. })));
        let raise = ArchivedEntry { payload: level::raise_payload(LEVEL_MAX + 1), ..entry(1, b"") };
        let mut replay = begin(0).unwrap();
        assert!(matches!(replay.apply(&raise), Err(StorageError::Newer { .. })));
    }
}
