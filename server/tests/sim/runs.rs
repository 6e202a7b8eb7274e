//! Tests that run many seeds in parallel, each in a process of its own.
//!
//! | variable | meaning |
//! |---|---|
//! | `SIM_SEEDS` | number of seeds |
//! | `SIM_FIRST` | the first seed |
//! | `SIM_SECONDS` | for how many simulated seconds each seed injects faults |
//! | `SIM_TRANSACTIONS` | clients send transactions across shards, if set |
//! | `SIM_FLEET` | seeds run machines, if set; `SIM_SECONDS` is then the number of changes |
//! | `SIM_LIVENESS` | one fault lasts for ever, if set |
//! | `SIM_PLANTED` | a planted bug to find, or `all` |
//! | `SIM_SEED` | runs only this seed, in this process |
//! | `SIM_TRACE` | prints its trace, if set |
//! | `SIM_BYTES` | prints every write to a socket, if set |

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use super::planted::{ALL, Planted};
use super::{Report, RunOptions, liveness, simulate, trace};

/// The prefix of the line with the report.
const REPORT_PREFIX: &str = "simulated: ";
/// Default of `SIM_SEEDS`: few enough for every test run.
const SEEDS: u64 = 10;
/// The same with transactions across shards, whose clusters are larger.
const SEEDS_ACROSS: u64 = 2;
/// The same with machines.
const SEEDS_MACHINES: u64 = 3;
/// Default of `SIM_SECONDS`.
pub const SECONDS: u64 = 4;
/// A planted bug must be found by one of this many seeds.
const SEEDS_PLANTED: u64 = 400;
/// Seconds of processor time that a seed may use for each simulated second with faults, and once more for the rest.
/// Not time on the wall, since the simulation runs beside other tests.
const PROCESSOR_SECONDS_MAX: u64 = 60;

/// What a seed's run has beyond the usual.
#[derive(Clone, Copy, Default)]
struct Variant<'a> {
    has_transactions: bool,
    has_machines: bool,
    checks_liveness: bool,
    planted: Option<&'a str>,
}

impl Variant<'_> {
    /// Its flag for `cargo xtask sim`, without the dashes.
    fn word(self) -> Option<&'static str> {
        let words = [
            (self.checks_liveness, "liveness"),
            (self.has_machines, "machines"),
            (self.has_transactions, "transactions"),
        ];
        words.into_iter().find_map(|(is_set, word)| is_set.then_some(word))
    }
}

fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text}")))
}

/// Runs one seed in a process of its own. Returns its report, and everything that it printed.
fn run_in_process(seed: u64, seconds: u64, variant: Variant<'_>, traced: bool) -> (Report, String) {
    let program = env::current_exe().expect("it runs");
    let mut run = Command::new(program);
    run.args(["--exact", "runs::one_seed", "--nocapture", "--test-threads=1"]);
    run.env("SIM_SEED", seed.to_string()).env("SIM_SECONDS", seconds.to_string());
    run.env_remove("SIM_TRACE").env_remove("SIM_PLANTED").env_remove("SIM_TRANSACTIONS");
    run.envs(variant.planted.map(|name| ("SIM_PLANTED", name)));
    run.envs(variant.has_transactions.then_some(("SIM_TRANSACTIONS", "1")));
    run.env_remove("SIM_FLEET").envs(variant.has_machines.then_some(("SIM_FLEET", "1")));
    run.env_remove("SIM_LIVENESS").envs(variant.checks_liveness.then_some(("SIM_LIVENESS", "1")));
    run.envs(traced.then_some(("SIM_TRACE", "1")));
    // The process creates its folder in this one, and does not delete it if it exits with a violation.
    let dir = tempfile::tempdir().expect("a temporary folder");
    run.env("TMPDIR", dir.path());
    // The kernel would spend a tenth of the time on clearing huge pages.
    run.env("MIMALLOC_ALLOW_THP", "0");
    let ended = run.stdin(Stdio::null()).output().expect("a program can start itself");
    let stdout = String::from_utf8_lossy(&ended.stdout).into_owned();
    // libtest prints the name of the test before it, on the same line.
    let report = stdout.lines().find_map(|line| Some(line.split_once(REPORT_PREFIX)?.1));
    let report = report.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_else(|| {
        // A panic anywhere in the cluster is a violation. Any other missing report is a bug of the simulation.
        let stderr = String::from_utf8_lossy(&ended.stderr);
        let panic: Vec<&str> =
            stderr.lines().skip_while(|line| !line.contains("panicked at")).take(2).collect();
        assert!(!panic.is_empty(), "seed {seed} ended without a report:\n{stdout}\n{stderr}");
        Report { violation: Some(format!("{}\n{stderr}", panic.join(" "))), ..Report::default() }
    });
    (report, stdout)
}

