//! `faults overload [CASE[+CASE]...]... [--minutes N] [--divisor N]`: runs the cases of overload one by one, and then
//! random mixes of them. Cases that are joined by `+` run at once. The divisor shrinks them all.

use std::io::Write;
use std::time::{Duration, Instant};

use compat_tests::overload::{CASES, Case, Cost, Overload};
use compat_tests::random::{self, Random};

/// The time for mixes, unless cases are named.
const MINUTES: u64 = 30;

/// In these, one large request needs the memory that another has reserved. They run before the random mixes.
const TIGHT_MIXES: [&str; 7] = [
    "large-multis+last-pages+flood",
    "large-multis+cursors+large-searches",
    "many-keys+cursors+last-pages",
    "long-lists+flood+cursors",
    "many-keys+slow-readers+multi-searches",
    "cursors+large-multis+long-lists",
    "large-multis+backlogs+cursors",
];

/// How long a small command may wait beside one case, on an idle host.
const WAIT_MAX: Duration = Duration::from_millis(250);

pub(crate) fn run(mut words: impl Iterator<Item = String>) -> Result<(), String> {
    let (mut rounds, mut minutes, mut divisor) = (Vec::new(), None, 1);
    while let Some(word) = words.next() {
        let mut number = || {
            words
                .next()
                .and_then(|it| it.parse::<u64>().ok())
                .ok_or(format!("{word} needs a number"))
        };
        match word.as_str() {
            "--minutes" => minutes = Some(number()?),
            "--divisor" => divisor = number()?.max(1) as usize,
            names => rounds.push(mix(names)?),
        }
    }
    let mixing =
        Duration::from_secs(60 * minutes.unwrap_or(if rounds.is_empty() { MINUTES } else { 0 }));
    if rounds.is_empty() {
        rounds.extend(CASES.iter().map(|case| vec![case]));
        for names in TIGHT_MIXES {
            rounds.push(mix(names)?);
        }
    }
    let (seed, overload) = (random::seed(), Overload::start(divisor));
    println!("COMPAT_SEED={seed}; each machine has {} MB\n", overload.limit_bytes >> 20);
    println!(
        "| cases | seconds | longest SET, ms | longest read, ms | bare sync, ms | peak, MB | added, MB |\n\
         |---|--:|--:|--:|--:|--:|--:|"
    );
    let round = |cases: &[&Case]| {
        let names = cases.iter().map(|case| case.name).collect::<Vec<_>>().join(" + ");
        // A round that fails ends the program, so its name is shown first.
        print!("| {names} ");
        std::io::stdout().flush().expect("the output is open");
        let Cost { time, set, read, bare_sync, peak_mb, extra_mb } = overload.round(cases);
        println!(
            "| {:.1} | {} | {} | {} | {peak_mb} | {extra_mb} |",
            time.as_secs_f64(),
            set.as_millis(),
            read.as_millis(),
            bare_sync.as_millis()
        );
        let waits = [(set, cases[0].holds_writes), (read, cases[0].holds_reads)];
        let unexcused = waits.into_iter().filter(|(_, is_held)| !is_held).map(|(wait, _)| wait);
        unexcused.max().unwrap_or_default()
    };
    let mut failed = Vec::new();
    for cases in rounds {
        let wait = round(&cases);
        if wait > WAIT_MAX && cases.len() == 1 {
            failed
                .push(format!("SLOW: beside {}, a small command waited {wait:.0?}", cases[0].name));
        }
    }
    let (began, mut random) = (Instant::now(), Random::new(seed));
    while began.elapsed() < mixing {
        round(&Overload::mix(&mut random));
    }
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n")) }
}

fn mix(names: &str) -> Result<Vec<&'static Case>, String> {
    names.split('+').map(case).collect()
}

fn case(name: &str) -> Result<&'static Case, String> {
    CASES.iter().find(|case| case.name == name).ok_or_else(|| {
        let known: String =
            CASES.iter().map(|it| format!("\n  {:20}{}", it.name, it.about)).collect();
        format!("{name} is no case. Choose from:{known}")
    })
}
