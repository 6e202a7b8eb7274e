//! How a cluster describes itself: CLUSTER, WAIT, metrics, `ringfort admin`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::slot;
use compat_tests::resp::Value;
use compat_tests::{timing, wait};
use rustix::process::Signal;

#[test]
fn all_nodes_describe_the_same_cluster() {
    let cluster = Cluster::start(3, 3, &[]);
    for shard in 0..3 {
        cluster.leader(shard);
    }
    let mut views = BTreeSet::new();
    let limit = Duration::from_secs(20);
    wait::until_true("all nodes to report the same leaders", limit, || {
        let slots = (0..9).map(|index| cluster.client(index).call(&["CLUSTER", "SLOTS"]));
        views = slots.map(|slots| slots.to_string()).collect();
        views.len() == 1
    });

    let mut client = cluster.client(0);
    let slots = client.call(&["CLUSTER", "SLOTS"]);
    let mut covered = 0;
    for range in slots.items() {
        let parts = range.items();
        covered += parts[1].integer() - parts[0].integer() + 1;
        assert_eq!(parts.len(), 5, "three nodes for each range: {range}");
    }
    assert_eq!(covered, 16_384);

    let mut ids = BTreeSet::new();
    for index in 0..9 {
        let mut client = cluster.client(index);
        let info = client.call(&["CLUSTER", "INFO"]).text();
        for wanted in ["cluster_state:ok", "cluster_slots_assigned:16384", "cluster_size:3"] {
            assert!(info.lines().any(|line| line == wanted), "{wanted} in\n{info}");
        }
        let id = client.call(&["CLUSTER", "MYID"]).text();
        assert_eq!(id.len(), 40);
        let nodes = client.call(&["CLUSTER", "NODES"]).text();
        assert_eq!(nodes.lines().count(), 9, "{nodes}");
        let myself = nodes.lines().find(|line| line.contains("myself")).expect("myself");
        assert!(myself.starts_with(&id), "{myself}");
        assert!(myself.contains(&format!(":{}@", cluster.nodes[index].port)), "{myself}");
        ids.insert(id);
    }
    assert_eq!(ids.len(), 9, "ids are unique");
    assert_eq!(client.call(&["CLUSTER", "SHARDS"]).items().len(), 3);
    let key = client.call(&["CLUSTER", "KEYSLOT", "{tag}x"]).integer();
    assert_eq!(key, i64::from(slot(b"tag")));
}

#[test]
fn clients_learn_in_which_zones_the_nodes_are() {
    let cluster = Cluster::start(1, 2, &["availability-zone=eu-1a"]);
    let mut clients = [0, 1].map(|index| cluster.client(index));
    let set = clients[1].call(&["CONFIG", "SET", "availability-zone", "eu-1b"]);
    assert_eq!(set.text(), "OK");
    for client in &mut clients {
        wait::until_true("both zones", Duration::from_secs(10), || {
            ["SLOTS", "SHARDS"].iter().all(|view| {
                let view = client.call(&["CLUSTER", view]).to_string();
                ["eu-1a", "eu-1b"].iter().all(|zone| view.contains(zone))
            })
        });
    }
    let slots = clients[0].call(&["CLUSTER", "SLOTS"]);
    for node in &slots.items()[0].items()[2..] {
        let zone =
            if node.items()[1].integer() == i64::from(cluster.nodes[0].port) { "a" } else { "b" };
        let metadata = format!("[\"availability-zone\", \"eu-1{zone}\"]");
        assert_eq!(node.items()[3].to_string(), metadata);
    }
    let info = clients[1].call(&["INFO", "server"]).text();
    assert!(info.contains("\r\navailability_zone:eu-1b\r\n"), "{info}");
    let hello = clients[1].call(&["HELLO"]).to_string();
    assert!(hello.contains("\"availability_zone\", \"eu-1b\""), "{hello}");
}

#[test]
fn outside_clients_are_redirected_to_announced_addresses_or_served() {
    let cluster = Cluster::start(2, 1, &[]);
    let mut inside = cluster.client(0);
    let mut outside = cluster.outside_client(0);
    let keys = (0..100).map(|number| format!("key:{number}"));
    let remote = keys.filter(|key| inside.call(&["GET", key]).is_error());
    let key = remote.last().expect("the other node has half of them");
    assert_eq!(outside.call(&["SET", &key, "1"]).text(), "OK", "without an announced address");

    let (done, output) = cluster.admin(&["announce", "2", "kv.example.com:7002"]);
    assert!(done, "{output}");
    let slot = slot(key.as_bytes());
    let limit = Duration::from_secs(10);
    wait::until_true("the node to learn the address", limit, || {
        outside.call(&["GET", &key]).to_string() == format!("-MOVED {slot} kv.example.com:7002")
    });
    let slots = outside.call(&["CLUSTER", "SLOTS"]).to_string();
    assert!(slots.contains("kv.example.com"), "{slots}");
    let own = cluster.nodes[1].port;
    assert_eq!(inside.call(&["GET", &key]).to_string(), format!("-MOVED {slot} 127.0.0.1:{own}"));

    let (done, output) = cluster.admin(&["announce", "2"]);
    assert!(done, "{output}");
    wait::until_true("the node to serve the key again", limit, || {
        !outside.call(&["GET", &key]).is_error()
    });
    let (done, output) = cluster.admin(&["announce", "9", "kv.example.com:7009"]);
    assert!(!done && output.contains("there is no node 9"), "{output}");
}

