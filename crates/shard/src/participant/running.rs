//! The step Run: opens a session, locks keys, and runs commands on its draft.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::level;
use base::long_work::hand_over;
use base::random::random_u64;
use keyspace::across::{KeyId, PartDraft, Reach};
use keyspace::entry::{Record, RecordReader};
use keyspace::{Clock, DATABASES_MAX, Shortage};
use proto::transaction::{self as message, Answer, Run, Status, Watched};
use tokio::time::Instant;
use transaction::{Envelope, Mode, Patience, Refusal, Scope, SessionId};

use crate::across::{Claim, Flaw, Work, each_key};
use crate::eviction::room_bytes;
use crate::long_commands::is_large;
use crate::shard::Shard;
use crate::watch::WatchFlag;

/// The replies of one step, and the effects of one session: they have to fit into a message and an entry.
pub const STEP_BYTES_MAX: usize = 512 << 20;

/// What a replica holds for each command of a step while it applies their effects, beside its bytes.
const EFFECT_BYTES: usize = 256;

/// A step has more room for its replies only if an earlier attempt has shown that they are long.
const USUAL_ROOM_MAX: usize = 8 << 20;

/// The keys that a refusal names.
const HELD_KEYS_MAX: usize = 256;

impl Shard {
    pub(super) async fn run_step(
        &self,
        mut step: Envelope,
        run: Run,
        flags: &[Arc<WatchFlag>],
        answer: &mut Answer,
    ) -> Result<(), Status> {
        let (mut claim, mut locked_ms) = (None, 0);
        if step.session.is_none() || run.locks_all || !run.keys.is_empty() {
            let locked = self.lock(step, &run, answer).await?;
            (claim, locked_ms) = (Some(locked.0), locked.1);
            let unserved = run.keys.iter().filter(|key| !self.gate().serves(KeyId(**key).slot()));
            answer.unserved = unserved.copied().collect();
            if !answer.unserved.is_empty() && !run.is_partial {
                return Err(Status::Moved);
            }
        }
        if run.locks_all {
            answer.slots = self.gate().served_count().ok_or(Status::Moved)? as u32;
            if answer.slots == 0 && step.session.is_none() {
                return Ok(());
            }
        }
        let (mut draft, mut seed) = self.begin_work(&mut step, claim)?;
        // A draft's time is after its locks, as long as it can still begin again.
        if seed == 0 || (run.is_partial && draft.effects_bytes() == 0) {
            seed = random_u64() | 1;
            let clock = Clock { now_ms: self.now_ms().max(locked_ms), seed };
            draft.begin(clock, room_bytes(&self.settings, &self.keyspace));
        }
        answer.session = SessionId::encode(step.session);
        if run.is_predicted {
            (answer.draft_ms, answer.draft_seed) = (draft.now_ms(), seed);
            self.group.announce_commit();
        }
        let ran = self.work((step, &run), (flags, locked_ms), &mut draft, answer);
        self.across.change(|state| {
            let is_open = state.participant.end_work(self.renewed(step));
            let work =
                state.work.get_mut(&step.batch).filter(|_| is_open).ok_or(Status::Unavailable)?;
            (work.draft, work.seed) = (Some(draft), seed);
            ran
        })
    }

    /// Locks a step's keys, and waits until no write to them is in flight. Also returns the latest time at
    /// which another client may have read them.
    async fn lock(
        &self,
        step: Envelope,
        run: &Run,
        answer: &mut Answer,
    ) -> Result<(Claim, u64), Status> {
        let mode = match run.mode() {
            message::Mode::Shared => Mode::Shared,
            message::Mode::Exclusive if self.batcher.turns_away() => return Err(Status::Busy),
            message::Mode::Exclusive => Mode::Exclusive,
            _ => return Err(Status::Unavailable),
        };
        // The ledger's locks are complete only after the entries of earlier leaders.
        self.read_barrier().await.map_err(|_| Status::Unavailable)?;
        let keys = run.keys.iter().copied().map(KeyId).collect();
        let scope = Scope::from(Reach { keys, is_all: run.locks_all, has_patterns: false });
        let patience = match (step.session, run.waits) {
            (None, true) => Patience::Waits,
            (None, false) => Patience::Tries,
            (Some(_), _) => Patience::Extends,
        };
        let since = Instant::now();
        let patience = (patience, self.lock_wait_max(patience));
        let (claim, has_waited) =
            self.across.claim((mode, scope.clone()), Some(step.batch), patience).await;
        if has_waited {
            self.metrics.transactions.lock_waits.record(since.elapsed());
        }
        if claim.is_err() {
            let is_held = |key: &&u64| {
                self.across.blocks_except(mode, &Scope::Keys(vec![KeyId(**key)]), &[step.batch])
            };
            answer.unserved =
                run.keys.iter().filter(is_held).take(HELD_KEYS_MAX).copied().collect();
        }
        let claim = claim.map_err(|refusal| match refusal {
            Refusal::Conflict => Status::Conflict,
            Refusal::Busy => Status::Busy,
            Refusal::InDoubt => Status::InDoubt,
        })?;
        let in_flight_ms = self.batcher.wait_for_writes_to(scope, &self.group).await?;
        // An entry that sets the time back would change locked keys.
        if self.group.term() != step.term
            || self.slots.sets_time_back(&self.keyspace, self.now_ms())
        {
            return Err(Status::Unavailable);
        }
        Ok((claim, in_flight_ms.max(self.keyspace.last_now_ms())))
    }

