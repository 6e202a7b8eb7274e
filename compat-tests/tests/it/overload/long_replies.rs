//! Long replies are whole and in order, however they are divided on their way.

use compat_tests::cluster::Cluster;
use compat_tests::random::{self, Random};
use compat_tests::resp::{self, Value};
use compat_tests::standalone::Standalone;

use super::MB;

/// Around the sizes at which replies take another way.
const SIZES: [usize; 8] = [0, 9, 20_000, 40_000, 130_000, 300_000, 1_100_000, 2_500_000];
const KEYS: usize = 6;

/// A random command or transaction, with the replies that it has to get from these values.
fn step(random: &mut Random, values: &mut [Vec<u8>], out: &mut Vec<u8>) -> Vec<Value> {
    let (one, other) = (random.index(KEYS), random.index(KEYS));
    let (key, other_key) = (one.to_string(), other.to_string());
    let (bulk, status) =
        (|value: &Vec<u8>| Value::Bulk(value.clone()), |text: &str| Value::Status(text.into()));
    let mut send = |args: &[&str]| resp::request(args, out);
    match random.below(9) {
        0 => {
            let value =
                char::from(b'a' + random.below(26) as u8).to_string().repeat(*random.pick(&SIZES));
            send(&["SET", &key, &value, "GET"]);
            vec![Value::Bulk(std::mem::replace(&mut values[one], value.into()))]
        }
        1 => {
            send(&["APPEND", &key, "+"]);
            values[one].push(b'+');
            vec![Value::Integer(values[one].len() as i64)]
        }
        2 => {
            send(&["MGET", &key, &other_key]);
            vec![Value::Array(vec![bulk(&values[one]), bulk(&values[other])])]
        }
        3 => {
            send(&["EVAL", "return redis.call('GET', KEYS[1])", "1", &key]);
            vec![bulk(&values[one])]
        }
        4 => {
            [&["MULTI"][..], &["GET", &key], &["PING"], &["GET", &other_key], &["EXEC"]]
                .into_iter()
                .for_each(send);
            let all = Value::Array(vec![bulk(&values[one]), status("PONG"), bulk(&values[other])]);
            vec![status("OK"), status("QUEUED"), status("QUEUED"), status("QUEUED"), all]
        }
        5 => {
            send(&["PING"]);
            vec![status("PONG")]
        }
        6 => {
            send(&["GETEX", &key, "PERSIST"]);
            vec![bulk(&values[one])]
        }
        _ => {
            send(&["GET", &key]);
            vec![bulk(&values[one])]
        }
    }
}

fn expect_right_replies(cluster: &Cluster) {
    let mut random = Random::new(random::seed());
    for port in cluster.ports().into_iter().take(3) {
        let mut client = compat_tests::client::Client::connect(port).expect("it listens");
        let mut values: Vec<Vec<u8>> = SIZES[2..].iter().map(|size| vec![b'x'; *size]).collect();
        for (key, value) in values.iter().enumerate() {
            client.call(&[b"SET", key.to_string().as_bytes(), value]);
        }
        for length in [1, 2, 3, 10, 40] {
            let mut pipeline = Vec::new();
            let expected: Vec<Value> =
                (0..length).flat_map(|_| step(&mut random, &mut values, &mut pipeline)).collect();
            let replies = client.pipeline(&pipeline, expected.len()).expect("all replies");
            for (number, (reply, expected)) in replies.iter().zip(expected).enumerate() {
                let start = reply[..reply.len().min(100)].escape_ascii();
                assert!(
                    resp::decode(reply).is_some_and(|(it, _)| it == expected),
                    "reply {number} of {length}: {start}"
                );
            }
        }
    }
}

#[test]
fn at_a_leader_and_its_followers() {
    expect_right_replies(&Cluster::start(1, 3, &["single-redis=yes"]));
}

#[test]
fn across_shards() {
    expect_right_replies(&Cluster::start(3, 1, &["single-redis=yes"]));
}

#[test]
fn they_do_not_wait_for_the_memory_of_their_own_large_request() {
    // With the advised memory, clients have less than the copies of this request take.
    let node = Standalone::start(&["maxmemory=200mb", "memory-limit=553mb"]);
    let (mut client, argument) = (node.client(), "a".repeat(64 * MB));
    for len in [MB, 10 * MB] {
        client.call(&["SET", "k", &argument[..len]]);
        let reply =
            client.call(&["EVAL", "return redis.call('GET', KEYS[1])", "1", "k", &argument]);
        assert_eq!(reply.text().len(), len);
    }
}
