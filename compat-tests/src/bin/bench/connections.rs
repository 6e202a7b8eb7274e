//! Many connections at once: idle, active, subscribed to a channel, and slow readers.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::resp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::cpu_time::CpuTime;
use crate::keys;
use crate::load::runtime;
use crate::memory::grown;
use crate::redis_benchmark::Load;
use crate::server::{Server, ServerOptions};

const IDLE: usize = 10_000;
const ACTIVE: usize = 1_000;
/// Commands of the active clients in a round, which take some seconds.
const REQUESTS: u64 = 100_000;

const SUBSCRIBERS: usize = 1_000;
const MESSAGES: usize = 300;
const MESSAGE_BYTES: usize = 64;

const SLOW_READERS: usize = 1_000;
/// Each requests a megabyte and reads nothing: more than socket buffers hold.
const SLOW_REQUESTS: usize = 64;
const SLOW_VALUE_BYTES: usize = 16 * 1024;
/// Time for a server to process the requests of clients that do not read.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Longer than any step takes, even on a busy machine.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// No fsync, and a limit on clients that is high enough.
const MANY_CLIENTS: ServerOptions =
    ServerOptions { ours: &["fsync=no", "maxclients=12000"], theirs: &["--maxclients", "12000"] };

/// Starts a new server for every round of every case, since memory of closed connections is not freed at once.
pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let runtime = runtime()?;
    let mut cases = Vec::new();
    let mut measure =
        |name: &str, goals: &[(Measure, f64)], load: &dyn Fn(&Server) -> BenchResult<Sample>| {
            let name = name.to_owned();
            let case = Case::measure(name, ["ringfort", "redis"], goals, rounds, |side| {
                load(&Server::start(side, MANY_CLIENTS))
            })?;
            cases.push(case);
            BenchResult::Ok(())
        };
    let memory = [(Measure::BytesPerConnection, 1.0)];
    measure("10,000 idle", &memory, &|server| runtime.block_on(idle(server)))?;
    for command in ["GET", "SET"] {
        measure(&format!("1,000 active, {command}"), &[(Measure::PerSecond, 1.0)], &|server| {
            let load = Load::new(command, ACTIVE, 1, REQUESTS);
            keys::fill(server.port(), load.range, load.value_bytes)?;
            server.measure(&load)
        })?;
    }
    let deliveries = [(Measure::ServerUs, 1.0)];
    measure("1,000 subscribers", &deliveries, &|server| runtime.block_on(subscribers(server)))?;
    measure("1,000 slow readers", &memory, &|server| runtime.block_on(slow_readers(server)))?;
    Ok(cases)
}

pub(crate) async fn connect(port: u16, count: usize) -> BenchResult<Vec<TcpStream>> {
    let mut streams = Vec::with_capacity(count);
    for _ in 0..count {
        let stream = TcpStream::connect(("127.0.0.1", port)).await;
        streams.push(stream.map_err(|error| format!("client {}: {error}", streams.len()))?);
    }
    Ok(streams)
}

/// Sends a command on each connection and waits for its reply.
pub(crate) async fn call_each(
    streams: &mut [TcpStream],
    args: &[&str],
    wanted: &[u8],
) -> BenchResult {
    let mut request = Vec::new();
    resp::request(args, &mut request);
    for stream in streams {
        let answered = timeout(REPLY_TIMEOUT, exchange(stream, &request, wanted)).await;
        answered
            .unwrap_or_else(|_| Err("late".into()))
            .map_err(|why| format!("{args:?}: {why}"))?;
    }
    Ok(())
}

/// Sends requests, and checks their replies.
pub(crate) async fn exchange(
    stream: &mut TcpStream,
    requests: &[u8],
    wanted: &[u8],
) -> BenchResult {
    let mut replies = vec![0; wanted.len()];
    stream.write_all(requests).await.map_err(|error| error.to_string())?;
    stream.read_exact(&mut replies).await.map_err(|error| error.to_string())?;
    if replies == wanted { Ok(()) } else { Err(replies.escape_ascii().to_string()) }
}

/// Reads so many bytes of messages.
pub(crate) async fn receive(mut stream: TcpStream, mut wanted: usize) -> BenchResult {
    let mut buffer = vec![0; 64 * 1024];
    while wanted > 0 {
        match stream.read(&mut buffer).await {
            Ok(bytes @ 1..) => wanted = wanted.checked_sub(bytes).ok_or("too many messages")?,
            _ => return Err("a subscriber was closed".to_owned()),
        }
    }
    Ok(())
}

async fn idle(server: &Server) -> BenchResult<Sample> {
    let before = server.process().resident_bytes();
    let mut streams = connect(server.port(), IDLE).await?;
    call_each(&mut streams, &["PING"], b"+PONG\r\n").await?;
    Ok(Sample::from([(Measure::BytesPerConnection, grown(server.process(), before) / IDLE as f64)]))
}

/// Publishes messages to all subscribers; each delivery counts as a command.
async fn subscribers(server: &Server) -> BenchResult<Sample> {
    let mut streams = connect(server.port(), SUBSCRIBERS).await?;
    let subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n";
    call_each(&mut streams, &["SUBSCRIBE", "news"], subscribed).await?;
    let message = "m".repeat(MESSAGE_BYTES);
    let mut delivered = Vec::new();
    resp::request(&["message", "news", &message], &mut delivered);
    let (cpu_time, started) =
        (CpuTime::start(&[server.process().id()])?, tokio::time::Instant::now());
    let mut readers = JoinSet::new();
    for stream in streams {
        readers.spawn(receive(stream, delivered.len() * MESSAGES));
    }
    let mut publisher = connect(server.port(), 1).await?;
    let receivers = format!(":{SUBSCRIBERS}\r\n");
    for _ in 0..MESSAGES {
        call_each(&mut publisher, &["PUBLISH", "news", &message], receivers.as_bytes()).await?;
    }
    while let Some(reader) =
        timeout(REPLY_TIMEOUT, readers.join_next()).await.map_err(|_| "messages are missing")?
    {
        reader.map_err(|error| error.to_string())??;
    }
    let deliveries = (SUBSCRIBERS * MESSAGES) as u64;
    let mut sample = Sample::from(cpu_time.stop(deliveries)?);
    sample.insert(Measure::PerSecond, deliveries as f64 / started.elapsed().as_secs_f64());
    Ok(sample)
}

async fn slow_readers(server: &Server) -> BenchResult<Sample> {
    let mut client = Client::connect(server.port()).map_err(|error| error.to_string())?;
    client.call(&["SET", "k", &"v".repeat(SLOW_VALUE_BYTES)]);
    let before = server.process().resident_bytes();
    let mut streams = connect(server.port(), SLOW_READERS).await?;
    let mut requests = Vec::new();
    (0..SLOW_REQUESTS).for_each(|_| resp::request(&["GET", "k"], &mut requests));
    for stream in &mut streams {
        stream.write_all(&requests).await.map_err(|error| error.to_string())?;
    }
    tokio::time::sleep(SETTLE_TIME).await;
    let grown = grown(server.process(), before) / SLOW_READERS as f64;
    if client.call(&["PING"]).to_string() != "+PONG" {
        return Err("slow readers keep other clients from being served".into());
    }
    Ok(Sample::from([(Measure::BytesPerConnection, grown)]))
}
