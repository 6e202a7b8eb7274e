//! Transactions across shards where the comparison with Redis does not reach: limits, waits, failures, new shards and
//! backups.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use compat_tests::client::Client;
use compat_tests::cluster::{Cluster, info_field};
use compat_tests::standalone::{Standalone, program};
use compat_tests::{resp, wait};

const FORWARD: &[&str] = &["redirect=forward", "fsync=no"];
const PATIENCE: Duration = Duration::from_secs(20);

/// Enough for some in every shard.
fn keys() -> Vec<String> {
    (0..20).map(|number| format!("key{number}")).collect()
}

fn with_keys(before: &[&str], after: &[&str]) -> Vec<String> {
    let words = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
    [words(before), keys(), words(after)].concat()
}

fn say(client: &mut Client, args: &[impl AsRef<[u8]>]) -> String {
    client.call(args).to_string()
}

/// Does not wait for the reply.
fn send(client: &mut Client, args: &[String]) {
    let mut request = Vec::new();
    resp::request(args, &mut request);
    client.send(&request).expect("the node is running");
}

#[test]
fn a_client_that_blocks_on_several_shards_is_woken_by_each() {
    let cluster = Cluster::start(3, 1, FORWARD);
    let (mut worker, mut producer) = (cluster.client(0), cluster.client(1));
    for key in keys() {
        send(&mut worker, &with_keys(&["BLPOP"], &["0"]));
        wait::until_true("the worker blocks", PATIENCE, || {
            info_field(cluster.nodes[0].port, "clients", "blocked_clients").as_deref() == Some("1")
        });
        producer.call(&["RPUSH", &key, "job"]);
        assert_eq!(worker.reply().unwrap().items()[0].text(), key);
    }
    assert_eq!(worker.call(&with_keys(&["EXISTS"], &[])).integer(), 0);
    let timed_out = say(&mut worker, &["BLPOP", "alone", "0.01"]);
    assert_eq!(say(&mut worker, &with_keys(&["BLPOP"], &["0.01"])), timed_out);
}

#[test]
fn a_transaction_beyond_its_limits_is_refused_and_changes_nothing() {
    let cluster = Cluster::start(3, 1, &[FORWARD, &["transaction-max-bytes=4096"]].concat());
    let mut client = cluster.client(0);
    for key in keys() {
        client.call(&["SADD", &key, &"m".repeat(1000)]);
    }
    client.call(&["MULTI"]);
    client.call(&["SET", "first", "1"]);
    client.call(&with_keys(&["SUNIONSTORE", "union"], &[]));
    assert!(say(&mut client, &["EXEC"]).contains("'transaction-max-bytes'"));
    assert_eq!(client.call(&["EXISTS", "first", "union"]).integer(), 0);

    client.call(&["CONFIG", "SET", "transaction-max-keys", "10"]);
    assert!(say(&mut client, &with_keys(&["DEL"], &[])).contains("'transaction-max-keys'"));
    let undeclared = "for n = 0, 19 do redis.call('del', 'key' .. n) end";
    assert!(say(&mut client, &["EVAL", undeclared, "0"]).contains("'transaction-max-keys'"));
    assert_eq!(client.call(&["DBSIZE"]).integer(), 20);
}

#[test]
fn an_endless_script_across_shards_is_killed_from_another_node_and_leaves_nothing() {
    let cluster = Cluster::start(3, 1, &[FORWARD, &["busy-reply-threshold=100"]].concat());
    let (mut runner, mut killer) = (cluster.client(0), cluster.client(2));
    let script = "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end while true do end";
    send(&mut runner, &with_keys(&["EVAL", script, "20"], &[]));
    wait::until_true("a command on its key to get BUSY", PATIENCE, || {
        say(&mut killer, &["GET", "key0"]).starts_with("-BUSY")
    });
    wait::until_true("the script is killed", PATIENCE, || {
        say(&mut killer, &["SCRIPT", "KILL"]) == "+OK"
    });
    assert!(runner.reply().unwrap().to_string().starts_with("-ERR Script killed"));
    assert_eq!(killer.call(&with_keys(&["EXISTS"], &[])).integer(), 0);
}

#[test]
fn the_keys_of_a_dead_coordinator_become_free_and_have_none_of_its_writes() {
    let mut cluster = Cluster::start(3, 1, FORWARD);
    let mut runner = cluster.client(2);
    let script = "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end while true do end";
    send(&mut runner, &with_keys(&["EVAL", script, "20"], &[]));
    // The other kind of kill only tells that a script runs.
    let mut other = cluster.client(0);
    wait::until_true("the script runs", PATIENCE, || {
        say(&mut other, &["FUNCTION", "KILL"]).starts_with("-BUSY")
    });
    cluster.kill_node(2);
    cluster.start_node(2);
    cluster.wait_until_ready();
    wait::until_true("the keys are free", PATIENCE, || {
        say(&mut other, &with_keys(&["DEL"], &[])) == ":0"
    });
}

