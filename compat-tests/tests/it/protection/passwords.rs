//! Passwords, permissions and TLS that were asked for are in force, or refused.

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::machines::LIMIT;
use compat_tests::resp::Value;
use compat_tests::wait;

use super::{Host, expect_ok};

const INIT: &str = "--dir m0 init --replicas 1 --password-file pw";
const WORKER: &str = "user worker on >pear ~* +@all\n";

#[track_caller]
fn log_in(host: &Host, password: &str) -> Client {
    let mut client = host.client(0);
    assert!(client.call(&["GET", "k"]).to_string().starts_with("-NOAUTH"));
    expect_ok(&mut client, &format!("AUTH {password}"));
    client
}

#[test]
fn an_aclfile_does_not_cancel_the_password_of_init() {
    let host = Host::new();
    host.write("pw", "plum\n");
    host.write("users.acl", "user default on nopass ~* +@all\n");
    let _machine = host.start(0, "--set aclfile=users.acl");
    host.expect_refusal(&format!("admin {INIT}"), "would replace the password");
    host.write("users.acl", WORKER);
    let said = host.admin(INIT);
    assert!(said.contains("clients need a password, but no TLS\n"), "{said}");
    expect_ok(&mut log_in(&host, "worker pear"), "ACL LOAD");
    log_in(&host, "plum");
}

#[test]
fn an_aclfile_does_not_cancel_requirepass() {
    let host = Host::new();
    host.write("users.acl", WORKER);
    for password in ["plum", "fig"] {
        let _node = host.serve(&format!("aclfile users.acl\nrequirepass {password}"));
        expect_ok(&mut log_in(&host, password), "ACL SETUSER other");
        expect_ok(&mut log_in(&host, "worker pear"), "ACL LOAD");
        log_in(&host, password);
    }
}

#[test]
fn invisible_bytes_do_not_become_part_of_the_password() {
    let host = Host::new();
    let _machine = host.start(0, "");
    let cases: [(&[u8], &str); 4] = [
        (b"plum \n", "white space"),
        (b"\xff\xfep\0", "not UTF-8"),
        ("plum\u{200b}".as_bytes(), "U+200B"),
        ("\u{feff}\n".as_bytes(), "its only line"),
    ];
    for (content, why) in cases {
        host.write("pw", content);
        host.expect_refusal(&format!("admin {INIT}"), why);
    }
    host.write("pw", "\u{feff}plum\r\n");
    host.admin(INIT);
    log_in(&host, "plum");
}

#[test]
fn tls_required_is_not_ignored_without_certificates() {
    let host = Host::new();
    let _node = host.serve("");
    let reply = host.client(0).call(&["CONFIG", "SET", "tls-required", "yes"]);
    assert!(reply.to_string().contains("no certificates"), "{reply}");
    host.expect_refusal("redis.conf --tls-required yes", "no certificates");
}

#[test]
fn protected_mode_is_not_confirmed_where_it_would_leave_the_node_open() {
    let host = Host::new();
    let _machine = host.start(0, "--listen 0.0.0.0");
    host.admin("--dir m0 init --replicas 1");
    let mut client = host.client(0);
    let reply = client.call(&["CONFIG", "SET", "protected-mode", "yes"]);
    assert!(reply.to_string().contains("has no effect"), "{reply}");
    expect_ok(&mut client, "CONFIG SET requirepass plum");
    expect_ok(&mut client, "CONFIG SET protected-mode yes");
}

#[test]
fn a_monitor_does_not_keep_a_permission_that_it_has_lost() {
    let host = Host::new();
    let _node = host.serve("");
    let (mut admin, mut monitor) = (host.client(0), host.client(0));
    expect_ok(&mut admin, "ACL SETUSER watcher on >pear +monitor");
    expect_ok(&mut monitor, "AUTH watcher pear");
    expect_ok(&mut monitor, "MONITOR");
    expect_ok(&mut admin, "ACL SETUSER watcher +ping");
    expect_ok(&mut admin, "SET public 1");
    monitor.read_until(b"public").expect("it still monitors");
    expect_ok(&mut admin, "ACL SETUSER watcher -monitor");
    expect_ok(&mut admin, "SET secret 1");
    let rest = monitor.read_to_close().expect("it is disconnected");
    assert!(!String::from_utf8_lossy(&rest).contains("secret"));
}

#[test]
fn a_blocked_client_does_not_keep_a_permission_that_it_has_lost() {
    let cluster = Cluster::start(2, 2, &["single-redis=yes"]);
    let mut admin = cluster.client(0);
    let block = |node: usize, command: &str| {
        let mut worker = cluster.client(node);
        expect_ok(&mut worker, "AUTH worker pear");
        worker.send(format!("{command}\r\n").as_bytes()).expect("a running node");
        wait::until_true("the worker to block", LIMIT, || {
            info_field(cluster.nodes[node].port, "node clients", "blocked_clients")
                .is_some_and(|count| count == "1")
        });
        worker
    };
    let cases = [
        ("BLPOP jobs 0", "ACL SETUSER worker resetkeys"),
        ("BRPOP a b c d e f jobs 0", "ACL SETUSER worker -brpop"),
        ("BLMOVE jobs taken LEFT LEFT 0", "ACL SETUSER worker resetkeys ~jobs"),
        ("BLPOP jobs 0", "ACL DELUSER worker"),
    ];
    for node in 0..cluster.nodes.len() {
        for (command, change) in cases {
            expect_ok(&mut admin, "ACL SETUSER worker reset on >pear ~* +@all");
            let mut worker = block(node, command);
            admin
                .pipeline(format!("{change}\r\nRPUSH jobs job\r\n").as_bytes(), 2)
                .expect("two replies");
            let reply = worker.reply().map_or("closed".into(), |reply| reply.to_string());
            let wanted = if change.contains("DELUSER") { "closed" } else { "-NOPERM" };
            assert!(reply.starts_with(wanted), "node {node}, {command}, {change}: {reply}");
            assert_eq!(admin.call(&["DEL", "jobs"]), Value::Integer(1), "the job stays");
        }
    }
    expect_ok(&mut admin, "ACL SETUSER worker on >pear ~* +@all");
    let mut worker = block(1, "BLPOP jobs 0");
    expect_ok(&mut admin, "ACL SETUSER worker resetkeys ~jobs");
    admin.call(&["RPUSH", "jobs", "job"]);
    assert_eq!(worker.reply().expect("it may still wait").to_string(), r#"["jobs", "job"]"#);
}
