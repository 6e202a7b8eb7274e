//! TLS between nodes, and between clients and nodes.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::standalone::{Standalone, program};
use compat_tests::up::Up;
use compat_tests::wait;

/// The nodes check their certificate files every few seconds.
const NEW_CERTIFICATE_LIMIT: Duration = Duration::from_secs(30);

fn redis_cli(port: u16, authorities: &Path, words: &[&str]) -> String {
    let mut command = Command::new("redis-cli");
    command.args(["-c", "-p", &port.to_string(), "--tls", "--cacert"]).arg(authorities).args(words);
    output_of(&mut command)
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
}

fn admin(port: u16, tls_dir: Option<&Path>) -> String {
    let mut command = Command::new(program());
    command.args(["admin", "--node", &format!("127.0.0.1:{}", port + 10_000)]);
    if let Some(dir) = tls_dir {
        command.arg("--tls-dir").arg(dir);
    }
    output_of(command.arg("status"))
}

fn certify(folder: &Path, cluster: &str) {
    let mut command = Command::new(program());
    command.args(["admin", "certs", "--cluster", cluster]).arg(folder);
    assert!(command.status().expect("the server's program runs").success());
}

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn an_encrypted_cluster_serves_tls_and_plain_clients_and_refuses_other_certificates() {
    let up = Up::start_encrypted(2, 3);
    let authorities = up.tls_dir().join("ca.crt");
    // There are two shards, so the client follows MOVED to another encrypted connection.
    for n in 0..20 {
        let (key, value) = (format!("key:{n}"), n.to_string());
        assert_eq!(redis_cli(up.port, &authorities, &["SET", &key, &value]), "OK");
        assert_eq!(redis_cli(up.port + 5, &authorities, &["GET", &key]), value);
    }
    let mut plain = up.client();
    assert_eq!(plain.get_all(&["key:7".into()])[0].text(), "7");

    let status = admin(up.port, Some(&up.tls_dir()));
    assert!(status.contains("2 of 2 shards have a leader"), "{status}");
    // Peers refuse unencrypted connections, and certificates of another authority.
    let refused = admin(up.port, None);
    assert!(refused.contains("--tls-dir"), "{refused}");
    let dir = tempfile::tempdir().expect("a temporary folder");
    certify(dir.path(), "strangers");
    let refused = admin(up.port, Some(&dir.path().join("nodes")));
    assert!(refused.contains("unreachable"), "{refused}");
    let refused = redis_cli(up.port, &dir.path().join("ca.crt"), &["PING"]);
    assert!(refused.contains("certificate verify failed"), "{refused}");
}

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn new_certificates_are_served_without_a_restart() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    certify(dir.path(), "kv");
    let certificates = dir.path().join("nodes");
    let node = Standalone::start_with(&["--tls-dir", &certificates.display().to_string()]);
    let mut connected = node.client();
    let authorities = dir.path().join("ca.crt");
    assert_eq!(redis_cli(node.port, &authorities, &["PING"]), "PONG");

    // A new authority. Clients with the old one refuse the new certificate.
    for file in ["ca.crt", "ca.key"] {
        std::fs::remove_file(dir.path().join(file)).expect("it was written there");
    }
    certify(dir.path(), "kv");
    wait::until_true("the new certificate", NEW_CERTIFICATE_LIMIT, || {
        redis_cli(node.port, &authorities, &["PING"]) == "PONG"
    });
    assert_eq!(connected.call(&["PING"]).text(), "PONG");

    connected.call(&["CONFIG", "SET", "tls-required", "yes"]);
    let refused = Client::connect(node.port).expect("the port is open").try_call(&["PING"]);
    let refused = refused.expect("a sentence").to_string();
    assert_eq!(refused, "-ERR this server takes only TLS connections");
    connected.call(&["CONFIG", "SET", "tls-auth-clients", "yes"]);
    let refused = redis_cli(node.port, &authorities, &["PING"]);
    assert!(refused.to_lowercase().contains("error"), "{refused}");
}
