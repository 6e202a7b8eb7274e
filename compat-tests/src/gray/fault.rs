//! Begins a gray fault, keeps it up, and ends it.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::Signal;

use super::Testbed;
use super::threads::Threads;
use crate::cgroup;
use crate::machines::log_in;
use crate::resp;

/// For how long a machine is stopped, and then runs. A pause is shorter than the election timeout.
const PAUSES: [Duration; 2] = [Duration::from_millis(300), Duration::from_millis(700)];
/// For how long a link is down, and then up.
const FLAPS: [Duration; 2] = [Duration::from_millis(1_500), Duration::from_millis(6_500)];
/// What an overlay network leaves of the hosts' MTU.
const PATH_MTU: u32 = 1_400;
/// Syncs are slow for this long before the leader dies.
const BEFORE_KILL: Duration = Duration::from_secs(3);
/// The heavy load on each machine, which leaves no core of a small host idle.
const HEAVY_CLIENTS: usize = 16;
const HEAVY_PIPELINE: usize = 64;
const HEAVY_VALUE_BYTES: usize = 256;

/// What happens to the victim. No fault is on the way between a client and its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It is so many milliseconds from the others, each way.
    Distance(u64),
    /// This percentage of its packets is lost, each way.
    Loss(u32),
    /// It gets this percentage of one core.
    Throttled(u32),
    /// It is stopped for 300 ms of every second.
    Pauses,
    /// No packet passes between it and the peer.
    Cut,
    /// None of its packets reaches the peer.
    CutOneWay,
    /// This percentage of the packets between it and the peer is lost, each way.
    LossyLink(u32),
    /// Only small packets pass between it and the peer.
    WrongMtu,
    /// It is cut off for 1.5 s of every 8.
    Flapping,
    /// Each of its syncs takes so many milliseconds.
    SlowDisk(u64),
    /// It is killed while syncs are slow.
    SlowSyncs {
        /// What each sync takes.
        ms: u64,
        /// On all machines, or only on the peer.
        is_everywhere: bool,
    },
    /// Its file system is frozen.
    HungDisk,
    /// Nothing: all machines get as many commands as they can take.
    HeavyLoad,
}

/// The machines that a fault involves.
#[derive(Clone, Copy, Debug)]
pub struct Roles {
    /// The one that it strikes.
    pub victim: usize,
    /// Another one.
    pub peer: usize,
}

impl Fault {
    /// By how much it delays a sync that the majority needs.
    pub fn sync_time(self) -> Duration {
        match self {
            Fault::SlowSyncs { ms, .. } => Duration::from_millis(ms),
            _ => Duration::ZERO,
        }
    }

    /// Whether the victim has to serve its clients too.
    pub(super) fn leaves_victim_healthy(self) -> bool {
        matches!(
            self,
            Fault::Cut
                | Fault::CutOneWay
                | Fault::LossyLink(_)
                | Fault::WrongMtu
                | Fault::HeavyLoad
        )
    }

    /// Keeps the fault up while `body` runs. Afterwards all machines run, but may not be ready yet.
    pub fn during<T>(
        self,
        testbed: &mut Testbed,
        roles: Roles,
        body: impl FnOnce(&Testbed) -> T,
    ) -> T {
        let Fault::SlowSyncs { is_everywhere, .. } = self else {
            let result = self.without_kill(testbed, roles, || body(testbed));
            testbed.machines.network().heal();
            return result;
        };
        let slow = (0..testbed.hosts).filter(|host| is_everywhere || *host == roles.peer);
        slow.clone().for_each(|host| testbed.machines.delay_syncs(host, self.sync_time()));
        std::thread::sleep(BEFORE_KILL);
        testbed.machines.kill(roles.victim);
        let result = body(testbed);
        slow.for_each(|host| testbed.machines.delay_syncs(host, Duration::ZERO));
        testbed.machines.start(roles.victim);
        result
    }

    fn without_kill<T>(self, testbed: &Testbed, roles: Roles, body: impl FnOnce() -> T) -> T {
        let Roles { victim, peer } = roles;
        let (network, process) = (testbed.machines.network(), testbed.machines.started(victim));
        match self {
            Fault::Distance(ms) => {
                let delay = |other| {
                    network.delay([victim, other], Duration::from_millis(ms), Duration::ZERO)
                };
                let _links: Vec<_> =
                    (0..testbed.hosts).filter(|host| *host != victim).map(delay).collect();
                body()
            }
            Fault::Loss(percent) => {
                network.lose_at(victim, percent);
                body()
            }
            Fault::Throttled(percent) => {
                let _quota = cgroup::Limit::cpu(process.id(), percent);
                body()
            }
            Fault::Pauses => alternate(
                PAUSES,
                || process.signal(Signal::STOP),
                || process.signal(Signal::CONT),
                body,
            ),
            Fault::Cut | Fault::CutOneWay => {
                network.cut(victim, peer);
                if self == Fault::Cut {
                    network.cut(peer, victim);
                }
                body()
            }
            Fault::LossyLink(percent) => {
                network.lose_between([victim, peer], percent);
                body()
            }
            Fault::WrongMtu => {
                network.drop_large_packets([victim, peer], PATH_MTU);
                body()
            }
            Fault::Flapping => {
                alternate(FLAPS, || network.isolate(victim), || network.heal(), body)
            }
            Fault::SlowDisk(ms) => {
                testbed.machines.delay_syncs(victim, Duration::from_millis(ms));
                let result = body();
                testbed.machines.delay_syncs(victim, Duration::ZERO);
                result
            }
            Fault::HungDisk => {
                let _frozen = testbed.disks[victim].freeze();
                body()
            }
            Fault::HeavyLoad => {
                let clients = load_heavily(testbed);
                let result = body();
                clients.stop();
                result
            }
            Fault::SlowSyncs { .. } => unreachable!("it kills the victim"),
        }
    }
}

/// Begins and ends a fault again and again while `body` runs.
fn alternate<T>(
    [bad, good]: [Duration; 2],
    begin: impl Fn() + Send,
    end: impl Fn() + Send,
    body: impl FnOnce() -> T,
) -> T {
    std::thread::scope(|scope| {
        let (_running, over) = mpsc::sync_channel::<()>(0);
        scope.spawn(move || {
            loop {
                begin();
                std::thread::sleep(bad);
                end();
                if over.recv_timeout(good) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        body()
    })
}

fn load_heavily(testbed: &Testbed) -> Threads<()> {
    let (mut clients, value) = (Threads::default(), "v".repeat(HEAVY_VALUE_BYTES));
    for number in 0..testbed.hosts * HEAVY_CLIENTS {
        let (port, mut requests) = (testbed.machines.port(number % testbed.hosts), Vec::new());
        for key in 0..HEAVY_PIPELINE {
            resp::request(&["SET", &format!("heavy:{number}:{key}"), &value], &mut requests);
        }
        clients.spawn(move |is_over| {
            let mut client = log_in(port).expect("a healthy machine accepts clients");
            while !is_over() {
                let replies = client.send(&requests).and_then(|()| client.frames(HEAVY_PIPELINE));
                let replies = replies.expect("a healthy machine answers");
                assert_eq!(replies.lines().find(|reply| *reply != "+OK"), None);
            }
        });
    }
    clients
}
