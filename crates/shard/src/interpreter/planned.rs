//! A request across shards whose parts are known in advance, so that all of them can be sent at once.

use std::sync::Arc;

use keyspace::Call;
use keyspace::across::Plan;
use keyspace::entry::{EntryWriter, Record, RecordReader};
use memory::Memory;
use metrics::{Meter, Metrics};
use raft::Unreadable;
use resp::Reply;

use super::{OnReply, ReadStore, Store};
use crate::long_commands::copying;
use crate::request::{Part, Request, Segment};

/// See the module's documentation.
pub struct Planned {
    /// The parts of all its commands, in order.
    pub parts: EntryWriter,
    plans: Vec<Plan>,
}

impl Planned {
    /// `None`: it needs a [`Runner`](crate::Runner).
    pub fn of(request: &Request) -> Option<Planned> {
        let (mut parts, mut plans) = (EntryWriter::default(), Some(Vec::new()));
        for part in request.parts() {
            let Part::Record { record, .. } = part else { continue };
            record.each_command(&mut |db, args| {
                let plan = keyspace::lookup(args)
                    .and_then(|command| Plan::of(&Call { command, args, db }, &mut parts));
                match (plan, &mut plans) {
                    (Some(plan), Some(plans)) => plans.push(plan),
                    _ => plans = None,
                }
            });
        }
        Some(Planned { parts, plans: plans? })
    }

    /// Gives the request's segment its replies, from those of the parts. Its watch has held.
    pub fn answer(
        &self,
        segment: &mut Segment,
        replies: Vec<Reply<'static>>,
        random: u64,
        (metrics, memory): (&Arc<Metrics>, &Arc<Memory>),
    ) {
        let Segment { request, response, .. } = segment;
        let bytes = replies.iter().map(|reply| reply.size().bytes()).sum();
        let (plans, replies) = (self.plans.iter(), replies.into_iter());
        let mut store = Replies {
            writes: request.writes.reader(),
            term: request.watch_term(),
            plans,
            replies,
            random,
        };
        let mut meter = Meter::new(metrics.clone());
        copying(bytes, || super::run(&mut store, None, (request, response), (&mut meter, memory)))
            .expect("it was planned from the same records");
        meter.pause();
    }
}

struct Replies<'a> {
    writes: RecordReader<'a>,
    term: u64,
    plans: std::slice::Iter<'a, Plan>,
    replies: std::vec::IntoIter<Reply<'static>>,
    random: u64,
}

impl ReadStore for Replies<'_> {
    type Error = Unreadable;

    fn read(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Unreadable> {
        for plan in self.plans.by_ref().take(calls.len()) {
            reply(plan.clone().join(&mut self.replies, self.random));
        }
        Ok(())
    }
}

impl<'a> Store<'a> for Replies<'a> {
    const IS_DRAFT: bool = false;

    fn writes(&mut self) -> &mut RecordReader<'a> {
        &mut self.writes
    }

    fn write(&mut self, calls: &[Call<'_>], reply: OnReply<'_>) -> Result<(), Unreadable> {
        self.read(calls, reply)
    }

    fn term(&self) -> u64 {
        self.term
    }

    fn has_changed(&self, _: &[(u8, &[u8])]) -> bool {
        false
    }

    fn run_leaders_record(&mut self, _: Record<'a>) -> Result<(), Unreadable> {
        unreachable!("only a leader's own entry holds such a record")
    }

    fn after_write(&mut self, _: Option<&mut Meter>) -> Result<(), Unreadable> {
        Ok(())
    }
}
