//! CLUSTER SLOT-STATS: the number of keys in each slot of this node's shard and, if `cluster-slot-stats-enabled` is
//! set, what its commands cost on this node. These costs are estimates from samples.

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::sync::Arc;

use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::slot::SLOTS;
use keyspace::{Args, Spec};
use metrics::heat::Cost;
use resp::Reply;

use super::cluster::{BASE, DISABLED};
use super::{ServerCommand, ServerRun, errors};
use crate::node::Node;

pub(super) const SLOT_STATS: ServerCommand = ServerCommand {
    spec: Spec {
        name: "slot-stats",
        since: "8.2.0",
        complexity: "O(N) where N is the number of slots, or O(N*log(N)) with ORDERBY",
        summary: "Returns the keys of each slot of this node's shard, and the cost of its commands.",
        arity: -4,
        flags: Flags::STALE.and(Flags::LOADING).and(Flags::REPORTS),
        args: ARGS,
        tips: &["nondeterministic_output", "request_policy:all_shards"],
        ..BASE
    },
    run: ServerRun::Node(slot_stats),
};

const ARGS: &[Arg] = &[Arg::new(
    "filter",
    ArgKind::OneOf(&[
        Arg::new(
            "slotsrange",
            ArgKind::Block(&[
                Arg::new("start-slot", ArgKind::Integer),
                Arg::new("end-slot", ArgKind::Integer),
            ]),
        )
        .after("SLOTSRANGE"),
        Arg::new(
            "orderby",
            ArgKind::Block(&[
                Arg::new("metric", ArgKind::String),
                Arg::new("limit", ArgKind::Integer).after("LIMIT").optional(),
                Arg::new(
                    "order",
                    ArgKind::OneOf(&[Arg::keyword("asc", "ASC"), Arg::keyword("desc", "DESC")]),
                )
                .optional(),
            ]),
        )
        .after("ORDERBY"),
    ]),
)];

/// What is returned for a slot: the name, whether it needs the setting, and the value.
struct Metric {
    name: &'static str,
    is_cost: bool,
    value: fn(usize, &Cost) -> u64,
}

const METRICS: [Metric; 4] = [
    Metric { name: "key-count", is_cost: false, value: |keys, _| keys as u64 },
    Metric { name: "cpu-usec", is_cost: true, value: |_, cost| cost.ns / 1_000 },
    Metric { name: "network-bytes-in", is_cost: true, value: |_, cost| cost.input_bytes },
    Metric { name: "network-bytes-out", is_cost: true, value: |_, cost| cost.output_bytes },
];

/// A slot with the values of all metrics.
type Stats = (u16, [u64; METRICS.len()]);

/// The slots to return.
#[derive(Debug, PartialEq, Eq)]
enum Selection {
    /// In their own order.
    Range(RangeInclusive<u16>),
    /// The first ones when they are ordered by a metric.
    Ordered { by: usize, limit: usize, ascending: bool },
}

fn slot_stats(node: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    if !node.config.settings.cluster_enabled() {
        return DISABLED;
    }
    let shows_costs = node.config.settings.shows_slot_costs();
    let selection = match Selection::parse(args, shows_costs) {
        Ok(selection) => selection,
        Err(error) => return error,
    };
    let topology = node.router.topology();
    let is_own = |slot: &u16| node.shard.owner(&topology, *slot) == node.shard.id();
    let stats = selection.slots().filter(is_own).map(|slot| {
        let (keys, cost) =
            (node.shard.keyspace().slot_len_of_all(slot), node.metrics.heat.slots.counts(slot));
        (slot, METRICS.each_ref().map(|metric| (metric.value)(keys, &cost)))
    });
    let ordered = selection.order(stats.collect());
    Reply::Array(ordered.iter().map(|stats| entry(stats, shows_costs)).collect())
}

fn entry((slot, values): &Stats, shows_costs: bool) -> Reply<'static> {
    let shown = METRICS.iter().zip(values).filter(|(metric, _)| shows_costs || !metric.is_cost);
    let pair = |(metric, value): (&Metric, &u64)| {
        let value = Reply::Integer(i64::try_from(*value).unwrap_or(i64::MAX));
        (Reply::Bulk(metric.name.as_bytes().into()), value)
    };
    Reply::Array(vec![Reply::Integer((*slot).into()), Reply::Map(shown.map(pair).collect())])
}

