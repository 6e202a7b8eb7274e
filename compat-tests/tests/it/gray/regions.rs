//! A cluster with one machine in each of three regions, from `init` to the loss of a region.
//!
//! With `--nocapture`, the tests print the figures of the manual.

use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::gray::{Subscribers, Testbed};
use compat_tests::machines::{LIMIT, Machines};
use compat_tests::resp::Value;
use compat_tests::standalone::{Standalone, admin};
use compat_tests::timing;

/// Enough for every shard to have some, and for some to move.
const KEYS: usize = 200;
/// How often a command is timed.
const SAMPLES: usize = 5;
/// Longer than any lease, so that only heartbeats keep the leaders.
const IDLE: Duration = Duration::from_secs(3);
/// The loss of a region may stop a shard for this time and so many round trips, which allows for a split vote.
const OUTAGE_TIME: Duration = Duration::from_secs(3);
const OUTAGE_ROUND_TRIPS: u32 = 30;
const SCRIPT: &str = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end";
/// What is timed, where its keys' leaders are, and the most round trips that it may take. HERE is a key whose leader is
/// in the client's region.
const COSTS: [(&str, &str, &str, f64); 13] = [
    ("GET", "here", "GET HERE", 0.5),
    ("GET", "elsewhere", "GET SECOND", 1.9),
    ("SET", "here", "SET HERE 1", 1.9),
    ("SET", "elsewhere", "SET SECOND 1", 2.9),
    ("script", "here", "EVAL SCRIPT 1 HERE", 1.9),
    ("script", "elsewhere", "EVAL SCRIPT 1 SECOND", 2.9),
    ("MGET", "in two other regions", "MGET SECOND THIRD", 4.0),
    ("MULTI", "here and elsewhere", "MULTI; INCR HERE; INCR SECOND; EXEC", 8.0),
    ("MULTI", "in two other regions", "MULTI; INCR SECOND; INCR THIRD; EXEC", 9.0),
    ("script", "here and elsewhere", "EVAL SCRIPT 2 HERE SECOND", 10.0),
    ("script", "in two other regions", "EVAL SCRIPT 2 SECOND THIRD", 11.0),
    (
        "WATCH, MGET, MULTI",
        "in two other regions",
        "WATCH SECOND THIRD; MGET SECOND THIRD; MULTI; INCR SECOND; INCR THIRD; EXEC",
        16.0,
    ),
    ("PUBLISH", "subscribers in all regions", "PUBLISH news timed", 2.9),
];

#[test]
#[ignore = "cargo xtask test: root, alone"]
fn three_regions_80_ms_apart_serve_and_survive_the_loss_of_one() {
    run(Duration::from_millis(80), LIMIT);
}

#[test]
#[ignore = "cargo xtask long: root, alone"]
fn three_regions_300_ms_apart_serve_and_survive_the_loss_of_one() {
    run(Duration::from_millis(300), 4 * LIMIT);
}

fn run(round_trip: Duration, admin_limit: Duration) {
    let mut testbed = Testbed::new(Machines::create(3, 3).with_local_admin(admin_limit), 3);
    let network = testbed.machines.network();
    let _links =
        [[0, 1], [0, 2], [1, 2]].map(|hosts| network.delay(hosts, round_trip / 2, round_trip / 50));
    timed("init", || testbed.form(3));
    let machines = &testbed.machines;
    write(&mut machines.client(0), "first");
    let (began, leaders) = (Instant::now(), testbed.leaders());
    let subscribers = Subscribers::start(machines, &[0, 1, 2]);
    std::thread::sleep(IDLE);
    let mut missed = measure_costs(&testbed, round_trip);
    if testbed.leaders() != leaders {
        missed.push("there was an election without a fault".to_owned());
    }
    timed("scaling to four shards", || machines.admin(1, "scale --shards 4 --wait"));
    expect_written(&mut machines.client(2), "first");
    missed.extend(subscribers.finish(machines, &(began..Instant::now())));
    back_up_and_restore(machines);
    missed.extend(lose_a_region(&mut testbed, round_trip));
    timing::expect(missed.is_empty(), &missed.join("\n"));
}

