//! The checksum at the end of a file.

use super::super::crc64::crc64_after;
use super::{HEADER_BYTES, Header};

const CHECKSUM_BYTES: usize = 8;
/// The first version whose files end with a checksum.
const VERSION_WITH_CHECKSUM: u16 = 5;

/// Checks a file's checksum. Takes the whole file, in order, in pieces of any size.
#[derive(Default)]
pub struct RdbChecksum {
    head: Vec<u8>,
    checksum: u64,
    /// The last bytes, which may be the checksum itself.
    last: Vec<u8>,
}

impl RdbChecksum {
    /// Takes the next piece.
    pub fn add(&mut self, bytes: &[u8]) {
        let missing = HEADER_BYTES - self.head.len();
        self.head.extend_from_slice(&bytes[..missing.min(bytes.len())]);
        self.last.extend_from_slice(bytes);
        let done = self.last.len().saturating_sub(CHECKSUM_BYTES);
        self.checksum = crc64_after(self.checksum, &self.last[..done]);
        self.last.drain(..done);
    }

    /// The length of the checksum at the end of a file.
    pub const BYTES: u64 = CHECKSUM_BYTES as u64;

    /// The header of a file that begins with these bytes, if it is an RDB file.
    pub fn header_of(bytes: &[u8]) -> Option<&[u8]> {
        bytes.get(..HEADER_BYTES).filter(|header| Header::parse(header).is_some())
    }

    /// Whether the checksum is right. A file without one passes: `rdbchecksum no`, or an early
    /// version.
    pub fn is_whole(&self) -> bool {
        if Header::parse(&self.head).is_some_and(|header| header.version < VERSION_WITH_CHECKSUM) {
            return true;
        }
        let written = self.last[..].try_into().map(u64::from_le_bytes);
        written.is_ok_and(|written| written == self.checksum || written == 0)
    }
}
