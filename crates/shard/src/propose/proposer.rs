//! The task that owns a shard's batches: it takes segments and events, begins a batch when `pace` allows one, and
//! returns the segments of those that were not applied. It waits in one place only.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::level;
use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use keyspace::across::KeyId;
use keyspace::entry::EntriesInFlight;
use raft::Group;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use transaction::Scope;

use super::drafting::{self, Draft};
use super::inbox::Event;
use super::pace::{Pace, Wait};
use super::proposals::{Proposals, Returned};
use super::queue::Queue;
use super::revoked::Revoked;
use super::taking::{Selection, Taking};
use super::{Batch, Batcher, Closer, Contents, HeldWrites, Parts, Preamble};
use crate::clock::shard_ms;
use crate::request::{Deliveries, Receipt, Segment};

/// Entries that may precede waiting scripts. After a large cut of `maxmemory`, neither the scripts
/// nor the writes behind them wait until all of that memory is freed.
const BEFORE_SCRIPTS_MAX: usize = 2;

/// Interval of the check whether this node still leads, while segments are held back.
const HELD_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How long scripts pause after a long one has turned transactions across shards away: three of their probes. One long
/// script after the other would starve them otherwise.
const SCRIPTS_PAUSE: Duration = Duration::from_millis(60);

/// See the module's documentation.
pub(super) struct Proposer {
    batcher: Arc<Batcher>,
    group: Group,
    queue: Queue,
    revoked: Revoked,
    pace: Pace,
    closer: Closer,
    proposals: Proposals,
    /// What the next entry waits for. No other batch begins meanwhile.
    preparing: Option<BoxFuture<'static, Prepared>>,
    /// What is to happen when all batches below a number have come back, in the order of these.
    barriers: VecDeque<(u64, Then)>,
    /// The term in which an entry of this leader was applied, and its stall epoch (`quorum`) at that time.
    confirmed: Option<(u64, u64)>,
    /// Entries that preceded the waiting scripts.
    before_scripts: usize,
    scripts: Scripting,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scripting {
    MayRun,
    /// The last batch runs on a draft, and has no entry yet.
    Drafting,
    PausedUntil(Instant),
}

enum Prepared {
    /// A quorum has confirmed this leader.
    Confirmed(Option<(u64, u64)>),
    NotConfirmed,
    Drafted(Box<Draft>),
}

/// What is known of this node's leadership when the proposer wakes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leadership {
    AsBefore,
    JustConfirmed,
    /// It is asked again when there is more to propose.
    JustRefused,
}

/// The rest of an [`Event`].
enum Then {
    Quiet(oneshot::Sender<()>),
    Locked(oneshot::Sender<Option<u64>>),
    /// A batch in flight may have blocked the request.
    Unblock(Receipt, oneshot::Sender<bool>),
    /// Or listed it.
    Revoked(oneshot::Sender<bool>),
}

enum Woken {
    Proposal(Option<Returned>),
    Prepared(Prepared),
    Alarm,
    News,
}

impl Proposer {
    pub(super) fn new(batcher: Arc<Batcher>, group: Group) -> Proposer {
        Proposer {
            closer: Closer::new(batcher.clone()),
            batcher,
            group,
            queue: Queue::default(),
            revoked: Revoked::default(),
            pace: Pace::new(Instant::now()),
            proposals: Proposals::default(),
            preparing: None,
            barriers: VecDeque::new(),
            confirmed: None,
            before_scripts: 0,
            scripts: Scripting::MayRun,
        }
    }

