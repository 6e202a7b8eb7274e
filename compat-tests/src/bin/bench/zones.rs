//! Three replicas with a delay between them: the latency of independent clients, beside that of one client alone.
//!
//! One client waits for one round trip to a follower, which is the least possible. Many wait longer if their writes
//! queue behind a batch that is in flight.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddrV4, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use compat_tests::cluster::{Cluster, Site};
use compat_tests::ports;

use crate::case::{BenchResult, Case, Measure, is_wanted};
use crate::patterns::{Endpoint, Pattern};
use crate::replicas::with_stable_leader;

/// Each way. The zones of a cloud's region are about that far apart at most.
const DELAY: Duration = Duration::from_millis(2);
/// Clients and their mean pause. A hundred take 2,000 turns a second, far fewer than the cores can serve.
const SIDES: [(usize, Duration); 2] =
    [(100, Duration::from_millis(50)), (1, Duration::from_millis(5))];
const PATTERNS: [Pattern; 5] =
    [Pattern::Set, Pattern::Limiter, Pattern::Mixed, Pattern::Watched, Pattern::Queue(1_000)];
const GOALS: [(Measure, f64); 1] = [(Measure::P50Ms, 1.25)];

/// The distance of a node's port for peers from its client port.
const PEERS: u16 = 10_000;
/// Reads that a connection delays at once in one direction: more than a thread can do during the delay.
const IN_FLIGHT_MAX: usize = 4096;

pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    // A proxy takes each node's usual port for peers, and the node listens on another one.
    let first = ports::free_block(3);
    let behind = [(); 3].map(|()| ports::address(ports::free(), 0));
    for (port, node) in (first..).zip(behind) {
        start_proxy(ports::address(port, PEERS), node)?;
    }
    let cluster = Cluster::start_at(first, 1, 3, &[], |node| {
        let script = format!(r#"exec "$0" "$@" --peer-listen {}"#, behind[node]);
        Site { through: vec!["sh".into(), "-c".into(), script], ..Site::default() }
    });
    let leader = || cluster.nodes[cluster.leader(0)].port;
    let at = |port| Endpoint::at(port);
    let mut cases = Vec::new();
    for pattern in PATTERNS {
        let name = format!("Three zones, median latency in ms: {}", pattern.name());
        if !is_wanted(&name) {
            continue;
        }
        pattern.prepare(at(leader()))?;
        cases.push(Case::measure(name, ["100 clients", "one client"], &GOALS, rounds, |side| {
            let (clients, pause) = SIDES[side];
            let load = |port| pattern.run(at(port), clients, Some(pause), &[]);
            let mut sample = with_stable_leader(leader, load)?;
            // The pauses decide the throughput.
            sample.retain(|measure, _| matches!(measure, Measure::P50Ms | Measure::P99Ms));
            Ok(sample)
        })?);
    }
    Ok(cases)
}

/// Forwards connections with the delay, until the program ends. Uses threads, since tokio's timers have steps of a
/// millisecond.
fn start_proxy(from: SocketAddrV4, to: SocketAddrV4) -> BenchResult {
    let listener = TcpListener::bind(from).map_err(|error| format!("{from}: {error}"))?;
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            // This fails while the node is starting, and its peer tries again.
            let _ = TcpStream::connect(to).and_then(|far| {
                delay(near.try_clone()?, far.try_clone()?)?;
                delay(far, near)
            });
        }
    });
    Ok(())
}

/// Copies one direction. One thread notes when bytes arrive, while the other waits for earlier ones to be due.
fn delay(mut from: TcpStream, mut to: TcpStream) -> std::io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_flight) = mpsc::sync_channel(IN_FLIGHT_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + DELAY, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        let _ = in_flight.iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
