//! Format 1 of the log's files, which stores memberships and the groups' states as openraft's JSON.

use serde::de::DeserializeOwned;

/// The number of this format in a file's header.
pub(crate) const FORMAT_1: u32 = 1;

/// Reads the body of a record.
pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    serde_json::from_slice(body).ok()
}
