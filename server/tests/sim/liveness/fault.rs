//! The faults that last for ever, and what may be expected of a cluster that has one.

use std::time::Duration;

use raft::{Hang, Survival};
use test_support::Random;

use crate::deployment::Deployment;
use crate::net::{Host, Link};
use crate::node::Death;
use crate::{MS, now_ms, os, trace};

/// Time between two calls of [`Fault::act`].
pub const STEP_MS: u64 = 100;
/// The longest round trip, with its jitter.
const ROUND_TRIP_MS_MAX: u64 = 300;
/// Up to this share of a link's delay varies.
const JITTER_PERCENT: u64 = 10;
/// The longest round trip and sync of healthy machines in one place.
const LOCAL_MS: u64 = 3;
const SYNC_MS: [u64; 4] = [300, 500, 1_000, 2_000];
const FLAP_DOWN_MS: u64 = 1_500;
const FLAP_PERIOD_MS: u64 = 8_000;

/// `docs/internals/simulation.md` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    NoFault,
    OneDistant,
    EqualDistances,
    UnequalDistances,
    DistantFromBirth,
    ChangingDistances,
    SlowDisk,
    SlowDiskAndKill,
    SlowDisksAndKill,
    HungDisk,
    CutLink,
    OneWayCut,
    Loss15,
    Loss30,
    Starved,
    Pauses,
    Flapping,
}

/// A seed has the kind at its remainder.
pub const KINDS: [Kind; 17] = [
    Kind::NoFault,
    Kind::OneDistant,
    Kind::EqualDistances,
    Kind::UnequalDistances,
    Kind::DistantFromBirth,
    Kind::ChangingDistances,
    Kind::SlowDisk,
    Kind::SlowDiskAndKill,
    Kind::SlowDisksAndKill,
    Kind::HungDisk,
    Kind::CutLink,
    Kind::OneWayCut,
    Kind::Loss15,
    Kind::Loss30,
    Kind::Starved,
    Kind::Pauses,
    Kind::Flapping,
];

pub struct Fault {
    pub kind: Kind,
    hosts: usize,
    /// The hosts that it strikes or kills. One of them is a leader.
    target: Vec<Host>,
    /// The other end of a cut link, or the slow disk beside a killed leader.
    second: Vec<Host>,
    /// A round trip, a sync or a pause.
    size_ms: u64,
    /// When the leader is killed, or how often distances change or a pause begins.
    interval_ms: u64,
    random: Random,
}

impl Fault {
    /// A fault without a target.
    pub fn new(kind: Kind, hosts: usize, mut random: Random) -> Fault {
        let size_ms = match kind {
            Kind::SlowDisk | Kind::SlowDiskAndKill | Kind::SlowDisksAndKill => {
                *random.pick(&SYNC_MS)
            }
            Kind::Pauses => random.between(300, 900),
            Kind::ChangingDistances => ROUND_TRIP_MS_MAX,
            _ if random.percent(25) => ROUND_TRIP_MS_MAX,
            _ => random.between(50, ROUND_TRIP_MS_MAX),
        };
        let interval_ms = STEP_MS * random.between(10, if kind == Kind::Pauses { 20 } else { 50 });
        Fault { kind, hosts, target: Vec::new(), second: Vec::new(), size_ms, interval_ms, random }
    }

    /// Chooses the target: mostly the leader of shard 0. `with_neighbours`: its whole region too, as when pods share a
    /// machine.
    pub fn aim(&mut self, cluster: &impl Deployment, with_neighbours: bool) {
        let all = cluster.replicas();
        let shard = if self.random.percent(50) { 0 } else { self.random.pick(&all).1.shard.id() };
        let replicas = || all.iter().filter(|(_, node)| node.shard.id() == shard);
        let leader = replicas().max_by_key(|(_, node)| node.shard.group().leads());
        let around = |host: Host| -> Vec<Host> {
            let is_near =
                |other: &Host| *other == host || with_neighbours && region(*other) == region(host);
            (0..self.hosts).filter(is_near).collect()
        };
        self.target = around(leader.expect("the shard has replicas").0);
        let mut others: Vec<Host> = match self.kills() {
            true => replicas().map(|(host, _)| *host).collect(),
            false => (0..self.hosts).collect(),
        };
        others.retain(|host| !self.target.contains(host));
        self.second = around(*self.random.pick(&others));
        if self.kind == Kind::OneWayCut && self.random.percent(50) {
            std::mem::swap(&mut self.target, &mut self.second);
        }
    }

