//! HOTKEYS: which keys take the most execution time and traffic on this node.
//!
//! Leaves out how it is counted (`metrics::heat`). The lists are estimates, since samples can miss a key.

use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::slot::SLOTS;
use keyspace::{Args, Spec};
use metrics::heat::session::{Active, SessionOptions, SessionReport};
use resp::Reply;

use super::server::BASE;
use super::{EVERY_NODE, ServerCommand, ServerRun, errors, slot_stats};
use crate::node::Node;

/// Keys in each list, if the client names no number, and the most that it can name.
const COUNT_DEFAULT: usize = 10;
const COUNT_MAX: i64 = 64;

const OUT_OF_RANGE: Reply<'static> = Reply::error("ERR value is out of range");

pub(super) const HOTKEYS: ServerCommand = ServerCommand {
    spec: Spec {
        name: "hotkeys",
        since: "8.6.0",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about the keys that take the most time and traffic.",
        arity: -2,
        flags: Flags::NONE,
        ..BASE
    },
    run: ServerRun::Container(SUBCOMMANDS),
};

const ADMIN: Flags = Flags::ADMIN.and(Flags::NOSCRIPT);

const SUBCOMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "get",
            since: "8.6.0",
            complexity: "O(K) where K is the number of keys returned",
            summary: "Returns what was counted since HOTKEYS START.",
            arity: 2,
            flags: ADMIN,
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Ordered(|scope, _| {
            scope.node.metrics.heat.sessions.report().map_or(Reply::Null, get)
        }),
    },
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "8.6.1",
            summary: "Lists the subcommands of HOTKEYS.",
            arity: 2,
            flags: Flags::LOADING.and(Flags::STALE),
            ..BASE
        },
        run: ServerRun::Node(|_, _| errors::help("HOTKEYS", HELP)),
    },
    ServerCommand {
        spec: Spec {
            name: "reset",
            since: "8.6.0",
            summary: "Forgets what HOTKEYS has counted.",
            arity: 2,
            flags: ADMIN,
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Ordered(|scope, _| match scope.node.metrics.heat.sessions.forget() {
            Ok(()) => Reply::OK,
            Err(Active) => Reply::error("ERR hotkeys tracking is active: stop it first"),
        }),
    },
    ServerCommand {
        spec: Spec {
            name: "start",
            since: "8.6.0",
            summary: "Starts to count execution time and traffic by key.",
            arity: -2,
            flags: ADMIN,
            args: START_ARGS,
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Ordered(|scope, args| start(scope.node, args)),
    },
    ServerCommand {
        spec: Spec {
            name: "stop",
            since: "8.6.0",
            summary: "Stops counting by key, and keeps the counts.",
            arity: 2,
            flags: ADMIN,
            tips: EVERY_NODE,
            ..BASE
        },
        run: ServerRun::Ordered(|scope, _| match scope.node.metrics.heat.sessions.stop() {
            true => Reply::OK,
            false => Reply::Null,
        }),
    },
];

const START_ARGS: &[Arg] = &[
    Arg::new(
        "metrics",
        ArgKind::Block(&[
            Arg::new("count", ArgKind::Integer),
            Arg::keyword("cpu", "CPU").optional(),
            Arg::keyword("net", "NET").optional(),
        ]),
    )
    .after("METRICS"),
    Arg::new("k", ArgKind::Integer).after("COUNT").optional(),
    Arg::new("seconds", ArgKind::Integer).after("DURATION").optional(),
    Arg::new("ratio", ArgKind::Integer).after("SAMPLE").optional(),
    Arg::new(
        "slots",
        ArgKind::Block(&[
            Arg::new("count", ArgKind::Integer),
            Arg::new("slot", ArgKind::Integer).multiple(),
        ]),
    )
    .after("SLOTS")
    .optional(),
];

const HELP: &[&str] = &[
    "GET",
    "    Return the keys with the most execution time and traffic.",
    "RESET",
    "    Forget them.",
    "START METRICS <count> [CPU] [NET] [COUNT <k>] [DURATION <seconds>] [SAMPLE <ratio>]",
    "    [SLOTS <count> <slot> ...]",
    "    Start to count.",
    "STOP",
    "    Stop counting.",
];

fn start(node: &Node, args: Args<'_>) -> Reply<'static> {
    match parse(&args[2..], node.config.settings.cluster_enabled())
        .map(|options| node.metrics.heat.sessions.start(options))
    {
        Ok(Ok(())) => Reply::OK,
        Ok(Err(Active)) => Reply::error("ERR hotkeys tracking is already active"),
        Err(error) => error,
    }
}

fn parse(mut args: Args<'_>, clustered: bool) -> Result<SessionOptions, Reply<'static>> {
    let mut options = SessionOptions {
        cpu: false,
        net: false,
        count: COUNT_DEFAULT,
        duration_ms: None,
        sample_ratio: 1,
        slots: Vec::new(),
    };
    while let [option, rest @ ..] = args {
        let is = |word: &str| option.eq_ignore_ascii_case(word.as_bytes());
        let [value, after @ ..] = rest else { return Err(errors::SYNTAX) };
        let number = |max| {
            let number = errors::strict_integer(value).filter(|number| (1..=max).contains(number));
            number.ok_or(OUT_OF_RANGE)
        };
        args = after;
        if is("METRICS") {
            args = parse_metrics(number(2)? as usize, after, &mut options)?;
        } else if is("COUNT") {
            options.count = number(COUNT_MAX)? as usize;
        } else if is("DURATION") {
            options.duration_ms = Some(number(i64::from(u32::MAX))?.unsigned_abs() * 1_000);
        } else if is("SAMPLE") {
            options.sample_ratio = number(i64::from(i32::MAX))? as u32;
        } else if is("SLOTS") {
            if !clustered {
                return Err(Reply::error("ERR SLOTS needs a cluster"));
            }
            let count = number(SLOTS.into())? as usize;
            let (slots, rest) = after.split_at_checked(count).ok_or(errors::SYNTAX)?;
            options.slots =
                slots.iter().map(|slot| slot_stats::slot(slot)).collect::<Result<_, _>>()?;
            args = rest;
        } else {
            return Err(errors::SYNTAX);
        }
    }
    match options.cpu || options.net {
        true => Ok(options),
        false => Err(Reply::error("ERR METRICS needs CPU, NET or both")),
    }
}

/// Parses the names of `count` metrics, and returns the arguments after them.
fn parse_metrics<'a>(
    count: usize,
    args: Args<'a>,
    options: &mut SessionOptions,
) -> Result<Args<'a>, Reply<'static>> {
    let (names, rest) = args.split_at_checked(count).ok_or(errors::SYNTAX)?;
    for name in names {
        let chosen = match name {
            _ if name.eq_ignore_ascii_case(b"CPU") => &mut options.cpu,
            _ if name.eq_ignore_ascii_case(b"NET") => &mut options.net,
            _ => return Err(errors::SYNTAX),
        };
        if std::mem::replace(chosen, true) {
            return Err(errors::SYNTAX);
        }
    }
    Ok(rest)
}

fn get(report: SessionReport) -> Reply<'static> {
    let SessionReport { options, all, selected, .. } = &report;
    let number = |value: u64| Reply::Integer(i64::try_from(value).unwrap_or(i64::MAX));
    let mut fields = vec![
        ("tracking-active", number(report.is_active.into())),
        ("sample-ratio", number(options.sample_ratio.into())),
        ("selected-slots", selected_slots(&options.slots)),
        ("all-commands-all-slots-us", number(all.ns / 1_000)),
        ("net-bytes-all-commands-all-slots", number(all.input_bytes + all.output_bytes)),
    ];
    if !options.slots.is_empty() {
        let bytes = selected.input_bytes + selected.output_bytes;
        fields.push(("all-commands-selected-slots-us", number(selected.ns / 1_000)));
        fields.push(("net-bytes-all-commands-selected-slots", number(bytes)));
    }
    fields.push(("collection-start-time-unix-ms", number(report.started_ms)));
    fields.push(("collection-duration-ms", number(report.duration_ms)));
    if options.cpu {
        // The commands' own time: that of the process includes Raft and the network.
        fields.push(("total-cpu-time-user-ms", number(all.ns / 1_000_000)));
        fields.push(("total-cpu-time-sys-ms", number(0)));
    }
    if options.net {
        fields.push(("total-net-bytes", number(all.input_bytes + all.output_bytes)));
    }
    let keys = |keys: Vec<(Vec<u8>, u64)>| {
        let pair = |(key, amount): (Vec<u8>, u64)| [Reply::Bulk(key.into()), number(amount)];
        Reply::Array(keys.into_iter().flat_map(pair).collect())
    };
    let (has_cpu, has_net) = (options.cpu, options.net);
    if has_cpu {
        fields.push(("by-cpu-time-us", keys(report.by_us)));
    }
    if has_net {
        fields.push(("by-net-bytes", keys(report.by_bytes)));
    }
    let name = |name: &'static str| Reply::Bulk(name.as_bytes().into());
    // Clients expect an array with one map in it.
    let pairs = fields.into_iter().map(|(field, value)| (name(field), value));
    Reply::Array(vec![Reply::Map(pairs.collect())])
}

/// The slots as ranges.
fn selected_slots(slots: &[u16]) -> Reply<'static> {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    let mut sorted = slots.to_vec();
    sorted.sort_unstable();
    for slot in sorted {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 >= slot => *last = slot,
            _ => ranges.push((slot, slot)),
        }
    }
    if ranges.is_empty() {
        ranges.push((0, SLOTS - 1));
    }
    let range = |(first, last): (u16, u16)| {
        let ends = if first == last { vec![first] } else { vec![first, last] };
        Reply::Array(ends.into_iter().map(|slot| Reply::Integer(slot.into())).collect())
    };
    Reply::Array(ranges.into_iter().map(range).collect())
}

