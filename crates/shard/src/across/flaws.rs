//! Mistakes that a simulation can plant in transactions across shards, messages, searches and staging, to show that it
//! finds them. Without the feature `sim`, which only tests turn on, none can be planted.

/// A mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A prepared batch does not keep its locks.
    LockReleasedEarly,
    /// Reads do not wait for locks.
    ReadPastLock,
    /// Home does not keep the outcome of a batch.
    DecisionForgotten,
    /// A shard at `maxmemory` counts for all members of a batch.
    FullForAll,
    /// A key that is locked late is read at the session's time, although it has expired since.
    ExpiryOverlooked,
    /// What a replica has predicted is not compared with the leader's replies.
    PredictionTrusted,
    /// A leader answers before the entry's messages are delivered.
    RepliesOvertake,
    /// A new leader does not send the messages of its predecessor's entries.
    SuccessorForgets,
    /// What a new leader repeats is delivered again.
    RepeatsDelivered,
    /// Subscribers stay connected after a gap.
    GapsIgnored,
    /// SUBSCRIBE is answered before other processes know of it.
    SubscribedEarly,
    /// A search does not wait for the transactions that a shard has prepared.
    SearchPastPrepared,
    /// A search does not ask again for slots that have moved.
    SearchLeavesSlots,
    /// A checkpoint lacks the parts of a large write.
    StageNotSaved,
}

#[cfg(feature = "sim")]
static PLANTED: std::sync::OnceLock<Flaw> = std::sync::OnceLock::new();

impl Flaw {
    /// Makes every shard of this process have it.
    #[cfg(feature = "sim")]
    pub fn plant(self) {
        PLANTED.set(self).expect("a process has one flaw");
    }

    /// Whether this process has it.
    #[cfg(feature = "sim")]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(&self)
    }

    /// Whether this process has it: never.
    #[cfg(not(feature = "sim"))]
    pub fn is_planted(self) -> bool {
        false
    }
}
