//! What must be equal on all nodes belongs to the cluster.

use std::fs;
use std::process::{Command, Stdio};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::process::Process;
use compat_tests::standalone::{is_ready, program};
use compat_tests::{http, ports, wait};
use tempfile::TempDir;

use super::{LIMIT, try_call};

const PASSWORD: &str = "secret";

fn setting(port: u16, name: &str) -> String {
    let mut client = Client::connect(port).expect("the node accepts clients");
    // An error where there is no password.
    client.call(&["AUTH", PASSWORD]);
    client.call(&["CONFIG", "GET", name]).pairs()[0].1.text()
}

fn restart(cluster: &mut Cluster, node: usize) {
    cluster.stop_node(node);
    cluster.start_node(node);
    wait::until_true("the node to be ready", LIMIT, || is_ready(cluster.nodes[node].port));
}

#[test]
fn a_node_that_is_added_as_the_manual_says_has_the_password_and_maxmemory() {
    let mut cluster = Cluster::start(1, 3, &["maxmemory=1gb", "timeout=77"]);
    for node in 0..3 {
        cluster.configure(node, "requirepass", PASSWORD);
        restart(&mut cluster, node);
    }
    let (dir, port) = (TempDir::new().unwrap(), ports::free_block(1));
    let file = dir.path().join("node-4.toml");
    let contact = ports::address(cluster.nodes[0].port, 10_000).to_string();
    let mut adding = Command::new(program())
        .args(["admin", "--node", &contact, "add-replica", "0", &format!("127.0.0.1:{port}")])
        .stdout(fs::File::create(&file).unwrap())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    wait::until_true("the file", LIMIT, || {
        fs::read_to_string(&file).unwrap().contains("[[cluster.shards]]")
    });
    let mut command = Command::new(program());
    command.args(["serve", "--config"]).arg(&file).current_dir(dir.path());
    let _node = Process::start("node-4", &mut command, dir.path());

    let first = wait::until("the node to accept clients", LIMIT, || try_call(port, "GET k"));
    assert!(first.to_string().contains("NOAUTH"), "{first}");
    assert!(adding.wait().unwrap().success());
    assert!(http::request(port, "/keys.json", "").unwrap().starts_with("HTTP/1.1 401"));
    assert_eq!([setting(port, "maxmemory"), setting(port, "timeout")], ["1073741824", "77"]);
    let (_, status) = cluster.admin(&["status"]);
    assert!(!status.contains("differs"), "{status}");
}

#[test]
fn config_set_reaches_every_node_and_a_changed_file_overrides_it() {
    let mut cluster = Cluster::start(2, 1, &["maxmemory=1gb"]);
    let limits =
        |cluster: &Cluster| [0, 1].map(|node| setting(cluster.nodes[node].port, "maxmemory"));
    assert_eq!(cluster.client(1).call(&["CONFIG", "SET", "maxmemory", "5000000000"]).text(), "OK");
    assert_eq!(limits(&cluster), ["5000000000"; 2]);
    restart(&mut cluster, 0);
    assert_eq!(limits(&cluster), ["5000000000"; 2], "an unchanged file undoes nothing");

    cluster.configure(1, "maxmemory", "7000000000");
    restart(&mut cluster, 1);
    wait::until_true("the new file to count", LIMIT, || limits(&cluster) == ["7000000000"; 2]);
    for node in 0..2 {
        assert_eq!(limits(&cluster), ["7000000000"; 2], "one file still has a limit");
        cluster.unconfigure(node, "maxmemory");
        restart(&mut cluster, node);
    }
    wait::until_true("the limit to go", LIMIT, || limits(&cluster) == ["0"; 2]);
}

#[test]
fn config_set_without_a_quorum_leaves_no_node_with_another_value() {
    let mut cluster = Cluster::start(2, 1, &["maxmemory=1000000000"]);
    cluster.kill_node(0);
    assert!(cluster.client(1).call(&["CONFIG", "SET", "maxmemory", "1000"]).is_error());
    assert_eq!(setting(cluster.nodes[1].port, "maxmemory"), "1000000000");
}

#[test]
fn status_names_the_nodes_whose_settings_differ() {
    let cluster = Cluster::start(1, 3, &[]);
    cluster.client(2).call(&["CONFIG", "SET", "timeout", "9"]);
    let (_, status) = cluster.admin(&["status"]);
    assert!(status.contains(r#"timeout differs: "9" on node 3; "0" on nodes 1, 2"#), "{status}");
}