    fn kills(&self) -> bool {
        matches!(self.kind, Kind::SlowDiskAndKill | Kind::SlowDisksAndKill)
    }

    fn cuts(&self) -> bool {
        matches!(self.kind, Kind::CutLink | Kind::OneWayCut)
    }

    fn has_regions(&self) -> bool {
        matches!(
            self.kind,
            Kind::EqualDistances
                | Kind::UnequalDistances
                | Kind::DistantFromBirth
                | Kind::ChangingDistances
        )
    }

    /// Whether a host has to lose its leaders.
    pub fn is_sick(&self, host: Host) -> bool {
        self.target.contains(&host)
            && !(self.kind == Kind::NoFault || self.cuts() || self.has_regions())
    }

    /// The hosts that have to serve their clients.
    pub fn healthy(&self) -> Vec<Host> {
        let is_slow = |host| self.kind == Kind::SlowDiskAndKill && self.second.contains(&host);
        (0..self.hosts).filter(|host| !self.is_sick(*host) && !is_slow(*host)).collect()
    }

    pub fn is_end_of_cut(&self, host: Host) -> bool {
        self.cuts() && (self.target.contains(&host) || self.second.contains(&host))
    }

    /// The longest commit of the best majority: a round trip, the sync in progress, and the entry's own.
    pub fn commit_ms(&self) -> u64 {
        let round_trip_ms = LOCAL_MS + if self.has_regions() { self.size_ms } else { 0 };
        round_trip_ms + 2 * (LOCAL_MS + if self.kills() { self.size_ms } else { 0 })
    }

    /// Its age when its last part strikes.
    pub fn onset_ms(&self) -> u64 {
        if self.kills() { self.interval_ms } else { 0 }
    }

    /// Does what is due at this age of the fault.
    pub fn act(&mut self, cluster: &mut impl Deployment, age_ms: u64) {
        if age_ms == 0 {
            self.begin(cluster);
        }
        let is_due = age_ms.is_multiple_of(self.interval_ms);
        match self.kind {
            Kind::ChangingDistances if is_due => self.set_distances(),
            Kind::Starved => self.freeze(cluster, STEP_MS - STEP_MS / 20),
            Kind::Pauses if is_due => self.freeze(cluster, self.size_ms),
            Kind::Flapping if [0, FLAP_DOWN_MS].contains(&(age_ms % FLAP_PERIOD_MS)) => {
                let is_down = age_ms.is_multiple_of(FLAP_PERIOD_MS);
                trace::note(if is_down {
                    "fault: the link is down"
                } else {
                    "fault: the link is up"
                });
                self.links_of_target()
                    .for_each(|(from, to)| os::net(|net| net.set_cut(from, to, is_down)));
            }
            _ if self.kills() && age_ms == self.interval_ms => {
                let power = Death::Power(Survival::Torn { seed: self.random.bits() });
                let death = *self.random.pick(&[Death::Process, power]);
                self.target.iter().for_each(|host| cluster.kill(*host, death));
            }
            _ => {}
        }
    }

    fn begin(&mut self, cluster: &impl Deployment) {
        let slow_down =
            |host: &Host| cluster.disk(*host).delay_syncs(Duration::from_millis(self.size_ms));
        let set_links = |link: Link| {
            os::net(|net| net.links.extend(self.links_of_target().map(|ends| (ends, link))))
        };
        match self.kind {
            Kind::OneDistant => {
                set_links(Link { delay_ns: self.size_ms * MS / 2, ..Link::default() })
            }
            Kind::Loss15 => set_links(Link { loss_percent: 15, ..Link::default() }),
            Kind::Loss30 => set_links(Link { loss_percent: 30, ..Link::default() }),
            Kind::EqualDistances | Kind::UnequalDistances => self.set_distances(),
            Kind::SlowDisk => self.target.iter().for_each(slow_down),
            Kind::SlowDiskAndKill => self.second.iter().for_each(slow_down),
            Kind::SlowDisksAndKill => (0..self.hosts).for_each(|host| slow_down(&host)),
            Kind::HungDisk => {
                self.target.iter().for_each(|host| cluster.disk(*host).hang(Hang::Timed))
            }
            Kind::CutLink | Kind::OneWayCut => {
                for (from, to) in self.links_of_target() {
                    let is_cut = self.second.contains(&to)
                        || self.kind == Kind::CutLink && self.second.contains(&from);
                    os::net(|net| net.set_cut(from, to, is_cut));
                }
            }
            _ => {}
        }
    }

