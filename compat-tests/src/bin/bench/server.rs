//! Servers without replicas: Ringfort, and those that it is compared with.

use compat_tests::process::Process;
use compat_tests::redis::Redis;
use compat_tests::standalone::Standalone;

use crate::case::{BenchResult, Sample};
use crate::redis_benchmark::Load;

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
    /// Starts a server: side 0 is Ringfort, side 1 is Redis 8.8, and side 2 is Valkey 9.1.
    pub(crate) fn start(side: usize, options: ServerOptions) -> Server {
        match side {
            0 => Server::Ours(Standalone::start(options.ours)),
            1 => Server::Theirs(Redis::start_newer(options.theirs)),
            _ => Server::Theirs(Redis::start_valkey(options.theirs)),
        }
    }

    /// Starts all three sides.
    pub(crate) fn start_all(options: ServerOptions) -> [Server; 3] {
        [0, 1, 2].map(|side| Server::start(side, options))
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
