//! What the replicas of a node share besides the log: where their checkpoints are, which node the data
//! belongs to, and the vote lease of each replica.
//!
//! All three are files in `packs/`.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Checkpoints;
use super::file::{self, Label, TEMPORARY_SUFFIX, cannot};
use super::packs::{self, Packs};
use crate::disk::Disk;
use crate::level::{GroupLevel, NodeLevel};
use crate::{GroupId, NodeId, StorageError, StorageResult};

const IDENTITY: &str = "identity";
const IDENTITY_LABEL: Label = Label { magic: *b"rf-iden\n", group: 0, number: 0 };
const VOTE_LEASE_MAGIC: [u8; 8] = *b"rf-pati\n";

/// A small record that is replaced as a whole.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StoreRecord {
    /// The node that the data belongs to: its id, a space, and its cluster.
    Identity,
    /// A replica's vote lease, in milliseconds.
    VoteLease(GroupId),
}

impl StoreRecord {
    fn damaged(self) -> StorageError {
        StorageError::Corrupt(String::from(match self {
            StoreRecord::Identity => "the checkpoint store's owner record is corrupt",
            StoreRecord::VoteLease(_) => "the record of the replica's vote lease is damaged",
        }))
    }

    /// The name and the label of its file.
    fn file(self) -> (String, Label) {
        match self {
            StoreRecord::Identity => (IDENTITY.to_owned(), IDENTITY_LABEL),
            // Release 0.2.0 fixed this name.
            StoreRecord::VoteLease(group) => (
                format!("{group:08x}.patience"),
                Label { magic: VOTE_LEASE_MAGIC, group, number: 0 },
            ),
        }
    }
}

/// A node's checkpoints, identity and vote leases.
pub(crate) struct Stores {
    disk: Arc<dyn Disk>,
    level: Arc<NodeLevel>,
    /// One change of what is recorded of archives at a time.
    recording_archive: Mutex<()>,
}

impl Stores {
    /// Whether the stores durably belong to a node. Those of an earlier release are then converted.
    pub(crate) fn is_claimed(disk: &dyn Disk) -> StorageResult<bool> {
        let is_there = file::read(disk, IDENTITY, &IDENTITY_LABEL)?.is_some();
        if is_there {
            // A process may have died before the file's name was durable. The old store must not be removed
            // before it is.
            disk.sync_dir().map_err(|error| cannot("sync", disk, "", error))?;
        }
        Ok(is_there)
    }

    /// The node and the cluster that packs belong to, if they are claimed.
    pub(crate) fn owner(disk: &dyn Disk) -> StorageResult<Option<(NodeId, String)>> {
        Ok(file::read(disk, IDENTITY, &IDENTITY_LABEL)?.and_then(|found| {
            let (node, cluster) = str::from_utf8(&found.content).ok()?.split_once(' ')?;
            Some((node.parse().ok()?, cluster.to_owned()))
        }))
    }

