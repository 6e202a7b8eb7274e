//! `cargo xtask test`: runs all tests with one command.
//!
//! Everything comes from one build; meanwhile Redis 8.2 and the client libraries are installed. The
//! crates' own tests run first, since their failures are easy to locate. The black-box tests follow
//! one at a time, since they measure times on few cores.

use std::process::Command;

use crate::shell::{Steps, TaskResult, cargo, run as run_program};
use crate::{clients, dashboard, redis, releases, tools};

/// The packages to build and test. Always the same selection, since cargo would rebuild
/// dependencies for another one. Excludes the protobuf generator, whose compiler takes long to
/// build.
const PACKAGES: [&str; 3] = ["--workspace", "--exclude", "xtask-gen"];
/// The crates' own tests.
const OWN_TESTS: [&str; 6] = ["--lib", "--bins", "--test", "it", "--test", "sim"];
/// The tests that run the programs.
const BLACK_BOX: [&str; 2] = ["--test", "black-box"];

/// Runs the suite. Continues after a failure, so that one run shows all of them.
pub(crate) fn run(filter: Option<&str>) -> TaskResult {
    let mut steps = Steps::default();
    let not_installed = steps.run_required("building, and installing clients", || {
        tools::ensure(&[tools::REDIS_SERVER, tools::REDIS_CLI, tools::REDIS_BENCHMARK])?;
        tools::ensure(&tools::FOR_FAULTS)?;
        tools::ensure(&tools::PROFILERS)?;
        // Both mostly wait for package registries, and may call apt, so one follows the other.
        let installing = || redis::install().and_then(|()| clients::install());
        let (clients, built) = std::thread::scope(|scope| {
            let clients = scope.spawn(installing);
            let built = build();
            (clients.join().expect("no panic"), built)
        });
        built.and(clients)
    })?;
    if filter.is_none() {
        steps.run("the crates' tests", || run_program(own_tests().arg("--no-fail-fast")));
        steps.run("the dashboard's page", dashboard::test);
    }
    steps.run("black-box tests", || {
        let mut tests = tests(&BLACK_BOX);
        run_program(tests.args(["--", "--test-threads=1", "--show-output"]).args(filter))
    });
    for clients in not_installed {
        println!("NOT RUN: {clients}");
    }
    if filter.is_none() {
        println!("NOT RUN: the operator against a real API server: cargo xtask kube-test");
        if std::env::var_os(releases::OLD_SERVER_VARIABLE).is_none() {
            println!("NOT RUN: an upgrade from the first release under load: cargo xtask upgrade");
        }
        println!("NOT RUN: a search for inputs that fail: cargo xtask fuzz");
    }
    steps.finish()
}

/// Builds all tests and programs. In one command, since the largest crates come last and each of
/// them is built on one core.
pub(crate) fn build() -> TaskResult {
    let mut tests = cargo();
    tests.args(["test", "--no-run"]).args(PACKAGES).args(OWN_TESTS).args(BLACK_BOX);
    run_program(&mut tests)?;
    // The programs that are not started by a test of their own crate.
    let mut programs = cargo();
    programs.arg("build").args(PACKAGES).arg("--bins").args(BLACK_BOX);
    run_program(&mut programs)
}

/// The crates' own tests.
pub(crate) fn own_tests() -> Command {
    let mut tests = tests(&OWN_TESTS);
    tests.arg("--quiet");
    tests
}

/// The tests of these targets in all packages.
pub(crate) fn tests(targets: &[&str]) -> Command {
    let mut tests = cargo();
    tests.arg("test").args(PACKAGES).args(targets);
    tests
}
