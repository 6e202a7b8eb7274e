//! Invalid input gets the same answer as from Redis, and the connection is closed or kept open as there.
//! Nothing is executed, and declared lengths allocate no memory. Tested before and after AUTH, in RESP2 and
//! RESP3, on the client port and on the HTTP port.

use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::redis::Redis;
use compat_tests::standalone::Standalone;
use compat_tests::wait;

use super::Servers;
use super::differences::Differences;

/// Marks the end of a case whose connection stays open.
const END: &[u8] = b"*2\r\n$5\r\nHELLO\r\n$4\r\nlast\r\n";
const END_REPLY: &[u8] = b"-ERR Protocol version is not an integer or out of range\r\n";

/// Longer than any of these replies takes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest inline command and the longest count or length that the servers read.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Number of clients that declare half a gigabyte, for each of the two ways to do so.
const GREEDY_CLIENTS: usize = 20;
/// For connection buffers and the allocator's overhead; far less than the declared lengths.
const MEMORY_GROWTH_MAX: u64 = 64 << 20;

/// The state of the connection after the case.
#[derive(Clone, Copy, PartialEq)]
enum Connection {
    Open,
    Closed,
}
use Connection::{Closed, Open};

const CASES: &[(&str, &[u8], Connection)] = &[
    ("an inline command", b"PING\r\n", Open),
    ("inline, ended by LF alone", b"PING\n", Open),
    ("an empty inline line", b"\r\n\r\nPING\r\n", Open),
    ("inline with quotes", b"ECHO \"a\\x41\\n'\"\r\n", Open),
    ("inline with single quotes", b"ECHO 'it\\'s'\r\n", Open),
    ("an unbalanced quote", b"ECHO \"abc\r\n", Closed),
    ("a quote that ends inside a word", b"ECHO \"a\"b\r\n", Closed),
    ("an empty array", b"*0\r\n", Open),
    (
        "a transaction without replies",
        b"CLIENT REPLY OFF\r\nMULTI\r\nGET a\r\nPING\r\nEXEC\r\nCLIENT REPLY ON\r\n",
        Open,
    ),
    (
        "one that needs no data, without replies",
        b"CLIENT REPLY OFF\r\nMULTI\r\nPING\r\nEXEC\r\nCLIENT REPLY ON\r\n",
        Open,
    ),
    ("a null array", b"*-1\r\n", Open),
    ("a very negative array", b"*-100\r\n", Open),
    ("a count that is no number", b"*abc\r\n", Closed),
    ("a count with a sign", b"*+1\r\n$4\r\nPING\r\n", Closed),
    ("a count with a space", b"* 1\r\n", Closed),
    ("no count", b"*\r\n", Closed),
    ("a count past the limit", b"*2147483648\r\n", Closed),
    ("a count past 32 bits", b"*4294967297\r\n", Closed),
    ("a count past 64 bits", b"*99999999999999999999\r\n", Closed),
    ("an argument that is no bulk", b"*1\r\n+PING\r\n", Closed),
    ("an argument of unprintable type", b"*1\r\n\x01PING\r\n", Closed),
    ("a nested array", b"*1\r\n*1\r\n$4\r\nPING\r\n", Closed),
    ("a null bulk", b"*1\r\n$-1\r\n", Closed),
    ("a negative bulk", b"*1\r\n$-5\r\n", Closed),
    ("a length that is no number", b"*1\r\n$x\r\n", Closed),
    ("no length", b"*1\r\n$\r\n", Closed),
    ("a length past proto-max-bulk-len", b"*1\r\n$536870913\r\n", Closed),
    ("a length past 64 bits", b"*1\r\n$99999999999999999999\r\n", Closed),
    ("an empty command name", b"*1\r\n$0\r\n\r\n", Open),
    ("an unknown command", b"*2\r\n$4\r\nNOPE\r\n$1\r\nx\r\n", Open),
    ("an unknown command with CR and LF", b"*2\r\n$6\r\nNO\r\nPE\r\n$4\r\na\r\nb\r\n", Open),
    ("an unknown subcommand with CR and LF", b"*2\r\n$6\r\nCLIENT\r\n$4\r\na\r\nb\r\n", Open),
    ("POST, as a browser sends it", b"POST / HTTP/1.1\r\nHost: x\r\n\r\n", Closed),
    ("Host:, as a browser sends it", b"Host: localhost\r\n\r\n", Closed),
    ("post in lower case", b"post x\r\n", Closed),
    ("GET as in HTTP", b"GET /\r\n", Open),
    ("QUIT", b"*1\r\n$4\r\nQUIT\r\n*1\r\n$4\r\nPING\r\n", Closed),
    ("too few arguments", b"*1\r\n$3\r\nGET\r\n", Open),
    ("a bad command between good ones", b"PING\r\nNOPE\r\nPING\r\n", Open),
    ("good commands before a protocol error", b"PING\r\nPING\r\n*1\r\n!x\r\nPING\r\n", Closed),
    ("RESP3 types as arguments", b"*1\r\n%1\r\n", Closed),
    ("HELLO 4", b"HELLO 4\r\n", Open),
    ("HELLO with AUTH and no name", b"HELLO 3 AUTH a\r\n", Open),
];

