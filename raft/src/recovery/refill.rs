//! Lets a node start over: its log and checkpoints are set aside, and the leaders of its groups send
//! everything again.
//!
//! ```text
//! DATA/set-aside/     the old log and checkpoints, until a person deletes them
//! DATA/set-aside.1/   those of an earlier time, up to [`EARLIER_ASIDE_MAX`]
//! ```
//!
//! ```text
//! Asked    in the running process; nothing has changed yet
//! Moving   at the next start: each group's vote and last entry are recorded, log and checkpoints move
//! Filling  the groups start on empty disks, with their old votes
//! ```
//!
//! Invariants:
//! - After a kill at any moment the node continues from the recorded stage. Moving may be repeated.
//! - A replica that lacks something does not vote: a majority that counts it could elect a leader that
//!   lacks the same. Its own vote is never forgotten.
//! - Nothing that was set aside is ever removed. If a node starts over again before it was refilled, its partial
//!   copy of the leader's data is deleted.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use base::atomic_file;
use openraft::vote::{RaftLeaderId, RaftVote};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::disk::files::{self, cannot, sync_parent};
use crate::log::PersistentState;
use crate::types::{CommittedLeaderId, LeaderId, LogId, Vote};
use crate::{GroupId, NodeRecord, StorageError, StorageResult};

const ASIDE: &str = "set-aside";
/// With more, a node that starts over again and again would fill its disk; it stops instead.
const EARLIER_ASIDE_MAX: u32 = 8;

/// Whether a node starts over, and how far that is; shared by its groups.
#[derive(Debug, Default)]
pub(crate) struct Refill {
    node: Arc<NodeRecord>,
    record: Mutex<Option<RefillState>>,
}

/// What the node record has while the node starts over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RefillState {
    reason: String,
    stage: Stage,
    groups: BTreeMap<GroupId, LostState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    Asked,
    Moving,
    Filling,
}

/// The vote and the acknowledgements of a replica before it lost its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostState {
    /// Its vote: term, node, and whether that node was elected.
    vote: (u64, u64, bool),
    /// When the replica has applied this entry (term and index) or a later one, it has everything again
    /// that it acknowledged.
    ///
    /// The leader of the term that it voted in, and every later one, has everything that was committed in
    /// earlier terms, and has it before its own first entry: this replica did not vote without it. So an
    /// entry of such a term proves all of that. Of the entries that it acknowledged in the term of its vote
    /// it needs all.
    upto: (u64, u64),
}

impl LostState {
    fn of(state: &PersistentState) -> Option<LostState> {
        let vote = state.vote?;
        let term = vote.leader_id.term;
        let last = state.last.filter(|last| last.committed_leader_id().term == term);
        Some(LostState {
            vote: (term, vote.leader_id.voted_for, vote.committed),
            upto: (term, last.map_or(0, |last| last.index())),
        })
    }

    /// Adds what it still lacked when it lost its log again.
    fn merge(self, earlier: LostState) -> LostState {
        let rank = |lost_state: &LostState| (lost_state.vote.0, lost_state.vote.2);
        let vote = if rank(&self) >= rank(&earlier) { self.vote } else { earlier.vote };
        LostState { vote, upto: self.upto.max(earlier.upto) }
    }

    pub(crate) fn vote(&self) -> Vote {
        let (term, node, committed) = self.vote;
        Vote::from_leader_id(LeaderId::new(term, node), committed)
    }

    /// Whether a replica that has applied this has everything again.
    pub(crate) fn is_recovered_by(&self, applied: Option<LogId>) -> bool {
        let (term, index) = self.upto;
        applied >= Some(LogId::new(CommittedLeaderId::new(term), index))
    }
}

impl Refill {
    /// Reads the recorded stage.
    pub(crate) fn new(node: Arc<NodeRecord>) -> Refill {
        let record = node.get().refill.clone();
        if let Some(dir) = node.dir().filter(|dir| record.is_none() && dir.join(ASIDE).exists()) {
            remind_of_aside(dir);
        }
        Refill { node, record: Mutex::new(record) }
    }

    /// Decides that the next start begins with nothing but votes.
    pub(crate) fn request(&self, reason: &str) -> StorageResult<()> {
        let mut record = self.record.lock();
        if let (None, Some(dir)) = (&*record, self.node.dir()) {
            keep_earlier_aside(dir)?;
        }
        let groups = record.take().map(|record| record.groups).unwrap_or_default();
        let asked = RefillState { reason: reason.to_owned(), stage: Stage::Asked, groups };
        self.write(&mut record, Some(asked))
    }

