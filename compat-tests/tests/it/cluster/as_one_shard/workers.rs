//! Clients that block on keys of several shards.

use std::collections::BTreeSet;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;
use compat_tests::{timing, wait};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{PATIENCE, SINGLE_REDIS, ask, meanwhile, patient, pipeline, send, tags, total};

fn worker(cluster: &Cluster, node: usize, keys: &str) -> Client {
    let mut client = patient(cluster, node);
    send(&mut client, &format!("BRPOP {keys} 0"));
    client
}

/// The only blocked clients, at all nodes in turn, once all of them are blocked.
pub(super) fn idle(cluster: &Cluster, count: usize, keys: &str) -> Vec<Client> {
    let workers = (0..count).map(|it| worker(cluster, it % cluster.nodes.len(), keys)).collect();
    until_blocked(cluster, count as u64);
    workers
}

/// The only blocked clients, at the first node, each of which was blocked before the next one came.
fn in_line(cluster: &Cluster, count: u64, keys: &str) -> Vec<Client> {
    let line_up = |place| {
        let worker = worker(cluster, 0, keys);
        until_blocked(cluster, place);
        worker
    };
    (1..=count).map(line_up).collect()
}

/// A worker does not count while it attempts its pop again, which it may do without an element: after another one's
/// slow attempt, or when a shard has become usable. So a single reading proves nothing.
fn until_blocked(cluster: &Cluster, count: u64) {
    let blocked = || total(cluster, "blocked_clients");
    let has_count = wait::within(PATIENCE, || (blocked() == count).then_some(())).is_some();
    assert!(has_count, "{} workers are blocked instead of {count}", blocked());
}

#[test]
fn the_workers_of_a_node_get_elements_in_the_order_in_which_they_came() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let tags = tags(&cluster);
    let mut workers = in_line(&cluster, 9, &tags.join(" "));
    let mut producer = cluster.client(1);
    for (job, worker) in workers.iter_mut().enumerate() {
        ask(&mut producer, &format!("LPUSH {} {job}", tags[job % 3]));
        assert_eq!(worker.reply().unwrap().items()[1].text(), job.to_string());
        until_blocked(&cluster, 8 - job as u64);
    }
}

#[test]
fn workers_take_turns_while_one_job_follows_the_other() {
    const WORKERS: usize = 12;
    const EACH: usize = 25;
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [queue, other, _] = &tags(&cluster)[..] else { panic!("three shards") };
    let work = |(number, mut worker): (usize, Client)| {
        let mut jobs = 0;
        while worker.reply().expect("a job").items()[1].text() == "job" {
            jobs += 1;
            send(&mut worker, &format!("BRPOP {queue} {other}{number} 0"));
        }
        jobs
    };
    let workers = idle(&cluster, WORKERS, &format!("{queue} {other}"));
    let jobs: Vec<usize> = std::thread::scope(|scope| {
        let start = |worker| scope.spawn(move || work(worker));
        let workers: Vec<_> = workers.into_iter().enumerate().map(start).collect();
        let mut producer = patient(&cluster, 0);
        for job in [["job"].repeat(WORKERS * EACH), ["end"].repeat(WORKERS)].concat() {
            ask(&mut producer, &format!("LPUSH {queue} {job}"));
        }
        workers.into_iter().map(|worker| worker.join().expect("it ends")).collect()
    });
    assert_eq!(jobs.iter().sum::<usize>(), WORKERS * EACH);
    assert!(jobs.iter().all(|jobs| *jobs >= EACH / 2), "{jobs:?}");
}

