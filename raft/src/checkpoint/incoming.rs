//! Stores a snapshot beside the current checkpoint. If its stream breaks, the next one continues where it ended.
//!
//! What was received is kept until another snapshot begins, a checkpoint is made, or the process ends.

use std::sync::Arc;

use tokio::sync::{Mutex, MutexGuard, mpsc, watch};

use super::{Checkpoint, Checkpoints, Manifest, blocking, packs};
use crate::checksum::crc32c;
use crate::{StorageError, StorageResult, pb};

/// A group receives one snapshot at a time.
#[derive(Default)]
pub(crate) struct Incoming {
    /// Locked while a stream is read.
    interrupted: Mutex<Option<Partial>>,
    /// Ends that stream: its sender may have given up a connection that still seems open here.
    superseded: watch::Sender<()>,
}

/// The first chunks of a snapshot.
struct Partial {
    fingerprint: u32,
    chunks: u64,
    draft: packs::Draft,
}

impl Incoming {
    /// How many chunks of the snapshot with this fingerprint are stored.
    pub(crate) async fn stored_chunks(&self, fingerprint: u32) -> u64 {
        let (interrupted, _) = self.take_over().await;
        let same = interrupted.as_ref().filter(|partial| partial.fingerprint == fingerprint);
        same.map_or(0, |partial| partial.chunks)
    }

    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.interrupted.try_lock().is_ok()
    }

    async fn take_over(&self) -> (MutexGuard<'_, Option<Partial>>, watch::Receiver<()>) {
        self.superseded.send_replace(());
        let superseded = self.superseded.subscribe();
        (self.interrupted.lock().await, superseded)
    }

    /// Removes what was received of an interrupted snapshot. Blocks on the disk.
    pub(super) fn forget(&self) {
        drop(self.interrupted.try_lock().map(|mut interrupted| interrupted.take()));
    }
}

impl Checkpoints {
    /// Stores the chunks after the `resumed` ones until everything is there that the manifest lists.
    pub(crate) async fn receive(
        self: Arc<Self>,
        (expected, resumed): (Manifest, u64),
        mut chunks: mpsc::Receiver<pb::Chunk>,
    ) -> StorageResult<Checkpoint> {
        let (mut interrupted, mut superseded) = self.incoming.take_over().await;
        let (before, packs, fingerprint) =
            (interrupted.take(), Arc::clone(&self.packs), expected.fingerprint());
        let begin = move || match before
            .filter(|it| (it.fingerprint, it.chunks) == (fingerprint, resumed))
        {
            Some(partial) => Ok(partial),
            None if resumed == 0 => {
                Ok(Partial { fingerprint, chunks: 0, draft: packs.draft(None) })
            }
            None => Err(StorageError::Refused("the snapshot's first chunks are gone".into())),
        };
        let mut partial = blocking(begin).await?;
        loop {
            let (mut batch, batch_max) = (Vec::new(), chunks.max_capacity());
            tokio::select! {
                biased;
                _ = superseded.changed() => break,
                count = chunks.recv_many(&mut batch, batch_max) => if count == 0 { break },
            }
            partial = blocking(move || partial.store(&batch)).await?;
        }
        if partial.chunks < expected.chunks() {
            *interrupted = Some(partial);
            return Err(StorageError::Refused("the snapshot is incomplete".into()));
        }
        let packed = blocking(move || partial.finish(expected)).await?;
        Ok(Checkpoint { checkpoints: Arc::clone(&self), packed })
    }
}

impl Partial {
    fn store(mut self, chunks: &[pb::Chunk]) -> StorageResult<Partial> {
        for pb::Chunk { unit, number, data, checksum, is_compressed } in chunks {
            if crc32c(data) != *checksum {
                return Err(StorageError::Refused(format!(
                    "chunk {number} of unit {unit} is damaged"
                )));
            }
            match is_compressed {
                true => self.draft.put_compressed(*unit, *number, data)?,
                false => self.draft.put_chunk(*unit, *number, data)?,
            }
            self.chunks += 1;
        }
        Ok(self)
    }

    fn finish(self, expected: Manifest) -> StorageResult<Arc<packs::Packed>> {
        let content = |(id, unit): (&u32, &super::Unit)| (*id, unit.bytes, unit.checksum);
        if !self.draft.units().iter().map(content).eq(expected.units.iter().map(content)) {
            return Err(StorageError::Refused("the snapshot is not what its head says".into()));
        }
        self.draft.finish(expected.last, expected.membership, expected.level)
    }
}
