//! Counts a replica's keys for INFO, without a lock.

use std::time::Duration;

use keyspace::command::Flags;
use keyspace::slot::SLOTS;
use keyspace::{Args, Call, Command, Found, Keyspace, Run, Spec, View};
use proto::forward::{DatabaseKeys, KeyCounts};
use resp::Reply;

use crate::shard::Shard;

/// Keys per database sampled for the average time to live: takes well under a millisecond.
const SAMPLE_MAX: usize = 1_000;

/// Time for prepared batches to finish: a few commits. One whose home is down is not waited for any longer.
const FINISH_WAIT_MAX: Duration = Duration::from_millis(150);

/// After this time without an answer from its quorum, a leader's counts may be old: another one may have been elected.
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(1);

impl Shard {
    /// The keys that this replica has now.
    pub fn key_counts(&self) -> KeyCounts {
        let (keyspace, now_ms) = (&self.keyspace, self.now_ms());
        let count = |db| {
            let expires = keyspace.volatile_len(db) as u64;
            DatabaseKeys {
                db: u32::from(db),
                keys: keyspace.len(db) as u64,
                expires,
                average_ttl_ms: if expires > 0 { average_ttl_ms(keyspace, db, now_ms) } else { 0 },
                subexpiry: keyspace.hashes_with_expiries(db) as u64,
            }
        };
        let used = (0..keyspace.databases()).filter(|db| keyspace.len(*db) > 0);
        let has_quorum = self.group.leads()
            && self
                .group
                .quorum_answered_ago()
                .is_some_and(|ago| ago < self.group.timeout(QUORUM_SILENCE_MAX));
        KeyCounts {
            databases: used.map(count).collect(),
            index: self.reached_index(),
            may_be_old: !has_quorum,
        }
    }

    /// The same after the batches that are prepared now: their clients may already have their replies.
    pub async fn settled_key_counts(&self) -> KeyCounts {
        // A statistic is better early than exact.
        let _ = tokio::time::timeout(FINISH_WAIT_MAX, self.until_prepared_finish()).await;
        self.key_counts()
    }
}

/// An internal read command, not available to clients.
static AVERAGE_TTL: Command = Command {
    spec: Spec { name: "average", flags: Flags::READONLY.and(Flags::KEYLESS_DATA), ..Spec::BASE },
    run: Run::Read(average_ttl),
};

/// The average time to live over a sample of the database's keys; 0, as in Redis, if no sampled key
/// has one.
fn average_ttl_ms(keyspace: &Keyspace, db: u8, now_ms: u64) -> u64 {
    let mut average_ttl_ms = 0;
    let call = Call { command: &AVERAGE_TTL, args: &[], db };
    keyspace.read(&[call], now_ms, &mut |reply| {
        if let Reply::Integer(average) = reply {
            average_ttl_ms = average.unsigned_abs();
        }
    });
    average_ttl_ms
}

fn average_ttl<'v>(view: &'v View<'_>, _: Args<'_>) -> Reply<'v> {
    let (mut sum_ms, mut count) = (0, 0);
    let mut look = |_: &[u8], found: Found<'_>| {
        if let Some(at_ms) = found.expires_at_ms() {
            sum_ms += u128::from(at_ms.saturating_sub(view.now_ms()));
            count += 1;
        }
    };
    if view.len() <= SAMPLE_MAX {
        view.scan(0, SAMPLE_MAX, &mut look);
    } else if view.scan(view.random_below(u64::from(SLOTS) << 32), SAMPLE_MAX, &mut look) == 0 {
        // The scan started at a random slot and may have found few keys up to the last one: start
        // over.
        view.scan(0, SAMPLE_MAX, &mut look);
    }
    let average_ttl = sum_ms.checked_div(count).unwrap_or(0);
    Reply::Integer(i64::try_from(average_ttl).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use keyspace::NoObserver;

    const NOW_MS: u64 = 1_000_000;

    fn write(keyspace: &Keyspace, line: &str) {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let call = Call { command: keyspace::lookup(&args).unwrap(), args: &args, db: 0 };
        let clock = keyspace::Clock { now_ms: NOW_MS, seed: 1 };
        keyspace.write(&[call], clock, &mut NoObserver, &mut |_| {});
    }

    #[test]
    fn the_average_ttl_ignores_keys_without_one() {
        let keyspace = Keyspace::new(1);
        write(&keyspace, "set stays 1");
        assert_eq!(average_ttl_ms(&keyspace, 0, NOW_MS), 0);
        write(&keyspace, "set a 1 px 1000");
        write(&keyspace, "set b 1 px 4000");
        assert_eq!(average_ttl_ms(&keyspace, 0, NOW_MS), 2500);
        for number in 0..3 * SAMPLE_MAX {
            write(&keyspace, &format!("set key:{number} 1 px {}", 2000 + number % 2 * 1000));
        }
        assert!((2300..2700).contains(&average_ttl_ms(&keyspace, 0, NOW_MS)));
    }
}
