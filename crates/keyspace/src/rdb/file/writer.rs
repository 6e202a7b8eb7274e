//! Writes a file of a pinned state.

use super::super::crc64::crc64_after;
use super::super::functions::LIBRARY;
use super::super::target::NEEDS_FUNCTIONS;
use super::super::{
    Dialect, RdbTarget, VERSION, VERSION_FIELD_EXPIRIES, VERSION_VALKEY, VERSION_WITHOUT_LISTPACKS,
    put_for, put_found, writer,
};
use super::{FileFault, INDEXES_FIELD, name_of, opcode};
use crate::access::Found;
use crate::locks::Unit;
use crate::packed::Packed;
use crate::pin::Pin;
use crate::unit::Meta;
use crate::value::Kind;

/// Writes a file of a pinned state, while writes go on.
pub struct RdbWriter {
    pin: Pin,
    databases: usize,
    target: RdbTarget,
    is_only_for_ringfort: bool,
    /// For each slot, whether its keys are written.
    slots: Box<[bool]>,
    now_ms: u64,
    /// The number of each stored database; SWAPDB changes these numbers.
    stored_as: Vec<u8>,
    /// The database whose keys are being written.
    database: Option<u8>,
    checksum: u64,
    keys: u64,
    left_out: Vec<String>,
    ended: bool,
}

impl RdbWriter {
    /// Prepares a file of a pinned keyspace with this many databases. `slots` says for each of the
    /// 16,384 slots whether to write it.
    pub fn new(pin: Pin, databases: u8, slots: Box<[bool]>, target: RdbTarget) -> RdbWriter {
        RdbWriter {
            pin,
            databases: databases.into(),
            target,
            is_only_for_ringfort: false,
            slots,
            now_ms: 0,
            stored_as: Vec::new(),
            database: None,
            checksum: 0,
            keys: 0,
            left_out: Vec::new(),
            ended: false,
        }
    }

    /// Also writes the state of streams that Redis 7.0 does not know, in a form that only [`super::RdbReader`] reads.
    #[must_use]
    pub fn only_for_ringfort(self) -> RdbWriter {
        RdbWriter { is_only_for_ringfort: true, ..self }
    }

    /// Keys written so far.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// What the target cannot read, and why, since the last call: `key "name" of database 0: ...`.
    pub fn take_left_out(&mut self) -> Vec<String> {
        std::mem::take(&mut self.left_out)
    }

    /// Appends the next part to `out`, at most a slot. Returns `false` when the file is complete.
    pub fn write(&mut self, out: &mut Vec<u8>) -> Result<bool, FileFault> {
        if self.ended {
            return Ok(false);
        }
        let start = out.len();
        if let Some(meta) = self.pin.take_meta() {
            self.begin(&meta, out)?;
        } else if let Some(unit) = self.pin.next_slot() {
            self.unit(unit, out);
        } else {
            out.push(opcode::END);
        }
        self.checksum = crc64_after(self.checksum, &out[start..]);
        if out[start..] == [opcode::END] {
            out.extend_from_slice(&self.checksum.to_le_bytes());
            self.ended = true;
        }
        Ok(true)
    }

    fn begin(&mut self, meta: &[u8], out: &mut Vec<u8>) -> Result<(), FileFault> {
        let meta = Meta::decode(meta, self.databases)?;
        out.extend_from_slice(self.header().as_bytes());
        let seconds = meta.last_now_ms / 1000;
        for (name, text) in
            [("ringfort-ver", env!("CARGO_PKG_VERSION")), ("ctime", &seconds.to_string())]
        {
            out.push(opcode::FIELD);
            writer::put_string(out, name.as_bytes());
            writer::put_string(out, text.as_bytes());
        }
        if !meta.catalog.definitions().is_empty() {
            out.push(opcode::FIELD);
            writer::put_string(out, INDEXES_FIELD);
            writer::put_string(out, &meta.catalog.definitions().encode());
        }
        for (name, library) in meta.catalog.libraries().iter() {
            if !self.target.has_listpacks {
                self.left_out.push(format!("function library {name}: {NEEDS_FUNCTIONS}"));
                continue;
            }
            out.push(LIBRARY);
            writer::put_string(out, &library.code);
        }
        self.now_ms = meta.last_now_ms;
        self.stored_as = vec![0; meta.map.len()];
        for (database, stored) in meta.map.iter().enumerate() {
            self.stored_as[usize::from(*stored)] = database as u8;
        }
        Ok(())
    }

    /// The lowest version that has everything.
    fn header(&self) -> String {
        let expiries = self.target.field_expiries.filter(|_| self.pin.has_field_expiries());
        match expiries {
            Some(Dialect::Redis) => format!("REDIS{VERSION_FIELD_EXPIRIES:04}"),
            Some(Dialect::Valkey) => format!("VALKEY{VERSION_VALKEY:03}"),
            None if self.target.has_listpacks => format!("REDIS{VERSION:04}"),
            None => format!("REDIS{VERSION_WITHOUT_LISTPACKS:04}"),
        }
    }

    fn unit(&mut self, unit: Unit, out: &mut Vec<u8>) {
        if !self.slots[usize::from(unit.slot())] || unit.is_of_kept_replies() {
            return self.pin.visit_slot(unit, &mut |_: &Packed| {});
        }
        let database = self.stored_as[usize::from(unit.stored())];
        let now_ms = self.now_ms;
        let mut value = Vec::new();
        self.pin.visit_slot(unit, &mut |packed: &Packed| {
            let expires_at_ms = packed.expires_at_ms();
            if expires_at_ms.is_some_and(|at| at <= now_ms) {
                return;
            }
            value.clear();
            let found = Found::new(packed, now_ms);
            if self.is_only_for_ringfort && found.kind() == Kind::Stream {
                put_found(&found, &mut value);
            } else if let Err(why) = put_for(&found, self.target, &mut value) {
                let name = name_of(packed.key(), database.into());
                self.left_out.push(format!("{name}: {why}"));
                return;
            }
            if self.database != Some(database) {
                self.database = Some(database);
                out.push(opcode::DATABASE);
                writer::put_length(out, database.into());
            }
            if let Some(at) = expires_at_ms {
                out.push(opcode::EXPIRES_MS);
                out.extend_from_slice(&at.to_le_bytes());
            }
            out.push(value[0]);
            writer::put_string(out, packed.key());
            out.extend_from_slice(&value[1..]);
            self.keys += 1;
        });
    }
}
