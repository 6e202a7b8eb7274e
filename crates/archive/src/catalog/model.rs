//! All short orders of two backups, kills, reshardings, pruning and lost objects, on a small model of a store.
//!
//! Every step takes one tick. The model knows what each shard had at each tick, and compares the catalog with that.

use super::tests::{checkpoint, log};
use super::*;
use crate::{Observation, Presence, Watermark};

/// So long that logs are joined by two.
const TICK_MS: u64 = 1_800_000;
const STEPS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Write,
    /// Shard 1 joins or leaves.
    Reshard,
    /// The nodes purge their logs, so that a backup that is behind begins a new timeline.
    Purge,
    Round(usize),
    Checkpoint(usize),
    /// The first backup is killed after it has stored logs, and before its ledger.
    Kill,
    Prune,
    Join,
    LoseOldest,
    LoseNewest,
}
use Step::*;

const ALL: [Step; 12] = [
    Write,
    Reshard,
    Purge,
    Round(0),
    Round(1),
    Checkpoint(0),
    Checkpoint(1),
    Kill,
    Prune,
    Join,
    LoseOldest,
    LoseNewest,
];

#[derive(Clone, Default)]
struct Shard {
    id: u32,
    node: u64,
    joined_ms: u64,
    left_ms: Option<u64>,
    /// The times of the entries from 1 on.
    entries: Vec<u64>,
    purged: u64,
}

#[derive(Clone, Default)]
struct Backup {
    ledger: Ledger,
    /// By the shards' nodes: the timeline, its last entry and its last checkpoint.
    shards: BTreeMap<u64, (TimelineId, u64, u64)>,
}

#[derive(Clone, Default)]
struct World {
    now_ms: u64,
    shards: Vec<Shard>,
    migrations: u64,
    bucket: BTreeSet<String>,
    stored: Ledger,
    /// The node of the shard whose data a timeline has.
    sources: BTreeMap<TimelineId, u64>,
    backups: [Backup; 2],
    has_lost: bool,
    has_purged: bool,
    steps: Vec<Step>,
}

impl Shard {
    fn index_at(&self, at_ms: u64) -> u64 {
        self.entries.iter().filter(|time| **time <= at_ms).count() as u64
    }

    fn time_of(&self, index: u64) -> u64 {
        index.checked_sub(1).map_or(self.joined_ms, |at| self.entries[at as usize])
    }
}

impl World {
    fn catalog(&self) -> Catalog {
        let mut catalog = Catalog { ledger: self.stored.clone(), ..Catalog::default() };
        self.bucket.iter().for_each(|name| catalog.add(name, 1));
        catalog.sort();
        catalog
    }

    fn present(&mut self) -> impl Iterator<Item = &mut Shard> {
        self.shards.iter_mut().filter(|shard| shard.left_ms.is_none())
    }

    fn take(&mut self, step: Step) {
        self.steps.push(step);
        self.now_ms += TICK_MS;
        let now_ms = self.now_ms;
        match step {
            Write => self.present().for_each(|shard| shard.entries.push(now_ms)),
            Reshard => self.reshard(),
            Purge => {
                self.present().for_each(|shard| shard.purged = shard.entries.len() as u64);
                self.has_purged = true;
            }
            Round(which) => {
                self.store_logs(which);
                self.stored.merge(self.backups[which].ledger.clone());
                let mut catalog = self.catalog();
                catalog.promise();
                self.stored = catalog.ledger;
            }
            Checkpoint(which) => self.store_checkpoints(which),
            Kill => {
                self.store_logs(0);
                self.restart(0);
            }
            Prune => {
                let mut catalog = self.catalog();
                let old = catalog.prune_before(now_ms - 2 * TICK_MS).names();
                self.bucket.retain(|name| !old.contains(name));
                self.stored = catalog.ledger;
            }
            Join => {
                for join in self.catalog().joins(u64::MAX) {
                    self.bucket.insert(join.timeline.log(&join.joined));
                    self.bucket.retain(|name| !join.replaced.contains(name));
                }
            }
            LoseOldest => self.has_lost |= self.bucket.pop_first().is_some(),
            LoseNewest => self.has_lost |= self.bucket.pop_last().is_some(),
        }
    }

    fn reshard(&mut self) {
        let now_ms = self.now_ms;
        self.migrations += 1;
        if self.present().count() == 1 {
            let node = self.shards.len() as u64;
            self.shards.push(Shard { id: 1, node, joined_ms: now_ms, ..Shard::default() });
            self.present().for_each(|shard| shard.entries.push(now_ms));
        } else {
            self.present().for_each(|shard| shard.entries.push(now_ms));
            self.shards.last_mut().unwrap().left_ms = Some(now_ms);
        }
    }

    fn restart(&mut self, which: usize) {
        let catalog = self.catalog();
        let resumed = (0..2).filter_map(|shard| {
            let timeline = catalog.furthest(0, shard)?;
            let last = timeline.logs.iter().map(|log| log.last.index).max();
            let last = last.or(timeline.checkpoints.last().map(|one| one.at.index))?;
            Some((self.sources[&timeline.id], (timeline.id.clone(), last, 0)))
        });
        self.backups[which] = Backup { shards: resumed.collect(), ledger: self.stored.clone() };
    }

