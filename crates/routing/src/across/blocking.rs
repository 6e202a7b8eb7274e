//! Blocking commands on keys of several shards: an ordinary transaction attempts the command, and between its attempts
//! the client stands in a line for each key (`waking`). If others wait for a busy key, it lines up before it tries.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use keyspace::Clock;
use keyspace::across::{decode_replies, probes, with_first_keys, with_later_ids};
use keyspace::entry::{EntryWriter, Record, RecordReader};
use keyspace::slot::slot_of;
use resp::{Reply, Value};
use shard::{Blocking, Ending, Outcome, ReplySink, Response, Segment};
use tokio::time::{Instant, sleep_until};

use super::trouble::Trouble;
use super::waits::Waits;
use crate::batches::{Member, Turn, Woken};
use crate::execute::Refused;
use crate::router::Router;

/// How long a client may stand in line before anything has looked at its command. The replicas here have caught up by
/// then, and on a busy queue most clients have had their turn.
const UNCHECKED_MAX: Duration = Duration::from_secs(1);

/// A blocking command between its attempts.
struct Pop<'a, S> {
    router: &'a Router,
    sink: &'a S,
    segment: &'a Segment,
    blocking: &'a Blocking,
    db: u8,
    args: Vec<Vec<u8>>,
    /// Its place in the lines, which it keeps if another client takes its element.
    since_ms: u64,
    /// From when it first met a shard that it cannot use.
    troubled: Option<Waits>,
}

/// How an attempt has ended.
enum Attempted {
    Answered(Box<Response>),
    Empty,
    /// It has to wait for a shard, or for an element of the keys before that shard's.
    Troubled(Box<(Member, Trouble)>, Vec<Vec<u8>>),
}

/// How a wait has ended.
enum Waited {
    /// It is time for another attempt.
    Woken(Option<Turn>),
    Ended(Ending),
    Refused(Refused),
}

impl Router {
    pub(super) async fn block_across(
        &self,
        sink: &impl ReplySink,
        mut segment: Box<Segment>,
    ) -> Box<Segment> {
        let blocking = segment.request.blocking().expect("the caller checked that");
        let (db, args) = segment.request.blocking_command().expect("it is a blocking command");
        let args = { args }.into_iter().map(<[u8]>::to_vec).collect();
        let (since_ms, troubled) = (base::unix_ms(), None);
        let mut pop =
            Pop { router: self, sink, segment: &segment, blocking, db, args, since_ms, troubled };
        match pop.run().await {
            Ok(response) => {
                segment.response = response;
                if segment.request.is_silent() {
                    segment.response.clear_replies();
                }
            }
            Err(ending) => segment.end_wait(ending, &self.metrics.errors),
        }
        segment
    }
}

