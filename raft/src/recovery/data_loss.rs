//! Recovers a replica on an old or empty data folder (`marks`), which no longer knows what it had
//! acknowledged, nor for whom it had voted.
//!
//! It accepts nothing until a leader reports the last entry of its log, after a quorum without this replica
//! has confirmed that leader: such a leader has everything that this replica ever helped to commit. Then
//! the replica receives the log, and votes when it has everything up to that entry.

use openraft::async_runtime::WatchReceiver;

use crate::group::{Event, Refusal};
use crate::network::last_entry;
use crate::types::LogId;
use crate::{Group, NodeId, StorageResult, checkpoint};

impl Group {
    /// Refuses a leader's messages while this replica does not know what it lacks.
    pub(crate) fn accepts_log_from(&self, leader: NodeId) -> Result<(), Refusal> {
        if !self.has_unknown_loss() {
            return Ok(());
        }
        self.leader_contact().send_replace(Some(leader));
        Err(Refusal::UnknownLoss)
    }

    /// Whether this replica lacks entries and does not know which. Starts the recovery task if none runs.
    pub(crate) fn has_unknown_loss(&self) -> bool {
        let is_unknown = self.condition().has_unknown_loss();
        if is_unknown && self.transition(Event::RecoveryBegan) {
            self.runtime().spawn(recover(self.clone()));
        }
        is_unknown
    }

    /// The last entry of this replica's log.
    pub(crate) fn last_entry(&self) -> Option<LogId> {
        self.log_reader().last()
    }

    /// Accepts the data folder as it is, although other nodes remember a later state: an operator decided
    /// so. Returns whether the folder was lost.
    pub async fn accept_data(&self) -> StorageResult<bool> {
        let folder = self.storage().folder().clone();
        checkpoint::blocking(move || folder.accept()).await
    }
}

/// Asks the leader what this replica lacks, and waits until the replica has it.
async fn recover(group: Group) {
    let (folder, id) = (group.storage().folder(), group.id());
    let mut metrics = group.metrics().clone();
    if group.is_alone() || group.lease_valid() {
        tracing::error!(
            group = id,
            "continuing with an old or empty data folder, since no other replica has more data. \
             Acknowledged writes are lost"
        );
    } else {
        let Some(last) = ask_leader(&group).await else {
            group.transition(Event::RecoveryEnded);
            return;
        };
        tracing::info!(
            group = id, last = %last.index(),
            "receiving the missing entries from the leader"
        );
        group.transition(Event::GapReported);
        while folder.lacks(id) && metrics.borrow_watched().last_applied < Some(last) {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
    let filled = folder.clone();
    if let Err(error) = checkpoint::blocking(move || filled.filled(id)).await {
        return group.fail(&error);
    }
    tracing::info!(group = id, "this replica has what its lost data folder had, and votes again");
    group.transition(Event::RecoveryEnded);
}

/// Asks each node that contacts this replica as its leader, each time that it does. `None`: the group
/// ended, or the data folder was accepted as it is.
async fn ask_leader(group: &Group) -> Option<LogId> {
    let (mut contacts, mut metrics) = (group.leader_contact().subscribe(), group.metrics().clone());
    loop {
        tokio::select! {
            changed = contacts.changed() => changed.ok()?,
            changed = metrics.changed() => {
                changed.ok()?;
                if !group.storage().folder().lacks(group.id()) {
                    return None;
                }
                continue;
            }
        }
        let Some(leader) = *contacts.borrow_and_update() else { continue };
        match last_entry(group.peers(), leader, group.id()).await {
            Ok(Some(last)) => return Some(last),
            Ok(None) => {}
            Err(why) => {
                tracing::warn!(
                    group = group.id(),
                    leader,
                    "cannot ask the leader what this replica lacks: {why}"
                )
            }
        }
    }
}
