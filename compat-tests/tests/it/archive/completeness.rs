//! Whatever a backup calls stored can be restored: each test makes one of its messages false.

use std::path::{Path, PathBuf};
use std::time::Duration;

use compat_tests::cluster::Cluster;
use compat_tests::process::Process;
use compat_tests::standalone::{Standalone, admin};
use compat_tests::{http, wait};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// An archive in a folder.
struct Folder(TempDir);

impl Folder {
    fn new() -> Folder {
        Folder(TempDir::new().expect("a temporary folder"))
    }

    fn address(&self) -> String {
        format!("file://{}/backup", self.0.path().display())
    }

    fn run(&self, port: u16, command: &str, words: &[&str]) -> (bool, String) {
        admin(port, &[&[command, &self.address()], words].concat())
    }

    fn expect(&self, port: u16, command: &str, words: &[&str]) -> String {
        let (is_done, said) = self.run(port, command, words);
        assert!(is_done, "{command} {words:?}: {said}");
        said
    }

    /// Restores into a new node, and returns its number of keys, or what was said.
    fn restored(&self, words: &[&str]) -> Result<i64, String> {
        let (node, spool) = (Standalone::start(&["fsync=no"]), self.0.path().display().to_string());
        let (is_done, said) =
            self.run(node.port, "restore", &[&["--spool", &spool], words].concat());
        if is_done { Ok(node.client().call(&["DBSIZE"]).integer()) } else { Err(said) }
    }

    /// The objects of shard 0 whose names begin like this, in order.
    fn objects(&self, kind: &str) -> Vec<PathBuf> {
        let within = |folder: &Path| {
            std::fs::read_dir(folder).expect("a folder").flatten().map(|entry| entry.path())
        };
        let objects = within(&self.0.path().join("backup/shard-0"))
            .flat_map(|timeline| within(&timeline).collect::<Vec<_>>());
        let mut objects: Vec<_> = objects
            .filter(|path| {
                path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(kind))
            })
            .collect();
        objects.sort();
        objects
    }
}

/// A node with three keys, each backed up by a run of its own.
fn backed_up(words: &[&str]) -> (Standalone, Folder) {
    let (node, folder) = (Standalone::start(&["fsync=no"]), Folder::new());
    for key in ["a", "b", "c"] {
        node.client().call(&["SET", key, "1"]);
        folder.expect(node.port, "backup", words);
    }
    (node, folder)
}

#[test]
fn verifying_fails_without_any_object_that_a_moment_needs() {
    let (node, folder) = backed_up(&[]);
    folder.expect(node.port, "backups", &["--verify"]);
    let objects = folder.objects("");
    assert_eq!(objects.len(), 3);
    for object in objects {
        let content = std::fs::read(&object).unwrap();
        for damage in [&content[..content.len() - 1], &[]] {
            std::fs::write(&object, damage).unwrap();
            assert!(!folder.run(node.port, "backups", &["--verify"]).0, "{object:?}");
        }
        std::fs::remove_file(&object).unwrap();
        assert!(!folder.run(node.port, "backups", &["--verify"]).0, "{object:?}");
        assert!(folder.restored(&[]).is_err(), "{object:?}");
        std::fs::write(&object, content).unwrap();
    }
    std::fs::remove_file(folder.0.path().join("backup/ringfort-backup.json")).unwrap();
    assert_eq!(folder.restored(&[]), Ok(3));
}

#[test]
fn a_damaged_checkpoint_is_passed_over_and_a_quiet_store_is_pruned() {
    let (node, folder) = backed_up(&["--checkpoint-every", "1s"]);
    std::fs::write(folder.objects("checkpoint").last().unwrap(), "damaged").unwrap();
    assert_eq!(folder.restored(&[]), Ok(3));
    node.client().call(&["DEL", "a"]);
    wait::until_true("the deleted key to leave the backup", LIMIT, || {
        folder.expect(node.port, "backup", &["--checkpoint-every", "1s", "--keep", "1s"]);
        folder.objects("").len() == 1
    });
    folder.expect(node.port, "backups", &["--verify"]);
    assert_eq!(folder.restored(&[]), Ok(2));
}

