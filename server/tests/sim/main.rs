//! Whole clusters in one thread, from one seed: `cargo xtask sim`.
//!
//! The servers run the released code, with its sockets and timers. The operating system below it is simulated
//! (`os`): time, randomness, TCP (`net`), and the disks for logs and checkpoints. Clients send commands while
//! faults are injected, and `invariants` are checked all the time. At the end all faults are repaired, and the
//! replicas must converge. A seed can be replayed.
//!
//! ```text
//! world    the event loop: the event that is due first happens first
//!   node     a machine, its disks, and the server on it: starts, dies, starts again
//!   clients  send commands, and record the replies (history)
//!   faults   kills, power cuts, packet loss, migrations
//! transactions  more clients, with `--transactions`: transactions across shards
//! accidents  follow the faults: missing volumes, wrong clocks, a disk that hangs, exchanged addresses, copies, no DNS
//! upgrade  begins at the previous release's feature level, and raises it while faults are injected
//! fleet    machines as `ringfort start` runs them: growth, drains, replacements and recoveries, and idle traffic
//! liveness  one fault lasts for ever, and the healthy machines have to serve in time
//! runs     many seeds, each in a process of its own, since a process keeps global state
//! stories  one fault at a fixed moment, and exactly what clients get, and when
//! ```
//!
//! Left out: TLS.

#![cfg(target_os = "linux")]
// `pub` only means that other modules use an item.
#![allow(unreachable_pub)]

mod accidents;
mod aim;
mod clients;
mod copies;
mod deployment;
mod faults;
mod fleet;
mod history;
mod invariants;
mod liveness;
mod machine;
mod names;
mod net;
mod node;
mod os;
mod pipelines;
mod planted;
mod runs;
mod searches;
mod stories;
mod subscribers;
mod threads;
mod trace;
mod transaction_limits;
mod transactions;
mod upgrade;
mod world;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::accidents::Accident;
use self::clients::Clients;
use self::faults::{Faults, Kind};
use self::history::Outcome;
use self::node::Plan;
use self::planted::Planted;
use self::world::World;
use test_support::Random;

/// A millisecond in nanoseconds.
const MS: u64 = 1_000_000;
/// The nodes' port for clients.
const CLIENT_PORT: u16 = 7_000;
/// The nodes' port for each other.
const PEER_PORT: u16 = 17_000;

/// Time for the first election, and for the cluster to form.
const START_NS: u64 = 1_200 * MS;
/// Time for clients to finish their operations after the last fault was repaired.
const FINISH_NS: u64 = 20_000 * MS;
/// Time for replicas to become equal after that.
const CONVERGE_NS: u64 = 20_000 * MS;
/// The faults go on for at most this much longer while a run has tested too little.
const EXTENSION_NS_MAX: u64 = 20_000 * MS;
/// Executed operations in each simulated second. A run with fewer fails, since it tested too little.
const OPERATIONS_MIN: u64 = 10;

/// Clients that only read; every other seed has them.
const READERS: usize = 2;
/// One of this many clusters begins at the feature level of an older version.
const UPGRADE_EVERY: u64 = 5;
/// One of this many takes small writes for large ones, and stages them in parts.
const STAGING_EVERY: u64 = 7;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// Decides everything else.
    pub seed: u64,
    /// For how many simulated seconds faults are injected.
    pub seconds: u64,
    /// Whether the trace is printed.
    pub is_traced: bool,
    /// Whether the cluster has several shards and forwards, and clients send transactions across them.
    pub has_transactions: bool,
    /// Whether it runs machines, and changes them (`fleet`).
    pub has_machines: bool,
    /// Whether one fault lasts for ever (`liveness`).
    pub checks_liveness: bool,
    /// A planted bug, which the run should find.
    pub planted: Option<Planted>,
}

impl RunOptions {
    /// Whether writes of some tens of bytes count as large.
    fn stages_small_writes(&self) -> bool {
        let is_staged = |planted| matches!(planted, Planted::Staging(_));
        self.planted.map_or(self.seed % STAGING_EVERY == 2, is_staged)
    }
}

