//! A load generator for servers with different protocols: each client sends a batch of commands, waits for
//! the replies, and sends the next batch.
//!
//! The same code measures both sides, so that latencies are comparable. One thread generates the load, as in
//! redis-benchmark, so that it does not take the CPU time of the servers on a machine with few cores.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use compat_tests::random::Random;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::case::{BenchResult, Measure, Sample};
use crate::cpu_time::CpuTime;
use crate::keys::key;
use crate::target::{Connection, Request, Target};

/// Duration of a round: long compared with the slowest reply, short compared with changes in the machine's
/// speed.
const ROUND: Duration = Duration::from_millis(1500);
/// Timeout of a batch; the longest interruption is an election, which takes about a second.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Commands per batch when every key is written or read: at most 1.5 MB of values.
const FILL_PIPELINE: usize = 100;

/// The clients' commands.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Operation {
    Get,
    Set,
    /// Four reads for each write.
    Mix,
}

impl Operation {
    pub(crate) const ALL: [Operation; 3] = [Operation::Get, Operation::Set, Operation::Mix];
}

/// A load.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) operation: Operation,
    pub(crate) clients: usize,
    /// Commands in a batch.
    pub(crate) pipeline: usize,
    /// Keys that are read and written; reads need existing keys.
    pub(crate) keys: usize,
    pub(crate) value_bytes: usize,
}

impl fmt::Display for Load {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = match self.operation {
            Operation::Get => "GET",
            Operation::Set => "SET",
            Operation::Mix => "80 % GET",
        };
        write!(out, "{operation} c={} P={}, {} B", self.clients, self.pipeline, self.value_bytes)
    }
}

impl Load {
    /// Runs it for a round; `servers` are the processes whose CPU time is measured.
    pub(crate) fn run(&self, target: Target, servers: &[u32]) -> BenchResult<Sample> {
        let round = || {
            std::thread::sleep(ROUND);
            Ok(())
        };
        self.run_during(target, servers, round).map(|(sample, ())| sample)
    }

    /// Runs it for as long as `work` takes; also returns the result of `work`.
    pub(crate) fn run_during<T: Send>(
        &self,
        target: Target,
        servers: &[u32],
        work: impl FnOnce() -> BenchResult<T> + Send,
    ) -> BenchResult<(Sample, T)> {
        let runtime = runtime()?;
        let connections = runtime.block_on(target.connect(self.clients))?;
        let working = Arc::new(());
        let watched = Arc::downgrade(&working);
        std::thread::scope(|scope| {
            let worker = scope.spawn(move || {
                // Dropped when the work ends, even by a panic, so that the load always ends.
                let _working = working;
                work()
            });
            let sample = runtime.block_on(self.sample(connections, servers, &watched));
            let result = worker.join().expect("it answers by a result")?;
            Ok((sample?, result))
        })
    }

    /// Writes every key once.
    pub(crate) fn fill(&self, target: Target) -> BenchResult {
        self.request_every_key(target, true)
    }

    /// Reads every key back, and checks its value.
    pub(crate) fn check(&self, target: Target) -> BenchResult {
        self.request_every_key(target, false)
    }

    fn request_every_key(&self, target: Target, writes: bool) -> BenchResult {
        let value_bytes = self.value_bytes;
        let every = (0..self.keys).map(|number| Request { key: key(number), writes, value_bytes });
        let every: Vec<Request> = every.collect();
        runtime()?.block_on(async {
            let mut clients = target.connect(1).await?;
            for batch in every.chunks(FILL_PIPELINE) {
                clients[0].ask(batch).await?;
            }
            Ok(())
        })
    }

    async fn sample(
        self,
        connections: Vec<Connection>,
        servers: &[u32],
        working: &Weak<()>,
    ) -> BenchResult<Sample> {
        let started = Instant::now();
        let cpu_time = CpuTime::start(servers)?;
        let mut clients = JoinSet::new();
        for (seed, connection) in connections.into_iter().enumerate() {
            clients.spawn(self.client(connection, seed as u64, working.clone()));
        }
        let mut latencies = Vec::new();
        while let Some(client) = clients.join_next().await {
            latencies.extend(client.map_err(|error| error.to_string())??);
        }
        let elapsed = started.elapsed();
        let mut sample = Sample::from(cpu_time.stop((latencies.len() * self.pipeline) as u64)?);
        add_latencies(&mut sample, latencies, self.pipeline, elapsed);
        Ok(sample)
    }

    /// Runs a client; returns the latency of each batch.
    async fn client(
        self,
        mut connection: Connection,
        seed: u64,
        working: Weak<()>,
    ) -> BenchResult<Vec<Duration>> {
        let mut random = Random::new(seed);
        let mut latencies = Vec::new();
        while working.strong_count() > 0 {
            let batch: Vec<Request> =
                (0..self.pipeline).map(|_| self.request(&mut random)).collect();
            let started = Instant::now();
            let answered = tokio::time::timeout(REPLY_TIMEOUT, connection.ask(&batch)).await;
            answered.map_err(|_| "a command is not answered".to_owned())??;
            latencies.push(started.elapsed());
        }
        Ok(latencies)
    }

    fn request(&self, random: &mut Random) -> Request {
        let writes = match self.operation {
            Operation::Get => false,
            Operation::Set => true,
            Operation::Mix => random.once_in(5),
        };
        Request { key: key(random.index(self.keys)), writes, value_bytes: self.value_bytes }
    }
}

/// One thread for all clients.
pub(crate) fn runtime() -> BenchResult<Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())
}

/// Adds throughput and percentiles, from the latencies of batches of `pipeline` commands.
pub(crate) fn add_latencies(
    sample: &mut Sample,
    mut latencies: Vec<Duration>,
    pipeline: usize,
    elapsed: Duration,
) {
    latencies.sort_unstable();
    sample.insert(Measure::PerSecond, (latencies.len() * pipeline) as f64 / elapsed.as_secs_f64());
    sample.insert(Measure::P50Ms, percentile_ms(&latencies, 50));
    sample.insert(Measure::P99Ms, percentile_ms(&latencies, 99));
}

/// The latency that `percent` of the sorted ones do not exceed.
fn percentile_ms(sorted: &[Duration], percent: usize) -> f64 {
    let index = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(index).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1000.0)
}
