//! What the cluster shows about itself: the dashboard's data, `ringfort admin top`, HOTKEYS, and shards that are
//! balanced by what was measured.

use std::process::Command;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::slot;
use compat_tests::http;
use compat_tests::ports;
use compat_tests::process::Process;
use compat_tests::random::{Random, seed};
use compat_tests::resp;
use compat_tests::standalone::{self, Standalone};
use compat_tests::wait;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

const LIMIT: Duration = Duration::from_secs(30);

/// A page as JSON.
fn json(port: u16, path: &str, headers: &str) -> Value {
    let answer = http::request(port, path, headers).expect("the node answers");
    let (status, body) = answer.split_once(": ").expect("a status line");
    assert!(status.ends_with("200 OK"), "{answer}");
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{path}: {error}: {body}"))
}

/// Sends GETs, a twentieth of them for one key, some 5,000 a second.
fn load(client: &mut Client, random: &mut Random, hot: &str, time: Duration) {
    let started = Instant::now();
    while started.elapsed() < time {
        let mut requests = Vec::new();
        for _ in 0..50 {
            let key = match random.index(20) {
                0 => hot.to_owned(),
                _ => format!("key:{}", random.index(100_000)),
            };
            resp::request(&[b"GET".to_vec(), key.into_bytes()], &mut requests);
        }
        client.pipeline(&requests, 50).expect("a node that runs");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_key_with_a_twentieth_of_the_load_is_named_within_ten_seconds() {
    let node = Standalone::start(&["fsync=no"]);
    let (mut client, mut random) = (node.client(), Random::new(seed()));
    load(&mut client, &mut random, "<b>hot\u{202e}", Duration::from_secs(8));
    let keys = json(node.port, "/keys.json", "");
    let hottest = &keys["hot"][0];
    assert_eq!(hottest["key"], "<b>hot\\u{202e}", "{keys}");
    let share = hottest["share"].as_f64().expect("a number");
    assert!((0.03..0.08).contains(&share), "{hottest}");

    let status = json(node.port, "/status.json", "");
    assert_eq!(status["cluster"]["is_standalone"], true);
    let rate = status["shards"][0]["commands_per_second"].as_f64().expect("a number");
    assert!(rate > 500.0, "{status}");
    assert!(!status.to_string().contains("hot\\"), "names are only for users: {status}");
    let (shown, top) = standalone::admin(node.port, &["top"]);
    assert!(shown && top.contains("<b>hot"), "{top}");
}

/// Whether a connection to this port has not been accepted yet.
fn has_waiting_connection(port: u16) -> bool {
    let listed = Command::new("ss").args(["-Hltn", &format!("sport = :{port}")]).output();
    let line = String::from_utf8(listed.expect("iproute2 is installed").stdout).expect("text");
    // The second column is the length of the listening socket's queue.
    line.split_whitespace().nth(1).expect("the node listens") != "0"
}

#[test]
#[ignore = "cargo xtask test: terminal"]
fn ctrl_c_ends_top_while_its_node_does_not_answer() {
    let node = Standalone::start(&[]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let line = r#"echo $$ > pid; exec "$RINGFORT" admin --node "$NODE" top --seconds 1"#;
    // `script` gives it a terminal.
    let mut script = Command::new("script");
    script.args(["-qefc", line, "/dev/null"]).current_dir(dir.path()).env("SHELL", "/bin/sh");
    script.env("RINGFORT", standalone::program());
    script.env("NODE", ports::address(node.port, 10_000).to_string());
    let mut top = Process::start("top", &mut script, dir.path());
    wait::until_true("the first view", LIMIT, || top.log().contains("\x1b[J"));

    node.process.signal(Signal::STOP);
    wait::until_true("the node to stop", LIMIT, || node.process.is_stopped());
    wait::until_true("top to ask again", LIMIT, || has_waiting_connection(node.port + 10_000));
    let pid = std::fs::read_to_string(dir.path().join("pid")).expect("the shell wrote it");
    let pid = Pid::from_raw(pid.trim().parse().expect("a number")).expect("a process id");
    kill_process(pid, Signal::INT).expect("it runs");
    assert!(wait::until("top to end", LIMIT, || top.exit_status()).success());
    assert!(top.log().ends_with("\x1b[?25h\x1b[?1049l"), "the terminal is restored");
}

#[test]
#[ignore = "cargo xtask test: terminal"]
fn q_ends_top_and_restores_the_terminal() {
    let node = Standalone::start(&[]);
    let dir = tempfile::tempdir().expect("a temporary folder");
    // Types `q` once `script` has recorded the first view.
    let typist = r#"(until grep -qs 'have a leader' screen; do sleep 0.05; done; printf q) |
        script -qefc "$LINE" screen"#;
    let line = r#"stty rows 24 cols 40; modes=$(stty -g)
        "$RINGFORT" admin --node "$PORT" top && test "$modes" = "$(stty -g)""#;
    let mut shell = Command::new("sh");
    shell.args(["-c", typist]).current_dir(dir.path()).env("SHELL", "/bin/sh").env("LINE", line);
    shell.env("RINGFORT", standalone::program()).env("PORT", node.port.to_string());
    let mut top = Process::start("top", &mut shell, dir.path());
    assert!(wait::until("top to end", LIMIT, || top.exit_status()).success(), "{}", top.log());
    assert!(top.log().contains("…\x1b[K"), "lines are cut: {}", top.log());
}

#[test]
#[ignore = "cargo xtask test"]
fn large_keys_and_types_are_counted_without_a_scan() {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    client.call(&["SET", "small", "v"]);
    client.call(&[&b"SETRANGE"[..], b"big\xff", b"1000000", b"x"]);
    wait::until_true("the keys to be counted", LIMIT, || {
        json(node.port, "/status.json", "")["types"][0]["keys"] == 2
    });
    let keys = json(node.port, "/keys.json", "");
    assert_eq!(
        (&keys["big"][0]["key"], &keys["big"][0]["type"]),
        (&"big\\xff".into(), &"string".into())
    );
    assert!(keys["big"][0]["bytes"].as_u64() > Some(1_000_000), "{keys}");
    client.call(&["FLUSHALL"]);
    wait::until_true("the keys to be gone", LIMIT, || {
        json(node.port, "/keys.json", "")["big"] == Value::Array(vec![])
    });
}

#[test]
fn names_are_shown_only_to_users_who_may_read_them() {
    let node = Standalone::start(&["requirepass=secret"]);
    let mut client = node.client();
    client.call(&["AUTH", "secret"]);
    client.call(&["ACL", "SETUSER", "viewer", "on", ">v", "~*", "+slowlog"]);
    client.call(&["ACL", "SETUSER", "other", "on", ">o", "~app:*", "+@all"]);
    let status = |login: &str| {
        let header = if login.is_empty() {
            String::new()
        } else {
            format!("Authorization: Basic {login}\r\n")
        };
        let answer = http::request(node.port, "/keys.json", &header).expect("the node answers");
        answer.lines().next().unwrap_or_default().to_owned()
    };
    // user:password in base64
    assert_eq!(status("ZGVmYXVsdDpzZWNyZXQ=").split(':').next(), Some("HTTP/1.1 200 OK"));
    assert_eq!(status("dmlld2VyOnY=").split(':').next(), Some("HTTP/1.1 200 OK"));
    assert_eq!(status(""), "HTTP/1.1 401 Unauthorized: log in as a user of the store");
    assert_eq!(status("b3RoZXI6bw=="), "HTTP/1.1 401 Unauthorized: the user needs +slowlog and ~*");
    assert!(status("dmlld2VyOng=").contains("wrong user or password"));
    let log = client.call(&["ACL", "LOG", "1"]).to_string();
    assert!(log.contains("viewer") && log.contains("dashboard"), "{log}");
    assert!(http::get(node.port, "/status.json").is_some_and(|answer| answer.contains("200 OK")));
}

#[test]
fn hotkeys_counts_by_key_while_it_is_active() {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    assert_eq!(client.call(&["HOTKEYS", "GET"]), resp::Value::Null);
    assert_eq!(client.call(&["HOTKEYS", "START", "METRICS", "2", "CPU", "NET"]).text(), "OK");
    client.call(&["SETRANGE", "big", "100000", "x"]);
    for _ in 0..50 {
        client.call(&["GET", "big"]);
        client.call(&["GET", "small"]);
    }
    assert_eq!(client.call(&["HOTKEYS", "STOP"]).text(), "OK");
    let report = client.call(&["HOTKEYS", "GET"]).to_string();
    let (_, by_bytes) = report.split_once("by-net-bytes").expect("it was asked for");
    assert!(by_bytes.find("big") < by_bytes.find("small"), "{report}");
    assert_eq!(client.call(&["HOTKEYS", "RESET"]).text(), "OK");
}

#[test]
fn shards_are_balanced_by_load() {
    let cluster = Cluster::start(3, 1, &["fsync=no"]);
    let mut clients: Vec<Client> = (0..3).map(|shard| cluster.client(shard)).collect();
    // Many warm keys of one shard, and a few of the others.
    let owner = cluster.cluster_client();
    let keys = |shard: usize, count: usize| -> Vec<String> {
        let port = cluster.nodes[shard].port;
        let names = (0..).map(|number| format!("key:{number}"));
        names.filter(|name| owner.ports_of(slot(name.as_bytes()))[0] == port).take(count).collect()
    };
    let loads = [keys(0, 300), keys(1, 100), keys(2, 100)];
    for _ in 0..40 {
        for (client, keys) in clients.iter_mut().zip(&loads) {
            let mut requests = Vec::new();
            for key in keys {
                resp::request(&[b"GET".to_vec(), key.clone().into_bytes()], &mut requests);
            }
            client.pipeline(&requests, keys.len()).expect("a node that runs");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    let (planned, plan) = cluster.admin(&["scale", "--by-load", "--dry-run"]);
    assert!(planned && busiest(&plan) > 1.5, "{plan}");
    let (moved, output) = cluster.admin(&["scale", "--by-load", "--wait"]);
    assert!(moved, "{output}");
    let (_, after) = cluster.admin(&["scale", "--by-load", "--dry-run"]);
    assert!(busiest(&after) <= 1.1, "{after}");
}

/// The busiest shard's load as a multiple of the mean, from `scale --by-load`.
fn busiest(output: &str) -> f64 {
    let number = output.split("gets ").nth(1).and_then(|rest| rest.split(' ').next());
    number.and_then(|number| number.parse().ok()).unwrap_or_else(|| panic!("no number: {output}"))
}
