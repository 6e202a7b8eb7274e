//! Frameworks that people run on Redis, through a restart of their node and through the loss of a leader: every
//! job runs, messages arrive, and a lock has one holder.
//!
//! All frameworks run at the same time, with their default settings, or with those that a forwarding cluster
//! requires. `clients/README.md` describes their programs. One that is not installed is reported as not run.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use compat_tests::clients::frameworks::{FRAMEWORKS, Framework};
use compat_tests::clients::source;
use compat_tests::cluster_client::slot;
use compat_tests::process::Process;
use compat_tests::section::Section;
use compat_tests::standalone::{Standalone, is_ready};
use compat_tests::up::Up;
use compat_tests::wait;
use rustix::process::Signal;

/// Jobs that every framework has to run before the event, and again after it.
const JOBS: usize = 10;
/// All of them start within seconds, and reconnect within ten; the machine may be busy.
const LIMIT: Duration = Duration::from_secs(60);
/// Jobs that were on their way to a worker when the leader was killed.
const LOST_PER_KILL_MAX: usize = 3;
/// Reading all logs takes a while, in which the frameworks need the processor.
const PAUSE: Duration = Duration::from_millis(50);

/// A framework's running programs.
struct Run {
    framework: &'static Framework,
    programs: Vec<Program>,
    /// Where their logs are.
    dir: PathBuf,
    /// How many jobs may be lost that were sent before the event.
    lost_max: usize,
    /// The newest job that was sent before the event.
    newest_before: usize,
}

struct Program {
    name: String,
    command: Command,
    process: Process,
}

#[test]
fn frameworks_lose_nothing_when_their_node_restarts() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut node = Standalone::start(&[]);
    run_through(start(node.port, None, 0, dir.path()), || {
        assert!(node.process.terminate().success());
        node.start_again();
        node.wait_until_ready();
    });
}

#[test]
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
    run_through(start(port, Some(TAG), LOST_PER_KILL_MAX, dir.path()), || up.kill_node(owners[0]));
}

#[test]
fn the_page_lists_every_framework() {
    const BEGIN: &str = "<!-- made by the test of frameworks: RINGFORT_BLESS=1 cargo xtask test every_framework -->";
    let mut text =
        "| framework | on one node | with `redirect forward` |\n|---|---|---|\n".to_owned();
    for framework in &FRAMEWORKS {
        let Framework { name, needs, needs_forwarding, .. } = framework;
        let version = framework.version();
        text.push_str(&format!("| {name} {version} | {needs} | {needs_forwarding} |\n"));
    }
    Section::after("compatibility.md", BEGIN).expect(&text);
}

#[test]
fn the_page_shows_how_the_tested_program_prepares_celery() {
    let program = std::fs::read_to_string(source("python/celery_jobs.py")).expect("a program");
    let (_, code) = program.split_once("# docs: Celery\n").expect("the program has a marked part");
    let (code, _) = code.split_once("# end\n").expect("the part has an end");
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/compatibility.md");
    let page = std::fs::read_to_string(page).expect("docs/compatibility.md");
    assert!(page.contains(code), "docs/compatibility.md is out of date: copy {code}");
}

/// Starts the programs of all installed frameworks. With a tag, only of those that can share a slot.
fn start(port: u16, tag: Option<&str>, lost_max: usize, dir: &Path) -> Vec<Run> {
    let url = format!("redis://127.0.0.1:{port}/0");
    let mut runs = Vec::new();
    for framework in &FRAMEWORKS {
        if !framework.has_programs() || (tag.is_some() && !framework.can_share_a_slot) {
            continue;
        }
        let Some(commands) = framework.commands(&url, tag) else {
            println!("NOT RUN: {}, which is not installed", framework.name);
            continue;
        };
        let start = |(number, mut command): (usize, Command)| {
            let name = format!("{}-{number}", framework.name);
            let process = Process::start(&name, &mut command, dir);
            Program { name, command, process }
        };
        let programs = commands.into_iter().enumerate().map(start).collect();
        let lost_max = if framework.abandons_jobs { lost_max } else { 0 };
        runs.push(Run { framework, programs, dir: dir.to_owned(), lost_max, newest_before: 0 });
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
    let signal_senders = |runs: &[Run], signal| {
        let abandoning = runs.iter().filter(|run| run.framework.abandons_jobs);
        abandoning
            .filter_map(|run| run.programs.last())
            .for_each(|sender| sender.process.signal(signal));
    };
    signal_senders(&runs, Signal::STOP);
    wait::until_true("the jobs that were sent", LIMIT, || {
        std::thread::sleep(PAUSE);
        runs.iter().all(|run| !run.framework.abandons_jobs || run.missing().is_empty())
    });
    for run in &mut runs {
        run.newest_before = run.numbers("sent").last().copied().expect("it has sent some");
        println!("{}: {} jobs wait or run", run.framework.name, run.missing().len());
    }
    event();
    signal_senders(&runs, Signal::CONT);
    println!("{:.1?}: the event is over", started.elapsed());
    for run in runs.iter_mut().filter(|run| run.framework.loses_messages) {
        // Some may have arrived just before the event, and the next ones were lost in it.
        run.newest_before = run.numbers("sent").last().copied().expect("it has sent some");
    }
    for run in &mut runs {
        run.wait_until("new jobs to run", |run| run.done_since().count() >= JOBS);
        println!("{:.1?}: {} works again", started.elapsed(), run.framework.name);
    }
    for run in &mut runs {
        let sent = run.missing();
        run.wait_until("all jobs to run", |run| {
            let missing = &run.missing() & &sent;
            missing.len() <= run.lost_max && missing.iter().all(|n| *n <= run.newest_before)
        });
        for Program { process, .. } in &run.programs {
            assert!(!process.log().contains("broken: "), "{}", process.tail());
        }
    }
    println!("{:.1?}: nothing is lost", started.elapsed());
}

impl Run {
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
        if self.framework.loses_messages {
            let first = self.done_since().next().unwrap_or(usize::MAX);
            missing.retain(|number| *number > first);
        }
        missing
    }

    fn wait_until(&mut self, what: &str, mut is_so: impl FnMut(&Run) -> bool) {
        let started = Instant::now();
        while !is_so(self) {
            for program in &mut self.programs {
                match self.framework.needs_supervisor {
                    true => program.supervise(&self.dir),
                    false => program.process.expect_running(),
                }
            }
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