/// The result of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The first violation of an invariant.
    pub violation: Option<String>,
    /// Simulated milliseconds.
    pub simulated_ms: u64,
    /// Operations that were executed and answered.
    pub done: u64,
    /// Operations that were not executed.
    pub refused: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// Executed writes with several keys, of the clients that send transactions across shards.
    pub across: u64,
    /// Leaders that were elected.
    pub leaders: u64,
    /// Entries that were committed.
    pub entries: u64,
    /// Replicas whose data were compared with the others'.
    pub compared: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// The checksum of the trace.
    pub checksum: u64,
}

static NOW_US: AtomicU64 = AtomicU64::new(0);

fn set_now(now_ns: u64) {
    NOW_US.store(now_ns / 1_000, Ordering::Relaxed);
}

/// The true time.
fn now_ms() -> u64 {
    NOW_US.load(Ordering::Relaxed) / 1_000
}

/// Runs one seed on this thread. It must be a new thread: its random generators are seeded at their first use.
fn simulate(options: &RunOptions, dir: &std::path::Path) -> Report {
    os::begin(options.seed);
    if let Some(
        Planted::Across(flaw)
        | Planted::Messages(flaw)
        | Planted::Search(flaw)
        | Planted::Staging(flaw),
    ) = options.planted
    {
        flaw.plant();
    } else if let Some(Planted::Liveness(flaw)) = options.planted {
        flaw.plant();
    }
    if options.stages_small_writes() {
        shard::stage_small_writes();
    }
    trace::begin(options.is_traced, || {
        (NOW_US.load(Ordering::Relaxed), format!("at {}", os::host() + 1))
    });
    if options.has_machines || options.checks_liveness {
        let run = if options.checks_liveness { liveness::run } else { fleet::changes::run };
        let report = run(options, dir);
        os::end();
        return report;
    }
    let mut random = Random::new(options.seed);
    let plan = plan(options, dir, &mut random);
    trace::note(&format!(
        "seed {}: {} shards of {} replicas, the others join: {}, {:?}",
        options.seed, plan.shards, plan.replicas, plan.joins, plan.settings
    ));
    let first_ns = if options.has_transactions { u64::MAX } else { START_NS };
    let faults = Faults::new(random.branch(), first_ns, &plan);
    let clients = if options.has_transactions { 2 } else { random.between(3, 8) as usize };
    // Chosen without `random`, so that older seeds give the same runs as before.
    let readers = if options.seed % 2 == 1 { READERS } else { 0 };
    let insistent = usize::from(options.seed.is_multiple_of(4));
    let mut world = World::new(plan, faults, (clients, readers, insistent), &mut random);
    let violation = run_world(options, &mut world, &mut random).err();
    let report = report(&world, violation);
    os::end();
    report
}

/// Chooses the shape and the settings of a seed's cluster.
fn plan(options: &RunOptions, dir: &std::path::Path, random: &mut Random) -> Plan {
    let shapes =
        [(1, 3, false), (1, 3, false), (1, 3, false), (1, 5, false), (2, 3, false), (2, 3, true)];
    let shapes_across = [(2, 3, false), (3, 3, false), (3, 3, false), (2, 3, true)];
    let (shards, replicas, joins) =
        *random.pick(if options.has_transactions { &shapes_across } else { &shapes });
    let redirects: &[&str] =
        if options.has_transactions { &["forward"] } else { &["moved", "forward"] };
    let mut settings = vec![
        ("tls-cluster", "no".to_owned()),
        ("redirect", (*random.pick(redirects)).to_owned()),
        ("read-consistency", (*random.pick(&["lease", "lease", "read-index"])).to_owned()),
        ("checkpoint-entries", random.between(10, 200).to_string()),
        ("forward-timeout-ms", "1500".to_owned()),
        ("shutdown-timeout", "1".to_owned()),
    ];
    if is_single_redis(options) {
        settings.push(("single-redis", "yes".to_owned()));
    }
    if options.planted == Some(Planted::AnswerBeforeFsync) {
        settings.push(("fsync", "everysec".to_owned()));
    }
    if matches!(options.planted, Some(Planted::ClocksDrift | Planted::SleepNotCounted)) {
        settings[2].1 = "lease".to_owned();
    }
    let is_full =
        options.seed.is_multiple_of(3) || options.planted == Some(Planted::TokenForgotten);
    // A generator of its own, so that older seeds give the same runs as before.
    let mut added = Random::new(!options.seed);
    let settings_next = vec![
        ("redirect", (*added.pick(redirects)).to_owned()),
        ("checkpoint-entries", added.between(10, 200).to_string()),
        ("raft-election-ms", added.between(200, 900).to_string()),
    ];
    Plan {
        shards,
        replicas,
        joins,
        all_bootstrap: false,
        settings,
        settings_next: if is_full { settings_next } else { Vec::new() },
        is_full,
        sync_time_max: Duration::from_micros(random.between(100, 12_000)),
        dir: dir.to_owned(),
        transactions: options.has_transactions.then_some(options.seed),
        planted: options.planted,
    }
}