/// Cases before AUTH, when Redis accepts at most ten arguments of at most 16,384 bytes.
const BEFORE_AUTH: &[(&str, &[u8], Connection)] = &[
    ("ten arguments", b"*10\r\n$3\r\nDEL\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n1\r\n", Open),
    ("eleven arguments", b"*11\r\n$3\r\nDEL\r\n", Closed),
    ("a long bulk", b"*2\r\n$4\r\nECHO\r\n$16385\r\n", Closed),
    ("GET", b"GET x\r\n", Open),
    ("an unknown command", b"NOPE\r\n", Open),
    ("a wrong password", b"AUTH wrong\r\n", Open),
    ("a wrong user", b"AUTH nobody pass\r\n", Open),
    ("AUTH of three", b"AUTH a b c\r\n", Open),
    ("HELLO", b"HELLO 3\r\n", Open),
    ("a wrong HELLO", b"HELLO 3 AUTH default wrong\r\n", Open),
    ("MULTI", b"MULTI\r\n", Open),
    ("PING", b"PING\r\n", Open),
    ("QUIT", b"QUIT\r\n", Closed),
    ("the right password", b"AUTH pass\r\nGET x\r\n", Open),
    ("an empty password", b"AUTH \"\"\r\n", Open),
    ("a password of bytes", b"*2\r\n$4\r\nAUTH\r\n$4\r\n\x00\r\n\xff\r\n", Open),
    ("a user's name with CR and LF", b"*3\r\n$4\r\nAUTH\r\n$4\r\na\r\nb\r\n$1\r\nx\r\n", Open),
    ("HELLO with nobody's name", b"HELLO 3 AUTH nobody x\r\n", Open),
    ("HELLO with half of AUTH", b"HELLO 3 AUTH default\r\n", Open),
    ("HELLO with a name alone", b"HELLO 2 SETNAME me\r\n", Open),
    ("ACL SETUSER and AUTH before logging in", b"ACL SETUSER me on nopass +@all ~*\r\nAUTH me x\r\n", Open),
    ("a password set by a stranger", b"CONFIG SET requirepass \"\"\r\nPING\r\n", Open),
    ("who a stranger is", b"ACL WHOAMI\r\n", Open),
    ("EXEC", b"EXEC\r\n", Open),
    ("a transaction", b"MULTI\r\nSET x 1\r\nEXEC\r\n", Open),
    ("a script", b"EVAL \"return redis.call('set', 'x', 1)\" 0\r\n", Open),
    ("SUBSCRIBE", b"SUBSCRIBE c\r\nPUBLISH c x\r\n", Open),
    ("RESET", b"RESET\r\nGET x\r\n", Open),
    ("POST", b"POST / HTTP/1.1\r\nHost: x\r\n\r\n", Closed),
];