    pub(super) async fn run(mut self) {
        let (batcher, mut leadership) = (self.batcher.clone(), Leadership::AsBefore);
        let (mut alarm, mut is_set) = (pin!(sleep_until(Instant::now())), true);
        loop {
            let now = Instant::now();
            self.return_held();
            let wait = self.begin_batches(leadership, now);
            self.pass_barriers();
            let is_holding = self.queue.has_held() || batcher.quorum().is_silent();
            let held_at = is_holding.then(|| now + HELD_CHECK_INTERVAL);
            let due =
                [wait.until, held_at, self.proposals.check_at(now)].into_iter().flatten().min();
            // An alarm that is too early does no harm, and setting one for each entry would cost more.
            if let Some(due) = due.filter(|due| !is_set || *due < alarm.deadline()) {
                alarm.as_mut().reset(due);
                is_set = true;
            }
            let woken = tokio::select! {
                biased;
                returned = self.proposals.progress() => Woken::Proposal(returned),
                Some(prepared) = OptionFuture::from(self.preparing.as_mut()) => Woken::Prepared(prepared),
                () = &mut alarm, if is_set => Woken::Alarm,
                () = batcher.inbox.arrived(wait.segments) => Woken::News,
                () = batcher.quorum().changed() => Woken::News,
            };
            batcher.inbox.take(&mut self.queue).into_iter().for_each(|event| self.handle(event));
            leadership = Leadership::AsBefore;
            match woken {
                Woken::Proposal(returned) => returned.into_iter().for_each(|it| self.returned(it)),
                Woken::Prepared(prepared) => leadership = self.prepared(prepared),
                Woken::Alarm => {
                    is_set = false;
                    let ended = self.proposals.check(&batcher, &self.group, &mut self.queue);
                    ended.into_iter().for_each(|it| self.returned(it));
                }
                Woken::News => {}
            }
        }
    }

    fn parts(&self) -> &Parts {
        &self.batcher.parts
    }

    /// An error of `send` means that the sender of the event no longer waits.
    fn handle(&mut self, event: Event) {
        match event {
            Event::Hold { slots, held, is_quiet } => {
                let number = self.parts().slots.gate().hold_writes(&slots, self.queue.next_batch());
                let _ = held.send(HeldWrites { batcher: self.batcher.clone(), number });
                self.after_earlier_batches(Then::Quiet(is_quiet));
            }
            Event::Released => self.queue.recheck_held(),
            Event::Locked { scope, answer } => match self.time_in_flight(&scope) {
                Some(time_ms) => _ = answer.send(self.is_all_known().then_some(time_ms)),
                None => self.after_earlier_batches(Then::Locked(answer)),
            },
            Event::Revoke { receipt, answer } => {
                self.revoked.add(receipt);
                self.after_earlier_batches(Then::Unblock(receipt, answer));
            }
            Event::Drain => self.pace.drain(),
            Event::Busy => {
                let (Parts { keyspace, metrics, .. }, mut deliveries) =
                    (&*self.batcher.parts, Deliveries::default());
                self.queue.refuse(&keyspace.busy_error(), &metrics.errors, &mut deliveries);
                deliveries.flush();
            }
        }
    }

    fn after_earlier_batches(&mut self, then: Then) {
        self.barriers.push_back((self.queue.next_batch(), then));
        self.pass_barriers();
    }

    fn pass_barriers(&mut self) {
        while let Some((_, then)) =
            self.barriers.pop_front_if(|(batch, _)| self.queue.all_completed_before(*batch))
        {
            match then {
                Then::Quiet(answer) => _ = answer.send(()),
                Then::Locked(answer) => _ = answer.send(self.is_all_known().then_some(0)),
                Then::Unblock(receipt, answer) => {
                    let is_revoked = |segment: &Segment| {
                        segment.request.receipt.is_some_and(|own| own.id == receipt.id)
                    };
                    let mut deliveries = Deliveries::default();
                    self.parts().blocked.reroute_segments(is_revoked, &mut deliveries);
                    deliveries.flush();
                    self.barriers.push_back((self.queue.next_batch(), Then::Revoked(answer)));
                }
                Then::Revoked(answer) => _ = answer.send(self.is_all_known()),
            }
        }
    }

    /// Whether no entry but those in flight can get into the log.
    fn is_all_known(&self) -> bool {
        !self.proposals.has_abandoned()
    }

    /// The latest time of the entries in flight, or 0. `None`: one of them may change these keys.
    fn time_in_flight(&self, scope: &Scope) -> Option<u64> {
        let is_drafting = self.scripts == Scripting::Drafting;
        let entries =
            self.closer.entries(self.queue.batches_in_flight() - usize::from(is_drafting))?;
        let may_change = entries.may_change(&|_, key| scope.contains(KeyId::of(key)))
            || (is_drafting && self.parts().scripts.get().is_some_and(|it| it.have_touched(scope)));
        (!may_change && !self.proposals.is_submitting()).then(|| entries.now_ms())
    }

