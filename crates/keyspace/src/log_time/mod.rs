//! Sets the log's time back after clocks were corrected. Decision 0034.
//!
//! The time of a keyspace is the latest of its entries, so that no expired key returns. One entry from a clock that was
//! ahead would stop it until the real time has caught up. So from feature level 3 on, an entry that is far behind sets
//! it back, after everything that has expired was deleted.
//!
//! It may as well be this entry whose clock is wrong. So the keys keep their times of expiry, with one exception: if
//! the log had *skipped* about as much time as it now goes back, the wrong clock was the earlier one. Then keys with a
//! short life keep what was left of it.

use base::level;

use crate::command::{Level, lookup};
use crate::expired::expired_len;
use crate::internal::FIELDS_MAX;
use crate::keyspace::{Call, Keyspace};
use crate::once::{KEPT_MS, KEPT_REPLIES};
use crate::packed::{Packed, Value};
use crate::slot::SLOTS;
use crate::slot_data::is_live;

/// An entry that is further behind than this sets the time back. Clocks that agree differ by half as much, and then the
/// time stands still for a moment instead.
pub const BEHIND_MS_MAX: u64 = 2_000;

/// A step back undoes a skip if it ends in the first such part of it. A shard that was only idle or stopped skips time
/// too.
const UNDONE_WITHIN_ONE_IN: u64 = 10;

/// A life is short if it is below this part of the step back. Such a key may be older than the jump, but then it had
/// outlived the keys that the jump has deleted by no more than this part.
const SHORT_ONE_IN: u64 = 100;

/// What a keyspace remembers of the jumps of its time. Part of the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeJumps {
    /// The log has no entries between these two times. From 0: its history is unknown.
    pub(crate) skipped_ms: (u64, u64),
    /// A time that the log had reached before a clock that may be behind set it back. To return there skips nothing.
    pub(crate) reached_ms: u64,
    /// Replies of ONCE for tokens up to this time may have expired early.
    pub(crate) tokens_lost_ms: u64,
}

impl TimeJumps {
    /// Notes an entry that does not set the time back. Remembers the gap that a corrected clock could end in for
    /// longest.
    pub(crate) fn pass(&mut self, last_ms: u64, now_ms: u64) {
        let (from_ms, to_ms) = self.skipped_ms;
        if from_ms == 0 {
            self.skipped_ms = (0, 0);
        }
        let left_ms = (self.skipped_ms.1 - from_ms).saturating_sub(last_ms.saturating_sub(to_ms));
        let begin_ms = last_ms.max(self.reached_ms);
        if last_ms > 0 && now_ms.saturating_sub(begin_ms) > left_ms.max(BEHIND_MS_MAX) {
            self.skipped_ms = (begin_ms, now_ms);
        }
    }

    /// Replies for tokens up to this time may be lost too.
    pub(crate) fn lose_tokens(&mut self, upto_ms: u64) {
        self.tokens_lost_ms = self.tokens_lost_ms.max(upto_ms);
    }

    /// Notes an entry that sets the time back. Returns whether it undoes a skip.
    fn go_back(&mut self, last_ms: u64, now_ms: u64) -> bool {
        let (from_ms, to_ms) = std::mem::take(&mut self.skipped_ms);
        let near_ms = match from_ms {
            0 => to_ms,
            _ => from_ms + (to_ms - from_ms) / UNDONE_WITHIN_ONE_IN,
        };
        let was_skipped = (from_ms.saturating_sub(BEHIND_MS_MAX)..near_ms).contains(&now_ms);
        if !was_skipped {
            self.reached_ms = self.reached_ms.max(last_ms);
        }
        // Not beyond the present, or every new token would be refused.
        self.tokens_lost_ms = last_ms.saturating_sub(KEPT_MS).max(self.tokens_lost_ms).min(now_ms);
        was_skipped
    }
}

/// A command with its database.
type Command = (u8, Vec<Vec<u8>>);

impl Keyspace {
    /// Whether an entry with this time would set the log's time back.
    pub fn is_ahead_of(&self, now_ms: u64) -> bool {
        self.level() >= level::TRANSACTIONS
            && self.last_now_ms().saturating_sub(now_ms) > BEHIND_MS_MAX
    }

