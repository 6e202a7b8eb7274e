//! `faults overload [CASE]... [--minutes N]`: runs the cases of overload one by one, and then random mixes of them.

use std::time::{Duration, Instant};

use compat_tests::overload::{CASES, Case, Cost, Overload};
use compat_tests::random::{self, Random};

/// The time for mixes, unless cases are named.
const MINUTES: u64 = 30;

/// How long a small command may wait beside one case, on an idle host.
const WAIT_MAX: Duration = Duration::from_millis(250);

pub(crate) fn run(mut words: impl Iterator<Item = String>) -> Result<(), String> {
    let (mut cases, mut minutes) = (Vec::new(), None);
    while let Some(word) = words.next() {
        match CASES.iter().find(|case| case.name == word) {
            Some(case) => cases.push(case),
            None if word == "--minutes" => {
                minutes = Some(
                    words
                        .next()
                        .and_then(|it| it.parse().ok())
                        .ok_or("--minutes needs a number")?,
                );
            }
            None => {
                let known: String =
                    CASES.iter().map(|it| format!("\n  {:18}{}", it.name, it.about)).collect();
                return Err(format!("{word} is no case. Choose from:{known}"));
            }
        }
    }
    let mixing =
        Duration::from_secs(60 * minutes.unwrap_or(if cases.is_empty() { MINUTES } else { 0 }));
    if cases.is_empty() {
        cases.extend(&CASES);
    }
    let (seed, overload) = (random::seed(), Overload::start(1));
    println!("COMPAT_SEED={seed}; each machine has {} MB\n", overload.limit_bytes >> 20);
    println!(
        "| cases | seconds | longest SET, ms | longest read, ms | peak, MB | added, MB |\n|---|--:|--:|--:|--:|--:|"
    );
    let round = |cases: &[&Case]| {
        let names = cases.iter().map(|case| case.name).collect::<Vec<_>>().join(" + ");
        let round = std::panic::AssertUnwindSafe(|| overload.round(cases));
        let Cost { time, set, read, peak_mb, extra_mb } =
            std::panic::catch_unwind(round).map_err(|_| format!("FAILED: {names}"))?;
        println!(
            "| {names} | {:.1} | {} | {} | {peak_mb} | {extra_mb} |",
            time.as_secs_f64(),
            set.as_millis(),
            read.as_millis()
        );
        Ok::<_, String>(if cases[0].holds_writes { read } else { set.max(read) })
    };
    let mut failed = Vec::new();
    for case in cases {
        match round(&[case]) {
            Ok(wait) if wait <= WAIT_MAX => {}
            Ok(wait) => failed
                .push(format!("SLOW: beside {}, a small command waited {wait:.0?}", case.name)),
            Err(failure) => failed.push(failure),
        }
    }
    let (began, mut random) = (Instant::now(), Random::new(seed));
    while began.elapsed() < mixing {
        failed.extend(round(&Overload::mix(&mut random)).err());
    }
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n")) }
}
