//! Stores values of increasing size, while other clients write small ones. No value may cause an election.
//! The times are compared with those of redis-server with `appendfsync always`.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::journal::Journal;
use super::{REPLICAS, TrialOptions};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::redis::Redis;
use crate::timing;

/// Factor between the sizes of consecutive values.
const GROWTH: usize = 4;
const WRITES: usize = 100;
const END: &[u8] = b"end";
/// Timeout for a value, which three nodes write to the same disk.
const REPLY_LIMIT: Duration = Duration::from_secs(120);

pub(super) fn run(options: TrialOptions) -> String {
    let started = Instant::now();
    let cluster = Cluster::start(1, REPLICAS, &[]);
    let redis = Redis::start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let mut stored = Vec::new();
    for _ in 0..options.rounds {
        for megabytes in sizes(options.megabytes) {
            if started.elapsed() < options.time {
                let ours = store(&cluster, megabytes);
                let theirs = set(redis.port, &value(megabytes));
                stored.push(format!("{megabytes} MB {ours}, redis-server: {theirs}"));
            }
        }
    }
    cluster.wait_until_replicas_agree();
    stored.join("\n  ")
}

/// Sizes from 1 to the largest.
fn sizes(largest: usize) -> impl Iterator<Item = usize> {
    let smaller = move |size: &usize| *size < largest;
    std::iter::successors(Some(1), |size| Some(size * GROWTH)).take_while(smaller).chain([largest])
}

/// The time to store a value, and the maximum latency of another client's SET during it.
struct Latencies {
    stored: Duration,
    other_max: Duration,
}

impl fmt::Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "in {:.1?}, concurrent small SETs in at most {:.1?}", self.stored, self.other_max)
    }
}

fn value(megabytes: usize) -> Vec<u8> {
    let mut value = vec![b'v'; megabytes << 20];
    // Overwrite the end instead of appending, as the largest value has the maximum length.
    let end = value.len() - END.len();
    value[end..].copy_from_slice(END);
    value
}

/// Sets the key `large`, while another client sets small values.
fn set(port: u16, value: &[u8]) -> Latencies {
    let connect = || Client::connect_within(port, REPLY_LIMIT).expect("a server accepts clients");
    let (mut client, mut other, is_stored) = (connect(), connect(), AtomicBool::new(false));
    thread::scope(|scope| {
        let other = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_stored.load(Ordering::Relaxed) {
                let started = Instant::now();
                assert_eq!(other.call(&["SET", "small", "v"]).to_string(), "+OK");
                longest = longest.max(started.elapsed());
            }
            longest
        });
        let started = Instant::now();
        let answer = client.call(&[b"SET".as_slice(), b"large", value]);
        let stored = started.elapsed();
        is_stored.store(true, Ordering::Relaxed);
        assert_eq!(answer.to_string(), "+OK", "{} bytes after {stored:.1?}", value.len());
        Latencies { stored, other_max: other.join().expect("small values are stored") }
    })
}

/// Stores a value, checks its end and length, and deletes it.
fn store(cluster: &Cluster, megabytes: usize) -> Latencies {
    let leader = cluster.leader(0);
    let term = cluster.status(leader, "term");
    let port = cluster.nodes[leader].port;
    let mut client = Client::connect_within(port, REPLY_LIMIT).expect("a leader accepts clients");
    let others = Journal::start(&format!("beside-{megabytes}"), &cluster.ports());
    others.wait_for_more(WRITES);
    let value = value(megabytes);
    let latencies = set(port, &value);
    others.wait_for_more(WRITES);
    let others = others.stop();
    let end = client.call(&["GETRANGE", "large", "-4", "-1"]);
    assert_eq!(end.to_string(), "\"vend\"", "{megabytes} MB");
    assert_eq!(client.call(&["STRLEN", "large"]).integer(), value.len() as i64);
    assert_eq!(client.call(&["DEL", "large"]).integer(), 1);
    let unknown = &others.unknown;
    assert!(unknown.is_empty(), "{megabytes} MB: writes of others were not answered: {unknown:?}");
    let after = (cluster.leader(0), cluster.status(leader, "term"));
    timing::expect(after == (leader, term), &format!("{megabytes} MB caused an election"));
    latencies
}