    /// Call it before each entry, unless [`Keyspace::is_ahead_of`] it.
    pub fn pass_time(&self, now_ms: u64) {
        if self.level() >= level::TRANSACTIONS {
            self.writer().time_jumps.pass(self.last_now_ms(), now_ms);
        }
    }

    /// Sets the time back. `write` has to run each command as one of the entry, which has this time.
    pub fn set_time_back(&self, now_ms: u64, write: &mut dyn FnMut(&Call<'_>)) {
        let last_ms = self.last_now_ms();
        let mut run = |(db, args): Command| {
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            write(&Call { command: lookup(&args).expect("it is in the table"), args: &args, db });
        };
        // Scripts that ran at the old time notice by this that they have to run again.
        run((0, vec![b"ringfort.time".to_vec()]));
        self.for_expiring_keys(&mut run, |packed| deletions(packed, last_ms));
        self.set_last_now_ms(now_ms);
        if self.writer().time_jumps.go_back(last_ms, now_ms) {
            self.for_expiring_keys(&mut run, |packed| earlier_expiries(packed, last_ms, now_ms));
        }
    }

    /// Runs the commands that `commands` returns for each key that has an expiry, or fields with one.
    fn for_expiring_keys(
        &self,
        run: &mut dyn FnMut(Command),
        commands: impl Fn(&Packed) -> Vec<Vec<Vec<u8>>>,
    ) {
        for db in (0..self.databases()).chain([KEPT_REPLIES]) {
            let database = self.database(db);
            if database.volatile_len() == 0 && database.timed_len() == 0 {
                continue;
            }
            // The source of an import decides what has expired.
            for slot in (0..SLOTS).filter(|slot| !self.is_imported(*slot)) {
                let data = self.lock_slot(db, slot).expect("the database has keys");
                let all: Vec<_> = data.table().iter().flat_map(&commands).collect();
                drop(data);
                all.into_iter().for_each(|args| run((db, args)));
            }
        }
    }

    /// An entry raises the level. What earlier versions did with the time is not known.
    pub(crate) fn begin_time_jumps(&self, from: Level, to: Level) {
        if from < level::TRANSACTIONS && to >= level::TRANSACTIONS {
            self.writer().time_jumps.skipped_ms = (0, self.last_now_ms());
        }
    }

    /// Tokens of ONCE up to this time may have lost their replies early.
    pub fn tokens_lost_ms(&self) -> u64 {
        self.writer().time_jumps.tokens_lost_ms
    }
}

/// The commands that delete a key, or its fields, if they have expired.
fn deletions(packed: &Packed, last_ms: u64) -> Vec<Vec<Vec<u8>>> {
    let commands = expired_len(packed, last_ms).div_ceil(FIELDS_MAX);
    (0..commands).map(|_| vec![b"ringfort.expire".to_vec(), packed.key().to_vec()]).collect()
}

/// The commands that leave a key, and its fields, the life that they had left, if that is short compared with the jump.
/// A longer one may be from before the jump, and such a key must not expire early.
fn earlier_expiries(packed: &Packed, last_ms: u64, now_ms: u64) -> Vec<Vec<Vec<u8>>> {
    let earlier = |expires_at_ms: Option<u64>| {
        let left_ms = expires_at_ms?.checked_sub(last_ms)?;
        // Not 0, which would delete the key a millisecond early.
        (left_ms < (last_ms - now_ms) / SHORT_ONE_IN)
            .then(|| (now_ms + left_ms.max(1)).to_string().into_bytes())
    };
    let key = || packed.key().to_vec();
    let mut commands = Vec::new();
    if let Value::Hash(hash) = packed.value()
        && hash.next_expiry_ms().is_some()
        && is_live(packed, last_ms)
    {
        for (field, _) in hash.iter(last_ms) {
            let field = field.to_bytes().into_owned();
            let Some(at) =
                earlier(hash.field(&field, last_ms).and_then(|field| field.expires_at_ms))
            else {
                continue;
            };
            commands.push(vec![
                b"hpexpireat".into(),
                key(),
                at,
                b"fields".into(),
                b"1".into(),
                field,
            ]);
        }
    }
    commands.extend(earlier(packed.expires_at_ms()).map(|at| vec![b"pexpireat".into(), key(), at]));
    commands
}

#[cfg(test)]
mod tests;
