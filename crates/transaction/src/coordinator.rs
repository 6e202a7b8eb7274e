//! The coordinator of one batch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::transaction::{Commit, Prepare, Status};

use crate::message::{Message, Request, SessionId, ShardId, Time};
use crate::participant::outcome_kept;

/// Pause before each question for an outcome: a small part of an election.
const INQUIRY_PAUSE: Duration = Duration::from_millis(20);

/// See the crate's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Coordinator {
    /// Every shard that was sent a Run, and so may have a session.
    parts: BTreeMap<ShardId, Part>,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Part {
    session: Option<SessionId>,
    has_effects: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Running,
    /// `None`: the batch has only read.
    Voting {
        decision: Option<Decision>,
        pending: BTreeSet<ShardId>,
    },
    Committing(Decision, Doubt),
    /// Commit was not answered. The next question is due at that time, unless one is on its way.
    Inquiring(Decision, Doubt, Option<Time>),
    Finishing {
        home: ShardId,
        pending: BTreeSet<ShardId>,
    },
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Decision {
    home: ShardId,
    step: Commit,
    terms: Terms,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Doubt {
    /// Until then a missing outcome means "aborted": half of the time for which home keeps it.
    trusted_until: Time,
    /// `None`: that has passed.
    overdue_at: Option<Time>,
}

/// How to commit a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Terms {
    /// The best home, if several shards have effects.
    pub home: ShardId,
    /// Of a topology that has all shards of the batch.
    pub epoch: u64,
    /// How long to ask for an outcome.
    pub patience: Duration,
    /// Goes on asking after that, since only this batch knows what it has popped.
    pub is_awaited: bool,
    /// Home can keep the outcome of such a batch for hours.
    pub may_keep_long: bool,
}

/// What became of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It is durable, and every later command sees it.
    Committed,
    /// It never commits, because of this shard.
    Aborted(ShardId),
    /// Its patience is over, but it is awaited: another verdict may follow.
    Overdue,
    /// Home has not told the outcome. The prepared shards will find out.
    Unknown,
}

/// What the coordinator does after an input.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Output {
    /// To be sent at once, in any order.
    pub send: Vec<Message>,
    /// For the batch's clients.
    pub verdict: Option<Verdict>,
    /// Home, once it need not keep the outcome.
    pub forget_at: Option<ShardId>,
}

/// While the commands run.
impl Coordinator {
    /// Notes that a shard is sent a Run, and returns the session that this has to name.
    pub fn ask(&mut self, shard: ShardId) -> Option<SessionId> {
        assert_eq!(self.phase, Phase::Running, "a batch takes no lock after its first vote");
        self.parts.entry(shard).or_default().session
    }

    /// Notes that a Run is done. A shard without slots opens no session.
    pub fn ran(&mut self, shard: ShardId, session: Option<SessionId>, has_effects: bool) {
        let part = self.parts.get_mut(&shard).expect("it was asked");
        debug_assert!(part.session.is_none() || part.session == session, "a shard has one session");
        *part = Part { session, has_effects };
    }

    /// The batch's session at a shard.
    pub fn session(&self, shard: ShardId) -> Option<SessionId> {
        self.parts.get(&shard)?.session
    }

    /// Gives the batch up instead of committing it.
    pub fn abort(&mut self) -> Output {
        assert_eq!(self.phase, Phase::Running, "only home aborts a batch that may be committed");
        self.end_aborted(None)
    }

    /// Begins to commit the batch, whose every Run is done.
    pub fn commit(&mut self, terms: Terms, now: Time) -> Output {
        assert_eq!(self.phase, Phase::Running, "a batch is committed once");
        let open = || self.parts.iter().filter(|(_, part)| part.session.is_some());
        let writers: Vec<ShardId> =
            open().filter(|(_, part)| part.has_effects).map(|(shard, _)| *shard).collect();
        let home = match writers[..] {
            [_, _, ..] if self.session(terms.home).is_some() => Some(terms.home),
            _ => writers.first().copied(),
        };
        let vote = |(shard, part): (&ShardId, &Part)| match home.filter(|_| part.has_effects) {
            Some(home) => self.to(*shard, Request::Prepare(Prepare { home, epoch: terms.epoch })),
            None => self.to(*shard, Request::Release),
        };
        let send: Vec<Message> =
            open().filter(|(shard, _)| Some(**shard) != home).map(vote).collect();
        let decision = home.map(|home| {
            let prepared = writers.into_iter().filter(|shard| *shard != home).collect();
            let is_awaited = terms.is_awaited && terms.may_keep_long;
            Decision { home, step: Commit { prepared, epoch: terms.epoch, is_awaited }, terms }
        });
        if send.is_empty() {
            return self.decide(decision, now);
        }
        self.phase = Phase::Voting { decision, pending: send.iter().map(|vote| vote.to).collect() };
        Output { send, ..Output::default() }
    }
}

