//! One client that writes while many more threads want to run than there are processors.
//!
//! A cluster whose replicas are not scheduled in time must not take that for its leader's death.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use compat_tests::etcd::Etcd;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::load::{REPLY_TIMEOUT, runtime};
use crate::replicas::Replicas;
use crate::target::{Connection, Request, Target};

const MEMBERS: u16 = 3;
/// Threads that never wait.
const BUSY: [usize; 2] = [30, 60];
/// Long enough for dozens of election timeouts.
const ROUND: Duration = Duration::from_secs(20);
/// Between attempts to find a leader.
const RETRY_DELAY: Duration = Duration::from_millis(50);

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut ours = Replicas::start(1, MEMBERS)?;
    let mut theirs = Etcd::start(MEMBERS);
    let runtime = runtime()?;
    let cases = BUSY.map(|threads| {
        let name = format!("SET c=1 P=1, {threads} busy threads");
        Case::measure(name, ["ringfort", "etcd"], &[], rounds, |side| {
            beside(threads, || match side {
                0 => write(&runtime, || Target::Node(ours.leader())),
                _ => write(&runtime, || Target::Etcd(theirs.leader(&runtime))),
            })
        })
    });
    cases.into_iter().collect()
}

/// Runs `work` beside this many threads that never wait.
fn beside<T>(threads: usize, work: impl FnOnce() -> T) -> T {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let result = work();
        is_over.store(true, Ordering::Relaxed);
        result
    })
}

/// Writes for a round, at whichever member leads. A failed write costs the time until the next one succeeds.
fn write(
    runtime: &tokio::runtime::Runtime,
    mut leader: impl FnMut() -> Target,
) -> BenchResult<Sample> {
    let begun = Instant::now();
    let (mut connection, mut last, mut pause, mut writes) = (None, begun, Duration::ZERO, 0_u32);
    while begun.elapsed() < ROUND {
        let Some(client) = &mut connection else {
            let connected: BenchResult<Vec<Connection>> = runtime.block_on(leader().connect(1));
            connection = connected.ok().and_then(|mut clients| clients.pop());
            std::thread::sleep(RETRY_DELAY);
            continue;
        };
        let request = Request { key: "busy".to_owned(), writes: true, value_bytes: 64 };
        let asked = async { tokio::time::timeout(REPLY_TIMEOUT, client.ask(&[request])).await };
        if matches!(runtime.block_on(asked), Ok(Ok(()))) {
            writes += 1;
            pause = pause.max(last.elapsed());
            last = Instant::now();
        } else {
            connection = None;
        }
    }
    let pause = pause.max(last.elapsed());
    Ok(Sample::from([
        (Measure::PerSecond, f64::from(writes) / begun.elapsed().as_secs_f64()),
        (Measure::PauseMs, pause.as_secs_f64() * 1000.0),
    ]))
}
