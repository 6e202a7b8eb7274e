//! Runs blocking commands: once when they arrive, and again for each waiter that `serving` chooses.

use std::sync::Arc;
use std::time::Instant;

use keyspace::Call;
use keyspace::entry::Record;
use memory::Memory;
use metrics::{Meter, Timed, report};
use raft::Unreadable;
use resp::{ArgVec, Protocol, Reply};

use super::applying::{Applying, Disposition};
use super::serving::{AttemptResult, Waiter};
use crate::interpreter::known_command;
use crate::request::{Outcome, Replies, Request, Response};

/// The long replies to reads, for the equal ones that wait for the same key. No waiter changes the entries of a stream.
#[derive(Default)]
struct SharedReplies<'a>(Vec<(ArgVec<'a>, Protocol, Replies)>);

impl<'a> SharedReplies<'a> {
    fn encode(
        &mut self,
        waiter: &Waiter<'a>,
        reply: &Reply<'_>,
        protocol: Protocol,
        memory: &Arc<Memory>,
    ) -> Replies {
        if let Some((.., equal)) = self.0.iter().find(|it| it.1 == protocol && it.0 == waiter.args)
        {
            return equal.clone();
        }
        let mut out = Replies::default();
        out.put(reply, protocol, memory);
        if !out.is_in_one_buffer() && !waiter.command.run.writes() {
            self.0.push((waiter.args.clone(), protocol, out.clone()));
        }
        out
    }
}

impl<'a> Applying<'a> {
    /// Runs the one command of a request that may block.
    pub(super) fn run_blocking(
        &mut self,
        request: &mut Request,
        response: &mut Response,
        meter: &mut Meter,
    ) -> Result<Disposition, Unreadable> {
        let Record::Command { db, args } = self.record()? else {
            return Err("the record of a blocking request is not a single command".into());
        };
        let calls = [Call { command: known_command(&args, false)?, args: &args, db }];
        let (protocol, out, memory) = (request.protocol, &mut response.out, &self.machine.memory);
        let mut is_null = false;
        self.commands += 1;
        let mut timed = Timed::begin(meter, &calls);
        self.run(&calls, &mut |reply| {
            is_null = reply.is_null();
            let before = out.len();
            out.put(&reply, protocol, memory);
            timed.answered(&reply, out.len() - before);
        });
        if !is_null {
            if request.is_silent() {
                out.clear();
            }
            self.serve(Some(meter))?;
            return Ok(Disposition::Deliver);
        }
        out.clear();
        let later = self.machine.keyspace.later(&calls[0]);
        if let Some(later) = &later {
            let later: ArgVec<'_> = later.iter().map(Vec::as_slice).collect();
            request.writes.clear();
            request.writes.command(db, &later);
        }
        self.serve(Some(meter))?;
        Ok(Disposition::Block { is_other: later.is_some() })
    }

    /// Serves the waiters of the keys that the last record changed. `meter` is that of its client.
    pub(super) fn serve(&mut self, mut meter: Option<&mut Meter>) -> Result<(), Unreadable> {
        while let Some(serving) = &mut self.changes.serving
            && let Some((db, key)) = serving.next_changed()
        {
            let (mut kind, mut shared) =
                (self.machine.keyspace.kind(db, &key), SharedReplies::default());
            for id in serving.waiters_for(db, &key, kind) {
                let serving = self.changes.serving.as_mut().expect("it was checked just above");
                let Some(waiter) = serving.take(id, kind) else { continue };
                // The time is not charged to the command that added the data.
                if let Some(meter) = &mut meter {
                    meter.pause();
                }
                if self.attempt(id, waiter, &mut shared)? {
                    kind = self.machine.keyspace.kind(db, &key);
                }
            }
        }
        Ok(())
    }

    /// Runs a waiter's command; returns whether it was served.
    fn attempt(
        &mut self,
        id: u64,
        waiter: Waiter<'a>,
        shared: &mut SharedReplies<'a>,
    ) -> Result<bool, Unreadable> {
        let forwarded = self.forwarded_waiters.get(&id).copied();
        let protocol = match forwarded {
            Some(request) => self.encoding(request),
            None => self.is_own.then(|| self.machine.blocked.encoding(id)).flatten(),
        };
        let Applying { machine, changes, .. } = self;
        let changed = changes.serving.as_ref().map_or(0, |serving| serving.changes());
        let awaited = changes.awaited_changes.len();
        let mut out = Replies::default();
        let (mut result, mut error) = (AttemptResult::Nothing, None);
        let call = Call { command: waiter.command, args: &waiter.args, db: waiter.db };
        self.commands += 1;
        let begun = protocol.map(|_| Instant::now());
        // The change is not made by the client that added the data, so that client is notified too.
        let writer = std::mem::take(&mut changes.writer);
        let ran = machine.write(self.term, &[call], self.clock, changes, &mut |reply| {
            result = waiter.classify(&reply);
            if let Some(protocol) = protocol {
                out = shared.encode(&waiter, &reply, protocol, &machine.memory);
                error = if let Reply::Error(text) = reply { Some(text.into_owned()) } else { None };
            }
        });
        changes.writer = writer;
        if !ran {
            // Its slot is moving: it keeps waiting until the new owner is known.
            result = AttemptResult::Nothing;
        }
        if result == AttemptResult::OtherType {
            let kind = |key| machine.keyspace.kind(waiter.db, key);
            if waiter.source().is_some_and(|key| waiter.accepts(kind(key))) {
                result = AttemptResult::Answered;
            } else if self.is_own && waiter.pops() {
                // An earlier key of another type hides the one with data. Redis runs the command again, for the
                // error. Here that takes another entry: replicas of every version keep the waiter during this one.
                machine.blocked.reroute_listed(id);
            }
        }
        let serving = changes.serving.as_mut().expect("the waiter was taken from there");
        if result != AttemptResult::Answered {
            serving.put_back(id, waiter, changed);
            changes.awaited_changes.truncate(awaited);
            return Ok(false);
        }
        serving.served(id, &waiter);
        if let Some(request) = forwarded {
            self.forwarded_served.push((request, out));
        } else if self.is_own
            && let Some(mut segment) = machine.blocked.take(id)
        {
            if let Some(begun) = begun {
                let (spec, time, error) = (&waiter.command.spec, begun.elapsed(), error.as_deref());
                let bytes = out.len();
                let record =
                    || machine.metrics.record_unblocked(spec, &waiter.args, time, error, bytes);
                let logged = report::collect(&mut segment.response.report, record);
                segment.response.logged.extend(logged);
            }
            segment.response.out = out;
            segment.response.outcome = Outcome::Done;
            machine.witness.note_own(&segment, self.index);
            self.deliveries.deliver(segment);
        }
        Ok(true)
    }
}
