//! Skips values in files that cannot be loaded, so that the keys after them can be. Only follows
//! the lengths, and checks nothing.

use super::hash_template::{Templates, skip_fields};
use super::module::{CHARACTERS, part};
use super::reader::Reader;
use super::{Dialect, kind};
use crate::wire::Fault;

const TIME_BYTES: u64 = 8;

/// Skips a value of this type. Returns the name of the module if it is a module's.
pub(super) fn value(
    kind: u8,
    dialect: Dialect,
    templates: &Templates,
    reader: &mut Reader<'_>,
) -> Result<Option<String>, Fault> {
    match kind {
        kind::STRING
        | kind::HASH_ZIPMAP
        | kind::LIST_ZIPLIST
        | kind::SET_INTSET
        | kind::ZSET_ZIPLIST
        | kind::HASH_ZIPLIST
        | kind::HASH_LISTPACK
        | kind::ZSET_LISTPACK
        | kind::SET_LISTPACK => drop(reader.string()?),
        kind::LIST | kind::SET | kind::LIST_QUICKLIST => each(reader, |reader| {
            reader.string()?;
            Ok(())
        })?,
        kind::HASH => each(reader, |reader| {
            reader.string()?;
            reader.string()?;
            Ok(())
        })?,
        kind::ZSET => each(reader, |reader| {
            reader.string()?;
            // The length of the score's text; the highest three are special scores.
            let length = reader.byte()?;
            reader.bytes(if length < 253 { length.into() } else { 0 })?;
            Ok(())
        })?,
        kind::ZSET_2 => each(reader, |reader| {
            reader.string()?;
            reader.bytes(8)?;
            Ok(())
        })?,
        kind::LIST_QUICKLIST_2 => each(reader, |reader| {
            reader.length()?;
            reader.string()?;
            Ok(())
        })?,
        kind::STREAM_LISTPACKS
        | kind::STREAM_LISTPACKS_2
        | kind::STREAM_LISTPACKS_3
        | kind::STREAM_LISTPACKS_4
        | kind::STREAM_LISTPACKS_5 => {
            stream(kind, reader)?;
        }
        kind::MODULE => {
            let id = reader.length()?;
            module_data(reader)?;
            return Ok(Some(module_name(id)));
        }
        _ => newer(kind, dialect, templates, reader)?,
    }
    Ok(None)
}

/// Skips a value of a type that came with Redis 7.4, Valkey 9.0 or later.
fn newer(
    kind: u8,
    dialect: Dialect,
    templates: &Templates,
    reader: &mut Reader<'_>,
) -> Result<(), Fault> {
    match kind {
        kind::VALKEY_HASH_EXPIRIES | kind::VALKEY_HASH_PATHS if dialect == Dialect::Valkey => {
            valkey_hash(kind, reader)?;
        }
        kind::HASH_LISTPACK_EXPIRIES_PREVIEW | kind::HASH_TEMPLATE_LISTPACK_REF => {
            reader.string()?;
        }
        kind::HASH_EXPIRIES => {
            reader.bytes(TIME_BYTES)?;
            hash_with_expiries(reader)?;
        }
        kind::HASH_EXPIRIES_PREVIEW => hash_with_expiries(reader)?,
        kind::HASH_TEMPLATE_LISTPACK | kind::HASH_TEMPLATE_FIELDS => {
            skip_fields(kind, reader)?;
        }
        kind::HASH_TEMPLATE_FIELDS_REF => templates.skip(reader)?,
        kind::HASH_LISTPACK_EXPIRIES | kind::SET_LISTPACK_EXPIRIES => {
            reader.bytes(TIME_BYTES)?;
            reader.string()?;
        }
        kind::SET_EXPIRIES => {
            reader.bytes(TIME_BYTES)?;
            each(reader, |reader| {
                reader.length()?;
                reader.string()?;
                Ok(())
            })?;
        }
        kind::ARRAY => array(reader)?,
        kind::BITMAP => drop((reader.length()?, reader.string()?)),
        kind::RATE_LIMIT => drop(reader.length()?),
        _ => return Err("the type of its value is unknown"),
    }
    Ok(())
}

