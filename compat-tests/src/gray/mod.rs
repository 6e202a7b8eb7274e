//! Gray faults: a machine or a link works badly, but does not fail. Each scenario has goals for the other machines.
//!
//! A lost write, a stale read or a missed message panics. A missed goal is reported with the figures.

mod fault;
mod load;
mod measurement;
pub mod stranded;
mod subscribers;
mod testbed;
mod threads;

use std::time::Duration;

pub use self::fault::{Fault, Roles};
pub use self::measurement::{Report, TABLE_HEAD};
pub use self::subscribers::Subscribers;
pub use self::testbed::{POLL_INTERVAL, Testbed};

/// The time that the cluster has to react to a fault before it is measured.
pub const SETTLING: Duration = Duration::from_secs(10);

/// A fault, the cluster that it strikes, and what must hold.
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its description in the manual.
    pub about: &'static str,
    /// What happens.
    pub fault: Fault,
    /// The number of machines.
    pub hosts: usize,
    shards: usize,
    /// How long the fault lasts by default.
    pub length: Duration,
    /// Besides these, every shard takes writes at every healthy machine, whose subscribers stay connected.
    goals: &'static [Goal],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// At least this percentage of the throughput is kept.
    Throughput(u32),
    /// The 99th percentile stays within three times that before the fault.
    Latency,
    /// The victim leads no shard in the end.
    Demoted,
    /// The victim becomes a leader at most so often.
    Returns(usize),
    /// The victim's shard takes a write again within a few syncs.
    Failover,
    /// There is no election.
    SameLeaders,
}

const DEGRADED: Scenario = Scenario {
    name: "",
    about: "",
    fault: Fault::Pauses,
    hosts: 3,
    shards: 3,
    length: Duration::from_secs(25),
    goals: &[Goal::Throughput(80), Goal::Latency, Goal::Demoted],
};
const CUT: Scenario =
    Scenario { fault: Fault::Cut, goals: &[Goal::Throughput(60), Goal::Latency], ..DEGRADED };
const SLOW: Scenario = Scenario { goals: &[Goal::Failover], ..DEGRADED };

/// All scenarios.
pub static SCENARIOS: [Scenario; 18] = [
    Scenario {
        name: "distant",
        about: "50 ms away, each way",
        fault: Fault::Distance(50),
        goals: &[Goal::Throughput(80), Goal::Latency],
        ..DEGRADED
    },
    Scenario { name: "loss-15", about: "15 % packet loss", fault: Fault::Loss(15), ..DEGRADED },
    Scenario { name: "loss-30", about: "30 % packet loss", fault: Fault::Loss(30), ..DEGRADED },
    Scenario {
        name: "throttled",
        about: "a twentieth of a core",
        fault: Fault::Throttled(5),
        ..DEGRADED
    },
    Scenario {
        name: "pauses",
        about: "stopped for 300 ms of every second",
        fault: Fault::Pauses,
        ..DEGRADED
    },
    Scenario {
        name: "slow-syncs",
        about: "syncs of 2 s",
        fault: Fault::SlowDisk(2_000),
        ..DEGRADED
    },
    Scenario { name: "cut", about: "link to one other machine cut", ..CUT },
    Scenario {
        name: "cut-one-way",
        about: "link cut in one direction",
        fault: Fault::CutOneWay,
        ..CUT
    },
    Scenario {
        name: "cut-of-six",
        about: "six machines, link to one without the shard cut",
        hosts: 6,
        ..CUT
    },
    Scenario {
        name: "lossy-link",
        about: "15 % packet loss on one link",
        fault: Fault::LossyLink(15),
        ..CUT
    },
    Scenario {
        name: "wrong-mtu",
        about: "one link drops full packets",
        fault: Fault::WrongMtu,
        ..CUT
    },
    Scenario {
        name: "flapping",
        about: "link down for 1.5 s of every 8",
        fault: Fault::Flapping,
        length: Duration::from_secs(600),
        goals: &[Goal::Returns(3), Goal::Latency],
        ..DEGRADED
    },
    Scenario {
        name: "slow-disk",
        about: "killed, syncs of 400 ms on another machine",
        fault: Fault::SlowSyncs { ms: 400, is_everywhere: false },
        ..SLOW
    },
    Scenario {
        name: "slow-disks",
        about: "killed, syncs of 400 ms on all machines",
        fault: Fault::SlowSyncs { ms: 400, is_everywhere: true },
        ..SLOW
    },
    Scenario {
        name: "slowest-disk",
        about: "killed, syncs of 2 s on another machine",
        fault: Fault::SlowSyncs { ms: 2_000, is_everywhere: false },
        ..SLOW
    },
    Scenario {
        name: "slowest-disks",
        about: "killed, syncs of 2 s on all machines",
        fault: Fault::SlowSyncs { ms: 2_000, is_everywhere: true },
        ..SLOW
    },
    Scenario {
        name: "hung-disk",
        about: "nine shards, disk hangs",
        fault: Fault::HungDisk,
        shards: 9,
        ..DEGRADED
    },
    Scenario {
        name: "heavy-load",
        about: "none, equal heavy load on all machines",
        fault: Fault::HeavyLoad,
        goals: &[Goal::SameLeaders],
        ..DEGRADED
    },
];
