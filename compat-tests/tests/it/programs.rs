//! Frameworks that people run on Redis, through a restart of their node, the loss of a leader and the loss of a quorum:
//! every job runs, messages arrive, and a lock has one holder.
//!
//! All frameworks run at the same time, with their default settings, or with those that a forwarding cluster
//! requires. `clients/README.md` describes their programs. One that is not installed is reported as not run.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use compat_tests::clients::frameworks::{FRAMEWORKS, Framework, Loss};
use compat_tests::clients::programs::{self, Deployment};
use compat_tests::clients::source;
use compat_tests::cluster::Cluster;
use compat_tests::cluster_client::slot;
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::PASSWORD;
use compat_tests::process::Process;
use compat_tests::section::Section;
use compat_tests::standalone::{Standalone, is_ready};
use compat_tests::up::Up;
use compat_tests::{timing, wait};
use rustix::process::Signal;

/// Jobs that every framework has to run before the event, and again after it.
const JOBS: usize = 10;
/// The same after each of several faults. RQ runs only two jobs a second.
const JOBS_PER_FAULT: usize = 2;
/// All of them start within seconds, and reconnect within ten; the machine may be busy.
const LIMIT: Duration = Duration::from_secs(60);
/// Jobs that were on their way to a worker when the leader was killed.
const LOST_PER_KILL_MAX: usize = 3;
/// Reading all logs takes a while, in which the frameworks need the processor.
const PAUSE: Duration = Duration::from_millis(50);

/// Longer than an election.
const FROZEN: Duration = Duration::from_secs(3);
/// Longer than the socket timeouts of Sidekiq and redis-py, which then give up commands and connections.
const WITHOUT_QUORUM: Duration = Duration::from_secs(10);
/// The node of three that the frameworks connect to. It is never killed.
const THEIR_NODE: usize = 0;
const OTHER_NODES: [usize; 2] = [1, 2];
/// No job ends while this file exists among the logs.
const HOLD_FILE: &str = "hold";
/// A broken promise, a job that arq drops silently after an aborted EXEC, and the replies that a single Redis
/// never gives.
const NEVER_PRINTED: [&str; 6] =
    ["broken: ", "dropped as a duplicate", "CROSSSLOT", "CLUSTERDOWN", "UNKNOWN", "TRYAGAIN"];

/// What happens to a cluster of one shard.
#[derive(Clone, Copy, Debug)]
enum Fault {
    KilledLeader,
    FrozenLeader,
    NoQuorum,
}

/// What the workers do when a fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workers {
    /// Most of the time they are blocked on empty queues.
    KeepUp,
    /// They finish jobs and fetch the next ones from a backlog.
    AreBehind,
}

/// What the frameworks notice of an event.
#[derive(Clone, Copy)]
enum Connections {
    /// Workers that exit are started again, and a framework that abandons jobs may lose so many.
    Break { lost_max: usize },
    /// No program may exit, and no job may be lost.
    Stay,
}

/// A framework's running programs.
struct Run {
    framework: &'static Framework,
    programs: Vec<Program>,
    /// Where their logs are.
    dir: PathBuf,
    /// How many jobs may be lost that were sent before the event.
    lost_max: usize,
    /// Whether a program that exits is started again.
    is_supervised: bool,
    /// Whether messages may be lost until the first one arrives after the event.
    loses_messages: bool,
    /// The newest job that was sent before the event.
    newest_before: usize,
}

struct Program {
    name: String,
    command: Command,
    process: Process,
}

#[test]
#[ignore = "cargo xtask test: frameworks"]
fn frameworks_lose_nothing_when_their_node_restarts() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut node = Standalone::start(&[]);
    run_through(
        start(&url(node.port), None, Connections::Break { lost_max: 0 }, dir.path()),
        || {
            assert!(node.process.terminate().success());
            node.start_again();
            node.wait_until_ready();
        },
    );
}

