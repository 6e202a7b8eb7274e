//! Clients in other languages: their programs in `clients/`, and the packages that `cargo xtask`
//! installs for them.

pub mod frameworks;
pub mod programs;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::standalone::target;

/// A file in `clients/`.
pub fn source(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(file)
}

/// An installed or built file, in the folder `COMPAT_CLIENTS`, else in cargo's target folder.
pub fn installed(file: &str) -> PathBuf {
    let folder = std::env::var_os("COMPAT_CLIENTS").map(PathBuf::from);
    folder.unwrap_or_else(|| target().join("compat-clients")).join(file)
}

/// Python with the pinned packages, for a program in `clients/python`.
pub fn python(program: &str) -> Command {
    let mut command = Command::new(installed("python/bin/python"));
    command.arg(source("python").join(program));
    command
}

/// Node.js with the pinned packages, for a program in `clients/node`.
pub fn node(program: &str) -> Command {
    let mut command = Command::new("node");
    command.env("NODE_PATH", installed("node/node_modules")).arg(source("node").join(program));
    command
}
