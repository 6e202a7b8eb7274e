//! Finds the commit that is built.
//!
//! Only release builds name the commit, since a new one compiles the programs again. Without git, or outside of a
//! clone, `RINGFORT_COMMIT` can name it.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=RINGFORT_COMMIT");
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let version = variable("CARGO_PKG_VERSION").expect("cargo sets it");
    let is_release = variable("PROFILE").is_some_and(|profile| profile == "release");
    let commit = variable("RINGFORT_COMMIT").or_else(|| is_release.then(commit_of_clone).flatten());
    let commit = commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
    println!("cargo::rustc-env=RINGFORT_VERSION={version}{commit}");
}

/// The commit that is checked out, if this is a clone.
fn commit_of_clone() -> Option<String> {
    // The log of HEAD changes with every commit and every checkout.
    let arguments = ["rev-parse", "--show-prefix", "--git-path", "logs/HEAD", "--short=10", "HEAD"];
    let output =
        Command::new("git").args(arguments).output().ok().filter(|o| o.status.success())?;
    let said = String::from_utf8(output.stdout).ok()?;
    let mut lines = said.lines();
    let (folder, log, commit) = (lines.next()?, lines.next()?, lines.next()?);
    // Otherwise this is a copy of the source inside another repository.
    let is_ours = folder == "crates/version/";
    if !is_ours {
        return None;
    }
    // Cargo runs a build script again and again if such a file is missing.
    if std::path::Path::new(log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    Some(commit.to_owned())
}
