//! Runs marked tests, each in a process of its own, and sums up what happened.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Mutex;
use std::time::Instant;

use super::flaky::{self, RETRIED_MAX, SEED_VARIABLE};
use super::marked::Test;
use crate::shell::TaskResult;

/// A test that takes longer hangs: the longest takes some minutes.
const SECONDS_MAX: u32 = 20 * 60;
/// How many of the slowest tests the summary names.
const SLOWEST_SHOWN: usize = 15;
/// How a test begins a line about a part of it that this machine cannot run.
const NOT_RUN: &str = "NOT RUN: ";
/// The most lines of a panic that the summary repeats, and characters of each.
const PANIC_LINES: usize = 16;
const PANIC_COLUMNS: usize = 240;
/// How the line after a panic's message starts. `---` heads the log of a process.
const AFTER_A_PANIC: [&str; 4] = ["note: run with", "stack backtrace:", "---", "failures:"];

/// How many tests run at a time: they wait about as much as they compute.
pub(super) fn side_by_side() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(6) + 2
}

/// What the tests of a run have shown so far.
#[derive(Default)]
pub(super) struct Results {
    /// Seconds and names.
    times: Vec<(f64, String)>,
    /// Tests, by the reason why they did not run.
    not_run: BTreeMap<String, Vec<String>>,
    /// Those that get a second try, with their output.
    late: Vec<(Test, String)>,
    /// The summary's lines about those that passed it.
    flaky: String,
}

impl Results {
    pub(super) fn not_run(&mut self, test: &str, why: &str) {
        self.not_run.entry(why.to_owned()).or_default().push(test.to_owned());
    }

