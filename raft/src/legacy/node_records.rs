//! The node's identity and vote leases in the sled store.

use super::records::{self, Batch, CheckpointStore, IDENTITY_KEY, MANIFESTS, VOTE_LEASES};
use crate::StorageResult;
use crate::checkpoint::NodeRecord;

/// The checked content of a record, if it exists.
pub(crate) fn read(
    store: &dyn CheckpointStore,
    record: NodeRecord,
) -> StorageResult<Option<Vec<u8>>> {
    let key = key(record);
    let unseal = |value| records::unseal(&key, value).ok_or_else(|| record.damaged());
    store.get(&key)?.map(unseal).transpose()
}

/// Replaces a record, durably.
pub(crate) fn write(
    store: &dyn CheckpointStore,
    record: NodeRecord,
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
pub(super) fn list(store: &dyn CheckpointStore) -> StorageResult<Vec<NodeRecord>> {
    let vote_lease = |key: Vec<u8>| {
        let damaged = || NodeRecord::VoteLease(0).damaged();
        records::group_of(&key).map(NodeRecord::VoteLease).ok_or_else(damaged)
    };
    let vote_leases = store.keys(VOTE_LEASES)?.into_iter().map(vote_lease);
    vote_leases.chain([Ok(NodeRecord::Identity)]).collect()
}

fn key(record: NodeRecord) -> Vec<u8> {
    match record {
        NodeRecord::Identity => IDENTITY_KEY.to_vec(),
        NodeRecord::VoteLease(group) => records::vote_lease_key(group),
    }
}
