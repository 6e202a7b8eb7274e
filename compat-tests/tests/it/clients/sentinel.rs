//! Clients that ask Sentinels for their master write to three shards, while their master is killed
//! and while the next one stops.

use compat_tests::client::Client as Connection;
use compat_tests::clients::programs::CLIENTS;
use compat_tests::cluster::Cluster;
use compat_tests::standalone::Standalone;

use super::failover::{Writer, wait_until_all_write, watch};

const CLIENTS_OF_SENTINEL: [&str; 4] = ["redis-py", "ioredis", "go-redis", "Jedis"];

#[test]
#[ignore = "cargo xtask long: clients"]
fn clients_of_sentinel_follow_their_master() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut cluster = Cluster::start(3, 3, &["redirect=forward", "shutdown-timeout=1"]);
    let ports = cluster.ports();
    let start = |name: &&'static str| {
        let client = CLIENTS.iter().find(|client| client.name == *name).expect("a client");
        let prefix = format!("{name}-through-sentinel");
        let command = client.command_through_sentinel(&ports[..3], "write", &prefix);
        if command.is_none() {
            println!("NOT RUN: {name}, which is not installed");
        }
        Some(Writer::run(client.name, command?, prefix, dir.path()))
    };
    let mut writers: Vec<Writer> = CLIENTS_OF_SENTINEL.iter().filter_map(start).collect();
    wait_until_all_write(&writers);

    let mut subscriber = cluster.client(8);
    subscriber.call(&["SUBSCRIBE", "+switch-master"]);
    let first = cluster.leader(0);
    watch(&mut writers, || cluster.kill_node(first));
    print(&writers, "killed");
    let second = cluster.leader(0);
    let message = subscriber.reply().expect("an event").to_string();
    let switched = format!("mymaster 127.0.0.1 {} 127.0.0.1 {}", ports[first], ports[second]);
    assert!(message.contains(&switched), "{message}");
    assert_eq!(master(cluster.client(8)), ports[second].to_string());

    cluster.start_node(first);
    cluster.wait_for_node(first);
    watch(&mut writers, || {
        cluster.stop_node(second);
    });
    print(&writers, "stopped");
    let mut client = cluster.cluster_client();
    for result in writers.into_iter().map(|writer| writer.finish(&mut client)) {
        println!("{result}");
        assert!(result.recovered_after.is_some() && result.lost == 0, "{result}");
    }
}

#[test]
fn clients_can_be_allowed_to_ask_sentinel_before_they_log_in() {
    let node = Standalone::start(&[]);
    let connect = || Connection::connect(node.port).expect("a running node");
    let mut admin = connect();
    admin.call(&["CONFIG", "SET", "requirepass", "secret"]);
    let mut stranger = connect();
    let ask = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"];
    assert!(stranger.call(&ask).is_error());
    admin.call(&["CONFIG", "SET", "sentinel-auth-required", "no"]);
    assert_eq!(master(connect()), node.port.to_string());
    for refused in [&["GET", "k"][..], &["PSUBSCRIBE", "*"], &["SENTINEL", "RESET", "*"]] {
        assert!(stranger.call(refused).to_string().contains("NOAUTH"), "{refused:?}");
    }
    assert!(!stranger.call(&["SUBSCRIBE", "+switch-master"]).is_error());
}

fn print(writers: &[Writer], event: &str) {
    for writer in writers {
        println!(
            "{}: {} writes failed when the master was {event}",
            writer.client, writer.result.failed
        );
    }
}

fn master(mut client: Connection) -> String {
    client.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]).items()[1].text()
}
