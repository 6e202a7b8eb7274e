//! A machine is one process: what its replicas share, and what they do not.

use std::io::Write as _;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use compat_tests::machines::{LIMIT, Machines};
use compat_tests::{http, wait};
use rustix::process::Signal;
use serde_json::Value;

use super::counts;
use super::queue::Queue;

/// A counter of TCP in a machine's network namespace.
fn tcp(machines: &mut Machines, host: usize, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/net/snmp", machines.process(host).id()))
        .expect("the machine runs");
    let mut lines = text.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let (names, values) =
        (lines.next().expect("the machine runs"), lines.next().expect("the machine runs"));
    names
        .zip(values)
        .find(|(known, _)| *known == name)
        .expect("the machine runs")
        .1
        .parse()
        .expect("the machine runs")
}

fn threads(machines: &mut Machines, host: usize) -> usize {
    std::fs::read_dir(format!("/proc/{}/task", machines.process(host).id()))
        .expect("the machine runs")
        .count()
}

#[test]
#[ignore = "cargo xtask test: root"]
fn twelve_shards_are_born_whole_and_share_threads_connections_and_heartbeats() {
    /// Longer than the interval at which machines ask each other.
    const WATCHED: Duration = Duration::from_secs(6);
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 12 --single-redis --password-file password");
    machines.wait_until(0, "each leads a third", |all| counts(all, "leads") == [4, 4, 4]);
    let status: Value = serde_json::from_str(&machines.admin(0, "--json status")).unwrap();
    assert!(
        status["epoch"].as_u64().unwrap() < 12,
        "no shard has joined, and no slot has moved: {status}"
    );
    let cores = std::thread::available_parallelism().unwrap().get();
    wait::until_true("few threads", LIMIT, || threads(&mut machines, 1) <= 14 + 2 * cores);

    let all =
        |machines: &mut Machines, name| (0..3).map(|host| tcp(machines, host, name)).sum::<u64>();
    // A busy test machine causes elections, after which the planner moves leaders.
    let mut seen = Vec::new();
    let is_idle = (0..5).any(|_| {
        let before = ["ActiveOpens", "OutSegs"].map(|name| all(&mut machines, name));
        std::thread::sleep(WATCHED);
        let opened = all(&mut machines, "ActiveOpens") - before[0];
        let segments_a_second = (all(&mut machines, "OutSegs") - before[1]) / WATCHED.as_secs();
        seen.push((opened, segments_a_second));
        // Heartbeats of their own would take 1,040 for 13 groups, without any acknowledgement.
        opened == 0 && segments_a_second < 700
    });
    assert!(is_idle, "connections opened, and segments a second: {seen:?}");
    // Both ends of three connections to each of two machines, of the machines' own, and of the planner's.
    assert!(
        all(&mut machines, "CurrEstab") <= 2 * (3 * 2 * 4 + 36 + 4),
        "{}",
        all(&mut machines, "CurrEstab")
    );
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_replica_that_fails_starts_again_while_the_others_keep_their_clients() {
    let mut machines = Machines::create(3, 3).with_variable("RINGFORT_LOG_FORMAT", "json");
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 2 --single-redis --password-file password");
    let (queue, mut client) = (Queue::start(machines.port(1)), machines.client(0));
    machines.process(0).signal(Signal::HUP);
    std::fs::rename(machines.data_dir(0).join("shard-1"), machines.data_dir(0).join("away"))
        .unwrap();
    wait::until_true("the failure", LIMIT, || {
        machines.process(0).log().contains("the replica has stopped")
    });
    wait::until_true("another replica", LIMIT, || {
        machines.process(0).log().matches("ready: redis-cli").count() == 3
    });
    machines.wait_until(0, "all have their replicas", |all| counts(all, "shards") == [2, 2, 2]);
    machines.wait_until_ready(0);
    queue.finish(&mut client, 0..0);

    let page = machines.page(0, "/metrics").unwrap();
    for (start, count) in
        [("ringfort_keys{", 2), ("# TYPE ringfort_keys ", 1), ("process_open_fds{", 1)]
    {
        assert_eq!(
            page.lines().filter(|line| line.starts_with(start)).count(),
            count,
            "{start}\n{page}"
        );
    }
    assert!(page.contains("\nringfort_machine_replicas{} 2\n"), "{page}");
    let status = machines.page(0, "/status.json").unwrap();
    let status: Value = serde_json::from_str(status.split_once(": ").unwrap().1).unwrap();
    assert_eq!(counts(status["machines"].as_array().unwrap(), "shards"), [2, 2, 2]);
    assert_eq!(status["cluster"]["wanted_replicas"], 3);

    assert!(machines.process(0).terminate().success());
    let log = machines.process(0).log();
    let lines: Vec<Value> =
        log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(
        lines
            .iter()
            .any(|line| line["of_shard"] == 1 && line["message"].to_string().contains("ready")),
        "{log}"
    );
    assert!(!log.contains("still uses its folder"), "{log}");
    assert!(!machines.data_dir(0).join("shard-0/log/journal").exists(), "its folder is whole");
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_machine_is_ready_only_when_all_its_replicas_are() {
    let dir = tempfile::tempdir().unwrap();
    let systemd = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let told = || {
        let mut bytes = [0; 64];
        let next = || {
            systemd
                .recv(&mut bytes)
                .ok()
                .map(|count| String::from_utf8_lossy(&bytes[..count]).into_owned())
        };
        std::iter::from_fn(next).collect::<Vec<_>>()
    };
    let mut machines =
        Machines::create(3, 3).with_variable("NOTIFY_SOCKET", dir.path().join("notify").display());
    (0..3).for_each(|host| machines.start(host));
    let says = |page: Option<String>, text: &str| {
        page.is_some_and(|page| page.contains(" 503 ") && page.contains(text))
    };
    wait::until_true("its state", LIMIT, || {
        says(machines.page(0, "/readyz"), "belongs to no cluster yet")
    });
    machines.admin(0, "init --shards 2 --single-redis --password-file password");
    (0..3).for_each(|host| machines.wait_until_ready(host));
    assert!(machines.process(0).terminate().success());
    assert_eq!(told(), ["READY=1", "READY=1", "READY=1", "STOPPING=1"]);

    // The replica of shard 1 is slow to start, since it reads this file from a pipe.
    let applying = machines.data_dir(0).join("shard-1/applying");
    std::fs::remove_file(&applying).unwrap();
    assert!(std::process::Command::new("mkfifo").arg(&applying).status().unwrap().success());
    machines.start(0);
    assert_eq!(
        machines.client(0).call(&["SET", "key", "value"]).text(),
        "OK",
        "the other replica serves"
    );
    let first_port = |machines: &Machines| http::get(machines.port(0), "/readyz");
    wait::until_true("the first port", LIMIT, || says(first_port(&machines), "other replicas"));

    // As if an entry of shard 1 had ended the process twice.
    let mut pipe = std::fs::File::options().write(true).open(&applying).unwrap();
    std::fs::remove_file(&applying).unwrap();
    std::fs::write(&applying, "2 77\n").unwrap();
    pipe.write_all(b"2 77\n").unwrap();
    drop(pipe);
    wait::until_true("the reason", LIMIT, || says(machines.page(0, "/readyz"), "skip-entry = 77"));
    wait::until_true("the first port to serve", LIMIT, || {
        first_port(&machines).unwrap().contains(" 200 ")
    });
    assert_eq!(told(), [""; 0]);

    std::fs::remove_file(applying).unwrap();
    wait::until_true("systemd to be told", LIMIT, || told() == ["READY=1"]);
    machines.wait_until_ready(0);
    for node in [
        machines.ip(0) + &format!(":{}", machines.port(0) + 9_999),
        machines.ip(0) + &format!(":{}", machines.port(0) + 19_999),
    ] {
        assert!(machines.admin(0, &format!("--node {node} status")).contains("2 of 2 shards"));
    }
}

#[test]
#[ignore = "cargo xtask long: root, alone"]
fn sixty_four_shards_start_serve_and_fail_over() {
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 64 --single-redis --password-file password");
    let queue = Queue::start(machines.port(1));
    queue.failures();
    machines.kill(0);
    queue.failures();
    machines.start(0);
    machines.wait_until(1, "each leads a third", |all| {
        counts(all, "leads").iter().all(|leads| *leads >= 21)
    });
    queue.finish(&mut machines.client(0), 0..0);
}
