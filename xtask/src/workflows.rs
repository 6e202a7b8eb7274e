//! Checks the GitHub workflows with actionlint, which is installed in `target/actionlint`.

use std::path::Path;

use crate::clients::install_once;
use crate::conda;
use crate::shell::{TaskResult, command, run, target};

/// The version of conda-forge's package.
const VERSION: &str = "1.7.12";

pub(crate) fn check() -> TaskResult {
    let folder = target().join("actionlint");
    install_once(&folder, VERSION, download)?;
    // It would use these two where they happen to be installed, so that machines would disagree.
    run(command(folder.join("actionlint")).args(["-shellcheck=", "-pyflakes="]))
}

fn download(folder: &Path) -> TaskResult {
    conda::install(folder, "actionlint", VERSION, "actionlint").map(drop)
}
