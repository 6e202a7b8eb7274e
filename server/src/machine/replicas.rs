//! Runs a node on each of this machine's seats, and clears away those that have left.
//!
//! Invariant: data are set aside only if their node never had an id, or the topology has removed it. Ids only increase,
//! so that is right however old the topology is.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::Backoff;
use base::atomic_file::{self, Readers};
use cluster::PEER_PORT_OFFSET;
use cluster::fleet::{Breakdown, GATEWAY_SHARD, State};
use cluster::topology::Topology;
use raft::StorageError;
use routing::META_SHARD;
use tokio::time::Instant;

use super::error::MachineError;
use super::folder::Folder;
use super::identity::Identity;
use super::nodes::{Order, RunningNode};
use super::{Machine, birth, breakdowns, disposal, gateway};
use crate::node::host::{Phase, Prospect};
use crate::serve::{ServeError, assignment};

/// Delays before a node that has ended is started again. They double while it keeps ending.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(250);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(10);

/// The nodes of this machine, by shard.
#[derive(Default)]
pub(super) struct Replicas {
    running: BTreeMap<u32, Replica>,
    /// When a node that has ended may start again, and the delay after that.
    restarts: BTreeMap<u32, (Instant, Backoff)>,
}

struct Replica {
    offset: u16,
    started_at: Instant,
    node: RunningNode,
}

/// What is to become of a shard's folder.
#[derive(Debug, PartialEq, Eq)]
enum Fate {
    /// Its node runs on the ports at this offset.
    Run(u16),
    /// It stays, without a node.
    Keep,
    /// Its node has left.
    Retire,
    /// A recovery has given its node up.
    GivenUp,
}

/// The node in a shard's folder, and the folder's fate.
fn judge(folder: &Folder, shard: u32) -> Result<(Option<u64>, Fate), MachineError> {
    let dir = folder.replica(shard);
    // In this order, since a node stores its assignment before it has a log.
    let (has_log, stored) = (raft::Storage::exists(&dir), assignment::stored(&dir));
    let Some(topology) = folder.topology() else { return Ok((None, Fate::Run(0))) };
    let is_damaged = match &stored {
        Ok(stored) => has_log && stored.is_none(),
        Err(error) => matches!(
            error,
            ServeError::Storage(StorageError::Corrupt(_)) | ServeError::Assignment(_)
        ),
    };
    let seat = topology.fleet().and_then(|fleet| fleet.machine(folder.id())?.seat_id(shard));
    // It cannot say which node it was, but no replica is left that it could be.
    if is_damaged
        && !topology.replicas().any(|(of, replica)| seat == Some((of.id, replica.client.clone())))
    {
        return Ok((None, Fate::Retire));
    }
    let node = stored?.map(|assignment| assignment.node_id);
    Ok((node, fate(topology, folder.id(), shard, node)))
}

/// `node` is the id in the folder's assignment.
fn fate(topology: &Topology, machine: &str, shard: u32, node: Option<u64>) -> Fate {
    let machine = topology.fleet().and_then(|fleet| fleet.machine(machine));
    let seat = machine
        .and_then(|machine| Some((machine.seats.get(&shard)?.offset, machine.seat_id(shard)?.1)));
    let Some(node) = node else {
        let is_leaving = machine
            .and_then(|machine| machine.seats.get(&shard))
            .is_some_and(|seat| seat.is_leaving);
        return seat.filter(|_| !is_leaving).map_or(Fate::Retire, |(offset, _)| Fate::Run(offset));
    };
    let replica = topology.replica(node).map(|(of, replica)| (of.id, &replica.client));
    match seat {
        _ if topology.given_up().contains(&node) => Fate::GivenUp,
        _ if topology.has_removed(node) => Fate::Retire,
        // It was to form a shard, and another node was faster with the same id.
        Some((_, address)) if replica.is_some_and(|replica| replica != (shard, &address)) => {
            Fate::Retire
        }
        Some((offset, _)) => Fate::Run(offset),
        None => Fate::Keep,
    }
}

