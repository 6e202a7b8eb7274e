//! Runs a node on each of this machine's seats, and clears away those that have left.
//!
//! Invariant: data are set aside only if their node never had an id, or the topology has removed it. Ids only increase,
//! so that is right however old the topology is.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use base::Backoff;
use base::atomic_file::{self, Readers};
use cluster::topology::Topology;
use cluster::{Address, PEER_PORT_OFFSET};
use raft::StorageError;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disposal;
use super::error::MachineError;
use super::folder::Folder;
use super::identity::Identity;
use crate::process::child::{self, TargetState};
use crate::serve::{ServeError, assignment};

/// Delays before a node that has ended is started again. They double while it keeps ending.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(250);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(10);

/// The nodes of this machine, by shard.
#[derive(Default)]
pub(super) struct Replicas {
    running: BTreeMap<u32, Process>,
    /// When a node that has ended may start again, and the delay after that.
    restarts: BTreeMap<u32, (Instant, Backoff)>,
}

struct Process {
    offset: u16,
    started_at: Instant,
    target: watch::Sender<TargetState>,
    /// Says how it has ended.
    ended: JoinHandle<String>,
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
    pub(super) fn reconcile(
        &mut self,
        folder: &mut Folder,
        identity: &Identity,
    ) -> Vec<MachineError> {
        self.reap();
        let fleet = folder.topology().and_then(Topology::fleet);
        let seats = fleet
            .and_then(|fleet| fleet.machine(folder.id()))
            .into_iter()
            .flat_map(|own| own.seats.keys());
        let mut shards: BTreeSet<u32> = seats.chain(self.running.keys()).copied().collect();
        let mut errors = Vec::new();
        match folder.shards() {
            Ok(stored) => shards.extend(stored),
            Err(error) => errors.push(error),
        }
        errors.extend(
            shards
                .into_iter()
                .filter_map(|shard| self.reconcile_shard(shard, folder, identity).err()),
        );
        errors
    }

    fn reconcile_shard(
        &mut self,
        shard: u32,
        folder: &mut Folder,
        identity: &Identity,
    ) -> Result<(), MachineError> {
        let dir = folder.replica(shard);
        let (node, fate) = judge(folder, shard)?;
        if let Some(process) = self.running.get(&shard) {
            if fate == Fate::GivenUp {
                // While it drains, it would acknowledge more writes.
                process.target.send_replace(TargetState::Kill);
            } else if fate != Fate::Run(process.offset) {
                process.target.send_replace(TargetState::Stop);
            }
            return Ok(());
        }
        // By a standalone node that runs, or has grown, without this machine having started it.
        if raft::Storage::is_in_use(&dir) {
            return Ok(());
        }
        match fate {
            // Only the one who started it knows the password in its configuration.
            Fate::Run(_) if folder.has_standalone_data() => {}
            Fate::Run(offset)
                if self.restarts.get(&shard).is_none_or(|(at, _)| *at <= Instant::now()) =>
            {
                self.running.insert(shard, start(shard, offset, folder, identity)?);
            }
            Fate::Retire | Fate::GivenUp if dir.exists() => {
                self.restarts.remove(&shard);
                disposal::retire(folder, shard, node, fate == Fate::GivenUp)?;
            }
            Fate::Run(_) | Fate::Retire | Fate::GivenUp | Fate::Keep => {}
        }
        Ok(())
    }

    /// Forgets the nodes that have ended.
    fn reap(&mut self) {
        for (shard, process) in
            self.running.extract_if(.., |_, process| process.ended.is_finished())
        {
            if *process.target.borrow() != TargetState::Run {
                continue;
            }
            let how = futures::FutureExt::now_or_never(process.ended)
                .and_then(Result::ok)
                .unwrap_or_default();
            tracing::warn!(shard, "a replica {how}");
            let new = || (Instant::now(), Backoff::new(RESTART_DELAY_MIN, RESTART_DELAY_MAX));
            let (at, backoff) = self.restarts.entry(shard).or_insert_with(new);
            if process.started_at.elapsed() > RESTART_DELAY_MAX {
                backoff.reset();
            }
            *at = Instant::now() + backoff.next_delay();
        }
    }

    /// The peer addresses of the nodes that this machine has started, or has a seat for.
    pub(super) fn peers(folder: &Folder, identity: &Identity) -> Vec<Address> {
        let fleet = folder.topology().and_then(Topology::fleet);
        let seats = fleet
            .and_then(|fleet| fleet.machine(folder.id()))
            .into_iter()
            .flat_map(|own| own.seats.values());
        seats.map(|seat| identity.address.higher(seat.offset + PEER_PORT_OFFSET)).collect()
    }

    /// Asks all nodes to stop, or kills them, and waits until they have ended.
    pub(super) async fn stop(&mut self, target: TargetState) {
        self.running.values().for_each(|process| _ = process.target.send_replace(target));
        while let Some(mut first) = self.running.first_entry() {
            // An error means that it has ended too.
            let _ = (&mut first.get_mut().ended).await;
            first.remove();
        }
    }
}

fn start(
    shard: u32,
    offset: u16,
    folder: &Folder,
    identity: &Identity,
) -> Result<Process, MachineError> {
    let file = folder.configuration(shard);
    let text = configuration(shard, offset, folder, identity);
    atomic_file::write(&file, text.as_bytes(), Readers::Owner)
        .map_err(MachineError::file("write", &file))?;
    let mut command = child::node_command(&file);
    command.env(child::MACHINE_VARIABLE, identity.address.to_string());
    let spawned = command.arg("--await-place").stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut process = spawned.map_err(MachineError::file("start the node of", &file))?;
    let port = identity.address.higher(offset).port;
    tracing::info!(shard, port, process = process.id(), "started a replica");
    let log = process.stderr.take().expect("it is piped");
    let (target, targets) = watch::channel(TargetState::Run);
    let ended = tokio::spawn(async move {
        tokio::join!(child::supervise(process, targets), pass_on(shard, log)).0
    });
    Ok(Process { offset, started_at: Instant::now(), target, ended })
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

/// Copies a node's log into this process' own, line by line.
async fn pass_on(shard: u32, log: impl AsyncRead + Unpin) {
    use std::io::Write as _;
    let mut lines = BufReader::new(log).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        // The node has to go on if nobody reads the log.
        let _ = std::io::stderr()
            .write_all(&[format!("shard {shard}: ").as_bytes(), &line, b"\n"].concat());
    }
}
