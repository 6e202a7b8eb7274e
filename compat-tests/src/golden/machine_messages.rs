//! Lets three machines and a spare send what only machines send, for [`super::messages`].
//!
//! They announce one loopback address, which has the proxies, and listen on another. They use no TLS.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::process::Command;

use super::expect_admin;
use crate::client::Client;
use crate::machines::LIMIT;
use crate::process::Process;
use crate::standalone::{is_ready, program};
use crate::{ports, wait};

/// The machines' first ports. The last is the spare's.
const PORTS: [u16; 4] = [7_010, 7_015, 7_020, 7_025];
const ANNOUNCED: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// What a client sends at each machine.
const COMMANDS: [&str; 22] = [
    "PUBLISH news hello",
    "SPUBLISH news hello",
    "PUBSUB CHANNELS",
    "PUBSUB NUMSUB news",
    "PUBSUB NUMPAT",
    "CONFIG SET notify-keyspace-events KEA",
    "CONFIG REWRITE",
    "ACL SETUSER reader on >secret ~* +@read",
    "WATCH a b c",
    "MULTI",
    "MSET a 1 b 2 c 3 d 4",
    "PUBLISH news written",
    "EXEC",
    "INFO everything",
    "CLIENT LIST",
    "CLIENT KILL USER reader",
    "CLIENT PAUSE 1 WRITE",
    "SLOWLOG GET",
    "FT.CREATE index SCHEMA text TEXT",
    "HSET document text word",
    "FT.AGGREGATE index word WITHCURSOR",
    "FLUSHALL",
];

/// Where each proxy listens, and where it forwards to: the peer ports of the machines and of their nodes.
pub(super) fn proxies() -> impl Iterator<Item = (SocketAddrV4, SocketAddrV4)> {
    let own = PORTS
        .into_iter()
        .flat_map(|port| (9_999..10_004).map(move |offset| ports::address(port, offset)));
    own.map(|own| (SocketAddrV4::new(ANNOUNCED, own.port()), own))
}

/// Forms the cluster, and calls its services.
pub(super) fn use_everything() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut machines: Vec<Process> =
        PORTS[..3].iter().map(|port| start(dir.path(), *port)).collect();
    let mut init = Command::new(program());
    init.args(["admin", "--dir", &PORTS[0].to_string(), "init", "--single-redis"]);
    let output = init.current_dir(dir.path()).output().expect("the server's program runs");
    assert!(output.status.success(), "{output:?}");
    machines.push(start(dir.path(), PORTS[3]));
    use_as_clients();
    expect_admin(PORTS[0], &["scale", "--shards", "3", "--wait"]);
    use_as_clients();
    assert!(machines[1].terminate().success());
}

fn start(dir: &Path, port: u16) -> Process {
    let join = PORTS.map(|port| format!("{ANNOUNCED}:{port}"))[..3].join(",");
    let words = format!(
        "start --join {join} --host {ANNOUNCED} --listen 127.0.0.1 --port {port} --data-dir {port} \
         --set tls-cluster=no"
    );
    let mut command = Command::new(program());
    command.args(words.split(' ')).current_dir(dir);
    let mut machine = Process::start(&format!("machine-{port}"), &mut command, dir);
    wait::until_true("a machine to begin", LIMIT, || {
        machine.expect_running();
        machine.log().contains("this machine")
    });
    machine
}

fn use_as_clients() {
    let send = |port, commands: &[&str]| {
        wait::until_true("a machine to serve", LIMIT, || is_ready(port));
        let mut client = Client::connect_speaking(port, 3).expect("it serves");
        for command in commands {
            let reply = client.call(&command.split(' ').collect::<Vec<_>>());
            assert!(!reply.is_error(), "{command}: {reply}");
        }
        client
    };
    let listening = [
        "CLIENT TRACKING on",
        "MGET a b c",
        "SUBSCRIBE news",
        "SSUBSCRIBE news",
        "PSUBSCRIBE __key*",
    ];
    let _subscribers = PORTS.map(|port| send(port, &listening));
    for port in PORTS {
        send(port, &COMMANDS);
    }
}
