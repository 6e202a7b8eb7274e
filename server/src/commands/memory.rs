//! MEMORY's subcommands about the whole process. USAGE, which is about a key, belongs to the
//! keyspace.

use std::fmt::Write as _;
use std::sync::Arc;

use keyspace::command::Flags;
use keyspace::{Args, Spec};
use resp::Reply;

use super::server::BASE;
use super::{ServerCommand, ServerRun, errors};
use crate::node::Node;
use crate::process::usage::Process;

/// The server's subcommands of MEMORY.
pub(super) const SUBCOMMANDS: &[ServerCommand] = &[
    row("doctor", "Reports problems with memory use.", doctor).with_tips(EACH_SHARDS),
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "4.0.0",
            summary: "Lists the subcommands of MEMORY.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..BASE
        },
        run: ServerRun::Node(|_, _| errors::help("MEMORY", HELP)),
    },
    row("malloc-stats", "Returns a fixed text: the allocator has no statistics.", |_, _| {
        Reply::Verbatim("txt", "Stats not supported for the current allocator".into())
    })
    .with_tips(EACH_SHARDS),
    row("purge", "Does nothing: the allocator returns free memory by itself.", |_, _| Reply::OK)
        .with_tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    row("stats", "Returns statistics of memory use.", stats).with_tips(EACH_SHARDS),
];

const EACH_SHARDS: &[&str] =
    &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];

type Handler = fn(&Arc<Node>, Args<'_>) -> Reply<'static>;

const fn row(name: &'static str, summary: &'static str, run: Handler) -> ServerCommand {
    let spec = Spec { name, since: "4.0.0", summary, arity: 2, ..BASE };
    ServerCommand { spec, run: ServerRun::Node(run) }
}

const HELP: &[&str] = &[
    "DOCTOR",
    "    Report problems with memory use.",
    "MALLOC-STATS",
    "    Return a fixed text: the allocator has no statistics.",
    "PURGE",
    "    Do nothing: the allocator returns free memory by itself.",
    "STATS",
    "    Return statistics of memory use.",
    "USAGE <key> [SAMPLES <count>]",
    "    Return the bytes that a key and its value take. The count is ignored: nothing is sampled.",
];

fn keys(node: &Node) -> u64 {
    (0..node.shard.keyspace().databases()).map(|db| node.shard.keyspace().len(db) as u64).sum()
}

fn stats(node: &Arc<Node>, _: Args<'_>) -> Reply<'static> {
    let process = Process::now();
    let data = node.shard.keyspace().memory_bytes() as u64;
    let (resident, peak) = (process.resident_bytes, process.resident_bytes_peak);
    let keys = keys(node);
    let number = |value: u64| Reply::Integer(i64::try_from(value).unwrap_or(i64::MAX));
    let percent = |part: u64, of: u64| Reply::Double(part as f64 * 100.0 / of.max(1) as f64);
    let fields = [
        ("peak.allocated", number(peak)),
        ("total.allocated", number(resident)),
        ("clients.normal", number(node.clients.buffered_bytes() as u64)),
        ("overhead.total", number(resident.saturating_sub(data))),
        ("keys.count", number(keys)),
        ("keys.bytes-per-key", number(data.checked_div(keys).unwrap_or(0))),
        ("dataset.bytes", number(data)),
        ("dataset.percentage", percent(data, resident)),
        ("peak.percentage", percent(resident, peak)),
        ("fragmentation", Reply::Double(resident as f64 / data.max(1) as f64)),
        ("fragmentation.bytes", number(resident.saturating_sub(data))),
    ];
    let field = |(name, value): (&'static str, _)| (Reply::Bulk(name.as_bytes().into()), value);
    Reply::Map(fields.into_iter().map(field).collect())
}

/// With less data than this, most of the memory is the process' own.
const DATA_BYTES_MIN: u64 = 64 << 20;

fn doctor(node: &Arc<Node>, _: Args<'_>) -> Reply<'static> {
    let data = node.shard.keyspace().memory_bytes() as u64;
    let report = diagnosis(data, node.config.settings.maxmemory_bytes(), &Process::now());
    Reply::Verbatim("txt", report.into())
}

fn diagnosis(data: u64, limit: u64, process: &Process) -> String {
    let mb = |bytes: u64| bytes >> 20;
    let (resident, peak) = (process.resident_bytes, process.resident_bytes_peak);
    let mut report = String::new();
    // Writing to a String cannot fail.
    if limit > 0 && data > limit / 10 * 9 {
        let (data, limit) = (mb(data), mb(limit));
        let _ = writeln!(report, "{data} MB of data exceed 90 % of maxmemory, {limit} MB.");
    }
    if limit == 0 && resident > process.machine_bytes / 2 {
        report.push_str(
            "The process uses more than half of the machine's memory, and maxmemory is not set.\n",
        );
    }
    if data >= DATA_BYTES_MIN && resident > data * 2 {
        let (data, resident) = (mb(data), mb(resident));
        let _ = writeln!(
            report,
            "{data} MB of data take {resident} MB: writes, snapshots or clients hold the rest."
        );
    }
    if resident >= DATA_BYTES_MIN && peak > resident * 2 {
        let (resident, peak) = (mb(resident), mb(peak));
        let _ = writeln!(report, "The process uses {resident} MB now, but its peak was {peak} MB.");
    }
    if report.is_empty() {
        report.push_str("No problems found.\n");
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_doctor_reports_problems() {
        let process = |resident_mb: u64, peak_mb: u64| Process {
            resident_bytes: resident_mb << 20,
            resident_bytes_peak: peak_mb << 20,
            machine_bytes: 10 << 30,
        };
        assert_eq!(diagnosis(1 << 20, 0, &process(40, 50)), "No problems found.\n");
        assert!(diagnosis(95 << 20, 100 << 20, &process(120, 120)).contains("maxmemory, 100 MB"));
        assert!(diagnosis(100 << 20, 0, &process(300, 300)).contains("take 300 MB"));
        assert!(diagnosis(100 << 20, 0, &process(120, 900)).contains("peak was 900 MB"));
        assert!(diagnosis(6 << 30, 0, &process(6_000, 6_000)).contains("is not set"));
    }
}
