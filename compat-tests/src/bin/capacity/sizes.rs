//! Takes three replicas through what an operator does, under steady writes, with two amounts of data.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::fleet::{AS_DEPLOYED, Fleet};
use compat_tests::machines::{PASSWORD, log_in};
use compat_tests::resp::Value;
use compat_tests::{bare_sync, wait};

use crate::writers::{Data, KEY_BYTES, Writer};
use crate::{Outcome, usage};

const WRITERS: usize = 4;
const STEP_LIMIT: Duration = Duration::from_secs(1800);
/// For so long after a step the clients' waits still count for it: old files and memory are being freed.
const AFTERMATH: Duration = Duration::from_secs(3);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

const WAIT_MAX: Duration = Duration::from_millis(100);
/// Of the time, relative to the data.
const GROWTH_MAX: f64 = 1.2;

/// What a step took.
struct Step {
    name: &'static str,
    took: Duration,
    longest_wait: Duration,
    /// The longest that a small write and sync took meanwhile, on the same disk but without Ringfort.
    longest_sync: Duration,
    /// Of each machine. Each has its own limit of memory.
    replicas: u64,
    /// The most of any machine.
    memory_bytes: u64,
    disk_bytes: u64,
}

struct Run {
    fleet: Fleet,
    data: Data,
    writers: Vec<Writer>,
    shards: u64,
    steps: Vec<Step>,
}

pub(crate) fn run(gigabytes: [f64; 2]) -> Outcome {
    let [small, large] = gigabytes.map(steps);
    let [few, many] = gigabytes;
    let mut table = format!(
        "| {few} GB / {many} GB | seconds | longest wait, ms | bare sync, ms | memory, GB | disk, GB |\n|---|--:|--:|--:|--:|--:|\n"
    );
    let mut faults = Vec::new();
    for (a, b) in small.iter().zip(&large) {
        let both = |digits: usize, of: fn(&Step) -> f64| {
            format!("{:.digits$} / {:.digits$}", of(a), of(b))
        };
        let cells = [
            both(1, |step| step.took.as_secs_f64()),
            both(0, |step| step.longest_wait.as_secs_f64() * 1e3),
            both(0, |step| step.longest_sync.as_secs_f64() * 1e3),
            both(2, |step| step.memory_bytes as f64 / 1e9),
            both(1, |step| step.disk_bytes as f64 / 1e9),
        ];
        table += &format!("| {} | {} |\n", a.name, cells.join(" | "));
        for (step, gigabytes) in [(a, few), (b, many)] {
            if step.longest_wait > WAIT_MAX {
                faults.push(format!(
                    "{} of {gigabytes} GB held a command for {:?}",
                    step.name, step.longest_wait
                ));
            }
            if step.memory_bytes > step.replicas * (maxmemory(gigabytes) / 3 * 4 + 30_000_000) {
                faults.push(format!("{} of {gigabytes} GB took too much memory", step.name));
            }
        }
    }
    let [short, long] =
        [small, large].map(|steps| steps.iter().map(|step| step.took.as_secs_f64()).sum::<f64>());
    table += &format!("| all | {short:.1} / {long:.1} | | | | |\n");
    if long / short > many / few * GROWTH_MAX {
        faults.push(format!(
            "{:.0} times the data took {:.1} times as long",
            many / few,
            long / short
        ));
    }
    Outcome { table, faults }
}

/// The data come close to it.
fn maxmemory(gigabytes: f64) -> u64 {
    (gigabytes * 1.03e9) as u64
}

