//! Work that a replica does without a request.

pub(crate) mod clock_check;
pub(crate) mod expiry;
pub(crate) mod free;
mod graph_files;
pub(crate) mod indexes;
