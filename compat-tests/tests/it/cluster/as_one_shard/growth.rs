//! What a job costs does not grow faster than the job: in messages, entries and instructions of all nodes.

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, Site};
use compat_tests::cost::Instructions;
use compat_tests::machines::Machines;
use compat_tests::resp::Value;
use compat_tests::{ports, wait};

use super::workers::idle;
use super::{PATIENCE, SINGLE_REDIS, ask, patient, pipeline, tags, total};

/// The least of these counts: the nodes' own work comes and goes meanwhile. A second after workers have lined
/// up, their commands are checked once, which can fall into two rounds.
const ROUNDS: usize = 3;

/// The nodes that have a job's keys. Any work for it on the others takes a message.
const WORKING_NODES: usize = 2;

/// A cluster whose messages and entries are counted, or else the instructions of its working nodes. Valgrind slows
/// those down so much that keepalives would be most of the messages.
struct Counted {
    cluster: Cluster,
    instructions: Option<Instructions>,
}

impl Counted {
    fn start(shards: usize, has_valgrind: bool) -> Counted {
        let instructions = has_valgrind.then(|| Instructions::new().expect("a temporary folder"));
        let site = |node: usize| {
            let prefix = instructions.iter().filter(|_| node < WORKING_NODES);
            let through = prefix.flat_map(Instructions::prefix).map(str::to_owned).collect();
            Site { through, ..Site::default() }
        };
        let settings = [SINGLE_REDIS, &["io-threads=1"]].concat();
        let cluster =
            Cluster::start_at(ports::free_block(shards as u16), shards, 1, &settings, site);
        Counted { cluster, instructions }
    }

    /// Messages, entries and instructions; 0 for those that are not counted.
    fn cost(&self, mut job: impl FnMut()) -> [u64; 3] {
        let cluster = &self.cluster;
        let round = |_| match &self.instructions {
            Some(instructions) => {
                self.executed(instructions);
                job();
                [0, 0, self.executed(instructions)]
            }
            None => {
                let messages = || {
                    total(cluster, "cross_shard_steps") + total(cluster, "total_forwarded_requests")
                };
                let entries = || total(cluster, "raft_last_log_index");
                let before = (messages(), entries());
                job();
                [messages() - before.0, entries() - before.1, 0]
            }
        };
        (0..ROUNDS)
            .map(round)
            .reduce(|a, b| [0, 1, 2].map(|kind| a[kind].min(b[kind])))
            .expect("a round")
    }

    /// The instructions since the last call. The nodes are asked at once, since each goes on working meanwhile.
    fn executed(&self, instructions: &Instructions) -> u64 {
        std::thread::scope(|scope| {
            let asked: [_; WORKING_NODES] = std::array::from_fn(|node| {
                let id = self.cluster.nodes[node].process.as_ref().expect("it runs").id();
                scope.spawn(move || instructions.count(id).expect("valgrind counts"))
            });
            asked.into_iter().map(|count| count.join().expect("it has counted")).sum()
        })
    }
}

#[track_caller]
fn expect_growth(what: &str, [small, large]: [[u64; 3]; 2], factors_max: [f64; 3]) {
    println!("{what}: {small:?}, then {large:?}");
    assert_ne!(small, [0; 3], "{what}: nothing was counted");
    for (kind, name) in ["messages", "entries", "instructions"].into_iter().enumerate() {
        let factor = large[kind] as f64 / small[kind].max(1) as f64;
        assert!(factor <= factors_max[kind], "{what}: {name} grow {factor:.2} times");
    }
}

#[test]
#[ignore = "cargo xtask test: alone"]
fn the_messages_and_entries_of_a_job_grow_only_with_its_keys() {
    expect_costs_of_the_job(false);
}

#[test]
#[ignore = "cargo xtask long: profilers, alone"]
fn the_instructions_of_a_job_grow_only_with_its_keys() {
    expect_costs_of_the_job(true);
}

fn expect_costs_of_the_job(has_valgrind: bool) {
    let enqueue = |counted: &Counted| {
        let (tags, mut client) = (tags(&counted.cluster), patient(&counted.cluster, 0));
        let (job, push) = (format!("HSET {}job a 1", tags[0]), format!("LPUSH {}jobs 1", tags[1]));
        counted.cost(|| {
            (0..40).for_each(|_| drop(pipeline(&mut client, &["MULTI", &job, &push, "EXEC"])))
        })
    };
    let on_four = enqueue(&Counted::start(4, has_valgrind));
    let two = Counted::start(2, has_valgrind);
    expect_growth("twice the shards", [enqueue(&two), on_four], [1.2, 1.2, 1.3]);

    let (tags, mut client) = (tags(&two.cluster), patient(&two.cluster, 0));
    let mut write = |keys: usize| {
        let script = format!("EVAL for~n=1,{keys}~do~redis.call('set','key'..n,n)end 0");
        two.cost(|| assert_eq!(ask(&mut client, &script), Value::Null))
    };
    expect_growth("eight times the keys", [write(100), write(800)], [9.0, 3.0, 9.0]);

    let queues = tags.join(" ");
    let mut work = |count: usize| {
        let workers = idle(&two.cluster, count, &queues);
        let cost = two.cost(|| {
            for job in 0..10 {
                let queue = &tags[job % 2];
                ask(&mut client, &format!("LPUSH {queue} job"));
                wait::until_true("a worker to take it", PATIENCE, || {
                    ask(&mut client, &format!("LLEN {queue}")).integer() == 0
                });
            }
        });
        drop(workers);
        wait::until_true("the workers to leave", PATIENCE, || {
            total(&two.cluster, "blocked_clients") == 0
        });
        cost
    };
    expect_growth("ten times the idle workers", [work(30), work(300)], [1.5; 3]);
}

/// A machine has a replica of every shard, on which it predicts the replies to a script's calls.
#[test]
#[ignore = "cargo xtask test: root"]
fn a_script_takes_few_messages_on_machines_and_sees_what_was_written_before() {
    let mut machines = Machines::create(3, 3);
    (0..3).for_each(|host| machines.start(host));
    machines.admin(0, "init --shards 3 --single-redis --password-file password");
    (0..3).for_each(|host| machines.wait_until_ready(host));
    let mut clients = [0, 1, 2].map(|host| machines.client(host));
    let script =
        "EVAL local~sum=0~for~n=1,200~do~sum=sum+redis.call('incr','key'..n)end~return~sum 0";
    let steps = |client: &mut Client| {
        let info = ask(client, "INFO everything").text();
        let steps = info.lines().find_map(|line| line.strip_prefix("cross_shard_steps:"));
        steps.unwrap().parse::<u64>().unwrap()
    };
    for round in 1..=90 {
        assert_eq!(ask(&mut clients[round % 3], script).integer(), 200 * round as i64);
    }
    let least = (0..5).map(|_| {
        let before = steps(&mut clients[0]);
        ask(&mut clients[0], script);
        steps(&mut clients[0]) - before
    });
    let least = least.min().unwrap();
    assert!(least <= 20, "{least} messages for 200 calls");

    let by_pattern =
        "EVAL for~_,key~in~ipairs(redis.call('keys','key*'))do~redis.call('del',key)end 0";
    let least = (0..5).map(|_| {
        ask(&mut clients[1], script);
        let before = steps(&mut clients[0]);
        ask(&mut clients[0], by_pattern);
        assert_eq!(ask(&mut clients[2], "DBSIZE").integer(), 0);
        steps(&mut clients[0]) - before
    });
    let least = least.min().unwrap();
    assert!(least <= 30, "{least} messages for KEYS and 200 calls");
}
