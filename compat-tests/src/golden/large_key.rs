//! The data folder of a standalone node whose log has a key that was restored in parts.
//!
//! Only a key of more than 64 MiB is, which would slow down every test of the other folders.

use super::folders::{pack, save, unpack};
use super::{Release, answers, expect_admin};
use crate::disk;
use crate::standalone::Standalone;

/// The name of the folder's archive, and of its answers.
pub const LARGE_KEY: &str = "large-key";

/// Lets the release under test write the folder and its answers.
pub fn make(release: &Release) {
    let [source, mut node] = [(); 2].map(|()| Standalone::start(&[]));
    for offset in (0..=65).map(|mib| (mib << 20).to_string()) {
        assert!(!source.client().call(&["SETRANGE", "large", &offset, &offset]).is_error());
    }
    let dir = tempfile::tempdir().expect("a temporary folder");
    let backup = dir.path().join("backup").display().to_string();
    expect_admin(source.port, &["backup", &backup]);
    expect_admin(node.port, &["restore", &backup]);
    let questions = ["DBSIZE", "STRLEN large", "DIGEST large"];
    let answers = answers::ask(&mut node.client(), questions.into_iter());
    node.process.kill();
    let mut log = disk::files(&node.data_dir().join("log")).into_iter().flat_map(std::fs::read);
    assert!(log.any(|file| String::from_utf8_lossy(&file).contains("restore-part")), "no parts");
    save(release, LARGE_KEY, &answers);
    pack(&node.data_dir(), &release.file("large-key.tar.gz"));
}

/// Starts a node on a copy of the release's folder.
pub fn open(release: &Release) -> Standalone {
    let dir = tempfile::tempdir().expect("a temporary folder");
    unpack(&release.file("large-key.tar.gz"), &dir.path().join("data"));
    Standalone::start_in(dir, &[], &[])
}
