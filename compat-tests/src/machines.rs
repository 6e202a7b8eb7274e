//! Machines that run `ringfort start`, each in a network namespace, with TLS between them and a password for clients.
//!
//! Every file but the password's is written by a command of Ringfort.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::client::Client;
use crate::network::Network;
use crate::process::{self, Process};
use crate::slow_syncs::SlowSyncs;
use crate::standalone::{is_ready, program};
use crate::{ports, timing};

/// That of the user `default`. It is in the file `password`, where [`Machines::admin`] runs.
pub const PASSWORD: &str = "a-long-password";
/// A change takes some seconds on an idle machine.
pub const LIMIT: Duration = Duration::from_secs(120);

/// Hosts, and the machines that run on them. Both are named by their indexes.
pub struct Machines {
    running: Vec<Option<Process>>,
    /// The hosts of `--join`.
    listed: Vec<usize>,
    /// The name server, which never answers, if the hosts have names.
    name_server: Option<UdpSocket>,
    /// The port of all machines, if they have the same.
    common_port: Option<u16>,
    /// The program of each host, if it is not this version.
    programs: BTreeMap<usize, PathBuf>,
    environment: Vec<(&'static str, String)>,
    /// One for each host, or none.
    syncs: Vec<SlowSyncs>,
    /// The time limit of `ringfort admin`, if it runs in its host's network.
    local_admin: Option<Duration>,
    network: Network,
    dir: TempDir,
}

impl Machines {
    /// Creates hosts with their certificates. The first `listed` ones are those of `--join`.
    pub fn create(hosts: usize, listed: usize) -> Machines {
        let (network, dir) =
            (Network::create(hosts), tempfile::tempdir().expect("a temporary folder"));
        std::fs::write(dir.path().join("password"), format!("{PASSWORD}\n"))
            .expect("the folder is writable");
        let machines = Machines {
            running: (0..hosts).map(|_| None).collect(),
            listed: (0..listed).collect(),
            name_server: None,
            common_port: None,
            programs: BTreeMap::new(),
            environment: Vec::new(),
            syncs: Vec::new(),
            local_admin: None,
            network,
            dir,
        };
        for host in 0..hosts {
            let (is_ok, output) = machines
                .run(Vec::new(), &["admin", "certs", "tls", "--machine", &machines.ip(host)]);
            assert!(is_ok, "{output}");
        }
        machines
    }

    /// Lets the machines know each other by names, which resolve until [`Machines::lose_dns`].
    #[must_use]
    pub fn with_names(mut self) -> Machines {
        let server = ports::bridge_address(self.port(0));
        self.name_server = Some(UdpSocket::bind((server, 53)).expect("the bridge is new"));
        self.set_dns(|host| self.ip(host));
        self.write("resolv.conf", &format!("nameserver {server}\n"));
        self
    }

    /// Lets all machines use the same port, as real ones do. [`Machines::client`] then reaches only the first.
    #[must_use]
    pub fn with_common_port(mut self) -> Machines {
        self.common_port = Some(self.port(0));
        self
    }

    /// Gives all machines a variable.
    #[must_use]
    pub fn with_variable(mut self, name: &'static str, value: impl ToString) -> Machines {
        self.environment.push((name, value.to_string()));
        self
    }

    /// Runs `ringfort admin` in its host's network, with the faults of that, and ends it after `limit`.
    #[must_use]
    pub fn with_local_admin(mut self, limit: Duration) -> Machines {
        self.local_admin = Some(limit);
        self
    }

    /// Allows [`Machines::delay_syncs`].
    #[must_use]
    pub fn with_intercepted_syncs(mut self) -> Machines {
        self.syncs = self.running.iter().map(|_| SlowSyncs::create()).collect();
        self
    }

    /// From now on every sync on a host takes this much longer.
    pub fn delay_syncs(&self, host: usize, delay: Duration) {
        self.syncs[host].set(delay);
    }

    /// Chooses a host's program, for later starts; `None`: this version.
    pub fn install(&mut self, host: usize, other: Option<PathBuf>) {
        self.programs.insert(host, other.unwrap_or_else(program));
    }

    /// From now on every lookup of a name times out.
    pub fn lose_dns(&self) {
        self.write("hosts", "");
    }

    /// From now on the name of each host has this address.
    pub fn set_dns(&self, ip: impl Fn(usize) -> String) {
        let line = |host| format!("{} {}\n", ip(host), self.name(host));
        self.write("hosts", &(0..self.running.len()).map(line).collect::<String>());
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.dir.path().join(file), text).expect("the folder is writable");
    }