fn is_upgraded(options: &RunOptions) -> bool {
    options.seed % UPGRADE_EVERY == 2 && options.planted.is_none() && !options.has_transactions
}

fn is_single_redis(options: &RunOptions) -> bool {
    options.has_transactions && options.seed % 4 < 2
}

fn run_world(options: &RunOptions, world: &mut World, random: &mut Random) -> Result<(), String> {
    world.clients.set_single_redis(is_single_redis(options));
    let is_upgraded = is_upgraded(options);
    if is_upgraded {
        upgrade::begin(world)?;
        world.run(START_NS)?;
        upgrade::expect_old(world)?;
        world.run(START_NS + options.seconds * 500 * MS)?;
        upgrade::finish(world);
    }
    let mut first_ns = START_NS;
    if !is_upgraded && accidents::has_absent_founder(options.seed, options.planted) {
        world.faults.begin(u64::MAX);
        accidents::form_without_a_founder(world)?;
        first_ns += world.now_ns;
        world.faults.begin(if options.has_transactions { u64::MAX } else { first_ns });
    }
    let mut messages = None;
    if options.has_transactions {
        transactions::start(world, random)?;
        let clients = world.clients.clone();
        messages = has_subscribers(options).then(|| subscribers::start(world, &clients, random));
        if has_searches(options) {
            world.add_client(searches::run(&world.clients, 0, random));
        }
        first_ns = world.now_ns;
        world.faults.begin(first_ns);
    }
    world.run(first_ns + options.seconds * 1_000 * MS)?;
    // A short run may have had no fault, or nothing but one outage.
    let latest_ns = world.now_ns + EXTENSION_NS_MAX;
    while expect_enough(options, world).is_err() && world.now_ns < latest_ns {
        world.run_for(500)?;
    }
    let mut faults = std::mem::take(&mut world.faults);
    faults.cease(world);
    world.faults = faults;
    world.clients.over.set(true);
    if is_upgraded {
        upgrade::expect_finished(world)?;
    }
    wait_until(
        world,
        FINISH_NS,
        "clients get no replies after the last fault was repaired",
        |world| (world.clients.busy.get() == 0).then_some(()),
    )?;
    if options.has_transactions {
        transactions::check(&world.clients)?;
        transactions::expect_enough(world, options.seconds)?;
    }
    messages.map_or(Ok(()), |messages| messages.check(world))?;
    read_and_converge(world, random)?;
    // With a replica gone for good, the next accident is one too many.
    let is_whole = !world.nodes.iter().any(|node| node.is_damaged);
    if options.has_transactions {
        transactions::expect_answers(world, random)?;
    }
    let accident = Accident::of(options.seed, options.planted).filter(|_| is_whole);
    if let Some(accident) = accident {
        accident.happen(world, random)?;
        read_and_converge(world, random)?;
    }
    let had_wrong_clocks = |kind| matches!(kind, &Kind::CalendarJump | &Kind::CalendarLeap);
    if accident == Some(Accident::Clocks) || world.faults.counts.keys().any(had_wrong_clocks) {
        invariants::expiry::check(world)?;
    }
    world.invariants.judge_comparisons()?;
    invariants::judge(&world.clients.history.borrow())?;
    expect_enough(options, world)
}

/// Whether a run with transactions has an index too.
fn has_searches(options: &RunOptions) -> bool {
    options.planted.map_or(!has_subscribers(options), |it| matches!(it, Planted::Search(_)))
}

/// Whether a run with transactions has publishers and subscribers too.
fn has_subscribers(options: &RunOptions) -> bool {
    options.planted.map_or(options.seed.is_multiple_of(2), |it| matches!(it, Planted::Messages(_)))
}

