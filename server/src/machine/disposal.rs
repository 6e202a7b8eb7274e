//! What becomes of the data of replicas that have left.
//!
//! A topology that has removed a replica does not prove that its successors still exist: they may be beneath the mount
//! point of the volume that has just returned.
//!
//! Invariant: a log is deleted only after every shard has shown a leader and all its replicas, since it was set aside.

use std::path::{Path, PathBuf};

use base::random::random_id;
use cluster::fleet::Observation;
use cluster::survey::Survey;

use super::error::MachineError;
use super::folder::Folder;
use super::membership::ASKED_MAX;
use super::{ASK_INTERVAL, Machine};

/// The beginnings of folders' names: data that a person deletes, data that wait for the cluster, and the rest of a
/// deletion.
const GIVEN_UP: &str = "given-up-";
const REMOVED: &str = "removed-";
const DELETED: &str = "deleted-";

/// Sets a shard's folder aside. That of a node which was given up may have writes that no other has.
pub(super) fn retire(
    folder: &mut Folder,
    shard: u32,
    node: Option<u64>,
    was_given_up: bool,
) -> Result<(), MachineError> {
    let (prefix, fate) = match was_given_up {
        true => (GIVEN_UP, "until you delete them; `ringfort admin restore` reads them"),
        false => (REMOVED, "until the cluster has all its replicas"),
    };
    let name = node.map_or_else(random_id, |node| node.to_string());
    let kept = folder.set_aside(shard, &format!("{prefix}{name}"))?;
    tracing::info!(
        shard,
        "this machine's replica has left. Its data stay in {} {fate}",
        kept.display()
    );
    Ok(())
}

impl Machine {
    /// Deletes what was set aside whenever that is safe.
    pub(super) async fn dispose(&self) {
        let dir = self.folder.lock().dir().to_owned();
        loop {
            let removed = named(&dir, REMOVED);
            if !removed.is_empty() && self.cluster_is_complete().await {
                for path in removed {
                    // So that nobody restores a part of it. If this fails, the next round tries again.
                    let _ = std::fs::rename(path, dir.join(format!("{DELETED}{}", random_id())));
                }
            }
            for path in named(&dir, DELETED) {
                let deleted = tokio::task::spawn_blocking(|| std::fs::remove_dir_all(path)).await;
                if let Ok(Err(error)) = deleted {
                    tracing::warn!("cannot delete a replica's data in {}: {error}", dir.display());
                }
            }
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }

    async fn cluster_is_complete(&self) -> bool {
        let Some(known) = self.topology() else { return false };
        for (_, replica) in known.replicas().take(ASKED_MAX) {
            let Ok(survey) = Survey::from(&replica.peer, &self.identity.wire).await else {
                continue;
            };
            return Observation::of(&survey).await.is_some_and(|seen| {
                known.fleet().is_some_and(|own| own.id == seen.fleet.id)
                    && survey.topology.epoch >= known.epoch()
                    && seen.situation.unfinished().is_none()
            });
        }
        false
    }
}

fn named(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    // The folder may have a user's files too.
    let is_id = |rest: &str| rest.chars().all(|letter| letter.is_ascii_hexdigit() || letter == '-');
    let found = entries.filter(|entry| {
        entry.file_name().to_string_lossy().strip_prefix(prefix).is_some_and(is_id)
    });
    found.map(|entry| entry.path()).collect()
}
