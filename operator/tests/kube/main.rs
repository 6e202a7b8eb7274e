//! The operator against a real API server with its real controllers, and pods that are real
//! `ringfort` processes: `cargo xtask kube-test`.
//!
//! One store goes through its whole life cycle while stock cluster clients write to it from inside
//! and outside the Kubernetes cluster: no command may fail, and no acknowledged write may be lost.
//! A second store is misconfigured at first, then reconciled by two operators at once.
//!
//! Arguments name the parts to run: `life`, `single-redis`, `degraded`, `quota`, `backups`, `recovery`,
//! `operators`. With `serve` it only keeps everything running, for experiments with kubectl. With `ipv6`, pods and
//! Services have no IPv4 addresses.
//!
//! The test runs in its own mount and PID namespaces, which takes root: its /etc/hosts has the
//! pods' names, and every process that it started ends with it.

mod backups;
mod container;
mod control_plane;
mod crashes;
mod degraded;
mod external_access;
mod kubelet;
mod lifecycle;
mod load;
mod policies;
mod provider;
mod recovery;
mod single_redis;
mod tasks;
mod two_operators;
mod users;
mod wait;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// An argument: pods and Services have IPv6 addresses only.
const IPV6: &str = "ipv6";
/// The test's folder; set in the process that runs within the namespaces.
const DIR: &str = "KUBE_TEST_DIR";

fn main() -> ExitCode {
    match std::env::var_os(DIR) {
        None => run_in_namespaces(),
        Some(dir) => {
            run_test(Path::new(&dir));
            ExitCode::SUCCESS
        }
    }
}

/// Runs this program again in new namespaces.
fn run_in_namespaces() -> ExitCode {
    let dir = tempfile::tempdir().expect("a folder can be made");
    let this = std::env::current_exe().expect("this program has a path");
    let status = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .args(has_ipv6().then_some("--net"))
        .args(["--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg(this)
        .args(std::env::args_os().skip(1))
        .env(DIR, dir.path())
        .env("KUBECONFIG", dir.path().join("kubeconfig"))
        .status();
    match status {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        outcome => {
            // Keep the folder for its logs.
            eprintln!("failed: {outcome:?}; the logs are in {}", dir.keep().display());
            ExitCode::FAILURE
        }
    }
}

fn run_test(dir: &Path) {
    let hosts = dir.join("hosts");
    std::fs::write(&hosts, "127.0.0.1 localhost\n").expect("the folder is ours");
    let mounted = Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts").status();
    assert!(mounted.is_ok_and(|status| status.success()), "cannot mount: are you root?");
    if has_ipv6() {
        // All addresses of this network lead to this machine, as 127.0.0.0/8 does.
        for command in ["link set lo up", "-6 route add local fd77::/64 dev lo"] {
            let done = Command::new("ip").args(command.split(' ')).status();
            assert!(done.is_ok_and(|status| status.success()), "ip {command}");
        }
        let bind = "/proc/sys/net/ipv6/ip_nonlocal_bind";
        std::fs::write(bind, "1").expect("the network is ours");
    }
    let runtime = tokio::runtime::Runtime::new().expect("threads can be started");
    let names = std::env::args().skip(1).filter(|name| !name.starts_with('-') && name != IPV6);
    let names: Vec<String> = names.collect();
    runtime.block_on(lifecycle::run(dir, &names));
}

/// Whether pods have IPv6 addresses, and no others.
pub(crate) fn has_ipv6() -> bool {
    std::env::args().any(|argument| argument == IPV6)
}

/// A path, from a variable that `cargo xtask kube-test` sets.
pub(crate) fn path_in(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable);
    path.unwrap_or_else(|| panic!("{variable} is not set: use cargo xtask kube-test")).into()
}
