//! The reference servers: Redis 8.8, Valkey 9.1, Debian's older redis-server, and others that take the same
//! arguments.

use std::path::PathBuf;
use std::time::Duration;

use tempfile::TempDir;

use crate::client::Client;
use crate::ports;
use crate::process::{self, Process};
use crate::standalone::{is_ready, target};
use crate::wait;

/// Longer than it takes to load ten million keys.
const START_LIMIT: Duration = Duration::from_secs(120);

/// A file of Redis 8.8: `redis-server`, or a module for `--loadmodule`: `rejson.so`, `redisbloom.so`. Or the
/// `valkey-server` of Valkey 9.1.
/// `cargo xtask install redis` installs them in cargo's target folder; `COMPAT_REDIS` names another one.
pub fn newer(file: &str) -> PathBuf {
    let folder = std::env::var_os("COMPAT_REDIS").map(PathBuf::from);
    let path = folder.unwrap_or_else(|| target().join("compat-redis")).join(file);
    assert!(path.is_file(), "{} is missing: cargo xtask install redis", path.display());
    path
}

/// A redis-server, by default without persistence, and its folder.
pub struct Redis {
    /// The process.
    pub process: Process,
    /// Its port, the same after a restart.
    pub port: u16,
    words: Vec<String>,
    dir: TempDir,
}

impl Redis {
    /// Starts Redis 8.8 with further arguments (`--requirepass x`) and waits until it answers.
    pub fn start_newer(arguments: &[&str]) -> Redis {
        Redis::start_program(&[&newer("redis-server").display().to_string()], arguments)
    }

    /// The same with Valkey 9.1.
    pub fn start_valkey(arguments: &[&str]) -> Redis {
        Redis::start_program(&[&newer("valkey-server").display().to_string()], arguments)
    }

    /// The same with Debian's redis-server.
    pub fn start(arguments: &[&str]) -> Redis {
        Redis::start_program(&["redis-server"], arguments)
    }

    /// The same with another program; `program` may also be a prefix such as valgrind's.
    pub fn start_program(program: &[&str], arguments: &[&str]) -> Redis {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let port = ports::free();
        let (port_word, folder) = (port.to_string(), dir.path().display().to_string());
        let own = ["--port", &port_word, "--bind", "127.0.0.1", "--dir", &folder, "--save", ""];
        let own = own.iter().chain(&["--appendonly", "no"]);
        let words = program.iter().chain(own).chain(arguments);
        let words: Vec<String> = words.map(|word| (*word).to_owned()).collect();
        let process = Process::start("redis", &mut process::command(&words), dir.path());
        let mut redis = Redis { process, port, words, dir };
        redis.wait_until_ready();
        redis
    }

    /// The version that it tells its clients, such as `7.0.15`.
    pub fn version(&self) -> String {
        let mut client = Client::connect(self.port).expect("a server that is ready");
        let info = client.call(&["INFO", "server"]).text();
        let version = info.lines().find_map(|line| line.strip_prefix("redis_version:"));
        version.expect("INFO has the version").to_owned()
    }

    /// Starts it again with its folder after a kill; does not wait.
    pub fn start_again(&mut self) {
        let mut command = process::command(&self.words);
        self.process = Process::start("redis", &mut command, self.dir.path());
    }

    /// Waits until it has loaded its data and answers commands.
    pub fn wait_until_ready(&mut self) {
        wait::until_true("redis-server to answer", START_LIMIT, || {
            self.process.expect_running();
            is_ready(self.port)
        });
    }
}