#[test]
fn a_single_redis_publishes_the_keyspace_events_of_all_shards() {
    let cluster =
        Cluster::start(3, 1, &["single-redis=yes", "fsync=no", "notify-keyspace-events=E$"]);
    let mut listener = cluster.client(0);
    listener.call(&["SUBSCRIBE", "__keyevent@0__:set"]);
    let script = "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end";
    cluster.client(1).call(&with_keys(&["EVAL", script, "20"], &[]));
    let set: BTreeSet<String> =
        keys().iter().map(|_| listener.reply().unwrap().items()[2].text()).collect();
    assert_eq!(set, keys().into_iter().collect());
}

/// Sends commands at once, and returns their replies.
fn pipeline(client: &mut Client, commands: &[Vec<String>]) -> Vec<String> {
    let mut request = Vec::new();
    commands.iter().for_each(|args| resp::request(args, &mut request));
    client.send(&request).expect("the node is running");
    commands.iter().map(|_| client.reply().expect("it answers").to_string()).collect()
}

fn for_each_key(before: &[&str], after: &[&str]) -> Vec<Vec<String>> {
    let command =
        |key: String| [before, &[&key], after].concat().into_iter().map(String::from).collect();
    keys().into_iter().map(command).collect()
}

#[test]
fn a_pipeline_over_several_shards_takes_few_entries_and_a_refusal_spares_its_other_commands() {
    let mut cluster = Cluster::start(3, 1, FORWARD);
    let mut client = cluster.client(0);
    let port = cluster.nodes[0].port;
    let entries =
        || info_field(port, "stats", "total_entries_applied").unwrap().parse::<u64>().unwrap();
    let (before, counting) = (entries(), for_each_key(&["INCR"], &[]));
    assert_eq!(pipeline(&mut client, &vec![counting.clone(); 25].concat()).last().unwrap(), ":25");
    assert!(entries() - before < 20, "{} entries", entries() - before);

    client.call(&["CONFIG", "SET", "transaction-max-keys", "10"]);
    let replies =
        pipeline(&mut client, &[counting.clone(), vec![with_keys(&["DEL"], &[])]].concat());
    assert_eq!(replies[..20], [":26"; 20]);
    assert!(replies[20].contains("'transaction-max-keys'"), "{replies:?}");

    client.call(&["CONFIG", "SET", "transaction-max-keys", "100"]);
    cluster.kill_node(2);
    let replies = pipeline(&mut client, &counting);
    let (done, refused): (Vec<_>, Vec<_>) = replies.iter().partition(|reply| *reply == ":27");
    let is_down = |reply: &&String| reply.starts_with("-CLUSTERDOWN");
    assert!(done.len() > 5 && !refused.is_empty() && refused.iter().all(is_down), "{replies:?}");
}

#[test]
fn a_watch_after_a_transaction_across_shards_holds_whatever_its_exec_has() {
    let cluster = Cluster::start(3, 1, FORWARD);
    let mut client = cluster.client(0);
    let mset = [vec![vec!["MSET".to_owned()]], for_each_key(&[], &["1"])].concat().concat();
    for key in keys() {
        client.call(&mset);
        client.call(&["WATCH", &key]);
        client.call(&["MULTI"]);
        client.call(&["EVAL", "return 1", "0"]);
        assert_eq!(say(&mut client, &["EXEC"]), "[:1]", "{key}");
    }
}

#[test]
fn a_full_shard_takes_no_data_by_any_way_and_stops_no_other() {
    let cluster = Cluster::start(2, 1, &[FORWARD, &["maxmemory=4mb"]].concat());
    let [free, full] = [0, 1].map(|shard| format!("{{{}}}", cluster.tags()[shard]));
    let (free_key, full_key) = (format!("{free}k"), format!("{full}k"));
    cluster.client(1).call(&["SET", &full, &"x".repeat(5 << 20)]);
    let script = "redis.call('set', KEYS[1], 1) return redis.call('set', ARGV[1], 1)";
    for mut client in [0, 1].map(|index| cluster.client(index)) {
        assert_eq!(say(&mut client, &["SET", &free_key, "1"]), "+OK");
        for command in
            [&["RENAME", &free_key, &full_key][..], &["EVAL", script, "1", &free_key, &full_key]]
        {
            assert!(say(&mut client, command).starts_with("-OOM"), "{command:?}");
        }
        client.call(&["MULTI"]);
        client.call(&["SET", &full_key, "1"]);
        client.call(&["EXEC"]);
        let words = |words: &[&str]| words.iter().map(ToString::to_string).collect();
        let commands = [
            words(&["SET", &full_key, "1"]),
            words(&["DEL", &free_key]),
            words(&["EXISTS", &full_key]),
        ];
        assert_eq!(pipeline(&mut client, &commands)[1..], [":1", ":0"]);
    }
}