    fn freeze(&self, cluster: &mut impl Deployment, for_ms: u64) {
        self.target
            .iter()
            .for_each(|host| cluster.machine(*host).freeze(now_ms() * MS, for_ms * MS));
    }

    fn links(&self) -> impl Iterator<Item = (Host, Host)> {
        (0..self.hosts).flat_map(|from| (0..self.hosts).map(move |to| (from, to)))
    }

    fn links_of_target(&self) -> impl Iterator<Item = (Host, Host)> {
        self.links().filter(|(from, to)| self.target.contains(from) != self.target.contains(to))
    }

    /// Moves the three regions apart.
    pub fn set_distances(&mut self) {
        let (kind, random) = (self.kind, &mut self.random);
        let longest_ms = match kind {
            Kind::ChangingDistances => *random.pick(&[0, self.size_ms / 3, self.size_ms]),
            _ => self.size_ms,
        };
        let mut round_trips_ms = [longest_ms; 3];
        if kind == Kind::UnequalDistances || kind != Kind::EqualDistances && random.percent(50) {
            round_trips_ms.fill_with(|| random.between(0, longest_ms));
            round_trips_ms[random.index(3)] = longest_ms;
        }
        trace::note(&format!(
            "fault: regions 1-2, 1-3 and 2-3 have round trips of {round_trips_ms:?} ms"
        ));
        for (from, to) in self.links().filter(|(from, to)| region(*from) != region(*to)) {
            let most_ns = round_trips_ms[region(from) + region(to) - 1] * MS / 2;
            let jitter_ns = most_ns * JITTER_PERCENT / 100;
            let link = Link { delay_ns: most_ns - jitter_ns, jitter_ns, loss_percent: 0 };
            os::net(|net| net.links.insert((from, to), link));
        }
    }

    /// Ends it once liveness was checked, so that all replicas can be compared.
    pub fn repair(&self, cluster: &mut impl Deployment) {
        trace::note("fault: repaired");
        os::net(|net| {
            net.links.clear();
            net.restore_links();
        });
        for disk in (0..self.hosts).map(|host| cluster.disk(host)) {
            disk.hang(Hang::None);
            disk.delay_syncs(Duration::ZERO);
        }
        self.target.iter().filter(|_| self.kills()).for_each(|host| cluster.revive(*host));
    }

    /// Its kind and parameters, with hosts counted from 1 as in the trace.
    pub fn describe(&self) -> String {
        let Fault { kind, size_ms, interval_ms, .. } = self;
        let [target, second] =
            [&self.target, &self.second].map(|hosts| Vec::from_iter(hosts.iter().map(|it| it + 1)));
        let details = match kind {
            Kind::NoFault => String::new(),
            Kind::OneDistant | Kind::SlowDisk => format!(", {size_ms} ms at {target:?}"),
            Kind::SlowDiskAndKill => format!(", {size_ms} ms at {second:?}, {target:?} killed"),
            Kind::SlowDisksAndKill => format!(", {size_ms} ms, {target:?} killed"),
            Kind::Pauses => format!(", {size_ms} of every {interval_ms} ms at {target:?}"),
            _ if self.cuts() => format!(" from {target:?} to {second:?}"),
            _ if self.has_regions() => format!(", round trips up to {size_ms} ms"),
            _ => format!(" at {target:?}"),
        };
        format!("{kind:?}{details}")
    }
}

fn region(host: Host) -> usize {
    host % 3
}
