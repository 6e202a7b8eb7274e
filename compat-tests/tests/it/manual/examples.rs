//! Runs the programs in `examples/` against the cluster of `compose.yaml`.
//!
//! The tests need no container engine: the services are local processes with the file's commands and node files.
//! Only their addresses and folders are replaced. Each program checks its own result.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use compat_tests::clients::installed;
use compat_tests::process::Process;
use compat_tests::standalone::program;
use compat_tests::{http, ports, timing};
use serde_json::Value;

use super::{read, repository};

const NODES: u16 = 3;
/// Each step takes about a second on an idle machine.
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn the_examples_run_on_the_cluster_of_the_compose_file() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let first_port = ports::free_block(NODES);
    let compose: Value = serde_saphyr::from_str(&read("compose.yaml")).expect("it is YAML");
    let mut nodes: Vec<Process> =
        (0..NODES).map(|node| start_service(&compose, node, first_port, dir.path())).collect();
    for (node, port) in nodes.iter_mut().zip(first_port..) {
        timing::until_true("a service to be ready", LIMIT, || {
            node.expect_running();
            http::get(port, "/readyz").is_some_and(|reply| reply.starts_with("HTTP/1.1 200"))
        });
    }

    let files = std::fs::read_dir(repository("examples")).expect("the examples").flatten();
    let examples: Vec<_> =
        files.filter(|file| file.path().extension().is_some_and(|ending| ending == "js")).collect();
    assert!(!examples.is_empty());
    for example in examples {
        let name = example.file_name().to_string_lossy().into_owned();
        let mut node = Command::new("node");
        node.arg(example.path()).env("NODE_PATH", installed("node/node_modules"));
        node.env("REDIS_URL", format!("redis://127.0.0.1:{}", first_port + 1));
        let mut process = Process::start(&name, &mut node, dir.path());
        let status = timing::until(&name, LIMIT, || process.exit_status());
        assert!(status.success(), "{name} failed:\n{}", process.log());
    }
}

/// Starts the service of the node with this index.
fn start_service(compose: &Value, node: u16, first_port: u16, dir: &Path) -> Process {
    let name = format!("ringfort-{}", node + 1);
    let service = &compose["services"][&name];
    let strings =
        |key: &str| service[key].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mount = strings("volumes").find_map(|volume| volume.strip_suffix(":ro")?.split_once(':'));
    let (file, mounted_at) = mount.expect("the service mounts its node file");

    let mut text = read(file).replace("\"/data/", &format!("\"{}/{name}/", dir.display()));
    let hosts = (0..NODES).map(|other| (format!("ringfort-{}", other + 1), other));
    for (host, index) in hosts.chain([("0.0.0.0".to_owned(), node)]) {
        for offset in [0, 10_000, 20_000] {
            let local = ports::address(first_port + index, offset);
            text = text.replace(&format!("\"{host}:{}\"", 6379 + offset), &format!("\"{local}\""));
        }
    }
    assert!(!text.contains("\"ringfort-") && !text.contains("0.0.0.0"), "not all local:\n{text}");
    let local_file = dir.join(format!("{name}.toml"));
    std::fs::write(&local_file, text).expect("the folder is writable");

    let arguments =
        strings("command").map(|word| word.replace(mounted_at, &local_file.to_string_lossy()));
    Process::start(&name, Command::new(program()).args(arguments), dir)
}
