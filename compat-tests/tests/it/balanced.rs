//! Programs that count subscribers, wait for events or read statistics work behind a load balancer as they do on Redis.

use std::process::Command;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::clients::node;
use compat_tests::clients::programs::java;
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::{PASSWORD, log_in};
use compat_tests::process::Process;
use compat_tests::{ports, wait};

use crate::programs::url_with_password;

const LIMIT: Duration = Duration::from_secs(120);

/// Runs a program that checks itself.
pub(crate) fn expect_to_pass(mut program: Command) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (_fleet, balancer) = Fleet::balanced(AS_DEPLOYED);
    program.env("REDIS_URL", url_with_password(balancer.port));
    let mut program = Process::start("program", &mut program, dir.path());
    let status = wait::within(LIMIT, || program.exit_status());
    assert!(
        status.is_some_and(|it| it.success()) && program.log().contains("passed"),
        "{}",
        program.tail()
    );
}

#[test]
#[ignore = "cargo xtask test: node"]
fn servers_of_socket_io_find_each_other() {
    expect_to_pass(node("socketio-requests.js"));
}

#[test]
#[ignore = "cargo xtask test: frameworks"]
fn redisson_and_spring_session_get_every_event() {
    expect_to_pass(java("Events"));
}

#[test]
#[ignore = "cargo xtask test: exporter"]
fn redis_exporter_shows_the_whole_cluster_at_every_machine() {
    let (dir, port) = (tempfile::tempdir().expect("a temporary folder"), ports::free());
    let (_fleet, balancer) = Fleet::balanced(AS_DEPLOYED);
    let mut clients = [(); 6].map(|()| log_in(balancer.port).expect("the cluster is ready"));
    for key in 0..300 {
        assert_eq!(clients[key % 6].call(&["SET", &key.to_string(), "value"]).text(), "OK");
    }
    let mut exporter = Command::new("prometheus-redis-exporter");
    exporter.env("REDIS_ADDR", format!("127.0.0.1:{}", balancer.port));
    exporter.env("REDIS_PASSWORD", PASSWORD).env("REDIS_EXPORTER_EXPORT_CLIENT_LIST", "true");
    exporter.env("REDIS_EXPORTER_WEB_LISTEN_ADDRESS", ports::address(port, 0).to_string());
    let _exporter = Process::start("exporter", &mut exporter, dir.path());
    let wanted = [
        "redis_up 1",
        r#"redis_exporter_last_scrape_error{err=""} 0"#,
        r#"redis_db_keys{db="db0"} 300"#,
        r#"redis_commands_total{cmd="set"} 300"#,
        "redis_connected_clients 7",
    ];
    // Each scrape has a new connection. On a busy host, INFO may not wait for all machines.
    let (mut complete_in_a_row, mut page) = (0, String::new());
    let is_steady = wait::within(LIMIT, || {
        let mut scraper = Client::connect(port).ok()?;
        scraper.send(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        page = String::from_utf8(scraper.read_to_close().ok()?).ok()?;
        let is_complete = wanted.iter().all(|wanted| page.lines().any(|line| line == *wanted));
        complete_in_a_row = if is_complete { complete_in_a_row + 1 } else { 0 };
        (complete_in_a_row == 3).then_some(())
    });
    assert!(is_steady.is_some(), "{page}");
}