/// Input for the HTTP port, and the expected status.
const HTTP: &[(&str, &[u8], u16)] = &[
    ("a page that is not there", b"GET /config HTTP/1.1\r\n\r\n", 404),
    ("a way out of a folder", b"GET /../../etc/passwd HTTP/1.1\r\n\r\n", 404),
    ("an encoded one", b"GET /%2e%2e/users HTTP/1.1\r\n\r\n", 404),
    ("POST", b"POST /metrics HTTP/1.1\r\nContent-Length: 5\r\n\r\nSET x", 405),
    ("DELETE", b"DELETE / HTTP/1.1\r\n\r\n", 405),
    ("no version", b"GET /metrics\r\n\r\n", 400),
    ("HTTP/2", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400),
    ("an absolute address", b"GET http://x/metrics HTTP/1.1\r\n\r\n", 400),
    ("an inline command", b"SET x 1\r\n\r\n", 400),
    ("a command", b"*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$1\r\n1\r\n\r\n", 400),
    ("a command in a header", b"GET /healthz HTTP/1.1\r\nSET x 1\r\n\r\n", 200),
    ("bytes", b"\x16\x03\x01\x02\x00\x01\xfc\x03\x03\r\n\r\n", 400),
    ("an empty line", b"\r\n\r\n", 400),
];

/// Commands that would affect files, code, processes or other machines, and the error that even a user
/// with all permissions gets.
const DANGEROUS: &[(&str, &str)] = &[
    ("CONFIG SET dir /tmp", "can't set protected config"),
    ("CONFIG SET dbfilename x", "can't set protected config"),
    ("CONFIG SET aclfile /etc/passwd", "can't set immutable config"),
    ("CONFIG SET enable-debug-command yes", "can't set immutable config"),
    ("DEBUG SEGFAULT", "DEBUG command not allowed"),
    ("DEBUG SLEEP 100", "DEBUG command not allowed"),
    ("MODULE LOAD /tmp/x.so", "no foreign code runs in the server"),
    ("MODULE LOADEX /tmp/x.so", "no foreign code runs in the server"),
    ("MODULE UNLOAD x", "no foreign code runs in the server"),
    ("REPLICAOF 127.0.0.1 1", "the topology says who replicates whom"),
    ("SLAVEOF 127.0.0.1 1", "the topology says who replicates whom"),
    ("MIGRATE 127.0.0.1 1 k 0 10", "slots move between shards"),
    ("RESTORE-ASKING k 0 x", "slots move between shards"),
    ("FAILOVER", "use `ringfort admin transfer-leader`"),
    ("SHUTDOWN NOSAVE", "stop the process with SIGTERM"),
    ("SCRIPT DEBUG YES", "try the script with redis-server"),
];

/// Ways to log in, for the cases with authenticated clients.
const LOGINS: [&[&str]; 4] =
    [&[], &["HELLO", "3"], &["AUTH", "pass"], &["HELLO", "3", "AUTH", "default", "pass"]];