impl Selection {
    fn parse(args: Args<'_>, shows_costs: bool) -> Result<Selection, Reply<'static>> {
        match &args[2..] {
            [word, first, last] if word.eq_ignore_ascii_case(b"SLOTSRANGE") => {
                let (first, last) = (slot(first)?, slot(last)?);
                if first > last {
                    let text = format!(
                        "ERR Start slot number {first} is greater than end slot number {last}"
                    );
                    return Err(Reply::Error(text.into()));
                }
                Ok(Selection::Range(first..=last))
            }
            [word, metric, options @ ..] if word.eq_ignore_ascii_case(b"ORDERBY") => {
                let is = |known: &Metric| {
                    metric.eq_ignore_ascii_case(known.name.as_bytes())
                        && (shows_costs || !known.is_cost)
                };
                let by = METRICS.iter().position(is);
                let by = by.ok_or(Reply::error("ERR Unrecognized sort metric for ORDERBY."))?;
                Selection::parse_order(by, options)
            }
            _ => Err(errors::wrong_form("CLUSTER", args)),
        }
    }

    fn parse_order(by: usize, mut options: Args<'_>) -> Result<Selection, Reply<'static>> {
        let (mut limit, mut ascending) = (None, None);
        while let [option, rest @ ..] = options {
            options = rest;
            let is = |word: &str| option.eq_ignore_ascii_case(word.as_bytes());
            let is_repeated = if is("ASC") || is("DESC") {
                ascending.replace(is("ASC")).is_some()
            } else if let [value, rest @ ..] = options
                && is("LIMIT")
            {
                options = rest;
                limit.replace(parse_limit(value)?).is_some()
            } else {
                return Err(errors::SYNTAX);
            };
            if is_repeated {
                return Err(Reply::error("ERR Multiple filters of the same type are disallowed."));
            }
        }
        Ok(Selection::Ordered {
            by,
            limit: limit.unwrap_or(usize::from(SLOTS)),
            ascending: ascending.unwrap_or(false),
        })
    }

    fn slots(&self) -> RangeInclusive<u16> {
        match self {
            Selection::Range(range) => range.clone(),
            Selection::Ordered { .. } => 0..=SLOTS - 1,
        }
    }

    /// Orders slots. They come in ascending order, and slots with equal values keep it.
    fn order(&self, mut slots: Vec<Stats>) -> Vec<Stats> {
        if let Selection::Ordered { by, limit, ascending } = *self {
            match ascending {
                true => slots.sort_by_key(|(_, values)| values[by]),
                false => slots.sort_by_key(|(_, values)| Reverse(values[by])),
            }
            slots.truncate(limit);
        }
        slots
    }
}

/// Parses a slot of this command or CLUSTERSCAN.
pub(super) fn slot(word: &[u8]) -> Result<u16, Reply<'static>> {
    let slot = errors::strict_integer(word).and_then(|slot| u16::try_from(slot).ok());
    slot.filter(|slot| *slot < SLOTS).ok_or(Reply::error("ERR Invalid or out of range slot"))
}

fn parse_limit(word: &[u8]) -> Result<usize, Reply<'static>> {
    let limit = errors::strict_integer(word).and_then(|limit| usize::try_from(limit).ok());
    limit.filter(|limit| (1..=usize::from(SLOTS)).contains(limit)).ok_or(Reply::error(
        "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).",
    ))
}

#[cfg(test)]
mod tests {
    use super::super::testing::error_text;
    use super::*;

    fn parse(line: &str) -> Result<Selection, Reply<'static>> {
        let line = format!("cluster slot-stats {line}");
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        Selection::parse(&args, true)
    }

    #[test]
    fn slots_are_ordered_by_their_keys_and_then_by_their_numbers() {
        let ordered = |line: &str| {
            let slots =
                [(1, 5), (2, 0), (3, 7), (4, 5)].map(|(slot, keys)| (slot, [keys, 9 - keys, 0, 0]));
            let ordered = parse(line).unwrap().order(slots.to_vec());
            ordered.into_iter().map(|(slot, _)| slot).collect::<Vec<_>>()
        };
        assert_eq!(ordered("orderby key-count"), [3, 1, 4, 2]);
        assert_eq!(ordered("ORDERBY KEY-COUNT asc LIMIT 3"), [2, 1, 4]);
        assert_eq!(ordered("orderby key-count limit 1 desc"), [3]);
        assert_eq!(ordered("orderby cpu-usec limit 1"), [2]);
        assert_eq!(ordered("slotsrange 1 4"), [1, 2, 3, 4]);
    }

    #[test]
    fn invalid_selections_fail_with_redis_errors() {
        let form = "ERR unknown subcommand or wrong number of arguments for 'slot-stats'. Try CLUSTER \
                    HELP.";
        let slot = "ERR Invalid or out of range slot";
        let limit = "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
        let repeated = "ERR Multiple filters of the same type are disallowed.";
        let cases = [
            ("slotsrange 1", form),
            ("slotsrange 1 2 3", form),
            ("foo bar", form),
            ("slotsrange 2 1", "ERR Start slot number 2 is greater than end slot number 1"),
            ("slotsrange x 1", slot),
            ("slotsrange 1 16384", slot),
            ("slotsrange -1 1", slot),
            ("orderby memory", "ERR Unrecognized sort metric for ORDERBY."),
            ("orderby key-count limit 0", limit),
            ("orderby key-count limit 16385", limit),
            ("orderby key-count limit", "ERR syntax error"),
            ("orderby key-count foo", "ERR syntax error"),
            ("orderby key-count asc desc", repeated),
            ("orderby key-count limit 1 limit 1", repeated),
        ];
        for (line, expected) in cases {
            assert_eq!(error_text(parse(line)), expected, "{line}");
        }
    }
}
