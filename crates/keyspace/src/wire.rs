//! The primitives of the checkpoint format: little-endian integers, LEB128 varints, length-prefixed
//! strings. Readers check every length against the remaining bytes.
//!
//! Writers and readers can work in pieces, so that a large slot or value is never in memory a second time.

use std::borrow::Cow;
use std::cmp::Ordering;

/// A writer with a sink passes on what it has at this size.
const PIECE_BYTES: usize = 64 << 10;

/// Something that bytes can be appended to.
pub(crate) trait Append {
    fn push(&mut self, byte: u8);
    fn extend_from_slice(&mut self, bytes: &[u8]);
}

impl Append for Vec<u8> {
    #[inline]
    fn push(&mut self, byte: u8) {
        Vec::push(self, byte);
    }

    #[inline]
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        Vec::extend_from_slice(self, bytes);
    }
}

/// Appends a varint.
pub(crate) fn put_varint(out: &mut impl Append, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a string with its length before it.
pub(crate) fn put_string(out: &mut impl Append, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Bytes that are only counted need hardly a buffer.
const COUNTED_PIECE_BYTES: usize = 256;

/// Takes bytes piece by piece.
pub(crate) type Sink<'s> = &'s mut dyn FnMut(&[u8]);

/// Takes the serialized form of values.
pub(crate) struct WireWriter<'s> {
    buffer: Vec<u8>,
    /// `None`: the buffer keeps everything.
    sink: Option<Sink<'s>>,
    /// The buffer goes to the sink at this size.
    piece_bytes: usize,
}

impl WireWriter<'_> {
    /// Appends to `buffer` what `write` writes.
    pub(crate) fn append_to(buffer: &mut Vec<u8>, write: impl FnOnce(&mut WireWriter<'_>)) {
        let mut writer =
            WireWriter { buffer: std::mem::take(buffer), sink: None, piece_bytes: PIECE_BYTES };
        write(&mut writer);
        *buffer = writer.buffer;
    }

    /// Passes what `write` writes to `sink`, in pieces.
    pub(crate) fn stream(sink: &mut dyn FnMut(&[u8]), write: impl FnOnce(&mut WireWriter<'_>)) {
        WireWriter::stream_by(PIECE_BYTES, sink, write);
    }

    fn stream_by(
        piece_bytes: usize,
        sink: &mut dyn FnMut(&[u8]),
        write: impl FnOnce(&mut WireWriter<'_>),
    ) {
        let mut writer = WireWriter { buffer: Vec::new(), sink: Some(sink), piece_bytes };
        write(&mut writer);
        writer.flush_with(&[]);
    }

    /// How many bytes `write` writes.
    pub(crate) fn count(write: impl FnOnce(&mut WireWriter<'_>)) -> usize {
        let mut bytes = 0;
        WireWriter::stream_by(COUNTED_PIECE_BYTES, &mut |piece| bytes += piece.len(), write);
        bytes
    }

    #[inline]
    pub(crate) fn push(&mut self, byte: u8) {
        if self.buffer.len() >= self.piece_bytes && self.sink.is_some() {
            self.flush_with(&[]);
        }
        self.buffer.push(byte);
    }

    #[inline]
    pub(crate) fn extend_from_slice(&mut self, bytes: &[u8]) {
        match self.buffer.len() + bytes.len() > self.piece_bytes && self.sink.is_some() {
            true => self.flush_with(bytes),
            false => self.buffer.extend_from_slice(bytes),
        }
    }

    #[cold]
    fn flush_with(&mut self, more: &[u8]) {
        let sink = self.sink.as_mut().expect("only a writer with a sink is flushed");
        [&self.buffer, more].into_iter().filter(|piece| !piece.is_empty()).for_each(sink);
        self.buffer.clear();
    }
}

impl Append for WireWriter<'_> {
    #[inline]
    fn push(&mut self, byte: u8) {
        WireWriter::push(self, byte);
    }

    #[inline]
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        WireWriter::extend_from_slice(self, bytes);
    }
}

/// What `write` writes, in one piece.
#[cfg(test)]
pub(crate) fn to_vec(write: impl FnOnce(&mut WireWriter<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    WireWriter::append_to(&mut bytes, write);
    bytes
}

/// Decodes the primitives.
pub(crate) struct WireReader<'a> {
    buffer: Cow<'a, [u8]>,
    /// How much of the buffer was read.
    at: usize,
    /// The pieces after the buffer, and their bytes together.
    more: Option<&'a mut dyn Iterator<Item = Vec<u8>>>,
    more_bytes: usize,
}

/// Why bytes cannot be decoded.
pub(crate) type Fault = &'static str;

/// Not corrupt, but newer than this program.
pub(crate) const NEWER: Fault = "written by a newer version of Ringfort";

/// Checks the version byte.
pub(crate) fn check_version(version: u8, known: u8) -> Result<(), Fault> {
    match version.cmp(&known) {
        Ordering::Equal => Ok(()),
        Ordering::Greater => Err(NEWER),
        Ordering::Less => Err("an unsupported version"),
    }
}

const CUT_SHORT: Fault = "cut short";

impl<'a> WireReader<'a> {
    /// Reads from the start of `bytes`.
    pub(crate) fn new(bytes: &'a [u8]) -> WireReader<'a> {
        WireReader { buffer: Cow::Borrowed(bytes), at: 0, more: None, more_bytes: 0 }
    }

    /// Reads pieces that have this many bytes together.
    pub(crate) fn of_pieces(
        bytes: usize,
        pieces: &'a mut dyn Iterator<Item = Vec<u8>>,
    ) -> WireReader<'a> {
        WireReader { more: Some(pieces), more_bytes: bytes, ..WireReader::new(&[]) }
    }

    /// Whether all bytes were read.
    pub(crate) fn is_done(&self) -> bool {
        self.left() == 0
    }

    /// The next byte.
    pub(crate) fn byte(&mut self) -> Result<u8, Fault> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    /// The next four bytes as a number.
    pub(crate) fn u32(&mut self) -> Result<u32, Fault> {
        self.array().map(u32::from_le_bytes)
    }

    /// The next eight bytes as a number.
    pub(crate) fn u64(&mut self) -> Result<u64, Fault> {
        self.array().map(u64::from_le_bytes)
    }

    /// The next varint.
    pub(crate) fn varint(&mut self) -> Result<u64, Fault> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7F);
            if bits << shift >> shift != bits {
                break;
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err("a number of more than 64 bits")
    }

    /// The next string.
    pub(crate) fn string(&mut self) -> Result<&[u8], Fault> {
        let len = self.string_len()?;
        self.bytes(len)
    }

    /// The next string of a reader from [`WireReader::new`], for as long as its bytes live.
    pub(crate) fn lasting_string(&mut self) -> Result<&'a [u8], Fault> {
        let len = self.string()?.len();
        let Cow::Borrowed(all) = self.buffer else { unreachable!("it does not read pieces") };
        Ok(&all[self.at - len..self.at])
    }

    /// The length of the next string. There are that many bytes, to be read next.
    pub(crate) fn string_len(&mut self) -> Result<usize, Fault> {
        let len = usize::try_from(self.varint()?).ok();
        len.filter(|len| *len <= self.left()).ok_or(CUT_SHORT)
    }

    /// Passes the next `len` bytes to `take`, in pieces.
    pub(crate) fn pieces(
        &mut self,
        mut len: usize,
        mut take: impl FnMut(&[u8]),
    ) -> Result<(), Fault> {
        while len > 0 {
            let piece = self.bytes(len.min(PIECE_BYTES))?;
            take(piece);
            len -= piece.len();
        }
        Ok(())
    }

    /// The next `len` bytes.
    #[inline]
    pub(crate) fn bytes(&mut self, len: usize) -> Result<&[u8], Fault> {
        if self.buffer.len() - self.at < len {
            self.fill(len)?;
        }
        self.at += len;
        Ok(&self.buffer[self.at - len..self.at])
    }

    /// The bytes that are not read yet.
    pub(crate) fn left(&self) -> usize {
        self.buffer.len() - self.at + self.more_bytes
    }

    /// Reads pieces until the buffer has `len` unread bytes.
    #[cold]
    fn fill(&mut self, len: usize) -> Result<(), Fault> {
        let has_them = len <= self.left();
        let pieces = self.more.as_mut().filter(|_| has_them).ok_or(CUT_SHORT)?;
        let buffer = self.buffer.to_mut();
        buffer.drain(..std::mem::take(&mut self.at));
        while buffer.len() < len {
            let piece = pieces.next().ok_or(CUT_SHORT)?;
            self.more_bytes = self.more_bytes.checked_sub(piece.len()).ok_or("too many bytes")?;
            match buffer.is_empty() {
                true => *buffer = piece,
                false => buffer.extend_from_slice(&piece),
            }
        }
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        Ok(self.bytes(N)?.try_into().expect("there are as many as were asked for"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_any_size_are_read_as_they_were_written() {
        let strings = [vec![], vec![1; 3], vec![2; PIECE_BYTES + 1], vec![3; 200]];
        let write =
            |out: &mut WireWriter<'_>| strings.iter().for_each(|text| put_string(out, text));
        let mut bytes = Vec::new();
        WireWriter::stream(&mut |piece| bytes.extend_from_slice(piece), write);
        assert_eq!((&bytes, bytes.len()), (&to_vec(write), WireWriter::count(write)));
        for piece_bytes in [1, 7, PIECE_BYTES] {
            let mut pieces = bytes.chunks(piece_bytes).map(<[u8]>::to_vec);
            let mut reader = WireReader::of_pieces(bytes.len(), &mut pieces);
            assert!(strings.iter().all(|text| reader.string() == Ok(text)));
            assert!(reader.is_done() && reader.byte().is_err());
        }
    }
}
