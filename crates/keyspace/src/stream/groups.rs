//! XGROUP: creating and deleting groups and consumers, and setting a group's last id.

use std::borrow::Cow;

use resp::Reply;

use super::group::{Group as ConsumerGroup, Progress};
use super::id::{self, Id};
use super::log::Log;
use super::{Stream, bad_subcommand, no_group, repeat};
use crate::access::Txn;
use crate::argument::{Answer, integer, into_reply, is};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Flags, Group, KeyAccess, Keys, Level, Run, Spec, level,
};
use crate::events::Events;
use crate::psync::Repeat;

pub(super) const XGROUP: Command = Command {
    spec: Spec {
        name: "xgroup",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "Depends on the subcommand",
        summary: "A container for commands on consumer groups.",
        arity: -2,
        keys: Keys::None,
        flags: Flags::NONE,
        args: &[],
        ..Spec::BASE
    },
    run: Run::Container(&[CREATE, CREATECONSUMER, DELCONSUMER, DESTROY, HELP, SETID]),
};

const GROUP: Arg = Arg::new("groupname", ArgKind::String);
const CONSUMER: Arg = Arg::new("consumername", ArgKind::String);
const ID: Arg =
    Arg::new("id", ArgKind::OneOf(&[Arg::new("id", ArgKind::String), Arg::keyword("new_id", "$")]));
const ENTRIES_READ: Arg =
    Arg::new("entries_read", ArgKind::Integer).after("ENTRIESREAD").optional();

const CREATE: Command = Command {
    spec: Spec {
        name: "create",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(1)",
        summary: "Creates a consumer group.",
        arity: -5,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::WRITE.and(Flags::DENYOOM).and(Flags::EXPOSES),
        args: &[
            Arg::key("key"),
            GROUP,
            ID,
            Arg::keyword("mkstream", "MKSTREAM").optional(),
            ENTRIES_READ,
        ],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::always(|notifier, reply| {
            notifier.notify_streams(reply, |_, _| Some("xgroup-create"));
        }),
        repeat: Repeat::By(repeat::create_group),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(create(txn, args))),
};

fn create(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let (key, name) = (args[2], args[3]);
    let (mut makes_stream, mut entries_read) = (false, None);
    let mut rest = &args[5..];
    while let [option, tail @ ..] = rest {
        rest = tail;
        if is(option, "MKSTREAM") {
            makes_stream = true;
        } else {
            entries_read = read_entries_read(args, option, &mut rest)?;
        }
    }
    let exists = txn.data::<Stream>(key)?.is_some();
    if !exists && !makes_stream {
        return Err(KEY_REQUIRED);
    }
    // Redis treats a call with more arguments as an unknown subcommand.
    if args.len() > 8 {
        return Err(bad_subcommand(args));
    }
    let (id, level) = (Start::read(args[4])?, txn.keyspace.level());
    let created = txn.edit_or_create::<Stream, _>(key, |stream| {
        if exists {
            // As in Redis, only creating the stream notifies other clients.
            stream.unchanged();
        }
        let entries_read = limited(entries_read, &stream.log, level);
        let progress = Progress { last_id: id.of(&stream.log), entries_read };
        stream.groups.insert(name, ConsumerGroup::new(progress))
    })?;
    match created {
        true => Ok(Reply::OK),
        false => Err(Reply::error("BUSYGROUP Consumer Group name already exists")),
    }
}

const KEY_REQUIRED: Reply<'static> = Reply::error(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
     the MKSTREAM option to create an empty stream automatically.",
);

/// Parses the ENTRIESREAD option; -1 means unknown. Any other option is an error.
fn read_entries_read(
    args: Args<'_>,
    option: &[u8],
    rest: &mut &[&[u8]],
) -> Result<Option<u64>, Reply<'static>> {
    match *rest {
        [value, tail @ ..] if is(option, "ENTRIESREAD") => {
            *rest = tail;
            match integer(value)? {
                -1 => Ok(None),
                count => u64::try_from(count)
                    .map(Some)
                    .map_err(|_| Reply::error("ERR value for ENTRIESREAD must be positive or -1")),
            }
        }
        _ => Err(bad_subcommand(args)),
    }
}

/// ENTRIESREAD, which since Redis 8 is at most the number of entries that there ever were.
fn limited(entries_read: Option<u64>, log: &Log, level: Level) -> Option<u64> {
    let count_max = match level::answers_as_redis_8(level) {
        true => log.counters().entries_added,
        false => u64::MAX,
    };
    entries_read.map(|count| count.min(count_max))
}

/// The id after which a group starts to read.
enum Start {
    /// The stream's last id (`$`).
    Last,
    Id(Id),
}

impl Start {
    fn read(argument: &[u8]) -> Result<Start, Reply<'static>> {
        match argument {
            b"$" => Ok(Start::Last),
            id => id::parse(id).map(Start::Id),
        }
    }

    fn of(&self, log: &Log) -> Id {
        match self {
            Start::Last => log.last_id(),
            Start::Id(id) => *id,
        }
    }
}

const SETID: Command = Command {
    spec: Spec {
        name: "setid",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(1)",
        summary: "Sets the last delivered id of a consumer group.",
        arity: -5,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::WRITE.and(Flags::EXPOSES),
        args: &[Arg::key("key"), GROUP, ID, ENTRIES_READ],
        access: AccessRule::All(KeyAccess::Updates),
        events: Events::always(|notifier, reply| {
            notifier.notify_streams(reply, |_, _| Some("xgroup-setid"));
        }),
        repeat: Repeat::By(repeat::move_group),
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(setid(txn, args))),
};

