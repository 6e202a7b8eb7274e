//! XINFO: information about a stream, its groups and their consumers.

use std::borrow::Cow;

use resp::Reply;

use super::group::{Consumer, Group as ConsumerGroup, Pending};
use super::id::Id;
use super::idempotency::{Idempotency, Settings};
use super::log::Log;
use super::node::Entry;
use super::{Counters, Progress, Stream, bad_subcommand, cost, no_group, range};
use crate::access::View;
use crate::argument::{Answer, integer, into_reply, is};
use crate::command::{Arg, ArgKind, Args, Command, Flags, Group, Keys, Level, Run, Spec};

pub(super) const XINFO: Command = Command {
    spec: Spec {
        name: "xinfo",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "Depends on the subcommand",
        summary: "A container for commands that describe streams and their groups.",
        arity: -2,
        keys: Keys::None,
        flags: Flags::NONE,
        args: &[],
        ..Spec::BASE
    },
    run: Run::Container(&[CONSUMERS, GROUPS, HELP, STREAM]),
};

/// The fields of a map reply, with their names.
type Fields<'v> = Vec<(Reply<'v>, Reply<'v>)>;

fn field<'v>(name: &'static str, value: Reply<'v>) -> (Reply<'v>, Reply<'v>) {
    (Reply::Bulk(Cow::Borrowed(name.as_bytes())), value)
}

fn integer_field<'v>(name: &'static str, value: u64) -> (Reply<'v>, Reply<'v>) {
    field(name, Reply::Integer(value as i64))
}

fn text<'v>(text: &'v [u8]) -> Reply<'v> {
    Reply::Bulk(Cow::Borrowed(text))
}

/// An integer, or null if it is unknown.
fn known<'v>(number: Option<i64>) -> Reply<'v> {
    number.map_or(Reply::Null, Reply::Integer)
}

fn stream<'v>(view: &'v View<'_>, args: Args<'_>) -> Result<&'v Stream, Reply<'static>> {
    view.data::<Stream>(args[2])?.ok_or(Reply::error("ERR no such key"))
}

const STREAM: Command = Command {
    spec: Spec {
        name: "stream",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(1); with FULL, O(N) for N entries, pending entries and consumers returned",
        summary: "Returns information about a stream; with FULL, also about its groups.",
        arity: -3,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::READONLY,
        args: &[
            Arg::key("key"),
            Arg::new(
                "full",
                ArgKind::Block(&[
                    Arg::keyword("full", "FULL"),
                    Arg::new("count", ArgKind::Integer).after("COUNT").optional(),
                ]),
            )
            .optional(),
        ],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(stream_info(view, args))),
};

/// The default number of entries, and of pending entries of each group and consumer, that FULL
/// returns.
const FULL_COUNT: usize = 10;

/// About the elements of a reply for a group or a consumer, and for a pending entry.
const DESCRIPTION_ELEMENTS: usize = 16;
const PENDING_ELEMENTS: usize = 5;

