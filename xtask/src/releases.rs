//! `cargo xtask upgrade` and `golden`: tasks that need the programs of another commit, which are
//! built in `target/releases`.

use std::path::PathBuf;

use crate::shell::{TaskResult, cargo, command, output, run, server, target};
use crate::{tools, verify};

/// The versions that were released and their commits, the oldest first.
const RELEASES: [(&str, &str); 4] =
    [("0.1.0", "c0956636"), ("0.2.0", "7412bdcc"), ("0.3.0", "f42537fc"), ("0.4.0", "32ada75b")];
/// The version of the latest release.
pub(crate) const PREVIOUS_RELEASE: &str = RELEASES[RELEASES.len() - 1].0;
/// The variable that tells the tests where the older server is.
pub(crate) const OLD_SERVER_VARIABLE: &str = "RINGFORT_OLD_BIN";

/// Upgrades a cluster from that release or commit to this version and back, `rounds` times.
pub(crate) fn upgrade(from: &str, rounds: u64) -> TaskResult {
    let older = build(commit_of(from), &["ringfort"])?;
    verify::build_programs()?;
    let mut faults = cargo();
    faults.args([
        "run",
        "--quiet",
        "--package",
        "compat-tests",
        "--bin",
        "faults",
        "--",
        "upgrade",
    ]);
    faults.args(["--rounds", &rounds.to_string()]);
    run(faults.env("RINGFORT_BIN", server()).env(OLD_SERVER_VARIABLE, older))
}

/// Records that commit's folder in `compat-tests/golden`.
pub(crate) fn golden(commit: &str) -> TaskResult {
    tools::expect_root()?;
    tools::ensure(&tools::FOR_FAULTS)?;
    tools::ensure(&[tools::REDIS_SERVER])?;
    let release = build(commit, &["ringfort", "ringfort-operator", "ringfort-trace"])?;
    let source = release.ancestors().nth(3).expect("its worktree, which has target/release");
    let mut golden = cargo();
    golden.args(["run", "--quiet", "--package", "compat-tests", "--bin", "golden", "--"]);
    run(golden.arg(source).env("RINGFORT_BIN", &release))
}

/// The commit of a release; any other name is left to git.
fn commit_of(name: &str) -> &str {
    RELEASES.iter().find(|(version, _)| *version == name).map_or(name, |(_, commit)| commit)
}

/// Builds programs of a commit in a separate worktree; returns the path of its server.
fn build(commit: &str, packages: &[&str]) -> TaskResult<PathBuf> {
    let revision = format!("{commit}^{{commit}}");
    let commit = output(command("git").args(["rev-parse", "--verify", &revision]))?;
    let folder = target().join("releases").join(commit.trim());
    if !folder.join("Cargo.toml").exists() {
        // Forced, since git may still know a worktree that was deleted with the target folder.
        let mut worktree = command("git");
        worktree
            .args(["worktree", "add", "--quiet", "--force", "--detach"])
            .arg(&folder)
            .arg(commit.trim());
        run(&mut worktree)?;
    }
    let mut build = cargo();
    build.args(["build", "--release", "--locked", "--target-dir"]).arg(folder.join("target"));
    build.args(packages.iter().flat_map(|package| ["--package", package]));
    run(build.current_dir(&folder))?;
    Ok(folder.join("target/release/ringfort"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_can_start_from_every_recorded_release() {
        let entries = std::fs::read_dir(crate::shell::root().join("compat-tests/golden")).unwrap();
        let folders = entries.flatten().filter(|entry| entry.path().is_dir());
        let mut recorded: Vec<_> = folders.map(|folder| folder.file_name()).collect();
        recorded.sort();
        assert_eq!(recorded, RELEASES.map(|(version, _)| version));
        assert_eq!([commit_of("0.1.0"), commit_of("HEAD~1")], ["c0956636", "HEAD~1"]);
    }
}
