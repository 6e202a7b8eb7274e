//! Revokes requests that another node forwarded on a stream that has broken since.
//!
//! This leader may still have them, in a buffer, in the queue or among the blocked clients. While it keeps its term,
//! the log alone cannot tell the other node that they will never run (`receipts`).

use std::collections::BTreeMap;

use raft::Group;

use super::Batcher;
use crate::request::Deliveries;
use crate::request::Receipt;
use crate::request::Segment;

/// The revoked requests of one term. Bounded by the processes that forward in that term.
#[derive(Default)]
pub(super) struct Revoked {
    term: u64,
    /// By process: all its requests up to this number.
    up_to: BTreeMap<u64, u64>,
}

impl Revoked {
    fn add(&mut self, Receipt { id, term, .. }: Receipt) {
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

impl Batcher {
    /// Revokes a request, and the earlier ones of its process. Returns whether it is certain now that no entry
    /// after those applied here executes it.
    pub(crate) async fn revoke(&self, receipt: Receipt, group: &Group) -> bool {
        let leads = || group.leads() && group.term() == receipt.term;
        if !leads() {
            return false;
        }
        self.revoked.lock().add(receipt);
        // A batch in flight may block it.
        self.wait_for_earlier_batches().await;
        let is_revoked =
            |segment: &Segment| segment.request.receipt.is_some_and(|own| own.id == receipt.id);
        let mut deliveries = Deliveries::default();
        self.blocked.reroute_segments(is_revoked, &mut deliveries);
        deliveries.flush();
        // Or list it.
        self.wait_for_earlier_batches().await;
        leads() && !self.has_abandoned()
    }

    async fn wait_for_earlier_batches(&self) {
        let next_batch = self.queue.lock().next_batch();
        self.wait_for_batches_before(next_batch).await;
    }
}