impl<S: ReplySink> Pop<'_, S> {
    async fn run(&mut self) -> Result<Response, Ending> {
        let (ticket, mut turn) = (&self.blocking.ticket, None);
        if self.would_overtake() {
            ticket.set_blocked(true);
            let waited = self.wait_untried().await;
            ticket.set_blocked(false);
            ticket.ending().map_or(Ok(()), Err)?;
            // It tries after its timeout too: the lines are only hints, and a nil needs a look at all keys.
            turn = if let Waited::Woken(woken) = waited { woken } else { None };
        }
        loop {
            let attempted = self.attempt().await;
            drop(turn);
            let troubled = match attempted {
                Attempted::Answered(response) => return Ok(*response),
                Attempted::Empty => None,
                Attempted::Troubled(trouble, first_keys) => Some((*trouble, first_keys)),
            };
            ticket.set_blocked(true);
            let waited = match troubled {
                None => self.wait_for_data().await,
                Some((trouble, first_keys)) => self.wait_for_shard(trouble, first_keys).await,
            };
            ticket.set_blocked(false);
            match waited {
                Waited::Woken(woken) => turn = woken,
                Waited::Ended(ending) => return Err(ending),
                Waited::Refused(refused) => return Ok(refused.answer(self.router).response),
            }
            self.router
                .ending(self.segment)
                .filter(|it| *it != Ending::TimedOut)
                .map_or(Ok(()), Err)?;
        }
    }

    /// Where a shard cannot be asked, the keys before its own may still have an element.
    async fn attempt(&self) -> Attempted {
        let (router, mut args, mut troubled) = (self.router, self.args.clone(), None);
        loop {
            let words: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            let mut attempt = Segment::of(self.segment.request.empty_piece());
            attempt.request.write(self.db, &words, false);
            let mut member = Member::new(attempt, &[]);
            member.awaits_outcome = self.blocking.writes() && router.mode().is_single_redis();
            let mut waits = Waits::begin();
            let (member, trouble) =
                match router.attempt_across(self.sink, member, &mut waits, &mut None).await {
                    Ok(ended) => {
                        let response = router.counted(ended, &[], waits.begun);
                        let response =
                            response.unwrap_or_else(|refused| refused.answer(router)).response;
                        let is_null = response.out.len() <= b"*-1\r\n".len()
                            && response.first_reply() == Some(Value::Null);
                        return match troubled {
                            _ if response.outcome != Outcome::Done || !is_null => {
                                Attempted::Answered(Box::new(response))
                            }
                            None => Attempted::Empty,
                            Some(troubled) => Attempted::Troubled(troubled, args),
                        };
                    }
                    Err(troubled) => troubled,
                };
            let command = keyspace::lookup(&words).expect("it was admitted");
            let is_out = |key: &[u8]| router.owner(slot_of(key)) == trouble.shard;
            let first_keys = with_first_keys(command, &words, is_out);
            let first = troubled.unwrap_or_else(|| Box::new((member, trouble)));
            match first_keys {
                Some(fewer) => (args, troubled) = (fewer, Some(first)),
                None => return Attempted::Troubled(first, Vec::new()),
            }
        }
    }

    /// Whether an attempt now could take the element that others wait for. It would win against one who has to be woken
    /// first, and so a few busy workers would get most jobs.
    fn would_overtake(&self) -> bool {
        self.blocking.writes()
            && self.router.batches.lines.are_short(&encoded_probes(self.db, &self.args))
    }

    /// Waits for its turn before the first attempt. No line wakes a client whose command is wrong.
    async fn wait_untried(&self) -> Waited {
        self.blocking.ticket.end_if_forbidden();
        let (mut args, checked_at) = (self.args.clone(), Instant::now() + UNCHECKED_MAX);
        let doubted = async {
            sleep_until(checked_at).await;
            if self.is_sound() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            waited = self.stand_in_lines(&mut args, self.blocking.deadline) => waited,
            () = doubted => Waited::Woken(None),
        }
    }

    /// Whether this process has a replica of each key's shard, on which the arguments and the types are right.
    fn is_sound(&self) -> bool {
        let (router, keys) = (self.router, self.segment.request.reach().keys);
        let words: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        let shards: BTreeSet<u32> = keys.iter().map(|key| router.owner(key.slot())).collect();
        let rehearse = |shard| {
            let replica = router.siblings.replica(shard).filter(|replica| replica.can_mirror())?;
            let (clock, mut reply) = (Clock { now_ms: replica.now_ms(), seed: 1 }, Vec::new());
            replica
                .mirror(router.next_batch_id(), clock)
                .run((self.db, &words), usize::MAX, &mut reply)
                .ok()?;
            decode_replies(&reply)?.pop()
        };
        // A shard lacks the streams of the others. The line of a group that is really missing wakes its clients.
        let is_right = |reply| !matches!(reply, Reply::Error(text) if !text.starts_with("NOGROUP"));
        shards.into_iter().all(|shard| rehearse(shard).is_some_and(is_right))
    }

    async fn wait_for_data(&mut self) -> Waited {
        self.troubled = None;
        self.blocking.ticket.end_if_forbidden();
        let mut args = std::mem::take(&mut self.args);
        let waited = self.stand_in_lines(&mut args, self.blocking.deadline).await;
        self.args = args;
        waited
    }

    /// Nobody knows whether the keys are empty. So only a single Redis times out, and later, as with one shard.
    async fn wait_for_shard(
        &mut self,
        (member, trouble): (Member, Trouble),
        mut first_keys: Vec<Vec<u8>>,
    ) -> Waited {
        let (router, mut waits) = (self.router, self.troubled.take().unwrap_or_else(Waits::begin));
        let overdue_at = self.blocking.overdue_at().filter(|_| router.mode().is_single_redis());
        let waited = tokio::select! {
            biased;
            waited = self.stand_in_lines(&mut first_keys, overdue_at) => waited,
            usable = router.until_usable(self.sink, member, trouble, &mut waits) => {
                usable.map_or_else(Waited::Refused, |_| Waited::Woken(None))
            }
        };
        self.troubled = Some(waits);
        waited
    }

    /// Waits in the line of each key of a command, which may be empty.
    async fn stand_in_lines(&self, args: &mut [Vec<u8>], deadline: Option<Instant>) -> Waited {
        let (lines, ticket) = (&self.router.batches.lines, &self.blocking.ticket);
        let join = |index, probe| {
            lines.join(probe, self.since_ms, 1, false).map(move |woken| (index, woken))
        };
        let all = encoded_probes(self.db, args);
        let count = all.len();
        let mut waits: FuturesUnordered<_> =
            (0..).zip(all).map(|(at, probe)| join(at, probe)).collect();
        let mut timeout = pin!(sleep_until(deadline.unwrap_or_else(Instant::now)));
        loop {
            if self.router.shard.is_stopping() {
                ticket.end(Ending::Stopping);
            }
            if let Some(ending) = ticket.ending() {
                return Waited::Ended(ending);
            }
            tokio::select! {
                biased;
                () = ticket.until_ended() => {}
                () = &mut timeout, if deadline.is_some() => return Waited::Ended(Ending::TimedOut),
                Some((index, woken)) = waits.next() => match woken {
                    Some(Woken::Turn(_, turn)) => return Waited::Woken(Some(turn)),
                    Some(Woken::Later(probe)) => {
                        if let Ok(Some(Record::Command { args: later, .. })) = RecordReader::new(&probe).next_record() {
                            with_later_ids(args, count, index, &later);
                        }
                        waits.push(join(index, probe));
                    }
                    Some(Woken::Short) | None => return Waited::Woken(None),
                },
            }
        }
    }
}

fn encoded_probes(db: u8, args: &[Vec<u8>]) -> Vec<Bytes> {
    let words: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
    let Some(command) = words.first().and_then(|_| keyspace::lookup(&words)) else {
        return Vec::new();
    };
    let encode = |probe: resp::ArgVec<'_>| {
        let mut record = EntryWriter::default();
        record.command(db, &probe);
        Bytes::copy_from_slice(record.raw())
    };
    probes(command, &words).into_iter().map(encode).collect()
}
