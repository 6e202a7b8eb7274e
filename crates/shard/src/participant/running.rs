//! The step Run: opens a session, locks keys, and runs commands on its draft.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::random::random_u64;
use keyspace::across::{KeyId, PartDraft, Reach};
use keyspace::entry::{Record, RecordReader};
use keyspace::{Clock, DATABASES_MAX};
use proto::transaction::{self as message, Answer, Run, Status, Watched};
use tokio::time::Instant;

use super::SessionKey;
use crate::across::{Claim, Flaw, Mode, Patience, Refusal, Scope, each_key};
use crate::eviction::room_bytes;
use crate::shard::Shard;
use crate::watch::WatchFlag;

/// The replies of one step, and the effects of one session: they have to fit into a message and an entry.
const BYTES_MAX: usize = 512 << 20;

impl Shard {
    pub(super) async fn run_step(
        &self,
        mut key: SessionKey,
        run: Run,
        flags: &[Arc<WatchFlag>],
        answer: &mut Answer,
    ) -> Result<(), Status> {
        let (is_first, mut locked_ms) = (key.1 == 0, 0);
        if is_first || run.locks_all || !run.keys.is_empty() {
            let claim;
            (claim, locked_ms) = self.lock(key, &run).await?;
            if run.locks_all {
                answer.slots = self.gate().served_count().ok_or(Status::Moved)? as u32;
                if answer.slots == 0 {
                    return Ok(());
                }
            }
            if is_first {
                key.1 = self.open_session(key, locked_ms)?;
            }
            let kept = self.across.sessions.with(key, |session| {
                session.claims.push(claim);
                session.keys.extend(run.keys.iter().copied().map(KeyId));
                session.locks_all |= run.locks_all;
            });
            kept.ok_or(Status::Unavailable)?;
        }
        answer.session = key.1;
        answer.is_full = self.is_out_of_memory();
        answer.keeps_no_replies =
            self.keyspace.kept_replies_bytes() as u64 >= self.settings.once_maxmemory_bytes();
        answer.tokens_lost_ms = self.keyspace.tokens_lost_ms();
        if run.needs_memory && answer.is_full {
            return Err(Status::Full);
        }
        let taken = self.across.sessions.with(key, |session| {
            self.check_locked(&run.commands, |key| {
                session.locks_all || key.is_some_and(|key| session.keys.contains(&key))
            })?;
            session.draft.take().ok_or(Status::Unavailable)
        });
        let mut draft = taken.ok_or(Status::Unavailable)??;
        let holds = |(watched, flag): (&Watched, &Arc<WatchFlag>)| {
            watched.term == key.2 && !flag.is_set() && !self.has_expired(watched, draft.now_ms())
        };
        answer.watches_hold = run.watches.iter().zip(flags).map(holds).collect();
        let replies = match has_missed_expiry(&draft, &run, locked_ms) {
            // The next attempt locks these keys before its time is fixed.
            true => Err(Status::Conflict),
            false => run_commands(&mut draft, &run.commands),
        };
        answer.effects_bytes = draft.effects_bytes() as u64;
        self.across
            .sessions
            .with(key, |session| session.draft = Some(draft))
            .ok_or(Status::Unavailable)?;
        answer.replies = replies?.into();
        Ok(())
    }

    /// Locks a step's keys, and waits until no write to them is in flight. Also returns the latest time at
    /// which another client may have read them.
    async fn lock(
        &self,
        (id, number, term): SessionKey,
        run: &Run,
    ) -> Result<(Claim, u64), Status> {
        let mode = match run.mode() {
            message::Mode::Shared => Mode::Shared,
            message::Mode::Exclusive => Mode::Exclusive,
            _ => return Err(Status::Unavailable),
        };
        // The ledger's locks are complete only after the entries of earlier leaders.
        self.read_barrier().await.map_err(|_| Status::Unavailable)?;
        let keys = run.keys.iter().copied().map(KeyId).collect();
        let scope = Scope::from(Reach { keys, is_all: run.locks_all, has_patterns: false });
        let patience = match (number, run.waits) {
            (0, true) => Patience::Waits,
            (0, false) => Patience::Tries,
            _ => Patience::Extends,
        };
        let since = Instant::now();
        let (claim, has_waited) =
            self.across.locks.claim((mode, scope.clone()), Some(id), patience).await;
        if has_waited {
            self.metrics.transactions.lock_waits.record(since.elapsed());
        }
        let claim = claim.map_err(|refusal| match refusal {
            Refusal::Conflict => Status::Conflict,
            Refusal::InDoubt => Status::InDoubt,
        })?;
        let in_flight_ms = self.batcher.wait_for_writes_to(scope, &self.group).await;
        let in_flight_ms = in_flight_ms.ok_or(Status::Unavailable)?;
        // An entry that sets the time back would change locked keys.
        if self.group.term() != term || self.slots.sets_time_back(&self.keyspace, self.now_ms()) {
            return Err(Status::Unavailable);
        }
        match run.keys.iter().all(|key| self.gate().serves(KeyId(*key).slot())) {
            true => Ok((claim, in_flight_ms.max(self.keyspace.last_now_ms()))),
            false => Err(Status::Moved),
        }
    }

    fn open_session(&self, (id, _, term): SessionKey, locked_ms: u64) -> Result<u64, Status> {
        let mut draft = self.across.sessions.draft(&self.keyspace);
        let clock = Clock { now_ms: self.now_ms().max(locked_ms), seed: random_u64() };
        draft.begin(clock, room_bytes(&self.settings, &self.keyspace));
        self.across.sessions.open(id, term, draft).ok_or(Status::Unavailable)
    }

    /// Checks that commands reach only what is served here and locked: a key, or with `None` the whole shard.
    fn check_locked(
        &self,
        commands: &[u8],
        is_locked: impl Fn(Option<KeyId>) -> bool,
    ) -> Result<(), Status> {
        let reach = Reach::of_records(RecordReader::new(commands));
        let is_whole = reach.is_all || reach.has_patterns;
        if (is_whole && !is_locked(None)) || !reach.keys.iter().all(|key| is_locked(Some(*key))) {
            tracing::warn!("refused commands of a transaction on keys that it has not locked");
            return Err(Status::Unavailable);
        }
        if reach.keys.iter().all(|key| self.gate().serves(key.slot())) {
            Ok(())
        } else {
            Err(Status::Moved)
        }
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

/// Returns the replies.
fn run_commands(draft: &mut PartDraft, commands: &[u8]) -> Result<Vec<u8>, Status> {
    let malformed = |why: &str| {
        tracing::warn!("refused a malformed step of a transaction: {why}");
        Status::Unavailable
    };
    let (mut records, mut replies) = (RecordReader::new(commands), Vec::new());
    while let Some(record) = records.next_record().map_err(|bad| malformed(bad.0))? {
        let Record::Command { db, args } = record else {
            return Err(malformed("a record that is no command"));
        };
        draft.run(db, &args, &mut replies).map_err(malformed)?;
        if replies.len().max(draft.effects_bytes()) > BYTES_MAX {
            return Err(Status::TooLarge);
        }
    }
    Ok(replies)
}
