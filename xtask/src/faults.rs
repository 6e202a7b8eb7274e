//! `cargo xtask faults`: builds the server and runs the fault injection in `compat-tests`.

use crate::shell::{TaskResult, cargo, run as run_program, server};
use crate::{clients, minio, tools, verify};

/// The fault that is tested with real client libraries.
const WITH_CLIENTS: &str = "resends";
/// The fault that is tested with object storage.
const WITH_MINIO: &str = "restores";
/// The fault that is compared with etcd.
const WITH_ETCD: &str = "outage";

/// Injects the faults named in `arguments`, or all.
pub(crate) fn run(arguments: &[String]) -> TaskResult {
    tools::ensure(&tools::FOR_FAULTS)?;
    let names = || arguments.iter().filter(|word| word.starts_with(char::is_alphabetic));
    let is_chosen = |fault: &str| names().next().is_none() || names().any(|name| name == fault);
    if is_chosen(WITH_ETCD) {
        tools::ensure(&[tools::ETCD])?;
    }
    if is_chosen(WITH_MINIO) {
        minio::install()?;
    }
    if is_chosen(WITH_CLIENTS) {
        for missing in clients::install()? {
            println!("NOT INSTALLED: {missing}");
        }
    }
    verify::build_programs()?;
    let mut faults = cargo();
    faults.args(["run", "--quiet", "--package", "compat-tests", "--bin", "faults", "--"]);
    run_program(faults.args(arguments).env("RINGFORT_BIN", server()))
}
