//! The status, the dashboard and the metrics name the machine or link that is sick, and no other.

use compat_tests::gray::{Fault, POLL_INTERVAL, Roles, Testbed};
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::wait;
use serde_json::Value;

const ROLES: Roles = Roles { victim: 0, peer: 1 };
const THIRD: usize = 2;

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
    Fault::WrongMtu.during(&mut Testbed::start(3, 3, &[Fault::WrongMtu]), ROLES, |testbed| {
        let machines = &testbed.machines;
        wait_for_status(machines, "3 of 3 processes and 4 of 6 links are healthy");
        for (host, other) in [(ROLES.victim, ROLES.peer), (ROLES.peer, ROLES.victim)] {
            let value = host.to_string().repeat(100_000);
            for key in (0..3).map(|shard| testbed.key_in(shard)) {
                assert_eq!(machines.client(host).call(&["SET", &key, &value]).text(), "OK");
                assert!(machines.client(other).call(&["GET", &key]).text() == value);
            }
        }
    });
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