impl Replicas {
    /// Starts and stops nodes as the folder's topology says. A shard that fails does not hold up the others.
    pub(super) fn reconcile(&mut self, machine: &Arc<Machine>) -> Vec<MachineError> {
        self.reap(machine);
        let folder = &mut *machine.folder.lock();
        if let Err(error) = birth::assign_seats(folder) {
            return vec![error];
        }
        if let Some(topology) = folder.topology() {
            // Before a node starts: what it opens at another node's own port would stay there.
            let _on_raft_runtime = machine.nodes.runtime.enter();
            routing::register_machines(&machine.host.hub, topology);
        }
        let stays = folder.own_entry().is_some_and(|own| own.state == State::Active);
        *machine.host.prospect.lock() = if stays { Prospect::Stays } else { Prospect::Leaves };
        let seats = folder.own_entry().into_iter().flat_map(|own| own.seats.keys());
        let mut shards: BTreeSet<u32> = seats.chain(self.running.keys()).copied().collect();
        let (mut errors, mut expected) = (Vec::new(), BTreeSet::new());
        match folder.shards() {
            Ok(stored) => shards.extend(stored),
            Err(error) => errors.push(error),
        }
        let is_foreign = folder.has_replica_at_root()
            && !machine.nodes.is_alive(META_SHARD)
            && raft::Storage::is_in_use(folder.dir());
        machine.set_foreign(is_foreign.then(|| machine.identity.address.higher(PEER_PORT_OFFSET)));
        shards.insert(GATEWAY_SHARD);
        // The gateway comes last, since it depends on the others.
        for shard in shards.into_iter().filter(|shard| !(is_foreign && *shard == META_SHARD)) {
            let outcome = match shard {
                GATEWAY_SHARD => {
                    machine.host.keep_only(&expected.iter().copied().chain([shard]).collect());
                    self.reconcile_gateway(is_foreign, folder, machine)
                }
                _ => self.reconcile_shard(shard, folder, machine),
            };
            expected.extend(outcome.as_ref().map_or(true, |is_to_run| *is_to_run).then_some(shard));
            if let Err(error) = outcome {
                let why = match &error {
                    MachineError::Replica(ServeError::Assignment(_)) => Some(Breakdown::Damaged),
                    MachineError::Replica(error) => breakdowns::classify(error),
                    error => breakdowns::of_sentence(&error.to_string()),
                };
                machine.host.expect(shard, false);
                machine.note_failure(shard, &error, why);
                errors.push(error);
            }
        }
        machine.host.keep_only(&expected);
        errors
    }

    /// Whether no node waits for its next start, and no gateway for a replica.
    pub(super) fn is_calm(&self) -> bool {
        self.restarts.keys().all(|shard| self.running.contains_key(shard))
            && !(self.running.contains_key(&GATEWAY_SHARD) && self.running.len() > 1)
    }

    fn is_due(&self, shard: u32) -> bool {
        self.restarts.get(&shard).is_none_or(|(at, _)| *at <= Instant::now())
    }

    /// Whether a replica runs on these ports. One that has lost its seat may need a while to leave.
    fn has_ports_at(&self, offset: u16) -> bool {
        self.running.iter().any(|(shard, it)| *shard != GATEWAY_SHARD && it.offset == offset)
    }

    /// Returns whether the gateway runs, or is to.
    fn reconcile_gateway(
        &mut self,
        has_foreign_node: bool,
        folder: &Folder,
        machine: &Arc<Machine>,
    ) -> Result<bool, MachineError> {
        let (host, running) = (&machine.host, self.running.get(&GATEWAY_SHARD));
        let is_wanted = !has_foreign_node && gateway::is_wanted(folder, host, running.is_some());
        if let Some(running) = running {
            if !is_wanted {
                host.update(GATEWAY_SHARD, |hosted| hosted.is_leaving = true);
                running.node.order(Order::Stop("the gateway is no longer needed"));
            }
            return Ok(true);
        } else if is_wanted {
            host.expect(GATEWAY_SHARD, true);
        } else {
            self.restarts.remove(&GATEWAY_SHARD);
        }
        if !machine.nodes.is_alive(GATEWAY_SHARD) && self.is_due(GATEWAY_SHARD) {
            folder.clear_gateway()?;
            if is_wanted {
                host.update(GATEWAY_SHARD, |hosted| hosted.is_leaving = false);
                self.running.insert(GATEWAY_SHARD, start(GATEWAY_SHARD, 0, folder, machine)?);
            }
        }
        Ok(is_wanted)
    }

