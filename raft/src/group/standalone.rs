//! Orders and commits the entries of a standalone node, without Raft.
//!
//! An entry is committed when the log has written it. If nothing has to be waited for, it is applied at once,
//! and otherwise by a task. The log looks as if Raft had written it with a quorum of one: each start begins a
//! term with a blank entry.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchSender;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::storage::{
    IOFlushed, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine,
};
use openraft::type_config::{TypeConfigExt, alias};
use openraft::vote::{RaftLeaderId, RaftVote};
use openraft::{BasicNode, EntryPayload, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::sequencer::Stopped;
use super::{GroupOptions, Metrics, ServerMetrics};
use crate::large::is_large;
use crate::log::{GroupLog, GroupReader};
use crate::state_machine::StateMachine;
use crate::types::{
    CommittedLeaderId, Entry, LeaderId, LogId, Membership, Payload, TypeConfig, Vote,
};
use crate::{NodeId, ProposeError, StorageError, StorageResult};

/// Entries that wait to be applied; the log limits their bytes.
const WAITING_MAX: usize = 1024;

/// Interval between checks whether a checkpoint has ended, before Raft takes over.
const CHECKPOINT_POLL: Duration = Duration::from_millis(10);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Standalone {
    shared: Arc<Shared>,
}

struct Shared {
    /// Locked while an entry gets its index, so that entries are applied in the log's order.
    end: Mutex<End>,
    tasks: mpsc::Sender<Task>,
    applied: Arc<Applied>,
    server_metrics: ServerMetrics,
    /// Held while the log is purged, a checkpoint is requested, or the machine is handed over.
    upkeep: tokio::sync::Mutex<()>,
}

/// The state machine, and what others know of it.
struct Applied {
    /// `None` after it was handed over.
    machine: tokio::sync::Mutex<Option<StateMachine>>,
    is_making_checkpoint: AtomicBool,
    metrics: alias::WatchSenderOf<TypeConfig, RaftMetrics<TypeConfig>>,
}

/// The end of the log.
struct End {
    log: GroupLog,
    /// The first entry of this term.
    first: LogId,
    next: u64,
    /// Raft is about to take over.
    is_closed: bool,
}

impl End {
    /// The id of an entry of this term.
    fn id(&self, index: u64) -> LogId {
        LogId { index, ..self.first }
    }
}

/// Work that cannot be done in the caller.
enum Task {
    /// Applies an entry as soon as it is written.
    Apply {
        index: u64,
        written: Written,
        applied: oneshot::Sender<()>,
    },
    BeginCheckpoint,
    /// Stops because of a failure.
    Fail(io::Error),
    Stop,
}

/// Resolves when an entry is written, and durable if that was asked for.
type Written = oneshot::Receiver<io::Result<()>>;

impl Standalone {
    /// Begins the next term, and applies everything in the log.
    pub(super) async fn start(
        options: &GroupOptions,
        mut log: GroupLog,
        mut machine: StateMachine,
        failure: Arc<OnceLock<String>>,
    ) -> StorageResult<Standalone> {
        let cannot = |error: io::Error| {
            StorageError::Stopped(failure.get().cloned().unwrap_or_else(|| error.to_string()))
        };
        let (vote, first) = begin_term(options, &mut log, &machine).await.map_err(cannot)?;
        machine.catch_up(&mut log).await.map_err(cannot)?;
        if machine.applied() != Some(first) {
            return Err(StorageError::Corrupt(format!(
                "the log of group {} begins after its checkpoint: entries between them are missing",
                options.group
            )));
        }
        let purged = log.get_log_state().await.map_err(cannot)?.last_purged_log_id;
        let (metrics, _) = TypeConfig::watch_channel(metrics(vote, first, purged, &machine));
        let (ending, server_metrics) = TypeConfig::watch_channel(server_metrics(vote, &machine));
        let (tasks, received) = mpsc::channel(WAITING_MAX);
        let applied = Arc::new(Applied {
            machine: tokio::sync::Mutex::new(Some(machine)),
            is_making_checkpoint: AtomicBool::new(false),
            metrics,
        });
        let applier = Applier {
            applied: Arc::clone(&applied),
            reader: log.reader(),
            tasks: tasks.downgrade(),
        };
        base::spawn(async move {
            if let Err(error) = applier.run(received).await {
                let _ = failure.set(error.to_string());
            }
            drop(ending);
        });
        let end = Mutex::new(End { log, first, next: first.index + 1, is_closed: false });
        Ok(Standalone {
            shared: Arc::new(Shared {
                end,
                tasks,
                applied,
                server_metrics,
                upkeep: tokio::sync::Mutex::default(),
            }),
        })
    }

    /// Appends an entry. The result resolves when it is applied; `None`: it is. An error: the group had
    /// stopped before.
    pub(super) async fn submit(
        &self,
        payload: Payload,
    ) -> Result<Option<oneshot::Receiver<()>>, ProposeError> {
        let permit = self.shared.tasks.reserve().await;
        let (applied, outcome) = oneshot::channel();
        let mut end = self.shared.end.lock();
        if end.is_closed {
            return Err(ProposeError::NotLeader { leader: None });
        }
        let permit = permit.map_err(|_| ProposeError::Stopped)?;
        let log_id = end.id(end.next);
        let entry = Entry { log_id, payload: EntryPayload::Normal(payload) };
        let mut written = match append(&end.log, entry.clone()) {
            Ok(written) => written,
            Err(error) => {
                permit.send(Task::Fail(error));
                return Ok(Some(outcome));
            }
        };
        end.next += 1;
        if let Ok(mut machine) = self.shared.applied.machine.try_lock()
            && let Some(machine) = machine.as_mut()
            && is_next(machine, &entry)
            && let Ok(written) = written.try_recv()
        {
            drop(end);
            match written.and_then(|()| self.shared.applied.apply_now(machine, entry)) {
                Ok(()) => return Ok(None),
                Err(error) => permit.send(Task::Fail(error)),
            }
        } else {
            permit.send(Task::Apply { index: log_id.index, written, applied });
        }
        Ok(Some(outcome))
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.shared.applied.metrics.subscribe()
    }

    pub(super) fn server_metrics(&self) -> ServerMetrics {
        self.shared.server_metrics.clone()
    }

    pub(super) async fn begin_checkpoint(&self) -> Result<(), Stopped> {
        let Some(_upkeep) = self.upkeep().await else { return Ok(()) };
        self.shared.tasks.send(Task::BeginCheckpoint).await.map_err(|_| Stopped)
    }

    pub(super) async fn purge(&self, upto: u64) -> Result<(), Stopped> {
        let Some(_upkeep) = self.upkeep().await else { return Ok(()) };
        match self.delete_upto(upto).await {
            // It is deleted already.
            Ok(None) => Ok(()),
            Ok(last) => {
                self.shared.applied.metrics.send_if_modified(|metrics| {
                    metrics.purged = last;
                    true
                });
                Ok(())
            }
            Err(error) => self.shared.tasks.send(Task::Fail(error)).await.map_err(|_| Stopped),
        }
    }

    async fn delete_upto(&self, upto: u64) -> io::Result<Option<LogId>> {
        let reader = {
            let end = self.shared.end.lock();
            if upto >= end.first.index {
                let last = end.id(upto);
                return end.log.delete_upto(last).map(|()| Some(last));
            }
            end.log.reader()
        };
        // Only the entry itself knows its term.
        let found = reader.read_committed(upto, upto + 1).await?;
        let last = found.first().map(|entry| entry.log_id).filter(|last| last.index == upto);
        last.map_or(Ok(()), |last| self.shared.end.lock().log.delete_upto(last))?;
        Ok(last)
    }

    /// `None`: Raft has taken over, and the caller asks it next time.
    async fn upkeep(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        let guard = self.shared.upkeep.lock().await;
        (!self.is_closed()).then_some(guard)
    }

    /// Whether it takes no more entries, since Raft does.
    pub(super) fn is_closed(&self) -> bool {
        self.shared.end.lock().is_closed
    }

    /// Stops, and returns the state machine with every entry of the log applied. It takes entries until a running
    /// checkpoint has ended, and calls `closed` after the last one. `None`: it has failed or stopped.
    pub(super) async fn hand_over(&self, closed: impl FnOnce()) -> Option<StateMachine> {
        let _upkeep = self.upkeep().await?;
        self.wait_for_checkpoint().await;
        let next = {
            let mut end = self.shared.end.lock();
            end.is_closed = true;
            end.next
        };
        self.shutdown().await;
        closed();
        // One may have been requested just before.
        self.wait_for_checkpoint().await;
        let machine = self.shared.applied.machine.lock().await.take();
        machine.filter(|machine| machine.applied().is_some_and(|last| last.index + 1 == next))
    }

    async fn wait_for_checkpoint(&self) {
        while self.shared.applied.is_making_checkpoint.load(Ordering::Acquire) {
            tokio::time::sleep(CHECKPOINT_POLL).await;
        }
    }

    pub(super) async fn shutdown(&self) {
        // An error: it has stopped already.
        let _ = self.shared.tasks.send(Task::Stop).await;
        self.shared.tasks.closed().await;
    }
}

/// Writes a vote and the first entry of the next term.
async fn begin_term(
    options: &GroupOptions,
    log: &mut GroupLog,
    machine: &StateMachine,
) -> io::Result<(Vote, LogId)> {
    let last = match last_entry(log, machine)? {
        Some(last) => last,
        None => {
            let first = LogId::new(CommittedLeaderId::new(0), 0);
            write(log, first, EntryPayload::Membership(membership(options))).await?;
            first
        }
    };
    commit_alone(options.node, log, (last, 1), EntryPayload::Blank).await
}

/// The last entry of the log, or of the checkpoint if that is later.
pub(super) fn last_entry(log: &GroupLog, machine: &StateMachine) -> io::Result<Option<LogId>> {
    if let Some(applied) = machine.applied()
        && log.reader().last().is_none_or(|last| last.index < applied.index)
    {
        // A power cut took entries that were not synced, but are in the checkpoint.
        log.delete_upto(applied)?;
    }
    Ok(log.reader().last())
}

/// Commits an entry after `last`, as the first of a term that is higher by `terms` than any before.
pub(super) async fn commit_alone(
    node: NodeId,
    log: &mut GroupLog,
    (last, terms): (LogId, u64),
    payload: alias::EntryPayloadOf<TypeConfig>,
) -> io::Result<(Vote, LogId)> {
    let voted = log.reader().read_vote().await?.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.committed_leader_id().term) + terms;
    let vote = Vote::from_leader_id(LeaderId::new(term, node), true);
    log.save_vote(&vote).await?;
    let first = LogId::new(CommittedLeaderId::new(term), last.index + 1);
    write(log, first, payload).await?;
    log.save_committed(Some(first)).await?;
    Ok((vote, first))
}