    fn name(&self, host: usize) -> String {
        if self.name_server.is_some() { format!("kv-{host}.test") } else { self.ip(host) }
    }

    /// The server's program behind a prefix, with the test's names if there are any.
    fn command(&self, mut words: Vec<String>, host: Option<usize>) -> Command {
        if self.name_server.is_some() {
            let mounts = r#"for f in hosts resolv.conf; do mount --bind $f /etc/$f || exit; done; exec "$@""#;
            words.extend(["unshare", "--mount", "sh", "-c", mounts, "sh"].map(String::from));
        }
        let installed = host.and_then(|host| self.programs.get(&host).cloned());
        words.push(installed.unwrap_or_else(program).display().to_string());
        process::command(&words)
    }

    /// A host's first client port.
    pub fn port(&self, host: usize) -> u16 {
        self.network.port(u16::try_from(host).expect("few hosts"))
    }

    /// Its IP address.
    pub fn ip(&self, host: usize) -> String {
        ports::host(self.port(host)).to_string()
    }

    /// Its data folder.
    pub fn data_dir(&self, host: usize) -> PathBuf {
        self.dir.path().join(format!("data-{host}"))
    }

    /// The certificate of their authority.
    pub fn authority(&self) -> PathBuf {
        self.dir.path().join(format!("tls/{}/ca.crt", self.ip(0)))
    }

    /// Its network.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Starts `ringfort serve` on a host's folder, and waits until it answers.
    pub fn start_standalone(&self, host: usize) -> Process {
        let (listen, password) =
            (format!("0.0.0.0:{}", self.port(host)), format!("requirepass={PASSWORD}"));
        let mut node =
            self.spawn("standalone", host, &["serve", "--listen", &listen, "--set", &password]);
        timing::until_true("the standalone node", LIMIT, || {
            node.expect_running();
            is_ready(self.port(host))
        });
        node
    }

    /// Runs `ringfort start` on a host.
    pub fn start(&mut self, host: usize) {
        let port = |host| self.common_port.unwrap_or(self.port(host));
        let join: Vec<String> = self
            .listed
            .iter()
            .map(|other| format!("{}:{}", self.name(*other), port(*other)))
            .collect();
        let (tls, port) = (format!("tls/{}", self.ip(host)), port(host).to_string());
        let words = ["start", "--join", &join.join(","), "--tls-dir", &tls, "--port", &port];
        let logged = std::fs::metadata(self.dir.path().join(format!("machine-{host}.log")))
            .map_or(0, |log| log.len());
        let mut process = self.spawn("machine", host, &words);
        timing::until_true("a machine to begin", LIMIT, || {
            process.exit_status().is_some()
                || (self.data_dir(host).join("machine").exists()
                    && !process.log_from(logged).is_empty())
        });
        self.running[host] = Some(process);
    }

    /// Changes the hosts of `--join`, for later starts.
    pub fn list(&mut self, hosts: &[usize]) {
        self.listed = hosts.to_vec();
    }

    fn spawn(&self, name: &str, host: usize, words: &[&str]) -> Process {
        let mut command = self.command(self.network.on(host), Some(host));
        command.envs(self.environment.iter().cloned());
        command.args(words).arg("--data-dir").arg(self.data_dir(host)).current_dir(self.dir.path());
        let name = format!("{name}-{host}");
        match self.syncs.get(host) {
            Some(syncs) => syncs.start(name, command, self.dir.path()),
            None => Process::start(&name, &mut command, self.dir.path()),
        }
    }

    /// [`Machines::process`] for signals and its log.
    pub fn started(&self, host: usize) -> &Process {
        self.running[host].as_ref().expect("it was started")
    }

    /// The process of a machine that was started.
    pub fn process(&mut self, host: usize) -> &mut Process {
        self.running[host].as_mut().expect("it was started")
    }

    /// Kills a machine with all its nodes.
    pub fn kill(&mut self, host: usize) {
        self.process(host).kill();
        timing::until_true("its nodes to end", LIMIT, || {
            Client::connect_within(self.port(host), LIMIT).is_err()
        });
    }

    /// Kills all that run.
    pub fn kill_all(&mut self) {
        self.running.iter_mut().flatten().for_each(Process::kill);
    }

    /// Copies a machine's folder to another host, for which it is killed and started again.
    pub fn clone_to(&mut self, host: usize, to: usize) {
        self.kill(host);
        crate::disk::copy(&self.data_dir(host), &self.data_dir(to));
        self.start(host);
        self.client(host);
    }

