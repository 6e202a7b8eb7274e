//! The data folders of three machines with TLS and a password, which answer as a single Redis of three shards.
//!
//! Certificates are not recorded, since they expire. Each run issues new ones for the same cluster name.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::folders::{CLUSTER, pack, save, unpack};
use super::{Release, answers, graphs};
use crate::client::Client;
use crate::disk::{self, Disk};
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
const DISK_MIB: u64 = 4_096;
/// The value of the last writes before the power cut, and enough keys for all shards.
const LAST_VALUE: &str = "written-just-before-the-power-cut";
const LAST_KEYS: usize = 16;

/// Lets the release under test write the folders and their answers.
pub fn make(release: &Release) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let disk = Disk::create(dir.path(), "data", DISK_MIB);
    std::fs::remove_dir(disk.path().join("lost+found")).expect("a new file system has it");
    let mut machines = RecordedMachines::start_in(dir);
    std::fs::write(machines.dir.path().join("password"), PASSWORD).expect("a writable folder");
    machines.admin(&format!(
        "init --shards {SHARDS} --single-redis --password-file password --set maxmemory=1gb --set timeout=900"
    ));
    let mut client = machines.client(0);
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "2gb"]).text(), "OK");
    assert_eq!(client.call(&["CONFIG", "REWRITE"]).text(), "OK");
    answers::write(&mut client, CLUSTER, || {
        graphs::wait_until_stored(disk.path(), PORTS.len());
        machines.admin("checkpoint");
        // The server does not sync graphs.
        disk.sync();
    });
    let settings =
        answers::ask(&mut client, ["CONFIG GET maxmemory", "CONFIG GET timeout"].into_iter());
    let answers = answers::read(&mut client, CLUSTER) + &settings + &write_last(&mut client);
    // After a kill, the logs would have all that the journals have.
    disk.cut_power();
    machines.kill();
    disk.restore_power();
    expect_last_writes_only_in_journals(disk.path());
    save(release, MACHINES, &answers);
    pack(disk.path(), &release.file("machines.tar.gz"));
    // Before its folder is deleted.
    drop(disk);
}

/// Returns the question for these writes, with its answer.
fn write_last(client: &mut Client) -> String {
    let keys: Vec<String> = (0..LAST_KEYS).map(|number| format!("last:{number}")).collect();
    for key in &keys {
        assert_eq!(client.call(&["SET", key, LAST_VALUE]).text(), "OK");
    }
    answers::ask(client, [format!("MGET {}", keys.join(" ")).as_str()].into_iter())
}

/// Panics unless a version that ignored the journals would give other answers.
fn expect_last_writes_only_in_journals(data: &Path) {
    let has_value = |file: &PathBuf| {
        let bytes = std::fs::read(file).expect("a readable file");
        String::from_utf8_lossy(&bytes).contains(LAST_VALUE)
    };
    for port in PORTS {
        let machine = data.join(format!("machine-{port}"));
        let found: Vec<PathBuf> = disk::files(&machine).into_iter().filter(has_value).collect();
        let is_journal = |file: &PathBuf| file.starts_with(machine.join("journal"));
        assert!(
            !found.is_empty() && found.iter().all(is_journal),
            "the last writes are in {found:?}, not in the journal alone: record the machines again"
        );
    }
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
        if release.has_journals() {
            expect_last_writes_only_in_journals(&dir.path().join("data"));
        }
        let mut machines = RecordedMachines::start_in(dir);
        machines.wait_until_ready();
        if release.has_journals() {
            machines.running.iter().for_each(graphs::expect_loaded);
        }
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
