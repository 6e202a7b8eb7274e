//! Search on one node: transactions, expiry, databases, memory, users and restarts.

use compat_tests::client::Client;
use compat_tests::random::Random;
use compat_tests::resp::request;
use compat_tests::standalone::Standalone;
use compat_tests::{http, wait};

use super::{LIMIT, found, keys, run, say};

const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA t TEXT g TAG n NUMERIC";
const NONE: [&str; 0] = [];
const MAXMEMORY: f64 = 4e6;

fn start() -> (Standalone, Client) {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    run(&mut client, CREATE);
    (node, client)
}

fn metric(node: &Standalone, name: &str) -> f64 {
    let page = http::get(node.port, "/metrics").expect("the node runs");
    let line = page.lines().find(|line| line.starts_with(name)).expect("it has that metric");
    line.rsplit(' ').next().and_then(|value| value.parse().ok()).expect("a number")
}

#[test]
fn every_kind_of_write_reaches_the_index() {
    let (_node, mut client) = start();
    for (lines, wanted) in [
        ("HSET d:a n 1; HSET other n 1", &["d:a"][..]),
        ("RENAME other d:b", &["d:a", "d:b"]),
        ("COPY d:a d:c; RENAME d:a gone", &["d:b", "d:c"]),
        ("HINCRBY d:b n 1", &["d:c"]),
        ("HINCRBYFLOAT d:b n -1; SET d:c text", &["d:b"]),
        ("MOVE d:b 1", &[]),
        ("SELECT 1; MOVE d:b 0; SELECT 0", &["d:b"]),
        ("HSET d:b t word; HGETDEL d:b FIELDS 1 n", &[]),
        ("EVAL redis.call('hset',KEYS[1],'n',1) 1 d:b", &["d:b"]),
        ("HSET d:b n wrong", &[]),
        ("HSETEX d:b EX 1000 FIELDS 1 n 1", &["d:b"]),
        ("UNLINK d:b", &[]),
    ] {
        run(&mut client, lines);
        assert_eq!(found(&mut client, "i", "@n:[1\t1]"), wanted, "after {lines}");
    }
    let dump = run(&mut client, "DUMP gone");
    let compat_tests::resp::Value::Bulk(dump) = dump else { panic!("{dump}") };
    client.call(&[&b"RESTORE"[..], b"d:r", b"0", &dump]);
    assert_eq!(found(&mut client, "i", "@n:[1\t1]"), ["d:r"]);
}

