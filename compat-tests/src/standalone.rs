//! A standalone Ringfort node.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::client::Client;
use crate::ports;
use crate::process::{self, Process};
use crate::resp::Value;
use crate::wait;

/// Longer than it takes to load ten million keys and some hundred megabytes of log.
const START_LIMIT: Duration = Duration::from_secs(120);

/// The server's program: `RINGFORT_BIN`, else the one that was built together with the tests.
pub fn program() -> PathBuf {
    let program = match std::env::var_os("RINGFORT_BIN") {
        Some(path) => path.into(),
        None => build().join("ringfort"),
    };
    assert!(
        program.is_file(),
        "the server is not built: run `cargo test` without choosing a package"
    );
    program
}

/// Cargo's target folder.
pub fn target() -> PathBuf {
    build().parent().expect("cargo's folder").to_owned()
}

/// The folder in it with the programs of the tests' profile.
fn build() -> PathBuf {
    let tests = std::env::current_exe().expect("a test knows its own program");
    let build =
        tests.ancestors().find(|folder| folder.ends_with("debug") || folder.ends_with("release"));
    build.expect("tests are built in a target folder").to_owned()
}

/// A node started with `ringfort serve`, and its folder.
pub struct Standalone {
    /// The process.
    pub process: Process,
    /// Its client port, the same after a restart.
    pub port: u16,
    words: Vec<String>,
    dir: TempDir,
}

impl Standalone {
    /// Starts it with settings (`fsync=no`) and waits until it answers.
    pub fn start(settings: &[&str]) -> Standalone {
        let flags: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
        Standalone::start_with(&flags)
    }

    /// The same, with any flags of `ringfort serve`.
    pub fn start_with(flags: &[&str]) -> Standalone {
        Standalone::start_through(&[], flags)
    }

    /// The same, with a command prefix such as valgrind's.
    pub fn start_through(through: &[&str], flags: &[&str]) -> Standalone {
        Standalone::start_in(tempfile::tempdir().expect("a temporary folder"), through, flags)
    }

    /// The same, in a folder that may contain a node's data in `data`.
    pub fn start_in(dir: TempDir, through: &[&str], flags: &[&str]) -> Standalone {
        let port = ports::free();
        let (program, data) = (program(), dir.path().join("data"));
        let [program, data] = [program, data].map(|path| path.display().to_string());
        let listen = format!("127.0.0.1:{port}");
        let own = [&program, "serve", "--listen", &listen, "--data-dir", &data];
        let words = through.iter().chain(&own).chain(flags);
        let mut words: Vec<String> = words.map(|word| (*word).to_owned()).collect();
        words.extend(crate::io_threads::setting(flags).map(|setting| format!("--set={setting}")));
        let process = Process::start("ringfort", &mut process::command(&words), dir.path());
        let mut standalone = Standalone { process, port, words, dir };
        standalone.wait_until_ready();
        standalone
    }

    /// Starts it again with its folder after a kill; does not wait.
    pub fn start_again(&mut self) {
        let mut command = process::command(&self.words);
        self.process = Process::start("ringfort", &mut command, self.dir.path());
    }

    /// Waits until it answers commands.
    pub fn wait_until_ready(&mut self) {
        wait::until_true("ringfort to answer", START_LIMIT, || {
            self.process.expect_running();
            is_ready(self.port)
        });
    }

    /// Its data folder.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// A new connection.
    pub fn client(&self) -> Client {
        Client::connect(self.port).expect("a running server accepts connections")
    }
}

/// Runs `ringfort admin WORDS` for the node with this client port; returns whether it succeeded, and its output.
pub fn admin(port: u16, words: &[&str]) -> (bool, String) {
    let peer = ports::address(port, 10_000).to_string();
    let output = Command::new(program()).args(["admin", "--node", &peer]).args(words).output();
    let output = output.expect("the server's program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Whether the server on `port` executes commands. A server that demands a password or redirects is ready, too.
pub fn is_ready(port: u16) -> bool {
    let Ok(mut client) = Client::connect_within(port, Duration::from_secs(2)) else { return false };
    match client.try_call(&["GET", "is-ready"]) {
        Ok(Value::Error(text)) => text.starts_with("NOAUTH") || text.starts_with("MOVED"),
        Ok(_) => true,
        Err(_) => false,
    }
}
