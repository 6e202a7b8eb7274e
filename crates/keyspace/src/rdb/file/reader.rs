//! Reads a file record by record.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use search::Definitions;

use super::super::functions::LIBRARY;
use super::super::hash_template::Templates;
use super::super::module::Parts;
use super::super::reader::Reader;
use super::super::{
    Dialect, EMPTY, Loaded, dump_loaded, indexes, kind, skip, stream, value, with_footer,
};
use super::{FileFault, HEADER_BYTES, Header, INDEXES_FIELD, ReadFault, name_of, opcode};
use crate::budget::BYTES_MAX;
use crate::limits::Limits;
use crate::object::Data;
use crate::slot::slot_of;
use crate::wire::Fault;

/// A record of a file.
#[derive(Debug, PartialEq, Eq)]
pub enum Record<'b> {
    /// A key.
    Key {
        /// Its database.
        database: u64,
        /// Its name.
        key: Cow<'b, [u8]>,
        /// When it expires, in Unix milliseconds.
        expires_at_ms: Option<u64>,
        /// Its value, as RESTORE takes it.
        payload: Vec<u8>,
    },
    /// The text of a library of functions.
    Library(Cow<'b, [u8]>),
    /// The definitions of search indexes.
    Indexes(Definitions),
    /// Something that cannot be loaded. The file continues after it.
    Skipped {
        /// What it is: `key "name" of database 0`.
        what: String,
        /// Why it cannot be loaded.
        why: String,
        /// Its database and name, if it is a key.
        key: Option<(u64, Vec<u8>)>,
    },
    /// The end of the file.
    End,
}

/// Reads a file record by record.
///
/// Invariant: a record that was read again, because bytes had been missing, leaves the same state.
#[derive(Default)]
pub struct RdbReader {
    header: Option<Header>,
    /// Whether the first record was read, which begins with the header.
    begun: bool,
    database: u64,
    /// What the last record was returned without, and why.
    left_out: Vec<(String, String)>,
    templates: Templates,
    /// Slots whose keys were not complete.
    imported: Vec<RangeInclusive<u64>>,
}