#[test]
#[ignore = "cargo xtask long: frameworks"]
fn frameworks_lose_nothing_behind_a_forwarding_node_when_a_leader_is_killed() {
    const TAG: &str = "{jobs}";
    let dir = tempfile::tempdir().expect("a temporary folder");
    let up = Up::start(3, 3);
    let mut client = up.client();
    let owners = client.ports_of(slot(TAG.as_bytes())).to_vec();
    let port = up.ports().into_iter().find(|port| !owners.contains(port)).expect("three shards");
    wait::until_true("the node to answer", LIMIT, || is_ready(port));
    let set = client.call_node(port, &["CONFIG", "SET", "redirect", "forward"]);
    assert_eq!(set.to_string(), "+OK");
    for port in up.ports() {
        // An election may take longer than by default on a busy machine.
        let set = client.call_node(port, &["CONFIG", "SET", "forward-timeout-ms", "10000"]);
        assert_eq!(set.to_string(), "+OK");
    }
    let connections = Connections::Break { lost_max: LOST_PER_KILL_MAX };
    run_through(start(&url(port), Some(TAG), connections, dir.path()), || up.kill_node(owners[0]));
}

#[test]
#[ignore = "cargo xtask long: frameworks, alone"]
fn frameworks_with_their_defaults_live_through_failovers_of_a_single_redis() {
    let started = Instant::now();
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut cluster = Cluster::start(1, 3, &["single-redis=yes"]);
    let mut runs = start(&url(cluster.nodes[THEIR_NODE].port), None, Connections::Stay, dir.path());
    expect_every_job_to_run(&mut runs);
    let mut last_fault_began = SystemTime::now();
    for (leader, fault, workers) in [
        (OTHER_NODES[0], Fault::KilledLeader, Workers::KeepUp),
        (OTHER_NODES[1], Fault::KilledLeader, Workers::AreBehind),
        (OTHER_NODES[0], Fault::FrozenLeader, Workers::AreBehind),
        (OTHER_NODES[1], Fault::NoQuorum, Workers::KeepUp),
        (THEIR_NODE, Fault::FrozenLeader, Workers::KeepUp),
        (THEIR_NODE, Fault::NoQuorum, Workers::AreBehind),
    ] {
        make_leader(&cluster, leader);
        if workers == Workers::AreBehind {
            build_backlog(&mut runs, &dir.path().join(HOLD_FILE));
        }
        println!("{:.1?}: {fault:?}, node {leader} leads, workers {workers:?}", started.elapsed());
        last_fault_began = SystemTime::now();
        fault.inject(&mut cluster, leader);
        expect_every_job_to_run(&mut runs);
        for node in OTHER_NODES {
            if cluster.nodes[node].process.is_none() {
                cluster.start_node(node);
            }
        }
        cluster.wait_until_ready();
    }
    for run in &mut runs {
        run.expect_heartbeat_after(last_fault_began);
        run.expect_no_line_with(&NEVER_PRINTED);
    }
    runs.iter_mut().for_each(Run::check_programs);
    println!("{:.1?}: nothing is lost", started.elapsed());
    drop(runs);
    cluster.wait_until_replicas_agree();
}

#[test]
#[ignore = "cargo xtask long: frameworks, alone"]
fn frameworks_with_their_defaults_run_every_job_while_a_single_redis_grows_and_its_leaders_die() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut cluster = Cluster::start(1, 3, &["single-redis=yes", "fsync=no"]);
    let mut runs = start(&url(cluster.nodes[THEIR_NODE].port), None, Connections::Stay, dir.path());
    // With more, nine nodes overload two cores. And arq drops a job whose WATCH has broken, as the manual says.
    let names = ["Sidekiq", "Celery", "RQ", "BullMQ", "Django Channels"];
    runs.retain(|run| names.contains(&run.framework.name));
    expect_every_job_to_run(&mut runs);
    cluster.add_shard();
    cluster.add_shard();
    let (is_done, output) = cluster.admin(&["scale", "--shards", "3", "--wait"]);
    assert!(is_done, "{output}");
    expect_every_job_to_run(&mut runs);
    make_leader(&cluster, OTHER_NODES[0]);
    for shard in 0..3 {
        println!("the leader of shard {shard} is killed");
        cluster.kill_node(cluster.leader(shard));
        expect_every_job_to_run(&mut runs);
    }
    runs.iter_mut().for_each(Run::check_programs);
}

