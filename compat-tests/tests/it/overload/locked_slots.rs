//! Clients that wait for a long command, and those that share a thread or a log with them.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

const LIMIT: Duration = Duration::from_secs(60);

/// It takes some tenths of a second.
const COMPARE: &str = "LCS {hot}a {hot}b LEN\r\n";

fn start() -> (Standalone, Client) {
    let node = Standalone::start(&["io-threads=2", "fsync=no"]);
    let mut client = node.client();
    store_texts(&mut client);
    (node, client)
}

fn store_texts(client: &mut Client) {
    client.call(&["MSET", "{hot}a", &"ab".repeat(5500), "{hot}b", &"ba".repeat(5500)]);
}

/// Sends commands on a new connection, which is closed after their replies.
fn send(port: u16, commands: &str) -> TcpStream {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    socket.write_all(format!("{commands}QUIT\r\n").as_bytes()).expect("it is open");
    socket
}

/// Reads what has arrived, and returns whether that is all.
fn has_ended(socket: &mut TcpStream, replies: &mut Vec<u8>) -> bool {
    socket.set_nonblocking(true).expect("it is open");
    socket.read_to_end(replies).is_ok()
}

fn finish(mut socket: TcpStream, mut replies: Vec<u8>) -> String {
    wait::until_true("the replies", LIMIT, || has_ended(&mut socket, &mut replies));
    let text = String::from_utf8(replies).expect("they are text");
    assert!(!text.contains("\n-") && !text.starts_with('-'), "{text}");
    text
}

/// Whether `other` is served while clients on every thread wait with `commands` for a long transaction.
fn passes(port: u16, other: &mut Client, commands: &str) -> bool {
    let mut long = send(port, &format!("MULTI\r\nINCR {{hot}}n\r\n{COMPARE}EXEC\r\n"));
    let (mut replies, mut has_passed) = (Vec::new(), false);
    while !has_ended(&mut long, &mut replies) {
        let mut waiting = [(); 6].map(|()| (send(port, commands), Vec::new()));
        (0..200).for_each(|_| drop(other.call(&["GET", "other"])));
        has_passed |= waiting.iter_mut().all(|(socket, replies)| !has_ended(socket, replies));
        waiting.into_iter().for_each(|(socket, replies)| drop(finish(socket, replies)));
    }
    assert!(finish(long, replies).contains(":10999"));
    has_passed
}

#[test]
fn clients_that_wait_for_a_long_write_do_not_hold_up_the_others_of_their_thread() {
    let (node, mut other) = start();
    for commands in [
        "STRLEN {hot}a\r\n",
        "CLIENT NO-TOUCH ON\r\nSTRLEN {hot}a\r\n",
        "SCAN 0 COUNT 1000\r\n",
        "INCR {hot}n\r\nSTRLEN {hot}a\r\n",
        "WATCH {hot}a\r\n",
    ] {
        assert!((0..3).any(|_| passes(node.port, &mut other, commands)), "{commands}");
    }
}

#[test]
fn a_watch_that_waits_for_a_long_write_does_not_hold_up_the_other_requests_of_its_node() {
    let cluster = Cluster::start(1, 3, &["single-redis=yes"]);
    let port = cluster.ports()[(cluster.leader(0) + 1) % 3];
    let mut other = Client::connect(port).expect("it listens");
    store_texts(&mut other);
    assert!((0..5).any(|_| passes(port, &mut other, "WATCH {hot}a\r\n")));
}

#[test]
fn a_long_read_of_a_pipeline_does_not_hold_up_writes() {
    let (node, mut other) = start();
    let pipeline = format!("INCR {{hot}}n\r\n{COMPARE}INCR {{hot}}n\r\n");
    let (mut long, mut replies, mut is_between) = (send(node.port, &pipeline), Vec::new(), false);
    while !has_ended(&mut long, &mut replies) {
        is_between |= other.call(&["INCRBY", "{hot}n", "0"]).integer() == 1;
    }
    assert_eq!(finish(long, replies), ":1\r\n:10999\r\n:2\r\n+OK\r\n");
    assert!(is_between);
}
