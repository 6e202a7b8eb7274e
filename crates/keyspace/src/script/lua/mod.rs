//! A Lua state that runs scripts, and the libraries that scripts can use.
//!
//! Invariants: a script gets no reference to anything that another one uses (`prelude.lua`); no
//! bytecode that a script brings is run; named limits bound what a script can make Rust do
//! (`native`). mlua can hold 8,000 references to Lua values in all, so the code here holds few at a
//! time.
//!
//! Leaves out what the commands do that a script calls: that is up to the draft (`script::draft`).

mod bit;
mod calls;
mod convert;
mod json;
mod json_reader;
mod msgpack;
mod native;
mod number;
mod redis;
mod structs;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState};
use resp::{Protocol, Reply};

use self::calls::{Environment, ScriptCall};
pub(crate) use self::native::STACK_BYTES;
pub(crate) use self::redis::{BAD_NAME, is_name};
use super::context::EngineContext;

/// Memory of one state: as much as the longest string that a key can hold. A script that needs more
/// fails with "not enough memory".
pub(super) const MEMORY_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Size of what a script makes Rust hold besides the state: the arguments of a call, an encoded text, its reply. Tables
/// may refer to one string many times, so the memory of the state does not limit these. It is the budget of a command.
const COPIED_BYTES_MAX: usize = crate::budget::BYTES_MAX;

/// What is left of [`COPIED_BYTES_MAX`] for the arguments of a call or for a reply. One string that does not fit is
/// free, so that scripts can handle the longest values.
#[derive(Default)]
struct Room {
    used_bytes: usize,
    has_long_string: bool,
}

impl Room {
    fn take(&mut self, bytes: usize) -> bool {
        let fits = self.used_bytes + bytes <= COPIED_BYTES_MAX;
        self.used_bytes += if fits { bytes } else { 0 };
        fits || !std::mem::replace(&mut self.has_long_string, true)
    }
}

/// Length at which the text of an error or a line of the log is cut. Far more than anyone reads.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

/// A script that leaves more garbage than this is followed by a full collection.
const GARBAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Instructions between two checks whether the script was killed, as in Redis.
const KILL_CHECK_INSTRUCTIONS: u32 = 100_000;

/// Instructions that loading a library may take: about half a second, like Redis' limit of 500 ms.
const LOAD_INSTRUCTIONS_MAX: u64 = 100_000_000;

/// Why a native function fails that a script called.
pub(super) enum NativeError {
    /// Raises this value as it is.
    Value(Value),
    /// Raises this text, with the position of the call in front.
    Text(String),
    /// Lua itself failed, mostly for lack of memory.
    Lua(mlua::Error),
}

impl From<mlua::Error> for NativeError {
    fn from(error: mlua::Error) -> NativeError {
        NativeError::Lua(error)
    }
}

/// What a native function returns.
pub(super) type NativeResult = Result<MultiValue, NativeError>;

/// Makes a native function that scripts can call.
pub(super) fn function(
    lua: &Lua,
    run: impl Fn(&Lua, MultiValue) -> NativeResult + 'static,
) -> mlua::Result<Function> {
    native::raising(lua, function_with_outcome(lua, run)?)
}

/// Makes a function whose results are in the form that [`native::raising`] expects.
fn function_with_outcome(
    lua: &Lua,
    run: impl Fn(&Lua, MultiValue) -> NativeResult + 'static,
) -> mlua::Result<Function> {
    lua.create_function(move |lua, args: MultiValue| {
        let (first, rest) = match run(lua, args) {
            Ok(mut values) => {
                values.push_front(Value::Nil);
                return Ok(values);
            }
            Err(NativeError::Value(value)) => (false, value),
            Err(NativeError::Text(text)) => (true, Value::String(lua.create_string(text)?)),
            Err(NativeError::Lua(error)) => return Err(error),
        };
        Ok(MultiValue::from_iter([Value::Boolean(first), rest]))
    })
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) | Value::Number(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        value => value.type_name(),
    }
}

/// The error of Lua's own functions for an argument of the wrong type.
pub(super) fn argument_error(index: usize, name: &str, wanted: &str, value: &Value) -> NativeError {
    let (index, found) = (index + 1, if value.is_nil() { "no value" } else { type_name(value) });
    NativeError::Text(format!("bad argument #{index} to '{name}' ({wanted} expected, got {found})"))
}

