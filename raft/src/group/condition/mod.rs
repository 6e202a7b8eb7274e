//! A replica's condition: whether it may vote, lead, accept entries and send. Pure: no clock, no I/O.
//!
//! ```text
//! Refilling --Refilled--> Complete --FolderLost--> Lost: Noticed --RecoveryBegan--> Asking
//!                            ^                                                        |
//!                            +------FolderComplete------ Fetching <----GapReported----+
//!
//! any condition --Contradicted--> Contradicted        any condition --Stopped--> Stopped
//! ```
//!
//! The variant says what the replica's data is worth, and its [`Role`] what the node is able and willing to do. The two
//! change independently: a disk may hang while a replica is refilled.
//!
//! Invariants, which the tests check for every order of events:
//! - A replica that may lack an entry that it acknowledged neither votes nor leads.
//! - A replica that may have forgotten its vote accepts no entries until a leader has reported what it lacks.
//! - Abstaining, a contradiction and a stop last until the process ends.
//!
//! Left out: follower, candidate and leader, and whether the group is formed. openraft owns those.

/// What a replica's data is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// It has every entry that it acknowledged.
    Complete(Role),
    /// It started over with its old vote, and still lacks entries (`recovery::refill`).
    Refilling(Role),
    /// Its data folder is empty or an old copy (`recovery::marks`).
    Lost {
        role: Role,
        step: RecoveryStep,
        /// It is also [`Condition::Refilling`], which ends independently.
        is_refilling: bool,
    },
    /// Its state contradicts its group's. The process is about to exit (`recovery::starting_over`).
    Contradicted(Role),
    /// It was shut down.
    Stopped(Role),
}

/// How far a replica with a lost data folder has recovered (`recovery::data_loss`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryStep {
    /// No recovery task runs.
    Noticed,
    /// The task asks the leader for its last entry.
    Asking,
    /// The replica receives the log up to that entry.
    Fetching,
}

/// What a node is able and willing to do, whatever its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Everything.
    Full,
    /// It is about to stop or to be removed, and must not become the leader.
    Abstaining,
    /// It led when its disk began to hang, or the leader has changed since. It sends nothing (`withdrawal`).
    Withdrawn { abstains: bool },
}

/// What changes a [`Condition`]. An event that does not apply changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The data folder lacks what an earlier folder had for this group.
    FolderLost,
    /// It does not: it never did, the replica has recovered, or an operator accepted the loss.
    FolderComplete,
    /// The recovery task is started.
    RecoveryBegan,
    /// A leader has reported its last entry.
    GapReported,
    /// The recovery task has ended.
    RecoveryEnded,
    /// The replica has applied everything that it had acknowledged before it started over.
    Refilled,
    /// The replica's state differs from its group's.
    Contradicted,
    /// The node must not become the leader any more.
    Abstained,
    /// The disk hangs, and a quorum can continue without this replica.
    Withdrew,
    /// The disk does not hang.
    DiskAnswered,
    /// The replica is shut down.
    Stopped,
}

/// What a vote depends on besides the condition. These change with time and without an event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ballot {
    /// The vote could not be written.
    pub(crate) disk_hangs: bool,
    /// A lease that the replica granted before it restarted may still be valid.
    pub(crate) may_owe_lease: bool,
    /// The leader requested the election, and so gave up its lease.
    pub(crate) is_transfer: bool,
}

/// Why a replica refuses another's call. The caller tries again later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("this replica lacks entries that it had acknowledged")]
    LacksEntries,
    #[error("its data folder is empty or old, and it does not know yet what it lacks")]
    UnknownLoss,
    #[error("this replica is about to start over")]
    Contradicted,
    #[error("this replica has stopped")]
    Stopped,
    #[error("this node's disk hangs")]
    DiskHangs,
    #[error("this replica has just restarted, and a leader may rely on its lease")]
    MayOweLease,
}

impl Condition {
    /// The condition of a replica that starts.
    pub(crate) fn at_start(is_refilling: bool) -> Condition {
        Condition::with_folder(Role::Full, is_refilling)
    }