#[test]
#[ignore = "cargo xtask test: redis"]
fn invalid_input_is_answered_as_by_redis() {
    let open = Servers::start();
    let closed = Servers {
        ours: Standalone::start(&["fsync=no", "requirepass=pass"]),
        redis: Redis::start_newer(&["--requirepass", "pass"]),
    };
    let mut wrong = Vec::new();
    for login in LOGINS {
        let servers = if login.contains(&"pass") { &closed } else { &open };
        let before = state(&servers.ours);
        let found = differing(CASES, login, [servers.ours.port, servers.redis.port]);
        wrong.extend(found.into_iter().map(|found| format!("after {login:?}: {found}")));
        assert_eq!(state(&servers.ours), before, "bad input was executed after {login:?}");
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn unauthenticated_clients_have_the_limits_of_redis() {
    let ours = Standalone::start(&["fsync=no", "requirepass=pass"]);
    let redis = Redis::start_newer(&["--requirepass", "pass"]);
    let before = state(&ours);
    let wrong = differing(BEFORE_AUTH, &[], [ours.port, redis.port]);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(state(&ours), before, "input of an unauthenticated client was executed");
}

#[test]
fn commands_that_affect_the_host_are_refused() {
    let ours = Standalone::start(&["fsync=no", "requirepass=pass"]);
    let before = state(&ours);
    for protocol in ["2", "3"] {
        for (line, reason) in DANGEROUS {
            let args: Vec<&str> = line.split(' ').collect();
            let mut client = ours.client();
            let before_auth = client.call(&args).to_string();
            assert!(before_auth.starts_with("-NOAUTH "), "{line}: {before_auth}");
            client.call(&["HELLO", protocol, "AUTH", "default", "pass"]);
            let answer = client.call(&args).to_string();
            assert!(answer.starts_with("-ERR ") && answer.contains(reason), "{line}: {answer}");
        }
    }
    assert_eq!(state(&ours), before);
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn oversized_input_closes_the_connection_as_by_redis() {
    let servers = Servers {
        ours: Standalone::start(&["fsync=no", "client-query-buffer-limit=1mb"]),
        redis: Redis::start_newer(&["--client-query-buffer-limit", "1mb"]),
    };
    let longer = |begin: &[u8], bytes: usize| [begin, &vec![b'1'; bytes]].concat();
    let cases = [
        ("an endless inline line", longer(b"PING ", LINE_BYTES_MAX)),
        ("an endless count", longer(b"*", LINE_BYTES_MAX)),
        ("more than the query buffer", longer(b"*2\r\n$4\r\nECHO\r\n$9000000\r\n", 2 << 20)),
    ];
    let cases = cases.each_ref().map(|(name, bytes)| (*name, &bytes[..], Closed));
    for login in &LOGINS[..2] {
        let before = state(&servers.ours);
        let wrong = differing(&cases, login, [servers.ours.port, servers.redis.port]);
        assert!(wrong.is_empty(), "after {login:?}: {wrong:.500?}");
        // Redis 8.8 does not limit this line, and waits for its end.
        let endless_length = longer(b"*1\r\n$", LINE_BYTES_MAX);
        let reply = reply_to(servers.ours.port, login, &endless_length, Closed);
        assert_eq!(reply, r"-ERR Protocol error: too big bulk count string\r\n");
        assert_eq!(state(&servers.ours), before);
    }
}

#[test]
#[ignore = "cargo xtask test: redis"]
fn a_client_above_maxclients_gets_the_error_of_redis() {
    let ours = Standalone::start(&["fsync=no", "maxclients=1"]);
    let redis = Redis::start_newer(&["--maxclients", "1"]);
    let ports = [ours.port, redis.port];
    let _only = ports.map(|port| {
        // The connection that checked whether the server is up may still count.
        wait::until("a free connection", REPLY_TIMEOUT, || {
            let mut client = Client::connect(port).ok()?;
            client.try_call(&["PING"]).ok().filter(|reply| !reply.is_error()).map(|_| client)
        })
    });
    let [ours, redis] = ports.map(|port| reply_to(port, &[], b"", Closed));
    assert_eq!(ours, redis);
    assert!(ours.contains("max number of clients"), "{ours}");
}

#[test]
fn the_http_port_executes_no_commands() {
    for settings in [&["fsync=no"][..], &["fsync=no", "requirepass=pass"]] {
        let ours = Standalone::start(settings);
        let before = state(&ours);
        for (name, bytes, expected) in HTTP {
            let mut client =
                Client::connect_within(ours.port + 20_000, REPLY_TIMEOUT).expect("the server runs");
            client.send(bytes).expect("a few bytes");
            let answer = client.read_to_close().unwrap_or_default();
            let answer = String::from_utf8_lossy(&answer);
            let status = answer.split(' ').nth(1).and_then(|word| word.parse().ok());
            assert_eq!(status, Some(*expected), "{name}: {answer}");
        }
        assert_eq!(state(&ours), before, "the HTTP port executed a command");
    }
}

/// State that invalid input must not change: keys, users, settings.
fn state(server: &Standalone) -> Vec<String> {
    let mut client = server.client();
    // An error if the server has no password; that does not matter.
    client.call(&["AUTH", "pass"]);
    let asked: [&[&str]; 3] = [&["DBSIZE"], &["ACL", "LIST"], &["CONFIG", "GET", "*"]];
    asked.iter().map(|words| client.call(words).to_string()).collect()
}

fn differing(cases: &[(&str, &[u8], Connection)], login: &[&str], ports: [u16; 2]) -> Vec<String> {
    let differences = Differences::read();
    let mut wrong = Vec::new();
    for (name, bytes, connection) in cases {
        let [ours, redis] = ports.map(|port| reply_to(port, login, bytes, *connection));
        if ours.starts_with("no reply") || !differences.is_equal_or_listed(name, &ours, &redis) {
            wrong.push(format!("{name}: {}\nours:  {ours}\nredis: {redis}", bytes.escape_ascii()));
        }
    }
    wrong
}

/// The server's bytes until it closes the connection, or until its reply to [`END`], which no case sends.
fn reply_to(port: u16, login: &[&str], bytes: &[u8], connection: Connection) -> String {
    let mut client = Client::connect_within(port, REPLY_TIMEOUT).expect("the server runs");
    if !login.is_empty() {
        let answer = client.call(login);
        assert!(!answer.is_error(), "{login:?}: {answer}");
    }
    // The server may close the connection before it has read everything. Its reply can still be read.
    let _ = client.send(bytes);
    let read = match connection {
        Closed => client.read_to_close(),
        // The reply is the same before and after AUTH.
        Open => client.send(END).and_then(|()| client.read_until(END_REPLY)),
    };
    match read {
        Ok(bytes) => bytes.escape_ascii().to_string(),
        Err(error) => format!("no reply: {error}"),
    }
}

#[test]
fn declared_lengths_allocate_no_memory() {
    let ours = Standalone::start(&["fsync=no"]);
    let before = ours.process.resident_bytes();
    let mut held = Vec::new();
    for _ in 0..GREEDY_CLIENTS {
        for claim in [&b"*1048576\r\n"[..], b"*2\r\n$4\r\nECHO\r\n$536870912\r\nx"] {
            let mut client = ours.client();
            client.send(claim).expect("the server reads");
            held.push(client);
        }
    }
    // The server has read the declared lengths by the time that it answers this client: they came first.
    let mut client = ours.client();
    wait::until_true("all clients to be connected", Duration::from_secs(10), || {
        let list = client.call(&["CLIENT", "LIST"]).text();
        list.lines().count() > held.len()
    });
    let grown = ours.process.resident_bytes().saturating_sub(before);
    println!("{} clients declared 512 MiB each: {} KiB more", held.len(), grown / 1024);
    assert!(grown < MEMORY_GROWTH_MAX, "declared lengths allocated {grown} bytes");
}

#[test]
fn a_client_that_does_not_read_is_closed_at_its_limit() {
    let limit = "client-output-buffer-limit=normal 4mb 4mb 1";
    let mut ours = Standalone::start(&["fsync=no", limit]);
    let mut writer = ours.client();
    writer.call(&["SET".as_bytes(), b"big", &vec![b'v'; 1 << 20]]);
    let before = ours.process.resident_bytes();
    let mut slow = ours.client();
    let id = slow.call(&["CLIENT", "ID"]).integer().to_string();
    let gets = b"GET big\r\n".repeat(200);
    slow.send(&gets).expect("the requests fit the socket's buffer");
    wait::until_true("the client that does not read to be closed", Duration::from_secs(30), || {
        ours.process.expect_running();
        let list = writer.call(&["CLIENT", "LIST", "ID", &id]).text();
        let grown = ours.process.resident_bytes().saturating_sub(before);
        assert!(grown < MEMORY_GROWTH_MAX, "{grown} bytes for one client that does not read");
        list.trim().is_empty()
    });
    drop(slow);
    assert_eq!(writer.call(&["PING"]).text(), "PONG");
}
