//! Configuration as Redis has it: its file, its command line, and CONFIG REWRITE.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use compat_tests::client::Client;
use compat_tests::ports;
use compat_tests::process::Process;
use compat_tests::redis::Redis;
use compat_tests::resp::Value;
use compat_tests::standalone::{Standalone, is_ready, program};
use compat_tests::wait;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

const LIMIT: Duration = Duration::from_secs(30);

/// With the marks that Windows' editors leave, and a comment in Latin-1.
const FILE: &[u8] = b"\xef\xbb\xbf# k\xfchl\r\n\
    dir DIR\r\n\
    logfile node.log\r\n\
    pidfile node.pid\r\n\
    unixsocket node.sock\r\n\
    unixsocketperm 700\r\n\
    include more/*.conf\r\n\
    PORT 1\r\n\
    \tmaxmemory 1GB \r\n\
    save 900 1\r\n\
    requirepass \"a b\"\r\n\
    user reader on >c ~* +@read\r\n\
    rename-command FLUSHALL \"\"\r\n\
    rename-command CONFIG settings";

fn start(dir: &Path, port: u16) -> Process {
    let mut command = Command::new(program());
    command.arg(dir.join("redis.conf")).args(["--port", &port.to_string(), "--timeout", "70"]);
    let mut process = Process::start("ringfort", &mut command, dir);
    wait::until_true("ringfort to answer", LIMIT, || {
        process.expect_running();
        is_ready(port)
    });
    process
}

fn logged_in(port: u16) -> Client {
    let mut client = Client::connect(port).expect("a running server accepts connections");
    assert_eq!(client.call(&["AUTH", "a b"]).text(), "OK");
    client
}

#[test]
fn a_node_starts_with_a_redis_conf_and_rewrites_it() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let path = |name: &str| dir.path().join(name);
    let shown = dir.path().display().to_string();
    let at = FILE.windows(3).position(|part| part == b"DIR").expect("it is in the text");
    let file = [&FILE[..at], shown.as_bytes(), &FILE[at + 3..]].concat();
    fs::create_dir(path("more")).unwrap();
    fs::write(path("more/a.conf"), "maxclients 50\n").unwrap();
    fs::write(path("redis.conf"), &file).unwrap();
    let port = ports::free();

    let mut node = start(dir.path(), port);
    let mut client = logged_in(port);
    let mut value =
        |name: &str| client.call(&["SETTINGS", "GET", name]).items()[1].text().to_owned();
    assert_eq!((value("maxmemory"), value("maxclients")), ("1073741824".into(), "50".into()));
    assert_eq!(
        (value("port"), value("timeout"), value("dir")),
        (port.to_string(), "70".into(), shown)
    );
    assert!(client.call(&["CONFIG", "GET", "*"]).to_string().contains("unknown command"));
    assert!(client.call(&["FLUSHALL"]).to_string().contains("unknown command"));
    assert!(client.call(&["EVAL", "return redis.call('FLUSHALL')", "0"]).is_error());
    assert_eq!(client.call(&["SET", "k", "v"]).text(), "OK");
    assert_eq!(client.call(&["AUTH", "reader", "c"]).text(), "OK");
    assert!(client.call(&["SET", "k", "w"]).is_error());

    let mode = fs::metadata(path("node.sock")).expect("the socket").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    let mut socket = UnixStream::connect(path("node.sock")).expect("a client");
    socket.write_all(b"AUTH \"a b\"\r\nGET k\r\nQUIT\r\n").unwrap();
    let mut replies = String::new();
    socket.read_to_string(&mut replies).unwrap();
    assert_eq!(replies, "+OK\r\n$1\r\nv\r\n+OK\r\n");

    let mut client = logged_in(port);
    assert_eq!(
        client.call(&["SETTINGS", "SET", "maxmemory", "2gb", "maxclients", "60"]).text(),
        "OK"
    );
    assert_eq!(client.call(&["SETTINGS", "REWRITE"]).text(), "OK");
    let new = fs::read(path("redis.conf")).unwrap();
    let new = String::from_utf8_lossy(&new).into_owned();
    let old = String::from_utf8_lossy(&file).replace("maxmemory 1GB ", "maxmemory 2147483648");
    let old = old.replace("\tmax", "max").replace("PORT 1\r", &format!("PORT {port}\r"));
    assert!(new.starts_with(&old), "{new}");
    assert_eq!(
        new[old.len()..],
        *"\r\n# Written by CONFIG REWRITE\r\nmaxclients 60\r\ntimeout 70\r\n"
    );

    let id = fs::read_to_string(path("node.pid")).expect("the pidfile");
    assert_eq!(id.trim(), node.id().to_string());
    assert!(fs::read_to_string(path("node.log")).unwrap().contains("without effect: save."));
    assert!(node.terminate().success());
    assert!(!path("node.pid").exists() && !path("node.sock").exists());
    let _node = start(dir.path(), port);
    assert_eq!(logged_in(port).call(&["GET", "k"]).text(), "v");
}

/// Kills the process of a pidfile, which is not a child of this one.
struct InBackground(Pid);

