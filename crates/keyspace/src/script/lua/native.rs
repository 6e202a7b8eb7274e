//! What needs Lua's C API, because mlua cannot do it: raise any value as an error, call a function
//! with an error handler, and check arguments in front of a library function.
//!
//! Safety, for every function here: Lua calls it with a state whose stack holds its arguments and
//! has room for twenty more values. Lua raises an error by jumping out of the C function, so no
//! value that has to be dropped may be alive where Lua is called.
#![expect(unsafe_code, reason = "see the module's documentation")]

use std::cell::RefCell;
use std::ffi::{CStr, c_int};

use mlua::{Function, Lua, Result, ffi};
use resp::DoubleText;

use super::Room;

/// Longer patterns could overflow the stack, since the matching function recurses for each part of
/// a pattern: a part takes some 100 bytes, and the stack has [`STACK_BYTES`].
const PATTERN_BYTES_MAX: usize = 64 * 1024;

/// The stack of a thread that runs scripts: enough for patterns (above), and for nested calls.
pub(crate) const STACK_BYTES: usize = 64 * 1024 * 1024;

/// Values that `unpack` returns at once, as in Lua (`LUAI_MAXCSTACK`).
const UNPACKED_MAX: f64 = 8000.0;

/// Arguments of a native function. Each may need one of the 8,000 references that mlua can hold,
/// and mlua panics when there are no more.
const ARGUMENTS_MAX: c_int = 2000;

/// The metatable field that marks what the prelude has sealed.
const SEALED: &CStr = c"__sealed";

/// The first byte of bytecode, which Lua runs without checking it.
const BYTECODE: u8 = 0x1B;

/// The arguments of the last `redis.call`. They do not go through mlua, since there may be as many
/// as fit on the Lua stack.
#[derive(Default)]
pub(crate) struct Arguments {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    room: Room,
    /// One is neither a string nor a number.
    pub(crate) has_invalid: bool,
    /// Some are missing, since there was no room for them.
    pub(crate) is_too_long: bool,
}

/// A larger buffer of arguments or of a reply is freed after its call. Chosen by eye.
pub(super) const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;

thread_local! {
    static ARGUMENTS: RefCell<Arguments> = RefCell::default();
}

impl Arguments {
    /// The arguments of the current call.
    pub(crate) fn take() -> Arguments {
        ARGUMENTS.take()
    }

    /// Returns the buffers, for the next call.
    pub(crate) fn put_back(self) {
        if self.bytes.capacity() <= KEPT_BYTES_MAX {
            ARGUMENTS.set(self);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end])
    }

    fn push(&mut self, bytes: &[u8]) {
        if !self.room.take(bytes.len()) {
            self.is_too_long = true;
            return;
        }
        self.bytes.extend_from_slice(bytes);
        self.ends.push(self.bytes.len());
    }

    fn push_number(&mut self, number: f64) {
        if number.is_nan() && number.is_sign_negative() {
            self.push(b"-nan");
        } else {
            // Adding zero removes the sign of a negative zero, which arguments do not have.
            self.push(DoubleText::new(number + 0.0).as_bytes());
        }
    }
}

type CFunction = unsafe extern "C-unwind" fn(*mut ffi::lua_State) -> c_int;

/// Makes a function that scripts call. The first result of `inner` is the outcome. Nil: success,
/// and the rest are the results. `false`: the second result is raised as an error. `true`: the
/// same, for a text that gets the position of the call in front.
pub(crate) fn raising(lua: &Lua, inner: Function) -> Result<Function> {
    with_upvalue(lua, inner, call_or_raise)
}

/// The same for a function that takes its arguments from [`Arguments`].
pub(crate) fn taking_arguments(lua: &Lua, inner: Function) -> Result<Function> {
    with_upvalue(lua, inner, take_arguments)
}

/// `string.find` and the like, which refuse patterns that could overflow the stack.
pub(crate) fn limiting_patterns(lua: &Lua, original: Function) -> Result<Function> {
    with_upvalue(lua, original, check_pattern)
}