    /// Takes the times from what test programs print with `--report-time`.
    pub(super) fn add_times(&mut self, printed: &str) {
        self.times.extend(printed.lines().filter_map(|line| {
            let (name, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
            Some((result.split_once('<')?.1.strip_suffix("s>")?.parse().ok()?, name.to_owned()))
        }));
    }

    /// Runs tests, so many at a time. The error has the failures that get no second try.
    pub(super) fn run(&mut self, tests: &[&Test], at_a_time: usize) -> TaskResult {
        let (waiting, shared) = (Mutex::new(tests.iter()), Mutex::new((self, String::new())));
        let next = || waiting.lock().expect("no panic").next();
        let work = || {
            while let Some(test) = next() {
                let ended = Ended::run(test, None);
                let (results, errors) = &mut *shared.lock().expect("no panic");
                errors.extend(results.judge(test, ended).err());
            }
        };
        std::thread::scope(|scope| (0..at_a_time).for_each(|_| drop(scope.spawn(work))));
        let (_, errors) = shared.into_inner().expect("no panic");
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    fn judge(&mut self, test: &Test, ended: Ended) -> TaskResult {
        self.note(test, &ended);
        if ended.has_passed {
            return Ok(());
        }
        if flaky::is_of_timing(&ended.output) && self.late.len() < RETRIED_MAX {
            self.late.push((test.clone(), ended.output));
            return Ok(());
        }
        Err(format!("{} failed:\n{}", test.name, panics_in(&ended.output)))
    }

    fn note(&mut self, test: &Test, ended: &Ended) {
        self.times.push((ended.seconds, test.name.clone()));
        for why in ended.output.lines().filter_map(|line| line.strip_prefix(NOT_RUN)) {
            self.not_run(&format!("a part of {}", test.name), why);
        }
    }

    /// Runs each test that was late once more, alone and with the same seed.
    pub(super) fn run_second_tries(&mut self) -> TaskResult {
        let mut errors = String::new();
        for (test, first) in std::mem::take(&mut self.late) {
            let second = Ended::run(&test, flaky::seed(&first));
            self.note(&test, &second);
            let (name, first) = (&test.name, panics_in(&first));
            if second.has_passed {
                self.flaky += &format!("FLAKY: {name} passed alone, after this failure:\n{first}");
            } else {
                errors += &format!("{name} failed twice:\n{first}{}", panics_in(&second.output));
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    pub(super) fn summary(&mut self) -> String {
        self.times.sort_by(|one, other| other.0.total_cmp(&one.0));
        let mut text = match self.times.len() {
            0 => String::new(),
            tests => format!("the slowest of {tests} tests:\n"),
        };
        for (seconds, name) in self.times.iter().take(SLOWEST_SHOWN) {
            writeln!(text, "{seconds:>5.0} s  {name}").expect("writing to a String");
        }
        for (why, tests) in &self.not_run {
            writeln!(text, "{NOT_RUN}{why}\n  {}", tests.join("\n  "))
                .expect("writing to a String");
        }
        text + &self.flaky
    }

    pub(super) fn count_not_run(&self) -> usize {
        self.not_run.values().map(Vec::len).sum()
    }

    pub(super) fn expect_all_run(&self) -> TaskResult {
        let reasons: Vec<&str> = self.not_run.keys().map(String::as_str).collect();
        if reasons.is_empty() { Ok(()) } else { Err(reasons.join("\n")) }
    }
}

/// One run of one test.
struct Ended {
    has_passed: bool,
    seconds: f64,
    output: String,
}

impl Ended {
    /// Runs it, and prints its result. Prints its output only if it fails.
    fn run(test: &Test, seed: Option<&str>) -> Ended {
        let started = Instant::now();
        let ended = test.command(SECONDS_MAX).envs(seed.map(|seed| (SEED_VARIABLE, seed))).output();
        let (is_success, output) = match ended {
            Ok(ended) => {
                let printed = [ended.stdout, ended.stderr].concat();
                (ended.status.success(), String::from_utf8_lossy(&printed).into_owned())
            }
            Err(error) => (false, error.to_string()),
        };
        // A name that matches no test would succeed, too.
        let has_passed = is_success && output.contains("test result: ok. 1 passed;");
        let (name, seconds) = (&test.name, started.elapsed().as_secs_f64());
        match has_passed {
            true => println!("test {name} ... ok <{seconds:.1}s>"),
            false => println!("test {name} ... FAILED <{seconds:.1}s>\n{output}"),
        }
        Ended { has_passed, seconds, output }
    }
}

/// The first lines of each panic in the output of a test, or else its last line.
fn panics_in(output: &str) -> String {
    let (mut panics, mut wanted) = (String::new(), 0);
    for line in output.lines() {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            wanted = PANIC_LINES;
        } else if AFTER_A_PANIC.iter().any(|start| line.starts_with(start)) {
            wanted = 0;
        }
        if wanted > 0 {
            wanted -= 1;
            panics.extend(line.chars().take(PANIC_COLUMNS).chain(['\n']));
        }
    }
    let last = output.trim_end().lines().last().unwrap_or_default();
    if panics.is_empty() { format!("{last}\n") } else { panics }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATE: &str = "thread 't' (7) panicked at a.rs:1:2:\nTIMING: the median gap is too long\n";
    const LOST: &str = "thread 't' (8) panicked at b.rs:3:4:\n2 writes were lost\n";

    fn judge(results: &mut Results, has_passed: bool, output: &str) -> TaskResult {
        results.judge(&Test::default(), Ended { has_passed, seconds: 1.0, output: output.into() })
    }

    #[test]
    fn only_a_few_late_tests_get_a_second_try() {
        let mut results = Results::default();
        assert!(judge(&mut results, false, LOST).unwrap_err().contains("2 writes were lost"));
        for _ in 0..RETRIED_MAX {
            assert_eq!(judge(&mut results, false, LATE), Ok(()));
        }
        assert!(judge(&mut results, false, LATE).is_err());
    }

    #[test]
    fn a_second_try_that_runs_no_test_fails() {
        let mut results = Results::default();
        judge(&mut results, false, LATE).unwrap();
        assert!(results.run_second_tries().unwrap_err().contains("failed twice"));
        assert!(!results.summary().contains("FLAKY"));
    }

    #[test]
    fn a_part_of_a_test_that_did_not_run_is_named_and_can_be_forbidden() {
        let mut results = Results::default();
        judge(&mut results, true, "fine\n").unwrap();
        assert_eq!(results.expect_all_run(), Ok(()));
        judge(&mut results, true, "NOT RUN: go-redis, which is not installed\n").unwrap();
        assert!(results.summary().contains("NOT RUN: go-redis"));
        assert_eq!(results.count_not_run(), 1);
        assert!(results.expect_all_run().is_err());
    }

    #[test]
    fn the_slowest_test_comes_first() {
        let mut results = Results::default();
        results.add_times("test a ... ok <0.5s>\ntest b ... ignored\ntest c ... ok <12.250s>\n");
        assert!(results.summary().starts_with("the slowest of 2 tests:\n   12 s  c\n"));
    }

    #[test]
    fn the_beginning_of_each_panic_is_kept() {
        let printed = format!("test a ... FAILED\n{LOST}--- a log\n{LOST}failures:\n");
        assert_eq!(panics_in(&printed), LOST.repeat(2));
        let long = format!("{LOST}{}", "more\n".repeat(100));
        assert_eq!(panics_in(&long).lines().count(), PANIC_LINES);
    }
}
