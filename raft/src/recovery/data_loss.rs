//! Recovers a replica on an old, empty or copied data folder (`folder`). It does not know what was acknowledged under
//! its id, nor who got its vote, and the other folder may still be in use. Decisions 0021 and 0043.
//!
//! 1. It waits for a leader that a quorum without this replica confirms, and then claims a new incarnation.
//! 2. So many voters store the claim that the other folder is in no quorum any more.
//! 3. Such a leader reports the last entry of its log. It has everything that the other folder helped to commit.
//! 4. The replica accepts the log, and votes when it has everything up to that entry.
//!
//! No such leader comes if most folders of a group were moved. These count once enough voters reach them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;

use super::folder::Filled;
use crate::group::{Event, Refusal};
use crate::network::{LeaderState, ask_acceptance, last_entry};
use crate::types::{LogId, Membership};
use crate::{Group, NodeId, StorageResult, checkpoint, pb};

/// Delays before a moved replica asks the others again. Short at first, since they usually start together.
const ASK_DELAY_MIN: Duration = Duration::from_millis(50);
const ASK_DELAY_MAX: Duration = Duration::from_millis(500);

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

async fn recover(group: Group) {
    let (folder, id) = (Arc::clone(group.storage().folder()), group.id());
    let is_unused = group.last_entry().is_none() && group.members().is_empty();
    let how = if folder.is_only_moved() && (group.is_alone() || is_unused) {
        Some(Filled::MovedWithGroup)
    } else if group.is_alone() || group.lease_valid() {
        tracing::error!(
            group = id,
            "continuing with an old or empty data folder, since no other replica has more data. \
             Acknowledged writes are lost"
        );
        Some(Filled::AsItIs)
    } else {
        tokio::select! {
            claim = copy_from_leader(&group) => claim.map(Filled::FromLeader),
            true = has_moved_with_group(&group) => Some(Filled::MovedWithGroup),
        }
    };
    if let Some(how) = how {
        match checkpoint::blocking(move || folder.filled(id, how).map(|()| folder.lacks(id))).await
        {
            Ok(true) => {}
            Ok(false) => {
                tracing::info!(group = id, "this replica's data folder counts, and it votes again")
            }
            Err(error) => return group.fail(&error),
        }
    }
    group.transition(Event::RecoveryEnded);
}

/// Returns the claim under which the replica has everything again. `None`: the group ended, or the data folder was
/// accepted as it is.
async fn copy_from_leader(group: &Group) -> Option<u64> {
    let (folder, id) = (group.storage().folder(), group.id());
    let claim = loop {
        let leader = ask_leader(group).await?;
        // The claim must not make the folder of another founding look old.
        if leader.founding.is_some() {
            group.adopt_founding(leader.founding).await.ok()?;
            folder.fix_founding(id);
        }
        let claiming = Arc::clone(folder);
        let claim = checkpoint::blocking(move || claiming.claim()).await;
        let claim = claim.inspect_err(|error| group.fail(error)).ok()?;
        // A leader of 0.3.0 does not name the voters.
        let Some(members) = leader.members else { break claim };
        let mut answers = ask_voters(group, &members, None).await;
        answers.retain(|_, it| {
            !it.is_heard_unsaved && it.heard.is_some_and(|mark| mark.number > claim)
        });
        if !is_quorum(&members, |node| !answers.contains_key(&node)) {
            break claim;
        }
    };
    let last = ask_leader(group).await?.last;
    tracing::info!(group = id, last = %last.index(), "receiving the missing entries from the leader");
    group.transition(Event::GapReported);
    let mut metrics = group.metrics().clone();
    while folder.lacks(id)
        && folder.has_claim(claim)
        && metrics.borrow_watched().last_applied < Some(last)
    {
        metrics.changed().await.ok()?;
    }
    Some(claim)
}

/// Resolves when the voters that were not moved are no quorum, and neither are those that may still reach this folder's
/// original. `false`: the folder is not merely moved.
async fn has_moved_with_group(group: &Group) -> bool {
    let mut backoff = Backoff::new(ASK_DELAY_MIN, ASK_DELAY_MAX);
    while group.storage().folder().is_only_moved() {
        let members = group.metrics().borrow_watched().membership_config.membership().clone();
        let needs_own_vote = !is_quorum(&members, |node| node != group.node());
        let new_address = group.storage().peer_address().filter(|_| needs_own_vote);
        let answers = ask_voters(group, &members, new_address).await;
        let is_moved = |it: &pb::Introduction| it.moved_groups.contains(&group.id());
        let has_stayed = |node| node != group.node() && !answers.get(&node).is_some_and(is_moved);
        if !is_quorum(&members, has_stayed)
            && !is_quorum(&members, |node| !answers.contains_key(&node))
        {
            return true;
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    false
}

/// The answers of the other voters that reach this process at this node's address.
async fn ask_voters(
    group: &Group,
    members: &Membership,
    new_address: Option<&str>,
) -> BTreeMap<NodeId, pb::Introduction> {
    let (folder, peers) = (&Arc::downgrade(group.storage().folder()), group.peers());
    let others: Vec<NodeId> = members.voter_ids().filter(|node| *node != group.node()).collect();
    let asked = others.into_iter().map(|node| async move {
        if peers.address(node).is_none() {
            peers.set(node, &members.get_node(&node)?.addr).ok()?;
        }
        Some((node, ask_acceptance(node, folder, peers, new_address).await?))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

fn is_quorum(members: &Membership, counts: impl Fn(NodeId) -> bool) -> bool {
    let is_majority = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(|node| counts(**node)).count() * 2 > voters.len()
    };
    members.get_joint_config().iter().all(is_majority)
}

/// Asks each node that contacts this replica as its leader, each time that it does. `None`: the group
/// ended, or the data folder was accepted as it is.
async fn ask_leader(group: &Group) -> Option<LeaderState> {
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
            Ok(Some(state)) => return Some(state),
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
