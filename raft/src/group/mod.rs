//! A handle on one Raft group of this node.
//!
//! Rarely called methods return a boxed future. An `async fn` is compiled in the crate that awaits it, with
//! everything that it calls: every user of this crate would compile openraft again, for minutes.

mod barrier;
mod checkpointing;
mod condition;
mod disk_watch;
mod election_timer;
mod forming;
mod growth;
mod intake;
mod learner_progress;
mod lease;
mod members;
mod placement;
mod purging;
mod quorum;
mod sequencer;
mod standalone;
mod start;
mod takeover;
mod transfer;
mod vote_lease;
mod withdrawal;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::metrics::RaftServerMetrics;
use openraft::raft::VoteRequest;
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::type_config::alias;
use openraft::{Instant as _, RaftMetrics};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;

use self::barrier::Barrier;
use self::condition::Ballot;
pub(crate) use self::condition::{Condition, Event, Refusal};
pub(crate) use self::disk_watch::DiskStates;
use self::election_timer::ElectionTimer;
use self::lease::{Clock, Lease};
pub use self::members::{Member, MemberError};
pub(crate) use self::placement::Placement;
pub use self::quorum::uptime;
use self::sequencer::Sequencer;
pub(crate) use self::start::GroupRaft;
pub(crate) use self::vote_lease::VoteLeases;
use crate::checkpoint::{Checkpoints, Stores};
use crate::clocks::Clocks;
use crate::level::{self, GroupLevel};
use crate::network::{Piggybacks, SnapshotTransfers};
use crate::times::{Recorder, Times};
use crate::types::{LogId, Payload, TypeConfig};
use crate::{GroupId, Level, Machine, NodeId, Peers, Storage, StorageError, StorageResult};

/// The largest entry; above the largest value a client may send, below what a log record and a
/// message can hold.
pub const PAYLOAD_BYTES_MAX: usize = 768 * 1024 * 1024;
/// Stands for "no known leader"; no node has this id.
const NO_LEADER: u64 = u64::MAX;

/// Heartbeat interval and election timeout.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The followers' vote lease: they elect another leader when they have not heard from theirs for this
    /// long.
    pub election_ms: u64,
}

impl Default for Timing {
    /// For one datacenter: another node leads some 0.5 s after a leader's death, yet five heartbeats in a
    /// row may be late or lost, as happens when the processors are saturated.
    fn default() -> Timing {
        Timing { heartbeat_ms: 75, election_ms: 450 }
    }
}

/// The options of a group's replica.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The group.
    pub group: GroupId,
    /// This node.
    pub node: NodeId,
    /// All members with their peer addresses, this node included.
    pub members: Vec<(NodeId, String)>,
    /// Whether this node may form the group when its disk is empty, and no other node knows of the group.
    pub bootstrap: bool,
    /// How long it leaves that to another member, which is to lead first.
    pub bootstrap_delay: Duration,
    /// Whether this is a standalone node, whose group has no other member before [`Group::grow`].
    pub standalone: bool,
    /// Timing.
    pub timing: Timing,
    /// A checkpoint is made after this many log entries...
    pub checkpoint_entries: u64,
    /// ...or this many bytes of log, whichever comes first.
    pub checkpoint_log_bytes: u64,
    /// The rate of all snapshots that the process sends; 0: no limit.
    pub snapshot_bytes_per_s: u64,
}

/// Why a proposal was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead, and the payload is certainly in no log: it was not executed.
    #[error("not the leader")]
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
    },
    /// Leadership was lost after the payload entered the log: it may or may not be executed.
    #[error("leadership was lost before the write was acknowledged")]
    Unknown,
    /// The payload is larger than [`PAYLOAD_BYTES_MAX`]; it was not executed.
    #[error("the entry is too large")]
    TooLarge,
    /// The group had stopped before; the payload was not executed.
    #[error("the group stopped")]
    Stopped,
}

/// Why a linearizable read could not be allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Another node leads, or none.
    #[error("not the leader")]
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
    },
    /// No quorum confirmed the leadership in time.
    #[error("no quorum")]
    NoQuorum,
}

