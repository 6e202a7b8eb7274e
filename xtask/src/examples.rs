//! Checks the types of the programs in `examples/`. The black-box tests run them.

use crate::clients::{NODE, NPM, install_once, install_packages};
use crate::oci::empty_folder;
use crate::shell::{TaskResult, command, read, root, run, target};
use crate::tools;

pub(crate) fn check_types() -> TaskResult {
    tools::ensure(&[NODE, NPM])?;
    let (examples, folder) = (root().join("examples"), target().join("example-types"));
    let packages = read(&examples.join("package-lock.json"))?;
    install_once(&folder, &packages, |folder| install_packages(&root().join("examples"), folder))?;
    // TypeScript looks for packages in the folders above a file, so it gets a copy below the installed ones.
    let copy = folder.join("src");
    empty_folder(&copy)?;
    let files = std::fs::read_dir(&examples).map_err(|error| error.to_string())?;
    let files = files.flatten().map(|entry| entry.path()).filter(|path| path.is_file());
    run(command("cp").args(files).arg(&copy))?;
    let compiler = folder.join("node_modules/typescript/bin/tsc");
    run(command("node").arg(compiler).arg("--project").arg(copy))
}
