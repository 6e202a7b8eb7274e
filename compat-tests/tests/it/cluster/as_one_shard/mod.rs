//! What works on one shard works on many.

mod caches;
mod growth;
mod sizes;
mod strangers;
mod subscribers;
mod watches;
mod workers;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::resp::{self, Value};
use compat_tests::wait;

const SINGLE_REDIS: &[&str] = &["single-redis=yes", "fsync=no"];
const PATIENCE: Duration = Duration::from_secs(120);

/// A hash tag of each shard, with its braces.
fn tags(cluster: &Cluster) -> Vec<String> {
    cluster.tags().iter().map(|tag| format!("{{{tag}}}")).collect()
}

/// A client that outwaits what takes long in the tests' build.
fn patient(cluster: &Cluster, node: usize) -> Client {
    Client::connect_within(cluster.nodes[node].port, PATIENCE).expect("the node is running")
}

/// Commands whose words are separated by spaces. A `~` is a space inside a word.
fn encode(lines: &[impl AsRef<str>]) -> Vec<u8> {
    let mut requests = Vec::new();
    for line in lines {
        let words = line.as_ref().split(' ').map(|word| word.replace('~', " "));
        resp::request(&words.collect::<Vec<_>>(), &mut requests);
    }
    requests
}

fn send(client: &mut Client, line: &str) {
    client.send(&encode(&[line])).expect("the node is running");
}

/// The replies to commands that are sent at once.
fn pipeline(client: &mut Client, lines: &[impl AsRef<str>]) -> Vec<Value> {
    let replies = client.pipeline(&encode(lines), lines.len()).expect("every reply comes");
    replies.iter().map(|reply| resp::decode(reply).expect("RESP").0).collect()
}

fn ask(client: &mut Client, line: &str) -> Value {
    pipeline(client, &[line]).remove(0)
}

/// A number of INFO, summed over the nodes that run.
fn total(cluster: &Cluster, field: &str) -> u64 {
    let of = |port| wait::until(field, PATIENCE, || info_field(port, "node everything", field));
    cluster.ports().into_iter().map(|port| of(port).parse::<u64>().expect("a number")).sum()
}

fn scale(cluster: &Cluster, shards: usize) {
    let (is_done, output) = cluster.admin(&["scale", "--wait", "--shards", &shards.to_string()]);
    assert!(is_done, "{output}");
}

/// Repeats something on another thread while `body` runs.
fn meanwhile<T>(mut repeated: impl FnMut() + Send, body: impl FnOnce() -> T) -> T {
    struct Ends<'a>(&'a AtomicBool);
    impl Drop for Ends<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ends = Ends(&has_ended);
        scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                repeated();
            }
        });
        body()
    })
}
