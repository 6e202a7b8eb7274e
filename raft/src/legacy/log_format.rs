//! Format 1 of the log's files, which stores memberships and the groups' states as openraft's JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The number of this format in a file's header.
pub(crate) const FORMAT_1: u32 = 1;

/// The body of a record.
pub(crate) fn encode(content: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(content).expect("memberships and states are plain data")
}

/// The inverse of [`encode`].
pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    serde_json::from_slice(body).ok()
}
