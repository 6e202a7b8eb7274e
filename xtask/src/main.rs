//! Repository tasks: builds, checks, tests and measurements. `cargo xtask help` lists them.
//!
//! `verify` never writes to the repository; `fix` may. A task installs the programs that it needs where
//! it can, and else names them.

mod bench;
mod bpf;
mod clients;
mod conda;
mod dashboard;
mod deny;
mod docs;
mod examples;
mod faults;
mod fuzz;
mod images;
mod imports;
mod kind;
mod kube;
mod long;
mod minio;
mod oci;
mod packages;
mod programs;
mod protobuf;
mod redis;
mod releases;
mod shell;
mod sidekiq;
mod sim;
mod style_check;
mod suite;
mod tools;
mod verify;
mod workflows;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Ringfort's repository tasks")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Checks formatting, lints, imports, generated code, style rules and documentation; writes nothing.
    Verify,
    /// Checks only the documentation's links and sizes.
    Docs,
    /// Formats the code and regenerates generated files.
    Fix,
    /// Generates the Rust code of the protobuf files.
    Gen,
    /// Compiles the tracer's eBPF programs; needs clang-14 and llvm-14.
    Bpf,
    /// Runs `cargo test`, and then the tests that need root, rivals, other languages or an idle machine.
    Test(suite::Options),
    /// Runs the tests that take too long for every change.
    Long {
        /// [default: all]
        parts: Vec<long::Part>,
    },
    /// Installs what tests need, without running any.
    Install {
        /// Such as `redis`, `minio` or `clients` [default: what `test` needs].
        needs: Vec<String>,
    },
    /// Checks the dependencies for known advisories, their licences and their sources.
    Deny {
        /// Passed on to `cargo deny check`, such as `--disable-fetch`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Fuzzes the decoders and the command layer.
    Fuzz {
        /// A target in `compat-tests/fuzz/` [default: all].
        name: Option<String>,
        /// Seconds per target.
        #[arg(long, default_value_t = 60)]
        seconds: u32,
        /// Afterwards minimize the corpus and store it in `compat-tests/fuzz/corpus`.
        #[arg(long)]
        keep: bool,
    },
    /// Simulates whole clusters with faults, each from one seed.
    Sim(sim::Options),
    /// Injects faults into real clusters: crashes, partitions, power cuts, damaged disks.
    Faults {
        /// Passed on: names of faults [default: all], `--rounds N`, `--seconds S`, `--shards N`, `--transactions`.
        /// With `gray` first: the faults under which a machine keeps running, but badly.
        /// With `overload`: clients that try to take machines with a memory limit down.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Upgrades a cluster from a release to this version node by node and back, under load.
    Upgrade {
        /// The release, such as 0.1.0, or the commit to start with.
        #[arg(default_value = releases::PREVIOUS_RELEASE)]
        from: String,
        /// How often.
        #[arg(long, default_value_t = 1)]
        rounds: u64,
    },
    /// Records data folders and backups written by a release, with which later versions are tested.
    Golden {
        /// The release's commit; its version must not have a folder yet.
        commit: String,
    },
    /// Tests the operator against a real Kubernetes API server; needs root and micromamba.
    KubeTest {
        /// `life`, `quota`, `backups`, `operators` [default: all], or `serve`: tests nothing and keeps the API
        /// server, the operator and its pods running, for kubectl. With `ipv6`, pods have no IPv4 addresses.
        parts: Vec<String>,
    },
    /// Builds all packages of a release, for amd64 and arm64, in `target/packages`.
    Packages {
        /// Build only those for this processor.
        #[arg(long)]
        architecture: Option<programs::Architecture>,
        /// Build faster, for slower programs.
        #[arg(long)]
        quick: bool,
    },
    /// Builds the container images as archives, without a container engine.
    Images {
        /// The images' tag.
        #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
        tag: String,
        /// Build faster, for slower programs.
        #[arg(long)]
        quick: bool,
    },
    /// Runs Ringfort in a local Kubernetes cluster; needs kind, kubectl and helm.
    Kind {
        #[command(subcommand)]
        kind_command: kind::KindCommand,
        /// Build faster, for slower programs.
        #[arg(long, global = true)]
        quick: bool,
        /// Only print the commands.
        #[arg(long, global = true)]
        dry_run: bool,
    },
    /// Benchmarks Ringfort, Redis and etcd in interleaved rounds; with RINGFORT_BLESS=1 the scenario
    /// `summary` writes docs/concepts/performance.md.
    Bench {
        /// Passed on: names of scenarios [default: all], `--rounds N`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Takes three machines through gigabytes of data, and an hour of work; needs 18 GB of memory and 50 GB of disk.
    Capacity {
        /// `sizes [GB GB]` or `soak [MINUTES]` [default: both].
        arguments: Vec<String>,
    },
}

fn main() -> ExitCode {
    let done = match Cli::parse().task {
        Task::Verify => verify::run(),
        Task::Docs => docs::check(),
        Task::Fix => verify::fix(),
        Task::Gen => protobuf::write(),
        Task::Bpf => bpf::write(),
        Task::Test(options) => suite::run(&options),
        Task::Long { parts } => long::run(&parts),
        Task::Install { needs } => suite::install(&needs),
        Task::Deny { arguments } => deny::run(&arguments),
        Task::Fuzz { name, seconds, keep } => fuzz::run(name.as_deref(), seconds, keep),
        Task::Sim(options) => sim::run(&options),
        Task::Faults { arguments } => faults::run(&arguments),
        Task::Upgrade { from, rounds } => releases::upgrade(&from, rounds),
        Task::Golden { commit } => releases::golden(&commit),
        Task::KubeTest { parts } => kube::run(&parts),
        Task::Packages { architecture, quick } => packages::build(architecture, quick),
        Task::Images { tag, quick } => images::build(&tag, quick),
        Task::Kind { kind_command, quick, dry_run } => kind::execute(kind_command, quick, dry_run),
        Task::Bench { arguments } => bench::run(&arguments),
        Task::Capacity { arguments } => bench::capacity(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error}");
            ExitCode::FAILURE
        }
    }
}
