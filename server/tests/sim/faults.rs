//! Injects faults, and repairs them later.
//!
//! Each seed has only a few kinds of faults. With all kinds at once, no cluster would reach the states in which
//! the next fault does harm.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use base::unix_ms;
use cluster::topology::Change;
use keyspace::{Call, Clock};
use raft::{Hang, Survival};

use super::aim::Aim;
use super::net::{Host, LinkQuality};
use super::node::{Death, Plan};
use super::planted::Planted;
use super::world::World;
use super::{MS, PEER_PORT, names, os, trace};
use ringfort::node::Node;
use test_support::Random;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `kill -9`
    Kill,
    /// One machine loses its power.
    PowerCut,
    /// All machines lose their power at once.
    Blackout,
    /// A machine loses its power in the middle of a change of its disk.
    TornWrite,
    /// A process is stopped for a while.
    Freeze,
    /// A machine sleeps for a while.
    Sleep,
    /// One node can exchange packets only with clients.
    Isolate,
    /// One direction between two nodes is cut.
    OneWay,
    /// Packets are lost and delayed.
    Storm,
    /// The disk fails a write or a sync.
    DiskError,
    /// The disk is full.
    DiskFull,
    /// A wall clock is set forward or back.
    CalendarJump,
    /// Clocks go a little faster or slower.
    ClockRate,
    /// Leadership is transferred.
    Transfer,
    /// A node is asked to stop, and starts again.
    Restart,
    /// Slots move to other shards.
    Scale,
    /// A replica leaves its shard, and comes back later.
    Leave,
    /// A process is killed, and cannot read its log when it starts again.
    ReadError,
    /// A bit flips in a log that is read again later. A node that notices it never runs again, so this happens
    /// only once.
    BitFlip,
    /// One wall clock, or all of them, are wrong by years for a while.
    CalendarLeap,
    /// A disk neither finishes nor fails for a while.
    DiskHang,
    /// For a while, the names of two nodes lead to each other.
    AddressSwap,
}

const KINDS: [Kind; 22] = [
    Kind::Kill,
    Kind::PowerCut,
    Kind::Blackout,
    Kind::TornWrite,
    Kind::Freeze,
    Kind::Sleep,
    Kind::Isolate,
    Kind::OneWay,
    Kind::Storm,
    Kind::DiskError,
    Kind::DiskFull,
    Kind::CalendarJump,
    Kind::ClockRate,
    Kind::Transfer,
    Kind::Restart,
    Kind::Scale,
    Kind::Leave,
    Kind::ReadError,
    Kind::BitFlip,
    Kind::CalendarLeap,
    Kind::DiskHang,
    Kind::AddressSwap,
];
/// The number of kinds that older seeds use.
const KINDS_AT_FIRST: usize = 17;

/// Kinds that a seed has.
const KINDS_EACH: (u64, u64) = (2, 6);
/// With weights from 1 to this, about a fifth of the slots move each time.
const WEIGHT_MAX: u64 = 4;
/// The largest drift of clocks, in millionths: as much as leases allow for.
const DRIFT_PPM: u64 = 4_000;

/// Packets that peers sent to a sleeping machine arrive at the next retransmission, after clients have
/// connected again.
const RETRANSMISSION_MS: u64 = 250;

/// A year in nanoseconds.
pub const YEAR_NS: i64 = 365 * 24 * 3_600 * 1_000 * MS as i64;

/// A repair that is due later.
#[derive(Clone, Copy)]
enum Repair {
    Link(Host, Host),
    LinkQuality,
    Members,
    /// Kills a process, so that its disk is read again.
    Damage(Host),
    Clock(Host),
    Disk(Host),
    Addresses,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Faults {
    kinds: Vec<Kind>,
    /// Kinds that are chosen half of the time.
    frequent: Vec<Kind>,
    random: Option<Random>,
    pause_ms: (u64, u64),
    next_ns: u64,
    aim: Option<Aim>,
    /// How often a fault has met each step of a transaction.
    pub steps_hit: BTreeMap<String, u64>,
    repairs: BTreeMap<u64, Repair>,
    /// Machines that will lose their power during a change of their disk.
    torn: BTreeMap<Host, Survival>,
    /// How often each kind happened.
    pub counts: BTreeMap<Kind, u64>,
}

impl Faults {
    /// Faults of a seed, the first of them after `first_ns`.
    pub fn new(mut random: Random, first_ns: u64, plan: &Plan) -> Faults {
        let known = if plan.is_full || plan.transactions.is_some() {
            &KINDS[..]
        } else {
            &KINDS[..KINDS_AT_FIRST]
        };
        let mut kinds: Vec<Kind> =
            (0..random.between(KINDS_EACH.0, KINDS_EACH.1)).map(|_| *random.pick(known)).collect();
        kinds.extend((plan.shards > 1).then_some(Kind::Scale));
        let frequent = plan.planted.map(revealing_kinds).unwrap_or_default();
        kinds.sort_unstable();
        kinds.dedup();
        if plan.shards == 1 && kinds == [Kind::Scale] {
            // There is nothing to scale, and so nothing would happen.
            kinds = vec![Kind::Kill];
        }
        let shortest = random.between(50, 400);
        Faults {
            kinds,
            frequent,
            pause_ms: (shortest, shortest + random.between(100, 1_500)),
            random: Some(random),
            next_ns: first_ns,
            ..Faults::default()
        }
    }

