//! One batch from beginning to end: runs its members, commits, and answers them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use keyspace::Shortage;
use keyspace::across::Reach;
use metrics::stats::count;
use proto::transaction::Status;
use resp::Reply;
use shard::{Outcome, STEP_BYTES_MAX};
use tokio::time::timeout;

use super::TOO_MANY_BYTES;
use super::attempt::Attempt;
use super::ending::Ending;
use super::members::{Members, Place, Progress};
use super::queue::Running;
use super::room::ReplyLimits;
use super::scripts::Stop;
use super::trouble::Trouble;
use crate::batches::{Member, Seat, Verdict, shares_key};
use crate::router::Router;

/// How long the reply to a command on whole shards waits for their Finish.
const FINISH_WAIT_MAX: Duration = Duration::from_millis(100);

pub(super) async fn run(
    router: &Arc<Router>,
    (home, is_large): (u32, bool),
    seats: Vec<Seat>,
    mut running: Running,
) {
    let reply_limits;
    (reply_limits, running.quota) = ReplyLimits::of(router, &seats);
    let mut members = Members::new(router, home, seats, reply_limits);
    let (pulse, batch) = (members.attempt.pulse.clone(), (&**router, members.attempt.id));
    let apart = is_large.then(|| pulse.clone().apart(router.clone(), batch.1));
    let ran = pulse.during(batch, members.run()).await;
    let (home, Members { attempt, mut places }) = (members.home(), members);
    if let Err(stop) = ran {
        drop(apart);
        let stop = learn_from(&attempt, &mut places).unwrap_or(stop);
        return abort(Ending::abort(attempt), (router, places, stop), Some(running)).await;
    }
    let is_awaited = places.iter().any(|place| place.seat.member.awaits_outcome);
    let (mut ending, mut running) = (Ending::commit(attempt, home, is_awaited), Some(running));
    let mut verdict = pulse.during(batch, ending.verdict()).await;
    drop(apart);
    if verdict == transaction::Verdict::Overdue {
        // However long this takes, it holds up neither other batches nor other members.
        drop(running.take());
        let others = places.extract_if(.., |place| !place.seat.member.awaits_outcome);
        others.for_each(|place| place.seat.answer(Verdict::Unknown));
        verdict = ending.verdict().await;
    }
    match verdict {
        transaction::Verdict::Committed => {
            count(&router.metrics.transactions.batches, 1);
            // Commands that look at a replica, such as INFO, expect an empty database after FLUSHALL. And what the
            // client publishes next must follow the keyspace notifications.
            let awaits_finish =
                places[0].seat.member.reach.is_all || router.shard.has_event_subscribers();
            let mut finish = Box::pin(ending.finish());
            let is_finished = futures::poll!(&mut finish).is_ready()
                || (awaits_finish
                    && timeout(router.timeout(FINISH_WAIT_MAX), &mut finish).await.is_ok());
            places.into_iter().for_each(|place| answer(router, place));
            drop(running);
            if !is_finished {
                finish.await;
            }
        }
        transaction::Verdict::Aborted(shard) => {
            let stop = Stop::Shard(Trouble { shard, status: Status::Unavailable });
            abort(ending, (router, places, stop), running).await;
        }
        transaction::Verdict::Unknown | transaction::Verdict::Overdue => {
            places.into_iter().for_each(|place| place.seat.answer(Verdict::Unknown));
        }
    }
}

/// Lets the next batches avoid what has stopped this one. Returns the true cause, if that is a wrong prediction.
fn learn_from(attempt: &Attempt<'_>, places: &mut [Place]) -> Option<Stop> {
    let Attempt { router, refused, mispredicted, .. } = attempt;
    if !refused.is_empty() {
        router.batches.queue.note_refused(refused);
    }
    places.iter_mut().for_each(|place| place.seat.member.wanted.clone_from(&attempt.wanted));
    let mut blamed = Reach::default();
    for (index, Place { seat: Seat { member, .. }, met, .. }) in places.iter_mut().enumerate() {
        if mispredicted.is_some() {
            member.learn(&met.keys, met.is_all, false);
        }
        if *mispredicted == Some(index) {
            count(&router.metrics.transactions.mispredicted_batches, 1);
            member.mispredicted(!met.keys.is_empty());
        }
        if *mispredicted == Some(index)
            || shares_key(refused, &member.reach.keys)
            || refused.iter().any(|key| met.keys.contains(key))
        {
            blamed.add(&member.reach);
            blamed.keys.extend(&met.keys);
        }
    }
    let blamed = blamed.sorted().keys;
    for Place { seat: Seat { member, .. }, .. } in places.iter_mut().filter(|_| !blamed.is_empty())
    {
        if !member.reach.keys.is_empty() && !shares_key(&member.reach.keys, &blamed) {
            member.set_back();
        }
    }
    mispredicted.map(|_| Stop::Member(usize::MAX, Verdict::Again))
}

