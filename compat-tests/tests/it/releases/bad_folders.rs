//! Data folders that a node must refuse, and a disk without room: the error says what to do, and the data is not
//! changed.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use compat_tests::disk::Disk;
use compat_tests::golden::folders::STANDALONE;
use compat_tests::golden::{Release, answers, folders};
use compat_tests::ports;
use compat_tests::standalone::{Standalone, admin, program};

/// Offsets in the header of a log file. The checksum covers everything after it.
const CHECKSUM_AT: u64 = 8;
const FORMAT_AT: u64 = 12;
const VERSION_AT: u64 = 48;
const HEADER_BYTES: usize = 64;

/// A stopped node with a checkpoint, and a later write in its log.
fn written_folder() -> Standalone {
    let mut node = Standalone::start(&[]);
    assert!(!node.data_dir().join("checkpoints").exists(), "a new node has no sled store");
    let mut client = node.client();
    assert_eq!(client.call(&["SET", "old", "1"]).text(), "OK");
    let (made, said) = admin(node.port, &["checkpoint"]);
    assert!(made, "{said}");
    assert_eq!(client.call(&["SET", "new", "1"]).text(), "OK");
    assert!(node.process.terminate().success());
    node
}

/// Starts a node that has to refuse its folder. Returns its error.
fn refusal(through: &[&str], data: &Path) -> String {
    let listen = format!("127.0.0.1:{}", ports::free());
    let program = program().display().to_string();
    let mut start = Command::new("timeout");
    start.arg("20").args(through).args([&program, "serve", "--listen", &listen]);
    let output = start.arg("--data-dir").arg(data).output();
    let Output { status, stderr, .. } = output.expect("coreutils are everywhere");
    assert_eq!(status.code(), Some(1), "it started: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stderr).expect("text")
}

/// Checks that the restored folder still has both keys.
fn expect_whole(mut node: Standalone) {
    node.start_again();
    node.wait_until_ready();
    assert_eq!(node.client().call(&["MGET", "old", "new"]).to_string(), r#"["1", "1"]"#);
}

fn segments(data: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(data.join("log")).expect("the log's folder").flatten();
    let mut segments: Vec<PathBuf> = files.map(|file| file.path()).collect();
    segments.retain(|path| path.extension().is_some_and(|end| end == "log"));
    segments.sort();
    segments
}

/// Writes until the disk is full.
fn fill(filler: &Path) {
    let mut file = File::create(filler).expect("a new file");
    while file.write_all(&[1; 1024]).is_ok() {}
}

#[test]
fn data_of_a_newer_version_names_the_version_that_reads_it() {
    let node = written_folder();
    let last = segments(&node.data_dir()).pop().expect("a segment");
    let segment = File::options().read(true).write(true).open(last).expect("a segment");
    let mut header = [0; HEADER_BYTES];
    segment.read_exact_at(&mut header, 0).expect("a whole header");
    segment.write_all_at(&99_u32.to_le_bytes(), FORMAT_AT).expect("a writable file");
    segment.write_all_at(b"9.9.9\0\0\0", VERSION_AT).expect("a writable file");
    let mut newer = [0; HEADER_BYTES];
    segment.read_exact_at(&mut newer, 0).expect("a whole header");
    let checksum = crc32c::crc32c(&newer[FORMAT_AT as usize..]);
    segment.write_all_at(&checksum.to_le_bytes(), CHECKSUM_AT).expect("a writable file");
    let said = refusal(&[], &node.data_dir());
    assert!(
        said.contains("was written by Ringfort 9.9.9: start that version or a newer one"),
        "{said}"
    );
    assert!(!said.contains("replace this node"), "it is not damaged: {said}");
    segment.write_all_at(&header, 0).expect("a writable file");
    expect_whole(node);
}

#[test]
fn a_folder_that_was_copied_in_part_is_refused_and_whole_with_the_rest() {
    let node = written_folder();
    let (data, aside) = (node.data_dir(), node.data_dir().with_extension("aside"));
    for part in ["packs", "log"] {
        std::fs::rename(data.join(part), &aside).expect("a folder of the data");
        let said = refusal(&[], &data);
        assert!(said.contains("not mounted"), "without {part}: {said}");
        let _ = std::fs::remove_dir_all(data.join(part));
        std::fs::rename(&aside, data.join(part)).expect("as it was");
    }
    expect_whole(node);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_folder_that_cannot_be_written_is_named() {
    let node = written_folder();
    let data = node.data_dir().display().to_string();
    let script = format!(
        "mount --bind '{data}' '{data}' && mount -o remount,ro,bind '{data}' && exec \"$@\""
    );
    let said = refusal(&["unshare", "--mount", "sh", "-c", &script, "sh"], Path::new(&data));
    assert!(said.contains(&data) && said.contains("Read-only file system"), "{said}");
    expect_whole(node);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn without_room_to_convert_its_checkpoints_a_node_says_so_and_keeps_them() {
    let release = Release::all().into_iter().next().expect("there was a release");
    let (wanted, dir) = (release.answers(STANDALONE), tempfile::tempdir().expect("a folder"));
    let (disk, data) = (Disk::create(dir.path(), "disk", 16), dir.path().join("data"));
    folders::unpack_standalone(&release, &data);
    std::os::unix::fs::symlink(disk.path(), data.join("packs")).expect("a link");
    let filler = disk.path().join("filler");
    fill(&filler);
    let said = refusal(&[], &data);
    assert!(said.contains("no room to convert the checkpoints"), "{said}");
    std::fs::remove_file(filler).expect("it was made");
    let home = tempfile::tempdir().expect("a temporary folder");
    std::os::unix::fs::symlink(&data, home.path().join("data")).expect("a link");
    let node = Standalone::start_in(home, &[], &[]);
    answers::expect_same(&mut node.client(), &wanted, "with room");
    assert!(!data.join("checkpoints").exists());
}
