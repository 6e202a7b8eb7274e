//! Workers get their jobs, and none is lost, although a commit takes much longer than a blocking pop's timeout.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::gray::{Fault, Roles, Testbed};
use compat_tests::machines::{LIMIT, Machines, PASSWORD};
use compat_tests::resp::Value;
use compat_tests::{timing, wait};
use rustix::process::Signal;

const SYNC: Duration = Duration::from_millis(1_200);
const TIMEOUT_S: &str = "0.1";
/// A reply is due a second after the timeout. A client may discard a later one, and keep its connection.
const REPLY_TIME_MAX: Duration = Duration::from_millis(1_500);
const WORKERS: usize = 6;
const JOBS: usize = 9;
/// An attempt that meets another one is aborted once, and then keeps its place in a queue. A pop may need two attempts.
const ABORTS_PER_POP_MAX: u64 = 2;

/// Pops begin at this interval, for longer than it takes to put the first one back. So a fault finds some in each step.
const POP_INTERVAL: Duration = Duration::from_millis(100);
const STAGGERED_POPS: usize = 140;

fn log_in(machines: &Machines, host: usize) -> Client {
    let mut client = Client::connect_within(machines.port(host), LIMIT).expect("it listens");
    assert_eq!(client.call(&["AUTH", PASSWORD]).text(), "OK");
    client
}

fn on_fast_disks(options: &str) -> Testbed {
    let mut testbed = Testbed::new(Machines::create(3, 3).with_intercepted_syncs(), 3);
    testbed.form_with(3, format!("--single-redis {options}").trim_end());
    testbed
}

