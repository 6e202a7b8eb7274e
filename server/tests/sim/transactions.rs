//! Clients that send transactions across shards to any node. `test_transactions` chooses their operations and checks
//! their history.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use raft::LEVEL_MAX;
use resp::Value;
use test_transactions::{Operation, Outcome, Reply, Role, SendError};
use tokio::time::{Instant, sleep};

use super::clients::{Clients, Connection, PAUSE_MS};
use super::net::Host;
use super::world::World;
use super::{FINISH_NS, MS, faults, pipelines, trace, transaction_limits, wait_until};
use test_support::Random;

/// Time for a new cluster to reach the feature level that has transactions across shards.
const RISE_NS: u64 = 10_000 * MS;
/// Executed writes with several keys in each simulated second. A run with fewer fails, since it tested too little.
const WRITES_MIN: u64 = 1;
/// Time for them before the first fault, which may leave a shard without a quorum for most of a run.
const CALM_MS: u64 = 300;
/// Operations of each client after the last fault.
const CALM_OPERATIONS: usize = 6;
/// Pause after an operation that was not executed or not answered.
const RETRY_MS: (u64, u64) = (5, 40);

/// Waits until the cluster is ready for transactions across shards, and starts the clients.
pub fn start(world: &mut World, random: &mut Random) -> Result<(), String> {
    wait_until(world, RISE_NS, "a new cluster does not reach its feature level", |world| {
        let servers = world.servers();
        let mut groups = servers.iter().flat_map(|server| server.router.groups());
        let has_risen = groups.all(|group| group.level() == LEVEL_MAX);
        (servers.len() == world.nodes.len() && has_risen).then_some(())
    })?;
    if world.plan.joins {
        faults::spread_slots(world);
    } else {
        transaction_limits::fill_a_shard(world)?;
    }
    transaction_limits::renew_leases(world, random);
    for (name, role) in Role::CLIENTS.into_iter().enumerate() {
        world.add_client(Client::new(&world.clients, name, random.branch()).work(role));
    }
    world.add_client(pipelines::run(&world.clients, 0, random));
    world.run_for(CALM_MS)
}

/// Once the faults have stopped, every command ends in bounded time: all clients work at once again, and each of their
/// operations is executed within the clients' timeout, unless its WATCH has not held.
pub fn expect_answers(world: &mut World, random: &mut Random) -> Result<(), String> {
    for (name, role) in Role::CLIENTS.into_iter().enumerate() {
        let mut client = Client::new(&world.clients, name, random.branch());
        world.add_client(async move {
            for _ in 0..CALM_OPERATIONS {
                let operation = client.all.transactions.borrow_mut().choose(role);
                client.attempt(&operation).await;
                if let Some(trouble) = client.trouble.take() {
                    let why = format!("progress: without faults, {operation:?} gets {trouble}");
                    client.all.violation.replace(Some(why));
                }
            }
        });
    }
    let error = "progress: without faults, clients do not finish";
    wait_until(world, FINISH_NS, error, |world| (world.clients.busy.get() == 0).then_some(()))?;
    check(&world.clients)
}

/// A client that writes and reads every key. It stays busy while a key is locked.
pub fn write_all(all: &Rc<Clients>, random: Random) -> impl Future<Output = ()> + use<> {
    let mut client = Client::new(all, Role::CLIENTS.len(), random);
    let operations = all.transactions.borrow().closing();
    async move {
        for operation in operations {
            while client.attempt(&operation).await != Outcome::Done {}
        }
    }
}

/// Checks what the clients saw.
pub fn check(clients: &Clients) -> Result<(), String> {
    clients.violation.take().map_or(Ok(()), Err)?;
    clients.transactions.borrow().check().map_err(|why| format!("transactions: {why}"))
}

/// Fails if the clients have executed too few transactions in this many seconds of faults.
pub fn expect_enough(world: &World, seconds: u64) -> Result<(), String> {
    let counts = world.clients.transactions.borrow().counts();
    match counts.done_across >= WRITES_MIN * seconds {
        true => Ok(()),
        false => Err(format!("too little was tested: {counts}")),
    }
}

