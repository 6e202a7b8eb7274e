//! Membership changes: replicas join and leave one at a time, each through the group's own log.
//!
//! A replica joins as a learner, which receives the log and does not vote, and becomes a voter when it has
//! caught up. It leaves in the reverse order. Every step can be requested again, from any leader: a
//! completed step succeeds at once. Waiting for a learner to catch up does not block other changes.
//!
//! A step is one entry, since the majorities before and after it overlap. Releases up to 0.4 go through two sets of
//! voters. What one of them left half done is completed by the next leader, also if nobody asks again.
//!
//! Invariants: a voter leaves only if the remaining ones can still commit, that is, a majority of them
//! answers. A leader does not take back a member that it has just removed.
//!
//! Left out: choosing ids. The caller makes sure that a new replica's id was never used before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, Instant as _, RaftMetrics};
use tokio::time::{Instant, timeout, timeout_at};

use super::learner_progress::LearnerProgress;
use super::{Inner, transfer};
use crate::types::{Membership, TypeConfig};
use crate::{Group, NodeId, TransferError};

/// A learner that lags by at most this much catches up while the change that makes it a voter is committed.
const LAG_ENTRIES_MAX: u64 = 256;
/// How long a quorum may take to write a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a leader looks for a change that was left half done.
const PENDING_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait until a removed voter knows of its removal.
const REMOVAL_NOTICE_TIMEOUT: Duration = Duration::from_secs(2);
/// A voter that answers none of this many heartbeats counts as unreachable.
const UNANSWERED_HEARTBEATS_MAX: u32 = 20;

/// Whoever removes a member goes on to stop it. For this long, others may not know, and ask to add it again.
const LEAVING_FOR: Duration = Duration::from_secs(30);

/// The members that this replica has removed lately, and when.
#[derive(Default)]
pub(super) struct Leaving(parking_lot::Mutex<Vec<(NodeId, Instant)>>);

impl Leaving {
    fn note(&self, node: NodeId) {
        let mut nodes = self.0.lock();
        nodes.retain(|(other, at)| *other != node && at.elapsed() < LEAVING_FOR);
        nodes.push((node, Instant::now()));
    }

    fn refuse(&self, node: NodeId) -> Result<(), MemberError> {
        let is_it = |(other, at): &(NodeId, Instant)| *other == node && at.elapsed() < LEAVING_FOR;
        if self.0.lock().iter().any(is_it) { Err(MemberError::Leaving(node)) } else { Ok(()) }
    }
}

/// A member of a group, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its node.
    pub node: NodeId,
    /// Its peer address, as it joined.
    pub address: String,
    /// Whether it is a voter; otherwise it is a learner.
    pub votes: bool,
    /// On the leader: how many entries of the leader's log the member is not known to have.
    pub lag: Option<u64>,
}

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// This node does not lead, or no longer: repeat the request at the leader, which completes what was
    /// begun.
    #[error("not the leader")]
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
    },
    /// Another membership change is in progress.
    #[error("another membership change is in progress")]
    InProgress,
    /// The node is not a member.
    #[error("node {0} is not a member of this group")]
    NotMember(NodeId),
    /// The node has just been removed.
    #[error("node {0} is being removed")]
    Leaving(NodeId),
    /// The node is a member, under another address.
    #[error("node {node} is a member already, at {address}")]
    OtherAddress {
        /// The node.
        node: NodeId,
        /// Its address.
        address: String,
    },
    /// No connection can be made to such an address.
    #[error("{0}")]
    BadAddress(String),
    /// The learner answers no heartbeat.
    #[error("node {0} does not answer: check that it runs, at the address that it was added with")]
    Silent(NodeId),
    /// The learner does not catch up: it is unreachable, or too slow.
    #[error("node {node} does not catch up: it is {lag} entries behind")]
    Behind {
        /// The learner.
        node: NodeId,
        /// What it lacks.
        lag: u64,
    },
    /// A group without voters can do nothing.
    #[error("node {0} is the only voter")]
    LastVoter(NodeId),
    /// Fewer voters would remain than the caller has asked for.
    #[error(
        "without node {0}, its shard's writes would be on too few disks: try again when the shard is complete"
    )]
    TooFewVoters(NodeId),
    /// The remaining voters could not commit.
    #[error("without node {node} only {heard} of {voters} voters answer, which is not a majority")]
    NoMajority {
        /// The voter to be removed.
        node: NodeId,
        /// How many of the remaining voters answered.
        heard: usize,
        /// How many voters would remain.
        voters: usize,
    },
    /// The leader is to be removed, and could not transfer leadership.
    #[error("the node to remove leads, and no other voter took over: {0}")]
    Transfer(TransferError),
    /// No quorum answered in time: the change may still be made.
    #[error("no quorum confirmed the change in time")]
    Late,
    /// This node never has other replicas.
    #[error("a standalone node has no other replicas")]
    Standalone,
    /// The group stopped.
    #[error("the group stopped")]
    Stopped,
}

