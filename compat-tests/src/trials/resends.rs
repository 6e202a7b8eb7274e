//! Finds increments that were executed twice because a client resent them, while leaders are killed and
//! frozen.
//!
//! Every INCR has a key of its own, so a value of 2 identifies one that was executed twice. That may happen
//! only to commands in flight when a leader fails: a quorum may have committed them without a reply to the
//! client, and the server cannot distinguish a resent command from a new one. A command that is sent to a
//! frozen leader, and that its client has given up on when that leader resumes, must be executed only once.
//!
//! The same clients also increment keys under tokens (ONCE). None of these may be executed twice.

use std::fmt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::process::Signal;
use tempfile::TempDir;

use super::REPLICAS;
use crate::clients::programs::{CLIENTS, Deployment};
use crate::cluster::Cluster;
use crate::process::Process;
use crate::resp::Value;
use crate::wait;

/// Clients that resend commands automatically, or may do so, for every language that has such clients.
pub const COUNTING: [&str; 5] = ["redis-py", "ioredis", "Jedis", "go-redis", "Lettuce"];
/// Those with an example for tokens.
const WITH_TOKENS: [&str; 4] = ["redis-py", "ioredis", "Jedis", "go-redis"];
/// Most of these clients wait 5 s for a reply, and go on sending to a frozen leader for a second or more on a busy
/// machine. Their timeouts must have passed when it resumes: it rightly executes a command whose client still waits,
/// and that client may give up just before the reply.
const FREEZE_TIME: Duration = Duration::from_secs(8);
/// Increments that each client has acknowledged before the first fault, and between two faults.
const INCREMENTS_BETWEEN: usize = 100;
/// Time for clients to continue: an election, the clients' own delays, and a busy machine.
const CLIENTS_LIMIT: Duration = Duration::from_secs(90);
/// Maximum age of a command that still counts as in flight when a leader fails.
const IN_FLIGHT_MS_MAX: u64 = 1_000;
/// Violations in an assertion's message.
const SHOWN_MAX: usize = 20;

/// The jobs of the clients' programs: INCR as it is, and under a token.
const COUNT: &str = "count";
const TOKENS: &str = "tokens";

/// A fault of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaderFault {
    Kill,
    Freeze,
}

/// A fault that was injected, with its time by the machine's clock.
#[derive(Clone, Copy, Debug)]
struct InjectedFault {
    fault: LeaderFault,
    /// From this time on, the leader executes nothing.
    at_ms: u64,
}

/// An INCR that a client reported.
#[derive(Clone, Copy, Debug)]
struct Increment {
    number: u64,
    sent_ms: u64,
    /// If false, the outcome is unknown, since the client may have sent it more than once.
    is_acknowledged: bool,
}

/// The outcomes of a client's increments.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    acknowledged: usize,
    unknown: usize,
    /// Executed twice, and in flight when a leader was killed or frozen.
    twice_at_kill: usize,
    twice_at_freeze: usize,
    /// Maximum time between sending one of these and the fault.
    in_flight_ms_max: u64,
    /// Violations: executed twice at another time, or acknowledged and lost.
    violations: Vec<String>,
}

/// Kills and freezes leaders alternately, `rounds` times each or until `time` has passed. Panics if an
/// increment was lost, or executed twice without being in flight at a fault. Returns a table.
pub fn run(clients: &[&str], shards: usize, rounds: u64, time: Duration) -> String {
    let started = Instant::now();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut cluster = Cluster::start(shards, REPLICAS, &[]);
    let with_tokens = clients.iter().filter(|name| WITH_TOKENS.contains(name));
    let jobs =
        clients.iter().map(|name| (name, COUNT)).chain(with_tokens.map(|name| (name, TOKENS)));
    let mut counters: Vec<Counter> =
        jobs.filter_map(|(name, job)| Counter::start(name, job, &cluster, &dir)).collect();
    assert!(
        !counters.is_empty(),
        "none of these clients is installed: cargo xtask install clients"
    );
    counters.iter_mut().for_each(Counter::wait_for_more);
    let mut faults = Vec::new();
    for round in 0..rounds {
        for fault in [LeaderFault::Kill, LeaderFault::Freeze] {
            let shard = round as usize % shards;
            faults.push(fault.inject(&mut cluster, shard));
            cluster.wait_until_ready();
            counters.iter_mut().for_each(Counter::wait_for_more);
        }
        if started.elapsed() >= time {
            break;
        }
    }
    counters.iter_mut().for_each(Counter::stop);
    // Afterwards, the nodes have executed all commands that they received.
    cluster.wait_until_replicas_agree();
    let mut client = cluster.cluster_client();
    let tallies = counters.iter().map(|counter| {
        let values = client.get_all(&counter.keys());
        let name = format!("{}, {}", counter.client, counter.job);
        (name, check(&counter.increments, &values, &faults, counter.job == TOKENS))
    });
    let tallies: Vec<(String, Tally)> = tallies.collect();
    let mut table = format!("{} kills, {0} freezes of {FREEZE_TIME:.0?}", faults.len() / 2);
    for (client, tally) in &tallies {
        table.push_str(&format!("\n  {client}: {tally}"));
    }
    let violations = tallies.iter().flat_map(|(client, tally)| {
        tally
            .violations
            .iter()
            .take(SHOWN_MAX)
            .map(move |violations| format!("{client}: {violations}"))
    });
    let violations: Vec<String> = violations.collect();
    assert!(violations.is_empty(), "{table}\n{}", violations.join("\n"));
    table
}