    /// Returns segments to the router, which looks for another leader: those held back for too long
    /// and, while no quorum answers, all waiting ones.
    fn return_held(&mut self) {
        let is_silent = self.batcher.quorum().is_silent();
        if self.queue.has_held() || is_silent {
            self.return_segments(self.group.leads() && !is_silent);
        }
    }

    fn return_segments(&mut self, leads: bool) {
        let mut deliveries = Deliveries::default();
        self.queue.return_segments(leads, &mut deliveries);
        deliveries.flush();
    }

    /// Begins as many batches as it may, and returns what the next one waits for.
    fn begin_batches(&mut self, leadership: Leadership, now: Instant) -> Wait {
        let mut work = Wait { segments: Some(1), until: None };
        match self.scripts {
            Scripting::PausedUntil(end) if end <= now => self.scripts = Scripting::MayRun,
            Scripting::PausedUntil(end) => work.until = Some(end),
            Scripting::MayRun | Scripting::Drafting => {}
        }
        self.pace.measure(&self.group, now);
        loop {
            let waiting = self.queue.len();
            if self.preparing.is_some() || self.proposals.is_submitting() {
                return Wait::default();
            } else if let Some(wait) = self.pace.wait(waiting, self.queue.batches_in_flight(), now)
            {
                return wait;
            } else if leadership == Leadership::JustRefused {
                return work;
            } else if leadership == Leadership::AsBefore && self.confirm_if_needed() {
                return Wait::default();
            } else if self.begin_batch() {
                self.pace.begun(now);
            } else if self.queue.len() >= waiting {
                return work;
            }
        }
    }

    /// A node that does not lead may propose: its batches come back at once. A leader first has to apply all entries of
    /// earlier leaders, and to confirm its leadership after the process was stalled. Returns whether it does that now.
    fn confirm_if_needed(&mut self) -> bool {
        let term = self.group.term();
        let now = self.batcher.quorum().stall_epoch().map(|era| (term, era));
        if (now.is_some() && now == self.confirmed) || !self.group.leads() {
            return false;
        }
        let (quorum, group) = (self.parts().quorum.clone(), self.group.clone());
        self.preparing = Some(Box::pin(async move {
            match quorum.confirm(&group).await.is_ok() && group.term() == term {
                true => Prepared::Confirmed(now),
                false => Prepared::NotConfirmed,
            }
        }));
        true
    }

    fn prepared(&mut self, prepared: Prepared) -> Leadership {
        self.preparing = None;
        match prepared {
            Prepared::Confirmed(confirmed) => {
                self.confirmed = confirmed;
                Leadership::JustConfirmed
            }
            Prepared::NotConfirmed => {
                self.return_segments(false);
                Leadership::JustRefused
            }
            Prepared::Drafted(draft) => {
                self.scripts =
                    match self.parts().scripts.get().is_some_and(|it| it.take_turned_away()) {
                        true => Scripting::PausedUntil(Instant::now() + SCRIPTS_PAUSE),
                        false => Scripting::MayRun,
                    };
                self.close_draft(*draft);
                Leadership::AsBefore
            }
        }
    }

    /// Returns whether there was anything to begin with.
    fn begin_batch(&mut self) -> bool {
        let before = match self.queue.batches_in_flight() {
            0 => Some(EntriesInFlight::default()),
            in_flight => self.closer.entries(in_flight).filter(|_| self.is_all_known()),
        };
        let slots = &self.batcher.parts.slots;
        let is_fenced = !slots.is_standalone() && self.group.level() >= level::TRANSACTIONS;
        let batch = Batch {
            number: self.queue.begin(slots.gate()),
            fence: is_fenced.then(|| self.group.term()),
        };
        let runs_scripts = self.scripts == Scripting::MayRun && self.queue.has_scripts();
        if let Some(before) = before.as_ref().filter(|_| runs_scripts) {
            let scripts = self.take(batch, Selection::Scripts, Some(before));
            if !scripts.is_empty() {
                self.begin_with_scripts(batch, scripts, before);
                return true;
            }
        }
        let segments = self.take(batch, Selection::Plain, before.as_ref());
        let preamble = if self.group.leads() { Preamble::WithRoomFor(0) } else { Preamble::None };
        let (count, now_ms) = (segments.len(), self.now_ms());
        match self.closer.close(batch, Contents::of_plain(segments), now_ms, preamble) {
            Some(payload) => self.propose(batch, count, payload),
            None => {
                self.queue.completed(batch.number);
                return false;
            }
        }
        true
    }

