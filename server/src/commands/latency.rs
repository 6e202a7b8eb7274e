//! LATENCY: latency spikes, and histograms of the commands' execution times.

use std::fmt::Write as _;

use base::unix_ms;
use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::{Args, Spec};
use metrics::latency::Event;
use metrics::table::Total;
use resp::Reply;

use super::registry;
use super::server::BASE;
use super::{Scope, ServerCommand, ServerRun, errors};

/// The container.
pub(super) const CONTAINER: ServerCommand = ServerCommand {
    spec: Spec {
        name: "latency",
        since: "2.8.13",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about latency.",
        arity: -2,
        flags: Flags::NONE,
        ..BASE
    },
    run: ServerRun::Container(SUBCOMMANDS),
};

const ADMIN: Flags = Flags::ADMIN.and(Flags::NOSCRIPT).and(Flags::LOADING).and(Flags::STALE);

const EVENT: &[Arg] = &[Arg::new("event", ArgKind::String)];

const SUBCOMMANDS: &[ServerCommand] = &[
    row("doctor", "Reports latency spikes as text.", 2, &[], doctor).with_tips(EACH_NODES),
    row("graph", "Draws a graph of an event's latency.", 3, EVENT, graph).with_tips(EACH_NODES),
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "2.8.13",
            summary: "Lists the subcommands of LATENCY.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..BASE
        },
        run: ServerRun::Session(|_, _| errors::help("LATENCY", HELP)),
    },
    ServerCommand {
        spec: Spec {
            since: "7.0.0",
            complexity: "O(N) where N is the number of commands",
            tips: EACH_NODES,
            ..row(
                "histogram",
                "Returns histograms of the execution times of commands.",
                -2,
                &[Arg::new("command", ArgKind::String).multiple().optional()],
                histogram,
            )
            .spec
        },
        run: ServerRun::Ordered(histogram),
    },
    row("history", "Returns the latency spikes of an event.", 3, EVENT, history)
        .with_tips(EACH_NODES),
    row("latest", "Returns the latest latency spike of every event.", 2, &[], latest)
        .with_tips(EACH_NODES),
    row(
        "reset",
        "Deletes the latency spikes of events, or of all events.",
        -2,
        &[Arg::new("event", ArgKind::String).multiple().optional()],
        |scope, args| Reply::Integer(scope.node.metrics.latency.reset(&args[2..]) as i64),
    )
    .with_tips(&["request_policy:all_nodes", "response_policy:agg_sum"]),
];

const EACH_NODES: &[&str] =
    &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];

type Handler = fn(&mut Scope<'_>, Args<'_>) -> Reply<'static>;

const fn row(
    name: &'static str,
    summary: &'static str,
    arity: i32,
    args: &'static [Arg],
    run: Handler,
) -> ServerCommand {
    let spec = Spec { name, since: "2.8.13", summary, arity, args, flags: ADMIN, ..BASE };
    ServerCommand { spec, run: ServerRun::Ordered(run) }
}

const HELP: &[&str] = &[
    "DOCTOR",
    "    Report latency spikes as text.",
    "GRAPH <event>",
    "    Draw a graph of an event's latency.",
    "HISTOGRAM [<command> ...]",
    "    Return histograms of the execution times of commands.",
    "HISTORY <event>",
    "    Return the latency spikes of an event: Unix time and milliseconds.",
    "LATEST",
    "    Return the latest and the longest latency spike of every event.",
    "RESET [<event> ...]",
    "    Delete the latency spikes of these events, or of all.",
];

fn number(value: u64) -> Reply<'static> {
    Reply::Integer(i64::try_from(value).unwrap_or(i64::MAX))
}

fn text(text: impl Into<Vec<u8>>) -> Reply<'static> {
    Reply::Bulk(text.into().into())
}

fn latest(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let line = |(name, event): (&'static str, Event)| {
        let (second, ms) = event.samples.back().copied().unwrap_or_default();
        Reply::Array(vec![text(name), number(second), number(ms), number(event.max_ms)])
    };
    Reply::Array(scope.node.metrics.latency.all().into_iter().map(line).collect())
}

fn event(scope: &Scope<'_>, args: Args<'_>) -> Option<(&'static str, Event)> {
    let is_named = |(name, _): &(&str, Event)| args[2].eq_ignore_ascii_case(name.as_bytes());
    scope.node.metrics.latency.all().into_iter().find(is_named)
}

fn history(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let samples = event(scope, args).map(|(_, event)| event.samples).unwrap_or_default();
    let pair = |(second, ms)| Reply::Array(vec![number(second), number(ms)]);
    Reply::Array(samples.into_iter().map(pair).collect())
}