#[test]
fn an_index_of_json_follows_changes_within_a_document() {
    let (_node, mut client) = start();
    run(&mut client, "FT.CREATE j ON JSON PREFIX 1 d: SCHEMA $.tags[*] AS tag TAG");
    run(&mut client, r#"JSON.SET d:a $ {"tags":["x"]}; HSET d:hash tag x"#);
    assert_eq!(found(&mut client, "j", "@tag:{x}"), ["d:a"]);
    run(&mut client, r#"JSON.ARRAPPEND d:a $.tags "y"; JSON.ARRPOP d:a $.tags 0"#);
    assert_eq!(found(&mut client, "j", "@tag:{x}"), NONE);
    assert_eq!(found(&mut client, "j", "@tag:{y}"), ["d:a"]);
}

#[test]
fn a_transaction_and_a_script_find_their_own_writes_and_indexes() {
    let (_node, mut client) = start();
    run(&mut client, "HSET d:old g x; HSET d:stays g x");
    let lines = "MULTI; HSET d:new g x; DEL d:old; FT.SEARCH i @g:{x} NOCONTENT; \
        FT.CREATE own PREFIX 1 d:s SCHEMA g TAG; FT.SEARCH own @g:{x} NOCONTENT; EXEC";
    let replies = run(&mut client, lines);
    assert_eq!(keys(&replies.items()[2]), ["d:new", "d:stays"]);
    assert_eq!(keys(&replies.items()[4]), ["d:stays"]);
    // It has no time left for searches when it comes to the second one.
    let lines = "MULTI; FT.SEARCH i * NOCONTENT; EVAL for\tn=1,3e7\tdo\tend 0; \
        FT.CREATE late PREFIX 1 d:s SCHEMA g TAG; FT.SEARCH late @g:{x} NOCONTENT; EXEC";
    assert_eq!(keys(&run(&mut client, lines).items()[3]), ["d:stays"]);
    let take = "local\tr=redis.call('ft.search','i','@g:{x}','nocontent')redis.call('del',r[2])return\tr[2]";
    assert_eq!(run(&mut client, &format!("EVAL {take} 0")).text(), "d:new");
    assert_eq!(found(&mut client, "i", "@g:{x}"), ["d:stays"]);
}

#[test]
fn a_key_that_is_being_renamed_is_found_under_one_name_with_its_value() {
    const KEYS: usize = 200;
    let (node, mut client) = start();
    (0..KEYS).for_each(|n| drop(run(&mut client, &format!("HSET d:0:{n} g x n {n}"))));
    let mut writer = node.client();
    let writing = std::thread::spawn(move || {
        for round in 0..100 {
            let mut requests = Vec::new();
            for n in 0..KEYS {
                request(
                    &["RENAME".into(), format!("d:{round}:{n}"), format!("d:{}:{n}", round + 1)],
                    &mut requests,
                );
            }
            writer.pipeline(&requests, KEYS).expect("the node runs");
        }
    });
    let mut is_last = false;
    while !std::mem::replace(&mut is_last, writing.is_finished()) {
        let reply = run(&mut client, "FT.SEARCH i @g:{x} SORTBY n LIMIT 0 999");
        let numbers = reply.items()[1..].chunks(2).map(|hit| hit[1].field("n").map(|n| n.text()));
        assert!(numbers.eq((0..KEYS).map(|n| Some(n.to_string()))), "{reply}");
    }
    writing.join().expect("no panic");
}

#[test]
fn what_has_expired_is_not_found() {
    let (_node, mut client) = start();
    run(&mut client, "HSET d:key g x; HSET d:field g x n 1; HSET d:later g x; EXPIRE d:later 1000");
    run(&mut client, "PEXPIRE d:key 20; HPEXPIRE d:field 20 FIELDS 1 g");
    wait::until_true("the expiry", LIMIT, || say(&mut client, "HEXISTS d:field g").integer() == 0);
    assert_eq!(found(&mut client, "i", "@g:{x}"), ["d:later"]);
    assert_eq!(found(&mut client, "i", "@n:[1\t1]"), ["d:field"]);
}

#[test]
fn an_index_belongs_to_its_database() {
    let (_node, mut client) = start();
    run(&mut client, "HSET d:zero g x; SELECT 1; HSET d:one g x");
    assert_eq!(say(&mut client, "FT.SEARCH i *").to_string(), "-i: no such index");
    run(&mut client, CREATE);
    assert_eq!(found(&mut client, "i", "*"), ["d:one"]);
    run(&mut client, "SWAPDB 0 1");
    assert_eq!(found(&mut client, "i", "*"), ["d:zero"]);
    run(&mut client, "FLUSHDB");
    assert_eq!(say(&mut client, "FT._LIST").items(), []);
    run(&mut client, "SELECT 0");
    assert_eq!(found(&mut client, "i", "*"), ["d:one"]);
}

#[test]
fn indexes_count_for_maxmemory_and_evicted_keys_leave_them() {
    let (node, mut client) = start();
    write_texts_under_maxmemory(&mut client);
    expect_eviction(&node, &mut client);
    run(&mut client, "FT.DROPINDEX i");
    assert_eq!(metric(&node, "ringfort_index_bytes"), 0.0);
}

#[test]
fn an_index_that_grows_after_the_last_write_evicts_keys() {
    let node = Standalone::start(&["fsync=no"]);
    let mut client = node.client();
    write_texts_under_maxmemory(&mut client);
    assert_eq!(say(&mut client, "DBSIZE").integer(), 2000);
    run(&mut client, CREATE);
    expect_eviction(&node, &mut client);
}

/// The keys alone fit several times, but not with their index.
fn write_texts_under_maxmemory(client: &mut Client) {
    run(client, &format!("CONFIG SET maxmemory {MAXMEMORY} maxmemory-policy allkeys-random"));
    for key in 0..2000 {
        let words: Vec<String> = (0..40).map(|word| format!("w{key}x{word}")).collect();
        run(client, &format!("HSET d:{key} t {}", words.join("\t")));
    }
}

fn expect_eviction(node: &Standalone, client: &mut Client) {
    let mut seen = None;
    wait::until_true("eviction", LIMIT, || {
        let all = found(client, "i", "*").len() as i64;
        let used = metric(node, "ringfort_memory_used_bytes");
        if seen.replace((all, used)) != Some((all, used)) {
            println!("{all} keys and their index take {used} bytes");
        }
        used <= MAXMEMORY && (1..1500).contains(&all) && all == say(client, "DBSIZE").integer()
    });
    assert!(metric(node, "ringfort_index_bytes") > 1e6);
}

#[test]
fn a_user_reaches_only_indexes_whose_keys_are_all_its_own() {
    let (_node, mut client) = start();
    run(
        &mut client,
        "FT.CREATE mine PREFIX 1 m: SCHEMA g TAG; FT.ALIASADD alias i; HSET d:secret g x; HSET m:a g x",
    );
    run(&mut client, "ACL SETUSER reader on >pw ~m:* +@read; ACL SETUSER owner on >pw ~m:* +@all");
    let cursor = run(&mut client, "HSET d:too g x; FT.AGGREGATE i * LOAD * WITHCURSOR COUNT 1")
        .items()[1]
        .integer();
    for user in ["reader", "owner"] {
        run(&mut client, &format!("AUTH {user} pw"));
        assert_eq!(
            say(&mut client, &format!("FT.CURSOR READ mine {cursor}")).to_string(),
            "-Cursor not found"
        );
        assert_eq!(found(&mut client, "mine", "*"), ["m:a"]);
        for line in [
            "FT.SEARCH i *",
            "FT.SEARCH alias *",
            "FT.AGGREGATE i * LOAD *",
            "FT.INFO i",
            "FT.CREATE all SCHEMA g TAG",
            "FT.ALTER i SCHEMA ADD x TAG",
            "FT.DROPINDEX i DD",
        ] {
            let reply = say(&mut client, line).to_string();
            assert!(reply.starts_with("-NOPERM"), "{user}, {line}: {reply}");
        }
    }
    assert!(
        say(&mut client, "FT.ALIASADD i mine").is_error(),
        "it would get the name after a drop"
    );
    let script = say(&mut client, "EVAL return(redis.call('ft.search','i','*')) 0");
    let transaction = run(&mut client, "MULTI; FT.SEARCH i *; EXEC");
    assert!(script.is_error() && transaction.items()[0].is_error(), "{script}, {transaction}");
}

#[test]
fn dropping_an_index_deletes_no_key_that_it_does_not_have() {
    let (_node, mut client) = start();
    run(&mut client, "HSET d:old n 1; HSET d:wrong n text; SET d:string 1; HSET other n 1");
    run(&mut client, "FT.CREATE new PREFIX 1 d: SKIPINITIALSCAN SCHEMA n NUMERIC");
    assert!(say(&mut client, "FT.DROPINDEX new DD").is_error());
    assert_eq!(run(&mut client, "DBSIZE").integer(), 4);
    run(&mut client, "FT.DROPINDEX i DD");
    assert_eq!(run(&mut client, "EXISTS d:old").integer(), 0);
    assert_eq!(run(&mut client, "DBSIZE").integer(), 3);
}

#[test]
fn a_cursor_shows_the_rows_of_one_moment() {
    let (_node, mut client) = start();
    (0..25).for_each(|n| drop(run(&mut client, &format!("HSET d:{n} n {n}"))));
    let mut page =
        run(&mut client, "FT.AGGREGATE i * LOAD 1 @n SORTBY 1 @n MAX 99 WITHCURSOR COUNT 10");
    run(&mut client, "DEL d:20; HSET d:99 n 99");
    let mut numbers = Vec::new();
    loop {
        numbers.extend(page.items()[0].items()[1..].iter().map(|row| row.items()[1].text()));
        match page.items()[1].integer() {
            0 => break,
            id => page = run(&mut client, &format!("FT.CURSOR READ i {id}")),
        }
    }
    assert_eq!(numbers, (0..25).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn after_a_kill_the_graph_comes_from_disk() {
    const VECTORS: usize = 2000;
    let (mut node, mut client) = start();
    run(
        &mut client,
        "FT.CREATE v PREFIX 1 v: SCHEMA v VECTOR HNSW 6 TYPE UINT8 DIM 8 DISTANCE_METRIC L2",
    );
    let (mut random, mut requests) = (Random::new(1), Vec::new());
    let vectors: Vec<[u8; 8]> = (0..VECTORS).map(|_| random.bits().to_le_bytes()).collect();
    for (n, vector) in vectors.iter().enumerate() {
        request(&[b"HSET", format!("v:{n}").as_bytes(), b"v", vector], &mut requests);
    }
    client.pipeline(&requests, VECTORS).expect("the node runs");
    let has_file = || {
        std::fs::read_dir(node.data_dir().join("graphs")).is_ok_and(|mut it| it.next().is_some())
    };
    wait::until_true("the graph's file", LIMIT, has_file);
    run(&mut client, "SAVE");
    node.process.kill();
    node.start_again();
    node.wait_until_ready();
    let query = super::words(
        "FT.SEARCH v *=>[KNN\t1\t@v\t$v\tEF_RUNTIME\t99] NOCONTENT DIALECT 2 PARAMS 2 v",
    );
    let query: Vec<&[u8]> = query.iter().map(String::as_bytes).chain([&vectors[7][..]]).collect();
    assert_eq!(keys(&node.client().call(&query)), ["v:7"]);
    wait::until_true("the graph", LIMIT, || {
        node.process.log().contains("vectors have their links from")
    });
    let page = http::get(node.port, "/keys.json").expect("the node runs");
    assert!(page.contains(&format!(r#""documents":{VECTORS}"#)), "{page}");
}
