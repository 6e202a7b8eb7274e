//! Commands of all data types, on one node, against Redis and Valkey.

use compat_tests::client::Client;

use crate::case::{BenchResult, Case, Measure};
use crate::redis_benchmark::Load;
use crate::rivals::Rivals;
use crate::server::{Server, WITHOUT_FSYNC};

/// The default of redis-benchmark.
const CLIENTS: usize = 50;

/// Deep enough that the cost of a command is visible beside that of the system calls.
const PIPELINE: usize = 16;

/// Goal for the ratio of CPU time.
const GOAL: f64 = 0.9;

/// Number of different elements, fields and members.
const RANGE: usize = 100_000;

/// Writes before a load: enough that every pop finds an element.
const FILL_REQUESTS: u64 = 400_000;

/// A command, and the data that it needs.
struct Kind {
    command: &'static str,
    requests: u64,
    range: usize,
    /// Written before every load.
    fill: Option<&'static str>,
}

const fn kind(command: &'static str, requests: u64, fill: Option<&'static str>) -> Kind {
    Kind { command, requests, range: RANGE, fill }
}

/// The same commands as in redis-benchmark's built-in tests, but with different members.
const KINDS: [Kind; 12] = [
    kind("LPUSH mylist element:__rand_int__", 400_000, None),
    kind("LPOP mylist", 400_000, Some("LPUSH mylist element:__rand_int__")),
    kind("RPOP mylist", 400_000, Some("LPUSH mylist element:__rand_int__")),
    kind("LRANGE mylist 0 99", 60_000, Some("LPUSH mylist element:__rand_int__")),
    kind("SADD myset element:__rand_int__", 400_000, None),
    Kind { range: 1 << 40, ..kind("SPOP myset", 400_000, Some("SADD myset element:__rand_int__")) },
    kind("HSET myhash field:__rand_int__ value:__rand_int__", 400_000, None),
    kind(
        "HGET myhash field:__rand_int__",
        400_000,
        Some("HSET myhash field:__rand_int__ value:__rand_int__"),
    ),
    kind("ZADD myzset __rand_int__ element:__rand_int__", 400_000, None),
    kind("ZRANGE myzset 0 99", 60_000, Some("ZADD myzset __rand_int__ element:__rand_int__")),
    kind("XADD mystream * field value:__rand_int__", 400_000, None),
    kind("INCR counter:__rand_int__", 400_000, None),
];

/// `fsync no` against no persistence.
pub(crate) fn run(rounds: usize) -> BenchResult<Vec<Case>> {
    let mut rivals = Rivals::new(rounds)?;
    let servers = Server::start_all(WITHOUT_FSYNC);
    for Kind { command, requests, range, fill } in KINDS {
        let load =
            |command, requests| Load { range, ..Load::new(command, CLIENTS, PIPELINE, requests) };
        let goals = [(Measure::ServerUs, GOAL)];
        let measured = load(command, requests);
        rivals.measure(&measured.to_string(), &goals, |side| {
            let server = &servers[side];
            Client::connect(server.port()).map_err(|error| error.to_string())?.call(&["FLUSHALL"]);
            if let Some(command) = fill {
                server.measure(&load(command, FILL_REQUESTS))?;
            }
            server.measure(&measured)
        })?;
    }
    Ok(rivals.cases)
}
