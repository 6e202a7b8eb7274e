//! `ringfort admin backup s3://...`: stores the shards' logs and checkpoints, once or continuously.
//!
//! Each round requests the missing entries from every shard's leader, and then stores a ledger. All progress is in the
//! archive, so another run can resume on any machine. A failing shard does not stop the others, and is retried in the
//! next round.

mod round;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use archive::{Archive, Catalog, Era, LedgerWriter, Presence, TimelineId};
use base::random::random_u64;
use cluster::admin::proto;
use cluster::survey::Survey;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::archiver::ShardArchiver;
use super::checkpoints::{CheckpointTask, Stored, UploadProgress};
use super::clock::Clock;
use super::compaction::Compaction;
use super::report::Report;
use super::{millis, open};
use crate::args::{AdminArgs, ArchiveArgs};
use crate::error::{Error, Result};
use crate::progress::{Bar, TICK_INTERVAL};

/// How long a one-time backup retries while a shard or the storage is unreachable.
const ONCE_RETRY_MAX: Duration = Duration::from_secs(180);
/// Interval between the rounds of a one-time backup, and between checks for added and removed shards.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a backup that is not continuous tries to store checkpoints.
const CHECKPOINT_ATTEMPTS_MAX: u32 = 3;
/// Interval between reports of a continuous backup.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between progress reports of checkpoint uploads.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between compactions, each of which lists the whole archive.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(3600);
/// Checkpoints that are stored at the same time. They read whole shards.
const CHECKPOINTS_MAX: usize = 2;

/// Runs the command.
pub(crate) async fn backup(args: &AdminArgs, address: &str, options: &ArchiveArgs) -> Result<()> {
    let archive = open(address, options.key_file.as_deref()).await?;
    let asked_at = Instant::now();
    let survey = crate::survey(args).await?;
    let clock = Clock::new(round::reading(&survey, asked_at.elapsed()));
    let mut catalog = archive.claim(&survey.topology.cluster_id).await?.catalog;
    let era = catalog.ledger.era();
    let shards = catalog
        .shards()
        .into_iter()
        .map(|id| (id, ShardArchiver::resume(&catalog, era, id)))
        .collect();
    catalog.retain_latest();
    let run = Backup {
        options,
        is_json: args.json,
        may_take_over: options.take_over,
        began_ms: clock.now_ms(),
        clock,
        ledgers: LedgerWriter::new(random_u64()),
        restorable_ms: catalog.last_ms(era),
        archive,
        catalog,
        era,
        shards,
        survey,
        leaving: BTreeMap::new(),
        checkpoints: JoinSet::new(),
        upload: Arc::default(),
        stored_while_compacting: None,
        configuration: None,
        errors: Vec::new(),

        bytes: 0,
    };
    if options.follow { run.follow().await } else { run.once().await }
}

/// A running backup.
struct Backup<'a> {
    options: &'a ArchiveArgs,
    is_json: bool,
    /// `--take-over`. Cleared once shard 0 was checked, so that it does not apply to a later loss of data.
    may_take_over: bool,
    archive: Archive,
    /// The recent part of the archive.
    catalog: Catalog,
    /// The last moment that can be restored, as of the last ledger that was stored.
    restorable_ms: Option<u64>,
    ledgers: LedgerWriter,
    era: Era,
    clock: Clock,
    began_ms: u64,
    shards: BTreeMap<u32, ShardArchiver>,
    /// Removed shards whose last entries are missing, and since when.
    leaving: BTreeMap<u32, (Presence, u64)>,
    /// The cluster as of the last round.
    survey: Survey,
    checkpoints: JoinSet<(TimelineId, Result<Stored>)>,
    upload: Arc<UploadProgress>,
    /// Objects that the listing of a running `compaction` may lack.
    stored_while_compacting: Option<Vec<(String, u64)>>,
    /// The users and settings that were stored last, and when.
    configuration: Option<(proto::Configuration, u64)>,
    /// What failed in the last round.
    errors: Vec<Error>,
    /// Stored by this run.
    bytes: u64,
}