#[test]
fn a_new_shard_has_the_scripts_and_functions() {
    let mut cluster = Cluster::start(1, 1, FORWARD);
    let mut client = cluster.client(0);
    let library = "#!lua name=l\nredis.register_function('up', function(keys) return redis.call('incr', keys[1]) end)";
    client.call(&["FUNCTION", "LOAD", library]);
    let sha = client.call(&["SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])"]).text();
    cluster.add_shard();
    let (is_done, output) = cluster.admin(&["scale", "--shards", "2", "--wait"]);
    assert!(is_done, "{output}");
    let mut client = cluster.client(1);
    for key in keys() {
        assert_eq!(say(&mut client, &["FCALL", "up", "1", &key]), ":1");
        assert_eq!(say(&mut client, &["EVALSHA", &sha, "1", &key]), ":2");
    }
}

/// Counts up all keys together, at three nodes, while `during` runs. Its argument waits for more transactions.
fn while_counting<T>(cluster: &Cluster, during: impl FnOnce(&dyn Fn()) -> T) -> T {
    /// Also stops the clients when a test fails.
    struct Stopper<'a>(&'a AtomicBool);
    impl Drop for Stopper<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (count, stops) = (AtomicU64::new(0), AtomicBool::new(false));
    let word = |word: &str| vec![vec![word.to_owned()]];
    let transaction = [word("MULTI"), for_each_key(&["INCR"], &[]), word("EXEC")].concat();
    std::thread::scope(|scope| {
        for index in 0..3 {
            let (mut client, count, stops) = (cluster.client(index), &count, &stops);
            let transaction = &transaction;
            scope.spawn(move || {
                while !stops.load(Ordering::Relaxed) {
                    let replies = pipeline(&mut client, transaction);
                    assert!(replies[replies.len() - 1].starts_with('['), "{replies:?}");
                    count.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let _stopper = Stopper(&stops);
        during(&|| {
            let wanted = count.load(Ordering::Relaxed) + 10;
            wait::until_true("transactions", PATIENCE, || count.load(Ordering::Relaxed) >= wanted);
        })
    })
}

/// Restores a backup, and returns the value that all keys have.
fn restored_count(node: &Standalone, words: &[&str]) -> String {
    let mut client = node.client();
    client.call(&["FLUSHALL"]);
    let mut restore = std::process::Command::new(program());
    restore.args(["admin", "--node", &format!("127.0.0.1:{}", node.port + 10_000), "restore"]);
    let output = restore.args(words).output().expect("the server's program runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let counts = client.call(&with_keys(&["MGET"], &[]));
    let distinct: BTreeSet<String> = counts.items().iter().map(ToString::to_string).collect();
    assert_eq!(distinct.len(), 1, "a part of a transaction in {words:?}: {counts}");
    counts.items()[0].to_string()
}

#[test]
#[ignore = "cargo xtask test"]
fn rdb_files_have_each_transaction_whole_or_not_at_all() {
    const BACKUPS: usize = 5;
    let (cluster, node) = (Cluster::start(3, 2, FORWARD), Standalone::start(&["fsync=no"]));
    let dir = tempfile::tempdir().expect("a temporary folder");
    let folder = |number: usize| format!("{}/{number}", dir.path().display());
    while_counting(&cluster, |more| {
        for number in 0..BACKUPS {
            more();
            let (is_done, output) = cluster.admin(&["backup", &folder(number)]);
            assert!(is_done, "{output}");
        }
    });
    let restore = |number| {
        let files = [0, 1, 2].map(|shard| format!("{}/shard-{shard}.rdb", folder(number)));
        restored_count(&node, &files.each_ref().map(String::as_str))
    };
    assert_eq!((0..BACKUPS).map(restore).collect::<BTreeSet<_>>().len(), BACKUPS);
}

#[test]
#[ignore = "cargo xtask test"]
fn a_restore_to_a_moment_has_each_transaction_whole_or_not_at_all() {
    const MOMENTS: usize = 12;
    let (cluster, node) = (Cluster::start(3, 1, FORWARD), Standalone::start(&["fsync=no"]));
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (spool, address) =
        (dir.path().display().to_string(), format!("file://{}/backup", dir.path().display()));
    let back_up = || {
        let (is_done, output) = cluster.admin(&["backup", &address]);
        assert!(is_done, "{output}");
    };
    back_up();
    let moments: Vec<String> = while_counting(&cluster, |more| {
        let moment = |_| {
            more();
            let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
            format!("@{}.{:03}", now.as_secs(), now.subsec_millis())
        };
        let moments = (0..MOMENTS).map(moment).collect();
        more();
        moments
    });
    back_up();
    let restore = |at: &String| restored_count(&node, &[&address, "--at", at, "--spool", &spool]);
    assert_eq!(moments.iter().map(restore).collect::<BTreeSet<_>>().len(), MOMENTS);
}
