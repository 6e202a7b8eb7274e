//! Applies another leader's entry with receipts, and keeps replies in case that leader fails before it answers: to this
//! node's own requests (`receipts`), and to those of other nodes (`witness`).

use std::cmp::Reverse;

use keyspace::entry::{Execution, ReceiptReader, ScriptReplies};
use metrics::Meter;
use raft::Unreadable;
use resp::Protocol;

use super::applying::{Applying, Disposition};
use crate::receipts::Verdict;
use crate::request::{Outcome, Request, Response, Seen, Segment};
use crate::unreadable::of_entry;
use crate::witness::Subject;

/// A request whose replies this replica keeps.
#[derive(Clone, Copy)]
pub(super) enum Forwarded<'a> {
    /// By this node, with this number.
    Own(u64),
    /// By another node, with its outline.
    Witnessed(Subject, &'a [u8]),
}

impl<'a> Applying<'a> {
    /// Runs every record of the entry, and settles the requests among its receipts.
    pub(super) fn run_forwarded(
        &mut self,
        mut table: ReceiptReader<'a>,
        meter: &mut Meter,
    ) -> Result<(), Unreadable> {
        let receipts = &self.machine.receipts;
        let (mut plain, mut scripts) = (Vec::new(), Vec::new());
        while let Some((id, witnessed, execution)) = table.next_receipt().map_err(of_entry)? {
            let request = match witnessed {
                _ if receipts.is_own(id) => Forwarded::Own(id.number),
                Some(it) => Forwarded::Witnessed(Subject { id, lane: it.lane }, it.outline),
                None => continue,
            };
            match execution {
                Execution::Records(first) => plain.push((request, first)),
                Execution::Waiter(waiter) => _ = self.forwarded_waiters.insert(waiter, request),
                Execution::Scripts { is_alone, replies } => {
                    if let (Forwarded::Own(number), true) = (request, is_alone) {
                        self.effects_writer = receipts.client(number);
                    }
                    scripts.push((request, replies));
                }
            }
        }
        // The leader counts the commands.
        meter.switch_off();
        for (request, first) in plain {
            self.run_until(first)?;
            self.run_with_replies(request, meter)?;
            self.changes.writer = 0;
        }
        self.run_all()?;
        for (request, out) in std::mem::take(&mut self.forwarded_served) {
            self.settle(request, Some(Response::done(out)));
        }
        // If the effects were dropped, the scripts have not run.
        for (request, replies) in scripts.into_iter().filter(|_| self.has_applied_effects) {
            let response = replies.map(|ScriptReplies { encoded, ends }| {
                let mut response = Response::default();
                response.set_encoded(encoded, ends);
                response
            });
            self.settle(request, response);
        }
        Ok(())
    }

    /// Runs the records of one request, unless nobody needs its replies or they cannot be computed.
    fn run_with_replies(
        &mut self,
        request: Forwarded<'a>,
        meter: &mut Meter,
    ) -> Result<(), Unreadable> {
        match request {
            Forwarded::Own(number) => {
                let receipts = &self.machine.receipts;
                let Some(mut segment) = receipts.take(number) else { return Ok(()) };
                match self.run_segment(&mut segment, meter)? {
                    Disposition::Deliver => self.settle(request, Some(segment.response)),
                    Disposition::Block { .. } => receipts.reopen(number, segment),
                }
            }
            Forwarded::Witnessed(_, outline) => {
                let Some((outlined, may_block)) = Request::of_outline(outline) else {
                    self.settle(request, None);
                    return Ok(());
                };
                let mut segment = Segment { request: outlined, ..Segment::default() };
                let disposition = match may_block {
                    true => {
                        self.run_blocking(&mut segment.request, &mut segment.response, meter)?
                    }
                    false => self.run_segment(&mut segment, meter)?,
                };
                if let Disposition::Deliver = disposition {
                    self.settle(request, Some(segment.response));
                }
            }
        }
        Ok(())
    }

    /// The protocol for the reply of a blocked request; `None`: it wants none.
    pub(super) fn encoding(&self, request: Forwarded<'a>) -> Option<Protocol> {
        match request {
            Forwarded::Own(number) => self.machine.receipts.encoding(number),
            Forwarded::Witnessed(_, outline) => {
                let (request, _) = Request::of_outline(outline)?;
                (!request.is_silent()).then_some(request.protocol)
            }
        }
    }

    /// Notes that this entry has executed a request. `response` is `None` if its replies are lost.
    fn settle(&self, request: Forwarded<'a>, response: Option<Response>) {
        let index = self.index;
        match request {
            Forwarded::Own(number) => {
                let seen = Seen::Through(Reverse(index.saturating_sub(1)));
                let executed = |response| {
                    Verdict::Executed(Response { outcome: Outcome::Done, index, seen, ..response })
                };
                self.machine.receipts.settle(number, response.map_or(Verdict::Lost, executed));
            }
            Forwarded::Witnessed(subject, _) => {
                self.machine.witness.note(subject, response.as_ref(), index)
            }
        }
    }
}
