//! What clients do to the machines. Each case checks its own replies.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::connection::{Connection, Summary};
use super::load::{Load, MB, VALUES, words};
use crate::machines::PASSWORD;
use crate::{resp, wait};

/// One kind of overload.
pub struct Case {
    /// Its name on the command line.
    pub name: &'static str,
    /// What happens at full size.
    pub about: &'static str,
    /// The memory that it may add to a machine, in MB.
    pub(super) extra_mb_max: u64,
    /// It needs the room below `maxmemory`, or most of the places for clients.
    pub(super) is_exclusive: bool,
    /// Writes wait for it, as they do in Redis.
    pub holds_writes: bool,
    /// So do reads, since it writes to most slots at once.
    pub holds_reads: bool,
    pub(super) run: fn(&Load),
}

const fn case(name: &'static str, about: &'static str, run: fn(&Load)) -> Case {
    Case {
        name,
        about,
        extra_mb_max: u64::MAX,
        is_exclusive: false,
        holds_writes: false,
        holds_reads: false,
        run,
    }
}

const fn sharing(case: Case) -> Case {
    Case { extra_mb_max: 64, ..case }
}

const fn exclusive(case: Case) -> Case {
    Case { is_exclusive: true, ..case }
}

const fn holding(case: Case) -> Case {
    Case { holds_writes: true, ..case }
}