/// An alert or a panel with a misspelt metric would never show anything.
#[test]
fn alerts_and_the_dashboard_use_existing_metrics() {
    /// The store's label on a pod, as Prometheus writes it.
    const LABEL: &str = "ringfort_dev_store";
    let cluster = Cluster::start(1, 1, &[]);
    let mut http = Client::connect(cluster.nodes[0].port + 20_000).expect("it serves HTTP");
    http.send(b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n").expect("it reads");
    let page = http.read_to_close().expect("it answers");
    let page = String::from_utf8(page).expect("it is text");
    let monitoring = Path::new(env!("CARGO_MANIFEST_DIR")).join("../k8s/monitoring");
    // Only a node with certificates has this one, and the reference is written from such a node.
    let expiry = "ringfort_certificate_expiry_timestamp_seconds";
    let reference = std::fs::read_to_string(monitoring.join("../../docs/reference/metrics.md"));
    assert!(reference.expect("the page is there").contains(&format!("| `{expiry}` |")));
    let page = format!("{page}# TYPE {expiry} gauge\n");
    let mut named = 0;
    for file in ["alerts.yaml", "dashboard.yaml"] {
        let text = std::fs::read_to_string(monitoring.join(file)).expect("the file is there");
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for metric in words.filter(|word| word.starts_with("ringfort_") && *word != LABEL) {
            // The series of a histogram have a suffix, and no type of their own.
            let beginnings = [format!("# TYPE {metric} "), format!("{metric}{{")];
            let printed =
                page.lines().any(|line| beginnings.iter().any(|one| line.starts_with(one)));
            assert!(printed, "{file} names {metric}, which no node has:\n{page}");
            named += 1;
        }
    }
    assert!(named > 10, "only {named} are named");
}

#[test]
fn keys_of_a_slot_are_counted_and_listed() {
    let cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let mut client = cluster.client(leader);
    for number in 0..5 {
        client.call(&["SET", &format!("{{tag}}{number}"), "v"]);
    }
    let slot = slot(b"tag").to_string();
    assert_eq!(client.call(&["CLUSTER", "COUNTKEYSINSLOT", &slot]).integer(), 5);
    let keys = client.call(&["CLUSTER", "GETKEYSINSLOT", &slot, "3"]);
    assert_eq!(keys.items().len(), 3);
    assert!(client.call(&["CLUSTER", "COUNTKEYSINSLOT", "16384"]).is_error());
    assert_eq!(
        client.call(&["CLUSTER", "KEYSLOT", "{tag}"]),
        Value::Integer(slot.parse().unwrap())
    );
}

#[test]
fn leadership_is_transferred_on_request() {
    let cluster = Cluster::start(1, 3, &[]);
    let before = cluster.leader(0);
    let (done, output) = cluster.admin(&["status"]);
    assert!(done, "{output}");
    let next = (before + 1) % 3;
    let (done, output) = cluster.admin(&["transfer-leader", "0", &(next + 1).to_string()]);
    assert!(done, "{output}");
    timing::until_true("the chosen node to lead", Duration::from_secs(10), || {
        cluster.leader_now(0) == Some(next)
    });
    assert_eq!(cluster.client(before).call(&["SET", "k", "v"]).to_string(), "+OK");
}

#[test]
fn a_transfer_follows_a_lead_that_moves_at_the_same_time() {
    let cluster = Cluster::start(1, 3, &[]);
    let first = cluster.leader(0);
    let paused = if first == 2 { 1 } else { 2 };
    // Each command waits for this node's status, and so what it knows of the others becomes old.
    cluster.signal(paused, Signal::STOP);
    std::thread::scope(|scope| {
        for to in [3 - first - paused, first] {
            let cluster = &cluster;
            scope.spawn(move || {
                let (done, output) =
                    cluster.admin(&["transfer-leader", "0", &(to + 1).to_string()]);
                assert!(done, "{output}");
            });
            std::thread::sleep(Duration::from_millis(1500));
        }
    });
    cluster.signal(paused, Signal::CONT);
}

#[test]
fn wait_returns_how_many_replicas_have_the_write() {
    let mut cluster = Cluster::start(1, 3, &[]);
    let leader = cluster.leader(0);
    let mut client = cluster.client(leader);
    client.call(&["SET", "k", "v"]);
    assert_eq!(client.call(&["WAIT", "2", "5000"]).integer(), 2);
    let follower = (leader + 1) % 3;
    cluster.kill_node(follower);
    client.call(&["SET", "k", "w"]);
    assert_eq!(client.call(&["WAIT", "2", "200"]).integer(), 1, "one replica is down");
}

#[test]
fn encoding_limits_changed_at_run_time_survive_a_failover() {
    const NAME: &str = "hash-max-listpack-entries";
    let mut cluster = Cluster::start(1, 3, &["hash-max-listpack-entries=64"]);
    let size = |cluster: &Cluster, index: usize| {
        cluster.client(index).call(&["CONFIG", "GET", NAME]).items()[1].text()
    };
    let leader = cluster.leader(0);
    wait::until_true(
        "the setting of the configuration file to apply",
        Duration::from_secs(10),
        || size(&cluster, leader) == "64",
    );
    assert_eq!(cluster.client(leader).call(&["CONFIG", "SET", NAME, "32"]).text(), "OK");
    cluster.kill_node(leader);
    let next = cluster.successor(leader);
    cluster.start_node(leader);
    cluster.wait_for_node(leader);
    // Much longer than a node takes to apply its configuration file.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(1) {
        assert_eq!(size(&cluster, next), "32", "the file overrode a newer CONFIG SET");
        std::thread::sleep(Duration::from_millis(10));
    }
}
