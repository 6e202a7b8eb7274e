//! Clients whose commands depend on each other, and checkers of their histories: transfers between accounts,
//! appends to lists, and queues. `across` has clients whose keys are on several shards.
//!
//! Each checker is a pure function of a recorded history and the final data. A write with an unknown outcome
//! may have been executed once, or not at all.

mod across;
mod appends;
mod queues;
mod transfers;

pub use across::Transactions;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::cluster_client::{ClusterClient, Outcome};
use crate::resp::Value;

/// Longer than a node waits for the reply to a forwarded command.
const REPLY_LIMIT: Duration = Duration::from_secs(8);
/// Time between two commands of a client, to leave CPU time to other clients, and to keep histories short
/// enough to check.
const PAUSE: Duration = Duration::from_millis(10);
/// Violations in an assertion's message.
const SHOWN_MAX: usize = 20;

/// Running clients of one shard, and their recorded histories.
pub struct Histories {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
    prefix: String,
    transfers: Arc<Mutex<transfers::History>>,
    appends: Arc<Mutex<appends::History>>,
    queues: Arc<Mutex<queues::History>>,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteOutcome {
    Acknowledged,
    /// Certainly not executed.
    Refused,
    Unknown,
}

impl From<&Outcome> for WriteOutcome {
    fn from(outcome: &Outcome) -> WriteOutcome {
        match outcome {
            Outcome::Answered(_) => WriteOutcome::Acknowledged,
            Outcome::NotExecuted(_) => WriteOutcome::Refused,
            Outcome::Unknown(_) => WriteOutcome::Unknown,
        }
    }
}

/// One client.
struct Worker {
    number: usize,
    /// The prefix of its keys.
    prefix: String,
    client: ClusterClient,
    stop: Arc<AtomicBool>,
}

impl Histories {
    /// Starts the clients. Their keys have this hash tag, and `name` distinguishes those of several runs.
    pub fn start(name: &str, ports: &[u16], tag: &str) -> Histories {
        let mut histories = Histories {
            stop: Arc::default(),
            clients: Vec::new(),
            prefix: format!("{{{tag}}}:{name}"),
            transfers: Arc::default(),
            appends: Arc::default(),
            queues: Arc::default(),
        };
        let (transfers, appends, queues) =
            (histories.transfers.clone(), histories.appends.clone(), histories.queues.clone());
        histories.spawn(ports, &transfers, transfers::transfer);
        histories.spawn(ports, &transfers, transfers::read);
        histories.spawn(ports, &appends, appends::append);
        histories.spawn(ports, &appends, appends::append);
        histories.spawn(ports, &queues, queues::push);
        histories.spawn(ports, &queues, queues::pop);
        histories.spawn(ports, &queues, queues::pop);
        histories.spawn(ports, &queues, queues::move_elements);
        histories
    }

    fn spawn<H: Send + 'static>(
        &mut self,
        ports: &[u16],
        history: &Arc<Mutex<H>>,
        work: fn(Worker, &Mutex<H>),
    ) {
        let number = self.clients.len();
        let worker = Worker {
            number,
            prefix: self.prefix.clone(),
            client: ClusterClient::preferring(number, ports, REPLY_LIMIT),
            stop: self.stop.clone(),
        };
        let history = history.clone();
        self.clients.push(std::thread::spawn(move || work(worker, &history)));
    }

    /// Stops the clients; panics if their histories are impossible. Returns a line of counts.
    pub fn expect_consistent(self, client: &mut ClusterClient) -> String {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().expect("a client does not panic");
        }
        let (transfers, appends, queues) =
            (lock(&self.transfers), lock(&self.appends), lock(&self.queues));
        let violations = [
            transfers.violations(&transfers::balances(client, &self.prefix)),
            appends.violations(&appends::elements(client, &self.prefix)),
            queues.violations(&queues::FinalLists::read(client, &self.prefix)),
        ]
        .concat();
        let shown = &violations[..violations.len().min(SHOWN_MAX)];
        assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), shown.join("\n"));
        format!("{transfers}, {appends}, {queues}")
    }
}

impl Worker {
    /// Pauses; returns false if the client has to stop.
    fn continue_after_pause(&self) -> bool {
        std::thread::sleep(PAUSE);
        !self.stop.load(Ordering::Relaxed)
    }

    /// Sends a command whose first argument is the key with this name.
    fn call(&mut self, command: &str, name: &str, arguments: &[&str]) -> Outcome {
        let key = key(&self.prefix, name);
        let mut words = vec![command.as_bytes(), key.as_bytes()];
        words.extend(arguments.iter().map(|argument| argument.as_bytes()));
        self.client.call(key.as_bytes(), &words)
    }
}

fn key(prefix: &str, name: &str) -> String {
    format!("{prefix}:{name}")
}

fn lock<H>(history: &Mutex<H>) -> MutexGuard<'_, H> {
    history.lock().expect("no thread panics with the lock")
}

/// Reads the numbers in the list with this name.
fn list(client: &mut ClusterClient, prefix: &str, name: &str) -> Vec<u64> {
    let key = key(prefix, name);
    let list = client.read(key.as_bytes(), &[b"LRANGE", key.as_bytes(), b"0", b"-1"]);
    list.items().iter().map(number).collect()
}

fn number(item: &Value) -> u64 {
    item.text().parse().expect("our own number")
}
