//! `cmsgpack`: MessagePack as Redis' library reads and writes it.

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::convert::{number_of, to_integer};
use super::{
    COPIED_BYTES_MAX, NativeError, NativeResult, bytes_argument, function, number_argument,
};

/// How deep tables are encoded; tables below that become nil.
const ENCODE_DEPTH: usize = 16;

/// How deep input may be nested: as in JSON, and for the same reason.
const DECODE_DEPTH_MAX: usize = 1000;

/// How many values one call decodes, since it returns each as a result of its own.
const UNPACKED_MAX: usize = 2000;

type PackResult<T> = std::result::Result<T, NativeError>;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("pack", function(lua, pack)?)?;
    table.raw_set("unpack", function(lua, |lua, args| unpack(lua, &args, None))?)?;
    table.raw_set(
        "unpack_one",
        function(lua, |lua, args| {
            let offset = optional(&args, 1, "unpack_one")?;
            unpack(lua, &args, Some((1, offset)))
        })?,
    )?;
    table.raw_set(
        "unpack_limit",
        function(lua, |lua, args| {
            let limit = to_integer(number_argument(&args, 1, "unpack_limit")?);
            let offset = optional(&args, 2, "unpack_limit")?;
            unpack(lua, &args, Some((limit, offset)))
        })?,
    )?;
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(table)
}

fn optional(args: &MultiValue, index: usize, name: &str) -> PackResult<i64> {
    match args.get(index) {
        None | Some(Value::Nil) => Ok(0),
        Some(_) => Ok(to_integer(number_argument(args, index, name)?)),
    }
}

fn pack(lua: &Lua, args: MultiValue) -> NativeResult {
    if args.is_empty() {
        let why = "bad argument #0 to 'pack' (MessagePack pack needs input.)";
        return Err(NativeError::Text(why.into()));
    }
    let mut out = Vec::new();
    args.iter().try_for_each(|value| encode(value, 0, &mut out))?;
    Ok(MultiValue::from_iter([Value::String(lua.create_string(&out)?)]))
}

fn encode(value: &Value, depth: usize, out: &mut Vec<u8>) -> PackResult<()> {
    let text_bytes = if let Value::String(text) = value { text.as_bytes().len() } else { 0 };
    if out.len() + text_bytes > COPIED_BYTES_MAX {
        return Err(NativeError::Text("the packed values are too long".into()));
    }
    match value {
        Value::String(text) => {
            let text = text.as_bytes();
            match text.len() {
                0..32 => out.push(0xA0 | text.len() as u8),
                length => put_length(out, [Some(0xD9), Some(0xDA), Some(0xDB)], length),
            }
            out.extend_from_slice(&text);
        }
        Value::Boolean(value) => out.push(0xC2 | u8::from(*value)),
        Value::Integer(_) | Value::Number(_) => {
            encode_number(number_of(value).expect("it is a number"), out);
        }
        Value::Table(table) if depth < ENCODE_DEPTH => encode_table(table, depth + 1, out)?,
        _ => out.push(0xC0),
    }
    Ok(())
}

/// Appends a length of 8, 16 or 32 bits, after the marker for that size.
fn put_length(out: &mut Vec<u8>, markers: [Option<u8>; 3], length: usize) {
    match (markers, length) {
        ([Some(marker), ..], 0..=0xFF) => out.extend_from_slice(&[marker, length as u8]),
        ([_, Some(marker), _], 0..=0xFFFF) => {
            out.push(marker);
            out.extend_from_slice(&(length as u16).to_be_bytes());
        }
        ([.., marker], _) => {
            out.push(marker.expect("there is one for 32 bits"));
            out.extend_from_slice(&(length as u32).to_be_bytes());
        }
    }
}

fn encode_number(number: f64, out: &mut Vec<u8>) {
    let integer = to_integer(number);
    if integer as f64 != number || number.abs() >= 9_223_372_036_854_775_808.0 {
        let short = number as f32;
        if f64::from(short) == number {
            out.push(0xCA);
            out.extend_from_slice(&short.to_be_bytes());
        } else {
            out.push(0xCB);
            out.extend_from_slice(&number.to_be_bytes());
        }
        return;
    }
    let (marker, bytes) = match integer {
        -32..=127 => return out.push(integer as u8),
        128..=0xFF => (0xCC, 1),
        0x100..=0xFFFF => (0xCD, 2),
        0x1_0000..=0xFFFF_FFFF => (0xCE, 4),
        0x1_0000_0000.. => (0xCF, 8),
        -0x80..=-33 => (0xD0, 1),
        -0x8000..=-0x81 => (0xD1, 2),
        -0x8000_0000..=-0x8001 => (0xD2, 4),
        ..=-0x8000_0001 => (0xD3, 8),
    };
    out.push(marker);
    out.extend_from_slice(&integer.to_be_bytes()[8 - bytes..]);
}

fn encode_table(table: &Table, depth: usize, out: &mut Vec<u8>) -> PackResult<()> {
    let (mut count, mut max, mut is_array) = (0_usize, 0.0_f64, true);
    for pair in table.pairs::<Value, Value>() {
        match number_of(&pair?.0) {
            Some(key) if key > 0.0 && key.floor() == key && key <= f64::from(i32::MAX) => {
                max = max.max(key);
            }
            _ => is_array = false,
        }
        count += 1;
    }
    if is_array && max == count as f64 {
        match count {
            0..=15 => out.push(0x90 | count as u8),
            _ => put_length(out, [None, Some(0xDC), Some(0xDD)], count),
        }
        return (1..=count).try_for_each(|index| encode(&table.raw_get(index)?, depth, out));
    }
    match count {
        0..=15 => out.push(0x80 | count as u8),
        _ => put_length(out, [None, Some(0xDE), Some(0xDF)], count),
    }
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        encode(&key, depth, out)?;
        encode(&value, depth, out)?;
    }
    Ok(())
}

