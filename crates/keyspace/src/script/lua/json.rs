//! `cjson`: JSON as Lua CJSON 2.1 reads and writes it, its settings included.
//!
//! Settings are reset after each run: no script changes them for the next one.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::convert::number_of;
use super::json_reader::Reader;
use super::number::general;
use super::{
    COPIED_BYTES_MAX, NativeError, NativeResult, bytes_argument, function, number_argument,
};

/// The deepest nesting that scripts can allow, and the default: each level takes stack here, and
/// references to Lua values.
const DEPTH_MAX: i64 = 1000;

/// What to do with numbers that JSON does not have: NaN and infinity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InvalidNumbers {
    Refuse,
    Write,
    Null,
}

/// The settings that scripts can change.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    sparse_convert: bool,
    sparse_ratio: i64,
    sparse_safe: i64,
    encode_depth: i64,
    pub(super) decode_depth: i64,
    precision: i64,
    keep_buffer: bool,
    encode_invalid: InvalidNumbers,
    pub(super) decode_invalid: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth: DEPTH_MAX,
            decode_depth: DEPTH_MAX,
            precision: 14,
            keep_buffer: true,
            encode_invalid: InvalidNumbers::Refuse,
            decode_invalid: true,
        }
    }
}

pub(super) type Shared = Rc<RefCell<Settings>>;

pub(super) fn library(lua: &Lua, settings: &Shared) -> Result<Table> {
    let table = lua.create_table()?;
    let add = |name: &'static str, run: fn(&Lua, &mut Settings, Args) -> NativeResult| {
        let settings = settings.clone();
        let run = move |lua: &Lua, values| {
            run(lua, &mut settings.borrow_mut(), Args { values, caller: name })
        };
        table.raw_set(name, function(lua, run)?)
    };
    add("encode", |lua, settings, args| {
        let value = args.only()?;
        let mut out = Vec::new();
        encode(settings, value, 0, &mut out)?;
        Ok(MultiValue::from_iter([Value::String(lua.create_string(&out)?)]))
    })?;
    add("decode", |lua, settings, args| {
        args.only()?;
        let text = bytes_argument(&args.values, 0, "decode")?;
        Ok(MultiValue::from_iter([Reader::new(lua, &text, settings).document()?]))
    })?;
    add("encode_sparse_array", |_, settings, args| {
        args.boolean(0, &mut settings.sparse_convert);
        args.integer(1, 0..=i64::from(i32::MAX), &mut settings.sparse_ratio)?;
        args.integer(2, 0..=i64::from(i32::MAX), &mut settings.sparse_safe)?;
        let Settings { sparse_convert, sparse_ratio, sparse_safe, .. } = *settings;
        let numbers = [sparse_ratio, sparse_safe].map(|number| Value::Number(number as f64));
        Ok(std::iter::once(Value::Boolean(sparse_convert)).chain(numbers).collect())
    })?;
    add("encode_max_depth", |_, settings, args| args.depth(&mut settings.encode_depth))?;
    add("decode_max_depth", |_, settings, args| args.depth(&mut settings.decode_depth))?;
    add("encode_number_precision", |_, settings, args| {
        args.integer(0, 1..=14, &mut settings.precision)?;
        Ok(MultiValue::from_iter([Value::Number(settings.precision as f64)]))
    })?;
    add("encode_keep_buffer", |_, settings, args| {
        args.boolean(0, &mut settings.keep_buffer);
        Ok(MultiValue::from_iter([Value::Boolean(settings.keep_buffer)]))
    })?;
    add("encode_invalid_numbers", |lua, settings, args| {
        settings.encode_invalid = match args.values.front() {
            Some(Value::Boolean(true)) => InvalidNumbers::Write,
            Some(Value::Boolean(false)) => InvalidNumbers::Refuse,
            Some(Value::String(word)) if *word.as_bytes() == *b"null" => InvalidNumbers::Null,
            Some(Value::String(word)) if *word.as_bytes() == *b"on" => InvalidNumbers::Write,
            Some(Value::String(word)) if *word.as_bytes() == *b"off" => InvalidNumbers::Refuse,
            _ => settings.encode_invalid,
        };
        Ok(MultiValue::from_iter([match settings.encode_invalid {
            InvalidNumbers::Refuse => Value::Boolean(false),
            InvalidNumbers::Write => Value::Boolean(true),
            InvalidNumbers::Null => Value::String(lua.create_string("null")?),
        }]))
    })?;
    add("decode_invalid_numbers", |_, settings, args| {
        args.boolean(0, &mut settings.decode_invalid);
        Ok(MultiValue::from_iter([Value::Boolean(settings.decode_invalid)]))
    })?;
    table.raw_set("null", Value::NULL)?;
    table.raw_set("_NAME", "cjson")?;
    table.raw_set("_VERSION", "2.1.0")?;
    // `new` makes another module, with its own settings.
    table.raw_set(
        "new",
        function(lua, |lua, _| {
            let fresh = Shared::default();
            Ok(MultiValue::from_iter([Value::Table(library(lua, &fresh)?)]))
        })?,
    )?;
    Ok(table)
}

/// The arguments of a call.
struct Args {
    values: MultiValue,
    /// The function's name.
    caller: &'static str,
}

impl Args {
    fn error(&self, why: &str) -> NativeError {
        NativeError::Text(format!("bad argument #1 to '{}' ({why})", self.caller))
    }

    fn only(&self) -> std::result::Result<&Value, NativeError> {
        match self.values.front() {
            Some(value) if self.values.len() == 1 => Ok(value),
            _ => Err(self.error("expected 1 argument")),
        }
    }

