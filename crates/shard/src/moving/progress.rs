//! Progress of the moves from this node's shard, for INFO and metrics. The driver also uses it to find
//! unresponsive shards, so that not all moves wait for them.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::migration::MoveId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::host::Plan;

/// A shard that does not answer for longer how an attempt ended is unresponsive: an election there takes less.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(2);

/// Shared between the driver and the code that reports progress.
#[derive(Default)]
pub(crate) struct MoveTracker(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    migration: Option<Migration>,
    totals: Totals,
}

struct Migration {
    number: u64,
    since: Instant,
    moves_total: u64,
    slots_total: u64,
    done: Totals,
    flights: BTreeMap<u32, MoveInFlight>,
}

/// Counts since this node started, or of one migration while this node led the shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Moves that ended with the slots at the target.
    pub moves: u64,
    /// Slots in them.
    pub slots: u64,
    /// Keys in these slots when they were released.
    pub keys: u64,
    /// Bytes of chunks that the targets have imported.
    pub bytes: u64,
    /// Failed attempts.
    pub failed_attempts: u64,
    /// Times that writes were held back for a move.
    pub freezes: u64,
    /// Total duration of these holds.
    pub frozen_us: u64,
    /// Duration of the longest one.
    pub frozen_us_max: u64,
}

/// What a move is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The slots are being pinned, and the target prepares to receive them.
    Opening,
    /// The slots' state is sent, then the writes since.
    Copying,
    /// Writes to the slots are held back, and the group stops serving them.
    Freezing,
    /// The slots are frozen, and the last captured writes are sent.
    Draining,
    /// The target is asked to own the slots.
    Activating,
    /// The source drops the slots.
    Releasing,
    /// The target is asked how an unfinished attempt ended, and aborts it if it can.
    Settling,
}

/// A move in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveInFlight {
    /// Which attempt.
    pub id: MoveId,
    /// The shard that gets the slots.
    pub to: u32,
    /// How many they are.
    pub slots: usize,
    /// What it is doing.
    pub stage: Stage,
    /// Since when.
    pub since: Instant,
    /// Bytes of chunks sent in this attempt.
    pub bytes: u64,
}

/// A migration's progress as the leader of a source shard sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MoveProgress {
    /// Its number; 0: none is under way.
    pub migration: u64,
    /// Moves that were planned from this shard when this node began to drive them.
    pub moves_total: u64,
    /// Their slots.
    pub slots_total: u64,
    /// What was done since.
    pub done: Totals,
    /// Since when, in milliseconds.
    pub elapsed_ms: u64,
    /// Moves in flight.
    pub flights: Vec<MoveInFlight>,
    /// Everything since this node started.
    pub totals: Totals,
}

impl MoveProgress {
    /// Keys a second.
    pub fn keys_per_s(&self) -> u64 {
        self.done.keys.saturating_mul(1000) / self.elapsed_ms.max(1)
    }

    /// How long the rest will take at the rate so far; `None`: nothing is done yet.
    pub fn left_ms(&self) -> Option<u64> {
        let left = self.slots_total.saturating_sub(self.done.slots);
        self.elapsed_ms.saturating_mul(left).checked_div(self.done.slots)
    }
}

impl Totals {
    fn add_freeze(&mut self, lasted: Duration) {
        let us = u64::try_from(lasted.as_micros()).unwrap_or(u64::MAX);
        self.freezes += 1;
        self.frozen_us += us;
        self.frozen_us_max = self.frozen_us_max.max(us);
    }
}

impl MoveTracker {
    /// The current progress.
    pub(crate) fn progress(&self) -> MoveProgress {
        let inner = self.0.lock();
        let totals = inner.totals;
        let Some(migration) = &inner.migration else {
            return MoveProgress { totals, ..MoveProgress::default() };
        };
        MoveProgress {
            migration: migration.number,
            moves_total: migration.moves_total,
            slots_total: migration.slots_total,
            done: migration.done,
            elapsed_ms: u64::try_from(migration.since.elapsed().as_millis()).unwrap_or(u64::MAX),
            flights: migration.flights.values().copied().collect(),
            totals,
        }
    }

