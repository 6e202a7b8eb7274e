//! Blocking commands on keys of several shards: an ordinary transaction attempts the command, and any shard wakes it.

use std::pin::pin;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use keyspace::across::{Reach, probes, with_later_ids};
use keyspace::entry::{EntryWriter, Record, RecordReader};
use proto::transaction::step::Action;
use proto::transaction::{Await, Id, Status};
use resp::Value;
use shard::{Blocking, Ending, Outcome, ReplySink, Segment};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::steps::step;
use crate::coordinator::{Member, Waits};
use crate::router::{LEADER_POLL, Router};

/// A probe that this client sends for all, until it is dropped.
struct Sending<'a> {
    waits: &'a Waits,
    probe: Bytes,
    found: watch::Sender<bool>,
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.waits.0.lock().remove(&self.probe);
    }
}

/// How the wait for one key ended.
enum Woken {
    /// The command may find something, or its slot has moved.
    Attempt,
    /// The probe with this index has to be replaced, and its id in the command too.
    Later(usize, Bytes),
}

impl Router {
    pub(super) async fn block_across(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
    ) -> Box<Segment> {
        let blocking = segment.request.blocking().expect("the caller checked that").clone();
        let (db, args) = segment.request.blocking_command().expect("it is a blocking command");
        let mut args: Vec<Vec<u8>> = { args }.into_iter().map(<[u8]>::to_vec).collect();
        let ending = loop {
            let mut attempt = Segment::of(segment.request.empty_piece());
            attempt.request.write(db, &args.iter().map(Vec::as_slice).collect::<Vec<_>>(), false);
            let mut member = Member::new(attempt, &[]);
            member.awaits_outcome = blocking.writes() && self.mode().is_single_redis();
            let response = self.transact(sink, member).await;
            let response = response.unwrap_or_else(|refused| refused.answer(self)).response;
            let is_null = response.out.len() <= b"*-1\r\n".len()
                && response.first_reply() == Some(Value::Null);
            if response.outcome != Outcome::Done || !is_null {
                segment.response = response;
                if segment.request.is_silent() {
                    segment.response.clear_replies();
                }
                return segment;
            }
            blocking.ticket.set_blocked(true);
            blocking.ticket.end_if_forbidden();
            let ending = self.wait_for_data(&blocking, db, &mut args).await;
            blocking.ticket.set_blocked(false);
            if let Some(ending) = ending {
                break ending;
            }
        };
        segment.end_wait(ending, &self.metrics.errors);
        segment
    }

    /// `None`: it is time for another attempt.
    async fn wait_for_data(
        &self,
        blocking: &Blocking,
        db: u8,
        args: &mut [Vec<u8>],
    ) -> Option<Ending> {
        let encode = |probe: resp::ArgVec<'_>| {
            let mut record = EntryWriter::default();
            record.command(db, &probe);
            Bytes::copy_from_slice(record.raw())
        };
        let words: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        let all: Vec<Bytes> = probes(keyspace::lookup(&words).expect("it has run"), &words)
            .into_iter()
            .map(encode)
            .collect();
        let count = all.len();
        let mut waits: FuturesUnordered<_> = all
            .into_iter()
            .enumerate()
            .map(|(index, probe)| self.wait_for_key(index, probe))
            .collect();
        let mut timeout = pin!(sleep_until(blocking.deadline.unwrap_or_else(Instant::now)));
        loop {
            if self.shard.is_stopping() {
                blocking.ticket.end(Ending::Stopping);
            }
            if let Some(ending) = blocking.ticket.ending() {
                return Some(ending);
            }
            tokio::select! {
                biased;
                () = blocking.ticket.until_ended() => {}
                () = &mut timeout, if blocking.deadline.is_some() => return Some(Ending::TimedOut),
                woken = waits.next() => match woken? {
                    Woken::Attempt => return blocking.ticket.ending(),
                    Woken::Later(index, probe) => {
                        if let Ok(Some(Record::Command { args: later, .. })) = RecordReader::new(&probe).next_record() {
                            with_later_ids(args, count, index, &later);
                        }
                        waits.push(self.wait_for_key(index, probe));
                    }
                },
            }
        }
    }

    async fn wait_for_key(&self, index: usize, probe: Bytes) -> Woken {
        let waits = &self.coordinator.waits;
        let slot =
            Reach::of_records(RecordReader::new(&probe)).keys.first().map_or(0, |key| key.slot());
        loop {
            let (found, own) = watch::channel(false);
            let mut shared =
                waits.0.lock().entry(probe.clone()).or_insert_with(|| own.clone()).clone();
            if !shared.same_channel(&own) {
                // An error means that its sender has left, or has to ask again.
                if shared.wait_for(|found| *found).await.is_ok() {
                    return Woken::Attempt;
                }
                continue;
            }
            let sending = Sending { waits, probe: probe.clone(), found };
            let step = step(Id::default(), Action::Await(Await { command: probe.clone() }));
            let answer = self.send_step(self.owner(slot), step, Vec::new()).await;
            match answer.status() {
                Status::Done => {
                    sending.found.send_replace(true);
                    return Woken::Attempt;
                }
                Status::Pending if answer.replies.is_empty() => {}
                Status::Pending => return Woken::Later(index, answer.replies),
                _ => sleep(LEADER_POLL).await,
            }
            if self.shard.is_stopping() {
                return Woken::Attempt;
            }
        }
    }
}
