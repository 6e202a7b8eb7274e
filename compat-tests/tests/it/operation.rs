//! Operating a node: with few open files, with a log that cannot be written, while it loads its data, and with
//! changed settings. Also its errors and the metrics for alerts.

use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::http;
use compat_tests::ports;
use compat_tests::process::Process;
use compat_tests::resp::Value;
use compat_tests::standalone::{Standalone, program};
use compat_tests::wait;
use compat_tests::words;

const LIMIT: Duration = Duration::from_secs(30);

/// Starts a node from a shell that executes `first` before it.
fn start_after(first: &str) -> Standalone {
    Standalone::start_through(&["sh", "-c", &format!("{first}; exec \"$@\""), "sh"], &[])
}

/// Whether the program succeeded, and its output.
fn run(command: &mut Command) -> (bool, String) {
    let output = command.output().expect("the server's program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

#[test]
fn a_node_raises_its_limit_of_open_files() {
    // A node without clients has some 100 open.
    let node = start_after("ulimit -Sn 150");
    let mut clients: Vec<Client> = (0..100).map(|_| node.client()).collect();
    for client in &mut clients {
        assert_eq!(client.call(&["PING"]).text(), "PONG");
    }
}

#[test]
fn clients_do_not_take_the_last_open_files() {
    let node = start_after("ulimit -n 300");
    let mut client = node.client();
    assert_eq!(client.call(&["CONFIG", "GET", "maxclients"]).items()[1].text(), "44");
    let refused = client.call(&["CONFIG", "SET", "maxclients", "45"]).to_string();
    assert!(refused.ends_with("number of clients, try with 44"), "{refused}");
    let _others: Vec<Client> = (0..250).map(|_| node.client()).collect();
    let peer = format!("127.0.0.1:{}", node.port + 10_000);
    let (made, text) = run(Command::new(program()).args(["admin", "--node", &peer, "checkpoint"]));
    assert!(made, "{text}");
    assert_eq!(client.call(&["SET", "k", "v"]).text(), "OK");
}

#[test]
fn a_node_outlives_a_log_that_cannot_be_written() {
    let mut node = start_after("exec 2>/dev/full");
    assert_eq!(node.client().call(&["CONFIG", "SET", "timeout", "0"]).text(), "OK");
    node.process.expect_running();
    assert!(node.process.terminate().success());
}

#[test]
fn an_empty_log_filter_is_ignored_and_a_misspelt_one_is_reported() {
    let node = start_after("export RUST_LOG=");
    let log = node.process.log();
    assert!(log.contains("ready: redis-cli"), "{log}");
    let (_, text) = run(Command::new(program()).args(["admin", "ring"]).env("RUST_LOG", "inof"));
    assert!(text.contains("RUST_LOG=inof names no level for ringfort"), "{text}");
}

#[test]
fn the_number_of_databases_can_grow_but_not_shrink() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let file = dir.path().join("node.toml");
    let write = |databases: u8| {
        std::fs::write(&file, format!("[settings]\ndatabases = {databases}\n")).unwrap();
    };
    write(4);
    let mut node = Standalone::start_with(&["--config", &file.display().to_string()]);
    let peer = format!("127.0.0.1:{}", node.port + 10_000);
    let mut client = node.client();
    assert_eq!(client.call(&["SWAPDB", "0", "3"]).text(), "OK");
    assert_eq!(client.call(&["SET", "k", "v"]).text(), "OK");
    let (made, text) = run(Command::new(program()).args(["admin", "--node", &peer, "checkpoint"]));
    assert!(made, "{text}");

    node.process.kill();
    write(16);
    node.start_again();
    node.wait_until_ready();
    let mut client = node.client();
    assert_eq!(client.call(&["GET", "k"]).text(), "v");
    assert_eq!(client.call(&["MOVE", "k", "15"]).integer(), 1);

    node.process.kill();
    write(4);
    node.start_again();
    wait::until("the node to refuse", LIMIT, || node.process.exit_status());
    let log = node.process.log();
    assert!(log.contains("has 16 databases: start with databases=16"), "{log}");
}

#[test]
fn a_node_that_loads_its_data_is_healthy_and_can_be_stopped() {
    let mut node = Standalone::start(&[]);
    node.process.kill();
    // Loading blocks forever on this pipe, because nobody writes to it.
    let file = node.data_dir().join("node");
    // A node that is killed at once has none yet.
    let _ = std::fs::remove_file(&file);
    assert!(Command::new("mkfifo").arg(&file).status().expect("mkfifo runs").success());
    node.start_again();
    let healthy = wait::until("an answer", LIMIT, || http::get(node.port, "/healthz"));
    assert_eq!(healthy, "HTTP/1.1 200 OK: ok\n");
    let ready = http::get(node.port, "/readyz");
    assert_eq!(ready.as_deref(), Some("HTTP/1.1 503 Service Unavailable: is starting\n"));
    let metrics = http::get(node.port, "/metrics").expect("a page");
    for wanted in ["ringfort_loading", "ringfort_raft_has_leader"] {
        let value = i32::from(wanted == "ringfort_loading");
        let line = format!("{wanted}{{shard=\"0\",node=\"1\"}} {value}");
        assert!(metrics.lines().any(|found| found == line), "{line} is missing in\n{metrics}");
    }
    assert!(node.process.terminate().success());
}

#[test]
fn a_node_that_waits_for_its_place_is_healthy() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let port = ports::free();
    let mut command = Command::new(program());
    command.args(["serve", "--await-place", "--set", "tls-cluster=no"]);
    command.args(["--listen", &format!("127.0.0.1:{port}"), "--data-dir"]);
    let mut node = Process::start("ringfort", command.arg(dir.path().join("data")), dir.path());
    let healthy = wait::until("an answer", LIMIT, || http::get(port, "/healthz"));
    assert_eq!(healthy, "HTTP/1.1 200 OK: ok\n");
    let ready = http::get(port, "/readyz").expect("an answer");
    assert!(
        ready.ends_with("503 Service Unavailable: waits for its place in a cluster\n"),
        "{ready}"
    );
    let metrics = http::get(port, "/metrics").expect("a page");
    assert!(metrics.contains("\nringfort_loading{} 1\n"), "{metrics}");
    assert!(node.terminate().success());
}

