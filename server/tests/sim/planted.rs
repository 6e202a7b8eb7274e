//! Planted bugs. Each breaks a guarantee that the server gives or relies on, as a mistake in its code would,
//! and the simulation has to find it.
//!
//! They are in the simulated settings, disks, clocks and clients, so that the server's own code does not
//! change. Only those of transactions across shards, messages, searches, staging and liveness are in the server,
//! as a `Flaw`.

use shard::Flaw;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// Writes are answered before they are on a disk.
    AnswerBeforeFsync,
    /// The log's data are never synced.
    DataNotSynced,
    /// New and renamed files of the log are never synced into their folder.
    NamesNotSynced,
    /// Reads are answered without a check that this node leads.
    AnyReplicaAnswers,
    /// Clocks differ by far more than leases allow for.
    ClocksDrift,
    /// Leases use a clock that stops while the machine sleeps.
    SleepNotCounted,
    /// A node that lost its disk returns with its old id, and votes as if it had its data.
    DiskForgotten,
    /// An unknown outcome is reported as "not executed".
    UnknownIsCalledFailure,
    /// Commands that may have been executed are sent again.
    UnknownIsRepeated,
    /// A pipeline's replies come in another order than its commands.
    RepliesCross,
    /// A replica applies something that the others do not.
    ReplicaDiverges,
    /// A checkpoint is not on the disk when the log before it is purged.
    CheckpointNotSynced,
    /// A node takes every group with the name of its own for that one.
    IdentityIsName,
    /// The log's time is never set back.
    TimeOnlyRises,
    /// Nothing measures how long the log waits for the disk.
    HangNotNoticed,
    /// Nodes go on using the address that a name once had.
    AddressesKept,
    /// A node does not notice that its data folder was copied.
    CopyNotNoticed,
    /// A restart loses the last good addresses of names.
    AddressesForgotten,
    /// A cluster that lacks a founder serves at the lowest feature level.
    ServedBelowLevel,
    /// ONCE does not recognize a command that is sent again.
    TokenForgotten,
    /// A mistake in transactions across shards.
    Across(Flaw),
    /// A mistake in the delivery of messages.
    Messages(Flaw),
    /// A mistake in searches across shards.
    Search(Flaw),
    /// A mistake in the staging of large writes.
    Staging(Flaw),
    /// A mistake in the handling of sick peers, which the liveness mode has to find.
    Liveness(raft::Flaw),
}

/// All planted bugs: the name for `--planted`, the bug, and parts of the violations that count as finding it.
/// Other violations do not, such as that too little was tested.
pub const ALL: [(&str, Planted, &[&str]); 38] = [
    ("answer-before-fsync", Planted::AnswerBeforeFsync, LOST_ENTRIES),
    ("data-not-synced", Planted::DataNotSynced, LOST_ENTRIES),
    ("names-not-synced", Planted::NamesNotSynced, LOST_ENTRIES),
    ("any-replica-answers", Planted::AnyReplicaAnswers, STALE_READS),
    ("clocks-drift", Planted::ClocksDrift, STALE_READS),
    ("sleep-not-counted", Planted::SleepNotCounted, STALE_READS),
    ("disk-forgotten", Planted::DiskForgotten, LOST_ENTRIES),
    (
        "unknown-is-called-failure",
        Planted::UnknownIsCalledFailure,
        &["was reported as refused", "linearizability: "],
    ),
    ("unknown-is-repeated", Planted::UnknownIsRepeated, &["was added", "linearizability: "]),
    ("replies-cross", Planted::RepliesCross, &["reply order: ", "linearizability: "]),
    ("replica-diverges", Planted::ReplicaDiverges, &["the differing replica was replaced"]),
    ("checkpoint-not-synced", Planted::CheckpointNotSynced, LOST_ENTRIES),
    ("identity-is-name", Planted::IdentityIsName, LOST_ENTRIES),
    ("time-only-rises", Planted::TimeOnlyRises, &["expiry: "]),
    ("hang-not-noticed", Planted::HangNotNoticed, &["service: a leader whose disk hangs"]),
    ("addresses-kept", Planted::AddressesKept, &["service: the cluster stays down"]),
    ("copy-not-noticed", Planted::CopyNotNoticed, LOST_ENTRIES),
    ("addresses-forgotten", Planted::AddressesForgotten, &["service: no failover"]),
    ("served-below-level", Planted::ServedBelowLevel, &["levels: "]),
    ("token-forgotten", Planted::TokenForgotten, &["was added", "linearizability: "]),
    ("lock-released-early", Planted::Across(Flaw::LockReleasedEarly), HALF_SEEN),
    ("read-past-lock", Planted::Across(Flaw::ReadPastLock), &["transactions: "]),
    ("full-for-all", Planted::Across(Flaw::FullForAll), &["maxmemory: "]),
    ("expiry-overlooked", Planted::Across(Flaw::ExpiryOverlooked), &["expiry: lease"]),
    ("prediction-trusted", Planted::Across(Flaw::PredictionTrusted), &["transactions: "]),
    ("decision-forgotten", Planted::Across(Flaw::DecisionForgotten), &["transactions: "]),
    ("replies-overtake", Planted::Messages(Flaw::RepliesOvertake), &["has arrived after"]),
    ("successor-forgets", Planted::Messages(Flaw::SuccessorForgets), &["is missing on an open"]),
    ("repeats-delivered", Planted::Messages(Flaw::RepeatsDelivered), &["has arrived twice"]),
    ("gaps-ignored", Planted::Messages(Flaw::GapsIgnored), &["is missing on an open"]),
    ("subscribed-early", Planted::Messages(Flaw::SubscribedEarly), &["is missing on an open"]),
    ("search-past-prepared", Planted::Search(Flaw::SearchPastPrepared), &["searches: "]),
    ("search-leaves-slots", Planted::Search(Flaw::SearchLeavesSlots), &["searches: "]),
    ("stage-not-saved", Planted::Staging(Flaw::StageNotSaved), LOST_ENTRIES),
    (
        "link-not-bypassed",
        Planted::Liveness(raft::Flaw::LinkNotBypassed),
        &["(CutLink", "(OneWayCut"],
    ),
    ("degraded-leads", Planted::Liveness(raft::Flaw::DegradedLeads), &["the sick host leads"]),
    ("flaps-forgotten", Planted::Liveness(raft::Flaw::FlapsForgotten), &["has regained leaders"]),
    ("fixed-election-timeout", Planted::Liveness(raft::Flaw::FixedElectionTimeout), &["AndKill"]),
];

/// A replica lacks entries that it had acknowledged. That shows in the logs, or the replica cannot continue, or
/// openraft panics, or clients miss writes.
const LOST_ENTRIES: &[&str] = &[
    "election safety: ",
    "log matching: ",
    "state machine safety: ",
    "leader completeness: ",
    "one owner: ",
    "cannot be read: ",
    "ended by itself: ",
    "panicked at raft/",
    "/openraft-",
    "acknowledged writes: ",
    "reply order: ",
    "linearizability: ",
    "convergence: ",
];

/// A client sees a part of a transaction across shards. A pipeline is one too, and its check ends a seed first.
const HALF_SEEN: &[&str] = &["transactions: ", "was read out of order"];

/// A node answers although another one leads, or another shard has the slot.
const STALE_READS: &[&str] = &["linearizability: ", "acknowledged writes: ", "one owner: "];
