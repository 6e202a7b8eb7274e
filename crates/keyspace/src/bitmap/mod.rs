//! Commands on bitmaps, which are strings: SETBIT, BITCOUNT, BITOP, BITFIELD and so on.
//!
//! Bit 0 is the most significant bit of the first byte. Bits past the end of a string are 0.

mod bits;
mod combine;
mod field;
mod range;
mod single_bit;

use resp::Reply;

use crate::command::Command;
use crate::number::parse_i64;
use crate::string::STRING_BYTES_MAX;

/// The family's rows; each is defined next to its handler.
pub(crate) static COMMANDS: &[Command] = &[
    range::BITCOUNT,
    field::BITFIELD,
    field::BITFIELD_RO,
    combine::BITOP,
    range::BITPOS,
    single_bit::GETBIT,
    single_bit::SETBIT,
];

const BIT_OFFSET: Reply<'static> = Reply::error("ERR bit offset is not an integer or out of range");

/// Parses the offset of a bit. Its byte must be within the maximum length of a string.
fn bit_offset(argument: &[u8]) -> Result<u64, Reply<'static>> {
    checked_offset(parse_i64(argument))
}

/// The same for a field, where `#n` means the n-th field of `bits` bits.
fn field_offset(argument: &[u8], bits: u32) -> Result<u64, Reply<'static>> {
    checked_offset(match argument {
        [b'#', index @ ..] => parse_i64(index).and_then(|index| index.checked_mul(i64::from(bits))),
        offset => parse_i64(offset),
    })
}

fn checked_offset(offset: Option<i64>) -> Result<u64, Reply<'static>> {
    let offset = offset.and_then(|offset| u64::try_from(offset).ok());
    offset.filter(|offset| offset / 8 < STRING_BYTES_MAX).ok_or(BIT_OFFSET)
}

/// The index of the byte with this bit, whose offset must have been checked.
fn byte_of(offset: u64) -> usize {
    usize::try_from(offset / 8).expect("the length limit is far below 32 bits")
}