pub(super) fn membership(options: &GroupOptions) -> Membership {
    let members = options.members.iter();
    let members: BTreeMap<u64, BasicNode> =
        members.map(|(node, address)| (*node, BasicNode::new(address))).collect();
    let voters = vec![members.keys().copied().collect()];
    Membership::new(voters, members).expect("every voter is a member")
}

fn metrics(
    vote: Vote,
    first: LogId,
    purged: Option<LogId>,
    machine: &StateMachine,
) -> RaftMetrics<TypeConfig> {
    let node = vote.leader_id.voted_for;
    let membership = Arc::new(machine.membership().clone());
    RaftMetrics {
        current_term: vote.leader_id.term,
        vote,
        last_log_index: Some(first.index),
        local_committed: Some(first),
        cluster_committed: Some(first),
        last_applied: Some(first),
        snapshot: machine.checkpoints().current().and_then(|current| current.manifest().last),
        purged,
        state: ServerState::Leader,
        current_leader: Some(node),
        membership_config: Arc::clone(&membership),
        committed_membership_config: membership,
        heartbeat: Some(BTreeMap::new()),
        replication: Some(BTreeMap::new()),
        ..RaftMetrics::new_initial(node)
    }
}

fn server_metrics(vote: Vote, machine: &StateMachine) -> RaftServerMetrics<TypeConfig> {
    let node = vote.leader_id.voted_for;
    let membership = Arc::new(machine.membership().clone());
    RaftServerMetrics {
        id: node,
        vote,
        state: ServerState::Leader,
        current_leader: Some(node),
        last_leader_contact: None,
        membership_config: Arc::clone(&membership),
        committed_membership_config: membership,
    }
}

