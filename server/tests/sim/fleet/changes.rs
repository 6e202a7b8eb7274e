//! A seed of machines: the cluster grows, shrinks, is drained, loses disks and is recovered, while clients work and
//! machines crash. Their history has to be strictly serializable, and each change has to end with all replicas.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use raft::Survival;
use test_support::Random;
use test_transactions::Role;

use super::{FIRST, Fleet};
use crate::clients::Clients;
use crate::deployment::Deployment;
use crate::net::{Host, address};
use crate::node::Death;
use crate::subscribers::{self, Messages};
use crate::transactions::{self, Client};
use crate::{CLIENT_PORT, Report, RunOptions, invariants, os, pipelines, searches, trace};

/// Machines that may run. Clients try them all.
const HOSTS: usize = 5;
const REPLICAS: usize = 3;
const SHARDS_MAX: u64 = 3;
const CLIENTS: usize = 3;
/// Of further clients, whose transactions span shards.
const ROLES: [Role; 4] = [Role::Lists, Role::Lists, Role::Lists, Role::Reader];

/// A seed makes as many changes as `--seconds` says. It begins at one of these, so a few seeds make them all.
const CHANGES: [Change; 7] = [
    Change::Join,
    Change::Scale,
    Change::Drain,
    Change::Replace,
    Change::Restart,
    Change::Recover,
    Change::Blackout,
];

#[derive(Clone, Copy, Debug)]
enum Change {
    /// A machine joins.
    Join,
    /// The number of shards changes.
    Scale,
    /// A machine is drained, after another has joined if that takes one.
    Drain,
    /// A machine returns with an empty folder.
    Replace,
    /// All machines restart, one after the other.
    Restart,
    /// All machines but one are lost, and new ones join that.
    Recover,
    /// All machines lose their power at once, so that only their journals have the last writes.
    Blackout,
}

struct Run {
    fleet: Fleet,
    clients: Rc<Clients>,
    random: Random,
    shards: u64,
    has_subscribers: bool,
    messages: Option<Rc<Messages>>,
    /// Changes and faults, by kind.
    counts: BTreeMap<String, u64>,
}

/// Runs one seed.
pub fn run(options: &RunOptions, dir: &Path) -> Report {
    let (fleet, mut random) = (Fleet::new(HOSTS, dir), Random::new(options.seed));
    let (clients, shards) = (Clients::of(HOSTS, true, 0, None), random.between(1, SHARDS_MAX));
    let has_subscribers = crate::has_subscribers(options);
    let mut run = Run {
        fleet,
        clients,
        random,
        shards,
        has_subscribers,
        messages: None,
        counts: BTreeMap::new(),
    };
    let violation = run.all(options).err();
    Report { faults: run.counts, ..Report::of(&run.clients, violation) }
}

impl Run {
    fn all(&mut self, options: &RunOptions) -> Result<(), String> {
        let mode = self.random.pick(&["--single-redis", "--set redirect=forward"]);
        self.clients.set_single_redis(*mode == "--single-redis");
        let settings =
            "--set checkpoint-entries=100 --set forward-timeout-ms=1500 --set shutdown-timeout=2";
        self.fleet.found(&FIRST, &format!("--shards {} {mode} {settings}", self.shards))?;
        self.start_clients();
        let changes = CHANGES.into_iter().cycle().skip(options.seed as usize % CHANGES.len());
        for change in
            changes.step_by(1 + 4 * self.random.below(2) as usize).take(options.seconds as usize)
        {
            self.fleet.run_for(300)?;
            self.note(format!("{change:?}"));
            self.make(change)
                .and_then(|()| self.settle())
                .map_err(|why| format!("{change:?}: {why}"))?;
        }
        self.stop_clients()?;
        let reading = self.clients.clone().read_all(self.random.branch());
        self.fleet.complete("the last reads", reading)?;
        transactions::check(&self.clients)?;
        invariants::judge(&self.clients.history.borrow())?;
        searches::expect_enough(&self.clients, options.seconds)
    }

    fn note(&mut self, what: String) {
        trace::note(&what);
        *self.counts.entry(what).or_default() += 1;
    }

