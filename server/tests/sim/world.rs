//! The event loop: all machines, the network between them, and the true time, which no machine can read. The
//! event that is due first happens first.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::clients::Clients;
use super::deployment::Deployment;
use super::faults::Faults;
use super::invariants::{self, Invariants};
use super::machine::Machine;
use super::net::Host;
use super::node::{Death, Plan, SimNode};
use super::{MS, os, stories, trace};
use raft::SimDisk;
use ringfort::node::Node;
use test_support::Random;

/// Time between two checks of all logs.
pub const CHECK_INTERVAL_NS: u64 = 40 * MS;
/// Time after which a process that ended by itself is started again, as a supervisor would.
const RESTART_NS: u64 = 300 * MS;
/// Maximum number of iterations without time advancing. More are an endless loop.
const ITERATIONS_MAX: u64 = 100_000;

/// See the module's documentation.
pub struct World {
    /// The cluster's shape and settings.
    pub plan: Plan,
    /// Time since the beginning.
    pub now_ns: u64,
    /// The cluster's nodes.
    pub nodes: Vec<SimNode>,
    /// A copy of one of them. It stays down once it has ended.
    pub copy: Option<SimNode>,
    /// The machine on which the clients run.
    client_machine: Machine,
    /// The clients.
    pub clients: Rc<Clients>,
    /// The checks, with what they have observed.
    pub invariants: Invariants,
    /// Injects the faults.
    pub faults: Faults,
    next_check_ns: u64,
    may_lose_entries: bool,
    /// Nodes run on other folders than their own, so their terms and logs cannot be compared.
    has_wrong_folders: bool,
}

impl World {
    /// Creates a cluster and its clients. Nothing runs before [`World::run`].
    pub fn new(
        plan: Plan,
        faults: Faults,
        (clients, readers, insistent): (usize, usize, usize),
        random: &mut Random,
    ) -> World {
        let nodes = (0..plan.nodes()).map(|host| SimNode::new(&plan, host, random.branch()));
        let nodes: Vec<SimNode> = nodes.collect();
        let all = Clients::new(&plan);
        let mut client_machine = Machine::new(nodes.len());
        let (shared, mut client_random) = (all.clone(), random.branch());
        client_machine.start(0, async move {
            for name in 0..clients {
                tokio::task::spawn_local(shared.clone().run(name, client_random.branch()));
            }
            for name in clients..clients + readers {
                tokio::task::spawn_local(shared.clone().read(name, client_random.branch()));
            }
            for name in clients + readers..clients + readers + insistent {
                tokio::task::spawn_local(shared.clone().insist(name, client_random.branch()));
            }
            std::future::pending::<()>().await;
        });
        World {
            plan,
            now_ns: 0,
            nodes,
            copy: None,
            client_machine,
            clients: all,
            invariants: Invariants::default(),
            faults,
            next_check_ns: CHECK_INTERVAL_NS,
            may_lose_entries: false,
            has_wrong_folders: false,
        }
    }

    /// Allows power cuts to lose committed entries: logs are not compared, and servers may end to be refilled.
    pub fn allow_losses(&mut self) {
        self.next_check_ns = u64::MAX;
        self.may_lose_entries = true;
    }

    /// Suspends the checks of terms and logs while nodes run on other folders than their own, or resumes them.
    pub fn set_wrong_folders(&mut self, has_wrong_folders: bool) {
        self.has_wrong_folders = has_wrong_folders;
    }

    /// Sends one command to a node, and runs until there is a reply or the time is over.
    pub fn call(&mut self, host: Host, line: &str, limit_ms: u64) -> Result<String, String> {
        let reply = Rc::new(RefCell::new(None));
        let (finished, words) = (reply.clone(), line.split(' ').map(str::to_owned).collect());
        self.add_client(async move {
            let (text, _) = stories::send(host, words, Duration::from_millis(limit_ms)).await;
            *finished.borrow_mut() = Some(text);
        });
        loop {
            self.run_for(10)?;
            if let Some(text) = reply.take() {
                return Ok(text);
            }
        }
    }

    /// Sends a command to one node after the other until one executes it. `None`: none did in time.
    pub fn insist(&mut self, line: &str, limit_ms: u64) -> Result<Option<String>, String> {
        let deadline_ns = self.now_ns + limit_ms * MS;
        for host in (0..self.nodes.len()).cycle() {
            let reply = self.call(host, line, 1_000)?;
            let failures =
                ["MOVED", "CLUSTERDOWN", "TRYAGAIN", "UNKNOWN", "refused", "closed", "no reply"];
            if !failures.iter().any(|failure| reply.starts_with(failure)) {
                return Ok(Some(reply));
            }
            if self.now_ns > deadline_ns {
                break;
            }
        }
        Ok(None)
    }

    /// [`World::run`] for a while.
    pub fn run_for(&mut self, ms: u64) -> Result<(), String> {
        self.run(self.now_ns + ms * MS)
    }

    /// Runs a client on the clients' machine.
    pub fn add_client(&mut self, client: impl Future<Output = ()> + 'static) {
        self.client_machine.spawn(self.now_ns, client);
    }

    /// Adds a client that reads everything once.
    pub fn read_all(&mut self, random: Random) {
        self.add_client(self.clients.clone().read_all(random));
    }

    /// The running servers.
    pub fn servers(&self) -> Vec<Arc<Node>> {
        self.nodes.iter().filter_map(SimNode::server).collect()
    }