fn append(log: &GroupLog, entry: Entry) -> io::Result<Written> {
    let (sender, written) = TypeConfig::oneshot();
    log.write(vec![entry], IOFlushed::signal(sender))?;
    Ok(written)
}

async fn write(
    log: &GroupLog,
    log_id: LogId,
    payload: alias::EntryPayloadOf<TypeConfig>,
) -> io::Result<()> {
    received(append(log, Entry { log_id, payload })?.await)
}

/// Whether the entry can be applied here and now.
fn is_next(machine: &StateMachine, entry: &Entry) -> bool {
    let EntryPayload::Normal(Payload(payload)) = &entry.payload else { return false };
    let applied = machine.applied().map(|last| last.index + 1);
    !is_large(payload.len()) && applied == Some(entry.log_id.index)
}

impl Applied {
    fn apply_now(&self, machine: &mut StateMachine, entry: Entry) -> io::Result<()> {
        let id = entry.log_id;
        machine.apply_now(entry)?;
        self.publish(id);
        Ok(())
    }

    fn publish(&self, last: LogId) {
        self.metrics.send_if_modified(|metrics| {
            metrics.last_log_index = Some(last.index);
            (metrics.local_committed, metrics.cluster_committed) = (Some(last), Some(last));
            metrics.last_applied = Some(last);
            true
        });
    }
}

