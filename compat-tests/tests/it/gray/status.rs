//! The status, the dashboard and the metrics name the machine or link that is sick, and no other.

use std::time::{Duration, Instant};

use compat_tests::gray::{Fault, POLL_INTERVAL, Roles, Testbed};
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::{timing, wait};
use rustix::process::Signal;
use serde_json::Value;

const ROLES: Roles = Roles { victim: 0, peer: 1 };
const THIRD: usize = 2;
/// Of the connections between nodes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_distant_machine_is_named_and_leads_nothing() {
    let fault = Fault::Distance(50);
    fault.during(&mut Testbed::start(3, 3, &[fault]), ROLES, |testbed| {
        let (machines, victim) = (&testbed.machines, name(&testbed.machines, ROLES.victim));
        wait_for_status(machines, &format!("{victim} is degraded (distance: a round trip takes 1"));
        wait_for_status(machines, "2 of 3 processes and 6 of 6 links are healthy");
        expect_metric(machines, "ringfort_health_degraded{reason=\"distance\"} 1");
        let page = dashboard(machines, THIRD);
        let processes = page["health"]["processes"].as_array().unwrap().iter();
        let degraded: Vec<_> =
            processes.filter(|it| it["state"] == "degraded").map(|it| &it["name"]).collect();
        assert_eq!(degraded, [&victim]);
        wait::until_true("its leaders to move", LIMIT, || testbed.led_by(ROLES.victim).is_empty());
        // All writes would wait until it has begun to send.
        let dir = tempfile::tempdir().expect("a temporary folder");
        let backup = machines.admin(THIRD, &format!("backup {}/backup", dir.path().display()));
        assert_eq!(backup.matches("from node ").count(), 3, "{backup}");
        for node in (0..3).filter_map(|shard| testbed.node_of(ROLES.victim, shard)) {
            assert!(!backup.contains(&format!("from node {node}\n")), "{backup}");
        }
    });
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_cut_link_is_named_and_both_ends_write_through_the_relay() {
    let mut testbed = Testbed::new(Machines::create(3, 3).with_local_admin(LIMIT), 3);
    testbed.form(3);
    Fault::Cut.during(&mut testbed, ROLES, |testbed| {
        let machines = &testbed.machines;
        for (host, shard) in (0..3).flat_map(|host| (0..3).map(move |shard| (host, shard))) {
            assert!(testbed.time_to_write(host, shard, LIMIT).is_some(), "shard {shard} at {host}");
        }
        let [victim, peer, third] = [ROLES.victim, ROLES.peer, THIRD].map(|it| name(machines, it));
        wait_for_status(
            machines,
            &format!("the link from {victim} to {peer} is unreachable (no answer"),
        );
        wait_for_status(machines, &format!("its traffic goes through {third}"));
        wait_for_status(machines, "3 of 3 processes and 4 of 6 links are healthy");
        expect_metric(machines, &format!("ringfort_link_relayed{{peer=\"{peer}\"}} 1"));
        expect_metric(
            machines,
            &format!("ringfort_link_state{{peer=\"{third}\",state=\"healthy\"}} 1"),
        );
        for host in [ROLES.victim, ROLES.peer] {
            let page = dashboard(machines, host);
            let all = |name: &str| page[name].as_array().unwrap().iter();
            assert!(all("machines").all(|machine| machine["state"] == "up"), "{page}");
            assert!(all("shards").all(|shard| shard["leader"].is_u64()), "{page}");
            let (has_ended, top) = machines.try_admin(host, "top --json");
            assert!(has_ended && top.matches("\"ok\"").count() == 9, "{top}");
        }
    });
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_link_that_drops_full_packets_is_named_and_large_values_go_through_the_relay() {
    let mut testbed = Testbed::start(3, 3, &[Fault::WrongMtu]);
    Fault::WrongMtu.during(&mut testbed, ROLES, expect_large_values_through_the_relay);
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_link_that_drops_jumbo_frames_is_bypassed_too() {
    let mut testbed = Testbed::new(Machines::create(3, 3), 3);
    testbed.machines.network().set_mtu(9_000);
    testbed.form(3);
    testbed.machines.network().drop_large_packets([ROLES.victim, ROLES.peer], 8_950);
    expect_large_values_through_the_relay(&testbed);
}

fn expect_large_values_through_the_relay(testbed: &Testbed) {
    let machines = &testbed.machines;
    wait_for_status(machines, "3 of 3 processes and 4 of 6 links are healthy");
    for (host, other) in [(ROLES.victim, ROLES.peer), (ROLES.peer, ROLES.victim)] {
        let value = host.to_string().repeat(100_000);
        for key in (0..3).map(|shard| testbed.key_in(shard)) {
            assert_eq!(machines.client(host).call(&["SET", &key, &value]).text(), "OK");
            assert!(machines.client(other).call(&["GET", &key]).text() == value);
        }
    }
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_frozen_machine_is_named_in_time() {
    let testbed = Testbed::start(3, 3, &[]);
    let (machines, victim) = (&testbed.machines, name(&testbed.machines, ROLES.victim));
    machines.started(ROLES.victim).signal(Signal::STOP);
    let has_named_it = || {
        let page = dashboard(machines, THIRD);
        let mut processes = page["health"]["processes"].as_array().unwrap().iter();
        processes.any(|it| it["name"] == victim.as_str() && it["state"] == "unreachable")
    };
    wait::until_true("the dashboard to name it", LIMIT, has_named_it);
    let begun = Instant::now();
    let (_, status) =
        machines.try_admin(THIRD, &format!("--node {} status", name(machines, THIRD)));
    assert!(status.contains(&format!("{victim} is unreachable")), "{status}");
    timing::expect(begun.elapsed() < HANDSHAKE_TIMEOUT, "the status waits for a TLS handshake");
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_machine_that_is_cut_off_does_not_make_the_status_outdated() {
    let mut testbed = Testbed::new(Machines::create(4, 4), 4);
    testbed.form_with(1, "--rebuild-after 5s");
    let (machines, leader) = (&testbed.machines, testbed.leader_of(0));
    let has_replica = |host: &usize| machines.data_dir(*host).join("shard-0").exists();
    let host = (0..4).filter(has_replica).find(|host| *host != leader).unwrap();
    let replicas_seen_at = |host| {
        let status =
            machines.try_admin(host, &format!("--node {} --json status", name(machines, host))).1;
        let status: Value = serde_json::from_str(&status).unwrap_or_default();
        let replicas = status["shards"][0]["replicas"].as_array().into_iter().flatten();
        Vec::from_iter(replicas.filter_map(|it| it["node"].as_u64()))
    };
    let old = testbed.node_of(host, 0).unwrap();
    machines.network().isolate(host);
    for asked in [leader, host] {
        wait::until_true("the status to lack its replica", LIMIT, || {
            let replicas = replicas_seen_at(asked);
            replicas.len() == 3 && !replicas.contains(&old)
        });
    }
}

fn name(machines: &Machines, host: usize) -> String {
    format!("{}:{}", machines.ip(host), machines.port(host))
}

fn dashboard(machines: &Machines, host: usize) -> Value {
    let page = machines.page(host, "/status.json").expect("the dashboard answers");
    serde_json::from_str(&page[page.find('{').expect("it has a body")..]).expect("it is JSON")
}

fn wait_for_status(machines: &Machines, text: &str) {
    wait::until_true(text, LIMIT, || {
        std::thread::sleep(POLL_INTERVAL);
        machines.try_admin(THIRD, "status").1.contains(text)
    });
}

fn expect_metric(machines: &Machines, line: &str) {
    let page = machines.page(ROLES.victim, "/metrics").expect("the machine answers");
    assert!(page.lines().any(|it| it == line), "{line} is not in:\n{page}");
}
