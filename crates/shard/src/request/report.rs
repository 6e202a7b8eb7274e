//! Reports (`metrics::report`) as messages. Commands travel by name, since their numbers differ between versions.

use std::sync::LazyLock;

use bytes::Bytes;
use keyspace::command::CommandId;
use keyspace::{Lookups, Run};

use metrics::command_log::{Logged, Reason};
use metrics::report::{Count, Report};
use proto::forward as proto;

/// Logged commands in one message, the last ones: as many as SLOWLOG keeps by default.
const LOGGED_MAX: usize = 128;

/// The name and the subcommand of each data command, by its number.
static NAMES: LazyLock<Vec<[&str; 2]>> = LazyLock::new(|| {
    let mut names = vec![[""; 2]; keyspace::command::count().into()];
    for command in keyspace::command::all() {
        names[usize::from(command.spec.id.0)] = [command.spec.name, ""];
        let Run::Container(subcommands) = command.run else { continue };
        for subcommand in subcommands {
            names[usize::from(subcommand.spec.id.0)] = [command.spec.name, subcommand.spec.name];
        }
    }
    names
});

/// The message with a report, and with the commands for COMMANDLOG.
pub(super) fn encode(report: Report, mut logged: Vec<Logged>) -> proto::Report {
    let command = |(id, Count { calls, failed, ns }): (CommandId, Count)| {
        let [name, subcommand] = NAMES.get(usize::from(id.0))?.map(String::from);
        Some(proto::CommandCount { name, subcommand, calls, failed, ns })
    };
    let words = |args: Vec<Vec<u8>>| args.into_iter().map(Bytes::from).collect();
    let call = |(db, args): (u8, _)| proto::ScriptCall { db: db.into(), args: words(args) };
    let logged = logged.drain(logged.len().saturating_sub(LOGGED_MAX)..).map(|logged| {
        let Logged { reason, amount, args } = logged;
        proto::LoggedCommand { is_slow: reason == Reason::Slow, amount, args: words(args) }
    });
    let errors = report.errors.into_iter().map(|(code, count)| proto::ErrorCount { code, count });
    proto::Report {
        commands: report.commands.into_iter().filter_map(command).collect(),
        errors: errors.collect(),
        slow_ns: report.slowest_ns[0],
        slow_fast_ns: report.slowest_ns[1],
        hits: report.lookups.hits,
        misses: report.lookups.misses,
        logged: logged.collect(),
        script_calls: report.script_calls.into_iter().map(call).collect(),
        denied_calls: report.denied_calls.into_iter().map(|args| call((0, args))).collect(),
    }
}

/// Fills a report from a message, and returns the commands for COMMANDLOG. Leaves out commands that this version does
/// not have.
pub(super) fn decode(message: proto::Report, report: &mut Report) -> Vec<Logged> {
    let command = |proto::CommandCount { name, subcommand, calls, failed, ns }| {
        let command = keyspace::lookup(&[name.as_bytes(), subcommand.as_bytes()])?;
        Some((command.spec.id, Count { calls, failed, ns }))
    };
    let words = |args: Vec<Bytes>| args.into_iter().map(Vec::from).collect::<Vec<_>>();
    let calls = |calls: Vec<proto::ScriptCall>| {
        let named = calls.into_iter().filter(|call| !call.args.is_empty());
        named.map(move |call| (u8::try_from(call.db).unwrap_or(0), words(call.args)))
    };
    report.commands = message.commands.into_iter().filter_map(command).collect();
    report.errors = message.errors.into_iter().map(|error| (error.code, error.count)).collect();
    report.slowest_ns = [message.slow_ns, message.slow_fast_ns];
    report.lookups = Lookups { hits: message.hits, misses: message.misses };
    report.script_calls = calls(message.script_calls).collect();
    report.denied_calls = calls(message.denied_calls).map(|(_, args)| args).collect();
    let logged =
        message.logged.into_iter().map(|proto::LoggedCommand { is_slow, amount, args }| {
            let reason = if is_slow { Reason::Slow } else { Reason::LargeReply };
            Logged { reason, amount, args: words(args) }
        });
    logged.collect()
}