    fn boolean(&self, index: usize, setting: &mut bool) {
        match self.values.get(index) {
            Some(Value::Boolean(value)) => *setting = *value,
            Some(Value::String(word)) => *setting = *word.as_bytes() == *b"on",
            _ => {}
        }
    }

    fn integer(
        &self,
        index: usize,
        range: std::ops::RangeInclusive<i64>,
        setting: &mut i64,
    ) -> std::result::Result<(), NativeError> {
        if matches!(self.values.get(index), None | Some(Value::Nil)) {
            return Ok(());
        }
        let value = number_argument(&self.values, index, self.caller)? as i64;
        if !range.contains(&value) {
            let (min, max) = (range.start(), range.end());
            return Err(self.error(&format!("expected integer between {min} and {max}")));
        }
        *setting = value;
        Ok(())
    }

    fn depth(&self, setting: &mut i64) -> NativeResult {
        self.integer(0, 1..=i64::from(i32::MAX), setting)?;
        *setting = (*setting).min(DEPTH_MAX);
        Ok(MultiValue::from_iter([Value::Number(*setting as f64)]))
    }
}

fn refusal(value: &Value, why: &str) -> NativeError {
    NativeError::Text(format!("Cannot serialise {}: {why}", super::type_name(value)))
}

fn encode(
    settings: &Settings,
    value: &Value,
    depth: i64,
    out: &mut Vec<u8>,
) -> std::result::Result<(), NativeError> {
    if out.len() > COPIED_BYTES_MAX {
        return Err(refusal(value, "too long"));
    }
    match value {
        Value::Nil => out.extend_from_slice(b"null"),
        value if *value == Value::NULL => out.extend_from_slice(b"null"),
        Value::Boolean(value) => out.extend_from_slice(value.to_string().as_bytes()),
        Value::String(text) => encode_text(&text.as_bytes(), out)?,
        Value::Integer(_) | Value::Number(_) => encode_number(settings, value, out)?,
        Value::Table(table) => {
            let depth = depth + 1;
            if depth > settings.encode_depth {
                let why = format!("Cannot serialise, excessive nesting ({depth})");
                return Err(NativeError::Text(why));
            }
            match array_length(settings, table)? {
                Some(length) if length > 0 => {
                    for index in 1..=length {
                        out.push(if index == 1 { b'[' } else { b',' });
                        encode(settings, &table.raw_get(index)?, depth, out)?;
                    }
                    out.push(b']');
                }
                _ => encode_object(settings, table, depth, out)?,
            }
        }
        other => return Err(refusal(other, "type not supported")),
    }
    Ok(())
}

fn encode_object(
    settings: &Settings,
    table: &Table,
    depth: i64,
    out: &mut Vec<u8>,
) -> std::result::Result<(), NativeError> {
    out.push(b'{');
    let mut first = true;
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        if !std::mem::take(&mut first) {
            out.push(b',');
        }
        match &key {
            Value::String(text) => encode_text(&text.as_bytes(), out)?,
            Value::Integer(_) | Value::Number(_) => {
                out.push(b'"');
                encode_number(settings, &key, out)?;
                out.push(b'"');
            }
            other => return Err(refusal(other, "table key must be a number or string")),
        }
        out.push(b':');
        encode(settings, &value, depth, out)?;
    }
    out.push(b'}');
    Ok(())
}

/// The largest index, if the table is to be an array: all keys are indexes, and few are missing.
fn array_length(
    settings: &Settings,
    table: &Table,
) -> std::result::Result<Option<i64>, NativeError> {
    let (mut max, mut items) = (0_i64, 0_i64);
    for pair in table.pairs::<Value, Value>() {
        match number_of(&pair?.0) {
            Some(key) if key >= 1.0 && key.floor() == key => max = max.max(key as i64),
            _ => return Ok(None),
        }
        items += 1;
    }
    let sparse = settings.sparse_ratio > 0
        && max > items.saturating_mul(settings.sparse_ratio)
        && max > settings.sparse_safe;
    match sparse {
        true if settings.sparse_convert => Ok(None),
        true => Err(refusal(&Value::Table(table.clone()), "excessively sparse array")),
        false => Ok(Some(max)),
    }
}

fn encode_number(
    settings: &Settings,
    value: &Value,
    out: &mut Vec<u8>,
) -> std::result::Result<(), NativeError> {
    let number = number_of(value).expect("the caller checked the type");
    let text = match settings.encode_invalid {
        _ if number.is_finite() => general(number, settings.precision as usize),
        InvalidNumbers::Refuse => return Err(refusal(value, "must not be NaN or Inf")),
        InvalidNumbers::Write if number.is_nan() => "nan".into(),
        InvalidNumbers::Write => number.to_string(),
        InvalidNumbers::Null => "null".into(),
    };
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

fn encode_text(text: &[u8], out: &mut Vec<u8>) -> std::result::Result<(), NativeError> {
    out.push(b'"');
    for byte in text {
        if out.len() > COPIED_BYTES_MAX {
            return Err(NativeError::Text("Cannot serialise string: too long".into()));
        }
        match byte {
            b'"' | b'\\' | b'/' => out.extend_from_slice(&[b'\\', *byte]),
            0x08 => out.extend_from_slice(b"\\b"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\n' => out.extend_from_slice(b"\\n"),
            0x0C => out.extend_from_slice(b"\\f"),
            b'\r' => out.extend_from_slice(b"\\r"),
            0..0x20 | 0x7F => out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
            _ => out.push(*byte),
        }
    }
    out.push(b'"');
    Ok(())
}
