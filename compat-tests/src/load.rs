//! Clients that record every reply, so that a cluster's guarantees can be checked afterwards.
//!
//! Most writes have a key and value of their own, which reveals lost writes. Writes with an unknown outcome
//! are recorded separately, as they may be present or not. A write that was refused as not executed must not
//! be present. Counters reveal increments that were executed twice. Registers that all clients read and write
//! reveal stale reads. At least half of the clients use replicas that do not lead, and for each node there is
//! one more client that only reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::cluster_client::{ClusterClient, Outcome, slot};
use crate::reader::Reader;
use crate::register::{self, Access, Operation, Registers};
use crate::resp::Value;

/// Longer than a node waits for the reply to a forwarded command, which is 5 s.
const REPLY_LIMIT: Duration = Duration::from_secs(8);
/// Pause before a retry: short compared with the measured gaps.
const PAUSE: Duration = Duration::from_millis(5);
/// The commands that each client repeats.
const PLAN: [Step; 10] = {
    use Step::{Increment, Read, Set, Write};
    [Set, Write, Read, Set, Read, Increment, Set, Write, Read, Set]
};
/// Time to live of every other key, in seconds: longer than any test, even if clocks jump.
const TTL_SECONDS: &[u8] = b"100000";
/// Violations in an assertion's message.
const SHOWN_MAX: usize = 20;
/// Acknowledged writes without which a test proves nothing.
const WRITES_MIN: usize = 100;

#[derive(Clone, Copy)]
enum Step {
    /// Writes a new key, which no other client writes.
    Set,
    Increment,
    /// Reads a register.
    Read,
    /// Writes a register.
    Write,
}

/// Running clients.
pub struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<Record>>,
}

/// The replies that clients received.
#[derive(Default)]
pub struct Record {
    /// Keys and values of acknowledged writes.
    pub acknowledged: BTreeMap<String, String>,
    /// Keys and values of writes with an unknown outcome.
    pub unknown: BTreeMap<String, String>,
    /// Keys of writes that were certainly not executed, and why.
    pub refused: BTreeMap<String, String>,
    /// Every failed command with its error.
    pub failed: Vec<String>,
    /// Counters, with the numbers of acknowledged and unknown increments.
    pub counters: BTreeMap<String, (i64, i64)>,
    /// The operations on each register, without those that were certainly not executed.
    pub registers: BTreeMap<String, Vec<Operation>>,
    /// Slots and times of successful commands.
    pub successes: Vec<(u16, Instant)>,
}

impl Load {
    /// Starts `clients` clients. Each uses the hash tags in turn, and sends a command as soon as the last one
    /// is answered. `name` distinguishes the keys of several loads. One more client for each port only reads.
    pub fn start(name: &str, ports: &[u16], clients: usize, tags: &[String]) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let registers = Arc::new(Registers::default());
        let prefixes: Vec<String> = tags.iter().map(|tag| format!("{{{tag}}}:{name}")).collect();
        let writers = (0..clients).map(|number| {
            let writer = Writer {
                load: name.to_owned(),
                number,
                prefixes: prefixes.clone(),
                client: ClusterClient::preferring(number, ports, REPLY_LIMIT),
                registers: registers.clone(),
                record: Record::default(),
            };
            let (stop, acknowledged) = (stop.clone(), acknowledged.clone());
            std::thread::spawn(move || writer.run(&stop, &acknowledged))
        });
        let readers =
            Reader::one_for_each(ports, &prefixes, &registers).into_iter().map(|reader| {
                let stop = stop.clone();
                std::thread::spawn(move || Record {
                    registers: reader.run(&stop),
                    ..Record::default()
                })
            });
        let clients = writers.chain(readers).collect();
        Load { stop, acknowledged, clients }
    }

    /// Number of writes acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `count` more writes are acknowledged.
    pub fn wait_for_more(&self, count: usize) {
        let wanted = self.acknowledged() + count;
        crate::wait::until_true("more writes", Duration::from_secs(60), || {
            self.acknowledged() >= wanted
        });
    }

    /// Stops the clients and returns their records.
    pub fn stop(mut self) -> Record {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Record::default();
        for client in self.clients.drain(..) {
            all.add(client.join().expect("a client does not panic"));
        }
        all.successes.sort_by_key(|(_, at)| *at);
        all
    }
}

impl Drop for Load {
    /// After a failed test, its clients would go on at ports that belong to other tests by then.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Record {
    /// Adds another record.
    pub fn add(&mut self, other: Record) {
        self.acknowledged.extend(other.acknowledged);
        self.unknown.extend(other.unknown);
        self.refused.extend(other.refused);
        self.failed.extend(other.failed);
        self.counters.extend(other.counters);
        for (register, operations) in other.registers {
            self.registers.entry(register).or_default().extend(operations);
        }
        self.successes.extend(other.successes);
    }

