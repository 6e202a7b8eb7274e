//! A Redis or Valkey of a test.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use redis_source::{Endpoint, discover};
use resp::{ReplyDecoder, Value, encode_request};
use tempfile::TempDir;

/// Longer than any start or failover takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct Server {
    child: Child,
    pub(crate) port: u16,
    words: Vec<String>,
    dir: TempDir,
}

/// Debian's redis-server, and the newer one that `cargo xtask install redis` installs, which sends snapshots
/// on a connection of their own.
pub(crate) fn programs() -> [(PathBuf, &'static [&'static str]); 2] {
    let target = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).parent().unwrap().join("compat-redis");
    let newer = std::env::var_os("COMPAT_REDIS").map_or(target, PathBuf::from);
    let redis = newer.join("redis-server");
    [("redis-server".into(), &[]), (redis, &["--repl-rdb-channel", "yes"])]
}

impl Server {
    /// Starts Debian's redis-server, without persistence.
    pub(crate) fn start(arguments: &[&str]) -> Server {
        Server::start_program(Path::new("redis-server"), arguments)
    }

    pub(crate) fn start_program(program: &Path, arguments: &[&str]) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let port = test_support::ports::reserve();
        let folder = dir.path().display().to_string();
        let own =
            ["--port", &port.to_string(), "--bind", "127.0.0.1", "--dir", &folder, "--save", ""]
                .map(str::to_owned);
        let words = own.into_iter().chain(arguments.iter().map(|word| (*word).to_owned()));
        let words: Vec<String> = [program.display().to_string()].into_iter().chain(words).collect();
        Server::run(words, port, dir)
    }

    /// Starts a Sentinel that watches a master under the name `main`.
    pub(crate) fn start_sentinel(master_port: &str) -> Server {
        let (dir, port) = (tempfile::tempdir().unwrap(), test_support::ports::reserve());
        let config = dir.path().join("sentinel.conf");
        let text = format!("port {port}\nsentinel monitor main 127.0.0.1 {master_port} 1\n");
        std::fs::write(&config, text).unwrap();
        let program = "redis-server".to_owned();
        let words = vec![program, config.display().to_string(), "--sentinel".into()];
        Server::run(words, port, dir)
    }

    fn run(words: Vec<String>, port: u16, dir: TempDir) -> Server {
        let server = Server { child: spawn(&words), port, words, dir };
        server.wait("it to answer", || server.try_call(&["PING"]).is_some());
        server
    }

    /// Kills it, and starts it again with what it has on disk.
    pub(crate) fn restart(&mut self) {
        self.kill();
        self.child = spawn(&self.words);
        self.wait("it to answer again", || self.try_call(&["PING"]).is_some());
    }

    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// The only master behind its address.
    pub(crate) async fn endpoint(&self) -> Endpoint {
        discover(&self.url().parse().unwrap()).await.unwrap().remove(0)
    }

    /// An empty folder for a spool.
    pub(crate) fn spool(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn call(&self, words: &[&str]) -> Value {
        self.try_call(words).expect("a server that answers")
    }

    /// The reply as text.
    pub(crate) fn text(&self, words: &[&str]) -> String {
        match self.call(words) {
            Value::Bulk(text) => String::from_utf8_lossy(&text).into_owned(),
            other => format!("{other:?}"),
        }
    }

    /// Where its replication stream ends.
    pub(crate) fn offset(&self) -> u64 {
        let info = self.text(&["INFO", "replication"]);
        let offset = info.lines().find_map(|line| line.strip_prefix("master_repl_offset:"));
        offset.unwrap().parse().unwrap()
    }

    /// The reply; `None` if the connection breaks.
    pub(crate) fn try_call(&self, words: &[&str]) -> Option<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        let (mut request, mut received) = (BytesMut::new(), BytesMut::new());
        encode_request(words, &mut request);
        stream.write_all(&request).ok()?;
        let mut decoder = ReplyDecoder::new(1 << 20);
        let mut bytes = [0; 4096];
        loop {
            if let Some(reply) = decoder.decode(&mut received).unwrap() {
                return Some(reply);
            }
            let read = stream.read(&mut bytes).ok().filter(|read| *read > 0)?;
            received.extend_from_slice(&bytes[..read]);
        }
    }

    /// Polls until something is true.
    pub(crate) fn wait(&self, what: &str, is_true: impl Fn() -> bool) {
        let started = Instant::now();
        while !is_true() {
            assert!(started.elapsed() < LIMIT, "timed out, waiting for {what}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(words: &[String]) -> Child {
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).stdout(Stdio::null()).stderr(Stdio::null());
    command
        .spawn()
        .unwrap_or_else(|error| panic!("{} (cargo xtask install redis): {error}", words[0]))
}
