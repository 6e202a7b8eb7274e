//! Joins the files that [`RdbWriter`](super::RdbWriter) has written for several shards into one.
//!
//! The result has the highest of their versions, the fields and libraries of one, and the keys of all. It selects each
//! database several times, which the format allows.

use super::super::crc64::crc64_after;
use super::super::functions::LIBRARY;
use super::super::reader::Reader;
use super::{HEADER_BYTES, Header, RdbChecksum, opcode};

/// Computes the end of a joined file from everything before it.
#[derive(Default)]
pub struct RdbJoin {
    checksum: u64,
}

impl RdbJoin {
    /// What follows the keys of a file.
    pub const END_BYTES: u64 = 1 + RdbChecksum::BYTES;

    /// The length of what precedes the keys of a file that begins with these bytes; `None`: they are too few.
    pub fn head_bytes(start: &[u8]) -> Option<usize> {
        let mut reader = Reader::new(start.get(HEADER_BYTES..)?);
        loop {
            match reader.byte().ok()? {
                opcode::FIELD => drop((reader.string().ok()?, reader.string().ok()?)),
                LIBRARY => drop(reader.string().ok()?),
                _ => return Some(start.len() - reader.left() - 1),
            }
        }
    }

    /// The head of the joined file. Every shard with slots has all libraries and definitions, so it is one of
    /// theirs.
    pub fn head(heads: Vec<Vec<u8>>) -> Option<Vec<u8>> {
        heads.into_iter().max_by_key(|head| {
            head.get(..HEADER_BYTES).and_then(Header::parse).map(|header| header.version)
        })
    }

    /// Takes the next bytes: the head, and then the keys of each file.
    pub fn add(&mut self, bytes: &[u8]) {
        self.checksum = crc64_after(self.checksum, bytes);
    }

    /// The bytes that end the file.
    pub fn end(mut self) -> Vec<u8> {
        self.add(&[opcode::END]);
        [&[opcode::END][..], &self.checksum.to_le_bytes()].concat()
    }
}
