//! `struct`: numbers and strings as C lays them out, by a format such as `>I2s`.
//!
//! Every size in a format is limited, and every position is checked against the data.

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::convert::{number_of, to_integer};
use super::{
    COPIED_BYTES_MAX, NativeError, NativeResult, bytes_argument, function, number_argument,
};

/// Bytes of the longest integer, as in Redis.
const INTEGER_BYTES_MAX: usize = 32;

/// Values that one call may unpack: as many as Lua's stack holds. Each string takes one of the 8,000 references that
/// mlua can hold, of which the arguments may have 2,000.
const UNPACKED_MAX: usize = 8000;
const UNPACKED_STRINGS_MAX: usize = 5000;

/// The alignment of `!` without a number.
const ALIGNMENT: usize = 8;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("pack", function(lua, pack)?)?;
    table.raw_set("unpack", function(lua, unpack)?)?;
    table.raw_set("size", function(lua, size)?)?;
    Ok(table)
}

/// One part of a format.
#[derive(Clone, Copy)]
enum Item {
    Integer {
        signed: bool,
        bytes: usize,
    },
    Float,
    Double,
    Padding,
    /// A string of this length. 0: the whole string, or as long as the number before it says.
    Chars(usize),
    /// A string that ends with a zero byte.
    Text,
}

impl Item {
    /// Its size, or 0 if that depends on the data.
    fn bytes(self) -> usize {
        match self {
            Item::Integer { bytes, .. } | Item::Chars(bytes) => bytes,
            Item::Float => 4,
            Item::Double => 8,
            Item::Padding => 1,
            Item::Text => 0,
        }
    }
}

/// A format being read.
struct Format<'f> {
    rest: &'f [u8],
    big_endian: bool,
    alignment: usize,
    /// The function that reads it, for errors.
    caller: &'static str,
}

impl Format<'_> {
    fn new<'f>(format: &'f [u8], caller: &'static str) -> Format<'f> {
        // C strings end at a zero byte.
        let end = format.iter().position(|byte| *byte == 0).unwrap_or(format.len());
        Format {
            rest: &format[..end],
            big_endian: cfg!(target_endian = "big"),
            alignment: 1,
            caller,
        }
    }

    fn next(&mut self) -> std::result::Result<Option<Item>, NativeError> {
        while let Some((&option, rest)) = self.rest.split_first() {
            self.rest = rest;
            let integer = |bytes| Item::Integer { signed: option.is_ascii_lowercase(), bytes };
            return Ok(Some(match option {
                b'b' | b'B' => integer(1),
                b'h' | b'H' => integer(2),
                b'l' | b'L' => integer(8),
                b'T' => integer(8),
                b'i' | b'I' => {
                    let bytes = self.number(4)?;
                    if bytes > INTEGER_BYTES_MAX {
                        return Err(NativeError::Text(format!(
                            "integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}"
                        )));
                    }
                    integer(bytes)
                }
                b'f' => Item::Float,
                b'd' => Item::Double,
                b'x' => Item::Padding,
                b'c' => Item::Chars(self.number(1)?),
                b's' => Item::Text,
                b' ' => continue,
                b'>' | b'<' => {
                    self.big_endian = option == b'>';
                    continue;
                }
                b'!' => {
                    let alignment = self.number(ALIGNMENT)?;
                    if !alignment.is_power_of_two() {
                        let why = format!("alignment {alignment} is not a power of 2");
                        return Err(NativeError::Text(why));
                    }
                    self.alignment = alignment;
                    continue;
                }
                _ => {
                    let option = char::from(option);
                    let why = format!("(invalid format option '{option}')");
                    let why = format!("bad argument #1 to '{}' {why}", self.caller);
                    return Err(NativeError::Text(why));
                }
            }));
        }
        Ok(None)
    }

    /// Reads the digits that follow, or returns a default.
    fn number(&mut self, default: usize) -> std::result::Result<usize, NativeError> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        if digits == 0 {
            return Ok(default);
        }
        let number = std::str::from_utf8(number).ok().and_then(|text| text.parse::<i32>().ok());
        let number = number.and_then(|number| usize::try_from(number).ok());
        number.ok_or_else(|| NativeError::Text("integral size overflow".into()))
    }

    /// Padding before an item at `position`.
    fn padding(&self, item: Item, position: usize) -> usize {
        let bytes = item.bytes();
        if bytes == 0 || matches!(item, Item::Chars(_)) {
            return 0;
        }
        let bytes = bytes.min(self.alignment);
        // Sizes that are not powers of two give the same result as in C.
        (bytes - (position & (bytes - 1))) & (bytes - 1)
    }

    /// Converts little-endian bytes to the format's order, or back.
    fn in_byte_order<const N: usize>(&self, mut bytes: [u8; N]) -> [u8; N] {
        if self.big_endian {
            bytes.reverse();
        }
        bytes
    }
}

fn pack(lua: &Lua, args: MultiValue) -> NativeResult {
    let format = bytes_argument(&args, 0, "pack")?;
    let mut format = Format::new(&format, "pack");
    let mut out = Vec::new();
    let mut next = 1;
    while let Some(item) = format.next()? {
        out.resize(out.len() + format.padding(item, out.len()), 0);
        match item {
            Item::Padding => out.push(0),
            Item::Integer { bytes, .. } => {
                let number = number_argument(&args, next, "pack")?;
                put_integer(&mut out, number, bytes, format.big_endian);
            }
            Item::Float => {
                let number = number_argument(&args, next, "pack")? as f32;
                out.extend_from_slice(&format.in_byte_order(number.to_le_bytes()));
            }
            Item::Double => {
                let number = number_argument(&args, next, "pack")?;
                out.extend_from_slice(&format.in_byte_order(number.to_le_bytes()));
            }
            Item::Chars(_) | Item::Text => {
                let text = bytes_argument(&args, next, "pack")?;
                let wanted = if item.bytes() == 0 { text.len() } else { item.bytes() };
                let part = text.get(..wanted).ok_or_else(|| {
                    let index = next + 2;
                    NativeError::Text(format!("bad argument #{index} to 'pack' (string too short)"))
                })?;
                check_room(&out, part.len())?;
                out.extend_from_slice(part);
                if matches!(item, Item::Text) {
                    out.push(0);
                }
            }
        }
        next += usize::from(!matches!(item, Item::Padding));
        check_room(&out, 0)?;
    }
    Ok(MultiValue::from_iter([Value::String(lua.create_string(&out)?)]))
}

