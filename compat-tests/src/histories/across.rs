//! Clients that send transactions across shards to any node. `test_transactions` chooses their operations and checks
//! their history.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use test_transactions::{Counts, Operation, Outcome, Reply, Role, SendError, Workload};

use super::{PAUSE, REPLY_LIMIT, lock};
use crate::client::Client;
use crate::random::Random;
use crate::resp::{self, Value};
use crate::wait;

/// Longer than an election on a busy machine.
const SERVED_LIMIT: Duration = Duration::from_secs(60);

/// Running clients of a cluster with `redirect forward`, and their recorded history.
pub struct Transactions {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
    workload: Arc<Mutex<Workload>>,
    /// Writes and reads every key at the end.
    last: Worker,
}

/// One client.
struct Worker {
    workload: Arc<Mutex<Workload>>,
    ports: Vec<u16>,
    random: Random,
    connection: Option<Client>,
}

impl Transactions {
    /// Starts the clients. `name` distinguishes the keys of several runs.
    pub fn start(name: &str, ports: &[u16], random: &mut Random) -> Transactions {
        let workload = Arc::new(Mutex::new(Workload::new(name, random.bits())));
        let stop = Arc::new(AtomicBool::new(false));
        let mut worker = || Worker {
            workload: workload.clone(),
            ports: ports.to_vec(),
            random: Random::new(random.bits()),
            connection: None,
        };
        let clients = Role::CLIENTS.map(|role| {
            let (mut worker, stop) = (worker(), stop.clone());
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let operation = lock(&worker.workload).choose(role);
                    worker.attempt(&operation);
                    std::thread::sleep(PAUSE);
                }
            })
        });
        Transactions { stop, clients: clients.into(), last: worker(), workload }
    }

    /// Waits until `count` more writes with several keys are acknowledged.
    pub fn wait_for_more(&self, count: u64) {
        let wanted = lock(&self.workload).counts().done_across + count;
        wait::until_true("more transactions", SERVED_LIMIT, || {
            let workload = lock(&self.workload);
            workload.check_replies().unwrap_or_else(|why| panic!("{why}"));
            workload.counts().done_across >= wanted
        });
    }

    /// Stops the clients; panics if a key stays locked, or if their history is impossible.
    pub fn expect_consistent(mut self) -> Counts {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            client.join().expect("a client does not panic");
        }
        let operations = lock(&self.workload).closing();
        for operation in operations {
            let what = format!("{operation:?} to succeed after the fault");
            wait::until_true(&what, SERVED_LIMIT, || {
                self.last.attempt(&operation) == Outcome::Done
            });
        }
        let workload = lock(&self.workload);
        workload.check().unwrap_or_else(|why| panic!("{why}"));
        workload.counts()
    }
}

impl Drop for Transactions {
    /// After a failure, the clients must not go on at the next cluster with the same ports.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Worker {
    fn attempt(&mut self, operation: &Operation) -> Outcome {
        let mut attempt = lock(&self.workload).begin(operation);
        let outcome = loop {
            let sent_at = Instant::now();
            let replies = self.send(attempt.requests());
            let waited = sent_at.elapsed();
            if let Some(outcome) = lock(&self.workload).advance(&mut attempt, replies, waited) {
                break outcome;
            }
        };
        if outcome != Outcome::Done {
            self.connection = None;
        }
        outcome
    }

    fn send(&mut self, requests: &[Vec<String>]) -> Result<Vec<Reply>, SendError> {
        if self.connection.is_none() {
            let port = *self.random.pick(&self.ports);
            self.connection = Client::connect_within(port, REPLY_LIMIT).ok();
        }
        let client = self.connection.as_mut().ok_or(SendError::NotSent)?;
        let mut bytes = Vec::new();
        requests.iter().for_each(|request| resp::request(request, &mut bytes));
        let replies: io::Result<Vec<Reply>> = client
            .send(&bytes)
            .and_then(|()| requests.iter().map(|_| Ok(reply(&client.reply()?))).collect());
        replies.map_err(|_| SendError::Unanswered)
    }
}

fn reply(value: &Value) -> Reply {
    match value {
        Value::Integer(number) => Reply::Text(number.to_string()),
        Value::Error(text) => Reply::Error(text.clone()),
        Value::Null => Reply::Null,
        Value::Array(values) => Reply::Array(values.iter().map(reply).collect()),
        other => Reply::Text(other.text()),
    }
}