/// All cases.
pub const CASES: [Case; 52] = [
    sharing(case("slow-pipelines", "4 slow readers pipeline 1,000 GETs of 1 MB", slow_pipelines)),
    sharing(case("slow-readers", "40 slow readers GET 20 MB", |load| readers(load, true))),
    sharing(case("prompt-readers", "40 prompt readers GET 20 MB", |load| readers(load, false))),
    case(
        "spread-pipelines",
        "12 slow readers pipeline 200 GETs of 1 MB in all shards, among writes",
        spread_pipelines,
    ),
    case("large-mgets", "40 slow readers MGET 12 MB from all shards", large_mgets),
    case("huge-mgets", "9 prompt readers MGET 48 MB from all shards", huge_mgets),
    case("long-lists", "60 slow readers LRANGE 10 MB", long_lists),
    case("keys", "20 clients ask for KEYS * of 500,000", keys),
    holding(case("large-scripts", "12 scripts return 20 MB", large_scripts)),
    case("large-sets", "30 clients SET 10 MB", large_sets),
    case("large-msets", "12 clients MSET 12 MB in all shards", large_msets),
    exclusive(holding(case(
        "large-multis",
        "6 clients SET 60 values of 1 MB in MULTI",
        large_multis,
    ))),
    Case {
        holds_reads: true,
        ..exclusive(holding(case(
            "many-keys",
            "6 clients MSET 100,000 keys, and DEL 900,000",
            many_keys,
        )))
    },
    Case {
        holds_reads: true,
        ..exclusive(holding(case(
            "many-arguments",
            "3 clients send commands of 200,000 and 5 million arguments",
            many_arguments,
        )))
    },
    holding(case(
        "large-results",
        "6 clients pad strings to 500 MB and store documents of 10 MB",
        large_results,
    )),
    exclusive(holding(case(
        "long-writes",
        "a client combines, stores and pops 300,000 members",
        long_writes,
    ))),
    exclusive(holding(case(
        "long-streams",
        "a client reads and claims 200,000 entries",
        long_streams,
    ))),
    case("renewals", "100 clients GETEX 20 MB", renewals),
    case("renewing-pipelines", "4 slow readers pipeline 1,000 GETEXs of 1 MB", renewing_pipelines),
    case("backlogs", "60 slow readers XREADGROUP 10 MB each", backlogs),
    case("fan-out", "an entry of 10 MB wakes 100 readers of a stream", |load| fan_out(load, 0)),
    holding(case("woken-groups", "the same with 50 consumer groups among them", |load| {
        fan_out(load, 50)
    })),
    case(
        "new-groups",
        "60 slow readers create a group and read its 10 MB in one pipeline",
        new_groups,
    ),
    case("places", "60 slow readers GEORADIUS 10 MB", places),
    case("indentations", "12 slow readers JSON.GET 400 KB, indented to 42 MB", indentations),
    case("comparisons", "12 clients ask for the LCS of two strings of 8 KB", |load| {
        comparisons(load, Company::None)
    }),
    case("piped-comparisons", "they do so in a pipeline, between two writes", |load| {
        comparisons(load, Company::Pipeline)
    }),
    holding(case("multi-comparisons", "they do so in MULTI, after a write", |load| {
        comparisons(load, Company::Transaction)
    })),
    case("flood", "50 clients SET 100 KB 200 times", flood),
    case("half-sent", "20 clients send half of a value of 50 MB", half_sent),
    case("last-pages", "12 clients search for the last 10 of 20,000 documents", last_pages),
    case("large-searches", "12 slow readers search for 80 MB", large_searches),
    case("cursors", "a client opens 12 cursors over 80 MB", cursors),
    case("slow-searches", "12 searches take about a second each", slow_searches),
    case("left-searches", "24 clients send such a search and leave", left_searches),
    case("multi-searches", "4 clients send it in MULTI", multi_searches),
    holding(case("script-search", "a script sends it", script_search)),
    case("subscribers", "1,000 subscribers do not read 100 MB", subscribers),
    exclusive(case("blocked", "9,000 clients block", blocked)),
    exclusive(case(
        "reading-crowd",
        "9,000 slow readers pipeline 200 GETs of 30 KB",
        reading_crowd,
    )),
    exclusive(case(
        "spread-crowd",
        "1,200 slow readers pipeline 200 GETs of 100 KB in all shards",
        spread_crowd,
    )),
    exclusive(case("writing-crowd", "6,000 clients SET 100 KB at once", writing_crowd)),
    exclusive(case("key-crowd", "9,000 clients MGET 450 keys at once", |load| {
        key_crowd(load, 9000, 450, 1)
    })),
    exclusive(case("piped-crowd", "9,000 clients pipeline 60 reads of all shards", |load| {
        key_crowd(load, 9000, 1, 60)
    })),
    case("wide-reads", "300 clients MGET 10,000 keys", |load| key_crowd(load, 300, 10_000, 1)),
    exclusive(case("handshakes", "9,000 TLS handshakes begin at one machine", handshakes)),
    exclusive(case("large-index", "an index does not fit, until keys are deleted", large_index)),
    exclusive(case("large-fields", "a key has 7 million different tags, or words", large_fields)),
    case("long-arguments", "6 clients send long expressions, patterns and paths", long_arguments),
    holding(case("script-messages", "3 scripts publish 60 MB each", script_messages)),
    case(
        "long-channels",
        "90 clients publish to channels of 1 MB, past 500 patterns, and subscribe",
        long_channels,
    ),
    exclusive(case("long-names", "6 clients SCAN 120 MB of names", long_names)),
];

fn slow_pipelines(load: &Load) {
    load.clients(4, |client, _| {
        let count = client.send_all(std::iter::repeat_n(["GET", "value:0"], load.scaled(1000)));
        load.dawdle();
        (0..count).for_each(|_| client.expect_string(load.value(0)));
    });
}

fn readers(load: &Load, are_slow: bool) {
    load.clients(40, |client, _| {
        client.send(&["GET", "large"]);
        are_slow.then(|| load.dawdle());
        client.expect_string(load.large());
    });
}

fn spread_pipelines(load: &Load) {
    load.clients(12, |client, number| {
        let (counter, rounds) = (format!("counter:{number}"), 0..load.scaled(200));
        client.call(&["DEL", &counter]);
        let round =
            |n| [words(&format!("GET value:{}", n % VALUES)), words(&format!("INCR {counter}"))];
        client.send_all(rounds.clone().flat_map(round));
        load.dawdle();
        for n in rounds {
            client.expect_string(load.value(n));
            client.expect_line(":", &(n + 1).to_string());
        }
    });
}