/// Rows of a graph.
const GRAPH_ROWS: u64 = 5;
/// The most samples in a graph; the latest are shown.
const GRAPH_COLUMNS: usize = 80;

fn graph(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    match event(scope, args) {
        Some((name, event)) => {
            Reply::Verbatim("txt", draw_graph(name, &event, unix_ms() / 1000).into())
        }
        None => {
            let name = errors::word(args[2]);
            Reply::Error(format!("ERR No samples available for event '{name}'").into())
        }
    }
}

/// Draws one column per sample. Its height is the latency, and below it stands its age.
fn draw_graph(name: &str, event: &Event, now_s: u64) -> String {
    let skipped = event.samples.len().saturating_sub(GRAPH_COLUMNS);
    let samples: Vec<(u64, u64)> = event.samples.iter().skip(skipped).copied().collect();
    let high = samples.iter().map(|(_, ms)| *ms).max().unwrap_or(0);
    let low = samples.iter().map(|(_, ms)| *ms).min().unwrap_or(0);
    let mut page = format!(
        "{name} - high {high} ms, low {low} ms (all time high {} ms)\n{}\n",
        event.max_ms,
        "-".repeat(GRAPH_COLUMNS)
    );
    for row in (0..GRAPH_ROWS).rev() {
        let cell = |(_, ms): &(u64, u64)| {
            let height = (ms - low) * (GRAPH_ROWS * 2 - 1) / (high - low).max(1) + 1;
            match height.saturating_sub(row * 2) {
                0 => ' ',
                1 => '_',
                _ => '#',
            }
        };
        let line: String = samples.iter().map(cell).collect();
        page.push_str(line.trim_end());
        page.push('\n');
    }
    page.push('\n');
    let ages: Vec<String> = samples.iter().map(|(at, _)| age(now_s.saturating_sub(*at))).collect();
    for row in 0..ages.iter().map(String::len).max().unwrap_or(0) {
        let line: String = ages
            .iter()
            .map(|age| age.as_bytes().get(row).map_or(' ', |&c| char::from(c)))
            .collect();
        page.push_str(line.trim_end());
        page.push('\n');
    }
    page
}

fn age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn doctor(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let threshold_ms = scope.node.config.settings.latency_threshold().as_millis();
    let events = scope.node.metrics.latency.all();
    let mut page = String::new();
    // Writing to a String cannot fail.
    if threshold_ms == 0 {
        page.push_str(
            "Latency monitoring is off: CONFIG SET latency-monitor-threshold <milliseconds> turns \
             it on.\n",
        );
    } else if events.is_empty() {
        let _ = writeln!(
            page,
            "No command took {threshold_ms} ms or longer since monitoring was turned on."
        );
    }
    for (name, event) in &events {
        let count = event.samples.len() as u64;
        let mean = event.samples.iter().map(|(_, ms)| ms).sum::<u64>() / count.max(1);
        let _ = writeln!(
            page,
            "{name}: latency spikes in {count} seconds, {mean} ms on average, {} ms at most.",
            event.max_ms
        );
    }
    if !events.is_empty() {
        page.push_str(
            "SLOWLOG GET shows the commands, LATENCY HISTOGRAM their usual execution times. \
             Neither includes the time that writes wait for a quorum's disks.\n",
        );
    }
    Reply::Verbatim("txt", page.into())
}

fn histogram(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let wanted = |total: &Total| {
        let is_named = |name: &&[u8]| {
            // A container's name selects all its subcommands.
            let own = total.name.split('|').next().unwrap_or_default();
            [total.name, own].iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
        };
        total.times.count() > 0 && (args.len() == 2 || args[2..].iter().any(is_named))
    };
    let one = |total: Total| {
        let steps = total.times.by_doubling();
        let steps = steps.into_iter().map(|(us, count)| (number(us), number(count))).collect();
        let value = Reply::Map(vec![
            (text("calls"), number(total.times.count())),
            (text("histogram_usec"), Reply::Map(steps)),
        ]);
        (text(total.name), value)
    };
    Reply::Map(registry::totals(scope.node).into_iter().filter(wanted).map(one).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_graph_has_a_column_for_each_sample() {
        let event = Event { samples: [(10, 100), (20, 500), (95, 300)].into(), max_ms: 900 };
        let page = draw_graph("command", &event, 100);
        let expected = "command - high 500 ms, low 100 ms (all time high 900 ms)\n";
        assert!(page.starts_with(expected), "{page}");
        let rows: Vec<&str> = page.lines().skip(2).collect();
        assert_eq!(rows, [" #", " #", " #_", " ##", "_##", "", "115", "mms"]);
    }
}
