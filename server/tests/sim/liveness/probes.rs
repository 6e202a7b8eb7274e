//! One client and one subscriber at each healthy host. A client has its own keys on every shard, so that it never waits
//! for another's locks, and it neither retries nor gives up.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use keyspace::slot::slot_of;
use resp::Value;
use test_support::Random;
use test_transactions::SendError;
use tokio::time::sleep;

use crate::clients::Connection;
use crate::deployment::Deployment;
use crate::net::Host;
use crate::subscribers::Messages;
use crate::{now_ms, trace};

/// In every bound: enough for a handover between healthy machines, and less than an election or a retransmission.
const SLACK_MS: u64 = 150;
/// Commits in the bound of a command on one shard. It is forwarded, waits for the batch in flight, and has its own. The
/// other three are for a handover.
const COMMITS: u64 = 6;
/// The same across shards, where a batch takes up to seven steps, and waits for the one before it.
const COMMITS_ACROSS: u64 = 17;
/// Further commits for a large write, since a shard stages one at a time. Up to six probes and four other clients take
/// turns. The parts of each and then its entry wait for the batch in flight, and have their own commit.
const COMMITS_STAGED: u64 = 10 * 4;
/// Between two commands of all clients together. Shards are then idle for longer than a lease at times.
const PAUSE_MS: (u64, u64) = (10, 200);
/// Longer than any run.
const FOR_EVER: Duration = Duration::from_secs(1 << 20);

const WRITE_AND_PUBLISH: &str =
    "redis.call('incr',KEYS[1])return(redis.call('publish','news',ARGV[1]))";

#[derive(Default)]
pub struct Probes {
    /// See `Fault::commit_ms`.
    commit_ms: u64,
    /// The script is a large write in this run. The other commands are too short for that.
    is_script_staged: bool,
    pub messages: Messages,
    /// From then on, commands have to succeed in time.
    pub judged_from_ms: Cell<Option<u64>>,
    /// The time until then does not count for their bounds.
    pub excused_until_ms: Cell<u64>,
    pub is_over: Cell<bool>,
    /// A hash tag of each shard.
    tags: RefCell<BTreeMap<u32, u32>>,
    in_flight: RefCell<BTreeMap<Host, Sent>>,
    /// For each client: whether all its kinds of commands have been judged.
    is_covered: RefCell<BTreeMap<Host, bool>>,
    violation: RefCell<Option<String>>,
}

#[derive(Clone, Copy)]
enum Probe {
    /// With a shard and its tag.
    Write(u32, u32),
    Read(u32, u32),
    PublishInScript(u32, u32),
    WriteAll,
    Publish,
}

struct Sent {
    what: String,
    at_ms: u64,
    bound_ms: u64,
}

impl Probes {
    pub fn new(commit_ms: u64, is_script_staged: bool) -> Rc<Probes> {
        Rc::new(Probes { commit_ms, is_script_staged, ..Probes::default() })
    }

    /// The bound of a command on one shard.
    pub fn bound_ms(&self) -> u64 {
        SLACK_MS + COMMITS * self.commit_ms
    }

    pub fn bound_across_ms(&self) -> u64 {
        SLACK_MS + COMMITS_ACROSS * self.commit_ms
    }

    /// Chooses keys on the shards that the cluster has now.
    pub fn choose_keys(&self, cluster: &impl Deployment) {
        let topologies = cluster.replicas().into_iter().map(|(_, node)| node.router.topology());
        let topology = topologies.max_by_key(|it| it.epoch()).expect("the cluster runs");
        let tags =
            (0..100_u32).map(|tag| (topology.owner(slot_of(tag.to_string().as_bytes())), tag));
        self.tags.replace(tags.collect());
        assert_eq!(self.tags.borrow().len(), topology.shards().len(), "each shard has a tag");
    }

