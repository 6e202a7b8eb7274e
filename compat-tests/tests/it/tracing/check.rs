//! `--check` reports a node that answers before a quorum has the write, and reports nothing while leaders die.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use compat_tests::cluster::Cluster;
use compat_tests::load::Load;
use compat_tests::tracer::{Tracer, may_trace};

use super::fake_cluster::{FakeCluster, WRITES};

#[test]
#[ignore = "cargo xtask test: root"]
fn check_reports_no_violation_while_leaders_die() {
    if !may_trace("check_reports_no_violation_while_leaders_die") {
        return;
    }
    let mut cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let node = format!("127.0.0.1:{}", cluster.nodes[leader].port + 10_000);
    let tracer = Tracer::start(&["--node", &node, "--check"]);
    let load = Load::start("watched", &cluster.ports(), 4, &["a".into(), "b".into()]);
    load.wait_for_more(500);
    cluster.kill_node(leader);
    load.wait_for_more(500);
    cluster.start_node(leader);
    cluster.wait_for_node(leader);
    load.wait_for_more(500);
    load.stop();
    let trace = tracer.stop();
    println!("{}", trace.text);
    assert!(trace.status.success(), "{}", trace.text);
    let checked = trace.text.lines().find_map(|line| line.strip_prefix("writes checked: "));
    let checked: u64 = checked.and_then(|rest| rest.split(',').next()?.parse().ok()).unwrap_or(0);
    assert!(checked >= 300, "too few writes were checked: {}", trace.text);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn check_reports_a_node_that_answers_before_the_quorum() {
    if !may_trace("check_reports_a_node_that_answers_before_the_quorum") {
        return;
    }
    let (v4, v6) = (IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST));
    for (answers_early, at) in [(false, v4), (true, v4), (true, v6)] {
        let violations = if answers_early { WRITES } else { 0 };
        let cluster = FakeCluster::listen(at);
        let [client, followers @ ..] = cluster.ports().map(|port| port.to_string());
        let mut arguments = vec!["--check", "--port", &client];
        followers.iter().for_each(|port| arguments.extend(["--peer-port", port]));
        let tracer = Tracer::start(&arguments);
        cluster.simulate_writes(answers_early);
        let trace = tracer.stop();
        println!("{}", trace.text);
        let reported = trace.text.lines().filter(|line| line.starts_with("VIOLATION: ")).count();
        assert_eq!(reported, violations, "{}", trace.text);
        assert_eq!(trace.status.code(), Some(i32::from(answers_early)));
    }
}
