//! INFO's sections about commands: calls, times and errors.

use super::figures::{OF_COMMAND, Totals};
use super::info::field;
use super::registry;
use crate::node::Node;

/// Commandstats
pub(super) fn counts(totals: &Totals, lines: &mut String) {
    for name in totals.0.keys().filter_map(|name| name.strip_suffix(OF_COMMAND[0])) {
        let [calls, ns, rejected, failed] =
            OF_COMMAND.map(|part| totals.get(&format!("{name}{part}")));
        let (us, each) = (ns / 1000, ns as f64 / 1000.0 / calls.max(1) as f64);
        let value = format!(
            "calls={calls},usec={us},usec_per_call={each:.2},rejected_calls={rejected},\
             failed_calls={failed}"
        );
        field(lines, name, value);
    }
}

/// Errorstats
pub(super) fn errors(totals: &Totals, lines: &mut String) {
    for (name, count) in totals.0.iter().filter(|(name, _)| name.starts_with("errorstat_")) {
        field(lines, name, format_args!("count={count}"));
    }
}

/// Latencystats
pub(super) fn times(node: &Node, lines: &mut String) {
    let percentiles = node.config.settings.percentiles();
    for total in registry::totals(node).into_iter().filter(|total| total.times.count() > 0) {
        let one = |(word, percent): &(String, f64)| {
            let us = total.times.percentile(*percent) as f64 / 1000.0;
            format!("p{word}={us:.3}")
        };
        let values: Vec<String> = percentiles.iter().map(one).collect();
        let name = format!("latency_percentiles_usec_{}", total.name);
        field(lines, &name, values.join(","));
    }
}