    /// The condition after an event.
    pub(crate) fn after(self, event: Event) -> Condition {
        use Condition::{Complete, Contradicted, Lost, Refilling, Stopped};
        use RecoveryStep::Noticed;
        let role = self.role().after(event);
        match (self, event) {
            (Stopped(_), _) | (_, Event::Stopped) => Stopped(role),
            (Contradicted(_), _) | (_, Event::Contradicted) => Contradicted(role),
            (Complete(_), Event::FolderLost) => Lost { role, step: Noticed, is_refilling: false },
            (Refilling(_), Event::FolderLost) => Lost { role, step: Noticed, is_refilling: true },
            (Complete(_), _) | (Refilling(_), Event::Refilled) => Complete(role),
            (Refilling(_), _) => Refilling(role),
            (Lost { is_refilling, .. }, Event::FolderComplete) => {
                Condition::with_folder(role, is_refilling)
            }
            (Lost { step, .. }, Event::Refilled) => Lost { role, step, is_refilling: false },
            (Lost { step, is_refilling, .. }, _) => {
                Lost { role, step: step.after(event), is_refilling }
            }
        }
    }

    /// Whether the replica may answer a candidate.
    pub(crate) fn may_vote(self, ballot: Ballot) -> Result<(), Refusal> {
        if !self.is_complete() {
            Err(Refusal::LacksEntries)
        } else if ballot.disk_hangs {
            Err(Refusal::DiskHangs)
        } else if ballot.may_owe_lease && !ballot.is_transfer {
            Err(Refusal::MayOweLease)
        } else {
            Ok(())
        }
    }

    /// Whether it may stand for election, or accept a leadership transfer.
    pub(crate) fn may_lead(self, disk_hangs: bool) -> bool {
        self == Condition::Complete(Role::Full) && !disk_hangs
    }

    /// Whether it may accept any call of another replica.
    pub(crate) fn may_answer(self) -> Result<(), Refusal> {
        match self {
            Condition::Contradicted(_) => Err(Refusal::Contradicted),
            Condition::Stopped(_) => Err(Refusal::Stopped),
            Condition::Complete(_) | Condition::Refilling(_) | Condition::Lost { .. } => Ok(()),
        }
    }

    /// Whether it has every entry that it acknowledged.
    pub(crate) fn is_complete(self) -> bool {
        matches!(self, Condition::Complete(_))
    }

    /// Whether it may lack entries and not know which. It must neither accept entries nor form its group. A replica
    /// that has ended no longer knows whether its folder was lost.
    pub(crate) fn has_unknown_loss(self) -> bool {
        match self {
            Condition::Complete(_) | Condition::Refilling(_) => false,
            Condition::Lost { step, .. } => step != RecoveryStep::Fetching,
            Condition::Contradicted(_) | Condition::Stopped(_) => true,
        }
    }

    /// Whether it must neither send, nor propose, nor confirm reads.
    pub(crate) fn is_withdrawn(self) -> bool {
        matches!(self.role(), Role::Withdrawn { .. })
    }

    /// Whether it never leads again.
    pub(crate) fn abstains(self) -> bool {
        self.role().abstains()
    }

    /// Whether its end was requested, and so is no failure.
    pub(crate) fn is_stopped(self) -> bool {
        matches!(self, Condition::Stopped(_))
    }

    /// The condition of a running replica whose data folder is not lost.
    fn with_folder(role: Role, is_refilling: bool) -> Condition {
        if is_refilling { Condition::Refilling(role) } else { Condition::Complete(role) }
    }

    fn role(self) -> Role {
        use Condition::{Complete, Contradicted, Lost, Refilling, Stopped};
        let (Complete(role)
        | Refilling(role)
        | Lost { role, .. }
        | Contradicted(role)
        | Stopped(role)) = self;
        role
    }
}

impl RecoveryStep {
    fn after(self, event: Event) -> RecoveryStep {
        match (self, event) {
            (RecoveryStep::Noticed, Event::RecoveryBegan) => RecoveryStep::Asking,
            (RecoveryStep::Asking, Event::GapReported) => RecoveryStep::Fetching,
            (_, Event::RecoveryEnded) => RecoveryStep::Noticed,
            _ => self,
        }
    }
}

impl Role {
    fn after(self, event: Event) -> Role {
        match (self, event) {
            (Role::Withdrawn { .. }, Event::Abstained) => Role::Withdrawn { abstains: true },
            (_, Event::Abstained) => Role::Abstaining,
            (_, Event::Withdrew) => Role::Withdrawn { abstains: self.abstains() },
            (Role::Withdrawn { abstains: true }, Event::DiskAnswered) => Role::Abstaining,
            (Role::Withdrawn { abstains: false }, Event::DiskAnswered) => Role::Full,
            _ => self,
        }
    }

    fn abstains(self) -> bool {
        matches!(self, Role::Abstaining | Role::Withdrawn { abstains: true })
    }
}

#[cfg(test)]
mod tests;