/// Reads every key, and waits until the replicas are equal.
fn read_and_converge(world: &mut World, random: &mut Random) -> Result<(), String> {
    world.read_all(random.branch());
    world.run(world.now_ns + MS)?;
    wait_until(
        world,
        FINISH_NS,
        "some keys cannot be read after the last fault was repaired",
        |world| (world.clients.busy.get() == 0).then_some(()),
    )?;
    if world.plan.transactions.is_some() {
        world.add_client(transactions::write_all(&world.clients, random.branch()));
        let error = "transactions: some keys cannot be written after the last fault was repaired";
        wait_until(world, FINISH_NS, error, |world| (world.clients.busy.get() == 0).then_some(()))?;
        transactions::check(&world.clients)?;
    }
    wait_for_members(world)?;
    let mut different = String::new();
    wait_until(world, CONVERGE_NS, "convergence: the replicas still differ", |world| {
        if faults::repair_members(world) {
            different = "a node is not a member of its shard".into();
            return None;
        }
        let servers = world.servers();
        if servers.len() < world.nodes.iter().filter(|node| !node.is_gone()).count() {
            different = "a node is not running".into();
            return None;
        }
        match invariants::differences(&servers) {
            None => Some(()),
            Some(what) => {
                different = what;
                None
            }
        }
    })
    .map_err(|why| format!("{why}: {different}"))
}

/// Fails if the run has tested too little.
fn expect_enough(options: &RunOptions, world: &World) -> Result<(), String> {
    if options.has_transactions {
        transactions::expect_enough(world, options.seconds)?;
        if has_searches(options) {
            searches::expect_enough(&world.clients, options.seconds)?;
        }
    }
    let history = world.clients.history.borrow();
    let done =
        |operation: &&history::Operation| matches!(operation.outcome, Some(Outcome::Done(_)));
    let done = history.operations.iter().filter(done).count() as u64;
    let done = done + world.clients.transactions.borrow().counts().done;
    if done < OPERATIONS_MIN * options.seconds || world.faults.counts.is_empty() {
        return Err(format!(
            "too little was tested: {done} operations, faults {:?}",
            world.faults.counts
        ));
    }
    Ok(())
}

/// Adds removed replicas to their shards again, which the leader that has removed one refuses for 30 s.
fn wait_for_members(world: &mut World) -> Result<(), String> {
    let error = "convergence: a node is not a member of its shard";
    wait_until(world, 30_000 * MS + CONVERGE_NS, error, |world| {
        (!faults::repair_members(world)).then_some(())
    })
}

/// Runs the world until `condition` returns something. Fails with `error` after `timeout_ns`.
fn wait_until(
    world: &mut World,
    timeout_ns: u64,
    error: &str,
    mut condition: impl FnMut(&mut World) -> Option<()>,
) -> Result<(), String> {
    let deadline_ns = world.now_ns + timeout_ns;
    while world.now_ns < deadline_ns {
        world.run(world.now_ns + 100 * MS)?;
        if condition(world).is_some() {
            return Ok(());
        }
    }
    Err(error.to_owned())
}

fn report(world: &World, violation: Option<String>) -> Report {
    let faults = world.faults.counts.iter().map(|(kind, count)| (format!("{kind:?}"), *count));
    let faults = faults.chain(world.faults.steps_hit.clone()).collect();
    let invariants::Seen { leaders, entries, compared, .. } = world.invariants.seen;
    Report { leaders, entries, compared, faults, ..Report::of(&world.clients, violation) }
}

impl Report {
    /// What the clients know of a run that ends now.
    fn of(clients: &Clients, violation: Option<String>) -> Report {
        let history = clients.history.borrow();
        let count = |wanted: fn(&Outcome) -> bool| {
            let outcomes =
                history.operations.iter().filter_map(|operation| operation.outcome.as_ref());
            outcomes.filter(|outcome| wanted(outcome)).count() as u64
        };
        let transactions = clients.transactions.borrow().counts();
        Report {
            violation,
            simulated_ms: now_ms(),
            done: count(|outcome| matches!(outcome, Outcome::Done(_))) + transactions.done,
            refused: count(|outcome| *outcome == Outcome::NotExecuted) + transactions.failed,
            unknown: count(|outcome| *outcome == Outcome::Unknown) + transactions.unknown,
            across: transactions.done_across,
            checksum: trace::checksum(),
            ..Report::default()
        }
    }
}