fn stream_info<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let stream = stream(view, args)?;
    let full = match &args[3..] {
        [] => None,
        [full] if is(full, "FULL") => Some(FULL_COUNT),
        [full, option, count] if is(full, "FULL") && is(option, "COUNT") => {
            match usize::try_from(integer(count)?) {
                Ok(0) => Some(usize::MAX),
                count => Some(count.unwrap_or(FULL_COUNT)),
            }
        }
        _ => return Err(bad_subcommand(args)),
    };
    let mut fields = about_log(&stream.log);
    fields.extend(stream.idempotency.iter().flat_map(|known| about_idempotency(known)));
    match full {
        None => {
            let all = || Id::MIN..=Id::MAX;
            let reply = |entry: Option<Entry<'v>>| entry.as_ref().map_or(Reply::Null, range::reply);
            let first = reply(stream.log.range(all()).next());
            let last = reply(stream.log.range_back(all()).next());
            fields.extend([
                integer_field("groups", stream.groups.len() as u64),
                field("first-entry", first),
                field("last-entry", last),
            ]);
        }
        Some(count) => {
            let entries = stream.log.range(Id::MIN..=Id::MAX);
            let entries = range::entries(view, &stream.log, entries, Some(count))?;
            for (_, group) in stream.groups.iter() {
                let owned: usize = group.consumers().map(|it| it.len().min(count)).sum();
                let described = (1 + group.consumers().len()) * DESCRIPTION_ELEMENTS;
                let listed = (owned + group.len().min(count)) * PENDING_ELEMENTS;
                view.budget().spend_elements(described + listed)?;
                for (_, pending) in group.pending_from(Id::MIN).take(count) {
                    view.budget().spend_bytes(cost::name_bytes(group.owner(pending).len()))?;
                }
            }
            let groups = stream.groups.iter();
            let level = view.keyspace.level();
            let groups =
                groups.map(|(name, group)| full_group(name, group, &stream.log, count, level));
            fields.push(field("entries", entries));
            fields.push(field("groups", Reply::Array(groups.collect())));
        }
    }
    Ok(Reply::Map(fields))
}

fn about_log<'v>(log: &Log) -> Fields<'v> {
    let Counters { last_id, max_deleted_id, entries_added } = *log.counters();
    let nodes = log.nodes().len() as u64;
    vec![
        integer_field("length", log.len()),
        integer_field("radix-tree-keys", nodes),
        // There is no radix tree here. That of Redis has one node more than keys if there are none
        // or one, and a few more if there are many.
        integer_field("radix-tree-nodes", nodes + 1),
        field("last-generated-id", last_id.reply()),
        field("max-deleted-entry-id", max_deleted_id.reply()),
        integer_field("entries-added", entries_added),
        field("recorded-first-entry-id", log.first_id().reply()),
    ]
}

/// Only for a stream that has ever used it, as Redis documents.
fn about_idempotency<'v>(known: &Idempotency) -> Fields<'v> {
    let Settings { duration_seconds, producer_messages_max } = known.settings();
    vec![
        integer_field("idmp-duration", duration_seconds.into()),
        integer_field("idmp-maxsize", producer_messages_max.into()),
        integer_field("pids-tracked", known.producers() as u64),
        integer_field("iids-tracked", known.messages() as u64),
        integer_field("iids-added", known.added()),
        integer_field("iids-duplicates", known.duplicates()),
    ]
}

fn full_group<'v>(
    name: &'v [u8],
    group: &'v ConsumerGroup,
    log: &Log,
    count: usize,
    level: Level,
) -> Reply<'v> {
    let Progress { last_id, entries_read } = group.progress();
    let pending = group.pending_from(Id::MIN).take(count).map(|(id, pending)| {
        Reply::Array(vec![
            id.reply(),
            text(group.owner(pending)),
            Reply::Integer(pending.delivered_ms() as i64),
            Reply::Integer(pending.delivery.count as i64),
        ])
    });
    let consumers = group.consumers().map(|consumer| full_consumer(group, consumer, count));
    let mut fields = vec![
        field("name", text(name)),
        field("last-delivered-id", last_id.reply()),
        field("entries-read", known(entries_read.map(|count| count as i64))),
        field("lag", known(group.lag(log, level))),
        integer_field("pel-count", group.len() as u64),
    ];
    let released = group.released().count();
    if released > 0 {
        fields.push(integer_field("nacked-count", released as u64));
    }
    fields.push(field("pending", Reply::Array(pending.collect())));
    fields.push(field("consumers", Reply::Array(consumers.collect())));
    Reply::Map(fields)
}