/// A cluster that has measured its slow syncs.
fn on_slow_disks(sync: Duration, options: &str) -> Testbed {
    let testbed = on_fast_disks(options);
    (0..3).for_each(|host| testbed.machines.delay_syncs(host, sync));
    let mut client = log_in(&testbed.machines, 0);
    (1..=4).for_each(|count| assert_eq!(client.call(&["INCR", "syncs"]).integer(), count));
    testbed
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_get_every_job_once_and_every_reply_in_time_on_slow_disks() {
    expect_every_job_once(&on_slow_disks(SYNC, ""));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_get_every_reply_in_time_when_disks_become_slow() {
    // The first pops cause the syncs by which the nodes notice it.
    expect_every_job_once(&on_fast_disks(""));
}

/// Fills three queues, makes all disks slow, and lets workers at all machines empty the queues.
fn expect_every_job_once(testbed: &Testbed) {
    let (machines, queues) = (&testbed.machines, [0, 1, 2].map(|shard| testbed.key_in(shard)));
    let (mut client, jobs) = (log_in(machines, 0), Vec::from_iter(0..JOBS));
    for (queue, jobs) in queues.iter().zip(jobs.chunks(JOBS / 3)) {
        let push = ["LPUSH".to_owned(), queue.clone()].into_iter();
        client.call(&Vec::from_iter(push.chain(jobs.iter().map(usize::to_string)))).integer();
    }
    (0..3).for_each(|host| machines.delay_syncs(host, SYNC));
    let (done, began) = (Mutex::new(Vec::new()), Instant::now());
    let work = |host| {
        let mut pop = ["BRPOP", &queues[0], &queues[1], &queues[2], TIMEOUT_S];
        let (mut worker, mut longest) = (log_in(machines, host), Duration::ZERO);
        while done.lock().expect("no worker panics").len() < JOBS && began.elapsed() < LIMIT {
            // Either the connection or the order of the keys may change.
            match host {
                0 => pop[1..4].rotate_left(1),
                _ => worker = log_in(machines, host),
            }
            let asked_at = Instant::now();
            if let Value::Array(popped) = worker.call(&pop) {
                done.lock()
                    .expect("no worker panics")
                    .push(popped[1].text().parse::<usize>().expect("a job"));
            }
            longest = longest.max(asked_at.elapsed());
        }
        longest
    };
    let longest = std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..WORKERS).map(|it| scope.spawn(move || work(it % 3))));
        workers.into_iter().map(|worker| worker.join().expect("it gets replies")).max()
    });
    let mut done = done.into_inner().expect("no worker panics");
    done.sort_unstable();
    let left: i64 = queues.iter().map(|queue| client.call(&["LLEN", queue]).integer()).sum();
    assert_eq!((done, left), (jobs, 0), "jobs are lost, doubled or left");
    timing::expect(longest < Some(REPLY_TIME_MAX), &format!("a reply took {longest:?}"));
    let aborted = |host| testbed.metric(host, "ringfort_cross_shard_batches_aborted_total");
    let aborted: u64 = (0..3).flat_map(|host| aborted(host).into_values()).sum();
    println!("{aborted} aborted batches in {:.0?}, replies within {longest:.1?}", began.elapsed());
    // Each worker ends with a pop that finds nothing.
    let pops = (JOBS + WORKERS) as u64;
    timing::expect(aborted <= pops * ABORTS_PER_POP_MAX, &format!("{aborted} for {pops} pops"));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn replies_do_not_wait_for_the_return_of_late_jobs_when_links_become_slow() {
    expect_nil_once_measured(&[[0, 1], [0, 2], [1, 2]], Duration::from_millis(75));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn replies_do_not_wait_for_late_jobs_when_one_machine_becomes_distant() {
    expect_nil_once_measured(&[[0, 2], [1, 2]], Duration::from_millis(150));
}

/// Makes links slow, and sends pops across shards that have to wait for each other.
fn expect_nil_once_measured(links: &[[usize; 2]], one_way: Duration) {
    /// The nodes measure a distance within four seconds.
    const MEASURED_WITHIN: Duration = Duration::from_secs(5);
    const POPS: usize = 90;
    let testbed = on_fast_disks("");
    let (machines, queues) = (&testbed.machines, [0, 1, 2].map(|shard| testbed.key_in(shard)));
    let mut client = log_in(machines, 0);
    (0..POPS).for_each(|job| _ = client.call(&["LPUSH", &queues[job % 3], "job"]).integer());
    let mut workers = Vec::from_iter((0..POPS).map(|it| log_in(machines, it % 3)));
    let delay = |hosts: &[usize; 2]| machines.network().delay(*hosts, one_way, Duration::ZERO);
    let slow_links = Vec::from_iter(links.iter().map(delay));
    let (pop, began) = (format!("BRPOP {} {TIMEOUT_S}\r\n", queues.join(" ")), Instant::now());
    for worker in &mut workers {
        worker.send(pop.as_bytes()).expect("it reads");
        std::thread::sleep(POP_INTERVAL / 5);
    }
    let replies = workers.iter_mut().map(|worker| worker.reply().expect("it answers"));
    let (left, took) = (replies.filter(|reply| *reply == Value::Null).count(), began.elapsed());
    println!("{left} of {POPS} pops got nil, the last after {took:.1?}");
    drop(slow_links);
    wait::until_true("the late jobs to return", LIMIT, || {
        queues.iter().map(|it| client.call(&["LLEN", it]).integer()).sum::<i64>() == left as i64
    });
    timing::expect(left > 0 && took < MEASURED_WITHIN, &format!("{left} nils in {took:?}"));
}

#[test]
#[ignore = "cargo xtask long: root"]
fn large_late_jobs_are_put_back_within_the_time_that_a_pod_has_to_stop() {
    const GRACE: Duration = Duration::from_secs(30);
    const POPS: usize = 40;
    let mut testbed = on_fast_disks("--set shutdown-timeout=0");
    let (queue, machines) = (testbed.key_in(1), &mut testbed.machines);
    let (mut client, job) = (log_in(machines, 0), "j".repeat(1 << 20));
    (0..POPS).for_each(|_| _ = client.call(&["LPUSH", &queue, &job]).integer());
    let mut workers = Vec::from_iter((0..POPS).map(|_| log_in(machines, 2)));
    (0..3).for_each(|host| machines.delay_syncs(host, SYNC));
    (1..=4).for_each(|count| assert_eq!(client.call(&["INCR", "syncs"]).integer(), count));
    let pop = format!("BRPOP {queue} {TIMEOUT_S}\r\n");
    workers.iter_mut().for_each(|worker| worker.send(pop.as_bytes()).unwrap());
    workers.iter_mut().for_each(|worker| assert_eq!(worker.reply().unwrap(), Value::Null));
    let (process, began) = (machines.process(2), Instant::now());
    process.signal(Signal::TERM);
    wait::until("the machine to stop", LIMIT, || process.exit_status());
    let took = began.elapsed();
    println!("the stop took {took:.1?}");
    assert_eq!(client.call(&["LLEN", &queue]).integer(), POPS as i64);
    timing::expect(took < GRACE, &format!("the stop took {took:?}"));
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn late_jobs_are_put_back_before_their_machine_stops() {
    expect_late_jobs_to_return("--set shutdown-timeout=0", |machines| {
        let process = machines.process(2);
        process.signal(Signal::TERM);
        wait::until_true("the machine to stop", LIMIT, || process.exit_status().is_some());
    });
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn late_jobs_are_put_back_after_a_partition_that_outlasts_the_forward_timeout() {
    expect_late_jobs_to_return("--set forward-timeout-ms=5000", |machines| {
        let clients = [(); 5].map(|()| log_in(machines, 2));
        // The replies to its pops still arrive, but nothing that it sends.
        (0..2).for_each(|host| machines.network().cut(2, host));
        for mut client in clients {
            client.try_call(&["MSET", "a", "1", "b", "1", "c", "1"]).expect_err("it times out");
        }
        machines.network().heal();
    });
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_job_is_put_back_if_its_client_leaves_during_a_commit_of_less_than_a_second() {
    let mut testbed = Testbed::new(Machines::create(3, 3).with_intercepted_syncs(), 3);
    testbed.form(3);
    let machines = &testbed.machines;
    (0..3).for_each(|host| machines.delay_syncs(host, SYNC / 3));
    for (host, timeout_s) in [(0, 0), (1, 2), (2, 0)] {
        let (mut worker, queue) = (log_in(machines, host), format!("{{queue}}{host}"));
        assert_eq!(worker.call(&["LPUSH", &queue, "job"]).integer(), 1);
        worker.send(format!("BRPOP {queue} {timeout_s}\r\n").as_bytes()).unwrap();
        std::thread::sleep(POP_INTERVAL);
        // The node cannot tell this from a closed connection, and the test sees when it is done.
        worker.close_sending().unwrap();
        let reply = worker.reply();
        timing::expect(!matches!(reply, Ok(Value::Array(_))), "the job went to a client that left");
        assert_eq!(log_in(machines, 0).call(&["LLEN", &queue]).integer(), 1);
    }
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn a_machine_that_stops_waits_as_long_for_a_late_pop_as_for_any_command() {
    /// Longer than ten transactions take, and shorter than `forward-timeout-ms`.
    const CUT_FOR: Duration = Duration::from_secs(15);
    let mut testbed = on_slow_disks(SYNC / 12, "--set shutdown-timeout=0");
    let (host, queue) = ((testbed.leader_of(1) + 1) % 3, testbed.key_in(1));
    let (machines, others) = (&mut testbed.machines, [1, 2].map(|it| (host + it) % 3));
    let mut worker = log_in(machines, host);
    assert_eq!(worker.call(&["LPUSH", &queue, "job"]).integer(), 1);
    others.iter().for_each(|other| machines.network().cut(*other, host));
    assert_eq!(worker.call(&["BRPOP", &queue, TIMEOUT_S]), Value::Null);
    let mut client = log_in(machines, others[0]);
    timing::expect(client.call(&["LLEN", &queue]).integer() == 0, "the pop has not run");
    machines.started(host).signal(Signal::TERM);
    wait::within(CUT_FOR, || machines.process(host).exit_status());
    let log = machines.started(host).log();
    machines.network().heal();
    wait::until("the machine to stop", LIMIT, || machines.process(host).exit_status());
    assert_eq!(client.call(&["LLEN", &queue]).integer(), 1);
    assert!(log.contains("the stop waits for 1 blocking commands"), "{log}");
}

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn workers_at_a_distant_machine_leave_the_queues_to_the_healthy_ones() {
    const WINDOW: Duration = Duration::from_secs(6);
    let (fault, roles) = (Fault::Distance(15), Roles { victim: 2, peer: 0 });
    let (alone, beside) = fault.during(&mut Testbed::start(3, 3, &[fault]), roles, |testbed| {
        wait::until_true("its leaders to move", LIMIT, || testbed.led_by(roles.victim).is_empty());
        let queues = [0, 1, 2].map(|shard| testbed.key_in(shard));
        let work = |host, until: Instant| {
            let (mut worker, mut jobs) = (log_in(&testbed.machines, host), 0);
            while Instant::now() < until {
                worker.call(&["LPUSH", &queues[jobs % 3], "job"]).integer();
                let popped = worker.call(&["BRPOP", &queues[0], &queues[1], &queues[2], "5"]);
                jobs += usize::from(matches!(popped, Value::Array(_)));
            }
            jobs
        };
        let jobs_at = |hosts: &[usize]| {
            std::thread::scope(|scope| {
                let until = Instant::now() + WINDOW;
                let workers =
                    Vec::from_iter(hosts.iter().map(|&it| scope.spawn(move || work(it, until))));
                Vec::from_iter(workers.into_iter().map(|worker| worker.join().expect("it works")))
            })
        };
        (jobs_at(&[0, 1]), jobs_at(&[0, 1, 2, 2, 2, 2]))
    });
    println!("jobs of each worker: {alone:?}, and {beside:?} with those of the distant machine");
    assert!(beside.iter().all(|jobs| *jobs > 0), "a worker starves: {beside:?}");
    let [alone, beside] = [alone, beside].map(|jobs| jobs[0] + jobs[1]);
    timing::expect(beside * 2 > alone, &format!("{beside} jobs instead of {alone}"));
}

/// Lets a fault strike machine 2 while its pops end too late, and no client asks again.
fn expect_late_jobs_to_return(options: &str, fault: impl FnOnce(&mut Machines)) {
    let mut testbed = on_slow_disks(SYNC, options);
    let machines = &mut testbed.machines;
    let queues = Vec::from_iter((0..STAGGERED_POPS).map(|it| format!("queue:{it}")));
    let pushes = String::from_iter(queues.iter().map(|queue| format!("LPUSH {queue} job\r\n")));
    let pushed = log_in(machines, 0).pipeline(pushes.as_bytes(), queues.len()).expect("it answers");
    assert!(pushed.iter().all(|reply| reply == b":1\r\n"));
    let workers = Vec::from_iter(queues.iter().map(|queue| {
        std::thread::sleep(POP_INTERVAL);
        let mut worker = log_in(machines, 2);
        worker.send(format!("BRPOP {queue} {TIMEOUT_S}\r\n").as_bytes()).expect("it reads");
        worker
    }));
    fault(machines);
    (0..3).for_each(|host| machines.delay_syncs(host, Duration::ZERO));
    for (queue, mut worker) in queues.iter().zip(workers) {
        let left = i64::from(!matches!(worker.reply(), Ok(Value::Array(_))));
        wait::until_true(&format!("{left} job in {queue}"), LIMIT, || {
            let length = log_in(machines, 0).try_call(&["LLEN", queue]);
            length.is_ok_and(|length| length.integer() == left)
        });
    }
    let log = machines.started(2).log();
    assert!(!log.contains("may be lost") && !log.contains("RaftCore stopped"), "{log}");
}
