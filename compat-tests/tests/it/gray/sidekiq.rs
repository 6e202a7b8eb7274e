//! Sidekiq on a cluster that suffers every gray fault in turn. It has its defaults, except where the syncs of one
//! transaction take longer than its timeout, which the manual tells users to raise then.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use compat_tests::clients::frameworks::FRAMEWORKS;
use compat_tests::gray::{Fault, POLL_INTERVAL, Roles, SCENARIOS, SETTLING, Testbed};
use compat_tests::machines::{LIMIT, Machines, PASSWORD};
use compat_tests::process::Process;
use compat_tests::{timing, wait};

/// No client is at the victim: Sidekiq loses the jobs of a connection that breaks, also with Redis.
const ROLES: Roles = Roles { victim: 2, peer: 0 };
/// For how long jobs are watched, once the cluster has had its time to react.
const WATCHED: Duration = Duration::from_secs(10);
/// The next job ends within this time and so many syncs: a failover, and two transactions across shards.
const JOB_TIME: Duration = Duration::from_secs(5);
const JOB_SYNCS: u32 = 30;
/// For the jobs that are queued when a fault ends.
const BACKLOG_LIMIT: Duration = Duration::from_secs(60);
/// Three such syncs in a row use up Sidekiq's default `network_timeout`.
const SYNC_BEYOND_DEFAULT: Duration = Duration::from_secs(1);
const RAISED_TIMEOUT_S: &str = "60";

#[test]
#[ignore = "cargo xtask long: root, frameworks, alone"]
fn sidekiq_runs_every_acknowledged_job_through_all_gray_faults() {
    let scenarios = SCENARIOS.iter().filter(|scenario| scenario.hosts == 3);
    let faults: Vec<Fault> = scenarios.map(|scenario| scenario.fault).collect();
    let (slowest, others) =
        faults.into_iter().partition(|it| it.sync_time() >= SYNC_BEYOND_DEFAULT);
    run_through(others, None);
    run_through(slowest, Some(RAISED_TIMEOUT_S));
}

fn run_through(faults: Vec<Fault>, timeout_s: Option<&str>) {
    let mut testbed = Testbed::start(3, 3, &faults);
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut sidekiq = Sidekiq::start(&testbed.machines, dir.path(), timeout_s);
    timing::expect(sidekiq.completes_a_job(LIMIT), "Sidekiq does not begin");
    let (shard, mut stalled) = (testbed.shard_of("queue:default"), Vec::new());
    let mut lost = BTreeSet::new();
    for fault in faults {
        // A machine that is given a leader while it is degraded would keep it through the next fault.
        wait::until_true("the last fault to be over", LIMIT, || {
            std::thread::sleep(POLL_INTERVAL);
            let is_finding =
                |line: &str| line.starts_with("ringfort_health_degraded{") && line.ends_with(" 1");
            let page = testbed.machines.page(ROLES.victim, "/metrics");
            page.is_some_and(|page| !page.lines().any(is_finding))
        });
        // After the first faults, the cluster would give it no leader by itself.
        if testbed.leader_of(shard) != ROLES.victim {
            testbed.transfer_leader(shard, ROLES.victim);
        }
        let completed = fault.during(&mut testbed, ROLES, |_| {
            std::thread::sleep(SETTLING);
            let (began, before) = (Instant::now(), sidekiq.done().len());
            while began.elapsed() < WATCHED {
                if !sidekiq.completes_a_job(JOB_TIME + fault.sync_time() * JOB_SYNCS) {
                    stalled.push(fault);
                    break;
                }
            }
            format!("{} jobs in {:.0?}", sidekiq.done().len() - before, began.elapsed())
        });
        testbed.wait_until_ready();
        let missing = sidekiq.never_run(&lost);
        println!("{fault:?}: {completed}; lost: {missing:?}");
        lost.extend(missing);
    }
    assert!(lost.is_empty(), "these acknowledged jobs never ran: {lost:?}");
    testbed.machines.admin(ROLES.peer, "digest");
    timing::expect(stalled.is_empty(), &format!("jobs stopped during {stalled:?}"));
}

struct Sidekiq {
    /// One at each healthy machine.
    workers: [Process; 2],
    sender: Process,
}

impl Sidekiq {
    fn start(machines: &Machines, dir: &Path, timeout_s: Option<&str>) -> Sidekiq {
        let framework = FRAMEWORKS.iter().find(|it| it.name == "Sidekiq").expect("it is listed");
        let start = |name: &str, program: usize, host| {
            let url = format!("redis://:{PASSWORD}@{}:{}", machines.ip(host), machines.port(host));
            let commands = framework.commands(&url, None, &dir.join("hold"));
            let mut commands = commands.expect("run `cargo xtask install frameworks`");
            commands[program].envs(timeout_s.map(|it| ("NETWORK_TIMEOUT_S", it)));
            Process::start(&format!("{name}-{host}"), &mut commands[program], dir)
        };
        Sidekiq {
            workers: [0, 1].map(|host| start("worker", 0, host)),
            sender: start("sender", 1, ROLES.peer),
        }
    }

    fn done(&self) -> BTreeSet<u64> {
        self.workers.iter().flat_map(|worker| numbers(worker, "done ")).collect()
    }

    /// Whether one more job ends within this time.
    fn completes_a_job(&mut self, limit: Duration) -> bool {
        let before = self.done().len();
        self.wait_for(limit, |done| done.len() > before)
    }

    /// Waits for the jobs that were acknowledged so far. Returns those that do not run, without the known ones.
    fn never_run(&mut self, known: &BTreeSet<u64>) -> BTreeSet<u64> {
        let sent = &numbers(&self.sender, "sent ") - known;
        assert!(!sent.is_empty(), "no job was acknowledged");
        self.wait_for(BACKLOG_LIMIT, |done| sent.is_subset(done));
        &sent - &self.done()
    }

    fn wait_for(&mut self, limit: Duration, holds: impl Fn(&BTreeSet<u64>) -> bool) -> bool {
        let poll = || {
            std::thread::sleep(POLL_INTERVAL);
            self.workers.iter_mut().chain([&mut self.sender]).for_each(Process::expect_running);
            holds(&self.done()).then_some(())
        };
        wait::within(limit, poll).is_some()
    }
}

/// The numbers of the jobs that a program has reported with this word.
fn numbers(program: &Process, word: &str) -> BTreeSet<u64> {
    // Not by lines: another thread may print between a number and its line's end.
    let number = |rest: &str| rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok();
    program.log().split(word).skip(1).filter_map(number).collect()
}