fn number_argument(args: &MultiValue, index: usize, name: &str) -> Result<f64, NativeError> {
    let value = args.get(index).unwrap_or(&Value::Nil);
    let number = match value {
        Value::String(text) => {
            str::from_utf8(&text.as_bytes()).ok().and_then(|text| text.trim().parse().ok())
        }
        value => convert::number_of(value),
    };
    number.ok_or_else(|| argument_error(index, name, "number", value))
}

fn bytes_argument(args: &MultiValue, index: usize, name: &str) -> Result<Vec<u8>, NativeError> {
    match args.get(index).unwrap_or(&Value::Nil) {
        Value::String(text) if text.as_bytes().len() > COPIED_BYTES_MAX => {
            let index = index + 1;
            Err(NativeError::Text(format!("bad argument #{index} to '{name}' (string too long)")))
        }
        Value::String(text) => Ok(text.as_bytes().to_vec()),
        value => match convert::number_of(value) {
            Some(number) => Ok(number::general(number, 14).into_bytes()),
            None => Err(argument_error(index, name, "string", value)),
        },
    }
}

/// A string as the text of an error or for the log.
fn message_of(text: &mlua::LuaString) -> String {
    let bytes = text.as_bytes();
    String::from_utf8_lossy(&bytes[..bytes.len().min(MESSAGE_BYTES_MAX)]).into_owned()
}

/// See the module's documentation.
pub(crate) struct Interpreter {
    lua: Lua,
    environment: Environment,
    /// Switches between the globals of scripts and those of a library that is being loaded.
    set_loading: Function,
    compiled_count: Cell<usize>,
    source_bytes: Cell<usize>,
    call: Function,
    json: json::Shared,
    context: Rc<RefCell<EngineContext>>,
    /// Memory in use after the last full collection.
    collected_bytes: Cell<usize>,
}

/// The error with which a script ended.
pub(crate) struct ScriptFailure {
    text: String,
    /// The source and the line, as Redis names them.
    position: Option<(String, i64)>,
}

impl Interpreter {
    /// A state whose scripts run their commands in `context`.
    pub(crate) fn new(context: &Rc<RefCell<EngineContext>>) -> Interpreter {
        Interpreter::build(context).expect("an empty state has room for the prelude")
    }

