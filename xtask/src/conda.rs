//! Installs programs from conda-forge, where Debian has none or older ones.

use std::env::consts::OS;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::shell::{TaskResult, command, output, run};

/// Installs a package with its libraries, and links its program into `folder`. Returns what that prints for
/// `--version`.
pub(crate) fn install(
    folder: &Path,
    package: &str,
    version: &str,
    program: &str,
) -> TaskResult<String> {
    link(folder, package, version, &[program])?;
    output(command(folder.join(program)).arg("--version"))
}

/// Installs a package with its libraries, and links these of its programs into `folder`.
pub(crate) fn link(folder: &Path, package: &str, version: &str, programs: &[&str]) -> TaskResult {
    if OS != "linux" {
        return Err(format!("there are no packages for {OS}"));
    }
    if output(command("micromamba").arg("--version")).is_err() {
        return Err(
            "micromamba is missing. Install micromamba, the package manager for conda-forge, \
             in a folder of PATH."
                .to_owned(),
        );
    }
    // An environment for each package: those of Redis and Valkey exclude each other.
    let name = format!("{package}-{version}");
    let environment = folder.join(&name);
    let _ = fs::remove_dir_all(&environment);
    let mut micromamba = command("micromamba");
    micromamba.args(["create", "--quiet", "--yes", "--prefix"]).arg(&environment);
    micromamba.args(["--override-channels", "--channel", "conda-forge"]);
    run(micromamba.arg(format!("{package}=={version}")))?;
    programs.iter().try_for_each(|program| {
        let link = folder.join(program);
        let _ = fs::remove_file(&link);
        symlink(Path::new(&name).join("bin").join(program), &link)
            .map_err(|e| format!("{}: {e}", link.display()))
    })
}
