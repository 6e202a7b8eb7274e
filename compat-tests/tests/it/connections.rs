//! Many connections and long pipelines: the server's memory per client, and the order of replies.

use std::time::{Duration, Instant};

use compat_tests::client::Client;
use compat_tests::resp::{self, Value};
use compat_tests::standalone::Standalone;
use compat_tests::timing;

/// Fewer than the default limit of open files.
const CLIENTS: usize = 500;
/// For the socket, the session and a small write buffer. A read buffer would take 64 KiB.
const CLIENT_BYTES_MAX: u64 = 32 << 10;

#[test]
fn idle_clients_do_not_keep_a_read_buffer() {
    let server = Standalone::start(&[]);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| server.client()).collect();
    let before = server.process.resident_bytes();
    for round in 0..5 {
        for (number, client) in clients.iter_mut().enumerate() {
            let mut request = Vec::new();
            resp::request(&["SET", &format!("key:{number}"), &round.to_string()], &mut request);
            client.send(&request).expect("the server reads");
        }
        for client in &mut clients {
            assert_eq!(
                client.reply().expect("every write is answered"),
                Value::Status("OK".into())
            );
        }
    }
    let each = server.process.resident_bytes().saturating_sub(before) / CLIENTS as u64;
    println!("{CLIENTS} clients that wrote hold {each} bytes each");
    assert!(each < CLIENT_BYTES_MAX, "{each} bytes for each client");
}

/// Ten times as much as fits into the sockets' buffers.
const PIPELINE_BYTES: usize = 30 << 20;

#[test]
fn a_client_may_send_a_whole_pipeline_before_it_reads() {
    let server = Standalone::start(&["fsync=no"]);
    let mut client = server.client();
    let value = vec![b'v'; 10_000];
    let mut requests = Vec::new();
    let pairs = PIPELINE_BYTES / value.len();
    for number in 0..pairs {
        let key = format!("key:{}", number % 100);
        resp::request(&[b"SET", key.as_bytes(), &value], &mut requests);
        resp::request(&["GET", &key], &mut requests);
    }
    client.send(&requests).expect("the server reads on");
    for _ in 0..pairs {
        assert_eq!(client.reply().unwrap(), Value::Status("OK".into()));
        assert_eq!(client.reply().unwrap(), Value::Bulk(value.clone()));
    }
    // The commands after a blocking command are executed when it ends.
    let mut requests = Vec::new();
    resp::request(&["BLPOP", "list", "0"], &mut requests);
    resp::request(&["ECHO", "behind it"], &mut requests);
    client.send(&requests).unwrap();
    server.client().call(&["RPUSH", "list", "element"]);
    assert!(matches!(client.reply().unwrap(), Value::Array(_)));
    assert_eq!(client.reply().unwrap(), Value::Bulk(b"behind it".to_vec()));
}

#[test]
#[ignore = "cargo xtask test: alone"]
fn a_reply_is_not_delayed_by_a_wait_command_after_it() {
    let server = Standalone::start(&[]);
    let mut client = server.client();
    let mut requests = Vec::new();
    resp::request(&["SET", "key", "value"], &mut requests);
    resp::request(&["WAIT", "1", "2000"], &mut requests);
    let start = Instant::now();
    client.send(&requests).unwrap();
    assert_eq!(client.reply().unwrap(), Value::Status("OK".into()));
    let took = start.elapsed();
    assert_eq!(client.reply().unwrap(), Value::Integer(0));
    timing::expect(took < Duration::from_secs(2), &format!("the reply came after {took:?}"));
}

#[test]
fn a_client_that_ends_monitoring_gets_no_line_about_it() {
    let node = Standalone::start(&["fsync=no"]);
    let mut other = node.client();
    assert_eq!(other.call(&["MONITOR"]).text(), "OK");
    for (command, reply) in [("RESET", "+RESET"), ("QUIT", "+OK")] {
        let mut client = node.client();
        assert_eq!(client.call(&["MONITOR"]).text(), "OK");
        assert_eq!(client.call(&[command]).to_string(), reply);
        let line = other.reply().expect("other monitors see the command").to_string();
        assert!(line.ends_with(&format!("\"{command}\"")), "{line}");
    }
}