    /// Gives a claim to the step's session, which it may open, and takes the draft with its seed; 0: it has not begun.
    fn begin_work(
        &self,
        step: &mut Envelope,
        claim: Option<Claim>,
    ) -> Result<(Box<PartDraft>, u64), Status> {
        let claim = claim.map(Claim::into_id);
        let work = self.across.change(|state| {
            *step = self.renewed(*step);
            if let Some(claim) = claim {
                step.session = Some(state.participant.adopt(*step, claim)?);
            }
            state.participant.begin_work(*step).then_some(())?;
            let Work { draft, seed, .. } = state.work.entry(step.batch).or_default();
            Some((draft.take(), *seed))
        });
        let (draft, seed) = work.ok_or(Status::Unavailable)?;
        Ok((draft.unwrap_or_else(|| self.across.drafts.take(&self.keyspace)), seed))
    }

    /// Checks the step's watches, and runs its commands.
    fn work(
        &self,
        (step, run): (Envelope, &Run),
        (flags, locked_ms): (&[Arc<WatchFlag>], u64),
        draft: &mut PartDraft,
        answer: &mut Answer,
    ) -> Result<(), Status> {
        let shortage = self.shortage();
        (answer.is_full, answer.is_disk_full) =
            (shortage.is_some(), shortage == Some(Shortage::Disk));
        answer.has_no_reserve = shortage == Some(Shortage::Reserve);
        answer.keeps_no_replies =
            self.keyspace.kept_replies_bytes() as u64 >= self.settings.once_maxmemory_bytes();
        answer.tokens_lost_ms = self.keyspace.tokens_lost_ms();
        if (run.needs_memory && answer.is_full) || (run.needs_reserve && answer.has_no_reserve) {
            let is_known = self.group.level() >= level::INCARNATIONS;
            return Err(if answer.is_disk_full && is_known {
                Status::DiskFull
            } else {
                Status::Full
            });
        }
        self.check_locked(step, &run.commands)?;
        let holds = |(watched, flag): (&Watched, &Arc<WatchFlag>)| {
            watched.term == step.term
                && !flag.is_set()
                && !self.has_expired(watched, draft.now_ms())
        };
        answer.watches_hold = run.watches.iter().zip(flags).map(holds).collect();
        if has_missed_expiry(draft, run, locked_ms) {
            // The next attempt locks these keys before its time is fixed.
            return Err(Status::Conflict);
        }
        let spare_bytes = self.keyspace.draft_bytes_max();
        answer.replies = match run_commands(draft, run, spare_bytes, &mut answer.wanted_bytes) {
            Err(Status::NoMemory) if self.group.level() < level::HEALTH => Err(Status::TooLarge),
            replies => replies,
        }?
        .into();
        answer.effects_bytes = draft.effects_bytes() as u64;
        answer.has_messages = draft.has_messages();
        Ok(())
    }

    /// Checks that commands reach only what is served here and locked.
    fn check_locked(&self, step: Envelope, commands: &[u8]) -> Result<(), Status> {
        let reach = Reach::of_records(RecordReader::new(commands));
        let whole = (reach.is_all || reach.has_patterns).then_some(None);
        let is_locked = |key| self.across.look(|state| state.participant.has_locked(step, key));
        if !reach.keys.iter().copied().map(Some).chain(whole).all(is_locked) {
            tracing::warn!("refused commands of a transaction on keys that it has not locked");
            return Err(Status::Unavailable);
        }
        let is_served = reach.keys.iter().all(|key| self.gate().serves(key.slot()));
        is_served.then_some(()).ok_or(Status::Moved)
    }

    fn has_expired(&self, watched: &Watched, now_ms: u64) -> bool {
        watched.keys.iter().any(|key| {
            let db = u8::try_from(key.db).ok().filter(|db| *db < DATABASES_MAX);
            db.is_none_or(|db| self.keyspace.is_over(db, &key.name, now_ms))
        })
    }
}

/// Whether something that a later step of a session has just locked has expired since the session's time.
fn has_missed_expiry(draft: &PartDraft, run: &Run, locked_ms: u64) -> bool {
    if locked_ms <= draft.now_ms() || Flaw::ExpiryOverlooked.is_planted() {
        return false;
    }
    let mut has_missed = run.locks_all && draft.has_expiries();
    let locked: BTreeSet<u64> = run.keys.iter().copied().collect();
    each_key(&run.commands, &mut |_, key| {
        has_missed |= draft.has_missed_expiry(key, locked_ms) && locked.contains(&KeyId::of(key).0);
    });
    has_missed
}

