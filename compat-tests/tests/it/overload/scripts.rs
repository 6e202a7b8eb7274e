//! A long script ends when its client has left, and has no effect.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::{resp, wait};

const LIMIT: Duration = Duration::from_secs(60);

const ENDLESS: &str =
    "for _, key in ipairs(KEYS) do redis.call('SET', key, 'script') end while true do end";

fn expect_abandoned_scripts_to_end(cluster: &Cluster) {
    for port in cluster.ports().into_iter().take(3) {
        let connect = || Client::connect(port).expect("it listens");
        let (mut leaving, mut other, mut request) = (connect(), connect(), Vec::new());
        resp::request(&["EVAL", ENDLESS, "3", "a", "b", "c"], &mut request);
        leaving.send(&request).expect("it is open");
        let mut is_refused = || other.call(&["APPEND", "a", ""]).is_error();
        wait::until_true("the script to keep others out", LIMIT, &mut is_refused);
        drop(leaving);
        wait::until_true("it to end", LIMIT, || !is_refused());
        assert_eq!(other.call(&["STRLEN", "a"]).integer(), 0);
    }
}

#[test]
fn at_a_leader_and_its_followers() {
    expect_abandoned_scripts_to_end(&Cluster::start(
        1,
        3,
        &["single-redis=yes", "busy-reply-threshold=50"],
    ));
}

#[test]
fn across_shards() {
    expect_abandoned_scripts_to_end(&Cluster::start(
        3,
        1,
        &["single-redis=yes", "busy-reply-threshold=50"],
    ));
}
