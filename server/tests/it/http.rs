//! The HTTP pages for probes and scrapers, on a running node.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use super::program::{Running, call, exchange, until};

fn get(port: u16, request: &str) -> Option<(u16, String)> {
    let answer = exchange(port + 20_000, request.as_bytes(), None).ok()?;
    let status = answer.split(' ').nth(1)?.parse().ok()?;
    let body = answer.split_once("\r\n\r\n")?.1.to_owned();
    Some((status, body))
}

pub(crate) fn page(port: u16, path: &str) -> Option<(u16, String)> {
    get(port, &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"))
}

#[test]
fn a_running_node_is_healthy_ready_and_measured() {
    let dir = tempfile::tempdir().unwrap();
    let port = test_support::ports::reserve();
    let listen = format!("127.0.0.1:{port}");
    let args = ["serve", "--listen", &listen, "--data-dir", dir.path().to_str().unwrap()];
    let _node = Running::start(&args);

    assert_eq!(until("health", || page(port, "/healthz")), (200, "ok\n".into()));
    until("readiness", || page(port, "/readyz").filter(|(status, _)| *status == 200));
    assert_eq!(call(port, "MSET a 1 b 2 c 3").unwrap(), "+OK");
    let (status, metrics) = page(port, "/metrics").unwrap();
    assert_eq!(status, 200);
    for line in [
        "ringfort_keys{shard=\"0\",node=\"1\"} 3",
        "ringfort_raft_is_leader{shard=\"0\",node=\"1\"} 1",
        "# TYPE ringfort_commands_total counter",
        "ringfort_command_duration_seconds_count{shard=\"0\",node=\"1\",command=\"mset\"} 1",
        "# TYPE ringfort_client_latency_seconds histogram",
        "# TYPE ringfort_log_sync_duration_seconds histogram",
        "# TYPE ringfort_raft_commit_duration_seconds histogram",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is missing in\n{metrics}");
    }

    assert_eq!(page(port, "/nosuch").unwrap().0, 404);
    assert_eq!(get(port, "POST /metrics HTTP/1.1\r\n\r\n").unwrap().0, 405);
    assert_eq!(get(port, "nonsense\r\n\r\n").unwrap().0, 400);
    assert_eq!(get(port, "HEAD /healthz HTTP/1.1\r\n\r\n").unwrap(), (200, String::new()));
    let long = format!("GET /{} HTTP/1.1\r\n", "x".repeat(8 * 1024));
    assert_eq!(get(port, &long).unwrap().0, 431);
}

#[test]
fn incomplete_requests_do_not_make_a_probe_wait() {
    let dir = tempfile::tempdir().unwrap();
    let port = test_support::ports::reserve();
    let listen = format!("127.0.0.1:{port}");
    let _node =
        Running::start(&["serve", "--listen", &listen, "--data-dir", dir.path().to_str().unwrap()]);
    until("readiness", || page(port, "/readyz").filter(|(status, _)| *status == 200));

    let begin = |index| {
        // The answer shows that the kernel's queue is empty. A full one would delay `connect` by seconds.
        if index % 50 == 0 {
            assert_eq!(page(port, "/healthz").unwrap().0, 200);
        }
        let mut stream = TcpStream::connect(("127.0.0.1", port + 20_000)).unwrap();
        stream.write_all(b"GET / HT").unwrap();
        stream.set_nonblocking(true).unwrap();
        stream
    };
    let streams: Vec<TcpStream> = (0..520).map(begin).collect();
    assert_eq!(page(port, "/healthz").unwrap().0, 200);
    let is_open = |mut stream: &TcpStream| {
        stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    // Had the probe waited for the timeout of the oldest, their neighbours would have ended with them.
    assert!(!is_open(&streams[0]) && is_open(&streams[20]));
}

/// The value of a metric of a standalone node.
fn metric(port: u16, name: &str) -> f64 {
    let (_, metrics) = page(port, "/metrics").unwrap();
    let start = format!("{name}{{shard=\"0\",node=\"1\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).expect(name)
}

/// The sum of the latencies of these commands in seconds. They are sent one by one.
fn latency(port: u16, commands: &[&str]) -> f64 {
    let count = || metric(port, "ringfort_client_latency_seconds_count");
    let sum = || metric(port, "ringfort_client_latency_seconds_sum");
    let (all, before) = (count() + commands.len() as f64, sum());
    for command in commands {
        exchange(port, format!("{command}\r\n").as_bytes(), Some(b"\r\n")).unwrap();
    }
    // A latency is recorded after the reply was written.
    until("latencies", || (count() >= all).then_some(()));
    sum() - before
}

#[test]
fn a_writes_latency_includes_the_commit_but_not_blocked_or_paused_time() {
    let dir = tempfile::tempdir().unwrap();
    let port = test_support::ports::reserve();
    let listen = format!("127.0.0.1:{port}");
    let _node =
        Running::start(&["serve", "--listen", &listen, "--data-dir", dir.path().to_str().unwrap()]);
    until("readiness", || page(port, "/readyz").filter(|(status, _)| *status == 200));

    let committing = || metric(port, "ringfort_raft_commit_duration_seconds_sum");
    let before = committing();
    let waited = latency(port, &["SET a 1"; 200]);
    let committed = committing() - before;
    // The margin is for the node's own entries. Executing alone takes a small fraction of a commit.
    assert!(
        committed > 0.0 && waited >= committed / 2.0,
        "waited {waited} s, committed in {committed} s"
    );

    let waited = latency(port, &["BLPOP nothing 2", "WAIT 1 2000", "CLIENT PAUSE 2000", "GET a"]);
    assert!(waited < 1.5, "{waited} s");
}
