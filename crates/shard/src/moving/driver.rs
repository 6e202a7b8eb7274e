//! Carries out the planned moves on the source shard's leader.
//!
//! For each move, the driver reads the state of the last attempt from the group and takes the next step. If an
//! attempt is unfinished but its export is gone, it asks the target how the attempt ended. If the slots have
//! moved, it reports that to the meta group. Otherwise it makes another attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::migration::{End, GroupSlots, INCOMING_MAX, Standing, Step};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::attempt::{Move, TimedHold, attempt, commit};
use super::backoff::MoveDelays;
use super::host::{MigrationHost, PlannedMove};
use super::progress::{MoveTracker, Stage};
use super::step_sender::StepSender;
use super::{COMMIT_TIMEOUT, MOVES_IN_FLIGHT_MAX, MigrationShard, MoveError};

/// Interval at which leadership and the plan are checked. A change of the plan wakes the driver sooner.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Slots without keys move while fewer moves than this are in flight from all shards together, so that any target has
/// room for them. They need no memory, and their steps share syncs, messages and changes of the topology.
const EMPTY_MOVES_IN_FLIGHT_MAX: usize = INCOMING_MAX * 3 / 4;

/// Longest wait for the meta group, including the search for its leader.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

/// MoveDelays between questions how an attempt ended. The longest delay is short, because clients may be waiting
/// for frozen slots.
const SETTLE_DELAY_MIN: Duration = Duration::from_millis(50);
const SETTLE_DELAY_MAX: Duration = Duration::from_secs(1);

/// Drives this shard's moves whenever this node leads, for as long as it exists.
pub(crate) async fn run(
    local: MigrationShard,
    host: Arc<dyn MigrationHost>,
    moving: Arc<MoveTracker>,
) {
    let mut leadership = local.group.watch_leader();
    // The sender lives as long as the group.
    while leadership.wait_for(|now| now.leader == Some(local.group.node())).await.is_ok() {
        lead(&local, &*host, &moving).await;
        moving.end();
        // Check again in either case.
        let _ = timeout(POLL_INTERVAL, leadership.changed()).await;
    }
}

/// Drives the moves for as long as this node leads in the current term.
async fn lead(local: &MigrationShard, host: &dyn MigrationHost, moving: &MoveTracker) {
    let term = local.group.term();
    // After this barrier, everything that earlier leaders committed is applied.
    match timeout(local.group.timeout(COMMIT_TIMEOUT), local.group.read_barrier()).await {
        Ok(Ok(())) => {}
        Ok(Err(_)) | Err(_) => return,
    }
    let mut in_flight = FuturesUnordered::new();
    // The target shards of the moves in flight, by the moves' numbers.
    let mut targets = BTreeMap::new();
    let mut backoff = MoveDelays::default();
    let mut migration = 0;
    while local.group.leads() && local.group.term() == term {
        forget(local, host).await;
        let plan = host.plan(local.shard);
        if plan.migration != migration {
            (migration, backoff) = (plan.migration, MoveDelays::default());
        }
        if plan.moves.is_empty() && in_flight.is_empty() {
            moving.end();
        } else {
            moving.begin(&plan);
        }
        let now = Instant::now();
        // Shards that may be down for long: only the moves to them wait.
        let unresponsive = moving.unresponsive(now);
        let is_active = host.is_active(migration);
        // The time goes back only between moves, and a move would carry it to the other shard.
        let is_ahead = local.keyspace.is_ahead_of(local.now_ms());
        for planned in plan.moves {
            let is_empty =
                || planned.slots.iter().all(|slot| local.keyspace.slot_len_of_all(slot) == 0);
            let busy = in_flight.len().saturating_sub(unresponsive.len());
            let has_room = !is_ahead
                && (busy < MOVES_IN_FLIGHT_MAX
                    || (busy < EMPTY_MOVES_IN_FLIGHT_MAX / plan.sources.max(1) && is_empty()));
            let is_unresponsive = is_active && unresponsive.contains(&planned.to);
            // An earlier leader began the move. Continue at once, since its slots may be frozen.
            let (_, standing) = local.slots.look(|group| last_attempt(group, migration, &planned));
            let goes_on = matches!(standing, Standing::Exporting | Standing::Frozen);
            let waits = backoff.is_delayed(&planned, now) || targets.contains_key(&planned.number);
            if !waits && (goes_on || (has_room && !is_unresponsive)) {
                targets.insert(planned.number, planned.to);
                in_flight.push(drive(local, host, moving, migration, planned));
            }
        }
        tokio::select! {
            Some((number, result)) = in_flight.next() => {
                let to = targets.remove(&number).expect("it was begun");
                moving.finished(number);
                match result {
                    Ok(()) => backoff.reset(number, to),
                    Err(error) => {
                        let delay = backoff.delay_after(number, to, &error);
                        tracing::warn!(
                            "move {migration}.{number} failed, next attempt in {delay:?}: {error}"
                        );
                    }
                }
            }
            () = host.changed() => {}
            () = base::tick(POLL_INTERVAL) => {}
        }
    }
}

