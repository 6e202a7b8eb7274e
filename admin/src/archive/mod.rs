//! `ringfort admin backup s3://...`: stores the shards' logs and checkpoints in an archive, once or continuously.
//!
//! Each round asks every shard's leader for the entries that the archive lacks (`archiver`). What was stored is in the
//! archive itself, so another run continues there, also on another machine. A shard that fails does not stop the
//! others, and is tried again in the next round.
//!
//! `restore` is the way back, and `list` shows from which moments it can begin.

mod archiver;
mod list;
mod replay;
mod restore;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use archive::{Archive, ArchiveError, Catalog, Key, Progress};
use futures::StreamExt;
use shard::base::clock::unix_ms;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::archiver::{Copying, ShardArchiver, Stored, StoredCheckpoint, store_checkpoint};
pub(super) use self::list::list;
pub(super) use self::restore::restore;
use super::rdb_file::cannot;
use crate::args::{AdminArgs, ArchiveArgs};
use cluster::survey::Survey;

/// How long one backup tries again when a shard or the storage does not answer.
const ONCE_RETRY_MAX: Duration = Duration::from_secs(180);
/// Between the rounds of a backup that is not continuous.
const ONCE_INTERVAL: Duration = Duration::from_secs(1);
/// A leader is only sure to have sent all writes until this long ago.
const UNCERTAIN_MS: u64 = 1_000;
/// Between lines about a continuous backup.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Between looks for what is older than `--keep`: each lists the whole archive.
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);
/// Checkpoints that are stored at the same time. They read whole shards.
const CHECKPOINTS_MAX: usize = 2;

/// The address, if this is one, and not a path.
pub(super) fn address(text: &Path) -> Option<&str> {
    text.to_str().filter(|text| Archive::is_address(text))
}

/// Opens the archive at an address, with the key in a file.
fn open(address: &str, key_file: Option<&Path>) -> Result<Archive, String> {
    let key = key_file.map(Key::read).transpose().map_err(text)?;
    Archive::at(address, key).map_err(text)
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn text(error: ArchiveError) -> String {
    error.to_string()
}

/// A moment as users read and write it.
fn shown(ms: u64) -> String {
    let at = std::time::UNIX_EPOCH + Duration::from_millis(ms);
    humantime::format_rfc3339_seconds(at).to_string()
}

/// Runs the command.
pub(super) async fn backup(
    args: &AdminArgs,
    address: &str,
    how: &ArchiveArgs,
) -> Result<(), String> {
    let archive = open(address, how.key_file.as_deref())?;
    let survey = super::survey(args).await?;
    archive.claim(&survey.topology.cluster_id).await.map_err(text)?;
    let catalog = archive.catalog().await.map_err(text)?;
    let shards = catalog.shards.iter().filter_map(|(&id, timelines)| {
        let shard = ShardArchiver::resume(id, timelines.last()?, catalog.progress.get(&id));
        Some((id, shard))
    });
    let run = Run {
        how,
        is_json: args.json,
        shards: shards.collect(),
        progress: archive.progress().await.map_err(text)?,
        archive,
        survey,
        checkpoints: JoinSet::new(),
        copying: Arc::default(),
        errors: BTreeMap::new(),
        bytes: 0,
    };
    if how.follow { run.follow().await } else { run.once().await }
}

/// Between lines about checkpoints that are being stored.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Shards whose logs are read at the same time. Each takes some memory.
const SHARDS_MAX: usize = 8;
/// How often a backup that is not continuous tries to store checkpoints.
const CHECKPOINT_ATTEMPTS_MAX: u32 = 3;

/// A shard's timeline, and its checkpoint that was stored there, or why none was.
type CheckpointResult = (u32, String, Result<StoredCheckpoint, String>);

/// A running backup.
struct Run<'a> {
    how: &'a ArchiveArgs,
    is_json: bool,
    shards: BTreeMap<u32, ShardArchiver>,
    progress: Progress,
    archive: Archive,
    /// The cluster as of the last round.
    survey: Survey,
    checkpoints: JoinSet<CheckpointResult>,
    copying: Arc<Copying>,
    /// What failed in the last round, by shard.
    errors: BTreeMap<u32, String>,
    /// Stored by this run.
    bytes: u64,
}

