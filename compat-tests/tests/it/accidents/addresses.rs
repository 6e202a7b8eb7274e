//! Nodes that get each other's IP addresses, as pods do after a restart, while their names follow later.

use std::fs;
use std::path::Path;
use std::process::Command;

use compat_tests::process::Process;
use compat_tests::standalone::program;
use compat_tests::{ports, wait};
use tempfile::TempDir;

use super::{LIMIT, insist};

/// The address of each of three nodes, after they were passed on so many times.
fn address(node: u16, turns: u16) -> String {
    format!("127.0.44.{}", (node + turns) % 3 + 1)
}

fn write_hosts(dir: &Path, turns: u16) {
    let lines: String =
        (0..3).map(|node| format!("{} kv{node}.test\n", address(node, turns))).collect();
    fs::write(dir.join("hosts"), lines).expect("a writable folder");
}

/// All nodes have the same peer port, and client ports from `first` on.
fn start(dir: &Path, first: u16, node: u16, turns: u16) -> Process {
    let peer = first + 10_000;
    let replica = |node: u16| {
        let (id, client) = (node + 1, first + node);
        format!(
            "{{ node-id = {id}, client = \"127.0.0.1:{client}\", peer = \"kv{node}.test:{peer}\", http = \
             \"127.0.0.1:{}\" }}",
            client + 20_000
        )
    };
    let text = format!(
        "listen = \"127.0.0.1:{}\"\npeer-listen = \"{}:{peer}\"\nhttp-listen = \"127.0.0.1:{}\"\n\
         data-dir = \"data-{node}\"\n[settings]\ntls-cluster = false\nredirect = \"forward\"\n\
         [cluster]\ncluster-id = \"test\"\nnode-id = {}\nbootstrap = {}\n[[cluster.shards]]\nid = 0\nreplicas = [{}]\n",
        first + node,
        address(node, turns),
        first + node + 20_000,
        node + 1,
        node == 0,
        [0, 1, 2].map(replica).join(", "),
    );
    let config = dir.join(format!("node-{node}.toml"));
    fs::write(&config, text).expect("a writable folder");
    // In a mount namespace of its own, where the test's file has the names.
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]);
    command.arg(dir.join("hosts")).arg(program()).args(["serve", "--config"]).arg(config);
    Process::start(&format!("node-{node}-{turns}"), &mut command, dir)
}

#[test]
#[ignore = "cargo xtask test: root"]
fn nodes_that_get_each_others_addresses_come_back() {
    let (dir, first) = (TempDir::new().unwrap(), ports::free_block(3));
    write_hosts(dir.path(), 0);
    let mut nodes = [0, 1, 2].map(|node| start(dir.path(), first, node, 0));
    insist(first, "SET before 1");
    nodes.iter_mut().for_each(Process::kill);

    let nodes = [0, 1, 2].map(|node| start(dir.path(), first, node, 1));
    wait::until_true("every node to be called in another's place", LIMIT, || {
        nodes.iter().all(|node| node.log().contains("but this is node"))
    });
    write_hosts(dir.path(), 1);
    for node in 0..3 {
        assert_eq!(insist(first + node, "GET before"), "1");
    }
}