/// Lets the group forget finished migrations, since nobody asks about them any more.
async fn forget(local: &MigrationShard, host: &dyn MigrationHost) {
    let upto = host.finished_upto();
    let known = |group: &GroupSlots| group.ended().keys().any(|(number, _)| *number <= upto);
    if local.slots.look(known)
        && let Err(error) = commit(local, "Forget", &Step::Forget { upto }).await
    {
        tracing::debug!("{error}");
    }
}

/// The last attempt at a move, and its state in this group. `Unknown`: there was none.
fn last_attempt(group: &GroupSlots, migration: u64, planned: &PlannedMove) -> (Move, Standing) {
    let id = group.last_attempt(migration, planned.number);
    (Move { id, to: planned.to, slots: planned.slots.clone() }, group.standing(id))
}

/// Drives a move until it is finished or fails.
async fn drive(
    local: &MigrationShard,
    host: &dyn MigrationHost,
    moving: &MoveTracker,
    migration: u64,
    planned: PlannedMove,
) -> (u32, Result<(), MoveError>) {
    let number = planned.number;
    let mut held = None;
    let mut failed = None;
    loop {
        let ((mut what, standing), is_barred) = local
            .slots
            .look(|group| (last_attempt(group, migration, &planned), group.is_barred(migration)));
        let done = match standing {
            Standing::Ended(End::Released) => {
                return (number, report(host, migration, number, true).await);
            }
            Standing::Exporting | Standing::Frozen => {
                if standing == Standing::Frozen && held.is_none() {
                    // Hold writes back, so that they wait instead of failing. Continue even if that times out.
                    held = TimedHold::start(host, &what.slots).await.ok();
                }
                settle(local, host, moving, &what).await
            }
            Standing::Unknown
            | Standing::Open { .. }
            | Standing::Ended(_)
            | Standing::Superseded
            | Standing::Forgotten => {
                if let Some(error) = failed {
                    return (number, Err(error));
                }
                if !host.is_active(migration) {
                    // The migration was cancelled.
                    if is_barred {
                        return (number, report(host, migration, number, false).await);
                    }
                    if let Err(error) = commit(local, "Bar", &Step::Bar { upto: migration }).await {
                        return (number, Err(error));
                    }
                    // Look again: an attempt whose answer was lost may have begun before that.
                    continue;
                }
                what.id = what.id.next_attempt();
                match attempt(local, host, moving, &what, &mut held).await {
                    Ok(()) => release(local, moving, &what).await,
                    Err(error) => {
                        tracing::info!("attempt {} failed: {error}", what.id);
                        moving.attempt_failed();
                        failed = Some(error);
                        continue;
                    }
                }
            }
        };
        if let Err(error) = done {
            return (number, Err(error));
        }
        if let Some(held) = held.take() {
            moving.frozen(held.release());
        }
    }
}

/// Asks the target how an attempt ended, and releases the slots or serves them again accordingly. Repeats the
/// question until it is answered: before that, nobody may serve frozen slots.
async fn settle(
    local: &MigrationShard,
    host: &dyn MigrationHost,
    moving: &MoveTracker,
    what: &Move,
) -> Result<(), MoveError> {
    let id = what.id;
    let mut pause = SETTLE_DELAY_MIN;
    loop {
        moving.stage(id, what.to, what.slots.len(), Stage::Settling);
        match StepSender::new(local, host, what.to).ask(&Step::Abort { id }).await {
            Ok(Standing::Ended(End::Activated)) => return release(local, moving, what).await,
            Ok(Standing::Ended(End::Aborted) | Standing::Superseded) => {
                return commit(local, "Cancel", &Step::Cancel { id }).await;
            }
            Ok(standing) => tracing::warn!(
                "outcome of attempt {id} still unknown: it is {standing:?} at the target"
            ),
            Err(error) => tracing::warn!("outcome of attempt {id} still unknown: {error}"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(SETTLE_DELAY_MAX);
    }
}

/// Drops the slots here, since the target owns them.
async fn release(
    local: &MigrationShard,
    moving: &MoveTracker,
    what: &Move,
) -> Result<(), MoveError> {
    let Move { id, to, slots } = what;
    moving.stage(*id, *to, slots.len(), Stage::Releasing);
    let keys = slots.iter().map(|slot| local.keyspace.slot_len_of_all(slot)).sum();
    commit(local, "Release", &Step::Release { id: *id }).await?;
    moving.moved(slots.len(), keys);
    Ok(())
}

/// Reports to the meta group how a move ended.
async fn report(
    host: &dyn MigrationHost,
    migration: u64,
    number: u32,
    moved: bool,
) -> Result<(), MoveError> {
    let reported = timeout(REPORT_TIMEOUT, host.report(migration, number, moved)).await;
    reported
        .map_err(|_| MoveError::Meta("no answer in time".into()))?
        .map_err(|why| MoveError::Meta(why.to_string()))
}