    /// The keys that must exist, and those that may.
    pub fn keys(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let (counted, perhaps): (Vec<_>, Vec<_>) =
            self.counters.iter().partition(|(_, (acknowledged, _))| *acknowledged > 0);
        let is_written = |operation: &Operation| {
            matches!(operation.access, Access::Write(_)) && operation.answered.is_some()
        };
        let (written, maybe): (Vec<_>, Vec<_>) =
            self.registers.iter().partition(|(_, operations)| operations.iter().any(is_written));
        let certain = self.acknowledged.keys().chain(counted.into_iter().map(|(key, _)| key));
        let possible = self.unknown.keys().chain(perhaps.into_iter().map(|(key, _)| key));
        (
            certain.chain(written.into_iter().map(|(key, _)| key)).cloned().collect(),
            possible.chain(maybe.into_iter().map(|(key, _)| key)).cloned().collect(),
        )
    }

    /// The longest time between two successful commands for the slots that `of` selects, from the last one
    /// before `since` to the last one before `until`.
    pub fn longest_gap(
        &self,
        since: Instant,
        until: Option<Instant>,
        of: impl Fn(u16) -> bool,
    ) -> Duration {
        let times: Vec<Instant> =
            self.successes.iter().filter(|(slot, _)| of(*slot)).map(|(_, at)| *at).collect();
        let first = times.partition_point(|at| *at < since).saturating_sub(1);
        let last = until.map_or(times.len(), |until| times.partition_point(|at| *at < until));
        let pairs = times[first.min(last)..last].windows(2);
        pairs.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Panics if the data contradicts the replies, or if there were too few writes.
    pub fn expect_consistent(&self, client: &mut ClusterClient) {
        println!("{}", self.summary());
        let count = self.acknowledged.len();
        assert!(count >= WRITES_MIN, "only {count} writes: nothing was tested");
        let violations = self.violations(client);
        let shown = &violations[..violations.len().min(SHOWN_MAX)];
        assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), shown.join("\n"));
    }

    /// Reads everything back, and returns what contradicts the replies.
    pub fn violations(&self, client: &mut ClusterClient) -> Vec<String> {
        let mut violations = self.lost(client);
        let refused: Vec<String> = self.refused.keys().cloned().collect();
        for (key, found) in refused.iter().zip(client.get_all(&refused)) {
            if found != Value::Null {
                violations
                    .push(format!("{key} is {found}, but was refused: {}", self.refused[key]));
            }
        }
        let unknown: Vec<String> = self.unknown.keys().cloned().collect();
        for (key, found) in unknown.iter().zip(client.get_all(&unknown)) {
            if found != Value::Null && found != bulk(&self.unknown[key]) {
                violations.push(format!("{key} is {found}, which was never written"));
            }
        }
        for (register, operations) in &self.registers {
            let sent = Instant::now();
            let found = client.read(register.as_bytes(), &[b"GET", register.as_bytes()]);
            let last =
                Operation { sent, answered: Some(Instant::now()), access: Access::read(&found) };
            let operations: Vec<Operation> = operations.iter().copied().chain([last]).collect();
            if !register::is_linearizable(&operations) {
                let timeline = register::timeline(&operations);
                violations.push(format!(
                    "the operations on {register} are not linearizable:\n{timeline}"
                ));
            }
        }
        violations
    }

    /// Returns acknowledged writes that are lost, and counters that are wrong.
    pub fn lost(&self, client: &mut ClusterClient) -> Vec<String> {
        let mut violations = Vec::new();
        let keys: Vec<String> = self.acknowledged.keys().cloned().collect();
        for (key, found) in keys.iter().zip(client.get_all(&keys)) {
            if found != bulk(&self.acknowledged[key]) {
                violations.push(format!("{key} was acknowledged and is {found}"));
            }
        }
        let keys: Vec<String> = self.counters.keys().cloned().collect();
        for (key, found) in keys.iter().zip(client.get_all(&keys)) {
            let (acknowledged, unknown) = self.counters[key];
            let found = match found {
                Value::Null => 0,
                found => found.text().parse().expect("a counter is a number"),
            };
            if !(acknowledged..=acknowledged + unknown).contains(&found) {
                violations.push(format!(
                    "{key} is {found} after {acknowledged} acknowledged and {unknown} unknown \
                     increments"
                ));
            }
        }
        violations
    }

    /// One line of counts.
    pub fn summary(&self) -> String {
        let increments: i64 = self.counters.values().map(|(acknowledged, _)| acknowledged).sum();
        let operations: usize = self.registers.values().map(Vec::len).sum();
        format!(
            "{} writes and {increments} increments acknowledged, {} unknown, {} refused; \
             {operations} reads and writes of {} registers",
            self.acknowledged.len(),
            self.unknown.len(),
            self.refused.len(),
            self.registers.len(),
        )
    }
}

