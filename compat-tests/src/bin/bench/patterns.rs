//! What programs send: scripts between plain writes, watched transactions, streams and queues.
//!
//! A client takes one *turn* after the other: a command, or the few that belong together. Every reply is checked.
//! Clients without pauses share one thread, so that the load leaves the cores to the servers.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use compat_tests::random::Random;
use compat_tests::resp::{self, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::case::{BenchResult, Measure, Sample};
use crate::cpu_time::{CpuTime, load_seconds};
use crate::load::{REPLY_TIMEOUT, add_latencies, runtime};

/// Short enough that `summary`, which has over 150 of them, takes less than seven minutes.
const ROUND: Duration = Duration::from_millis(1200);
/// As in the loads of redis-benchmark.
const KEYS: usize = 100_000;
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const KEYS_AT_ONCE: usize = 10;
/// Jobs in one ZADD that fills a queue: some 30 KB.
const FILL_JOBS: usize = 1_000;

const JOBS: &str = "{queue}jobs";
const TAKEN: &str = "{queue}taken";
const EVENTS: &str = "{queue}events";

/// Counts a caller's requests within a minute.
const LIMITER: &str = "local count = redis.call('INCR', KEYS[1]) \
                       if count == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end return count";
/// Takes the oldest job, and records which worker has it.
const TAKE: &str = "local job = redis.call('ZPOPMIN', KEYS[1])[1] \
                    redis.call('HSET', KEYS[2], ARGV[1], job) return job";

/// What a client does in a turn.
#[derive(Clone, Copy)]
pub(crate) enum Pattern {
    Get,
    Set,
    Limiter,
    /// One of the two above, at random.
    Mixed,
    /// A transaction on the client's own key, so that none is aborted.
    Watched,
    /// Adds an entry, reads one in a consumer group, and acknowledges it.
    Stream,
    /// Takes a job with a script or adds one with ZADD, alternately, so that the queue keeps this length.
    Queue(usize),
    /// A transaction that sets a key with each of these prefixes.
    Pair([&'static str; 2]),
    /// A transaction that stores a new job and appends it to the one queue. All keys have this prefix.
    Enqueue(&'static str),
    /// Of [`KEYS_AT_ONCE`] keys with this prefix.
    Mget(&'static str),
    Mset(&'static str),
}

/// A server for the patterns.
#[derive(Clone, Copy)]
pub(crate) struct Endpoint {
    pub(crate) port: u16,
    /// Whether every write is sent together with `WAIT 1`.
    pub(crate) appends_wait: bool,
    pub(crate) password: Option<&'static str>,
    /// The keys of GET and SET begin with it.
    pub(crate) prefix: &'static str,
}

impl Endpoint {
    pub(crate) fn at(port: u16) -> Endpoint {
        Endpoint { port, appends_wait: false, password: None, prefix: "" }
    }
}

impl Pattern {
    pub(crate) fn name(self) -> String {
        match self {
            Pattern::Get => "GET".into(),
            Pattern::Set => "SET".into(),
            Pattern::Limiter => "a rate limiter's script".into(),
            Pattern::Mixed => "scripts and SETs mixed".into(),
            Pattern::Watched => "WATCH, GET, MULTI, EXEC".into(),
            Pattern::Stream => "XADD, XREADGROUP, XACK".into(),
            Pattern::Pair(_) => "MULTI with two SETs".into(),
            Pattern::Enqueue(_) => "MULTI with a new job and one queue".into(),
            Pattern::Mget(_) => format!("MGET of {KEYS_AT_ONCE} keys"),
            Pattern::Mset(_) => format!("MSET of {KEYS_AT_ONCE} keys"),
            Pattern::Queue(jobs) => {
                format!("a queue of {} jobs", crate::page::rounded(jobs as f64))
            }
        }
    }

    /// Replaces the server's data with what the pattern needs.
    pub(crate) fn prepare(self, server: Endpoint) -> BenchResult {
        runtime()?.block_on(async {
            let mut connection = Connection::open(server).await?;
            connection.write(&["FLUSHALL"], is_ok).await?;
            let group = ["XGROUP", "CREATE", EVENTS, "workers", "$", "MKSTREAM"];
            connection.write(&group, is_ok).await?;
            let jobs = if let Pattern::Queue(jobs) = self { jobs } else { 0 };
            for first in (0..jobs).step_by(FILL_JOBS) {
                let numbers = first..jobs.min(first + FILL_JOBS);
                let pairs = numbers.flat_map(|job| [job.to_string(), format!("job:{job}")]);
                let words: Vec<String> = pairs.collect();
                let words = ["ZADD", JOBS].into_iter().chain(words.iter().map(String::as_str));
                connection.write(&words.collect::<Vec<_>>(), is_positive).await?;
            }
            Ok(())
        })
    }

    /// Runs it for a round. With a `pause`, each client waits for a random time with that mean before each turn,
    /// like independent users. `processes` are those whose CPU time is measured.
    pub(crate) fn run(
        self,
        server: Endpoint,
        clients: usize,
        pause: Option<Duration>,
        processes: &[u32],
    ) -> BenchResult<Sample> {
        self.run_spread(&[server], clients, pause, processes)
    }

    /// The same with the clients spread over the nodes of a cluster.
    pub(crate) fn run_spread(
        self,
        servers: &[Endpoint],
        clients: usize,
        pause: Option<Duration>,
        processes: &[u32],
    ) -> BenchResult<Sample> {
        let (control, servers) = (runtime()?, servers.to_vec());
        let mut connection = control.block_on(Connection::open(servers[0]))?;
        let mut load = |script| control.block_on(connection.read(&["SCRIPT", "LOAD", script]));
        let (limiter, take) = (load(LIMITER)?.text(), load(TAKE)?.text());
        let (cpu_time, load_before) = (CpuTime::start(processes)?, load_seconds());
        let started = Instant::now();
        let round = Arc::new(Round { pattern: self, servers, pause, limiter, take, started });
        let ids: Vec<usize> = (0..clients).collect();
        // A client that pauses has its own thread: tokio's timers would wake several in the same millisecond.
        let groups = ids.chunks(if pause.is_some() { 1 } else { clients });
        let latencies: BenchResult<Vec<Vec<Duration>>> = std::thread::scope(|scope| {
            let threads: Vec<_> = groups.map(|ids| scope.spawn(|| round.clients(ids))).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
        });
        let (latencies, elapsed) = (latencies?.concat(), started.elapsed());
        let mut sample = Sample::from(cpu_time.stop(latencies.len() as u64)?);
        let load_us = (load_seconds() - load_before) * 1e6 / latencies.len() as f64;
        sample.insert(Measure::BothUs, sample[&Measure::ServerUs] + load_us);
        add_latencies(&mut sample, latencies, 1, elapsed);
        if let Pattern::Queue(jobs) = self {
            let length = control.block_on(connection.read(&["ZCARD", JOBS]))?;
            if length != Value::Integer(jobs as i64) {
                return Err(format!("the queue has {length} jobs, not {jobs}"));
            }
        }
        Ok(sample)
    }
}

/// What the clients of a round share.
struct Round {
    pattern: Pattern,
    servers: Vec<Endpoint>,
    pause: Option<Duration>,
    /// The digests of the scripts.
    limiter: String,
    take: String,
    started: Instant,
}

impl Round {
    /// Runs clients on this thread; returns the latencies of their turns.
    fn clients(self: &Arc<Round>, ids: &[usize]) -> BenchResult<Vec<Duration>> {
        let all = async {
            let mut clients: JoinSet<_> = ids.iter().map(|id| self.clone().client(*id)).collect();
            let mut latencies = Vec::new();
            while let Some(client) = clients.join_next().await {
                latencies.extend(client.map_err(|error| error.to_string())??);
            }
            Ok(latencies)
        };
        let ended = runtime()?.block_on(async { tokio::time::timeout(REPLY_TIMEOUT, all).await });
        ended.map_err(|_| "a command is not answered")?
    }

    async fn client(self: Arc<Round>, id: usize) -> BenchResult<Vec<Duration>> {
        let mut connection = Connection::open(self.servers[id % self.servers.len()]).await?;
        let (name, end) = (format!("client:{id}"), self.started + ROUND);
        let mut random = Random::new(unix_us() + id as u64);
        let (mut latencies, mut is_adding) = (Vec::new(), false);
        loop {
            if let Some(mean) = self.pause {
                // Exponentially distributed, so that a turn says nothing about the time of the next.
                let pause = mean.mul_f64(-(random.bits().max(1) as f64 / u64::MAX as f64).ln());
                std::thread::sleep(pause.min(end.saturating_duration_since(Instant::now())));
            }
            let started = Instant::now();
            if started >= end {
                break;
            }
            self.turn(&mut connection, &name, &mut random, is_adding).await?;
            latencies.push(started.elapsed());
            is_adding = !is_adding;
        }
        if is_adding && matches!(self.pattern, Pattern::Queue(_)) {
            // Leaves the queue as long as it was.
            self.turn(&mut connection, &name, &mut random, true).await?;
        }
        Ok(latencies)
    }

    async fn turn(
        &self,
        connection: &mut Connection,
        name: &str,
        random: &mut Random,
        is_adding: bool,
    ) -> BenchResult {
        let pattern = match self.pattern {
            Pattern::Mixed => *random.pick(&[Pattern::Set, Pattern::Limiter]),
            pattern => pattern,
        };
        let prefix = connection.prefix;
        let mut key = || random_key(prefix, random);
        match pattern {
            Pattern::Set | Pattern::Mixed => {
                connection.write(&["SET", &key(), VALUE], is_ok).await?
            }
            Pattern::Get => connection.read(&["GET", &key()]).await?,
            Pattern::Limiter => {
                let key = format!("limit:{}", random.index(KEYS));
                connection.write(&["EVALSHA", &self.limiter, "1", &key], is_positive).await?
            }
            Pattern::Watched => {
                connection.push(&["WATCH", name], "OK");
                connection.read(&["GET", name]).await?;
                connection.push(&["MULTI"], "OK");
                connection.push(&["SET", name, VALUE], "QUEUED");
                connection.write(&["EXEC"], |reply| item(reply, &[0]).is_some_and(is_ok)).await?
            }
            Pattern::Stream => {
                connection.write(&["XADD", EVENTS, "*", "data", VALUE], is_text).await?;
                let group = ["XREADGROUP", "GROUP", "workers", name, "COUNT", "1", "BLOCK", "0"];
                let read = [&group[..], &["STREAMS", EVENTS, ">"]].concat();
                let entries = connection.write(&read, |reply| entry_id(reply).is_some()).await?;
                let id = entry_id(&entries).expect("the reply was checked").text();
                connection.write(&["XACK", EVENTS, "workers", &id], is_positive).await?
            }
            Pattern::Pair(prefixes) => {
                connection.push(&["MULTI"], "OK");
                for prefix in prefixes {
                    connection.push(&["SET", &random_key(prefix, random), VALUE], "QUEUED");
                }
                connection.write(&["EXEC"], |reply| item(reply, &[1]).is_some_and(is_ok)).await?
            }
            Pattern::Enqueue(prefix) => {
                let job = format!("{prefix}job:{}", random.bits());
                connection.push(&["MULTI"], "OK");
                connection.push(&["HSET", &job, "data", VALUE], "QUEUED");
                connection.push(&["RPUSH", &format!("{prefix}queue"), &job], "QUEUED");
                connection
                    .write(&["EXEC"], |reply| item(reply, &[1]).is_some_and(is_positive))
                    .await?
            }
            Pattern::Mget(prefix) => {
                let keys = [(); KEYS_AT_ONCE].map(|()| random_key(prefix, random));
                let words: Vec<&str> =
                    ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
                connection.read(&words).await?
            }
            Pattern::Mset(prefix) => {
                let keys = [(); KEYS_AT_ONCE].map(|()| random_key(prefix, random));
                let words: Vec<&str> =
                    ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key, VALUE])).collect();
                connection.write(&words, is_ok).await?
            }
            Pattern::Queue(_) if is_adding => {
                let due = unix_us().to_string();
                let job = format!("job:{due}:{name}");
                connection.write(&["ZADD", JOBS, &due, &job], is_positive).await?
            }
            Pattern::Queue(_) => {
                connection.write(&["EVALSHA", &self.take, "2", JOBS, TAKEN, name], is_text).await?
            }
        };
        Ok(())
    }
}

/// A RESP connection that checks replies by their shape, since their content depends on the other clients.
struct Connection {
    stream: TcpStream,
    appends_wait: bool,
    prefix: &'static str,
    requests: Vec<u8>,
    /// The replies that the pushed commands have to get.
    statuses: Vec<&'static str>,
    unread: Vec<u8>,
}

impl Connection {
    async fn open(
        Endpoint { port, appends_wait, password, prefix }: Endpoint,
    ) -> BenchResult<Connection> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await;
        let stream = stream.map_err(|error| format!("port {port}: {error}"))?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let (requests, statuses, unread) = (Vec::new(), Vec::new(), Vec::with_capacity(1024));
        let mut connection =
            Connection { stream, appends_wait, prefix, requests, statuses, unread };
        if let Some(password) = password {
            connection.read(&["AUTH", password]).await?;
        }
        Ok(connection)
    }

    /// Adds a command to the pipeline of the next one.
    fn push(&mut self, command: &[&str], status: &'static str) {
        resp::request(command, &mut self.requests);
        self.statuses.push(status);
    }

    async fn read(&mut self, command: &[&str]) -> BenchResult<Value> {
        resp::request(command, &mut self.requests);
        self.send(|reply| !reply.is_error()).await
    }

    async fn write(&mut self, command: &[&str], check: fn(&Value) -> bool) -> BenchResult<Value> {
        resp::request(command, &mut self.requests);
        if !self.appends_wait {
            return self.send(check).await;
        }
        self.requests.extend_from_slice(b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n");
        let reply = self.send(check).await?;
        self.reply(is_positive).await?;
        Ok(reply)
    }

    /// Sends the requests, and returns the first reply after those to the pushed commands.
    async fn send(&mut self, check: fn(&Value) -> bool) -> BenchResult<Value> {
        let sent = self.stream.write_all(&self.requests).await;
        sent.map_err(|error| format!("sending commands: {error}"))?;
        self.requests.clear();
        for status in std::mem::take(&mut self.statuses) {
            self.reply(|reply| matches!(reply, Value::Status(text) if text == status)).await?;
        }
        self.reply(check).await
    }

    async fn reply(&mut self, check: impl Fn(&Value) -> bool) -> BenchResult<Value> {
        loop {
            if let Some((reply, length)) = resp::decode(&self.unread) {
                self.unread.drain(..length);
                return if check(&reply) { Ok(reply) } else { Err(format!("wrong reply {reply}")) };
            }
            let read = self.stream.read_buf(&mut self.unread).await;
            if read.map_err(|error| format!("waiting for a reply: {error}"))? == 0 {
                return Err("the server closed a connection".to_owned());
            }
        }
    }
}

fn random_key(prefix: &str, random: &mut Random) -> String {
    format!("{prefix}key:{}", random.index(KEYS))
}

fn is_ok(reply: &Value) -> bool {
    matches!(reply, Value::Status(text) if text == "OK")
}

fn is_positive(reply: &Value) -> bool {
    matches!(reply, Value::Integer(1..))
}

fn is_text(reply: &Value) -> bool {
    matches!(reply, Value::Bulk(_))
}

/// The id of the first entry of the first stream in a reply of XREADGROUP.
fn entry_id(reply: &Value) -> Option<&Value> {
    item(reply, &[0, 1, 0, 0]).filter(|id| is_text(id))
}

/// The item at this path in nested arrays.
fn item<'a>(reply: &'a Value, path: &[usize]) -> Option<&'a Value> {
    path.iter().try_fold(reply, |value, index| match value {
        Value::Array(items) => items.get(*index),
        _ => None,
    })
}

fn unix_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64)
}