impl LeaderFault {
    fn inject(self, cluster: &mut Cluster, shard: usize) -> InjectedFault {
        let leader = cluster.leader(shard);
        match self {
            LeaderFault::Kill => {
                cluster.kill_node(leader);
                let at_ms = now_ms();
                cluster.successor(leader);
                cluster.start_node(leader);
                InjectedFault { fault: self, at_ms }
            }
            LeaderFault::Freeze => {
                let node = cluster.nodes[leader].process.as_ref().expect("a leader runs");
                node.signal(Signal::STOP);
                wait::until_true("a process to be stopped", CLIENTS_LIMIT, || node.is_stopped());
                let at_ms = now_ms();
                std::thread::sleep(FREEZE_TIME);
                node.signal(Signal::CONT);
                InjectedFault { fault: self, at_ms }
            }
        }
    }
}

/// A running client program.
struct Counter {
    client: &'static str,
    job: &'static str,
    prefix: String,
    process: Process,
    /// Bytes of its output that were parsed.
    read: u64,
    increments: Vec<Increment>,
}

impl Counter {
    /// Starts the program; `None` if it is not installed.
    fn start(name: &str, job: &'static str, cluster: &Cluster, dir: &TempDir) -> Option<Counter> {
        let client = CLIENTS.iter().find(|client| client.name == name).expect("a client's name");
        let protocol = client.protocols.last().copied().unwrap_or_default();
        let prefix = format!("{name}-{job}");
        let port = cluster.nodes[0].port;
        let Some(mut command) = client.command(Deployment::Cluster, port, protocol, job, &prefix)
        else {
            println!("NOT RUN: {name}, which is not installed");
            return None;
        };
        let process = Process::start(&prefix, &mut command, dir.path());
        Some(Counter { client: client.name, job, prefix, process, read: 0, increments: Vec::new() })
    }

    fn wait_for_more(&mut self) {
        self.read();
        let seen = self.increments.len();
        let what = format!("{} to continue counting", self.client);
        wait::until_true(&what, CLIENTS_LIMIT, || {
            self.process.expect_running();
            self.read();
            let new = self.increments[seen..].iter();
            new.filter(|increment| increment.is_acknowledged).count() >= INCREMENTS_BETWEEN
        });
    }

    fn stop(&mut self) {
        self.process.kill();
        self.read();
    }

    /// Parses its new output.
    fn read(&mut self) {
        let bytes = self.process.log_from(self.read);
        // The last line may be incomplete.
        let whole = bytes.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        self.read += whole as u64;
        let text = String::from_utf8_lossy(&bytes[..whole]);
        self.increments.extend(text.lines().filter_map(Increment::parse));
    }

    fn keys(&self) -> Vec<String> {
        let key = |increment: &Increment| format!("{}:{}", self.prefix, increment.number);
        self.increments.iter().map(key).collect()
    }
}

impl Increment {
    /// Parses a line `NUMBER SENT: OUTCOME`; returns `None` for others, which client libraries print.
    fn parse(line: &str) -> Option<Increment> {
        let (name, outcome) = line.split_once(": ")?;
        let (number, sent_ms) = name.split_once(' ')?;
        Some(Increment {
            number: number.parse().ok()?,
            sent_ms: sent_ms.parse().ok()?,
            is_acknowledged: outcome == "ok",
        })
    }
}