fn check_room(out: &[u8], more_bytes: usize) -> std::result::Result<(), NativeError> {
    if out.len() + more_bytes > COPIED_BYTES_MAX {
        return Err(NativeError::Text("the string is too long".into()));
    }
    Ok(())
}

fn put_integer(out: &mut Vec<u8>, number: f64, bytes: usize, big_endian: bool) {
    // C converts numbers above the signed range as unsigned ones.
    let value = if number < 0.0 { to_integer(number).cast_unsigned() } else { number as u64 };
    let start = out.len();
    let mut rest = value;
    for _ in 0..bytes {
        out.push(rest as u8);
        rest >>= 8;
    }
    if big_endian {
        out[start..].reverse();
    }
}

fn unpack(lua: &Lua, args: MultiValue) -> NativeResult {
    let format = bytes_argument(&args, 0, "unpack")?;
    let data = bytes_argument(&args, 1, "unpack")?;
    let mut format = Format::new(&format, "unpack");
    let start = match args.get(2) {
        None | Some(Value::Nil) => 1.0,
        Some(_) => number_argument(&args, 2, "unpack")?,
    };
    if to_integer(start) <= 0 {
        let why = "bad argument #3 to 'unpack' (offset must be 1 or greater)";
        return Err(NativeError::Text(why.into()));
    }
    let mut position = to_integer(start) as usize - 1;
    let (mut results, mut strings): (Vec<Value>, usize) = (Vec::new(), 0);
    let too_short =
        || NativeError::Text("bad argument #2 to 'unpack' (data string too short)".into());
    let part = |from: usize, bytes: usize| {
        from.checked_add(bytes).and_then(|end| data.get(from..end)).ok_or_else(too_short)
    };
    while let Some(item) = format.next()? {
        position = position.checked_add(format.padding(item, position)).ok_or_else(too_short)?;
        let bytes = part(position, item.bytes())?;
        position += bytes.len();
        let result = match item {
            Item::Padding => continue,
            Item::Integer { signed, .. } => integer(bytes, signed, format.big_endian),
            Item::Float => {
                let bytes = format.in_byte_order(*bytes.first_chunk().ok_or_else(too_short)?);
                Value::Number(f32::from_le_bytes(bytes).into())
            }
            Item::Double => {
                let bytes = format.in_byte_order(*bytes.first_chunk().ok_or_else(too_short)?);
                Value::Number(f64::from_le_bytes(bytes))
            }
            Item::Chars(0) => {
                let size = results.pop().as_ref().and_then(number_of);
                let size = size
                    .ok_or_else(|| NativeError::Text("format 'c0' needs a previous size".into()))?;
                let size = usize::try_from(to_integer(size)).map_err(|_| too_short())?;
                let bytes = part(position, size)?;
                position += size;
                Value::String(lua.create_string(bytes)?)
            }
            Item::Chars(_) => Value::String(lua.create_string(bytes)?),
            Item::Text => {
                let rest = data.get(position..).ok_or_else(too_short)?;
                let end = rest.iter().position(|byte| *byte == 0);
                let end =
                    end.ok_or_else(|| NativeError::Text("unfinished string in data".into()))?;
                position += end + 1;
                Value::String(lua.create_string(&rest[..end])?)
            }
        };
        strings += usize::from(result.is_string());
        if results.len() == UNPACKED_MAX || strings > UNPACKED_STRINGS_MAX {
            return Err(NativeError::Text("too many results to unpack".into()));
        }
        results.push(result);
    }
    results.push(Value::Number((position + 1) as f64));
    Ok(MultiValue::from_vec(results))
}

fn integer(bytes: &[u8], signed: bool, big_endian: bool) -> Value {
    let add = |value: u64, byte: &u8| value << 8 | u64::from(*byte);
    let value = match big_endian {
        true => bytes.iter().fold(0, add),
        false => bytes.iter().rev().fold(0, add),
    };
    if !signed {
        return Value::Number(value as f64);
    }
    // Extends the sign. Of longer integers, the last 64 bits count.
    let unused = 64 - 8 * bytes.len().clamp(1, 8) as u32;
    Value::Number((value << unused).cast_signed().wrapping_shr(unused) as f64)
}

fn size(_: &Lua, args: MultiValue) -> NativeResult {
    let format = bytes_argument(&args, 0, "size")?;
    let mut format = Format::new(&format, "size");
    let mut position: usize = 0;
    while let Some(item) = format.next()? {
        let unknown = match item {
            Item::Text => Some("option 's' has no fixed size"),
            Item::Chars(0) => Some("option 'c0' has no fixed size"),
            _ => None,
        };
        if let Some(why) = unknown {
            return Err(NativeError::Text(format!("bad argument #1 to 'size' ({why})")));
        }
        position = position.saturating_add(format.padding(item, position) + item.bytes());
    }
    Ok(MultiValue::from_iter([Value::Number(position as f64)]))
}