/// A group's state, for INFO, CLUSTER NODES and the admin tool.
#[derive(Clone, Debug, Default)]
pub struct GroupStatus {
    /// The current term.
    pub term: u64,
    /// Who leads, as far as this node knows.
    pub leader: Option<NodeId>,
    /// Index of the last entry in this node's log.
    pub last_log: u64,
    /// Index of the last entry known to be committed.
    pub committed: u64,
    /// Index of the last entry applied here.
    pub applied: u64,
    /// Index up to which the last checkpoint reaches.
    pub checkpoint: u64,
    /// Index up to which the log was purged.
    pub purged: u64,
    /// On the leader: every other member and the index up to which its log matches.
    pub matched: Vec<(NodeId, Option<u64>)>,
    /// Voters.
    pub voters: Vec<NodeId>,
    /// While the voters change: the smaller of the two sets.
    pub fewer_voters: Vec<NodeId>,
    /// Members that receive the log and do not vote.
    pub learners: Vec<NodeId>,
    /// On the leader: the other members that answered recently.
    pub answering: Vec<NodeId>,
}

/// Who leads, as far as this node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// Its leader, if known.
    pub leader: Option<NodeId>,
}

/// Why leadership was not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only a leader can hand over.
    #[error("not the leader")]
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
    },
    /// The target is no voter of this group.
    #[error("node {0} is not a voter of this group")]
    NotVoter(NodeId),
    /// The target lags too far behind to lead soon.
    #[error("node {0} has not caught up")]
    Behind(NodeId),
    /// The target was not elected in time; an ordinary election follows.
    #[error("node {0} did not take over in time")]
    Late(NodeId),
    /// The group stopped.
    #[error("the group stopped")]
    Stopped,
}

/// openraft's metrics, which a [`Sequencer`] publishes; they change with every entry.
pub(crate) type Metrics = alias::WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;
/// Its metrics of leader and members.
type ServerMetrics = alias::WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// A handle on one Raft group; cheap to clone.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

struct Inner {
    options: GroupOptions,
    sequencer: Sequencer,
    /// On a standalone node: what Raft needs to take over.
    for_raft: Mutex<Option<growth::RaftParts>>,
    checkpoints: Arc<Checkpoints>,
    level: Arc<GroupLevel>,
    /// [`NO_LEADER`] if no leader is known.
    leader: AtomicU64,
    term: AtomicU64,
    leads: AtomicBool,
    clock: Clock,
    /// The lease is valid while [`Clock::boot_ns`] is below this; see [`Inner::set_lease_until`].
    lease_until_ns: AtomicU64,
    lease: Mutex<GroupLease>,
    /// The vote leases of the other replicas, which limit this node's lease.
    vote_leases: Arc<VoteLeases>,
    /// The snapshots that are being sent, with their progress.
    snapshot_transfers: Arc<SnapshotTransfers>,
    disks: Arc<DiskStates>,
    intake: intake::Intake,
    /// Allows one leadership transfer at a time, so that the end of one does not restore a lease that
    /// another revoked.
    transfer_lock: tokio::sync::Mutex<()>,
    /// Allows one membership change at a time.
    membership_lock: tokio::sync::Mutex<()>,
    leaving: members::Leaving,
    peers: Peers,
    barrier: Barrier,
    leadership: watch::Sender<Leadership>,
    failed: watch::Sender<Option<String>>,
    /// The wall clocks of the other replicas.
    clocks: Arc<Clocks>,
    placement: Arc<Placement>,
    piggybacks: Arc<Piggybacks>,
    commits: Arc<Recorder>,
    /// Shared with the network. Read through [`Inner::condition`], which takes the data folder into account.
    condition: Arc<Mutex<Condition>>,
    /// The last node that contacted this replica as its leader while the data folder was lost.
    leader_contact: watch::Sender<Option<NodeId>>,
    /// This replica neither votes nor stands for election before this: it may have granted a lease before
    /// it restarted, and no longer knows.
    no_vote_until: Instant,
    election_timer: Mutex<ElectionTimer>,
    runtime: tokio::runtime::Handle,
    /// The first entry that an archive still needs, and until when it is kept.
    kept_for_archive: Mutex<Option<(u64, Instant)>>,
    /// Keeps the log open: the log closes with its last owner, even if readers and writers remain.
    storage: Storage,
}

/// The lease, and the terms in which none is valid.
struct GroupLease {
    lease: Lease,
    /// No lease is valid in terms up to this one: this node handed leadership over or voted for another
    /// node, so the followers may elect another leader at once.
    revoked_upto: u64,
}