/// `unpack`, which counts the values in 32 bits, and here refuses ranges that would overflow.
pub(crate) fn limiting_unpack(lua: &Lua, original: Function) -> Result<Function> {
    with_upvalue(lua, original, unpack)
}

/// `loadstring`, which refuses bytecode.
pub(crate) fn refusing_bytecode(lua: &Lua, original: Function) -> Result<Function> {
    with_upvalue(lua, original, check_not_bytecode)
}

/// A function that changes its first argument, which refuses sealed tables.
pub(crate) fn refusing_sealed(lua: &Lua, original: Function) -> Result<Function> {
    with_upvalue(lua, original, check_not_sealed)
}

/// `setfenv`, which refuses to replace the thread's globals: all scripts share them.
pub(crate) fn refusing_thread(lua: &Lua, original: Function) -> Result<Function> {
    with_upvalue(lua, original, set_environment)
}

/// `pcall` as in Redis: an error that is a table with a text in `err` becomes that text.
pub(crate) fn protected_call(lua: &Lua) -> Result<Function> {
    // SAFETY: see the module's documentation.
    unsafe { lua.create_c_function(call_protected) }
}

/// `(handler or nil, function, arguments...)` to `(whether it failed, the result or the error)`.
pub(crate) fn handled_call(lua: &Lua) -> Result<Function> {
    // SAFETY: see the module's documentation.
    unsafe { lua.create_c_function(call_handled) }
}

fn with_upvalue(lua: &Lua, value: Function, function: CFunction) -> Result<Function> {
    // SAFETY: the value is the only thing on the stack, and becomes the closure's.
    unsafe { lua.exec_raw(value, |state| ffi::lua_pushcclosure(state, function, 1)) }
}

unsafe extern "C-unwind" fn take_arguments(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        read_arguments(state);
        call_or_raise(state)
    }
}

/// Moves the values on the stack into [`Arguments`].
pub(super) unsafe fn read_arguments(state: *mut ffi::lua_State) {
    // SAFETY: none of these functions raises an error or allocates: numbers and strings are only
    // read.
    unsafe {
        ARGUMENTS.with_borrow_mut(|arguments| {
            arguments.bytes.clear();
            arguments.ends.clear();
            arguments.room = Room::default();
            arguments.has_invalid = false;
            arguments.is_too_long = false;
            for index in 1..=ffi::lua_gettop(state) {
                match ffi::lua_type(state, index) {
                    ffi::LUA_TNUMBER => {
                        let number = ffi::lua_tonumber(state, index);
                        arguments.push_number(number);
                    }
                    ffi::LUA_TSTRING => {
                        let mut len = 0;
                        let text = ffi::lua_tolstring(state, index, &raw mut len);
                        arguments.push(std::slice::from_raw_parts(text.cast(), len));
                    }
                    _ => arguments.has_invalid = true,
                }
            }
        });
        ffi::lua_settop(state, 0);
    }
}

unsafe extern "C-unwind" fn call_or_raise(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        let given = ffi::lua_gettop(state);
        if given > ARGUMENTS_MAX {
            return ffi::luaL_error(state, c"too many arguments".as_ptr());
        }
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, given, ffi::LUA_MULTRET);
        if ffi::lua_type(state, 1) != ffi::LUA_TBOOLEAN {
            return (ffi::lua_gettop(state) - 1).max(0);
        }
        let with_position = ffi::lua_toboolean(state, 1) != 0;
        ffi::lua_settop(state, 2);
        if with_position {
            ffi::luaL_where(state, 1);
            ffi::lua_insert(state, 2);
            ffi::lua_concat(state, 2);
        }
        ffi::lua_error(state)
    }
}

/// Calls the function that the closure wraps: with the same arguments and the same stack, so that
/// its errors name the call in the script.
unsafe fn call_original(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: every closure here was made with a C function of Lua's libraries, without upvalues.
    unsafe {
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)) {
            Some(original) => original(state),
            None => ffi::luaL_error(state, c"not a function of the library".as_ptr()),
        }
    }
}

