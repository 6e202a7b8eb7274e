//! INFO's sections about commands: calls, times and errors.

use super::info::field;
use super::registry;
use crate::node::Node;

/// Commandstats
pub(super) fn counts(node: &Node, lines: &mut String) {
    for total in registry::totals(node) {
        let us = total.ns / 1000;
        let each = total.ns as f64 / 1000.0 / total.calls.max(1) as f64;
        let (calls, rejected, failed) = (total.calls, total.rejected, total.failed);
        let value = format!(
            "calls={calls},usec={us},usec_per_call={each:.2},rejected_calls={rejected},\
             failed_calls={failed}"
        );
        field(lines, &format!("cmdstat_{}", total.name), value);
    }
}

/// Errorstats
pub(super) fn errors(node: &Node, lines: &mut String) {
    for (code, count) in node.metrics.errors.by_code() {
        field(lines, &format!("errorstat_{code}"), format_args!("count={count}"));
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