#[test]
#[ignore = "cargo xtask test: frameworks, alone"]
fn frameworks_with_their_defaults_run_every_job_behind_a_balancer() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (_fleet, balancer) = Fleet::balanced(AS_DEPLOYED);
    let mut runs = start(&url_with_password(balancer.port), None, Connections::Stay, dir.path());
    (0..2).for_each(|_| expect_every_job_to_run(&mut runs));
    runs.iter_mut().for_each(Run::check_programs);
}

#[test]
#[ignore = "cargo xtask long: frameworks, alone"]
fn frameworks_go_on_behind_a_balancer_when_a_machine_dies() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (mut fleet, balancer) = Fleet::balanced(AS_DEPLOYED);
    let connections = Connections::Break { lost_max: LOST_PER_KILL_MAX };
    let runs = start(&url_with_password(balancer.port), None, connections, dir.path());
    run_through(runs, || fleet.machines[0].1.kill());
}

#[test]
#[ignore = "cargo xtask test: node"]
fn frameworks_without_workers_run_on_a_single_redis() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let cluster = Cluster::start(1, 3, &["single-redis=yes"]);
    let follower = cluster.nodes[(cluster.leader(0) + 1) % 3].port;
    let [on_ioredis, _] = &programs::FRAMEWORKS;
    let command = on_ioredis.command(Deployment::Standalone, follower, 0, "check", "single");
    let mut program = Process::start("checks", &mut command.expect("Node.js"), dir.path());
    wait::until("the checks", LIMIT, || program.exit_status());
    for framework in FRAMEWORKS.iter().filter(|framework| !framework.has_programs()) {
        assert!(program.log().contains(&format!("{}: ok", framework.name)), "{}", framework.name);
    }
}

#[test]
fn the_page_lists_every_framework() {
    const BEGIN: &str = "<!-- made by the test of frameworks: RINGFORT_BLESS=1 cargo xtask test every_framework -->";
    let mut text =
        "| framework | on one node | with `single-redis`, on any number of shards |\n".to_owned();
    text.push_str("|---|---|---|\n");
    for framework in &FRAMEWORKS {
        let Framework { name, needs, needs_single_redis, .. } = framework;
        let version = framework.version();
        let row = format!("| {name} {version} | {needs} | {needs_single_redis} |\n");
        text.push_str(&row);
    }
    Section::after("develop/frameworks.md", BEGIN).expect(&text);
}

#[test]
fn the_page_shows_how_the_tested_program_prepares_celery() {
    let program = std::fs::read_to_string(source("python/celery_jobs.py")).expect("a program");
    let (_, code) = program.split_once("# docs: Celery\n").expect("the program has a marked part");
    let (code, _) = code.split_once("# end\n").expect("the part has an end");
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/develop/frameworks.md");
    let page = std::fs::read_to_string(page).expect("docs/develop/frameworks.md");
    assert!(page.contains(code), "docs/develop/frameworks.md is out of date: copy {code}");
}

fn url(port: u16) -> String {
    format!("redis://127.0.0.1:{port}/0")
}

/// The same with the password of a [`Fleet`].
pub(super) fn url_with_password(port: u16) -> String {
    format!("redis://:{PASSWORD}@127.0.0.1:{port}/0")
}

/// Starts the programs of all installed frameworks. With a tag, only of those that can share a slot.
fn start(url: &str, tag: Option<&str>, connections: Connections, dir: &Path) -> Vec<Run> {
    let mut runs = Vec::new();
    for framework in &FRAMEWORKS {
        if !framework.has_programs() || (tag.is_some() && !framework.can_share_a_slot) {
            continue;
        }
        let Some(commands) = framework.commands(url, tag, &dir.join(HOLD_FILE)) else {
            println!("NOT RUN: {}, which is not installed", framework.name);
            continue;
        };
        let start = |(number, mut command): (usize, Command)| {
            let name = format!("{}-{number}", framework.name);
            let process = Process::start(&name, &mut command, dir);
            Program { name, command, process }
        };
        let programs = commands.into_iter().enumerate().map(start).collect();
        let (may_break, lost_max) = match connections {
            Connections::Break { lost_max } => (true, lost_max),
            Connections::Stay => (false, 0),
        };
        runs.push(Run {
            framework,
            programs,
            dir: dir.to_owned(),
            lost_max: if framework.abandons_jobs { lost_max } else { 0 },
            is_supervised: may_break && framework.needs_supervisor,
            loses_messages: match framework.loses_messages {
                Loss::Never => false,
                Loss::WithConnection => may_break,
                Loss::AtAnyFault => true,
            },
            newest_before: 0,
        });
    }
    runs
}