fn each<'p>(
    reader: &mut Reader<'p>,
    mut skip: impl FnMut(&mut Reader<'p>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    for _ in 0..reader.count()? {
        skip(reader)?;
    }
    Ok(())
}

fn hash_with_expiries(reader: &mut Reader<'_>) -> Result<(), Fault> {
    each(reader, |reader| {
        reader.length()?;
        reader.string()?;
        reader.string()?;
        Ok(())
    })
}

/// Valkey's hashes with fields that expire, or with fields at paths.
fn valkey_hash(kind: u8, reader: &mut Reader<'_>) -> Result<(), Fault> {
    each(reader, |reader| {
        reader.string()?;
        if kind == kind::VALKEY_HASH_PATHS {
            return each(reader, |reader| {
                reader.string()?;
                reader.string()?;
                Ok(())
            });
        }
        reader.string()?;
        reader.bytes(TIME_BYTES).map(drop)
    })
}

fn array(reader: &mut Reader<'_>) -> Result<(), Fault> {
    let count = reader.count()?;
    if reader.length()? == 1 {
        reader.length()?;
    }
    for _ in 0..count {
        reader.length()?;
        match reader.length()? {
            // Text, long or short.
            0 | 3 => drop(reader.string()?),
            // An integer, or a double.
            1 | 2 => drop(reader.bytes(8)?),
            _ => return Err("the type of an array's element is unknown"),
        }
    }
    Ok(())
}

/// Skips numbers that are stored like lengths.
fn numbers(reader: &mut Reader<'_>, count: usize) -> Result<(), Fault> {
    (0..count).try_for_each(|_| reader.length().map(drop))
}

fn stream(kind: u8, reader: &mut Reader<'_>) -> Result<(), Fault> {
    const ID_BYTES: u64 = 16;
    let is_first = kind == kind::STREAM_LISTPACKS;
    each(reader, |reader| {
        reader.string()?;
        reader.string()?;
        Ok(())
    })?;
    // The length and the last id; then the first id, the last deleted one, and the entries added.
    numbers(reader, if is_first { 3 } else { 8 })?;
    each(reader, |reader| {
        reader.string()?;
        // The last id, and the entries read.
        numbers(reader, if is_first { 2 } else { 3 })?;
        each(reader, |reader| {
            reader.bytes(ID_BYTES + TIME_BYTES)?;
            numbers(reader, 1)
        })?;
        each(reader, |reader| {
            reader.string()?;
            let times = if kind >= kind::STREAM_LISTPACKS_3 { 2 } else { 1 };
            reader.bytes(times * TIME_BYTES)?;
            each(reader, |reader| reader.bytes(ID_BYTES).map(drop))
        })?;
        if kind >= kind::STREAM_LISTPACKS_5 {
            each(reader, |reader| reader.bytes(ID_BYTES).map(drop))?;
        }
        Ok(())
    })?;
    if kind >= kind::STREAM_LISTPACKS_4 {
        // The settings, then the messages of each producer, then the counts.
        numbers(reader, 2)?;
        each(reader, |reader| {
            reader.string()?;
            each(reader, |reader| {
                reader.string()?;
                numbers(reader, 2)
            })
        })?;
        numbers(reader, 2)?;
    }
    Ok(())
}

/// Skips a module's data, after its id.
pub(super) fn module_data(reader: &mut Reader<'_>) -> Result<(), Fault> {
    loop {
        match reader.length()? {
            part::END => return Ok(()),
            part::SIGNED | part::UNSIGNED => drop(reader.length()?),
            part::FLOAT => drop(reader.bytes(4)?),
            part::DOUBLE => drop(reader.bytes(8)?),
            part::STRING => drop(reader.string()?),
            _ => return Err("the data of a module is damaged"),
        }
    }
}

/// The name in a module's id: nine characters of six bits, above ten bits for a version.
pub(super) fn module_name(id: u64) -> String {
    name(id >> 10, 9)
}

/// The name in the id of a module's metadata: four characters, above eight bits.
pub(super) fn metadata_name(id: u32) -> String {
    name((id >> 8).into(), 4)
}

fn name(bits: u64, characters: u32) -> String {
    let character = |at: u32| char::from(CHARACTERS[(bits >> (6 * at) & 63) as usize]);
    (0..characters).rev().map(character).collect()
}
