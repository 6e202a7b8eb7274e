//! `cargo xtask test`: runs all tests with one command.
//!
//! Everything comes from one build. The crates' own tests run first, since their failures are easy to locate. The
//! black-box tests follow, a few at a time. Those that measure times come last, one at a time. A test that failed
//! only by its timing then gets a second try (`flaky`).
//!
//! Many tests wait more than they compute. Work without time limits uses the idle processors meanwhile, with the lowest
//! priority: first the installation of the client libraries, then the simulation.

use std::process::Command;

use crate::flaky::{Failure, Retries, SEED_VARIABLE};
use crate::shell::{
    Background, Steps, TaskResult, Tested, cargo, command, root, run as run_program, run_tests,
    target,
};
use crate::{clients, dashboard, examples, minio, redis, releases, tools};

/// The packages to build and test. Always the same selection, since cargo would rebuild
/// dependencies for another one. Excludes the protobuf generator, whose compiler takes long to
/// build.
pub(crate) const PACKAGES: [&str; 3] = ["--workspace", "--exclude", "xtask-gen"];
/// The crates' own tests.
const OWN_TESTS: [&str; 4] = ["--lib", "--bins", "--test", "it"];
/// The simulated clusters.
pub(crate) const SIMULATION: [&str; 2] = ["--test", "sim"];
/// The tests that run the programs.
const BLACK_BOX: [&str; 2] = ["--test", "black-box"];

/// Black-box tests that need the machine for themselves, by parts of their names: they limit a time or a count, or an
/// election would fail them.
const ALONE: [&str; 10] = [
    "clients::clients_of_six_languages",
    "clients_work_undisturbed",
    "cluster::cost::",
    "comparison::stories::scripted_commands",
    "faults::hangups::",
    "faults::long_command::",
    "faults::strikes::a_killed_leader",
    "faults::trials::large_values",
    "large::",
    "programs::frameworks_with_their_defaults",
];
/// For the others. They also pass five at a time on two cores.
const SIDE_BY_SIDE: &str = "--test-threads=3";

/// Runs the suite, or the black-box tests whose names contain `filter`. Continues after a failure, so that one run
/// shows all of them.
pub(crate) fn run(filter: Option<&str>) -> TaskResult {
    let mut steps = Steps::default();
    let installing = steps.run_required("building", prepare)?;
    if filter.is_none() {
        steps.run("the crates' tests", || run_tests(own_tests().arg("--no-fail-fast")));
    }
    let mut not_installed = Vec::new();
    steps.run("the rest of installing clients", || {
        installing.finish()?;
        // Installs nothing more, and returns what is missing.
        not_installed = clients::install()?;
        Ok(())
    });
    let mut retries = Retries::default();
    match filter {
        Some(filter) => {
            steps.run("black-box tests", || first_try(&mut retries, ["--test-threads=1", filter]));
        }
        None => run_others(&mut steps, &mut retries)?,
    }
    if retries.are_due() {
        steps.run("second tries", || retries.run(second_try));
    }
    for clients in not_installed {
        println!("NOT RUN: {clients}");
    }
    if filter.is_none() {
        println!("NOT RUN: the operator against a real API server: cargo xtask kube-test");
        if std::env::var_os(releases::OLD_SERVER_VARIABLE).is_none() {
            println!("NOT RUN: an upgrade from a release under load: cargo xtask upgrade");
        }
        println!("NOT RUN: a search for inputs that fail: cargo xtask fuzz");
    }
    print!("{}", retries.summary());
    steps.finish()
}

/// Builds and installs what the crates' tests need. Returns the installation of the clients, which goes on.
fn prepare() -> TaskResult<Background> {
    tools::ensure(&[tools::REDIS_SERVER, tools::REDIS_CLI, tools::REDIS_BENCHMARK])?;
    tools::ensure(&tools::FOR_FAULTS)?;
    tools::ensure(&tools::PROFILERS)?;
    let xtask = std::env::current_exe().map_err(|error| format!("cannot find xtask: {error}"))?;
    // Both may call apt, so one follows the other.
    let install = || {
        redis::install()?;
        minio::install()?;
        Background::start(command(xtask).arg("clients"))
    };
    std::thread::scope(|scope| {
        let installing = scope.spawn(install);
        let built = build();
        let installing = installing.join().expect("no panic")?;
        match built {
            Ok(()) => Ok(installing),
            // An installation that is cut off may leave apt's packages half configured.
            Err(error) => installing.finish().and(Err(error)),
        }
    })
}

/// Runs everything but the crates' own tests.
fn run_others(steps: &mut Steps, retries: &mut Retries) -> TaskResult {
    let simulation = Background::start(tests(&SIMULATION).arg("--quiet"))?;
    steps.run("the dashboard's page", dashboard::test);
    steps.run("the examples' types", examples::check_types);
    let others = ALONE.into_iter().flat_map(|name| ["--skip", name]);
    steps.run("black-box tests side by side", || first_try(retries, others.chain([SIDE_BY_SIDE])));
    // Even with the lowest priority it would disturb the tests that measure times.
    steps.run("the rest of the simulation", || simulation.finish());
    steps.run("black-box tests that run alone", || {
        first_try(retries, ALONE.into_iter().chain(["--test-threads=1"]))
    });
    Ok(())
}

fn first_try<'a>(
    retries: &mut Retries,
    arguments: impl IntoIterator<Item = &'a str>,
) -> TaskResult {
    retries.judge(&Tested::run(black_box().args(arguments))?)
}

fn second_try(failure: &Failure) -> TaskResult<Tested> {
    let seed = failure.seed().map(|seed| (SEED_VARIABLE, seed));
    Tested::run(black_box().args(["--exact", &failure.name]).envs(seed))
}

fn black_box() -> Command {
    let mut tests = tests(&BLACK_BOX);
    tests.args(["--", "--show-output"]);
    tests
}

/// Builds all tests and programs. In one command, since the largest crates come last and each of
/// them is built on one core.
pub(crate) fn build() -> TaskResult {
    let mut all = tests(&OWN_TESTS);
    if !target().join("debug/ringfort").exists() {
        // For `rustc-for-tests.sh`.
        all.env("RINGFORT_FIRST_BUILD", "1");
    }
    run_program(all.args(SIMULATION).args(BLACK_BOX).arg("--no-run"))?;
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
