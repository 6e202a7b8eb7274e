//! Scripts and functions in a cluster are atomic, have the same effect on every replica, and are neither lost
//! nor executed twice when leaders die. Also attacks on scripts, and scripts that never end.

use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::resp::Value;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

const LIMIT: Duration = Duration::from_secs(30);

/// Adds a member for each call and counts the calls. Its other effects are random, so replicas that executed
/// the script themselves would soon differ.
const COUNT: &str = "\
    local n = redis.call('incr', KEYS[1]) \
    redis.call('sadd', KEYS[2], n .. ':' .. math.random(1000000)) \
    redis.call('sadd', KEYS[3], unpack(ARGV)) \
    redis.call('spop', KEYS[3], math.random(3)) \
    redis.call('set', KEYS[4], tostring({}) .. redis.call('time')[2], 'PX', 100000 + n) \
    return n";

/// Number of calls by outcome.
#[derive(Default)]
struct Outcomes {
    answered: i64,
    unknown: i64,
}

fn count_until(ports: &[u16], first: usize, until: &dyn Fn() -> bool) -> Outcomes {
    let mut outcomes = Outcomes::default();
    let mut at = first;
    let mut client = None;
    while !until() {
        at += usize::from(client.is_none());
        let port = ports[at % ports.len()];
        let Some(connected) = client.take().or_else(|| Client::connect(port).ok()) else {
            std::thread::sleep(Duration::from_millis(20));
            continue;
        };
        let mut connected: Client = connected;
        let call = ["EVAL", COUNT, "4", "{t}n", "{t}all", "{t}some", "{t}last", "a", "b", "c", "d"];
        match connected.try_call(&call) {
            Ok(Value::Integer(_)) => {
                outcomes.answered += 1;
                client = Some(connected);
            }
            // It was not executed. The next node may know the new leader.
            Ok(Value::Error(text)) if !text.starts_with("UNKNOWN") => {
                std::thread::sleep(Duration::from_millis(5));
            }
            // It may have been executed.
            _ => outcomes.unknown += 1,
        }
    }
    outcomes
}

#[test]
fn scripts_run_exactly_once_while_leaders_are_killed() {
    let mut cluster = Cluster::start(1, 3, &[]);
    let ports = cluster.ports();
    let leader = cluster.leader(0);
    let loaded = cluster.client(leader).call(&["SCRIPT", "LOAD", "return 'known'"]);
    let library =
        "#!lua name=lib\nredis.register_function('f', function() return 'still here' end)";
    cluster.client(leader).call(&["FUNCTION", "LOAD", library]);
    let done = std::sync::atomic::AtomicBool::new(false);
    let until = || done.load(std::sync::atomic::Ordering::Relaxed);
    let outcomes = std::thread::scope(|scope| {
        let ports = &ports;
        let until = &until;
        let clients: Vec<_> =
            (0..6).map(|first| scope.spawn(move || count_until(ports, first, until))).collect();
        for _ in 0..3 {
            std::thread::sleep(Duration::from_millis(700));
            let leader = cluster.leader(0);
            cluster.kill_node(leader);
            cluster.leader(0);
            std::thread::sleep(Duration::from_millis(700));
            cluster.start_node(leader);
            cluster.wait_for_node(leader);
        }
        done.store(true, std::sync::atomic::Ordering::Relaxed);
        clients.into_iter().map(|client| client.join().expect("it only counts")).fold(
            Outcomes::default(),
            |all, one| Outcomes {
                answered: all.answered + one.answered,
                unknown: all.unknown + one.unknown,
            },
        )
    });
    println!(
        "{} scripts answered, {} with an unknown outcome",
        outcomes.answered, outcomes.unknown
    );
    assert!(outcomes.answered > 100, "only {} scripts", outcomes.answered);
    let mut client = cluster.client(cluster.leader(0));
    let ran: i64 = client.call(&["GET", "{t}n"]).text().parse().expect("a number");
    let range = outcomes.answered..=outcomes.answered + outcomes.unknown;
    assert!(range.contains(&ran), "{ran} scripts ran, expected {range:?}");
    assert_eq!(client.call(&["SCARD", "{t}all"]), Value::Integer(ran));
    assert_eq!(client.call(&["EVALSHA", &loaded.text(), "0"]).text(), "known");
    assert_eq!(client.call(&["FCALL", "f", "0"]).text(), "still here");
    cluster.wait_until_replicas_agree();
}

#[test]
fn scripts_cannot_access_keys_of_other_shards() {
    let cluster = Cluster::start(2, 1, &[]);
    let client = |of: usize| cluster.client(cluster.leader(of));
    let get = "return redis.call('get', ARGV[1])";
    let mut refused = 0;
    for key in ["a", "b", "c", "d", "e", "f"] {
        for shard in 0..2 {
            // A new shard answers this only after it has taken over its slots.
            client(shard).call(&["EVAL", "return 1", "1", key]);
            let answer = client(shard).call(&["EVAL", get, "0", key]);
            if let Value::Error(text) = &answer {
                let local = "ERR Script attempted to access a non local key in a cluster node";
                assert!(text.starts_with(local), "{text}");
                refused += 1;
            }
        }
    }
    assert_eq!(refused, 6, "each key belongs to one shard");
    let crossed = client(0).call(&["EVAL", "return 1", "2", "a", "b"]);
    assert!(matches!(&crossed, Value::Error(text) if text.starts_with("CROSSSLOT")), "{crossed}");
}

