//! `ringfort up`: creates a cluster, ends in every possible way, and starts the same cluster again.

use std::path::Path;

use rustix::process::Signal;

use super::program::{Running, call, ringfort, run, signal_process, until};

struct Up<'a> {
    dir: &'a Path,
    shards: u16,
    replicas: u16,
    port: u16,
}

impl Up<'_> {
    fn args(&self) -> Vec<String> {
        let numbers =
            [("--shards", self.shards), ("--replicas", self.replicas), ("--port", self.port)];
        let mut args = vec!["up".to_owned(), "--dir".to_owned(), self.dir.display().to_string()];
        args.extend(numbers.iter().flat_map(|(name, value)| [(*name).into(), value.to_string()]));
        args
    }

    fn start(&self) -> Running {
        let args = self.args();
        Running::start(&args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn start_ready(&self) -> Running {
        let up = self.start();
        up.wait_for(&format!("ready: redis-cli -c -p {}", self.port));
        up
    }

    fn refused(&self) -> String {
        let args = self.args();
        let (status, output) = run(&args.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(status.code(), Some(1), "{output}");
        output
    }

    fn ports(&self) -> std::ops::Range<u16> {
        self.port..self.port + self.shards * self.replicas
    }

    /// The client port of the node that serves `key`: the one that does not redirect.
    fn owner_port(&self, key: &str) -> u16 {
        let here =
            |port: &u16| call(*port, &format!("GET {key}")).is_ok_and(|a| a.starts_with('$'));
        self.ports().find(here).expect("some node serves the key")
    }

    fn pid(&self, port: u16) -> u32 {
        let info = call(port, "INFO server").unwrap();
        let line = info.lines().find_map(|line| line.strip_prefix("process_id:"));
        line.unwrap().trim().parse().unwrap()
    }

    fn wait_until_gone(&self) {
        until("free ports", || self.ports().all(test_support::ports::is_free).then_some(()));
    }

    fn admin(&self, words: &[&str]) -> (bool, String) {
        admin(self.port, words)
    }

    /// The id of the node that leads shard 0.
    fn leader(&self) -> u16 {
        let (_, status) = self.admin(&["--json", "status"]);
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        u16::try_from(status["shards"][0]["leader"].as_u64().unwrap()).unwrap()
    }
}

/// Asks the node with this client port.
fn admin(port: u16, words: &[&str]) -> (bool, String) {
    let node = format!("127.0.0.1:{}", port + 10_000);
    let (status, output) = run(&[&["admin", "--node", &node], words].concat());
    (status.success(), output)
}

#[test]
fn a_stopped_cluster_starts_again_with_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let up =
        Up { dir: dir.path(), shards: 2, replicas: 1, port: test_support::ports::reserve_block(2) };
    let mut running = up.start_ready();
    for key in ["a", "b", "c", "d"] {
        assert_eq!(call(up.owner_port(key), &format!("SET {key} 1{key}")).unwrap(), "+OK");
    }
    let (fine, status) = up.admin(&["status"]);
    assert!(fine && status.contains("2 of 2 shards have a leader"), "{status}");
    let refused = up.refused();
    assert!(refused.contains("is already running, with all its nodes"), "{refused}");

    let other = tempfile::tempdir().unwrap();
    let refused = Up { dir: other.path(), ..up }.refused();
    let wanted = format!("port {}, which node 1 needs, is in use", up.port);
    assert!(refused.contains(&wanted), "{refused}");

    running.signal(Signal::TERM);
    assert!(running.wait().success());
    up.wait_until_gone();

    let refused = Up { port: up.port - 1, ..up }.refused();
    assert!(refused.contains(&format!("has --port {}", up.port)), "{refused}");

    let mut running = up.start_ready();
    for key in ["a", "b", "c", "d"] {
        assert_eq!(
            call(up.owner_port(key), &format!("GET {key}")).unwrap(),
            format!("$2\r\n1{key}")
        );
    }
    running.signal(Signal::INT);
    assert!(running.wait().success());
}

#[test]
fn a_single_redis_keeps_its_queue_when_its_leader_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let up =
        Up { dir: dir.path(), shards: 1, replicas: 3, port: test_support::ports::reserve_block(3) };
    let (folder, first) = (dir.path().display().to_string(), up.port.to_string());
    let words = ["up", "--single-redis", "--dir", &folder, "--port", &first];
    let running = Running::start(&words);
    running.wait_for(&format!("ready: redis-cli -p {first}"));

    let leader = up.port + up.leader() - 1;
    let other = up.ports().find(|port| *port != leader).unwrap();
    assert_eq!(call(other, "RPUSH jobs first second").unwrap(), ":2");
    assert_eq!(call(other, "LMOVE jobs running LEFT RIGHT").unwrap(), "$5\r\nfirst");
    signal_process(up.pid(leader), Signal::KILL);
    assert_eq!(call(other, "BLMOVE jobs running LEFT RIGHT 0").unwrap(), "$6\r\nsecond");
}

