//! Machines as `ringfort start` runs them, changed by `ringfort admin`. `changes` runs seeds; `idle` counts.

pub mod changes;
mod idle;
mod member;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use admin::{AdminArgs, Location};
use clap::Parser;
use cluster::HTTP_PORT_OFFSET;
use raft::SimDisk;
use ringfort::node::Node;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use self::member::Member;
use crate::deployment::Deployment;
use crate::invariants::Invariants;
use crate::machine::Machine;
use crate::net::{Host, address};
use crate::node::Death;
use crate::world::CHECK_INTERVAL_NS;
use crate::{CLIENT_PORT, MS, os, trace};

/// The machines of `--join`.
const FIRST: [Host; 3] = [0, 1, 2];

/// Longer than any change takes, also with a fault.
const CHANGE_MS_MAX: u64 = 90_000;

/// Something that happens to the machines at a given time.
type Event = Box<dyn FnOnce(&mut Fleet)>;

/// The event loop, as `world` is for single nodes.
pub struct Fleet {
    now_ns: u64,
    members: Vec<Member>,
    /// Clients and `ringfort admin` run here.
    outside: Machine,
    /// By time, and by the order in which they were planned.
    events: BTreeMap<(u64, usize), Event>,
    planned: usize,
    /// The checks of logs and leaders. They do not apply where groups are formed anew.
    pub invariants: Option<Invariants>,
    next_check_ns: u64,
}

#[derive(Parser)]
struct Admin {
    #[command(flatten)]
    args: AdminArgs,
}

impl Fleet {
    /// Machines that are not started.
    pub fn new(machines: usize, root: &Path) -> Fleet {
        let mut outside = Machine::new(machines);
        outside.start(0, std::future::pending());
        let members = (0..machines).map(|host| Member::new(host, root)).collect();
        Fleet {
            now_ns: 0,
            members,
            outside,
            events: BTreeMap::new(),
            planned: 0,
            invariants: None,
            next_check_ns: 0,
        }
    }

    fn running(&self) -> Vec<Host> {
        (0..self.members.len()).filter(|host| self.members[*host].is_running).collect()
    }

    fn plan(&mut self, after_ms: u64, event: impl FnOnce(&mut Fleet) + 'static) {
        self.planned += 1;
        self.events.insert((self.now_ns + after_ms * MS, self.planned), Box::new(event));
    }

    /// Fails if a machine ends with an error.
    fn run_for(&mut self, ms: u64) -> Result<(), String> {
        let until_ns = self.now_ns + ms * MS;
        while let Some(next_ns) = self.next_ns().filter(|next_ns| *next_ns <= until_ns) {
            let now_ns = self.now_ns.max(next_ns);
            self.set_now(now_ns);
            for member in &mut self.members {
                member.machine.turn_if_due(now_ns);
                match member.take_end() {
                    Some(Ok(())) => member.die(now_ns, Death::Process),
                    Some(Err(why)) => {
                        return Err(format!("machine {} ended: {why}", member.machine.host + 1));
                    }
                    None => {}
                }
            }
            self.outside.turn_if_due(now_ns);
            if let Some(first) = self.events.first_entry().filter(|first| first.key().0 <= now_ns) {
                first.remove()(self);
            }
            if self.next_check_ns <= now_ns {
                self.next_check_ns = now_ns + CHECK_INTERVAL_NS;
                self.check_logs()?;
            }
        }
        self.set_now(until_ns);
        Ok(())
    }

    fn check_logs(&mut self) -> Result<(), String> {
        let Some(invariants) = &mut self.invariants else { return Ok(()) };
        let mut serving = Vec::new();
        for (host, member) in self.members.iter().enumerate() {
            member.machine.enter(self.now_ns);
            for node in member.replicas() {
                invariants.look_at_leader(host, &node)?;
                invariants.look(host, member.lives, &node, node.shard.group().storage())?;
                serving.extend(node.shard.group().lease_valid().then_some(node));
            }
        }
        invariants.look_at_slots(&serving)
    }

    fn set_now(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
        crate::set_now(now_ns);
        os::net(|net| net.advance(now_ns));
    }

    fn next_ns(&self) -> Option<u64> {
        let machines = self.members.iter().map(|member| &member.machine).chain([&self.outside]);
        let planned = self.events.keys().next().map(|(at_ns, _)| *at_ns);
        machines
            .filter_map(Machine::next_event_ns)
            .chain(os::net(|net| net.next_ns()))
            .chain(planned)
            .min()
    }

