//! The parts of long replies. Equal ones are stored and charged once, however many clients have yet to read them.
//!
//! A reply is encoded into chunks from its first byte on, so equal replies have equal chunks, whatever their type is
//! and whichever node has computed them.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Account, Held, Memory};

/// The size of a chunk. One takes a fraction of a millisecond to encrypt, for which other clients wait.
pub const CHUNK_BYTES: usize = 256 << 10;

/// Tables, so that threads seldom meet.
const TABLES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Key {
    /// The hash of a copy.
    Content(u64),
    /// The address and the length of a stored value.
    Value(usize, usize),
}

#[derive(Default)]
pub(crate) struct Chunks([Mutex<HashMap<Key, Weak<Chunk>>>; TABLES]);

struct Chunk {
    bytes: Bytes,
    key: Key,
    memory: Arc<Memory>,
    _held: Held,
}

/// What a [`Bytes`] of a chunk owns.
struct Reader(Arc<Chunk>);

impl AsRef<[u8]> for Reader {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl Memory {
    /// A copy of the bytes, or an equal one that exists.
    pub fn keep(self: &Arc<Memory>, bytes: &[u8]) -> Bytes {
        let key = Key::Content(xxh3_64(bytes));
        let known = self.chunks.find(key).filter(|chunk| chunk.bytes == bytes);
        let chunk = known.unwrap_or_else(|| self.add_chunk(key, Bytes::copy_from_slice(bytes)));
        Bytes::from_owner(Reader(chunk))
    }

    /// A stored value, which is charged while any reply has it: its key may get another one meanwhile.
    pub fn share(self: &Arc<Memory>, value: &Bytes) -> Bytes {
        let key = Key::Value(value.as_ptr().addr(), value.len());
        let chunk = self.chunks.find(key).unwrap_or_else(|| self.add_chunk(key, value.clone()));
        Bytes::from_owner(Reader(chunk))
    }

    fn add_chunk(self: &Arc<Memory>, key: Key, bytes: Bytes) -> Arc<Chunk> {
        let held = self.charge(Account::Replies, bytes.len());
        let chunk = Arc::new(Chunk { bytes, key, memory: self.clone(), _held: held });
        self.chunks.table(key).lock().insert(key, Arc::downgrade(&chunk));
        chunk
    }
}

impl Chunks {
    fn table(&self, key: Key) -> &Mutex<HashMap<Key, Weak<Chunk>>> {
        let spread = match key {
            Key::Content(hash) => hash as usize,
            Key::Value(address, _) => address >> 16,
        };
        &self.0[spread % TABLES]
    }

    fn find(&self, key: Key) -> Option<Arc<Chunk>> {
        self.table(key).lock().get(&key)?.upgrade()
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let mut table = self.memory.chunks.table(self.key).lock();
        // Another chunk may have taken its place.
        if table.get(&self.key).is_some_and(|chunk| chunk.strong_count() == 0) {
            table.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_bytes_are_charged_once_until_the_last_reader_has_them() {
        let (memory, value) = (Arc::<Memory>::default(), Bytes::from(vec![7; 1000]));
        let mut readers = vec![memory.keep(b"other"), memory.share(&value), memory.keep(b"same")];
        readers.extend([memory.keep(b"same"), memory.share(&value)]);
        assert_eq!(readers[1].as_ptr(), value.as_ptr());
        let mut held = Vec::new();
        while let Some(_reader) = readers.pop() {
            held.push(memory.held_bytes(Account::Replies));
        }
        assert_eq!(held, [1009, 1009, 1009, 1005, 5]);
        assert_eq!(memory.held_bytes(Account::Replies), 0);
        assert!(memory.chunks.0.iter().all(|table| table.lock().is_empty()));
    }
}
