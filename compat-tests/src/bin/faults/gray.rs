//! `faults gray [NAME]... [--seconds S] [--rounds N]`: measures clusters with a degraded machine or link.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use compat_tests::gray::{SCENARIOS, SETTLING, TABLE_HEAD};
use compat_tests::section::{Section, is_blessing};

const PAGE: &str = "operate/failures.md";
const MARKER: &str = "<!-- RINGFORT_BLESS=1 cargo xtask faults gray -->";

struct Arguments {
    names: Vec<String>,
    length: Option<Duration>,
    rounds: usize,
}

/// Runs the chosen scenarios, or all, and prints their table.
pub(crate) fn run(words: impl Iterator<Item = String>) -> Result<(), String> {
    let Arguments { names, length, rounds } = read(words)?;
    let section = is_blessing().then(|| Section::after(PAGE, MARKER));
    let (mut rows, mut failed) = (Vec::new(), Vec::new());
    let is_wanted = |name| names.is_empty() || names.iter().any(|wanted| wanted == name);
    for scenario in SCENARIOS.iter().filter(|scenario| is_wanted(scenario.name)) {
        for round in 0..rounds {
            println!("\n{}: {}", scenario.name, scenario.about);
            let run = || {
                scenario.run(round, length.unwrap_or(scenario.length), |report| {
                    rows.push(report.row);
                    report.missed.iter().for_each(|why| println!("  MISSED: {why}"));
                    assert!(report.missed.is_empty(), "{} missed its goals", scenario.name);
                });
            };
            match catch_unwind(AssertUnwindSafe(run)) {
                Ok(()) => println!("SURVIVED {}", scenario.name),
                Err(_) => failed.push(scenario.name),
            }
        }
    }
    println!("\n{TABLE_HEAD}\n{}", rows.join("\n"));
    if let Some(section) = section {
        section.write(&updated(section.text(), &rows));
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("FAILED: {}", failed.join(", "))) }
}

/// The table with the first new row of each scenario. Those that did not run keep theirs.
fn updated(table: &str, rows: &[String]) -> String {
    let rows = SCENARIOS.iter().filter_map(|scenario| {
        let start = format!("| {} |", scenario.about);
        rows.iter().map(String::as_str).chain(table.lines()).find(|row| row.starts_with(&start))
    });
    format!("{TABLE_HEAD}\n{}", rows.collect::<Vec<_>>().join("\n"))
}

fn read(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments { names: Vec::new(), length: None, rounds: 1 };
    while let Some(word) = words.next() {
        let mut above = |limit: u64| {
            let number = words.next().and_then(|number| number.parse::<u64>().ok());
            number
                .filter(|number| *number > limit)
                .ok_or(format!("{word} needs a number above {limit}"))
        };
        match word.as_str() {
            "--seconds" => arguments.length = Some(Duration::from_secs(above(SETTLING.as_secs())?)),
            "--rounds" => arguments.rounds = above(0)? as usize,
            name if SCENARIOS.iter().any(|known| known.name == name) => arguments.names.push(word),
            unknown => {
                let all = SCENARIOS.each_ref().map(|it| format!("\n  {:<15}{}", it.name, it.about));
                let usage = "faults gray [NAME]... [--seconds S] [--rounds N]";
                return Err(format!("no gray fault `{unknown}`; {usage}{}", all.concat()));
            }
        }
    }
    Ok(arguments)
}
