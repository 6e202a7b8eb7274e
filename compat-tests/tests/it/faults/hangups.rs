//! Clients that disconnect. Commands sent just before an orderly end are executed. Commands that a client
//! gave up on and sent to another node are not executed later.

use std::io::ErrorKind;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::{timing, wait};
use rustix::process::Signal;

/// The default reply timeout of Jedis, the shortest of the common clients.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a node to resume.
const LIMIT: Duration = Duration::from_secs(30);

#[test]
#[ignore = "cargo xtask test: alone"]
fn a_resumed_leader_does_not_execute_commands_of_clients_that_disconnected() {
    let cluster = Cluster::start(1, 3, &["redirect=forward"]);
    let frozen = cluster.leader(0);
    let mut gives_up = impatient_client(&cluster, frozen);
    let mut waits = cluster.client(frozen);
    let gone = gives_up.call(&["CLIENT", "ID"]).to_string();
    let gone = format!("id={} ", gone.trim_start_matches(':'));
    assert_eq!(waits.call(&["PING"]).to_string(), "+PONG");
    cluster.signal(frozen, Signal::STOP);
    gives_up.send(b"INCR n\r\n").expect("the kernel takes it");
    waits.send(b"INCR m\r\n").expect("the kernel takes it");
    let successor = cluster.successor(frozen);
    gives_up.reply().expect_err("the node is stopped");
    drop(gives_up);
    let mut other = cluster.client(successor);
    assert_eq!(other.call(&["INCR", "n"]).to_string(), ":1");
    cluster.signal(frozen, Signal::CONT);
    let awaited = waits.reply().expect("the node resumed").to_string();
    let is_correct = awaited == ":1" || awaited.starts_with("-UNKNOWN ");
    assert!(is_correct, "the client stayed connected: {awaited}");
    wait::until_true("the connection's end", LIMIT, || {
        !waits.call(&["CLIENT", "LIST"]).to_string().contains(&gone)
    });
    assert_eq!(
        other.call(&["GET", "n"]).to_string(),
        "\"1\"",
        "INCR was executed for a client that had disconnected"
    );
}

/// A client that gives up when Jedis would send its command again.
fn impatient_client(cluster: &Cluster, node: usize) -> Client {
    Client::connect_within(cluster.nodes[node].port, CLIENT_TIMEOUT).expect("it runs")
}

/// The reply to INCR from an [`impatient_client`].
fn increment_in_time(client: &mut Client, key: &str) -> String {
    let reply = client.try_call(&["INCR", key]);
    let is_late = reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    timing::expect(!is_late, &format!("INCR got no reply within {CLIENT_TIMEOUT:?}"));
    reply.expect("the node keeps the connection").to_string()
}

/// Sends a signal to the two other nodes.
fn signal_others(cluster: &Cluster, node: usize, signal: Signal) {
    (1..3).for_each(|distance| cluster.signal((node + distance) % 3, signal));
}

#[test]
#[ignore = "cargo xtask test: alone"]
fn commands_without_a_leader_are_answered_before_clients_repeat_them() {
    let cluster = Cluster::start(1, 3, &[]);
    let follower = (cluster.leader(0) + 1) % 3;
    let mut client = impatient_client(&cluster, follower);
    signal_others(&cluster, follower, Signal::STOP);
    for _ in 0..2 {
        let answer = increment_in_time(&mut client, "n");
        assert!(is_error_of_outage(&answer), "{answer}");
    }
}

#[test]
#[ignore = "cargo xtask test: alone"]
fn commands_without_a_quorum_are_answered_before_clients_repeat_them() {
    let cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let mut client = impatient_client(&cluster, leader);
    assert_eq!(client.call(&["SET", "m", "1"]).text(), "OK");
    signal_others(&cluster, leader, Signal::STOP);
    // It gets into the log, unless the leader has noticed the silence by now.
    let first = increment_in_time(&mut client, "m");
    assert!(is_error_of_outage(&first), "{first}");
    let refused = increment_in_time(&mut client, "m");
    assert!(refused.starts_with("-CLUSTERDOWN "), "{refused}");
    signal_others(&cluster, leader, Signal::CONT);
    let count = wait::until("a quorum", LIMIT, || {
        Some(cluster.client(leader).call(&["GET", "m"])).filter(|count| !count.is_error())
    });
    let possible: &[&str] = if first.starts_with("-UNKNOWN ") { &["1", "2"] } else { &["1"] };
    assert!(possible.contains(&&*count.text()), "what was refused was executed: {count}");
}

fn is_error_of_outage(answer: &str) -> bool {
    ["-UNKNOWN ", "-CLUSTERDOWN "].iter().any(|word| answer.starts_with(word))
}

#[test]
#[ignore = "cargo xtask test: alone"]
fn commands_sent_before_an_orderly_disconnect_are_executed() {
    let cluster = Cluster::start(1, 3, &["redirect=forward"]);
    for node in 0..3 {
        let mut client = cluster.client(node);
        client.send(b"INCR n\r\nINCR n\r\nINCR n\r\n").expect("the node reads");
        client.close_sending().expect("its own side");
        let last = [(); 3].map(|()| client.reply().expect("all are answered"))[2].to_string();
        assert_eq!(last, format!(":{}", 3 * (node + 1)));
        // The same without waiting for a reply.
        let mut client = cluster.client(node);
        client.send(format!("SADD s {node}\r\n").as_bytes()).expect("the node reads");
        drop(client);
    }
    let mut client: Client = cluster.client(0);
    wait::until_true("all members", LIMIT, || client.call(&["SCARD", "s"]).integer() == 3);
}
