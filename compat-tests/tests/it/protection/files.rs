//! Who can read the files of nodes and backups.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use compat_tests::golden::{Release, folders};

use super::{Host, expect_ok};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").mode() & 0o7777
}

/// Returns the number of files and folders.
fn expect_private(path: &Path) -> usize {
    // A temporary file may be gone.
    let Ok(file) = fs::metadata(path) else { return 0 };
    assert_eq!(file.mode() & 0o077, 0, "{}", path.display());
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    1 + entries.map(|entry| expect_private(&entry.path())).sum::<usize>()
}

#[test]
fn other_users_cannot_read_logs_or_backups_whatever_the_umask() {
    let host = Host::new();
    let _machine = host.start(0, "");
    host.admin("--dir m0 init --replicas 1");
    expect_ok(&mut host.client(0), "SET k secret");
    host.admin("--dir m0 checkpoint");
    host.admin("--dir m0 backup rdb");
    host.admin(&format!("--dir m0 backup file://{}", host.path("archive").display()));
    for name in ["m0", "rdb", "archive"] {
        assert!(expect_private(&host.path(name)) > 2, "{name} is empty");
    }
}

#[test]
fn the_folder_of_an_older_release_is_closed_but_not_its_socket_or_its_group() {
    let host = Host::new();
    folders::unpack_standalone(&Release::with_machines()[0], &host.path("m0"));
    for (before, place, after) in [(0o755, ".", 0o700), (0o2775, ".", 0o2770), (0o755, "m0", 0o755)]
    {
        fs::set_permissions(host.path("m0"), PermissionsExt::from_mode(before))
            .expect("our own folder");
        let _node = host.serve(&format!("unixsocket {place}/socket\npidfile {place}/id"));
        let names =
            ["m0", "m0/log", "m0/packs", &format!("{place}/socket"), &format!("{place}/id")];
        assert_eq!(names.map(|name| mode(&host.path(name))), [after, 0o700, 0o700, 0o777, 0o666]);
    }
}
