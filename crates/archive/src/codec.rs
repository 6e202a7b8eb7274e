//! The content of an object: compressed in frames, and encrypted if the archive has a key.
//!
//! ```text
//! magic, version, whether it is encrypted, 16 random bytes
//! frames: length (4 bytes, the highest bit marks the last one), compressed bytes, checksum or tag
//! ```
//! A frame's checksum or tag also covers its number, and an encrypted object's key is derived from its name. So missing
//! and misplaced frames are detected.

use bytes::{Buf, BytesMut};
use ring::aead::{Aad, LessSafeKey, Nonce};
use ring::rand::{SecureRandom, SystemRandom};

use crate::{ArchiveError, Key};

const MAGIC: [u8; 8] = *b"rf-arch\n";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 16;
const HEADER_BYTES: usize = MAGIC.len() + 2 + SALT_BYTES;
const LAST: u32 = 1 << 31;

/// Content of a frame before it is compressed.
const FRAME_BYTES: usize = 1 << 20;
/// Incompressible data grow slightly.
const FRAME_STORED_BYTES_MAX: usize = FRAME_BYTES + (64 << 10);
/// Fast, and still halves the size: a backup must not starve a store on the same machine of CPU.
const COMPRESSION_LEVEL: i32 = 1;
const CHECKSUM_BYTES: usize = 4;
const TAG_BYTES: usize = 16;

/// How an object's frames are protected.
enum Seal {
    Checksum,
    Encrypted(Box<LessSafeKey>),
}

impl Seal {
    fn bytes(&self) -> usize {
        match self {
            Seal::Checksum => CHECKSUM_BYTES,
            Seal::Encrypted(_) => TAG_BYTES,
        }
    }
}

fn nonce(frame: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&frame.to_le_bytes());
    // The key is the object's own, so that a counter never repeats.
    Nonce::assume_unique_for_key(bytes)
}

fn checksum(frame: u64, length: [u8; 4], data: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let head = crc32c::crc32c_append(crc32c::crc32c(&frame.to_le_bytes()), &length);
    crc32c::crc32c_append(head, data).to_le_bytes()
}

/// Writes an object.
pub(crate) struct Encoder {
    seal: Seal,
    frame: u64,
    pending: Vec<u8>,
    /// What is finished, for the caller to take.
    pub(crate) out: Vec<u8>,
}

impl Encoder {
    pub(crate) fn new(key: Option<&Key>, name: &str) -> Encoder {
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new().fill(&mut salt).expect("the operating system has random numbers");
        let mut out = MAGIC.to_vec();
        out.extend([VERSION, key.is_some().into()]);
        out.extend(salt);
        let seal = match key {
            None => Seal::Checksum,
            Some(key) => Seal::Encrypted(Box::new(key.of_object(&salt, name))),
        };
        Encoder { seal, frame: 0, pending: Vec::new(), out }
    }

    pub(crate) fn put(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let room = FRAME_BYTES - self.pending.len();
            let (now, later) = data.split_at(room.min(data.len()));
            self.pending.extend_from_slice(now);
            data = later;
            // A full frame stays until more comes, since it may be the last.
            if !data.is_empty() {
                self.end_frame(false);
            }
        }
    }

    /// Ends the object.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.end_frame(true);
        self.out
    }

    fn end_frame(&mut self, is_last: bool) {
        let mut stored = zstd::bulk::compress(&self.pending, COMPRESSION_LEVEL)
            .expect("compressing into memory does not fail");
        self.pending.clear();
        let length = u32::try_from(stored.len()).expect("frames are short");
        let length = (length | if is_last { LAST } else { 0 }).to_le_bytes();
        match &self.seal {
            Seal::Checksum => {
                let checksum = checksum(self.frame, length, &stored);
                stored.extend(checksum);
            }
            Seal::Encrypted(key) => {
                let sealed =
                    key.seal_in_place_append_tag(nonce(self.frame), Aad::from(length), &mut stored);
                sealed.expect("a frame is not too long");
            }
        }
        self.frame += 1;
        self.out.extend(length);
        self.out.append(&mut stored);
    }
}

/// Reads an object from its bytes, as they come.
pub(crate) struct Decoder {
    name: String,
    key: Option<Key>,
    seal: Option<Seal>,
    frame: u64,
    is_over: bool,
    bytes: BytesMut,
}

