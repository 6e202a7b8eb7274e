//! The data folders of three machines with TLS and a password, which answer as a single Redis of three shards.
//!
//! Certificates are not recorded, since they expire. Each run issues new ones for the same cluster name.

use std::process::Command;

use tempfile::TempDir;

use super::folders::{CLUSTER, pack, save, unpack};
use super::{Release, answers};
use crate::client::Client;
use crate::machines::{LIMIT, PASSWORD, log_in};
use crate::process::Process;
use crate::standalone::program;
use crate::timing;

/// The name of the folders' archive, and of their answers.
pub const MACHINES: &str = "machines";
/// The machines' first ports. They are in the data, so these need a loopback interface of their own.
pub const PORTS: [u16; 3] = [7_000, 7_010, 7_020];
/// Each machine has a replica of each.
const SHARDS: u16 = 3;
const HOST: &str = "127.0.0.1";

/// Lets the release under test write the folders and their answers.
pub fn make(release: &Release) {
    let mut machines = RecordedMachines::start_in(tempfile::tempdir().expect("a temporary folder"));
    std::fs::write(machines.dir.path().join("password"), PASSWORD).expect("a writable folder");
    machines.admin(&format!(
        "init --shards {SHARDS} --single-redis --password-file password --set maxmemory=1gb --set timeout=900"
    ));
    let mut client = machines.client(0);
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "2gb"]).text(), "OK");
    assert_eq!(client.call(&["CONFIG", "REWRITE"]).text(), "OK");
    answers::write(&mut client, CLUSTER, || machines.admin("checkpoint"));
    let settings =
        answers::ask(&mut client, ["CONFIG GET maxmemory", "CONFIG GET timeout"].into_iter());
    save(release, MACHINES, &(answers::read(&mut client, CLUSTER) + &settings));
    machines.kill();
    pack(&machines.dir.path().join("data"), &release.file("machines.tar.gz"));
}

/// The three machines, while they run.
pub struct RecordedMachines {
    running: Vec<Process>,
    /// Their data folders are `data/machine-PORT` in it.
    pub dir: TempDir,
}

impl RecordedMachines {
    /// Starts them on copies of a release's folders, and waits until all replicas serve.
    pub fn open(release: &Release) -> RecordedMachines {
        let dir = tempfile::tempdir().expect("a temporary folder");
        unpack(&release.file("machines.tar.gz"), &dir.path().join("data"));
        let mut machines = RecordedMachines::start_in(dir);
        machines.wait_until_ready();
        machines
    }

    /// Kills all, starts them again, and waits until all replicas serve.
    pub fn restart(&mut self) {
        self.kill();
        self.start();
        self.wait_until_ready();
    }

    /// A client of a machine's first replica that has logged in.
    pub fn client(&self, machine: usize) -> Client {
        timing::until("a login", LIMIT, || log_in(PORTS[machine]))
    }

    /// Runs `ringfort admin WORDS` on the first machine; panics if it fails.
    pub fn admin(&self, words: &str) {
        self.run(&format!("admin --dir data/machine-{} {words}", PORTS[0]));
    }

    fn start_in(dir: TempDir) -> RecordedMachines {
        let mut machines = RecordedMachines { running: Vec::new(), dir };
        machines.run(&format!("admin certs tls --machine {HOST}"));
        machines.start();
        machines
    }

    fn start(&mut self) {
        let join = PORTS.map(|port| format!("{HOST}:{port}")).join(",");
        for port in PORTS {
            let name = format!("machine-{port}");
            let words = format!(
                "start --join {join} --port {port} --tls-dir tls/{HOST} --data-dir data/{name}"
            );
            let mut process = Process::start(&name, &mut self.command(&words), self.dir.path());
            timing::until_true("a machine to begin", LIMIT, || {
                process.expect_running();
                process.log().contains("this machine")
            });
            self.running.push(process);
        }
    }

    fn wait_until_ready(&mut self) {
        timing::until_true("all replicas to serve", LIMIT, || {
            self.running.iter_mut().for_each(Process::expect_running);
            replica_ports().all(|port| log_in(port).is_some())
        });
    }

    fn kill(&mut self) {
        self.running.clear();
        timing::until_true("all replicas to end", LIMIT, || {
            replica_ports().all(|port| Client::connect(port).is_err())
        });
    }

    fn run(&self, words: &str) {
        let output = self.command(words).output().expect("the server's program runs");
        assert!(output.status.success(), "{words}: {output:?}");
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(program());
        command.args(words.split(' ')).current_dir(self.dir.path());
        command
    }
}

fn replica_ports() -> impl Iterator<Item = u16> {
    PORTS.into_iter().flat_map(|first| first..first + SHARDS)
}
