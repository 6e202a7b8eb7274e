//! Accidents that last longer than the faults of a run, or that a cluster has to get over in a certain time. One
//! follows the faults of some seeds. The clients' keys are read again after it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::level;
use raft::Hang;

use super::faults::{self, YEAR_NS};
use super::names::Names;
use super::net::Host;
use super::node::Death;
use super::planted::Planted;
use super::world::World;
use super::{copies, os, trace};
use test_support::Random;

/// Longer than a node waits for absent members before it forms a group without them.
const ABSENT_MS: u64 = 12_000;

/// Time for a cluster to take writes again: to notice a hang, and for an election or two.
pub const RECOVERY_MS: u64 = 8_000;

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accident {
    /// After an outage some nodes start without their volumes, which come back in any order.
    Volumes,
    /// Wall clocks are wrong by years, and are corrected.
    Clocks,
    /// A leader's disk hangs.
    Disk,
    /// Nodes get each other's addresses, and their names follow later.
    Addresses,
    /// A copy of a node runs beside it.
    Copy,
    /// Names resolve late or not at all, while nodes restart and a leader dies.
    Names,
}

impl Accident {
    /// That of a seed, if it has one.
    pub fn of(seed: u64, planted: Option<Planted>) -> Option<Accident> {
        let all = [Accident::Volumes, Accident::Clocks, Accident::Disk, Accident::Addresses];
        match planted {
            Some(Planted::IdentityIsName) => Some(Accident::Volumes),
            Some(Planted::TimeOnlyRises) => Some(Accident::Clocks),
            Some(Planted::HangNotNoticed) => Some(Accident::Disk),
            Some(Planted::AddressesKept) => Some(Accident::Addresses),
            Some(Planted::CopyNotNoticed) => Some(Accident::Copy),
            Some(Planted::AddressesForgotten) => Some(Accident::Names),
            Some(_) => None,
            None if seed % 8 == 7 => Some(Accident::Names),
            None if seed % 8 == 3 || seed % 16 == 5 => Some(Accident::Copy),
            None => seed.is_multiple_of(2).then_some(all[(seed / 2 % 4) as usize]),
        }
    }

    /// Lets it happen to a cluster without faults, and ends it.
    pub fn happen(self, world: &mut World, random: &mut Random) -> Result<(), String> {
        trace::note(&format!("accident: {self:?}"));
        match self {
            Accident::Volumes => volumes(world, random),
            Accident::Clocks => clocks(world, random),
            Accident::Disk => disk(world),
            Accident::Addresses => addresses(world, random),
            Accident::Copy => copies::happen(world, random),
            Accident::Names => names(world, random),
        }
    }
}

fn shuffled(hosts: impl Iterator<Item = Host>, random: &mut Random) -> Vec<Host> {
    let mut hosts: Vec<(u64, Host)> = hosts.map(|host| (random.bits(), host)).collect();
    hosts.sort_unstable();
    hosts.into_iter().map(|(_, host)| host).collect()
}

fn stop(world: &mut World, host: Host) {
    let now_ns = world.now_ns;
    world.nodes[host].die(&world.plan, now_ns, Death::Process, 0);
    world.nodes[host].starts_ns = Some(u64::MAX);
}

fn record(world: &World, host: Host) -> raft::NodeRecord {
    raft::NodeRecord::open(&world.plan.data_dir(host)).expect("a temporary folder")
}

fn volumes(world: &mut World, random: &mut Random) -> Result<(), String> {
    let all = 0..world.nodes.len();
    let hosts = shuffled(all.clone(), random);
    let (unmounted, mounted) = hosts.split_at(random.between(1, hosts.len() as u64) as usize);
    world.plan.all_bootstrap = random.percent(50);
    world.set_wrong_folders(true);
    all.for_each(|host| stop(world, host));
    for &host in unmounted {
        world.nodes[host].unmount(&world.plan);
        world.nodes[host].starts_ns = Some(world.now_ns);
    }
    world.run_for(if random.percent(70) { ABSENT_MS } else { random.below(500) })?;
    for host in shuffled(mounted.iter().chain(unmounted).copied(), random) {
        let stranger = record(world, unmounted[0]).get();
        stop(world, host);
        if unmounted.contains(&host) {
            world.nodes[host].replace_folder(&world.plan);
        }
        if world.plan.planted == Some(Planted::IdentityIsName) {
            let confused =
                record(world, host).update(|state| raft::sim::confuse_foundings(state, &stranger));
            confused.expect("a temporary folder");
        }
        world.nodes[host].starts_ns = Some(world.now_ns);
        world.run_for(random.below(2_000))?;
    }
    world.set_wrong_folders(false);
    Ok(())
}