    /// Evictions, served waiters and setting the time back change the data that scripts see. In the same entry they
    /// would invalidate the scripts' effects, each time anew. So they get the batch, and the scripts wait meanwhile.
    fn begin_with_scripts(
        &mut self,
        batch: Batch,
        scripts: Vec<Box<Segment>>,
        before: &EntriesInFlight,
    ) {
        if self.before_scripts < BEFORE_SCRIPTS_MAX && self.group.leads() {
            // The entry of the scripts evicts nothing for the plain writes in it.
            let room = self.queue.bytes().min(self.parts().settings.batch_bytes_max());
            let (now_ms, room) = (self.now_ms(), Preamble::WithRoomFor(room));
            if let Some(payload) = self.closer.close(batch, Contents::default(), now_ms, room) {
                self.before_scripts += 1;
                self.queue.put_back(scripts);
                return self.propose(batch, 0, payload);
            }
        }
        (self.before_scripts, self.scripts) = (0, Scripting::Drafting);
        let (batcher, group) = (self.batcher.clone(), self.group.clone());
        let draft = Draft::begin(batch, before.clone(), &self.queue, &batcher, &group);
        self.preparing = Some(Box::pin(async move {
            Prepared::Drafted(drafting::run(draft, scripts, &batcher, &group).await)
        }));
    }

    /// Proposes the effects of scripts, with the plain writes that wait by now.
    fn close_draft(&mut self, mut draft: Draft) {
        if !draft.deferred.is_empty() {
            self.pace.drain();
        }
        self.queue.put_back(std::mem::take(&mut draft.deferred));
        let followers = draft.followers(&self.batcher, &self.group);
        let Draft { batch, before, segments, effects, .. } = draft;
        let plain = followers.map_or_else(Vec::new, |them| self.take(batch, them, Some(&before)));
        let segments = segments + plain.len();
        let payload = match effects {
            // A record before the effects would change the data that the scripts saw.
            Some((effects, now_ms)) => {
                self.closer.close(batch, Contents { plain, ..effects }, now_ms, Preamble::None)
            }
            None if draft.has_run => {
                let now_ms = self.now_ms();
                self.closer.close(
                    batch,
                    Contents::of_plain(plain),
                    now_ms,
                    Preamble::WithRoomFor(0),
                )
            }
            None => None,
        };
        match payload {
            Some(payload) => self.propose(batch, segments, payload),
            None => self.returned(Returned { number: batch.number, segments, result: Ok(()) }),
        }
    }

    fn take(
        &mut self,
        batch: Batch,
        selection: Selection,
        before: Option<&EntriesInFlight>,
    ) -> Vec<Box<Segment>> {
        let has_abandoned = self.proposals.has_abandoned();
        let (parts, group, revoked) = (&*self.batcher.parts, &self.group, &self.revoked);
        let taking = Taking { parts, group, revoked, batch, has_abandoned };
        taking.take(&mut self.queue, &mut self.pace, selection, before)
    }

    fn propose(&mut self, batch: Batch, segments: usize, payload: Bytes) {
        self.proposals.add(batch.number, segments, payload, self.group.clone());
    }

    fn returned(&mut self, batch: Returned) {
        self.queue.completed(batch.number);
        self.pace.returned(&batch, self.queue.len(), Instant::now());
        self.closer.completed(batch.number, batch.result);
        self.pass_barriers();
    }

    fn now_ms(&self) -> u64 {
        shard_ms(&self.group, &self.parts().keyspace)
    }
}
