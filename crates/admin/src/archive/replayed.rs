//! The RDB files of shards that were replayed, and how they fit together.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster::migration::SlotSet;
use keyspace::slot::SLOTS;
use shard::{BatchId, Replay, SlotState};

use super::replay::write;
use crate::error::{Error, Result};

/// A shard's data as of a moment.
pub(super) struct Replayed {
    /// The file with its keys.
    pub(super) path: PathBuf,
    /// The state of each slot.
    slots: Vec<SlotState>,
    /// The slots that were being given to other shards.
    outgoing: SlotSet,
    /// The transactions across shards that it had committed as their home.
    committed: Vec<BatchId>,
    /// Those that it had prepared, each with its home.
    prepared: Vec<(BatchId, u32)>,
}

impl Replayed {
    /// Applies the prepared transactions that are among `to_finish`, and writes the keys to `path`.
    pub(super) async fn write(
        mut replay: Replay,
        to_finish: &[BatchId],
        path: PathBuf,
    ) -> Result<Replayed> {
        let (slots, outgoing) = (replay.slots(), replay.outgoing());
        let (committed, prepared) = (replay.committed(), replay.prepared());
        for (id, _) in prepared.iter().filter(|(id, _)| to_finish.contains(id)) {
            replay.finish(*id).map_err(|why| Error::Damaged(why.to_string()))?;
        }
        let file = path.clone();
        let written = tokio::task::spawn_blocking(move || write(replay, &file)).await;
        written.expect("writing a file does not panic")?;
        Ok(Replayed { path, slots, outgoing, committed, prepared })
    }
}

/// Removes the shards whose files lack a transaction that its home had committed. Returns those transactions.
pub(super) fn remove_unfinished(replayed: &mut BTreeMap<u32, Replayed>) -> Vec<BatchId> {
    let prepared = replayed.values().flat_map(|one| &one.prepared);
    let is_committed = |(id, home): &&(BatchId, u32)| {
        replayed.get(home).is_some_and(|home| home.committed.contains(id))
    };
    let committed: Vec<BatchId> = prepared.filter(is_committed).map(|(id, _)| *id).collect();
    replayed.retain(|_, one| !one.prepared.iter().any(|(id, _)| committed.contains(id)));
    committed
}

/// The temporary folder for the RDB files. Dropping it deletes the folder.
pub(super) struct Spool(pub(super) PathBuf);

impl Spool {
    pub(super) fn create(parent: &Path) -> Result<Spool> {
        let path = parent.join(format!("ringfort-restore-{}", std::process::id()));
        let created = std::fs::create_dir_all(&path);
        created.map_err(|error| Error::file("create", &path, error))?;
        #[cfg(unix)]
        delete_at_signal(path.clone()).map_err(|error| Error::context("cannot start", error))?;
        Ok(Spool(path))
    }
}

/// An interrupted command must not leave a copy of all data behind. On a thread of its own, since a replay blocks.
#[cfg(unix)]
fn delete_at_signal(path: PathBuf) -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    /// As shells report the end by a signal.
    const BY_SIGNAL: i32 = 128;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let kinds = [SignalKind::interrupt(), SignalKind::terminate()];
    let (mut first, mut second) = {
        let _entered = runtime.enter();
        (signal(kinds[0])?, signal(kinds[1])?)
    };
    let watch = move || {
        let kind = runtime.block_on(async {
            tokio::select! { _ = first.recv() => kinds[0], _ = second.recv() => kinds[1] }
        });
        drop(Spool(path));
        eprintln!(
            "ringfort: interrupted, so keys may be missing: `ringfort admin restore` adds them, and with --users the users"
        );
        std::process::exit(BY_SIGNAL + kind.as_raw_value());
    };
    std::thread::Builder::new().spawn(watch).map(drop)
}

impl Drop for Spool {
    fn drop(&mut self) {
        // Best effort.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// For each slot, the shard to restore it from. In order of preference: one that served it and was not migrating it,
/// one that served it, one that had frozen it for a migration.
pub(super) fn owners<'a>(replayed: impl Iterator<Item = (u32, &'a Replayed)>) -> Vec<Option<u32>> {
    let mut best = vec![None; usize::from(SLOTS)];
    for (shard, one) in replayed {
        for slot in 0..SLOTS {
            let rank = match one.slots[usize::from(slot)] {
                SlotState::Foreign => continue,
                SlotState::Frozen => 1,
                SlotState::Served if one.outgoing.contains(slot) => 2,
                SlotState::Served => 3,
            };
            let known = &mut best[usize::from(slot)];
            if known.is_none_or(|(known, _)| rank > known) {
                *known = Some((rank, shard));
            }
        }
    }
    best.into_iter().map(|owner| owner.map(|(_, shard)| shard)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_that_was_moving_is_restored_from_one_shard() {
        let one = |states: [SlotState; 4], outgoing: &[u16]| {
            let mut slots = vec![SlotState::Foreign; usize::from(SLOTS)];
            slots[..4].copy_from_slice(&states);
            let outgoing = outgoing.iter().copied().collect();
            Replayed {
                path: PathBuf::new(),
                slots,
                outgoing,
                committed: Vec::new(),
                prepared: Vec::new(),
            }
        };
        use SlotState::{Foreign, Frozen, Served};
        // Slot 0 was frozen at its source, and 1 was served by its target already. The source of slot 2 had a clock
        // that was late. Slot 3 had not moved.
        let source = one([Frozen, Frozen, Served, Served], &[0, 1, 2]);
        let target = one([Foreign, Served, Served, Foreign], &[]);
        for pair in [[(4, &source), (5, &target)], [(4, &source), (5, &target)]] {
            assert_eq!(owners(pair.into_iter())[..5], [Some(4), Some(5), Some(5), Some(4), None]);
        }
    }
}
