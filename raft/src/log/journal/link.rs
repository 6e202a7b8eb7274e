//! The file in a log's folder that names the journal with its newest bytes.

use std::io;
use std::path::Path;

use crate::checksum::crc32c;
use crate::disk::Disk;
use crate::storage::LOG_DIR;

pub(super) const FILE: &str = "journal";
const NEW_FILE: &str = "journal.new";

/// A log's use of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct Link {
    /// The journal's id.
    pub(in crate::log) journal: u64,
    /// Marks its patches. Random, so that neither a client's value nor a patch of an earlier link is taken for one.
    pub(super) tag: u64,
}

impl Link {
    /// Links a log whose files are synced.
    pub(in crate::log) fn create(log: &dyn Disk, journal: u64) -> io::Result<Link> {
        let link = Link { journal, tag: base::random::random_u64() };
        let file = log.create(NEW_FILE)?;
        file.write_at(link.encode().as_bytes(), 0)?;
        file.sync_data()?;
        log.rename_durably(NEW_FILE, FILE)?;
        Ok(link)
    }

    /// Unlinks a log whose files are synced.
    pub(in crate::log) fn remove(log: &dyn Disk) -> io::Result<()> {
        log.remove(FILE)?;
        log.sync_dir()
    }

    fn encode(self) -> String {
        let ids = format!("{:016x} {:016x}", self.journal, self.tag);
        format!("{ids} {:08x}\n", crc32c(ids.as_bytes()))
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Link> {
        let mut ids = str::from_utf8(bytes).ok()?.split(' ').map(|id| u64::from_str_radix(id, 16));
        let link = Link { journal: ids.next()?.ok()?, tag: ids.next()?.ok()? };
        (link.encode().as_bytes() == bytes).then_some(link)
    }
}

/// The journals that the logs in a machine's folder name, also those that were set aside.
pub(super) fn all_in(machine: &Path) -> io::Result<Vec<u64>> {
    let inner = std::fs::read_dir(machine)?.map(|entry| Ok(entry?.path()));
    let mut ids = Vec::new();
    for folder in inner.chain([io::Result::Ok(machine.to_owned())]) {
        use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
        match std::fs::read(folder?.join(LOG_DIR).join(FILE)) {
            Ok(bytes) => ids.extend(Link::decode(&bytes).map(|link| link.journal)),
            // The last is `lost+found`.
            Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(ids)
}
