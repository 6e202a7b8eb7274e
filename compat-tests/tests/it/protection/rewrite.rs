//! CONFIG REWRITE, and the restart after it.

use compat_tests::cluster::{Cluster, Site};
use compat_tests::ports;

use super::{Host, expect_ok, setting};

const RAISED: &str = "104857600";

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn a_machines_restart_does_not_undo_config_rewrite() {
    let host = Host::new();
    let machine = host.start(0, "--set timeout=500");
    host.admin("--dir m0 init --replicas 1 --set maxmemory=4mb");
    let mut client = host.client(0);
    expect_ok(&mut client, "CONFIG SET maxmemory 100mb timeout 700 tls-required yes");
    expect_ok(&mut client, "CONFIG REWRITE");
    host.kill(0, machine);
    let machine = host.start(0, "--set timeout=500");
    let _new = host.start(1, "");
    host.set_replicas(2);
    for machine in 0..2 {
        host.expect_only_tls(machine);
        let values = host.call_with_tls(machine, "CONFIG GET maxmemory timeout");
        assert_eq!(values, format!("maxmemory\n{RAISED}\ntimeout\n700"));
    }

    host.kill(0, machine);
    let _machine = host.start(0, "--set timeout=600 --set tls-required=no");
    assert_eq!(setting(&mut host.client(0), "timeout"), "600", "a changed flag counts");
    host.expect_only_tls(1);
    let (_, status) = host.run("admin --dir m0 status");
    assert!(status.contains("only to be on the node's machine (node 1)"), "{status}");
}

/// Pods have their settings as flags too.
#[test]
fn an_unchanged_flag_does_not_undo_config_rewrite_for_the_cluster() {
    let through = ["sh", "-c", "exec \"$@\" --set maxmemory=4mb", "sh"].map(String::from);
    let site = |_| Site { through: through.to_vec(), ..Site::default() };
    let mut cluster = Cluster::start_at(ports::free_block(2), 1, 2, &[], site);
    expect_ok(&mut cluster.client(0), "CONFIG SET maxmemory 100mb");
    expect_ok(&mut cluster.client(0), "CONFIG REWRITE");
    cluster.kill_node(0);
    cluster.start_node(0);
    cluster.wait_until_ready();
    assert_eq!([0, 1].map(|node| setting(&mut cluster.client(node), "maxmemory")), [RAISED; 2]);
}