    /// Claims unused stores for a node, or checks that they belong to it.
    ///
    /// A replica with another node's log could vote twice in a term, and one without its own could forget a
    /// vote. So two more states are refused: a store without a claim beside a log that is in use, and
    /// checkpoints beside an empty log. No intact node has these, since its first vote is on disk before
    /// its first checkpoint.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        cluster: &str,
        node: NodeId,
        log_is_empty: bool,
    ) -> StorageResult<Stores> {
        let stores = Stores::on(disk)?;
        let Some(found) = stores.read(StoreRecord::Identity)? else {
            if !log_is_empty {
                let what = "the log is in use, but the checkpoint store beside it is new: a disk is not \
                            mounted, or the folder was copied only in part";
                return Err(StorageError::Corrupt(what.to_string()));
            }
            stores.write(StoreRecord::Identity, format!("{node} {cluster}").as_bytes())?;
            return Ok(stores);
        };
        Stores::expect_owner(&found, cluster, node)?;
        if log_is_empty && packs::is_any(&*stores.disk)? {
            let what = "there are checkpoints, but the log beside them is new: its disk is not \
                        mounted, or the log is lost";
            return Err(StorageError::Corrupt(what.to_string()));
        }
        Ok(stores)
    }

    /// The stores on a disk, whoever they belong to.
    pub(crate) fn on(disk: Arc<dyn Disk>) -> StorageResult<Stores> {
        let names = disk.list().map_err(|error| cannot("list", &*disk, "", error))?;
        for name in names.iter().filter(|name| name.ends_with(TEMPORARY_SUFFIX)) {
            // A crash left it.
            disk.remove(name).map_err(|error| cannot("remove", &*disk, name, error))?;
        }
        Ok(Stores { disk, level: Arc::default(), recording_archive: Mutex::default() })
    }

    /// Fails unless `found`, a [`StoreRecord::Identity`], names this node.
    pub(crate) fn expect_owner(found: &[u8], cluster: &str, node: NodeId) -> StorageResult<()> {
        let found = str::from_utf8(found).ok().and_then(|found| found.split_once(' '));
        let (found_node, found_cluster) = found.ok_or_else(|| StoreRecord::Identity.damaged())?;
        if (found_node, found_cluster) != (node.to_string().as_str(), cluster) {
            return Err(StorageError::Refused(format!(
                "the data directory belongs to node {found_node} of cluster {found_cluster:?}, \
                 this is node {node} of cluster {cluster:?}"
            )));
        }
        Ok(())
    }

    /// The node's feature level, which rises with that of any of its groups.
    pub(crate) fn level(&self) -> Arc<NodeLevel> {
        Arc::clone(&self.level)
    }

    fn read(&self, record: StoreRecord) -> StorageResult<Option<Vec<u8>>> {
        let (name, label) = record.file();
        Ok(file::read(&*self.disk, &name, &label)?.map(|small| small.content))
    }

    /// Replaces a record, durably.
    pub(crate) fn write(&self, record: StoreRecord, content: &[u8]) -> StorageResult<()> {
        let (name, label) = record.file();
        file::replace(&*self.disk, &name, &label, content)
    }

    /// Opens the checkpoints of a group.
    pub(crate) fn checkpoints(&self, group: GroupId) -> StorageResult<Arc<Checkpoints>> {
        let packs = Packs::open(Arc::clone(&self.disk), group)?;
        Ok(Checkpoints::new(packs, Arc::new(GroupLevel::new(self.level()))))
    }

    /// The vote lease that a replica last recorded; zero if it recorded none.
    pub(crate) fn vote_lease(&self, group: GroupId) -> StorageResult<Duration> {
        let record = StoreRecord::VoteLease(group);
        let Some(found) = self.read(record)? else { return Ok(Duration::ZERO) };
        let milliseconds = found.try_into().map_err(|_| record.damaged())?;
        Ok(Duration::from_millis(u64::from_be_bytes(milliseconds)))
    }

    /// Records the vote lease that a replica grants from now on.
    pub(crate) fn set_vote_lease(&self, group: GroupId, vote_lease: Duration) -> StorageResult<()> {
        let milliseconds = u64::try_from(vote_lease.as_millis()).unwrap_or(u64::MAX);
        self.write(StoreRecord::VoteLease(group), &milliseconds.to_be_bytes())
    }

    /// Whether an archive followed the group's log when this was last recorded.
    pub(crate) fn is_archived(&self, group: GroupId) -> bool {
        self.disk.has(&archived_name(group))
    }

    /// Records whether an archive follows the group's log now.
    pub(crate) fn record_archive(
        &self,
        group: GroupId,
        is_archived: impl Fn() -> bool,
    ) -> StorageResult<()> {
        let _alone = self.recording_archive.lock();
        let (disk, name, is_archived) = (&*self.disk, archived_name(group), is_archived());
        if disk.has(&name) == is_archived {
            return Ok(());
        }
        let written = if is_archived { disk.create(&name).map(drop) } else { disk.remove(&name) };
        written.and_then(|()| disk.sync_dir()).map_err(|error| cannot("write", disk, &name, error))
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Whether the next start would find what is written now.
    pub(crate) fn is_in_place(&self) -> bool {
        self.disk.is_in_place()
    }
}

fn archived_name(group: GroupId) -> String {
    format!("{group:08x}.archived")
}

#[cfg(test)]
mod tests;
