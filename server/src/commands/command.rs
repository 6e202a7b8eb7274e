//! COMMAND: describes the command table to clients.

use std::sync::Arc;

use keyspace::command::{Arg, ArgKind, Flags, Group, Keys};
use keyspace::{Args, Spec};
use resp::Reply;

use super::{Row, ServerCommand, ServerRun, describe, errors, registry};
use crate::node::Node;

/// The container, which also describes all commands by itself.
pub(super) const COMMAND: ServerCommand = ServerCommand {
    spec: Spec {
        name: "command",
        since: "2.8.13",
        complexity: "O(N) where N is the number of commands",
        summary: "Describes all commands.",
        arity: -1,
        tips: &["nondeterministic_output_order"],
        flags: BASE.flags.and(Flags::REPORTS),
        ..BASE
    },
    run: ServerRun::CommandContainer(SUBCOMMANDS, info_all),
};

const BASE: Spec = Spec {
    name: "",
    group: Group::Server,
    since: "",
    complexity: "",
    summary: "",
    arity: 0,
    keys: Keys::None,
    flags: Flags::LOADING.and(Flags::STALE),
    args: &[],
    categories: Some(&["@slow", "@connection"]),
    ..Spec::BASE
};

const SUBCOMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "count",
            since: "2.8.13",
            complexity: "O(1)",
            summary: "Counts the commands.",
            arity: 2,
            ..BASE
        },
        run: ServerRun::Node(count),
    },
    ServerCommand {
        spec: Spec {
            name: "docs",
            since: "7.0.0",
            complexity: "O(N) where N is the number of commands to look up",
            summary: "Returns the documentation of commands.",
            arity: -2,
            args: &[Arg::new("command-name", ArgKind::String).multiple().optional()],
            tips: &["nondeterministic_output_order"],
            flags: BASE.flags.and(Flags::REPORTS),
            ..BASE
        },
        run: ServerRun::Node(docs),
    },
    ServerCommand {
        spec: Spec {
            name: "getkeys",
            since: "2.8.13",
            complexity: "O(N) where N is the number of arguments to the command",
            summary: "Finds the keys in a full command.",
            arity: -3,
            args: COMMAND_LINE,
            ..BASE
        },
        run: ServerRun::Node(getkeys),
    },
    ServerCommand {
        spec: Spec {
            name: "getkeysandflags",
            since: "7.0.0",
            complexity: "O(N) where N is the number of arguments to the command",
            summary: "Finds the keys in a full command, and how it accesses each.",
            arity: -3,
            args: COMMAND_LINE,
            ..BASE
        },
        run: ServerRun::Node(getkeysandflags),
    },
    ServerCommand {
        spec: Spec {
            name: "help",
            since: "5.0.0",
            complexity: "O(1)",
            summary: "Lists the subcommands of COMMAND.",
            arity: 2,
            ..BASE
        },
        run: ServerRun::Node(help),
    },
    ServerCommand {
        spec: Spec {
            name: "info",
            since: "2.8.13",
            complexity: "O(N) where N is the number of commands to look up",
            summary: "Returns the arity, flags and keys of commands.",
            arity: -2,
            args: &[Arg::new("command-name", ArgKind::String).multiple().optional()],
            tips: &["nondeterministic_output_order"],
            flags: BASE.flags.and(Flags::REPORTS),
            ..BASE
        },
        run: ServerRun::Node(info),
    },
    ServerCommand {
        spec: Spec {
            name: "list",
            since: "7.0.0",
            complexity: "O(N) where N is the number of commands",
            summary: "Lists the commands' names.",
            arity: -2,
            args: FILTER,
            tips: &["nondeterministic_output_order"],
            ..BASE
        },
        run: ServerRun::Node(list),
    },
];

const COMMAND_LINE: &[Arg] =
    &[Arg::new("command", ArgKind::String), Arg::new("arg", ArgKind::String).multiple().optional()];

const FILTER: &[Arg] = &[Arg::new(
    "filterby",
    ArgKind::OneOf(&[
        Arg::new("module-name", ArgKind::String).after("MODULE"),
        Arg::new("category", ArgKind::String).after("ACLCAT"),
        Arg::new("pattern", ArgKind::Pattern).after("PATTERN"),
    ]),
)
.optional()
.after("FILTERBY")];

