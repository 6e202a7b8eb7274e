//! One fault lasts for ever, and the healthy majority has to serve in time, with default settings.
//!
//! ```text
//! warm-up | the fault: a grace period, then commands and leaders are judged | repair, and the last checks of safety
//! ```
//!
//! The other modes end their faults before they expect service, so they cannot find a cluster that only waits for that.

mod fault;
mod leaders;
mod probes;

use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::LEVEL_MAX;
use test_support::Random;
use test_transactions::Role;

pub use self::fault::KINDS;
use self::fault::{Fault, Kind, STEP_MS};
use self::leaders::Leaders;
use self::probes::Probes;
use crate::clients::{ANSWER_TIMEOUT, Clients};
use crate::deployment::Deployment;
use crate::faults::Faults;
use crate::fleet::Fleet;
use crate::history::Outcome;
use crate::invariants::{self, Invariants, Seen};
use crate::node::Plan;
use crate::transactions::{self, Client};
use crate::world::World;
use crate::{Report, RunOptions, now_ms, trace};

/// A seed has the shape at its remainder. Their number shares no factor with that of the kinds, so all pairs occur.
const SHAPES: [Shape; 5] = [
    Shape::ThreeMachines,
    Shape::ThreeMachines,
    Shape::SixNodes,
    Shape::ThreeMachines,
    Shape::SixMachines,
];

/// Time for the clients before the fault.
const WARM_UP_MS: u64 = 1_000;
/// Time for a new cluster to spread its leaders, where none may move afterwards.
const BALANCING_MS: u64 = 8_000;
/// Time to notice a fault and to move leaders, and the commits that come on top: those of two elections.
const GRACE_MS: u64 = 10_000;
const GRACE_COMMITS: u64 = 6;
/// The time that is judged, for each of `--seconds`. With a link that flaps, the default makes six flaps.
const JUDGED_MS: u64 = 1_500;
const JUDGED_FLAPPING_MS: u64 = 9_000;
/// How often a host whose link flaps may get leaders back. Each time may cost clients a failover.
const RETURNS_MAX: u64 = 3;
const FAILOVER_MS: u64 = 1_000;
/// The limit for forming the cluster, and for each step after the repair: longer than any retransmission.
const WAIT_MS_MAX: u64 = 60_000;
/// The clients of the safety checks send two or three operations a second, which keeps a seed cheap.
const PAUSE_FACTOR: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// Three shards.
    ThreeMachines,
    /// Three shards, so that each machine lacks a replica of some.
    SixMachines,
    /// Two shards with a process for each replica, as on Kubernetes.
    SixNodes,
}

struct Run {
    shape: Shape,
    is_single_redis: bool,
    judged_ms: u64,
    fault: Fault,
    /// When the fault began.
    began_ms: u64,
    clients: Rc<Clients>,
    probes: Rc<Probes>,
    leaders: Leaders,
    /// How often the sick host has got leaders back.
    returns: u64,
    random: Random,
}

/// Runs one seed.
pub fn run(options: &RunOptions, dir: &Path) -> Report {
    let mut run = Run::new(options);
    if run.fault.kind == Kind::DistantFromBirth {
        run.fault.set_distances();
    }
    if run.shape == Shape::SixNodes {
        let mut world = World::new(run.plan(dir), Faults::none(), (0, 0, 0), &mut run.random);
        let result = run.warm_up(&mut world).and_then(|()| run.endure(&mut world));
        run.report(result, &world.invariants)
    } else {
        let mut fleet = Fleet::new(run.clients.servers, dir);
        fleet.invariants = Some(Invariants::default());
        let result = run.on_machines(&mut fleet);
        run.report(result, &fleet.invariants.take().unwrap_or_default())
    }
}

impl Run {
    fn new(options: &RunOptions) -> Run {
        let &RunOptions { seed, seconds, .. } = options;
        let (kind, shape) =
            (KINDS[seed as usize % KINDS.len()], SHAPES[seed as usize % SHAPES.len()]);
        let (hosts, mut random) =
            (if shape == Shape::ThreeMachines { 3 } else { 6 }, Random::new(seed));
        let fault = Fault::new(kind, hosts, random.branch());
        let clients = Clients::of(hosts, true, seed, None);
        let probes = Probes::new(fault.commit_ms(), options.stages_small_writes());
        // Only a single Redis promises to hide the failovers that a flapping link may still cause.
        let is_single_redis = kind == Kind::Flapping || random.percent(75);
        clients.set_single_redis(is_single_redis);
        clients.pause_factor.set(PAUSE_FACTOR);
        clients
            .answer_timeout
            .set(ANSWER_TIMEOUT + Duration::from_millis(probes.bound_across_ms()));
        let judged_ms =
            seconds * if kind == Kind::Flapping { JUDGED_FLAPPING_MS } else { JUDGED_MS };
        let (began_ms, leaders, returns) = Default::default();
        Run {
            shape,
            is_single_redis,
            judged_ms,
            fault,
            began_ms,
            clients,
            probes,
            leaders,
            returns,
            random,
        }
    }

