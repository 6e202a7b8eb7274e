//! Workers get their jobs although a commit takes longer than a blocking pop's timeout, and longer than a second.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::gray::Testbed;
use compat_tests::machines::{LIMIT, Machines, PASSWORD};
use compat_tests::resp::Value;
use compat_tests::timing;

const SYNC: Duration = Duration::from_millis(1_200);
const TIMEOUT_S: &str = "0.1";
const WORKERS: usize = 6;
const JOBS: usize = 9;
/// An attempt that meets another one is aborted once, and then keeps its place in a queue. A pop may need two attempts.
const ABORTS_PER_POP_MAX: u64 = 2;

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn patient_workers_get_every_job_once_from_queues_on_slow_disks() {
    let mut testbed = Testbed::new(Machines::create(3, 3).with_intercepted_syncs(), 3);
    testbed.form(3);
    let (machines, queues) = (&testbed.machines, [0, 1, 2].map(|shard| testbed.key_in(shard)));
    let (mut client, jobs) = (machines.client(0), Vec::from_iter(0..JOBS));
    (0..3).for_each(|host| machines.delay_syncs(host, SYNC));
    for (queue, jobs) in queues.iter().zip(jobs.chunks(JOBS / 3)) {
        let push = ["LPUSH".to_owned(), queue.clone()].into_iter();
        client.call(&Vec::from_iter(push.chain(jobs.iter().map(usize::to_string)))).integer();
    }
    let pop = ["BRPOP", &queues[0], &queues[1], &queues[2], TIMEOUT_S];
    let (done, began) = (Mutex::new(Vec::new()), Instant::now());
    let work = |host| {
        let mut worker = Client::connect_within(machines.port(host), LIMIT).expect("it listens");
        assert_eq!(worker.call(&["AUTH", PASSWORD]).text(), "OK");
        let mut pops = 0;
        while done.lock().unwrap().len() < JOBS && began.elapsed() < LIMIT {
            pops += 1;
            if let Value::Array(popped) = worker.call(&pop) {
                done.lock().unwrap().push(popped[1].text().parse::<usize>().unwrap());
            }
        }
        pops
    };
    let pops: u64 = std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..WORKERS).map(|it| scope.spawn(move || work(it % 3))));
        workers.into_iter().map(|worker| worker.join().expect("it keeps its connection")).sum()
    });
    let mut done = done.into_inner().unwrap();
    done.sort_unstable();
    let left: i64 = queues.iter().map(|queue| client.call(&["LLEN", queue]).integer()).sum();
    assert_eq!(done.len() + left as usize, JOBS, "jobs are lost or doubled: {done:?}");
    timing::expect(done == jobs, &format!("only {done:?} ran, after {pops} pops"));
    let aborted = |host| testbed.metric(host, "ringfort_cross_shard_batches_aborted_total");
    let aborted: u64 = (0..3).flat_map(|host| aborted(host).into_values()).sum();
    println!("{pops} pops and {aborted} aborted batches in {:.0?}", began.elapsed());
    timing::expect(aborted <= pops * ABORTS_PER_POP_MAX, &format!("{aborted} for {pops} pops"));
}