/// From the votes on.
impl Coordinator {
    /// Takes the answer to a message. `MOVED` from home says that it has left the cluster.
    pub fn answered(&mut self, message: &Message, status: Status, now: Time) -> Output {
        let from = message.to;
        match (std::mem::replace(&mut self.phase, Phase::Ended), &message.request, status) {
            (Phase::Voting { decision, mut pending }, _, Status::Done) => {
                assert!(pending.remove(&from), "a shard votes once");
                if pending.is_empty() {
                    return self.decide(decision, now);
                }
                self.phase = Phase::Voting { decision, pending };
            }
            (Phase::Voting { .. }, ..) | (Phase::Committing(..), _, Status::Unavailable) => {
                return self.end_aborted(Some(from));
            }
            (Phase::Committing(decision, _), _, Status::Done)
            | (Phase::Inquiring(decision, ..), Request::Inquire, Status::Done) => {
                return self.finish(decision);
            }
            (Phase::Inquiring(decision, doubt, _), Request::Release, _) => {
                self.phase = Phase::Inquiring(decision, doubt, None);
                return Output { send: vec![self.to(from, Request::Inquire)], ..Output::default() };
            }
            (Phase::Inquiring(_, doubt, _), _, Status::Aborted) if now < doubt.trusted_until => {
                return self.end_aborted(Some(from));
            }
            (Phase::Inquiring(..), _, Status::Aborted | Status::Moved) => {
                return Output { verdict: Some(Verdict::Unknown), ..Output::default() };
            }
            (Phase::Committing(decision, doubt) | Phase::Inquiring(decision, doubt, _), ..) => {
                self.phase = Phase::Inquiring(decision, doubt, Some(now + INQUIRY_PAUSE));
            }
            (Phase::Finishing { home, mut pending }, _, Status::Done) => {
                assert!(pending.remove(&from), "a shard is told once");
                if pending.is_empty() {
                    return Output { forget_at: Some(home), ..Output::default() };
                }
                self.phase = Phase::Finishing { home, pending };
            }
            // Home tells a shard that has missed its Finish.
            (Phase::Finishing { .. } | Phase::Ended, ..) => {}
            (Phase::Running, ..) => unreachable!("no message was sent yet"),
        }
        Output::default()
    }

    /// When [`Coordinator::tick`] is due.
    pub fn tick_at(&self) -> Option<Time> {
        if let Phase::Inquiring(_, _, due) = self.phase { due } else { None }
    }

    /// Asks for the outcome again, or gives that up.
    pub fn tick(&mut self, now: Time) -> Output {
        let mut output = Output::default();
        let Phase::Inquiring(Decision { home, terms, .. }, doubt, due) = &mut self.phase else {
            return output;
        };
        if due.take_if(|due| *due <= now).is_none() {
            return output;
        }
        if doubt.overdue_at.take_if(|at| *at <= now).is_some() {
            if !terms.is_awaited {
                self.phase = Phase::Ended;
                return Output { verdict: Some(Verdict::Unknown), ..output };
            }
            output.verdict = Some(Verdict::Overdue);
        }
        // The session may still wait for a Commit that was lost.
        let home = *home;
        output.send.push(self.to(home, Request::Release));
        output
    }

    /// Every vote is there.
    fn decide(&mut self, decision: Option<Decision>, now: Time) -> Output {
        let Some(decision) = decision else {
            self.phase = Phase::Ended;
            return Output { verdict: Some(Verdict::Committed), ..Output::default() };
        };
        let Decision { home, step, terms } = &decision;
        assert!(!step.prepared.contains(home), "home logs its effects with the outcome");
        let send = vec![self.to(*home, Request::Commit(step.clone()))];
        let (trusted_until, overdue_at) = (now + outcome_kept(step) / 2, now + terms.patience);
        let doubt = Doubt { trusted_until, overdue_at: Some(overdue_at) };
        self.phase = Phase::Committing(decision, doubt);
        Output { send, ..Output::default() }
    }

    fn finish(&mut self, Decision { home, step, .. }: Decision) -> Output {
        let send: Vec<_> = step.prepared.iter().map(|to| self.to(*to, Request::APPLY)).collect();
        let forget_at = send.is_empty().then_some(home);
        if forget_at.is_none() {
            self.phase = Phase::Finishing { home, pending: step.prepared.into_iter().collect() };
        }
        Output { send, verdict: Some(Verdict::Committed), forget_at }
    }

    /// Frees everything. Only if Commit was not sent, or is certain not to be applied.
    fn end_aborted(&mut self, cause: Option<ShardId>) -> Output {
        self.phase = Phase::Ended;
        let send = self.parts.keys().map(|shard| self.to(*shard, Request::ABORT)).collect();
        Output { send, verdict: cause.map(Verdict::Aborted), forget_at: None }
    }

    fn to(&self, shard: ShardId, request: Request) -> Message {
        Message { to: shard, session: self.session(shard), request }
    }
}
