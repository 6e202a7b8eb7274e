//! The Debian package: the programs, systemd units and their configuration, from `packaging`.

use std::path::Path;

use super::{PROGRAMS, VERSION, help};
use crate::oci::empty_folder;
use crate::programs::Architecture;
use crate::shell::{TaskResult, command, read, root, run};

/// Files of `packaging`, where they are installed, and their permissions.
const FILES: [(&str, &str, &str); 9] = [
    ("ringfort.service", "usr/lib/systemd/system/ringfort.service", "644"),
    ("ringfort.service", "usr/lib/systemd/system/ringfort-machine.service", "644"),
    ("machine.conf", "usr/lib/systemd/system/ringfort-machine.service.d/machine.conf", "644"),
    ("machine.env", "etc/ringfort/machine.env", "644"),
    ("ringfort.conf", "etc/ringfort/ringfort.conf", "640"),
    ("deb/conffiles", "DEBIAN/conffiles", "644"),
    ("deb/postinst", "DEBIAN/postinst", "755"),
    ("deb/prerm", "DEBIAN/prerm", "755"),
    ("deb/postrm", "DEBIAN/postrm", "755"),
];

pub(super) fn write(
    folder: &Path,
    programs: &Path,
    pages: &Path,
    architecture: Architecture,
) -> TaskResult {
    // Debian sorts 1.0~rc.1 before 1.0, as Cargo does 1.0-rc.1.
    let version = VERSION.replace('-', "~");
    let package = folder.join(format!("ringfort_{version}_{}.deb", architecture.name()));
    let staged = package.with_extension("tmp");
    empty_folder(&staged)?;
    let packaging = root().join("xtask/packaging");
    for program in PROGRAMS {
        install(&programs.join(program), &staged.join("usr/bin").join(program), "755")?;
    }
    for (file, path, mode) in FILES {
        install(&packaging.join(file), &staged.join(path), mode)?;
    }
    let documentation = staged.join("usr/share/doc");
    std::fs::create_dir_all(&documentation).map_err(|error| error.to_string())?;
    run(command("cp").arg("-r").arg(pages).arg(documentation.join("ringfort")))?;
    // The name under which Debian's tools look for it.
    let copyright = documentation.join("ringfort/copyright");
    std::fs::rename(documentation.join("ringfort/LICENSE"), &copyright)
        .map_err(|error| format!("{}: {error}", copyright.display()))?;
    move_help(&documentation.join("ringfort"), &staged)?;

    let control = read(&packaging.join("deb/control"))?;
    let control = control.replace("VERSION", &version).replace("ARCHITECTURE", architecture.name());
    std::fs::write(staged.join("DEBIAN/control"), control).map_err(|error| error.to_string())?;
    run(command("dpkg-deb").args(["--root-owner-group", "--build"]).arg(&staged).arg(&package))?;
    std::fs::remove_dir_all(&staged).map_err(|error| format!("{}: {error}", staged.display()))
}

/// Moves the manual pages and completions from the documentation to where `man` and the shells look for them.
fn move_help(documentation: &Path, staged: &Path) -> TaskResult {
    run(command("mv").arg(documentation.join(help::MAN)).arg(staged.join("usr/share")))?;
    let completions = documentation.join(help::COMPLETIONS);
    for (_, name, folder) in help::SHELLS {
        install(&completions.join(name), &staged.join(folder).join(name), "644")?;
    }
    std::fs::remove_dir_all(&completions)
        .map_err(|error| format!("{}: {error}", completions.display()))
}

/// Copies a file with these permissions, and creates its folder.
fn install(from: &Path, to: &Path, mode: &str) -> TaskResult {
    run(command("install").args(["-D", "--mode", mode]).arg(from).arg(to))
}