/// Published attacks on Redis' scripts, each with part of the expected reply.
const PUBLISHED_ATTACKS: &[(&str, &str, &str)] = &[
    ("CVE-2015-4335", "return loadstring(string.dump(function() end))()", "attempt to call a nil"),
    ("CVE-2015-8080", "return struct.pack('I2147483648', 1)", "integral size overflow"),
    ("CVE-2018-11218", "return cmsgpack.unpack(string.rep('\\145', 1000000))", "too many nested"),
    ("CVE-2018-11219", "return struct.unpack('>I2147483648', '1')", "integral size overflow"),
    ("CVE-2020-14147", "return struct.unpack('i4294967297', '1')", "integral size overflow"),
    ("CVE-2021-32626", "return cjson.decode(string.rep('[', 100000))", "too many nested"),
    ("CVE-2021-32626", "local function f(...) return (f(1, ...)) end f()", "not enough memory"),
    ("CVE-2022-0543", "return package.loadlib('liblua5.1.so.0', 'luaopen_io')", "'package'"),
    ("CVE-2022-24735", "redis.call = function() return 'mine' end", "readonly table"),
    ("CVE-2022-24735", "string.format = nil", "readonly table"),
    ("CVE-2022-24735", "rawset(redis, 'call', nil)", "readonly table"),
    ("CVE-2022-24735", "setmetatable(_G, {})", "readonly table"),
    ("CVE-2024-31449", "return bit.tohex(65535, -2147483648)", "0000FFFF"),
    ("CVE-2024-46981", "getmetatable(newproxy(true)).__gc = print", "'newproxy'"),
    ("CVE-2025-46817", "return {unpack({1, 2, 3}, -2, 2147483647)}", "too many results to unpack"),
    ("CVE-2025-46818", "getmetatable('').__index = nil", "readonly table"),
    ("CVE-2025-46819", "return loadstring('return [' .. string.rep('=', 1000000))", "null"),
    (
        "CVE-2025-49844",
        "for i = 1, 20000 do
             loadstring('return ' .. i, string.rep('n', 100) .. i)
             if i % 100 == 0 then collectgarbage() end
         end
         return 'nothing'",
        "nothing",
    ),
];

#[test]
#[ignore = "cargo xtask test"]
fn published_attacks_on_scripts_have_no_effect() {
    let mut server = Standalone::start(&["fsync=no"]);
    let mut client = server.client();
    for (name, script, expected) in PUBLISHED_ATTACKS {
        let answer = client.call(&["EVAL", script, "0"]).to_string();
        assert!(answer.contains(expected), "{name}: {script}: {answer}");
        server.process.expect_running();
        let others = "return string.format('%s', redis.call('ECHO', ('as before'):upper()))";
        assert_eq!(client.call(&["EVAL", others, "0"]).text(), "AS BEFORE", "after {name}");
    }
}

#[test]
fn an_endless_script_can_be_killed_and_leaves_no_changes() {
    let server = Standalone::start(&["busy-reply-threshold=100"]);
    server.client().call(&["SET", "k", "before"]);
    let endless = "redis.call('set', KEYS[1], 'half') while true do pcall(function() while true do end end) end";
    std::thread::scope(|scope| {
        let script = scope.spawn(|| server.client().call(&["EVAL", endless, "1", "k"]));
        let mut client = server.client();
        // Reads continue, and do not see the script's writes.
        wait::until_true("writes are refused", LIMIT, || {
            assert_eq!(client.call(&["GET", "k"]).text(), "before");
            let answer = server.client().call(&["SET", "other", "x"]);
            matches!(answer, Value::Error(text) if text.starts_with("BUSY"))
        });
        assert_eq!(client.call(&["PING"]).text(), "PONG");
        let since = Instant::now();
        // On a busy machine, the threshold may pass before the script's first line.
        wait::until_true("the kill", LIMIT, || !client.call(&["SCRIPT", "KILL"]).is_error());
        let ended = script.join().expect("it only asks");
        assert!(matches!(&ended, Value::Error(text) if text.contains("killed")), "{ended}");
        assert!(since.elapsed() < LIMIT);
        assert_eq!(client.call(&["GET", "k"]).text(), "before");
        assert_eq!(client.call(&["SET", "other", "x"]).text(), "OK");
        let nothing = client.call(&["SCRIPT", "KILL"]);
        assert!(matches!(&nothing, Value::Error(text) if text.starts_with("NOTBUSY")), "{nothing}");
    });
}
