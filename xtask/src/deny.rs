//! `cargo xtask deny`: checks the dependencies against `deny.toml` with cargo-deny.
//!
//! It is not among the tests: it downloads the list of advisories, and its result changes without a commit.

use crate::shell::{TaskResult, command, output, run as run_program};

/// Runs all checks. An exception that no dependency needs any more fails too.
pub(crate) fn run(arguments: &[String]) -> TaskResult {
    if output(command("cargo").args(["deny", "--version"])).is_err() {
        run_program(command("cargo").args(["install", "--locked", "--quiet", "cargo-deny@^0.19"]))?;
    }
    let check = ["deny", "check", "--deny", "advisory-not-detected"];
    run_program(command("cargo").args(check).args(arguments))
}