    /// No faults at all.
    pub fn none() -> Faults {
        Faults { next_ns: u64::MAX, ..Faults::default() }
    }

    /// Sets the time of the first fault.
    pub fn begin(&mut self, first_ns: u64) {
        self.next_ns = first_ns;
    }

    /// When the next fault or repair is due.
    pub fn next_ns(&self) -> u64 {
        let repair = self.repairs.first_key_value().map_or(u64::MAX, |(at, _)| *at);
        repair.min(self.next_ns)
    }

    /// How a machine is to lose its power during a change of its disk, if it is.
    pub fn cuts(&self, host: Host) -> Option<Survival> {
        self.torn.get(&host).copied()
    }

    /// Carries out the faults and repairs that are due.
    pub fn act(&mut self, world: &mut World) {
        while let Some(entry) = self.repairs.first_entry()
            && *entry.key() <= world.now_ns
        {
            match entry.remove() {
                Repair::Link(from, to) => os::net(|net| net.set_cut(from, to, false)),
                Repair::LinkQuality => os::net(|net| net.link_quality = LinkQuality::default()),
                Repair::Clock(host) => world.nodes[host].machine.correct_clock(),
                Repair::Disk(host) => world.nodes[host].log.hang(Hang::None),
                Repair::Addresses => os::net(|net| net.misdirected.clear()),
                Repair::Members => drop(repair_members(world)),
                Repair::Damage(host) => {
                    world.nodes[host].die(&world.plan, world.now_ns, Death::Process, 100 * MS);
                }
            }
        }
        self.follow_aim(world);
        if self.next_ns > world.now_ns {
            return;
        }
        let mut random = self.random.take().expect("it is put back");
        let frequent = !self.frequent.is_empty() && random.percent(50);
        let kind = *random.pick(if frequent { &self.frequent } else { &self.kinds });
        let host = choose_host(world, &mut random);
        self.aim = world.plan.transactions.and_then(|_| Aim::choose(kind, host, &mut random));
        if self.aim.is_none() {
            self.strike(world, &mut random, kind, host);
        }
        self.next_ns = world.now_ns + random.between(self.pause_ms.0, self.pause_ms.1) * MS;
        self.random = Some(random);
    }

    /// Whether a fault waits for a step of a transaction.
    pub fn is_aiming(&self) -> bool {
        self.aim.is_some()
    }

    /// Carries it out if that step has just been taken.
    fn follow_aim(&mut self, world: &mut World) {
        let Some(host) = self.aim.as_mut().and_then(|aim| aim.victim(&world.nodes)) else { return };
        let (Aim { kind, step, .. }, mut random) =
            self.aim.take().zip(self.random.take()).expect("both are there");
        if self.strike(world, &mut random, kind, host) {
            *self.steps_hit.entry(format!("at {step:?}")).or_default() += 1;
        }
        self.random = Some(random);
    }

    fn strike(&mut self, world: &mut World, random: &mut Random, kind: Kind, host: Host) -> bool {
        let is_injected = self.inject(world, random, kind, host);
        if is_injected {
            trace::note(&format!("fault: {kind:?} at node {}", host + 1));
            *self.counts.entry(kind).or_default() += 1;
        }
        is_injected
    }

    /// Ends all faults for good.
    pub fn cease(&mut self, world: &mut World) {
        trace::note("all faults are over");
        (self.next_ns, self.aim) = (u64::MAX, None);
        self.repairs.clear();
        os::net(|net| {
            net.restore_links();
            net.misdirected.clear();
            net.link_quality = LinkQuality::default();
        });
        for node in &mut world.nodes {
            node.machine.set_rate(world.now_ns, 1_000_000);
            node.machine.correct_clock();
            node.log.hang(Hang::None);
        }
    }

