//! Creates, packs and opens the data folders of a release.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use super::backups::Backups;
use super::{Release, answers, expect_admin, graphs, import};
use crate::cluster::{Cluster, Site, info_field};
use crate::standalone::Standalone;
use crate::{disk, wait};

/// Names of the folders, also in `write.txt` and `read.txt`.
pub const STANDALONE: &str = "standalone";
/// See [`STANDALONE`].
pub const CLUSTER: &str = "cluster";
/// The name of the answers to commands that run only once.
pub const RESENT: &str = "resent";
/// The cluster's ports are in its data, so it needs a loopback interface of its own (`loopback`).
const PORT: u16 = 7_000;
const SHARDS: usize = 2;
const REPLICAS: usize = 3;
/// Any node answers for every key, and there is a second database.
pub const CLUSTER_SETTINGS: [&str; 2] = ["redirect=forward", "cluster-databases=2"];
/// Slots to move before the migration is stopped: some, but far from all.
const MOVED_MIN: u64 = 500;
const MOVE_LIMIT: Duration = Duration::from_secs(60);

/// Lets the release under test write its folders, backups and replies.
pub fn make(release: &Release) {
    std::fs::create_dir_all(release.file("")).expect("the repository is writable");
    make_standalone(release);
    crate::loopback::with_recorded_ports(|| make_cluster(release));
}

fn make_standalone(release: &Release) {
    let mut node = Standalone::start(&[]);
    let mut client = node.client();
    let backups = Backups::create();
    let resent = answers::write(&mut client, STANDALONE, || checkpoint(node.port, &backups));
    save(release, RESENT, &resent);
    backups.finish(node.port, release, STANDALONE);
    save(release, STANDALONE, &answers::read(&mut client, STANDALONE));
    graphs::wait_until_stored(&node.data_dir(), 1);
    // Killed, so that the last commands are only in the log.
    node.process.kill();
    pack(&node.data_dir(), &release.file("standalone.tar.gz"));
}

fn make_cluster(release: &Release) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut cluster = open_cluster(&dir, &[]);
    let mut client = cluster.client(0);
    let backups = Backups::create();
    answers::write(&mut client, CLUSTER, || checkpoint(PORT, &backups));
    // Before the backups end, so that the archives have the entries of a migration.
    move_and_cancel(&cluster);
    backups.finish(PORT, release, CLUSTER);
    move_half(&cluster);
    save(release, CLUSTER, &answers::read(&mut client, CLUSTER));
    cluster.wait_until_replicas_agree();
    (0..cluster.nodes.len()).for_each(|index| cluster.kill_node(index));
    pack(&dir.path().join("data"), &release.file("cluster.tar.gz"));
}

/// Writes a checkpoint and begins the archives, in the middle of an import.
fn checkpoint(port: u16, backups: &Backups) {
    import::during(port, || {
        expect_admin(port, &["checkpoint"]);
        backups.begin(port);
    });
}

/// Moves some of the slots of shard 1 to shard 0.
fn move_and_cancel(cluster: &Cluster) {
    expect_admin(PORT, &["scale", "--shards", "1"]);
    wait::until_true("slots to move", MOVE_LIMIT, || moved(cluster) >= 2 * MOVED_MIN);
    expect_admin(PORT, &["scale", "--cancel"]);
    wait_until_settled(cluster);
}

/// Starts a migration to shard 1, and stops it halfway by filling that shard's memory.
fn move_half(cluster: &Cluster) {
    expect_admin(PORT, &["scale", "--shards", "2"]);
    wait::until_true("slots to move back", MOVE_LIMIT, || moved(cluster) >= MOVED_MIN);
    set_maxmemory(cluster, "1");
}

fn moved(cluster: &Cluster) -> u64 {
    cluster_field(cluster, "migration_slots_done").unwrap_or_default()
}

/// Sets `maxmemory` on the nodes of shard 1: with 0 they accept slots, with 1 none.
pub fn set_maxmemory(cluster: &Cluster, bytes: &str) {
    for index in REPLICAS..SHARDS * REPLICAS {
        let set = cluster.client(index).call(&["CONFIG", "SET", "maxmemory", bytes]);
        assert!(!set.is_error(), "{set}");
    }
}

/// Waits until the migration has ended.
pub fn wait_until_settled(cluster: &Cluster) {
    wait::until_true("the migration to end", MOVE_LIMIT, || !is_migrating(cluster));
}

/// Whether a migration is in progress.
pub fn is_migrating(cluster: &Cluster) -> bool {
    cluster_field(cluster, "migration_in_progress") != Some(0)
}

fn cluster_field(cluster: &Cluster, name: &str) -> Option<u64> {
    info_field(cluster.nodes[0].port, "cluster", name)?.parse().ok()
}

/// Starts a standalone node on a copy of the release's folder, with a prefix for its command.
pub fn open_standalone(release: &Release, through: &[&str]) -> Standalone {
    let dir = tempfile::tempdir().expect("a temporary folder");
    unpack_standalone(release, &dir.path().join("data"));
    Standalone::start_in(dir, through, &[])
}

/// Unpacks the standalone node's folder.
pub fn unpack_standalone(release: &Release, to: &Path) {
    unpack(&release.file("standalone.tar.gz"), to);
}

/// Starts a cluster on the folders in `dir/data`, or a new one if there are none. Call it only on a separate
/// loopback interface.
pub fn open_cluster(dir: &TempDir, settings: &[&str]) -> Cluster {
    let data = dir.path().join("data");
    std::fs::create_dir_all(&data).expect("a temporary folder is writable");
    let site = |index: usize| Site {
        data_dir: Some(data.join(format!("node-{index}"))),
        ..Site::default()
    };
    Cluster::start_at(PORT, SHARDS, REPLICAS, &[&CLUSTER_SETTINGS, settings].concat(), site)
}

/// Unpacks the cluster's folders for [`open_cluster`].
pub fn unpack_cluster(release: &Release) -> TempDir {
    let dir = tempfile::tempdir().expect("a temporary folder");
    unpack(&release.file("cluster.tar.gz"), &dir.path().join("data"));
    dir
}

pub(super) fn save(release: &Release, folder: &str, text: &str) {
    let path = release.file(&format!("{folder}.txt"));
    std::fs::write(path, text).expect("the repository is writable");
}

/// Packs a folder into an archive. A copy first turns zeros into holes, of which the log's files mostly consist.
pub(super) fn pack(from: &Path, archive: &Path) {
    let copies = tempfile::tempdir().expect("a temporary folder");
    let copy = copies.path().join("data");
    disk::copy(from, &copy);
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sparse", "--sort=name", "--owner=0", "--group=0"]);
    tar.arg("--numeric-owner").arg("--file").arg(archive).arg("--directory").arg(copy).arg(".");
    assert!(tar.status().expect("there is tar").success(), "{tar:?}");
}

pub(super) fn unpack(archive: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a new folder");
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--file"]).arg(archive).arg("--directory").arg(to);
    assert!(tar.status().expect("there is tar").success(), "{tar:?}");
}
