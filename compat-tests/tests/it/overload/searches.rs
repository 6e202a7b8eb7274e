//! An index that does not fit, and searches that take long.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::cluster::Cluster;
use compat_tests::random::Random;
use compat_tests::resp::{self, Value};
use compat_tests::standalone::Standalone;
use compat_tests::{http, wait};

use super::MB;

const LIMIT: Duration = Duration::from_secs(120);

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Stores vectors, and creates the index `i`. Each takes about 7 KB in its key, and as much in the index.
fn index_vectors(client: &mut Client, count: usize) {
    // An index stores equal vectors once.
    let vector = |n: usize| format!("{n:08}").repeat(768);
    (0..count).for_each(|n| {
        assert_eq!(client.call(&["HSET", &format!("e:{n}"), "v", &vector(n)]).integer(), 1)
    });
    client.call(&words(
        "FT.CREATE i PREFIX 1 e: SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1536 DISTANCE_METRIC L2",
    ));
}

#[test]
fn no_index_is_built_at_the_cost_of_writes() {
    let node = Standalone::start(&["maxmemory=74mb"]);
    let (mut client, search) = (node.client(), words("FT.SEARCH i * LIMIT 0 0"));
    index_vectors(&mut client, 8_000);
    assert!(client.call(&search).is_error());
    let delete = |client: &mut Client, numbers: std::ops::Range<usize>| {
        client
            .call(&words(&format!("DEL{}", numbers.map(|n| format!(" e:{n}")).collect::<String>())))
    };
    // Keys and index would now be a little beyond `maxmemory`.
    delete(&mut client, 6_000..8_000);
    assert!(client.call(&search).is_error());
    assert_eq!(client.call(&["SET", "other", "1"]).text(), "OK");
    client.call(&words("FT.DROPINDEX i"));
    index_vectors(&mut client, 0);
    assert!(client.call(&search).is_error());
    delete(&mut client, 4_000..6_000);
    assert_eq!(client.call(&search).items()[0].integer(), 4_000);
}

