//! The formats of release 0.1.0, and the migration from them. Decision 0022.
//!
//! Only a data folder that 0.1.0 or 0.2.0 created uses this code. It stays in its formats while its groups are at
//! feature level 0, so that the upgrade can be rolled back. A new folder never has them, whatever the level.
//!
//! | what | in 0.1.0 | today |
//! |---|---|---|
//! | checkpoints | [`records`] in sled | packs |
//! | the node's identity and vote leases | [`node_records`] in sled | files beside the packs |
//! | memberships and group states in the log | JSON ([`log_format`]) | protobuf |
//!
//! [`migration`] moves the first two when the level rises. The log begins a file in the new format then.

pub(crate) mod log_format;
mod migration;
mod move_progress;
pub(crate) mod node_records;
pub(crate) mod records;
pub(crate) mod state_files;

use std::path::Path;
use std::sync::Arc;

pub(crate) use self::migration::{PackMigration, RETRY_INTERVAL, move_to_packs};
pub(crate) use self::move_progress::MoveProgress;
use self::records::{CheckpointStore, SledStore};
use crate::StorageResult;
use crate::checkpoint::Stores;
use crate::disk::{Disk, files};

/// The folder of the sled store, in the data directory.
pub(crate) const SLED_DIR: &str = "checkpoints";

/// Opens the sled store of a data directory that has one and still needs it. Never creates one.
pub(crate) fn open_store(
    data_dir: &Path,
    packs: &dyn Disk,
) -> StorageResult<Option<Arc<dyn CheckpointStore>>> {
    let dir = data_dir.join(SLED_DIR);
    if !dir.try_exists().map_err(|error| files::cannot("open", &dir, error))? {
        return Ok(None);
    }
    if Stores::is_all_in_packs(packs)? {
        // The migration was interrupted at its last step.
        return files::remove(&dir).map(|()| None);
    }
    Ok(Some(Arc::new(SledStore::open(&dir)?)))
}