impl Decoder {
    pub(crate) fn new(key: Option<Key>, name: &str) -> Decoder {
        let (seal, bytes) = (None, BytesMut::new());
        Decoder { name: name.to_owned(), key, seal, frame: 0, is_over: false, bytes }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The content of the next frame; `None`: it needs more bytes, or there is none.
    pub(crate) fn next(&mut self) -> Result<Option<Vec<u8>>, ArchiveError> {
        if self.seal.is_none() && self.bytes.len() >= HEADER_BYTES {
            let header = self.bytes.split_to(HEADER_BYTES);
            self.seal = Some(self.read_header(&header)?);
        }
        let (Some(seal), Some(length)) = (&self.seal, self.bytes.first_chunk::<4>()) else {
            return Ok(None);
        };
        if self.is_over {
            return Err(self.damaged("it has bytes after its end"));
        }
        let length = *length;
        let stored_bytes = (u32::from_le_bytes(length) & !LAST) as usize;
        if stored_bytes > FRAME_STORED_BYTES_MAX {
            return Err(self.damaged("a frame is too long"));
        }
        let sealed_bytes = stored_bytes + seal.bytes();
        if self.bytes.len() < length.len() + sealed_bytes {
            return Ok(None);
        }
        self.bytes.advance(length.len());
        let mut sealed = self.bytes.split_to(sealed_bytes);
        let is_right = match seal {
            Seal::Checksum => {
                let (data, expected) = sealed.split_at(stored_bytes);
                checksum(self.frame, length, data) == expected
            }
            Seal::Encrypted(key) => {
                key.open_in_place(nonce(self.frame), Aad::from(length), &mut sealed).is_ok()
            }
        };
        if !is_right {
            return Err(self.damaged("a checksum is wrong"));
        }
        self.frame += 1;
        self.is_over = u32::from_le_bytes(length) & LAST != 0;
        let content = zstd::bulk::decompress(&sealed[..stored_bytes], FRAME_BYTES);
        content.map(Some).map_err(|_| self.damaged("a frame cannot be decompressed"))
    }

    /// Fails unless the whole object was read.
    pub(crate) fn finish(&self) -> Result<(), ArchiveError> {
        if self.is_over && self.bytes.is_empty() {
            return Ok(());
        }
        Err(self.damaged("its end is missing"))
    }

    fn read_header(&self, header: &[u8]) -> Result<Seal, ArchiveError> {
        let rest = header.strip_prefix(&MAGIC).ok_or_else(|| self.damaged("it is no backup"))?;
        let (version, encryption, salt) = (rest[0], rest[1], &rest[2..]);
        if version > VERSION {
            return Err(ArchiveError::Newer(self.name.clone()));
        }
        match (&self.key, encryption) {
            (Some(key), 1) => Ok(Seal::Encrypted(Box::new(key.of_object(salt, &self.name)))),
            (None, 0) => Ok(Seal::Checksum),
            // The archive was opened with the right key, or without one.
            _ => Err(self.damaged("its key is not the archive's")),
        }
    }

    fn damaged(&self, why: &'static str) -> ArchiveError {
        ArchiveError::Damaged(self.name.clone(), why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(key: Option<&Key>, name: &str, content: &[u8]) -> Vec<u8> {
        let mut encoder = Encoder::new(key, name);
        content.chunks(70_000).for_each(|part| encoder.put(part));
        encoder.finish()
    }

    fn decode(key: Option<&Key>, name: &str, stored: &[u8]) -> Result<Vec<u8>, ArchiveError> {
        let mut decoder = Decoder::new(key.cloned(), name);
        let mut content = Vec::new();
        for part in stored.chunks(9_000) {
            decoder.push(part);
            while let Some(frame) = decoder.next()? {
                content.extend(frame);
            }
        }
        decoder.finish().map(|()| content)
    }

    /// Half of it can be compressed.
    fn content(bytes: usize) -> Vec<u8> {
        let mut random = vec![0; bytes / 2];
        SystemRandom::new().fill(&mut random).unwrap();
        random.resize(bytes, 7);
        random
    }

    #[test]
    fn contents_of_any_length_come_back() {
        let key = Key::new(&[7; 32]).unwrap();
        for bytes in [0, 1, FRAME_BYTES - 1, FRAME_BYTES, FRAME_BYTES + 1, 3 * FRAME_BYTES] {
            let content = content(bytes);
            for key in [None, Some(&key)] {
                let stored = encode(key, "a", &content);
                assert!(decode(key, "a", &stored).unwrap() == content, "{bytes} bytes");
            }
        }
    }

    #[test]
    fn a_changed_bit_a_missing_end_and_another_place_are_found() {
        let key = Key::new(&[7; 32]).unwrap();
        for key in [None, Some(&key)] {
            let stored = encode(key, "a", &content(3 * FRAME_BYTES));
            for at in [0, 8, 9, HEADER_BYTES + 1, HEADER_BYTES + 9, stored.len() - 1] {
                let mut damaged = stored.clone();
                damaged[at] ^= 0x40;
                assert!(decode(key, "a", &damaged).is_err(), "byte {at}");
            }
            for end in [0, HEADER_BYTES, stored.len() / 2, stored.len() - 1] {
                let missing = decode(key, "a", &stored[..end]).unwrap_err().to_string();
                assert_eq!(missing, "a is damaged: its end is missing");
            }
            assert!(decode(key, "a", &[&stored[..], b"more!"].concat()).is_err());
        }
        let stored = encode(Some(&key), "a", b"x");
        assert!(decode(Some(&key), "b", &stored).is_err(), "it was renamed");
        assert!(decode(Some(&Key::new(&[8; 32]).unwrap()), "a", &stored).is_err());
    }
}
