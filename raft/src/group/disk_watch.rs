//! Watches a replica's data folder: that it is in place, and has room. Decision 0048.
//!
//! While room is short, the log is kept short by early checkpoints. When it is used up at so many replicas that the
//! others are no quorum, the leader's machine refuses to grow. It is also told how much memory its followers have left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Group, GroupStatus, Inner};
use crate::disk::Disk;
use crate::disk::volume::{Demand, DiskRoom, Share};
use crate::state_machine::LogGrowth;
use crate::{Machine, NodeId, Storage, checkpoint};

/// Interval between checks. For this long, writes may go to deleted files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With less to spare than can be written in that time, there is a check whenever the log has grown.
const AMPLE_BYTES: u64 = 4 << 30;
/// The least pause between early checkpoints. It is also as long as the last one took.
const CHECKPOINT_PAUSE_MIN: Duration = Duration::from_millis(500);

/// A follower's spare memory is noted when it has changed by this share.
const MEMORY_CHANGE_ONE_IN: u64 = 8;

/// The disks of a group's replicas, as far as this one knows them.
#[derive(Default)]
pub(crate) struct DiskStates {
    own: Mutex<DiskRoom>,
    /// The others that are full, by their last answers to heartbeats.
    full: Mutex<BTreeSet<NodeId>>,
    /// The spare memory of this replica's process, and that of the others as of their last large change.
    own_memory: Mutex<Option<u64>>,
    memory: Mutex<BTreeMap<NodeId, u64>>,
    changed: Notify,
    /// [`Group::dispensable_followers`] at the last check with little room.
    dispensable: Mutex<BTreeSet<NodeId>>,
    /// Ends what is being sent to a follower.
    give_up: Mutex<BTreeMap<NodeId, Arc<Notify>>>,
}

impl DiskStates {
    /// Whether there is no room to keep a checkpoint for a snapshot to this follower.
    pub(crate) fn refuses_snapshot(&self, node: NodeId) -> bool {
        self.own.lock().is_short && self.dispensable.lock().contains(&node)
    }

    /// Resolves when the entries or the snapshot that are being sent to a follower must no longer be kept for it.
    pub(crate) fn given_up(&self, node: NodeId) -> BoxFuture<'static, ()> {
        Box::pin(Arc::clone(self.give_up.lock().entry(node).or_default()).notified_owned())
    }

    /// Causes that. openraft purges nothing that it is still sending, however long that takes.
    pub(super) fn give_up(&self, node: NodeId) {
        self.give_up.lock().remove(&node).inspect(|it| it.notify_waiters());
    }

    /// Notes what another replica says of its disk.
    pub(crate) fn note(&self, node: NodeId, is_full: bool) {
        let mut full = self.full.lock();
        if if is_full { full.insert(node) } else { full.remove(&node) } {
            self.changed.notify_one();
        }
    }

    /// The same for its memory.
    pub(crate) fn note_memory(&self, node: NodeId, spare_bytes: Option<u64>) {
        let mut memory = self.memory.lock();
        let has_changed = match (memory.get(&node), spare_bytes) {
            (Some(before), Some(now)) => now.abs_diff(*before) > before / MEMORY_CHANGE_ONE_IN,
            (before, now) => before.is_some() != now.is_some(),
        };
        if has_changed {
            memory.remove(&node);
            memory.extend(spare_bytes.map(|bytes| (node, bytes)));
            self.changed.notify_one();
        }
    }
}

impl Group {
    /// Sets the memory that this replica's process has left, which its leader is told; 0: its data must not grow.
    pub fn report_memory(&self, spare_bytes: Option<usize>) {
        *self.inner.disks.own_memory.lock() = spare_bytes.map(|bytes| bytes as u64);
    }

    pub(crate) fn reported_memory(&self) -> Option<u64> {
        *self.inner.disks.own_memory.lock()
    }

    /// Unlike a full disk, full memory ends the process with all its replicas. So every follower counts.
    fn followers_memory(&self) -> Option<u64> {
        let memory = self.inner.disks.memory.lock().clone();
        let answering = (self.leads() && !memory.is_empty()).then(|| self.status().answering)?;
        answering.iter().filter_map(|node| memory.get(node).copied()).min()
    }

