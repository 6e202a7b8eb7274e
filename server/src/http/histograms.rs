//! Latency histograms on `/metrics`: of clients, of each command, of log syncs, of commits, and of transactions
//! across shards.

use std::fmt::Write as _;

use metrics::client_latency::ClientLatency;
use metrics::histogram::SharedHistogram;
use metrics::table::Total;
use raft::Times;

use crate::commands;
use crate::node::Node;

/// Upper bounds in microseconds, each four times the one before. That is enough to see what became
/// slow, and few enough for a set of series per command.
const BOUNDS_US: [u64; 12] =
    [1, 4, 16, 64, 256, 1024, 4096, 16_384, 65_536, 262_144, 1_048_576, 4_194_304];

/// One series of a histogram.
struct Series {
    labels: String,
    /// For each bound, how many took less.
    below: [u64; BOUNDS_US.len()],
    count: u64,
    seconds: f64,
}

/// All histograms of a node.
pub(super) fn page(node: &Node) -> String {
    let labels = format!("shard=\"{}\",node=\"{}\"", node.shard.id(), node.router.node_id());
    let commands = commands::totals(node).iter().map(|total| of_command(&labels, total)).collect();
    histogram(
        "ringfort_command_duration_seconds",
        "Execution time of commands, without replication and network.",
        commands,
    ) + &histogram(
        "ringfort_client_latency_seconds",
        "Time from reading a command to writing its reply, with disk and quorum, without blocked and paused time.",
        vec![of_clients(&labels, &node.metrics.client_latency)],
    ) + &histogram(
        "ringfort_log_sync_duration_seconds",
        "Time to sync the log to disk.",
        vec![of_log(&labels, &Times::of_syncs())],
    ) + &histogram(
        "ringfort_raft_commit_duration_seconds",
        "Time from proposing an entry on this node until it was applied.",
        vec![of_log(&labels, &node.shard.group().commit_times())],
    ) + &transactions(node, &labels)
}

fn transactions(node: &Node, labels: &str) -> String {
    if !node.mode().is_clustered() {
        return String::new();
    }
    histogram(
        "ringfort_cross_shard_transaction_duration_seconds",
        "Time from the arrival of a transaction across shards to its reply, without blocked time.",
        vec![of_shared(labels, &node.metrics.transactions.latency)],
    ) + &histogram(
        "ringfort_cross_shard_lock_wait_seconds",
        "Time that commands and transactions waited for a lock at this node, if they had to.",
        vec![of_shared(labels, &node.metrics.transactions.lock_waits)],
    )
}

fn of_shared(labels: &str, histogram: &SharedHistogram) -> Series {
    let times = histogram.times();
    let below = BOUNDS_US.map(|us| times.below(us * 1000));
    Series { labels: labels.to_owned(), below, count: times.count(), seconds: histogram.seconds() }
}

fn of_log(labels: &str, times: &Times) -> Series {
    Series {
        labels: labels.to_owned(),
        below: BOUNDS_US.map(|us| times.below(us)),
        count: times.count(),
        seconds: times.total.as_secs_f64(),
    }
}

fn of_clients(labels: &str, latency: &ClientLatency) -> Series {
    let times = latency.times();
    let below = BOUNDS_US.map(|us| times.below(us * 1000));
    Series { labels: labels.to_owned(), below, count: times.count(), seconds: latency.seconds() }
}

fn of_command(labels: &str, total: &Total) -> Series {
    Series {
        labels: format!("{labels},command=\"{}\"", total.name),
        below: BOUNDS_US.map(|us| total.times.below(us * 1000)),
        count: total.times.count(),
        seconds: total.ns as f64 / 1e9,
    }
}

fn histogram(name: &str, help: &str, all: Vec<Series>) -> String {
    let mut text = format!("# HELP {name} {help}\n# TYPE {name} histogram\n");
    let mut line = |part: &str, labels: &str, value: f64| {
        writeln!(text, "{name}_{part}{{{labels}}} {value}").expect("a String takes everything");
    };
    for Series { labels, below, count, seconds } in all {
        for (us, below) in BOUNDS_US.iter().zip(below) {
            let bound = *us as f64 / 1e6;
            line("bucket", &format!("{labels},le=\"{bound}\""), below as f64);
        }
        line("bucket", &format!("{labels},le=\"+Inf\""), count as f64);
        line("sum", &labels, seconds);
        line("count", &labels, count as f64);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_follow_prometheus_text_format() {
        let mut below = [3; BOUNDS_US.len()];
        below[0] = 1;
        let series = Series { labels: "node=\"1\"".into(), below, count: 4, seconds: 5.5 };
        let text = histogram("t_seconds", "Times.", vec![series]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[..4],
            [
                "# HELP t_seconds Times.",
                "# TYPE t_seconds histogram",
                "t_seconds_bucket{node=\"1\",le=\"0.000001\"} 1",
                "t_seconds_bucket{node=\"1\",le=\"0.000004\"} 3",
            ]
        );
        assert_eq!(
            lines[14..],
            [
                "t_seconds_bucket{node=\"1\",le=\"+Inf\"} 4",
                "t_seconds_sum{node=\"1\"} 5.5",
                "t_seconds_count{node=\"1\"} 4",
            ]
        );
    }
}
