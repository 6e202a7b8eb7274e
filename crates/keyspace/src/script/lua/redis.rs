//! The table `redis` of scripts: commands, replies, the log. Libraries see another one while they
//! are loaded.

use std::cell::RefCell;
use std::rc::Rc;

use base::level;
use bytes::BytesMut;
use mlua::{Lua, MultiValue, Result, Table, Value};
use resp::{ArgVec, Protocol, Reply};

use super::convert::{self, number_of};
use super::native::{self, Arguments};
use super::{
    COPIED_BYTES_MAX, MESSAGE_BYTES_MAX, NativeError, NativeResult, bytes_argument, function,
    function_with_outcome, message_of,
};
use crate::command::{Flags, Group, Run, lookup};
use crate::keyspace::Call;
use crate::publish::Published;
use crate::script::WRONG_COUNT;
use crate::script::context::{EngineContext, RegisteredFunction, ScriptRun};
use crate::script::flags::ScriptFlags;
use crate::script::sha1::sha1_hex;
use crate::slot::slot_of;

type Shared = Rc<RefCell<EngineContext>>;

/// Redis' names for the levels of its log.
const LEVELS: [&str; 4] = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];

/// Functions of a library. Until it is loaded, each takes one of the 8,000 references that mlua can hold.
const FUNCTIONS_MAX: usize = 7_000;

/// Adds both tables to `native`, and random numbers from Redis' generator.
pub(super) fn add(lua: &Lua, context: &Shared, native: &Table) -> Result<()> {
    let redis = lua.create_table()?;
    for (name, raises) in [("call", true), ("pcall", false)] {
        redis.raw_set(name, super::calls::command_caller(lua, context, raises)?)?;
    }
    let with_context = |run: fn(&Lua, &mut EngineContext, MultiValue) -> NativeResult| {
        let context = context.clone();
        function(lua, move |lua, args| run(lua, &mut context.borrow_mut(), args))
    };
    redis.raw_set("sha1hex", function(lua, sha1hex)?)?;
    redis.raw_set("error_reply", function(lua, error_reply)?)?;
    redis.raw_set("status_reply", function(lua, status_reply)?)?;
    redis.raw_set("setresp", with_context(setresp)?)?;
    redis.raw_set("set_repl", with_context(set_repl)?)?;
    redis.raw_set("replicate_commands", function(lua, |_, _| one(Value::Boolean(true)))?)?;
    let host = context.borrow().host.clone();
    let check = function_with_outcome(lua, move |lua, _| {
        let arguments = Arguments::take();
        let args: Vec<&[u8]> = arguments.iter().collect();
        let is_empty = args.is_empty();
        let command = lookup(&args).filter(|command| !command.spec.flags.has(Flags::INTERNAL));
        let is_known = command.is_some() || (!is_empty && host.knows(&args));
        let allowed = is_known.then(|| host.denies(&args, true).is_none());
        arguments.put_back();
        match allowed {
            None if is_empty => Err(raised(lua, NO_ARGUMENTS)),
            Some(allowed) => one(Value::Boolean(allowed)),
            None => Err(raised(lua, "ERR Invalid command passed to redis.acl_check_cmd()")),
        }
    })?;
    redis.raw_set("acl_check_cmd", native::taking_arguments(lua, check)?)?;
    let flags = [("NONE", 0), ("AOF", 1), ("SLAVE", 2), ("REPLICA", 2), ("ALL", 3)];
    for (name, value) in flags {
        redis.raw_set(format!("REPL_{name}"), value)?;
    }
    let version = context.borrow().draft.overlay().redis_version();
    let library = lua.create_table()?;
    library.raw_set("register_function", with_context(register)?)?;
    for table in [&redis, &library] {
        table.raw_set("log", with_context(log)?)?;
        for (level, name) in LEVELS.iter().enumerate() {
            table.raw_set(*name, level)?;
        }
        table.raw_set("REDIS_VERSION", version)?;
        let number = version.split('.').filter_map(|digits| digits.parse::<u32>().ok());
        table.raw_set("REDIS_VERSION_NUM", number.fold(0, |all, part| all << 8 | part))?;
    }
    native.raw_set("redis", redis)?;
    native.raw_set("library", library)?;
    native.raw_set("random", with_context(random)?)?;
    native.raw_set("randomseed", with_context(random_seed)?)
}

