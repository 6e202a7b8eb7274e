//! `cargo xtask packages`: builds everything that a release consists of, in `target/packages`.
//!
//! All programs are static, so one build for each processor serves the Debian package, the archive and the images.

mod chart;
mod deb;
mod help;
mod licenses;

use std::path::{Path, PathBuf};

use crate::oci::{empty_folder, tar};
use crate::programs::{self, Architecture};
use crate::shell::{TaskResult, command, output, run, target};
use crate::{images, tools};

/// The version of all packages.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The programs for a machine without containers.
const PROGRAMS: [&str; 2] = ["ringfort", "ringfort-trace"];
/// The file with the licences of the libraries in them.
const LICENSES: &str = "LICENSES-OF-LIBRARIES";
/// What is packed beside them. The pages link to each other, so they keep their paths.
const PAGES: [&str; 5] = ["README.md", "LICENSE", "SECURITY.md", "CHANGELOG.md", "docs"];

/// Builds all packages, or those for one processor. `quick`: from slower programs, to try the packages.
pub(crate) fn build(only: Option<Architecture>, quick: bool) -> TaskResult {
    let folder = target().join("packages");
    empty_folder(&folder)?;
    tools::ensure(&[tools::DPKG])?;
    let pages = pages()?;
    // Only this machine's program can be run. If it is not packaged itself, a quick build of it is enough.
    let here = Architecture::here();
    let is_quick = quick || only.is_some_and(|only| only != here);
    help::write(&programs::build(here, &images::PROGRAMS, is_quick)?.join("ringfort"), &pages)?;
    for architecture in Architecture::ALL {
        if only.is_some_and(|only| only != architecture) {
            continue;
        }
        let programs = programs::build(architecture, &images::PROGRAMS, quick)?;
        write_archive(&folder, &programs, &pages, architecture)?;
        deb::write(&folder, &programs, &pages, architecture)?;
        images::write_all(&folder, &programs, architecture, VERSION)?;
    }
    chart::write(&folder)?;
    write_checksums(&folder)?;
    println!("the packages are in {}", folder.display());
    Ok(())
}

/// A folder with the documentation and the licences, ours and those of the libraries in the programs.
fn pages() -> TaskResult<PathBuf> {
    let pages = target().join("packages.pages");
    empty_folder(&pages)?;
    run(command("cp").arg("-r").args(PAGES).arg(&pages))?;
    let licenses = pages.join(LICENSES);
    std::fs::write(&licenses, licenses::text(&PROGRAMS)?)
        .map_err(|error| format!("{}: {error}", licenses.display()))?;
    Ok(pages)
}

/// Writes the archive for any Linux: the programs and the pages in one folder.
fn write_archive(
    folder: &Path,
    programs: &Path,
    pages: &Path,
    architecture: Architecture,
) -> TaskResult {
    let name = format!("ringfort-{VERSION}-linux-{}", architecture.name());
    let mut pack = tar();
    pack.arg("--mode=u+w,go=rX")
        .arg(format!("--transform=s,^,{name}/,"))
        .arg("--create")
        .arg("--gzip");
    pack.arg("--file").arg(folder.join(format!("{name}.tar.gz")));
    pack.arg("-C").arg(programs).args(PROGRAMS).arg("-C").arg(pages).arg(LICENSES).args(PAGES);
    pack.args(help::FOLDERS);
    run(&mut pack)
}

/// Writes the file that `sha256sum --check` reads.
fn write_checksums(folder: &Path) -> TaskResult {
    let entries = std::fs::read_dir(folder).map_err(|error| error.to_string())?;
    let mut names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
    names.sort();
    let sums = output(command("sha256sum").args(names).current_dir(folder))?;
    let file = folder.join("SHA256SUMS");
    std::fs::write(&file, sums).map_err(|error| format!("{}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::shell::read;

    /// An empty folder for a package, and those of its programs and pages. The programs are texts: building them takes
    /// minutes.
    fn folders(test: &str) -> [PathBuf; 3] {
        let folder = target().join("tests/packages").join(test);
        empty_folder(&folder).unwrap();
        let (programs, pages) = (folder.join("programs"), folder.join("pages"));
        [&programs, &pages].into_iter().for_each(|folder| empty_folder(folder).unwrap());
        PROGRAMS.iter().for_each(|name| std::fs::write(programs.join(name), "").unwrap());
        run(command("cp").arg("-r").args(PAGES).arg(&pages)).unwrap();
        std::fs::write(pages.join(LICENSES), "").unwrap();
        std::fs::create_dir_all(pages.join("man/man1")).unwrap();
        std::fs::write(pages.join("man/man1/ringfort.1"), "").unwrap();
        help::write(Path::new("true"), &pages).unwrap();
        [folder, programs, pages]
    }

    #[test]
    fn the_archive_has_programs_and_pages() {
        let [folder, programs, pages] = folders("archive");
        write_archive(&folder, &programs, &pages, Architecture::Amd64).unwrap();
        let archive = folder.join(format!("ringfort-{VERSION}-linux-amd64.tar.gz"));
        let files = output(command("tar").arg("-tzf").arg(archive)).unwrap();
        for file in [
            "ringfort",
            "LICENSE",
            "README.md",
            "docs/reference/settings.md",
            "man/man1/ringfort.1.gz",
            "completions/_ringfort",
        ] {
            let path = format!("ringfort-{VERSION}-linux-amd64/{file}");
            assert!(files.lines().any(|line| line == path), "no {path} in\n{files}");
        }
    }

    #[test]
    #[ignore = "cargo xtask test: dpkg"]
    fn the_debian_package_has_programs_pages_and_metadata() {
        let [folder, programs, pages] = folders("deb");
        deb::write(&folder, &programs, &pages, Architecture::Arm64).unwrap();
        let package = folder.join(format!("ringfort_{}_arm64.deb", VERSION.replace('-', "~")));
        let fields = output(command("dpkg-deb").arg("--field").arg(&package)).unwrap();
        assert!(fields.contains("Architecture: arm64\n"), "{fields}");
        let files = output(command("dpkg-deb").arg("--contents").arg(&package)).unwrap();
        for file in [
            "-rwxr-xr-x root/root",
            "-rw-r----- root/root",
            "./etc/ringfort/ringfort.conf",
            "./usr/share/man/man1/ringfort.1.gz",
            "./usr/share/bash-completion/completions/ringfort",
        ] {
            assert!(files.contains(file), "no {file} in\n{files}");
        }
    }

    #[test]
    fn the_chart_has_the_resources_and_the_version() {
        let folder = target().join("tests/packages/chart");
        empty_folder(&folder).unwrap();
        chart::write(&folder).unwrap();
        let chart = folder.join(format!("ringfort-operator-{VERSION}.tgz"));
        let crd = "ringfort-operator/crds/kvstores.yaml";
        let crd = output(command("tar").arg("-xzOf").arg(&chart).arg(crd)).unwrap();
        assert!(crd.contains("kind: CustomResourceDefinition"), "a chart that installs nothing");
        let archive = folder.join(format!("ringfort-operator-{VERSION}-chart.tar"));
        run(command("tar").arg("-xf").arg(archive).arg("-C").arg(&folder)).unwrap();
        let index: Value =
            serde_json::from_str(&read(&folder.join("index.json")).unwrap()).unwrap();
        assert_eq!(
            index["manifests"][0]["annotations"]["org.opencontainers.image.ref.name"],
            VERSION
        );
    }
}
