//! PUBLISH at one of three machines, to subscribers at the other two, beside one Redis that has all clients.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::PASSWORD;
use compat_tests::redis::Redis;
use compat_tests::resp;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::case::{BenchResult, Case, Measure, Sample, is_wanted};
use crate::connections::{call_each, connect, exchange, receive};
use crate::cpu_time::CpuTime;
use crate::load::runtime;

const MESSAGE_BYTES: usize = 64;
/// Far longer than a round.
const ROUND_LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
struct Load {
    subscribers: usize,
    publishers: usize,
    pipeline: usize,
    /// Of each publisher, in a round of about two seconds.
    turns: usize,
}

/// Each with its goal.
const LOADS: [(Load, Option<f64>); 5] = [
    (Load { subscribers: 1, publishers: 50, pipeline: 1, turns: 2_000 }, Some(0.6)),
    (Load { subscribers: 100, publishers: 50, pipeline: 1, turns: 400 }, Some(1.0)),
    (Load { subscribers: 1, publishers: 1, pipeline: 100, turns: 5_000 }, Some(0.6)),
    (Load { subscribers: 100, publishers: 1, pipeline: 100, turns: 400 }, Some(1.0)),
    (Load { subscribers: 1, publishers: 1, pipeline: 1, turns: 10_000 }, None),
];

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let (runtime, redis, mut cases) = (runtime()?, Redis::start_newer(&[]), Vec::new());
    let mut admin = Client::connect(redis.port).map_err(|error| error.to_string())?;
    admin.call(&["CONFIG", "SET", "requirepass", PASSWORD]);
    for shards in [1, 3, 16] {
        let fleet = Fleet::start(3, shards, AS_DEPLOYED);
        let sides = [(fleet.ports(), fleet.ids()), (vec![redis.port; 3], vec![redis.process.id()])];
        for (load @ Load { subscribers, publishers, pipeline, .. }, goal) in LOADS {
            let name = format!("{shards} shards, to {subscribers}, c={publishers} P={pipeline}");
            let goals = Vec::from_iter(goal.map(|goal| (Measure::PerSecond, goal)));
            if is_wanted(&name) {
                cases.push(Case::measure(name, ["ringfort", "redis"], &goals, rounds, |side| {
                    let round = async {
                        timeout(ROUND_LIMIT, load.run(&sides[side].0, &sides[side].1)).await
                    };
                    runtime.block_on(round).map_err(|_| "messages are missing")?
                })?);
            }
        }
    }
    Ok(cases)
}

async fn log_in(port: u16, count: usize) -> BenchResult<Vec<TcpStream>> {
    let mut streams = connect(port, count).await?;
    streams.iter().try_for_each(|it| it.set_nodelay(true)).map_err(|error| error.to_string())?;
    call_each(&mut streams, &["AUTH", PASSWORD], b"+OK\r\n").await?;
    Ok(streams)
}

impl Load {
    /// Ends when every subscriber has every message.
    async fn run(self, ports: &[u16], processes: &[u32]) -> BenchResult<Sample> {
        // A channel for each round, since the subscribers of the last one may still count.
        static ROUNDS: AtomicU32 = AtomicU32::new(0);
        let channel = format!("{:08}", ROUNDS.fetch_add(1, Ordering::Relaxed));
        let mut subscribers = log_in(ports[1], self.subscribers.div_ceil(2)).await?;
        subscribers.extend(log_in(ports[2], self.subscribers / 2).await?);
        let subscribed = format!("*3\r\n$9\r\nsubscribe\r\n$8\r\n{channel}\r\n:1\r\n");
        call_each(&mut subscribers, &["SUBSCRIBE", &channel], subscribed.as_bytes()).await?;
        let publishers = log_in(ports[0], self.publishers).await?;

        let [request, delivered] = ["PUBLISH", "message"].map(|word| {
            let mut bytes = Vec::new();
            resp::request(&[word, &channel, &"m".repeat(MESSAGE_BYTES)], &mut bytes);
            bytes
        });
        let messages = self.publishers * self.pipeline * self.turns;
        let (cpu_time, started, mut tasks) =
            (CpuTime::start(processes)?, Instant::now(), JoinSet::new());
        for stream in subscribers {
            tasks.spawn(receive(stream, delivered.len() * messages));
        }
        for mut stream in publishers {
            let requests = request.repeat(self.pipeline);
            let counts = format!(":{}\r\n", self.subscribers).repeat(self.pipeline);
            tasks.spawn(async move {
                for _ in 0..self.turns {
                    exchange(&mut stream, &requests, counts.as_bytes()).await?;
                }
                Ok(())
            });
        }
        while let Some(task) = tasks.join_next().await {
            task.map_err(|error| error.to_string())??;
        }
        let mut sample = Sample::from(cpu_time.stop(messages as u64)?);
        sample.insert(Measure::PerSecond, messages as f64 / started.elapsed().as_secs_f64());
        Ok(sample)
    }
}
