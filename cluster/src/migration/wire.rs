//! LEB128 varints and a bounds-checked reader for stored steps and states.

use std::cmp::Ordering;

/// Bytes that cannot be decoded. The text completes "a step ...".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// Not corrupt: this version is too old to read them.
pub(super) const NEWER: Malformed = Malformed("written by a newer version of Ringfort");

impl Malformed {
    /// Whether the bytes are not corrupt but written by a newer version.
    pub fn is_newer(&self) -> bool {
        *self == NEWER
    }
}

/// Compares a format version with the known one.
pub(super) fn check_version(version: u8, known: u8) -> Result<(), Malformed> {
    match version.cmp(&known) {
        Ordering::Equal => Ok(()),
        Ordering::Greater => Err(NEWER),
        Ordering::Less => Err(Malformed("of an unsupported version")),
    }
}

const CUT_SHORT: Malformed = Malformed("cut short");

pub(super) fn put_varint(out: &mut Vec<u8>, number: u64) {
    prost::encoding::encode_varint(number, out);
}

pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    pub(super) fn byte(&mut self) -> Result<u8, Malformed> {
        let (&byte, rest) = self.rest.split_first().ok_or(CUT_SHORT)?;
        self.rest = rest;
        Ok(byte)
    }

    pub(super) fn varint(&mut self) -> Result<u64, Malformed> {
        let is_cut_short = self.rest.len() < 10;
        let too_long = Malformed("with a number of more than 64 bits");
        let number = prost::encoding::decode_varint(&mut self.rest);
        number.map_err(|_| if is_cut_short { CUT_SHORT } else { too_long })
    }

    pub(super) fn varint_u32(&mut self) -> Result<u32, Malformed> {
        u32::try_from(self.varint()?).map_err(|_| Malformed("with a number of more than 32 bits"))
    }

    /// Takes all remaining bytes.
    pub(super) fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    /// Fails if bytes are left.
    pub(super) fn end(&self) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed("with trailing bytes")) }
    }
}