impl Drop for InBackground {
    fn drop(&mut self) {
        // It may have ended.
        let _ = kill_process(self.0, Signal::KILL);
    }
}

#[test]
fn a_node_runs_in_the_background() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (port, pidfile) = (ports::free().to_string(), dir.path().join("node.pid"));
    let start = |port: &str| {
        let mut command = Command::new(program());
        command.args(["--port", port, "--bind", "127.0.0.1", "-::1", "--daemonize", "yes"]);
        command.arg("--dir").arg(dir.path()).arg("--pidfile").arg(&pidfile);
        command.output().expect("the server's program runs")
    };
    assert!(start(&port).status.success());
    let id = || fs::read_to_string(&pidfile).ok()?.trim().parse().ok().and_then(Pid::from_raw);
    let node = InBackground(wait::until("the pidfile", LIMIT, id));
    let port = port.parse().expect("a port");
    wait::until_true("ringfort to answer", LIMIT, || is_ready(port));
    let second = start(&port.to_string());
    let text = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(!second.status.success() && text.contains("cannot listen on 127.0.0.1"), "{text}");
    kill_process(node.0, Signal::TERM).expect("it runs");
    wait::until_true("the node to stop", LIMIT, || test_kill_process(node.0).is_err());
}

#[test]
fn a_wrong_line_on_standard_input_is_named_without_its_secret() {
    let mut command = Command::new(program());
    let command = command.args(["-", "--port", "1"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut node = command.spawn().expect("the server's program runs");
    node.stdin.take().expect("a pipe").write_all(b"timeout 5\nrequirepas secret\n").unwrap();
    let output = node.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&output.stderr);
    let wanted = "ringfort: standard input, line 2: 'requirepas ...': Bad directive or wrong number of arguments: \
                  did you mean 'requirepass'?\n";
    assert_eq!((output.status.success(), &*text), (false, wanted));
}

#[test]
fn settings_are_taken_as_people_type_them() {
    let node = Standalone::start(&["maxmemory=1Gi", "single-redis=true"]);
    let mut client = node.client();
    let get = |client: &mut Client, name| client.call(&["CONFIG", "GET", name]).items()[1].text();
    assert_eq!(get(&mut client, "single-redis"), "yes");
    assert_eq!(get(&mut client, "maxmemory"), "1073741824");
    for (name, typed, meant) in [
        ("maxmemory", "2GiB", "2147483648"),
        ("maxmemory", "1.5gb", "1610612736"),
        ("tls-auth-clients", "false", "no"),
        ("timeout", " 30", "30"),
        ("latency-tracking-info-percentiles", "50, 99", "50 99"),
    ] {
        assert_eq!(client.call(&["CONFIG", "SET", name, typed]).text(), "OK");
        assert_eq!(get(&mut client, name), meant);
    }
}

#[test]
fn a_flag_that_can_be_misread_is_refused_with_an_example() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    for (words, wanted) in [
        // The list is accepted.
        (&["start", "--join", "a, b", "--set", "maxmemory=1,5gb"][..], "such as 1500mb, 1.5gb"),
        (&["serve", "--set", "maxmemory=1.500gb"], "such as 1500mb, 1.5gb"),
        (&["start", "--join", "a b"], "such as a,b,"),
        (&["start", "--join", "a:60000"], "at most"),
    ] {
        let output = Command::new(program()).args(words).current_dir(dir.path()).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(wanted), "{words:?}: {text}");
    }
}

/// The file has every setting of the server, and a rule about each of its commands and categories.
#[test]
#[ignore = "cargo xtask test: redis"]
fn the_files_of_redis_and_valkey_start_a_node() {
    for redis in [Redis::start_newer(&[]), Redis::start_valkey(&[])] {
        let mut source = Client::connect(redis.port).expect("it runs");
        let mut texts = |command: &[&str]| -> Vec<String> {
            source.call(command).items().iter().map(Value::text).collect()
        };
        let mut file = String::new();
        for pair in texts(&["CONFIG", "GET", "*"]).chunks(2) {
            let is_of_machine = ["bind", "pidfile", "logfile"].contains(&pair[0].as_str());
            if !is_of_machine && !pair[1].is_empty() {
                file += &format!("{} \"{}\"\n", pair[0], pair[1]);
            }
        }
        file += &format!("{}\n", texts(&["ACL", "LIST"]).join("\n"));
        file += &format!("user commands -{}\n", texts(&["COMMAND", "LIST"]).join(" -"));
        file += &format!("user categories +@{}\n", texts(&["ACL", "CAT"]).join(" +@"));
        let dir = tempfile::tempdir().unwrap();
        file += &format!("bind 127.0.0.1\nlogfile node.log\ndir {}\n", dir.path().display());
        fs::write(dir.path().join("redis.conf"), file).unwrap();
        fs::write(dir.path().join("dump.rdb"), "").unwrap();
        let _node = start(dir.path(), ports::free());
        let log = fs::read_to_string(dir.path().join("node.log")).unwrap();
        assert!(
            log.contains("dump.rdb is not read at the start: `ringfort admin restore "),
            "{log}"
        );
    }
}
