//! Functions, which are registered by libraries: FUNCTION, FCALL.

use std::collections::BTreeMap;

use resp::{Reply, split_words};

use super::catalog::{
    Catalog, FoundFunction, Function, LIBRARIES_BYTES_MAX, Libraries, Library, library_command,
};
use super::engine::{Engine, Invocation, key_count};
use super::eval::{CALL, FLUSH_ARGS, SUB, is_flush};
use super::lua::{BAD_NAME, is_name};
use crate::access::View;
use crate::argument::is;
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, Coverage, Flags, KeyAccess, Run, Spec,
};
use crate::glob;
use crate::quote::quoted;
use crate::rdb::{PayloadError, dump_libraries, load_libraries};

const CALL_ARGS: &[Arg] = &[
    Arg::new("function", ArgKind::String),
    Arg::new("numkeys", ArgKind::Integer),
    Arg::key("key").multiple().optional(),
    Arg::new("arg", ArgKind::String).multiple().optional(),
];

pub(super) const FCALL: Command = Command {
    spec: Spec {
        name: "fcall",
        since: "7.0.0",
        complexity: "As that of the function",
        summary: "Calls a function.",
        args: CALL_ARGS,
        access: AccessRule::All(KeyAccess::Modifies),
        ..CALL
    },
    run: Run::Draft(|engine, args| call(engine, args, false)),
};

pub(super) const FCALL_RO: Command = Command {
    spec: Spec {
        name: "fcall_ro",
        since: "7.0.0",
        complexity: "As that of the function",
        summary: "Calls a function that only reads.",
        flags: CALL.flags.and(Flags::READONLY),
        args: CALL_ARGS,
        ..CALL
    },
    run: Run::Draft(|engine, args| call(engine, args, true)),
};