fn full_consumer<'v>(group: &'v ConsumerGroup, consumer: &'v Consumer, count: usize) -> Reply<'v> {
    let times = consumer.times();
    let pending = |(id, pending): (Id, &Pending)| {
        Reply::Array(vec![
            id.reply(),
            Reply::Integer(pending.delivery.at_ms as i64),
            Reply::Integer(pending.delivery.count as i64),
        ])
    };
    let pending = group.pending_of(consumer, Id::MIN).take(count).map(pending);
    let active_ms = times.active_ms.map_or(-1, |active_ms| active_ms as i64);
    Reply::Map(vec![
        field("name", text(consumer.name())),
        integer_field("seen-time", times.seen_ms),
        field("active-time", Reply::Integer(active_ms)),
        integer_field("pel-count", consumer.len() as u64),
        field("pending", Reply::Array(pending.collect())),
    ])
}

const GROUPS: Command = Command {
    spec: Spec {
        name: "groups",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(N) for N groups",
        summary: "Returns information about a stream's groups.",
        arity: 3,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::READONLY,
        args: &[Arg::key("key")],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(groups_info(view, args))),
};

fn groups_info<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let stream = stream(view, args)?;
    view.budget().spend_elements(stream.groups.len() * DESCRIPTION_ELEMENTS)?;
    let about = |(name, group): (&'v [u8], &'v ConsumerGroup)| {
        let Progress { last_id, entries_read } = group.progress();
        Reply::Map(vec![
            field("name", text(name)),
            integer_field("consumers", group.consumers().len() as u64),
            integer_field("pending", group.len() as u64),
            field("last-delivered-id", last_id.reply()),
            field("entries-read", known(entries_read.map(|count| count as i64))),
            field("lag", known(group.lag(&stream.log, view.keyspace.level()))),
        ])
    };
    Ok(Reply::Array(stream.groups.iter().map(about).collect()))
}

const CONSUMERS: Command = Command {
    spec: Spec {
        name: "consumers",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(N) for N consumers",
        summary: "Returns information about a group's consumers.",
        arity: 4,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::READONLY,
        args: &[Arg::key("key"), Arg::new("groupname", ArgKind::String)],
        tips: &["nondeterministic_output"],
        ..Spec::BASE
    },
    run: Run::Read(|view, args| into_reply(consumers_info(view, args))),
};

fn consumers_info<'v>(view: &'v View<'_>, args: Args<'_>) -> Answer<'v> {
    let stream = stream(view, args)?;
    let group = stream.groups.get(args[3]).ok_or_else(|| no_group(args[2], args[3]))?;
    view.budget().spend_elements(group.consumers().len() * DESCRIPTION_ELEMENTS)?;
    let since = |time_ms: u64| view.now_ms().saturating_sub(time_ms) as i64;
    let about = |consumer: &'v Consumer| {
        let times = consumer.times();
        Reply::Map(vec![
            field("name", text(consumer.name())),
            integer_field("pending", consumer.len() as u64),
            field("idle", Reply::Integer(since(times.seen_ms))),
            field("inactive", Reply::Integer(times.active_ms.map_or(-1, since))),
        ])
    };
    Ok(Reply::Array(group.consumers().map(about).collect()))
}

const HELP: Command = Command {
    spec: Spec {
        name: "help",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(1)",
        summary: "Lists the subcommands of XINFO.",
        arity: 2,
        keys: Keys::None,
        flags: Flags::LOADING.and(Flags::STALE),
        args: &[],
        ..Spec::BASE
    },
    run: Run::Read(|_, _| {
        const LINES: [&str; 9] = [
            "XINFO <subcommand> [<argument> ...]. The subcommands:",
            "CONSUMERS <key> <group>",
            "    What is known of a group's consumers.",
            "GROUPS <key>",
            "    What is known of a stream's groups.",
            "STREAM <key> [FULL [COUNT <count>]]",
            "    What is known of a stream; with FULL also of its groups, and some entries.",
            "HELP",
            "    This text.",
        ];
        Reply::Array(LINES.iter().map(|&line| Reply::Status(Cow::Borrowed(line))).collect())
    }),
};