    /// Runs until something holds.
    fn wait_until(
        &mut self,
        what: &str,
        mut holds: impl FnMut(&mut Fleet) -> Result<bool, String>,
    ) -> Result<(), String> {
        let deadline_ns = self.now_ns + CHANGE_MS_MAX * MS;
        while !holds(self)? {
            if self.now_ns > deadline_ns {
                return Err(format!("no end of waiting for {what}"));
            }
            self.run_for(50)?;
        }
        Ok(())
    }

    /// Runs until a task outside has ended.
    fn complete<T: 'static>(
        &mut self,
        what: &str,
        task: impl Future<Output = T> + 'static,
    ) -> Result<T, String> {
        let result = Rc::new(RefCell::new(None));
        let finished = result.clone();
        self.outside.spawn(self.now_ns, async move {
            let output = task.await;
            *finished.borrow_mut() = Some(output);
        });
        self.wait_until(what, |_| Ok(result.borrow().is_some()))?;
        Ok(result.take().expect("just seen"))
    }

    /// Runs `ringfort admin WORDS` with the folder of a machine. The inner result is the command's.
    pub fn admin(&mut self, host: Host, words: &str) -> Result<Result<(), String>, String> {
        let Admin { args } = Admin::parse_from(["admin"].into_iter().chain(words.split(' ')));
        let contacts =
            ringfort::machine::contacts(&self.members[host].dir).map_err(|why| why.to_string())?;
        let location = Location::Named(contacts.ok_or("the machine has no record")?);
        trace::note(&format!("admin {words}"));
        let outcome = self.complete(words, async move { admin::perform(&args, location).await })?;
        trace::note(&format!("admin {words}: {outcome:?}"));
        Ok(outcome.map_err(|error| error.to_string()))
    }

    /// Starts these machines, which join the first ones, and makes a cluster of them.
    pub fn found(&mut self, hosts: &[Host], flags: &str) -> Result<(), String> {
        for host in hosts {
            self.members[*host].start(if *host == 0 { hosts } else { &FIRST }, self.now_ns);
        }
        self.run_for(100)?;
        self.wait_until("the first machine's record", |fleet| {
            Ok(matches!(ringfort::machine::contacts(&fleet.members[0].dir), Ok(Some(_))))
        })?;
        self.admin(0, &format!("init --set protected-mode=no {flags}"))?
    }

    /// Waits until the `/readyz` of a machine says so.
    pub fn wait_until_ready(&mut self, host: Host) -> Result<(), String> {
        let ask = move || async move {
            let mut stream =
                TcpStream::connect(address(host, CLIENT_PORT + HTTP_PORT_OFFSET - 1)).await?;
            stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
            let mut page = String::new();
            stream.read_to_string(&mut page).await.map(|_| page)
        };
        let mut last = String::new();
        let waited = self.wait_until("readiness", |fleet| {
            let asked = async move { tokio::time::timeout(Duration::from_secs(2), ask()).await };
            last = format!("{:?}", fleet.complete("/readyz", asked)?);
            Ok(last.contains(" 200 "))
        });
        waited.map_err(|why| format!("{why} of machine {}: {last}", host + 1))
    }
}

impl Deployment for Fleet {
    fn advance(&mut self, ms: u64) -> Result<(), String> {
        self.run_for(ms)
    }

    fn spawn(&mut self, client: impl Future<Output = ()> + 'static) {
        self.outside.spawn(self.now_ns, client);
    }

    fn replicas(&self) -> Vec<(Host, Arc<Node>)> {
        let hosts = self.members.iter().enumerate();
        hosts
            .flat_map(|(host, it)| it.replicas().into_iter().map(move |node| (host, node)))
            .collect()
    }

    fn machine(&mut self, host: Host) -> &mut Machine {
        &mut self.members[host].machine
    }

    fn disk(&self, host: Host) -> SimDisk {
        self.members[host].journal_disk()
    }

    fn kill(&mut self, host: Host, death: Death) {
        self.members[host].die(self.now_ns, death);
    }

    fn revive(&mut self, host: Host) {
        self.members[host].start(&FIRST, self.now_ns);
    }
}