/// Lets the frameworks work before, during and after an event, and waits for everything that they sent.
fn run_through(mut runs: Vec<Run>, event: impl FnOnce()) {
    let started = Instant::now();
    for run in &mut runs {
        run.wait_until("jobs to run", |run| run.numbers("done").len() >= JOBS);
    }
    println!("{:.1?}: all work", started.elapsed());
    // Frameworks that abandon jobs must have none on the way.
    runs.iter().filter(|run| run.framework.abandons_jobs).for_each(Run::stop_sender);
    wait::until_true("the jobs that were sent", LIMIT, || {
        std::thread::sleep(PAUSE);
        runs.iter().all(|run| !run.framework.abandons_jobs || run.missing().is_empty())
    });
    for run in &mut runs {
        run.newest_before = run.numbers("sent").last().copied().expect("it has sent some");
        println!("{}: {} jobs wait or run", run.framework.name, run.missing().len());
    }
    event();
    runs.iter()
        .filter(|run| run.framework.abandons_jobs)
        .for_each(|run| run.sender().signal(Signal::CONT));
    println!("{:.1?}: the event is over", started.elapsed());
    for run in runs.iter_mut().filter(|run| run.loses_messages) {
        // Some may have arrived just before the event, and the next ones were lost in it.
        run.newest_before = run.numbers("sent").last().copied().expect("it has sent some");
    }
    for index in 0..runs.len() {
        // Workers that have exited start while the test waits for others.
        runs.iter_mut().for_each(Run::check_programs);
        let run = &mut runs[index];
        run.wait_until("new jobs to run", |run| run.done_since().count() >= JOBS);
        println!("{:.1?}: {} works again", started.elapsed(), run.framework.name);
    }
    for run in &mut runs {
        run.wait_for_sent_jobs();
        run.expect_no_line_with(&["broken: "]);
    }
    println!("{:.1?}: nothing is lost", started.elapsed());
}

/// Waits until all frameworks have run new jobs, and all that they have accepted so far.
fn expect_every_job_to_run(runs: &mut [Run]) {
    for run in runs.iter_mut() {
        run.newest_before = run.numbers("sent").last().copied().unwrap_or(0);
    }
    for run in runs {
        run.wait_until("new jobs to run", |run| run.done_since().count() >= JOBS_PER_FAULT);
        run.expect_no_line_with(&NEVER_PRINTED);
        run.wait_for_sent_jobs();
    }
}

/// Holds the workers until every queue has a backlog. Returns when the first of them is at work on it.
fn build_backlog(runs: &mut [Run], hold: &Path) {
    std::fs::write(hold, "").expect("the folder is writable");
    let mut queues: Vec<&mut Run> =
        runs.iter_mut().filter(|run| run.framework.backlog > 0).collect();
    for run in &mut queues {
        run.wait_until("a backlog", |run| run.missing().len() >= run.framework.backlog);
    }
    let done = || queues.iter().map(|run| run.numbers("done").len()).sum::<usize>();
    let done_before = done();
    std::fs::remove_file(hold).expect("it was written above");
    wait::until_true("a job of the backlog", LIMIT, || done() > done_before);
}

fn make_leader(cluster: &Cluster, node: usize) {
    timing::until_true("the leadership to move", LIMIT, || {
        if cluster.leader(0) == node {
            return true;
        }
        // It is refused while the node catches up.
        cluster.admin(&["transfer-leader", "0", &(node + 1).to_string()]);
        false
    });
}