    fn start_clients(&mut self) {
        self.clients.over.set(false);
        for name in 0..CLIENTS {
            self.fleet
                .outside
                .spawn(self.fleet.now_ns, self.clients.clone().run(name, self.random.branch()));
        }
        let (outside, now_ns) = (&mut self.fleet.outside, self.fleet.now_ns);
        for (name, role) in ROLES.into_iter().enumerate() {
            outside
                .spawn(now_ns, Client::new(&self.clients, name, self.random.branch()).work(role));
        }
        outside.spawn(now_ns, pipelines::run(&self.clients, now_ns, &mut self.random));
        outside.spawn(now_ns, searches::run(&self.clients, now_ns, &mut self.random));
        if self.has_subscribers {
            self.messages =
                Some(subscribers::start(&mut self.fleet, &self.clients, &mut self.random));
        }
    }

    /// Returns when all replicas have all writes.
    fn stop_clients(&mut self) -> Result<(), String> {
        self.clients.over.set(true);
        self.fleet.wait_until("the clients' last replies", |_| Ok(self.clients.busy.get() == 0))?;
        self.messages.take().map_or(Ok(()), |messages| messages.check(&mut self.fleet))?;
        let mut different = None;
        let waited = self.fleet.wait_until("convergence", |fleet| {
            let replicas: Vec<_> =
                fleet.members.iter().flat_map(|member| member.replicas()).collect();
            different = invariants::differences(&replicas);
            Ok(different.is_none())
        });
        waited.map_err(|why| format!("{why}: {different:?}"))
    }

    fn any_running(&mut self) -> Host {
        *self.random.pick(&self.fleet.running())
    }

    fn make(&mut self, change: Change) -> Result<(), String> {
        match change {
            Change::Join => {
                self.strike_soon();
                self.join();
            }
            Change::Scale => {
                self.shards = 1 + (self.shards + self.random.below(SHARDS_MAX - 1)) % SHARDS_MAX;
                self.strike_soon();
                self.insist(&format!("scale --shards {}", self.shards))?;
            }
            Change::Drain => {
                if self.fleet.running().len() == REPLICAS {
                    self.join();
                    self.settle()?;
                }
                self.strike_soon();
                self.drain()?;
            }
            Change::Replace => {
                let host = self.any_running();
                self.lose(host);
                self.start(host);
                // Whoever restarts machines one by one now takes the next one down.
                self.fleet.wait_until_ready(host)?;
                self.expect_all_replicas()?;
            }
            Change::Restart => {
                for host in self.fleet.running() {
                    self.fleet.members[host].ask_to_stop(self.fleet.now_ns);
                    self.fleet
                        .wait_until("its end", |fleet| Ok(!fleet.members[host].is_running))?;
                    self.start(host);
                    self.fleet.wait_until_ready(host)?;
                }
            }
            Change::Recover => self.recover()?,
            Change::Blackout => {
                let (hosts, torn) =
                    (self.fleet.running(), Survival::Torn { seed: self.random.bits() });
                let death = Death::Power(*self.random.pick(&[Survival::Lost, torn]));
                hosts.iter().for_each(|host| self.fleet.kill(*host, death));
                hosts
                    .iter()
                    .for_each(|host| self.fleet.members[*host].start(&hosts, self.fleet.now_ns));
            }
        }
        Ok(())
    }

    fn start(&mut self, host: Host) {
        let others = self.fleet.running();
        self.fleet.members[host].start(&others, self.fleet.now_ns);
    }

    fn join(&mut self) {
        if let Some(host) = self.fleet.members.iter().position(|member| !member.is_running) {
            self.start(host);
        }
    }

    fn lose(&mut self, host: Host) {
        self.fleet.members[host].die(self.fleet.now_ns, Death::Process);
        self.fleet.members[host].lose_disk();
    }

    fn drain(&mut self) -> Result<(), String> {
        let host = self.any_running();
        let at = address(host, CLIENT_PORT).to_string();
        let is_gone = |fleet: &Fleet| {
            let mut nodes = fleet.members.iter().flat_map(|member| member.replicas());
            nodes.any(|node| {
                let topology = node.router.topology();
                topology
                    .fleet()
                    .is_some_and(|all| all.machines.iter().all(|it| it.address.to_string() != at))
            })
        };
        self.fleet.wait_until("the drain", |fleet| {
            // A fault may fail the command, before or after it has had its effect.
            let other = fleet
                .running()
                .into_iter()
                .find(|other| *other != host)
                .expect("there are several");
            Ok(fleet.admin(other, &format!("drain {at}"))?.is_ok() || is_gone(fleet))
        })?;
        self.fleet.wait_until("the end of the fault", |fleet| Ok(fleet.events.is_empty()))?;
        self.lose(host);
        Ok(())
    }