fn one(value: Value) -> NativeResult {
    Ok(MultiValue::from_iter([value]))
}

/// Raises the error table that `redis.pcall` would return.
fn raised(lua: &Lua, text: &str) -> NativeError {
    convert::error(lua, text).map_or_else(NativeError::Lua, NativeError::Value)
}

/// Runs the command in [`Arguments`]. Returns whether `out` has its encoded reply; if not, it has the text of an error.
pub(super) fn call(context: &mut EngineContext, out: &mut BytesMut) -> bool {
    let arguments = Arguments::take();
    let args: ArgVec<'_> = arguments.iter().collect();
    let protocol = context.protocol();
    let answer = if arguments.is_too_long {
        Err("ERR Lua redis lib command arguments are too long".into())
    } else if arguments.has_invalid {
        Err("ERR Lua redis lib command arguments must be strings or integers".into())
    } else if args.is_empty() {
        Err(NO_ARGUMENTS.into())
    } else {
        run(context, &args, &mut |reply| match reply {
            Reply::Error(text) => Err(text.into_owned()),
            reply => {
                reply.encode(protocol, out);
                Ok(())
            }
        })
    };
    drop(args);
    arguments.put_back();
    if context.draft.must_wait() {
        context.killed().set();
    }
    answer.map_err(|text| out.extend_from_slice(convert::error_text(&text).as_bytes())).is_ok()
}

type Answer = std::result::Result<(), String>;

const NO_ARGUMENTS: &str = "ERR Please specify at least one argument for this redis lib call";
const TOO_MUCH: &str = "ERR the script writes too much for one log entry. Split it up.";

fn publish(context: &mut EngineContext, published: Published) {
    if context.draft.overlay().level() >= level::INCARNATIONS {
        let (command, args) = published.into_command(0);
        let args: ArgVec<'_> = args.iter().map(Vec::as_slice).collect();
        context.draft.call(&Call { command, args: &args, db: 0 }, &mut |_| {});
    } else {
        context.published_bytes +=
            published.channel.len() + published.message.len() + size_of::<Published>();
        context.published.push(published);
    }
}

