//! Checks what docs/develop/retries-and-once.md says about commands without a reply: which clients resend them, and
//! that the options shown there prevent it.

use std::path::Path;
use std::time::Duration;

use compat_tests::clients::programs::{CLIENTS, Client, Deployment};
use compat_tests::process::Process;
use compat_tests::wait;

use super::interceptor::Interceptor;

/// Clients that resend nothing by default; the others resend when their connection is closed.
const NEVER_RESENDING: [(&str, Deployment); 5] = [
    ("node-redis", Deployment::Cluster),
    ("node-redis", Deployment::Standalone),
    ("Jedis", Deployment::Standalone),
    ("redis-rs", Deployment::Standalone),
    ("hiredis", Deployment::Standalone),
];
/// Clients give up after 5 s at most, but forty programs start at once.
const LIMIT: Duration = Duration::from_secs(120);

/// A client's program and the keys that it increments.
struct Run {
    client: &'static str,
    deployment: Deployment,
    prefix: String,
    process: Process,
}

#[test]
#[ignore = "cargo xtask long: clients"]
fn no_client_resends_a_command_with_the_documented_options() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let interceptor = Interceptor::start(dir.path());
    let runs = start_all("once", interceptor.port, dir.path());
    for mut run in runs {
        wait::until_true("a client to give up", LIMIT, || run.process.exit_status().is_some());
        for ending in ["closed", "silent"] {
            let log = run.process.log();
            let name = format!("{}, {}, {ending}", run.client, run.deployment.name());
            let outcome = log.lines().find_map(|line| line.strip_prefix(&format!("{ending}: ")));
            println!("{name}: {}", outcome.unwrap_or("nothing"));
            assert!(outcome.is_some_and(|outcome| outcome != "ok"), "{name}: no error\n{log}");
            let arrivals = interceptor.arrivals(&format!("{}:{ending}", run.prefix));
            assert_eq!(arrivals, 1, "{name}: number of times that the command was sent");
        }
    }
}

#[test]
#[ignore = "cargo xtask long: clients"]
fn clients_resend_by_default_as_documented() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let interceptor = Interceptor::start(dir.path());
    let runs = start_all("again", interceptor.port, dir.path());
    for mut run in runs {
        let key = format!("{}:closed", run.prefix);
        // Some clients retry without end.
        wait::until_true("a client to resend or to exit", LIMIT, || {
            interceptor.arrivals(&key) > 1 || run.process.exit_status().is_some()
        });
        let (arrivals, once) =
            (interceptor.arrivals(&key), NEVER_RESENDING.contains(&(run.client, run.deployment)));
        println!("{}, {}: {arrivals}", run.client, run.deployment.name());
        assert!(arrivals > 0, "{} sent nothing\n{}", run.client, run.process.tail());
        assert_eq!(
            arrivals == 1,
            once,
            "{}, {}: sent {arrivals} times",
            run.client,
            run.deployment.name()
        );
    }
}

/// Starts every installed client's program with this job, in cluster mode and in standalone mode.
fn start_all(job: &str, port: u16, dir: &Path) -> Vec<Run> {
    let start = |client: &'static Client, deployment: Deployment| {
        let prefix = format!("{}-{}", client.name.replace(' ', "-"), deployment.name());
        let protocol = client.protocols.last().copied().unwrap_or_default();
        let Some(mut command) = client.command(deployment, port, protocol, job, &prefix) else {
            println!("NOT RUN: {}, which is not installed", client.name);
            return None;
        };
        let process = Process::start(&prefix, &mut command, dir);
        Some(Run { client: client.name, deployment, prefix, process })
    };
    let deployments = |client: &'static Client| {
        let deployments = [Deployment::Cluster, Deployment::Standalone].into_iter();
        deployments
            .filter(|deployment| client.deployments.contains(deployment))
            .map(move |deployment| (client, deployment))
    };
    CLIENTS
        .iter()
        .flat_map(deployments)
        .filter_map(|(client, deployment)| start(client, deployment))
        .collect()
}