fn received(written: Result<io::Result<()>, oneshot::error::RecvError>) -> io::Result<()> {
    written.unwrap_or_else(|_| Err(io::Error::other("the log was closed")))
}

/// Does the [`Task`]s.
struct Applier {
    applied: Arc<Applied>,
    reader: GroupReader,
    tasks: mpsc::WeakSender<Task>,
}

impl Applier {
    async fn run(self, mut tasks: mpsc::Receiver<Task>) -> io::Result<()> {
        let mut ended = Ok(());
        while let Some(task) = tasks.recv().await {
            ended = match task {
                Task::Apply { index, written, applied } => {
                    self.apply(index, written).await.map(|()| {
                        // An error: the proposer was dropped.
                        let _ = applied.send(());
                    })
                }
                Task::BeginCheckpoint => {
                    self.begin_checkpoint().await;
                    Ok(())
                }
                Task::Fail(error) => Err(error),
                Task::Stop => break,
            };
            if ended.is_err() {
                break;
            }
        }
        self.applied.metrics.send_if_modified(|metrics| {
            metrics.running_state = Err(Fatal::Stopped);
            true
        });
        ended
    }

    async fn apply(&self, index: u64, written: Written) -> io::Result<()> {
        received(written.await)?;
        let mut machine = self.applied.machine.lock().await;
        let machine = machine.as_mut().expect("it is handed over after this task has ended");
        for entry in self.reader.read_to_apply(index, index + 1).await? {
            let id = entry.log_id;
            machine.apply_one(entry).await?;
            self.applied.publish(id);
        }
        Ok(())
    }

    /// Pins the state now, and writes it while further entries are applied.
    async fn begin_checkpoint(&self) {
        if self.applied.is_making_checkpoint.swap(true, Ordering::Relaxed) {
            return;
        }
        let mut machine = self.applied.machine.lock().await;
        let machine = machine.as_mut().expect("it is handed over after this task has ended");
        let Some(mut builder) = machine.try_create_snapshot_builder(false).await else {
            return self.applied.is_making_checkpoint.store(false, Ordering::Relaxed);
        };
        let (applied, tasks) = (Arc::clone(&self.applied), self.tasks.clone());
        base::spawn(async move {
            let built = builder.build_snapshot().await;
            drop(builder);
            applied.is_making_checkpoint.store(false, Ordering::Release);
            match built {
                Ok(snapshot) => {
                    applied.metrics.send_if_modified(|metrics| {
                        metrics.snapshot = snapshot.meta.last_log_id;
                        true
                    });
                }
                Err(error) => {
                    if let Some(tasks) = tasks.upgrade() {
                        let _ = tasks.send(Task::Fail(error)).await;
                    }
                }
            }
        });
    }
}