    /// Returns whether the shard's node runs, or is to.
    fn reconcile_shard(
        &mut self,
        shard: u32,
        folder: &mut Folder,
        machine: &Arc<Machine>,
    ) -> Result<bool, MachineError> {
        let dir = folder.replica(shard);
        let (node, fate) = judge(folder, shard)?;
        // Only the one who started it knows the password in its configuration.
        let is_to_run = matches!(fate, Fate::Run(_)) && !folder.has_standalone_data();
        let running = self.running.get(&shard);
        let is_to_stop = running.is_some_and(|replica| fate != Fate::Run(replica.offset));
        let seat = folder.own_entry().and_then(|own| own.seats.get(&shard));
        let is_wanted =
            folder.topology().and_then(Topology::fleet).is_some_and(|it| shard < it.shards);
        let seat_stays = is_wanted && seat.is_some_and(|seat| !seat.is_leaving);
        let is_rebuilt = seat_stays && matches!(fate, Fate::Retire | Fate::GivenUp);
        if is_to_run || is_rebuilt {
            machine.host.expect(shard, node.is_none());
        }
        machine.host.update(shard, |hosted| {
            hosted.is_leaving = is_to_stop || seat.is_some_and(|seat| seat.is_leaving);
            hosted.is_new |= node.is_none();
            hosted.is_rebuilt = is_rebuilt || (hosted.is_rebuilt && seat_stays);
        });
        if let Some(replica) = running {
            if fate == Fate::GivenUp {
                // While it drains, it would acknowledge more writes.
                replica.node.order(Order::StopAtOnce("given up by a recovery"));
            } else if is_to_stop {
                replica.node.order(Order::Stop("the replica leaves its seat"));
            }
            return Ok(true);
        }
        let is_due = self.is_due(shard);
        match fate {
            // Its last run has not quite ended.
            _ if raft::Storage::is_in_use(&dir) || machine.nodes.is_alive(shard) => {}
            Fate::Run(offset) if is_to_run && is_due && !self.has_ports_at(offset) => {
                self.running.insert(shard, start(shard, offset, folder, machine)?);
            }
            Fate::Run(_) => {}
            Fate::Retire | Fate::GivenUp | Fate::Keep => {
                self.restarts.remove(&shard);
                machine.breakdowns.lock().forget(shard);
                if fate != Fate::Keep && dir.exists() {
                    disposal::retire(folder, shard, node, fate == Fate::GivenUp)?;
                    // Its seat may get another node.
                    machine.changed();
                }
            }
        }
        Ok(is_to_run || is_rebuilt)
    }

    /// Forgets the nodes that have ended.
    fn reap(&mut self, machine: &Machine) {
        for (shard, mut replica) in
            self.running.extract_if(.., |_, replica| !replica.node.ended.is_empty())
        {
            let Ok(Err(error)) = replica.node.ended.try_recv() else { continue };
            let new = || (Instant::now(), Backoff::new(RESTART_DELAY_MIN, RESTART_DELAY_MAX));
            let (at, backoff) = self.restarts.entry(shard).or_insert_with(new);
            tracing::error!(of_shard = shard, "the replica has stopped: {error}");
            machine.note_failure(shard, &error, breakdowns::classify(&error));
            if replica.started_at.elapsed() > RESTART_DELAY_MAX {
                backoff.reset();
            }
            *at = Instant::now() + backoff.next_delay();
        }
    }

    /// Gives all nodes an order to stop, and waits until they have ended.
    pub(super) async fn stop(&mut self, order: Order) {
        self.running.values().for_each(|replica| replica.node.order(order));
        while let Some(mut first) = self.running.first_entry() {
            if let Ok(Err(error)) = (&mut first.get_mut().node.ended).await {
                tracing::error!(of_shard = first.key(), "the replica has stopped: {error}");
            }
            first.remove();
        }
    }
}

impl Machine {
    fn note_failure(&self, shard: u32, error: &dyn std::fmt::Display, why: Option<Breakdown>) {
        self.host.update(shard, |hosted| {
            (hosted.phase, hosted.has_failed) = (Phase::Stopped(error.to_string()), true);
        });
        self.breakdowns.lock().note(shard, why);
    }
}

fn start(
    shard: u32,
    offset: u16,
    folder: &Folder,
    machine: &Arc<Machine>,
) -> Result<Replica, MachineError> {
    let file = folder.configuration(shard);
    let text = configuration(shard, offset, folder, &machine.identity);
    if std::fs::read_to_string(&file).ok().as_ref() != Some(&text) {
        atomic_file::write(&file, text.as_bytes(), Readers::Owner)
            .map_err(MachineError::file("write", &file))?;
    }
    let port = machine.identity.address.higher(offset).port;
    let gateway = folder.topology().zip(folder.own_entry()).filter(|_| shard == GATEWAY_SHARD);
    let gateway = gateway.map(|(topology, own)| gateway::assignment(topology, own));
    match gateway {
        Some(_) => tracing::info!(port, "started a gateway, since no replica serves here"),
        None => tracing::info!(of_shard = shard, port, "started a replica"),
    }
    Ok(Replica {
        offset,
        started_at: Instant::now(),
        node: RunningNode::start(machine, shard, file, gateway),
    })
}

fn configuration(shard: u32, offset: u16, folder: &Folder, identity: &Identity) -> String {
    let fleet = folder.topology().and_then(Topology::fleet);
    let settings = fleet.into_iter().flat_map(|fleet| &fleet.settings).chain(&identity.settings);
    let settings: toml::Table =
        settings.map(|(name, value)| (name.clone(), value.as_str().into())).collect();
    let listen = SocketAddr::new(identity.listen, identity.address.higher(offset).port);
    let mut file = toml::Table::new();
    file.insert("listen".into(), listen.to_string().into());
    file.insert("data-dir".into(), folder.replica(shard).display().to_string().into());
    file.extend(
        identity.tls_dir.iter().map(|dir| ("tls-dir".into(), dir.display().to_string().into())),
    );
    file.insert("settings".into(), settings.into());
    format!("# `ringfort start` writes this file anew whenever it starts the node.\n{file}")
}
