//! A cluster of one shard that forwards takes keys of any slots, and with `single-redis` answers as one Redis.

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::process::Process;
use compat_tests::resp::Value;
use compat_tests::standalone::program;
use compat_tests::{ports, timing, wait};
use rustix::process::Signal;

const LIMIT: Duration = Duration::from_secs(30);
const SINGLE: &[&str] = &["single-redis=yes", "fsync=no"];
const FORWARD: &[&str] = &["redirect=forward", "fsync=no"];

/// Sends a command whose arguments are separated by spaces; `_` stands for a space within one.
fn say(client: &mut Client, line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(|word| word.replace('_', " ")).collect();
    client.call(&words).to_string()
}

fn expect(client: &mut Client, story: &[(&str, &str)]) {
    for (line, reply) in story {
        assert_eq!(say(client, line), *reply, "{line}");
    }
}

/// The keys `a`, `b`, `l` and so on are all in different slots.
const ANY_SLOTS: &[(&str, &str)] = &[
    ("FLUSHALL", "+OK"),
    ("MSETNX a 1 b 2", ":1"),
    ("RENAME a c", "+OK"),
    ("WATCH b c", "+OK"),
    ("MULTI", "+OK"),
    ("INCR b", "+QUEUED"),
    ("RPUSH l b c", "+QUEUED"),
    ("DBSIZE", "+QUEUED"),
    ("EXEC", "[:3, :2, :3]"),
    ("SORT l BY * GET *", "[\"1\", \"3\"]"),
    ("BLMOVE l m LEFT RIGHT 0", "\"b\""),
    ("BRPOP x y m 0", "[\"m\", \"b\"]"),
    ("EVAL #!lua\nredis.call('incr','b')_return_redis.call('incr','c') 0", ":2"),
];

#[test]
fn one_shard_that_forwards_takes_keys_of_any_slots_at_every_node() {
    for settings in [SINGLE, FORWARD] {
        let cluster = Cluster::start(1, 3, settings);
        for index in 0..3 {
            let mut client = cluster.client(index);
            wait::until_true("the newest feature level", LIMIT, || {
                say(&mut client, "SUNION a:0 b:0") == "[]"
            });
            expect(&mut client, ANY_SLOTS);
            let now_ms =
                SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
            let once = format!("ONCE k {now_ms}-{index} RENAME b d");
            expect(&mut client, &[(&once, "+OK"), (&once, "+OK"), ("MGET b d", "[null, \"4\"]")]);
        }
        cluster.wait_until_replicas_agree();
    }
}

#[test]
fn without_the_switch_a_cluster_stays_a_cluster() {
    let cluster = Cluster::start(1, 1, FORWARD);
    let mut client = cluster.client(0);
    assert_eq!(
        info_field(cluster.nodes[0].port, "server", "redis_mode").as_deref(),
        Some("cluster")
    );
    let story = [
        ("SELECT 1", "-ERR SELECT is not allowed in cluster mode"),
        ("SWAPDB 0 0", "-ERR SWAPDB is not allowed in cluster mode"),
        ("CONFIG SET redirect moved", "+OK"),
        ("RENAME a b", "-CROSSSLOT Keys in request don't hash to the same slot"),
    ];
    expect(&mut client, &story);
}

#[test]
fn a_cluster_becomes_a_single_redis_node_by_node() {
    let mut cluster = Cluster::start(1, 3, &["fsync=no"]);
    expect(&mut cluster.client(0), &[("SET a 1", "+OK")]);
    for index in 0..3 {
        cluster.configure(index, "single-redis", "yes");
        cluster.stop_node(index);
        cluster.start_node(index);
        cluster.wait_until_ready();
        wait::until_true("the status to name the other nodes", LIMIT, || {
            cluster.admin(&["status"]).1.matches("lacks the setting single-redis").count()
                == 2 - index
        });
    }
    expect(&mut cluster.client(1), &[("COPY a b DB 15", ":1")]);
}

