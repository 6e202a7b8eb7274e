//! The tracer shows nodes by the names of their pods, and can trace a single pod.

use std::time::UNIX_EPOCH;

use compat_tests::standalone::Standalone;
use compat_tests::tracer::{Cgroup, Tracer, may_trace};

#[test]
#[ignore = "cargo xtask test: root"]
fn pod_names_are_found_by_cgroup() {
    if !may_trace("pod_names_are_found_by_cgroup") {
        return;
    }
    // Unique, since the tracer searches the whole machine, where another run may have left its cgroup.
    let now = UNIX_EPOCH.elapsed().expect("a clock that is set");
    let uid = format!("{:08x}-0c1b-4b7e-8f11-{:012x}", std::process::id(), now.as_millis());
    // The names that a kubelet with the systemd cgroup driver uses.
    let slice = format!("kubepods-burstable-pod{}.slice", uid.replace('-', "_"));
    let container = format!("cri-containerd-{}.scope", "0123abcd".repeat(8));
    let logs = tempfile::tempdir().expect("a temporary folder");
    std::fs::create_dir(logs.path().join(format!("shop_shop-shard-0-1_{uid}"))).expect("a folder");
    let cgroup = Cgroup::create(&[&slice, &container]);
    let inside = Standalone::start_through(&cgroup.prefix(), &[]);
    let outside = Standalone::start(&[]);

    let ports = [&inside, &outside].map(|node| node.port.to_string());
    let logs = logs.path().to_str().expect("an ASCII path");
    let arguments = ["--json", "--pod-logs", logs, "--port", &ports[0], "--port", &ports[1]];
    let everywhere = Tracer::start(&arguments);
    let in_the_pod = Tracer::start(&[&arguments[..], &["--pod", &uid]].concat());
    for node in [&inside, &outside] {
        node.client().call(&["SET", "k", "v"]);
    }
    let nodes = |trace: compat_tests::tracer::Trace| -> Vec<String> {
        let commands = trace.events.iter().filter(|event| event["command"] == "SET");
        commands.map(|event| event["node"].as_str().expect("a name").to_owned()).collect()
    };
    let elsewhere = format!("127.0.0.1:{}", ports[1]);
    assert_eq!(nodes(everywhere.stop()), ["shop-shard-0-1", &elsewhere]);
    assert_eq!(nodes(in_the_pod.stop()), ["shop-shard-0-1"]);
}