impl Group {
    /// Starts the group's replica on this node, on the tokio runtime this is called from: its
    /// tasks stay there. The state is restored from the checkpoint and the committed log before
    /// this returns.
    pub fn start<'a>(
        options: GroupOptions,
        storage: &'a Storage,
        machine: Arc<dyn Machine>,
        peers: &'a Peers,
    ) -> BoxFuture<'a, StorageResult<Group>> {
        Box::pin(start::start(options, storage, machine, peers))
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.inner.options.group
    }

    /// This replica's node.
    pub fn node(&self) -> NodeId {
        self.inner.options.node
    }

    /// Proposes one entry, which must not be empty; resolves when this node's machine has applied it. The
    /// machine itself passes on the results. There is no timeout.
    pub async fn propose(&self, payload: Bytes) -> Result<(), ProposeError> {
        self.submit(payload).await?.await
    }

    /// Proposes one entry like [`Group::propose`], but resolves as soon as the entry's order is settled, to
    /// a future of its outcome: what is submitted later comes later in the log, if at all.
    pub async fn submit(
        &self,
        payload: Bytes,
    ) -> Result<impl Future<Output = Result<(), ProposeError>> + Send + use<>, ProposeError> {
        assert!(!payload.is_empty(), "an empty payload would look like a leader's first entry");
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(ProposeError::TooLarge);
        }
        self.wait_for_room_unless_withdrawn().await?;
        self.inner.bridge_lease_gap().await;
        let begun = Instant::now();
        let outcome = self.inner.sequencer.submit(Payload(payload)).await?;
        let commits = Arc::clone(&self.inner.commits);
        Ok(async move { outcome.await.inspect(|()| commits.record(begun.elapsed())) })
    }

    /// How long the entries that were proposed here took until they were committed and applied.
    pub fn commit_times(&self) -> Times {
        self.inner.commits.snapshot()
    }

    /// The group's feature level, as of the last entry applied here.
    pub fn level(&self) -> Level {
        self.inner.level.get()
    }

    /// Whether this node's data folder was empty when this process opened it.
    pub fn began_empty(&self) -> bool {
        self.inner.storage.began_empty()
    }

    /// Raises the feature level; returns when this node has applied that. Every member must understand it.
    pub fn raise_level(&self, to: Level) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(self.propose(level::raise_payload(to)))
    }

    /// Whether a read of the machine is linearizable now: this node leads, has applied an entry of its own
    /// term, and no other node can have been elected since. Costs one clock reading. The read is
    /// linearizable as of this check, however long it then takes.
    pub fn lease_valid(&self) -> bool {
        let inner = &self.inner;
        if !inner.leads.load(Ordering::Acquire) {
            return false;
        }
        inner.clock.boot_ns() < inner.lease_until_ns.load(Ordering::Acquire) || inner.renew_lease()
    }

    /// Waits until a read of the machine is linearizable, by asking a quorum. Concurrent callers share one
    /// round.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        let Some(raft) = self.inner.sequencer.raft() else {
            // What was acknowledged is applied.
            return if self.leads() { Ok(()) } else { Err(ReadError::NotLeader { leader: None }) };
        };
        if self.condition().is_withdrawn() {
            return Err(ReadError::NotLeader { leader: self.leader() });
        }
        let (answer, start) = self.inner.barrier.join();
        if start {
            self.start_barrier(raft.clone());
        }
        // The runtime ended during the round.
        answer.await.unwrap_or(Err(ReadError::NoQuorum))
    }

    fn start_barrier(&self, raft: GroupRaft) {
        let inner = Arc::clone(&self.inner);
        self.inner.runtime.spawn(async move {
            inner.barrier.run(|| inner.confirm_leadership(&raft)).await;
        });
    }

    /// Who leads, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.inner.leader.load(Ordering::Acquire);
        (leader != NO_LEADER).then_some(leader)
    }

    /// Whether this node leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.inner.leads.load(Ordering::Acquire)
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.inner.term.load(Ordering::Acquire)
    }

    /// The time on which the replicas' wall clocks agree, in Unix milliseconds. `own_ms` is what this node's clock
    /// shows now. `log_ms`, the time of the last entry, helps to decide between two clocks.
    pub fn agreed_ms(&self, own_ms: u64, log_ms: u64) -> u64 {
        if self.inner.sequencer.raft().is_none() {
            return own_ms;
        }
        self.inner.clocks.agreed_ms(own_ms, log_ms, || {
            self.inner.metrics().borrow_watched().membership_config.voter_ids().collect()
        })
    }

    /// The network's share of the time that a leader needs for a commit.
    pub fn quorum_round_trip(&self) -> Duration {
        let others = self.other_processes();
        self.peers().health().detector().quorum_distance(&others)
    }

    pub(crate) fn clocks(&self) -> &Clocks {
        &self.inner.clocks
    }

    /// Index of the last entry applied here, as far as is known: it may be higher by now.
    pub fn applied(&self) -> u64 {
        self.inner.metrics().borrow_watched().last_applied.as_ref().map_or(0, LogId::index)
    }

    /// Term of the last entry applied here. Every entry of an earlier term that will ever be committed is applied.
    pub fn applied_term(&self) -> u64 {
        let metrics = self.inner.metrics().borrow_watched();
        metrics.last_applied.as_ref().map_or(0, |id| id.committed_leader_id().term)
    }

    /// How many entries the group has committed, as far as this node knows, that this node has not applied.
    pub fn lag(&self) -> u64 {
        let metrics = self.inner.metrics().borrow_watched();
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, LogId::index);
        let committed = index(&metrics.cluster_committed).max(index(&metrics.local_committed));
        committed.saturating_sub(index(&metrics.last_applied))
    }

    /// Whether this replica heard from a leader recently, and since it started.
    pub fn hears_leader(&self) -> bool {
        self.leader_heard_ago().is_some_and(|ago| ago < self.recent_max())
    }

    /// How long ago this replica heard from a leader; `None`: not since it started.
    pub fn leader_heard_ago(&self) -> Option<Duration> {
        self.inner.election_timer.lock().leader_heard_at.map(|heard| heard.elapsed())
    }

    /// For how long this replica has had its entries of a term, at least; `None`: they may be from before its start.
    pub fn has_had_entries_for(&self, term: u64) -> Option<Duration> {
        let timer = self.inner.election_timer.lock();
        match timer.leader_heard_at {
            Some(heard) if term <= timer.leader_heard_in => Some(heard.elapsed()),
            None if term < self.term() => None,
            _ => Some(Duration::ZERO),
        }
    }

    /// A node that was heard from within this time counts as reachable.
    fn recent_max(&self) -> Duration {
        self.inner.options.timing.vote_lease() * 4
    }

    /// The group's state, for people and metrics. Takes locks, so it is not for every request.
    pub fn status(&self) -> GroupStatus {
        let metrics = self.inner.metrics().borrow_watched().clone();
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, LogId::index);
        let replication = metrics.replication.unwrap_or_default();
        let others = replication.into_iter().filter(|(node, _)| *node != metrics.id);
        let answers = metrics.heartbeat.unwrap_or_default().into_iter();
        let answering = answers
            .filter(|(node, at)| {
                *node != metrics.id && at.is_some_and(|at| at.elapsed() < self.recent_max())
            })
            .map(|(node, _)| node);
        // openraft does not notice that a withdrawn leader was replaced.
        let Leadership { term, leader } = match self.condition().is_withdrawn() {
            true => *self.inner.leadership.borrow(),
            false => Leadership { term: metrics.current_term, leader: metrics.current_leader },
        };
        GroupStatus {
            term,
            leader,
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: index(&metrics.local_committed),
            applied: index(&metrics.last_applied),
            checkpoint: index(&metrics.snapshot),
            purged: index(&metrics.purged),
            matched: others.map(|(node, id)| (node, id.map(|id| id.index()))).collect(),
            voters: metrics.membership_config.membership().voter_ids().collect(),
            fewer_voters: match &metrics.membership_config.membership().get_joint_config()[..] {
                [old, new] => {
                    std::cmp::min_by_key(old, new, |set| set.len()).iter().copied().collect()
                }
                _ => Vec::new(),
            },
            learners: metrics.membership_config.membership().non_write_voter_ids().collect(),
            answering: answering.collect(),
        }
    }

    /// The term of the last entry in this node's log.
    pub fn last_log_term(&self) -> u64 {
        self.last_entry().map_or(0, |id| id.committed_leader_id().term)
    }

    /// Changes of term and leader.
    pub fn watch_leader(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Hands leadership to another voter, and waits until this node sees it lead.
    pub fn transfer_leader(&self, to: NodeId) -> BoxFuture<'_, Result<(), TransferError>> {
        let inner = Arc::clone(&self.inner);
        // In a task of its own, which completes even if the caller is dropped: the revoked lease must be
        // settled.
        let transfer = async move { transfer::transfer(&inner, to).await };
        let runtime = &self.inner.runtime;
        Box::pin(async { runtime.spawn(transfer).await.unwrap_or(Err(TransferError::Stopped)) })
    }

    /// On the leader: tells the followers what is committed now, instead of with the next entries.
    pub fn announce_commit(&self) {
        self.inner.piggybacks.hurry();
    }

    /// Waits until this node has applied the entry at `index`.
    pub fn wait_applied(&self, index: u64) -> BoxFuture<'_, StorageResult<()>> {
        Box::pin(async move {
            let mut metrics = self.inner.metrics().clone();
            while self.applied() < index {
                if metrics.borrow_watched().running_state.is_err()
                    || metrics.changed().await.is_err()
                {
                    return Err(stopped());
                }
            }
            Ok(())
        })
    }

    /// Becomes `Some(reason)` when the replica had to stop: the machine cannot apply an entry, the disk
    /// cannot write, a checkpoint is corrupt. The process should exit with that text.
    pub fn failed(&self) -> watch::Receiver<Option<String>> {
        self.inner.failed.subscribe()
    }

    /// From now on this replica neither stands for election nor accepts a leadership transfer. It still
    /// votes, and still leads if it does now.
    pub fn abstain(&self) {
        self.transition(Event::Abstained);
    }

    /// Whether this replica has everything that it ever acknowledged. One that does not neither votes nor leads.
    pub fn is_filled(&self) -> bool {
        self.condition().is_complete()
    }

    pub(crate) fn condition(&self) -> Condition {
        *self.inner.condition()
    }

    /// Applies an event to the replica's condition. Returns whether it changed, which only one of several concurrent
    /// callers sees.
    pub(crate) fn transition(&self, event: Event) -> bool {
        let mut condition = self.inner.condition();
        let before = *condition;
        *condition = before.after(event);
        *condition != before
    }

    /// Stops the replica; nothing more is applied when this returns. A group that is merely dropped
    /// continues to run. The storage closes when the last handle on the group is gone.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.transition(Event::Stopped);
            self.inner.sequencer.shutdown().await;
        })
    }

    /// Back-pressure: waits while too much is queued for the log. Called before openraft gets entries,
    /// since its main task must not wait for the disk.
    pub(crate) async fn wait_for_room(&self) {
        self.inner.storage.wait_for_room().await;
    }

    /// For messages of other replicas, which a standalone node does not have.
    pub(crate) fn raft(&self) -> Result<&GroupRaft, Status> {
        let raft = self.inner.sequencer.raft();
        raft.ok_or_else(|| Status::failed_precondition("this is a standalone node"))
    }

    pub(crate) fn kept_for_archive(&self) -> MutexGuard<'_, Option<(u64, Instant)>> {
        self.inner.kept_for_archive.lock()
    }

    /// The options with which it was started.
    pub fn options(&self) -> &GroupOptions {
        &self.inner.options
    }

    /// The storage that it shares with the node's other group.
    pub fn storage(&self) -> &Storage {
        &self.inner.storage
    }

    /// Changes with every entry.
    pub(crate) fn metrics(&self) -> &Metrics {
        self.inner.metrics()
    }

    /// The runtime of the group's tasks.
    pub(crate) fn runtime(&self) -> &tokio::runtime::Handle {
        &self.inner.runtime
    }

    pub(crate) fn leader_contact(&self) -> &watch::Sender<Option<NodeId>> {
        &self.inner.leader_contact
    }

    pub(crate) fn stores(&self) -> &Arc<Stores> {
        self.inner.storage.stores()
    }

    /// Reads the group's log.
    pub(crate) fn log_reader(&self) -> crate::log::GroupReader {
        self.inner.storage.group_log(self.id()).reader()
    }

    pub(crate) fn checkpoints(&self) -> &Arc<Checkpoints> {
        &self.inner.checkpoints
    }

    /// For how long after a message from its leader this replica votes for no other node.
    pub(crate) fn vote_lease_ms(&self) -> u64 {
        self.inner.options.timing.election_ms
    }

    /// A leader's message was accepted: this replica does not stand for election for a while.
    pub(crate) fn heard_leader(&self) {
        self.inner.heard_leader();
    }

    /// Whether this replica may answer a candidate now.
    pub(crate) fn may_vote(&self, request: &VoteRequest<TypeConfig>) -> Result<(), Refusal> {
        self.condition().may_vote(Ballot {
            disk_hangs: self.disk_hangs(),
            may_owe_lease: Instant::now() < self.inner.no_vote_until,
            is_transfer: request.leadership_transfer_from.is_some(),
        })
    }

    /// Whether it may stand for election now, or accept a leadership transfer.
    pub(crate) fn may_lead(&self) -> bool {
        self.condition().may_lead(self.disk_hangs())
    }

    /// Called after this replica voted, and before it replies. With its vote another node may be elected
    /// although this one led until now and followers still honour its lease, so the lease ends here.
    pub(crate) fn has_voted(&self, term: u64) {
        let mut lease = self.inner.lease.lock();
        lease.revoked_upto = lease.revoked_upto.max(term.saturating_sub(1));
        self.inner.set_lease_until(&mut lease, 0);
    }

    /// Stops the replica because of a failure that openraft did not see; see [`Group::failed`].
    pub(crate) fn fail(&self, reason: &dyn std::fmt::Display) {
        tracing::error!(group = self.id(), "the replica stopped: {reason}");
        self.inner.failed.send_replace(Some(reason.to_string()));
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        Status::unavailable(refusal.to_string())
    }
}