#[test]
fn a_node_that_stops_answers_every_command_that_it_has_run() {
    let mut cluster = Cluster::start(1, 3, &[SINGLE, &["shutdown-timeout=1"]].concat());
    let leader = cluster.leader(0);
    let (follower, replies) = ((leader + 1) % 3, &AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..30 {
            let mut client = cluster.client(follower);
            scope.spawn(move || {
                while let Ok(Value::Integer(_)) = client.try_call(&["INCR", "count"]) {
                    replies.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        wait::until_true("the load", LIMIT, || replies.load(Ordering::Relaxed) > 100);
        cluster.stop_node(follower);
    });
    let count = cluster.client(leader).call(&["INCRBY", "count", "0"]).integer();
    assert_eq!(count.cast_unsigned(), replies.load(Ordering::Relaxed));
}

#[test]
fn a_node_that_stops_waits_for_the_outcome_of_a_transaction_across_shards() {
    let settings = [SINGLE, &["shutdown-timeout=0", "enable-debug-command=yes"]].concat();
    let mut cluster = Cluster::start(2, 3, &settings);
    let (follower, home, keys) = ((cluster.leader(0) + 1) % 3, cluster.leader(1), cluster.tags());
    let mut client = cluster.client(follower);
    let script = "redis.call('GET', KEYS[1]) return redis.call('INCR', KEYS[2])";
    let request = format!("EVAL \"{script}\" 2 {} {}\r\n", keys[0], keys[1]);
    client.send(request.as_bytes()).unwrap();
    assert_eq!(client.reply().unwrap(), Value::Integer(1));
    expect(&mut cluster.client(home), &[("DEBUG FREEZE-AT commit", "+OK")]);
    client.send(request.as_bytes()).unwrap();
    let process = cluster.nodes[home].process.as_ref().unwrap();
    timing::until_true("the Commit", LIMIT, || process.is_stopped());
    cluster.kill_node(home);
    cluster.stop_node(follower);
    assert_eq!(client.reply().unwrap(), Value::Integer(2));
}

#[test]
fn every_node_of_a_single_redis_is_a_standalone_master_with_sixteen_databases() {
    let cluster = Cluster::start(1, 3, SINGLE);
    for index in 0..3 {
        let (mut client, port) = (cluster.client(index), cluster.nodes[index].port);
        let fields =
            [("server", "redis_mode"), ("cluster", "cluster_enabled"), ("replication", "role")];
        let values = fields.map(|(section, field)| info_field(port, section, field).expect(field));
        assert_eq!(values, ["standalone", "0", "master"]);
        let hello = say(&mut client, "HELLO 2");
        assert!(hello.contains("\"mode\", \"standalone\", \"role\", \"master\""), "{hello}");
        let story = [
            ("CLUSTER SLOTS", "-ERR This instance has cluster support disabled"),
            ("SET k v", "+OK"),
            ("SWAPDB 0 15", "+OK"),
            ("SELECT 15", "+OK"),
            ("GETDEL k", "\"v\""),
            ("SELECT 16", "-ERR DB index is out of range"),
            ("EVAL #!lua_flags=no-cluster\nreturn_1 0", ":1"),
        ];
        expect(&mut client, &story);
    }
    // It prints the file, and then waits for the node.
    let (dir, node) = (tempfile::tempdir().expect("a folder"), ports::address(ports::free(), 0));
    let mut command = Command::new(program());
    let peer = ports::address(cluster.nodes[0].port, 10_000).to_string();
    command.args(["admin", "--node", &peer, "add-replica", "0", &node.to_string()]);
    let adding = Process::start("add-replica", &mut command, dir.path());
    wait::until_true("the new node's file", LIMIT, || adding.log().contains("single-redis = true"));
}

#[test]
fn a_follower_shows_the_commands_of_its_clients_and_passes_their_settings_on() {
    let cluster = Cluster::start(1, 3, SINGLE);
    let leader = cluster.leader(0);
    let (port, mut client) =
        (cluster.nodes[(leader + 1) % 3].port, cluster.client((leader + 1) % 3));
    let mut monitor = cluster.client((leader + 1) % 3);
    expect(&mut monitor, &[("MONITOR", "+OK")]);
    let story = [
        ("CONFIG SET slowlog-log-slower-than 0", "+OK"),
        ("EVAL return_redis.call('sadd','s','x') 0", ":1"),
        ("LPUSH s y", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
    ];
    expect(&mut client, &story);
    assert!(say(&mut client, "SLOWLOG GET 1").contains("\"LPUSH\", \"s\", \"y\""));
    let pushes = info_field(port, "commandstats", "cmdstat_lpush").expect("it is counted here");
    assert!(pushes.starts_with("calls=1,") && pushes.ends_with("failed_calls=1"), "{pushes}");
    let at_leader = |sections| info_field(cluster.nodes[leader].port, sections, "cmdstat_lpush");
    assert_eq!((at_leader("node commandstats"), at_leader("commandstats")), (None, Some(pushes)));
    assert_eq!(info_field(port, "errorstats", "errorstat_WRONGTYPE").as_deref(), Some("count=1"));
    assert!(info_field(port, "keyspace", "db0").is_some_and(|db| db.starts_with("keys=1,")));
    let lines = monitor.frames(3).expect("three lines");
    assert!(lines.contains("[0 lua] \"sadd\" \"s\" \"x\""), "{lines}");

    expect(&mut client, &[("CONFIG SET maxmemory 1 availability-zone a", "+OK")]);
    let at_leader = [
        ("SET k v", "-OOM command not allowed when used memory > 'maxmemory'."),
        ("CONFIG GET availability-zone", "[\"availability-zone\", \"\"]"),
    ];
    expect(&mut cluster.client(leader), &at_leader);
}

#[test]
fn a_follower_that_pauses_writes_runs_a_script_that_was_just_loaded_and_only_reads() {
    let cluster = Cluster::start(1, 3, SINGLE);
    let mut client = cluster.client((cluster.leader(0) + 1) % 3);
    expect(&mut client, &[("CLIENT PAUSE 600000 WRITE", "+OK")]);
    for number in 0..20 {
        let script = format!("#!lua flags=no-writes\nreturn {number}");
        let hash = client.call(&["SCRIPT", "LOAD", &script]).to_string();
        expect(
            &mut client,
            &[(&format!("EVALSHA {} 0", hash.trim_matches('"')), &format!(":{number}"))],
        );
    }
}

#[test]
fn a_job_that_is_popped_when_killed_followers_return_is_put_back() {
    let mut cluster = Cluster::start(1, 3, &["single-redis=yes", "forward-timeout-ms=3000"]);
    let leader = cluster.leader(0);
    let (mut worker, mut writer) = (cluster.client(leader), cluster.client(leader));
    expect(&mut writer, &[("RPUSH jobs x", ":1")]);
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.iter().for_each(|index| cluster.kill_node(*index));
    worker.send(b"BRPOP jobs 0.1\r\n").expect("it is connected");
    writer.try_call(&["INCR", "n"]).expect_err("the leader gives up, and closes the connection");
    wait::until_true("the cause in the log", LIMIT, || {
        cluster.log(leader).contains("closed a client without a reply")
    });
    followers.iter().for_each(|index| cluster.start_node(*index));
    cluster.wait_until_ready();
    // If another node leads now, the connection may close instead.
    let reply = worker.reply().map(|reply| reply.to_string()).unwrap_or_default();
    assert!(!reply.contains('x'), "{reply}");
    wait::until_true("the job's return", LIMIT, || {
        let length = cluster.client(leader).try_call(&["LLEN", "jobs"]);
        length.is_ok_and(|length| length.to_string() == ":1")
    });
}

#[test]
fn an_import_does_not_claim_to_have_paused_a_single_redis() {
    let (source, target) = (Cluster::start(1, 3, SINGLE), Cluster::start(1, 1, SINGLE));
    let url = format!("redis://127.0.0.1:{}", source.nodes[source.leader(0)].port);
    let spool = tempfile::tempdir().expect("there is room");
    let spool = spool.path().to_str().expect("it is UTF-8");
    let (is_done, output) = target.admin(&["import", &url, "--switch", "--spool", spool]);
    assert!(!is_done && output.contains("cannot pause them all"), "{output}");
}

#[test]
fn a_second_shard_leaves_every_key_in_its_database_and_any_keys_still_work_together() {
    let mut cluster = Cluster::start(1, 1, &["single-redis=yes"]);
    let mut client = cluster.client(0);
    for number in 0..200 {
        say(&mut client, &format!("SET key{number} {number}"));
    }
    expect(&mut client, &[("SWAPDB 0 7", "+OK")]);
    cluster.kill_node(0);
    cluster.start_node(0);
    cluster.wait_until_ready();
    cluster.add_shard();
    // The second shard has no slots yet, so its node forwards everything.
    let story = [("MSETNX a 1 b 2", ":1"), ("EVAL return_redis.call('dbsize') 0", ":2")];
    expect(&mut cluster.client(1), &story);

    let (is_done, output) = cluster.admin(&["scale", "--shards", "2", "--wait"]);
    assert!(is_done, "{output}");
    for index in 0..2 {
        let mut client = cluster.client(index);
        expect(
            &mut client,
            &[("MSETNX a 1 b 2", ":0"), ("RENAME a c", "+OK"), ("RENAME c a", "+OK")],
        );
        expect(&mut client, &[("DBSIZE", ":2"), ("SELECT 7", "+OK"), ("DBSIZE", ":200")]);
        for number in 0..200 {
            assert_eq!(say(&mut client, &format!("GET key{number}")), format!("\"{number}\""));
        }
    }
}

/// Counts up one key with each command until `stops`, and checks every reply.
fn count_up(mut client: Client, lines: &[String], rounds: &AtomicU64, stops: &AtomicBool) {
    for count in 1.. {
        let replies: Vec<String> = lines.iter().map(|line| say(&mut client, line)).collect();
        let last = replies.last().expect("there is a command").trim_matches(['[', ']']);
        assert_eq!(last, Value::Integer(count).to_string(), "{lines:?}: {replies:?}");
        rounds.fetch_add(1, Ordering::Relaxed);
        if stops.load(Ordering::Relaxed) {
            return;
        }
    }
}

/// Runs writes, scripts and transactions at these nodes while `during` runs. Its argument waits for more rounds.
fn under_load(
    cluster: &mut Cluster,
    nodes: &[usize],
    name: &str,
    during: impl FnOnce(&mut Cluster, &dyn Fn()),
) -> u64 {
    const CLIENTS: usize = 12;
    let (rounds, stops) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let clients = (0..CLIENTS).map(|number| {
            let (client, key) =
                (cluster.client(nodes[number % nodes.len()]), format!("{name}{number}"));
            let lines = match number % 3 {
                0 => vec![format!("INCR {key}")],
                1 => vec![format!("EVAL return_redis.call('incr',KEYS[1]) 1 {key}")],
                _ => vec!["MULTI".into(), format!("INCR {key}"), "EXEC".into()],
            };
            let (rounds, stops) = (&rounds, &stops);
            scope.spawn(move || count_up(client, &lines, rounds, stops))
        });
        let clients: Vec<_> = clients.collect();
        during(cluster, &|| {
            let wanted = rounds.load(Ordering::Relaxed) + 1000;
            // A client that has ended has failed, which the end of the scope reports.
            wait::within(LIMIT, || {
                let has_failed = clients.iter().any(|client| client.is_finished());
                (has_failed || rounds.load(Ordering::Relaxed) >= wanted).then_some(())
            });
        });
        stops.store(true, Ordering::Relaxed);
    });
    rounds.into_inner()
}

#[test]
#[ignore = "cargo xtask test"]
fn writes_scripts_and_transactions_at_surviving_nodes_count_once_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(1, 3, &["single-redis=yes"]);
    for round in 0..3 {
        let leader = cluster.leader(0);
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        let rounds =
            under_load(&mut cluster, &followers, &format!("r{round}:"), |cluster, more| {
                more();
                cluster.kill_node(leader);
                more();
            });
        assert!(rounds >= 2000, "the clients did not go on: {rounds} rounds");
        cluster.start_node(leader);
        cluster.wait_until_ready();
    }
    cluster.wait_until_replicas_agree();
}

#[test]
#[ignore = "cargo xtask long"]
fn writes_scripts_and_transactions_count_once_when_the_leader_of_another_shard_is_killed() {
    let mut cluster = Cluster::start(2, 3, &["single-redis=yes"]);
    let name = format!("{{{}}}", cluster.tags()[1]);
    for round in 0..3 {
        let leader = cluster.leader(1);
        let rounds =
            under_load(&mut cluster, &[0, 1, 2], &format!("{name}{round}:"), |cluster, more| {
                more();
                cluster.kill_node(leader);
                more();
            });
        assert!(rounds >= 2000, "the clients did not go on: {rounds} rounds");
        cluster.start_node(leader);
        cluster.wait_until_ready();
    }
}

/// The followers stand still while the commands arrive, so that the count does not depend on the speed of the disk.
#[test]
#[ignore = "cargo xtask test: alone"]
fn scripts_and_plain_writes_share_entries() {
    const CLIENTS: u64 = 60;
    let cluster = Cluster::start(1, 3, &["single-redis=yes"]);
    let leader = cluster.leader(0);
    let port = cluster.nodes[leader].port;
    let entries = || -> u64 {
        info_field(port, "stats", "total_entries_applied")
            .and_then(|count| count.parse().ok())
            .expect("a count")
    };
    let signal_followers = |signal| [1, 2].map(|step| cluster.signal((leader + step) % 3, signal));
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| cluster.client(leader)).collect();
    let commands = ["INCR n\r\n", "EVAL \"return redis.call('incr', KEYS[1])\" 1 n\r\n"];
    let before = entries();
    signal_followers(Signal::STOP);
    for (client, command) in clients.iter_mut().zip(commands.into_iter().cycle()) {
        client.send(command.as_bytes()).expect("the leader is running");
    }
    assert_eq!(say(&mut cluster.client(leader), "PING"), "+PONG");
    signal_followers(Signal::CONT);
    let counts = clients.iter_mut().map(|client| client.reply().expect("it answers").integer());
    assert_eq!(counts.max(), Some(CLIENTS as i64));
    // Taking turns, each would need an entry.
    let entries = entries() - before;
    compat_tests::timing::expect(
        entries <= CLIENTS / 4,
        &format!("{CLIENTS} commands took {entries} entries"),
    );
}