    /// The room on this replica's disk, as of a second ago at most.
    pub fn disk_room(&self) -> DiskRoom {
        *self.inner.disks.own.lock()
    }

    /// The followers that do not store what they are sent, if a majority remains without them.
    pub(super) fn dispensable_followers(&self, status: &GroupStatus) -> BTreeSet<NodeId> {
        dispensable(self.node(), status, |node| self.peers().is_stuck(node))
    }

    fn give_up_stuck_followers(&self) {
        let (inner, nodes) = (&self.inner, self.dispensable_followers(&self.status()));
        inner.disks.dispensable.lock().clone_from(&nodes);
        let receivers =
            nodes.into_iter().filter(|node| inner.snapshot_transfers.to(*node).is_some());
        receivers.for_each(|node| inner.disks.give_up(node));
    }

    fn must_not_grow(&self) -> bool {
        let mut full = self.inner.disks.full.lock().clone();
        full.extend(self.disk_room().is_full.then(|| self.node()));
        self.leads()
            && !full.is_empty()
            && lacks_quorum_with_room(self.node(), &self.status(), &full)
    }
}

fn dispensable(
    own: NodeId,
    status: &GroupStatus,
    is_stuck: impl Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let stores =
        |node: NodeId| node == own || (status.answering.contains(&node) && !is_stuck(node));
    let has_majority =
        2 * status.voters.iter().filter(|node| stores(**node)).count() > status.voters.len();
    status
        .matched
        .iter()
        .map(|(node, _)| *node)
        .filter(|node| has_majority && is_stuck(*node))
        .collect()
}

fn lacks_quorum_with_room(own: NodeId, status: &GroupStatus, full: &BTreeSet<NodeId>) -> bool {
    let answering =
        || status.voters.iter().filter(|node| **node == own || status.answering.contains(node));
    let with_room = answering().filter(|node| !full.contains(node)).count();
    answering().any(|node| full.contains(node)) && with_room * 2 <= status.voters.len()
}

/// A group's shares of the volumes of its packs and of its log, which are usually the same.
struct Shares([Option<Share>; 2]);

impl Shares {
    fn of(storage: &Storage) -> Shares {
        let [packs, log] = disks(storage).map(|disk| disk.volume().cloned().map(Share::of));
        let is_same =
            |log: &Share| packs.as_ref().is_some_and(|packs| packs.is_of_same_volume(log));
        let log = log.filter(|log| !is_same(log));
        Shares([packs, log])
    }

    /// The room of the volume that has less. Blocks.
    fn measure(&mut self, storage: &Storage, demand: Demand) -> Option<DiskRoom> {
        let demands = match self.0[1] {
            None => [demand, Demand::default()],
            Some(_) => [
                Demand { log_bytes: 0, ..demand },
                Demand { groups: 1, log_bytes: demand.log_bytes, ..Demand::default() },
            ],
        };
        let all = self.0.iter_mut().zip(demands).zip(disks(storage));
        let rooms = all
            .filter_map(|((share, demand), disk)| share.as_mut()?.measure(demand, &disk.path("")));
        rooms.min_by_key(|room| (!room.is_full, !room.is_low, spare_bytes(room)))
    }
}

fn disks(storage: &Storage) -> [&dyn Disk; 2] {
    [storage.stores().disk(), storage.log().disk()]
}

fn spare_bytes(room: &DiskRoom) -> u64 {
    room.free_bytes.saturating_sub(room.needed_bytes)
}

