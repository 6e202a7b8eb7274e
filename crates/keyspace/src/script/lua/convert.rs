//! Converts the results of scripts to replies; for both protocols as in Redis. `calls` has the other direction.

use std::borrow::Cow;

use mlua::{Lua, Result, Table, Value};
use resp::{Protocol, Reply};

use super::Room;

/// How deep the tables of a script's result may be nested; deeper ones become an error. In Redis
/// its stack is the limit, at some 2,000.
const DEPTH_MAX: usize = 1000;

/// An error as `redis.pcall` returns it and `redis.call` raises it: the code first.
pub(super) fn error(lua: &Lua, text: &str) -> Result<Value> {
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set("err", error_text(text))?;
    Ok(Value::Table(table))
}

/// The text of such an error.
pub(super) fn error_text(text: &str) -> String {
    match text.split_once(' ') {
        Some((code, rest)) => format!("{code} {}", rest.trim_matches(['\r', '\n'])),
        None => format!("ERR {}", text.trim_matches(['\r', '\n'])),
    }
}

/// Converts a script's result; `protocol` is the one that the script chose.
pub(super) fn to_reply(value: &Value, protocol: Protocol) -> Result<Reply<'static>> {
    to_reply_within(value, protocol, 0, &mut Room::default())
}

/// Takes the size of the value from the room.
fn to_reply_within(
    value: &Value,
    protocol: Protocol,
    depth: usize,
    room: &mut Room,
) -> Result<Reply<'static>> {
    let text = if let Value::String(text) = value { text.as_bytes().len() } else { 0 };
    take(room, size_of::<Reply<'_>>() + text)?;
    Ok(match value {
        Value::String(text) => Reply::Bulk(Cow::Owned(text.as_bytes().to_vec())),
        Value::Integer(number) => Reply::Integer(*number),
        Value::Number(number) => Reply::Integer(to_integer(*number)),
        Value::Boolean(value) if protocol == Protocol::Resp3 => Reply::Boolean(*value),
        Value::Boolean(true) => Reply::Integer(1),
        Value::Table(_) if depth >= DEPTH_MAX => Reply::error("ERR reached lua stack limit"),
        Value::Table(table) => table_to_reply(table, protocol, depth + 1, room)?,
        _ => Reply::Null,
    })
}

fn table_to_reply(
    table: &Table,
    protocol: Protocol,
    depth: usize,
    room: &mut Room,
) -> Result<Reply<'static>> {
    let field = |name: &str| table.raw_get::<Value>(name);
    if let Value::String(text) = field("err")? {
        return Ok(Reply::Error(Cow::Owned(text_within(&text, room)?)));
    }
    if let Value::String(text) = field("ok")? {
        return Ok(Reply::Status(Cow::Owned(text_within(&text, room)?)));
    }
    if let Some(number) = number_of(&field("double")?) {
        return Ok(Reply::Double(number));
    }
    if let Value::String(text) = field("big_number")? {
        let digits = text_within(&text, room)?.replace(['\r', '\n'], " ");
        return Ok(Reply::BigNumber(Cow::Owned(digits)));
    }
    if let Value::Table(verbatim) = field("verbatim_string")?
        && let Value::String(format) = verbatim.raw_get("format")?
        && let Value::String(text) = verbatim.raw_get("string")?
    {
        let format = if *format.as_bytes() == *b"mkd" { "mkd" } else { "txt" };
        return Ok(Reply::Verbatim(format, Cow::Owned(text_within(&text, room)?)));
    }
    if let Value::Table(map) = field("map")? {
        let mut pairs = Vec::new();
        map.for_each(|key: Value, value: Value| {
            let key = to_reply_within(&key, protocol, depth, room)?;
            pairs.push((key, to_reply_within(&value, protocol, depth, room)?));
            Ok(())
        })?;
        return Ok(Reply::Map(fitted(pairs)));
    }
    if let Value::Table(set) = field("set")? {
        let mut items = Vec::new();
        set.for_each(|item: Value, _: Value| {
            items.push(to_reply_within(&item, protocol, depth, room)?);
            Ok(())
        })?;
        return Ok(Reply::Set(fitted(items)));
    }
    // With holes in the table, its length may be anything.
    let mut items = Vec::with_capacity(table.raw_len().min(16));
    loop {
        match table.raw_get(items.len() + 1)? {
            Value::Nil => return Ok(Reply::Array(fitted(items))),
            item => items.push(to_reply_within(&item, protocol, depth, room)?),
        }
    }
}

/// Takes the size of a text, in which each invalid byte may become three.
fn text_within(text: &mlua::LuaString, room: &mut Room) -> Result<String> {
    let bytes = text.as_bytes();
    take(room, bytes.len() * if str::from_utf8(&bytes).is_ok() { 1 } else { 3 })?;
    Ok(text.to_string_lossy())
}

fn take(room: &mut Room, bytes: usize) -> Result<()> {
    let fits = room.take(bytes);
    fits.then_some(()).ok_or_else(|| mlua::Error::runtime("the script's reply is too long"))
}

/// Frees the spare room, which is not counted, and in a short list is most of it.
fn fitted<T>(mut items: Vec<T>) -> Vec<T> {
    items.shrink_to_fit();
    items
}

/// The value of a number, whether mlua holds it as an integer or as a float.
pub(super) fn number_of(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// Converts a number to an integer as C does on x86-64: if it does not fit into 64 bits, it becomes
/// the smallest integer.
pub(super) fn to_integer(number: f64) -> i64 {
    const END: f64 = 9_223_372_036_854_775_808.0;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}
