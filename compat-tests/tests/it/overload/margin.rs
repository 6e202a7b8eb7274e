//! A process without spare memory, as a full one is while its clients are busy.

use std::time::Duration;

use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;
use compat_tests::{cgroup, http, wait};

use super::{MB, info};

const LIMIT: Duration = Duration::from_secs(60);

/// A node whose margin is about 64 MB once its limit is close to its size.
struct LargeNode {
    limit: cgroup::Limit,
    node: Standalone,
}

impl LargeNode {
    fn start() -> LargeNode {
        let node = Standalone::start(&["fsync=no"]);
        let limit = cgroup::Limit::memory(node.process.id(), 2 << 30);
        let mut client = node.client();
        for key in 0..9_000 {
            assert_eq!(
                client.call(&["SETRANGE", &key.to_string(), "99999", "x"]).integer(),
                100_000
            );
        }
        LargeNode { limit, node }
    }

    /// Sets the limit so that this percentage of the margin is free, and waits until the node knows it.
    fn leave_free(&self, percent: u64) {
        let resident = info(&mut self.node.client(), "used_memory_rss") as u64;
        let limit = (resident * 1600 / (1600 - percent)).next_multiple_of(1 << 16);
        self.limit.change(limit);
        wait::until_true("it to know its limit", LIMIT, || {
            let metric = format!("ringfort_memory_limit_bytes {limit}");
            http::get(self.node.port, "/metrics").is_some_and(|page| page.contains(&metric))
        });
    }
}

#[test]
#[ignore = "cargo xtask test: root"]
fn requests_and_replies_of_megabytes_are_served_without_spare_memory() {
    let large = LargeNode::start();
    let (node, mut client) = (&large.node, large.node.client());
    let (element, text) = ("x".repeat(10_000), &"x".repeat(2 * MB));
    (0..700).for_each(|_| drop(client.call(&["RPUSH", "list", &element])));
    large.leave_free(95);
    std::thread::scope(|scope| {
        for mut client in (0..12).map(|_| node.client()) {
            scope.spawn(move || {
                assert_eq!(client.call(&["EXISTS", text]).integer(), 0);
                let reply = client.call(&["LRANGE", "list", "0", "-1"]);
                assert!(matches!(&reply, Value::Array(all) if all.len() == 700), "{reply:.100}");
            });
        }
    });
}

#[test]
#[ignore = "cargo xtask test: root"]
fn a_reader_that_pauses_is_closed_early_only_if_half_of_the_margin_is_gone() {
    let large = LargeNode::start();
    let (node, mut client) = (&large.node, large.node.client());
    client.call(&["SET", "large", &"x".repeat(20 * MB)]);
    let mut reader = node.client();
    let id = reader.call(&["CLIENT", "ID"]).integer().to_string();
    reader.send(b"GET large\r\n").expect("it is open");
    wait::until_true("its reply", LIMIT, || info(&mut client, "mem_clients_normal") > MB);
    wait::until_true("a pause of four seconds", LIMIT, || {
        large.leave_free(90);
        assert_eq!(info(&mut client, "evicted_clients"), 0);
        let line = client.call(&["CLIENT", "LIST", "ID", &id]).text();
        let idle = line.split(' ').find_map(|field| field.strip_prefix("idle=")?.parse().ok());
        idle >= Some(4_u32)
    });
    wait::until_true("its eviction", Duration::from_secs(20), || {
        large.leave_free(30);
        info(&mut client, "evicted_clients") == 1
    });
}
