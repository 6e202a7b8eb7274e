//! ONCE: a command that is sent again gets its first reply, whatever happened in between.

use std::time::{SystemTime, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::standalone::Standalone;

/// Enough keys that some are in the slots that move.
const KEYS: usize = 300;

/// A token that no other call returns.
fn token(name: impl std::fmt::Display) -> String {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970");
    format!("{}-{name}", since.as_millis())
}

fn increment(client: &mut Client, token: &str) -> String {
    client.call(&["ONCE", "n", token, "INCR", "n"]).to_string()
}

#[test]
fn a_reply_is_kept_through_a_restart_and_a_flush() {
    let mut server = Standalone::start(&[]);
    let token = token("a");
    let mut client = server.client();
    let first = increment(&mut client, &token);
    assert_eq!(client.call(&["DBSIZE"]).to_string(), first, "the reply is no key of its own");
    client.call(&["FLUSHALL"]);
    server.process.kill();
    server.start_again();
    server.wait_until_ready();
    let mut client = server.client();
    assert_eq!(increment(&mut client, &token), first);
    assert_eq!(client.call(&["EXISTS", "n"]).text(), "0");
}

#[test]
fn a_command_under_a_token_passes_the_same_gates() {
    let server = Standalone::start(&[]);
    let mut client = server.client();
    client.call(&["ACL", "SETUSER", "limited", "on", "nopass", "~n", "+once", "+get"]);
    client.call(&["AUTH", "limited", "x"]);
    let token = token("a");
    let denied = increment(&mut client, &token);
    assert!(denied.contains("no permissions to run the 'incr' command"), "{denied}");
    let denied = client.call(&["ONCE", "n", &token, "GET", "other"]).to_string();
    assert!(denied.contains("No permissions to access a key"), "{denied}");
    client.call(&["AUTH", "default", ""]);
    let unknown = client.call(&["ONCE", "n", &token, "NOSUCH", "n"]).to_string();
    assert!(unknown.contains("unknown command 'NOSUCH'"), "{unknown}");
    client.call(&["MULTI"]);
    let refused = increment(&mut client, &token);
    assert!(refused.contains("not allowed inside a transaction"), "{refused}");
}

#[test]
#[ignore = "cargo xtask test"]
fn replies_are_kept_by_the_next_leader_and_move_with_their_slots() {
    let mut cluster = Cluster::start(1, 3, &[]);
    let keys: Vec<(String, String)> =
        (0..KEYS).map(|number| (format!("k{number}"), token(number))).collect();
    let mut client = cluster.cluster_client();
    let mut increment_all = || {
        for (key, token) in &keys {
            let args: [&[u8]; 5] =
                [b"ONCE", key.as_bytes(), token.as_bytes(), b"INCR", key.as_bytes()];
            assert_eq!(client.read(key.as_bytes(), &args).text(), "1", "{key}");
        }
    };
    increment_all();
    let leader = cluster.leader(0);
    cluster.kill_node(leader);
    cluster.successor(leader);
    increment_all();
    cluster.start_node(leader);
    cluster.wait_until_ready();
    cluster.add_shard();
    let (moved, said) = cluster.admin(&["scale", "--wait", "--shards", "2"]);
    assert!(moved, "{said}");
    increment_all();
}