    fn build(context: &Rc<RefCell<EngineContext>>) -> mlua::Result<Interpreter> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::new().catch_rust_panics(false))?;
        let json = json::Shared::default();
        let native = lua.create_table()?;
        native.raw_set("bit", bit::library(&lua)?)?;
        native.raw_set("cjson", json::library(&lua, &json)?)?;
        native.raw_set("cmsgpack", msgpack::library(&lua)?)?;
        native.raw_set("struct", structs::library(&lua)?)?;
        redis::add(&lua, context, &native)?;
        let string: Table = lua.globals().raw_get("string")?;
        for name in ["find", "match", "gmatch", "gsub"] {
            native.raw_set(name, native::limiting_patterns(&lua, string.raw_get(name)?)?)?;
        }
        let base = lua.globals();
        native.raw_set("unpack", native::limiting_unpack(&lua, base.raw_get("unpack")?)?)?;
        native
            .raw_set("loadstring", native::refusing_bytecode(&lua, base.raw_get("loadstring")?)?)?;
        native.raw_set("setfenv", native::refusing_thread(&lua, base.raw_get("setfenv")?)?)?;
        native.raw_set("pcall", native::protected_call(&lua)?)?;
        for name in ["rawset", "setmetatable"] {
            native.raw_set(name, native::refusing_sealed(&lua, base.raw_get(name)?)?)?;
        }
        let table: Table = base.raw_get("table")?;
        for name in ["insert", "remove", "sort"] {
            native.raw_set(name, native::refusing_sealed(&lua, table.raw_get(name)?)?)?;
        }
        native.raw_set(
            "refuse_change",
            function(&lua, |_, _| {
                Err(NativeError::Text("Attempt to modify a readonly table".into()))
            })?,
        )?;
        native.raw_set("refuse_missing", function(&lua, refuse_missing)?)?;
        let prelude = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        let (globals, global_values, set_loading, seals) = prelude.call(native)?;
        let handler = lua.create_function(add_position)?;
        let interpreter = Interpreter {
            environment: Environment {
                handler,
                compiled: lua.create_table()?,
                globals,
                global_values,
                seals,
            },
            set_loading,
            compiled_count: Cell::new(0),
            source_bytes: Cell::new(0),
            call: native::handled_call(&lua)?,
            json,
            context: context.clone(),
            collected_bytes: Cell::new(0),
            lua,
        };
        interpreter.lua.set_globals(interpreter.environment.globals.clone())?;
        interpreter.set_kill_hook(None)?;
        interpreter.lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        Ok(interpreter)
    }

    /// Memory in use.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// Whether a script or function of that name was compiled.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.environment.compiled.raw_get::<Value>(name).is_ok_and(|found| !found.is_nil())
    }

    /// How many scripts or functions were compiled.
    pub(crate) fn len(&self) -> usize {
        self.compiled_count.get()
    }

    /// The length of the scripts that were compiled.
    pub(crate) fn source_bytes(&self) -> usize {
        self.source_bytes.get()
    }

    /// Compiles a script; an error is the compiler's message.
    pub(crate) fn compile(&self, name: &str, text: &[u8]) -> Result<(), String> {
        self.source_bytes.update(|bytes| bytes + text.len());
        let function = self.chunk(text, "@user_script")?;
        self.keep(name, function).map_err(|error| message(&error))
    }

    fn chunk(&self, text: &[u8], name: &str) -> Result<Function, String> {
        let chunk = self.lua.load(text).set_name(name).set_mode(mlua::chunk::ChunkMode::Text);
        let chunk = chunk.set_environment(self.environment.globals.clone());
        chunk.into_function().map_err(|error| message(&error))
    }

    /// Runs a library's code, which registers its functions in the context.
    pub(crate) fn load(&self, text: &[u8]) -> Result<(), String> {
        let chunk = self.chunk(text, "@user_function");
        let chunk = chunk.map_err(|error| format!("ERR Error compiling function: {error}"))?;
        let run = || {
            self.set_loading.call::<()>(true)?;
            self.set_kill_hook(Some(LOAD_INSTRUCTIONS_MAX))?;
            self.call.call::<(bool, Value)>((Value::Nil, chunk))
        };
        let ran = run();
        self.reset();
        self.clean_up();
        let failed = match ran {
            Ok((false, _)) => return Ok(()),
            Ok((true, error)) => failure_of(&error).text,
            Err(error) => format!("ERR {}", message(&error)),
        };
        Err(format!("ERR Error registering functions: {failed}"))
    }

    /// Keeps a compiled script, or a function that a library registered.
    pub(crate) fn keep(&self, name: &str, function: Function) -> mlua::Result<()> {
        self.compiled_count.update(|count| count + 1);
        self.environment.compiled.raw_set(name, function)
    }

    /// Lets the state grow by so much, within its own limit.
    pub(crate) fn allow_growth(&self, bytes: usize) {
        let limit = self.memory_bytes().saturating_add(bytes).min(MEMORY_BYTES_MAX);
        self.lua.set_memory_limit(limit).expect("the state has our allocator");
    }

    /// Runs a compiled script: with KEYS and ARGV as globals, or as a function's arguments.
    pub(crate) fn run(
        &self,
        name: &str,
        keys: &[&[u8]],
        args: &[&[u8]],
        as_globals: bool,
    ) -> Result<Reply<'static>, ScriptFailure> {
        let run = || -> mlua::Result<Result<Reply<'static>, ScriptFailure>> {
            let call = ScriptCall { name, keys, args, as_globals };
            let (failed, value) = calls::run(&self.lua, &self.environment, &call)?;
            if failed {
                return Ok(Err(failure_of(&value)));
            }
            let protocol = self.context.borrow().protocol();
            convert::to_reply(&value, protocol).map(Ok)
        };
        let ran = run();
        if self.context.borrow().is_killed() {
            self.reset();
        }
        self.clean_up();
        ran.unwrap_or_else(|error| {
            Err(ScriptFailure { text: format!("ERR {}", message(&error)), position: None })
        })
    }

    /// Checks at intervals whether the script was killed or has used up its instructions.
    fn set_kill_hook(&self, instructions_max: Option<u64>) -> mlua::Result<()> {
        let context = self.context.clone();
        let checks = Cell::new(0_u64);
        let every = HookTriggers::new().every_nth_instruction(KILL_CHECK_INSTRUCTIONS);
        self.lua.set_global_hook(every, move |lua, _| {
            checks.set(checks.get() + 1);
            let why = match instructions_max {
                _ if context.borrow().is_killed() => "Script killed by user with SCRIPT KILL...",
                Some(max) if checks.get() * u64::from(KILL_CHECK_INSTRUCTIONS) > max => {
                    "FUNCTION LOAD timeout"
                }
                _ => return Ok(VmState::Continue),
            };
            abort(lua, why)
        })
    }

    /// Restores the state from before a library was loaded or a script was killed.
    fn reset(&self) {
        self.without_limit(|| {
            self.set_kill_hook(None)?;
            self.set_loading.call::<()>(false)?;
            calls::scrub(&self.lua, &self.environment)
        });
    }

    /// Called after each run.
    fn clean_up(&self) {
        self.json.replace(json::Settings::default());
        if self.memory_bytes() > self.collected_bytes.get() + GARBAGE_BYTES_MAX {
            self.without_limit(|| self.lua.gc_collect());
            self.collected_bytes.set(self.memory_bytes());
        }
    }

    fn without_limit(&self, work: impl FnOnce() -> mlua::Result<()>) {
        let done = self.lua.set_memory_limit(0).and_then(|_| work());
        let done = done.and_then(|()| self.lua.set_memory_limit(MEMORY_BYTES_MAX));
        done.expect("with memory for it, nothing here can fail");
    }

    /// Whether compiled code and the libraries' data leave scripts little memory.
    pub(crate) fn is_full(&self) -> bool {
        self.memory_bytes() > MEMORY_BYTES_MAX / 2
    }
}

