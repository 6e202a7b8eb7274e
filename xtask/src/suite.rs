//! `cargo xtask test`: runs all tests with one command.
//!
//! Everything comes from one build; meanwhile Redis 8.2 and the client libraries are installed. The
//! crates' own tests run first, since their failures are easy to locate. The black-box tests follow,
//! most of them one at a time, since they measure times on few cores.

use std::process::Command;

use crate::shell::{Background, Steps, TaskResult, cargo, root, run as run_program};
use crate::{clients, dashboard, redis, releases, tools};

/// The packages to build and test. Always the same selection, since cargo would rebuild
/// dependencies for another one. Excludes the protobuf generator, whose compiler takes long to
/// build.
const PACKAGES: [&str; 3] = ["--workspace", "--exclude", "xtask-gen"];
/// The crates' own tests.
const OWN_TESTS: [&str; 4] = ["--lib", "--bins", "--test", "it"];
/// The simulated clusters.
pub(crate) const SIMULATION: [&str; 2] = ["--test", "sim"];
/// The tests that run the programs.
const BLACK_BOX: [&str; 2] = ["--test", "black-box"];

/// Black-box tests that mostly wait, and set no tight limit on a time, by parts of their names. They run side by side.
const WAITING: [&str; 12] = [
    "archive::",
    "cluster::databases::nodes_with_other_settings",
    "cluster::routing::a_client_that_takes_a_follower",
    "cluster::scale::impossible_requests",
    "comparison::events::",
    "comparison::random::",
    "comparison::stories::",
    "dashboard::large_keys",
    "faults::trials::a_node_with_an",
    "faults::trials::replicas_are_equal",
    "releases::folders::",
    "tools::",
];
/// So many of them keep about one core busy.
const WAITING_AT_ONCE: &str = "--test-threads=3";

/// Runs the suite, or the black-box tests whose names contain `filter`. Continues after a failure, so that one run
/// shows all of them.
pub(crate) fn run(filter: Option<&str>) -> TaskResult {
    let mut steps = Steps::default();
    let not_installed = steps.run_required("building, and installing clients", prepare)?;
    match filter {
        Some(filter) => steps.run("black-box tests", || black_box(["--test-threads=1", filter])),
        None => run_all(&mut steps)?,
    }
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

/// Builds and installs what the tests need. Returns the clients that could not be installed.
fn prepare() -> TaskResult<Vec<String>> {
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
}

fn run_all(steps: &mut Steps) -> TaskResult {
    // Its time is simulated, so it can take whatever the other tests leave of the processors.
    let simulation = Background::start(tests(&SIMULATION).arg("--quiet"))?;
    steps.run("the crates' tests", || run_program(own_tests().arg("--no-fail-fast")));
    steps.run("the dashboard's page", dashboard::test);
    steps.run("the rest of the simulation", || simulation.finish());
    steps.run("black-box tests that wait", || {
        black_box(WAITING.into_iter().chain([WAITING_AT_ONCE]))
    });
    let skipped = WAITING.into_iter().flat_map(|name| ["--skip", name]);
    steps.run("other black-box tests", || black_box(skipped.chain(["--test-threads=1"])));
    Ok(())
}

fn black_box<'a>(arguments: impl IntoIterator<Item = &'a str>) -> TaskResult {
    run_program(tests(&BLACK_BOX).args(["--", "--show-output"]).args(arguments))
}

/// Builds all tests and programs. In one command, since the largest crates come last and each of
/// them is built on one core.
pub(crate) fn build() -> TaskResult {
    run_program(tests(&OWN_TESTS).args(SIMULATION).args(BLACK_BOX).arg("--no-run"))?;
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
    // A wrapper of the user's own, such as a cache, stays.
    if cfg!(unix) && std::env::var_os("RUSTC_WRAPPER").is_none() {
        tests.env("RUSTC_WRAPPER", root().join("xtask/rustc-for-tests.sh"));
    }
    tests
}