/// Where a run that fails keeps its trace: after the next change of the code, the seed gives another.
fn trace_file(seed: u64, seconds: u64, variant: Variant<'_>) -> PathBuf {
    let kind = variant.word().map(|word| format!("-{word}")).unwrap_or_default();
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("seed-{seed}-{seconds}s{kind}.log"))
}

/// Runs seeds on all cores, until there are no more or `each` returns false.
fn run_many(
    seeds: impl Iterator<Item = u64> + Send,
    seconds: u64,
    variant: Variant<'_>,
    each: impl Fn(u64, Report) -> bool + Sync,
) {
    let seeds = Mutex::new(seeds);
    std::thread::scope(|scope| {
        // One more process than cores, since each sometimes waits for work on its other threads.
        for _ in 0..=std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let Some(seed) = seeds.lock().next() else { return };
                    let (report, _) = run_in_process(seed, seconds, variant, false);
                    if !each(seed, report) {
                        return;
                    }
                }
            });
        }
    });
}

/// Ends this process once it has used too much processor time: a task that never waits stops the simulated clock.
pub fn abort_if_spinning(simulated_s: u64) {
    let limit_s = (simulated_s + 1) * PROCESSOR_SECONDS_MAX;
    std::thread::spawn(move || {
        while clock_gettime(ClockId::ProcessCPUTime).tv_sec.unsigned_abs() < limit_s {
            std::thread::sleep(Duration::from_secs(1));
        }
        // A panic, for the hook that keeps the trace.
        let _ = std::panic::catch_unwind(|| {
            panic!("no end after {limit_s} s of processor time: a task spins without waiting")
        });
        std::process::abort();
    });
}

/// The other tests start this one in new processes, with `SIM_SEED`. Without that, it runs seed 1 for a second.
#[test]
fn one_seed() {
    let planted = env::var("SIM_PLANTED").ok().map(|name| {
        let found = ALL.iter().find(|(known, ..)| *known == name);
        found.unwrap_or_else(|| panic!("there is no planted bug {name}")).1
    });
    let Some(seed) = number("SIM_SEED") else {
        let (report, _) = run_in_process(1, 1, Variant::default(), false);
        return assert_eq!(report.violation, None);
    };
    let is_traced = env::var_os("SIM_TRACE").is_some();
    let has_transactions = env::var_os("SIM_TRANSACTIONS").is_some()
        || matches!(planted, Some(Planted::Across(_) | Planted::Messages(_) | Planted::Search(_)));
    let seconds = number("SIM_SECONDS").unwrap_or(SECONDS);
    // Only a machine has replicas of other shards to predict with.
    let has_machines = env::var_os("SIM_FLEET").is_some()
        || planted == Some(Planted::Across(shard::Flaw::PredictionTrusted));
    let checks_liveness =
        env::var_os("SIM_LIVENESS").is_some() || matches!(planted, Some(Planted::Liveness(_)));
    let options = RunOptions {
        seed,
        seconds,
        is_traced,
        has_transactions,
        has_machines,
        checks_liveness,
        planted,
    };
    let dir = tempfile::tempdir().expect("a temporary folder");
    let keep_trace = move || {
        if planted.is_none() {
            trace::keep(&trace_file(
                seed,
                seconds,
                Variant { has_transactions, has_machines, checks_liveness, planted: None },
            ));
        }
    };
    // A panic anywhere is a violation, even in a task whose result is not awaited. So it ends the process.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        trace::last().iter().for_each(|line| eprintln!("{line}"));
        keep_trace();
        std::process::abort();
    }));
    abort_if_spinning(seconds);
    // A new thread, on which no random generator is seeded yet.
    let path = dir.path().to_owned();
    let report = std::thread::spawn(move || simulate(&options, &path)).join();
    let report = report.expect("a panic ends the process");
    println!("{REPORT_PREFIX}{}", serde_json::to_string(&report).expect("it is plain data"));
    if let Some(violation) = &report.violation {
        trace::last().iter().for_each(|line| println!("{line}"));
        println!("seed {seed}: {violation}");
        keep_trace();
        std::process::exit(1);
    }
}

#[test]
fn clusters_keep_their_promises_whatever_happens() {
    expect_no_violation(SEEDS, Variant::default());
}

#[test]
fn transactions_across_shards_are_strictly_serializable_whatever_happens() {
    expect_no_violation(SEEDS_ACROSS, Variant { has_transactions: true, ..Variant::default() });
}

#[test]
#[ignore = "cargo xtask test"]
fn machines_grow_drain_and_recover_whatever_happens() {
    expect_no_violation(SEEDS_MACHINES, Variant { has_machines: true, ..Variant::default() });
}

#[test]
#[ignore = "cargo xtask test"]
fn healthy_machines_serve_beside_a_lasting_fault() {
    let variant = Variant { checks_liveness: true, ..Variant::default() };
    expect_no_violation(liveness::KINDS.len() as u64, variant);
}

