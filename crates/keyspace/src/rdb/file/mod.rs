//! RDB files, the format of Redis and Valkey for whole databases. [`RdbWriter`] writes one from a
//! pin, and [`RdbReader`] reads any, one key at a time.
//!
//! ```text
//! "REDIS0010", fields, libraries, (database, keys)..., end, checksum
//! ```
//!
//! The version is 12 if a hash has fields that expire. Valkey's files begin with `VALKEY080` since
//! its version 9.
//!
//! A key that cannot be loaded is named, and the file continues after it.
//!
//! Leaves out: data of modules other than search indexes, how recently or often keys were used, and the state of
//! streams that Redis 7.0 does not know.

mod checksum;
mod join;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::borrow::Cow;

use super::{Dialect, VERSION_MAX, VERSION_VALKEY_MAX};
pub use checksum::RdbChecksum;
pub use join::RdbJoin;
pub use reader::{RdbReader, Record};
pub use writer::RdbWriter;

/// The magic of Redis, with four digits of the version, and that of Valkey, with three.
const REDIS: &[u8] = b"REDIS";
const VALKEY: &[u8] = b"VALKEY";
const HEADER_BYTES: usize = 9;

/// The field with the definitions of indexes. Redis ignores a field that it does not know.
const INDEXES_FIELD: &[u8] = b"ringfort-indexes";

/// The opcodes before records.
mod opcode {
    /// Redis' only: the next key is never evicted.
    pub(super) const NEVER_EVICTED: u8 = 0xF1;
    /// In files of Redis: the names of fields that many hashes have.
    pub(super) const HASH_TEMPLATE: u8 = 0xF2;
    /// The same number in files of Valkey: a write that was made while the file was saved.
    pub(super) const VALKEY_WRITE: u8 = 0xF2;
    /// In files of Redis: what modules know of the next key.
    pub(super) const KEY_METADATA: u8 = 0xF3;
    /// The same number in files of Valkey: slots that another node was moving to this one.
    pub(super) const VALKEY_IMPORT: u8 = 0xF3;
    pub(super) const SLOT: u8 = 0xF4;
    pub(super) const OLD_LIBRARY: u8 = 0xF6;
    pub(super) const MODULE: u8 = 0xF7;
    pub(super) const IDLE: u8 = 0xF8;
    pub(super) const FREQUENCY: u8 = 0xF9;
    pub(super) const FIELD: u8 = 0xFA;
    pub(super) const SIZES: u8 = 0xFB;
    pub(super) const EXPIRES_MS: u8 = 0xFC;
    pub(super) const EXPIRES_SECONDS: u8 = 0xFD;
    pub(super) const DATABASE: u8 = 0xFE;
    pub(super) const END: u8 = 0xFF;
}

/// What is wrong with the data for a file; a short text.
pub type FileFault = &'static str;

/// What is wrong with a file.
pub type ReadFault = Cow<'static, str>;

/// The first bytes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) dialect: Dialect,
    pub(super) version: u16,
}

impl Header {
    pub(super) fn parse(bytes: &[u8]) -> Option<Header> {
        let (dialect, digits) = match (bytes.strip_prefix(REDIS), bytes.strip_prefix(VALKEY)) {
            (Some(digits), _) => (Dialect::Redis, digits),
            (_, digits) => (Dialect::Valkey, digits?),
        };
        let version = str::from_utf8(digits).ok()?.parse().ok()?;
        Some(Header { dialect, version })
    }

    /// Whether the version is higher than all that are known.
    fn is_newer(self) -> bool {
        self.version
            > match self.dialect {
                Dialect::Redis => VERSION_MAX,
                Dialect::Valkey => VERSION_VALKEY_MAX,
            }
    }
}

/// A key as messages name it.
fn name_of(key: &[u8], database: u64) -> String {
    /// Longer keys are cut: there may be millions of names.
    const SHOWN_BYTES_MAX: usize = 200;
    let shown = key[..key.len().min(SHOWN_BYTES_MAX)].escape_ascii();
    let rest = if key.len() > SHOWN_BYTES_MAX { "..." } else { "" };
    format!("key \"{shown}{rest}\" of database {database}")
}
