//! `bench [--rounds N] [SCENARIO]...`: compares Ringfort's performance with that of other servers.
//!
//! Every figure is a ratio to another server that ran on the same machine in the same minute. Rounds
//! alternate between the two, so that a disturbance affects both. Every load is bounded in requests and in
//! time, no reply may be an error, and written values are read back. Does not test correctness, and does not
//! build the server: `cargo xtask bench` does, and passes it in `RINGFORT_BIN`.
//!
//! Each scenario is a file. They share: `case` and `rivals`, comparisons; `server` and `replicas`, the compared
//! servers; `patterns`, `redis_benchmark` and `load`, the load generators; `cpu_time` and `machine`, the
//! measurements. `report`, `chart` and `page` write the results.

mod across;
mod busy;
mod case;
mod chart;
mod checkpoint;
mod connections;
mod cpu_time;
mod flames;
mod follower;
mod instructions;
mod keys;
mod load;
mod machine;
mod memory;
mod moving;
mod page;
mod patterns;
mod programs;
mod publish;
mod queues;
mod redis_benchmark;
mod replicas;
mod replicated;
mod report;
mod restart;
mod rivals;
mod server;
mod shards;
mod single;
mod summary;
mod system_calls;
mod target;
mod tracing;
mod type_memory;
mod types;
mod zones;

use std::process::ExitCode;

use case::{BenchResult, Case, ROWS_VARIABLE};
use compat_tests::section::is_blessing;

/// A scenario, with a description of what it compares.
struct Scenario {
    name: &'static str,
    about: &'static str,
    run: fn(usize) -> BenchResult<Vec<Case>>,
}

const SCENARIOS: [Scenario; 25] = [
    Scenario {
        name: summary::NAME,
        about: "the page about performance: against Redis 8.8, Valkey 9.1 and etcd",
        run: summary::run,
    },
    Scenario {
        name: shards::NAME,
        about: "three machines with TLS and a password, clients at all of them: 3 and 12 shards, against one",
        run: shards::on_three_machines,
    },
    Scenario {
        name: "machines",
        about: "nine machines with nine shards and three times the clients, against three with three",
        run: shards::on_more_machines,
    },
    Scenario {
        name: "publish",
        about: "PUBLISH at one of three machines to subscribers at the others, against one Redis",
        run: publish::run,
    },
    Scenario {
        name: "programs",
        about: "what programs send, fsync always: one node and three replicas, against Redis and Valkey",
        run: programs::run,
    },
    Scenario {
        name: "zones",
        about: "three replicas 2 ms apart: a hundred independent clients, against one alone",
        run: zones::run,
    },
    Scenario {
        name: "queues",
        about: "BullMQ and Sidekiq, fsync always, against a single Redis and Valkey",
        run: queues::run,
    },
    Scenario {
        name: "single",
        about: "one replica, fsync no, against Redis and Valkey without persistence",
        run: single::run,
    },
    Scenario {
        name: "types",
        about: "the families' commands, one replica, fsync no, against Redis and Valkey",
        run: types::run,
    },
    Scenario {
        name: "replicated",
        about: "three replicas, fsync always, against etcd with three members",
        run: replicated::run,
    },
    Scenario {
        name: "busy",
        about: "three replicas on a machine that is far too busy, against etcd with three members",
        run: busy::run,
    },
    Scenario {
        name: "follower",
        about: "three replicas, fsync always: clients of a follower, against clients of the leader",
        run: follower::run,
    },
    Scenario {
        name: "across",
        about: "three shards of three replicas, fsync always: keys of several shards, against one hash tag",
        run: across::run,
    },
    Scenario {
        name: "memory",
        about: "memory without keys and with 1,000,000, against Redis and Valkey",
        run: memory::run,
    },
    Scenario {
        name: "type-memory",
        about: "memory per element of small and of large collections, against Redis",
        run: type_memory::run,
    },
    Scenario {
        name: "connections",
        about: "many connections: idle, active, subscribed, slow readers; against Redis",
        run: connections::run,
    },
    Scenario {
        name: "checkpoint",
        about: "a checkpoint of 1,000,000 keys under load, against Redis's BGSAVE",
        run: checkpoint::million,
    },
    Scenario {
        name: "checkpoint-10m",
        about: "the same of 10,000,000 keys; takes 6 GiB of memory and 4 GiB of disk",
        run: checkpoint::ten_million,
    },
    Scenario {
        name: "restart",
        about: "from kill -9 to serving 1,000,000 keys, against Redis",
        run: restart::million,
    },
    Scenario {
        name: "restart-10m",
        about: "the same of 10,000,000 keys; takes 6 GiB of memory and 4 GiB of disk",
        run: restart::ten_million,
    },
    Scenario {
        name: "moving",
        about: "writes while half of 1,000,000 keys migrate to another shard, and without that",
        run: moving::run,
    },
    Scenario {
        name: "tracing",
        about: "one replica, fsync no: with ringfort-trace beside it, against without",
        run: tracing::run,
    },
    Scenario {
        name: "instructions",
        about: "instructions for each command, counted by valgrind, against Debian's Redis",
        run: instructions::run,
    },
    Scenario {
        name: "system-calls",
        about: "system calls and context switches for each replicated SET, at the leader and at a follower",
        run: system_calls::run,
    },
    Scenario {
        name: "flames",
        about: "flame graphs of both servers under load, and of three replicas",
        run: flames::run,
    },
];

/// Default number of rounds: enough for a median, without taking minutes.
const ROUNDS: usize = 5;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> BenchResult {
    let (rounds, names) = match arguments {
        [flag, count, names @ ..] if flag == "--rounds" => {
            (count.parse().map_err(|_| format!("--rounds {count}: not a number"))?, names)
        }
        names => (ROUNDS, names),
    };
    let mut chosen: Vec<&Scenario> = Vec::new();
    for name in names {
        let found = SCENARIOS.iter().find(|scenario| scenario.name == name);
        chosen.push(found.ok_or_else(|| usage(name))?);
    }
    if chosen.is_empty() {
        chosen.extend(&SCENARIOS);
    }
    if is_blessing() && std::env::var_os(ROWS_VARIABLE).is_some() {
        return Err(format!("the page needs all rows: unset {ROWS_VARIABLE}"));
    }
    let machine = machine::describe()?;
    println!("{}", machine.line());
    for scenario in chosen {
        let mut cases = (scenario.run)(rounds)?;
        cases.retain(|case| !case.rounds.is_empty());
        if cases.is_empty() {
            continue;
        }
        report::print(scenario.name, scenario.about, rounds, &cases);
        let file = report::write(scenario.name, scenario.about, &machine, &cases)?;
        let chart = chart::draw(scenario.name, scenario.about, &cases)?;
        println!("written to {} and {}", file.display(), chart.display());
        if is_blessing() && scenario.name == summary::NAME {
            page::write(rounds, &machine, &cases)?;
        } else if is_blessing() && scenario.name == shards::NAME {
            shards::write_table(&cases);
        }
    }
    Ok(())
}

fn usage(unknown: &str) -> String {
    let mut text = format!("no scenario `{unknown}`; bench [--rounds N] [SCENARIO]...");
    for scenario in &SCENARIOS {
        text.push_str(&format!("\n  {:<14}{}", scenario.name, scenario.about));
    }
    text
}