fn answer(router: &Router, Place { mut seat, progress, .. }: Place) {
    let Member { segment, planned, .. } = &mut seat.member;
    let segment = segment.as_mut().expect("its runner has returned it");
    match progress {
        Progress::NotRun | Progress::Deferred => return seat.answer(Verdict::Again),
        Progress::Aborted => segment.abort(),
        Progress::Planned(replies) => {
            let planned = planned.as_ref().expect("it has the replies to its parts");
            segment.response.clear_replies();
            planned.answer(
                segment,
                replies,
                router.next_batch_id().number,
                (&router.metrics, router.shard.memory()),
            );
        }
        Progress::Ran(published) => {
            let server = router.shard.script_server();
            published
                .iter()
                .for_each(|message| server.into_iter().for_each(|server| server.publish(message)));
        }
    }
    segment.response.outcome = Outcome::Done;
    seat.answer(Verdict::Executed);
}

async fn abort(
    ending: Ending<'_>,
    (router, places, stop): (&Router, Vec<Place>, Stop),
    running: Option<Running>,
) {
    count(&router.metrics.transactions.aborted_batches, 1);
    // The steps go out first, so that the next attempt does not meet this one's sessions.
    join(ending.finish(), async move {
        let is_alone = places.len() == 1;
        for (index, mut place) in places.into_iter().enumerate() {
            let verdict = match &stop {
                Stop::Member(cause, verdict) if *cause == index => verdict.clone(),
                Stop::Member(..) => Verdict::Again,
                Stop::Shard(trouble) => verdict_after(router, *trouble, &mut place, is_alone),
            };
            place.seat.answer(verdict);
        }
        drop(running);
    })
    .await;
}

/// What a shard's trouble means for one member, whose next attempt declares what it has met.
fn verdict_after(router: &Router, trouble: Trouble, place: &mut Place, is_alone: bool) -> Verdict {
    let (Trouble { shard, status }, Place { seat: Seat { member, shards, .. }, met, .. }) =
        (trouble, place);
    let has_met = met.is_all || met.keys.iter().any(|key| router.owner(key.slot()) == shard);
    let is_contended = has_met && matches!(status, Status::Conflict | Status::Moved);
    member.learn(&met.keys, met.is_all, is_contended);
    let adds_data = shards.contains(&shard) && member.needs_memory;
    match status {
        Status::TooLarge | Status::NoMemory if is_alone && member.may_divide() => Verdict::Apart,
        // A crowd of long pipelines would otherwise fail once more, one after the other, before any gets a reply.
        Status::TooLarge if member.may_divide() && !member.wanted.is_empty() => Verdict::Apart,
        Status::NoMemory if is_alone => Verdict::Troubled(shard, status),
        Status::TooLarge
            if is_alone && member.wanted.values().max().is_some_and(|it| *it <= STEP_BYTES_MAX) =>
        {
            Verdict::Cramped
        }
        Status::TooLarge if is_alone => Verdict::Refused(Reply::error(TOO_MANY_BYTES)),
        Status::Full if adds_data => Verdict::Refused(Shortage::Memory.reply()),
        Status::Full if is_alone && member.needs_reserve => {
            Verdict::Refused(Shortage::Reserve.reply())
        }
        Status::DiskFull if adds_data => Verdict::Refused(Shortage::Disk.reply()),
        Status::Conflict
        | Status::TooLarge
        | Status::NoMemory
        | Status::Full
        | Status::DiskFull => {
            member.waits |= status == Status::Conflict;
            member.is_alone |= status != Status::Conflict;
            Verdict::Again
        }
        _ if has_met || shards.contains(&shard) => Verdict::Troubled(shard, status),
        _ => Verdict::Again,
    }
}