impl Inner {
    fn metrics(&self) -> &Metrics {
        self.sequencer.metrics()
    }

    /// The replica's condition. The data folder is checked each time, and not by a task: the call that reveals a lost
    /// folder may be a request for a vote.
    fn condition(&self) -> MutexGuard<'_, Condition> {
        let mut condition = self.condition.lock();
        let is_lost = self.storage.folder().lacks(self.options.group);
        *condition =
            condition.after(if is_lost { Event::FolderLost } else { Event::FolderComplete });
        condition
    }

    fn publish(&self, now: Leadership) {
        let leads = now.leader == Some(self.options.node);
        self.leads.store(leads, Ordering::Release);
        self.leader.store(now.leader.unwrap_or(NO_LEADER), Ordering::Release);
        self.term.store(now.term, Ordering::Release);
        let changed = self.leadership.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
        if changed {
            // A lease of an earlier term says nothing about what this term's leader has applied.
            self.set_lease_until(&mut self.lease.lock(), 0);
        }
    }

    /// Takes the locked lease, so that a renewal cannot overwrite a revocation.
    fn set_lease_until(&self, _locked: &mut GroupLease, until_ns: u64) {
        self.lease_until_ns.store(until_ns, Ordering::Release);
    }

    /// Extends the lease from the last message that a quorum answered.
    fn renew_lease(&self) -> bool {
        let mut lease = self.lease.lock();
        let now = self.clock.now();
        let until = {
            let metrics = self.metrics().borrow_watched();
            let term = metrics.current_term;
            let applied = metrics.last_applied.as_ref();
            let own = applied.is_some_and(|id| id.committed_leader_id().term == term);
            if !metrics.state.is_leader() || !own || term <= lease.revoked_upto {
                return false;
            }
            let members = metrics.membership_config.membership();
            let own = self.options.timing.vote_lease();
            if members.voter_ids().eq([self.options.node]) {
                Some(Lease::sole_voter_until(now, own))
            } else {
                let vote_lease = self.vote_leases.shortest(members.voter_ids(), own);
                let sent =
                    metrics.last_quorum_acked.as_ref().map(|sent| self.clock.mono_ns(**sent));
                sent.and_then(|sent| lease.lease.until(now, sent, vote_lease))
            }
        };
        self.set_lease_until(&mut lease, until.unwrap_or(0));
        until.is_some()
    }

    /// One round of a read barrier.
    async fn confirm_leadership(&self, raft: &GroupRaft) -> Result<(), ReadError> {
        let (vote_lease, slack) = (self.options.timing.vote_lease(), self.peers.health().slack());
        let read_index = LinearizerOption::new(Some(Duration::ZERO), true);
        let asked =
            raft.get_read_linearizer(read_index.with_wait_timeout(vote_lease + slack)).await;
        let confirmed = asked.map_err(|error| match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(to)) => {
                ReadError::NotLeader { leader: to.leader_id }
            }
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))
            | RaftError::Fatal(_) => ReadError::NoQuorum,
        })?;
        // Entries that were committed by then must be applied here first. Limited, since a leader may be
        // deposed before its first entry commits; but generous, since a busy machine may be slow to apply
        // entries.
        let wait_max = vote_lease * 4 + slack;
        match confirmed.try_await_ready(raft, Some(wait_max)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ReadError::NoQuorum),
        }
    }
}

pub(crate) fn stopped() -> StorageError {
    StorageError::Stopped("the group stopped".into())
}

#[cfg(test)]
mod tests;