struct Writer {
    load: String,
    number: usize,
    /// Prefixes of its keys: one for each hash tag.
    prefixes: Vec<String>,
    client: ClusterClient,
    registers: Arc<Registers>,
    record: Record,
}

impl Writer {
    fn run(mut self, stop: &AtomicBool, acknowledged: &AtomicUsize) -> Record {
        let mut tag = 0;
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let prefix = &self.prefixes[tag];
            let step = PLAN[number % PLAN.len()];
            let (key, outcome) = match step {
                Step::Set => self.set(format!("{prefix}-{}:{number}", self.number), number),
                Step::Increment => self.increment(format!("{prefix}-{}:counter", self.number)),
                Step::Read | Step::Write => {
                    let key = self.registers.next(prefix);
                    // Unique among all clients' values.
                    let value = (self.number as u64) << 32 | number as u64;
                    self.register(key, matches!(step, Step::Write).then_some(value))
                }
            };
            match outcome {
                Outcome::Answered(_) => {
                    if !matches!(step, Step::Read) {
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                    self.record.successes.push((slot(key.as_bytes()), Instant::now()));
                    tag = (tag + 1) % self.prefixes.len();
                }
                // Keep the tag: a shard that is down is retried until it is back.
                Outcome::NotExecuted(why) | Outcome::Unknown(why) => {
                    self.record.failed.push(format!("{key}: {why}"));
                    std::thread::sleep(PAUSE);
                }
            }
        }
        self.record
    }

    fn set(&mut self, key: String, number: usize) -> (String, Outcome) {
        let value = format!("{}-{}-{number}", self.load, self.number);
        let mut args = vec![b"SET".as_slice(), key.as_bytes(), value.as_bytes()];
        if number.is_multiple_of(2) {
            args.extend([b"EX".as_slice(), TTL_SECONDS]);
        }
        let outcome = self.client.call(key.as_bytes(), &args);
        match &outcome {
            Outcome::Answered(Value::Status(_)) => {
                self.record.acknowledged.insert(key.clone(), value);
            }
            Outcome::Answered(other) => panic!("SET answered {other}"),
            Outcome::NotExecuted(reason) => {
                self.record.refused.insert(key.clone(), reason.clone());
            }
            Outcome::Unknown(_) => {
                self.record.unknown.insert(key.clone(), value);
            }
        }
        (key, outcome)
    }

    fn increment(&mut self, key: String) -> (String, Outcome) {
        let outcome = self.client.call(key.as_bytes(), &[b"INCR", key.as_bytes()]);
        let counts = self.record.counters.entry(key.clone()).or_default();
        match &outcome {
            Outcome::Answered(_) => counts.0 += 1,
            Outcome::NotExecuted(_) => {}
            Outcome::Unknown(_) => counts.1 += 1,
        }
        (key, outcome)
    }

    /// Writes a value to a register, or reads it.
    fn register(&mut self, key: String, value: Option<u64>) -> (String, Outcome) {
        let sent = Instant::now();
        let outcome = match value {
            Some(value) => {
                let value = value.to_string();
                self.client.call(key.as_bytes(), &[b"SET", key.as_bytes(), value.as_bytes()])
            }
            None => self.client.call(key.as_bytes(), &[b"GET", key.as_bytes()]),
        };
        let answered = Some(Instant::now());
        let operation = match (&outcome, value) {
            (Outcome::Answered(_), Some(value)) => {
                Some(Operation { sent, answered, access: Access::Write(value) })
            }
            (Outcome::Answered(found), None) => {
                Some(Operation { sent, answered, access: Access::read(found) })
            }
            (Outcome::Unknown(_), Some(value)) => {
                Some(Operation { sent, answered: None, access: Access::Write(value) })
            }
            // A read without a reply proves nothing, and a refused write was never executed.
            (Outcome::Unknown(_), None) | (Outcome::NotExecuted(_), _) => None,
        };
        self.record.registers.entry(key.clone()).or_default().extend(operation);
        (key, outcome)
    }
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.as_bytes().to_vec())
}

/// Finds a hash tag for each owner of slots; `owner_of` returns the index of a slot's owner.
pub fn tags_for(owners: usize, owner_of: impl Fn(u16) -> usize) -> Vec<String> {
    let mut tags: Vec<Option<String>> = vec![None; owners];
    for number in 0.. {
        if tags.iter().all(Option::is_some) {
            break;
        }
        let tag = format!("t{number}");
        let owner = owner_of(slot(tag.as_bytes()));
        tags[owner].get_or_insert(tag);
    }
    tags.into_iter().flatten().collect()
}