/// Checks the final values of the keys against the client's reports. With `has_tokens`, no increment may be executed
/// twice at any time.
fn check(
    increments: &[Increment],
    values: &[Value],
    faults: &[InjectedFault],
    has_tokens: bool,
) -> Tally {
    let mut tally = Tally::default();
    for (increment, value) in increments.iter().zip(values) {
        let Increment { number, sent_ms, is_acknowledged } = *increment;
        *if is_acknowledged { &mut tally.acknowledged } else { &mut tally.unknown } += 1;
        let count = if *value == Value::Null { "0".to_owned() } else { value.text() };
        let in_flight_ms = |injected: &InjectedFault| injected.at_ms.checked_sub(sent_ms);
        let in_flight_at = faults.iter().find(|injected| {
            in_flight_ms(injected).is_some_and(|before| before <= IN_FLIGHT_MS_MAX)
        });
        if let Some(in_flight_ms) = in_flight_at.and_then(in_flight_ms).filter(|_| count == "2") {
            tally.in_flight_ms_max = tally.in_flight_ms_max.max(in_flight_ms);
        }
        match (count.as_str(), in_flight_at.map(|injected| injected.fault)) {
            ("1", _) => {}
            ("0", _) if !is_acknowledged => {}
            ("0", _) => tally.violations.push(format!("{number} was acknowledged and is lost")),
            ("2", Some(LeaderFault::Kill)) if !has_tokens => tally.twice_at_kill += 1,
            ("2", Some(LeaderFault::Freeze)) if !has_tokens => tally.twice_at_freeze += 1,
            _ => tally
                .violations
                .push(format!("{number}, {}, counts {count}", when(sent_ms, faults))),
        }
    }
    tally
}

/// Describes a time relative to the faults.
fn when(sent_ms: u64, faults: &[InjectedFault]) -> String {
    match faults.iter().rfind(|injected| injected.at_ms < sent_ms) {
        Some(InjectedFault { fault, at_ms }) => {
            format!("sent {} ms after a {fault:?}", sent_ms - at_ms)
        }
        None => "sent before any fault".to_owned(),
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970");
    u64::try_from(since.as_millis()).expect("it overflows in millions of years")
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { acknowledged, unknown, twice_at_kill, twice_at_freeze, .. } = self;
        write!(f, "{acknowledged} acknowledged, {unknown} without a reply; executed twice: ")?;
        write!(f, "{twice_at_kill} in flight at a kill, {twice_at_freeze} at a freeze, ")?;
        write!(
            f,
            "sent at most {} ms before; {} violations",
            self.in_flight_ms_max,
            self.violations.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(sent_ms: u64, is_acknowledged: bool, value: &str) -> Tally {
        let increment = Increment { number: 7, sent_ms, is_acknowledged };
        let faults = [
            InjectedFault { fault: LeaderFault::Kill, at_ms: 5_000 },
            InjectedFault { fault: LeaderFault::Freeze, at_ms: 9_000 },
        ];
        check(&[increment], &[Value::Bulk(value.into())], &faults, false)
    }

    #[test]
    fn an_increment_with_a_token_is_never_executed_twice() {
        let increment = Increment { number: 7, sent_ms: 4_990, is_acknowledged: true };
        let faults = [InjectedFault { fault: LeaderFault::Kill, at_ms: 5_000 }];
        let tally = check(&[increment], &[Value::Bulk("2".into())], &faults, true);
        assert_eq!(tally.violations.len(), 1);
    }

    #[test]
    fn only_an_increment_in_flight_at_a_fault_may_be_executed_twice() {
        assert_eq!(checked(4_990, true, "2").twice_at_kill, 1);
        assert_eq!(checked(8_990, false, "2").twice_at_freeze, 1);
        assert_eq!(
            checked(9_100, true, "2").violations,
            ["7, sent 100 ms after a Freeze, counts 2"]
        );
        assert_eq!(checked(1_000, true, "2").violations, ["7, sent before any fault, counts 2"]);
        assert_eq!(
            checked(4_990, true, "3").violations.len(),
            1,
            "the reply to the second execution ends the resending"
        );
    }

    #[test]
    fn only_an_unacknowledged_increment_may_be_missing() {
        assert_eq!(checked(4_990, true, "0").violations, ["7 was acknowledged and is lost"]);
        assert_eq!(checked(4_990, false, "0").violations.len(), 0);
        assert_eq!(checked(4_990, false, "1").violations.len(), 0);
    }

    #[test]
    fn other_lines_of_a_clients_output_are_ignored() {
        let read = Increment::parse("12 1765: ok").expect("an increment");
        assert_eq!((read.number, read.sent_ms, read.is_acknowledged), (12, 1765, true));
        assert!(!Increment::parse("12 1765: Error: x").expect("an increment").is_acknowledged);
        assert!(Increment::parse("INFO: Reconnected to 127.0.0.1").is_none());
    }
}
