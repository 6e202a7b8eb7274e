//! Blocking commands such as BLPOP: the order in which blocked clients are served, over all nodes, and
//! what happens to them when nodes fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::cluster_client::ClusterClient;
use compat_tests::load::tags_for;
use compat_tests::random::number_from;
use compat_tests::redis::Redis;
use compat_tests::resp::{self, Value};
use compat_tests::standalone::Standalone;
use compat_tests::wait;
use rustix::process::Signal;

/// Long enough for an election and a busy machine.
const LIMIT: Duration = Duration::from_secs(30);
const CLIENTS: usize = 50;
/// Elements that may have been popped but not delivered when a leader is killed.
const LOST_PER_KILL_MAX: usize = 3;

/// Sends a command without reading its reply.
fn send_line(client: &mut Client, line: &str) {
    let args: Vec<&str> = line.split(' ').collect();
    let mut bytes = Vec::new();
    resp::request(&args, &mut bytes);
    client.send(&bytes).expect("a running server takes a request");
}

fn call(client: &mut Client, line: &str) -> Value {
    let args: Vec<&str> = line.split(' ').collect();
    client.call(&args)
}

fn blocked(port: u16) -> usize {
    let count = info_field(port, "clients", "blocked_clients");
    count.and_then(|count| count.parse().ok()).unwrap_or(0)
}

fn wait_for_blocked(port: u16, count: usize) {
    wait::until_true("clients to block", LIMIT, || blocked(port) == count);
}

fn wait_for_all_blocked(cluster: &Cluster, count: usize) {
    let all = || cluster.ports().into_iter().map(blocked).sum::<usize>();
    wait::until_true("clients to block", LIMIT, || all() == count);
}

/// The element of a BLPOP's reply.
fn element(reply: &Value) -> String {
    match reply {
        Value::Array(items) if items.len() == 2 => items[1].text(),
        other => panic!("not a popped element: {other}"),
    }
}

fn reply(client: &mut Client) -> Value {
    client.reply().expect("an answer comes")
}

#[test]
fn blocked_clients_are_served_in_order_of_arrival() {
    let node = Standalone::start(&["fsync=no"]);
    let mut waiting: Vec<Client> = (0..CLIENTS).map(|_| node.client()).collect();
    for (count, client) in waiting.iter_mut().enumerate() {
        send_line(client, "BLPOP other k 0");
        wait_for_blocked(node.port, count + 1);
    }
    // RPUSH and LPOP arrive together. LPOP finds nothing, because blocked clients are served first.
    let mut requests = Vec::new();
    for number in 0..CLIENTS {
        resp::request(&["RPUSH", "k", &number.to_string()], &mut requests);
        resp::request(&["LPOP", "k"], &mut requests);
    }
    let replies = node.client().pipeline(&requests, 2 * CLIENTS).expect("all are answered");
    for pair in replies.chunks(2) {
        assert_eq!(pair.concat(), b":1\r\n$-1\r\n");
    }
    for (number, client) in waiting.iter_mut().enumerate() {
        assert_eq!(reply(client).to_string(), format!("[\"k\", \"{number}\"]"));
    }
    assert_eq!(blocked(node.port), 0);
}

#[test]
fn a_blocking_command_times_out_and_its_pipeline_stays_in_order() {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    let started = Instant::now();
    assert_eq!(call(&mut client, "BLPOP k 0.2"), Value::Null);
    assert!(started.elapsed() >= Duration::from_millis(200));
    assert_eq!(call(&mut client, "BLMOVE k l LEFT LEFT 0.01"), Value::Null);
    let mut third = Client::connect_speaking(node.port, 3).expect("it accepts connections");
    assert_eq!(call(&mut third, "BZPOPMIN z 0.01"), Value::Null);

    for line in ["SET s v", "BLPOP k 0", "INCR n", "BLPOP k 0.01", "PING"] {
        send_line(&mut client, line);
    }
    // BLPOP does not hold back the replies to earlier commands.
    assert_eq!(reply(&mut client).to_string(), "+OK");
    wait_for_blocked(node.port, 1);
    assert_eq!(call(&mut third, "EXISTS n").integer(), 0);
    call(&mut third, "RPUSH k a");
    assert_eq!(element(&reply(&mut client)), "a");
    assert_eq!(reply(&mut client).integer(), 1);
    assert_eq!(reply(&mut client), Value::Null);
    assert_eq!(reply(&mut client).to_string(), "+PONG");
}