    fn repair_later(&mut self, world: &World, after_ms: u64, repair: Repair) {
        let mut at = world.now_ns + after_ms * MS;
        while self.repairs.contains_key(&at) {
            at += 1;
        }
        self.repairs.insert(at, repair);
    }

    /// Injects a fault. Returns whether that was possible.
    #[expect(clippy::too_many_lines, reason = "one arm for each kind of fault")]
    fn inject(&mut self, world: &mut World, random: &mut Random, kind: Kind, host: Host) -> bool {
        let now_ns = world.now_ns;
        let pause_ns = random.between(20, 1_200) * MS;
        let others = (0..world.nodes.len()).filter(|other| *other != host);
        match kind {
            Kind::Kill => {
                world.nodes[host].die(&world.plan, now_ns, Death::Process, pause_ns);
            }
            Kind::PowerCut => {
                let death = Death::Power(survival(random));
                world.nodes[host].die(&world.plan, now_ns, death, pause_ns);
            }
            Kind::Blackout => {
                for node in &mut world.nodes {
                    let pause_ns = pause_ns + random.below(200) * MS;
                    node.die(&world.plan, now_ns, Death::Power(survival(random)), pause_ns);
                }
            }
            Kind::TornWrite => {
                let log = &world.nodes[host].log;
                log.crash_at(log.operations() + random.between(1, 12));
                self.torn.insert(host, survival(random));
            }
            Kind::Freeze => world.nodes[host].machine.freeze(now_ns, pause_ns),
            Kind::Sleep => {
                let counts = world.plan.planted != Some(Planted::SleepNotCounted);
                world.nodes[host].machine.sleep(now_ns, pause_ns, counts);
                let lasts_ms = pause_ns / MS + RETRANSMISSION_MS;
                for other in others {
                    os::net(|net| net.set_cut(other, host, true));
                    self.repair_later(world, lasts_ms, Repair::Link(other, host));
                }
            }
            Kind::Isolate => {
                let lasts_ms = random.between(100, 2_500);
                for other in others {
                    for (from, to) in [(host, other), (other, host)] {
                        os::net(|net| net.set_cut(from, to, true));
                        self.repair_later(world, lasts_ms, Repair::Link(from, to));
                    }
                }
            }
            Kind::OneWay => {
                let other = *random.pick(&others.collect::<Vec<_>>());
                let (from, to) = if random.percent(50) { (host, other) } else { (other, host) };
                os::net(|net| net.set_cut(from, to, true));
                self.repair_later(world, random.between(100, 2_500), Repair::Link(from, to));
            }
            Kind::Storm => {
                let (lost, delay_ms) = (random.below(60), random.between(1, 80));
                let link_quality = LinkQuality { lost, delay_ns_max: delay_ms * MS };
                os::net(|net| net.link_quality = link_quality);
                self.repair_later(world, random.between(100, 2_000), Repair::LinkQuality);
            }
            Kind::DiskError | Kind::DiskFull => {
                let full = kind == Kind::DiskFull;
                let error = if full { ErrorKind::StorageFull } else { ErrorKind::Other };
                let log = &world.nodes[host].log;
                log.fail_at(log.operations() + random.between(1, 12), error);
            }
            Kind::CalendarJump => {
                let by_ms = random.between(10, 20_000) as i64;
                let by_ms = if random.percent(50) { by_ms } else { -by_ms };
                world.nodes[host].machine.jump(by_ms * MS as i64);
            }
            Kind::ClockRate => {
                let drifts = world.plan.planted == Some(Planted::ClocksDrift);
                for (index, node) in world.nodes.iter_mut().enumerate() {
                    let rate = match drifts {
                        // `host` is mostly a leader. With a slow clock, it trusts its lease for longer than the
                        // others wait before an election.
                        true if index == host => 550_000,
                        true => 1_450_000,
                        false => 1_000_000 - DRIFT_PPM + random.below(2 * DRIFT_PPM),
                    };
                    node.machine.set_rate(now_ns, rate);
                }
            }
            Kind::Transfer => return transfer(world, host, random),
            Kind::Restart => world.nodes[host].ask_to_stop(now_ns),
            Kind::Scale => return scale(world, host, random),
            Kind::Leave => {
                self.repair_later(world, random.between(200, 2_000), Repair::Members);
                return leave(world, host, random);
            }
            Kind::ReadError => {
                world.nodes[host].die(&world.plan, now_ns, Death::Process, pause_ns);
                world.nodes[host].log.fail_read(Some(random.below(6)));
            }
            Kind::BitFlip => {
                self.repair_later(world, random.between(300, 1_500), Repair::Damage(host));
                return damage(world, host, random);
            }
            Kind::CalendarLeap => {
                let by_ns = if random.percent(70) { YEAR_NS } else { -YEAR_NS };
                let are_all_wrong = random.percent(40);
                for wrong in others.filter(|_| are_all_wrong).chain([host]) {
                    world.nodes[wrong].machine.jump(by_ns);
                    self.repair_later(world, random.between(100, 2_000), Repair::Clock(wrong));
                }
            }
            Kind::DiskHang => {
                world.nodes[host].log.hang(Hang::Timed);
                self.repair_later(world, random.between(100, 6_000), Repair::Disk(host));
            }
            Kind::AddressSwap => {
                let other = *random.pick(&others.collect::<Vec<_>>());
                exchange_addresses(&[host, other], world.nodes.len());
                self.repair_later(world, random.between(100, 2_000), Repair::Addresses);
            }
        }
        if world.plan.planted == Some(Planted::ReplicaDiverges) {
            diverge(world, host);
        }
        true
    }
}

/// The kinds of faults without which a planted bug would not show.
fn revealing_kinds(planted: Planted) -> Vec<Kind> {
    match planted {
        Planted::AnswerBeforeFsync
        | Planted::DataNotSynced
        | Planted::NamesNotSynced
        | Planted::Staging(_)
        | Planted::CheckpointNotSynced => {
            vec![Kind::Blackout]
        }
        Planted::AnyReplicaAnswers => vec![Kind::Isolate],
        Planted::ClocksDrift => vec![Kind::ClockRate, Kind::Isolate],
        Planted::SleepNotCounted => vec![Kind::Sleep],
        Planted::DiskForgotten => vec![Kind::Kill],
        Planted::UnknownIsCalledFailure
        | Planted::UnknownIsRepeated
        | Planted::TokenForgotten
        | Planted::Across(_)
        | Planted::Messages(_)
        | Planted::Search(_)
        | Planted::Liveness(_) => {
            vec![Kind::Kill, Kind::Isolate]
        }
        Planted::RepliesCross
        | Planted::ReplicaDiverges
        | Planted::IdentityIsName
        | Planted::TimeOnlyRises
        | Planted::HangNotNoticed
        | Planted::CopyNotNoticed
        | Planted::AddressesForgotten
        | Planted::ServedBelowLevel
        | Planted::AddressesKept => Vec::new(),
    }
}

/// Lets the name of each of these nodes lead to the next one, and ends the connections of all `nodes` to them.
pub fn exchange_addresses(hosts: &[Host], nodes: usize) {
    os::net(|net| {
        for (&host, &next) in hosts.iter().zip(hosts.iter().cycle().skip(1)) {
            net.misdirected.insert(host, next);
            (0..nodes).for_each(|from| net.reset_connections(from, host));
        }
    });
}

fn survival(random: &mut Random) -> Survival {
    match random.below(4) {
        0 => Survival::Kept,
        1 => Survival::Lost,
        _ => Survival::Torn { seed: random.bits() },
    }
}

/// Chooses a machine, mostly a leader's, where a fault does the most harm.
fn choose_host(world: &World, random: &mut Random) -> Host {
    let leads =
        |host: &Host| world.nodes[*host].server().is_some_and(|node| node.shard.group().leads());
    let leaders: Vec<Host> = (0..world.nodes.len()).filter(leads).collect();
    if leaders.is_empty() || random.percent(40) {
        return random.below(world.nodes.len() as u64) as usize;
    }
    *random.pick(&leaders)
}

fn transfer(world: &mut World, host: Host, random: &mut Random) -> bool {
    let Some(server) = world.nodes[host].server() else { return false };
    let to = server.shard.group().status().voters;
    if !server.shard.group().leads() || to.is_empty() {
        return false;
    }
    let (group, to) = (server.shard.group().clone(), *random.pick(&to));
    world.nodes[host].machine.spawn(world.now_ns, async move {
        // The group's leader shows whether that succeeded.
        let _ = group.transfer_leader(to).await;
    });
    true
}

fn scale(world: &mut World, host: Host, random: &mut Random) -> bool {
    if world.plan.shards == 1 {
        return false;
    }
    let Some(server) = world.nodes[host].server() else { return false };
    let mut shards = random.between(1, world.plan.shards as u64) as u32;
    let mut weights = Vec::new();
    // A shard that has left stays away, and transactions across shards need several.
    if world.plan.transactions.is_some() && random.percent(80) {
        shards = server.router.topology().shards().len() as u32;
        weights = (0..shards).map(|_| random.between(1, WEIGHT_MAX) as u32).collect();
    }
    request_scale(world, host, shards, weights);
    true
}

/// Starts to move slots to the shards that have joined.
pub fn spread_slots(world: &mut World) {
    request_scale(world, 0, world.plan.shards as u32, Vec::new());
}

fn request_scale(world: &mut World, host: Host, shards: u32, weights: Vec<u32>) {
    let Some(server) = world.nodes[host].server() else { return };
    let router = server.router.clone();
    world.nodes[host].machine.spawn(world.now_ns, async move {
        let change = Change::Scale { epoch: 0, shards, weights, now_ms: unix_ms() };
        // Refused while other slots move, which the meta group logs.
        let _ = router.meta().change(&change).await;
    });
}

/// Flips a bit in a replica's log. The replica may be lost for good, so its shard must have all others.
fn damage(world: &mut World, host: Host, random: &mut Random) -> bool {
    let first = host - host % world.plan.replicas;
    let is_whole = world.nodes[host]
        .server()
        .is_some_and(|server| server.shard.group().status().voters.len() == world.plan.replicas);
    let shard = first..first + world.plan.replicas;
    if !is_whole || world.nodes[shard].iter().any(|node| node.is_damaged) {
        return false;
    }
    world.nodes[host].is_damaged = world.nodes[host].log.flip_any(random.bits());
    world.nodes[host].is_damaged
}

fn leave(world: &mut World, host: Host, random: &mut Random) -> bool {
    let Some(server) = world.nodes[host].server() else { return false };
    let voters = server.shard.group().status().voters;
    // Once a replica is lost, all others are needed.
    let is_damaged = world.nodes.iter().any(|node| node.is_damaged);
    if !server.shard.group().leads() || voters.len() < 3 || is_damaged {
        return false;
    }
    let (group, leaves) = (server.shard.group().clone(), *random.pick(&voters));
    world.nodes[host].machine.spawn(world.now_ns, async move {
        // Refused if the remaining voters could not commit.
        let _ = group.remove(leaves, 0).await;
    });
    true
}

/// Adds missing replicas to their shards again. Returns whether one was missing.
pub fn repair_members(world: &mut World) -> bool {
    let mut missing = false;
    for host in 0..world.nodes.len() {
        // A shard that left the cluster stays as it is.
        let leads = |node: &Arc<Node>| node.shard.group().leads() && node.router.is_in_cluster();
        let Some(server) = world.nodes[host].server().filter(leads) else { continue };
        let (first, voters) =
            (host - host % world.plan.replicas, server.shard.group().status().voters);
        let own = first..first + world.plan.replicas;
        let lives = |host: &Host| !world.nodes[*host].is_gone();
        let absent = own.filter(lives).map(|host| host as u64 + 1).find(|id| !voters.contains(id));
        let Some(absent) = absent else { continue };
        missing = true;
        let group = server.shard.group().clone();
        let at = format!("{}:{PEER_PORT}", names::name(absent as usize - 1));
        world.nodes[host].machine.spawn(world.now_ns, async move {
            // The next call finds out whether that succeeded.
            if group.add_learner(absent, &at).await.is_ok() {
                let _ = group.promote(absent).await;
            }
        });
    }
    missing
}

/// Writes to a replica's data without a log entry.
fn diverge(world: &World, host: Host) {
    struct NoObserver;
    impl keyspace::Observer for NoObserver {
        fn touched(&mut self, _: u8, _: u16, _: &[u8]) {}
    }
    let Some(server) = world.nodes[host].server() else { return };
    world.nodes[host].machine.enter(world.now_ns);
    let args: [&[u8]; 3] = [b"set", b"nobody-asked", b"1"];
    let command = keyspace::lookup(&args).expect("there is SET");
    let call = Call { command, args: &args, db: 0 };
    let clock = Clock { now_ms: unix_ms(), seed: 1 };
    server.shard.keyspace().write(&[call], clock, &mut NoObserver, &mut |_| {});
}