    /// Whether the groups' votes and last entries still have to be read from the log.
    pub(crate) fn is_asked(&self) -> bool {
        self.is_at(Stage::Asked)
    }

    /// Whether log and checkpoints are still to be set aside.
    pub(crate) fn is_moving(&self) -> bool {
        self.is_at(Stage::Moving)
    }

    fn is_at(&self, stage: Stage) -> bool {
        self.record.lock().as_ref().is_some_and(|record| record.stage == stage)
    }

    /// Records the votes and last entries of the groups.
    pub(crate) fn record_lost_states(
        &self,
        persistent_states: &[PersistentState],
    ) -> StorageResult<()> {
        let mut record = self.record.lock();
        let mut next = record.clone().expect("it was asked for");
        for state in persistent_states {
            let Some(lost_state) = LostState::of(state) else { continue };
            let known = next.groups.entry(state.group).or_insert(lost_state);
            *known = lost_state.merge(*known);
        }
        next.stage = Stage::Moving;
        self.node.update(|state| state.own.log_end = Default::default())?;
        self.write(&mut record, Some(next))
    }

    /// Sets these folders aside, or removes them if others were set aside before.
    pub(crate) fn set_aside(&self, folders: &[&str]) -> StorageResult<()> {
        let dir = self.node.dir().expect("there is a record");
        let aside = dir.join(ASIDE);
        fs::create_dir_all(&aside).map_err(|error| cannot("make", &aside, error))?;
        for folder in folders {
            let (from, to) = (dir.join(folder), aside.join(folder));
            // It is there already if this was begun before, or if the node started over before it was
            // filled.
            if to.exists() {
                files::remove(&from)?;
            } else if from.exists() {
                let moved = atomic_file::put(&from, &to);
                moved.map_err(|error| cannot("set aside", &from, error))?;
            }
        }
        sync_parent(&aside).map_err(|error| cannot("set aside", dir, error))?;
        tracing::warn!(
            aside = %aside.display(),
            "starting over: the old data is set aside, and the leaders send everything again"
        );
        Ok(())
    }

    /// Everything was set aside.
    pub(crate) fn moved(&self) -> StorageResult<()> {
        let mut record = self.record.lock();
        let next = record.clone().map(|next| RefillState { stage: Stage::Filling, ..next });
        self.write(&mut record, next)
    }

    /// What a group has to recover; `None`: it lacks nothing.
    pub(crate) fn lost_state(&self, group: GroupId) -> Option<LostState> {
        self.record.lock().as_ref()?.groups.get(&group).copied()
    }

    /// A group has everything again.
    pub(crate) fn filled(&self, group: GroupId) -> StorageResult<()> {
        let mut record = self.record.lock();
        // If the node is to start over once more, this does not matter.
        let Some(mut next) = record.clone().filter(|record| record.stage == Stage::Filling) else {
            return Ok(());
        };
        next.groups.remove(&group);
        if !next.groups.is_empty() {
            return self.write(&mut record, Some(next));
        }
        self.write(&mut record, None)?;
        remind_of_aside(self.node.dir().expect("there was a record"));
        Ok(())
    }

    fn write(
        &self,
        record: &mut Option<RefillState>,
        next: Option<RefillState>,
    ) -> StorageResult<()> {
        if self.node.dir().is_none() {
            return Err(StorageError::Refused(
                "a node without a data folder cannot start over".into(),
            ));
        }
        self.node.update(|state| state.refill.clone_from(&next))?;
        *record = next;
        Ok(())
    }
}

fn remind_of_aside(dir: &Path) {
    let aside = dir.join(ASIDE);
    tracing::warn!(
        "{} has data that this node gave up: `ringfort admin restore` reads it; delete it if nobody needs it",
        aside.display()
    );
}

/// Renames what was set aside at an earlier time, if anything was.
fn keep_earlier_aside(dir: &Path) -> StorageResult<()> {
    let aside = dir.join(ASIDE);
    if !aside.exists() {
        return Ok(());
    }
    let mut names = (1..=EARLIER_ASIDE_MAX).map(|number| dir.join(format!("{ASIDE}.{number}")));
    let free = names.find(|name| !name.exists()).ok_or_else(|| {
        let aside = aside.display();
        StorageError::Refused(format!(
            "this node has to start over once more: delete {aside}* first"
        ))
    })?;
    let renamed = atomic_file::put(&aside, &free);
    renamed.map_err(|error| cannot("rename", &aside, error))
}

