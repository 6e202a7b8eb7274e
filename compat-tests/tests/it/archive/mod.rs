//! `ringfort admin backup URL`, and restoring to a moment. A storage server stands in for S3.

mod completeness;

use std::process::Command;
use std::time::{Duration, SystemTime};

use compat_tests::ports;
use compat_tests::process::Process;
use compat_tests::random::{self, Random};
use compat_tests::standalone::{Standalone, program, target};
use compat_tests::storage::{self, Fault};
use compat_tests::trials::TrialOptions;
use compat_tests::trials::restores;
use compat_tests::wait;

const KEY: &str = "0123456789abcdef0123456789abcdef";

/// A storage server with one bucket, `backups`. It refuses unknown users.
struct Storage {
    port: u16,
    _process: Process,
    dir: tempfile::TempDir,
}

impl Storage {
    fn start() -> Storage {
        let (dir, port) = (tempfile::tempdir().expect("a temporary folder"), ports::free());
        let server = target().join("compat-clients/node/node_modules/s3rver/bin/s3rver.js");
        let mut command = Command::new("node");
        command.arg(server).args(["--address", "127.0.0.1", "--port", &port.to_string()]);
        command.args(["--silent", "--configure-bucket", "backups", "--directory"]).arg(dir.path());
        let process = Process::start("storage", &mut command, dir.path());
        wait::until_true("the storage server", Duration::from_secs(30), || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        Storage { port, _process: process, dir }
    }

    /// Whether any stored object has these bytes.
    fn contains(&self, bytes: &[u8]) -> bool {
        let start = &bytes[..64];
        let mut folders = vec![self.dir.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).expect("our own folder").flatten() {
                let path = entry.path();
                if path.is_dir() {
                    folders.push(path);
                } else if std::fs::read(&path)
                    .is_ok_and(|data| data.windows(64).any(|w| w == start))
                {
                    return true;
                }
            }
        }
        false
    }

    /// What the providers' own tools read. The server knows one user, `S3RVER`.
    fn variables(&self, user: &str) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port)),
            ("AWS_ACCESS_KEY_ID", user.into()),
            ("AWS_SECRET_ACCESS_KEY", "S3RVER".into()),
            ("AWS_REGION", "us-east-1".into()),
        ]
    }
}

/// `ringfort admin WORDS` with these variables.
fn command(port: u16, variables: &[(&str, String)], words: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.args(["admin", "--node", &format!("127.0.0.1:{}", port + 10_000)]).args(words);
    command.envs(variables.iter().map(|(name, value)| (name, value)));
    command
}