unsafe extern "C-unwind" fn check_pattern(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        let is_text = ffi::lua_type(state, 2) == ffi::LUA_TSTRING;
        if is_text && ffi::lua_objlen(state, 2) > PATTERN_BYTES_MAX {
            return ffi::luaL_error(state, c"pattern too complex".as_ptr());
        }
        call_original(state)
    }
}

unsafe extern "C-unwind" fn unpack(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TTABLE {
            let number = |index, or: f64| match ffi::lua_type(state, index) {
                ffi::LUA_TNIL | ffi::LUA_TNONE => or,
                _ => ffi::lua_tonumber(state, index),
            };
            let (from, to) = (number(2, 1.0), number(3, ffi::lua_objlen(state, 1) as f64));
            // Written so that NaN is refused as well.
            let fits = to - from < UNPACKED_MAX && from.abs() < 1e9 && to.abs() < 1e9;
            if !fits {
                return ffi::luaL_error(state, c"too many results to unpack".as_ptr());
            }
        }
        call_original(state)
    }
}

unsafe extern "C-unwind" fn check_not_bytecode(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            let mut len = 0;
            let text = ffi::lua_tolstring(state, 1, &raw mut len);
            if len > 0 && *text.cast::<u8>() == BYTECODE {
                ffi::lua_pushnil(state);
                ffi::lua_pushstring(state, c"bytecode cannot be loaded".as_ptr());
                return 2;
            }
        }
        call_original(state)
    }
}

unsafe extern "C-unwind" fn check_not_sealed(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        let is_table = ffi::lua_type(state, 1) == ffi::LUA_TTABLE;
        if is_table && ffi::luaL_getmetafield(state, 1, SEALED.as_ptr()) != ffi::LUA_TNIL {
            ffi::lua_pushstring(state, c"Attempt to modify a readonly table".as_ptr());
            ffi::lua_error(state);
        }
        call_original(state)
    }
}

unsafe extern "C-unwind" fn set_environment(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        let is_function = ffi::lua_type(state, 1) == ffi::LUA_TFUNCTION;
        // For Lua, a level that is not a number is 0. Negated, so that NaN counts as 0, too.
        let above_thread = ffi::lua_tonumber(state, 1) >= 1.0;
        if !is_function && !above_thread {
            let why = c"'setfenv' cannot change environment of given object";
            return ffi::luaL_error(state, why.as_ptr());
        }
        call_original(state)
    }
}

unsafe extern "C-unwind" fn call_protected(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: see the module's documentation.
    unsafe {
        ffi::luaL_checkany(state, 1);
        let given = ffi::lua_gettop(state);
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, 1);
        if ffi::lua_pcall(state, given - 1, ffi::LUA_MULTRET, 0) != 0 {
            if ffi::lua_type(state, -1) == ffi::LUA_TTABLE {
                ffi::lua_pushstring(state, c"err".as_ptr());
                ffi::lua_rawget(state, -2);
                let found = ffi::lua_type(state, -1) == ffi::LUA_TSTRING;
                // Replaces the table by the text, or leaves the table.
                if found {
                    ffi::lua_replace(state, -2);
                } else {
                    ffi::lua_settop(state, -2);
                }
            }
            ffi::lua_pushboolean(state, 0);
            ffi::lua_replace(state, 1);
        }
        ffi::lua_gettop(state)
    }
}

unsafe extern "C-unwind" fn call_handled(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: only this crate calls it, with a handler and a function.
    unsafe {
        let given = ffi::lua_gettop(state) - 2;
        let handler = if ffi::lua_type(state, 1) == ffi::LUA_TFUNCTION { 1 } else { 0 };
        let failed = ffi::lua_pcall(state, given, 1, handler) != 0;
        ffi::lua_pushboolean(state, failed.into());
        ffi::lua_insert(state, -2);
        2
    }
}