impl Group {
    /// All members, ordered by id.
    pub fn members(&self) -> Vec<Member> {
        members(&self.inner.metrics().borrow_watched())
    }

    /// Whether this replica is a voter, as far as it knows. It knows of its removal, since a voter becomes
    /// a learner before it is removed.
    pub fn votes(&self) -> bool {
        is_voter(&self.inner.metrics().borrow_watched(), self.inner.options.node)
    }

    /// Adds a replica that receives the log and does not vote; waits until that is committed.
    pub fn add_learner(
        &self,
        node: NodeId,
        address: &str,
    ) -> BoxFuture<'_, Result<(), MemberError>> {
        let address = address.to_owned();
        self.change(move |inner| async move { add_learner(&inner, node, address).await })
    }

    /// Makes a learner a voter, once it has caught up; waits until that is committed.
    pub fn promote(&self, node: NodeId) -> BoxFuture<'_, Result<(), MemberError>> {
        let inner = Arc::clone(&self.inner);
        let change = async move {
            catch_up(&inner, node).await?;
            // This request has waited long already, so it also waits for another change, which is short.
            let locked = timeout(CHANGE_TIMEOUT, inner.membership_lock.lock()).await;
            let _lock = locked.map_err(|_| MemberError::InProgress)?;
            complete_pending_change(&inner).await?;
            promote(&inner, node).await
        };
        self.run(change)
    }

    /// Removes a replica; waits until that is committed, and briefly until the replica knows of it.
    ///
    /// A leader that is to remove itself transfers leadership and answers [`MemberError::NotLeader`]:
    /// repeat the request at its successor. A voter stays if fewer than `voters_min` would remain.
    pub fn remove(
        &self,
        node: NodeId,
        voters_min: usize,
    ) -> BoxFuture<'_, Result<(), MemberError>> {
        self.change(move |inner| async move { remove(&inner, node, voters_min).await })
    }

    /// For tests: commits the two sets of voters with which release 0.4 begins to remove a voter.
    #[doc(hidden)]
    pub async fn begin_joint_removal(&self, node: NodeId) -> Result<(), MemberError> {
        let metrics = leader_metrics(&self.inner)?;
        let before: BTreeSet<_> = membership(&metrics).voter_ids().collect();
        let after = before.iter().copied().filter(|voter| *voter != node).collect();
        let nodes =
            members(&metrics).into_iter().map(|one| (one.node, BasicNode::new(one.address)));
        let joint =
            openraft::Membership::new(vec![before, after], nodes.collect::<BTreeMap<_, _>>())
                .map_err(|lacking| MemberError::NotMember(lacking.node_id))?;
        let raft = self.inner.sequencer.raft().ok_or(MemberError::Standalone)?;
        let appended =
            raft.append_membership(joint, openraft::entry::RaftPayload::blank(), []).await;
        appended.map(drop).map_err(|error| member_error(&self.inner, error))
    }

    /// Runs one change at a time.
    fn change<F, R>(&self, work: F) -> BoxFuture<'_, Result<(), MemberError>>
    where
        F: FnOnce(Arc<Inner>) -> R + Send + 'static,
        R: Future<Output = Result<(), MemberError>> + Send,
    {
        let inner = Arc::clone(&self.inner);
        let change = async move {
            let Ok(_lock) = inner.membership_lock.try_lock() else {
                return Err(MemberError::InProgress);
            };
            complete_pending_change(&inner).await?;
            work(Arc::clone(&inner)).await
        };
        self.run(change)
    }

    /// Runs a change to its end, even if the caller is dropped.
    fn run(
        &self,
        change: impl Future<Output = Result<(), MemberError>> + Send + 'static,
    ) -> BoxFuture<'_, Result<(), MemberError>> {
        let runtime = &self.inner.runtime;
        Box::pin(async { runtime.spawn(change).await.unwrap_or(Err(MemberError::Stopped)) })
    }
}

