//! Sends the same bytes to Ringfort and to Redis 8.8, and expects the same replies.
//!
//! `differences.txt` lists the known differences with their reasons, and `changes.txt` what Redis itself has
//! changed since 7.0. `valkey.txt` has the differences of Valkey, and `follower.txt` those of a follower. An entry
//! that no reply needs any more fails the test, so that the lists stay correct.

mod agreement;
mod bad_input;
mod changes;
mod differences;
mod errors;
mod events;
mod generator;
mod imported;
mod monitor;
mod random;
mod stories;
mod tables;

use compat_tests::balancer::Balancer;
use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::fleet::Fleet;
use compat_tests::redis::{self, Redis};
use compat_tests::standalone::Standalone;

/// A command: its name and its arguments.
type Words = Vec<Vec<u8>>;

/// Ringfort and Redis 8.8, empty and without durability, since only replies are compared.
struct Servers {
    ours: Standalone,
    redis: Redis,
}

impl Servers {
    fn start() -> Servers {
        Servers { ours: Standalone::start(&["fsync=no"]), redis: redis_with_modules() }
    }

    /// A connection to each, ours first.
    fn connect(&self, protocol: u8) -> [Client; 2] {
        connect([self.ours.port, self.redis.port], protocol)
    }
}

/// A follower in a cluster of three replicas with `single-redis`. It forwards commands to the leader, and has to
/// reply as a standalone node does.
struct Follower {
    cluster: Cluster,
    leader: usize,
    port: u16,
}

impl Follower {
    fn start() -> Follower {
        // A long election timeout, so that a leader on a busy machine keeps its leadership.
        let settings = ["single-redis=yes", "fsync=no", "raft-election-ms=2000"];
        let cluster = Cluster::start(1, 3, &settings);
        let leader = cluster.leader(0);
        let port = cluster.nodes[(leader + 1) % cluster.nodes.len()].port;
        Follower { cluster, leader, port }
    }

    /// Panics if it may have replied as a leader, or if the commands left the replicas with different data.
    fn finish(self) {
        assert_eq!(self.cluster.leader(0), self.leader, "the leader has changed");
        self.cluster.wait_until_replicas_agree();
    }
}

/// A single Redis of three machines with three shards, where each connection goes to the next machine. Most commands
/// with several keys, and most transactions, run across shards there.
fn behind_a_balancer() -> (Fleet, Balancer) {
    Fleet::balanced("--single-redis --set fsync=no --set raft-election-ms=2000")
}

/// Redis 8.8 with JSON and the probabilistic types.
fn redis_with_modules() -> Redis {
    let [json, bloom] =
        ["rejson.so", "redisbloom.so"].map(|file| redis::newer(file).display().to_string());
    Redis::start_newer(&["--loadmodule", &json, "--loadmodule", &bloom])
}

/// A connection to each of these servers.
fn connect<const SERVERS: usize>(ports: [u16; SERVERS], protocol: u8) -> [Client; SERVERS] {
    ports.map(|port| {
        Client::connect_speaking(port, protocol).expect("a running server accepts connections")
    })
}
