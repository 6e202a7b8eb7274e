//! Machines that run `ringfort start` on the loopback interface, with TLS between them.
//! Unlike [`crate::machines`], they need no root.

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
    _dir: TempDir,
}

impl Fleet {
    /// Starts the machines, and runs `init` with these flags. The file `password` has [`PASSWORD`].
    pub fn start(count: u16, shards: u16, flags: &str) -> Fleet {
        let dir = tempfile::tempdir().expect("a temporary folder");
        std::fs::write(dir.path().join("password"), PASSWORD).expect("the folder is writable");
        let command = |words: &str| {
            let mut command = Command::new(program());
            command.args(words.split(' ')).current_dir(dir.path());
            command
        };
        let run = |words: &str| {
            let output = command(words).output().expect("the server's program runs");
            assert!(output.status.success(), "{words}: {}", output.stderr.escape_ascii());
        };
        run("admin certs tls --machine 127.0.0.1");
        // A machine also has the port below its first.
        let firsts: Vec<u16> = (0..count).map(|_| ports::free_block(shards + 1) + 1).collect();
        let join: Vec<String> = firsts.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let common =
            format!("start --join {} --host 127.0.0.1 --tls-dir tls/127.0.0.1", join.join(","));
        let start = |port: u16| {
            let mut start = command(&format!("{common} --port {port} --data-dir {port}"));
            let machine = Process::start(&format!("machine-{port}"), &mut start, dir.path());
            wait::until_true("a machine", LIMIT, || machine.log().contains("waiting for"));
            (port, machine)
        };
        let (machines, begun) = (firsts.iter().copied().map(start).collect(), Instant::now());
        run(&format!("admin --dir {} init --shards {shards} {flags}", firsts[0]));
        Fleet { machines, init_took: begun.elapsed(), _dir: dir }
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