    fn plan(&self, dir: &Path) -> Plan {
        let mode =
            if self.is_single_redis { ("single-redis", "yes") } else { ("redirect", "forward") };
        Plan {
            shards: 2,
            replicas: 3,
            joins: false,
            all_bootstrap: false,
            settings: [("tls-cluster", "no"), mode]
                .map(|(name, value)| (name, value.to_owned()))
                .into(),
            settings_next: Vec::new(),
            is_full: true,
            sync_time_max: Duration::from_millis(2),
            dir: dir.to_owned(),
            transactions: None,
            planted: None,
        }
    }

    fn on_machines(&mut self, fleet: &mut Fleet) -> Result<(), String> {
        let (hosts, scales) =
            (Vec::from_iter(0..self.clients.servers), self.fault.kind == Kind::DistantFromBirth);
        let mode = if self.is_single_redis { "--single-redis" } else { "--set redirect=forward" };
        fleet
            .found(&hosts, &format!("--shards {} {mode}", if scales { 2 } else { 3 }))
            .and_then(|()| hosts.iter().try_for_each(|host| fleet.wait_until_ready(*host)))
            .map_err(|why| format!("liveness: init: {why}"))?;
        self.warm_up(fleet)?;
        if scales {
            let scaled = fleet.admin(0, "scale --shards 3").and_then(|result| result);
            scaled.map_err(|why| format!("liveness: scale: {why}"))?;
            self.probes.choose_keys(fleet);
        }
        self.endure(fleet)
    }

    /// Waits until the cluster has formed, chooses the fault's target, and starts the clients.
    fn warm_up(&mut self, cluster: &mut impl Deployment) -> Result<(), String> {
        cluster.wait_for(WAIT_MS_MAX, |cluster| {
            let (replicas, leaders) = (cluster.replicas(), Leaders::of(cluster));
            let mut groups = replicas.iter().flat_map(|(_, node)| node.router.groups());
            let has_formed = replicas.len() >= self.clients.servers
                && replicas.iter().all(|(_, node)| node.is_open.load(Ordering::Relaxed))
                && groups.all(|group| group.level() == LEVEL_MAX && group.votes())
                && leaders.are_complete();
            (!has_formed).then(|| format!("liveness: the cluster does not form; {leaders}"))
        })?;
        cluster.advance(if self.fault.kind == Kind::NoFault {
            BALANCING_MS
        } else {
            WARM_UP_MS
        })?;
        self.fault.aim(cluster, self.shape == Shape::SixNodes && self.random.percent(50));
        self.probes.choose_keys(cluster);
        let healthy = self.fault.healthy();
        for &host in &healthy {
            // Until a cut link is bypassed, its ends can really miss each other's messages.
            let is_connected = !self.fault.is_end_of_cut(host);
            cluster.spawn(self.probes.clone().work(host, is_connected, self.random.branch()));
            if is_connected {
                cluster.spawn(self.probes.clone().subscribe(host));
            }
        }
        // One coordinator: contention between several has no bound, and would delay the probes in the same batches.
        let coordinator = *self.random.pick(&healthy);
        for (name, role) in [Role::Lists, *self.random.pick(&Role::CLIENTS)].into_iter().enumerate()
        {
            cluster.spawn(self.clients.clone().run(name, self.random.branch()));
            cluster.spawn(
                Client::new(&self.clients, name, self.random.branch()).at(coordinator).work(role),
            );
        }
        cluster.spawn(self.clients.clone().read(2, self.random.branch()));
        cluster.advance(WARM_UP_MS + self.random.below(STEP_MS))
    }

    /// Runs from the beginning of the fault to the end.
    fn endure(&mut self, cluster: &mut impl Deployment) -> Result<(), String> {
        (self.began_ms, self.leaders) = (now_ms(), Leaders::of(cluster));
        trace::note(&format!("fault: {}; {}", self.describe(), self.leaders));
        let (probes, before) = (self.probes.clone(), self.checked_operations());
        if !matches!(self.fault.kind, Kind::NoFault | Kind::DistantFromBirth) {
            self.run_for(
                cluster,
                self.fault.onset_ms() + GRACE_MS + GRACE_COMMITS * self.fault.commit_ms(),
            )?;
        }
        trace::note("fault: commands and leaders are judged from now on");
        probes.judged_from_ms.set(Some(now_ms()));
        for host in (0..self.clients.servers).filter(|host| self.fault.is_end_of_cut(*host)) {
            cluster.spawn(probes.clone().subscribe(host));
        }
        self.run_for(cluster, self.judged_ms)?;
        while !probes.have_covered_all() {
            self.step(cluster)?;
        }
        probes.is_over.set(true);
        self.clients.over.set(true);
        while !probes.are_idle() {
            self.step(cluster)?;
        }
        // For the last messages, which need no disk.
        self.run_for(cluster, probes.bound_ms().min(FAILOVER_MS))?;
        let during = self.checked_operations();
        if (0..2).any(|checker| during[checker] == before[checker]) {
            return Err(format!(
                "too little was tested: {before:?} operations have become {during:?}"
            ));
        }
        let messages = probes.messages.finish(cluster);
        probes
            .check()
            .map_err(|why| format!("liveness: {why}; at {} ms", now_ms()))
            .and(messages)?;
        self.check_safety(cluster)
    }