fn call(engine: &mut Engine, args: Args<'_>, reads_only: bool) -> Reply<'static> {
    let catalog = engine.context.borrow().draft.overlay().catalog();
    let Some(found) = catalog.function(&String::from_utf8_lossy(args[1])) else {
        return Reply::error("ERR Function not found");
    };
    let FoundFunction { name, library_name, library, flags } = found;
    let keys = match key_count(args, "ERR Bad number of keys provided") {
        Ok(keys) => keys,
        Err(error) => return error,
    };
    if !engine.function_interpreter().has(name)
        && let Err(error) = compile(engine, &library.code)
    {
        // It loaded before, so it hit a limit or ran out of memory. The next call starts with an
        // empty state.
        log_reload_failure(engine, library_name, &error);
        engine.drop_interpreter(true);
        return Reply::Error(error.into());
    }
    engine.run(&Invocation { name, flags, reads_only, is_function: true }, args, keys)
}

/// Logs why a library that is in the catalog cannot be loaded again.
fn log_reload_failure(engine: &Engine, library: &str, error: &str) {
    let context = engine.context.borrow();
    let text = format!("cannot load library {library} again: {error}. The next call retries.");
    context.host.log(3, &text);
}

/// Runs a library's code, keeps the functions that it registers compiled, and describes them.
fn compile(engine: &mut Engine, code: &[u8]) -> Result<BTreeMap<String, Function>, String> {
    let first_line = code.iter().position(|byte| *byte == b'\n').unwrap_or(code.len());
    let context = engine.context.clone();
    context.borrow_mut().registering = Some(Vec::new());
    context.borrow_mut().start_script();
    // Called only once: after the library has filled the state, the next call would return another
    // one, to which its functions do not belong.
    let interpreter = engine.function_interpreter();
    let loaded = interpreter.load(&code[first_line..]);
    let registered = context.borrow_mut().registering.take().unwrap_or_default();
    loaded?;
    let mut functions = BTreeMap::new();
    for function in registered {
        let kept = interpreter.keep(&function.name, function.function);
        kept.map_err(|error| format!("ERR Error registering functions: {error}"))?;
        let (flags, description) = (function.flags, function.description);
        functions.insert(function.name, Function { flags, description });
    }
    Ok(functions)
}

pub(super) const FUNCTION: Command = Command {
    spec: Spec {
        name: "function",
        since: "7.0.0",
        summary: "A container for commands about libraries of functions.",
        arity: -2,
        flags: Flags::NONE,
        ..SUB
    },
    run: Run::Container(&[
        Command {
            spec: Spec {
                name: "delete",
                summary: "Deletes a library and its functions.",
                arity: 3,
                flags: WRITE_FLAGS,
                args: &[Arg::new("library-name", ArgKind::String)],
                coverage: Coverage::Scripts,
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                ..SUBCOMMAND
            },
            run: Run::Draft(delete),
        },
        Command {
            spec: Spec {
                name: "dump",
                complexity: "O(N) for N functions",
                summary: "Returns all libraries in a form that FUNCTION RESTORE reads.",
                ..SUBCOMMAND
            },
            run: Run::Read(|view, _| {
                let catalog = view.catalog();
                let texts = catalog.libraries().values().map(|library| &library.code[..]);
                let has_room = view.may_copy(texts.clone().map(<[u8]>::len).sum());
                if has_room { Reply::Bulk(dump_libraries(texts).into()) } else { Reply::Null }
            }),
        },
        Command {
            spec: Spec {
                name: "flush",
                complexity: "O(N) for N functions",
                summary: "Deletes all libraries.",
                arity: -2,
                flags: WRITE_FLAGS,
                args: FLUSH_ARGS,
                coverage: Coverage::Scripts,
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                ..SUBCOMMAND
            },
            run: Run::Draft(flush),
        },
        Command {
            spec: Spec {
                name: "help",
                summary: "Lists the subcommands of FUNCTION.",
                flags: Flags::LOADING.and(Flags::STALE),
                ..SUBCOMMAND
            },
            run: Run::Read(|_, _| help("FUNCTION", HELP)),
        },
        Command {
            spec: Spec {
                name: "kill",
                summary: "Kills the running function; none of its writes take effect.",
                flags: SUBCOMMAND.flags.and(Flags::ALLOW_BUSY).and(Flags::KILLS_SCRIPT),
                tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
                ..SUBCOMMAND
            },
            run: Run::Read(|view, _| kill(view, true)),
        },
        Command {
            spec: Spec {
                name: "list",
                complexity: "O(N) for N functions",
                summary: "Describes the libraries and their functions.",
                arity: -2,
                args: &[
                    Arg::new("library-name-pattern", ArgKind::String)
                        .after("LIBRARYNAME")
                        .optional(),
                    Arg::keyword("withcode", "WITHCODE").optional(),
                ],
                tips: &["nondeterministic_output_order"],
                ..SUBCOMMAND
            },
            run: Run::Read(list),
        },
        Command {
            spec: Spec {
                name: "load",
                complexity: "O(1), plus the time that the library takes to load",
                summary: "Adds a library of functions, and returns its name.",
                arity: -3,
                flags: WRITE_FLAGS.and(Flags::DENYOOM),
                args: &[
                    Arg::keyword("replace", "REPLACE").optional(),
                    Arg::new("function-code", ArgKind::String),
                ],
                coverage: Coverage::Scripts,
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                ..SUBCOMMAND
            },
            run: Run::Draft(load),
        },
        Command {
            spec: Spec {
                name: "restore",
                complexity: "O(N) for N functions in the payload",
                summary: "Adds the libraries that FUNCTION DUMP returned.",
                arity: -3,
                flags: WRITE_FLAGS.and(Flags::DENYOOM),
                args: &[
                    Arg::new("serialized-value", ArgKind::String),
                    Arg::new(
                        "policy",
                        ArgKind::OneOf(&[
                            Arg::keyword("flush", "FLUSH"),
                            Arg::keyword("append", "APPEND"),
                            Arg::keyword("replace", "REPLACE"),
                        ]),
                    )
                    .optional(),
                ],
                coverage: Coverage::Scripts,
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                ..SUBCOMMAND
            },
            run: Run::Draft(restore),
        },
        Command {
            spec: Spec {
                name: "stats",
                summary: "Returns the running function, and how many there are.",
                flags: SUBCOMMAND.flags.and(Flags::ALLOW_BUSY),
                tips: &[
                    "nondeterministic_output",
                    "request_policy:all_shards",
                    "response_policy:special",
                ],
                ..SUBCOMMAND
            },
            run: Run::Read(stats),
        },
    ]),
};

const SUBCOMMAND: Spec = Spec { since: "7.0.0", ..SUB };
const WRITE_FLAGS: Flags = Flags::NOSCRIPT.and(Flags::WRITE);

const HELP: &[&str] = &[
    "DELETE <library>",
    "    Delete a library.",
    "DUMP",
    "    Return all libraries in a form that RESTORE reads.",
    "FLUSH [ASYNC|SYNC]",
    "    Delete all libraries.",
    "KILL",
    "    End the function that runs.",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "    Describe the libraries and their functions.",
    "LOAD [REPLACE] <code>",
    "    Add a library.",
    "RESTORE <payload> [FLUSH|APPEND|REPLACE]",
    "    Add what DUMP returned: to nothing, to what there is, or in place of what has its name.",
    "STATS",
    "    Say which function runs, and how many there are.",
];

/// The reply to HELP.
pub(super) fn help(container: &str, lines: &[&'static str]) -> Reply<'static> {
    let first = format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
    let last = ["HELP", "    Print this help."];
    let lines = lines.iter().chain(&last).map(|line| Reply::Status((*line).into()));
    Reply::Array(std::iter::once(Reply::Status(first.into())).chain(lines).collect())
}

/// The error for a command that cannot run while a script or a function does.
pub(crate) fn busy(is_function: bool) -> Reply<'static> {
    Reply::error(match is_function {
        true => {
            "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
        }
        false => {
            "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
        }
    })
}

/// Kills the running script or function. Redis refuses that once it has written; here its writes
/// are applied only after it has ended.
pub(super) fn kill(view: &View<'_>, function: bool) -> Reply<'static> {
    let running =
        view.running().lock().as_ref().map(|running| (running.killed.clone(), running.is_function));
    match running.or_else(|| view.keyspace.announced().first().cloned()) {
        None => Reply::error("NOTBUSY No scripts in execution right now."),
        Some((_, is_function)) if is_function != function => busy(is_function),
        Some((killed, _)) => {
            killed.set();
            Reply::OK
        }
    }
}

fn stats<'v>(view: &'v View<'_>, _: Args<'_>) -> Reply<'v> {
    let text = |text: &str| Reply::Bulk(text.as_bytes().to_vec().into());
    let running = view.running().lock().clone();
    let running = running.filter(|running| running.is_function).map_or(Reply::Null, |running| {
        let command = running.command.into_iter().map(|arg| Reply::Bulk(arg.into())).collect();
        let elapsed = view.now_ms().saturating_sub(running.since_ms);
        Reply::Map(vec![
            (text("name"), text(&running.name)),
            (text("command"), Reply::Array(command)),
            (text("duration_ms"), Reply::Integer(elapsed as i64)),
        ])
    });
    let catalog = view.catalog();
    let libraries = catalog.libraries();
    let functions: usize = libraries.values().map(|library| library.functions.len()).sum();
    let counts = Reply::Map(vec![
        (text("libraries_count"), Reply::Integer(libraries.len() as i64)),
        (text("functions_count"), Reply::Integer(functions as i64)),
    ]);
    Reply::Map(vec![
        (text("running_script"), running),
        (text("engines"), Reply::Map(vec![(text("LUA"), counts)])),
    ])
}

fn list<'v>(view: &'v View<'_>, args: Args<'_>) -> Reply<'v> {
    let (mut pattern, mut with_code) = (None, false);
    let mut rest = &args[2..];
    while let [word, tail @ ..] = rest {
        rest = match tail {
            _ if !with_code && is(word, "WITHCODE") => {
                with_code = true;
                tail
            }
            [wanted, tail @ ..] if pattern.is_none() && is(word, "LIBRARYNAME") => {
                pattern = Some(wanted.to_ascii_lowercase());
                tail
            }
            [] if pattern.is_none() && is(word, "LIBRARYNAME") => {
                return Reply::error("ERR library name argument was not given");
            }
            _ => {
                let word = quoted(word);
                return Reply::Error(format!("ERR Unknown argument {word}").into());
            }
        };
    }
    let catalog = view.catalog();
    let mut listed = Vec::new();
    for (name, library) in catalog.libraries().iter() {
        let lower = name.to_ascii_lowercase();
        let matches = |pattern| glob::matches_within(pattern, lower.as_bytes(), view.budget());
        match pattern.as_deref().map_or(Ok(true), matches) {
            Ok(is_wanted) => listed.extend(is_wanted.then_some((name, library))),
            Err(exceeded) => return exceeded.into(),
        }
    }
    if with_code && !view.may_copy(listed.iter().map(|(_, library)| library.code.len()).sum()) {
        return Reply::Null;
    }
    let listed = listed.into_iter();
    Reply::Array(listed.map(|(name, library)| describe(name, library, with_code)).collect())
}

