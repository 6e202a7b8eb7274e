//! While a long command runs, other clients wait for it, as with Redis.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;
use compat_tests::timing;

/// Longer than a node waits for a leader (`forward-timeout-ms`), and than clients wait by default.
const LONG: Duration = Duration::from_secs(8);
const LIMIT: Duration = Duration::from_secs(90);
const MEMBERS: usize = 100_000;
const MEMBERS_AT_ONCE: usize = 1_000;

#[test]
#[ignore = "cargo xtask test: alone"]
fn writes_wait_for_a_long_command_and_do_not_fail() {
    let cluster = Cluster::start(1, 3, &["redirect=forward"]);
    let leader = cluster.leader(0);
    let client = |node: usize| Client::connect_within(cluster.nodes[node].port, LIMIT).unwrap();
    let [mut busy, at_leader, at_follower] = [leader, leader, (leader + 1) % 3].map(client);
    add_members(&mut busy);
    let is_over = AtomicBool::new(false);
    let (took, waits) = thread::scope(|scope| {
        let counting = [at_leader, at_follower].map(|mut client| {
            let is_over = &is_over;
            scope.spawn(move || count_until(&mut client, is_over))
        });
        let took = run_long(&mut busy);
        is_over.store(true, Ordering::Relaxed);
        (took, counting.map(|one| one.join().expect("every INCR is counted")))
    });
    let have_waited = waits.iter().all(|wait| *wait > took / 2);
    timing::expect(have_waited, &format!("clients waited {waits:?} of {took:?}"));
    timing::expect(cluster.leader(0) == leader, "the leader lost its leadership");
}

#[test]
#[ignore = "cargo xtask long: alone"]
fn reads_do_not_wait_for_a_long_read() {
    // Both clients on one thread, however many processors there are.
    let cluster = Cluster::start(1, 3, &["io-threads=1"]);
    let port = cluster.nodes[cluster.leader(0)].port;
    let [mut busy, mut other] = [(); 2].map(|()| Client::connect_within(port, LIMIT).unwrap());
    add_members(&mut busy);
    let union = [vec!["ZUNION", "64"], vec!["{z}large"; 64]].concat();
    let is_over = AtomicBool::new(false);
    let (took, longest) = thread::scope(|scope| {
        let reading = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_over.load(Ordering::Relaxed) {
                let started = Instant::now();
                assert_eq!(other.call(&["GET", "missing"]), Value::Null);
                longest = longest.max(started.elapsed());
            }
            longest
        });
        let started = Instant::now();
        busy.call(&union);
        let took = started.elapsed();
        is_over.store(true, Ordering::Relaxed);
        (took, reading.join().expect("every GET is answered"))
    });
    timing::expect(longest < took / 2, &format!("a GET took {longest:?}, the long read {took:?}"));
}

fn add_members(client: &mut Client) {
    for first in (0..MEMBERS).step_by(MEMBERS_AT_ONCE) {
        let mut words = vec!["ZADD".to_owned(), "{z}large".to_owned()];
        words.extend((first..first + MEMBERS_AT_ONCE).flat_map(|n| [n.to_string(), n.to_string()]));
        client.call(&words);
    }
}

/// Runs a transaction that takes longer than `LONG`; nothing else is executed in the meantime. The necessary
/// amount of work depends on the machine's load, so a transaction that was too short is followed by a larger
/// one.
fn run_long(client: &mut Client) -> Duration {
    let union = ["ZUNIONSTORE", "{z}copy", "1", "{z}large"];
    let mut unions = 32;
    loop {
        client.call(&["MULTI"]);
        (0..unions).for_each(|_| drop(client.call(&union)));
        let started = Instant::now();
        let replies = client.call(&["EXEC"]).to_string();
        let took = started.elapsed();
        assert!(replies.contains(&format!(":{MEMBERS}")), "{replies}");
        if took > LONG {
            return took;
        }
        let more = (LONG.as_secs_f64() / took.as_secs_f64() * 1.5).ceil();
        unions = (f64::from(unions) * more) as u32;
    }
}

/// Sends INCR until `is_over` is set, and returns the longest time to a reply.
fn count_until(client: &mut Client, is_over: &AtomicBool) -> Duration {
    let mut longest = Duration::ZERO;
    while !is_over.load(Ordering::Relaxed) {
        let started = Instant::now();
        let counted = client.call(&["INCR", "n"]).to_string();
        assert!(counted.starts_with(':'), "{counted} after {:?}", started.elapsed());
        longest = longest.max(started.elapsed());
    }
    longest
}