#[test]
fn an_index_that_does_not_fit_says_so_and_is_built_when_there_is_room() {
    let mut node = Standalone::start(&["maxmemory=40mb"]);
    let (mut client, search) = (node.client(), words("FT.SEARCH i * LIMIT 0 0"));
    index_vectors(&mut client, 5_000);
    for _ in 0..2 {
        let refusal = client.call(&search);
        assert!(matches!(&refusal, Value::Error(text) if text.starts_with("OOM ")), "{refusal}");
        let described = client.call(&["FT.INFO", "i"]).to_string();
        assert!(described.contains("OOM failure"), "{described}");
        assert_eq!(client.call(&["SET", "other", "1"]).text(), "OK");
        node.process.kill();
        node.start_again();
        node.wait_until_ready();
        client = node.client();
    }
    client.call(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let found =
        wait::until("the index", LIMIT, || Some(client.call(&search)).filter(|it| !it.is_error()));
    assert_eq!(found.items()[0].integer(), 5_000);
}

#[test]
#[ignore = "cargo xtask test"]
fn a_search_releases_its_memory_while_another_node_has_none_for_it() {
    const DOCUMENTS: usize = 40;
    let mut cluster = Cluster::start(2, 1, &["single-redis=yes", "forward-timeout-ms=600000"]);
    // The shard of the empty key keeps the cursors.
    cluster.client(0).call(&["SET", "", "1"]);
    let has_key = |node: &usize| cluster.status(*node, "keys") == Some(1);
    let keeper = (0..2).find(has_key).expect("a node has the key");
    let (asked, tag) = (1 - keeper, cluster.tags().swap_remove(1 - keeper));
    let restart_with = |cluster: &mut Cluster, limit| {
        cluster.stop_node(keeper);
        cluster.configure(keeper, "memory-limit", limit);
        cluster.start_node(keeper);
        cluster.wait_until_ready();
    };
    restart_with(&mut cluster, "120mb");
    let port = cluster.ports()[asked];
    let (mut client, body) = (Client::connect_within(port, LIMIT).unwrap(), "x".repeat(MB));
    client.call(&words("FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC"));
    for n in 0..DOCUMENTS {
        client.call(&["HSET", &format!("d:{{{tag}}}{n}"), "n", "1", "body", &body]);
    }
    let mut request = Vec::new();
    resp::request(&words("FT.AGGREGATE i * LOAD 1 @body WITHCURSOR COUNT 1"), &mut request);
    client.send(&request).unwrap();

    let held_bytes = || {
        let (page, name) = (
            http::get(port, "/metrics").unwrap(),
            "ringfort_memory_held_bytes{account=\"replies\"",
        );
        let line = page.lines().find(|line| line.starts_with(name)).expect("the account");
        line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as usize
    };
    wait::until_true("it to hold its rows", LIMIT, || held_bytes() > 2 * DOCUMENTS * MB);
    wait::until_true("it to give way", LIMIT, || held_bytes() < DOCUMENTS * MB);
    restart_with(&mut cluster, "1gb");
    let cursor = client.reply().unwrap().items()[1].integer();
    let rest = client.call(&words(&format!("FT.CURSOR READ i {cursor} COUNT {DOCUMENTS}")));
    assert_eq!(rest.items()[0].items()[1..].len(), DOCUMENTS - 1);
}

/// Fills the index `i`, and returns a query for the word `wanted` that takes long.
fn slow_query(client: &mut Client) -> String {
    let mut random = Random::new(1);
    let mut word = || (0..7).map(|_| char::from(b'a' + random.below(26) as u8)).collect::<String>();
    client.call(&words("FT.CREATE i PREFIX 1 d: SCHEMA t TEXT NOSTEM"));
    for n in 0..20 {
        client.call(&[
            "HSET",
            &format!("d:{n}"),
            "t",
            &(0..2_000).map(|_| word() + " ").collect::<String>(),
        ]);
    }
    (0..30).map(|_| format!("%%{}%%|", word())).collect::<String>() + "wanted"
}

#[test]
fn a_slow_search_in_a_transaction_sees_its_moment_and_holds_no_write() {
    let node = Standalone::start(&[]);
    let (mut client, mut other) = (node.client(), node.client());
    let query = slow_query(&mut client);
    let search = ["FT.SEARCH", "i", &query, "LIMIT", "0", "0"];
    let (before, mut pipeline) = (client.call(&search).items()[0].integer(), Vec::new());
    let (add, delete) = (words("HSET d:own t wanted"), words("DEL d:own"));
    for args in [&["MULTI"][..], &add, &search, &delete, &search, &["SET", "done", "1"], &["EXEC"]]
    {
        resp::request(args, &mut pipeline);
    }
    client.send(&pipeline).unwrap();
    wait::until_true("the transaction", LIMIT, || other.call(&["EXISTS", "done"]).integer() == 1);
    (0..3).for_each(|n| drop(other.call(&["HSET", &format!("d:later{n}"), "t", "wanted"])));
    client.frames(6).unwrap();
    let replies = client.reply().unwrap();
    assert_eq!([1, 3].map(|at| replies.items()[at].items()[0].integer()), [before + 1, before]);
    assert_eq!(client.call(&search).items()[0].integer(), before + 3);
}

#[test]
fn an_index_takes_later_writes_once_a_slow_search_in_a_transaction_has_ended() {
    /// A moment that nobody releases lasts longer.
    const RELEASE_LIMIT: Duration = Duration::from_secs(12);
    let node = Standalone::start(&[]);
    let mut client = node.client();
    let query = slow_query(&mut client);
    let index_bytes = || {
        let page = http::get(node.port, "/metrics").unwrap();
        let line = page.lines().find(|line| line.starts_with("ringfort_index_bytes")).unwrap();
        line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()
    };
    let search = ["FT.SEARCH", "i", &query, "LIMIT", "0", "0"];
    for (case, searches) in [("waits", 1), ("leaves", 100), ("is-silent", 1)] {
        let (mut searcher, mut pipeline) = (node.client(), Vec::new());
        if case == "is-silent" {
            resp::request(&words("CLIENT REPLY OFF"), &mut pipeline);
        }
        resp::request(&["MULTI"], &mut pipeline);
        (0..searches).for_each(|_| resp::request(&search, &mut pipeline));
        resp::request(&["SET", case, "1"], &mut pipeline);
        resp::request(&["EXEC"], &mut pipeline);
        searcher.send(&pipeline).unwrap();
        wait::until_true("the transaction", LIMIT, || {
            client.call(&["EXISTS", case]).integer() == 1
        });
        if case == "waits" {
            searcher.frames(3).unwrap();
            assert!(!searcher.reply().unwrap().items()[0].is_error());
        }
        let _connected = (case != "leaves").then_some(searcher);
        let before = index_bytes();
        client.call(&["HSET", &format!("d:{case}"), "t", case]);
        let what = format!("the index to grow beside a client that {case}");
        wait::until_true(&what, RELEASE_LIMIT, || index_bytes() > before);
    }
}

#[test]
#[ignore = "cargo xtask test"]
fn a_query_has_room_for_its_expressions_before_they_are_read() {
    let node = Standalone::start(&["memory-limit=300mb"]);
    let mut client = Client::connect_within(node.port, LIMIT).unwrap();
    client.call(&words("FT.CREATE i SCHEMA n NUMERIC"));
    let step = format!(" FILTER {}1", "-@n+".repeat(60_000));
    let mut query = |count| client.call(&words(&format!("FT.AGGREGATE i *{}", step.repeat(count))));
    assert!(!query(1).is_error());
    assert!(format!("{:?}", query(60)).contains("OOM "));
    assert!((node.process.peak_bytes() as usize) < 300 * MB);
}

#[test]
#[ignore = "cargo xtask test"]
fn a_query_that_could_never_fit_is_not_repeated() {
    let node = Standalone::start(&["memory-limit=400mb"]);
    let mut client = Client::connect_within(node.port, LIMIT).unwrap();
    client.call(&words("FT.CREATE i SCHEMA t TEXT"));
    client.call(&["HSET", "d", "t", &"w ".repeat(100_000)]);
    let tag = "<".repeat(20_000);
    // Only this error is final. Another one would come after a minute, if other clients held memory.
    let reply = client.call(&["FT.SEARCH", "i", "w", "HIGHLIGHT", "TAGS", &tag, ">"]);
    assert!(format!("{reply:?}").contains("OOM the query needs more memory than"), "{reply:?}");
    assert_eq!(client.call(&words("FT.SEARCH i w NOCONTENT")).items()[0].integer(), 1);
}

#[test]
#[ignore = "cargo xtask test"]
fn the_links_of_a_graph_are_not_in_memory_twice_while_it_grows() {
    // An array that doubles has just done so.
    const VECTORS: usize = (1 << 16) + 10;
    const LINK_BYTES: usize = VECTORS * 2 * 512 * size_of::<u32>();
    let node = Standalone::start(&[]);
    let (mut client, before) = (node.client(), node.process.resident_bytes());
    let field = "VECTOR HNSW 8 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 M 512";
    client.call(&words(&format!("FT.CREATE i ON JSON SCHEMA $[*] AS v {field}")));
    let vectors = Vec::from_iter((0..VECTORS).map(|n| format!("[{n}]"))).join(",");
    client.call(&["JSON.SET", "d", "$", &format!("[{vectors}]")]);
    assert_eq!(client.call(&words("FT.SEARCH i * LIMIT 0 0")).items()[0].integer(), 1);
    let added = (node.process.peak_bytes() - before) as usize;
    assert!(added < LINK_BYTES * 3 / 2, "it took {} MB", added / MB);
}

#[test]
fn a_search_in_a_transaction_waits_for_its_index_before_it_holds_writes() {
    const KEYS: i64 = 200;
    let node = Standalone::start(&[]);
    let mut client = node.client();
    for key in 0..KEYS {
        let text = String::from_iter((0..1_000).map(|word| format!("w{key}x{word} ")));
        client.call(&["HSET", &format!("d:{key}"), "t", &text]);
    }
    client.call(&words("FT.CREATE i PREFIX 1 d: SCHEMA t TEXT"));
    client.call(&["MULTI"]);
    assert_eq!(client.call(&words("FT.SEARCH i * LIMIT 0 0")).text(), "QUEUED");
    let info = node.client().call(&["FT.INFO", "i"]);
    let indexed = info.items().chunks(2).find(|it| it[0].text() == "num_docs").unwrap();
    assert_eq!(indexed[1].integer(), KEYS);
    assert_eq!(client.call(&["EXEC"]).items()[0].items()[0].integer(), KEYS);
}

#[test]
#[ignore = "cargo xtask test"]
fn the_index_of_one_key_does_not_take_a_process_beyond_its_memory() {
    const LIMIT_MB: usize = 200;
    let mut node = Standalone::start(&[&format!("memory-limit={LIMIT_MB}mb")]);
    let (mut client, search) = (node.client(), words("FT.SEARCH i * LIMIT 0 0"));
    client.call(&words("FT.CREATE i PREFIX 1 d: SCHEMA t TAG"));
    client.call(&words("HSET d:small t one"));
    let tags = String::from_iter((0..2_000_000).map(|tag| format!("{tag:x},")));
    assert_eq!(client.call(&["HSET", "d:large", "t", &tags]).integer(), 1);
    for _ in 0..2 {
        let refusal = client.call(&search);
        assert!(matches!(&refusal, Value::Error(text) if text.starts_with("OOM ")), "{refusal}");
        let peak_bytes = node.process.peak_bytes() as usize;
        assert!(peak_bytes < LIMIT_MB * MB, "it took {} MB", peak_bytes / MB);
        node.process.kill();
        node.start_again();
        node.wait_until_ready();
        client = node.client();
    }
    assert_eq!(client.call(&["DEL", "d:large"]).integer(), 1);
    let found =
        wait::until("the index", LIMIT, || Some(client.call(&search)).filter(|it| !it.is_error()));
    assert_eq!(found.items()[0].integer(), 1);
}

#[test]
fn searches_end_when_their_clients_have_left() {
    let node = Standalone::start(&[]);
    let mut client = node.client();
    let query = slow_query(&mut client);
    let (search, mut request) = (["FT.SEARCH", "i", &query, "LIMIT", "0", "0"], Vec::new());
    let cost = |client: &mut Client, since: f64| {
        assert!(!client.call(&search).is_error());
        node.process.cpu_seconds() - since
    };
    cost(&mut client, 0.0);
    let one = cost(&mut client, node.process.cpu_seconds());
    resp::request(&search, &mut request);
    let (since, count) = (node.process.cpu_seconds(), 200);
    let mut leaving: Vec<Client> = (0..count).map(|_| node.client()).collect();
    leaving.iter_mut().for_each(|it| it.send(&request).unwrap());
    drop(leaving);
    // It waits behind those that are left. They may run for a second, on every core.
    let (all, cores) =
        (cost(&mut client, since), std::thread::available_parallelism().unwrap().get());
    assert!(
        all < 2.0 * cores as f64 + f64::from(count / 4) * one,
        "{all:.1} s for all, and {one:.2} s for one"
    );
}

#[test]
#[ignore = "cargo xtask test"]
fn the_progress_of_an_index_is_that_of_all_its_shards() {
    const KEYS: i64 = 30_000;
    let cluster = Cluster::start(3, 1, &["single-redis=yes", "fsync=no"]);
    let mut client = cluster.client(0);
    for first in (0..KEYS).step_by(100) {
        let text = |key| String::from_iter((0..20).map(|word| format!("w{key}x{word} ")));
        let store = |key: i64| ["HSET".into(), key.to_string(), "t".into(), text(key)];
        let mut pipeline = Vec::new();
        (first..first + 100).for_each(|key| resp::request(&store(key), &mut pipeline));
        client.send(&pipeline).expect("it is open");
        (0..100).for_each(|_| assert_eq!(client.reply().unwrap().integer(), 1));
    }
    client.call(&["FT.CREATE", "i", "SCHEMA", "t", "TEXT"]);
    let mut samples = 0;
    wait::until_true("the index to be built", Duration::from_secs(120), || {
        let info = client.call(&["FT.INFO", "i"]);
        let field =
            |name| info.items().chunks(2).find(|it| it[0].text() == name).unwrap()[1].clone();
        let shown: f64 = field("percent_indexed").text().parse().unwrap();
        let indexed = field("num_docs").integer() as f64 / KEYS as f64;
        assert!((shown - indexed).abs() < 0.2, "it shows {shown} with {indexed} of the keys");
        samples += usize::from(shown < 1.0);
        shown == 1.0
    });
    assert!(samples > 0);
}