fn describe(name: &str, library: &Library, with_code: bool) -> Reply<'static> {
    let text = |text: &str| Reply::Bulk(text.as_bytes().to_vec().into());
    let function = |(name, function): (&String, &Function)| {
        let description = function.description.clone();
        let flags = function.flags.names().map(|flag| Reply::Status(flag.into())).collect();
        Reply::Map(vec![
            (text("name"), text(name)),
            (text("description"), description.map_or(Reply::Null, |text| Reply::Bulk(text.into()))),
            (text("flags"), Reply::Set(flags)),
        ])
    };
    let mut fields = vec![
        (text("library_name"), text(name)),
        (text("engine"), text("LUA")),
        (text("functions"), Reply::Array(library.functions.iter().map(function).collect())),
    ];
    if with_code {
        fields.push((text("library_code"), Reply::Bulk(library.code.to_vec().into())));
    }
    Reply::Map(fields)
}

fn load(engine: &mut Engine, args: Args<'_>) -> Reply<'static> {
    let (code, options) = args[2..].split_last().expect("the arity asks for one");
    if let Some(option) = options.iter().find(|option| !is(option, "REPLACE")) {
        let option = quoted(option);
        return Reply::Error(format!("ERR Unknown option given: {option}").into());
    }
    let before = engine.context.borrow().draft.overlay().catalog();
    let mut added = BTreeMap::new();
    match add(engine, &before, &mut added, code, !options.is_empty()) {
        Ok(name) => {
            record_libraries(engine, &added);
            Reply::Bulk(name.into_bytes().into())
        }
        Err(error) => {
            engine.drop_interpreter(true);
            Reply::Error(error.into())
        }
    }
}

/// Compiles a library and adds it to `added`. Returns its name, or the error for the client.
fn add(
    engine: &mut Engine,
    before: &Catalog,
    added: &mut Libraries,
    code: &[u8],
    replace: bool,
) -> Result<String, String> {
    let name = library_name_of(code)?;
    let others = || {
        let before = before.libraries().iter().filter(|(other, _)| !added.contains_key(*other));
        before.chain(added.iter())
    };
    if !replace && others().any(|(other, _)| *other == name) {
        return Err(format!("ERR Library '{name}' already exists"));
    }
    let bytes: usize = others().map(|(_, library)| library.code.len()).sum();
    if bytes + code.len() > LIBRARIES_BYTES_MAX {
        return Err("ERR the libraries take too much memory. Delete some of them.".into());
    }
    let functions = compile(engine, code)?;
    if functions.is_empty() {
        return Err("ERR No functions registered".into());
    }
    for (_, library) in others().filter(|(other, _)| **other != name) {
        if let Some(taken) = functions.keys().find(|name| library.function(name).is_some()) {
            return Err(format!("ERR Function {taken} already exists"));
        }
    }
    added.insert(name.clone(), Library { code: code.into(), functions });
    Ok(name)
}

/// Records libraries, which are already compiled, in the draft.
fn record_libraries(engine: &mut Engine, libraries: &Libraries) {
    for (name, library) in libraries {
        let call = library_command(name, library);
        engine.record(&call.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    engine.mark_functions_current();
}

/// The name in a library's first line, `#!lua name=...`.
fn library_name_of(code: &[u8]) -> Result<String, String> {
    if !code.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    const INVALID: &str = "ERR Invalid library metadata";
    let end = code.iter().position(|byte| *byte == b'\n').ok_or(INVALID)?;
    let mut words = split_words(&code[..end]).into_iter().flatten();
    let (engine, mut name) = (words.next().ok_or(INVALID)?, None);
    for option in words {
        let (key, value) = option.split_at_checked(5).unwrap_or((&option, b""));
        if !key.eq_ignore_ascii_case(b"name=") {
            let option = quoted(&option);
            return Err(format!("ERR Invalid metadata value given: {option}"));
        }
        if name.replace(value.to_vec()).is_some() {
            let why = "ERR Invalid metadata value, name argument was given multiple times";
            return Err(why.into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    if !is_name(&name) {
        return Err(format!("ERR {BAD_NAME}"));
    }
    let engine = quoted(&engine[2..]);
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("ERR Engine '{engine}' not found"));
    }
    Ok(String::from_utf8_lossy(&name).into_owned())
}

fn delete(engine: &mut Engine, args: Args<'_>) -> Reply<'static> {
    let catalog = engine.context.borrow().draft.overlay().catalog();
    let name = String::from_utf8_lossy(args[2]);
    if !catalog.libraries().contains_key(&*name) {
        return Reply::error("ERR Library not found");
    }
    engine.record(&[b"ringfort.delete-libraries", args[2]]);
    engine.mark_functions_current();
    Reply::OK
}

/// The error of subcommands whose number of arguments Redis checks only when they run.
fn wrong_count(subcommand: &[u8]) -> Reply<'static> {
    let name = quoted(subcommand);
    let why = "unknown subcommand or wrong number of arguments for";
    Reply::Error(format!("ERR {why} '{name}'. Try FUNCTION HELP.").into())
}

fn flush(engine: &mut Engine, args: Args<'_>) -> Reply<'static> {
    if args.len() > 3 {
        return wrong_count(args[1]);
    }
    if !is_flush(&args[2..]) {
        return Reply::error("ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
    }
    engine.record(&[b"ringfort.delete-libraries"]);
    engine.drop_interpreter(true);
    Reply::OK
}

fn restore(engine: &mut Engine, args: Args<'_>) -> Reply<'static> {
    let (mut flushes, mut replaces) = (false, false);
    match &args[3..] {
        [] => {}
        [policy] if is(policy, "APPEND") => {}
        [policy] if is(policy, "REPLACE") => replaces = true,
        [policy] if is(policy, "FLUSH") => flushes = true,
        [_] => {
            let why = "ERR Wrong restore policy given, value should be either FLUSH, APPEND or \
                       REPLACE.";
            return Reply::error(why);
        }
        _ => return wrong_count(args[1]),
    }
    let texts = match load_libraries(args[2]) {
        Ok(texts) => texts,
        Err(PayloadError::Footer) => {
            return Reply::error("ERR DUMP payload version or checksum are wrong");
        }
        Err(PayloadError::Value(why)) => return Reply::Error(format!("ERR {why}").into()),
    };
    let before = match flushes {
        true => Default::default(),
        false => engine.context.borrow().draft.overlay().catalog(),
    };
    let mut added = BTreeMap::new();
    for text in &texts {
        if let Err(error) = add(engine, &before, &mut added, text, replaces) {
            engine.drop_interpreter(true);
            return Reply::Error(error.replace('\'', "").into());
        }
    }
    if flushes {
        engine.record(&[b"ringfort.delete-libraries"]);
    }
    record_libraries(engine, &added);
    Reply::OK
}
