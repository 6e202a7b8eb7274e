//! `cargo xtask long`: the tests that take too long for every change. A workflow runs them every night.

use clap::ValueEnum;

use crate::shell::{Steps, TaskResult, cargo, run as run_program};
use crate::{faults, fuzz, kube, releases, sim, suite};

/// Seeds of nodes, with transactions across shards, of machines, and of liveness: about an hour on two cores.
const SEEDS: [u64; 4] = [600, 60, 60, 510];
const FUZZ_SECONDS: u32 = 120;
const UPGRADE_ROUNDS: u64 = 2;

/// A part of the long tests.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Part {
    /// The tests that are marked as long.
    Tests,
    /// Simulated clusters, with other seeds every day.
    Sim,
    /// Every kind of fault on real clusters.
    Faults,
    /// Clients that try to take machines with a memory limit down.
    Overload,
    /// An upgrade from the previous release and back, under load.
    Upgrade,
    /// The operator against a real API server.
    Kube,
    /// Every fuzz target.
    Fuzz,
    /// Packages every crate, and builds it from its package.
    Crates,
}

/// Runs these parts, or all.
pub(crate) fn run(parts: &[Part]) -> TaskResult {
    let mut steps = Steps::default();
    for part in if parts.is_empty() { Part::value_variants() } else { parts } {
        match part {
            Part::Tests => steps.run("long tests", suite::run_long),
            Part::Sim => {
                steps.run("simulation", || sim::run_seeds_of_today(SEEDS[0], sim::Kind::Nodes));
                steps.run("simulation across shards", || {
                    sim::run_seeds_of_today(SEEDS[1], sim::Kind::Transactions)
                });
                steps.run("simulation of machines", || {
                    sim::run_seeds_of_today(SEEDS[2], sim::Kind::Machines)
                });
                steps.run("simulation of liveness", || {
                    sim::run_seeds_of_today(SEEDS[3], sim::Kind::Liveness)
                });
            }
            Part::Faults => {
                steps.run("faults", || faults::run(&[]));
                steps.run("gray faults", || faults::run(&["gray".into()]));
            }
            Part::Overload => steps.run("overload", || faults::run(&["overload".into()])),
            Part::Upgrade => steps
                .run("upgrade", || releases::upgrade(releases::PREVIOUS_RELEASE, UPGRADE_ROUNDS)),
            Part::Kube => steps.run("Kubernetes", || kube::run(&[])),
            Part::Fuzz => steps.run("fuzzing", || fuzz::run(None, FUZZ_SECONDS, false)),
            Part::Crates => steps.run("crates", || {
                run_program(cargo().args(["package", "--workspace", "--locked"]))
            }),
        }
    }
    steps.finish()
}
