//! The two calls that every script makes: Rust calls the script, and the script calls `redis.call`.
//!
//! They use Lua's C API, since mlua protects each allocation with a call of its own, which took most of a short
//! script's time. A command's reply gets to Lua in its RESP encoding, as in Redis, so that Lua allocates only after the
//! slot's lock was released.
//!
//! Safety: as in `native`. Lua raises an error by jumping out of the C function, so no value that has to be dropped may
//! be alive where Lua is called.
#![expect(unsafe_code, reason = "see the module's documentation")]

use std::cell::RefCell;
use std::ffi::{CStr, c_int};
use std::rc::Rc;

use bytes::BytesMut;
use mlua::{Function, Lua, Result, Table, Value, ffi};

use super::native::{self, KEPT_BYTES_MAX};
use super::redis;
use crate::script::context::EngineContext;

thread_local! {
    /// The reply of the last `redis.call`.
    static REPLY: RefCell<BytesMut> = RefCell::default();
}

/// A script or a function to run.
pub(super) struct ScriptCall<'a> {
    pub(super) name: &'a str,
    pub(super) keys: &'a [&'a [u8]],
    pub(super) args: &'a [&'a [u8]],
    /// Whether it gets them as KEYS and ARGV, rather than as its arguments.
    pub(super) as_globals: bool,
}

/// What [`run`] needs of a state.
pub(super) struct Environment {
    /// The error handler.
    pub(super) handler: Function,
    /// Scripts by digest, or functions by name. In one Lua table, since references are limited.
    pub(super) compiled: Table,
    /// The globals that scripts see: a read-only proxy.
    pub(super) globals: Table,
    /// The table behind that proxy, where KEYS and ARGV are set.
    pub(super) global_values: Table,
    /// All read-only proxies, as keys.
    pub(super) seals: Table,
}

/// Runs a script, and then scrubs the seals. Returns whether it failed, and its result or its error.
pub(super) fn run(lua: &Lua, of: &Environment, call: &ScriptCall<'_>) -> Result<(bool, Value)> {
    const HANDLER: c_int = 1;
    const COMPILED: c_int = 2;
    const GLOBALS: c_int = 3;
    const GLOBAL_VALUES: c_int = 4;
    const SEALS: c_int = 5;
    let stack = (&of.handler, &of.compiled, &of.globals, &of.global_values, &of.seals);
    // SAFETY: the stack has these five values, and room for twenty more. The closure holds only references.
    unsafe {
        lua.exec_raw(stack, |state| {
            push_bytes(state, call.name.as_bytes());
            ffi::lua_rawget(state, COMPILED);
            push_strings(state, call.keys);
            push_strings(state, call.args);
            if call.as_globals {
                for name in [c"ARGV", c"KEYS"] {
                    ffi::lua_setfield(state, GLOBAL_VALUES, name.as_ptr());
                }
                // The script may have set another environment (`setfenv`) when it ran before.
                ffi::lua_pushvalue(state, GLOBALS);
                ffi::lua_setfenv(state, -2);
            }
            let failed =
                ffi::lua_pcall(state, if call.as_globals { 0 } else { 2 }, 1, HANDLER) != 0;
            scrub_at(state, SEALS);
            ffi::lua_replace(state, 2);
            ffi::lua_pushboolean(state, failed.into());
            ffi::lua_replace(state, 1);
            ffi::lua_settop(state, 2);
        })
    }
}

/// Removes any key that got into a seal, so that no script leaves anything behind for the next.
pub(super) fn scrub(lua: &Lua, of: &Environment) -> Result<()> {
    // SAFETY: the table is the only value on the stack.
    unsafe { lua.exec_raw(&of.seals, |state| scrub_at(state, 1)) }
}

/// Allocates nothing, so it cannot fail.
unsafe fn scrub_at(state: *mut ffi::lua_State, seals: c_int) {
    // SAFETY: the table's keys are tables. An existing key may be cleared during an iteration.
    unsafe {
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, seals) != 0 {
            ffi::lua_pop(state, 1);
            let seal = ffi::lua_gettop(state);
            ffi::lua_pushnil(state);
            while ffi::lua_next(state, seal) != 0 {
                ffi::lua_pop(state, 1);
                ffi::lua_pushvalue(state, -1);
                ffi::lua_pushnil(state);
                ffi::lua_rawset(state, seal);
            }
        }
    }
}

/// `redis.call`, which `raises` errors, or `redis.pcall`. The context must outlive every call of it.
pub(super) fn command_caller(
    lua: &Lua,
    context: &Rc<RefCell<EngineContext>>,
    raises: bool,
) -> Result<Function> {
    let context = Rc::as_ptr(context).cast_mut().cast();
    // SAFETY: both values become the closure's.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_pushlightuserdata(state, context);
            ffi::lua_pushboolean(state, raises.into());
            ffi::lua_pushcclosure(state, call_command, 2);
        })
    }
}

unsafe extern "C-unwind" fn call_command(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: the interpreter that runs this state holds the context. The reply's buffer does not change before the
    // next call, and no script runs while its values are pushed.
    unsafe {
        native::read_arguments(state);
        let context =
            &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<RefCell<EngineContext>>();
        let (is_error, reply) = REPLY.with_borrow_mut(|reply| {
            reply.clear();
            let is_error = !redis::call(&mut context.borrow_mut(), reply);
            (is_error, std::ptr::from_ref::<[u8]>(reply))
        });
        match is_error {
            true => push_token(state, Token::Tagged(c"err", &*reply), &mut &[][..]),
            false => push_reply(state, &mut &*reply),
        }
        REPLY.with_borrow_mut(|reply| {
            if reply.capacity() > KEPT_BYTES_MAX {
                *reply = BytesMut::new();
            }
        });
        if is_error && ffi::lua_toboolean(state, ffi::lua_upvalueindex(2)) != 0 {
            ffi::lua_error(state);
        }
        1
    }
}

