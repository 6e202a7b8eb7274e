//! What a standalone node's settings become when it grows.

use super::{Host, expect_ok, setting};

const INIT: &str = "--dir m0 init --replicas 1";

#[test]
#[ignore = "cargo xtask test: redis-cli"]
fn a_node_that_required_certificates_is_not_open_after_it_has_grown() {
    let host = Host::new();
    let conf = |dir: &str| {
        format!(
            "port 0\ntls-port {}\ntls-cert-file {dir}/tls.crt\ntls-key-file {dir}/tls.key\n\
             tls-ca-cert-file {dir}/ca.crt\nrename-command FLUSHALL \"\"\nrename-command DBSIZE count\n\
             unixsocket clients.sock\n",
            host.port(0)
        )
    };
    host.admin("certs company --cluster company");
    let node = host.serve(&conf("company/nodes"));
    let _machines = [host.start(0, ""), host.start(1, "")];
    host.expect_refusal(&format!("admin {INIT}"), "has another ca.crt");
    drop(node);
    let node = host.serve(&(conf("tls/127.0.0.1") + "tls-protocols TLSv1.3"));
    host.expect_refusal(&format!("admin {INIT}"), "refuses TLS 1.2");
    drop(node);

    let node = host.serve(&conf("tls/127.0.0.1"));
    assert_eq!(host.call_with_tls(0, "SET k v"), "OK");
    let (said, in_force) =
        (host.admin(INIT), "clients need TLS with a certificate, but no password\n");
    assert!(said.contains(in_force) && said.contains("unixsocket"), "{said}");
    host.set_replicas(2);
    drop(node);
    for machine in 0..2 {
        host.expect_only_tls(machine);
        assert!(host.call_with_tls(machine, "FLUSHALL").contains("unknown command"));
        assert_eq!(host.call_with_tls(machine, "COUNT"), "1");
    }
    let status = host.admin("--dir m0 status");
    assert!(status.contains(in_force), "{status}");
}

#[test]
fn a_local_user_without_a_password_is_not_open_to_the_network_after_growth() {
    let host = Host::new();
    let _node = host.serve("requirepass plum\nuser app on nopass ~* +@all\nuser old off nopass\n");
    let _machine = host.start(0, "--listen 0.0.0.0");
    host.expect_refusal(&format!("admin {INIT}"), "lets user app in without a password");

    let mut client = host.client(0);
    expect_ok(&mut client, "AUTH plum");
    expect_ok(&mut client, "ACL SETUSER app >pear");
    let said = host.admin(INIT);
    assert!(said.contains("clients need a password") && !said.contains("log in as"), "{said}");
    assert!(said.contains("http-listen, protected-mode"), "{said}");
    expect_ok(&mut client, "ACL SETUSER old on");
    let status = host.admin("--dir m0 status");
    assert!(status.contains("clients need no password to log in as: old\n"), "{status}");
}

/// Walks the table of settings, as the reference has it.
#[test]
#[ignore = "cargo xtask test"]
fn growth_a_new_node_and_a_restart_do_with_every_setting_what_its_row_says() {
    let (host, rows) = (Host::new(), rows());
    assert!(rows.len() > 40, "the reference has another form");
    let lines = rows.iter().map(|row| format!("{} \"{}\"\n", row.name, row.other));
    let node = host.serve(&lines.collect::<String>());
    let values = |machine| -> Vec<String> {
        let mut client = host.client(machine);
        rows.iter().map(|row| setting(&mut client, row.name)).collect()
    };
    let (before, _first, second) = (values(0), host.start(0, ""), host.start(1, ""));
    let said = host.admin(INIT);
    host.set_replicas(2);
    drop(node);
    for machine in 0..2 {
        for ((row, before), now) in rows.iter().zip(&before).zip(values(machine)) {
            match row.scope {
                "node" => {
                    assert!(now == row.default && said.contains(row.name), "{}: {said}", row.name)
                }
                _ => assert_eq!(now, *before, "{} on machine {machine}", row.name),
            }
        }
    }

    let mut client = host.client(1);
    for row in rows.iter().filter(|row| row.is_live) {
        let value = if row.scope == "node" { &row.other } else { row.default };
        assert_eq!(
            client.call(&["CONFIG", "SET", row.name, value]).to_string(),
            "+OK",
            "{}",
            row.name
        );
    }
    expect_ok(&mut client, "CONFIG REWRITE");
    let saved = values(1);
    host.kill(1, second);
    let _others = [host.start(1, ""), host.start(2, "")];
    assert_eq!(values(1), saved, "after a restart");
    host.set_replicas(3);
    for ((row, saved), new) in rows.iter().zip(&saved).zip(values(2)) {
        assert_eq!(
            new,
            if row.scope == "node" { row.default } else { saved },
            "{} on a new node",
            row.name
        );
    }
}

struct Row {
    name: &'static str,
    default: &'static str,
    /// A valid value that is not the default.
    other: String,
    is_live: bool,
    scope: &'static str,
}

fn rows() -> Vec<Row> {
    // Growth needs one value of the first two. The test above has the third.
    const FIXED: [&str; 3] = ["databases", "redirect", "tls-required"];
    let row = |line: &'static str| {
        let cells: Vec<&str> = line.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let ["", name, values, default, changes, scope @ ("cluster" | "replicas" | "node"), ..] =
            cells[..]
        else {
            return None;
        };
        (!values.starts_with("as ") && !FIXED.contains(&name)).then(|| Row {
            name,
            default,
            other: other_value(name, values, default),
            is_live: changes == "live",
            scope,
        })
    };
    include_str!("../../../../docs/reference/settings.md").lines().filter_map(row).collect()
}

fn other_value(name: &str, values: &str, default: &str) -> String {
    match (name, default.parse::<u64>()) {
        ("client-output-buffer-limit", _) => "pubsub 1mb 1mb 1".into(),
        ("notify-keyspace-events", _) => "Ex".into(),
        ("io-threads", _) => "2".into(),
        (
            "latency-tracking-info-percentiles"
            | "sentinel-master-names"
            | "availability-zone"
            | "maxclients",
            _,
        ) => "90".into(),
        _ if values.starts_with("bytes") => "50mb".into(),
        (_, Ok(0)) => "100000".into(),
        (_, Ok(number)) => (number + 1).to_string(),
        _ => {
            let mut words = values.split([',', ' ']);
            words.find(|word| !["", "or", default].contains(word)).expect("another word").into()
        }
    }
}
