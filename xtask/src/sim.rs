//! `cargo xtask sim`: simulates whole clusters, each in one thread and from one seed.
//!
//! The simulation is a test of the server (`server/tests/sim`). This passes the options to it.

use clap::Args;

use crate::shell::{TaskResult, run as run_program};
use crate::suite;

/// Long enough for several faults, and short enough to read the trace.
const SECONDS: u64 = 4;

/// What to simulate.
#[derive(Args)]
pub(crate) struct Options {
    /// Number of clusters.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Seed of the first cluster.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Simulated seconds with faults in each cluster.
    #[arg(long, default_value_t = SECONDS)]
    seconds: u64,
    /// Simulate only the cluster with this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Print its events, one per line.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Use clusters of several shards that forward, and send transactions across them.
    #[arg(long)]
    transactions: bool,
    /// Run machines that join, are drained, replaced and recovered; `--seconds` is the number of these changes.
    #[arg(long, conflicts_with_all = ["transactions", "planted"])]
    machines: bool,
    /// Let one fault last for ever, and check that the healthy machines serve in time; `--seconds` scales how long.
    #[arg(long, conflicts_with_all = ["transactions", "machines", "planted"])]
    liveness: bool,
    /// Plant a bug that the simulation has to find: one by name, or `all`.
    #[arg(long)]
    planted: Option<String>,
    /// Build the simulation with optimisation, which pays from some hundred seeds on.
    #[arg(long)]
    optimised: bool,
}

/// What a seed runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Nodes,
    Transactions,
    Machines,
    Liveness,
}

/// Runs so many seeds that no earlier day has had.
pub(crate) fn run_seeds_of_today(seeds: u64, kind: Kind) -> TaskResult {
    let day = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / (24 * 60 * 60);
    let (first, seconds) = (day * seeds, SECONDS);
    let (transactions, machines) = (kind == Kind::Transactions, kind == Kind::Machines);
    run(&Options {
        seeds,
        first,
        seconds,
        seed: None,
        trace: false,
        transactions,
        machines,
        liveness: kind == Kind::Liveness,
        planted: None,
        optimised: false,
    })
}

/// Runs the simulation.
pub(crate) fn run(options: &Options) -> TaskResult {
    let test = match (options.seed, &options.planted) {
        (Some(_), _) => "one_seed",
        (None, Some(_)) => "planted_bugs_are_found",
        (None, None) if options.transactions => {
            "transactions_across_shards_are_strictly_serializable_whatever_happens"
        }
        (None, None) if options.machines => "machines_grow_drain_and_recover_whatever_happens",
        (None, None) if options.liveness => "healthy_machines_serve_beside_a_lasting_fault",
        (None, None) => "clusters_keep_their_promises_whatever_happens",
    };
    let mut tests = suite::cargo_test();
    if options.optimised {
        tests.args(["--profile", "sim", "--package", "ringfort"]);
    }
    tests.args(["--test", "sim", "--quiet", "--", "--exact", &format!("runs::{test}")]);
    tests.args(["--include-ignored", "--nocapture"]);
    tests.env("SIM_SEEDS", options.seeds.to_string()).env("SIM_FIRST", options.first.to_string());
    tests.env("SIM_SECONDS", options.seconds.to_string());
    tests.envs(options.seed.map(|seed| ("SIM_SEED", seed.to_string())));
    tests.envs(options.trace.then_some(("SIM_TRACE", "1")));
    tests.envs(options.transactions.then_some(("SIM_TRANSACTIONS", "1")));
    tests.envs(options.machines.then_some(("SIM_FLEET", "1")));
    tests.envs(options.liveness.then_some(("SIM_LIVENESS", "1")));
    tests.envs(options.planted.as_ref().map(|name| ("SIM_PLANTED", name)));
    run_program(&mut tests)
}
