//! Requests that another node forwarded on a stream that has broken since, and that must not run any more.
//!
//! This leader may still have them, in a buffer, in the queue or among the blocked clients. While it keeps its term,
//! the log alone cannot tell the other node that they will never run (`receipts`).

use std::collections::BTreeMap;

use crate::request::Receipt;

/// The revoked requests of one term. Bounded by the processes that forward in that term.
#[derive(Default)]
pub(super) struct Revoked {
    term: u64,
    /// By process: all its requests up to this number.
    up_to: BTreeMap<u64, u64>,
}

impl Revoked {
    pub(super) fn add(&mut self, Receipt { id, term, .. }: Receipt) {
        if term > self.term {
            *self = Revoked { term, up_to: BTreeMap::new() };
        }
        let last = self.up_to.entry(id.boot).or_default();
        *last = id.number.max(*last);
    }

    /// Whether a request must not run any more.
    pub(super) fn contains(&self, Receipt { id, .. }: Receipt) -> bool {
        self.up_to.get(&id.boot).is_some_and(|last| id.number <= *last)
    }
}
