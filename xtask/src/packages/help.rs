//! Manual pages and shell completions, which `ringfort` generates from its command line.

use std::path::Path;

use crate::oci::empty_folder;
use crate::shell::{TaskResult, command, output, run};

/// The folders among the pages. `man` is laid out for `MANPATH`.
pub(super) const FOLDERS: [&str; 2] = [MAN, COMPLETIONS];
pub(super) const MAN: &str = "man";
pub(super) const COMPLETIONS: &str = "completions";

/// Each shell, the name under which it loads a completion script, and its folder for those on Debian.
pub(super) const SHELLS: [(&str, &str, &str); 3] = [
    ("bash", "ringfort", "usr/share/bash-completion/completions"),
    ("zsh", "_ringfort", "usr/share/zsh/vendor-completions"),
    ("fish", "ringfort.fish", "usr/share/fish/vendor_completions.d"),
];

/// Writes both folders into `pages`. `program` has to run on this machine.
pub(super) fn write(program: &Path, pages: &Path) -> TaskResult {
    let (man, completions) = (pages.join(MAN), pages.join(COMPLETIONS));
    run(command(program).arg("manpages").arg(man.join("man1")))?;
    // Without names and times in the files, so that packages are reproducible.
    run(command("gzip").args(["--best", "--no-name", "--recursive"]).arg(&man))?;
    empty_folder(&completions)?;
    for (shell, name, _) in SHELLS {
        let script = output(command(program).args(["completions", shell]))?;
        let file = completions.join(name);
        std::fs::write(&file, script).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(())
}