async fn add_learner(inner: &Inner, node: NodeId, address: String) -> Result<(), MemberError> {
    {
        let metrics = leader_metrics(inner)?;
        if let Some(member) = membership(&metrics).get_node(&node) {
            let same = member.addr == address;
            let address = member.addr.clone();
            return if same { Ok(()) } else { Err(MemberError::OtherAddress { node, address }) };
        }
    }
    inner.leaving.refuse(node)?;
    let known = inner.peers.set(node, &address);
    known.map_err(|error| MemberError::BadAddress(error.to_string()))?;
    let nodes = BTreeMap::from([(node, BasicNode::new(address))]);
    commit(inner, ChangeMembers::AddNodes(nodes)).await
}

async fn promote(inner: &Inner, node: NodeId) -> Result<(), MemberError> {
    {
        let metrics = leader_metrics(inner)?;
        if is_voter(&metrics, node) {
            return Ok(());
        }
    }
    inner.leaving.refuse(node)?;
    commit(inner, ChangeMembers::AddVoterIds(BTreeSet::from([node]))).await
}

async fn remove(inner: &Inner, node: NodeId, voters_min: usize) -> Result<(), MemberError> {
    let votes = {
        let metrics = leader_metrics(inner)?;
        if membership(&metrics).get_node(&node).is_none() {
            return Ok(());
        }
        is_voter(&metrics, node)
    };
    if votes {
        check_majority(inner, node, voters_min).await?;
    }
    if node == inner.options.node {
        return Err(transfer_away(inner).await);
    }
    inner.leaving.note(node);
    if votes {
        // It stays a learner for a moment, so that it learns that it no longer votes. Otherwise it would
        // stand for election for ever, without being elected.
        commit(inner, ChangeMembers::RemoveVoters(BTreeSet::from([node]))).await?;
        await_removal_notice(inner, node).await;
    }
    commit(inner, ChangeMembers::RemoveNodes(BTreeSet::from([node]))).await
}

/// Completes changes that nobody asks for again; ends with the group. Two sets of voters need two majorities, so the
/// group would survive fewer failures than its voters suggest.
pub(super) async fn complete_abandoned_changes(group: Weak<Inner>) {
    loop {
        base::tick(PENDING_CHECK_INTERVAL).await;
        let Some(group) = group.upgrade().map(|inner| Group { inner }) else { return };
        if group.leads() && is_joint(&group.inner.metrics().borrow_watched()) {
            // The next check repeats a failed attempt.
            let _ = group.change(|_| async { Ok(()) }).await;
        }
    }
}