impl ScriptFailure {
    /// The reply, for a script known by `name`.
    pub(crate) fn reply(self, name: &str) -> Reply<'static> {
        let text = match self.position {
            Some((source, line)) => format!("{} script: {name}, on {source}:{line}.", self.text),
            None => self.text,
        };
        Reply::Error(text.into())
    }
}

/// Ends a script: from now on every line fails, so that a `pcall` cannot continue it. Each
/// coroutine has its own hook, so the others run until their hooks call this, too.
fn abort(lua: &Lua, why: &'static str) -> mlua::Result<VmState> {
    lua.set_global_hook(HookTriggers::EVERY_LINE, move |lua, _| abort(lua, why))?;
    Err(mlua::Error::RuntimeError(why.to_owned()))
}

fn refuse_missing(_: &Lua, args: MultiValue) -> NativeResult {
    let name = match args.get(1) {
        Some(Value::String(name)) => message_of(name),
        other => other.and_then(convert::number_of).map_or("?".into(), |n| number::general(n, 14)),
    };
    let why = format!("Script attempted to access nonexistent global variable '{name}'");
    Err(NativeError::Text(why))
}

/// The error handler: turns the error into a table, unless it is one, and adds where it happened.
fn add_position(lua: &Lua, error: Value) -> mlua::Result<Value> {
    let table = match error {
        Value::Table(table) => table,
        other => {
            let table = lua.create_table()?;
            table.raw_set("err", format!("ERR {}", error_text(&other)))?;
            table
        }
    };
    let frame = |level| {
        lua.inspect_stack(level, |debug| {
            let source = debug.source();
            let line = debug.current_line().map_or(-1, |line| line as i64);
            (source.what == "C", source.source.map(|name| name.into_owned()), line)
        })
    };
    // An error of a native function is reported where that was called.
    let found = frame(1).filter(|(is_library, ..)| !is_library).or_else(|| frame(2));
    if let Some((_, Some(source), line)) = found {
        table.raw_set("source", source)?;
        table.raw_set("line", line)?;
    }
    Ok(Value::Table(table))
}

fn failure_of(error: &Value) -> ScriptFailure {
    let Value::Table(table) = error else {
        return ScriptFailure { text: format!("ERR {}", error_text(error)), position: None };
    };
    let field = |name| table.raw_get::<Value>(name).unwrap_or(Value::Nil);
    let text = match field("err") {
        Value::String(text) => message_of(&text),
        _ => "ERR unknown error".into(),
    };
    let position = match (field("source"), convert::number_of(&field("line"))) {
        (Value::String(source), Some(line)) => Some((message_of(&source), line as i64)),
        _ => None,
    };
    ScriptFailure { text, position }
}

fn error_text(value: &Value) -> String {
    match value {
        Value::String(text) => message_of(text),
        Value::Error(error) => message(error),
        Value::Nil => "nil".into(),
        Value::Boolean(value) => value.to_string(),
        other => match convert::number_of(other) {
            Some(number) => number::general(number, 14),
            None => format!("({})", type_name(other)),
        },
    }
}

/// Lua's own message, without what mlua adds.
fn message(error: &mlua::Error) -> String {
    match error {
        mlua::Error::RuntimeError(text)
        | mlua::Error::MemoryError(text)
        | mlua::Error::SyntaxError { message: text, .. } => text.clone(),
        mlua::Error::CallbackError { cause, .. } => message(cause),
        other => other.to_string(),
    }
}

/// The protocol with which every script starts.
pub(crate) const FIRST_PROTOCOL: Protocol = Protocol::Resp2;