fn large_mgets(load: &Load) {
    let keys: String = (0..VALUES).map(|n| format!(" value:{n}")).collect();
    load.clients(load.scaled(40), |client, _| {
        client.send(&words(&format!("MGET{keys}")));
        load.dawdle();
        client.expect_line("*", &VALUES.to_string());
        (0..VALUES).for_each(|n| client.expect_string(load.value(n)));
    });
}

fn huge_mgets(load: &Load) {
    let count = load.scaled(48);
    let keys: String = (0..count).map(|n| format!(" value:{}", n % VALUES)).collect();
    load.clients(9, |client, _| {
        client.send(&words(&format!("MGET{keys}")));
        client.expect_line("*", &count.to_string());
        (0..count).for_each(|n| client.expect_string(load.value(n)));
    });
}

fn long_lists(load: &Load) {
    load.clients(60, |client, number| {
        // No two replies are equal.
        client.send(&words(&format!("LRANGE list {number} -1")));
        load.dawdle();
        assert_eq!(client.success().bytes, 100 * (load.elements() - number));
    });
}

fn keys(load: &Load) {
    load.clients(20, |client, _| {
        client.call(&["SELECT", "1"]);
        assert_eq!(client.call(&["KEYS", "*"]).strings, load.keys());
    });
}

fn large_scripts(load: &Load) {
    load.clients(12, |client, _| {
        client.send(&["EVAL", "return redis.call('GET', KEYS[1])", "1", "large"]);
        load.dawdle();
        client.expect_string(load.large());
    });
}

fn large_sets(load: &Load) {
    let value = &load.bytes[..load.scaled(10 * MB)];
    load.clients(30, |client, number| {
        drop(client.call(&[b"SET", format!("set:{}", number % 7).as_bytes(), value]))
    });
    let mut client = load.ports.connect(0);
    for key in (0..7).map(|n| format!("set:{n}")) {
        client.send(&["GETDEL", &key]);
        client.expect_string(value);
    }
}

fn large_msets(load: &Load) {
    let (value, keys) = (&load.bytes[..load.scaled(2 * MB)], (0..6).map(|n| format!("mset:{n}")));
    let pairs = keys.clone().flat_map(|key| [key.into_bytes(), value.to_vec()]);
    let command: Vec<_> = words("MSET").into_iter().chain(pairs).collect();
    load.clients(12, |client, _| drop(client.call(&command)));
    let mut client = load.ports.connect(0);
    for key in keys {
        client.send(&["GETDEL", &key]);
        client.expect_string(value);
    }
}

fn large_multis(load: &Load) {
    let keys: Vec<String> = (0..load.scaled(60)).map(|n| format!("queued:{n}")).collect();
    load.clients(6, |client, _| {
        client.call(&["MULTI"]);
        keys.iter().for_each(|key| drop(client.call(&[b"SET", key.as_bytes(), load.value(0)])));
        client.call(&["EXEC"]);
    });
    let deleted = load.ports.connect(0).call(&words(&format!("DEL {}", keys.join(" "))));
    assert_eq!(deleted.last_integer, keys.len() as i64);
}

fn many_keys(load: &Load) {
    load.clients(6, |client, number| {
        let keys: String = (0..load.scaled(900_000)).map(|n| format!(" {number}:{n}")).collect();
        let stored = load.scaled(100_000);
        let pairs: String = (0..stored).map(|n| format!(" {number}:{n} 1")).collect();
        client.call(&words(&format!("MSET{pairs}")));
        assert_eq!(client.call(&words(&format!("DEL{keys}"))).last_integer, stored as i64);
    });
}

/// The longer ones may be refused. Each takes many times its size.
fn many_arguments(load: &Load) {
    load.clients(3, |client, number| {
        for (count, may_fail) in [(200_000, false), (5_000_000, true)] {
            let names: String = (0..load.scaled(count)).map(|n| format!(" {n}")).collect();
            let fields = format!("HPERSIST none:{number} FIELDS {}", load.scaled(count));
            for command in ["COMMAND GETKEYSANDFLAGS DEL", "SUNION", "GEOPOS none", &fields] {
                client.send_all([&words(&format!("{command}{names}"))[..]]);
                let error = client.summary().error;
                assert!(
                    error.as_ref().is_none_or(|it| may_fail && it.starts_with("OOM ")),
                    "{error:?}"
                );
            }
        }
    });
}