#[test]
fn another_node_continues_a_backup_only_after_it_was_restored_from_it() {
    let (_lost, folder) = backed_up(&[]);
    let next = Standalone::start(&["fsync=no"]);
    let (is_done, said) = folder.run(next.port, "backup", &["--keep", "1s"]);
    assert!(!is_done && said.contains("the backup of another store"), "{said}");
    let said =
        folder.expect(next.port, "restore", &["--spool", &folder.0.path().display().to_string()]);
    let at = said.rsplit(' ').next().unwrap().trim();
    next.client().call(&["SET", "d", "1"]);
    folder.expect(next.port, "backup", &[]);
    assert_eq!((folder.restored(&[]), folder.restored(&["--at", at])), (Ok(4), Ok(3)));
}

#[test]
fn nothing_is_called_stored_while_a_shard_has_no_checkpoint() {
    let (node, folder) = (Standalone::start(&["fsync=no"]), Folder::new());
    node.client().call(&["SET", "a", "1"]);
    folder.expect(node.port, "backup", &[]);
    // A bucket's rule has deleted it.
    std::fs::remove_file(&folder.objects("checkpoint")[0]).unwrap();
    let said = folder.expect(node.port, "backups", &[]);
    assert!(said.contains("no moment can be restored"), "{said}");
    let words = ["backup", &folder.address(), "--follow", "--interval", "1s"];
    let follow =
        Process::start("backup", &mut super::command(node.port, &[], &words), folder.0.path());
    wait::until_true("a new checkpoint", LIMIT, || follow.log().contains("are stored"));
    assert!(follow.log().contains("nothing can be restored yet"), "{}", follow.log());
    assert_eq!(folder.restored(&[]), Ok(1));
    assert!(http::get(node.port, "/metrics").unwrap().contains("ringfort_archived_until_seconds{"));
}

#[test]
fn users_and_settings_are_restored_on_request() {
    let (cluster, folder) = (Cluster::start(2, 1, &["maxmemory=123456789"]), Folder::new());
    cluster.client(0).call(&["ACL", "SETUSER", "shop", "on", ">secret", "+@all"]);
    let files = folder.0.path().join("files").display().to_string();
    folder.expect(cluster.nodes[0].port, "backup", &[]);
    assert!(cluster.admin(&["backup", &files]).0);
    for from in [folder.address(), format!("{files}/shard-0.rdb")] {
        let (node, spool) =
            (Standalone::start(&["fsync=no"]), folder.0.path().display().to_string());
        for (words, has) in [(&[][..], false), (&["--users", "--settings"], true)] {
            let (is_done, said) =
                admin(node.port, &[&["restore", &from, "--spool", &spool], words].concat());
            assert!(is_done, "{said}");
            assert_eq!(node.client().call(&["AUTH", "shop", "secret"]).is_error(), !has);
            assert_eq!(
                node.client()
                    .call(&["CONFIG", "GET", "maxmemory"])
                    .to_string()
                    .contains("123456789"),
                has
            );
        }
    }
}

#[test]
fn a_backup_whose_folder_is_taken_over_fails() {
    let (node, folder) = (Standalone::start(&["fsync=no"]), Folder::new());
    let words = ["backup", &folder.address(), "--follow", "--interval", "1s"];
    let follow =
        Process::start("backup", &mut super::command(node.port, &[], &words), folder.0.path());
    wait::until_true("the backup to begin", LIMIT, || follow.log().contains("are stored"));
    folder.expect(Standalone::start(&["fsync=no"]).port, "backup", &["--take-over"]);
    wait::until_true("it to fail", LIMIT, || follow.log().contains("the backup of another store"));
}
