//! The target has what the source has, whatever breaks on the way.

use std::time::Duration;

use redis_source::{Options, SourceReader, SourceUrl, discover};

use crate::server::{Server, programs};
use crate::target::Target;

/// No delay before a snapshot, for more replicas to come.
const AT_ONCE: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

/// A key of each type, and some that are larger than compact encodings take.
fn fill(source: &Server) {
    for words in [
        "SET text value",
        "SET number 12345",
        "SET timed value PXAT 9999999999999",
        "RPUSH list a b 7",
        "SADD set one two three",
        "SADD numbers 3 1 2",
        "HSET hash field value other 1",
        "ZADD zset 1.5 a -1 b",
        "XADD stream 1-1 field value",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group me STREAMS stream >",
        "PFADD log a b c",
    ] {
        run(source, words);
    }
    let many = (1..600).map(|number| format!(" x{number}")).collect::<String>();
    run(source, &format!("SADD large{many}"));
    run(source, &format!("RPUSH long{many}"));
}

fn run(source: &Server, words: &str) {
    let reply = source.call(&words.split(' ').collect::<Vec<_>>());
    assert!(!matches!(reply, resp::Value::Error(_)), "{words}: {reply:?}");
}

#[tokio::test]
#[ignore = "cargo xtask test: redis"]
async fn a_lost_connection_loses_nothing() {
    for (program, arguments) in programs() {
        let mut source = Server::start_program(&program, &[&AT_ONCE, arguments].concat());
        fill(&source);
        let endpoint = source.endpoint().await;
        let (spool, options) = (source.spool("spool"), Options::default());
        let start = |from| SourceReader::start(endpoint.clone(), from, &spool, options.clone());
        let (mut follower, mut target) = (start(None).await.unwrap(), Target::new());

        // Writes during the snapshot, with another database, and a script whose writes belong
        // together.
        run(
            &source,
            "EVAL redis.call('SELECT','3')redis.call('SET','a','1')redis.call('INCR','a') 0",
        );
        let offset = source.offset();
        target.follow(&mut follower, |target| target.position.offset >= offset).await;
        target.expect_equal(&endpoint).await;

        // The connection breaks: the source continues where it was.
        run(&source, "CLIENT KILL TYPE replica");
        run(&source, "SREM set one");
        run(&source, "APPEND text more");
        let offset = source.offset();
        target.follow(&mut follower, |target| target.position.offset >= offset).await;
        target.expect_equal(&endpoint).await;
        assert_eq!((target.snapshots, follower.progress().reconnects), (1, 1));

        // So does it for another follower.
        drop(follower);
        run(&source, "DEL list");
        let mut follower = start(Some(target.position.clone())).await.unwrap();
        let offset = follower.pause_writes(60_000).await.unwrap();
        target.follow(&mut follower, |target| target.position.offset >= offset).await;
        target.expect_equal(&endpoint).await;
        assert_eq!(target.snapshots, 1);
        follower.resume_writes().await.unwrap();

        // A source that lost its data starts again.
        source.restart();
        run(&source, "SET new life");
        target.follow(&mut follower, |target| target.snapshots == 2).await;
        let offset = source.offset();
        target.follow(&mut follower, |target| target.position.offset >= offset).await;
        target.expect_equal(&endpoint).await;
    }
}

#[tokio::test]
#[ignore = "cargo xtask test: redis"]
async fn a_source_without_replication_is_scanned() {
    let source = Server::start(&["--rename-command", "PSYNC", ""]);
    fill(&source);
    let endpoint = source.endpoint().await;
    let options = Options { by_scan: true, ..Options::default() };
    let spool = source.spool("spool");
    let mut follower = SourceReader::start(endpoint.clone(), None, &spool, options).await.unwrap();
    let mut target = Target::new();
    target.follow(&mut follower, |target| target.snapshots == 1).await;
    run(&source, "SREM set one");
    run(&source, "DEL list");
    run(&source, "SET timed value PXAT 9999999999998");
    let offset = follower.pause_writes(60_000).await.unwrap();
    target.follow(&mut follower, |target| target.position.offset >= offset).await;
    target.expect_equal(&endpoint).await;

    // What changes while the connection is lost is noticed too.
    follower.resume_writes().await.unwrap();
    run(&source, "CLIENT KILL TYPE pubsub");
    run(&source, "SET another 1");
    target.follow(&mut follower, |target| target.snapshots == 2).await;
    target.expect_equal(&endpoint).await;
}

#[tokio::test]
#[ignore = "cargo xtask test: redis"]
async fn a_slow_target_is_waited_for() {
    let source = Server::start(&AT_ONCE);
    let endpoint = source.endpoint().await;
    let (spool, options) =
        (source.spool("spool"), Options { spool_bytes_max: 1 << 20, ..Options::default() });
    let mut follower = SourceReader::start(endpoint.clone(), None, &spool, options).await.unwrap();
    let value = "x".repeat(100_000);
    for number in 0..50 {
        source.call(&["SET", &format!("key{}", number % 9), &value]);
    }
    source.wait("the spool to be full", || follower.progress().state.contains("full"));
    let files = std::fs::read_dir(&spool).unwrap();
    let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(bytes < 2 << 20, "{bytes}");
    let (mut target, offset) = (Target::new(), source.offset());
    target.follow(&mut follower, |target| target.position.offset >= offset).await;
    target.expect_equal(&endpoint).await;
    assert_eq!(target.snapshots, 1);
}

#[tokio::test]
#[ignore = "cargo xtask test: redis"]
async fn an_encrypted_source_is_followed_if_its_certificate_is_right() {
    let dir = tempfile::tempdir().unwrap();
    let names = ["127.0.0.1".to_owned()];
    let day = Duration::from_secs(86_400);
    let authority = tls::Authority::new("source").unwrap();
    authority.issue_to_folder(dir.path(), "the source", &names, day).unwrap();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let (port, files) =
        (test_support::ports::reserve().to_string(), ["tls.crt", "tls.key", "ca.crt"].map(file));
    let [certificate, key, authorities] = &files;
    let arguments = ["--tls-port", &port, "--tls-cert-file", certificate, "--tls-key-file", key];
    let arguments = [&arguments[..], &["--tls-ca-cert-file", authorities], &AT_ONCE].concat();
    let source = Server::start(&arguments);
    run(&source, "SET a 1");

    let url: SourceUrl = format!("rediss://127.0.0.1:{port}").parse().unwrap();
    let error = discover(&url).await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
    let url = url.with_certificates(dir.path().into());
    let endpoint = discover(&url).await.unwrap().remove(0);
    let (spool, options) = (source.spool("spool"), Options::default());
    let mut follower = SourceReader::start(endpoint.clone(), None, &spool, options).await.unwrap();
    run(&source, "INCR a");
    let (mut target, offset) = (Target::new(), source.offset());
    target.follow(&mut follower, |target| target.position.offset >= offset).await;
    target.expect_equal(&endpoint).await;
}
