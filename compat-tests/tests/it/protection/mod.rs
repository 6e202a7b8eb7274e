//! Protection and settings that have to outlast growth, new nodes and restarts.

mod files;
mod growth;
mod passwords;
mod rewrite;

use std::path::PathBuf;
use std::process::Command;

use compat_tests::client::Client;
use compat_tests::machines::LIMIT;
use compat_tests::process::Process;
use compat_tests::standalone::program;
use compat_tests::{ports, timing};
use tempfile::TempDir;

/// Between the first ports of two machines: room for their own ports and two replicas.
const PORTS_APART: u16 = 4;

/// A folder in which commands run as an operator types them, with umask 000. Up to three machines share its host.
struct Host {
    dir: TempDir,
    first_port: u16,
}

impl Host {
    fn new() -> Host {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let host = Host { dir, first_port: ports::free_block(3 * PORTS_APART) + 1 };
        host.admin("certs tls --machine 127.0.0.1");
        host
    }

    fn port(&self, machine: u16) -> u16 {
        self.first_port + machine * PORTS_APART
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).expect("the folder is writable");
    }

    /// Starts a machine on the folder `m0`, `m1` or `m2`. It joins the first.
    fn start(&self, machine: u16, flags: &str) -> Process {
        let (port, first) = (self.port(machine), self.port(0));
        let own = format!("--port {port} --data-dir m{machine} --tls-dir tls/127.0.0.1 {flags}");
        let words = format!("start --host 127.0.0.1 --join 127.0.0.1:{first} {own}");
        self.spawn(&format!("machine-{machine}"), &words, "this machine")
    }

    /// Starts a standalone node with a redis.conf, on the first machine's folder.
    fn serve(&self, conf: &str) -> Process {
        self.write(
            "redis.conf",
            format!("bind 127.0.0.1\nport {}\ndata-dir m0\n{conf}", self.port(0)),
        );
        self.spawn("standalone", "redis.conf", "ready: ")
    }

    fn spawn(&self, name: &str, words: &str, awaited: &str) -> Process {
        self.write(&format!("{name}.log"), "");
        let mut process = Process::start(name, &mut self.command(words), self.dir.path());
        timing::until_true(awaited, LIMIT, || {
            process.expect_running();
            process.log().contains(awaited)
        });
        process
    }

    fn kill(&self, machine: u16, process: Process) {
        drop(process);
        timing::until_true("its node to end", LIMIT, || {
            Client::connect(self.port(machine)).is_err()
        });
    }

    fn client(&self, machine: u16) -> Client {
        timing::until("a node to accept clients", LIMIT, || {
            Client::connect(self.port(machine)).ok()
        })
    }

    /// The output of redis-cli with TLS and a certificate.
    fn call_with_tls(&self, machine: u16, words: &str) -> String {
        let files = "--cacert tls/ca.crt --cert tls/127.0.0.1/tls.crt --key tls/127.0.0.1/tls.key";
        let words = format!("-h 127.0.0.1 -p {} --tls {files} {words}", self.port(machine));
        let output =
            Command::new("redis-cli").args(words.split(' ')).current_dir(self.dir.path()).output();
        String::from_utf8_lossy(&output.expect("it is installed").stdout).trim().to_owned()
    }

    #[track_caller]
    fn expect_only_tls(&self, machine: u16) {
        let plain = self.client(machine).try_call(&["PING"]);
        assert!(!plain.is_ok_and(|reply| !reply.is_error()), "machine {machine} needs no TLS");
        assert_eq!(self.call_with_tls(machine, "PING"), "PONG");
    }

    /// Gives the shard so many replicas, once the last of their machines has joined.
    fn set_replicas(&self, count: u16) {
        let words = format!("admin --dir m0 replicas {count}");
        timing::until_true("more replicas", LIMIT, || self.run(&words).0);
    }

    #[track_caller]
    fn admin(&self, words: &str) -> String {
        let (is_ok, said) = self.run(&format!("admin {words}"));
        assert!(is_ok, "{words}: {said}");
        said
    }

    #[track_caller]
    fn expect_refusal(&self, words: &str, text: &str) {
        let (is_ok, said) = self.run(words);
        assert!(!is_ok && said.contains(text), "{words}: {said}");
    }

    fn run(&self, words: &str) -> (bool, String) {
        let output = self.command(words).output().expect("the server's program runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        )
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", "umask 000 && exec \"$@\"", "sh"]).arg(program());
        command.args(words.split_whitespace()).current_dir(self.dir.path());
        command
    }
}

fn setting(client: &mut Client, name: &str) -> String {
    client.call(&["CONFIG", "GET", name]).items()[1].text()
}

#[track_caller]
fn expect_ok(client: &mut Client, words: &str) {
    assert_eq!(client.call(&words.split(' ').collect::<Vec<_>>()).to_string(), "+OK", "{words}");
}
