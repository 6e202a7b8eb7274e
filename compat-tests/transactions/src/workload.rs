//! Chooses the clients' operations, and records their outcomes.
//!
//! The order of the calls of [`Workload::begin`] and [`Workload::advance`] is the history's real time. So a client
//! calls the first before it sends, and the second after it has received.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use fastrand::Rng;

use crate::lists::{self, Key, Step, Transaction};
use crate::operation::{
    Access, Form, GROUP_KEYS, Kind, Operation, POP_LATE, QUEUES, Request, Ring,
};
use crate::reply::{self, Reply, SendError};
use crate::{Element, Outcome, Span, jobs, registers};

/// Lists in use at once: few enough that transactions meet, and enough to be on all of three shards.
const LISTS: usize = 6;
/// Accesses to a list before a new one replaces it, which keeps reads short.
const ACCESSES_MAX: usize = 100;
/// Commands in a transaction.
const STEPS_MAX: usize = 4;
/// Groups of keys for MSET.
const GROUPS: usize = 2;
/// Pushes to [`Ring::Kept`]: enough that few moves find their queue empty.
const KEPT_MAX: usize = 12;

/// What a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Transactions and scripts on lists, and single commands in between.
    Lists,
    /// MSET and MGET.
    Registers,
    /// Pushes, moves and pops jobs.
    Jobs,
    /// Only reads, so it goes on where writers wait.
    Reader,
}

/// The keys and the history that all clients share.
pub struct Workload {
    prefix: String,
    random: Rng,
    /// The lists in use, each with the number of its accesses.
    current: [(Key, usize); LISTS],
    list_count: usize,
    next_element: Element,
    moment: u64,
    lists: Vec<Transaction>,
    groups: [registers::History; GROUPS],
    /// By [`Ring`].
    rings: [jobs::History; 2],
    /// The first reply that no node may give.
    unexpected: Option<String>,
    counts: Counts,
    is_single_redis: bool,
    has_slow_pops: bool,
}

/// An operation in flight.
#[derive(Debug)]
pub struct Attempt {
    kind: Kind,
    element: Element,
    started: u64,
    rounds: VecDeque<Vec<Request>>,
    /// The reply to the read after WATCH.
    watched: Option<Reply>,
    /// How long the client has waited for replies.
    waited: Duration,
}

/// Operations by their outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Executed and answered.
    pub done: u64,
    /// Those of them that are writes with several keys.
    pub done_across: u64,
    /// Not executed.
    pub failed: u64,
    /// With an unknown outcome.
    pub unknown: u64,
}

impl Role {
    /// A mix of clients.
    pub const CLIENTS: [Role; 8] = [
        Role::Lists,
        Role::Lists,
        Role::Lists,
        Role::Lists,
        Role::Registers,
        Role::Jobs,
        Role::Jobs,
        Role::Reader,
    ];
}

impl Attempt {
    /// What the client sends next, in one write. All requests of an attempt need the same connection. The client closes
    /// it after any outcome but [`Outcome::Done`], since keys may still be watched.
    pub fn requests(&self) -> &[Vec<String>] {
        &self.rounds[0]
    }
}

impl Workload {
    /// A workload whose keys begin with `prefix`, and do not exist yet.
    pub fn new(prefix: &str, seed: u64) -> Workload {
        Workload {
            prefix: prefix.to_owned(),
            random: Rng::with_seed(seed),
            current: std::array::from_fn(|key| (key, 0)),
            list_count: LISTS,
            next_element: 1,
            moment: 0,
            lists: Vec::new(),
            groups: Default::default(),
            rings: Default::default(),
            unexpected: None,
            counts: Counts::default(),
            is_single_redis: false,
            has_slow_pops: false,
        }
    }

    /// Says whether commits are so slow that a pop may go on after its late nil, like one without a reply.
    pub fn set_slow_pops(&mut self, has_slow_pops: bool) {
        self.has_slow_pops = has_slow_pops;
    }

    /// Says whether the cluster is a single Redis. Only that may put back what it has popped too late.
    pub fn set_single_redis(&mut self, is_single_redis: bool) {
        self.is_single_redis = is_single_redis;
    }

    /// Chooses a client's next operation.
    pub fn choose(&mut self, role: Role) -> Operation {
        let group = self.random.usize(..GROUPS);
        let only = self.random.bool().then(|| self.random.usize(..GROUP_KEYS));
        let ring = if self.random.bool() { Ring::Kept } else { Ring::Popped };
        let from = self.random.usize(..QUEUES);
        let to = (from + self.random.usize(1..QUEUES)) % QUEUES;
        let needs_jobs = self.rings[Ring::Kept as usize].pushes.len() < KEPT_MAX;
        Operation(match (role, self.random.u8(..10)) {
            (Role::Lists, 0..=8) => self.choose_lists(&[Access::Append, Access::Read]),
            (Role::Reader, 0..=6) => self.choose_lists(&[Access::Read]),
            (Role::Lists, _) | (Role::Registers, 0..=4) => Kind::Set { group },
            (Role::Registers, _) | (Role::Reader, 7..=8) => Kind::Get { group, only },
            (Role::Reader, _) => Kind::Inspect { ring },
            (Role::Jobs, 0..=1) if needs_jobs => Kind::Push { ring: Ring::Kept, queue: from },
            (Role::Jobs, 0..=2) => Kind::Push { ring: Ring::Popped, queue: from },
            (Role::Jobs, 3..=6) => Kind::Move { ring, from, to, blocks: self.random.u8(..4) == 0 },
            (Role::Jobs, _) => Kind::Pop,
        })
    }

