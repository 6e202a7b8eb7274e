//! `cargo xtask kube-test`: tests the operator against a real API server, with real processes as pods.
//!
//! The control plane comes from conda-forge and etcd from Debian, unless `KUBE_TEST_ASSETS` names a folder with their
//! programs. Pods run in the file system of the server's image.

use std::path::{Path, PathBuf};

use crate::clients::install_once;
use crate::releases::OLD_SERVER_VARIABLE;
use crate::shell::{TaskResult, run as run_program, server, target};
use crate::{conda, images, suite, tools, verify};

/// The variable for a folder with etcd, kube-apiserver, kube-controller-manager and kubectl.
const ASSETS: &str = "KUBE_TEST_ASSETS";
/// The version of conda-forge's packages.
const KUBERNETES: &str = "1.34.3";

/// Builds everything and runs these parts of the test, or all.
pub(crate) fn run(parts: &[String]) -> TaskResult {
    tools::ensure(&[tools::OPENSSL])?;
    let assets = std::env::var_os(ASSETS).map_or_else(control_plane, |given| Ok(given.into()))?;
    let server = match std::env::var_os("RINGFORT_BIN") {
        Some(given) => given.into(),
        None => {
            verify::build_programs()?;
            server()
        }
    };
    let mut test = suite::cargo_test();
    test.args(["--test", "kube", "--"]);
    test.args(parts).env(ASSETS, assets).env("KUBE_TEST_IMAGE", image(&server, "new")?);
    if let Some(old) = std::env::var_os(OLD_SERVER_VARIABLE) {
        test.env("KUBE_TEST_OLD_IMAGE", image(Path::new(&old), "old")?);
    }
    run_program(&mut test)
}

fn image(program: &Path, name: &str) -> TaskResult<PathBuf> {
    let root = target().join("kube-images").join(name);
    images::unpack_server(program, &root)?;
    Ok(root)
}

fn control_plane() -> TaskResult<PathBuf> {
    tools::ensure(&[tools::ETCD])?;
    let folder = target().join("kube-control-plane");
    let download = |folder: &Path| {
        conda::link(folder, "kubernetes-client", KUBERNETES, &["kubectl"])?;
        conda::link(
            folder,
            "kubernetes-server",
            KUBERNETES,
            &["kube-apiserver", "kube-controller-manager"],
        )
    };
    install_once(&folder, KUBERNETES, download).map_err(|why| {
        format!("{why}\nTo use other copies of the control plane, set {ASSETS} to their folder.")
    })?;
    Ok(folder)
}