    /// The survivor has all writes, so none may be lost.
    fn recover(&mut self) -> Result<(), String> {
        while self.fleet.running().len() > REPLICAS {
            self.drain()?;
            self.settle()?;
        }
        self.stop_clients()?;
        let survivor = self.any_running();
        let lost: Vec<Host> =
            self.fleet.running().into_iter().filter(|host| *host != survivor).collect();
        lost.iter().for_each(|host| self.lose(*host));
        self.insist("recover --lose-writes")?;
        self.start_clients();
        lost.into_iter().for_each(|host| self.start(host));
        Ok(())
    }

    /// Repeats a command of `ringfort admin` until it succeeds.
    fn insist(&mut self, words: &str) -> Result<(), String> {
        let mut last = Ok(());
        let waited = self.fleet.wait_until(words, |fleet| {
            last = fleet.admin(fleet.running()[0], words)?;
            Ok(last.is_ok())
        });
        waited.map_err(|why| format!("{why}: {last:?}"))
    }

    /// Plans one fault of one machine, and its repair.
    fn strike_soon(&mut self) {
        let (host, kind) = (self.any_running(), self.random.below(3));
        let (after_ms, for_ms) = (self.random.between(1, 1_500), self.random.between(100, 3_000));
        let (running, survival) =
            (self.fleet.running(), Survival::Torn { seed: self.random.bits() });
        self.note(["Kill", "PowerCut", "Partition"][kind as usize].into());
        if kind == 2 {
            let cut = move |other| {
                os::net(|net| [(host, other), (other, host)].map(|(a, b)| net.set_cut(a, b, true)))
            };
            self.fleet.plan(after_ms, move |_| {
                (0..HOSTS).filter(|it| *it != host).for_each(|it| _ = cut(it))
            });
            self.fleet.plan(after_ms + for_ms, |_| os::net(|net| net.restore_links()));
        } else {
            let death = if kind == 0 { Death::Process } else { Death::Power(survival) };
            self.fleet.plan(after_ms, move |fleet| fleet.members[host].die(fleet.now_ns, death));
            self.fleet.plan(after_ms + for_ms, move |fleet| {
                fleet.members[host].start(&running, fleet.now_ns)
            });
        }
    }

    /// Waits until the cluster is as wanted, and all machines say that they are ready.
    fn settle(&mut self) -> Result<(), String> {
        let (shards, mut lack) = (self.shards, None);
        let waited = self.fleet.wait_until("the end of the change", |fleet| {
            lack = unsettled(fleet, shards);
            Ok(fleet.events.is_empty() && lack.is_none())
        });
        waited.map_err(|why| format!("{why}: {lack:?}"))?;
        self.fleet.running().into_iter().try_for_each(|host| self.fleet.wait_until_ready(host))
    }

    fn expect_all_replicas(&self) -> Result<(), String> {
        match (0..self.shards).find(|shard| voters(&self.fleet, *shard) < REPLICAS) {
            Some(shard) => Err(format!("a machine is ready, but shard {shard} lacks a replica")),
            None => Ok(()),
        }
    }
}

fn voters(fleet: &Fleet, shard: u64) -> usize {
    let replicas = fleet.members.iter().flat_map(|member| member.replicas());
    replicas
        .filter(|node| u64::from(node.shard.id()) == shard && node.shard.group().votes())
        .count()
}

/// What is not as wanted.
fn unsettled(fleet: &Fleet, shards: u64) -> Option<String> {
    let replicas: Vec<_> = fleet.members.iter().flat_map(|member| member.replicas()).collect();
    let topology =
        replicas.iter().map(|node| node.router.topology()).max_by_key(|it| it.epoch())?;
    let machines = &topology.fleet()?.machines;
    let seats: Vec<_> = machines.iter().flat_map(|machine| machine.seats.values()).collect();
    let wanted = shards as usize * REPLICAS;
    let counts = [seats.len(), topology.replicas().count(), replicas.len()];
    if machines.len() != fleet.running().len()
        || counts != [wanted; 3]
        || topology.migration().is_some()
    {
        return Some(format!("{} machines; seats, replicas and nodes: {counts:?}", machines.len()));
    }
    let short = (0..shards).find(|shard| voters(fleet, *shard) != REPLICAS);
    short.map(|shard| format!("shard {shard} has {} voters", voters(fleet, shard)))
}
