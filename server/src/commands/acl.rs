//! ACL: reads and changes users and their permissions.
//!
//! Leaves out the meaning of rules, and the storage of users (`crate::acl`).

use std::path::PathBuf;
use std::sync::Arc;

use cluster::topology::USERS_BYTES_MAX;
use futures::FutureExt;
use futures::future::BoxFuture;
use keyspace::command::{Arg, ArgKind, Flags};
use keyspace::{Args, Spec};
use resp::Reply;
use shard::DEFAULT_USER;

use super::server::BASE;
use super::{EVERY_NODE, Scope, ServerCommand, ServerRun, catalog, errors, registry};
use crate::acl::{self, Denied, Selector};
use crate::node::Node;
use crate::shared_config::{self, UpdateError};

/// The container.
pub(super) const ACL: ServerCommand = ServerCommand {
    spec: Spec {
        name: "acl",
        since: "6.0.0",
        complexity: "Depends on subcommand.",
        summary: "A container for commands about users.",
        arity: -2,
        flags: Flags::NONE,
        ..BASE
    },
    run: ServerRun::Container(SUBCOMMANDS),
};

/// Flags of the subcommands that concern only the caller, or no user.
const OWN: Flags = Flags::NOSCRIPT.and(Flags::LOADING).and(Flags::STALE);

/// Flags of the subcommands that concern other users.
const ADMIN: Flags = OWN.and(Flags::ADMIN);

const SINCE_6: Spec = Spec { since: "6.0.0", complexity: "O(N)", arity: 2, flags: ADMIN, ..BASE };

const SUBCOMMANDS: &[ServerCommand] = &[
    ServerCommand {
        spec: Spec {
            name: "cat",
            complexity: "O(1) since the categories and commands are a fixed set.",
            summary: "Lists the categories of commands, or the commands of one.",
            arity: -2,
            flags: OWN,
            args: &[Arg::new("categoryname", ArgKind::String).optional()],
            ..SINCE_6
        },
        run: ServerRun::Session(cat),
    },
    ServerCommand {
        spec: Spec {
            name: "deluser",
            complexity: "O(1) amortized time considering the typical user.",
            summary: "Deletes users, and closes their connections.",
            arity: -3,
            args: &[Arg::new("username", ArgKind::String).multiple()],
            ..SINCE_6
        },
        run: ServerRun::Deferred(deluser, None),
    },
    ServerCommand {
        spec: Spec {
            name: "dryrun",
            since: "7.0.0",
            complexity: "O(1).",
            summary: "Checks whether a user may run a command, without running it.",
            arity: -4,
            args: &[
                Arg::new("username", ArgKind::String),
                Arg::new("command", ArgKind::String),
                Arg::new("arg", ArgKind::String).multiple().optional(),
            ],
            ..SINCE_6
        },
        run: ServerRun::Session(dryrun),
    },
    ServerCommand {
        spec: Spec {
            name: "genpass",
            complexity: "O(1)",
            summary: "Generates a random password.",
            arity: -2,
            flags: OWN,
            args: &[Arg::new("bits", ArgKind::Integer).optional()],
            ..SINCE_6
        },
        run: ServerRun::Session(genpass),
    },
    ServerCommand {
        spec: Spec {
            name: "getuser",
            complexity: "O(N). Where N is the number of rules that the user has.",
            summary: "Returns the rules of a user.",
            arity: 3,
            args: &[Arg::new("username", ArgKind::String)],
            ..SINCE_6
        },
        run: ServerRun::Session(getuser),
    },
    ServerCommand {
        spec: Spec {
            name: "help",
            complexity: "O(1)",
            summary: "Lists the subcommands of ACL.",
            flags: Flags::LOADING.and(Flags::STALE),
            ..SINCE_6
        },
        run: ServerRun::Session(help),
    },
    ServerCommand {
        spec: Spec {
            name: "list",
            complexity: "O(N). Where N is the number of configured users.",
            summary: "Returns all users, as lines of an ACL file.",
            flags: ADMIN.and(Flags::REPORTS),
            ..SINCE_6
        },
        run: ServerRun::Session(list),
    },
    ServerCommand {
        spec: Spec {
            name: "load",
            complexity: "O(N). Where N is the number of configured users.",
            summary: "Replaces all users by those in this node's ACL file.",
            ..SINCE_6
        },
        run: ServerRun::Deferred(load, None),
    },
    ServerCommand {
        spec: Spec {
            name: "log",
            complexity: "O(N) with N being the number of entries shown.",
            summary: "Lists denied commands and failed logins, or clears the list.",
            arity: -2,
            args: &[Arg::new(
                "operation",
                ArgKind::OneOf(&[
                    Arg::new("count", ArgKind::Integer),
                    Arg::keyword("reset", "RESET"),
                ]),
            )
            .optional()],
            flags: ADMIN.and(Flags::REPORTS),
            ..SINCE_6
        },
        run: ServerRun::Everywhere(super::acl_log::LOG),
    },
    ServerCommand {
        spec: Spec {
            name: "save",
            complexity: "O(N). Where N is the number of configured users.",
            summary: "Writes all users to this node's ACL file.",
            tips: EVERY_NODE,
            ..SINCE_6
        },
        run: ServerRun::Deferred(save, None),
    },
    ServerCommand {
        spec: Spec {
            name: "setuser",
            complexity: "O(N). Where N is the number of rules provided.",
            summary: "Creates a user, or changes its rules.",
            arity: -3,
            args: &[
                Arg::new("username", ArgKind::String),
                Arg::new("rule", ArgKind::String).multiple().optional(),
            ],
            ..SINCE_6
        },
        run: ServerRun::Deferred(setuser, None),
    },
    ServerCommand {
        spec: Spec {
            name: "users",
            complexity: "O(N). Where N is the number of configured users.",
            summary: "Returns the names of all users.",
            ..SINCE_6
        },
        run: ServerRun::Session(users),
    },
    ServerCommand {
        spec: Spec {
            name: "whoami",
            complexity: "O(1)",
            summary: "Returns the name of this connection's user.",
            flags: OWN,
            ..SINCE_6
        },
        run: ServerRun::Session(|scope, _| bulk(scope.session.user.name.clone())),
    },
];

