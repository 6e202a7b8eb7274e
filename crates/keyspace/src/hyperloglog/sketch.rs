//! The string of a HyperLogLog: its header, and the encoding of its registers.
//!
//! Header, 16 bytes: `HYLL`, the encoding, three unused bytes, and the cached estimate in
//! little-endian, whose highest bit marks it as stale.

use std::borrow::Cow;

use resp::Reply;

use super::dense::{self, DENSE_BYTES};
use super::estimate::Histogram;
use super::hash::RegisterUpdate;
use super::sparse;
use crate::long_string::StoredString;

/// The number of registers.
pub(super) const REGISTERS: usize = 1 << 14;

/// All registers, unpacked.
pub(super) type Registers = [u8; REGISTERS];

/// Size of the header.
pub(super) const HEADER_BYTES: usize = 16;
/// Size if all registers are 0: the header, and a single run.
pub(super) const EMPTY_BYTES: usize = HEADER_BYTES + 2;

const MAGIC: &[u8; 4] = b"HYLL";
const ENCODING_OFFSET: usize = 4;
const ENCODING_DENSE: u8 = 0;
const ENCODING_SPARSE: u8 = 1;
const ESTIMATE: std::ops::Range<usize> = 8..16;
const ESTIMATE_STALE: u8 = 0x80;

/// Runs that do not cover the registers exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Corrupt;

impl From<Corrupt> for Reply<'static> {
    fn from(_: Corrupt) -> Reply<'static> {
        Reply::error("INVALIDOBJ Corrupted HLL object detected")
    }
}

/// The registers of a HyperLogLog.
#[derive(Clone, Copy)]
pub(super) enum Sketch<'s> {
    /// Packed.
    Dense(&'s [u8; DENSE_BYTES]),
    /// As runs, which may be corrupt.
    Sparse(&'s [u8]),
}

/// The bytes of a HyperLogLog; an error if the string is not one.
pub(super) fn bytes_of(value: StoredString<'_>) -> Result<Cow<'_, [u8]>, Reply<'static>> {
    // Another string may be long and in pages, so it is refused before it is copied.
    let bytes = (*value.range(0..MAGIC.len()) == *MAGIC).then(|| value.to_bytes());
    bytes
        .filter(|bytes| Sketch::of(bytes).is_some())
        .ok_or(Reply::error("WRONGTYPE Key is not a valid HyperLogLog string value."))
}

impl<'s> Sketch<'s> {
    /// The registers in a string, if it is a HyperLogLog.
    pub(super) fn of(bytes: &'s [u8]) -> Option<Sketch<'s>> {
        let (header, registers) = bytes.split_at_checked(HEADER_BYTES)?;
        if !header.starts_with(MAGIC) {
            return None;
        }
        match header[ENCODING_OFFSET] {
            ENCODING_DENSE => registers.try_into().ok().map(Sketch::Dense),
            ENCODING_SPARSE => Some(Sketch::Sparse(registers)),
            _ => None,
        }
    }

    /// Whether an element would raise its register.
    pub(super) fn is_raised_by(self, update: RegisterUpdate) -> Result<bool, Corrupt> {
        Ok(update.rank
            > match self {
                Sketch::Dense(registers) => dense::get(registers, update.register),
                Sketch::Sparse(runs) => sparse::get(runs, update.register)?,
            })
    }

    /// The number of registers for each value.
    pub(super) fn histogram(self) -> Result<Histogram, Corrupt> {
        match self {
            Sketch::Dense(registers) => Ok(dense::histogram(registers)),
            Sketch::Sparse(runs) => sparse::histogram(runs),
        }
    }

    /// Raises each register in `all` to at least its value here.
    pub(super) fn merge_into(self, all: &mut Registers) -> Result<(), Corrupt> {
        match self {
            Sketch::Dense(registers) => {
                dense::merge_into(registers, all);
                Ok(())
            }
            Sketch::Sparse(runs) => sparse::merge_into(runs, all),
        }
    }
}

/// The cached estimate, unless it is stale.
pub(super) fn cached_estimate(bytes: &[u8]) -> Option<i64> {
    let estimate: [u8; 8] = bytes[ESTIMATE].try_into().expect("as long as a number");
    i64::try_from(u64::from_le_bytes(estimate)).ok()
}

/// Marks the cached estimate as stale.
pub(super) fn mark_estimate_stale(bytes: &mut [u8]) {
    bytes[ESTIMATE.end - 1] |= ESTIMATE_STALE;
}

/// The header of a new HyperLogLog.
pub(super) fn new_header() -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..MAGIC.len()].copy_from_slice(MAGIC);
    header
}

/// Builds a HyperLogLog with these registers: sparse if that takes at most `sparse_bytes_max` with
/// the header, else dense.
pub(super) fn build(
    header: &[u8; HEADER_BYTES],
    registers: &Registers,
    sparse_bytes_max: Option<usize>,
) -> Vec<u8> {
    let mut bytes = header.to_vec();
    bytes[ENCODING_OFFSET] = ENCODING_SPARSE;
    if let Some(max) = sparse_bytes_max
        && sparse::append(registers, max, &mut bytes).is_some()
    {
        return bytes;
    }
    bytes.truncate(HEADER_BYTES);
    bytes[ENCODING_OFFSET] = ENCODING_DENSE;
    bytes.resize(HEADER_BYTES + DENSE_BYTES, 0);
    let packed = dense_mut(&mut bytes).expect("resized to the right length");
    for (register, value) in registers.iter().enumerate().filter(|(_, value)| **value > 0) {
        dense::set(packed, register, *value);
    }
    bytes
}

/// The registers of a dense HyperLogLog, to change.
pub(super) fn dense_mut(bytes: &mut [u8]) -> Option<&mut [u8; DENSE_BYTES]> {
    if bytes.get(ENCODING_OFFSET) != Some(&ENCODING_DENSE) {
        return None;
    }
    (&mut bytes[HEADER_BYTES..]).try_into().ok()
}

/// Converts a HyperLogLog to dense.
pub(super) fn to_dense(bytes: &[u8]) -> Result<Vec<u8>, Corrupt> {
    let header = bytes.first_chunk().ok_or(Corrupt)?;
    let mut registers = [0; REGISTERS];
    Sketch::of(bytes).ok_or(Corrupt)?.merge_into(&mut registers)?;
    Ok(build(header, &registers, None))
}

/// Raises a register, and converts to dense if necessary. Returns whether the register was lower.
/// Does not mark the estimate as stale.
pub(super) fn raise(
    bytes: &mut Vec<u8>,
    update: RegisterUpdate,
    sparse_bytes_max: usize,
) -> Result<bool, Corrupt> {
    if dense_mut(bytes).is_none() {
        if let Some(raised) = sparse::raise(bytes, update, sparse_bytes_max)? {
            return Ok(raised);
        }
        *bytes = to_dense(bytes)?;
    }
    let packed = dense_mut(bytes).expect("dense from here on");
    Ok(dense::raise(packed, update.register, update.rank))
}
