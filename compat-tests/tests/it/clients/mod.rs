//! Client libraries of six languages, and frameworks that use them, against a standalone server and a
//! cluster. docs/reference/clients.md has the results.
//!
//! `clients/README.md` describes the client programs. For a client that is not installed, the test
//! prints its name and does not check its row of the page.

mod failover;
mod interceptor;
mod newer;
mod page;
mod resends;
mod sentinel;
mod snippets;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use compat_tests::client::Client as Connection;
use compat_tests::clients::programs::{CLIENTS, Client, Deployment, FRAMEWORKS};
use compat_tests::process::Process;
use compat_tests::standalone::{Standalone, is_ready};
use compat_tests::up::Up;
use compat_tests::wait;

/// Most end within seconds; the machine may be busy.
const PROGRAM_LIMIT: Duration = Duration::from_secs(120);

/// Every client runs these checks, `discovery` only in a cluster.
const CHECKS: [&str; 15] = [
    "connect",
    "discovery",
    "strings",
    "lists",
    "sets",
    "hashes",
    "sorted sets",
    "streams",
    "others",
    "scan",
    "pipeline",
    "transaction",
    "script",
    "pubsub",
    "blocking",
];
const ON_IOREDIS: [&str; 3] = ["BullMQ", "Redlock", "rate-limiter-flexible"];
const ON_REDIS_PY: [&str; 2] = ["Celery", "RQ"];

/// One run of a program.
struct Run {
    deployment: Deployment,
    protocol: u8,
    /// The outcome of each check: `ok`, or the error.
    outcomes: BTreeMap<String, String>,
}

/// The servers that the clients connect to.
struct Servers {
    standalone: Standalone,
    up: Up,
}

#[test]
#[ignore = "cargo xtask long: clients, alone"]
fn clients_of_six_languages_work_and_survive_a_killed_leader() {
    let started = Instant::now();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let servers = Servers::start(3);

    let mut page = page::Page::default();
    for client in &CLIENTS {
        let runs = run(client, &servers, &CHECKS, dir.path());
        println!("{}: {:.0?} since the start", client.name, started.elapsed());
        page.add_client(client, runs);
    }
    for (client, names) in FRAMEWORKS.iter().zip([&ON_IOREDIS[..], &ON_REDIS_PY]) {
        page.add_frameworks(&run(client, &servers, names, dir.path()));
        println!("{}: {:.0?} since the start", client.name, started.elapsed());
    }
    page.add_failover(failover::kill_a_leader(&servers, dir.path()));
    println!("all: {:.0?}", started.elapsed());
    page.check();
}

impl Servers {
    fn start(replicas: u16) -> Servers {
        let servers = Servers { standalone: Standalone::start(&[]), up: Up::start(3, replicas) };
        let port = servers.port(Deployment::Forwarding);
        // `ringfort up` reports the cluster as ready before its last follower is.
        wait::until_true("the last node", PROGRAM_LIMIT, || is_ready(port));
        let mut forwarding = Connection::connect(port).expect("a node that is ready");
        let set = forwarding.call(&["CONFIG", "SET", "redirect", "forward"]);
        assert_eq!(set.to_string(), "+OK");
        servers
    }

    fn port(&self, deployment: Deployment) -> u16 {
        match deployment {
            Deployment::Standalone => self.standalone.port,
            Deployment::Cluster => self.up.port,
            Deployment::Forwarding => *self.up.ports().last().expect("a cluster has nodes"),
        }
    }
}

/// Runs a client's checks with all deployments and protocols. Empty if it is not installed.
fn run(client: &Client, servers: &Servers, checks: &[&str], dir: &Path) -> Vec<Run> {
    let summarize = |(deployment, protocol, process): (Deployment, u8, Process)| {
        let outcomes = outcomes(&process.log(), checks, deployment);
        if outcomes.values().any(|outcome| outcome != "ok") {
            println!(
                "{} ({}, RESP {protocol}):\n{}",
                client.name,
                deployment.name(),
                process.tail()
            );
        }
        Run { deployment, protocol, outcomes }
    };
    run_job("check", client, servers, dir).into_iter().map(summarize).collect()
}

/// Runs a job of a client's program with all deployments and protocols in parallel, and waits until
/// they have exited. Empty if it is not installed.
fn run_job(
    job: &str,
    client: &Client,
    servers: &Servers,
    dir: &Path,
) -> Vec<(Deployment, u8, Process)> {
    let mut processes = Vec::new();
    for &deployment in client.deployments {
        for &protocol in client.protocols {
            // BullMQ misses its own events if a key contains a space.
            let name =
                format!("{}-{}-{protocol}", client.name, deployment.name()).replace(' ', "-");
            let port = servers.port(deployment);
            let Some(mut command) = client.command(deployment, port, protocol, job, &name) else {
                println!("NOT RUN: {}, which is not installed", client.name);
                return Vec::new();
            };
            processes.push((deployment, protocol, Process::start(&name, &mut command, dir)));
        }
    }
    for (_, _, process) in &mut processes {
        let started = Instant::now();
        wait::until_true("a client's program", PROGRAM_LIMIT * 2, || {
            process.exit_status().is_some() || started.elapsed() > PROGRAM_LIMIT
        });
    }
    processes
}

/// Finds the outcome of each check in a program's log, which also has the output of its libraries.
fn outcomes(log: &str, checks: &[&str], deployment: Deployment) -> BTreeMap<String, String> {
    let printed: BTreeMap<&str, &str> =
        log.lines().filter_map(|line| line.split_once(": ")).collect();
    let wanted = checks.iter().filter(|&&check| match check {
        "discovery" => deployment == Deployment::Cluster,
        _ => true,
    });
    let outcome = |check: &&str| {
        let outcome = printed.get(check).map_or("printed nothing", |outcome| outcome.trim());
        ((*check).to_owned(), outcome.to_owned())
    };
    wanted.map(outcome).collect()
}
