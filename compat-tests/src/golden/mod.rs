//! What each release stored, replied, offered and sent. Every later version has to accept it.
//!
//! ```text
//! golden/write.txt, read.txt     the commands that write and read a release's data
//! golden/0.1.0/standalone.tar.gz the data folder of a standalone node
//! golden/0.1.0/cluster.tar.gz    the data folders of 2 x 3 nodes, with slots half moved
//! golden/0.1.0/standalone.txt    the commands of `read.txt`, with the release's replies
//! golden/0.1.0/cluster.txt
//! golden/0.1.0/surface/          names that it offered, one file per kind
//! golden/0.1.0/messages/         gRPC messages of its nodes, two files per method
//! golden/0.2.0/*-backups.tar.gz  RDB files and archives of the same data
//! golden/0.2.0/resent.txt        commands that run only once, with the release's replies
//! golden/0.3.0/machines.*        the data folders of three machines, and their replies
//! golden/0.3.0/prepared-*        the same of two shards with a prepared transaction
//! golden/0.4.0/large-key.*       the same of a node that has restored a key in parts
//! ```
//!
//! Invariant: only the release itself writes these files (`cargo xtask golden`). They are never edited.

pub mod answers;
pub mod backups;
pub mod folders;
pub mod graphs;
mod import;
pub mod large_key;
mod machine_messages;
pub mod machines;
pub mod messages;
pub mod prepared;
pub mod surface;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::standalone::admin;

/// The folder of all releases.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden")
}

/// The repository of this version.
pub fn source() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a folder of the repository")
}

/// Runs `ringfort admin WORDS` for the node with this client port; panics if it fails.
fn expect_admin(port: u16, words: &[&str]) {
    let (done, said) = admin(port, words);
    assert!(done, "{words:?}: {said}");
}

/// A recorded release.
#[derive(Clone, Debug)]
pub struct Release {
    /// Such as `0.1.0`.
    pub version: String,
}

impl Release {
    /// All recorded releases, sorted by version.
    pub fn all() -> Vec<Release> {
        let entries = std::fs::read_dir(root()).expect("the folder is in the repository");
        let folders = entries.flatten().filter(|entry| entry.path().is_dir());
        let mut versions: Vec<String> =
            folders.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        versions.sort();
        versions.into_iter().map(|version| Release { version }).collect()
    }

    /// The releases from 0.2.0 on, which have archives and commands that run once.
    pub fn after_the_first() -> Vec<Release> {
        let later: Vec<Release> =
            Release::all().into_iter().filter(|one| !one.is_first()).collect();
        assert!(!later.is_empty(), "there was a second release");
        later
    }

    /// The releases from 0.3.0 on, which have machines and transactions across shards.
    pub fn with_machines() -> Vec<Release> {
        let later: Vec<Release> =
            Release::all().into_iter().filter(Release::has_machines).collect();
        assert!(!later.is_empty(), "there was a third release");
        later
    }

    /// Whether it is 0.3.0 or later.
    pub fn has_machines(&self) -> bool {
        !self.is_first() && self.version != "0.2.0"
    }

    /// Whether it is 0.4.0 or later, which has journals and search indexes.
    pub fn has_journals(&self) -> bool {
        self.has_machines() && self.version != "0.3.0"
    }

    /// Whether it is 0.1.0, whose data has no feature level.
    pub fn is_first(&self) -> bool {
        self.version == "0.1.0"
    }

    /// The release that a program belongs to.
    pub fn of(program: &Path) -> Release {
        let output = Command::new(program).arg("--version").output().expect("the program runs");
        let said = String::from_utf8_lossy(&output.stdout);
        let version = said.split_whitespace().nth(1).expect("ringfort VERSION (COMMIT)");
        Release { version: version.to_owned() }
    }

    /// The commands and replies of one of its folders.
    pub fn answers(&self, folder: &str) -> String {
        let path = self.file(&format!("{folder}.txt"));
        std::fs::read_to_string(path).expect("it is in the repository")
    }

    /// The path of one of its files.
    pub fn file(&self, name: &str) -> PathBuf {
        root().join(&self.version).join(name)
    }
}