fn expect_no_violation(seeds: u64, variant: Variant<'_>) {
    let (count, first) = (number("SIM_SEEDS").unwrap_or(seeds), number("SIM_FIRST").unwrap_or(1));
    let seconds = number("SIM_SECONDS").unwrap_or(SECONDS);
    let started = Instant::now();
    let (total, failed) = (Mutex::new(Report::default()), AtomicU64::new(0));
    run_many(first..first + count, seconds, variant, |seed, report| {
        if let Some(violation) = &report.violation {
            failed.fetch_add(1, Ordering::Relaxed);
            println!("seed {seed}: {violation}");
            println!("  its trace: {}", trace_file(seed, seconds, variant).display());
            let flag = variant.word().map(|word| format!(" --{word}")).unwrap_or_default();
            println!(
                "  to repeat it: cargo xtask sim{flag} --seed {seed} --seconds {seconds} --trace"
            );
        }
        add(&mut total.lock(), &report);
        true
    });
    let (total, failed) = (total.into_inner(), failed.into_inner());
    println!(
        "{count} seeds, {:.1} simulated minutes in {:.0} s: {} operations done, {} refused, {} \
         unknown; {} writes across shards; {} leaders elected, {} entries committed, \
         {} replicas compared; faults {:?}; {failed} seeds failed",
        total.simulated_ms as f64 / 60_000.0,
        started.elapsed().as_secs_f64(),
        total.done,
        total.refused,
        total.unknown,
        total.across,
        total.leaders,
        total.entries,
        total.compared,
        total.faults,
    );
    assert_eq!(failed, 0, "violations");
}

fn add(total: &mut Report, one: &Report) {
    total.simulated_ms += one.simulated_ms;
    total.done += one.done;
    total.refused += one.refused;
    total.unknown += one.unknown;
    total.across += one.across;
    total.leaders += one.leaders;
    total.entries += one.entries;
    total.compared += one.compared;
    for (kind, count) in &one.faults {
        *total.faults.entry(kind.clone()).or_default() += count;
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn a_seed_gives_the_same_trace_byte_for_byte() {
    expect_same_trace(1, 2, Variant::default());
    // A single Redis, with searches.
    expect_same_trace(1, 1, Variant { has_transactions: true, ..Variant::default() });
    // Subscribers, and a power cut of all machines.
    expect_same_trace(6, 1, Variant { has_machines: true, ..Variant::default() });
    expect_same_trace(0, 4, Variant { checks_liveness: true, ..Variant::default() });
}

fn expect_same_trace(seed: u64, seconds: u64, variant: Variant<'_>) {
    let trace = |seed| {
        let (report, stdout) = run_in_process(seed, seconds, variant, true);
        assert_eq!(report.violation, None);
        // libtest prints its run time in this line.
        let lines = stdout.lines().filter(|line| !line.starts_with("test result"));
        lines.map(str::to_owned).collect::<Vec<String>>()
    };
    let (one, other) = (trace(seed), trace(seed));
    assert!(one.len() > 300, "the trace is too short to compare");
    let difference = one.iter().zip(&other).position(|(a, b)| a != b);
    assert_eq!(difference.map(|at| (&one[at], &other[at])), None);
    assert_eq!(one.len(), other.len());
}

#[test]
#[ignore = "cargo xtask test"]
fn a_planted_loss_of_data_is_found() {
    expect_found("checkpoint-not-synced");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_planted_bug_of_locks_is_found() {
    expect_found("read-past-lock");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_planted_bug_of_messages_is_found() {
    expect_found("subscribed-early");
}

#[test]
#[ignore = "cargo xtask test"]
fn a_planted_bug_of_search_is_found() {
    expect_found("search-past-prepared");
}

#[test]
#[ignore = "cargo xtask long"]
fn planted_bugs_are_found() {
    expect_found(env::var("SIM_PLANTED").as_deref().unwrap_or("all"));
}

fn expect_found(wanted: &str) {
    let is_wanted = |name: &str| wanted == "all" || wanted == name;
    assert!(ALL.iter().any(|(name, ..)| is_wanted(name)), "there is no planted bug {wanted}");
    let mut missed = Vec::new();
    for (name, _, words) in ALL.iter().filter(|(name, ..)| is_wanted(name)) {
        let found = Mutex::new(None);
        let tried = AtomicU64::new(0);
        let variant = Variant { planted: Some(name), ..Variant::default() };
        run_many(1..=SEEDS_PLANTED, SECONDS, variant, |seed, report| {
            tried.fetch_add(1, Ordering::Relaxed);
            let violation = report.violation.unwrap_or_default();
            let first = violation.lines().next().unwrap_or_default();
            if words.iter().any(|word| first.contains(word)) {
                found.lock().get_or_insert((seed, first.to_owned()));
            } else if !first.is_empty() {
                println!("{name}: seed {seed} fails, but with another violation: {first}");
            }
            found.lock().is_none()
        });
        match found.into_inner() {
            Some((seed, first)) => println!("{name}: found by seed {seed} of {tried:?}: {first}"),
            None => missed.push(*name),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
