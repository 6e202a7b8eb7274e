//! `progress.json`, which version 0.2.0 has instead of ledgers. It is still written, so that 0.2.0 can restore.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ledger::{Mark, Observation, Presence};
use crate::names::TimelineId;
use crate::{Catalog, Span, VERSION};

/// The shards of a cluster get their first timelines within this time.
const FIRST_ROUND_MS: u64 = 5_000;

/// How far each shard is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) version: u32,
    /// The archive has all writes of the cluster until this time.
    until_ms: u64,
    /// By shard; those that were removed keep their last state.
    shards: BTreeMap<u32, ShardProgress>,
    /// Whether a ledger says the same, and more. 0.2.0 drops this.
    #[serde(default)]
    pub(crate) has_ledger: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ShardProgress {
    timeline: String,
    index: u64,
    until_ms: u64,
}

impl Catalog {
    pub(crate) fn to_progress(&self) -> Progress {
        let era = self.ledger.era();
        let of_shard = |shard: u32| {
            let timeline = &self.furthest(era, shard)?.id;
            let &Mark { index, until_ms, .. } = self.ledger.mark(timeline)?;
            Some((shard, ShardProgress { timeline: timeline.name.clone(), index, until_ms }))
        };
        let shards = self.shards().into_iter().filter_map(of_shard).collect();
        let until_ms = self.last_ms(era).unwrap_or(0);
        Progress { version: VERSION, until_ms, shards, has_ledger: true }
    }

    /// Adds what 0.2.0 has stored since the last ledger. It did not record when shards came and went, so each counts as
    /// needed from its first timeline until its last time.
    pub(crate) fn add_progress(&mut self, progress: &Progress) {
        let era = self.ledger.era();
        let known_ms = self.ledger.seen.as_ref().map_or(0, |seen| seen.at_ms);
        let began_ms = |shard: Option<u32>| {
            let timelines =
                self.timelines.iter().filter(|one| shard.is_none_or(|shard| one.id.shard == shard));
            timelines.map(|one| one.id.began_ms()).min().unwrap_or(0)
        };
        let lives: Vec<(u32, Span)> = (progress.shards.iter())
            .map(|(&id, shard)| {
                let from_ms =
                    Some(began_ms(Some(id))).filter(|ms| *ms > began_ms(None) + FIRST_ROUND_MS);
                (id, Span { from_ms: from_ms.unwrap_or(0), until_ms: shard.until_ms })
            })
            .collect();
        for (&shard, known) in &progress.shards {
            let mark = Mark { index: known.index, until_ms: known.until_ms, ..Mark::default() };
            self.ledger.advance(&TimelineId { shard, name: known.timeline.clone() }, mark);
        }
        if progress.until_ms <= known_ms {
            return;
        }
        let changes =
            lives.iter().flat_map(|(_, life)| [life.from_ms, life.until_ms.saturating_add(1)]);
        let changes = changes.filter(|at_ms| (known_ms..=progress.until_ms).contains(at_ms));
        let changes = Vec::from_iter(
            changes.chain([known_ms, progress.until_ms + 1]).collect::<BTreeSet<_>>(),
        );
        let alive =
            |at_ms| lives.iter().filter(move |(_, life)| life.contains(at_ms)).map(|(id, _)| *id);
        for pair in changes.windows(2) {
            let span = Span { from_ms: pair[0], until_ms: pair[1] - 1 };
            self.ledger.add_period(era, alive(pair[0]).chain([0]).collect(), span);
        }
        let shards = alive(progress.until_ms).map(|id| (id, Presence::default())).collect();
        let at_ms = progress.until_ms;
        self.ledger.promise(era, &[Span { from_ms: at_ms, until_ms: at_ms }].into_iter().collect());
        self.ledger.seen =
            Some(Observation { era, at_ms, shards, migrations: u64::MAX, next_node: 0 });
    }
}