#[test]
fn blocking_commands_do_not_block_inside_a_transaction() {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    let mut waiting = node.client();
    send_line(&mut waiting, "BLPOP k 0");
    wait_for_blocked(node.port, 1);
    for line in ["MULTI", "RPUSH k a", "BLPOP k 0", "BLPOP k 0", "RPUSH k b"] {
        call(&mut client, line);
    }
    assert_eq!(call(&mut client, "EXEC").to_string(), "[:1, [\"k\", \"a\"], null, :1]");
    assert_eq!(element(&reply(&mut waiting)), "b");
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_pop_fails_as_in_redis_if_a_key_of_another_type_hides_its_data() {
    let (redis, node) = (Redis::start_newer(&[]), Standalone::start(&["fsync=no"]));
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    let (list, sorted_set) = ("RPUSH {k}b x", "ZADD {k}b 1 x");
    let pops = [
        ("BLPOP {k}a {k}b 0", list),
        ("BRPOP {k}a {k}b 0", list),
        ("BLMPOP 0 2 {k}a {k}b LEFT", list),
        ("BZPOPMIN {k}a {k}b 0", sorted_set),
        ("BZPOPMAX {k}a {k}b 0", sorted_set),
        ("BZMPOP 0 2 {k}a {k}b MIN", sorted_set),
    ];
    for port in [redis.port, node.port].into_iter().chain(cluster.ports()) {
        let [mut waiting, mut client] = [(); 2].map(|()| Client::connect(port).expect("it runs"));
        for (pop, push) in pops {
            send_line(&mut waiting, pop);
            wait_for_blocked(port, 1);
            call(&mut client, "SET {k}a v");
            call(&mut client, push);
            let answer = reply(&mut waiting).to_string();
            assert!(answer.starts_with("-WRONGTYPE"), "{pop} at port {port}: {answer}");
            assert_eq!(call(&mut client, "DEL {k}a {k}b").integer(), 2, "{pop} popped");
            wait_for_blocked(port, 0);
        }
    }
}

#[test]
fn a_disconnected_client_pops_nothing() {
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    for index in 0..3 {
        let key = format!("k{index}");
        let mut waiting = cluster.client(index);
        send_line(&mut waiting, &format!("BLPOP {key} 0"));
        // The node does not execute this while BLPOP blocks. It must notice the end of the connection
        // nevertheless, even if this is more than it reads ahead.
        send_line(&mut waiting, &format!("SET s {}", "v".repeat([1, 100_000][index % 2])));
        let mut killed = cluster.client(index);
        let id = call(&mut killed, "CLIENT ID").integer();
        send_line(&mut killed, &format!("BLPOP {key} 0"));
        wait_for_blocked(cluster.nodes[index].port, 2);
        drop(waiting);
        let mut client = cluster.client(index);
        assert_eq!(call(&mut client, &format!("CLIENT KILL ID {id}")).integer(), 1);
        wait_for_blocked(cluster.nodes[index].port, 0);
        assert_eq!(call(&mut client, &format!("RPUSH {key} a")).integer(), 1);
        assert_eq!(call(&mut client, &format!("LLEN {key}")).integer(), 1);
    }
}

/// As `printf 'BLPOP k 5\r\n' | nc -N` does.
#[test]
fn a_client_that_closed_its_sending_half_gets_the_element_that_it_pops() {
    let cluster = Cluster::start(1, 3, &["redirect=forward", "fsync=no"]);
    for index in 0..3 {
        let mut client = cluster.client(index);
        for round in 0..20 {
            call(&mut client, "RPUSH k a");
            let mut half_closed = cluster.client(index);
            half_closed.send(b"BLPOP k 5\r\nPING\r\n").expect("the node reads");
            half_closed.close_sending().expect("its own side");
            let replies = half_closed.read_to_close().expect("the node answers, then closes");
            let replies = String::from_utf8_lossy(&replies);
            assert_eq!(replies, "*2\r\n$1\r\nk\r\n$1\r\na\r\n+PONG\r\n", "round {round}");
        }
        // Like Redis, the node does not let it wait.
        let started = Instant::now();
        let mut half_closed = cluster.client(index);
        half_closed.send(b"BLPOP k 20\r\n").expect("the node reads");
        half_closed.close_sending().expect("its own side");
        assert_eq!(half_closed.read_to_close().expect("the node closes it"), b"");
        assert!(started.elapsed() < Duration::from_secs(10), "the node let it wait");
        assert_eq!(call(&mut client, "RPUSH k b").integer(), 1);
        assert_eq!(call(&mut client, "LPOP k").text(), "b", "no client was left to pop it");
    }
}

#[test]
fn wait_ends_when_its_client_disconnects() {
    let node = Standalone::start(&["fsync=no"]);
    let mut waiting = node.client();
    send_line(&mut waiting, "WAIT 1 0");
    let mut other = node.client();
    let mut connected = || call(&mut other, "CLIENT LIST").text().lines().count();
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(connected(), 2, "WAIT still blocks");
    drop(waiting);
    wait::until_true("its connection to end", LIMIT, || connected() == 1);
}

#[test]
fn clients_blocked_at_different_nodes_share_one_queue() {
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    let mut waiting: Vec<Client> = (0..CLIENTS).map(|n| cluster.client(n % 3)).collect();
    for (count, client) in waiting.iter_mut().enumerate() {
        send_line(client, "BLPOP k 0");
        wait_for_all_blocked(&cluster, count + 1);
    }
    let mut pushers: Vec<Client> = (0..3).map(|index| cluster.client(index)).collect();
    for number in 0..CLIENTS {
        assert_eq!(call(&mut pushers[number % 3], &format!("RPUSH k {number}")).integer(), 1);
    }
    for (number, client) in waiting.iter_mut().enumerate() {
        assert_eq!(element(&reply(client)), number.to_string());
    }
    for index in 0..3 {
        let mut client = cluster.client(index);
        assert_eq!(call(&mut client, "BLPOP k 0.05"), Value::Null, "through node {index}");
        assert_eq!(call(&mut client, "BRPOPLPUSH k {k}l 0.05"), Value::Null);
    }
    cluster.wait_until_replicas_agree();
}

#[test]
fn with_redirect_forward_a_client_can_block_on_another_shards_key() {
    let cluster = Cluster::start(2, 1, &["redirect=forward", "fsync=no"]);
    let ports = ClusterClient::new(&cluster.ports(), LIMIT);
    let first = cluster.nodes[0].port;
    let tags = tags_for(2, |slot| usize::from(ports.ports_of(slot)[0] - first));
    let mut waiting = cluster.client(0);
    send_line(&mut waiting, &format!("BLPOP {{{}}}k 0", tags[1]));
    wait_for_blocked(first, 1);
    assert_eq!(blocked(cluster.nodes[1].port), 0, "only the client's own node counts it");
    call(&mut cluster.client(1), &format!("RPUSH {{{}}}k a", tags[1]));
    assert_eq!(element(&reply(&mut waiting)), "a");
}

#[test]
fn client_list_shows_a_blocked_client_and_client_unblock_ends_its_command() {
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    for index in 0..3 {
        let port = cluster.nodes[index].port;
        let (mut waiting, mut client) = (cluster.client(index), cluster.client(index));
        let id = call(&mut waiting, "CLIENT ID").integer();
        assert_eq!(call(&mut client, &format!("CLIENT UNBLOCK {id}")).integer(), 0);
        for (how, answer) in [
            ("", "null"),
            (" TIMEOUT", "null"),
            (" ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK"),
        ] {
            send_line(&mut waiting, "BLPOP k 0");
            wait_for_blocked(port, 1);
            let list = call(&mut client, "CLIENT LIST").text();
            let line = list.lines().find(|line| line.contains(&format!("id={id} ")));
            let line = line.expect("the client is listed");
            assert!(line.contains(" flags=b ") && line.contains(" cmd=blpop "), "{line}");
            assert_eq!(call(&mut client, &format!("CLIENT UNBLOCK {id}{how}")).integer(), 1);
            assert_eq!(reply(&mut waiting).to_string(), answer);
        }
        let wrong = call(&mut client, "CLIENT UNBLOCK 1 FOO").to_string();
        assert_eq!(wrong, "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    }
}

#[test]
fn a_blocked_command_is_logged_when_answered_and_its_error_is_counted() {
    let node = Standalone::start(&["fsync=no", "slowlog-log-slower-than=0"]);
    let (mut client, mut waiting) = (node.client(), node.client());
    let logged = |client: &mut Client| call(client, "SLOWLOG GET -1").to_string().contains("BLPOP");
    send_line(&mut waiting, "BLPOP k 0");
    wait_for_blocked(node.port, 1);
    assert!(!logged(&mut client), "it was not answered yet");
    call(&mut client, "RPUSH k v");
    assert_eq!(element(&reply(&mut waiting)), "v");
    assert!(logged(&mut client));

    call(&mut client, "XGROUP CREATE s g $ MKSTREAM");
    send_line(&mut waiting, "XREADGROUP GROUP g me BLOCK 0 STREAMS s >");
    wait_for_blocked(node.port, 1);
    call(&mut client, "XGROUP DESTROY s g");
    assert!(reply(&mut waiting).to_string().starts_with("-NOGROUP"));
    let id = call(&mut waiting, "CLIENT ID");
    send_line(&mut waiting, "BLPOP k 0");
    wait_for_blocked(node.port, 1);
    call(&mut client, &format!("CLIENT UNBLOCK {} ERROR", id.integer()));
    assert!(reply(&mut waiting).is_error());
    for kind in ["NOGROUP", "UNBLOCKED"] {
        let count = info_field(node.port, "errorstats", &format!("errorstat_{kind}"));
        assert_eq!(count.as_deref(), Some("count=1"), "{kind}");
    }
    let stats = info_field(node.port, "commandstats", "cmdstat_xreadgroup").expect("it ran");
    assert!(stats.starts_with("calls=1,") && stats.ends_with("failed_calls=1"), "{stats}");
}

#[test]
fn blocked_clients_follow_the_leader() {
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    let mut waiting: Vec<Client> = (0..CLIENTS).map(|n| cluster.client(n % 3)).collect();
    for client in &mut waiting {
        send_line(client, "BLPOP k 0");
    }
    wait_for_all_blocked(&cluster, CLIENTS);
    let mut popped = BTreeSet::new();
    for round in 0..3 {
        let to = ((cluster.leader(0) + 1) % 3 + 1).to_string();
        let (done, output) = cluster.admin(&["transfer-leader", "0", &to]);
        assert!(done, "{output}");
        let share = round * CLIENTS / 3..(round + 1) * CLIENTS / 3;
        let mut client = cluster.client(round);
        for number in share {
            call(&mut client, &format!("RPUSH k {number}"));
        }
    }
    for client in &mut waiting {
        assert!(popped.insert(element(&reply(client))), "delivered twice");
    }
    assert_eq!(popped.len(), CLIENTS);
    assert_eq!(call(&mut cluster.client(0), "LLEN k").integer(), 0);
    cluster.wait_until_replicas_agree();
}

#[test]
fn a_node_that_stops_disconnects_its_blocked_clients() {
    let mut node = Standalone::start(&["fsync=no"]);
    let mut waiting = node.client();
    send_line(&mut waiting, "BLPOP k 0");
    wait_for_blocked(node.port, 1);
    assert!(node.process.terminate().success());
    // As with Redis: workers that wait for their next job reconnect when the connection is closed.
    let ended = waiting.reply().expect_err("the node closes the connection without a reply");
    assert!(compat_tests::client::is_closed(&ended), "{ended}");
}

#[test]
fn a_node_of_a_cluster_that_stops_sends_no_error_to_clients_that_it_cannot_redirect() {
    let settings = ["redirect=forward", "shutdown-timeout=1", "fsync=no"];
    let mut cluster = Cluster::start(1, 3, &settings);
    let leader = cluster.leader(0);
    for index in [leader, (leader + 1) % 3] {
        let mut waiting = cluster.client(index);
        send_line(&mut waiting, "BLPOP k 0");
        wait_for_blocked(cluster.nodes[index].port, 1);
        cluster.stop_node(index);
        let received = waiting.read_to_close().expect("the node closes the connection");
        assert_eq!(String::from_utf8_lossy(&received), "");
        cluster.start_node(index);
        cluster.wait_until_ready();
    }
}

#[test]
fn a_client_blocked_through_another_node_goes_on_waiting_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(1, 3, &["fsync=no"]);
    let leader = cluster.leader(0);
    let mut waiting = cluster.client((leader + 1) % 3);
    send_line(&mut waiting, "BLPOP k 0");
    wait_for_all_blocked(&cluster, 1);
    cluster.kill_node(leader);
    let new_leader = cluster.leader(0);
    assert_eq!(cluster.client(new_leader).call(&["RPUSH", "k", "job"]).to_string(), ":1");
    assert_eq!(reply(&mut waiting).to_string(), r#"["k", "job"]"#);
}

#[test]
fn a_leader_without_a_quorum_answers_blocked_clients_with_an_error() {
    let cluster = Cluster::start(1, 3, &["fsync=no"]);
    let leader = cluster.leader(0);
    let mut waiting = cluster.client(leader);
    send_line(&mut waiting, "BLPOP k 0");
    wait_for_blocked(cluster.nodes[leader].port, 1);
    let followers = || (0..3).filter(|index| *index != leader);
    let signal = |index: usize, signal| {
        cluster.nodes[index].process.as_ref().expect("it runs").signal(signal);
    };
    followers().for_each(|index| signal(index, Signal::STOP));
    let answer = reply(&mut waiting);
    followers().for_each(|index| signal(index, Signal::CONT));
    assert!(answer.is_error(), "{answer}");
}

/// The results of the consumers' pops.
#[derive(Default)]
struct Deliveries {
    /// Elements, and how often each was delivered.
    elements: BTreeMap<String, usize>,
    /// Pops with an unknown outcome: the connection broke, or the error does not exclude a pop.
    unknown: usize,
}

/// Threads that pop from one list.
struct Consumers {
    stop: Arc<AtomicBool>,
    taken: Arc<AtomicUsize>,
    threads: Vec<JoinHandle<Deliveries>>,
}

impl Consumers {
    fn start(ports: &[u16], count: usize) -> Consumers {
        let (stop, taken) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let threads = (0..count)
            .map(|number| {
                let (stop, taken, ports) = (stop.clone(), taken.clone(), ports.to_vec());
                std::thread::spawn(move || consume(&ports, number, &stop, &taken))
            })
            .collect();
        Consumers { stop, taken, threads }
    }

    fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }

    fn stop(self) -> Deliveries {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Deliveries::default();
        for thread in self.threads {
            let taken = thread.join().expect("a consumer does not panic");
            all.unknown += taken.unknown;
            for (element, times) in taken.elements {
                *all.elements.entry(element).or_default() += times;
            }
        }
        all
    }
}

/// Pops until `stop` is set. After a failure it connects to the next node.
fn consume(ports: &[u16], number: usize, stop: &AtomicBool, count: &AtomicUsize) -> Deliveries {
    let mut taken = Deliveries::default();
    let mut turn = number;
    let mut connection: Option<Client> = None;
    while !stop.load(Ordering::Relaxed) {
        let Some(client) = &mut connection else {
            turn += 1;
            connection = Client::connect_within(ports[turn % ports.len()], LIMIT).ok();
            continue;
        };
        // A short timeout, so that it notices `stop`.
        match client.try_call(&["BLPOP", "k", "1"]) {
            Ok(Value::Null) => {}
            Ok(Value::Error(text)) if text.starts_with("CLUSTERDOWN") => {}
            Ok(Value::Error(text)) => {
                let known = ["UNBLOCKED ", "UNKNOWN "].iter().any(|word| text.starts_with(word));
                assert!(known, "{text}");
                taken.unknown += 1;
            }
            Ok(reply) => {
                *taken.elements.entry(element(&reply)).or_default() += 1;
                count.fetch_add(1, Ordering::Relaxed);
            }
            Err(_) => {
                taken.unknown += 1;
                connection = None;
            }
        }
    }
    taken
}

/// Pushes numbered elements until `stop` is set. Returns all of them; true means acknowledged.
fn produce(ports: Vec<u16>, stop: Arc<AtomicBool>) -> JoinHandle<BTreeMap<String, bool>> {
    std::thread::spawn(move || {
        let mut sent = BTreeMap::new();
        let mut connection: Option<Client> = None;
        let mut turn = 0;
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let Some(client) = &mut connection else {
                turn += 1;
                connection = Client::connect_within(ports[turn % ports.len()], LIMIT).ok();
                continue;
            };
            let element = format!("e{number}");
            match client.try_call(&["RPUSH", "k", &element]) {
                Ok(Value::Integer(_)) => drop(sent.insert(element, true)),
                Ok(Value::Error(text)) if text.starts_with("CLUSTERDOWN") => {}
                Ok(Value::Error(text)) => {
                    assert!(text.starts_with("UNKNOWN "), "{text}");
                    sent.insert(element, false);
                }
                Ok(other) => panic!("RPUSH answered {other}"),
                Err(_) => {
                    sent.insert(element, false);
                    connection = None;
                }
            }
        }
        sent
    })
}

#[test]
fn concurrent_consumers_get_each_element_once() {
    let node = Standalone::start(&["fsync=no"]);
    let consumers = Consumers::start(&[node.port], CLIENTS);
    let mut client = node.client();
    for round in 0..20 {
        let mut requests = Vec::new();
        for number in 0..100 {
            resp::request(&["RPUSH", "k", &format!("{round}-{number}")], &mut requests);
        }
        client.pipeline(&requests, 100).expect("all are answered");
    }
    wait::until_true("all to be taken", LIMIT, || consumers.taken() == 2_000);
    let taken = consumers.stop();
    assert_eq!((taken.elements.len(), taken.unknown), (2_000, 0));
    assert!(taken.elements.values().all(|times| *times == 1), "an element was delivered twice");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_killed_leader_loses_only_elements_in_flight() {
    let rounds = number_from("COMPAT_ROUNDS").unwrap_or(3);
    let mut cluster = Cluster::start(1, 3, &[]);
    let ports = cluster.ports();
    let consumers = Consumers::start(&ports, CLIENTS);
    let stop = Arc::new(AtomicBool::new(false));
    let producer = produce(ports, stop.clone());
    let wait_for_more = |count: usize| {
        let wanted = consumers.taken() + count;
        wait::until_true("elements to be taken", LIMIT, || consumers.taken() >= wanted);
    };
    for _ in 0..rounds {
        wait_for_more(100);
        let leader = cluster.leader(0);
        cluster.kill_node(leader);
        cluster.leader(0);
        wait_for_more(100);
        cluster.start_node(leader);
        cluster.wait_for_node(leader);
    }
    wait_for_more(100);
    stop.store(true, Ordering::Relaxed);
    let sent = producer.join().expect("the producer does not panic");
    let taken = consumers.stop();
    let mut client = cluster.client(0);
    let left: Vec<String> =
        call(&mut client, "LRANGE k 0 -1").items().iter().map(Value::text).collect();

    let twice: Vec<_> = taken.elements.iter().filter(|(_, times)| **times > 1).collect();
    assert!(twice.is_empty(), "delivered twice: {twice:?}");
    let both = left.iter().find(|element| taken.elements.contains_key(*element));
    assert!(both.is_none(), "delivered but still in the list: {both:?}");
    let exists = |element: &String| taken.elements.contains_key(element) || left.contains(element);
    let missing: Vec<_> =
        sent.iter().filter(|(element, acknowledged)| **acknowledged && !exists(element)).collect();
    println!(
        "{} sent, {} taken, {} left, {} missing, {} pops with unknown outcome",
        sent.len(),
        taken.elements.len(),
        left.len(),
        missing.len(),
        taken.unknown
    );
    // Only one push is in flight at a time, so hardly more than its element is undelivered when a leader dies.
    let bound = taken.unknown.min(LOST_PER_KILL_MAX * rounds as usize);
    assert!(missing.len() <= bound, "lost: {missing:?}");
    let invented = taken.elements.keys().find(|element| !sent.contains_key(*element));
    assert!(invented.is_none(), "delivered but never pushed: {invented:?}");
    cluster.wait_until_replicas_agree();
}