fn steps(gigabytes: f64) -> Vec<Step> {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut fleet =
        Fleet::prepare(dir, 3, 2, &format!(" --set maxmemory={}", maxmemory(gigabytes)), |_| {});
    fleet.init(1, AS_DEPLOYED);
    // The first leader is restarted and replaced, so the clients use the others.
    let leads = |port: &u16| {
        compat_tests::http::get(*port, "/metrics").is_some_and(|page| {
            page.lines()
                .any(|line| line.starts_with("ringfort_raft_is_leader") && line.ends_with(" 1"))
        })
    };
    let leaving = wait::until("a leader", STEP_LIMIT, || fleet.ports().iter().position(leads));
    let (staying, ports) = ((leaving + 1) % 3, fleet.ports());
    let writer = |number| Writer::connect(number, ports[(leaving + 1 + number % 2) % 3]);
    let data = Data::new((gigabytes * 1e9 / KEY_BYTES) as usize);
    let mut run = Run {
        fleet,
        data,
        writers: (0..WRITERS).map(writer).collect(),
        shards: 1,
        steps: Vec::new(),
    };

    run.step("writing the data", |_, data| data.fill(ports[leaving]));
    run.step("a checkpoint on each machine", |_, _| {
        ports.iter().for_each(|port| call(*port, "SAVE"))
    });
    run.step("a restart of the leader", |fleet, _| {
        assert!(fleet.machines[leaving].1.terminate().success());
        fleet.start_again(&[leaving], STEP_LIMIT);
    });
    run.step("a replaced replica", |fleet, _| {
        assert!(fleet.machines[leaving].1.terminate().success());
        // Not deleted, which would stall the disk of the others.
        std::fs::rename(fleet.path(ports[leaving]), fleet.path("replaced"))
            .expect("its folder is there");
        fleet.start_again(&[leaving], STEP_LIMIT);
        wait_until_settled(fleet, staying);
    });
    run.shards = 2;
    run.step("a second shard", |fleet, _| drop(fleet.admin(staying, "scale --shards 2 --wait")));
    run.data.check(ports[leaving], WRITERS);
    run.step("a backup", |fleet, _| drop(fleet.admin(staying, "backup backup")));
    call(ports[staying], "FLUSHALL");
    for writer in &mut run.writers {
        writer.count_again();
    }
    run.step("a restore", |fleet, _| drop(fleet.admin(staying, "restore backup")));
    run.data.check(ports[leaving], WRITERS);
    run.steps
}

fn call(port: u16, command: &str) {
    let mut client = Client::connect_within(port, STEP_LIMIT).expect("the machine answers");
    client.call(&["AUTH", PASSWORD]);
    assert_eq!(client.call(&[command]), Value::Status("OK".into()), "{command}");
}

fn wait_until_settled(fleet: &Fleet, machine: usize) {
    wait::until_true("the cluster to be as wanted", STEP_LIMIT, || {
        std::thread::sleep(SAMPLE_INTERVAL);
        let status: serde_json::Value =
            serde_json::from_str(&fleet.admin(machine, "--json status")).expect("JSON");
        status["fleet"]["unfinished"].is_null()
            && fleet.ports().into_iter().all(|port| log_in(port).is_some())
    });
}

/// Stops the clients, also when a step panics.
struct Stopper<'a>(&'a AtomicBool);

impl Drop for Stopper<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Run {
    fn step(&mut self, name: &'static str, work: impl FnOnce(&mut Fleet, &Data)) {
        let Run { fleet, data, writers, shards, steps } = self;
        let (is_stopped, data) = (&AtomicBool::new(false), &*data);
        let folders: Vec<_> = fleet.ports().into_iter().map(|port| fleet.path(port)).collect();
        let probe = fleet.path("probe");
        let (took, longest_wait, longest_sync, disk_bytes) = std::thread::scope(|scope| {
            let stopper = Stopper(is_stopped);
            let writers: Vec<_> = writers
                .iter_mut()
                .map(|writer| scope.spawn(|| writer.run(data, is_stopped)))
                .collect();
            let disk = scope.spawn(|| {
                let mut most = 0;
                while !is_stopped.load(Ordering::Relaxed) {
                    most =
                        folders.iter().map(|folder| usage::disk_bytes(folder)).fold(most, u64::max);
                    std::thread::sleep(SAMPLE_INTERVAL);
                }
                most
            });
            let sync = scope.spawn(|| bare_sync::longest(&probe, is_stopped));
            let begun = Instant::now();
            work(fleet, data);
            let took = begun.elapsed();
            std::thread::sleep(AFTERMATH);
            drop(stopper);
            let waits =
                writers.into_iter().map(|writer| writer.join().expect("every reply is right"));
            let longest_wait = waits.max().unwrap_or_default();
            (
                took,
                longest_wait,
                sync.join().expect("the disk works"),
                disk.join().expect("it only looks"),
            )
        });
        let memory_bytes = fleet.ids().into_iter().map(usage::peak_memory_bytes).max().unwrap_or(0);
        eprintln!(
            "{name}: {took:.1?}, longest wait {longest_wait:.0?}, {} MB of memory",
            memory_bytes / 1_000_000
        );
        steps.push(Step {
            name,
            took,
            longest_wait,
            longest_sync,
            replicas: *shards,
            memory_bytes,
            disk_bytes,
        });
    }
}