#[test]
fn a_single_redis_starts_with_several_shards() {
    let dir = tempfile::tempdir().unwrap();
    let up =
        Up { dir: dir.path(), shards: 2, replicas: 1, port: test_support::ports::reserve_block(2) };
    let (folder, first) = (dir.path().display().to_string(), up.port.to_string());
    let words = ["up", "--single-redis", "--dir", &folder, "--port", &first];
    let running = Running::start(&[&words[..], &["--shards", "2", "--replicas", "1"]].concat());
    running.wait_for(&format!("ready: redis-cli -p {first}"));

    let (fine, output) = up.admin(&["status"]);
    assert!(fine && output.contains("2 of 2 shards have a leader"), "{output}");
    assert_eq!(call(up.port, "SET k v").unwrap(), "+OK");
    for port in up.ports() {
        assert_eq!(call(port, "GET k").unwrap(), "$1\r\nv");
    }
}

#[test]
fn dead_nodes_are_reported_do_not_stop_the_others_and_can_be_restarted() {
    let dir = tempfile::tempdir().unwrap();
    let up =
        Up { dir: dir.path(), shards: 1, replicas: 3, port: test_support::ports::reserve_block(3) };
    let mut running = up.start_ready();
    assert_eq!(call(up.port, "SET k v").unwrap(), "+OK");
    let (fine, output) = up.admin(&["digest"]);
    assert!(fine && output.contains("equal"), "{output}");

    // The leader, so that the others have to elect one.
    let leader = up.leader();
    let survivor = if leader == 1 { up.port + 1 } else { up.port };
    signal_process(up.pid(up.port + leader - 1), Signal::KILL);
    running.wait_for(&format!(
        "node {leader} (shard 0, port {}) was killed by signal 9",
        up.port + leader - 1
    ));
    until("new leader", || call(survivor, "SET k w").ok().filter(|answer| answer == "+OK"));

    let folder = dir.path().display().to_string();
    let (status, output) = run(&["admin", "--dir", &folder, "status"]);
    assert!(
        status.success() && output.contains("shard 0 stops if another replica fails"),
        "{output}"
    );

    let next = up.ports().find(|port| *port != survivor && *port != up.port + leader - 1).unwrap();
    signal_process(up.pid(next), Signal::KILL);
    running.wait_for("shard 0 has 1 of 3 nodes left, which is no majority: it waits");
    assert_eq!(call(survivor, "PING").unwrap(), "+PONG");

    let (status, output) = run(&["up", "--dir", &folder]);
    assert!(status.success() && output.matches("runs again").count() == 2, "{output}");
    running.wait_for(&format!("port {next}, process {}", up.pid(next)));
    until("value", || up.ports().find(|port| call(*port, "GET k").is_ok_and(|v| v == "$1\r\nw")));

    // Without any node, nothing is left to supervise.
    let pids: Vec<u32> = up.ports().map(|port| up.pid(port)).collect();
    pids.into_iter().for_each(|pid| signal_process(pid, Signal::KILL));
    running.wait_for("shard 0 has 0 of 3 nodes left, which is no majority: stopping");
    assert_eq!(running.wait().code(), Some(1));
    up.wait_until_gone();
}

