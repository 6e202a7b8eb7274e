//! Applies another leader's entry that executes requests which this node forwarded, and keeps their replies in case
//! that leader fails before it answers (`receipts`).

use std::cmp::Reverse;

use keyspace::entry::{Execution, ReceiptReader, ScriptReplies};
use raft::Unreadable;

use super::applying::{Applying, Disposition};
use crate::receipts::Verdict;
use crate::request::{Outcome, Response, Seen};
use crate::unreadable::of_entry;
use metrics::Meter;

impl<'a> Applying<'a> {
    /// Runs every record of the entry at `index`, and settles the requests of this node among its receipts.
    pub(super) fn run_forwarded(
        &mut self,
        mut table: ReceiptReader<'a>,
        index: u64,
        meter: &mut Meter,
    ) -> Result<(), Unreadable> {
        let receipts = self.machine.batcher.receipts();
        let (mut plain, mut scripts) = (Vec::new(), Vec::new());
        while let Some((id, execution)) = table.next_receipt().map_err(of_entry)? {
            match execution {
                _ if !receipts.is_own(id) => {}
                Execution::Records(first) => plain.push((id.number, first)),
                Execution::Waiter(waiter) => _ = self.forwarded_waiters.insert(waiter, id.number),
                Execution::Scripts { is_alone, replies } => {
                    self.effects_writer = if is_alone { receipts.client(id.number) } else { 0 };
                    scripts.push((id.number, replies));
                }
            }
        }
        // The leader counts the commands.
        meter.switch_off();
        let executed = |response: Response| {
            let seen = Seen::Through(Reverse(index.saturating_sub(1)));
            Verdict::Executed(Response { outcome: Outcome::Done, index, seen, ..response })
        };
        for (number, first) in plain {
            self.run_until(first)?;
            let Some(mut segment) = receipts.take(number) else { continue };
            match self.run_segment(&mut segment, meter)? {
                Disposition::Deliver => receipts.settle(number, executed(segment.response)),
                Disposition::Block { .. } => receipts.reopen(number, segment),
            }
            self.changes.writer = 0;
        }
        self.run_all()?;
        for (number, out) in std::mem::take(&mut self.forwarded_served) {
            receipts.settle(number, executed(Response::done(out)));
        }
        // If the effects were dropped, the scripts have not run.
        for (number, replies) in scripts.into_iter().filter(|_| self.has_applied_effects) {
            let verdict = replies.map_or(Verdict::Lost, |ScriptReplies { encoded, ends }| {
                let mut response = Response::default();
                response.set_encoded(encoded, ends);
                executed(response)
            });
            receipts.settle(number, verdict);
        }
        Ok(())
    }
}