/// The next part of an encoded reply.
#[derive(Clone, Copy)]
enum Token<'r> {
    Nil,
    Boolean(bool),
    Number(f64),
    Text(&'r [u8]),
    /// A table with this text in this field.
    Tagged(&'static CStr, &'r [u8]),
    Double(f64),
    /// The format and the text.
    Verbatim(&'r [u8], &'r [u8]),
    /// So many replies follow.
    Array(usize),
    Set(usize),
    /// So many pairs follow.
    Map(usize),
}

/// Reads from a reply that this process has encoded.
fn next_token<'r>(rest: &mut &'r [u8]) -> Token<'r> {
    fn parsed<T: std::str::FromStr>(line: &[u8]) -> T {
        str::from_utf8(line)
            .ok()
            .and_then(|text| text.parse().ok())
            .expect("it was encoded from one")
    }
    let end = rest.iter().position(|byte| *byte == b'\r').expect("every line ends");
    let (marker, line) = (rest[0], &rest[1..end]);
    *rest = &rest[end + 2..];
    match marker {
        b'$' | b'*' if line == b"-1" => Token::Boolean(false),
        b'$' | b'=' => {
            let text;
            (text, *rest) = rest.split_at(parsed(line));
            *rest = &rest[2..];
            if marker == b'$' { Token::Text(text) } else { Token::Verbatim(&text[..3], &text[4..]) }
        }
        b':' => Token::Number(parsed::<i64>(line) as f64),
        b'*' | b'>' => Token::Array(parsed(line)),
        b'+' => Token::Tagged(c"ok", line),
        b'-' => Token::Tagged(c"err", line),
        b'(' => Token::Tagged(c"big_number", line),
        b'_' => Token::Nil,
        b'#' => Token::Boolean(line == b"t"),
        b',' => Token::Double(parsed(line)),
        b'~' => Token::Set(parsed(line)),
        b'%' => Token::Map(parsed(line)),
        _ => unreachable!("no reply begins like this"),
    }
}

/// Pushes the next reply as a Lua value. Replies of commands are nested only as deep as a JSON document.
unsafe fn push_reply(state: *mut ffi::lua_State, rest: &mut &[u8]) {
    let token = next_token(rest);
    // SAFETY: see the module's documentation.
    unsafe { push_token(state, token, rest) }
}

unsafe fn push_token(state: *mut ffi::lua_State, token: Token<'_>, rest: &mut &[u8]) {
    // SAFETY: see the module's documentation. The stack gets room for the tables of this level, a key and a value.
    unsafe {
        let wrap = |field: &CStr| {
            ffi::lua_createtable(state, 0, 1);
            ffi::lua_insert(state, -2);
            ffi::lua_setfield(state, -2, field.as_ptr());
        };
        match token {
            Token::Nil => ffi::lua_pushnil(state),
            Token::Boolean(value) => ffi::lua_pushboolean(state, value.into()),
            Token::Number(number) => ffi::lua_pushnumber(state, number),
            Token::Text(text) => push_bytes(state, text),
            Token::Tagged(field, text) => {
                push_bytes(state, text);
                wrap(field);
            }
            Token::Double(number) => {
                ffi::lua_pushnumber(state, number);
                wrap(c"double");
            }
            Token::Verbatim(format, text) => {
                push_bytes(state, text);
                wrap(c"string");
                push_bytes(state, format);
                ffi::lua_setfield(state, -2, c"format".as_ptr());
                wrap(c"verbatim_string");
            }
            Token::Array(len) => {
                ffi::luaL_checkstack_(state, 4, c"the reply is nested too deeply".as_ptr());
                ffi::lua_createtable(state, len.try_into().unwrap_or(0), 0);
                for index in (1..).take(len) {
                    push_reply(state, rest);
                    ffi::lua_rawseti(state, -2, index);
                }
            }
            Token::Set(len) | Token::Map(len) => {
                let is_set = matches!(token, Token::Set(_));
                ffi::luaL_checkstack_(state, 5, c"the reply is nested too deeply".as_ptr());
                ffi::lua_createtable(state, 0, 0);
                for _ in 0..len {
                    push_reply(state, rest);
                    if is_set {
                        ffi::lua_pushboolean(state, 1)
                    } else {
                        push_reply(state, rest)
                    }
                    ffi::lua_rawset(state, -3);
                }
                wrap(if is_set { c"set" } else { c"map" });
            }
        }
    }
}

unsafe fn push_strings(state: *mut ffi::lua_State, strings: &[&[u8]]) {
    // SAFETY: see the module's documentation.
    unsafe {
        ffi::lua_createtable(state, strings.len().try_into().unwrap_or(0), 0);
        for (index, string) in (1..).zip(strings) {
            push_bytes(state, string);
            ffi::lua_rawseti(state, -2, index);
        }
    }
}

unsafe fn push_bytes(state: *mut ffi::lua_State, bytes: &[u8]) {
    // SAFETY: Lua copies them.
    unsafe { ffi::lua_pushlstring(state, bytes.as_ptr().cast(), bytes.len()) };
}
