//! Clients that stay at one machine, send without a pause, and record every command.
//!
//! Each writes a new key and reads it back. Every fourth write is an MSET of two keys, which is usually a transaction
//! across shards.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::threads::Threads;
use crate::client::Client;
use crate::machines::{Machines, log_in};
use crate::resp::Value;

const CLIENTS_PER_MACHINE: usize = 4;
const MSET_ONE_IN: usize = 4;
/// After a failure, so that a client that is refused at once does not spin.
const BACKOFF: Duration = Duration::from_millis(20);
/// Keys in one MGET of the final check.
const CHECKED_AT_ONCE: usize = 500;

/// A command that was sent.
pub(super) struct Call {
    pub(super) host: usize,
    pub(super) time: Range<Instant>,
    /// The keys that it writes, which are also their values.
    pub(super) keys: Vec<String>,
    pub(super) error: Option<String>,
}

impl Call {
    pub(super) fn succeeded_in(&self, window: &Range<Instant>) -> bool {
        self.error.is_none() && window.contains(&self.time.end)
    }
}

/// A connection that is opened again after it broke.
pub(super) struct Connection {
    port: u16,
    client: Option<Client>,
}

impl Connection {
    pub(super) fn to(port: u16) -> Connection {
        Connection { port, client: None }
    }

    /// Sends a command once.
    pub(super) fn call(&mut self, words: &[&str]) -> Result<Value, String> {
        let mut call = || {
            let mut client = self.client.take().or_else(|| log_in(self.port)).ok_or("no login")?;
            let reply = client.try_call(words).map_err(|error| format!("no reply: {error}"))?;
            self.client = Some(client);
            if reply.is_error() { Err(reply.to_string()) } else { Ok(reply) }
        };
        call().inspect_err(|_| std::thread::sleep(BACKOFF))
    }
}

/// Starts the clients of these machines.
pub(super) fn start(machines: &Machines, hosts: &[usize]) -> Threads<Vec<Call>> {
    let mut clients = Threads::default();
    for (number, host) in hosts.repeat(CLIENTS_PER_MACHINE).into_iter().enumerate() {
        let connection = Connection::to(machines.port(host));
        clients.spawn(move |is_over| send(number, host, connection, is_over));
    }
    clients
}

fn send(
    client: usize,
    host: usize,
    mut connection: Connection,
    is_over: &dyn Fn() -> bool,
) -> Vec<Call> {
    let mut calls = Vec::new();
    let mut call = |words: &[&str], keys| {
        let (sent, reply) = (Instant::now(), connection.call(words));
        calls.push(Call {
            host,
            time: sent..Instant::now(),
            keys,
            error: reply.as_ref().err().cloned(),
        });
        reply.ok()
    };
    for number in (0..).take_while(|_| !is_over()) {
        let key = format!("{client}:{number}");
        let written = if number % MSET_ONE_IN == 0 {
            let twin = format!("{key}:twin");
            call(&["MSET", &key, &key, &twin, &twin], vec![key.clone(), twin.clone()])
        } else {
            call(&["SET", &key, &key], vec![key.clone()])
        };
        if let Some(found) = written.and_then(|_| call(&["GET", &key], Vec::new())) {
            assert!(
                is_value_of(&key, &found),
                "machine {host} read {found} for the acknowledged {key}"
            );
        }
    }
    calls
}

/// Panics if an acknowledged write is lost, or half of another one is there. Returns the number of acknowledged keys.
pub(super) fn expect_kept(calls: &[Call], client: &mut Client) -> usize {
    let mut missing = |keys: &[String]| -> Vec<String> {
        let values = client.call(&[&["MGET".to_owned()], keys].concat());
        assert_eq!(values.items().len(), keys.len());
        let pairs = keys.iter().zip(values.items());
        pairs.filter(|(key, value)| !is_value_of(key, value)).map(|(key, _)| key.clone()).collect()
    };
    let acknowledged = calls.iter().filter(|call| call.error.is_none());
    let keys: Vec<String> = acknowledged.flat_map(|call| call.keys.clone()).collect();
    for keys in keys.chunks(CHECKED_AT_ONCE) {
        assert_eq!(missing(keys), [""; 0], "acknowledged writes are lost");
    }
    for call in calls.iter().filter(|call| call.error.is_some() && call.keys.len() == 2) {
        assert_ne!(missing(&call.keys).len(), 1, "half of {:?} was written", call.keys);
    }
    keys.len()
}

fn is_value_of(key: &str, value: &Value) -> bool {
    matches!(value, Value::Bulk(bytes) if bytes == key.as_bytes())
}

/// How clients fared in a span of time.
#[derive(Clone, Copy)]
pub(super) struct Speed {
    /// Commands that succeeded.
    pub(super) per_second: f64,
    /// Of all commands that were under way. One that failed counts as infinitely slow.
    pub(super) p99_ms: f64,
}

impl Speed {
    pub(super) fn of(calls: &[Call], hosts: &[usize], window: &Range<Instant>) -> Speed {
        let calls = calls.iter().filter(|call| {
            hosts.contains(&call.host)
                && call.time.end >= window.start
                && call.time.start < window.end
        });
        let succeeded = calls.clone().filter(|call| call.succeeded_in(window)).count();
        let latency_ms = |call: &Call| match call.error {
            None => (call.time.end - call.time.start).as_secs_f64() * 1e3,
            Some(_) => f64::INFINITY,
        };
        let mut latencies: Vec<f64> = calls.map(latency_ms).collect();
        latencies.sort_by(f64::total_cmp);
        Speed {
            per_second: succeeded as f64 / (window.end - window.start).as_secs_f64(),
            p99_ms: latencies.get(latencies.len() * 99 / 100).copied().unwrap_or(f64::INFINITY),
        }
    }
}
