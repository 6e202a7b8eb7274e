//! Wall clocks that are a year ahead for a while.

use std::time::{SystemTime, UNIX_EPOCH};

use compat_tests::cluster::{Cluster, Site};
use compat_tests::faults::{own_clock, set_clock};
use compat_tests::standalone::Standalone;
use compat_tests::{ports, wait};
use tempfile::TempDir;

use super::{LIMIT, insist, metric};

const YEAR: i64 = 365 * 24 * 3_600;

fn cluster_with_clocks(clocks: &TempDir) -> Cluster {
    let site = |node| Site { through: own_clock(clocks.path(), node), ..Site::default() };
    Cluster::start_at(ports::free_block(3), 1, 3, &["redirect=forward"], site)
}

/// Checks that locks expire, that times of expiry count, and that ONCE takes a fresh token.
fn expect_the_right_time(port: u16) {
    let now_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970").as_millis();
    insist(port, &format!("SET hour 1 PXAT {}", now_ms + 3_600_000));
    assert_eq!(insist(port, "GET hour"), "1");
    insist(port, "SET lock 1 PX 200");
    wait::until_true("the lock to expire", LIMIT, || insist(port, "EXISTS lock") == "0");
    let now_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970").as_millis();
    assert_eq!(insist(port, &format!("ONCE n {now_ms}-a SET n 1")), "OK");
}

#[test]
#[ignore = "cargo xtask test: faketime"]
fn one_write_under_a_clock_that_is_ahead_does_not_stop_the_time() {
    let clocks = TempDir::new().unwrap();
    let cluster = cluster_with_clocks(&clocks);
    let leader = cluster.leader(0);
    let port = cluster.nodes[leader].port;
    insist(port, "SET session 1 EX 3600");
    set_clock(clocks.path(), leader, port, YEAR);
    insist(port, "SET written 1");
    assert_eq!(insist(port, "GET session"), "1", "one wrong clock has no effect");
    expect_the_right_time(port);
    let offset = metric(port, "ringfort_clock_offset_seconds").unwrap();
    assert!((offset - YEAR as f64).abs() < 60.0, "{offset}");
    assert!(cluster.admin(&["status"]).1.contains("ahead of that of other replicas"));

    set_clock(clocks.path(), leader, port, 0);
    expect_the_right_time(port);
    assert_eq!(metric(port, "ringfort_clock_offset_seconds"), Some(0.0));
}

#[test]
#[ignore = "cargo xtask test: faketime"]
fn time_follows_when_all_clocks_are_corrected() {
    let clocks = TempDir::new().unwrap();
    let cluster = cluster_with_clocks(&clocks);
    let set_all = |seconds| {
        (0..3).for_each(|node| set_clock(clocks.path(), node, cluster.nodes[node].port, seconds));
    };
    let port = cluster.nodes[cluster.leader(0)].port;
    insist(port, "SET session 1 EX 3600");
    set_all(YEAR);
    wait::until_true("the session to expire", LIMIT, || insist(port, "EXISTS session") == "0");
    insist(port, "SET taken 1 EX 600");
    set_all(0);
    wait::until_true("the time to go back", LIMIT, || cluster.log(0).contains("time goes back"));
    expect_the_right_time(port);
    assert_eq!(insist(port, "EXISTS session"), "0", "no expired key returns");
    assert!(insist(port, "TTL taken").parse::<i64>().is_ok_and(|left| (1..=600).contains(&left)));
    cluster.wait_until_replicas_agree();
}

#[test]
#[ignore = "cargo xtask test: faketime"]
fn a_standalone_node_that_once_started_with_a_wrong_clock_follows_the_right_one() {
    let clocks = TempDir::new().unwrap();
    let through = own_clock(clocks.path(), 0);
    let through: Vec<&str> = through.iter().map(String::as_str).collect();
    let mut server = Standalone::start_through(&through, &[]);
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let once = ["ONCE", "counted", &format!("{now_ms}-first"), "INCR", "counted"];
    assert_eq!(server.client().call(&once).integer(), 1);
    set_clock(clocks.path(), 0, server.port, YEAR);
    insist(server.port, "SET written 1");
    server.process.kill();
    server.start_again();
    server.wait_until_ready();
    set_clock(clocks.path(), 0, server.port, 0);
    expect_the_right_time(server.port);
    let again = server.client().call(&once).to_string();
    assert!(again.contains("UNKNOWN"), "its reply has expired, and it must not run twice: {again}");
}
