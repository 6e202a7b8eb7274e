//! Records the backups of a release's data, and restores them.
//!
//! There are three of each data folder: RDB files, an archive, and an encrypted archive. The archives begin before the
//! last writes, so a restore reads a checkpoint and replays a log.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::folders::{pack, unpack};
use super::{Release, expect_admin};

/// The secret of the encrypted archive, which is stored beside it.
const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\n";

/// The form of a backup.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// An RDB file for each shard.
    Rdb,
    /// Checkpoints and logs, as in object storage.
    Archive,
    /// The same with `--key-file`.
    Encrypted,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 3] = [Kind::Rdb, Kind::Archive, Kind::Encrypted];
}

/// The backups of one standalone node or cluster, in a temporary folder.
pub struct Backups {
    dir: TempDir,
}

impl Backups {
    /// Unpacks those that a release made of one of its folders.
    pub fn open(release: &Release, folder: &str) -> Backups {
        let backups = Backups { dir: tempfile::tempdir().expect("a temporary folder") };
        unpack(&file(release, folder), &backups.root());
        backups
    }

    /// Restores one with the node of this client port.
    pub fn restore(&self, kind: Kind, port: u16) {
        let spool = shown(self.dir.path());
        let source = match kind {
            Kind::Rdb => {
                let files = std::fs::read_dir(self.root().join("rdb")).expect("it was recorded");
                files.flatten().map(|file| shown(&file.path())).collect()
            }
            _ => [self.location(kind), vec!["--spool".into(), spool]].concat(),
        };
        run(port, "restore", &source);
    }

    /// The arguments with which `ringfort admin` finds one.
    pub fn location(&self, kind: Kind) -> Vec<String> {
        let root = shown(&self.root());
        match kind {
            Kind::Rdb => vec![format!("{root}/rdb")],
            Kind::Archive => vec![format!("file://{root}/archive")],
            Kind::Encrypted => {
                vec![format!("file://{root}/encrypted"), "--key-file".into(), format!("{root}/key")]
            }
        }
    }

    /// A folder without backups.
    pub(super) fn create() -> Backups {
        let backups = Backups { dir: tempfile::tempdir().expect("a temporary folder") };
        std::fs::create_dir(backups.root()).expect("a new folder");
        std::fs::write(backups.root().join("key"), KEY).expect("a temporary folder is writable");
        backups
    }

    /// Begins the archives, with a checkpoint of the present data.
    pub(super) fn begin(&self, port: u16) {
        for kind in [Kind::Archive, Kind::Encrypted] {
            run(port, "backup", &self.location(kind));
        }
    }

    /// Adds the writes since [`Backups::begin`] to the archives, writes the RDB files, and saves all.
    pub(super) fn finish(self, port: u16, release: &Release, folder: &str) {
        for kind in Kind::ALL {
            run(port, "backup", &self.location(kind));
        }
        pack(&self.root(), &file(release, folder));
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join("backups")
    }
}

fn file(release: &Release, folder: &str) -> PathBuf {
    release.file(&format!("{folder}-backups.tar.gz"))
}

fn run(port: u16, command: &str, arguments: &[String]) {
    let words: Vec<&str> =
        [command].into_iter().chain(arguments.iter().map(String::as_str)).collect();
    expect_admin(port, &words);
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}
