//! Search on three machines: the promise through a failover and moves, and the libraries that rely on it.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use compat_tests::client::Client;
use compat_tests::clients::{installed, python, source};
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::log_in;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::{LIMIT, keys, run, words};

/// Each writer keeps so many keys, which are in all shards.
const KEPT: usize = 40;

#[test]
#[ignore = "cargo xtask test: search"]
fn redisvl_and_redis_om_find_their_objects() {
    crate::balanced::expect_to_pass(python("searches.py"));
}

#[test]
#[ignore = "cargo xtask test: search"]
fn langgraph_finds_its_checkpoints_and_items() {
    let mut program = Command::new(installed("python-langgraph/bin/python"));
    program.arg(source("python-langgraph/memory.py"));
    crate::balanced::expect_to_pass(program);
}

#[test]
#[ignore = "cargo xtask test"]
fn three_shards_give_the_replies_and_scores_of_one() {
    let (fleet, node) = (Fleet::start(3, 3, AS_DEPLOYED), Standalone::start(&["fsync=no"]));
    let mut clients: Vec<Client> = fleet.ports().into_iter().filter_map(log_in).collect();
    clients.insert(0, node.client());
    for client in &mut clients[..2] {
        run(
            client,
            "FT.CREATE i SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 3 DISTANCE_METRIC L2",
        );
        for n in 100..200 {
            let text = format!("{}sea\t{}", "ships\t".repeat(n % 4), "wind\t".repeat(n % 7));
            run(client, &format!("HSET d:{n} t {text} g g{} n {} v {n}", n % 3, n % 11));
        }
    }
    for line in [
        "FT.SEARCH i ship|wind WITHSCORES LIMIT 5 20",
        "FT.SEARCH i @g:{g1} SORTBY n DESC RETURN 1 n",
        "FT.SEARCH i ship=>[KNN\t7\t@v\t$v] PARAMS 2 v 150 DIALECT 2",
        "FT.AGGREGATE i sea GROUPBY 1 @g REDUCE AVG 1 @n REDUCE COUNT_DISTINCT 1 @n SORTBY 1 @g",
        "MULTI; FT.SEARCH i ship WITHSCORES; EXEC",
    ] {
        let replies: Vec<_> = clients.iter_mut().map(|client| run(client, line)).collect();
        assert_eq!(replies, [(); 4].map(|()| replies[0].clone()), "{line}");
    }
}

/// One shard's part outlasts the time for which the others keep an idle transaction.
#[test]
#[ignore = "cargo xtask long"]
fn a_transaction_with_a_long_search_ends_at_every_machine() {
    let fleet = Fleet::start(3, 3, AS_DEPLOYED);
    let mut clients: Vec<Client> = fleet.ports().into_iter().filter_map(log_in).collect();
    run(
        &mut clients[0],
        &format!("FT.CREATE i SCHEMA t TEXT; HSET k t {}", "aa\t".repeat(100_000)),
    );
    let phrase = format!("\"{}\"", "aa\t".repeat(3000));
    for (round, client) in (1..).zip(&mut clients) {
        let replies = run(client, &format!("MULTI; INCR n; FT.SEARCH i {phrase}; EXEC"));
        assert_eq!(replies.items()[0].integer(), round);
        assert!(replies.items()[1].to_string().starts_with("-Timeout limit"), "{replies}");
    }
}

/// Sets the end of the test, also when that fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes new keys and deletes old ones, and searches after each write. Counts the searches that were answered.
fn write_and_search(ports: &[u16], writer: usize, (stop, answered): (&AtomicBool, &AtomicUsize)) {
    let (mut client, mut acknowledged) = (None, BTreeSet::new());
    for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let mut call = |line: String| {
            client = client.take().or_else(|| log_in(ports[(writer + round) % ports.len()]));
            let reply = client.as_mut()?.try_call(&words(&line)).ok();
            client = client.take().filter(|_| reply.is_some());
            reply.filter(|reply| !reply.is_error())
        };
        // A write that failed may take effect later, so no key is written twice.
        let key = format!("d:{writer}:{round}");
        if call(format!("HSET {key} g w{writer}")).is_some() {
            acknowledged.insert(key);
        }
        if acknowledged.len() > KEPT {
            call(format!("DEL {}", acknowledged.pop_first().expect("it has some")));
        }
        if let Some(reply) = call(format!("FT.SEARCH i @g:{{w{writer}}} NOCONTENT LIMIT 0 10000")) {
            let found = keys(&reply);
            let distinct: BTreeSet<String> = found.iter().cloned().collect();
            assert!(
                distinct.len() == found.len() && distinct.is_superset(&acknowledged),
                "{acknowledged:?}: {reply}"
            );
            answered.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[test]
#[ignore = "cargo xtask long"]
fn every_acknowledged_write_is_found_once_while_machines_die_and_slots_move() {
    let mut fleet =
        Fleet::prepare(tempfile::tempdir().expect("a temporary folder"), 3, 4, "", |_| {});
    fleet.init(3, AS_DEPLOYED);
    let (ports, stop, answered) = (fleet.ports(), AtomicBool::new(false), AtomicUsize::new(0));
    run(
        &mut log_in(ports[0]).expect("the cluster is ready"),
        "FT.CREATE i PREFIX 1 d: SCHEMA g TAG",
    );
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for writer in 0..3 {
            let (ports, shared) = (&ports, (&stop, &answered));
            scope.spawn(move || write_and_search(ports, writer, shared));
        }
        let go_on = || {
            let wanted = answered.load(Ordering::Relaxed) + 200;
            wait::until_true("searches", LIMIT, || answered.load(Ordering::Relaxed) > wanted);
        };
        for (machine, shards) in [(0, 4), (1, 2)] {
            go_on();
            fleet.machines[machine].1.kill();
            go_on();
            fleet.start_again(&[machine], LIMIT);
            fleet.admin(2, &format!("scale --shards {shards} --wait"));
        }
        go_on();
    });
}