impl Fault {
    /// Returns when the cluster has a leader again. A killed leader stays down.
    fn inject(self, cluster: &mut Cluster, leader: usize) {
        match self {
            Fault::KilledLeader => cluster.kill_node(leader),
            Fault::FrozenLeader => {
                cluster.signal(leader, Signal::STOP);
                std::thread::sleep(FROZEN);
                cluster.signal(leader, Signal::CONT);
            }
            Fault::NoQuorum => {
                OTHER_NODES.into_iter().for_each(|node| cluster.kill_node(node));
                std::thread::sleep(WITHOUT_QUORUM);
                OTHER_NODES.into_iter().for_each(|node| cluster.start_node(node));
            }
        }
        cluster.leader(0);
    }
}

impl Run {
    fn sender(&self) -> &Process {
        &self.programs.last().expect("it has programs").process
    }

    /// Stops the sender between two jobs. A worker may take a job before its sender has reported it as sent, and
    /// nobody would wait for that one.
    fn stop_sender(&self) {
        wait::until_true("a pause between two jobs", LIMIT, || {
            self.sender().signal(Signal::STOP);
            wait::until_true("the sender to stop", LIMIT, || self.sender().is_stopped());
            let is_between = self.numbers("sending").last() == self.numbers("sent").last();
            if !is_between {
                self.sender().signal(Signal::CONT);
            }
            is_between
        });
    }

    /// The numbers after this word in the programs' logs.
    fn numbers(&self, word: &str) -> BTreeSet<usize> {
        let logs: Vec<String> = self.programs.iter().map(|program| program.process.log()).collect();
        let number = |line: &str| {
            // A framework may put the time before it.
            let (before, number) = line.rsplit_once(' ')?;
            before.ends_with(word).then(|| number.parse().ok())?
        };
        logs.iter().flat_map(|log| log.lines()).filter_map(number).collect()
    }

    /// What was sent after the event and has arrived.
    fn done_since(&self) -> impl Iterator<Item = usize> {
        let newest_before = self.newest_before;
        self.numbers("done").into_iter().filter(move |number| *number > newest_before)
    }

    /// What was sent, but has not arrived yet.
    fn missing(&self) -> BTreeSet<usize> {
        let mut missing = &self.numbers("sent") - &self.numbers("done");
        if self.loses_messages {
            let first = self.done_since().next().unwrap_or(usize::MAX);
            missing.retain(|number| *number > first);
        }
        missing
    }

    /// Waits for the jobs that have been sent so far, except for those that may be lost.
    fn wait_for_sent_jobs(&mut self) {
        let sent = self.missing();
        self.wait_until("all jobs to run", |run| {
            let missing = &run.missing() & &sent;
            missing.len() <= run.lost_max && missing.iter().all(|n| *n <= run.newest_before)
        });
    }

    fn expect_heartbeat_after(&mut self, time: SystemTime) {
        if self.framework.has_heartbeat {
            let time = time.duration_since(SystemTime::UNIX_EPOCH).expect("a clock that is set");
            let is_newer = |beat: &usize| *beat as u64 > time.as_secs();
            self.wait_until("a heartbeat", |run| run.numbers("beat").last().is_some_and(is_newer));
        }
    }

    fn expect_no_line_with(&self, words: &[&str]) {
        for Program { name, process, .. } in &self.programs {
            let log = process.log();
            let found = log.lines().find(|line| words.iter().any(|word| line.contains(word)));
            assert_eq!(found, None, "in the log of {name}");
        }
    }

    /// Panics if a program has exited, unless it has a supervisor.
    fn check_programs(&mut self) {
        for program in &mut self.programs {
            match self.is_supervised {
                true => program.supervise(&self.dir),
                false => program.process.expect_running(),
            }
        }
    }

    fn wait_until(&mut self, what: &str, mut is_so: impl FnMut(&Run) -> bool) {
        let started = Instant::now();
        while !is_so(self) {
            self.check_programs();
            let missing = || format!("{:?}", self.missing());
            let name = self.framework.name;
            assert!(
                started.elapsed() < LIMIT,
                "{name}: timed out, waiting for {what}: {}",
                missing()
            );
            std::thread::sleep(PAUSE);
        }
    }
}

impl Program {
    /// Starts it again if it has exited.
    fn supervise(&mut self, dir: &Path) {
        if let Some(status) = self.process.exit_status() {
            println!("{} ended, and is started again: {status}", self.name);
            self.process = Process::start(&self.name, &mut self.command, dir);
        }
    }
}