/// Decodes all values. With `part`, which is a limit and an offset, it decodes only these, and
/// returns the offset of the next value first.
fn unpack(lua: &Lua, args: &MultiValue, part: Option<(i64, i64)>) -> NativeResult {
    let text = bytes_argument(args, 0, "unpack")?;
    let (limit, offset) = part.unwrap_or((i64::MAX, 0));
    let start = usize::try_from(offset).ok().filter(|_| limit >= 0).ok_or_else(|| {
        let length = text.len();
        let why =
            format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        NativeError::Text(why)
    })?;
    let rest = text.get(start..).ok_or_else(|| {
        let length = text.len();
        NativeError::Text(format!("Start offset {offset} greater than input length {length}."))
    })?;
    // A limit and an offset of 0 mean all values, in each of the functions.
    let (limit, part) = if (limit, offset) == (0, 0) { (i64::MAX, None) } else { (limit, part) };
    let mut reader = Reader { lua, rest };
    let mut values = Vec::new();
    while !reader.rest.is_empty() && (values.len() as i64) < limit {
        if values.len() == UNPACKED_MAX {
            let why = "too many return values at once; use unpack_one or unpack_limit instead.";
            return Err(NativeError::Text(why.into()));
        }
        values.push(reader.value(0)?);
    }
    if part.is_some() {
        let next =
            if reader.rest.is_empty() { -1 } else { (text.len() - reader.rest.len()) as i64 };
        values.insert(0, Value::Number(next as f64));
    }
    Ok(MultiValue::from_vec(values))
}

struct Reader<'t> {
    lua: &'t Lua,
    rest: &'t [u8],
}

impl<'t> Reader<'t> {
    fn value(&mut self, depth: usize) -> PackResult<Value> {
        let [marker] = self.array()?;
        let number = |number: f64| Ok(Value::Number(number));
        match marker {
            0x00..=0x7F => number(marker.into()),
            0x80..=0x8F => self.map(usize::from(marker & 0xF), depth),
            0x90..=0x9F => self.list(usize::from(marker & 0xF), depth),
            0xA0..=0xBF => self.text(usize::from(marker & 0x1F)),
            0xC0 => Ok(Value::Nil),
            0xC2 | 0xC3 => Ok(Value::Boolean(marker == 0xC3)),
            0xCA => number(f32::from_be_bytes(self.array()?).into()),
            0xCB => number(f64::from_be_bytes(self.array()?)),
            0xCC => number(u8::from_be_bytes(self.array()?).into()),
            0xCD => number(u16::from_be_bytes(self.array()?).into()),
            0xCE => number(u32::from_be_bytes(self.array()?).into()),
            0xCF => number(u64::from_be_bytes(self.array()?) as f64),
            0xD0 => number(i8::from_be_bytes(self.array()?).into()),
            0xD1 => number(i16::from_be_bytes(self.array()?).into()),
            0xD2 => number(i32::from_be_bytes(self.array()?).into()),
            0xD3 => number(i64::from_be_bytes(self.array()?) as f64),
            0xD9 => {
                let length = u8::from_be_bytes(self.array()?);
                self.text(length.into())
            }
            0xDA | 0xDC | 0xDE => {
                let length = u16::from_be_bytes(self.array()?);
                self.sized(marker, length.into(), depth)
            }
            0xDB | 0xDD | 0xDF => {
                let length = u32::from_be_bytes(self.array()?);
                self.sized(marker, length as usize, depth)
            }
            0xE0..=0xFF => number(marker.cast_signed().into()),
            _ => Err(NativeError::Text("Bad data format in input.".into())),
        }
    }

    fn sized(&mut self, marker: u8, length: usize, depth: usize) -> PackResult<Value> {
        match marker {
            0xDA | 0xDB => self.text(length),
            0xDC | 0xDD => self.list(length, depth),
            _ => self.map(length, depth),
        }
    }

    fn array<const N: usize>(&mut self) -> PackResult<[u8; N]> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(missing_bytes)?;
        self.rest = rest;
        Ok(*array)
    }

    fn text(&mut self, length: usize) -> PackResult<Value> {
        let (text, rest) = self.rest.split_at_checked(length).ok_or_else(missing_bytes)?;
        self.rest = rest;
        Ok(Value::String(self.lua.create_string(text)?))
    }

    /// Each element needs at least one byte, so an inflated length fails at the end of the input.
    fn list(&mut self, length: usize, depth: usize) -> PackResult<Value> {
        let table = self.table(depth)?;
        for index in 1..=length {
            table.raw_seti(index, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, length: usize, depth: usize) -> PackResult<Value> {
        let table = self.table(depth)?;
        for _ in 0..length {
            let (key, value) = (self.value(depth + 1)?, self.value(depth + 1)?);
            match key {
                Value::Nil => return Err(NativeError::Text("table index is nil".into())),
                Value::Number(number) if number.is_nan() => {
                    return Err(NativeError::Text("table index is NaN".into()));
                }
                key => table.raw_set(key, value)?,
            }
        }
        Ok(Value::Table(table))
    }

    fn table(&self, depth: usize) -> PackResult<Table> {
        if depth >= DECODE_DEPTH_MAX {
            return Err(NativeError::Text("too many nested data structures".into()));
        }
        Ok(self.lua.create_table()?)
    }
}

fn missing_bytes() -> NativeError {
    NativeError::Text("Missing bytes in input.".into())
}