/// Whether the node that used this folder ended in order to start over, and has to be started again.
pub fn starts_over(dir: &Path) -> bool {
    NodeRecord::open(dir)
        .is_ok_and(|node| node.get().refill.as_ref().is_some_and(|it| it.stage == Stage::Asked))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(term), index)
    }

    fn state(group: GroupId, term: u64, last: (u64, u64)) -> PersistentState {
        let vote = Some(Vote::from_leader_id(LeaderId::new(term, 2), true));
        PersistentState { group, vote, last: Some(id(last.0, last.1)) }
    }

    #[test]
    fn a_replica_lacks_what_it_acknowledged_until_it_has_it_again() {
        let same_term = LostState::of(&state(0, 3, (3, 70))).unwrap();
        assert!(!same_term.is_recovered_by(None));
        assert!(
            !same_term.is_recovered_by(Some(id(3, 69))),
            "it acknowledged one more to this leader"
        );
        assert!(same_term.is_recovered_by(Some(id(3, 70))));
        assert!(
            same_term.is_recovered_by(Some(id(4, 20))),
            "a later leader had what was committed"
        );
        let elected_since = LostState::of(&state(0, 5, (3, 70))).unwrap();
        assert!(!elected_since.is_recovered_by(Some(id(3, 90))));
        assert!(elected_since.is_recovered_by(Some(id(5, 40))), "its leader lost the last entries");
        let both = LostState::of(&state(0, 5, (5, 10))).unwrap().merge(same_term);
        assert_eq!((both.vote, both.upto), ((5, 2, true), (5, 10)));
        let both = same_term.merge(elected_since);
        assert_eq!((both.vote, both.upto), ((5, 2, true), (5, 0)));
    }

    /// Starts as a node does, and dies before the given step. Returns whether it came to the end.
    fn start(dir: &Path, mut steps: u32) -> bool {
        let mut lives = || {
            steps = steps.saturating_sub(1);
            steps > 0
        };
        let refill = Refill::new(NodeRecord::open_locked(dir).unwrap());
        if refill.is_asked() {
            refill.record_lost_states(&[state(0, 3, (3, 70)), state(9, 1, (1, 4))]).unwrap();
        }
        if !lives() {
            return false;
        }
        if refill.is_moving() {
            refill.set_aside(&["log"]).unwrap();
            if !lives() {
                return false;
            }
            refill.set_aside(&["log", "checkpoints"]).unwrap();
            if !lives() {
                return false;
            }
            refill.moved().unwrap();
        }
        lives()
    }

    #[test]
    fn a_node_killed_while_starting_over_continues_with_that() {
        for steps in 1..6 {
            let dir = tempfile::tempdir().unwrap();
            let at = |name: &str| dir.path().join(name);
            for folder in ["log", "checkpoints"] {
                fs::create_dir(at(folder)).unwrap();
                fs::write(at(folder).join("of before"), b"x").unwrap();
            }
            Refill::new(NodeRecord::open_locked(dir.path()).unwrap()).request("because").unwrap();
            assert!(starts_over(dir.path()));
            start(dir.path(), steps);
            assert!(start(dir.path(), u32::MAX));
            assert!(!starts_over(dir.path()));
            assert!(!at("log").exists() && !at("checkpoints").exists());
            assert!(at("set-aside/log/of before").exists(), "killed after {steps} steps");
            assert!(at("set-aside/checkpoints/of before").exists(), "killed after {steps} steps");

            // Contradicted again before it was filled.
            fs::create_dir(at("log")).unwrap();
            Refill::new(NodeRecord::open_locked(dir.path()).unwrap()).request("again").unwrap();
            assert!(start(dir.path(), u32::MAX));
            assert!(at("set-aside/log/of before").exists(), "what was whole is kept");

            let refill = Refill::new(NodeRecord::open_locked(dir.path()).unwrap());
            refill.filled(0).unwrap();
            assert_eq!(refill.lost_state(0), None);
            assert!(refill.lost_state(9).is_some() && at("set-aside").exists());
            refill.filled(9).unwrap();
            assert!(!at("refill").exists());
            Refill::new(NodeRecord::open_locked(dir.path()).unwrap())
                .request("a third time")
                .unwrap();
            assert!(at("set-aside.1/log/of before").exists(), "only a person deletes it");
        }
    }
}
