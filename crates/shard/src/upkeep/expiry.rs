//! The leader's expiry cycle. Reads ignore expired keys, and expired fields of hashes, at once. An
//! entry deletes them, so that every replica deletes the same at the same place in the log.

use std::sync::Arc;
use std::time::Duration;

use keyspace::Expired;

use crate::eviction::must_evict;
use crate::execute::TaskReplySink;
use crate::request::{Outcome, Segment};
use crate::shard::Shard;
use crate::slots::NEXT_BATCH;
use metrics::stats::count;

/// Interval of the cycles, as with Redis' `hz 10`.
const CYCLE: Duration = Duration::from_millis(100);

/// Keys and fields deleted by one command: some 50 KB of keys, about a millisecond to apply.
const COUNT_PER_COMMAND: usize = 1000;

/// Keys and fields deleted by one entry, if those before did not suffice: some milliseconds to
/// apply. Under load an entry takes longer, and more may expire meanwhile than one command deletes.
const COUNT_PER_ENTRY_MAX: usize = 4 * COUNT_PER_COMMAND;

/// Entries in one cycle, so that many expired keys leave capacity for clients.
const ENTRIES_PER_CYCLE: usize = 40;

/// Runs for as long as the node lives.
pub(crate) async fn run(shard: Arc<Shard>) {
    let mut leadership = shard.group.watch_leader();
    // The sender lives as long as the group.
    while leadership.wait_for(|now| now.leader == Some(shard.group.node())).await.is_ok() {
        base::tick(CYCLE).await;
        if shard.group.leads() && needs_entry(&shard) {
            shard.batcher.wake();
        }
        let mut count_max = COUNT_PER_COMMAND;
        for _ in 0..ENTRIES_PER_CYCLE {
            if !shard.deletes_expired()
                || !shard.group.has_quorum()
                || !delete_some(&shard, count_max).await
            {
                break;
            }
            count_max = COUNT_PER_ENTRY_MAX.min(count_max * 2);
            // Without fsync an entry waits for nothing, so this thread would not look at its sockets.
            tokio::task::yield_now().await;
        }
    }
}

/// Whether an entry has to set the time back or to evict keys, although no client may write.
fn needs_entry(shard: &Shard) -> bool {
    shard.slots.sets_time_back(&shard.keyspace, shard.now_ms())
        || (must_evict(&shard.settings, &shard.keyspace) && !shard.is_expiry_paused())
}

/// Deletes up to `count_max` keys or fields of hashes. Returns whether the cycle should go on, since there may be more.
async fn delete_some(shard: &Shard, count_max: usize) -> bool {
    // A key in a slot that is about to move would delay the deletion of all others.
    let may_delete = |slot| shard.slots.gate().takes_writes(slot, NEXT_BATCH);
    let mut found = Vec::new();
    let has_come_round = shard.keyspace.expired(shard.now_ms(), count_max, &may_delete, &mut found);
    found.retain(|expired| !shard.across.blocks_write(&expired.key, &[]));
    if found.is_empty() {
        return !has_come_round;
    }
    found.sort();
    let mut segment = Box::<Segment>::default();
    for of_one_db in found.chunk_by(|a, b| a.db == b.db) {
        let mut rest = of_one_db;
        while let [first, ..] = rest {
            let (command, others) = rest.split_at(one_command(rest));
            let mut args: Vec<&[u8]> = vec![b"ringfort.expire"];
            args.extend(command.iter().map(|expired| &expired.key[..]));
            segment.request.write(first.db, &args, true);
            rest = others;
        }
    }
    // What was not deleted is found again in the next cycle.
    if shard.execute(&TaskReplySink, segment).await.response.outcome == Outcome::Done {
        let fields = found.iter().filter_map(|expired| expired.fields).sum::<usize>();
        let keys = found.iter().filter(|expired| expired.fields.is_none()).count();
        count(&shard.metrics.stats.expired, keys as u64);
        count(&shard.metrics.stats.expired_fields, fields as u64);
    }
    !has_come_round
}

/// How many of the first keys one command deletes, at least one: as many as have [`COUNT_PER_COMMAND`] keys and fields
/// to delete.
fn one_command(found: &[Expired]) -> usize {
    let mut left = COUNT_PER_COMMAND;
    let fits = |expired: &&Expired| {
        let fits = expired.count() <= left;
        left = left.saturating_sub(expired.count());
        fits
    };
    found.iter().take_while(fits).count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_deletes_a_limited_number_of_keys_and_fields() {
        let found = |fields: &[Option<usize>]| -> Vec<Expired> {
            fields
                .iter()
                .map(|fields| Expired { db: 0, key: Vec::new(), fields: *fields })
                .collect()
        };
        assert_eq!(one_command(&found(&[None; 3])), 3);
        assert_eq!(one_command(&found(&[None; 1_001])), 1_000);
        assert_eq!(one_command(&found(&[Some(8_000), None])), 1);
        assert_eq!(one_command(&found(&[None, Some(999), None])), 2);
        assert_eq!(one_command(&found(&[None, Some(1_000), None])), 1);
    }
}