fn bulk(bytes: impl Into<Vec<u8>>) -> Reply<'static> {
    Reply::Bulk(bytes.into().into())
}

fn bulks<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<Reply<'static>> {
    words.into_iter().map(bulk).collect()
}

fn text(text: String) -> Reply<'static> {
    Reply::Error(text.into())
}

fn cat(_: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let name = match args[2..] {
        [] => return Reply::Array(bulks(catalog().categories.iter().copied())),
        [name] => name,
        _ => return errors::wrong_form("ACL", args),
    };
    let Some(category) = catalog().category(name) else {
        return text(format!("ERR Unknown category '{}'", errors::word(name)));
    };
    let commands = catalog().entries.iter().filter(|listed| listed.categories & category != 0);
    Reply::Array(bulks(commands.map(|listed| &listed.name[..])))
}

/// What one of very many different rules takes at least in the description of a user.
const RULE_BYTES_MIN: usize = 8;

fn setuser(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let name = args[2].to_vec();
    if acl::has_spaces(&name) {
        let refusal = Reply::error("ERR Usernames can't contain spaces or null characters");
        return std::future::ready(refusal).boxed();
    }
    // Parsed, they take a hundred times as much. Only the digest of a password is kept.
    let stored = |rule: &&[u8]| if rule.starts_with(b">") { 0 } else { rule.len() };
    if args[3..].iter().map(|rule| stored(rule).max(RULE_BYTES_MIN)).sum::<usize>()
        > USERS_BYTES_MAX
    {
        let text =
            format!("ERR the rules are too long: all users may take {USERS_BYTES_MAX} bytes");
        return std::future::ready(Reply::Error(text.into())).boxed();
    }
    let rules: Vec<Vec<u8>> = args[3..].iter().map(|rule| rule.to_vec()).collect();
    change_users(
        scope.node,
        |()| Reply::OK,
        move |draft| {
            let mut user = draft.user(&name).unwrap_or_else(|| draft.new_user(&name));
            let rules: Vec<&[u8]> = rules.iter().map(Vec::as_slice).collect();
            user.apply_all(&rules, draft.all_channels).map_err(UpdateError::refused)?;
            draft.put(&user);
            Ok(())
        },
    )
}