    /// Notes that a migration with this plan is under way.
    pub(super) fn begin(&self, plan: &Plan) {
        let number = plan.migration;
        let mut inner = self.0.lock();
        if inner.migration.as_ref().is_none_or(|migration| migration.number != number) {
            inner.migration = Some(Migration {
                number,
                since: Instant::now(),
                moves_total: plan.moves.len() as u64,
                slots_total: plan.moves.iter().map(|planned| planned.slots.len() as u64).sum(),
                done: Totals::default(),
                flights: BTreeMap::new(),
            });
        }
    }

    /// Notes that no migration is under way, or another node leads now.
    pub(super) fn end(&self) {
        self.0.lock().migration = None;
    }

    /// Notes the stage of a move.
    pub(super) fn stage(&self, id: MoveId, to: u32, slots: usize, stage: Stage) {
        tracing::debug!("move {id} of {slots} slots to shard {to}: {stage:?}");
        let mut inner = self.0.lock();
        let Some(migration) = &mut inner.migration else { return };
        let new = MoveInFlight { id, to, slots, stage, since: Instant::now(), bytes: 0 };
        let flight = migration.flights.entry(id.number).or_insert(new);
        if flight.id != id {
            *flight = new;
        } else if flight.stage != stage {
            (flight.stage, flight.since) = (stage, new.since);
        }
    }

    /// The shards that do not answer how an attempt ended, once for each move that waits for them.
    pub(super) fn unresponsive(&self, now: Instant) -> Vec<u32> {
        let inner = self.0.lock();
        let flights = inner.migration.iter().flat_map(|migration| migration.flights.values());
        let waits = |flight: &&MoveInFlight| {
            flight.stage == Stage::Settling && now.duration_since(flight.since) > UNRESPONSIVE_AFTER
        };
        flights.filter(waits).map(|flight| flight.to).collect()
    }

    /// Counts a chunk that the target has imported.
    pub(super) fn sent(&self, id: MoveId, bytes: usize) {
        let mut inner = self.0.lock();
        inner.each(|totals| totals.bytes += bytes as u64);
        let migration = inner.migration.as_mut();
        if let Some(flight) = migration.and_then(|m| m.flights.get_mut(&id.number)) {
            flight.bytes += bytes as u64;
        }
    }

    /// Counts a finished move.
    pub(super) fn moved(&self, slots: usize, keys: usize) {
        self.0.lock().each(|totals| {
            totals.moves += 1;
            totals.slots += slots as u64;
            totals.keys += keys as u64;
        });
    }

    /// Counts the time for which writes to some slots were held back.
    pub(super) fn frozen(&self, lasted: Duration) {
        self.0.lock().each(|totals| totals.add_freeze(lasted));
    }

    /// Counts a failed attempt.
    pub(super) fn attempt_failed(&self) {
        self.0.lock().each(|totals| totals.failed_attempts += 1);
    }

    /// Notes that a move is no longer in flight.
    pub(super) fn finished(&self, number: u32) {
        if let Some(migration) = &mut self.0.lock().migration {
            migration.flights.remove(&number);
        }
    }
}

impl Inner {
    fn each(&mut self, change: impl Fn(&mut Totals)) {
        change(&mut self.totals);
        if let Some(migration) = &mut self.migration {
            change(&mut migration.done);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_unresponsive_when_it_does_not_say_how_attempts_ended() {
        let moving = MoveTracker::default();
        moving.begin(&Plan { migration: 1, ..Plan::default() });
        let stage = |number, to, stage| {
            moving.stage(MoveId { migration: 1, number, attempt: 1 }, to, 64, stage);
        };
        stage(0, 1, Stage::Settling);
        stage(1, 2, Stage::Copying);
        let later = Instant::now() + UNRESPONSIVE_AFTER * 2;
        assert!(moving.unresponsive(Instant::now()).is_empty());
        assert_eq!(moving.unresponsive(later), [1]);
        stage(0, 1, Stage::Settling);
        assert_eq!(moving.unresponsive(later), [1], "a repeated question is no answer");
        stage(0, 1, Stage::Releasing);
        assert!(moving.unresponsive(later).is_empty());
    }
}
