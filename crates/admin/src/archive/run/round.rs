//! One round of a backup: stores each shard's new entries, and then the ledger that records them.

use archive::{CLOCKS_DIFFER_MS, ConfigurationObject, Observation, Presence, RecordWriter};
use cluster::admin::proto;
use cluster::survey::Survey;
use futures::StreamExt;
use prost::Message;

use super::super::archiver::{Round, ShardArchiver};
use super::super::clock::Reading;
use super::super::millis;
use super::Backup;
use crate::error::{Error, Result};
use crate::moment::shown;

/// Shards whose logs are read at the same time. Each takes some memory.
const SHARDS_MAX: usize = 8;
/// How long a removed shard is asked for its last entries.
const LEAVING_MS_MAX: u64 = 20_000;

/// Reads the clocks from a survey. `took`: the survey's duration, which bounds the age of its answers.
pub(super) fn reading(survey: &Survey, took: std::time::Duration) -> Reading {
    let leaders = survey.nodes.iter().filter(|node| node.leads());
    Reading::of(
        leaders.filter_map(|node| Some(node.answer.as_ref().ok()?.now_ms)).collect(),
        millis(took),
    )
}

impl Backup<'_> {
    /// Stores what is new in each shard.
    pub(super) async fn round(&mut self) {
        // The archive counts as foreign until `choose_era` has checked again, even if this round fails earlier.
        self.errors.retain(|error| matches!(error, Error::ForeignArchive { .. }));
        if let Err(why) = self.try_round().await {
            self.errors.push(why);
        }
    }

    async fn try_round(&mut self) -> Result<()> {
        let asked_at = tokio::time::Instant::now();
        self.update_survey().await;
        if !self.survey.nodes.iter().any(cluster::survey::Surveyed::leads) {
            return Err(Error::Unavailable("shard 0: no leader answers".into()));
        }
        self.clock.adjust(reading(&self.survey, asked_at.elapsed()));
        let at_ms = self.clock.now_ms() - millis(asked_at.elapsed());
        self.choose_era().await?;
        let left = self.catalog.ledger.observe(observation(&self.survey.topology, self.era, at_ms));
        self.leaving.extend(left.into_iter().map(|(id, presence)| (id, (presence, at_ms))));
        self.store_logs().await;
        let configured = self.store_configuration().await;
        self.check_checkpoints().await?;
        self.catalog.promise();
        self.ledgers.store(&self.archive, &self.catalog.ledger).await?;
        self.restorable_ms = self.catalog.last_ms(self.era);
        configured
    }

    /// Asks the nodes of the newest topology, until none knows a newer one.
    async fn update_survey(&mut self) {
        let mut topology = self.survey.topology.clone();
        while let Some(survey) = Survey::of(topology.clone(), &self.survey.wire).await {
            self.survey = survey;
            let answers = self
                .survey
                .nodes
                .iter()
                .filter_map(|node| node.answer.as_ref().ok()?.topology.as_ref());
            let Some(newer) = answers
                .max_by_key(|known| known.epoch)
                .filter(|known| known.epoch > topology.epoch)
            else {
                return;
            };
            // Slot moves change the epoch constantly, but no addresses.
            let has_same_nodes = (newer.shards.len(), newer.next_node_id)
                == (topology.shards.len(), topology.next_node_id);
            topology = newer.clone();
            if has_same_nodes {
                self.survey.topology = topology;
                return;
            }
        }
    }

    /// Starts a new era if the clocks were set back, a shard has lost writes, or another store may take over the
    /// archive.
    async fn choose_era(&mut self) -> Result<()> {
        if self.archive.has_era(self.era + 1).await? {
            let listed = self.archive.listing().await?.catalog;
            self.refresh(listed, &[]);
        }
        let seen_ms = self.catalog.ledger.seen().map_or(0, |seen| seen.at_ms);
        let mut is_new = self.clock.now_ms() + CLOCKS_DIFFER_MS < seen_ms;
        if is_new {
            eprintln!(
                "the clocks were set back from {}: the backup begins again, beside the earlier one",
                shown(seen_ms)
            );
        }
        if let Some((id, _)) = self.shards.iter().find(|(_, shard)| shard.is_rewound) {
            eprintln!(
                "shard {id} has lost writes that are stored: the backup begins again, beside the earlier one"
            );
            is_new = true;
        }
        for shard in &self.survey.topology.shards {
            let nodes = shard.replicas.iter().map(|replica| replica.node_id).collect();
            let Some((leader, known)) =
                self.survey.leader(shard.id).zip(self.shards.get(&shard.id))
            else {
                continue;
            };
            if !known.is_foreign(leader, &nodes) {
                continue;
            }
            let founding =
                leader.answer.as_ref().ok().and_then(|status| status.founding).unwrap_or(0);
            // If the earlier store was still backed up after that, the restore was only a trial.
            let restored_ms = self.archive.restored_at_ms(founding).await?;
            if !self.may_take_over && restored_ms.is_none_or(|ms| ms + CLOCKS_DIFFER_MS < seen_ms) {
                self.errors.clear();
                let address = self.archive.address().to_owned();
                return Err(Error::ForeignArchive { address, shard: shard.id });
            }
            is_new = true;
        }
        self.errors.clear();
        self.may_take_over &= self.survey.leader(0).is_none();
        if is_new {
            self.archive.record_era(self.era + 1).await?;
            (self.era, self.restorable_ms, self.configuration) = (self.era + 1, None, None);
            self.shards.clear();
            self.leaving.clear();
        }
        Ok(())
    }

    async fn store_logs(&mut self) {
        let present =
            self.catalog.ledger.seen().map(|seen| seen.shards.clone()).unwrap_or_default();
        for id in present.keys() {
            self.shards.entry(*id).or_default();
        }
        let restorable_ms = self.restorable_ms.unwrap_or(0);
        let round =
            Round { archive: &self.archive, clock: self.clock, era: self.era, restorable_ms };
        let (survey, leaving) = (&self.survey, &self.leaving);
        let stored = self.shards.iter_mut().map(async |(&id, shard)| {
            let stored = match (present.get(&id), leaving.get(&id)) {
                (Some(presence), _) => shard.store_log(&round, survey, (id, presence)).await,
                (None, Some((presence, gone_ms))) => {
                    store_last_log(shard, &round, survey, (id, presence), *gone_ms).await
                }
                (None, None) => Ok(()),
            };
            (id, stored)
        });
        let mut results: Vec<_> =
            futures::stream::iter(stored).buffer_unordered(SHARDS_MAX).collect().await;
        results.sort_by_key(|(id, _)| *id);
        for (id, result) in results {
            let shard = self.shards.get_mut(&id).expect("it was just stored");
            let gone_ms = self.leaving.get(&id).map(|(_, gone_ms)| *gone_ms);
            let is_given_up = gone_ms.is_some_and(|ms| {
                present.contains_key(&id) || self.clock.now_ms() > ms + LEAVING_MS_MAX
            });
            if let Some(after_ms) = shard
                .gap_after_ms
                .take()
                .or((is_given_up && result.is_err()).then_some(shard.mark.until_ms))
            {
                eprintln!(
                    "shard {id} no longer has all writes after {}: moments between then and now cannot be restored",
                    shown(after_ms)
                );
            }
            if result.is_ok() || is_given_up {
                self.leaving.remove(&id);
            }
            self.errors.extend(result.err().map(|why| Error::context(format!("shard {id}"), why)));
            shard
                .timeline
                .iter()
                .for_each(|timeline| self.catalog.ledger.advance(timeline, shard.mark.clone()));
            let stored = std::mem::take(&mut shard.stored);
            self.add(&stored);
        }
    }

    /// Detects checkpoints that a lifecycle rule or another program has deleted. Checking the oldest one is enough,
    /// since it is deleted first.
    async fn check_checkpoints(&mut self) -> Result<()> {
        let present =
            self.survey.topology.shards.iter().filter_map(|shard| self.shards.get(&shard.id));
        let oldest =
            present.filter_map(|shard| {
                let timeline = shard.timeline.as_ref()?;
                Some(timeline.checkpoint(
                    self.catalog.start_that_reaches(timeline, shard.mark.index)?.last()?,
                ))
            });
        let archive = &self.archive;
        let asked =
            futures::stream::iter(oldest).map(async |name| (archive.has(&name).await, name));
        for (is_there, name) in asked.buffer_unordered(SHARDS_MAX).collect::<Vec<_>>().await {
            if !is_there? {
                self.catalog.remove(&name);
                self.errors.push(Error::Damaged(format!("{name} was deleted while it was needed")));
            }
        }
        Ok(())
    }

    /// Stores the users and settings when they have changed, and as often as checkpoints.
    async fn store_configuration(&mut self) -> Result<()> {
        let Some(now) = crate::configuration::read(&self.survey).await? else { return Ok(()) };
        let at_ms = self.clock.now_ms();
        let is_recent =
            |ms: u64| at_ms.abs_diff(ms + CLOCKS_DIFFER_MS) < millis(self.options.checkpoint_every);
        if self.configuration.as_ref().is_some_and(|(last, ms)| *last == now && is_recent(*ms)) {
            return Ok(());
        }
        // Backdated, so that a restore of this round's last moment includes them.
        let earliest_ms = self.configuration.as_ref().map_or(0, |(_, ms)| ms + 1);
        let at_ms = at_ms.saturating_sub(CLOCKS_DIFFER_MS).max(earliest_ms);
        let object = ConfigurationObject { era: self.era, at_ms };
        let (name, mut records) = (object.name(), RecordWriter::default());
        records.put_record(now.encode_to_vec().into());
        self.archive.write(&name, &records).await?;
        self.catalog.ledger.configurations.insert(object);
        self.configuration = Some((now, at_ms));
        Ok(())
    }
}

