//! Machines that run `ringfort start` on the loopback interface, with TLS between them.
//! Unlike [`crate::machines`], they need no root.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::balancer::Balancer;
use crate::machines::{LIMIT, PASSWORD};
use crate::process::Process;
use crate::standalone::program;
use crate::{ports, wait};

/// The flags of `init` for a single Redis with [`PASSWORD`].
pub const AS_DEPLOYED: &str = "--single-redis --password-file password";

/// A cluster of such machines.
pub struct Fleet {
    /// Each with its first client port.
    pub machines: Vec<(u16, Process)>,
    /// How long `ringfort admin init` has run.
    pub init_took: Duration,
    /// The words of `ringfort start` that all have in common.
    start: String,
    dir: TempDir,
}

impl Fleet {
    /// Starts the machines, and runs `init` with these flags. The file `password` has [`PASSWORD`].
    pub fn start(count: u16, shards: u16, flags: &str) -> Fleet {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let mut fleet = Fleet::prepare(dir, count, shards, "", |_| {});
        fleet.init(shards, flags);
        fleet
    }

    /// Starts machines in `dir` with ports for so many shards, and these flags, each after a space. `make_folder` gets
    /// each one's data folder before.
    pub fn prepare(
        dir: TempDir,
        count: u16,
        shards: u16,
        flags: &str,
        mut make_folder: impl FnMut(&Path),
    ) -> Fleet {
        std::fs::write(dir.path().join("password"), PASSWORD).expect("the folder is writable");
        // A machine also has the port below its first.
        let firsts: Vec<u16> = (0..count).map(|_| ports::free_block(shards + 1) + 1).collect();
        let join: Vec<String> = firsts.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let start = format!(
            "start --join {} --host 127.0.0.1 --tls-dir tls/127.0.0.1{flags}",
            join.join(",")
        );
        let mut fleet = Fleet { machines: Vec::new(), init_took: Duration::ZERO, start, dir };
        fleet.run("admin certs tls --machine 127.0.0.1");
        for port in firsts {
            make_folder(&fleet.path(port));
            let machine = fleet.spawn(port);
            wait::until_true("a machine", LIMIT, || machine.log().contains("waiting for"));
            fleet.machines.push((port, machine));
        }
        fleet
    }

    /// Forms the cluster.
    pub fn init(&mut self, shards: u16, flags: &str) {
        let begun = Instant::now();
        self.admin(0, &format!("init --shards {shards} {flags}"));
        self.init_took = begun.elapsed();
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(program());
        command.args(words.split(' ')).current_dir(self.dir.path());
        command
    }

    fn run(&self, words: &str) -> String {
        let output = self.command(words).output().expect("the server's program runs");
        assert!(output.status.success(), "{words}: {}", output.stderr.escape_ascii());
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn spawn(&self, port: u16) -> Process {
        let mut start = self.command(&format!("{} --port {port} --data-dir {port}", self.start));
        Process::start(&format!("machine-{port}"), &mut start, self.dir.path())
    }

    /// Runs `ringfort admin WORDS` as on a machine, and returns its output. It has to succeed.
    pub fn admin(&self, machine: usize, words: &str) -> String {
        self.run(&format!("admin --dir {} {words}", self.machines[machine].0))
    }

    /// A file beside the machines' data folders, whose names are their ports.
    pub fn path(&self, name: impl ToString) -> PathBuf {
        self.dir.path().join(name.to_string())
    }

    /// Starts machines again that have ended, and waits until they are ready.
    pub fn start_again(&mut self, machines: &[usize], limit: Duration) {
        for machine in machines {
            self.machines[*machine].1 = self.spawn(self.machines[*machine].0);
        }
        for machine in machines {
            let (port, process) = &mut self.machines[*machine];
            wait::until_true("a machine to be ready", limit, || {
                process.expect_running();
                crate::http::get(*port - 1, "/readyz").is_some_and(|page| page.contains(" 200 "))
            });
        }
    }

    /// Three machines with three shards, and a load balancer in front of them.
    pub fn balanced(flags: &str) -> (Fleet, Balancer) {
        let fleet = Fleet::start(3, 3, flags);
        let balancer = Balancer::start(fleet.ports());
        (fleet, balancer)
    }

    /// Each machine's first client port.
    pub fn ports(&self) -> Vec<u16> {
        self.machines.iter().map(|(port, _)| *port).collect()
    }

    /// Their process ids.
    pub fn ids(&self) -> Vec<u32> {
        self.machines.iter().map(|(_, machine)| machine.id()).collect()
    }
}