#[test]
fn a_client_behind_busy_workers_still_gets_what_it_would_get_alone() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [queue, own, text] = &tags(&cluster)[..] else { panic!("three shards") };
    let mut workers = in_line(&cluster, 7, &format!("{queue} {own}empty"));
    let mut client = patient(&cluster, 0);
    pipeline(&mut client, &[format!("RPUSH {own} 2 1"), format!("SET {text} 1")]);
    let cases = [
        (format!("BRPOP {queue} {own} 0.001"), format!("[\"{own}\", \"1\"]")),
        (format!("BRPOP {queue} {own} 0"), format!("[\"{own}\", \"2\"]")),
        (format!("BRPOP {queue} {own} 0.01"), "null".into()),
        (format!("BRPOP {queue} {text} 0"), "-WRONGTYPE".into()),
        (format!("BLMOVE {queue} {own} LEFT UP 0"), "-ERR syntax error".into()),
        (format!("BLMPOP 0 2 {queue} {own} LEFT COUNT 0"), "-ERR count".into()),
    ];
    for (served, ((line, reply), worker)) in (1..).zip(cases.iter().zip(&mut workers)) {
        ask(&mut client, &format!("LPUSH {queue} job"));
        assert_eq!(worker.reply().unwrap().items()[1].text(), "job");
        until_blocked(&cluster, 7 - served);
        let got = ask(&mut client, line).to_string();
        assert!(got.starts_with(reply), "{line}: {got}");
    }
}

#[test]
fn a_client_that_leaves_the_line_before_its_turn_takes_no_job() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [queue, other, _] = &tags(&cluster)[..] else { panic!("three shards") };
    let (mut producer, keys) = (patient(&cluster, 0), format!("{queue} {other}"));
    for unblocked in [None, Some(("TIMEOUT", "null")), Some(("ERROR", "-UNBLOCKED"))] {
        let mut waiting = behind_a_served_worker(&cluster, queue, &keys);
        let mut leaver = patient(&cluster, 0);
        let id = ask(&mut leaver, "CLIENT ID").integer();
        send(&mut leaver, &format!("BRPOP {keys} 0"));
        until_blocked(&cluster, 2);
        if let Some((how, reply)) = unblocked {
            assert_eq!(ask(&mut producer, &format!("CLIENT UNBLOCK {id} {how}")).integer(), 1);
            assert!(leaver.reply().unwrap().to_string().starts_with(reply), "{how}");
        } else {
            drop(leaver);
        }
        until_blocked(&cluster, 1);
        ask(&mut producer, &format!("LPUSH {queue} first second"));
        assert_eq!(waiting.reply().unwrap().items()[1].text(), "first");
        assert_eq!(ask(&mut producer, &format!("RPOP {queue}")).text(), "second");
    }
}

#[test]
fn a_client_behind_busy_workers_is_served_while_a_shard_of_its_later_keys_is_down() {
    let mut cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [queue, own, dead] = &tags(&cluster)[..] else { panic!("three shards") };
    let mut waiting = behind_a_served_worker(&cluster, queue, &format!("{queue} {own}empty"));
    let (mut client, mut producer) = (patient(&cluster, 0), patient(&cluster, 0));
    send(&mut client, &format!("BRPOP {queue} {own} {dead} 0"));
    until_blocked(&cluster, 2);
    cluster.kill_node(2);
    ask(&mut producer, &format!("LPUSH {own} job"));
    assert_eq!(client.reply().unwrap().items()[1].text(), "job");

    let nothing = ask(&mut client, &format!("BRPOP {queue} {dead} 0.3"));
    assert!(!matches!(nothing, Value::Array(_)), "{nothing}");
    ask(&mut producer, &format!("LPUSH {queue} job"));
    assert_eq!(waiting.reply().unwrap().items()[1].text(), "job");
}

/// The only blocked client. The one before it has just got a job, so a newcomer at the first node does not try.
fn behind_a_served_worker(cluster: &Cluster, queue: &str, keys: &str) -> Client {
    let mut workers = in_line(cluster, 2, keys);
    let (mut served, waiting) = (workers.remove(0), workers.remove(0));
    ask(&mut patient(cluster, 0), &format!("LPUSH {queue} job"));
    assert_eq!(served.reply().expect("a job").items()[1].text(), "job");
    until_blocked(cluster, 1);
    waiting
}

