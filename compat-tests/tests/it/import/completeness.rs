//! Whatever an import calls complete is complete: each test makes one of its messages false.

use std::process::Command;

use compat_tests::client::Client;
use compat_tests::process::Process;
use compat_tests::redis::Redis;
use compat_tests::resp::Value;
use compat_tests::standalone::{Standalone, admin, program};
use compat_tests::wait;
use tempfile::TempDir;

use super::STEP_LIMIT;

const AT_ONCE: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

/// Runs `ringfort admin import` between two ports.
pub(crate) struct Importer {
    source: u16,
    target: u16,
    dir: TempDir,
}

impl Importer {
    pub(crate) fn new(source: u16, target: u16) -> Importer {
        Importer { source, target, dir: TempDir::new().expect("a temporary folder") }
    }

    /// Starts one, and waits until it has the snapshot.
    pub(crate) fn follow(&self, words: &[&str]) -> Process {
        let mut command = Command::new(program());
        command.args(["admin", "--node", &format!("127.0.0.1:{}", self.target + 10_000)]);
        let mut process =
            Process::start("import", command.args(self.arguments()).args(words), self.dir.path());
        for value in ["in the snapshot", "in the stream"] {
            call(self.source, &["SET", "begun", value]);
            wait::until_true("the import to begin", STEP_LIMIT, || {
                process.expect_running();
                call(self.target, &["GET", "begun"]) == Value::Bulk(value.into())
            });
        }
        process
    }

    pub(crate) fn run(&self, words: &[&str]) -> (bool, String) {
        let arguments = self.arguments();
        admin(
            self.target,
            &arguments.iter().map(String::as_str).chain(words.iter().copied()).collect::<Vec<_>>(),
        )
    }

    fn arguments(&self) -> [String; 4] {
        let spool = self.dir.path().join("spool").display().to_string();
        ["import".into(), format!("redis://127.0.0.1:{}", self.source), "--spool".into(), spool]
    }
}

fn call(port: u16, words: &[&str]) -> Value {
    Client::connect(port).expect("it runs").call(words)
}

