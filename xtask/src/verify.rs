//! `cargo xtask verify` and `fix`: checks that need no test run, and their automatic fixes.

use crate::shell::{Steps, TaskResult, cargo, run as run_program};
use crate::{bpf, docs, imports, protobuf, style_check, suite, workflows};

/// The variable that makes a test write its expected file instead of comparing it.
const BLESS_VARIABLE: &str = "RINGFORT_BLESS";

/// Runs all checks, even after a failure; writes nothing.
pub(crate) fn run() -> TaskResult {
    let mut steps = Steps::default();
    steps.run("format", || run_program(cargo().args(["fmt", "--all", "--check"])));
    steps.run("imports", imports::check);
    steps.run("style", style_check::check);
    steps.run("documentation", docs::check);
    steps.run("workflows", workflows::check);
    steps.run("protobuf code", protobuf::check);
    steps.run("the tracer's eBPF objects", bpf::check);
    steps.run("clippy", clippy);
    steps.finish()
}

/// Formats the code and regenerates generated files.
pub(crate) fn fix() -> TaskResult {
    protobuf::write()?;
    run_program(cargo().args(["fmt", "--all"]))?;
    // The tests of generated pages write them.
    run_program(suite::cargo_test().args(["--quiet", "page"]).env(BLESS_VARIABLE, "1"))
}

/// Builds the programs that benchmarks and fault tests run.
pub(crate) fn build_programs() -> TaskResult {
    let mut build = cargo();
    build.args(["build", "--release", "--package", "ringfort", "--package", "ringfort-trace"]);
    run_program(&mut build)
}

fn clippy() -> TaskResult {
    let mut clippy = cargo();
    clippy.args(["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"]);
    run_program(&mut clippy)
}