fn clocks(world: &mut World, random: &mut Random) -> Result<(), String> {
    let is_planted = world.plan.planted == Some(Planted::TimeOnlyRises);
    if is_planted {
        world.servers().iter().for_each(|server| server.shard.keyspace().set_level(2));
    }
    let (are_all_wrong, years) = (random.percent(50), random.between(1, 30) as i64);
    let by_ns = if random.percent(70) { years * YEAR_NS } else { -years * YEAR_NS };
    world.insist("SET session 1 EX 3600", RECOVERY_MS)?;
    for host in 0..world.nodes.len() {
        if are_all_wrong || leads(world, host) {
            world.nodes[host].machine.jump(by_ns);
        }
    }
    world.run_for(random.below(1_500))?;
    world.insist("SET session:other 1", RECOVERY_MS)?;
    world.insist("SET {session}lock 1 PX 500", RECOVERY_MS)?;
    let before = world.insist("EXISTS session", RECOVERY_MS)?;
    world.nodes.iter_mut().for_each(|node| node.machine.correct_clock());
    world.run_for(1_500)?;
    let expected = if are_all_wrong && by_ns > 0 { "0" } else { "1" };
    for found in [before, world.insist("EXISTS session", RECOVERY_MS)?] {
        if found.as_deref() != Some(expected) {
            return Err(format!(
                "expiry: EXISTS of a key for an hour is {found:?} at a jump of {years} years"
            ));
        }
    }
    match world.insist("EXISTS {session}lock", RECOVERY_MS)?.as_deref() {
        Some("0") => Ok(()),
        _ => Err("expiry: a lock that was taken under a wrong clock is still held".into()),
    }
}

fn leads(world: &World, host: Host) -> bool {
    world.nodes[host].server().is_some_and(|server| server.shard.group().leads())
}

fn disk(world: &mut World) -> Result<(), String> {
    let Some(leader) = (0..world.plan.replicas).find(|host| leads(world, *host)) else {
        return Err("convergence: shard 0 has no leader".into());
    };
    let is_planted = world.plan.planted == Some(Planted::HangNotNoticed);
    world.nodes[leader].log.hang(if is_planted { Hang::Untimed } else { Hang::Timed });
    // Keys of every shard.
    for key in 0..8 {
        world.insist(&format!("SET hang:{key} 1"), RECOVERY_MS)?;
    }
    world.run_for(RECOVERY_MS)?;
    let successor = (0..world.plan.replicas).find(|host| leads(world, *host));
    if successor.is_none_or(|successor| successor == leader) {
        return Err("service: a leader whose disk hangs was not replaced".into());
    }
    let reply = world.call(leader, "INCR hang:0", RECOVERY_MS)?;
    world.nodes[leader].log.hang(Hang::None);
    match reply == "2" || reply.starts_with("MOVED") {
        true => Ok(()),
        false => Err(format!("service: a node whose disk hangs answers {reply}")),
    }
}

fn addresses(world: &mut World, random: &mut Random) -> Result<(), String> {
    faults::exchange_addresses(&shuffled(0..world.nodes.len(), random), world.nodes.len());
    world.run_for(random.between(500, 5_000))?;
    if world.plan.planted != Some(Planted::AddressesKept) {
        os::net(|net| net.misdirected.clear());
    }
    match world.insist("SET addresses 1", RECOVERY_MS)? {
        Some(_) => Ok(()),
        None => {
            Err("service: the cluster stays down although every name has its address again".into())
        }
    }
}

fn names(world: &mut World, random: &mut Random) -> Result<(), String> {
    let key = copies::key_of_first_shard(world);
    let &(delay_ms, fail) = random.pick(&[(700, false), (5_000, false), (0, true), (5_000, true)]);
    os::net(|net| {
        net.names = Names { delay: Duration::from_millis(delay_ms), fail, ..Names::default() }
    });
    let leader = (0..world.plan.replicas).find(|host| leads(world, *host)).unwrap_or(0);
    stop(world, leader);
    for host in (0..world.plan.replicas).filter(|host| *host != leader && random.percent(70)) {
        stop(world, host);
        if world.plan.planted == Some(Planted::AddressesForgotten) {
            record(world, host).update(|state| state.resolved.clear()).expect("a temporary folder");
        }
        world.nodes[host].starts_ns = Some(world.now_ns);
    }
    let written = world.insist(&format!("SET {key} 1"), RECOVERY_MS)?;
    os::net(|net| net.names = Names::default());
    world.nodes[leader].starts_ns = Some(world.now_ns);
    written.map(drop).ok_or_else(|| "service: no failover while names do not resolve".into())
}

/// Whether a seed's cluster is formed while one of its nodes is absent.
pub fn has_absent_founder(seed: u64, planted: Option<Planted>) -> bool {
    planted.map_or(seed % 16 == 9, |planted| planted == Planted::ServedBelowLevel)
}

/// Forms the cluster so, and checks that its first clients get all of the guarantees.
pub fn form_without_a_founder(world: &mut World) -> Result<(), String> {
    let absent = world.plan.replicas - 1;
    trace::note(&format!("accident: node {} is absent at first", absent + 1));
    world.nodes[absent].starts_ns = Some(u64::MAX);
    world.run_for(100)?;
    if world.insist("PING", ABSENT_MS + RECOVERY_MS)?.is_none() {
        return Err("service: a cluster with a quorum of its founders is not formed".into());
    }
    for server in world.servers().iter().filter(|server| server.is_open.load(Ordering::Relaxed)) {
        let keyspace = server.shard.keyspace();
        if world.plan.planted == Some(Planted::ServedBelowLevel) {
            keyspace.set_level(level::LEGACY);
        }
        if keyspace.level() < level::TRANSACTIONS {
            return Err(format!("levels: a node serves at feature level {}", keyspace.level()));
        }
    }
    world.nodes[absent].starts_ns = Some(world.now_ns);
    Ok(())
}
