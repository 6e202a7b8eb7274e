//! Purges the log up to a checkpoint, but keeps a limited number of entries before it: then a follower that
//! was briefly unreachable needs no snapshot, and the log's size on disk is bounded.
//!
//! openraft would limit only the number of entries, each of which may have a few bytes or hundreds of
//! megabytes, so its own purging is switched off. Every replica purges for itself.

use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::start::CHECKPOINTS_POSTPONED_MAX;
use super::{Group, GroupOptions, GroupStatus, Inner, Leadership};
use crate::log::GroupReader;
use crate::state_machine::LogGrowth;

/// Entries kept before a checkpoint; but at most half as many as lead to a checkpoint, or tiny settings
/// would never purge.
const ENTRIES_KEPT_MAX: u64 = 4096;
/// Their bytes are limited to this fraction of `checkpoint-log-bytes`, so that the log takes a quarter more
/// than the setting says. With its default that is 64 MiB, which a fast network carries in about a second.
const BYTES_KEPT_DIVISOR: u64 = 4;
/// While room is short they are limited to this, and so is what is kept for followers and archives once it is used up.
const SHORT_BYTES_KEPT_MAX: u64 = 256 << 10;
const FULL_BYTES_KEPT_MAX: u64 = 4 << 20;
/// Entries that are purged at once, while writes wait: some milliseconds.
const STEP_ENTRIES_MAX: u64 = 256 * 1024;
/// Interval between checks whether followers have received what is kept for them.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Purges after each checkpoint; ends with the group, which it does not keep alive.
pub(super) async fn purge_after_checkpoints(
    group: Weak<Inner>,
    log: GroupReader,
    growth: Arc<LogGrowth>,
    mut leadership: watch::Receiver<Leadership>,
) {
    loop {
        let Some(inner) = group.upgrade() else { return };
        let made = inner.checkpoints.current().and_then(|current| current.manifest().last);
        let mut metrics = inner.metrics().clone();
        drop(inner);
        // openraft purges only up to a checkpoint that it knows of, which it does a moment after the
        // checkpoint was made.
        while metrics.borrow_watched().snapshot < made {
            if metrics.changed().await.is_err() {
                return;
            }
        }
        let Some(inner) = group.upgrade() else { return };
        let Ok(is_all) = purge(&Group { inner }, &log, &growth).await else { return };
        tokio::select! {
            () = growth.made.notified() => {}
            () = tokio::time::sleep(CHECK_INTERVAL), if !is_all => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Purges what no follower needs. Returns whether everything was purged that should be.
async fn purge(group: &Group, log: &GroupReader, growth: &LogGrowth) -> Result<bool, ()> {
    let mut status = group.status();
    let GroupOptions { checkpoint_entries, checkpoint_log_bytes, .. } = group.inner.options;
    let entries_max = ENTRIES_KEPT_MAX.min(checkpoint_entries / 2);
    let room = group.disk_room();
    let bytes_max = (checkpoint_log_bytes / BYTES_KEPT_DIVISOR).min(if room.is_short {
        SHORT_BYTES_KEPT_MAX
    } else {
        u64::MAX
    });
    let wanted = log.kept_from(status.checkpoint, entries_max, bytes_max);
    let dispensable = group.dispensable_followers(&status);
    // Clients would be refused for the sake of a follower that does not catch up.
    status.answering.retain(|node| !(room.is_short && dispensable.contains(node)));
    let transfers = &group.inner.snapshot_transfers;
    let sends_snapshot =
        if room.is_short { transfers.is_any_running() } else { transfers.is_any() };
    let needed = needed_from(&status, sends_snapshot)
        .min(group.needed_by_archive().await.unwrap_or(u64::MAX));
    let mut kept = wanted.min(needed.max(status.purged + 1));
    if kept < wanted {
        // A follower or an archive that never catches up must not fill the disk.
        let (entries, bytes) = (status.last_log.saturating_sub(kept), log.bytes_from(kept));
        if growth.is_worth(CHECKPOINTS_POSTPONED_MAX, entries, bytes)
            || (room.is_full && bytes > FULL_BYTES_KEPT_MAX)
        {
            kept = wanted;
        }
    }
    kept = kept.min(status.purged + STEP_ENTRIES_MAX);
    assert!(kept <= status.checkpoint + 1, "only entries in a checkpoint are purged");
    if kept > status.purged + 1 {
        group.inner.sequencer.purge(kept - 1).await.map_err(drop)?;
        let is_behind = |matched: &Option<u64>| matched.is_none_or(|index| index + 1 < kept);
        for (node, _) in status.matched.iter().filter(|(_, matched)| is_behind(matched)) {
            let may_catch_up = !room.is_short && !dispensable.contains(node);
            if !may_catch_up && transfers.to(*node).is_none() {
                group.inner.disks.give_up(*node);
            }
        }
    }
    Ok(kept == wanted)
}

/// The first entry needed by a follower that can still catch up with this log: one that answers, or one
/// that continues after the snapshot that it is receiving.
fn needed_from(status: &GroupStatus, sends_snapshot: bool) -> u64 {
    if sends_snapshot {
        return 0;
    }
    let answering = status.matched.iter().filter(|(node, _)| status.answering.contains(node));
    let matched = answering.filter_map(|(_, matched)| *matched);
    let can_catch_up = matched.filter(|matched| *matched >= status.purged);
    can_catch_up.min().map_or(u64::MAX, |matched| matched + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_follower_still_needs_is_kept_unless_it_needs_a_snapshot_anyway() {
        let status = |matched: &[(u64, Option<u64>)], answering: &[u64]| GroupStatus {
            purged: 10,
            matched: matched.to_vec(),
            answering: answering.to_vec(),
            ..GroupStatus::default()
        };
        let slow = status(&[(2, Some(90)), (3, Some(40))], &[2, 3]);
        assert_eq!(needed_from(&slow, false), 41);
        assert_eq!(needed_from(&slow, true), 0, "it continues after the snapshot");
        assert_eq!(needed_from(&status(&[(2, Some(90)), (3, Some(40))], &[2]), false), 91);
        assert_eq!(needed_from(&status(&[(2, Some(9)), (3, None)], &[2, 3]), false), u64::MAX);
    }
}