fn deluser(scope: &mut Scope<'_>, args: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let names: Vec<Vec<u8>> = args[2..].iter().map(|name| name.to_vec()).collect();
    if names.iter().any(|name| name == DEFAULT_USER) {
        let refusal = Reply::error("ERR The 'default' user cannot be removed");
        return std::future::ready(refusal).boxed();
    }
    change_users(scope.node, Reply::Integer, move |draft| {
        Ok(names.iter().map(|name| i64::from(draft.remove(name))).sum())
    })
}

/// Changes the users, and replies once the change is in force.
fn change_users<T: Send + 'static>(
    node: &Arc<Node>,
    answer: fn(T) -> Reply<'static>,
    edit: impl Fn(&mut acl::UsersDraft) -> Result<T, UpdateError> + Send + Sync + 'static,
) -> BoxFuture<'static, Reply<'static>> {
    let node = node.clone();
    async move { shared_config::change_users(&node, edit).await.map_or_else(Reply::from, answer) }
        .boxed()
}

const NO_FILE: Reply<'static> = Reply::error(
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users \
     via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis \
     configuration file set) in order to store users in the Redis configuration.",
);

fn file(scope: &Scope<'_>) -> Result<PathBuf, BoxFuture<'static, Reply<'static>>> {
    let file = scope.node.config.settings.aclfile();
    file.ok_or_else(|| std::future::ready(NO_FILE).boxed())
}

fn load(scope: &mut Scope<'_>, _: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let path = match file(scope) {
        Ok(path) => path,
        Err(refusal) => return refusal,
    };
    let keeps_default =
        scope.node.mode().is_clustered() || !scope.node.config.settings.password().is_empty();
    change_users(
        scope.node,
        |()| Reply::OK,
        move |draft| {
            let users = acl::load(draft.catalog, &path, draft.all_channels, "")
                .map_err(UpdateError::refused)?;
            draft.apply_configuration(&users, keeps_default);
            Ok(())
        },
    )
}

fn save(scope: &mut Scope<'_>, _: Args<'_>) -> BoxFuture<'static, Reply<'static>> {
    let path = match file(scope) {
        Ok(path) => path,
        Err(refusal) => return refusal,
    };
    change_users(
        scope.node,
        |()| Reply::OK,
        move |draft| {
            let saved = acl::save(&path, draft.records()).map_err(|error| {
            tracing::warn!("cannot save users in {}: {error}", path.display());
            UpdateError::refused(
"There was an error trying to save the ACLs. Please check the server logs for more information",
)
        })?;
            // A node that starts with this file must not import it again.
            draft.mark_imported(saved);
            Ok(())
        },
    )
}

fn getuser(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let users = scope.node.acl.users();
    let Some(user) = users.get(args[2]) else { return Reply::Null };
    let [own, others @ ..] = user.selectors() else { unreachable!("a user has one of its own") };
    let flags = user.flags().into_iter().map(bulk).collect();
    let passwords = bulks(user.passwords.iter().map(String::as_str));
    let mut pairs = vec![(bulk("flags"), Reply::Set(flags))];
    pairs.push((bulk("passwords"), Reply::Array(passwords)));
    pairs.extend(described(own));
    let others = others.iter().map(|selector| Reply::Map(described(selector).into()));
    pairs.push((bulk("selectors"), Reply::Array(others.collect())));
    Reply::Map(pairs)
}