    /// Fails if a command has failed or is late, or a subscriber was disconnected.
    pub fn check(&self) -> Result<(), String> {
        self.in_flight.borrow().values().for_each(|sent| self.expect_in_time(sent, "has no reply"));
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Whether every kind of command has been judged at every host.
    pub fn have_covered_all(&self) -> bool {
        self.is_covered.borrow().values().all(|is_covered| *is_covered)
    }

    pub fn are_idle(&self) -> bool {
        self.in_flight.borrow().is_empty()
    }

    pub async fn subscribe(self: Rc<Probes>, host: Host) {
        if let Err(what) = self.messages.stay(host, Duration::from_millis(self.bound_ms())).await {
            self.fail(format!("the subscriber at host {} {what}", host + 1));
        }
    }

    /// Runs a client. Unless it `publishes_early`, it does so only once commands are judged.
    pub async fn work(self: Rc<Probes>, host: Host, publishes_early: bool, mut random: Random) {
        self.is_covered.borrow_mut().insert(host, false);
        let (mut connection, mut judged) = (None, 0);
        for turn in random.index(100).. {
            let clients = self.is_covered.borrow().len() as u64;
            sleep(Duration::from_millis(clients * random.between(PAUSE_MS.0, PAUSE_MS.1))).await;
            let (all, is_judged) = (self.cycle(&mut random), self.judged_from_ms.get().is_some());
            match all[turn % all.len()] {
                _ if self.is_over.get() => return,
                // A script publishes at its leader, which may still be the sick host.
                Probe::PublishInScript(..) if !is_judged => {}
                Probe::Publish if !is_judged && !publishes_early => {}
                probe => self.send(host, &mut connection, probe).await,
            }
            judged += usize::from(is_judged);
            self.is_covered.borrow_mut().insert(host, judged >= all.len());
        }
    }

    fn cycle(&self, random: &mut Random) -> Vec<Probe> {
        let tags = Vec::from_iter(self.tags.borrow().clone());
        let (shard, tag) = *random.pick(&tags);
        let writes = tags.iter().map(|(shard, tag)| Probe::Write(*shard, *tag));
        let reads = tags.iter().map(|(shard, tag)| Probe::Read(*shard, *tag));
        writes
            .chain([Probe::Publish])
            .chain(reads)
            .chain([Probe::WriteAll, Probe::PublishInScript(shard, tag)])
            .collect()
    }

    async fn send(&self, host: Host, connection: &mut Option<Connection>, probe: Probe) {
        let key = |tag: u32| format!("probe{host}{{{tag}}}");
        let (mut message, mut bound_ms) = (None, self.bound_ms());
        let mut number = || *message.insert(self.messages.begin(host));
        let (what, line) = match probe {
            Probe::Write(shard, tag) => {
                (format!("INCR on shard {shard}"), format!("INCR {}", key(tag)))
            }
            Probe::Read(shard, tag) => {
                (format!("GET on shard {shard}"), format!("GET {}", key(tag)))
            }
            Probe::Publish => ("PUBLISH".into(), format!("PUBLISH news {}", number())),
            Probe::PublishInScript(shard, tag) => {
                bound_ms += u64::from(self.is_script_staged) * COMMITS_STAGED * self.commit_ms;
                let line = format!("EVAL {WRITE_AND_PUBLISH} 1 {} {}", key(tag), number());
                (format!("a script that publishes on shard {shard}"), line)
            }
            Probe::WriteAll => {
                bound_ms = self.bound_across_ms();
                // Other keys, since these stay locked for a while after the reply.
                let keys: Vec<String> =
                    self.tags.borrow().values().map(|tag| key(*tag) + "all").collect();
                ("MSET on all shards".into(), format!("MSET {} 0", keys.join(" 0 ")))
            }
        };
        let (at_ms, is_judged) = (now_ms(), self.judged_from_ms.get().is_some());
        let what = format!("{what}, sent to host {} at {at_ms} ms,", host + 1);
        self.in_flight.borrow_mut().insert(host, Sent { what, at_ms, bound_ms });
        let reply = exchange(host, connection, &line).await;
        let sent = self.in_flight.borrow_mut().remove(&host).expect("it was inserted above");
        trace::note(&format!("probe: {} gets {reply:?} after {} ms", sent.what, now_ms() - at_ms));
        let is_done = !matches!(reply, Err(_) | Ok(Value::Error(_)));
        if let Some(number) = message {
            self.messages.end(number, is_done);
        }
        if is_judged && !is_done {
            self.fail(format!("{} gets {reply:?}", sent.what));
        }
        self.expect_in_time(&sent, "ends");
    }

    fn expect_in_time(&self, Sent { what, at_ms, bound_ms }: &Sent, state: &str) {
        let Some(from_ms) = self.judged_from_ms.get() else { return };
        if now_ms() > from_ms.max(*at_ms).max(self.excused_until_ms.get()) + bound_ms {
            self.fail(format!(
                "{what} {state} after {} ms, with a bound of {bound_ms}",
                now_ms() - at_ms
            ));
        }
    }

    fn fail(&self, why: String) {
        self.violation.borrow_mut().get_or_insert(why);
    }
}

async fn exchange(
    host: Host,
    kept: &mut Option<Connection>,
    line: &str,
) -> Result<Value, SendError> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => Connection::open(host).await?,
    };
    let request = [line.split(' ').map(String::from).collect()];
    let reply = connection.exchange(&request, FOR_EVER).await?.remove(0);
    *kept = Some(connection);
    Ok(reply)
}