/// Returns the replies. `spare_bytes` is what the process has for them, and for the effects.
fn run_commands(
    draft: &mut PartDraft,
    run: &Run,
    spare_bytes: usize,
    wanted_bytes: &mut u64,
) -> Result<Vec<u8>, Status> {
    let wanted_max = usize::try_from(run.replies_bytes_max).ok().filter(|bytes| *bytes > 0);
    let replies_bytes_max = wanted_max.unwrap_or(STEP_BYTES_MAX).min(STEP_BYTES_MAX);
    let room = wanted_max.filter(|bytes| *bytes < STEP_BYTES_MAX);
    draft.limit_replies(room.unwrap_or(usize::MAX).min(spare_bytes));
    let malformed = |why: &str| {
        tracing::warn!("refused a malformed step of a transaction: {why}");
        Status::Unavailable
    };
    let (mut records, mut replies) = (RecordReader::new(&run.commands), Vec::new());
    let (mut parts_bytes, mut parts, mut is_long) = (0, 0, false);
    while let Some(record) = records.next_record().map_err(|bad| malformed(bad.0))? {
        let Record::Command { db, args } = record else {
            return Err(malformed("a record that is no command"));
        };
        if !is_long && (room > Some(USUAL_ROOM_MAX) || is_large(replies.len(), 0)) {
            is_long = true;
            hand_over();
            // Each growth would copy them. What stays unused never becomes resident.
            replies.reserve_exact(room.unwrap_or(0).min(spare_bytes).saturating_sub(replies.len()));
        }
        let (before, ran) = (draft.effects_bytes(), draft.run(db, &args, &mut replies));
        parts_bytes += if draft.effects_bytes() > before { EFFECT_BYTES } else { 0 };
        parts += 1;
        if draft.wanted_bytes().is_some() || replies.len() > replies_bytes_max {
            let needed = draft.wanted_bytes().unwrap_or(replies.len());
            if room.is_some_and(|room| spare_bytes < room && needed <= room) {
                // Others have the memory now, and the coordinator comes again.
                return Err(Status::NoMemory);
            }
            let left = std::iter::from_fn(|| records.next_record().ok()?.map(drop)).count();
            *wanted_bytes = guess_of_all(needed, replies.len(), (parts, left)) as u64;
            return Err(Status::TooLarge);
        } else if draft.effects_bytes() > STEP_BYTES_MAX {
            return Err(Status::TooLarge);
        } else if draft.effects_memory_bytes() + parts_bytes > spare_bytes {
            tracing::debug!(target: "ringfort_memory", spare_bytes, "refused the effects of a transaction");
            return Err(Status::NoMemory);
        }
        ran.map_err(malformed)?;
    }
    Ok(replies)
}

/// The size of all replies, if the first `parts` have `needed` so much, of which the `earlier` ones have fitted. The
/// parts that are `left` may be much smaller or larger, so it adds between an eighth and all of what has fitted.
fn guess_of_all(needed: usize, earlier: usize, (parts, left): (usize, usize)) -> usize {
    let further = (needed / parts).saturating_mul(left).min(earlier);
    needed.saturating_add(if left > 0 { further.max(earlier / 8) } else { 0 })
}

#[cfg(test)]
mod tests {
    use keyspace::Keyspace;
    use keyspace::entry::EntryWriter;

    use super::*;

    #[test]
    fn replies_that_only_the_leader_has_no_memory_for_are_tried_again() {
        let status = |room: u64, spare_bytes| {
            let mut draft = PartDraft::new(Arc::new(Keyspace::new(1)));
            draft.begin(Clock { now_ms: 1_800_000_000_000, seed: 1 }, None);
            let mut commands = EntryWriter::default();
            commands.command(0, &[b"SET", b"key", &[0; 10_000]]);
            (0..100).for_each(|_| commands.command(0, &[b"GET", b"key"]));
            let commands = commands.into_raw();
            let run = Run { commands, replies_bytes_max: room, ..Run::default() };
            run_commands(&mut draft, &run, spare_bytes, &mut 0).err()
        };
        assert_eq!(status(2 << 20, 2 << 20), None);
        assert_eq!(status(1 << 19, 2 << 20), Some(Status::TooLarge));
        assert_eq!(status(2 << 20, 1 << 19), Some(Status::NoMemory));
    }

    #[test]
    fn a_step_asks_for_about_as_much_room_as_its_replies_need() {
        assert_eq!(guess_of_all(3000, 2900, (30, 4)), 3400, "equal parts");
        assert_eq!(guess_of_all(3000, 2900, (30, 0)), 3000, "it was the last one");
        assert_eq!(guess_of_all(3000, 0, (1, 9000)), 3000, "a large one may be alone");
        assert_eq!(guess_of_all(9000, 8000, (9000, 30)), 10_000, "and so may the last ones");
    }
}
