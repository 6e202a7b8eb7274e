//! The records of the store: their keys, and how each is checked.
//!
//! ```text
//! i                                  the node that this store belongs to
//! m group                            the manifest of the group's checkpoint
//! p group                            the replica's vote lease
//! s group generation                 this generation may hold chunks that no manifest names
//! c group generation unit chunk      a chunk of a unit
//! ```
//! Numbers are big-endian, so that a generation's chunks lie together, in order. Every value
//! starts with a checksum that also covers its key: a record under a wrong key is as bad as a
//! damaged one.

use prost::Message;

use super::Manifest;
use crate::checksum::{crc32c, crc32c_append};
use crate::{GroupId, StorageError, StorageResult, UnitId, pb};

/// Never raised: what newer versions write differently goes into packs.
const FORMAT_VERSION: u32 = 1;

pub(crate) const IDENTITY_KEY: &[u8] = b"i";

/// The prefix of all groups' manifests.
pub(crate) const MANIFESTS: &[u8] = b"m";

pub(super) fn manifest_key(group: GroupId) -> Vec<u8> {
    let mut key = MANIFESTS.to_vec();
    key.extend(group.to_be_bytes());
    key
}

/// The prefix of all groups' vote leases.
pub(crate) const VOTE_LEASES: &[u8] = b"p";

/// The group in the key of a manifest or a vote lease.
pub(crate) fn group_of(key: &[u8]) -> Option<GroupId> {
    Some(GroupId::from_be_bytes(key.get(1..)?.try_into().ok()?))
}

pub(crate) fn vote_lease_key(group: GroupId) -> Vec<u8> {
    let mut key = VOTE_LEASES.to_vec();
    key.extend(group.to_be_bytes());
    key
}

/// The prefix of a group's marks.
pub(super) fn mark_prefix(group: GroupId) -> Vec<u8> {
    let mut key = vec![b's'];
    key.extend(group.to_be_bytes());
    key
}

pub(super) fn mark_key(group: GroupId, generation: u64) -> Vec<u8> {
    let mut key = mark_prefix(group);
    key.extend(generation.to_be_bytes());
    key
}

/// The generation of a mark's key.
pub(super) fn marked_generation(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(5..)?.try_into().ok()?))
}

/// The prefix of a generation's chunks.
pub(super) fn generation_prefix(group: GroupId, generation: u64) -> Vec<u8> {
    let mut key = vec![b'c'];
    key.extend(group.to_be_bytes());
    key.extend(generation.to_be_bytes());
    key
}

pub(super) fn chunk_key(group: GroupId, generation: u64, unit: UnitId, chunk: u32) -> Vec<u8> {
    let mut key = generation_prefix(group, generation);
    key.extend(unit.to_be_bytes());
    key.extend(chunk.to_be_bytes());
    key
}

/// Unit and number of a chunk's key.
pub(super) fn chunk_of(key: &[u8]) -> Option<(UnitId, u32)> {
    let unit = key.get(13..17)?.try_into().ok()?;
    let chunk = key.get(17..)?.try_into().ok()?;
    Some((u32::from_be_bytes(unit), u32::from_be_bytes(chunk)))
}

/// A value as stored: checksum, then the bytes.
pub(crate) fn seal(key: &[u8], bytes: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(4 + bytes.len());
    value.extend(crc32c_append(crc32c(key), bytes).to_be_bytes());
    value.extend_from_slice(bytes);
    value
}

/// The bytes of a stored value; `None`: damaged.
pub(crate) fn unseal(key: &[u8], mut value: Vec<u8>) -> Option<Vec<u8>> {
    let checksum = u32::from_be_bytes(value.get(..4)?.try_into().ok()?);
    value.drain(..4);
    (crc32c_append(crc32c(key), &value) == checksum).then_some(value)
}

/// A manifest as stored: format version, then the message.
pub(super) fn seal_manifest(key: &[u8], manifest: &Manifest) -> Vec<u8> {
    let mut bytes = FORMAT_VERSION.to_be_bytes().to_vec();
    manifest.encode().encode(&mut bytes).expect("a vector grows as needed");
    seal(key, &bytes)
}

/// A stored manifest, checked.
pub(super) fn unseal_manifest(key: &[u8], value: Vec<u8>) -> StorageResult<Manifest> {
    let corrupt = |what: &str| StorageError::Corrupt(format!("the checkpoint's manifest {what}"));
    let bytes = unseal(key, value).ok_or_else(|| corrupt("fails its checksum"))?;
    let (version, message) = bytes.split_first_chunk().ok_or_else(|| corrupt("is cut off"))?;
    let version = u32::from_be_bytes(*version);
    if version != FORMAT_VERSION {
        let what = format!("has format {version}, this program reads {FORMAT_VERSION}");
        return Err(corrupt(&what));
    }
    let message = pb::Manifest::decode(message).map_err(|error| corrupt(&error.to_string()))?;
    Manifest::decode(message).map_err(|error| corrupt(&error.to_string()))
}