/// Counts as busy for as long as it exists.
pub struct Client {
    pub all: Rc<Clients>,
    name: usize,
    hosts: Range<Host>,
    random: Random,
    connection: Option<(Host, Connection)>,
    /// The last error of a node that it could connect to, or its silence.
    trouble: Option<String>,
}

impl Client {
    pub fn new(all: &Rc<Clients>, name: usize, random: Random) -> Client {
        all.busy.set(all.busy.get() + 1);
        Client {
            all: all.clone(),
            name,
            hosts: 0..all.servers,
            random,
            connection: None,
            trouble: None,
        }
    }

    /// Sends the operations of a role until the run is over.
    pub async fn work(mut self, role: Role) {
        while !self.all.over.get() {
            self.pause(PAUSE_MS).await;
            let operation = self.all.transactions.borrow_mut().choose(role);
            self.attempt(&operation).await;
        }
    }

    async fn attempt(&mut self, operation: &Operation) -> Outcome {
        let mut attempt = self.all.transactions.borrow_mut().begin(operation);
        let outcome = loop {
            let sent_at = Instant::now();
            let replies = self.send(attempt.requests()).await;
            let mut workload = self.all.transactions.borrow_mut();
            workload.set_slow_pops(trace::has_slow_pops());
            if let Some(outcome) = workload.advance(&mut attempt, replies, sent_at.elapsed()) {
                break outcome;
            }
        };
        if outcome != Outcome::Done {
            self.connection = None;
            self.pause(RETRY_MS).await;
        }
        outcome
    }

    /// Sends commands whose words are separated by spaces. Returns the last reply; `None`: there is none.
    pub async fn say(&mut self, lines: &[String]) -> Option<Reply> {
        self.say_all(lines).await?.pop()
    }

    /// The same with all replies.
    pub async fn say_all(&mut self, lines: &[String]) -> Option<Vec<Reply>> {
        let words = |line: &String| line.split(' ').map(str::to_owned).collect();
        let replies = self.send(&lines.iter().map(words).collect::<Vec<_>>()).await;
        if replies.is_err() {
            self.connection = None;
        }
        replies.ok()
    }

    /// Connects only to one node, so that it shares batches with other such clients.
    pub fn at(mut self, host: Host) -> Client {
        self.hosts = host..host + 1;
        self
    }

    /// Chooses a node anew for the next command.
    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    async fn send(&mut self, requests: &[Vec<String>]) -> Result<Vec<Reply>, SendError> {
        if self.connection.is_none() {
            let host = self.hosts.start + self.random.below(self.hosts.len() as u64) as usize;
            self.connection = Some((host, Connection::open(host).await?));
        }
        let (host, connection) = self.connection.as_mut().expect("it was opened above");
        let name = format!("transaction client {} at node {}", self.name, *host + 1);
        trace::note(&format!("{name}: {requests:?}"));
        let values = connection.exchange(requests, self.all.answer_timeout.get()).await;
        let replies = values.map(|values| values.iter().map(reply).collect::<Vec<_>>());
        if !replies.as_ref().is_ok_and(|all| !all.iter().any(|it| matches!(it, Reply::Error(_)))) {
            self.trouble = Some(format!("{replies:?} from node {}", *host + 1));
        }
        trace::note(&format!("{name} gets {replies:?}"));
        replies
    }

    pub async fn pause(&mut self, (from_ms, to_ms): (u64, u64)) {
        sleep(
            Duration::from_millis(self.random.between(from_ms, to_ms))
                * self.all.pause_factor.get(),
        )
        .await;
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.all.busy.set(self.all.busy.get() - 1);
    }
}

fn reply(value: &Value) -> Reply {
    match value {
        Value::Status(text) => Reply::Text(text.clone()),
        Value::Bulk(bytes) => Reply::Text(String::from_utf8_lossy(bytes).into_owned()),
        Value::Integer(number) => Reply::Text(number.to_string()),
        Value::Error(text) => Reply::Error(text.clone()),
        Value::Null => Reply::Null,
        Value::Array(values) => Reply::Array(values.iter().map(reply).collect()),
        other => panic!("{other:?} is not RESP2"),
    }
}
