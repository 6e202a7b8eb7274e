//! `capacity [sizes [GB GB] | soak [MINUTES]]`: what much data and much time do to three machines.
//!
//! Prints a table, and fails if it shows a pause, too much memory, or growth. With `RINGFORT_BLESS=1` it also writes
//! the table into the manual. `cargo xtask capacity` builds the server, and passes it in `RINGFORT_BIN`.

mod sizes;
mod soak;
mod usage;
mod writers;

use std::process::ExitCode;

use compat_tests::section::{Section, is_blessing};

const PAGE: &str = "operate/capacity.md";
const GIGABYTES: [f64; 2] = [0.4, 4.0];
const MINUTES: f64 = 60.0;

/// A table, and what is wrong with its figures.
struct Outcome {
    table: String,
    faults: Vec<String>,
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Result<Vec<f64>, _> = words.iter().skip(1).map(|word| word.parse()).collect();
    let numbers = numbers.ok().filter(|numbers| numbers.iter().all(|number| *number > 0.0));
    let is_good = match (words.first().map(String::as_str), numbers.as_deref()) {
        (None, _) => report("sizes", &sizes::run(GIGABYTES)) & report("soak", &soak::run(MINUTES)),
        (Some("sizes"), Some([])) => report("sizes", &sizes::run(GIGABYTES)),
        (Some("sizes"), Some([small, large])) => report("sizes", &sizes::run([*small, *large])),
        (Some("soak"), Some([])) => report("soak", &soak::run(MINUTES)),
        (Some("soak"), Some([minutes])) => report("soak", &soak::run(*minutes)),
        _ => {
            eprintln!("usage: capacity [sizes [GB GB] | soak [MINUTES]]");
            false
        }
    };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn report(name: &str, Outcome { table, faults }: &Outcome) -> bool {
    println!("{table}");
    faults.iter().for_each(|fault| eprintln!("capacity: {fault}"));
    if is_blessing() {
        let begin = format!("<!-- generated: RINGFORT_BLESS=1 cargo xtask capacity {name} -->");
        Section::after(PAGE, &begin).write(table.trim_end());
    }
    faults.is_empty()
}
