//! Where a data folder is. A restart finds it at the same site, where its lock admits one process. At another site it
//! was moved or copied, and nothing in the folder tells which. Decision 0043.

use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use crate::checksum::crc32c;

/// What a copy does not share with its original. A part that is unknown on either side is not compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The folder's absolute path.
    pub path: Option<String>,
    /// Its inode, which differs in a copy of the files. Not its device, whose number can change at a boot.
    pub inode: Option<u64>,
    /// When it was created, in Unix microseconds: new file systems hand out the same inodes.
    pub created_us: Option<u64>,
    /// A checksum of the host's name and id, which differ for an image of the disk. Unknown in our container images:
    /// they have no id, and get a new name whenever they are created.
    pub host: Option<u32>,
    /// The address of the `ringfort start` that runs the node.
    pub machine: Option<String>,
}

impl Site {
    /// The site of a folder. Blocks on the disk.
    pub fn of(dir: &Path, machine: Option<String>) -> Site {
        let metadata = std::fs::metadata(dir).ok();
        let created =
            metadata.as_ref().and_then(|it| it.created().ok()?.duration_since(UNIX_EPOCH).ok());
        #[cfg(unix)]
        let inode = metadata.as_ref().map(std::os::unix::fs::MetadataExt::ino);
        #[cfg(not(unix))]
        let inode = None;
        let read = |file| std::fs::read(file).ok().filter(|text| !text.is_empty());
        let host = read("/etc/machine-id").zip(read("/proc/sys/kernel/hostname"));
        Site {
            path: dir.canonicalize().ok().map(|path| path.display().to_string()),
            inode,
            created_us: created.and_then(|since| since.as_micros().try_into().ok()),
            host: host.map(|(id, name)| crc32c(&[id, name].concat())),
            machine,
        }
    }

    /// What differs at the other site, for the log.
    pub(super) fn difference(&self, other: &Site) -> Option<&'static str> {
        fn differs<T: PartialEq>(one: &Option<T>, other: &Option<T>) -> bool {
            one.is_some() && other.is_some() && one != other
        }
        let parts = [
            (differs(&self.machine, &other.machine), "its machine's address"),
            (differs(&self.host, &other.host), "its host"),
            (differs(&self.path, &other.path), "its path"),
            (differs(&self.inode, &other.inode), "its inode"),
            (differs(&self.created_us, &other.created_us), "its time of creation"),
        ];
        parts.into_iter().find_map(|(differs, what)| differs.then_some(what))
    }
}
