//! `faults [FAULT]... [--rounds N] [--seconds S] [--shards N] [--transactions] [--megabytes N]`: injects faults into
//! real clusters, for any number of rounds. `outage` compares the time until a new leader serves clients with
//! etcd's. With `--transactions`, clients send transactions across shards while slots move.
//! `faults gray` has the faults under which a machine keeps running, and `faults overload` the clients that try
//! to take one down.
//!
//! Continues after a failure, so that one run covers all faults, and fails at the end.

mod gray;
mod outage;
mod overload;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use compat_tests::faults::{Fault, FaultTest};
use compat_tests::random;
use compat_tests::trials::{TRIALS, Trial, TrialOptions};

/// Default number of rounds for each fault, and for each outage.
const ROUNDS: u64 = 10;
/// Rounds on the same cluster before a new one is started. Clients collect their histories in a few keys,
/// which every checkpoint writes again, so that rounds get slower.
const ROUNDS_PER_CLUSTER: u64 = 50;
/// Default size of the largest value in `large-values`; larger ones need gigabytes of memory.
const MEGABYTES: usize = 64;
/// Default number of shards with `--transactions`.
const SHARDS_ACROSS: usize = 3;
const OUTAGE: &str = "outage";
const GRAY: &str = "gray";
const OVERLOAD: &str = "overload";

#[derive(Clone)]
struct Arguments {
    names: Vec<String>,
    rounds: u64,
    time: Duration,
    shards: Option<usize>,
    has_transactions: bool,
    megabytes: usize,
}

fn main() -> ExitCode {
    let ran = match std::env::args().nth(1).as_deref() {
        Some(GRAY) => Some(gray::run(std::env::args().skip(2))),
        Some(OVERLOAD) => Some(overload::run(std::env::args().skip(2))),
        _ => None,
    };
    if let Some(ran) = ran {
        let ran = ran.inspect_err(|error| eprintln!("\n{error}"));
        return if ran.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let arguments = match read(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(error) => {
            eprintln!("faults: {error}");
            return ExitCode::FAILURE;
        }
    };
    let seed = random::seed();
    println!("COMPAT_SEED={seed}");
    let is_wanted =
        |name: &str| arguments.names.is_empty() || arguments.names.iter().any(|n| n == name);
    let mut failed = Vec::new();
    for fault in Fault::all().filter(|fault| is_wanted(fault.name)) {
        println!("\n{}: {}", fault.name, fault.about);
        let arguments = arguments.clone();
        // A failure panics in that thread, which prints the reason.
        match std::thread::spawn(move || run_fault(fault, seed, &arguments)).join() {
            Ok(line) => println!("SURVIVED {}: {line}", fault.name),
            Err(_) => failed.push(fault.name),
        }
    }
    let Arguments { rounds, time, megabytes, .. } = arguments;
    for trial in TRIALS.iter().filter(|trial| is_wanted(trial.name)) {
        if let Some(why) = trial.missing_requirement() {
            println!("\nNOT RUN: {}: {why}", trial.name);
            continue;
        }
        println!("\n{}: {}", trial.name, trial.about);
        let options = TrialOptions { rounds, time, megabytes, seed };
        match std::thread::spawn(move || trial.run(options)).join() {
            Ok(line) => println!("SURVIVED {}: {line}", trial.name),
            Err(_) => failed.push(trial.name),
        }
    }
    if is_wanted(OUTAGE)
        && let Err(error) = outage::measure(arguments.rounds)
    {
        println!("{OUTAGE}: {error}");
        failed.push(OUTAGE);
    }
    if failed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("\nFAILED: {}", failed.join(", "));
    ExitCode::FAILURE
}

fn run_fault(fault: &Fault, seed: u64, arguments: &Arguments) -> String {
    let Arguments { rounds, time, shards, has_transactions, .. } = *arguments;
    let started = Instant::now();
    let (mut gaps, mut summaries) = (Vec::new(), Vec::new());
    while (gaps.len() as u64) < rounds && started.elapsed() < time {
        let seed = seed + summaries.len() as u64;
        let mut test = match has_transactions || fault.needs_transactions() {
            true => FaultTest::start_with_transactions(shards.unwrap_or(SHARDS_ACROSS), seed),
            false => FaultTest::start(shards.unwrap_or(1), seed),
        };
        for _ in 0..ROUNDS_PER_CLUSTER.min(rounds - gaps.len() as u64) {
            gaps.push(test.run_round(fault));
            if started.elapsed() >= time {
                break;
            }
        }
        summaries.push(test.finish());
    }
    gaps.sort_unstable();
    let (median, worst) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    assert!(!fault.has_stalled(median), "clients waited {median:.0?} in the median: {gaps:.0?}");
    let summaries = summaries.join("\n  and ");
    format!("{summaries}\n  clients waited {median:.0?} in the median, {worst:.0?} at most")
}

fn read(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments {
        names: Vec::new(),
        rounds: ROUNDS,
        time: Duration::MAX,
        shards: None,
        has_transactions: false,
        megabytes: MEGABYTES,
    };
    while let Some(word) = words.next() {
        let mut number = || {
            let value = words.next().ok_or(format!("{word} needs a number"))?;
            let value: u64 = value.parse().map_err(|_| format!("{word} {value}: not a number"))?;
            if value == 0 { Err(format!("{word} 0 would test nothing")) } else { Ok(value) }
        };
        match word.as_str() {
            "--rounds" => arguments.rounds = number()?,
            "--seconds" => arguments.time = Duration::from_secs(number()?),
            "--shards" => arguments.shards = Some(number()? as usize),
            "--transactions" => arguments.has_transactions = true,
            "--megabytes" => arguments.megabytes = number()? as usize,
            name if is_known(name) => arguments.names.push(word),
            unknown => return Err(usage(unknown)),
        }
    }
    if arguments.has_transactions && arguments.names.is_empty() {
        // The trials and the outage have clusters and clients of their own.
        arguments.names = Fault::all().map(|fault| fault.name.to_owned()).collect();
    }
    Ok(arguments)
}

fn is_known(name: &str) -> bool {
    name == OUTAGE || Fault::named(name).is_some() || Trial::named(name).is_some()
}

fn usage(unknown: &str) -> String {
    let mut text = format!(
        "no fault `{unknown}`; \
         faults [FAULT]... [--rounds N] [--seconds S] [--shards N] [--transactions] [--megabytes N]"
    );
    let faults = Fault::all().map(|fault| (fault.name, fault.about));
    for (name, about) in faults.chain(TRIALS.iter().map(|trial| (trial.name, trial.about))) {
        text.push_str(&format!("\n  {name:<17}{about}"));
    }
    text.push_str(&format!("\n  {GRAY:<17}as the first word: degraded machines and links"));
    text + &format!("\n  {OUTAGE:<17}how long clients wait for a new leader, compared with etcd")
}
