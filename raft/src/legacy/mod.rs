//! Reads the formats of earlier releases. Decision 0022.
//!
//! | what | earlier | today |
//! |---|---|---|
//! | checkpoints, identity, vote leases | records in [`sled`] | files in `packs/`, by [`conversion`] at the start |
//! | memberships and group states in the log | JSON ([`log_format`]) | protobuf; the start begins a new file |
//! | the node's state | [`state_files`] | the node record, from feature level 4 on |
//!
//! Only the last are still written, for the way back to the previous release.

pub(crate) mod conversion;
pub(crate) mod log_format;
mod sled;
pub(crate) mod state_files;

/// The folder of the sled store, in the data directory.
pub(crate) const SLED_DIR: &str = "checkpoints";