impl RdbReader {
    /// The record at the start of `bytes`, and its length; `None` if `bytes` is too short for it.
    pub fn next<'b>(&mut self, bytes: &'b [u8]) -> Result<Option<(usize, Record<'b>)>, ReadFault> {
        if let Some((what, why)) = self.left_out.pop() {
            return Ok(Some((0, Record::Skipped { what, why, key: None })));
        }
        let mut reader = Reader::new(bytes);
        match self.record(&mut reader) {
            Err(_) if reader.lacks_bytes() => Ok(None),
            Err(fault) => Err(match self.newer_version() {
                Some(version) => format!("{fault} (in version {version} of the format)").into(),
                None => fault,
            }),
            Ok(record) => Ok(Some((bytes.len() - reader.left(), record))),
        }
    }

    /// The version of the file's format if it is higher than all that are known. Such a file can be
    /// read as long as all of its records are known.
    pub fn newer_version(&self) -> Option<u16> {
        self.header.filter(|header| header.is_newer()).map(|header| header.version)
    }

    fn record<'b>(&mut self, reader: &mut Reader<'b>) -> Result<Record<'b>, ReadFault> {
        if !self.begun {
            self.header = Header::parse(reader.bytes(HEADER_BYTES as u64)?);
        }
        let dialect = self.header.ok_or("not an RDB file")?.dialect;
        let (mut database, mut expires_at_ms, mut metadata) = (self.database, None, None);
        let record = loop {
            match (reader.byte()?, dialect) {
                (opcode::FIELD, _) => {
                    if let (INDEXES_FIELD, bytes) = (&*reader.string()?, reader.string()?) {
                        break Record::Indexes(Definitions::decode(&bytes).ok_or(DAMAGED_INDEXES)?);
                    }
                }
                (opcode::SIZES, _) => drop((reader.length()?, reader.length()?)),
                (opcode::SLOT, _) => drop((reader.length()?, reader.length()?, reader.length()?)),
                (opcode::DATABASE, _) => database = reader.length()?,
                (opcode::IDLE, _) => drop(reader.length()?),
                (opcode::FREQUENCY, _) => drop(reader.byte()?),
                (opcode::NEVER_EVICTED, Dialect::Redis) => {}
                (opcode::EXPIRES_MS, _) => {
                    expires_at_ms = Some(u64::from_le_bytes(reader.array()?));
                }
                (opcode::EXPIRES_SECONDS, _) => {
                    let seconds = u32::from_le_bytes(reader.array()?);
                    expires_at_ms = Some(u64::from(seconds) * 1000);
                }
                (opcode::MODULE, _) => {
                    if let Some(record) = self.module_data(reader)? {
                        break record;
                    }
                }
                (opcode::OLD_LIBRARY, _) => break old_library(reader)?,
                (LIBRARY, _) => break Record::Library(reader.string()?),
                (opcode::HASH_TEMPLATE, Dialect::Redis) => self.templates.read(reader)?,
                (opcode::KEY_METADATA, Dialect::Redis) => metadata = Some(key_metadata(reader)?),
                (opcode::VALKEY_WRITE, Dialect::Valkey) => return Err(WRITE_WHILE_SAVED.into()),
                (opcode::VALKEY_IMPORT, Dialect::Valkey) => break self.import(reader)?,
                (opcode::END, _) => break Record::End,
                (kind, _) => {
                    let key = reader.string()?;
                    let found = self.key(kind, dialect, (database, key), expires_at_ms, reader)?;
                    if let Some(record) = found {
                        break record;
                    }
                    (expires_at_ms, metadata) = (None, None);
                }
            }
        };
        if let (Record::Key { key, .. }, Some(names)) = (&record, metadata) {
            self.left_out.push((
                format!("metadata {names} of {}", name_of(key, database)),
                NO_MODULES.into(),
            ));
        }
        (self.begun, self.database) = (true, database);
        Ok(record)
    }

    /// A key, of which type and name were read. `None` if there is nothing to load.
    fn key<'b>(
        &self,
        kind: u8,
        dialect: Dialect,
        (database, key): (u64, Cow<'b, [u8]>),
        expires_at_ms: Option<u64>,
        reader: &mut Reader<'b>,
    ) -> Result<Option<Record<'b>>, ReadFault> {
        let start = reader.clone();
        let slot = u64::from(slot_of(&key));
        let is_incomplete = self.imported.iter().any(|slots| slots.contains(&slot));
        match payload(kind, dialect, &self.templates, reader) {
            Err(fault) if reader.lacks_bytes() => Err(fault.into()),
            Err(EMPTY) => Ok(None),
            Ok(_) if is_incomplete => Ok(None),
            Ok(payload) => Ok(Some(Record::Key { database, key, expires_at_ms, payload })),
            Err(fault) => {
                *reader = start;
                skipped(
                    (kind, dialect),
                    &self.templates,
                    reader,
                    (database, key.into_owned()),
                    fault,
                )
                .map(Some)
            }
        }
    }

    /// What a module stores beside the keys. `None`: it is the query engine's, and empty.
    fn module_data(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<Option<Record<'static>>, ReadFault> {
        let id = reader.length()?;
        let (name, mut start) = (skip::module_name(id), reader.clone());
        skip::module_data(reader)?;
        let mut parts = Parts(&mut start);
        // The first number says whether it was stored before or after the keys.
        let count = parts.unsigned().and_then(|_| match Parts(&mut parts.0.clone()).end() {
            Ok(()) => Ok(0),
            Err(_) => parts.unsigned(),
        });
        let (what, why) = match (&name[..], count) {
            (indexes::INDEXES | indexes::DICTIONARIES, Ok(0)) => return Ok(None),
            (indexes::INDEXES, Ok(count)) => match indexes::read(&mut parts, id & 0x3FF, count) {
                Ok(found) => {
                    self.left_out = found.left_out;
                    return Ok(Some(Record::Indexes(found.definitions)));
                }
                Err(why) => (format!("{count} search indexes"), why),
            },
            (indexes::DICTIONARIES, _) => {
                ("the dictionaries of FT.DICTADD".into(), "they are not supported")
            }
            _ => (format!("data of the module {name}"), NO_MODULES),
        };
        Ok(Some(Record::Skipped { what, why: why.into(), key: None }))
    }

    /// Slots that another node was moving to this one. It still owned them, so its file has their
    /// keys.
    fn import(&mut self, reader: &mut Reader<'_>) -> Result<Record<'static>, ReadFault> {
        reader.string()?;
        let mut names = Vec::new();
        for _ in 0..reader.count()? {
            let slots = reader.length()?..=reader.length()?;
            names.push(format!("{}-{}", slots.start(), slots.end()));
            if !self.imported.contains(&slots) {
                self.imported.push(slots);
            }
        }
        let what = format!("keys of the slots {}", names.join(", "));
        let why = "they had not all arrived: the node that owned these slots has them".into();
        Ok(Record::Skipped { what, why, key: None })
    }
}

