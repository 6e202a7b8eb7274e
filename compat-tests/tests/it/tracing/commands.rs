//! The tracer pairs every command of a known load with its own reply, or counts it as lost.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, Site};
use compat_tests::network::Network;
use compat_tests::standalone::Standalone;
use compat_tests::tracer::{Cgroup, Trace, Tracer, may_trace};
use compat_tests::wait;
use compat_tests::{ports, resp};
use serde_json::Value;

const PIPELINES: [usize; 7] = [1, 2, 4, 8, 16, 32, 64];
/// Batches of each connection. All together have some 100,000 commands.
const BATCHES: usize = 788;
/// The tracer pairs replies of a connection older than itself after 16 batches; this leaves some to check.
const LATE_BATCHES: usize = 40;

/// Alternates `SET t:n n` and `GET t:n`, so that the reply to each GET identifies its command.
fn batch(pipeline: usize, next: &mut usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for _ in 0..pipeline {
        let (number, reads) = (*next / 2, *next % 2 == 1);
        let (key, value) = (format!("t:{number}"), number.to_string());
        match reads {
            true => resp::request(&["GET", &key], &mut bytes),
            false => resp::request(&["SET", &key, &value], &mut bytes),
        }
        *next += 1;
    }
    bytes
}

/// The number of the load's commands in the trace, by connection. Panics if one has the wrong reply.
fn paired(trace: &Trace) -> BTreeMap<String, usize> {
    let mut by_connection = BTreeMap::new();
    for event in &trace.events {
        let Some(number) = event["key"].as_str().and_then(|key| key.strip_prefix("t:")) else {
            continue;
        };
        let expected = if event["command"] == "GET" { number } else { "OK" };
        assert_eq!(event["reply_text"], expected, "{event}");
        let caller = event["caller"].as_str().expect("a connection").to_owned();
        *by_connection.entry(caller).or_default() += 1;
    }
    by_connection
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_hundred_thousand_commands_are_paired_with_their_replies() {
    if !may_trace("a_hundred_thousand_commands_are_paired_with_their_replies") {
        return;
    }
    // As in Kubernetes: a network namespace for each node, and a cgroup for all.
    let network = Network::create(3);
    let cgroup = Cgroup::create(&[]);
    let site = |index| {
        let through = [cgroup.prefix().map(str::to_owned).to_vec(), network.on(index)].concat();
        Site { data_dir: None, through, program: None }
    };
    let cluster = Cluster::start_at(network.port(0), 1, 3, &[], site);
    let port = cluster.nodes[cluster.leader(0)].port;
    let node = ports::address(port, 10_000).to_string();
    let arguments = ["--node", &node, "--cgroup", cgroup.path(), "--json", "--values"];
    let tracer = Tracer::start(&arguments);
    std::thread::scope(|scope| {
        for (place, pipeline) in PIPELINES.into_iter().enumerate() {
            scope.spawn(move || {
                let mut client = Client::connect(port).expect("the leader accepts connections");
                let mut next = place * 1_000_000;
                for _ in 0..BATCHES {
                    let bytes = batch(pipeline, &mut next);
                    client.pipeline(&bytes, pipeline).expect("the leader answers");
                }
            });
        }
    });
    let trace = tracer.stop();
    let seen: usize = paired(&trace).into_values().sum();
    let sent = PIPELINES.iter().sum::<usize>() * BATCHES;
    let lost = trace.count("segments were lost");
    println!("paired {seen} of {sent} commands, {lost} segments lost\n{}", trace.text);
    assert!(seen == sent || (seen < sent && lost > 0), "{seen} of {sent}: {}", trace.text);
}

/// Stops the load when it is dropped.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn local_callers_are_traced_with_both_ends() {
    if !may_trace("local_callers_are_traced_with_both_ends") {
        return;
    }
    let node = Standalone::start(&[]);
    let tracer = Tracer::start(&["--port", &node.port.to_string(), "--both-ends"]);
    assert_eq!(node.client().call(&["SET", "both", "1"]).text(), "OK");
    let trace = tracer.stop();
    let ends = ["at the caller", "SET"].map(|word| {
        trace.text.lines().filter(|line| line.contains("both") && line.contains(word)).count()
    });
    assert_eq!(ends, [1, 2], "{}", trace.text);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn replies_are_paired_on_connections_older_than_the_tracer() {
    if !may_trace("replies_are_paired_on_connections_older_than_the_tracer") {
        return;
    }
    let cluster = Cluster::start(1, 3, &[]);
    let port = cluster.nodes[cluster.leader(0)].port;
    let node = format!("127.0.0.1:{}", port + 10_000);
    let stop = AtomicBool::new(false);
    let batches = PIPELINES.map(|_| AtomicUsize::new(0));
    let wait_for_batches = |what| {
        let before: Vec<usize> =
            batches.iter().map(|batches| batches.load(Ordering::Relaxed)).collect();
        wait::until_true(what, Duration::from_secs(60), || {
            let pairs = before.iter().zip(&batches);
            pairs.into_iter().all(|(old, new)| new.load(Ordering::Relaxed) >= old + LATE_BATCHES)
        });
    };
    let trace = std::thread::scope(|scope| {
        for (place, pipeline) in PIPELINES.into_iter().enumerate() {
            let (stop, batches) = (&stop, &batches[place]);
            scope.spawn(move || {
                let mut client = Client::connect(port).expect("the leader accepts connections");
                let mut next = place * 10_000_000;
                while !stop.load(Ordering::Relaxed) {
                    let bytes = batch(pipeline, &mut next);
                    client.pipeline(&bytes, pipeline).expect("the leader answers");
                    batches.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        // The scope waits for its threads, so they must stop even if the test fails.
        let _stop = StopOnDrop(&stop);
        wait_for_batches("every connection to be old");
        let tracer = Tracer::start(&["--node", &node, "--json", "--values"]);
        wait_for_batches("every connection to be seen");
        tracer.stop()
    });
    let seen = paired(&trace);
    println!("{seen:?}\n{}", trace.text);
    assert_eq!(seen.len(), PIPELINES.len(), "replies of every connection are paired: {seen:?}");
    assert!(trace.count("connections were older than the tracer") >= PIPELINES.len() as u64);
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_redirect_is_linked_to_the_command_that_follows_it() {
    if !may_trace("a_redirect_is_linked_to_the_command_that_follows_it") {
        return;
    }
    let cluster = Cluster::start(2, 1, &[]);
    let tracer = Tracer::start(&[
        "--node",
        &format!("127.0.0.1:{}", cluster.nodes[0].port + 10_000),
        "--json",
        "--key",
        "redirected",
    ]);
    // Whichever node owns the key, a redirect of the other node comes right before its reply.
    for index in [0, 1, 0] {
        cluster.client(index).call(&["SET", "redirected", "secret"]);
    }
    let trace = tracer.stop();
    let is = |event: &&Value, reply: &str| event["reply"] == reply;
    let moved = trace.events.iter().find(|event| is(event, "redirect")).expect("a redirect");
    let linked = trace.events.iter().find(|event| event["redirected_by"] == moved["node"]);
    let linked = linked
        .unwrap_or_else(|| panic!("no command is linked to the redirect: {:?}", trace.events));
    assert_eq!((&linked["reply"], &linked["reply_text"]), (&"status".into(), &"OK".into()));
    // Without `--values` the trace has no values.
    assert!(!trace.events.iter().any(|event| event.to_string().contains("secret")));
}
