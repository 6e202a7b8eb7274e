//! `bit`: operations on the low 32 bits of numbers, as LuaJIT's BitOp has them.

use mlua::{Lua, MultiValue, Result, Table, Value};

use super::convert::number_of;
use super::{NativeError, NativeResult, argument_error, function};

/// 2^52 + 2^51: added to a number it leaves the low bits of the nearest integer in the mantissa.
const SHIFT: f64 = 6_755_399_441_055_744.0;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let table = lua.create_table()?;
    let one = |name: &'static str, run: fn(u32) -> u32| {
        table.raw_set(name, function(lua, move |_, args| signed(run(bits(&args, 0, name)?)))?)
    };
    one("tobit", |bits| bits)?;
    one("bnot", |bits| !bits)?;
    one("bswap", u32::swap_bytes)?;
    let many = |name: &'static str, run: fn(u32, u32) -> u32| {
        let all = function(lua, move |_, args| {
            let mut result = bits(&args, 0, name)?;
            for index in 1..args.len() {
                result = run(result, bits(&args, index, name)?);
            }
            signed(result)
        })?;
        table.raw_set(name, all)
    };
    many("band", |a, b| a & b)?;
    many("bor", |a, b| a | b)?;
    many("bxor", |a, b| a ^ b)?;
    let shift = |name: &'static str, run: fn(u32, u32) -> u32| {
        let by = function(lua, move |_, args| {
            signed(run(bits(&args, 0, name)?, bits(&args, 1, name)? & 31))
        })?;
        table.raw_set(name, by)
    };
    shift("lshift", |bits, by| bits << by)?;
    shift("rshift", |bits, by| bits >> by)?;
    shift("arshift", |bits, by| (bits.cast_signed() >> by).cast_unsigned())?;
    shift("rol", u32::rotate_left)?;
    shift("ror", u32::rotate_right)?;
    table.raw_set("tohex", function(lua, to_hex)?)?;
    Ok(table)
}

fn to_hex(lua: &Lua, args: MultiValue) -> NativeResult {
    let value = bits(&args, 0, "tohex")?;
    let digits = match args.len() {
        0 | 1 => 8,
        _ => bits(&args, 1, "tohex")?.cast_signed(),
    };
    let shown = format!("{value:08x}");
    // A negative count asks for upper case; there are never more than eight digits.
    let from = 8 - digits.unsigned_abs().min(8) as usize;
    let text = if digits < 0 { shown.to_uppercase() } else { shown };
    Ok(MultiValue::from_iter([Value::String(lua.create_string(&text[from..])?)]))
}

fn signed(bits: u32) -> NativeResult {
    Ok(MultiValue::from_iter([Value::Number(bits.cast_signed().into())]))
}

fn bits(args: &MultiValue, index: usize, name: &str) -> std::result::Result<u32, NativeError> {
    let value = args.get(index).unwrap_or(&Value::Nil);
    let number = match value {
        Value::String(text) => text.to_string_lossy().trim().parse().ok(),
        value => number_of(value),
    };
    let number = number.ok_or_else(|| argument_error(index, name, "number", value))?;
    Ok((number + SHIFT).to_bits() as u32)
}
