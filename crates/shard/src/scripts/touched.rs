//! The keys that the running scripts have used so far, so that a transaction across shards can lock others meanwhile.
//!
//! A script marks a key and then looks for its lock. A transaction locks a key and then looks for its mark. So at least
//! one of them sees the other. Keys that share a mark only make the transaction wait.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use keyspace::across::{KeyId, Reach};
use transaction::Scope;

/// 16,384 marks: few enough to be cleared for each entry.
const WORDS: usize = 256;

/// See the module's documentation.
pub(super) struct Touched {
    marks: [AtomicU64; WORDS],
    is_all: AtomicBool,
}

impl Default for Touched {
    fn default() -> Touched {
        Touched { marks: [const { AtomicU64::new(0) }; WORDS], is_all: AtomicBool::new(false) }
    }
}

impl Touched {
    pub(super) fn clear(&self) {
        self.marks.iter().for_each(|word| word.store(0, Ordering::Relaxed));
        self.is_all.store(false, Ordering::SeqCst);
    }

    pub(super) fn add(&self, reach: &Reach) {
        if reach.is_all || reach.has_patterns {
            self.is_all.store(true, Ordering::SeqCst);
        }
        for (word, bit) in reach.keys.iter().map(|key| self.mark(*key)) {
            word.fetch_or(bit, Ordering::SeqCst);
        }
    }

    pub(super) fn overlaps(&self, scope: &Scope) -> bool {
        let Scope::Keys(keys) = scope else { return true };
        let mut marks = keys.iter().map(|key| self.mark(*key));
        self.is_all.load(Ordering::SeqCst)
            || marks.any(|(word, bit)| word.load(Ordering::SeqCst) & bit > 0)
    }

    fn mark(&self, KeyId(id): KeyId) -> (&AtomicU64, u64) {
        (&self.marks[(id / 64) as usize % WORDS], 1 << (id % 64))
    }
}