#[test]
fn a_cluster_is_not_created_on_ports_in_use() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (cluster, port) = (dir.path().join("cluster"), ports::free());
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("it was free");
    let mut command = Command::new(program());
    command.args(["up", "--port", &port.to_string(), "--dir"]).arg(&cluster);
    let (made, text) = run(&mut command);
    assert!(!made && text.contains("or choose other ports with --port"), "{text}");
    assert!(!cluster.exists(), "a second attempt with another --port would be refused");
}

#[test]
fn metrics_for_alerts_have_correct_values() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut command = Command::new(program());
    command.args(["admin", "certs", "--cluster", "kv", "--days", "40"]).arg(dir.path());
    let (made, text) = run(&mut command);
    assert!(made, "{text}");
    let certificates = dir.path().join("nodes").display().to_string();
    let node = Standalone::start_with(&["--tls-dir", &certificates, "--set", "maxmemory=1gb"]);
    let metrics = http::get(node.port, "/metrics").expect("a page");
    let value = |name: &str| -> f64 {
        let line = metrics.lines().find(|line| line.starts_with(&format!("{name}{{")));
        let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        value.unwrap_or_else(|| panic!("{name} is missing in\n{metrics}"))
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_secs_f64();
    let days = (value("ringfort_certificate_expiry_timestamp_seconds") - now) / 86_400.0;
    assert!((39.9..40.1).contains(&days), "{days}");
    assert_eq!(value("ringfort_memory_max_bytes"), f64::from(1 << 30));
    assert!(value("process_open_fds") < value("process_max_fds"));
    assert!(value("process_resident_memory_bytes") > 1e6);
    assert_eq!(value("ringfort_evicted_keys_total") + value("ringfort_expired_keys_total"), 0.0);
}

#[test]
fn setup_scripts_for_redis_run_to_their_end() {
    let node = Standalone::start(&[]);
    let mut client = node.client();
    for line in [
        "CONFIG SET appendonly no",
        "CONFIG SET save \"900 1\"",
        "CONFIG SET appendfsync everysec",
        "CONFIG SET cluster-node-timeout 5000",
        "REPLICAOF NO ONE",
        "SCRIPT DEBUG NO",
    ] {
        let words = words::split(line).expect("well-formed");
        assert_eq!(client.call(&words).to_string(), "+OK", "{line}");
    }
    let log = node.process.log();
    assert!(log.contains("'save' is accepted but has no effect"), "{log}");
    assert!(log.contains("'appendfsync' stays always"), "{log}");
    let cluster = Cluster::start(1, 1, &[]);
    let mut client = cluster.client(0);
    assert_eq!(client.call(&["CLUSTER", "SAVECONFIG"]).text(), "OK");
    assert_eq!(client.call(&["CLUSTER", "SETSLOT", "7", "STABLE"]).text(), "OK");
    assert!(client.call(&["CLUSTER", "SETSLOT", "7", "IMPORTING", "x"]).is_error());
}

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn redis_cli_copies_the_data() {
    let node = Standalone::start(&[]);
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let mut command = Command::new("redis-cli");
    command.args(["-p", &node.port.to_string(), "--rdb"]).arg(file.path());
    let (made, text) = run(&mut command);
    assert!(made, "{text}");
    let copy = std::fs::read(file.path()).expect("it was written");
    assert!(copy.starts_with(b"REDIS0010"), "{text}");
}

#[test]
fn commandlog_has_large_requests_and_large_replies() {
    let node = Standalone::start(&[
        "fsync=no",
        "commandlog-request-larger-than=1000",
        "commandlog-reply-larger-than=1000",
        "commandlog-execution-slower-than=-1",
    ]);
    let mut client = node.client();
    let value = "x".repeat(1_000);
    client.call(&["CLIENT", "SETNAME", "me"]);
    client.call(&["SET", "k", &value]);
    client.call(&["GET", "k"]);
    // Replies of writes come from another thread.
    client.call(&["GETSET", "k", "small"]);
    client.call(&["GET", "k"]);
    let mut logged = |kind: &str| {
        let entries = client.call(&["COMMANDLOG", "GET", "-1", kind]);
        let shown = |entry: &Value| {
            let parts = entry.items();
            assert_eq!(parts[5].text(), "me");
            format!("{} {}", parts[3].items()[0].text(), parts[2].integer())
        };
        entries.items().iter().map(shown).collect::<Vec<_>>()
    };
    assert_eq!(logged("large-request"), ["SET 1029"]);
    assert_eq!(logged("large-reply"), ["GETSET 1009", "GET 1009"]);
    assert_eq!(logged("slow"), [""; 0]);
    assert_eq!(client.call(&["COMMANDLOG", "RESET", "large-request"]).text(), "OK");
    assert_eq!(client.call(&["COMMANDLOG", "LEN", "large-request"]).integer(), 0);
    assert_eq!(client.call(&["COMMANDLOG", "LEN", "large-reply"]).integer(), 2);
    assert_eq!(
        client.call(&["COMMANDLOG", "LEN", "large"]).to_string(),
        "-ERR type should be one of the following: slow, large-request, large-reply"
    );
}