/// Stores the last entries of a shard that was found to be removed at `gone_ms`, while its nodes still run.
async fn store_last_log(
    shard: &mut ShardArchiver,
    round: &Round<'_>,
    cluster: &Survey,
    (id, presence): (u32, &Presence),
    gone_ms: u64,
) -> Result<()> {
    let replica = |(&node_id, peer): (&u64, &String)| proto::Replica {
        node_id,
        peer: peer.clone(),
        ..Default::default()
    };
    let replicas = presence.nodes.iter().map(replica).collect();
    let shards = vec![proto::Shard { id, replicas, ..Default::default() }];
    let survey = Survey::of(proto::Topology { shards, ..Default::default() }, &cluster.wire).await;
    shard
        .store_log(
            round,
            &survey.ok_or_else(|| Error::Unavailable("its addresses are not known".into()))?,
            (id, presence),
        )
        .await?;
    // It has had no slots since, and no writes.
    shard.mark.until_ms = shard.mark.until_ms.max(gone_ms);
    Ok(())
}

fn observation(topology: &proto::Topology, era: u32, at_ms: u64) -> Observation {
    let shards = topology.shards.iter().map(|shard| {
        let nodes = shard.replicas.iter().map(|replica| (replica.node_id, replica.peer.clone()));
        (shard.id, Presence { nodes: nodes.collect(), absent_until_ms: None })
    });
    let migrations = topology.migration.map_or(topology.migrations_over, |migration| migration.id);
    Observation {
        era,
        at_ms,
        shards: shards.collect(),
        migrations,
        next_node: topology.next_node_id,
    }
}
