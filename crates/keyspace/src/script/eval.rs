//! Scripts that clients send (EVAL, EVALSHA and their read-only variants), and SCRIPT.

use std::sync::Arc;

use resp::Reply;

use super::catalog::SCRIPTS_BYTES_MAX;
use super::engine::{Engine, Invocation, key_count};
use super::flags;
use super::sha1::sha1_hex;
use crate::access::View;
use crate::argument::is;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Coverage, Flags, Group, KeyAccess, Keys, Run, Spec,
};
use crate::keyspace::Keyspace;
use crate::quote::quoted;

const NO_SCRIPT: Reply<'static> = Reply::error("NOSCRIPT No matching script. Please use EVAL.");
const NOT_A_NUMBER: &str = "ERR value is not an integer or out of range";

/// Hexadecimal digits of a digest.
const SHA_DIGITS: usize = 40;

/// What the rows of the commands that run a script or function have in common.
pub(super) const CALL: Spec = Spec {
    name: "",
    group: Group::Scripting,
    since: "2.6.0",
    complexity: "As that of the script",
    summary: "",
    arity: -3,
    keys: Keys::Counted { at: 2 },
    flags: Flags::NOSCRIPT
        .and(Flags::STALE)
        .and(Flags::SKIP_MONITOR)
        .and(Flags::MOVABLE_KEYS)
        .and(Flags::NO_MANDATORY_KEYS),
    args: &[
        Arg::new("script", ArgKind::String),
        Arg::new("numkeys", ArgKind::Integer),
        Arg::key("key").multiple().optional(),
        Arg::new("arg", ArgKind::String).multiple().optional(),
    ],
    ..Spec::BASE
};

pub(super) const EVAL: Command = Command {
    spec: Spec {
        name: "eval",
        summary: "Runs a Lua script.",
        access: AccessRule::All(KeyAccess::Modifies),
        ..CALL
    },
    run: Run::Draft(|engine, args| eval(engine, args, false)),
};

pub(super) const EVALSHA: Command = Command {
    spec: Spec {
        name: "evalsha",
        summary: "Runs a cached Lua script by its SHA-1 digest.",
        access: AccessRule::All(KeyAccess::Modifies),
        ..CALL
    },
    run: Run::Draft(|engine, args| eval_sha(engine, args, false)),
};

pub(super) const EVAL_RO: Command = Command {
    spec: Spec {
        name: "eval_ro",
        since: "7.0.0",
        summary: "Runs a Lua script that only reads.",
        flags: CALL.flags.and(Flags::READONLY),
        ..CALL
    },
    run: Run::Draft(|engine, args| eval(engine, args, true)),
};

pub(super) const EVALSHA_RO: Command = Command {
    spec: Spec {
        name: "evalsha_ro",
        since: "7.0.0",
        summary: "Runs a cached Lua script that only reads, by its SHA-1 digest.",
        flags: CALL.flags.and(Flags::READONLY),
        ..CALL
    },
    run: Run::Draft(|engine, args| eval_sha(engine, args, true)),
};

fn eval(engine: &mut Engine, args: Args<'_>, reads_only: bool) -> Reply<'static> {
    let keys = match key_count(args, NOT_A_NUMBER) {
        Ok(keys) => keys,
        Err(error) => return error,
    };
    let sha = sha1_hex(args[1]);
    if let Err(error) = prepare(engine, &sha, args[1]) {
        return error;
    }
    let known = engine.context.borrow().draft.overlay().catalog().script(&sha).is_some();
    if !known && args[1].len() <= SCRIPTS_BYTES_MAX {
        engine.record(&[b"ringfort.script", args[1]]);
    }
    run(engine, &sha, args, keys, reads_only)
}

fn eval_sha(engine: &mut Engine, args: Args<'_>, reads_only: bool) -> Reply<'static> {
    if args[1].len() != SHA_DIGITS {
        return NO_SCRIPT;
    }
    let keys = match key_count(args, NOT_A_NUMBER) {
        Ok(keys) => keys,
        Err(error) => return error,
    };
    let sha = quoted(args[1]).to_ascii_lowercase();
    let catalog = engine.context.borrow().draft.overlay().catalog();
    let Some(body) = catalog.script(&sha) else { return NO_SCRIPT };
    if let Err(error) = prepare(engine, &sha, body) {
        return error;
    }
    run(engine, &sha, args, keys, reads_only)
}

/// Translates EVALSHA into EVAL: the name of that command, and the script's text, which replaces
/// the digest. `None` if it is another command, or if this keyspace does not have the script.
pub fn evalsha_to_eval(keyspace: &Keyspace, args: Args<'_>) -> Option<(&'static str, Arc<[u8]>)> {
    let name = match args.first()? {
        name if is(name, "EVALSHA") => EVAL.spec.name,
        name if is(name, "EVALSHA_RO") => EVAL_RO.spec.name,
        _ => return None,
    };
    let sha = std::str::from_utf8(args.get(1)?).ok()?.to_ascii_lowercase();
    Some((name, keyspace.catalog().script(&sha)?.clone()))
}

/// Compiles a script unless it already is. An error is the reply to the client.
fn prepare(engine: &mut Engine, sha: &str, body: &[u8]) -> Result<(), Reply<'static>> {
    let (_, first_line) = flags::parse_shebang(body).map_err(|error| Reply::Error(error.into()))?;
    let scripts = engine.script_interpreter();
    if scripts.has(sha) {
        return Ok(());
    }
    scripts.compile(sha, &body[first_line..]).map_err(|why| {
        Reply::Error(format!("ERR Error compiling script (new function): {why}").into())
    })
}

fn run(
    engine: &mut Engine,
    sha: &str,
    args: Args<'_>,
    keys: usize,
    reads_only: bool,
) -> Reply<'static> {
    let catalog = engine.context.borrow().draft.overlay().catalog();
    let body: &[u8] = catalog.script(sha).map_or(args[1], |body| body);
    let (flags, _) =
        flags::parse_shebang(body).expect("the flags were parsed when the script was compiled");
    engine.run(&Invocation { name: sha, flags, reads_only, is_function: false }, args, keys)
}