/// Prints the table of costs. Returns a sentence for each that is too high.
fn measure_costs(testbed: &Testbed, round_trip: Duration) -> Vec<String> {
    let keys = [0, 1, 2].map(|shard| testbed.key_in(shard));
    let (mut client, mut missed) = (testbed.machines.client(testbed.leader_of(0)), Vec::new());
    let fill_in = |word| match word {
        "HERE" => keys[0].as_str(),
        "SECOND" => &keys[1],
        "THIRD" => &keys[2],
        "SCRIPT" => SCRIPT,
        _ => word,
    };
    println!("| command | leaders of its keys | round trips of {round_trip:?} |\n|---|---|--:|");
    for (name, place, commands, most) in COSTS {
        let mut times = [(); SAMPLES].map(|()| {
            let started = Instant::now();
            for command in commands.split("; ") {
                let reply = client.call(&command.split(' ').map(fill_in).collect::<Vec<_>>());
                let is_aborted = command == "EXEC" && reply == Value::Null;
                assert!(!reply.is_error() && !is_aborted, "{command}: {reply}");
            }
            started.elapsed()
        });
        times.sort();
        let cost = times[SAMPLES / 2].div_duration_f64(round_trip);
        println!("| {name} | {place} | {cost:.1} |");
        assert!(name != "SET" || cost >= 1.0, "a write was acknowledged without another region");
        if cost > most {
            missed.push(format!("{commands} takes {cost:.1} round trips, more than {most}"));
        }
    }
    missed
}

fn back_up_and_restore(machines: &Machines) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let folder = dir.path().display();
    for backup in [format!("{folder}/files"), format!("file://{folder}/archive")] {
        timed("a backup", || machines.admin(2, &format!("backup {backup}")));
        let node = Standalone::start(&["fsync=no"]);
        let (is_restored, output) = admin(node.port, &["restore", &backup]);
        assert!(is_restored, "{output}");
        expect_written(&mut node.client(), "first");
    }
}

/// The region of shard 0's leader falls silent, and returns. Returns a sentence for each goal that was missed.
fn lose_a_region(testbed: &mut Testbed, round_trip: Duration) -> Vec<String> {
    let lost = testbed.leader_of(0);
    let (others, machines) = ([(lost + 1) % 3, (lost + 2) % 3], &mut testbed.machines);
    let subscribers = Subscribers::start(machines, &others);
    let mut client = machines.client(others[0]);
    write(&mut client, "before");
    // First, so that no reset of a connection tells the others.
    machines.network().isolate(lost);
    let began = Instant::now();
    machines.kill(lost);
    timing::until_true("all shards to answer", LIMIT, || !read(&mut client).is_error());
    let outage = began.elapsed();
    println!("after the loss of a region, all shards answered within {outage:.1?}");
    expect_written(&mut machines.client(others[1]), "before");
    write(&mut client, "after");
    std::thread::sleep(IDLE);
    let window = began + outage..Instant::now();
    machines.network().heal();
    machines.start(lost);
    testbed.wait_until_ready();
    expect_written(&mut testbed.machines.client(lost), "after");
    testbed.machines.admin(lost, "digest");
    let mut missed = subscribers.finish(&testbed.machines, &window);
    if outage > OUTAGE_TIME + round_trip * OUTAGE_ROUND_TRIPS {
        missed.push(format!("the loss of a region stopped a shard for {outage:.1?}"));
    }
    missed
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("data:{number}"))
}

fn write(client: &mut Client, value: &str) {
    let mut command = vec!["MSET".to_owned()];
    command.extend(keys().flat_map(|key| [key, value.to_owned()]));
    assert_eq!(client.call(&command).text(), "OK");
}

fn read(client: &mut Client) -> Value {
    client.call(&["MGET".to_owned()].into_iter().chain(keys()).collect::<Vec<_>>())
}

#[track_caller]
fn expect_written(client: &mut Client, value: &str) {
    let found = read(client);
    assert!(found == Value::Array(vec![Value::Bulk(value.into()); KEYS]), "not {value}: {found}");
}

fn timed<T>(what: &str, step: impl FnOnce() -> T) {
    let started = Instant::now();
    step();
    println!("{what} took {:.1?}", started.elapsed());
}