fn described(selector: &Selector) -> [(Reply<'static>, Reply<'static>); 3] {
    [
        (bulk("commands"), bulk(selector.commands_text())),
        (bulk("keys"), bulk(selector.keys_text())),
        (bulk("channels"), bulk(selector.channels_text())),
    ]
}

fn list(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let users = scope.node.acl.users();
    let line =
        |user: &Arc<acl::User>| bulk([b"user ", &user.name[..], b" ", &user.describe()].concat());
    Reply::Array(users.all().map(line).collect())
}

fn users(scope: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    let users = scope.node.acl.users();
    Reply::Array(users.all().map(|user| bulk(user.name.clone())).collect())
}

fn dryrun(scope: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    let users = scope.node.acl.users();
    let Some(user) = users.get(args[2]) else {
        return text(format!("ERR User '{}' not found", errors::word(args[2])));
    };
    let request = &args[3..];
    let row = registry::lookup(request).filter(|row| !row.is_container());
    let Some(row) = row else {
        return text(format!("ERR Command '{}' not found", errors::word(request[0])));
    };
    if !row.spec().accepts(request.len()) {
        return super::wrong_arity(row);
    }
    let (verb, name, what): (&[u8], &[u8], &[u8]) = match user.check(row.spec(), request) {
        Ok(()) => return Reply::OK,
        Err(Denied::Command) => (b"run", registry::full_name(row.spec()).as_bytes(), b"command"),
        Err(Denied::Key(index)) => (b"access", request[index], b"key"),
        Err(Denied::Channel(index)) => (b"access", request[index], b"channel"),
    };
    let start = [b"User ", args[2], b" has no permissions to ", verb].concat();
    bulk([&start[..], b" the '", name, b"' ", what].concat())
}

fn genpass(_: &mut Scope<'_>, args: Args<'_>) -> Reply<'static> {
    /// Redis' bound.
    const BITS_MAX: i64 = 4096;
    let bits = match args[2..] {
        [] => 256,
        [bits] => match errors::integer(bits) {
            Ok(bits) => bits,
            Err(error) => return error,
        },
        _ => return errors::wrong_form("ACL", args),
    };
    if !(1..=BITS_MAX).contains(&bits) {
        return text(format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a \
             positive number up to {BITS_MAX}"
        ));
    }
    let digits = usize::try_from(bits).unwrap_or(0).div_ceil(4);
    match random_digits(digits) {
        Ok(password) => bulk(password),
        Err(error) => text(format!("ERR cannot get random numbers: {error}")),
    }
}

/// Cryptographically random hexadecimal digits.
fn random_digits(count: usize) -> std::io::Result<String> {
    use std::io::Read as _;
    let mut bytes = vec![0; count.div_ceil(2)];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    let mut digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.truncate(count);
    Ok(digits)
}

fn help(_: &mut Scope<'_>, _: Args<'_>) -> Reply<'static> {
    errors::help("ACL", HELP)
}

const HELP: &[&str] = &[
    "CAT [<category>]",
    "    List the categories of commands, or the commands of one.",
    "DELUSER <username> [<username> ...]",
    "    Delete users and close their connections.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Check whether a user may run a command.",
    "GENPASS [<bits>]",
    "    Generate a random password, by default of 256 bits.",
    "GETUSER <username>",
    "    Return a user's rules.",
    "LIST",
    "    Return all users, as lines of an ACL file.",
    "LOAD",
    "    Replace all users by those in this node's ACL file.",
    "LOG [<count>|RESET]",
    "    List denied commands and failed logins, or clear the list.",
    "SAVE",
    "    Write all users to this node's ACL file.",
    "SETUSER <username> [<rule> ...]",
    "    Create a user, or change its rules.",
    "USERS",
    "    Return the names of all users.",
    "WHOAMI",
    "    Return the name of this connection's user.",
];
