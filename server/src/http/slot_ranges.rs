//! Counters by range of slots on `/metrics`, to see from outside which part of the ring is hot.

use std::fmt::Write as _;

use keyspace::slot::SLOTS;
use metrics::heat::Cost;

use crate::node::Node;

/// Slots in a range. Sixteen series for each counter are few enough for every scraper.
const RANGE: u16 = 1_024;

pub(super) fn page(node: &Node) -> String {
    let ranges: Vec<(u16, Cost)> = (0..SLOTS / RANGE)
        .map(|index| {
            let first = index * RANGE;
            let mut sum = Cost::default();
            (first..first + RANGE).for_each(|slot| sum.add(node.metrics.heat.slots.counts(slot)));
            (first, sum)
        })
        .collect();
    let counter = |name: &str, help: &str, value: fn(&Cost) -> f64| {
        let mut text = format!("# HELP {name} {help}\n# TYPE {name} counter\n");
        for (first, cost) in &ranges {
            let (shard, id, last) = (node.shard.id(), node.router.node_id(), first + RANGE - 1);
            let labels = format!("shard=\"{shard}\",node=\"{id}\",slots=\"{first}-{last}\"");
            let _ = writeln!(text, "{name}{{{labels}}} {}", value(cost));
        }
        text
    };
    counter(
        "ringfort_slots_commands_total",
        "Commands for keys of these slots, estimated from samples.",
        |cost| cost.commands as f64,
    ) + &counter(
        "ringfort_slots_command_seconds_total",
        "Execution time of commands for keys of these slots, estimated from samples.",
        |cost| cost.ns as f64 / 1e9,
    )
}
