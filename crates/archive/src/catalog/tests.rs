use super::*;
use crate::{Observation, Position, Presence, Watermark};

const DAY_MS: u64 = 24 * 3_600_000;

pub(super) fn at(index: u64) -> Position {
    Position { index, term: 1 }
}

pub(super) fn checkpoint(index: u64, at_ms: u64, base: u64) -> CheckpointObject {
    CheckpointObject { at: at(index), checksum: 0xcd, at_ms, base, bytes: 1 }
}

pub(super) fn log(after: u64, last: u64, last_ms: u64) -> LogObject {
    LogObject { after: at(after), last: at(last), checksum: 0xab, last_ms, bytes: 1 }
}

fn observe(catalog: &mut Catalog, era: Era, at_ms: u64, shards: u32) {
    let shards = (0..shards).map(|id| (id, Presence::default())).collect();
    catalog.ledger.observe(Observation { era, at_ms, shards, ..Observation::default() });
}

/// Adds a timeline that is complete until a time.
fn add(
    catalog: &mut Catalog,
    id: &TimelineId,
    checkpoints: &[CheckpointObject],
    logs: &[LogObject],
    until_ms: u64,
) {
    let names = checkpoints.iter().map(|one| id.checkpoint(one));
    names.chain(logs.iter().map(|one| id.log(one))).for_each(|name| catalog.add(&name, 1));
    catalog.sort();
    let index = logs.last().map_or(checkpoints[0].at.index, |log| log.last.index);
    catalog.ledger.advance(id, Watermark { index, until_ms, ..Watermark::default() });
}

fn one_shard(checkpoints: &[CheckpointObject], logs: &[LogObject], until_ms: u64) -> Catalog {
    let mut catalog = Catalog::default();
    add(&mut catalog, &TimelineId::new(0, 0, 1, 0), checkpoints, logs, until_ms);
    observe(&mut catalog, 0, until_ms, 1);
    catalog
}

fn spans(catalog: &Catalog) -> Vec<(u64, u64)> {
    let spans = catalog.moments().into_values().flat_map(|times| times.spans().to_vec());
    spans.map(|span| (span.from_ms, span.until_ms)).collect()
}

#[test]
fn a_restore_begins_at_the_last_whole_checkpoint_before_its_moment() {
    let checkpoints = [checkpoint(5, 100, 0), checkpoint(20, 200, 5), checkpoint(30, 250, 7)];
    let logs = [log(5, 12, 150), log(12, 20, 200), log(20, 30, 250), log(30, 40, 300)];
    let catalog = one_shard(&checkpoints, &logs, 900);
    assert_eq!(
        (spans(&catalog), catalog.plan(99), catalog.plan(901)),
        (vec![(100, 900)], None, None)
    );
    let plan = |at_ms| catalog.plan(at_ms).unwrap().shards.remove(0);
    assert_eq!((&plan(160).logs[..], plan(160).certain), (&logs[..2], 12));
    assert_eq!(plan(260).checkpoints, [checkpoints[1].clone(), checkpoints[0].clone()]);
    assert_eq!(catalog.holes().len(), 1, "a base is missing");
}

#[test]
fn a_log_that_an_earlier_version_named_by_a_wrong_clock_hides_no_later_one() {
    let logs = [log(5, 6, 10_000), log(6, 7, DAY_MS), log(7, 8, 30_000), log(8, 9, 40_000)];
    let catalog = one_shard(&[checkpoint(5, 100, 0)], &logs, 50_000);
    assert_eq!(catalog.plan(35_000).unwrap().shards[0].certain, 8);
    let logs = [log(5, 6, 10_000), log(6, 7, 20_000), log(7, 8, 90_000), log(8, 9, 15_000)];
    let behind = one_shard(&[checkpoint(5, 100, 0)], &logs, 100_000);
    assert_eq!(behind.plan(16_000).unwrap().shards[0].certain, 6);
}

#[test]
fn a_store_that_takes_over_leaves_the_earlier_moments_as_they_were() {
    let mut catalog = one_shard(&[checkpoint(5, 100, 0)], &[log(5, 9, 150)], 400);
    let next = TimelineId::new(0, 1, 500, 0);
    add(&mut catalog, &next, &[checkpoint(2, 300, 0)], &[], 600);
    [500, 600].into_iter().for_each(|at_ms| observe(&mut catalog, 1, at_ms, 1));
    assert_eq!(spans(&catalog), [(100, 400), (500, 600)]);
    assert_ne!(catalog.plan(400).unwrap().shards[0].timeline, next);
    assert!(catalog.prune_before(400).names().is_empty());
    assert_eq!(catalog.prune_before(DAY_MS).names().len(), 2);
    assert_eq!(spans(&catalog), [(500, 600)], "the last moment stays");
}

#[test]
fn no_moment_is_listed_in_which_a_shard_may_have_come_and_gone() {
    let mut catalog = one_shard(&[checkpoint(5, 100, 0)], &[], 200);
    let shards = [(0, Presence::default())].into();
    catalog.ledger.observe(Observation { era: 0, at_ms: 900, shards, migrations: 2, next_node: 4 });
    add(&mut catalog, &TimelineId::new(0, 0, 1, 0), &[checkpoint(5, 100, 0)], &[], 900);
    assert_eq!(spans(&catalog), [(100, 200), (900, 900)]);
}

/// With a pass over the logs for each of them, this would take days.
#[test]
fn ninety_days_of_a_shard_are_planned_pruned_and_joined() {
    const A_DAY: u64 = 8_640;
    let time_of = |index| index * DAY_MS / A_DAY;
    let logs = (0..90 * A_DAY).map(|index| log(index, index + 1, time_of(index + 1)));
    let checkpoints = (0..90).map(|day| checkpoint(day * A_DAY, day * DAY_MS, 0)).collect();
    let id = TimelineId::new(0, 0, 1, 0);
    let timelines = vec![Timeline { id, era: 0, checkpoints, logs: logs.collect() }];
    let mut catalog = Catalog { timelines, ..Catalog::default() };
    observe(&mut catalog, 0, 90 * DAY_MS, 1);
    assert_eq!(catalog.plan(45 * DAY_MS + 1).unwrap().shards[0].logs.len(), 1);
    assert_eq!(catalog.prune_before(88 * DAY_MS).timelines[0].logs.len() as u64, 88 * A_DAY);
    assert_eq!(catalog.joins(90 * DAY_MS).len(), 47);
}
