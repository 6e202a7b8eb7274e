//! The documentation holds: its commands and examples run, and its references match the product.
//!
//! `cargo xtask docs` checks links and sizes.

mod errors;
mod examples;
mod reference;
mod walkthrough;

use std::path::{Path, PathBuf};

/// A file or folder, by its path from the repository's root.
fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(repository(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// A text as a cell of a Markdown table.
fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}
