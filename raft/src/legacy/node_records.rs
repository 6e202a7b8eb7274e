//! The node's identity and vote leases in the sled store.

use super::records::{self, Batch, CheckpointStore, IDENTITY_KEY, MANIFESTS, VOTE_LEASES};
use crate::StorageResult;
use crate::checkpoint::StoreRecord;

/// The checked content of a record, if it exists.
pub(crate) fn read(
    store: &dyn CheckpointStore,
    record: StoreRecord,
) -> StorageResult<Option<Vec<u8>>> {
    let key = key(record);
    let unseal = |value| records::unseal(&key, value).ok_or_else(|| record.damaged());
    store.get(&key)?.map(unseal).transpose()
}

/// Replaces a record, durably.
pub(crate) fn write(
    store: &dyn CheckpointStore,
    record: StoreRecord,
    content: &[u8],
) -> StorageResult<()> {
    let (key, mut batch) = (key(record), Batch::default());
    let value = records::seal(&key, content);
    batch.put(key, value);
    store.write(batch)?;
    store.flush()
}

/// Whether any group has a checkpoint in the store.
pub(crate) fn has_checkpoints(store: &dyn CheckpointStore) -> StorageResult<bool> {
    Ok(!store.keys(MANIFESTS)?.is_empty())
}

/// The store's records, with the identity last.
pub(super) fn list(store: &dyn CheckpointStore) -> StorageResult<Vec<StoreRecord>> {
    let vote_lease = |key: Vec<u8>| {
        let damaged = || StoreRecord::VoteLease(0).damaged();
        records::group_of(&key).map(StoreRecord::VoteLease).ok_or_else(damaged)
    };
    let vote_leases = store.keys(VOTE_LEASES)?.into_iter().map(vote_lease);
    vote_leases.chain([Ok(StoreRecord::Identity)]).collect()
}

fn key(record: StoreRecord) -> Vec<u8> {
    match record {
        StoreRecord::Identity => IDENTITY_KEY.to_vec(),
        StoreRecord::VoteLease(group) => records::vote_lease_key(group),
    }
}