    /// The successful operations of the checkers of linearizability and of transactions.
    fn checked_operations(&self) -> [u64; 2] {
        let history = self.clients.history.borrow();
        let done =
            history.operations.iter().filter(|it| matches!(it.outcome, Some(Outcome::Done(_))));
        [done.count() as u64, self.clients.transactions.borrow().counts().done]
    }

    fn run_for(&mut self, cluster: &mut impl Deployment, ms: u64) -> Result<(), String> {
        (0..ms / STEP_MS).try_for_each(|_| self.step(cluster))
    }

    fn step(&mut self, cluster: &mut impl Deployment) -> Result<(), String> {
        self.fault.act(cluster, now_ms() - self.began_ms);
        cluster.advance(STEP_MS)?;
        let placement = self.check_leaders(Leaders::of(cluster));
        self.probes.check().and(placement).map_err(|why| {
            let age_ms = now_ms() - self.began_ms;
            format!(
                "liveness: {why}; at {} ms, {age_ms} ms into the fault; {}",
                now_ms(),
                self.leaders
            )
        })
    }

    fn check_leaders(&mut self, now: Leaders) -> Result<(), String> {
        let before = std::mem::replace(&mut self.leaders, now);
        if before != self.leaders {
            trace::note(&self.leaders.to_string());
        }
        let [led, leads] =
            [&before, &self.leaders].map(|it| it.hosts().any(|host| self.fault.is_sick(host)));
        self.returns += u64::from(leads && !led);
        match self.fault.kind {
            Kind::NoFault if before != self.leaders => {
                Err("a leader has changed without a fault".into())
            }
            Kind::Flapping if self.returns > RETURNS_MAX => {
                Err(format!("the sick host has regained leaders {} times", self.returns))
            }
            Kind::Flapping if leads && self.returns > 0 => {
                self.probes.excused_until_ms.set(now_ms() + FAILOVER_MS);
                Ok(())
            }
            _ if leads && self.probes.judged_from_ms.get().is_some() => {
                Err("the sick host leads".into())
            }
            _ => Ok(()),
        }
    }

    /// Repairs the fault, reads all keys, and checks the histories and the replicas' data.
    fn check_safety(&mut self, cluster: &mut impl Deployment) -> Result<(), String> {
        self.fault.repair(cluster);
        let clients = &self.clients;
        clients.pause_factor.set(1);
        let busy = || {
            (clients.busy.get() > 0).then(|| "clients do not finish after the repair".to_owned())
        };
        cluster.wait_for(WAIT_MS_MAX, |_| busy())?;
        cluster.spawn(clients.clone().read_all(self.random.branch()));
        cluster.spawn(transactions::write_all(clients, self.random.branch()));
        cluster.wait_for(WAIT_MS_MAX, |_| busy())?;
        transactions::check(clients)?;
        invariants::judge(&clients.history.borrow())?;
        let wanted = if self.shape == Shape::SixNodes { 6 } else { 9 };
        cluster.wait_for(WAIT_MS_MAX, |cluster| {
            let nodes: Vec<_> = cluster.replicas().into_iter().map(|(_, node)| node).collect();
            let missing = (nodes.len() < wanted).then(|| "a replica does not run".to_owned());
            missing
                .or_else(|| invariants::differences(&nodes))
                .map(|why| format!("convergence: {why}"))
        })
    }

    fn describe(&self) -> String {
        let mode = if self.is_single_redis { "single Redis" } else { "forwarding" };
        format!("{}; {:?}, {mode}", self.fault.describe(), self.shape)
    }

    fn report(&self, result: Result<(), String>, invariants: &Invariants) -> Report {
        let result = result.and_then(|()| invariants.judge_comparisons());
        let violation = result.err().map(|why| format!("({}) {why}", self.describe()));
        let Seen { leaders, entries, compared, .. } = invariants.seen;
        let faults =
            [(format!("{:?}", self.fault.kind), 1), (format!("{:?}", self.shape), 1)].into();
        Report { leaders, entries, compared, faults, ..Report::of(&self.clients, violation) }
    }
}