#[cfg(test)]
mod tests {
    use super::super::testing::error_text;
    use super::*;

    fn parsed(line: &str) -> Result<SessionOptions, Reply<'static>> {
        let args: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        parse(&args, true)
    }

    #[test]
    fn options_may_come_in_any_order() {
        let options =
            parsed("count 3 metrics 2 net cpu slots 2 7 5 duration 4 sample 100").unwrap();
        assert!(options.cpu && options.net);
        assert_eq!((options.count, options.duration_ms), (3, Some(4_000)));
        assert_eq!((options.sample_ratio, options.slots), (100, vec![7, 5]));
        let only_net = parsed("METRICS 1 NET").unwrap();
        assert_eq!((only_net.cpu, only_net.net, only_net.count), (false, true, COUNT_DEFAULT));
    }

    #[test]
    fn invalid_options_are_refused() {
        let (syntax, range) = ("ERR syntax error", "ERR value is out of range");
        let cases = [
            ("", "ERR METRICS needs CPU, NET or both"),
            ("metrics 1", syntax),
            ("metrics 2 cpu", syntax),
            ("metrics 2 cpu cpu", syntax),
            ("metrics 1 disk", syntax),
            ("metrics 0", range),
            ("metrics 1 cpu count 0", range),
            ("metrics 1 cpu count 65", range),
            ("metrics 1 cpu sample x", range),
            ("metrics 1 cpu slots 1", syntax),
            ("metrics 1 cpu slots 1 16384", "ERR Invalid or out of range slot"),
            ("metrics 1 cpu foo 1", syntax),
        ];
        for (line, expected) in cases {
            assert_eq!(error_text(parsed(line)), expected, "{line}");
        }
    }
}
