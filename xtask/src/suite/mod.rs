//! `cargo xtask test`: `cargo test`, and then the tests that it ignores.
//!
//! Those are marked with their task and what they need (`marked`). What this machine lacks is installed, or its tests
//! are named as not run (`needs`). Each runs in a process of its own, a few at a time, and those that measure times
//! come last, one at a time (`running`). A test that failed only by its timing then gets a second try (`flaky`).

mod flaky;
mod marked;
mod needs;
mod running;

use std::process::Command;

use clap::Args;

use self::marked::Test;
pub(crate) use self::marked::is_mark;
use self::needs::Machine;
use self::running::Results;
use crate::shell::{Steps, TaskResult, cargo, read, run as run_program, target};
use crate::{dashboard, examples};

/// Where `.ci/timed` keeps the output of `cargo test`, in the build folder.
const TIMES_FILE: &str = "test-times.txt";

/// Which tests to run.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the tests whose names contain this, long ones included.
    filter: Option<String>,
    /// Leave out what `cargo test` runs.
    #[arg(long)]
    rest: bool,
    /// Fail if this machine cannot run a test.
    #[arg(long)]
    strict: bool,
}

/// Runs the tests. Continues after a failure, so that one run shows all of them.
pub(crate) fn run(Options { filter, rest, strict }: &Options) -> TaskResult {
    let (mut steps, mut machine, mut results) = Default::default();
    let part = filter.as_deref().unwrap_or_default();
    let mut tests = Steps::run_required(&mut steps, "building", || marked::list(part))?;
    tests.retain(|test| filter.is_some() || !test.is_long);
    if *rest {
        Results::add_times(&mut results, &read(&target().join(TIMES_FILE)).unwrap_or_default());
    } else {
        steps.run("cargo test", || run_program(cargo_test().arg("--no-fail-fast").args(filter)));
    }
    if filter.is_none() {
        match Machine::provide(&mut machine, "node") {
            Ok(()) => {
                steps.run("the dashboard's page", dashboard::test);
                steps.run("the examples' types", examples::check_types);
            }
            Err(why) => results.not_run("the checks of JavaScript", &why),
        }
    }
    run_marked(tests, *strict, steps, machine, results)
}

/// Runs the tests that are marked as long.
pub(crate) fn run_long() -> TaskResult {
    let mut steps = Steps::default();
    let mut tests = steps.run_required("building", || marked::list(""))?;
    tests.retain(|test| test.is_long);
    run_marked(tests, true, steps, Machine::default(), Results::default())
}

fn run_marked(
    mut tests: Vec<Test>,
    is_strict: bool,
    mut steps: Steps,
    mut machine: Machine,
    mut results: Results,
) -> TaskResult {
    steps.run("installing", || {
        tests.retain(|test| {
            let provided = test.needs.iter().try_for_each(|need| machine.provide(need));
            provided.inspect_err(|why| results.not_run(&test.name, why)).is_ok()
        });
        Ok(())
    });
    let (alone, others): (Vec<&Test>, _) = tests.iter().partition(|test| test.is_alone);
    steps.run("tests side by side", || results.run(&others, running::side_by_side()));
    steps.run("tests that run alone", || results.run(&alone, 1));
    steps.run("second tries", || results.run_second_tries());
    print!("{}", results.summary());
    if is_strict {
        steps.run("all tests have run", || results.expect_all_run());
    }
    let finished = steps.finish();
    if let count @ 1.. = results.count_not_run() {
        println!("tests that this machine cannot run, named above: {count}");
    }
    finished
}

/// Installs what the tests need, apart from the long ones.
pub(crate) fn install(needs: &[String]) -> TaskResult {
    let (mut machine, usual) = (Machine::default(), needs::USUAL.map(String::from));
    let needs = if needs.is_empty() { &usual } else { needs };
    let failures: Vec<String> = needs.iter().filter_map(|n| machine.provide(n).err()).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// `cargo test`. With a choice of packages, cargo would build the dependencies again, with other features.
pub(crate) fn cargo_test() -> Command {
    let mut test = cargo();
    test.arg("test");
    test
}
