//! Tools that tests and benchmarks need besides Rust: installed if possible, or else named in an
//! error.

use std::process::Command;

use crate::shell::{TaskResult, command, output, run};

/// A program and the Debian package that contains it.
pub(crate) struct Tool {
    program: &'static str,
    package: &'static str,
}

pub(crate) const REDIS_SERVER: Tool = Tool::new("redis-server", "redis-server");
pub(crate) const REDIS_CLI: Tool = Tool::new("redis-cli", "redis-tools");
pub(crate) const REDIS_BENCHMARK: Tool = Tool::new("redis-benchmark", "redis-tools");
pub(crate) const OPENSSL: Tool = Tool::new("openssl", "openssl");
pub(crate) const FAKETIME: Tool = Tool::new("faketime", "faketime");
/// libFuzzer is C++.
pub(crate) const CXX: Tool = Tool::new("c++", "g++");
pub(crate) const DPKG: Tool = Tool::new("dpkg-deb", "dpkg");
pub(crate) const ETCD: Tool = Tool::new("etcd", "etcd-server");

/// Programs that count what a server does.
pub(crate) const PROFILERS: [Tool; 2] =
    [Tool::new("valgrind", "valgrind"), Tool::new("perf", "linux-perf")];

/// Tools that give the nodes of a fault test their own network, disks and clocks.
pub(crate) const FOR_FAULTS: [Tool; 6] = [
    Tool::new("ip", "iproute2"),
    Tool::new("nft", "nftables"),
    Tool::new("mkfs.ext4", "e2fsprogs"),
    FAKETIME,
    Tool::new("fsfreeze", "util-linux"),
    Tool::new("prlimit", "util-linux"),
];

impl Tool {
    pub(crate) const fn new(program: &'static str, package: &'static str) -> Tool {
        Tool { program, package }
    }
}

/// Installs missing tools if possible; otherwise fails with the command to run.
pub(crate) fn ensure(tools: &[Tool]) -> TaskResult {
    let missing: Vec<&str> =
        tools.iter().filter(|tool| !found(tool.program)).map(|tool| tool.package).collect();
    install(&missing)
}

/// Installs Python with virtual environments, which Debian packages separately.
pub(crate) fn ensure_python() -> TaskResult {
    ensure(&[Tool::new("python3", "python3")])?;
    let venv = output(command("python3").args(["-c", "import ensurepip, venv"]));
    if venv.is_err() { install(&["python3-venv"]) } else { Ok(()) }
}

/// Fails unless this process is root's.
pub(crate) fn expect_root() -> TaskResult {
    let is_root = output(command("id").arg("-u"))?.trim() == "0";
    if is_root { Ok(()) } else { Err("this user is not root".into()) }
}

fn found(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

/// Installs Debian packages if running as root; otherwise fails with the command to run.
pub(crate) fn install(packages: &[&str]) -> TaskResult {
    if packages.is_empty() {
        return Ok(());
    }
    let wanted = packages.join(" ");
    if expect_root().is_err() || !found("apt-get") {
        return Err(format!("missing, please install: apt-get install {wanted}"));
    }
    // The package lists of a new machine may be empty or outdated.
    run(apt().arg("update").arg("-qq"))?;
    run(apt().args(["install", "-y", "-qq", "--no-install-recommends"]).args(packages))
}

fn apt() -> Command {
    let mut apt = command("apt-get");
    // RUNLEVEL=1 prevents the packages' services from starting; the tests start their own on free
    // ports.
    apt.env("DEBIAN_FRONTEND", "noninteractive").env("RUNLEVEL", "1");
    apt
}