impl Run<'_> {
    /// Stores everything that is committed now.
    async fn once(mut self) -> Result<(), String> {
        let (mut worked_at, mut is_failing) = (Instant::now(), false);
        let (mut failures, mut wanted_ms) = (0, None);
        loop {
            self.round().await;
            if !self.errors.is_empty() {
                if worked_at.elapsed() >= ONCE_RETRY_MAX {
                    return Err(self.first_error());
                }
                if !std::mem::replace(&mut is_failing, true) {
                    let minutes = ONCE_RETRY_MAX.as_secs() / 60;
                    eprintln!("{}; trying again for {minutes} minutes", self.first_error());
                }
                tokio::time::sleep(ONCE_INTERVAL).await;
                continue;
            }
            (worked_at, is_failing) = (Instant::now(), false);
            // The shards' clocks decide what was written before this began.
            let wanted_ms = *wanted_ms.get_or_insert(self.progress.until_ms + UNCERTAIN_MS);
            self.start_checkpoints().await;
            let every = self.how.checkpoint_every;
            let is_due = self.shards.values().any(|shard| {
                self.survey.shard(shard.id).is_some() && shard.is_checkpoint_due(every)
            });
            let is_storing = !self.checkpoints.is_empty();
            if !is_storing && !is_due && self.progress.until_ms >= wanted_ms {
                self.prune().await?;
                self.report();
                return self.write_report().await;
            }
            if !is_storing {
                tokio::time::sleep(ONCE_INTERVAL).await;
            }
            // The writes until then are stored in the next round.
            while !self.checkpoints.is_empty() {
                match tokio::time::timeout(PROGRESS_INTERVAL, self.checkpoint_stored()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(why)) if failures + 1 >= CHECKPOINT_ATTEMPTS_MAX => return Err(why),
                    Ok(Err(why)) => {
                        eprintln!("{why}; trying again");
                        failures += 1;
                    }
                    Err(_) => self.report_copying(),
                }
            }
        }
    }

    /// Stores every write soon after it was committed, until the process is ended.
    async fn follow(mut self) -> Result<(), String> {
        let (mut reported, mut pruned) = (None::<Instant>, None::<Instant>);
        let mut worked_at = Instant::now();
        let is_due =
            |last: Option<Instant>, interval| last.is_none_or(|at| at.elapsed() >= interval);
        loop {
            let next = Instant::now() + self.how.interval;
            let before = std::mem::take(&mut self.errors);
            self.round().await;
            // A checkpoint that is being stored may still succeed; the next one begins below.
            if self.errors.is_empty() {
                worked_at = Instant::now();
            } else if self.checkpoints.is_empty()
                && self.how.fail_after.is_some_and(|after| worked_at.elapsed() >= after)
            {
                return Err(self.first_error());
            }
            self.start_checkpoints().await;
            let is_whole = self.errors.is_empty() && self.checkpoints.is_empty();
            if is_whole && is_due(pruned, PRUNE_INTERVAL) {
                if let Err(why) = self.prune().await {
                    eprintln!("old backups are not deleted yet: {why}");
                }
                pruned = Some(Instant::now());
            }
            if self.errors != before || is_due(reported, REPORT_INTERVAL) {
                self.report();
                reported = Some(Instant::now());
            }
            while let Ok(stored) = tokio::time::timeout_at(next, self.checkpoint_stored()).await {
                if let Err(why) = stored {
                    eprintln!("{why}; trying again");
                }
            }
        }
    }

    /// Stores what is new in each shard.
    async fn round(&mut self) {
        self.errors.clear();
        self.update_survey().await;
        let ids: Vec<u32> = self.survey.topology.shards.iter().map(|shard| shard.id).collect();
        for &id in &ids {
            self.shards.entry(id).or_insert_with(|| ShardArchiver::new(id));
        }
        let (survey, archive) = (&self.survey, &self.archive);
        let present = self.shards.values_mut().filter(|shard| ids.contains(&shard.id));
        let stored = present.map(async |shard| (shard.id, store_log(survey, archive, shard).await));
        let stored = futures::stream::iter(stored).buffer_unordered(SHARDS_MAX);
        let results: Vec<_> = stored.collect().await;
        for (id, result) in results {
            match result {
                Ok(stored) => self.count(id, stored),
                Err(why) => drop(self.errors.insert(id, why)),
            }
        }
        let of_shard = |id: &u32| Some((*id, self.shards.get(id)?.progress()));
        self.progress.shards.extend(ids.iter().filter_map(of_shard));
        let until = ids.iter().map(|id| self.shards[id].until_ms).min();
        self.progress.until_ms = until.unwrap_or(0);
        if let Err(why) = self.archive.set_progress(&self.progress).await {
            self.errors.entry(0).or_insert_with(|| why.to_string());
        }
    }

    fn count(&mut self, id: u32, stored: Stored) {
        self.bytes += stored.bytes;
        if let Some(after) = stored.gap_after_ms {
            eprintln!(
                "shard {id} no longer has all writes after {}: moments between then and now cannot be restored",
                shown(after)
            );
        }
    }

    /// Asks the nodes of the newest topology that is known.
    async fn update_survey(&mut self) {
        let answers = self.survey.nodes.iter().filter_map(|node| node.answer.as_ref().ok());
        let known = answers.filter_map(|answer| answer.topology.as_ref());
        let newest = known.max_by_key(|topology| topology.epoch).unwrap_or(&self.survey.topology);
        if let Some(survey) = Survey::of(newest.clone(), &self.survey.wire).await {
            self.survey = survey;
        }
    }

    /// Starts to store checkpoints that are due.
    async fn start_checkpoints(&mut self) {
        let ids: Vec<u32> = self.survey.topology.shards.iter().map(|shard| shard.id).collect();
        for id in ids {
            let Some(shard) = self.shards.get_mut(&id) else { continue };
            let has_room = self.checkpoints.len() < CHECKPOINTS_MAX;
            if !has_room || !shard.is_checkpoint_due(self.how.checkpoint_every) {
                continue;
            }
            let nodes = self.survey.shard(id).unwrap_or_default();
            // A follower has more time.
            let follower = nodes.into_iter().find(|node| {
                let checkpoint = node.group().map_or(0, |group| group.checkpoint);
                !node.leads() && shard.can_use(checkpoint)
            });
            let Some(node) = follower.or_else(|| self.survey.leader(id)) else { continue };
            let Ok(node) = self.survey.connect(node).await else { continue };
            shard.is_storing_checkpoint = true;
            let (archive, timeline) = (self.archive.clone(), shard.timeline.clone());
            let (before, copying) = (shard.checkpoint.clone(), Arc::clone(&self.copying));
            self.checkpoints.spawn(async move {
                let stored =
                    store_checkpoint(archive, (id, &timeline), before, node, &copying).await;
                (id, timeline, stored)
            });
        }
    }

    /// Waits until a checkpoint was stored; for ever if none is being stored.
    async fn checkpoint_stored(&mut self) -> Result<(), String> {
        let Some(stored) = self.checkpoints.join_next().await else {
            return std::future::pending().await;
        };
        let (id, timeline, stored) = stored.expect("storing a checkpoint does not panic");
        let shard = self.shards.get_mut(&id).expect("shards are not removed");
        shard.is_storing_checkpoint = false;
        let stored =
            stored.map_err(|why| format!("shard {id}: its checkpoint was not stored: {why}"))?;
        self.bytes += stored.bytes;
        if shard.timeline == timeline {
            shard.checkpoint = Some(stored);
        }
        Ok(())
    }

    /// Deletes what is older than `--keep`.
    async fn prune(&mut self) -> Result<(), String> {
        let Some(keep) = self.how.keep else { return Ok(()) };
        let before = unix_ms().saturating_sub(u64::try_from(keep.as_millis()).unwrap_or(u64::MAX));
        // The last moment of the backup stays. A shard that ends before it was removed.
        let before = before.min(self.progress.until_ms);
        let old = self.archive.catalog().await.map_err(text)?.outdated(before);
        self.archive.delete(old).await.map_err(text)
    }

    fn first_error(&self) -> String {
        let first = self.errors.first_key_value();
        first.map_or_else(String::new, |(shard, why)| format!("shard {shard}: {why}"))
    }

    /// Prints how much of the checkpoints is stored. What has not changed counts as read.
    fn report_copying(&self) {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let bytes = load(&self.copying.bytes);
        // What is sent has more than the data.
        let done = load(&self.copying.done).min(bytes);
        if self.is_json {
            println!(
                "{}",
                serde_json::json!({ "checkpoint_bytes": bytes, "checkpoint_bytes_done": done })
            );
        } else {
            println!("storing checkpoints: {done} of at most {bytes} bytes");
        }
    }

    /// Writes how far the archive is, and how large, to `--report`.
    async fn write_report(&self) -> Result<(), String> {
        let Some(path) = &self.how.report else { return Ok(()) };
        let (until_ms, catalog) = (self.progress.until_ms, self.archive.catalog().await);
        let report = serde_json::json!({
            "until": shown(until_ms), "until_ms": until_ms, "stored_bytes": self.bytes,
            "bytes": size(&catalog.map_err(text)?),
        });
        // Not replaced by a new file: it may be mounted, as the termination message of a container is.
        let written = std::fs::write(path, format!("{report}\n"));
        written.map_err(|error| cannot("write", path, &error))
    }

    /// Prints how far the archive is.
    fn report(&self) {
        let until_ms = self.progress.until_ms;
        if self.is_json {
            let errors: Vec<_> = self.errors.values().collect();
            let line = serde_json::json!({
                "until": shown(until_ms), "until_ms": until_ms, "shards": self.survey.topology.shards.len(),
                "stored_bytes": self.bytes, "errors": errors,
            });
            println!("{line}");
            return;
        }
        if !self.errors.is_empty() {
            eprintln!("{}; trying again", self.first_error());
        }
        if until_ms > 0 {
            let (until, bytes) = (shown(until_ms), self.bytes);
            println!("all writes until {until} are stored ({bytes} bytes by this run)");
        }
    }
}

/// The bytes of everything in an archive.
fn size(catalog: &Catalog) -> u64 {
    catalog.shards.values().flatten().map(|timeline| timeline.bytes).sum()
}

/// Stores what is new in a shard.
async fn store_log(
    survey: &Survey,
    archive: &Archive,
    shard: &mut ShardArchiver,
) -> Result<Stored, String> {
    let leader = survey.leader(shard.id).ok_or("no leader answers")?;
    let mut admin = survey.connect(leader).await.map_err(|error| error.to_string())?;
    let stored = shard.store_log(archive, &mut admin).await?;
    // Any of them may lead when the archive continues.
    let nodes = survey.shard(shard.id).unwrap_or_default().into_iter();
    let from = shard.last_index();
    let told = nodes.map(async |node| survey.connect(node).await?.keep_log(from).await);
    for told in futures::future::join_all(told).await {
        if let Err(why) = told {
            tracing::debug!("a node may purge what the backup needs: {why}");
        }
    }
    Ok(stored)
}