/// Runs `ringfort admin WORDS`; returns whether it succeeded, and its output.
fn admin(port: u16, variables: &[(&str, String)], words: &[&str]) -> (bool, String) {
    let output = command(port, variables, words).output().expect("the server's program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

#[test]
#[ignore = "cargo xtask long: root, minio"]
fn a_cluster_comes_back_as_it_was_at_any_moment() {
    let seed = random::seed();
    println!("COMPAT_SEED={seed}");
    let options = TrialOptions { rounds: 1, time: Duration::from_secs(60), megabytes: 0, seed };
    println!("{}", restores::run(options));
}

#[test]
fn a_continuous_backup_ends_when_it_has_failed_for_as_long_as_wanted() {
    let (node, dir) =
        (Standalone::start(&["fsync=no"]), tempfile::tempdir().expect("a temporary folder"));
    let folder = dir.path().join("shop");
    let address = format!("file://{}", folder.display());
    let port = node.port;
    let backup = std::thread::spawn(move || {
        let words = ["backup", &address, "--follow", "--interval=1s", "--fail-after=2s"];
        admin(port, &[], &words)
    });
    let until = |what, holds: &dyn Fn() -> bool| {
        wait::until_true(what, Duration::from_secs(30), holds);
    };
    until("the first round", &|| folder.join("ledger").exists());
    std::fs::rename(&folder, dir.path().join("away")).expect("the folder is there");
    std::fs::write(&folder, "not a folder").expect("the folder is writable");
    node.client().call(&["SET", "key", "value"]);
    until("the backup to end", &|| backup.is_finished());
    let (done, text) = backup.join().expect("no panic");
    // The shard's log or the ledger fails first.
    let last_word = text.lines().find(|line| line.starts_with("ringfort: "));
    assert!(!done && last_word.is_some_and(|line| line.contains("Not a directory")), "{text}");
}

#[test]
#[ignore = "cargo xtask test: node"]
fn a_backup_in_object_storage_is_encrypted_and_restored_elsewhere() {
    let (storage, node) = (Storage::start(), Standalone::start(&[]));
    let variables = storage.variables("S3RVER");
    let mut client = node.client();
    // Compression leaves random bytes as they are.
    let mut random = Random::new(random::seed());
    let needle: Vec<u8> = (0..512).flat_map(|_| random.bits().to_le_bytes()).collect();
    client.call(&[&b"SET"[..], b"secret", &needle]);
    // More than a part of an upload.
    client.call(&["SET", "large", &"x".repeat(40 << 20)]);
    let key = storage.dir.path().join("key");
    std::fs::write(&key, KEY).expect("the folder is writable");
    let key = key.display().to_string();
    let address = "s3://backups/shop";
    let expect = |port, words: &[&str]| {
        let (done, text) = admin(port, &variables, words);
        assert!(done, "{words:?}: {text}");
        text
    };
    expect(node.port, &["backup", address, "--key-file", &key]);
    client.call(&["SET", "secret", "changed"]);
    expect(node.port, &["backup", address, "--key-file", &key]);
    let listed = expect(node.port, &["backups", address, "--key-file", &key, "--verify"]);
    assert!(listed.contains("can be restored"), "{listed}");
    assert!(!storage.contains(&needle), "the backup is not encrypted");
    client.call(&[&b"SET"[..], b"open", &needle]);
    expect(node.port, &["backup", "s3://backups/open"]);
    assert!(storage.contains(&needle), "without a key it can be read");

    let other = Standalone::start(&["fsync=no"]);
    let spool = storage.dir.path().display().to_string();
    expect(other.port, &["restore", address, "--key-file", &key, "--spool", &spool]);
    assert_eq!(other.client().call(&["GET", "secret"]).text(), "changed");
    assert_eq!(other.client().call(&["STRLEN", "large"]).integer(), 40 << 20);
}

#[test]
#[ignore = "cargo xtask test: node"]
fn what_cannot_be_backed_up_or_restored_is_said_in_a_sentence() {
    let (storage, node) = (Storage::start(), Standalone::start(&["fsync=no"]));
    let variables = storage.variables("S3RVER");
    let refused = |variables: &[(&str, String)], words: &[&str], why: &str| {
        let (done, text) = admin(node.port, variables, words);
        assert!(!done && text.contains(why), "{words:?}: {text}");
    };
    let address = "s3://backups/shop";
    refused(&storage.variables("stranger"), &["backup", address], "access was denied");
    refused(&variables, &["backup", "s3://missing/shop"], "there is no such bucket");
    refused(&variables, &["restore", address], "has no backup");
    refused(&variables, &["backup", "folder", "--follow"], "need an address");
    assert!(admin(node.port, &variables, &["backup", address]).0);
    refused(&variables, &["restore", address, "--at", "2020-01-01 00:00:00"], "begins at");
    refused(&variables, &["restore", address, "--at", "@4102444800"], "the backup ends at");
    refused(&variables, &["restore", address, "--at", "noon"], "write it as");
}

/// The end of a continuous backup, in Unix milliseconds, as it says itself.
fn until_ms(port: u16, variables: &[(&str, String)], address: &str) -> u64 {
    let (_, text) = admin(port, variables, &["--json", "backups", address]);
    let text = text.split_once("\"until_ms\":").map_or("", |(_, rest)| rest.trim_start());
    text.split(|c: char| !c.is_ascii_digit()).next().and_then(|ms| ms.parse().ok()).unwrap_or(0)
}

#[test]
#[ignore = "cargo xtask test"]
fn a_backup_goes_on_when_its_storage_works_again() {
    let (storage, node) =
        (storage::Storage::start(), Standalone::start(&["checkpoint-entries=10"]));
    let (variables, address) = (storage.variables(), "s3://backups/shop");
    let mut client = node.client();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let words = ["backup", address, "--follow", "--interval", "1s", "--checkpoint-every", "1s"];
    let mut follow = command(node.port, &variables, &words);
    let mut follow = Process::start("backup", &mut follow, dir.path());
    let faults = [
        (Fault::SlowDown, u32::MAX, "127.0.0.1 answers 503"),
        // Such a short one is not always reported.
        (Fault::CutUploads, 3, ""),
        (Fault::Full, u32::MAX, "the storage is full: make room"),
        (Fault::Expired, u32::MAX, "the credentials have expired"),
    ];
    for (at, (fault, requests, message)) in faults.into_iter().enumerate() {
        storage.fail(fault, requests);
        for key in 0..20 {
            client.call(&["SET", &format!("{at}:{key}"), "x"]);
        }
        // Does not compress to nothing, and needs more than one part of an upload.
        let mut random = Random::new(at as u64);
        let large: Vec<u8> = (0..3 << 20).flat_map(|_| random.bits().to_le_bytes()).collect();
        client.call(&[&b"SET"[..], b"large", &large]);
        wait::until_true(&format!("{fault:?}"), Duration::from_secs(60), || {
            follow.expect_running();
            let is_over = requests == u32::MAX || storage.failures_left() == 0;
            is_over && follow.log().contains(message)
        });
        storage.heal();
        let written = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis();
        wait::until_true("the backup to go on", Duration::from_secs(60), || {
            follow.expect_running();
            u128::from(until_ms(node.port, &variables, address)) > written
        });
    }
    follow.kill();
    assert!(!follow.log().contains("cannot be restored"), "writes are missing: {}", follow.log());
    storage.fail(Fault::CutDownloads, 2);
    let other = Standalone::start(&["fsync=no"]);
    let spool = dir.path().display().to_string();
    let (done, text) = admin(other.port, &variables, &["restore", address, "--spool", &spool]);
    assert!(done, "{text}");
    assert_eq!(storage.failures_left(), 0, "no download was cut off");
    assert_eq!(other.client().call(&["DBSIZE"]).integer(), 81);
    let digests = [&node, &other].map(|node| node.client().call(&["DIGEST", "large"]).text());
    assert_eq!(digests[0], digests[1]);
}

#[test]
#[ignore = "cargo xtask long"]
fn a_backup_in_google_cloud_storage_is_verified_thinned_out_and_restored() {
    let (storage, node) =
        (storage::Storage::start(), Standalone::start(&["checkpoint-entries=10"]));
    let (variables, address) = (storage.google_variables(), "gs://backups/shop");
    let expect = |port, words: &[&str]| {
        let (done, text) = admin(port, &variables, words);
        assert!(done, "{words:?}: {text}");
    };
    let mut client = node.client();
    for round in 0..30 {
        for _ in 0..20 {
            client.call(&["INCR", "count"]);
        }
        if round % 5 == 0 {
            expect(node.port, &["backup", address, "--checkpoint-every", "1s"]);
        }
    }
    expect(node.port, &["backup", address, "--checkpoint-every", "1s"]);
    let before = storage.names().len();
    // All of it is older than `--keep` then.
    std::thread::sleep(Duration::from_secs(1));
    expect(node.port, &["backup", address, "--keep", "1s"]);
    assert!(storage.names().len() < before, "{:?}", storage.names());
    expect(node.port, &["backups", address, "--verify"]);
    let other = Standalone::start(&["fsync=no"]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    expect(other.port, &["restore", address, "--spool", &dir.path().display().to_string()]);
    assert_eq!(other.client().call(&["GET", "count"]).text(), "600");
    let (done, text) = admin(node.port, &variables, &["backup", "gs://missing/shop"]);
    assert!(!done && text.contains("there is no such bucket"), "{text}");
}

#[test]
fn a_standalone_node_keeps_its_log_for_a_backup_over_a_restart() {
    let mut node = Standalone::start(&["fsync=no", "checkpoint-entries=1500"]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let address = format!("file://{}/backup", dir.path().display());
    let backup = |port| {
        let (done, text) = admin(port, &[], &["backup", &address]);
        assert!(done, "{text}");
        text
    };
    let mut client = node.client();
    client.call(&["SET", "count", "0"]);
    backup(node.port);
    for _ in 0..2 {
        // As many as lead to a checkpoint, after which fewer are kept.
        for _ in 0..1_600 {
            client.call(&["INCR", "count"]);
        }
        node.process.kill();
        node.start_again();
        node.wait_until_ready();
        client = node.client();
    }
    // Longer than a node waits before it purges.
    std::thread::sleep(Duration::from_secs(2));
    let text = backup(node.port);
    assert!(!text.contains("cannot be restored"), "{text}");
}