    /// Handles all events until this time. Fails at the first violation.
    pub fn run(&mut self, until_ns: u64) -> Result<(), String> {
        let mut iterations = 0;
        while let Some(next_ns) = self.next_ns().filter(|next_ns| *next_ns <= until_ns) {
            iterations = if next_ns > self.now_ns { 0 } else { iterations + 1 };
            assert!(iterations < ITERATIONS_MAX, "an endless loop: time does not advance");
            self.now_ns = self.now_ns.max(next_ns);
            super::set_now(self.now_ns);
            os::net(|net| net.advance(self.now_ns));
            for host in 0..self.nodes.len() {
                self.run_node(host)?;
            }
            if let Some(copy) = &mut self.copy
                && copy.machine.turn_if_due(self.now_ns)
                && let Some(why) = copy.has_ended()
            {
                trace::note(&format!("the copy ended: {why}"));
                copy.die(&self.plan, self.now_ns, Death::Process, u64::MAX - self.now_ns);
            }
            self.client_machine.turn_if_due(self.now_ns);
            if self.faults.next_ns() <= self.now_ns || self.faults.is_aiming() {
                let mut faults = std::mem::take(&mut self.faults);
                faults.act(self);
                self.faults = faults;
            }
            if self.next_check_ns <= self.now_ns {
                self.next_check_ns = self.now_ns + CHECK_INTERVAL_NS;
                self.check_logs()?;
            }
        }
        self.now_ns = until_ns;
        super::set_now(until_ns);
        Ok(())
    }

    fn next_ns(&self) -> Option<u64> {
        let machines = self
            .nodes
            .iter()
            .chain(&self.copy)
            .map(|node| &node.machine)
            .chain([&self.client_machine]);
        let events = machines.filter_map(Machine::next_event_ns);
        let starts = self.nodes.iter().filter_map(|node| node.starts_ns);
        let arrives = os::net(|net| net.next_ns());
        let planned = [self.next_check_ns, self.faults.next_ns()];
        events.chain(starts).chain(arrives).chain(planned).min()
    }

    /// Runs what is due on a node: its start, its tasks, and the handling of its end.
    fn run_node(&mut self, host: usize) -> Result<(), String> {
        let (node, now_ns) = (&mut self.nodes[host], self.now_ns);
        if node.starts_ns.is_some_and(|starts_ns| starts_ns <= now_ns) {
            node.start(&self.plan, now_ns);
        }
        if !node.machine.turn_if_due(now_ns) {
            return Ok(());
        }
        if let Some(survival) = self.faults.cuts(host).filter(|_| node.log.has_stopped()) {
            node.die(&self.plan, now_ns, Death::Power(survival), RESTART_NS);
        } else if let Some(why) = node.has_ended() {
            trace::note(&format!("node {} ended: {why}", host + 1));
            if node.is_damaged && invariants::is_refusal(&why) {
                node.die(&self.plan, now_ns, Death::Process, u64::MAX - now_ns);
            } else {
                if !self.may_lose_entries && !self.has_wrong_folders {
                    self.invariants.look_at_end(host, &why)?;
                }
                node.die(&self.plan, now_ns, Death::Process, RESTART_NS);
            }
        }
        match node.server().filter(|_| !self.has_wrong_folders) {
            Some(server) => self.invariants.look_at_leader(host, &server),
            None => Ok(()),
        }
    }

    /// Checks the logs of all running nodes.
    fn check_logs(&mut self) -> Result<(), String> {
        if self.has_wrong_folders {
            return Ok(());
        }
        for (host, node) in self.nodes.iter().enumerate() {
            if let (Some(server), Some(storage)) = (node.server(), node.storage())
                && !node.log.has_stopped()
                && !node.is_damaged
            {
                node.machine.enter(self.now_ns);
                self.invariants.look(host, node.lives.get(), &server, &storage)?;
            }
        }
        if self.plan.shards > 1 {
            self.check_slots()?;
        }
        Ok(())
    }

    /// Checks that no two shards serve a slot. Each lease is checked by the clock of its own machine.
    fn check_slots(&self) -> Result<(), String> {
        let mut serving = Vec::new();
        for node in &self.nodes {
            node.machine.enter(self.now_ns);
            serving.extend(node.server().filter(|server| server.shard.group().lease_valid()));
        }
        self.invariants.look_at_slots(&serving)
    }
}

impl Deployment for World {
    fn advance(&mut self, ms: u64) -> Result<(), String> {
        self.run_for(ms)
    }

    fn spawn(&mut self, client: impl Future<Output = ()> + 'static) {
        self.add_client(client);
    }

    fn replicas(&self) -> Vec<(Host, Arc<Node>)> {
        self.nodes.iter().filter_map(|node| Some((node.machine.host, node.server()?))).collect()
    }

    fn machine(&mut self, host: Host) -> &mut Machine {
        &mut self.nodes[host].machine
    }

    fn disk(&self, host: Host) -> SimDisk {
        self.nodes[host].log.clone()
    }

    fn kill(&mut self, host: Host, death: Death) {
        self.nodes[host].die(&self.plan, self.now_ns, death, u64::MAX - self.now_ns);
    }

    fn revive(&mut self, host: Host) {
        self.nodes[host].starts_ns = Some(self.now_ns);
    }
}
