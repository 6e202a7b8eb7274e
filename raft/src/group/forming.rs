//! Forms a group, and keeps its replica within its founding (`founding`). Decision 0033.
//!
//! An empty folder looks the same at the first start and when its volume is not mounted, and `bootstrap` stays in
//! configuration files. So a node asks the others before it forms a group. It may still form a second one
//! while all nodes with the earlier data are down; its replicas stop when one of those nodes returns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use futures::future::join_all;
use openraft::BasicNode;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;
use tonic::Status;

use super::Group;
use crate::founding::{Founding, UNDRAWN};
use crate::network::{Formation, ask_formation, of_another_founding};
use crate::{NodeId, StorageError, StorageResult, checkpoint};
use base::random::random_u64;

/// How long a member that does not answer is waited for, before a majority forms the group without it.
const ABSENT_WAIT: Duration = Duration::from_secs(10);
/// Delay before the members are asked again, doubled each time. Short, since a new cluster should start at once.
const ASK_DELAY_MIN: Duration = Duration::from_millis(10);
const ASK_DELAY_MAX: Duration = Duration::from_millis(200);

impl Group {
    /// The running nodes that belong to another cluster of this name.
    pub fn strangers(&self) -> Vec<NodeId> {
        self.inner.storage.folder().strangers()
    }

    /// The founding of this replica's log.
    pub fn founding(&self) -> u64 {
        self.inner.storage.folder().foundings().of(self.id())
    }

    /// Refuses a call of another founding, once this replica's own is fixed.
    pub(crate) fn check_founding(&self, theirs: Option<Founding>) -> Result<(), Status> {
        let own = self.inner.storage.folder().foundings().fixed(self.id());
        match own.zip(theirs) {
            Some((own, theirs)) if own != theirs => Err(of_another_founding()),
            _ => Ok(()),
        }
    }

    /// Whether entries of a leader with this founding may enter the log.
    pub(crate) fn has_founding(&self, leaders: Option<Founding>) -> bool {
        let foundings = self.inner.storage.folder().foundings();
        foundings.of(self.id()) == leaders.unwrap_or(UNDRAWN)
            || (leaders.is_none() && foundings.fixed(self.id()).is_some())
    }

    /// Takes a leader's founding, if this replica's own is not fixed.
    pub(crate) async fn adopt_founding(&self, leaders: Option<Founding>) -> Result<(), Status> {
        if !self.has_founding(leaders) {
            let stored = self.store_founding(leaders.unwrap_or(UNDRAWN)).await;
            stored.map_err(|error| Status::unavailable(error.to_string()))?;
        }
        self.has_founding(leaders).then_some(()).ok_or_else(of_another_founding)
    }

    async fn store_founding(&self, founding: Founding) -> StorageResult<()> {
        let (folder, id) = (Arc::clone(self.inner.storage.folder()), self.id());
        checkpoint::blocking(move || folder.foundings().adopt(id, founding)).await
    }
}

/// What the members' answers allow.
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Wait,
    Form,
}

/// Decides by the answers of the other members. `has_waited`: [`ABSENT_WAIT`] has passed.
fn decide(others: &[Formation], has_waited: bool) -> Decision {
    let absent = others.iter().filter(|answer| **answer == Formation::Unknown).count();
    let is_majority = absent * 2 < others.len() + 1;
    match others.contains(&Formation::Formed) {
        false if absent == 0 || (has_waited && is_majority) => Decision::Form,
        _ => Decision::Wait,
    }
}

