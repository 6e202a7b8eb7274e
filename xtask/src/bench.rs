//! `cargo xtask bench`: builds the programs and runs the benchmarks in `compat-tests`.

use std::path::PathBuf;
use std::process::Command;

use crate::shell::{TaskResult, cargo, run as run_program, server, target};
use crate::tools::{self, Tool};
use crate::{clients, redis, verify};

const OTHER_SERVERS: [Tool; 4] =
    [tools::REDIS_SERVER, tools::REDIS_CLI, tools::REDIS_BENCHMARK, tools::ETCD];

/// The scenarios that need [`tools::PROFILERS`].
const PROFILES: [&str; 3] = ["instructions", "system-calls", "flames"];

/// The scenarios that run BullMQ and Sidekiq.
const QUEUES: [&str; 2] = ["queues", "summary"];

/// Runs the scenarios named in `arguments`, or all.
pub(crate) fn run(arguments: &[String]) -> TaskResult {
    tools::ensure(&OTHER_SERVERS)?;
    let names = match arguments {
        [flag, _, names @ ..] if flag == "--rounds" => names,
        names => names,
    };
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    let is_wanted = |scenario: &str| names.is_empty() || names.iter().any(|name| name == scenario);
    if PROFILES.into_iter().any(is_wanted) {
        tools::ensure(&tools::PROFILERS)?;
        let inferno = installed("inferno", "^0.12", "inferno-flamegraph")?;
        let folders = inferno.parent().map(PathBuf::from).into_iter();
        let folders = folders.chain(std::env::split_paths(&path));
        path = std::env::join_paths(folders).map_err(|error| error.to_string())?;
    }
    redis::install()?;
    if QUEUES.into_iter().any(is_wanted) {
        clients::install_named(&["BullMQ", "Sidekiq"])?;
    }
    run_program(measuring("bench", arguments)?.env("PATH", path))
}

/// `cargo xtask capacity`.
pub(crate) fn capacity(arguments: &[String]) -> TaskResult {
    run_program(&mut measuring("capacity", arguments)?)
}

/// Builds the server, and returns the command for a program that measures it.
fn measuring(program: &str, arguments: &[String]) -> TaskResult<Command> {
    verify::build_programs()?;
    let mut command = cargo();
    command.args([
        "run",
        "--release",
        "--quiet",
        "--package",
        "compat-tests",
        "--bin",
        program,
        "--",
    ]);
    command.args(arguments).env("RINGFORT_BIN", server());
    Ok(command)
}

/// Returns the path of a crate's program, and installs it in the build folder if it is missing. It
/// is only run and not a dependency, since its licence may be incompatible with ours.
fn installed(crate_name: &str, version: &str, program: &str) -> TaskResult<PathBuf> {
    let root = target().join(crate_name);
    let program = root.join("bin").join(program);
    if !program.is_file() {
        let mut install = cargo();
        install.args([
            "install",
            crate_name,
            "--version",
            version,
            "--locked",
            "--quiet",
            "--root",
        ]);
        run_program(install.arg(&root))?;
    }
    Ok(program)
}
