//! The buffers of clients: what is shown of them, and who is closed.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::standalone::Standalone;
use compat_tests::{http, resp, wait};

use super::{MB, info, waiters};

const LIMIT: Duration = Duration::from_secs(60);

/// A field of CLIENT LIST; `None`: the client is closed.
fn field(observer: &mut Client, id: i64, name: &str) -> Option<usize> {
    let line = observer.call(&["CLIENT", "LIST", "ID", &id.to_string()]).text();
    line.split_whitespace().find_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

/// A client that has asked for the key `large` and does not read, with its id.
fn slow_reader(node: &Standalone, no_evict: &str) -> (Client, i64) {
    let mut client = node.client();
    client.call(&["CLIENT", "NO-EVICT", no_evict]);
    let id = client.call(&["CLIENT", "ID"]).integer();
    client.send(b"GET large\r\n").expect("it is open");
    (client, id)
}

#[test]
fn the_buffers_of_clients_are_shown_until_they_have_left() {
    let node = Standalone::start(&[]);
    let (mut observer, mut queuing) = (node.client(), node.client());
    observer.call(&["SET", "large", &"x".repeat(40 * MB)]);
    let (reader, reader_id) = slow_reader(&node, "off");
    let queuing_id = queuing.call(&["CLIENT", "ID"]).integer();
    queuing.call(&["MULTI"]);
    queuing.call(&["SET", "k", &"x".repeat(2 * MB)]);
    let mut half = Vec::new();
    resp::request(&["SET", "k", &"x".repeat(2 * MB)], &mut half);
    queuing.send(&half[..MB]).unwrap();
    for (id, name, least) in
        [(reader_id, "omem", 20 * MB), (queuing_id, "multi-mem", 2 * MB), (queuing_id, "qbuf", MB)]
    {
        wait::until_true(name, LIMIT, || field(&mut observer, id, name) >= Some(least));
    }
    assert!(info(&mut observer, "mem_clients_normal") >= 23 * MB);
    let held = || {
        let page = http::get(node.port, "/metrics").unwrap();
        let accounts = page.lines().filter(|line| line.starts_with("ringfort_memory_held_bytes"));
        accounts
            .map(|line| line.rsplit(' ').next().unwrap().parse().unwrap())
            .collect::<Vec<usize>>()
    };
    assert!(held()[0] >= 3 * MB && held()[1] >= 40 * MB, "{:?}", held());
    drop((reader, queuing));
    wait::until_true("empty accounts", LIMIT, || held() == [0; 4]);
}

#[test]
fn maxmemory_clients_closes_the_largest_client_that_may_be_evicted() {
    let node = Standalone::start(&[]);
    let mut observer = node.client();
    observer.call(&["SET", "large", &"x".repeat(40 * MB)]);
    let ((mut protected, _), (_evicted, id)) =
        (slow_reader(&node, "on"), slow_reader(&node, "off"));
    wait::until_true("both to stall", LIMIT, || {
        info(&mut observer, "mem_clients_normal") > 50 * MB
    });
    assert_eq!(observer.call(&["CONFIG", "SET", "maxmemory-clients", "10mb"]).text(), "OK");
    wait::until_true("its eviction", LIMIT, || field(&mut observer, id, "omem").is_none());
    assert_eq!(protected.reply().unwrap().text().len(), 40 * MB);
    assert_eq!(info(&mut observer, "evicted_clients"), 1);
}

#[test]
fn a_client_that_is_evicted_while_it_sends_does_not_wait_for_ever() {
    let node = Standalone::start(&["maxmemory-clients=10mb"]);
    let value = "x".repeat(60 * MB);
    for _ in 0..20 {
        let error = node.client().try_call(&["SET", "k", &value]).expect_err("it is evicted");
        assert!(compat_tests::client::is_closed(&error), "{error}");
    }
}

#[test]
#[ignore = "cargo xtask long"]
fn a_stalled_client_is_closed_only_if_that_helps_others() {
    let node = Standalone::start(&["memory-limit=400mb"]);
    let [mut observer, mut idle, mut stalled, mut waiting] = [(); 4].map(|()| node.client());
    idle.call(&["MULTI"]);
    idle.call(&["SET", "small", &"x".repeat(50_000)]);
    observer.call(&["SET", "large", &"x".repeat(10 * MB)]);
    let (mut reader, _) = slow_reader(&node, "off");
    let mut set = Vec::new();
    resp::request(&["SET", "k", &"x".repeat(60 * MB)], &mut set);
    stalled.send(&set[..59 * MB]).expect("it is open");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while info(&mut waiting, "evicted_clients") == 0 {
                // It gives up long before the other one counts as stalled.
                let _ = node.client().try_call(&["SET", "k", &"x".repeat(30 * MB)]);
            }
        });
        wait::until_true("a client to wait", LIMIT, || waiters(&node) > 0);
    });
    wait::until_true("the large client's eviction", LIMIT, || {
        info(&mut observer, "mem_clients_normal") < 11 * MB
    });
    assert!(matches!(idle.call(&["EXEC"]), resp::Value::Array(_)));
    assert_eq!(reader.reply().unwrap().text().len(), 10 * MB);
}