    fn choose_lists(&mut self, possible: &[Access]) -> Kind {
        let count = self.random.usize(2..=STEPS_MAX);
        let (form, count) = match self.random.u8(..10) {
            0..=2 => (Form::Plain, 1),
            3..=5 => (Form::Multi, count),
            6..=7 => (Form::Watched, count),
            8 => (Form::Script { declared: count }, count),
            _ => (Form::Script { declared: self.random.usize(..count) }, count),
        };
        let mut accesses = Vec::new();
        for _ in 0..count {
            let (key, used) = &mut self.current[self.random.usize(..LISTS)];
            if *used == ACCESSES_MAX {
                (*key, *used) = (self.list_count, 0);
                self.list_count += 1;
            }
            *used += 1;
            accesses.push((*key, possible[self.random.usize(..possible.len())]));
        }
        if form == Form::Watched {
            accesses[0].1 = Access::Read;
        }
        Kind::Lists { accesses, form }
    }

    /// Operations that write every key and then read it. After the faults, each must succeed in the end.
    pub fn closing(&self) -> Vec<Operation> {
        let keys: Vec<Key> = (0..self.list_count).collect();
        let mut kinds = Vec::new();
        for keys in keys.chunks(STEPS_MAX) {
            let both = |key: &Key| [(*key, Access::Append), (*key, Access::Read)];
            let accesses = keys.iter().flat_map(both).collect();
            kinds.push(Kind::Lists { accesses, form: Form::Multi });
        }
        for group in 0..GROUPS {
            let get = Kind::Get { group, only: None };
            kinds.extend([get.clone(), Kind::Set { group }, get]);
        }
        for ring in [Ring::Kept, Ring::Popped] {
            kinds.extend((0..QUEUES).map(|queue| Kind::Push { ring, queue }));
            kinds.push(Kind::Inspect { ring });
        }
        kinds.into_iter().map(Operation).collect()
    }

    /// Starts an attempt. The history is complete only when [`Workload::advance`] has ended it.
    pub fn begin(&mut self, Operation(kind): &Operation) -> Attempt {
        let element = self.next_element;
        self.next_element += match kind {
            Kind::Lists { accesses, .. } => accesses.len() as u64,
            _ => 1,
        };
        self.moment += 1;
        let rounds = kind.rounds(&self.prefix, element).into();
        Attempt {
            kind: kind.clone(),
            element,
            started: self.moment,
            rounds,
            watched: None,
            waited: Duration::ZERO,
        }
    }

    /// Takes the replies to [`Attempt::requests`], and how long they took. `None`: the attempt has more requests.
    pub fn advance(
        &mut self,
        attempt: &mut Attempt,
        replies: Result<Vec<Reply>, SendError>,
        waited: Duration,
    ) -> Option<Outcome> {
        attempt.waited += waited;
        let requests = attempt.rounds.pop_front().expect("the attempt has not ended");
        let is_last = attempt.rounds.is_empty();
        let result = replies.as_ref().ok().and_then(|replies| replies.last());
        let is_watched = matches!(attempt.kind, Kind::Lists { form: Form::Watched, .. });
        let outcome_of = |replies: &[Reply]| {
            // A WATCH may be refused, and the read after it answered.
            let refused = replies.iter().position(|reply| matches!(reply, Reply::Error(_)));
            reply::outcome(refused.filter(|_| !is_last).map_or(replies, |index| &replies[..=index]))
        };
        let outcome = match replies.as_deref().map(outcome_of) {
            Ok(Some(Outcome::Done)) if !is_last => {
                attempt.watched = result.cloned();
                return None;
            }
            Ok(Some(Outcome::Done)) if is_watched && result == Some(&Reply::Null) => {
                Some(Outcome::Failed)
            }
            // Nothing is written before the last round.
            Ok(Some(_)) | Err(_) if !is_last => Some(Outcome::Failed),
            Ok(outcome) => outcome,
            Err(SendError::NotSent) => Some(Outcome::Failed),
            Err(SendError::Unanswered) => Some(Outcome::Unknown),
        };
        self.moment += 1;
        let recorded = outcome.and_then(|outcome| {
            let span = Span { started: attempt.started, ended: self.moment, outcome };
            self.record(attempt, span, result.filter(|_| outcome == Outcome::Done))?;
            Some(outcome)
        });
        if recorded.is_none() {
            self.unexpected.get_or_insert(format!("unexpected reply: {replies:?} to {requests:?}"));
        }
        let outcome = recorded.unwrap_or(Outcome::Unknown);
        self.counts.add(&attempt.kind, outcome);
        Some(outcome)
    }

