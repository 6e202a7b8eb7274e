//! A local cluster that is started by `ringfort up`.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tempfile::TempDir;

use crate::cluster::info_field;
use crate::cluster_client::ClusterClient;
use crate::ports;
use crate::process::Process;
use crate::standalone::program;
use crate::timing;

/// Nine processes on two cores, each replaying its log.
const READY_LIMIT: Duration = Duration::from_secs(90);

/// A cluster started by `ringfort up`, and its folder.
pub struct Up {
    /// The command; its nodes belong to its process group.
    pub process: Process,
    /// The first node's client port.
    pub port: u16,
    shards: u16,
    replicas: u16,
    starts: usize,
    tls: bool,
    dir: TempDir,
}

impl Up {
    /// Starts it on free ports, and waits until it is ready.
    pub fn start(shards: u16, replicas: u16) -> Up {
        Up::start_with_room(shards, replicas, 0)
    }

    /// The same, with free ports for `more` additional nodes.
    pub fn start_with_room(shards: u16, replicas: u16, more: u16) -> Up {
        Up::create(shards, replicas, more, false)
    }

    /// The same, with encrypted connections.
    pub fn start_encrypted(shards: u16, replicas: u16) -> Up {
        Up::create(shards, replicas, 0, true)
    }

    fn create(shards: u16, replicas: u16, more: u16, tls: bool) -> Up {
        let port = ports::free_block(shards * replicas + more);
        let dir = tempfile::tempdir().expect("a temporary folder");
        let process = spawn(shards, replicas, port, tls, &dir);
        let mut up = Up { process, port, shards, replicas, starts: 1, tls, dir };
        up.wait_until_ready();
        up
    }

    /// Starts it again with the same folder after it has exited or was killed.
    pub fn start_again(&mut self) {
        // The kernel kills the nodes of a killed `up` a moment later, and the new one waits for that.
        self.process = spawn(self.shards, self.replicas, self.port, self.tls, &self.dir);
        self.starts += 1;
        self.wait_until_ready();
    }

    /// The nodes' client ports, shard by shard.
    pub fn ports(&self) -> Vec<u16> {
        (self.port..self.port + self.shards * self.replicas).collect()
    }

    /// A client of the whole cluster.
    pub fn client(&self) -> ClusterClient {
        ClusterClient::new(&self.ports(), Duration::from_secs(10))
    }

    /// Kills the node with this client port, like a crash.
    pub fn kill_node(&self, port: u16) {
        let pid = info_field(port, "server", "process_id").and_then(|id| id.parse().ok());
        let pid = pid.and_then(Pid::from_raw).expect("a running node has a process id");
        rustix::process::kill_process(pid, Signal::KILL).expect("it runs");
    }

    /// Runs `ringfort admin WORDS` for the node with this client port; returns whether it succeeded, and its
    /// output.
    pub fn admin(&self, port: u16, words: &[&str]) -> (bool, String) {
        let peer = format!("127.0.0.1:{}", port + 10_000);
        run(Command::new(program()).args(["admin", "--node", &peer]).args(words))
    }

    /// Runs `ringfort up WORDS` with the running cluster's folder; returns whether it succeeded, and its output.
    pub fn change(&self, words: &[&str]) -> (bool, String) {
        let dir = self.dir.path().join("cluster");
        run(Command::new(program()).args(["up", "--dir"]).arg(dir).args(words))
    }

    /// The folder with the cluster's certificates.
    pub fn tls_dir(&self) -> PathBuf {
        self.dir.path().join("cluster/tls")
    }

    fn wait_until_ready(&mut self) {
        let tls = match self.tls {
            true => format!("--tls --cacert {} ", self.tls_dir().join("ca.crt").display()),
            false => String::new(),
        };
        let line = format!("ready: redis-cli {tls}-c -p {}", self.port);
        timing::until_true("`ringfort up` to be ready", READY_LIMIT, || {
            self.process.expect_running();
            self.process.log().lines().filter(|logged| *logged == line).count() == self.starts
        });
    }
}

fn run(command: &mut Command) -> (bool, String) {
    let output = command.output().expect("the server's program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

fn spawn(shards: u16, replicas: u16, port: u16, tls: bool, dir: &TempDir) -> Process {
    let mut command = Command::new(program());
    command
        .args(["up", "--shards", &shards.to_string(), "--replicas", &replicas.to_string()])
        .args(["--port", &port.to_string(), "--dir"])
        .arg(dir.path().join("cluster"))
        .args(tls.then_some("--tls"));
    Process::start("up", &mut command, dir.path())
}
