//! Unpacks Sidekiq 8 and the Ruby that it requires from Debian unstable, whose releases have older ones.
//!
//! Nothing is installed on the machine, and root is not needed: apt gets sources, lists and a cache of its own. Only
//! the major version is pinned (`ruby/packages.txt`), since unstable keeps just the newest upload of a package.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::clients::source;
use crate::shell::{TaskResult, command, output, read, run};

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// The machine's mirror of Debian.
pub(crate) fn mirror() -> TaskResult<String> {
    let mut targets = command("apt-get");
    // Without the last option it lists nothing until the first `apt-get update`.
    targets.args(["indextargets", "--format", "$(REPO_URI)", "--no-release-info"]);
    let sources = output(&mut targets)?;
    let mirror = sources.lines().find(|address| address.ends_with("/debian/"));
    match mirror {
        Some(mirror) if Path::new(KEYRING).is_file() => Ok(mirror.to_owned()),
        _ => Err("it comes from Debian's archive, which is not among apt's sources".to_owned()),
    }
}

/// Makes `ruby` and `root/usr/bin/sidekiq` in this folder.
pub(crate) fn install(folder: &Path) -> TaskResult {
    let (state, root) = (folder.join("apt"), folder.join("root"));
    // Another version, or an interrupted run, may have left files.
    let _ = fs::remove_dir_all(&state);
    let _ = fs::remove_dir_all(&root);
    download(&state)?;
    let archives = state.join("archives");
    let files = fs::read_dir(&archives).map_err(|e| format!("{}: {e}", archives.display()))?;
    for file in files.flatten().map(|file| file.path()) {
        if file.extension().is_some_and(|extension| extension == "deb") {
            output(command("dpkg-deb").arg("--extract").arg(file).arg(&root))?;
        }
    }
    // The lists are larger than what was unpacked.
    let _ = fs::remove_dir_all(&state);
    let ruby = folder.join("ruby");
    fs::copy(source("ruby/ruby.sh"), &ruby).map_err(|e| format!("{}: {e}", ruby.display()))?;
    run(command("sh").arg(ruby).arg(root.join("usr/bin/sidekiq")).arg("--version"))
}

/// Downloads the packages, with all that they depend on, to `archives` in this folder.
fn download(state: &Path) -> TaskResult {
    let sources = format!("deb [signed-by={KEYRING} target=Packages] {} sid main\n", mirror()?);
    fs::create_dir_all(state.join("lists/partial"))
        .and_then(|()| fs::create_dir_all(state.join("archives/partial")))
        .and_then(|()| fs::write(state.join("sources.list"), sources))
        // No package counts as installed.
        .and_then(|()| fs::write(state.join("status"), ""))
        .map_err(|e| format!("{}: {e}", state.display()))?;
    run(apt(state).args(["update", "--error-on=any"]))?;
    let packages = read(&source("ruby/packages.txt"))?;
    let mut download = apt(state);
    download.args(["install", "--yes", "--download-only", "--no-install-recommends"]);
    run(download.args(packages.lines()))
}

fn apt(state: &Path) -> Command {
    let mut apt = command("apt-get");
    for (option, path) in [
        ("Dir::Etc::sourcelist", state.join("sources.list")),
        ("Dir::Etc::sourceparts", "/dev/null".into()),
        ("Dir::State", state.to_owned()),
        ("Dir::State::status", state.join("status")),
        ("Dir::Cache", state.to_owned()),
    ] {
        apt.arg("-o").arg(format!("{option}={}", path.display()));
    }
    apt.arg("-qq");
    apt
}