#[test]
fn a_worker_far_from_the_queue_does_not_starve_beside_an_eager_one_at_its_leader() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let [queue, other, _] = &tags(&cluster)[..] else { panic!("three shards") };
    let (mut eager, mut producer) = (cluster.client(0), cluster.client(0));
    for pop in [
        format!("BRPOP {queue} {other}"),
        format!("BRPOP {queue}"),
        format!("BRPOPLPUSH {queue} {queue}own"),
    ] {
        let mut far = patient(&cluster, 2);
        send(&mut far, &format!("BRPOPLPUSH {queue} {other}own 0"));
        wait::until_true("it to block", PATIENCE, || total(&cluster, "blocked_clients") == 1);
        let work = || drop(ask(&mut eager, &format!("{pop} 0.5")));
        let jobs = meanwhile(work, || {
            (1..=10).find(|job| {
                wait::until_true("both to block", PATIENCE, || {
                    total(&cluster, "blocked_clients") == 2
                });
                ask(&mut producer, &format!("LPUSH {queue} {job}"));
                wait::until_true("a worker to take it", PATIENCE, || {
                    ask(&mut producer, &format!("LLEN {queue}")).integer() == 0
                });
                ask(&mut producer, &format!("DEL {other}own")).integer() == 1
            })
        });
        assert_eq!(jobs.map(|job| job.to_string()).expect(&pop), far.reply().unwrap().text());
    }
}

#[test]
fn workers_that_move_elements_to_lists_of_their_own_are_woken_together() {
    const WORKERS: usize = 100;
    let cluster = Cluster::start(2, 1, SINGLE_REDIS);
    let [queue, own] = &tags(&cluster)[..] else { panic!("two shards") };
    let mut workers: Vec<Client> = (0..WORKERS).map(|_| patient(&cluster, 0)).collect();
    for (number, worker) in workers.iter_mut().enumerate() {
        send(worker, &format!("BRPOPLPUSH {queue} {own}{number} 0"));
    }
    wait::until_true("all to block", PATIENCE, || {
        total(&cluster, "blocked_clients") == WORKERS as u64
    });
    let before = total(&cluster, "cross_shard_batches");
    ask(&mut cluster.client(0), &format!("LPUSH {queue}{}", " job".repeat(WORKERS)));
    workers.iter_mut().for_each(|worker| assert_eq!(worker.reply().unwrap().text(), "job"));
    let batches = total(&cluster, "cross_shard_batches") - before;
    timing::expect(batches < WORKERS as u64 / 2, &format!("{batches} batches"));
}

#[test]
#[ignore = "cargo xtask test"]
fn a_crowd_on_the_same_keys_gets_every_element_once() {
    expect_every_element_once(200);
}

#[test]
#[ignore = "cargo xtask long: root, alone"]
fn ten_thousand_clients_on_the_same_keys_get_every_element_once() {
    let files = Some(u64::from(u16::MAX) / 4);
    let limit = Rlimit { current: files, maximum: getrlimit(Resource::Nofile).maximum.max(files) };
    setrlimit(Resource::Nofile, limit).expect("root may open so many files");
    expect_every_element_once(3_334);
}

/// With so many jobs in each of three queues, and a worker for each job.
fn expect_every_element_once(each: usize) {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let tags = tags(&cluster);
    let mut workers = idle(&cluster, 3 * each, &tags.join(" "));
    let mut producer = patient(&cluster, 0);
    for (queue, tag) in tags.iter().enumerate() {
        let jobs: Vec<String> = (0..each).map(|job| (queue * each + job).to_string()).collect();
        ask(&mut producer, &format!("LPUSH {tag} {}", jobs.join(" ")));
    }
    let jobs = workers.iter_mut().map(|worker| worker.reply().expect("a job").items()[1].text());
    assert_eq!(jobs.collect::<BTreeSet<_>>().len(), 3 * each);
}