    fn store_logs(&mut self, which: usize) {
        let (at_ms, migrations, next_node) =
            (self.now_ms, self.migrations, self.shards.len() as u64);
        let presence = |shard: &Shard| Presence {
            nodes: [(shard.node, String::new())].into(),
            absent_until_ms: None,
        };
        let shards = self.present().map(|shard| (shard.id, presence(shard))).collect();
        let backup = &mut self.backups[which];
        let left =
            backup.ledger.observe(Observation { era: 0, at_ms, shards, migrations, next_node });
        let has_left = |shard: &Shard| left.values().any(|one| one.nodes.contains_key(&shard.node));
        for shard in self.shards.iter().filter(|shard| shard.left_ms.is_none() || has_left(shard)) {
            if backup.shards.get(&shard.node).is_none_or(|(_, last, _)| *last < shard.purged) {
                let id = TimelineId::new(shard.id, 0, at_ms, which as u32);
                let seen = backup.ledger.seen().unwrap().shards.get(&shard.id);
                let absent_ms =
                    seen.and_then(|seen| seen.absent_until_ms).filter(|_| shard.purged == 0);
                let first =
                    checkpoint(shard.purged, absent_ms.unwrap_or(shard.time_of(shard.purged)), 0);
                self.bucket.insert(id.checkpoint(&first));
                self.sources.insert(id.clone(), shard.node);
                backup.shards.insert(shard.node, (id, shard.purged, shard.purged));
            }
            let (id, last, _) = backup.shards.get_mut(&shard.node).unwrap();
            let index = shard.entries.len() as u64;
            if index > *last {
                self.bucket.insert(id.log(&log(*last, index, shard.time_of(index))));
            }
            *last = index;
            backup.ledger.advance(id, Watermark { index, until_ms: at_ms, ..Watermark::default() });
        }
    }

    fn store_checkpoints(&mut self, which: usize) {
        for shard in self.shards.iter().filter(|shard| shard.left_ms.is_none()) {
            let Some((id, _, base)) = self.backups[which].shards.get_mut(&shard.node) else {
                continue;
            };
            let index = shard.entries.len() as u64;
            if index > *base {
                self.bucket.insert(id.checkpoint(&checkpoint(index, shard.time_of(index), *base)));
                *base = index;
            }
        }
    }

    /// Every listed moment gives each shard exactly what it had then.
    fn check_listed(&self, catalog: &Catalog, at_ms: u64) {
        let plans = catalog.plan(at_ms).unwrap().shards;
        let lives = |shard: &&Shard| {
            shard.joined_ms <= at_ms && shard.left_ms.is_none_or(|left| at_ms < left)
        };
        for shard in self.shards.iter().filter(lives) {
            let plan = plans.iter().find(|plan| self.sources[&plan.timeline] == shard.node);
            let plan = plan.unwrap_or_else(|| {
                panic!("no shard {} at {at_ms} after {:?}", shard.id, self.steps)
            });
            let bases = plan.checkpoints.iter().skip(1).map(|one| one.at.index).chain([0]);
            assert!(plan.checkpoints.iter().map(|one| one.base).eq(bases), "{:?}", self.steps);
            let (wanted, first) = (shard.index_at(at_ms), plan.checkpoints[0].at.index);
            let reach = plan.logs.iter().fold(first, |reach, log| {
                assert!(log.after.index <= reach, "a gap after {:?}", self.steps);
                log.last.index
            });
            assert!(
                first.max(plan.certain) <= wanted && wanted <= reach,
                "{at_ms} after {:?}",
                self.steps
            );
        }
    }

    fn check(&self) {
        let catalog = self.catalog();
        let listed = catalog.moments().remove(&0).unwrap_or_default();
        for at_ms in (0..=self.now_ms).step_by(TICK_MS as usize / 2) {
            match listed.contains(at_ms) {
                true => self.check_listed(&catalog, at_ms),
                false => assert_eq!(catalog.plan(at_ms), None),
            }
        }
        assert!(self.has_lost || catalog.lost().is_empty(), "lost after {:?}", self.steps);
        // A backup that has seen every shard in time has every moment. One that was stalled until its own timeline was
        // pruned needs another checkpoint first.
        let reshards_twice = self.steps.iter().filter(|step| **step == Reshard).count() > 1;
        if !(self.has_lost || self.has_purged || reshards_twice || self.steps.contains(&Prune))
            && let Some(seen) = self.stored.seen()
        {
            let all = Span { from_ms: TICK_MS, until_ms: seen.at_ms };
            let missing = SpanSet::from_iter([all]).without(&listed);
            assert_eq!(missing.spans(), [], "after {:?}", self.steps);
        }
    }

    /// Returns how many orders it has checked.
    fn explore(&self, steps: usize) -> usize {
        self.check();
        let next = |step| {
            let mut world = self.clone();
            world.take(step);
            world.explore(steps - 1)
        };
        if steps == 0 { 1 } else { ALL.into_iter().map(next).sum() }
    }
}

#[test]
fn listed_moments_are_exactly_the_restorable_ones() {
    let beginnings: [&[Step]; 2] = [
        &[Round(0), Round(1)],
        &[Round(0), Write, Reshard, Round(0), Write, Checkpoint(0), Round(1), Write, Round(0)],
    ];
    for beginning in beginnings {
        let mut world = World { shards: vec![Shard::default()], ..World::default() };
        for &step in beginning {
            if step == Round(1) && world.steps.len() > 1 {
                // Both write the same timelines.
                world.restart(1);
            }
            world.take(step);
        }
        assert_eq!(world.explore(STEPS), ALL.len().pow(STEPS as u32));
    }
}