impl Backup<'_> {
    /// Stores everything that is committed now.
    async fn once(mut self) -> Result<()> {
        let (mut worked_at, mut is_failing, mut failures) = (Instant::now(), false, 0);
        let wanted_ms = self.began_ms;
        loop {
            let was_done = self.restorable_ms >= Some(wanted_ms);
            self.round().await;
            if let Some(error) = self.errors.first() {
                if matches!(error, Error::ForeignArchive { .. })
                    || worked_at.elapsed() >= ONCE_RETRY_MAX
                {
                    return Err(error.clone());
                }
                if !std::mem::replace(&mut is_failing, true) {
                    eprintln!(
                        "{error}; trying again for {} minutes",
                        ONCE_RETRY_MAX.as_secs() / 60
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            is_failing = false;
            self.start_checkpoints().await;
            let is_done = self.restorable_ms >= Some(wanted_ms);
            match (self.checkpoints.is_empty(), is_done) {
                // The extra round has reported the restorable time to the nodes.
                (true, true) if was_done => break,
                (true, false) if worked_at.elapsed() >= ONCE_RETRY_MAX => {
                    return Err(Error::Refused(
                        "the present cannot be restored, although nothing has failed: check \
                        the clocks"
                            .into(),
                    ));
                }
                (true, false) => tokio::time::sleep(POLL_INTERVAL / 2).await,
                _ => {}
            }
            while !self.checkpoints.is_empty() {
                match self.wait_for_checkpoint().await {
                    Ok(()) => worked_at = Instant::now(),
                    Err(why) if failures + 1 >= CHECKPOINT_ATTEMPTS_MAX => return Err(why),
                    Err(why) => {
                        eprintln!("{why}; trying again");
                        failures += 1;
                    }
                }
            }
        }
        let compacted = self.compaction().run().await?;
        let report = self.report();
        report.print();
        self.options.report.as_ref().map_or(Ok(()), |path| report.write(path, compacted.bytes))
    }

    /// Waits for the next checkpoint that ends, and shows the progress of all uploads meanwhile.
    async fn wait_for_checkpoint(&mut self) -> Result<()> {
        let bar = Bar::new(self.is_json, "storing checkpoints");
        let interval = if bar.is_visible() { TICK_INTERVAL } else { PROGRESS_INTERVAL };
        loop {
            match tokio::time::timeout(interval, self.checkpoint_ended()).await {
                Ok(ended) => return ended,
                Err(_) => self.report().show_upload(&self.upload, &bar),
            }
        }
    }

    /// Stores every write soon after it was committed, until the process is ended.
    async fn follow(mut self) -> Result<()> {
        let (mut reported, mut compacted) = (None::<(Instant, Report)>, None::<Instant>);
        let (mut worked_at, mut compacting) = (Instant::now(), JoinSet::new());
        let compaction_interval =
            self.options.keep.map_or(COMPACTION_INTERVAL, |keep| COMPACTION_INTERVAL.min(keep / 2));
        let first_ms = self.restorable_ms;
        loop {
            let (next, before_ms) = (Instant::now() + self.options.interval, self.restorable_ms);
            self.round().await;
            let report = self.report();
            let first_error = self.all_errors().next();
            match first_error {
                Some(error @ Error::ForeignArchive { .. }) if self.options.fail_after.is_some() => {
                    return Err(error.clone());
                }
                Some(_) if self.restorable_ms > before_ms && self.errors.is_empty() => {
                    worked_at = Instant::now()
                }
                Some(error)
                    if self
                        .options
                        .fail_after
                        .is_some_and(|after| worked_at.elapsed() >= after) =>
                {
                    return Err(error.clone());
                }
                Some(_) => {}
                None => worked_at = Instant::now(),
            }
            self.start_checkpoints().await;
            if self.restorable_ms > before_ms
                && compacting.is_empty()
                && compacted.is_none_or(|at| at.elapsed() >= compaction_interval)
            {
                (compacted, self.stored_while_compacting) =
                    (Some(Instant::now()), Some(Vec::new()));
                compacting.spawn(self.compaction().run());
            }
            let has_begun = before_ms == first_ms && self.restorable_ms != first_ms;
            if has_begun
                || reported.as_ref().is_none_or(|(at, last)| {
                    at.elapsed() >= REPORT_INTERVAL || last.errors != report.errors
                })
            {
                report.print();
                reported = Some((Instant::now(), report));
            }
            self.wait_for_next_round(next).await;
            if let Some(ended) = compacting.try_join_next() {
                let recent = self.stored_while_compacting.take().unwrap_or_default();
                match ended.expect("compaction does not panic") {
                    Ok(compacted) => self.refresh(compacted.catalog, &recent),
                    Err(why) => eprintln!("old backups are not deleted yet: {why}"),
                }
            }
        }
    }

    /// Returns early when a checkpoint was stored, or shards have come or gone.
    async fn wait_for_next_round(&mut self, next: Instant) {
        while Instant::now() < next {
            let look_at = next.min(Instant::now() + POLL_INTERVAL);
            match tokio::time::timeout_at(look_at, self.checkpoint_ended()).await {
                Ok(Ok(())) => return,
                // The next report includes the error.
                Ok(Err(_)) => {}
                Err(_) if self.is_changing().await => return,
                Err(_) => {}
            }
        }
    }

    /// Whether the cluster has other shards than in the last round, or one of them is not in the archive yet.
    async fn is_changing(&self) -> bool {
        let known = &self.survey.topology;
        let has_timeline = |id| self.shards.get(&id).is_some_and(|shard| shard.timeline.is_some());
        if !self.leaving.is_empty()
            || (self.restorable_ms.is_some()
                && !known.shards.iter().all(|shard| has_timeline(shard.id)))
        {
            return true;
        }
        let Some(node) =
            self.survey.leader(0).filter(|_| known.cluster_id != cluster::STANDALONE_CLUSTER_ID)
        else {
            return false;
        };
        match async { self.survey.connect(node).await?.status().await }.await {
            Ok(status) => status.topology.is_some_and(|now| {
                (now.shards.len(), now.next_node_id) != (known.shards.len(), known.next_node_id)
            }),
            // The round finds the next leader.
            Err(_) => true,
        }
    }

    /// Starts to store checkpoints that are due: first where the present cannot be restored, then the oldest.
    async fn start_checkpoints(&mut self) {
        if self.errors.iter().any(|error| matches!(error, Error::ForeignArchive { .. })) {
            return;
        }
        let (every_ms, now_ms) = (millis(self.options.checkpoint_every), self.clock.now_ms());
        // One backup takes one checkpoint of each shard, however long that takes.
        let is_done = |checked_ms| !self.options.follow && checked_ms >= self.began_ms;
        let mut due = Vec::new();
        for id in self.survey.topology.shards.iter().map(|shard| shard.id) {
            let Some(shard) = self.shards.get(&id).filter(|shard| !shard.checkpoints.is_storing)
            else {
                continue;
            };
            let Some(timeline) = shard.timeline.clone() else { continue };
            let parts = self.catalog.start_that_reaches(&timeline, shard.mark.index);
            let oldest_ms = parts.and_then(|parts| Some(parts.last()?.at_ms));
            let last = &shard.checkpoints;
            if oldest_ms.is_none()
                || (now_ms.abs_diff(last.checked_ms) >= every_ms && !is_done(last.checked_ms))
            {
                due.push((
                    (last.error.is_some(), oldest_ms.is_some(), last.checked_ms),
                    timeline,
                    oldest_ms,
                ));
            }
        }
        due.sort();
        for (_, timeline, oldest_ms) in due {
            if self.checkpoints.len() < CHECKPOINTS_MAX {
                self.start_checkpoint(timeline, oldest_ms).await;
            }
        }
    }

    async fn start_checkpoint(&mut self, timeline: TimelineId, oldest_ms: Option<u64>) {
        let shard = self.shards.get_mut(&timeline.shard).expect("it was just found");
        let checkpoint_of =
            |node: &cluster::survey::Surveyed| node.group().map_or(0, |group| group.checkpoint);
        // A new timeline takes the checkpoint at which it begins. Later ones are of the present.
        let is_first = oldest_ms.is_none() && shard.checkpoints.index == 0;
        let wanted = if is_first { shard.begins_at } else { shard.mark.index };
        let nodes = self.survey.shard(timeline.shard).unwrap_or_default();
        // Prefer a follower, to keep the load off the leader.
        let follower = nodes.into_iter().find(|node| {
            let fits = if is_first {
                checkpoint_of(node) == wanted
            } else {
                node.group().is_some_and(|group| group.applied >= wanted)
            };
            !node.leads() && node.is_healthy() && fits
        });
        let Some(node) = follower.or_else(|| self.survey.leader(timeline.shard)) else { return };
        let Ok(admin) = self.survey.connect(node).await else { return };
        let task = CheckpointTask {
            archive: self.archive.clone(),
            timeline: timeline.clone(),
            clock: self.clock,
            before: shard.checkpoints.clone(),
            oldest_ms,
            every_ms: millis(self.options.checkpoint_every),
            end: (shard.mark.index, shard.mark.until_ms),
            upload: Arc::clone(&self.upload),
        };
        shard.checkpoints.is_storing = true;
        let is_renewed = !is_first && checkpoint_of(node) < wanted;
        self.checkpoints.spawn(async move { (timeline, task.run(admin, is_renewed).await) });
    }

    /// Waits until a checkpoint was stored; for ever if none is being stored.
    async fn checkpoint_ended(&mut self) -> Result<()> {
        let Some(ended) = self.checkpoints.join_next().await else {
            return std::future::pending().await;
        };
        let (timeline, stored) = ended.expect("storing a checkpoint does not panic");
        let shard = self.shards.get_mut(&timeline.shard);
        let stored = stored.map_err(|why| {
            Error::context(format!("shard {}: its checkpoint was not stored", timeline.shard), why)
        });
        if let Some(shard) = shard.filter(|shard| shard.timeline.as_ref() == Some(&timeline)) {
            if let Ok((after, _)) = &stored {
                shard.checkpoints = after.clone();
            }
            (shard.checkpoints.is_storing, shard.checkpoints.error) =
                (false, stored.as_ref().err().cloned());
        }
        self.add(stored?.1.as_slice());
        Ok(())
    }

    /// Adds newly stored objects to the catalog.
    fn add(&mut self, stored: &[(String, u64)]) {
        for (name, bytes) in stored {
            self.catalog.add(name, *bytes);
            self.bytes += bytes;
        }
        self.catalog.sort();
        self.stored_while_compacting.iter_mut().for_each(|recent| recent.extend_from_slice(stored));
    }

    /// Replaces the catalog by a fresh listing, plus the objects stored since it began.
    fn refresh(&mut self, mut listed: Catalog, recent: &[(String, u64)]) {
        recent.iter().for_each(|(name, bytes)| listed.add(name, *bytes));
        listed.sort();
        listed.ledger.merge(std::mem::take(&mut self.catalog.ledger));
        if listed.ledger.era() > self.era {
            (self.era, self.restorable_ms, self.configuration) = (listed.ledger.era(), None, None);
            let resumed = |id| (id, ShardArchiver::resume(&listed, self.era, id));
            self.shards = listed.shards().into_iter().map(resumed).collect();
        }
        self.catalog = listed;
    }

    fn compaction(&self) -> Compaction {
        let (archive, now_ms) = (self.archive.clone(), self.clock.now_ms());
        Compaction { archive, now_ms, keep: self.options.keep, can_delete: self.ledgers.can_delete }
    }

    /// The errors of the last round, and then those of each shard's last checkpoint.
    fn all_errors(&self) -> impl Iterator<Item = &Error> {
        let of_checkpoints =
            self.shards.values().filter_map(|shard| shard.checkpoints.error.as_ref());
        self.errors.iter().chain(of_checkpoints)
    }

    fn report(&self) -> Report {
        Report {
            is_json: self.is_json,
            until_ms: self.restorable_ms,
            shards: self.survey.topology.shards.len(),
            stored_bytes: self.bytes,
            errors: self.all_errors().map(Error::to_string).collect(),
        }
    }
}
