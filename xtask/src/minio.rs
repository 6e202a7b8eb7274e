//! Installs MinIO, the object storage that the tests back up to, in `target/compat-minio`.

use std::path::Path;

use crate::clients::install_once;
use crate::conda;
use crate::shell::{TaskResult, target};

/// The version of conda-forge's package.
const VERSION: &str = "2025.01.20.14.49.07";
/// The variable with the path of another copy.
const PROGRAM_VARIABLE: &str = "COMPAT_MINIO";

/// Installs it, unless it is there.
pub(crate) fn install() -> TaskResult {
    if std::env::var_os(PROGRAM_VARIABLE).is_some() {
        return Ok(());
    }
    install_once(&target().join("compat-minio"), VERSION, download).map_err(|why| {
        format!(
            "the tests back up to MinIO, which could not be installed: {why}\n\
             To use another copy, set {PROGRAM_VARIABLE} to the path of its program."
        )
    })
}

fn download(folder: &Path) -> TaskResult {
    conda::install(folder, "minio-server", VERSION, "minio").map(drop)
}