    /// Starts a machine that has to end with this text.
    #[track_caller]
    pub fn expect_no_start(&mut self, host: usize, text: &str) {
        self.start(host);
        let status = crate::wait::until("it to refuse", LIMIT, || self.process(host).exit_status());
        let log = self.process(host).log();
        assert!(
            !status.success() && log.lines().last().is_some_and(|last| last.contains(text)),
            "{log}"
        );
    }

    /// Kills a machine, and deletes its data.
    pub fn lose_disk(&mut self, host: usize) {
        self.kill(host);
        timing::until_true("its folder to go", LIMIT, || {
            std::fs::remove_dir_all(self.data_dir(host)).is_ok()
        });
    }

    /// Runs `ringfort admin WORDS` as on a host. Returns whether it succeeded, and its output.
    pub fn try_admin(&self, host: usize, words: &str) -> (bool, String) {
        let dir = self.data_dir(host).display().to_string();
        let prefix = self.local_admin.map_or(Vec::new(), |limit| {
            let timeout = ["timeout", "--verbose", &limit.as_secs().to_string()].map(String::from);
            [self.network.on(host), timeout.into()].concat()
        });
        self.run(
            prefix,
            &["admin", "--dir", &dir].into_iter().chain(words.split(' ')).collect::<Vec<_>>(),
        )
    }

    /// Starts `ringfort admin WORDS` with a host's data folder, and does not wait for it.
    pub fn start_admin(&self, host: usize, words: &str) -> Process {
        let mut command = self.command(Vec::new(), None);
        command.args(["admin", "--dir"]).arg(self.data_dir(host)).args(words.split(' '));
        Process::start("admin", command.current_dir(self.dir.path()), self.dir.path())
    }

    /// [`Machines::try_admin`] for a command that has to succeed.
    #[track_caller]
    pub fn admin(&self, host: usize, words: &str) -> String {
        let (is_ok, output) = self.try_admin(host, words);
        assert!(is_ok, "admin {words}: {output}");
        output
    }

    /// The same for a command that has to fail with this text.
    #[track_caller]
    pub fn expect_refusal(&self, host: usize, words: &str, text: &str) {
        let (is_ok, output) = self.try_admin(host, words);
        assert!(!is_ok && output.contains(text), "admin {words}: {output}");
    }

    fn run(&self, prefix: Vec<String>, words: &[&str]) -> (bool, String) {
        let output = self.command(prefix, None).args(words).current_dir(self.dir.path()).output();
        let output = output.expect("the server's program runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    /// Waits until the cluster is as wanted, and its machines are so. These are given as `status --json` on a host
    /// lists them.
    #[track_caller]
    pub fn wait_until(&self, host: usize, what: &str, holds: impl Fn(&[Value]) -> bool) {
        let mut last = String::new();
        let is_so = || {
            std::thread::sleep(Duration::from_millis(200));
            last = self.try_admin(host, "--json status").1;
            let fleet = serde_json::from_str::<Value>(&last).ok()?["fleet"].take();
            (fleet["unfinished"].is_null() && holds(fleet["machines"].as_array()?)).then_some(())
        };
        let is_so = crate::wait::within(LIMIT, is_so).is_some();
        assert!(is_so, "timed out, waiting until {what}:\n{}", self.try_admin(host, "status").1);
    }

    /// Status line and body of a page on a machine's own HTTP port.
    pub fn page(&self, host: usize, path: &str) -> Option<String> {
        crate::http::request_at(ports::address(self.port(host), 19_999), path, "")
    }

    /// Waits until a machine's `/readyz` says so.
    #[track_caller]
    pub fn wait_until_ready(&self, host: usize) {
        let is_ready = || self.page(host, "/readyz").filter(|page| page.contains(" 200 "));
        let is_ready = crate::wait::within(LIMIT, is_ready).is_some();
        assert!(is_ready, "machine {host}: {:?}", self.page(host, "/readyz"));
    }

    /// A client at a host's first port that has logged in.
    pub fn client(&self, host: usize) -> Client {
        timing::until("a login", LIMIT, || log_in(self.port(host)))
    }
}

/// A client that has logged in, if the node answers.
pub fn log_in(port: u16) -> Option<Client> {
    let mut client = Client::connect(port).ok()?;
    (!client.try_call(&["AUTH", PASSWORD]).ok()?.is_error()).then_some(client)
}
