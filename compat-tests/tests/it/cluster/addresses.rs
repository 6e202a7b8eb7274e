//! A cluster whose nodes have IPv6 addresses, and listen for clients of both kinds.

use std::fmt::Write as _;
use std::process::Command;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster_client::slot;
use compat_tests::http;
use compat_tests::ports;
use compat_tests::process::Process;
use compat_tests::standalone::{is_ready, program};
use compat_tests::wait;
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// Runs a program for which the system has no IPv6: seccomp answers `socket(AF_INET6)` with EAFNOSUPPORT.
const WITHOUT_IPV6: &str = r#"
import ctypes, os, platform, struct, sys
number = {"x86_64": 41, "aarch64": 198}[platform.machine()]
steps = [(0x20, 0, 0, 0), (0x15, 0, 3, number), (0x20, 0, 0, 16), (0x15, 0, 1, 10),
         (0x06, 0, 0, 0x50000 | 97), (0x06, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = struct.pack("HxxxxxxP", len(steps), ctypes.addressof(code))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, 1, 0, 0, 0) == 0 and prctl(22, 2, program, 0, 0) == 0
os.execvp(sys.argv[1], sys.argv[1:])
"#;

/// Starts two shards of one node each, with ports from `first` on.
fn start(dir: &TempDir, first: u16) -> Vec<Process> {
    let at = |node: u16, offset: u16| format!("[::1]:{}", first + node + offset);
    let mut shards = String::new();
    for node in 0..2 {
        let (client, peer, http) = (at(node, 0), at(node, 10_000), at(node, 20_000));
        let replica = format!(
            "{{ node-id = {}, client = {client:?}, peer = {peer:?}, http = {http:?} }}",
            node + 1
        );
        writeln!(shards, "[[cluster.shards]]\nid = {node}\nreplicas = [{replica}]")
            .expect("writing to a String");
    }
    let start_node = |node: u16| {
        let config = dir.path().join(format!("node-{node}.toml"));
        let text = format!(
            "listen = \"[::]:{}\"\ndata-dir = \"data-{node}\"\n\n[settings]\ntls-cluster = false\n\
             fsync = \"no\"\n\n[cluster]\ncluster-id = \"test\"\nnode-id = {}\nbootstrap = true\n{shards}",
            first + node,
            node + 1
        );
        std::fs::write(&config, text).expect("the folder is writable");
        let mut command = Command::new(program());
        command.args(["serve", "--config"]).arg(&config);
        Process::start(&format!("node-{node}"), &mut command, dir.path())
    };
    (0..2).map(start_node).collect()
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {}\n{text}", output.status);
    text
}

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn clients_follow_redirections_to_ipv6_addresses() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let first = ports::free_block(2);
    let mut nodes = start(&dir, first);
    for (node, process) in nodes.iter_mut().enumerate() {
        wait::until_true("a node to answer", LIMIT, || {
            process.expect_running();
            is_ready(first + node as u16)
        });
    }
    // By IPv4, on the same port.
    let mut client = Client::connect(first).expect("it listens on all addresses");
    let listed = client.call(&["CLIENT", "LIST"]).text();
    assert!(listed.contains("addr=127.0.0.1:") && !listed.contains("ffff"), "{listed}");
    let keys = (0..20).map(|number| format!("key:{number}")).collect::<Vec<_>>();
    let mut moved = |key: &String| {
        let reply = client.call(&["SET", key, "v"]).to_string();
        let expected = format!("-MOVED {} ::1:{}", slot(key.as_bytes()), first + 1);
        assert!(reply == "+OK" || reply == expected, "{reply}");
        reply == expected
    };
    let moved = keys.iter().filter(|key| moved(key)).count();
    assert!(0 < moved && moved < keys.len(), "{moved} keys are the other shard's");
    let nodes_line = client.call(&["CLUSTER", "NODES"]).text();
    assert!(nodes_line.contains(&format!(" ::1:{first}@{} ", first + 10_000)), "{nodes_line}");

    let port = first.to_string();
    for key in &keys {
        let set = output(
            Command::new("redis-cli").args(["-c", "-h", "::1", "-p", &port, "SET", key, key]),
        );
        assert!(set.ends_with("OK\n"), "{set}");
    }
    let cluster = redis::cluster::ClusterClient::new([format!("redis://[::1]:{port}/")]);
    let mut cluster =
        cluster.and_then(|cluster| cluster.get_connection()).expect("redis-rs connects");
    for key in &keys {
        let value: String = redis::cmd("GET").arg(key).query(&mut cluster).expect("redis-rs reads");
        assert_eq!(&value, key);
    }
    let peer = format!("[::1]:{}", first + 10_001);
    let status = output(Command::new(program()).args(["admin", "--node", &peer, "status"]));
    assert!(status.contains(&format!("[::1]:{first}")), "{status}");
}

#[test]
#[ignore = "cargo xtask test: python"]
fn without_ipv6_a_node_listens_on_ipv4_instead() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let port = ports::free();
    let mut command = Command::new("python3");
    command.args(["-c", WITHOUT_IPV6]).arg(program()).args(["serve", "--data-dir"]);
    command.arg(dir.path().join("data")).args(["--listen", &format!("[::]:{port}")]);
    let mut node = Process::start("ringfort", &mut command, dir.path());
    wait::until_true("the node to answer", LIMIT, || {
        node.expect_running();
        is_ready(port)
    });
    assert_eq!(http::get(port, "/readyz").as_deref(), Some("HTTP/1.1 200 OK: ready\n"));
    let log = node.log();
    assert_eq!(log.matches("no IPv6").count(), 1, "{log}");
}