/// Forms the group as soon as the other nodes' answers allow it. Ends when any member has formed it.
pub(super) async fn form_unless_formed(group: Group) {
    let (inner, begun) = (&group.inner, Instant::now());
    let Ok(raft) = group.raft() else { return };
    tokio::time::sleep(inner.options.bootstrap_delay).await;
    let is_member = |node: &NodeId| inner.options.members.iter().any(|(id, _)| id == node);
    let (mut backoff, mut has_warned) = (Backoff::new(ASK_DELAY_MIN, ASK_DELAY_MAX), false);
    while raft.is_initialized().await.is_ok_and(|is_initialized| !is_initialized) {
        let mut nodes = inner.peers.nodes();
        nodes.retain(|node| *node != group.node() && !inner.peers.is_distant(*node));
        let folder = || Arc::downgrade(inner.storage.folder());
        let ask = |node: &NodeId| ask_formation(*node, group.id(), folder(), &inner.peers);
        let answers = nodes.iter().copied().zip(join_all(nodes.iter().map(ask)).await);
        let (members, answers): (Vec<_>, Vec<_>) =
            answers.filter(|(node, _)| is_member(node)).unzip();
        let has_waited = begun.elapsed() >= ABSENT_WAIT;
        if decide(&answers, has_waited) == Decision::Form && !group.has_unknown_loss() {
            let absent =
                members.iter().zip(&answers).filter(|(_, said)| **said == Formation::Unknown);
            for (node, _) in absent {
                tracing::warn!(
                    group = group.id(),
                    "forming a new, empty group without node {node}, which does not answer. If the \
                     cluster has run before, this node is without its data folder: stop it"
                );
            }
            let is_mixed = answers.contains(&Formation::OlderVersion);
            let formed = form(&group, if is_mixed { UNDRAWN } else { random_u64() }).await;
            return formed.unwrap_or_else(|error| group.fail(&error));
        }
        if has_waited && !std::mem::replace(&mut has_warned, true) {
            let answers: BTreeMap<_, _> = members.into_iter().zip(answers).collect();
            tracing::warn!(
                group = group.id(),
                ?answers,
                "this node does not form the group: that takes a majority of its nodes, and none \
                 may know of an earlier one"
            );
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Forms the group with its configured members, unless another node has done so meanwhile.
pub(super) async fn form(group: &Group, founding: Founding) -> StorageResult<()> {
    let members = group.inner.options.members.iter();
    let members: BTreeMap<u64, BasicNode> =
        members.map(|(node, address)| (*node, BasicNode::new(address))).collect();
    let refused = |why: String| StorageError::Refused(format!("the group cannot be formed: {why}"));
    let raft = group.raft().map_err(|status| refused(status.message().into()))?;
    let is_formed = async || raft.is_initialized().await.unwrap_or(true);
    if is_formed().await {
        return Ok(());
    }
    group.store_founding(founding).await?;
    match raft.initialize(members).await {
        Err(error) if !is_formed().await => Err(refused(error.to_string())),
        _ => Ok(()),
    }
}

/// Fixes the founding at the first commit. Then stops the replica if its group turns out to be formed anew.
pub(super) async fn keep_founding(group: Group) {
    let inner = &group.inner;
    let (folder, mut metrics) = (inner.storage.folder(), inner.metrics().clone());
    // Entry 0 has the first members, and is the same in every founding.
    while metrics.borrow_watched().local_committed.is_none_or(|id| id.index() == 0)
        && folder.foundings().fixed(group.id()).is_none()
    {
        if metrics.changed().await.is_err() {
            return;
        }
    }
    folder.fix_founding(group.id());
    let (mut earlier, mut members) = (folder.watch_earlier(), inner.sequencer.server_metrics());
    earlier.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = earlier.changed() => {
                let known_by = *earlier.borrow_and_update();
                if let Some(node) = known_by {
                    react_to_earlier_folder(&group, node).await;
                }
            }
            changed = members.changed() => {
                if changed.is_err() {
                    return;
                }
                let membership = Arc::clone(&members.borrow_watched().membership_config);
                let nodes: Vec<NodeId> = membership.nodes().map(|(node, _)| *node).collect();
                inner.clocks.keep_only(&nodes);
            }
        }
    }
}

/// A node that this group has never met remembers this node with other data.
async fn react_to_earlier_folder(group: &Group, node: NodeId) {
    let (inner, status) = (&group.inner, group.status());
    let was_member = inner.options.members.iter().any(|(id, _)| *id == node);
    if was_member && !status.voters.contains(&node) {
        // An operator has removed that node, and so chosen this group over the earlier one.
        return;
    }
    let folder = Arc::clone(inner.storage.folder());
    let knows_group = ask_formation(node, group.id(), Arc::downgrade(&folder), &inner.peers).await;
    if group.is_alone() && knows_group == Formation::Unformed {
        tracing::error!(
            group = group.id(),
            "continuing with another data folder than before, since no other replica has more data. \
             Acknowledged writes are lost"
        );
        let replaced = checkpoint::blocking(move || folder.replace_other_founding()).await;
        return replaced.map_or_else(|error| group.fail(&error), drop);
    }
    if group.is_alone() && knows_group == Formation::Unknown {
        return;
    }
    group.fail(&format!(
        "this node's group was formed anew on empty data folders, but node {node} has data of the \
         earlier cluster. Start this node on its earlier folder; it has kept what it was sent \
         meanwhile. To go on without the earlier data, empty the folder of node {node}"
    ));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Formation::{Formed, OlderVersion, Unformed, Unknown};

    #[test]
    fn a_group_is_formed_only_if_nobody_knows_an_earlier_one() {
        for (others, has_waited, decision) in [
            ([Unformed, OlderVersion], false, Decision::Form),
            ([Unformed, Unknown], false, Decision::Wait),
            ([Unformed, Unknown], true, Decision::Form),
            ([Unknown, Unknown], true, Decision::Wait),
            ([Unformed, Formed], true, Decision::Wait),
        ] {
            assert_eq!(decide(&others, has_waited), decision, "{others:?}");
        }
        assert_eq!(decide(&[Unknown], true), Decision::Wait, "one of two is no majority");
    }
}