/// Runs one command of a script, after the same checks as Redis, in the same order.
fn run(
    context: &mut EngineContext,
    args: &[&[u8]],
    answer: &mut dyn FnMut(Reply<'_>) -> Answer,
) -> Answer {
    let is_full = context.has_written_too_much();
    let EngineContext { draft, host, script, .. } = context;
    let script = script.as_mut().ok_or(OUTSIDE_SCRIPT)?;
    let command = lookup(args).filter(|command| {
        let is_too_new = command.spec.is_too_new(args, draft.overlay().level());
        !is_too_new && !command.spec.flags.has(Flags::INTERNAL)
    });
    let Some(command) = command.filter(|command| !matches!(command.run, Run::Container(_))) else {
        return run_at_node(context, args, answer);
    };
    let spec = &command.spec;
    if !spec.accepts(args.len()) {
        return Err(WRONG_COUNT.into());
    }
    let is_search = spec.group == Group::Search;
    if spec.flags.has(Flags::NOSCRIPT) || (matches!(command.run, Run::Draft(_)) && !is_search) {
        return Err(NOT_FROM_SCRIPTS.into());
    }
    if let Some(refusal) = host.denies(args, false) {
        return Err(refusal);
    }
    let writes = command.run.writes() || spec.flags.has(Flags::WRITE);
    if writes && script.reads_only {
        return Err(READ_ONLY.into());
    }
    let call = Call { command, args, db: script.db };
    let shortage = script.shortage.filter(|shortage| shortage.refuses(spec.flags));
    // With a key of another shard the script begins again, under the limits of the shards that it uses.
    if let Some(shortage) = shortage
        && !script.wrote
        && !host.interrupts(&call)
    {
        return Err(shortage.text().into());
    }
    // Redis lets a script go on after its first write. That would use up the room that deletions need.
    if let Some(shortage) = shortage.filter(|shortage| script.wrote && shortage.is_strict()) {
        draft.interrupt_for(shortage);
    }
    if writes && is_full {
        return Err(TOO_MUCH.into());
    }
    script.wrote |= writes;
    if host.interrupts(&call) {
        draft.interrupt();
    } else if let Some(refusal) = host.refuses(&call) {
        return Err(refusal);
    }
    if host.is_cluster() {
        stay_in_slot(script, &call, &**host)?;
    }
    if is_search {
        return answer(crate::indexes::run_on_draft(draft, &**host, (call.db, false), args));
    }
    let mut answered = Err(String::new());
    draft.call(&call, &mut |reply| answered = answer(reply));
    answered
}

/// Runs a command that is the node's, and not the keyspace's.
fn run_at_node(
    context: &mut EngineContext,
    args: &[&[u8]],
    answer: &mut dyn FnMut(Reply<'_>) -> Answer,
) -> Answer {
    let is_full = context.has_written_too_much();
    let EngineContext { draft, host, script, .. } = context;
    let script = script.as_mut().ok_or(OUTSIDE_SCRIPT)?;
    if let Some(refusal) = host.denies(args, false) {
        return Err(refusal);
    }
    let name = args[0].to_ascii_lowercase();
    match (&name[..], args.len()) {
        (b"select", 2) => {
            let databases = host.databases().min(draft.overlay().databases());
            return answer(select(script, args[1], databases));
        }
        (b"publish" | b"spublish", 3) if script.reads_only => return Err(READ_ONLY.into()),
        (b"publish" | b"spublish", 3) if is_full => return Err(TOO_MUCH.into()),
        (b"publish" | b"spublish", 3) => {
            let (channel, message) = (args[1].to_vec(), args[2].to_vec());
            publish(context, Published { channel, message, to_shard: name[0] == b's' });
            // A node that has just stopped has no subscribers.
            return answer(context.host.answer(args).unwrap_or(Reply::Integer(0)));
        }
        _ => {}
    }
    match host.answer(args) {
        Some(reply) => answer(reply),
        None if host.knows(args) => Err(NOT_FROM_SCRIPTS.into()),
        None => Err("ERR Unknown Redis command called from script".into()),
    }
}

const OUTSIDE_SCRIPT: &str = "ERR redis.call/pcall can only be called inside a script invocation";
const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";
const NOT_FROM_SCRIPTS: &str = "ERR This Redis command is not allowed from script";

/// Refuses keys of a second slot, unless the script's flags or the host allow them.
fn stay_in_slot(
    script: &mut ScriptRun,
    call: &Call<'_>,
    host: &dyn crate::script::ScriptHost,
) -> std::result::Result<(), String> {
    let (mut crossed, mut strays) = (false, false);
    let _ = call.command.spec.key_indexes(call.args, &mut |index| {
        let slot = slot_of(call.args[index]);
        crossed |= *script.slot.get_or_insert(slot) != slot;
        strays |= script.declared_slot != Some(slot);
    });
    let is_admitted = (crossed || strays) && host.admits_any_slot();
    match crossed && !script.crosses_slots && !is_admitted {
        true => Err("ERR Script attempted to access keys that do not hash to the same slot".into()),
        false => Ok(()),
    }
}

fn select(script: &mut ScriptRun, index: &[u8], databases: u8) -> Reply<'static> {
    match crate::number::parse_i64(index).map(u8::try_from) {
        None => Reply::error("ERR value is not an integer or out of range"),
        Some(Ok(db)) if db < databases => {
            script.db = db;
            Reply::OK
        }
        Some(_) => Reply::error("ERR DB index is out of range"),
    }
}

fn sha1hex(lua: &Lua, args: MultiValue) -> NativeResult {
    if args.len() != 1 {
        return Err(raised(lua, "ERR wrong number of arguments"));
    }
    let digest = match args.front() {
        Some(Value::String(text)) => sha1_hex(&text.as_bytes()),
        _ => sha1_hex(&bytes_argument(&args, 0, "sha1hex").unwrap_or_default()),
    };
    one(Value::String(lua.create_string(digest)?))
}

fn only_text(args: &MultiValue) -> Option<&mlua::LuaString> {
    match args.front() {
        Some(Value::String(text)) if args.len() == 1 => Some(text),
        _ => None,
    }
}

const NOT_ONE_TEXT: &str = "ERR wrong number or type of arguments";

fn error_reply(lua: &Lua, args: MultiValue) -> NativeResult {
    let Some(text) = only_text(&args) else { return one(convert::error(lua, NOT_ONE_TEXT)?) };
    let text = message_of(text);
    one(convert::error(lua, text.strip_prefix('-').unwrap_or(&text))?)
}

fn status_reply(lua: &Lua, args: MultiValue) -> NativeResult {
    let Some(text) = only_text(&args) else { return one(convert::error(lua, NOT_ONE_TEXT)?) };
    let table = lua.create_table()?;
    table.raw_set("ok", text)?;
    one(Value::Table(table))
}

fn setresp(lua: &Lua, context: &mut EngineContext, args: MultiValue) -> NativeResult {
    let Some(script) = &mut context.script else {
        return Err(raised(lua, "ERR redis.setresp can only be called inside a script invocation"));
    };
    if args.len() != 1 {
        return Err(raised(lua, "ERR redis.setresp() requires one argument."));
    }
    script.protocol = match args.front().and_then(number_of).map(|version| version as i64) {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        _ => return Err(raised(lua, "ERR RESP version must be 2 or 3.")),
    };
    Ok(MultiValue::new())
}

/// Only checks the arguments: the writes of a script are always replicated.
fn set_repl(lua: &Lua, _: &mut EngineContext, args: MultiValue) -> NativeResult {
    if args.len() != 1 {
        return Err(raised(lua, "ERR redis.set_repl() requires one argument."));
    }
    match args.front().and_then(number_of).map(|flags| flags as i64) {
        Some(0..=3) => Ok(MultiValue::new()),
        _ => Err(raised(
            lua,
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}

fn log(lua: &Lua, context: &mut EngineContext, args: MultiValue) -> NativeResult {
    if args.len() < 2 {
        return Err(raised(lua, "ERR redis.log() requires two arguments or more."));
    }
    let Some(level) = args.front().and_then(number_of) else {
        return Err(raised(lua, "ERR First argument must be a number (log level)."));
    };
    let Some(level) = u8::try_from(level as i64).ok().filter(|level| *level <= 3) else {
        return Err(raised(lua, "ERR Invalid log level."));
    };
    let (mut words, mut bytes_left) = (Vec::new(), MESSAGE_BYTES_MAX);
    for word in (1..args.len()).filter_map(|index| bytes_argument(&args, index, "log").ok()) {
        let word = &word[..word.len().min(bytes_left)];
        words.push(String::from_utf8_lossy(word).into_owned());
        bytes_left -= word.len();
        if bytes_left == 0 {
            break;
        }
    }
    context.host.log(level, &words.join(" "));
    Ok(MultiValue::new())
}

/// Redis' generator, which is `lrand48` with 48 bits: the same seed gives the same numbers.
fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & 0xFFFF_FFFF_FFFF;
    *state >> 17
}

fn random(_: &Lua, context: &mut EngineContext, args: MultiValue) -> NativeResult {
    const MAX: u64 = i32::MAX as u64;
    let drawn = (next_random(&mut context.random) % MAX) as f64 / MAX as f64;
    let bound = |index| super::number_argument(&args, index, "random").map(f64::trunc);
    let (low, high) = match args.len() {
        0 => return one(Value::Number(drawn)),
        1 => (1.0, bound(0)?),
        2 => (bound(0)?, bound(1)?),
        _ => return Err(NativeError::Text("wrong number of arguments".into())),
    };
    if low > high {
        let index = args.len();
        return Err(NativeError::Text(format!(
            "bad argument #{index} to 'random' (interval is empty)"
        )));
    }
    one(Value::Number((drawn * (high - low + 1.0)).floor() + low))
}

fn random_seed(_: &Lua, context: &mut EngineContext, args: MultiValue) -> NativeResult {
    let seed = super::number_argument(&args, 0, "randomseed")? as i64;
    context.random = u64::from(seed as u32) << 16 | 0x330E;
    Ok(MultiValue::new())
}

/// `redis.register_function`, with a name and a function, or a table of named arguments.
fn register(lua: &Lua, context: &mut EngineContext, args: MultiValue) -> NativeResult {
    let Some(registering) = &mut context.registering else {
        let why = "ERR redis.register_function can only be called on FUNCTION LOAD command";
        return Err(raised(lua, why));
    };
    let registered = match args.len() {
        1 => named(&args)?,
        2 => positional(&args),
        _ => Err("wrong number of arguments to redis.register_function"),
    };
    let registered = registered.map_err(|why| raised(lua, &format!("ERR {why}")))?;
    if !is_name(registered.name.as_bytes()) {
        return Err(raised(lua, &format!("ERR {BAD_NAME}")));
    }
    if registering.iter().any(|other| other.name == registered.name) {
        return Err(raised(lua, "ERR Function already exists in the library"));
    }
    let bytes = |function: &RegisteredFunction| {
        function.name.len() + function.description.as_ref().map_or(0, Vec::len)
    };
    if registering.len() == FUNCTIONS_MAX
        || registering.iter().chain([&registered]).map(bytes).sum::<usize>() > COPIED_BYTES_MAX
    {
        return Err(raised(lua, "ERR the library registers too much. Split it up."));
    }
    registering.push(registered);
    Ok(MultiValue::new())
}

/// Redis' error for an invalid name, of a library or a function.
pub(crate) const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) \
                                   and must be at least one character long";

/// Whether this is a valid name for a library or a function.
pub(crate) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

type Registration = std::result::Result<RegisteredFunction, &'static str>;

fn positional(args: &MultiValue) -> Registration {
    let name =
        text(args.front()).ok_or("first argument to redis.register_function must be a string")?;
    let Some(Value::Function(function)) = args.get(1) else {
        return Err("second argument to redis.register_function must be a function");
    };
    let (name, function) = (name_of(name), function.clone());
    Ok(RegisteredFunction { name, function, flags: ScriptFlags::default(), description: None })
}

fn named(args: &MultiValue) -> std::result::Result<Registration, NativeError> {
    let Some(Value::Table(table)) = args.front() else {
        return Ok(Err(
            "calling redis.register_function with a single argument is only applicable \
                       to Lua table (representing named arguments).",
        ));
    };
    let (mut name, mut function, mut description) = (None, None, None);
    let mut flags = ScriptFlags::default();
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let Some(key) = text(Some(&key)) else {
            return Ok(Err("named argument key given to redis.register_function is not a string"));
        };
        let why = match &key.to_ascii_lowercase()[..] {
            b"function_name" => {
                name = text(Some(&value));
                "function_name argument given to redis.register_function must be a string"
            }
            b"description" => {
                description = text(Some(&value));
                "description argument given to redis.register_function must be a string"
            }
            b"callback" => {
                function = value.as_function().cloned();
                "callback argument given to redis.register_function must be a function"
            }
            b"flags" => {
                let Value::Table(list) = &value else {
                    return Ok(Err("flags argument to redis.register_function must be a table \
                                   representing function flags"));
                };
                for flag in list.sequence_values::<Value>() {
                    let flag = text(Some(&flag?)).map(|flag| flag.to_ascii_lowercase());
                    let Some(flag) = flag.and_then(|flag| ScriptFlags::named(&flag)) else {
                        return Ok(Err("unknown flag given"));
                    };
                    flags = flags.and(flag);
                }
                continue;
            }
            _ => return Ok(Err("unknown argument given to redis.register_function")),
        };
        let given = match &key.to_ascii_lowercase()[..] {
            b"function_name" => name.is_some(),
            b"description" => description.is_some(),
            _ => function.is_some(),
        };
        if !given {
            return Ok(Err(why));
        }
    }
    let Some(name) = name else {
        return Ok(Err("redis.register_function must get a function name argument"));
    };
    let Some(function) = function else {
        return Ok(Err("redis.register_function must get a callback argument"));
    };
    let name = name_of(name);
    Ok(Ok(RegisteredFunction { name, function, flags, description }))
}

/// A name that is not UTF-8 becomes the empty one, which is invalid too.
fn name_of(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_default()
}

/// A string, or a number as one.
fn text(value: Option<&Value>) -> Option<Vec<u8>> {
    match value? {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        value => number_of(value).map(|number| super::number::general(number, 14).into_bytes()),
    }
}
