//! `ringfort admin restore --lost-shards`: which nodes get data, and which. Decision 0042.

use cluster::admin::proto::Topology;
use cluster::survey::{Survey, Surveyed};
use keyspace::slot::SLOTS;

use crate::error::{Error, Result};
use crate::restore::Part;

/// The nodes that await a restore. They serve no client, so the restore overwrites nothing.
pub(super) fn nodes(survey: &Survey) -> Result<Vec<&Surveyed>> {
    let awaits = |node: &&Surveyed| node.answer.as_ref().is_ok_and(|status| status.awaits_restore);
    let nodes: Vec<&Surveyed> = survey.nodes.iter().filter(awaits).collect();
    match nodes.is_empty() {
        true => Err(Error::Refused(
            "no node that answers awaits a restore: see `ringfort admin status`".into(),
        )),
        false => Ok(nodes),
    }
}

/// The files with the slots that a shard owns now. They may have been another's at the time of the backup.
pub(super) fn parts_of(all: &[Part], topology: &Topology, shard: u32) -> Vec<Part> {
    let ranges = topology.shards.iter().filter(|one| one.id == shard).flat_map(|one| &one.slots);
    let owns =
        |slot: u16| ranges.clone().any(|range| (range.first..=range.last).contains(&slot.into()));
    let owned: Vec<bool> = (0..SLOTS).map(owns).collect();
    let narrowed = |part: &Part| Part {
        path: part.path.clone(),
        slots: part.slots.iter().zip(&owned).map(|(has, owns)| *has && *owns).collect(),
    };
    all.iter().map(narrowed).filter(|part| part.slots.contains(&true)).collect()
}