/// Completes a change that another leader began.
///
/// A leader that this change removes transfers leadership instead: openraft lets a leader continue that is
/// no voter any more, and breaks when it then removes itself.
async fn complete_pending_change(inner: &Inner) -> Result<(), MemberError> {
    let (is_joint, remains_voter) = {
        let metrics = leader_metrics(inner)?;
        (is_joint(&metrics), remains_voter(&metrics, inner.options.node))
    };
    if !remains_voter {
        return Err(transfer_away(inner).await);
    }
    if is_joint {
        commit(inner, ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
    }
    Ok(())
}

/// Makes a change and waits until it is committed; voters that leave become learners.
async fn commit(
    inner: &Inner,
    change: ChangeMembers<NodeId, BasicNode>,
) -> Result<(), MemberError> {
    let described = format!("{change:?}");
    let raft = inner.sequencer.raft().ok_or(MemberError::Standalone)?;
    inner.bridge_lease_gap().await;
    let changed = timeout(
        CHANGE_TIMEOUT + inner.peers.health().slack(),
        raft.change_membership(change, true),
    )
    .await;
    match changed.map_err(|_| MemberError::Late)? {
        Ok(_) => {
            tracing::info!(group = inner.options.group, "members changed: {described}");
            Ok(())
        }
        Err(error) => Err(member_error(inner, error)),
    }
}

fn member_error(
    inner: &Inner,
    error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> MemberError {
    match error {
        RaftError::Fatal(_) => MemberError::Stopped,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(refused)) => match refused {
            ChangeMembershipError::InProgress(_) => MemberError::InProgress,
            ChangeMembershipError::EmptyMembership(_) => MemberError::LastVoter(inner.options.node),
            ChangeMembershipError::LearnerNotFound(lacking) => {
                MemberError::NotMember(lacking.node_id)
            }
            _ => MemberError::InProgress,
        },
        // Leadership was lost. The next leader may still commit the entry, and knows whether it did.
        RaftError::APIError(_) => {
            MemberError::NotLeader { leader: inner.metrics().borrow_watched().current_leader }
        }
    }
}

/// The leader's metrics; an error if this node does not lead.
fn leader_metrics(inner: &Inner) -> Result<Box<RaftMetrics<TypeConfig>>, MemberError> {
    let metrics = inner.metrics().borrow_watched().clone();
    if metrics.state.is_leader() && inner.leads.load(Ordering::Acquire) {
        return Ok(Box::new(metrics));
    }
    Err(MemberError::NotLeader { leader: metrics.current_leader })
}

fn membership(metrics: &RaftMetrics<TypeConfig>) -> &Membership {
    metrics.membership_config.membership()
}

fn is_joint(metrics: &RaftMetrics<TypeConfig>) -> bool {
    membership(metrics).get_joint_config().len() > 1
}

fn is_voter(metrics: &RaftMetrics<TypeConfig>, node: NodeId) -> bool {
    membership(metrics).voter_ids().any(|voter| voter == node)
}

/// Whether a node is a voter once the change in progress, if there is one, is complete.
fn remains_voter(metrics: &RaftMetrics<TypeConfig>, node: NodeId) -> bool {
    let sets = membership(metrics).get_joint_config();
    sets.last().is_some_and(|voters| voters.contains(&node))
}

fn members(metrics: &RaftMetrics<TypeConfig>) -> Vec<Member> {
    let nodes = membership(metrics).nodes();
    let member = |(node, at): (&NodeId, &BasicNode)| Member {
        node: *node,
        address: at.addr.clone(),
        votes: is_voter(metrics, *node),
        lag: lag(metrics, *node),
    };
    nodes.map(member).collect()
}

/// How many entries a member is not known to have; `None`: this node does not lead.
fn lag(metrics: &RaftMetrics<TypeConfig>, node: NodeId) -> Option<u64> {
    let replication = metrics.replication.as_ref().filter(|_| metrics.state.is_leader())?;
    let last = metrics.last_log_index.map_or(0, |index| index + 1);
    let matched = replication.get(&node).and_then(|id| id.as_ref());
    let matched = if node == metrics.id { last } else { matched.map_or(0, |id| id.index() + 1) };
    Some(last.saturating_sub(matched))
}

/// Whether a member answered a heartbeat that was sent after `begun`.
fn answered_since(metrics: &RaftMetrics<TypeConfig>, node: NodeId, begun: Instant) -> bool {
    let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(&node)?.as_ref());
    heard.is_some_and(|at| at.elapsed() < begun.elapsed())
}