/// Ends with the group, which it does not keep alive.
pub(super) async fn watch(inner: Weak<Inner>, machine: Weak<dyn Machine>, growth: Arc<LogGrowth>) {
    let Some((mut shares, disks)) =
        inner.upgrade().map(|it| (Shares::of(&it.storage), Arc::clone(&it.disks)))
    else {
        return;
    };
    let mut early = EarlyCheckpoints::default();
    loop {
        let Some((inner, machine)) = inner.upgrade().zip(machine.upgrade()) else { return };
        let (group, storage) = (Group { inner: Arc::clone(&inner) }, inner.storage.clone());
        let (stored_bytes, drafted_bytes) = inner.checkpoints.stored_bytes();
        let demand = growth.demand(&*machine, stored_bytes, drafted_bytes);
        let check = move || (storage.is_in_place(), shares.measure(&storage, demand), shares);
        // On one of the log's threads, since the disk may be slow.
        let Some((is_in_place, room, kept)) = inner.storage.log().check(check).await else {
            return;
        };
        shares = kept;
        if group.condition().is_stopped() {
            return;
        }
        if !is_in_place {
            return group.fail(
                &"the data folder was deleted or replaced while the node ran: the next start would not find what is \
                  written now",
            );
        }
        let before = std::mem::replace(&mut *disks.own.lock(), room.unwrap_or_default());
        machine.set_disk_full(group.must_not_grow());
        machine.set_followers_memory(group.followers_memory());
        if room.is_some_and(|room| room.is_short) {
            early.make_room(&group, &growth, before.is_short).await;
        }
        drop((group, inner, machine));
        tokio::select! {
            biased;
            () = base::tick(CHECK_INTERVAL) => {}
            () = disks.changed.notified() => {}
            () = growth.grown.notified(), if room.is_some_and(|room| spare_bytes(&room) < AMPLE_BYTES) => {}
        }
    }
}

/// Paces the checkpoints that a short disk calls for.
#[derive(Default)]
struct EarlyCheckpoints {
    /// When the running one began.
    begun: Option<Instant>,
    not_before: Option<Instant>,
}

impl EarlyCheckpoints {
    async fn make_room(&mut self, group: &Group, growth: &LogGrowth, was_short: bool) {
        let (inner, now) = (&group.inner, Instant::now());
        if !was_short {
            *self = EarlyCheckpoints::default();
            let storage = inner.storage.clone();
            inner.storage.log().check(move || storage.log().shrink()).await;
        }
        group.give_up_stuck_followers();
        // A snapshot keeps its checkpoint, so another one would free nothing.
        if growth.is_building() || inner.snapshot_transfers.is_any_running() {
            return;
        }
        if let Some(begun) = self.begun.take() {
            self.not_before = Some(now + (now - begun).max(CHECKPOINT_PAUSE_MIN));
        }
        if self.not_before.is_some_and(|at| now < at) {
            return;
        }
        self.begun = Some(now);
        let (status, checkpoints) = (group.status(), Arc::clone(&inner.checkpoints));
        // Either fails only if the group has stopped, which the next check notices.
        let _ = match status.checkpoint < status.applied {
            true => group.begin_checkpoint().await,
            false => {
                checkpoint::blocking(move || {
                    checkpoints.remove_unused();
                    Ok(())
                })
                .await
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_follower_is_not_given_up_while_the_quorum_needs_it() {
        let given_up = |answering: &[NodeId]| {
            let (voters, matched) = (vec![1, 2, 3], vec![(2, None), (3, None)]);
            let status = GroupStatus {
                voters,
                matched,
                answering: answering.into(),
                ..GroupStatus::default()
            };
            dispensable(1, &status, |node| node == 3).contains(&3)
        };
        assert_eq!([given_up(&[2, 3]), given_up(&[3])], [true, false]);
    }

    #[test]
    fn data_may_grow_while_a_quorum_has_room() {
        let refuses = |voters: &[NodeId], answering: &[NodeId], full: &[NodeId]| {
            let status = GroupStatus {
                voters: voters.into(),
                answering: answering.into(),
                ..GroupStatus::default()
            };
            lacks_quorum_with_room(1, &status, &full.iter().copied().collect())
        };
        assert!(refuses(&[1], &[], &[1]));
        assert!(!refuses(&[1, 2, 3], &[2, 3], &[1]));
        assert!(!refuses(&[1, 2, 3], &[2, 3, 4], &[3, 4]), "a learner does not count");
        assert!(refuses(&[1, 2, 3], &[2, 3], &[2, 3]));
        assert!(refuses(&[1, 2, 3], &[2], &[2]));
        assert!(!refuses(&[1, 2, 3], &[], &[2]), "that is no matter of room");
    }
}