/// What the rows of SCRIPT's and FUNCTION's subcommands have in common.
pub(super) const SUB: Spec = Spec {
    name: "",
    group: Group::Scripting,
    since: "2.6.0",
    complexity: "O(1)",
    summary: "",
    arity: 2,
    keys: Keys::None,
    flags: Flags::NOSCRIPT,
    args: &[],
    ..Spec::BASE
};

/// ASYNC and SYNC mean the same here.
pub(super) const FLUSH_ARGS: &[Arg] = &[Arg::new(
    "flush-type",
    ArgKind::OneOf(&[Arg::keyword("async", "ASYNC"), Arg::keyword("sync", "SYNC")]),
)
.optional()];

/// Whether these are valid options of SCRIPT FLUSH and FUNCTION FLUSH.
pub(super) fn is_flush(args: Args<'_>) -> bool {
    matches!(args, [] | [_]) && args.iter().all(|how| is(how, "ASYNC") || is(how, "SYNC"))
}

pub(super) const SCRIPT: Command = Command {
    spec: Spec {
        name: "script",
        summary: "A container for commands about cached scripts.",
        arity: -2,
        flags: Flags::NONE,
        ..SUB
    },
    run: Run::Container(&[
        Command {
            spec: Spec {
                name: "exists",
                complexity: "O(N) for N digests",
                summary: "Returns which scripts are cached, by their SHA-1 digests.",
                arity: -3,
                args: &[Arg::new("sha1", ArgKind::String).multiple()],
                coverage: Coverage::Scripts,
                tips: &["request_policy:all_shards", "response_policy:agg_logical_and"],
                ..SUB
            },
            run: Run::Read(exists),
        },
        Command {
            spec: Spec {
                name: "flush",
                complexity: "O(N) for N cached scripts",
                summary: "Removes all scripts from the cache.",
                arity: -2,
                flags: SUB.flags.and(Flags::FORGETS_SCRIPTS),
                args: FLUSH_ARGS,
                coverage: Coverage::Scripts,
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                ..SUB
            },
            run: Run::Draft(flush),
        },
        Command {
            spec: Spec {
                name: "help",
                since: "5.0.0",
                summary: "Lists the subcommands of SCRIPT.",
                flags: Flags::LOADING.and(Flags::STALE),
                ..SUB
            },
            run: Run::Read(|_, _| super::function::help("SCRIPT", HELP)),
        },
        Command {
            spec: Spec {
                name: "kill",
                summary: "Kills the running script; none of its writes take effect.",
                flags: SUB.flags.and(Flags::ALLOW_BUSY).and(Flags::KILLS_SCRIPT),
                tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
                ..SUB
            },
            run: Run::Read(|view, _| super::function::kill(view, false)),
        },
        Command {
            spec: Spec {
                name: "load",
                complexity: "O(N) for N bytes of text",
                summary: "Caches a script until SCRIPT FLUSH, and returns its SHA-1 digest.",
                arity: 3,
                flags: SUB.flags.and(Flags::STALE),
                args: &[Arg::new("script", ArgKind::String)],
                coverage: Coverage::Scripts,
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                ..SUB
            },
            run: Run::Draft(load),
        },
    ]),
};

const HELP: &[&str] = &[
    "EXISTS <sha1> [<sha1> ...]",
    "    Say for each digest whether its script is known.",
    "FLUSH [ASYNC|SYNC]",
    "    Forget all scripts.",
    "KILL",
    "    End the script that runs.",
    "LOAD <script>",
    "    Remember a script without running it.",
];

fn exists<'v>(view: &'v View<'_>, args: Args<'_>) -> Reply<'v> {
    let catalog = view.catalog();
    let known = |sha: &&[u8]| {
        let sha = quoted(sha).to_ascii_lowercase();
        Reply::Integer(i64::from(catalog.script(&sha).is_some()))
    };
    Reply::Array(args[2..].iter().map(known).collect())
}

fn flush(engine: &mut Engine, args: Args<'_>) -> Reply<'static> {
    if !is_flush(&args[2..]) {
        return Reply::error("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }
    engine.record(&[b"ringfort.forget-scripts"]);
    engine.drop_interpreter(false);
    Reply::OK
}

fn load(engine: &mut Engine, args: Args<'_>) -> Reply<'static> {
    let (body, sha) = (args[2], sha1_hex(args[2]));
    if let Err(error) = prepare(engine, &sha, body) {
        return error;
    }
    let catalog: Arc<_> = engine.context.borrow().draft.overlay().catalog();
    if !catalog.is_pinned(&sha) {
        if catalog.pinned_bytes() + body.len() > SCRIPTS_BYTES_MAX {
            return Reply::error(
                "ERR the script cache is full. Remove all scripts with SCRIPT FLUSH.",
            );
        }
        engine.record(&[b"ringfort.script", body, b"KEEP"]);
    }
    Reply::Bulk(sha.into_bytes().into())
}
