//! MODULE: lists what Redis has in modules and this server has built in. None can be loaded.

use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::{Args, Spec};
use resp::Reply;

use super::server::BASE;
use super::{Scope, ServerCommand, ServerRun, errors};

/// The container.
pub(super) const MODULE: ServerCommand = ServerCommand {
    spec: Spec {
        name: "module",
        since: "4.0.0",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about modules, which are not supported.",
        arity: -2,
        ..BASE
    },
    run: ServerRun::Container(&[
        ServerCommand {
            spec: Spec {
                name: "help",
                since: "5.0.0",
                summary: "Lists the subcommands of MODULE.",
                arity: 2,
                flags: Flags::LOADING.and(Flags::STALE),
                ..BASE
            },
            run: ServerRun::Session(help),
        },
        ServerCommand {
            spec: Spec {
                name: "list",
                since: "4.0.0",
                summary: "Lists the modules of Redis whose commands are built in.",
                arity: 2,
                flags: ADMIN,
                tips: &["nondeterministic_output_order"],
                ..BASE
            },
            run: ServerRun::Session(list),
        },
        refused(
            "load",
            "4.0.0",
            -3,
            &[PATH, Arg::new("arg", ArgKind::String).optional().multiple()],
        ),
        refused("loadex", "7.0.0", -3, LOADEX),
        refused("unload", "4.0.0", 3, &[Arg::new("name", ArgKind::String)]),
    ]),
};

const PATH: Arg = Arg::new("path", ArgKind::String);

const LOADEX: &[Arg] = &[
    PATH,
    Arg::new(
        "configs",
        ArgKind::Block(&[Arg::new("name", ArgKind::String), Arg::new("value", ArgKind::String)]),
    )
    .after("CONFIG")
    .optional()
    .multiple(),
    Arg::new("args", ArgKind::String).after("ARGS").optional().multiple(),
];

const ADMIN: Flags = Flags::ADMIN.and(Flags::NOSCRIPT);

const fn refused(
    name: &'static str,
    since: &'static str,
    arity: i32,
    args: &'static [Arg],
) -> ServerCommand {
    let spec = Spec {
        name,
        since,
        summary: "Not supported: the server runs no foreign code.",
        arity,
        flags: ADMIN.and(Flags::NO_ASYNC_LOADING),
        args,
        ..BASE
    };
    ServerCommand { spec, run: ServerRun::Session(refuse) }
}

fn list(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    described(scope.node.shard.keyspace().redis_modules())
}

/// Modules with their versions, as MODULE LIST and HELLO show them.
pub(super) fn described(modules: &[(&'static str, i64)]) -> Reply<'static> {
    let text = |text: &'static str| Reply::Bulk(text.as_bytes().into());
    let described = modules.iter().map(|(name, version)| {
        Reply::Map(vec![
            (text("name"), text(name)),
            (text("ver"), Reply::Integer(*version)),
            (text("path"), text("")),
            (text("args"), Reply::Array(Vec::new())),
        ])
    });
    Reply::Array(described.collect())
}

fn refuse(_: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let name = errors::word(args[1]).to_ascii_uppercase();
    let text = format!("ERR MODULE {name} is not available: no foreign code runs in the server");
    Reply::Error(text.into())
}

fn help(_: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    errors::help("MODULE", &["LIST", "    List the modules that are built in."])
}
