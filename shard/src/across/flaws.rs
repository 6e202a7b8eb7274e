//! Mistakes that a simulation can plant in transactions across shards, to show that it finds them. Without the feature
//! `sim`, which only tests turn on, none can be planted.

/// A mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A prepared batch does not keep its locks.
    LockReleasedEarly,
    /// Reads do not wait for locks.
    ReadPastLock,
    /// Home does not keep the outcome of a batch.
    DecisionForgotten,
}

#[cfg(feature = "sim")]
static PLANTED: std::sync::OnceLock<Flaw> = std::sync::OnceLock::new();

impl Flaw {
    /// Makes every shard of this process have it.
    #[cfg(feature = "sim")]
    pub fn plant(self) {
        PLANTED.set(self).expect("a process has one flaw");
    }

    #[cfg(feature = "sim")]
    pub(super) fn is_planted(self) -> bool {
        PLANTED.get() == Some(&self)
    }

    #[cfg(not(feature = "sim"))]
    #[expect(clippy::unused_self, reason = "the other variant uses it")]
    pub(super) fn is_planted(self) -> bool {
        false
    }
}