fn setid(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let mut entries_read = None;
    let mut rest = &args[5..];
    while let [option, tail @ ..] = rest {
        rest = tail;
        entries_read = read_entries_read(args, option, &mut rest)?;
    }
    require_group(txn, args)?;
    if args.len() > 7 {
        return Err(bad_subcommand(args));
    }
    let id = match args[4] {
        b"-" | b"+" => Start::Id(id::parse_or_extreme(args[4])?),
        id => Start::read(id)?,
    };
    let level = txn.keyspace.level();
    edit_group(txn, args, |group, log| {
        let entries_read = limited(entries_read, log, level);
        group.progress = Progress { last_id: id.of(log), entries_read };
        Reply::OK
    })
}

const DESTROY: Command = Command {
    spec: Spec {
        name: "destroy",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(N) for N pending entries",
        summary: "Deletes a consumer group.",
        arity: 4,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::WRITE,
        args: &[Arg::key("key"), GROUP],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::changed(|notifier, reply| {
            notifier.notify_streams(reply, |_, _| Some("xgroup-destroy"));
        }),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| into_reply(destroy(txn, args))),
};

fn destroy(txn: &mut Txn<'_>, args: Args<'_>) -> Answer<'static> {
    let removed = txn.edit::<Stream, _>(args[2], |stream| {
        let removed = stream.groups.remove(args[3]);
        if !removed {
            stream.unchanged();
        }
        // Otherwise this counts as a change of the key. In Redis it only wakes up the clients that
        // are blocked on the group.
        removed
    })?;
    removed.map(|removed| Reply::Integer(i64::from(removed))).ok_or(KEY_REQUIRED)
}

const CREATECONSUMER: Command = Command {
    spec: Spec {
        name: "createconsumer",
        group: Group::Stream,
        since: "6.2.0",
        complexity: "O(1)",
        summary: "Creates a consumer of a group.",
        arity: 5,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::WRITE.and(Flags::DENYOOM),
        args: &[Arg::key("key"), GROUP, CONSUMER],
        access: AccessRule::All(KeyAccess::Inserts),
        events: Events::always(|notifier, reply| notifier.notify_consumers(reply)),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        let now_ms = txn.now_ms();
        into_reply(edit_group(txn, args, |group, _| {
            Reply::Integer(i64::from(group.create(args[4], now_ms).is_ok()))
        }))
    }),
};

const DELCONSUMER: Command = Command {
    spec: Spec {
        name: "delconsumer",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(N) for N entries that the consumer has pending",
        summary: "Deletes a consumer of a group and its pending entries.",
        arity: 5,
        keys: Keys::AFTER_SUBCOMMAND,
        flags: Flags::WRITE,
        args: &[Arg::key("key"), GROUP, CONSUMER],
        access: AccessRule::All(KeyAccess::Deletes),
        events: Events::always(|notifier, reply| {
            notifier.notify_streams(reply, |key, now| {
                (now.consumers < key.before.consumers).then_some("xgroup-delconsumer")
            });
        }),
        repeat: Repeat::Same,
        ..Spec::BASE
    },
    run: Run::Write(|txn, args| {
        into_reply(edit_group(txn, args, |group, _| {
            Reply::Integer(group.remove(args[4]).unwrap_or(0) as i64)
        }))
    }),
};

/// Changes the group in the subcommand's arguments, without notifying clients that watch the key.
fn edit_group(
    txn: &mut Txn<'_>,
    args: Args<'_>,
    edit: impl FnOnce(&mut ConsumerGroup, &Log) -> Reply<'static>,
) -> Answer<'static> {
    require_group(txn, args)?;
    let reply = txn.edit::<Stream, _>(args[2], |stream| {
        stream.unchanged();
        stream.edit_group(args[3], edit)
    })?;
    Ok(reply.flatten().expect("require_group found it"))
}

fn require_group(txn: &Txn<'_>, args: Args<'_>) -> Result<(), Reply<'static>> {
    let stream = txn.data::<Stream>(args[2])?.ok_or(KEY_REQUIRED)?;
    match stream.groups.get(args[3]) {
        Some(_) => Ok(()),
        None => Err(no_group(args[2], args[3])),
    }
}

const HELP: Command = Command {
    spec: Spec {
        name: "help",
        group: Group::Stream,
        since: "5.0.0",
        complexity: "O(1)",
        summary: "Lists the subcommands of XGROUP.",
        arity: 2,
        keys: Keys::None,
        flags: Flags::LOADING.and(Flags::STALE),
        args: &[],
        ..Spec::BASE
    },
    run: Run::Read(|_, _| {
        const LINES: [&str; 15] = [
            "XGROUP <subcommand> [<argument> ...]. The subcommands:",
            "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
            "    Create a group that reads on behind an id, or behind the last with $.",
            "    MKSTREAM creates the stream too, if there is none.",
            "    ENTRIESREAD says how many entries ever added the group has read; -1 if unknown.",
            "CREATECONSUMER <key> <group> <consumer>",
            "    Create a consumer.",
            "DELCONSUMER <key> <group> <consumer>",
            "    Delete a consumer, with all that it has pending.",
            "DESTROY <key> <group>",
            "    Delete a group.",
            "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
            "    Let a group read on behind another id.",
            "HELP",
            "    This text.",
        ];
        Reply::Array(LINES.iter().map(|&line| Reply::Status(Cow::Borrowed(line))).collect())
    }),
};
