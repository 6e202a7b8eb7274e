//! Copies what release 0.1.0 kept in sled into `packs/`, before any group starts, and then removes the store.
//!
//! ```text
//! i                                  the node that this store belongs to
//! m group                            the manifest of the group's checkpoint
//! p group                            the replica's vote lease
//! c group generation unit chunk      a chunk of a unit
//! ```
//! Numbers are big-endian. Every value starts with a checksum that also covers its key.
//!
//! Invariant: the identity is copied last. A start that finds it beside the packs removes the store, and any other
//! start converts what is left. Releases 0.2.0 and 0.3.0 do the same, so each continues the other's work.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use prost::Message;

use super::SLED_DIR;
use super::sled::SledStore;
use crate::checkpoint::{Manifest, StoreRecord, Stores};
use crate::checksum::{crc32c, crc32c_append};
use crate::disk::{Disk, files};
use crate::{GroupId, NodeId, StorageError, StorageResult, UnitId, pb};

const IDENTITY: &[u8] = b"i";
const MANIFESTS: &[u8] = b"m";
const VOTE_LEASES: &[u8] = b"p";
/// The only format of a manifest in sled.
const MANIFEST_FORMAT: [u8; 4] = 1_u32.to_be_bytes();
/// Bytes between two lines of progress: some seconds on most disks.
const LOG_EVERY_BYTES: u64 = 1 << 30;

/// An ordered map of byte strings: sled, or a test's.
pub(super) trait Records {
    fn get(&self, key: &[u8]) -> StorageResult<Option<Vec<u8>>>;

    /// All keys with this prefix.
    fn keys(&self, prefix: &[u8]) -> StorageResult<Vec<Vec<u8>>>;
}

/// Converts a data folder's sled store, if it has one. After a failure the store is as it was.
pub(crate) fn run(
    data_dir: &Path,
    packs: &Arc<dyn Disk>,
    cluster: &str,
    node: NodeId,
) -> StorageResult<()> {
    let dir = data_dir.join(SLED_DIR);
    if !dir.try_exists().map_err(|error| files::cannot("open", &dir, error))? {
        return Ok(());
    }
    if !Stores::is_claimed(&**packs)? {
        let store = SledStore::open(&dir)?;
        convert(&store, packs, cluster, node).map_err(|error| with_remedy(error, &dir))?;
        store.close()?;
        tracing::info!("the checkpoints of an earlier release were converted");
    }
    files::remove(&dir)
}

fn with_remedy(error: StorageError, dir: &Path) -> StorageError {
    match error {
        StorageError::Io { error, .. }
            if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
        {
            StorageError::Refused(format!(
                "the disk has no room to convert the checkpoints of an earlier release: free as much space as {} \
                 takes, or use a larger disk, and start again",
                dir.display()
            ))
        }
        error => error,
    }
}

fn convert(
    old: &dyn Records,
    packs: &Arc<dyn Disk>,
    cluster: &str,
    node: NodeId,
) -> StorageResult<()> {
    let identity = read(old, IDENTITY)?.ok_or_else(|| {
        let what = "the checkpoint store has no owner: a disk is not mounted, or the folder was copied only in part";
        StorageError::Corrupt(what.into())
    })?;
    Stores::expect_owner(&identity, cluster, node)?;
    let stores = Stores::on(Arc::clone(packs))?;
    for key in old.keys(MANIFESTS)? {
        copy_checkpoint(old, &key, &stores)?;
    }
    for key in old.keys(VOTE_LEASES)? {
        stores.write(StoreRecord::VoteLease(group_of(&key)?), &expect(old, &key)?)?;
    }
    stores.write(StoreRecord::Identity, &identity)
}

/// Copies the checkpoint whose manifest has this key, unless its group has one in packs, which is never older.
fn copy_checkpoint(old: &dyn Records, key: &[u8], stores: &Stores) -> StorageResult<()> {
    let group = group_of(key)?;
    let checkpoints = stores.checkpoints(group)?;
    if checkpoints.current().is_some() {
        return Ok(());
    }
    let stored = expect(old, key)?;
    let message = stored.strip_prefix(&MANIFEST_FORMAT).and_then(|m| pb::Manifest::decode(m).ok());
    let manifest = message.and_then(|m| Manifest::decode(m).ok()).ok_or_else(|| damaged(key))?;
    let (mut draft, mut copied) = (checkpoints.draft(None), 0);
    let total_mib = manifest.units.values().map(|unit| unit.bytes).sum::<u64>() >> 20;
    for (id, unit) in &manifest.units {
        let chunk = |number| expect(old, &chunk_key(group, unit.generation, *id, number));
        for (number, chunk) in (0..).zip(unit.checked_chunks(*id, chunk)) {
            draft.put_chunk(*id, number, &chunk?)?;
        }
        if (copied + unit.bytes) / LOG_EVERY_BYTES > copied / LOG_EVERY_BYTES {
            let mib = (copied + unit.bytes) >> 20;
            tracing::info!(group, "converting the checkpoint: {mib} of {total_mib} MiB");
        }
        copied += unit.bytes;
    }
    let converted = draft.finish(manifest.last, manifest.membership, manifest.level)?;
    checkpoints.make_current(&converted).map(drop)
}

fn chunk_key(group: GroupId, generation: u64, unit: UnitId, chunk: u32) -> Vec<u8> {
    let (group, generation) = (group.to_be_bytes(), generation.to_be_bytes());
    [&b"c"[..], &group, &generation, &unit.to_be_bytes(), &chunk.to_be_bytes()].concat()
}

/// The group in the key of a manifest or a vote lease.
fn group_of(key: &[u8]) -> StorageResult<GroupId> {
    let number = key.get(1..).and_then(|number| number.try_into().ok());
    number.map(GroupId::from_be_bytes).ok_or_else(|| damaged(key))
}

/// The checked content of a record, if it exists.
fn read(old: &dyn Records, key: &[u8]) -> StorageResult<Option<Vec<u8>>> {
    let Some(value) = old.get(key)? else { return Ok(None) };
    match value.split_first_chunk() {
        Some((sum, content)) if crc32c_append(crc32c(key), content).to_be_bytes() == *sum => {
            Ok(Some(content.to_vec()))
        }
        _ => Err(damaged(key)),
    }
}

fn expect(old: &dyn Records, key: &[u8]) -> StorageResult<Vec<u8>> {
    read(old, key)?.ok_or_else(|| damaged(key))
}

fn damaged(key: &[u8]) -> StorageError {
    let key = key.escape_ascii();
    StorageError::Corrupt(format!("the checkpoint store's record {key} is damaged or missing"))
}

#[cfg(test)]
mod tests;
