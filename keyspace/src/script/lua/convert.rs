//! Converts replies to Lua values, and the results of scripts to replies; for both protocols as in
//! Redis.

use std::borrow::Cow;

use bytes::BytesMut;
use mlua::{Lua, Result, Table, Value};
use resp::{Protocol, Reply};

use super::Room;

/// How deep the tables of a script's result may be nested; deeper ones become an error. In Redis
/// its stack is the limit, at some 2,000.
const DEPTH_MAX: usize = 1000;

/// A reply as a Lua value. Errors are tables with the text in `err`, statuses with it in `ok`.
pub(super) fn to_lua(lua: &Lua, reply: &Reply<'_>, protocol: Protocol) -> Result<Value> {
    let resp3 = protocol == Protocol::Resp3;
    Ok(match reply.of_protocol(protocol) {
        Reply::Status(text) => Value::Table(tagged(lua, "ok", lua.create_string(&**text)?)?),
        Reply::Error(text) => error(lua, text)?,
        Reply::Integer(number) => Value::Number(*number as f64),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::BulkInteger(number) => {
            Value::String(lua.create_string(itoa::Buffer::new().format(*number))?)
        }
        Reply::Null | Reply::NullArray if resp3 => Value::Nil,
        Reply::Null | Reply::NullArray => Value::Boolean(false),
        Reply::Array(items) | Reply::Push(items) => array(lua, items, protocol)?,
        Reply::Set(items) if resp3 => {
            let set = lua.create_table()?;
            for item in items {
                set.raw_set(to_lua(lua, item, protocol)?, true)?;
            }
            Value::Table(tagged(lua, "set", set)?)
        }
        Reply::Set(items) => array(lua, items, protocol)?,
        Reply::Map(pairs) | Reply::PairedMap(pairs) | Reply::ValueMap(pairs) if resp3 => {
            let map = lua.create_table()?;
            for (key, value) in pairs {
                map.raw_set(to_lua(lua, key, protocol)?, to_lua(lua, value, protocol)?)?;
            }
            Value::Table(tagged(lua, "map", map)?)
        }
        Reply::FlatPairs(pairs) if resp3 => pairs_as_arrays(lua, pairs, protocol)?,
        Reply::PairedMap(pairs) => pairs_as_arrays(lua, pairs, protocol)?,
        Reply::ValueMap(pairs) => {
            let values = lua.create_table_with_capacity(pairs.len(), 0)?;
            for (index, (_, value)) in pairs.iter().enumerate() {
                values.raw_seti(index + 1, to_lua(lua, value, protocol)?)?;
            }
            Value::Table(values)
        }
        Reply::Map(pairs) | Reply::FlatPairs(pairs) => {
            let flat = lua.create_table_with_capacity(pairs.len() * 2, 0)?;
            for (index, (key, value)) in pairs.iter().enumerate() {
                flat.raw_seti(2 * index + 1, to_lua(lua, key, protocol)?)?;
                flat.raw_seti(2 * index + 2, to_lua(lua, value, protocol)?)?;
            }
            Value::Table(flat)
        }
        Reply::Double(number) if resp3 => Value::Table(tagged(lua, "double", *number)?),
        Reply::LongDouble(digits) if resp3 => {
            let number: f64 = digits.parse().expect("the digits of a number");
            Value::Table(tagged(lua, "double", number)?)
        }
        Reply::Boolean(value) if resp3 => Value::Boolean(*value),
        Reply::Boolean(value) => Value::Number(f64::from(u8::from(*value))),
        Reply::BigNumber(digits) if resp3 => {
            Value::Table(tagged(lua, "big_number", lua.create_string(&**digits)?)?)
        }
        Reply::Verbatim(format, text) if resp3 => {
            let inner = tagged(lua, "string", lua.create_string(&**text)?)?;
            inner.raw_set("format", *format)?;
            Value::Table(tagged(lua, "verbatim_string", inner)?)
        }
        reply @ (Reply::Double(_)
        | Reply::LongDouble(_)
        | Reply::BigNumber(_)
        | Reply::Verbatim(..)) => Value::String(lua.create_string(bulk_text(reply))?),
        // One inside of another.
        reply @ Reply::ByProtocol(_) => to_lua(lua, reply, protocol)?,
    })
}

/// An error as `redis.pcall` returns it and `redis.call` raises it: the code first.
pub(super) fn error(lua: &Lua, text: &str) -> Result<Value> {
    let text = match text.split_once(' ') {
        Some((code, rest)) => format!("{code} {}", rest.trim_matches(['\r', '\n'])),
        None => format!("ERR {}", text.trim_matches(['\r', '\n'])),
    };
    Ok(Value::Table(tagged(lua, "err", text)?))
}

fn tagged(lua: &Lua, tag: &str, value: impl mlua::IntoLua) -> Result<Table> {
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set(tag, value)?;
    Ok(table)
}

fn array(lua: &Lua, items: &[Reply<'_>], protocol: Protocol) -> Result<Value> {
    let table = lua.create_table_with_capacity(items.len(), 0)?;
    for (index, item) in items.iter().enumerate() {
        table.raw_seti(index + 1, to_lua(lua, item, protocol)?)?;
    }
    Ok(Value::Table(table))
}

fn pairs_as_arrays(
    lua: &Lua,
    pairs: &[(Reply<'_>, Reply<'_>)],
    protocol: Protocol,
) -> Result<Value> {
    let table = lua.create_table_with_capacity(pairs.len(), 0)?;
    for (index, (first, second)) in pairs.iter().enumerate() {
        let pair = lua.create_table_with_capacity(2, 0)?;
        pair.raw_seti(1, to_lua(lua, first, protocol)?)?;
        pair.raw_seti(2, to_lua(lua, second, protocol)?)?;
        table.raw_seti(index + 1, pair)?;
    }
    Ok(Value::Table(table))
}

/// The text of a reply that RESP2 sends as a bulk string.
fn bulk_text(reply: &Reply<'_>) -> BytesMut {
    let mut bytes = BytesMut::new();
    reply.encode(Protocol::Resp2, &mut bytes);
    let start = bytes.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let _ = bytes.split_to(start);
    bytes.truncate(bytes.len().saturating_sub(2));
    bytes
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
