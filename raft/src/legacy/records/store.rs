//! What a checkpoint store must be able to do; small, so that a model can stand in for it.

use crate::StorageResult;

/// An ordered map of byte strings on disk.
///
/// A write is seen at once by every reader and durable after the next `flush`. A crash loses a
/// write that was not flushed whole or keeps it whole, never a part of it.
pub(crate) trait CheckpointStore: Send + Sync + 'static {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> StorageResult<Option<Vec<u8>>>;

    /// Applies all changes of the batch, or none.
    fn write(&self, batch: Batch) -> StorageResult<()>;

    /// Makes everything written durable.
    fn flush(&self) -> StorageResult<()>;

    /// All keys with this prefix, ascending.
    fn keys(&self, prefix: &[u8]) -> StorageResult<Vec<Vec<u8>>>;

    /// Removes the store with all that is in it. It must not be used afterwards.
    fn remove(&self) -> StorageResult<()>;
}

/// Changes that are applied together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// Key and new value; `None` removes the key.
    pub(crate) changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    bytes: usize,
}

impl Batch {
    /// Sets a key.
    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.bytes += key.len() + value.len();
        self.changes.push((key, Some(value)));
    }

    /// Removes a key with a value of about so many bytes, which count: the store reads what it removes.
    pub(crate) fn remove(&mut self, key: Vec<u8>, value_bytes: usize) {
        self.bytes += key.len() + value_bytes;
        self.changes.push((key, None));
    }

    /// The size of its keys and values, those that it removes included.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there is nothing to change.
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}