#[test]
fn admin_takes_a_client_port_the_environment_or_a_file_as_its_node() {
    let dir = tempfile::tempdir().unwrap();
    let (folder, port) =
        (dir.path().display().to_string(), test_support::ports::reserve_block(1).to_string());
    let size = ["--shards", "1", "--replicas", "1"];
    let running =
        Running::start(&[&["up", "--tls", "--dir", &folder, "--port", &port], &size[..]].concat());
    running.wait_for("ready: redis-cli");

    let (tls, file) = (format!("{folder}/tls"), format!("{folder}/node-1/node.toml"));
    for flags in
        [&["--node", &port, "--tls-dir", &tls][..], &["--config", &file], &["--dir", &folder]]
    {
        let (status, output) = run(&[&["admin", "status"], flags].concat());
        assert!(status.success() && output.contains("1 of 1 shards"), "{flags:?}: {output}");
    }
    let mut command = ringfort(&["admin", "status"]);
    command.env("RINGFORT_NODE", format!("127.0.0.1:{port}")).env("RINGFORT_TLS_DIR", &tls);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let (status, output) = run(&["admin", "--dir", &tls, "status"]);
    assert!(!status.success() && output.contains("there is no cluster in"), "{output}");
}

#[test]
fn a_folder_or_file_does_not_reach_another_cluster_on_its_ports() {
    let (first, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let dir = first.path();
    let up = Up { dir, shards: 1, replicas: 1, port: test_support::ports::reserve_block(1) };
    let mut running = up.start_ready();
    running.signal(Signal::TERM);
    assert!(running.wait().success());
    up.wait_until_gone();
    let _running = Up { dir: other.path(), ..up }.start_ready();

    let (folder, file) =
        (dir.display().to_string(), dir.join("node-1/node.toml").display().to_string());
    for flags in [["--dir", &folder], ["--config", &file]] {
        for command in [&["status"][..], &["top"], &["replicas", "2"]] {
            let (status, output) = run(&[&["admin"][..], &flags, command].concat());
            assert_eq!(status.code(), Some(1), "{output}");
            assert!(output.contains("belongs to cluster"), "{output}");
        }
    }
    let (status, output) = run(&["admin", "--node", &(up.port + 20_000).to_string(), "status"]);
    assert!(status.success(), "the HTTP port names the node too: {output}");
}

#[test]
fn completions_and_manual_pages_cover_the_commands() {
    let (status, script) = run(&["completions", "bash"]);
    assert!(status.success() && script.contains("--shrink") && script.contains("add-replica"));
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    let (status, output) = run(&["manpages", &pages.display().to_string()]);
    assert!(status.success(), "{output}");
    for page in ["ringfort.1", "ringfort-up.1", "ringfort-admin-status.1"] {
        assert!(pages.join(page).exists(), "{page}");
    }
    let page = std::fs::read_to_string(pages.join("ringfort-up.1")).unwrap();
    assert!(!page.contains(r"[\fB\-\-shards\fR]"), "an option without its value: {page}");
}

/// The old leader still believes that it leads, but status pages and metrics must not say so.
#[test]
fn a_leader_without_a_majority_is_not_reported_as_leader() {
    let dir = tempfile::tempdir().unwrap();
    let up =
        Up { dir: dir.path(), shards: 1, replicas: 2, port: test_support::ports::reserve_block(2) };
    let _running = up.start_ready();
    let leader = up.port + up.leader() - 1;
    let follower = up.ports().find(|port| *port != leader).unwrap();
    let has_leader = || {
        let metrics = super::http::page(leader, "/metrics").unwrap().1;
        let mut lines = metrics.lines();
        let line = lines.find(|line| line.starts_with("ringfort_raft_has_leader{")).unwrap();
        line.ends_with(" 1")
    };
    let state_is = |state: &str| call(leader, "CLUSTER INFO").unwrap().contains(state);

    let stopped = up.pid(follower);
    signal_process(stopped, Signal::STOP);
    until("report of the loss", || {
        let (fine, output) = admin(leader, &["status"]);
        (!fine && output.contains("shard 0 has no leader")).then_some(())
    });
    assert!(!has_leader() && state_is("cluster_state:fail"));

    signal_process(stopped, Signal::CONT);
    until("leader", || admin(leader, &["status"]).0.then_some(()));
    until("leader on all pages", || (has_leader() && state_is("cluster_state:ok")).then_some(()));
}

#[cfg(target_os = "linux")]
#[test]
fn no_node_outlives_a_killed_parent() {
    let dir = tempfile::tempdir().unwrap();
    let up =
        Up { dir: dir.path(), shards: 2, replicas: 1, port: test_support::ports::reserve_block(2) };
    let mut running = up.start_ready();
    running.signal(Signal::KILL);
    running.wait();
    up.wait_until_gone();
}

/// `ringfort up` with other numbers, for a running cluster and at a later start.
#[test]
fn a_cluster_grows_and_shrinks_to_the_requested_size() {
    let dir = tempfile::tempdir().unwrap();
    // Two shards of three: 6 nodes, of which the first stays to the end.
    let up =
        Up { dir: dir.path(), shards: 1, replicas: 1, port: test_support::ports::reserve_block(6) };
    let mut running = up.start_ready();
    for key in 0..50 {
        assert_eq!(call(up.port, &format!("SET key:{key} {key}")).unwrap(), "+OK");
    }
    let (status, output) = run(&["up", "--dir", &up.dir.display().to_string(), "--replicas", "2"]);
    assert!(status.success(), "{output}");
    assert!(output.contains("shard 0: started node 2"), "{output}");
    assert!(output.contains("shard 0: node 2 has joined"), "{output}");
    let (made, output) = up.admin(&["replicas", "1"]);
    assert!(made && output.contains("node 2 has left and was stopped"), "{output}");
    let (made, output) = up.admin(&["replace", "9"]);
    assert!(!made && output.contains("there is no node 9"), "{output}");
    let (status, output) = run(&["up", "--dir", &up.dir.display().to_string(), "--shards", "2"]);
    assert!(status.success() && output.contains("all slots have moved"), "{output}");
    let (fine, output) = up.admin(&["status"]);
    assert!(fine && output.contains("2 of 2 shards have a leader"), "{output}");
    let refused = up.refused();
    assert!(refused.contains("keeps its 2 shards of 1 replica: to shrink it"), "{refused}");
    running.signal(Signal::TERM);
    assert!(running.wait().success());

    // The first command again keeps the new size. With --shrink, the cluster shrinks.
    let mut running = up.start_ready();
    let (fine, output) = up.admin(&["status"]);
    assert!(fine && output.contains("2 of 2 shards have a leader"), "{output}");
    running.signal(Signal::TERM);
    assert!(running.wait().success());
    let folder = up.dir.display().to_string();
    let mut running = Running::start(&["up", "--dir", &folder, "--shards", "1", "--shrink"]);
    running.wait_for("all slots have moved");
    for key in 0..50 {
        let wanted = format!("${}\r\n{key}", key.to_string().len());
        assert_eq!(call(up.port, &format!("GET key:{key}")).unwrap(), wanted);
    }
    running.signal(Signal::TERM);
    assert!(running.wait().success());
}

#[test]
fn a_shard_without_its_majority_is_recovered_and_gets_new_replicas() {
    let dir = tempfile::tempdir().unwrap();
    let up =
        Up { dir: dir.path(), shards: 1, replicas: 3, port: test_support::ports::reserve_block(6) };
    let mut running = up.start_ready();
    assert_eq!(call(up.port, "SET k v").unwrap(), "+OK");
    let (made, output) = up.admin(&["recover", "--lose-writes"]);
    assert!(!made && output.contains("every shard has a majority"), "{output}");

    // The leader has every acknowledged write.
    let survivor = up.leader();
    let port = up.port + survivor - 1;
    for node in (1..=3).filter(|node| *node != survivor) {
        signal_process(up.pid(up.port + node - 1), Signal::KILL);
        running.wait_for(&format!("node {node} (shard 0, port {}) was killed", up.port + node - 1));
    }
    let asked = until("lost majority", || {
        Some(admin(port, &["recover"]).1).filter(|output| output.contains("may be lost"))
    });
    assert!(asked.contains("nothing was changed"), "{asked}");
    let (made, output) = admin(port, &["recover", "--lose-writes"]);
    assert!(made && output.contains(&format!("serves again, from node {survivor}")), "{output}");
    assert_eq!(call(port, "GETSET k w").unwrap(), "$1\r\nv");

    // Nothing has told `up` that the others were given up.
    running.signal(Signal::TERM);
    assert!(running.wait().success());
    let running = Running::start(&["up", "--dir", &up.dir.display().to_string()]);
    running.wait_for("ready: redis-cli");
    let (made, output) = admin(port, &["replicas", "3"]);
    assert!(made, "{output}");
    let (fine, output) = admin(port, &["digest"]);
    assert!(fine && output.contains("equal"), "{output}");
    let (_, status) = admin(port, &["status"]);
    assert_eq!(status.matches("follower").count(), 2, "{status}");
}