    /// Adds an attempt to the history, with its reply if it is done. `None`: the reply does not have the right shape.
    fn record(&mut self, attempt: &Attempt, span: Span, reply: Option<&Reply>) -> Option<()> {
        let value = |reply: &Reply| match reply {
            Reply::Null => Some(registers::ABSENT),
            _ => reply.number(),
        };
        match (&attempt.kind, reply) {
            (Kind::Lists { accesses, form }, _) => {
                self.lists
                    .push(Transaction { span, steps: steps(attempt, accesses, *form, reply)? });
            }
            (Kind::Set { group }, _) => {
                self.groups[*group].writes.insert(attempt.element, span);
            }
            (Kind::Get { group, only: Some(_) }, Some(reply)) => {
                self.groups[*group].reads.push((span, vec![value(reply)?]));
            }
            (Kind::Get { group, only: None }, Some(reply)) => {
                let items = reply.items().filter(|items| items.len() == GROUP_KEYS)?;
                let values = items.iter().map(value).collect::<Option<_>>()?;
                self.groups[*group].reads.push((span, values));
            }
            (Kind::Push { ring, .. }, _) => {
                self.rings[*ring as usize].pushes.insert(attempt.element, span);
            }
            (Kind::Pop, None) if span.outcome == Outcome::Unknown => {
                self.rings[Ring::Popped as usize].pops_unknown.push(span);
            }
            (Kind::Pop, Some(reply)) if *reply != Reply::Null => {
                let job = reply.items()?.get(1)?.number()?;
                self.rings[Ring::Popped as usize].pops.push((span, job));
            }
            (Kind::Pop, Some(_)) if self.is_single_redis && attempt.waited >= POP_LATE => {
                let ring = &mut self.rings[Ring::Popped as usize];
                match self.has_slow_pops {
                    true => ring.pops_unknown.push(span),
                    false => ring.pops_late.push(span),
                }
            }
            (Kind::Inspect { ring }, Some(reply)) => {
                let queues: Option<Vec<_>> = reply.items()?.iter().map(Reply::elements).collect();
                self.rings[*ring as usize].reads.push((span, queues?.concat()));
            }
            (Kind::Get { .. } | Kind::Move { .. } | Kind::Pop | Kind::Inspect { .. }, _) => {}
        }
        Some(())
    }

    /// How many operations have ended.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// The first reply that no node may give, which is known before the history is complete.
    pub fn check_replies(&self) -> Result<(), String> {
        self.unexpected.clone().map_or(Ok(()), Err)
    }

    /// Describes the first anomaly of the history, if there is one. No attempt may be in flight.
    pub fn check(&self) -> Result<(), String> {
        self.check_replies()?;
        lists::check(&self.lists)?;
        self.groups.iter().try_for_each(registers::History::check)?;
        self.rings.iter().try_for_each(jobs::History::check)
    }
}

/// The steps of an attempt on lists, with the replies that are known. `None`: they do not have the right shape.
fn steps(
    attempt: &Attempt,
    accesses: &[(Key, Access)],
    form: Form,
    reply: Option<&Reply>,
) -> Option<Vec<Step>> {
    let mut replies: Vec<&Reply> = attempt.watched.iter().collect();
    match reply {
        Some(reply) if form == Form::Plain => replies.push(reply),
        Some(reply) => replies.extend(reply.items()?),
        None => {}
    }
    if reply.is_some() && replies.len() != accesses.len() {
        return None;
    }
    let mut steps = Vec::new();
    for (index, &(key, access)) in accesses.iter().enumerate() {
        let element = attempt.element + index as u64;
        match (access, replies.get(index)) {
            (Access::Append, None) => steps.push(Step::Append { key, element, length: None }),
            (Access::Append, Some(reply)) => {
                steps.push(Step::Append { key, element, length: Some(reply.number()? as usize) });
            }
            (Access::Read, None) => {}
            (Access::Read, Some(reply)) => {
                steps.push(Step::Read { key, elements: reply.elements()? })
            }
        }
    }
    Some(steps)
}

impl Counts {
    fn add(&mut self, kind: &Kind, outcome: Outcome) {
        let writes_across = match kind {
            Kind::Lists { accesses, .. } => {
                accesses.iter().any(|(_, access)| *access == Access::Append)
                    && accesses.iter().any(|(key, _)| *key != accesses[0].0)
            }
            Kind::Set { .. } => true,
            _ => false,
        };
        self.done += u64::from(outcome == Outcome::Done);
        self.done_across += u64::from(outcome == Outcome::Done && writes_across);
        self.failed += u64::from(outcome == Outcome::Failed);
        self.unknown += u64::from(outcome == Outcome::Unknown);
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { done, done_across, failed, unknown } = self;
        write!(
            f,
            "{done} operations strictly serializable, {done_across} of them writes with several \
             keys; {failed} failed, {unknown} unknown"
        )
    }
}
