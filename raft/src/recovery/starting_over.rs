//! A replica whose state contradicts that of its group discards it, and votes again when it has what it
//! lacks.
//!
//! Applied entries cannot be undone, and openraft assumes that they never have to be. But with
//! [`Fsync::EverySec`](crate::Fsync) a power cut may take entries from a quorum that a replica which was
//! suspended meanwhile has already applied. So each message of a leader is compared with what is committed
//! here before openraft sees it. With [`Fsync::Always`] no power cut explains a contradiction, and this replica may be
//! the last that has acknowledged writes: it stops, and a person decides.

use openraft::async_runtime::WatchReceiver;

use super::refill::LostState;
use crate::group::{Event, stopped};
use crate::types::{LogId, Vote};
use crate::{Fsync, Group, GroupId, StorageError, StorageResult, checkpoint};

impl Group {
    /// Discards this node's log and checkpoints, including those of its other groups; the leaders send
    /// everything again. For a replica that is known to contradict its group.
    ///
    /// When this returns, the decision is on disk, and [`Group::failed`] says why the process has to exit.
    /// It has to be started again if [`starts_over`](crate::starts_over) says so. The replica does not
    /// vote until it has caught up, and its old data is set aside. That holds after a kill at any moment.
    ///
    /// Refused if this replica is its group's only voter: no other replica has its data.
    pub async fn start_over(&self, reason: &str) -> StorageResult<()> {
        if self.is_alone() {
            return Err(StorageError::Refused(format!(
                "node {} is the only voter of group {}: no other replica has its data",
                self.node(),
                self.id()
            )));
        }
        if !self.transition(Event::Contradicted) {
            return if self.condition().is_stopped() { Err(stopped()) } else { Ok(()) };
        }
        let (refill, why) = (self.storage().refill().clone(), reason.to_owned());
        let asked = checkpoint::blocking(move || refill.request(&why)).await;
        asked.inspect_err(|error| self.fail(error))?;
        self.fail(&format!(
            "{reason}; this node starts over, and gets its data from the others again"
        ));
        Ok(())
    }

    /// Reacts to a [`Group::contradiction`]. The process has to exit in either case.
    pub(crate) async fn resolve_contradiction(&self, what: &str) -> StorageResult<()> {
        if self.storage().fsync() != Fsync::Always {
            let cause =
                "a majority lost acknowledged writes, as after a power cut without fsync = always";
            return self.start_over(&format!("{what}: {cause}")).await;
        }
        if self.transition(Event::Contradicted) {
            self.fail(&format!(
                "{what}: the others run on empty or old data folders. This node keeps its data and \
                 stops. Give them their folders back or, to give up this node's data, start it on \
                 an empty folder"
            ));
        }
        Ok(())
    }

    /// Describes how a leader with this vote, whose log has these entries in this order, contradicts what
    /// is committed here; `None`: it does not.
    pub(crate) fn contradiction(
        &self,
        vote: &Vote,
        ids: impl Iterator<Item = LogId>,
    ) -> Option<String> {
        let (known, committed) = {
            let metrics = self.metrics().borrow_watched();
            (metrics.vote, metrics.local_committed?)
        };
        // openraft itself refuses the leader of an earlier term.
        let theirs = ids.take_while(|id| id.index() <= committed.index()).last()?;
        (*vote >= known && contradicts(theirs, committed))
            .then(|| describe_contradiction(self.id(), vote, theirs, committed))
    }
}

/// Whether no log can contain both: terms never decrease along a log.
fn contradicts(theirs: LogId, committed: LogId) -> bool {
    let (term, ours) = (theirs.committed_leader_id().term, committed.committed_leader_id().term);
    if theirs.index() == committed.index() { term != ours } else { term > ours }
}

fn describe_contradiction(
    group: GroupId,
    leader: &Vote,
    theirs: LogId,
    committed: LogId,
) -> String {
    format!(
        "group {group}: the leader, node {}, has a different entry {} than this node, which had \
         applied entries up to {}",
        leader.leader_id.voted_for,
        theirs.index(),
        committed.index()
    )
}

/// Waits until the replica has what it lacks.
pub(crate) async fn await_refill(group: Group, lost_state: LostState) {
    let mut metrics = group.metrics().clone();
    while !lost_state.is_recovered_by(metrics.borrow_watched().last_applied) {
        if metrics.changed().await.is_err() {
            return;
        }
    }
    let (refill, id) = (group.storage().refill().clone(), group.id());
    match checkpoint::blocking(move || refill.filled(id)).await {
        Ok(()) => {
            tracing::info!(group = id, "this replica has what it lacked, and votes again");
            group.transition(Event::Refilled);
        }
        Err(error) => group.fail(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CommittedLeaderId;

    #[test]
    fn only_a_leader_with_another_history_contradicts() {
        let id = |term, index| LogId::new(CommittedLeaderId::new(term), index);
        let committed = id(3, 50);
        for (theirs, is_another) in [
            (id(3, 50), false),
            (id(4, 50), true),
            (id(2, 50), true),
            // Before the last committed entry, an earlier term may have been the leader's here too.
            (id(3, 49), false),
            (id(1, 10), false),
            (id(4, 10), true),
        ] {
            assert_eq!(contradicts(theirs, committed), is_another, "{theirs}");
        }
    }
}
