//! Servers without replicas: Ringfort, and those that it is compared with.

use std::path::Path;

use compat_tests::process::Process;
use compat_tests::redis::{Redis, newer};
use compat_tests::standalone::Standalone;

use crate::case::{BenchResult, Case, Measure, Sample};
use crate::keys;
use crate::redis_benchmark::Load;

/// Another server to compare with. It takes redis-server's arguments, or is started through a script that
/// translates them.
#[derive(Clone)]
pub(crate) struct Rival {
    pub(crate) name: &'static str,
    program: Vec<String>,
}

/// Starts kevy with the second argument as its port, and the sixth as its folder: it does not accept redis-server's
/// arguments. With more threads it is slower, as long as they share the cores with the load.
const KEVY: &str = r#"exec "$0" --port "$2" --dir "$6" --no-aof --threads 1"#;

impl Rival {
    /// Debian's redis-server.
    pub(crate) fn redis() -> Rival {
        Rival { name: "redis", program: vec!["redis-server".into()] }
    }

    /// The Redis that the tests compare replies with.
    pub(crate) fn newer_redis() -> Rival {
        Rival { name: "redis 8.8", program: vec![newer("redis-server").display().to_string()] }
    }

    /// The Valkey that the tests compare replies with.
    pub(crate) fn valkey() -> Rival {
        Rival { name: "valkey", program: vec![newer("valkey-server").display().to_string()] }
    }

    /// kevy, which `KEVY_BIN` names.
    pub(crate) fn kevy() -> BenchResult<Rival> {
        let program = std::env::var("KEVY_BIN").ok().filter(|program| Path::new(program).is_file());
        let program = program.ok_or("KEVY_BIN names no file: `cargo xtask bench` builds kevy")?;
        Ok(Rival { name: "kevy", program: ["sh".into(), "-c".into(), KEVY.into(), program].into() })
    }
}

/// Options that make both sides behave alike: settings for Ringfort, arguments for the other server.
#[derive(Clone, Copy)]
pub(crate) struct ServerOptions {
    pub(crate) ours: &'static [&'static str],
    pub(crate) theirs: &'static [&'static str],
}

/// Ringfort does not wait for the disk, and Redis does not write to it.
pub(crate) const WITHOUT_FSYNC: ServerOptions = ServerOptions { ours: &["fsync=no"], theirs: &[] };
/// Every write is on disk before its reply.
pub(crate) const WITH_FSYNC: ServerOptions = ServerOptions {
    ours: &["fsync=always"],
    theirs: &["--appendonly", "yes", "--appendfsync", "always"],
};

/// A running server with a data folder of its own.
pub(crate) enum Server {
    Ours(Standalone),
    Theirs(Redis),
}

impl Server {
    /// Starts a server: side 0 is Ringfort, side 1 is redis-server.
    pub(crate) fn start(side: usize, options: ServerOptions) -> Server {
        if side == 0 { Server::ours(options) } else { Server::theirs(&Rival::redis(), options) }
    }

    pub(crate) fn ours(options: ServerOptions) -> Server {
        Server::Ours(Standalone::start(options.ours))
    }

    pub(crate) fn theirs(rival: &Rival, options: ServerOptions) -> Server {
        let program: Vec<&str> = rival.program.iter().map(String::as_str).collect();
        Server::Theirs(Redis::start_program(&program, options.theirs))
    }

    pub(crate) fn port(&self) -> u16 {
        match self {
            Server::Ours(server) => server.port,
            Server::Theirs(server) => server.port,
        }
    }

    pub(crate) fn process(&self) -> &Process {
        match self {
            Server::Ours(server) => &server.process,
            Server::Theirs(server) => &server.process,
        }
    }

    /// Kills it, starts it again with its data, and waits until it answers.
    pub(crate) fn restart(&mut self) {
        match self {
            Server::Ours(server) => {
                server.process.kill();
                server.start_again();
                server.wait_until_ready();
            }
            Server::Theirs(server) => {
                server.process.kill();
                server.start_again();
                server.wait_until_ready();
            }
        }
    }

    /// Runs a load against it.
    pub(crate) fn measure(&self, load: &Load) -> BenchResult<Sample> {
        load.run(self.port(), &[self.process().id()])
    }
}

/// Ringfort and a rival, both running during all cases of a scenario; the idle one uses no CPU time.
pub(crate) struct Pair {
    servers: [Server; 2],
    names: [&'static str; 2],
}

impl Pair {
    /// Two servers without data.
    pub(crate) fn empty(rival: &Rival, options: ServerOptions) -> Pair {
        let servers = [Server::ours(options), Server::theirs(rival, options)];
        Pair { servers, names: ["ringfort", rival.name] }
    }

    /// Two servers with the keys that a load reads and writes.
    pub(crate) fn filled(rival: &Rival, options: ServerOptions, load: &Load) -> BenchResult<Pair> {
        let pair = Pair::empty(rival, options);
        for server in &pair.servers {
            keys::fill(server.port(), load.range, load.value_bytes)?;
        }
        Ok(pair)
    }

    /// Runs a load against both in turn, with `prepare` before each.
    pub(crate) fn measure(
        &self,
        load: &Load,
        goals: &[(Measure, f64)],
        rounds: usize,
        prepare: impl Fn(&Server) -> BenchResult,
    ) -> BenchResult<Case> {
        Case::measure(load.to_string(), self.names, goals, rounds, |side| {
            prepare(&self.servers[side])?;
            self.servers[side].measure(load)
        })
    }

    /// Checks that both hold what the load wrote.
    pub(crate) fn check(&self, load: &Load) -> BenchResult {
        let mut servers = self.servers.iter();
        servers.try_for_each(|server| keys::check(server.port(), load.range, load.value_bytes))
    }
}