/// Sends commands over one connection, and returns the last reply.
fn send(port: u16, lines: &str) -> Value {
    let mut client = Client::connect(port).expect("it runs");
    let replies = lines.split(" ; ").map(|line| client.call(&line.split(' ').collect::<Vec<_>>()));
    replies
        .inspect(|reply| assert!(!reply.is_error(), "{lines}: {reply}"))
        .reduce(|_, last| last)
        .expect("a command")
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn what_the_cluster_cannot_repeat_is_copied_while_the_import_follows() {
    let (redis, node) = (Redis::start_newer(&AT_ONCE), Standalone::start(&["fsync=no"]));
    let _following = Importer::new(redis.port, node.port).follow(&[]);
    for (writes, read) in [
        ("XADD a MAXLEN ~ 1000 LIMIT 100 * f v", "XRANGE a - +"),
        ("XADD b IDMP p i * f v ; XADD b IDMP p i * f v ; RENAME b c", "XRANGE c - +"),
        ("SET d 1 ; COPY d e DB 3", "SELECT 3 ; GET e"),
        (
            "RPUSH l 1 2 ; MSET w1 9 w2 8 ; SORT l BY w* STORE m ; RPUSH m 3 ; LMOVE m n LEFT LEFT",
            "LRANGE n 0 -1",
        ),
    ] {
        send(redis.port, writes);
        wait::until_true(writes, STEP_LIMIT, || send(node.port, read) == send(redis.port, read));
    }
    send(redis.port, "XGROUP CREATE a g 0 ; XREADGROUP GROUP g c STREAMS a > ; SET delivered 1");
    wait::until_true("the delivery", STEP_LIMIT, || {
        send(node.port, "EXISTS delivered").integer() == 1
    });
    let idle = |port| send(port, "XPENDING a g - + 1").items()[0].items()[2].integer();
    assert!(idle(node.port) <= idle(redis.port), "another worker would take the job");
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_range_that_only_valkey_stores_arrives_without_a_comparison() {
    let (valkey, node) = (Redis::start_valkey(&AT_ONCE), Standalone::start(&["fsync=no"]));
    let _following = Importer::new(valkey.port, node.port).follow(&[]);
    send(valkey.port, "CONFIG SET zset-max-listpack-entries 0 ; ZADD z 1 a 2 b 3 c 4 d");
    let stored = send(valkey.port, "ZRANGESTORE y z -inf inf BYSCORE LIMIT -2 -1");
    assert_ne!(stored.integer(), 0, "this Valkey does not differ from Redis");
    let read = |port| send(port, "ZRANGE y 0 -1");
    wait::until_true("the copy", STEP_LIMIT, || read(node.port) == read(valkey.port));
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_switch_fails_while_a_key_is_missing_also_in_a_later_run() {
    let (redis, node) = (Redis::start_newer(&AT_ONCE), Standalone::start(&["fsync=no"]));
    send(redis.port, "ARSET early 0 x");
    let importer = Importer::new(redis.port, node.port);
    let following = importer.follow(&[]);
    send(redis.port, "ARSET late 0 x ; SET after 1");
    wait::until_true("the writes", STEP_LIMIT, || send(node.port, "EXISTS after").integer() == 1);
    drop(following);
    let (is_done, said) = importer.run(&["--switch", "--compare", "none"]);
    assert!(
        !is_done
            && said.contains("\"early\"")
            && said.contains("\"late\"")
            && !said.contains("every write"),
        "{said}"
    );
    send(redis.port, "DEL early");
    let (is_done, said) = importer.run(&["--switch", "--accept-missing"]);
    assert!(
        is_done && said.contains("except") && said.contains("\"late\"") && !said.contains("early"),
        "{said}"
    );
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_source_that_restarts_empty_does_not_wipe_the_copy() {
    let (mut redis, node) = (Redis::start_newer(&AT_ONCE), Standalone::start(&["fsync=no"]));
    send(redis.port, "MSET a 1 b 1 c 1 d 1");
    let importer = Importer::new(redis.port, node.port);
    drop(importer.follow(&[]));
    redis.process.kill();
    redis.start_again();
    redis.wait_until_ready();
    send(redis.port, "FLUSHALL ; SET new 1");
    let (is_done, said) = importer.run(&["--switch"]);
    assert!(!is_done && said.contains("it has 1, and the cluster keeps its 5"), "{said}");
    assert_eq!(send(node.port, "DBSIZE").integer(), 5);
    assert!(importer.run(&["--switch", "--recopy"]).0);
    assert_eq!(send(node.port, "DBSIZE").integer(), 1);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn the_comparison_finds_a_key_that_only_the_cluster_has() {
    let (redis, node) = (Redis::start_newer(&AT_ONCE), Standalone::start(&["fsync=no"]));
    let importer = Importer::new(redis.port, node.port);
    let following = importer.follow(&[]);
    send(node.port, "SET extra 1");
    // By then the place is noted, so the next run takes no new snapshot.
    wait::until_true("the next line", STEP_LIMIT, || following.log().contains("has everything"));
    drop(following);
    let (is_done, said) = importer.run(&["--switch"]);
    assert!(is_done && said.contains("copied again: extra"), "{said}");
    assert_eq!(send(node.port, "EXISTS extra").integer(), 0, "{said}");
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn the_comparison_finds_a_write_that_the_source_does_not_replicate() {
    let (redis, node) = (Redis::start(&AT_ONCE), Standalone::start(&["fsync=no"]));
    let importer = Importer::new(redis.port, node.port);
    let following = importer.follow(&[]);
    send(redis.port, "SET bits x ; BITFIELD bits OVERFLOW FAIL INCRBY u4 100 70000");
    wait::until_true("the next line", STEP_LIMIT, || following.log().contains("has everything"));
    drop(following);
    let (is_done, said) = importer.run(&["--switch", "--compare", "all"]);
    assert!(is_done && said.contains("copied again: bits"), "{said}");
    assert_eq!(send(node.port, "STRLEN bits").integer(), 13, "{said}");
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_service_without_client_and_config_is_scanned_and_switched() {
    let hidden = ["--rename-command", "CLIENT", "", "--rename-command", "CONFIG", ""];
    let (redis, node) = (Redis::start_newer(&hidden), Standalone::start(&["fsync=no"]));
    send(redis.port, "MSET a 1 b 2");
    call(
        redis.port,
        &[
            "FUNCTION",
            "LOAD",
            "#!lua name=l\nredis.register_function('f', function() return 7 end)",
        ],
    );
    let (is_done, said) = Importer::new(redis.port, node.port).run(&["--scan", "--switch"]);
    assert!(
        is_done && said.contains("cannot be paused") && said.contains("all are equal"),
        "{said}"
    );
    assert_eq!(
        (send(node.port, "DBSIZE").integer(), send(node.port, "FCALL f 0").integer()),
        (2, 7)
    );
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn an_import_fails_if_the_cluster_evicts_keys() {
    let redis = Redis::start_newer(&AT_ONCE);
    let node = Standalone::start(&["fsync=no", "maxmemory=3mb", "maxmemory-policy=allkeys-lru"]);
    let fill = "for i = 1, 6000 do redis.call('SET', i, string.rep('x', 1000)) end";
    call(redis.port, &["EVAL", fill, "0"]);
    let (is_done, said) = Importer::new(redis.port, node.port).run(&["--once"]);
    assert!(!is_done && said.contains("has evicted keys"), "{said}");
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_flush_at_the_source_leaves_the_clusters_own_keys() {
    let (redis, node) = (Redis::start_newer(&AT_ONCE), Standalone::start(&["fsync=no"]));
    send(node.port, "SET own 1");
    let _following = Importer::new(redis.port, node.port).follow(&["--existing", "replace"]);
    send(redis.port, "FLUSHDB ; SET after 1");
    wait::until_true("the writes", STEP_LIMIT, || send(node.port, "EXISTS after").integer() == 1);
    assert_eq!(send(node.port, "EXISTS own").integer(), 1);
}
