//! One record of a journal: bytes of a log's file, and where they belong.
//!
//! ```text
//!  0 tag      u64   the link's
//!  8 checksum u32   crc32c of everything after it, without the padding
//! 12 length   u32   of the bytes
//! 16 sequence u64   the number of the log's file
//! 24 offset   u64   in that file
//! 32 bytes, then zeros up to a multiple of 8
//! ```
//!
//! A log writes each place of a file once. So patches have no order, and one that the ring has not overwritten yet does
//! no harm.
//!
//! The checksum does not cover the tag, so a write that is torn right after a tag can join it to an intact patch of
//! another log. The bytes are whole records, and a patch belongs to a file only if the first has that file's salt.

use crate::checksum::{crc32c, crc32c_append};
use crate::log::record::{ALIGNMENT, padding, u32_at, u64_at};

const HEADER_BYTES: usize = 32;

pub(in crate::log) struct Patch<'a> {
    pub(in crate::log) sequence: u64,
    pub(in crate::log) offset: u64,
    pub(in crate::log) bytes: &'a [u8],
}

impl<'a> Patch<'a> {
    pub(super) fn encoded_bytes(&self) -> u64 {
        (HEADER_BYTES + self.bytes.len().next_multiple_of(ALIGNMENT)) as u64
    }

    pub(super) fn encode(&self, tag: u64, out: &mut Vec<u8>) {
        let length = u32::try_from(self.bytes.len()).expect("patches are short");
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(&tag.to_le_bytes());
        header[12..16].copy_from_slice(&length.to_le_bytes());
        header[16..24].copy_from_slice(&self.sequence.to_le_bytes());
        header[24..].copy_from_slice(&self.offset.to_le_bytes());
        let checksum = crc32c_append(crc32c(&header[12..]), self.bytes);
        header[8..12].copy_from_slice(&checksum.to_le_bytes());
        [&header, self.bytes, padding(self.bytes.len())]
            .iter()
            .for_each(|part| out.extend_from_slice(part));
    }

    /// The intact patches with a tag. If a damaged one is needed, the log finds the gap by the records after it.
    pub(super) fn all_in(journal: &'a [u8], tag: u64) -> impl Iterator<Item = Patch<'a>> {
        let starts = (0..journal.len().saturating_sub(HEADER_BYTES)).step_by(ALIGNMENT);
        starts.filter(move |at| u64_at(journal, *at) == tag).filter_map(|at| {
            let rest = &journal[at..];
            let whole = rest.get(..HEADER_BYTES + u32_at(rest, 12) as usize)?;
            let (sequence, offset) = (u64_at(whole, 16), u64_at(whole, 24));
            let patch = Patch { sequence, offset, bytes: &whole[HEADER_BYTES..] };
            (crc32c(&whole[12..]) == u32_at(whole, 8)).then_some(patch)
        })
    }
}
