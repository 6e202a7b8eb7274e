//! Runs the programs in `examples/` against the cluster of `compose.yaml`.
//!
//! The tests need no container engine: the services are local processes with the file's commands.
//! Only their addresses and folders are replaced. Each program checks its own result.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use compat_tests::clients::installed;
use compat_tests::process::Process;
use compat_tests::standalone::program;
use compat_tests::{ports, timing};
use serde_json::Value;

use super::{read, repository};

const NODES: u16 = 3;
/// A machine's own port lies just below the peer port of its first replica.
const PORTS_PER_MACHINE: u16 = 2;
/// Each step takes about a second on an idle machine.
const LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "cargo xtask test: node"]
fn the_examples_run_on_the_cluster_of_the_compose_file() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let first_port = ports::free_block(1 + NODES * PORTS_PER_MACHINE) + 1;
    let compose: Value = serde_saphyr::from_str(&read("compose.yaml")).expect("it is YAML");
    let start = |name: &str, port: Option<u16>| {
        start_service(&compose, name, (first_port, port), dir.path())
    };
    let machine = |node| {
        start(&format!("ringfort-{}", node + 1), Some(first_port + node * PORTS_PER_MACHINE))
    };
    let _machines: Vec<Process> = (0..NODES).map(machine).collect();
    // As at the first `docker compose up`, and at a later one.
    for _ in 0..2 {
        let mut init = start("init", None);
        assert!(timing::until("init", LIMIT, || init.exit_status()).success(), "{}", init.log());
    }

    let files = std::fs::read_dir(repository("examples")).expect("the examples").flatten();
    let examples: Vec<_> =
        files.filter(|file| file.path().extension().is_some_and(|ending| ending == "js")).collect();
    assert!(!examples.is_empty());
    for example in examples {
        let name = example.file_name().to_string_lossy().into_owned();
        let mut node = Command::new("node");
        node.arg(example.path()).env("NODE_PATH", installed("node/node_modules"));
        node.env("REDIS_URL", format!("redis://127.0.0.1:{}", first_port + PORTS_PER_MACHINE));
        let mut process = Process::start(&name, &mut node, dir.path());
        let status = timing::until(&name, LIMIT, || process.exit_status());
        assert!(status.success(), "{name} failed:\n{}", process.log());
    }
}

/// Starts a service in a folder of its own. `port` is that of a machine.
fn start_service(
    compose: &Value,
    name: &str,
    (first_port, port): (u16, Option<u16>),
    dir: &Path,
) -> Process {
    let local = |word: &str| {
        (0..NODES).fold(word.replace(":6379", ""), |word, node| {
            word.replace(
                &format!("ringfort-{}", node + 1),
                &format!("127.0.0.1:{}", first_port + node * PORTS_PER_MACHINE),
            )
        })
    };
    let words = compose["services"][name]["command"].as_array().expect("it has a command");
    let folder = dir.join(name);
    std::fs::create_dir_all(&folder).expect("the folder is writable");
    let mut command = Command::new(program());
    command
        .args(words.iter().filter_map(Value::as_str).map(local))
        .args(port.map(|port| format!("--port={port}")));
    Process::start(name, command.current_dir(folder), dir)
}
