//! CLUSTERSCAN: iterates over the keys of all shards.
//!
//! Every node answers for the whole cluster, as it answers SCAN if it forwards (decision 0015). In Valkey the cursor
//! also says which node to ask next; clients that follow it get the same answers here.

use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::slot::SLOTS;
use keyspace::{Args, Spec};
use resp::Reply;
use routing::multi_shard;

use super::cluster::{BASE, DISABLED};
use super::{Scope, ServerCommand, ServerRun, errors, slot_stats};

pub(super) const CLUSTERSCAN: ServerCommand = ServerCommand {
    spec: Spec {
        name: "clusterscan",
        since: "9.1.0",
        complexity: "O(1) for each call, O(N) for an iteration over N keys",
        summary: "Iterates over the keys of all shards.",
        arity: -2,
        flags: Flags::READONLY,
        args: &[
            Arg::new("cursor", ArgKind::String),
            Arg::new("match-pattern", ArgKind::Pattern).after("MATCH").optional(),
            Arg::new("count", ArgKind::Integer).after("COUNT").optional(),
            Arg::new("type", ArgKind::String).after("TYPE").optional(),
            Arg::new("slot", ArgKind::Integer).after("SLOT").optional(),
        ],
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        categories: Some(&["@keyspace", "@read", "@slow"]),
        ..BASE
    },
    run: ServerRun::Deferred(cluster_scan, None),
};

fn cluster_scan(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let step = match scope.node.config.settings.cluster_enabled() {
        true => Step::parse(args),
        false => Err(DISABLED),
    };
    match step {
        Ok(Step { slot, args }) => {
            let slots = slot.map_or(0..SLOTS, |slot| slot..slot + 1);
            multi_shard::scan(&scope.node.router, scope.session.db, slots, args)
        }
        Err(error) => std::future::ready(error).boxed(),
    }
}

/// One call.
#[derive(Debug, PartialEq, Eq)]
struct Step {
    /// The only slot to scan.
    slot: Option<u16>,
    /// The cursor, and the options that SCAN has too.
    args: Vec<Vec<u8>>,
}

impl Step {
    fn parse(args: Args<'_>) -> Result<Step, Reply<'static>> {
        if std::str::from_utf8(args[1]).ok().and_then(|cursor| cursor.parse::<u64>().ok()).is_none()
        {
            return Err(Reply::error("ERR Invalid cursor"));
        }
        let mut step = Step { slot: None, args: vec![args[1].to_vec()] };
        for option in args[2..].chunks(2) {
            match option {
                [name, slot] if name.eq_ignore_ascii_case(b"SLOT") => {
                    if step.slot.replace(slot_stats::slot(slot)?).is_some() {
                        return Err(Reply::error("ERR SLOT option can only be specified once"));
                    }
                }
                [_, _] => step.args.extend(option.iter().map(|word| word.to_vec())),
                _ => return Err(errors::SYNTAX),
            }
        }
        Ok(step)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::error_text;
    use super::*;

    fn parse(line: &str) -> Result<Step, Reply<'static>> {
        Step::parse(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn the_slot_is_taken_out_of_the_options() {
        let step = parse("clusterscan 0 match a* SLOT 7 count 5").unwrap();
        assert_eq!(step.slot, Some(7));
        assert_eq!(step.args.join(&b' '), b"0 match a* count 5");
    }

    #[test]
    fn invalid_calls_fail_with_valkeys_errors() {
        let cases = [
            ("clusterscan x", "ERR Invalid cursor"),
            ("clusterscan 0 count", "ERR syntax error"),
            ("clusterscan 0 slot 16384", "ERR Invalid or out of range slot"),
            ("clusterscan 0 slot 1 slot 2", "ERR SLOT option can only be specified once"),
        ];
        for (line, expected) in cases {
            assert_eq!(error_text(parse(line)), expected, "{line}");
        }
    }
}