/// Each value is deleted in its transaction, so that `maxmemory` refuses no other client.
fn large_results(load: &Load) {
    let document = format!("[{}1]", r#"{"a":[1]},"#.repeat(load.scaled(MB)));
    load.clients(6, |client, number| {
        let key = format!("result:{number}");
        let padding = ["SETRANGE", &key, "500000000", "x"];
        for write in [padding, ["JSON.SET", &key, "$", &document]] {
            client.send_all([&["MULTI"][..], &write, &["DEL", &key], &["EXEC"]]);
            (0..3).for_each(|_| drop(client.success()));
            let error = client.summary().error;
            assert!(error.as_ref().is_none_or(|error| error.starts_with("OOM ")), "{error:?}");
        }
    });
}

fn long_writes(load: &Load) {
    let (mut client, count) = (load.ports.connect(0), load.scaled(300_000));
    let add = |(first, key): (usize, &str)| {
        let pairs: String = (first..first + 1000).map(|n| format!(" {n} member:{n}")).collect();
        words(&format!("ZADD {key}{pairs}"))
    };
    client.call_all((0..count).step_by(1000).map(|first| add((first, "{a}all"))));
    client.call_all(["{b}few", "{c}few", "{d}few"].into_iter().map(|key| add((0, key))));
    assert_eq!(client.call(&words("ZUNION 4 {a}all {b}few {c}few {d}few")).strings, count);
    let stored = client.call(&words("ZUNIONSTORE {a}copy 1 {a}all WEIGHTS 2"));
    assert_eq!(stored.last_integer, count as i64);
    assert_eq!(client.call(&words(&format!("ZPOPMIN {{a}}copy {count}"))).strings, 2 * count);
    client.call(&words("DEL {a}all {b}few {c}few {d}few"));
}

fn long_streams(load: &Load) {
    let (mut client, count) = (load.ports.connect(0), load.scaled(200_000));
    client.call_all(std::iter::repeat_n(words("XADD jobs * job 0123456789"), count));
    assert_eq!(client.call(&words("XRANGE jobs - +")).strings, 3 * count);
    client.call(&words("XGROUP CREATE jobs workers 0"));
    for from in [">", "0"] {
        let read = client.call(&words(&format!("XREADGROUP GROUP workers a STREAMS jobs {from}")));
        assert_eq!(read.strings, 1 + 3 * count);
    }
    let claimed =
        client.call(&words(&format!("XAUTOCLAIM jobs workers b 0 0 COUNT {count} JUSTID")));
    assert_eq!(claimed.strings, 1 + count);
    client.call(&["DEL", "jobs"]);
}

fn renewals(load: &Load) {
    load.clients(100, |client, _| {
        client.send(&["GETEX", "large", "PERSIST"]);
        client.expect_string(load.large());
    });
}

fn renewing_pipelines(load: &Load) {
    load.clients(4, |client, number| {
        let renewal = words(&format!("GETEX value:{number} PERSIST"));
        let count = client.send_all(std::iter::repeat_n(renewal, load.scaled(1000)));
        load.dawdle();
        (0..count).for_each(|_| client.expect_string(load.value(number)));
    });
}

/// Sends commands whose last arguments are different values of about 100 KB. Returns the size of each value.
fn add_values(load: &Load, commands: impl Iterator<Item = String>) -> usize {
    let size = load.scaled(100_000);
    let with_value = |(n, command): (usize, String)| {
        [words(&command), vec![load.bytes[n..][..size].to_vec()]].concat()
    };
    load.ports.connect(0).call_all(commands.enumerate().map(with_value));
    size
}

fn backlogs(load: &Load) {
    let size = add_values(load, (1..=160).map(|n| format!("XADD backlog {n}-0 job")));
    load.clients(60, |client, number| {
        // No two replies are equal.
        client.call(&words(&format!("XGROUP CREATE backlog {number} {number}")));
        let block = if number % 2 == 0 { " BLOCK 0" } else { "" };
        client.send(&words(&format!(
            "XREADGROUP GROUP {number} a COUNT 100{block} STREAMS backlog >"
        )));
        load.dawdle();
        assert_eq!(client.success().bytes / size, 100);
    });
    load.ports.connect(0).call(&["DEL", "backlog"]);
}

fn fan_out(load: &Load, groups: usize) {
    let (mut producer, value) = (load.ports.connect(0), &load.bytes[..load.scaled(10 * MB)]);
    let key = format!("events:{groups}");
    producer.call_all((0..groups).map(|n| words(&format!("XGROUP CREATE {key} {n} 0 MKSTREAM"))));
    load.clients(101, |client, number| {
        if number == 100 {
            load.dawdle();
            return drop(client.call(&[b"XADD", key.as_bytes(), b"1-1", b"f", value]));
        }
        let read = match number < groups {
            true => format!("XREADGROUP GROUP {number} a BLOCK 0 STREAMS {key} >"),
            false => format!("XREAD BLOCK 0 STREAMS {key} 0"),
        };
        assert_eq!(client.call(&words(&read)).bytes, key.len() + "1-1f".len() + value.len());
    });
    producer.call(&["DEL", &key]);
}

fn new_groups(load: &Load) {
    let size = add_values(load, (1..=100).map(|n| format!("XADD history {n}-0 job")));
    load.clients(60, |client, number| {
        let create = format!("XGROUP CREATE history {number} {}", number % 10);
        let read = format!("XREADGROUP GROUP {number} a STREAMS history >");
        client.send_all([words(&create), words(&read)]);
        load.dawdle();
        client.success();
        assert_eq!(client.success().bytes / size, 100 - number % 10);
    });
    load.ports.connect(0).call(&["DEL", "history"]);
}

fn places(load: &Load) {
    let size = add_values(load, (0..100).map(|n| format!("GEOADD places 0.{n:03} 0")));
    load.clients(60, |client, number| {
        client.send(&words(&format!("GEORADIUS places 0.{number:03} 0 100 km ASC WITHDIST")));
        load.dawdle();
        assert_eq!(client.success().bytes / size, 100);
    });
    load.ports.connect(0).call(&["DEL", "places"]);
}

fn indentations(load: &Load) {
    let elements = load.scaled(100_000);
    let document = format!("[{}]", vec!["[1]"; elements].join(","));
    load.ports.connect(0).call(&["JSON.SET", "nested", "$", &document]);
    load.clients(12, |client, number| {
        client.send(&["JSON.GET", "nested", "INDENT", &" ".repeat(54 + number), "$"]);
        load.dawdle();
        assert_eq!(client.success().bytes / elements, 7 * (54 + number) + 4);
    });
}

/// How a long read is sent together with writes.
#[derive(Clone, Copy)]
enum Company {
    None,
    Pipeline,
    Transaction,
}

fn comparisons(load: &Load, company: Company) {
    let (first, second) = ("ab".repeat(4000), "ba".repeat(4000));
    load.ports.connect(0).call(&["MSET", "{text}1", &first, "{text}2", &second]);
    load.clients(load.scaled(12), |client, _| {
        let (compare, write) = (&["LCS", "{text}1", "{text}2"][..], &["INCR", "{text}3"][..]);
        let sent = match company {
            Company::None => client.send_all([compare]),
            Company::Pipeline => client.send_all([write, compare, write]),
            Company::Transaction => client.send_all([&["MULTI"], write, compare, &["EXEC"]]),
        };
        assert_eq!((0..sent).map(|_| client.success().bytes).max(), Some(7999));
    });
}

fn flood(load: &Load) {
    load.clients(50, |client, number| {
        let key = format!("flood:{number}");
        (0..load.scaled(200)).for_each(|n| {
            drop(client.call(&[b"SET", key.as_bytes(), &load.bytes[n..][..100_000]]))
        });
        client.send(&["GETDEL", &key]);
        client.expect_string(&load.bytes[load.scaled(200) - 1..][..100_000]);
    });
}

fn half_sent(load: &Load) {
    let len = load.scaled(50 * MB);
    load.clients(20, |client, _| {
        let header = format!("*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n${len}\r\n");
        client.set_patience(Duration::from_secs(1));
        // The machine may stop reading.
        let _ = client
            .try_write(header.as_bytes())
            .and_then(|()| client.try_write(&load.bytes[..len / 2]));
        load.dawdle();
    });
}

fn last_pages(load: &Load) {
    let search =
        words(&format!("FT.SEARCH documents * SORTBY n LIMIT {} 10", load.documents() - 10));
    load.clients(12, |client, _| assert_eq!(client.call(&search).strings, 50));
}

fn large_searches(load: &Load) {
    load.clients(12, |client, _| {
        client.send(&words(&format!("FT.SEARCH documents * LIMIT 0 {}", load.documents())));
        load.dawdle();
        assert_eq!(client.success().strings, 5 * load.documents());
    });
}

/// A machine would need many times their size to read them, or to copy them for each shard.
fn long_arguments(load: &Load) {
    let list = |start: &str, item: &str, end: &str| {
        [start, &item.repeat(load.scaled(20_000_000) / item.len()), end].concat()
    };
    let filters = format!(" FILTER {}1", "-1+".repeat(60_000)).repeat(load.scaled(60));
    let fields = format!(" {}", "x".repeat(load.scaled(MB))).repeat(30);
    let lines = [
        format!("FT.AGGREGATE documents unwritten{filters}"),
        format!("FT.SEARCH documents * RETURN 30{fields}"),
        list("KEYS ", "x", ""),
        list("JSON.ARRINDEX listed $ [", "[0],", "0]"),
        list("JSON.DEL listed $[", "'',", "'']"),
    ];
    load.clients(6, |client, _| {
        client.call(&words("JSON.SET listed $ []"));
        for line in &lines {
            client.send(&words(line));
            let error = client.summary().error;
            assert!(error.as_ref().is_none_or(|it| it.starts_with("OOM ")), "{error:?}");
        }
    });
}

fn cursors(load: &Load) {
    /// A cursor that is idle for longer ends by itself, as it may in a mix on a busy host.
    const IDLE_MAX: Duration = Duration::from_secs(300);
    let (mut client, mut open) = (load.ports.connect(0), Vec::new());
    for _ in 0..12 {
        let asked_at = Instant::now();
        client.send(&words("FT.AGGREGATE documents * LOAD 1 @body WITHCURSOR COUNT 1"));
        let reply = client.summary();
        match reply.error {
            None => open.push((reply.last_integer, asked_at)),
            Some(error) => assert!(error.contains("cursors"), "{error}"),
        }
    }
    for (id, asked_at) in open {
        client.send(&words(&format!("FT.CURSOR DEL documents {id}")));
        if let Some(error) = client.summary().error {
            let age = asked_at.elapsed();
            assert!(error == "Cursor does not exist" && age >= IDLE_MAX, "{error} after {age:?}");
        }
    }
}

fn slow_searches(load: &Load) {
    load.clients(12, |client, _| drop(client.call(&load.slow_search())));
}

fn left_searches(load: &Load) {
    load.clients(24, |client, _| {
        client.send(&load.slow_search());
        std::thread::sleep(Duration::from_millis(100));
    });
}

fn multi_searches(load: &Load) {
    load.clients(4, |client, number| {
        let key = format!("multi:{number}");
        client.send_all([&["MULTI"][..], &load.slow_search(), &["SET", &key, "1"], &["EXEC"]]);
        (0..4).for_each(|_| drop(client.success()));
    });
}

fn script_search(load: &Load) {
    let script =
        ["EVAL", "redis.call('SET', KEYS[1], 1) return redis.call(unpack(ARGV))", "1", "script"];
    load.ports.connect(0).call(&[&script[..], &load.slow_search()].concat());
}

/// Clients without TLS that have sent a pipeline.
fn crowd(load: &Load, count: usize, commands: &[&[&str]]) -> Vec<TcpStream> {
    let mut bytes = Vec::new();
    resp::request(&["AUTH", PASSWORD], &mut bytes);
    commands.iter().for_each(|args| resp::request(args, &mut bytes));
    let connect = |number| {
        let mut socket = load.ports.socket(number);
        socket.write_all(&bytes).expect("it is open");
        socket
    };
    (0..load.scaled(count)).map(connect).collect()
}

fn script_messages(load: &Load) {
    let _subscribers = crowd(load, 30, &[&["SUBSCRIBE", "bulk"]]);
    let script =
        format!("for _ = 1, {} do redis.call('PUBLISH', 'bulk', ARGV[1]) end", load.scaled(60));
    load.clients(3, |client, number| {
        client.send(&[b"EVAL", script.as_bytes(), b"1", &[b'a' + number as u8], load.value(0)]);
        let error = client.summary().error;
        assert!(error.as_ref().is_none_or(|it| it.starts_with("OOM ")), "{error:?}");
    });
}

fn long_channels(load: &Load) {
    let patterns = Vec::from_iter((0..500).map(|n| format!("*:word{n}")));
    let subscribe = ["PSUBSCRIBE", "*?x*", "*?y*", "*?z*"]
        .into_iter()
        .chain(patterns.iter().map(String::as_str));
    let _subscribers = crowd(load, 3, &[&Vec::from_iter(subscribe)]);
    load.dawdle();
    let channel = "k".repeat(MB);
    load.clients(load.scaled(90), |client, _| {
        client.send(&["PUBLISH", &channel, "x"]);
        client.expect_line(":", "0");
        // These need the lock of the subscribers.
        for command in ["SUBSCRIBE other", "UNSUBSCRIBE"].repeat(10) {
            client.call(&words(command));
        }
    });
}

fn long_names(load: &Load) {
    let (mut client, mb) = (load.ports.connect(0), load.scaled(120));
    let name = |n: usize| format!("{n}{}", "k".repeat(MB));
    client.call(&["SELECT", "2"]);
    (0..mb).for_each(|n| drop(client.call(&["SET", &name(n), "1"])));
    load.clients(6, |client, _| {
        client.call(&["SELECT", "2"]);
        client.call(&words("SCAN 0 COUNT 100000"));
    });
    client.call(&["FLUSHDB"]);
}

fn subscribers(load: &Load) {
    let (_crowd, mut publisher) =
        (crowd(load, 1000, &[&["SUBSCRIBE", "news"]]), load.ports.connect(0));
    load.dawdle();
    (0..load.scaled(1000)).for_each(|n| {
        drop(publisher.call(&[b"PUBLISH", &b"news"[..], &load.bytes[n..][..100_000]]))
    });
}

fn blocked(load: &Load) {
    let _crowd = crowd(load, 9000, &[&["BLPOP", "nothing", "0"]]);
    load.dawdle();
}

fn reading_crowd(load: &Load) {
    let mut client = load.ports.connect(0);
    client.call(&[b"SET", &b"page"[..], &load.bytes[..30_000]]);
    let crowd = crowd(load, 9000, &[&["GET", "page"][..]; 200]);
    load.dawdle();
    crowd.into_iter().for_each(|socket| expect_start(socket, b"+OK\r\n$30000\r\n"));
}

fn spread_crowd(load: &Load) {
    let keys: Vec<String> = (0..200).map(|n| format!("page:{n}")).collect();
    let size = add_values(load, keys.iter().map(|key| format!("SET {key}")));
    let gets: Vec<[&str; 2]> = keys.iter().map(|key| ["GET", key]).collect();
    let crowd = crowd(load, 1200, &gets.iter().map(|get| &get[..]).collect::<Vec<_>>());
    load.dawdle();
    let start = format!("+OK\r\n${size}\r\n");
    crowd.into_iter().for_each(|socket| expect_start(socket, start.as_bytes()));
    load.ports.connect(0).call(&words(&format!("DEL {}", keys.join(" "))));
}

fn writing_crowd(load: &Load) {
    let crowd = crowd(load, 6000, &[&["SET", "upload", &"x".repeat(100_000)]]);
    crowd.into_iter().for_each(|socket| expect_start(socket, b"+OK\r\n+OK\r\n"));
}

/// Each client pipelines so many MGETs of keys that do not exist.
fn key_crowd(load: &Load, clients: usize, keys: usize, commands: usize) {
    let names: Vec<String> = (0..keys * commands).map(|n| n.to_string()).collect();
    let mget = |keys| ["MGET"].into_iter().chain(<[String]>::iter(keys).map(String::as_str));
    let mgets: Vec<Vec<&str>> = names.chunks(keys).map(|keys| mget(keys).collect()).collect();
    let crowd = crowd(load, clients, &mgets.iter().map(Vec::as_slice).collect::<Vec<_>>());
    let replies =
        format!("+OK\r\n{}", format!("*{keys}\r\n{}", "$-1\r\n".repeat(keys)).repeat(commands));
    crowd.into_iter().for_each(|socket| expect_start(socket, replies.as_bytes()));
}

fn expect_start(mut socket: TcpStream, expected: &[u8]) {
    let mut start = vec![0; expected.len()];
    socket.read_exact(&mut start).expect("a client that behaves is not closed");
    assert_eq!(start.escape_ascii().to_string(), expected.escape_ascii().to_string());
}

fn handshakes(load: &Load) {
    let mut hello = Vec::new();
    load.ports.session(0).write_tls(&mut hello).expect("a vector takes all");
    let mut sockets: Vec<_> = (0..load.scaled(9000)).map(|_| load.ports.socket(0)).collect();
    sockets.iter_mut().for_each(|socket| socket.write_all(&hello).expect("it is open"));
    sockets.iter().for_each(|socket| assert_eq!(socket.peek(&mut [0]).ok(), Some(1)));
}

fn large_index(load: &Load) {
    const DIMENSIONS: usize = 1536;
    let (mut client, count) = (load.ports.connect(0), load.scaled(45_000));
    let vector = |n: usize| (n..n + DIMENSIONS).flat_map(|it| (it as f32).to_le_bytes()).collect();
    let store = |n| [words(&format!("HSET e:{n} v")), vec![vector(n)]].concat();
    load.clients(6, |client, first| client.call_all((first..count).step_by(6).map(store)));
    let schema = format!("v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2");
    client.call(&words(&format!("FT.CREATE vectors PREFIX 1 e: SCHEMA {schema}")));
    expect_failed_index(&mut client, "vectors");
    let delete = |n| words(&format!("DEL e:{n}"));
    client.call_all((count / 10..count).map(delete));
    expect_rebuilt_index(&mut client, "vectors", count / 10);
    client.call(&words("FT.DROPINDEX vectors"));
    client.call_all((0..count / 10).map(delete));
}

fn large_fields(load: &Load) {
    let mut client = load.ports.connect(0);
    let value: String = (0..load.scaled(7_000_000)).map(|n| format!("{n:x},")).collect();
    client.call(&words("HSET f:small t one"));
    for kind in ["TAG", "TEXT"] {
        client.call(&words(&format!("FT.CREATE fields PREFIX 1 f: SCHEMA t {kind}")));
        client.call(&["HSET", "f:large", "t", &value]);
        expect_failed_index(&mut client, "fields");
        client.call(&words("DEL f:large"));
        expect_rebuilt_index(&mut client, "fields", 1);
        client.call(&words("FT.DROPINDEX fields"));
    }
    client.call(&words("DEL f:small"));
}

fn count_documents(client: &mut Connection, index: &str) -> Summary {
    client.send(&words(&format!("FT.SEARCH {index} * LIMIT 0 0")));
    client.summary()
}

fn expect_failed_index(client: &mut Connection, index: &str) {
    let error = count_documents(client, index).error.expect("it does not fit");
    assert!(error.starts_with("OOM "), "{error}");
}

fn expect_rebuilt_index(client: &mut Connection, index: &str, documents: usize) {
    wait::until_true("the index to be built", Duration::from_secs(120), || {
        let reply = count_documents(client, index);
        assert!(reply.error.is_some() || reply.last_integer == documents as i64, "{reply:?}");
        reply.error.is_none()
    });
}