#[test]
#[ignore = "cargo xtask long"]
fn clients_that_never_read_are_closed_if_their_replies_are_in_the_way() {
    let node = Standalone::start(&["memory-limit=400mb"]);
    let mut observer = node.client();
    let elements = (0..100_000).map(|n| format!("{n:0100}"));
    observer.call(
        &["RPUSH".into(), "list".into()].into_iter().chain(elements).collect::<Vec<String>>(),
    );
    // No two replies are equal.
    let ask = |first: usize| {
        let mut client = node.client();
        client.send(format!("LRANGE list {first} -1\r\n").as_bytes()).expect("it is open");
        client
    };
    let _stalled: Vec<Client> = (1..=30).map(ask).collect();
    wait::until_true("an eviction", LIMIT, || info(&mut observer, "evicted_clients") > 0);
}

#[test]
#[ignore = "cargo xtask test"]
fn smaller_requests_pass_large_uploads_that_have_filled_the_memory() {
    let node = Standalone::start(&["memory-limit=800mb"]);
    let (mut user, mut upload) = (node.client(), Vec::new());
    resp::request(&["SET", "k", &"x".repeat(50 * MB)], &mut upload);
    let uploaders: Vec<TcpStream> =
        (0..200).map(|_| TcpStream::connect(("127.0.0.1", node.port)).unwrap()).collect();
    std::thread::scope(|scope| {
        for mut uploader in &uploaders {
            let start = &upload[..5 * MB];
            scope.spawn(move || uploader.write_all(start).is_ok());
        }
        let passed = scope.spawn(|| {
            wait::until_true("the uploads to wait", LIMIT, || waiters(&node) > 150);
            for size in [100_000, 2 * MB] {
                assert_eq!(user.call(&["SET", "k", &"x".repeat(size)]).text(), "OK");
            }
            assert_eq!(info(&mut user, "evicted_clients"), 0);
        });
        let passed = passed.join();
        uploaders.iter().for_each(|uploader| drop(uploader.shutdown(Shutdown::Both)));
        passed.unwrap();
    });
}

#[test]
fn strangers_cannot_keep_the_memory_that_a_user_needs() {
    let node = Standalone::start(&["memory-limit=200mb", "requirepass=secret"]);
    let (mut user, mut request) = (node.client(), Vec::new());
    user.call(&["AUTH", "secret"]);
    resp::request(&vec!["x".repeat(16_000); 10], &mut request);
    let stall = |_| {
        let mut stranger = node.client();
        stranger.send(&request[..60_000]).unwrap();
        stranger
    };
    let _strangers: Vec<Client> = (0..700).map(stall).collect();
    wait::until_true("an eviction", LIMIT, || info(&mut user, "evicted_clients") > 0);
    assert_eq!(user.call(&["SET", "k", &"x".repeat(MB)]).text(), "OK");
}

#[test]
fn a_client_may_send_a_long_pipeline_before_it_reads() {
    let node = Standalone::start(&["memory-limit=400mb"]);
    let (mut client, mut pipeline, text) = (node.client(), Vec::new(), "x".repeat(50_000));
    (0..1_000).for_each(|_| resp::request(&["ECHO", &text], &mut pipeline));
    client.send(&pipeline).unwrap();
    (0..1_000).for_each(|_| assert!(client.reply().unwrap().text() == text));
}

#[test]
fn a_blocked_client_that_has_left_takes_no_job_whatever_it_has_pipelined() {
    let node = Standalone::start(&[]);
    let (mut producer, mut worker, mut pipeline) = (node.client(), node.client(), Vec::new());
    resp::request(&["BLPOP", "jobs", "0"], &mut pipeline);
    resp::request(&["SET", "result", &"x".repeat(20 * MB)], &mut pipeline);
    worker.send(&pipeline).expect("it is buffered");
    drop(worker);
    wait::until_true("the worker to be gone", LIMIT, || {
        info(&mut producer, "connected_clients") == 1
    });
    producer.call(&["RPUSH", "jobs", "job"]);
    assert_eq!(producer.call(&["LLEN", "jobs"]).integer(), 1);
}