fn info_all(_: &Arc<Node>, _: Args<'_>) -> Reply<'static> {
    Reply::Array(registry::all().map(describe::info).collect())
}

fn count(_: &Arc<Node>, _: Args<'_>) -> Reply<'static> {
    Reply::Integer(
        i64::try_from(registry::all().count()).expect("there are a few hundred commands"),
    )
}

/// Several times all commands. The description of one takes up to 50 KB, and a name can be repeated.
const NAMES_MAX: usize = 2_000;
const TOO_MANY_NAMES: Reply<'static> =
    Reply::error("ERR too many names: ask for less in one command");

fn info(_: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    if args.len() == 2 {
        return Reply::Array(registry::all().map(describe::info).collect());
    }
    if args.len() > NAMES_MAX {
        return TOO_MANY_NAMES;
    }
    // Unknown names are answered with null.
    let of = |name: &&[u8]| registry::by_full_name(name).map_or(Reply::Null, describe::info);
    Reply::Array(args[2..].iter().map(of).collect())
}

fn docs(_: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    if args.len() == 2 {
        return Reply::Map(registry::all().map(describe::docs).collect());
    }
    if args.len() > NAMES_MAX {
        return TOO_MANY_NAMES;
    }
    // Unknown names are skipped.
    let found = args[2..].iter().filter_map(|name| registry::by_full_name(name));
    Reply::Map(found.map(describe::docs).collect())
}

fn list(_: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    let every =
        registry::all().flat_map(|row| std::iter::once(row).chain(registry::subcommands(row)));
    let (by, wanted) = match args {
        [_, _] => return names(every),
        [_, _, filterby, by, wanted] if filterby.eq_ignore_ascii_case(b"FILTERBY") => (by, wanted),
        _ => return errors::SYNTAX,
    };
    let wanted = wanted.to_ascii_lowercase();
    if by.eq_ignore_ascii_case(b"MODULE") {
        Reply::Array(Vec::new())
    } else if by.eq_ignore_ascii_case(b"ACLCAT") {
        let has = |row: &Row| {
            describe::categories(*row).iter().any(|category| category.as_bytes()[1..] == *wanted)
        };
        names(every.filter(has))
    } else if by.eq_ignore_ascii_case(b"PATTERN") {
        let fits = |row: &Row| {
            keyspace::glob::matches(&wanted, registry::full_name(row.spec()).as_bytes())
        };
        super::patterns::matching(&[&wanted], || names(every.filter(fits))).unwrap_or_else(|it| it)
    } else {
        errors::SYNTAX
    }
}

fn getkeys(_: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    let args = &args[2..];
    match keys(args) {
        Ok((_, keys)) => {
            let key = |index: usize| Reply::Bulk(args[index].to_vec().into());
            Reply::Array(keys.into_iter().map(key).collect())
        }
        Err(error) => error,
    }
}

fn getkeysandflags(_: &Arc<Node>, args: Args<'_>) -> Reply<'static> {
    let args = &args[2..];
    match keys(args) {
        Ok((spec, keys)) => {
            let each = keys.into_iter().enumerate();
            let key = |(ordinal, index)| describe::key_and_flags(spec, args, index, ordinal);
            Reply::Array(each.map(key).collect())
        }
        Err(error) => error,
    }
}

/// The row of a command and the indexes of its keys.
fn keys(args: Args<'_>) -> Result<(&'static Spec, Vec<usize>), Reply<'static>> {
    let row = registry::lookup(args).ok_or(Reply::error("ERR Invalid command specified"))?;
    let spec = row.spec();
    // Shard channels have slots, but are not keys.
    if matches!(spec.keys, Keys::None) || spec.group == Group::PubSub {
        return Err(Reply::error("ERR The command has no key arguments"));
    }
    if !spec.accepts(args.len()) {
        return Err(Reply::error("ERR Invalid number of arguments specified for command"));
    }
    let mut indexes = Vec::new();
    match spec.key_indexes(args, &mut |index| indexes.push(index)) {
        Ok(()) => Ok((spec, indexes)),
        // Scripts may be called without keys.
        Err(_) if spec.group == Group::Scripting && args.get(2) == Some(&&b"0"[..]) => {
            Ok((spec, Vec::new()))
        }
        Err(_) => Err(Reply::error("ERR Invalid arguments specified for command")),
    }
}

fn names(rows: impl Iterator<Item = Row>) -> Reply<'static> {
    let name = |row: Row| Reply::Bulk(registry::full_name(row.spec()).as_bytes().into());
    Reply::Array(rows.map(name).collect())
}

fn help(_: &Arc<Node>, _: Args<'_>) -> Reply<'static> {
    errors::help("COMMAND", HELP)
}

const HELP: &[&str] = &[
    "(no subcommand)",
    "    Describe all commands.",
    "COUNT",
    "    Count the commands.",
    "DOCS [<command-name> ...]",
    "    Return the documentation of commands, or of all.",
    "GETKEYS <command> [<arg> ...]",
    "    Find the keys in a full command.",
    "GETKEYSANDFLAGS <command> [<arg> ...]",
    "    Find the keys in a full command, and how it accesses each.",
    "INFO [<command-name> ...]",
    "    Return the arity, flags and keys of commands, or of all.",
    "LIST [FILTERBY (MODULE <name>|ACLCAT <category>|PATTERN <pattern>)]",
    "    List the commands' names.",
];