/// Waits until a learner's log is nearly as long as ours, as long as the learner makes progress.
///
/// The learner must answer as well: if the log is short, even an unreachable one lacks few entries, and the
/// change that makes it a voter might need its answer.
async fn catch_up(inner: &Inner, node: NodeId) -> Result<(), MemberError> {
    let mut metrics = inner.metrics().clone();
    let begun = Instant::now();
    let mut progress = LearnerProgress::begin(begun);
    loop {
        let (missing, answers) = {
            let now = metrics.borrow_watched();
            // Checked first: a node that does not lead may not know this member.
            let missing = lag(&now, node);
            let missing = missing.ok_or(MemberError::NotLeader { leader: now.current_leader })?;
            if membership(&now).get_node(&node).is_none() {
                return Err(MemberError::NotMember(node));
            }
            if is_voter(&now, node) {
                return Ok(());
            }
            (missing, answered_since(&now, node, begun))
        };
        if answers && missing <= LAG_ENTRIES_MAX {
            return Ok(());
        }
        if !progress.update(Instant::now(), missing, inner.snapshot_transfers.to(node)) {
            let behind = MemberError::Behind { node, lag: missing };
            return Err(if answers { behind } else { MemberError::Silent(node) });
        }
        // Checked once more after the deadline: a snapshot's progress changes no metrics.
        if let Ok(Err(_)) = timeout_at(progress.deadline, metrics.changed()).await {
            return Err(MemberError::Stopped);
        }
    }
}

/// Waits briefly until a removed voter knows of its removal, and that it is committed: it has the entry,
/// and answered a heartbeat that was sent afterwards.
async fn await_removal_notice(inner: &Inner, node: NodeId) {
    let mut metrics = inner.metrics().clone();
    let removal_index =
        metrics.borrow_watched().membership_config.log_id().as_ref().map(|id| id.index());
    let deadline = Instant::now() + REMOVAL_NOTICE_TIMEOUT;
    let mut has_it_since = None;
    loop {
        let is_informed = {
            let now = metrics.borrow_watched();
            let matched = now.replication.as_ref().and_then(|all| all.get(&node)?.as_ref());
            matched.map(|id| id.index()) >= removal_index
                && answered_since(&now, node, *has_it_since.get_or_insert_with(Instant::now))
        };
        if is_informed || !matches!(timeout_at(deadline, metrics.changed()).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// Refuses to remove a voter unless a majority of the remaining voters answers a fresh heartbeat.
async fn check_majority(inner: &Inner, node: NodeId, voters_min: usize) -> Result<(), MemberError> {
    let begun = Instant::now();
    let deadline = begun
        + Duration::from_millis(inner.options.timing.heartbeat_ms) * UNANSWERED_HEARTBEATS_MAX;
    let mut changed = inner.metrics().clone();
    loop {
        let metrics = leader_metrics(inner)?;
        let voters = membership(&metrics).voter_ids();
        let stay: Vec<NodeId> = voters.filter(|voter| *voter != node).collect();
        if stay.is_empty() {
            return Err(MemberError::LastVoter(node));
        } else if stay.len() < voters_min {
            return Err(MemberError::TooFewVoters(node));
        }
        let answers = |voter: &&NodeId| {
            **voter == inner.options.node || answered_since(&metrics, **voter, begun)
        };
        let heard = stay.iter().filter(answers).count();
        if heard * 2 > stay.len() {
            return Ok(());
        }
        if timeout_at(deadline, changed.changed()).await.is_err() {
            return Err(MemberError::NoMajority { node, heard, voters: stay.len() });
        }
    }
}

/// Transfers leadership to the remaining voter with the longest log. Returns the answer to the request.
async fn transfer_away(inner: &Inner) -> MemberError {
    let own = inner.options.node;
    let successor = {
        let metrics = inner.metrics().borrow_watched();
        let others = members(&metrics).into_iter().filter(|member| member.node != own);
        others.filter(|member| remains_voter(&metrics, member.node)).min_by_key(|member| member.lag)
    };
    let Some(successor) = successor else { return MemberError::LastVoter(own) };
    match transfer::transfer(inner, successor.node).await {
        Ok(()) => MemberError::NotLeader { leader: Some(successor.node) },
        Err(TransferError::NotLeader { leader }) => MemberError::NotLeader { leader },
        Err(error) => MemberError::Transfer(error),
    }
}