const DAMAGED_INDEXES: FileFault = "the definitions of indexes are damaged, or of a newer version";
const NO_MODULES: FileFault = "modules are not supported";
const WRITE_WHILE_SAVED: FileFault = "it has writes that were made while it was saved, as Valkey \
    stores them on a replica: let the server save it again with SAVE";

/// A value as RESTORE takes it, also in clusters with older nodes if they know its type.
fn payload(
    kind: u8,
    dialect: Dialect,
    templates: &Templates,
    reader: &mut Reader<'_>,
) -> Result<Vec<u8>, Fault> {
    let (start, spent_before) = (reader.rest(), reader.spent_bytes());
    let limits = Limits::default();
    let (loaded, is_usable) = match kind {
        kind::STREAM_LISTPACKS | kind::STREAM_LISTPACKS_2 | kind::STREAM_LISTPACKS_3 => {
            let (stream, is_right) = stream::read_any(kind, reader)?;
            (Loaded::Object(stream.into_object()), is_right)
        }
        kind::HASH_TEMPLATE_LISTPACK_REF | kind::HASH_TEMPLATE_FIELDS_REF => {
            (Loaded::Object(templates.hash(kind, reader, &limits)?.into_object()), false)
        }
        _ => {
            (value(kind, dialect, reader, &limits)?, kind::is_common(kind) || kind == kind::MODULE)
        }
    };
    // RESTORE refuses what is compressed too well, and takes the same value without compression.
    if !is_usable || reader.spent_bytes() - spent_before > BYTES_MAX {
        return Ok(dump_loaded(&loaded));
    }
    let body = &start[..start.len() - reader.left()];
    Ok(with_footer([&[kind][..], body].concat()))
}

/// Skips a value that cannot be loaded because of `fault`.
fn skipped(
    (kind, dialect): (u8, Dialect),
    templates: &Templates,
    reader: &mut Reader<'_>,
    (database, key): (u64, Vec<u8>),
    fault: Fault,
) -> Result<Record<'static>, ReadFault> {
    let what = name_of(&key, database);
    let why = match skip::value(kind, dialect, templates, reader) {
        Ok(None) => fault.to_owned(),
        Ok(Some(module)) => format!("its value belongs to the module {module}"),
        Err(fault) if reader.lacks_bytes() => return Err(fault.into()),
        // It is unknown where the next key begins.
        Err(fault) => return Err(format!("{what} and all after it: {fault}").into()),
    };
    Ok(Record::Skipped { what, why, key: Some((database, key)) })
}

/// The names of what modules know of the next key.
fn key_metadata(reader: &mut Reader<'_>) -> Result<String, Fault> {
    let mut names = Vec::new();
    for _ in 0..reader.count()? {
        names.push(skip::metadata_name(u32::from_le_bytes(reader.array()?)));
        skip::module_data(reader)?;
    }
    Ok(names.join(", "))
}

/// A library in the form that previews of Redis 7 wrote: name, engine, description, code. Since the
/// release, the first line of the code has the engine and the name.
fn old_library(reader: &mut Reader<'_>) -> Result<Record<'static>, ReadFault> {
    let (name, engine) = (reader.string()?, reader.string()?);
    if reader.length()? > 0 {
        reader.string()?;
    }
    let code = reader.string()?;
    let parts: [&[u8]; 6] = [b"#!", &engine, b" name=", &name, b"\n", &code];
    Ok(Record::Library(parts.concat().into()))
}
