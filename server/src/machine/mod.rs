//! `ringfort start`: one process on each machine, which hosts that machine's replicas. Decisions 0041 and 0045.
//!
//! The cluster's topology says which seats a machine has. The machine learns the newest topology (`membership`), and
//! starts and stops nodes accordingly (`replicas`, `nodes`, `gateway`). One machine also changes the cluster
//! (`planner`). All this runs on the main thread, which may wait for the disk, and which no client needs.

mod args;
mod birth;
mod breakdowns;
mod clients_service;
mod condition;
mod copies;
mod disposal;
mod error;
mod folder;
mod founding;
mod gateway;
mod identity;
mod membership;
mod nodes;
mod planner;
mod ports;
mod record;
mod replicas;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;

use admin::Contacts;
use cluster::fleet::{self, State};
use cluster::topology::Topology;
use cluster::{Address, Connections};
use parking_lot::Mutex;
use raft::LogThreads;
use tls::{Credentials, Resolver, Wire};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use self::args::StartArgs;
use self::breakdowns::Breakdowns;
use self::condition::OwnNodes;
pub use self::error::MachineError;
use self::folder::Folder;
use self::identity::{Earlier, Identity};
use self::nodes::{NodeThread, Order};
use self::replicas::Replicas;
use crate::listener::Entrances;
use crate::node::host::Prospect;
use crate::node::{Host, Simulation};
use crate::process::{Signals, private, systemd, threads};
use crate::serve::growth;

/// Between rounds while something changes, and while nothing does.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// For how long after a change of the topology more are expected.
const BUSY_AFTER_CHANGE: Duration = Duration::from_secs(2);

/// Interval at which other machines are asked although this one's nodes serve: a recovery may have given them up.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// Interval at which the replicas' folders are read although nothing is known to have changed.
const REREAD_INTERVAL: Duration = Duration::from_secs(5);

/// Connections to machines that are not close end if they are not used for one to two such intervals.
const CLOSE_INTERVAL: Duration = Duration::from_secs(10);

/// When all nodes wait for the disk at once, each has a thread. These do not stay.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(3);

/// Logs that are written at once, apart from the journal. They wait for the disk, not for a core.
const LOG_JOBS_MIN: usize = 4;

/// What the machine's tasks share.
struct Machine {
    host: Arc<Host>,
    entrances: Arc<Entrances>,
    nodes: NodeThread,
    connections: Connections,
    breakdowns: Mutex<Breakdowns>,
    /// The peer address of a standalone node that runs on its folder.
    foreign: Mutex<Option<Address>>,
    /// See [`Machine::changed`].
    changes: Notify,
    identity: Identity,
    folder: Mutex<Folder>,
    /// The last line about its state, which is logged only when it changes.
    said: Mutex<String>,
    warned_of_other_folder: Once,
    told_systemd: Once,
}

/// Runs the machine until it is asked to stop.
pub(crate) fn run(args: &StartArgs) -> Result<(), MachineError> {
    let cannot_start = |error| MachineError::System("start".into(), error);
    threads::stop_on_panic();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    let (identity, folder) = open(args)?;
    let log_threads = LogThreads::of_machine(folder.dir(), threads::cores().max(LOG_JOBS_MIN));
    let host = Host::new(Some(identity.address.clone()), log_threads);
    let nodes =
        threads::raft_runtime(identity.workers, THREAD_KEEP_ALIVE).and_then(NodeThread::start);
    let machine = Machine::new(identity, folder, host, nodes.map_err(cannot_start)?);
    let result = tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut signals =
            Signals::listen().and_then(Signals::ignoring_hangups).map_err(cannot_start)?;
        machine.live(async || signals.next().await).await
    });
    // Its shutdown would wait for the deletion of a folder.
    std::mem::forget(runtime);
    result
}

/// The same in a `LocalSet` of a simulation. `asked` resolves with each request to stop.
pub async fn simulate(
    args: &StartArgs,
    simulation: Arc<dyn Simulation>,
    asked: impl AsyncFnMut() -> &'static str,
) -> Result<(), MachineError> {
    let ((identity, folder), (nodes, running)) = (open(args)?, NodeThread::on(Handle::current()));
    let host = Host::simulated(identity.address.clone(), simulation);
    tokio::task::spawn_local(running);
    Machine::new(identity, folder, host, nodes).live(asked).await
}

fn open(args: &StartArgs) -> Result<(Identity, Folder), MachineError> {
    let (earlier, topology) = record::read(&args.data_dir)?.unwrap_or_default();
    Resolver::current().remember(&earlier.resolved);
    let identity = Identity::of(args, Earlier::of(&earlier, topology.as_ref()))?;
    let folder = Folder::open(&args.data_dir, &identity)?;
    private::close_folder(&args.data_dir, &[]);
    Ok((identity, folder))
}

/// How `ringfort admin` reaches the cluster of a machine; `None`: the folder is no machine's.
pub fn contacts(dir: &Path) -> Result<Option<Contacts>, MachineError> {
    let Some((record, topology)) = record::read(dir)? else { return Ok(None) };
    if !record.refusal.is_empty() {
        // Its addresses lead to the original's cluster.
        return Err(MachineError::Copy(record.refusal));
    }
    Resolver::current().remember(&record.resolved);
    let tls_dir = Some(Path::new(&record.tls_dir)).filter(|dir| !dir.as_os_str().is_empty());
    let wire = tls_dir.map(Credentials::load).transpose()?.map_or(Wire::Plain, Wire::Tls);
    let machine = record.address.parse::<cluster::Address>().ok();
    let replicas = topology.iter().flat_map(Topology::replicas);
    let mut nodes: Vec<cluster::Address> =
        replicas.map(|(_, replica)| replica.peer.clone()).collect();
    nodes.sort_by_key(|node| machine.as_ref().is_none_or(|own| own.host != node.host));
    let cluster_id =
        topology.as_ref().map_or(cluster::STANDALONE_CLUSTER_ID, Topology::cluster_id).to_owned();
    Ok(Some(Contacts {
        nodes,
        wire,
        identity: admin::Identity { cluster_id, path: dir.to_owned() },
        machine,
    }))
}

impl Machine {
    fn new(identity: Identity, folder: Folder, host: Host, nodes: NodeThread) -> Arc<Machine> {
        Arc::new(Machine {
            host: Arc::new(host),
            entrances: Arc::new(Entrances::of_machine(SocketAddr::new(
                identity.listen,
                identity.address.port,
            ))),
            nodes,
            connections: Connections::default(),
            breakdowns: Mutex::default(),
            foreign: Mutex::default(),
            changes: Notify::new(),
            identity,
            folder: Mutex::new(folder),
            said: Mutex::default(),
            warned_of_other_folder: Once::new(),
            told_systemd: Once::new(),
        })
    }

    async fn live(
        self: &Arc<Machine>,
        mut asked: impl AsyncFnMut() -> &'static str,
    ) -> Result<(), MachineError> {
        self.begin().await?;
        let mut replicas = Replicas::default();
        let signal = tokio::select! {
            // The nodes end with the process. While they drained, they would acknowledge more writes.
            error = self.keep_up(&mut replicas) => return Err(error),
            signal = asked() => signal,
        };
        tracing::info!("{signal}: stopping");
        (*self.host.obstacle.lock(), *self.host.prospect.lock()) =
            (Some("is stopping"), Prospect::Stops);
        systemd::notify(systemd::STOPPING);
        tokio::select! {
            () = replicas.stop(Order::Stop(signal)) => {}
            signal = asked() => tracing::info!("{signal}: stopping at once"),
        }
        Ok(())
    }

    /// Refuses a machine that belongs elsewhere, and then answers on the machine's port.
    async fn begin(self: &Arc<Machine>) -> Result<(), MachineError> {
        let Identity { cluster_id, credentials, .. } = &self.identity;
        if let Some(known) = self
            .topology()
            .filter(|known| cluster_id.as_ref().is_some_and(|id| id != known.cluster_id()))
        {
            return Err(MachineError::Usage(format!(
                "this machine's data belong to cluster {0}, and its certificate to another: correct --tls-dir, or \
                 create certificates with `ringfort admin certs --cluster {0}`",
                known.cluster_id()
            )));
        }
        let awaited = self.ask_other_machines(false).await?;
        self.expect_no_copy().await?;
        let sockets = self.bind()?;
        {
            let folder = self.folder.lock();
            folder.save()?;
            growth::withdraw(folder.dir());
            let is_foreign = folder.has_replica_at_root() && raft::Storage::is_in_use(folder.dir());
            self.set_foreign(
                is_foreign.then(|| self.identity.address.higher(cluster::PEER_PORT_OFFSET)),
            );
        }
        if let Some(credentials) = credentials {
            base::spawn(Credentials::follow(Arc::downgrade(credentials)));
        }
        *self.host.obstacle.lock() = Some("is starting");
        self.serve(sockets)?;
        // Not earlier: a script may answer this line with `init`.
        awaited.into_iter().for_each(|state| self.say(state));
        Ok(())
    }

    /// Returns why the machine has to stop.
    async fn keep_up(self: &Arc<Machine>, replicas: &mut Replicas) -> MachineError {
        let (leader, leads) = watch::channel(None);
        let others = async {
            tokio::join!(
                std::future::pending(),
                planner::run(self, leads),
                self.dispose(),
                self.close_unused()
            )
            .0
        };
        tokio::select! {
            // The nodes are expected before anybody asks whether they have started.
            biased;
            error = self.look_after(replicas) => error,
            error = self.follow(&leader) => error,
            never = others => never,
        }
    }

    /// Nodes are looked after in a loop of their own, which no slow answer holds up.
    async fn look_after(self: &Arc<Machine>, replicas: &mut Replicas) -> MachineError {
        let mut before = Vec::new();
        loop {
            let errors: Vec<String> =
                replicas.reconcile(self).iter().map(ToString::to_string).collect();
            errors
                .iter()
                .filter(|error| !before.contains(*error))
                .for_each(|error| tracing::error!("{error}"));
            before = errors;
            // Nothing tells when a standalone node ends.
            let is_calm = replicas.is_calm()
                && before.is_empty()
                && !self.folder.lock().has_standalone_data();
            let is_calm = is_calm && self.foreign.lock().is_none();
            let next_at = Instant::now() + if is_calm { REREAD_INTERVAL } else { Duration::ZERO };
            loop {
                let has_changed = tokio::select! {
                    () = self.changes.notified() => true,
                    () = base::tick(BUSY_INTERVAL) => Instant::now() >= next_at,
                };
                if let Err(error) = self.folder.lock().expect_in_place() {
                    return error;
                } else if has_changed {
                    break;
                }
            }
        }
    }

    async fn close_unused(&self) {
        loop {
            base::tick(CLOSE_INTERVAL).await;
            self.host.hub.close_unused();
            self.connections.close_unused();
        }
    }

    /// The topology has changed, or a node has ended.
    fn changed(&self) {
        self.changes.notify_one();
    }

    fn set_foreign(&self, peer: Option<Address>) {
        self.host.hub.set_foreign(peer.as_ref().map(|peer| peer.port));
        *self.foreign.lock() = peer;
    }

    /// Follows the topology. Tells `leader` when one of this machine's nodes leads shard 0.
    async fn follow(&self, leader: &watch::Sender<Option<Address>>) -> MachineError {
        let (mut epoch, mut changed_at, mut asked_at) = (0, Instant::now(), Instant::now());
        let (mut topologies, mut nodes) =
            (self.host.siblings.topology(), self.host.siblings.node_changes());
        let mut own = OwnNodes::default();
        loop {
            let round = async {
                if self.topology().is_none() {
                    self.folder.lock().read_first_topology()?;
                }
                own = self.ask_own_nodes(changed_at.elapsed()).await?;
                leader.send_if_modified(|known| {
                    std::mem::replace(known, own.meta_leader.clone()) != own.meta_leader
                });
                if !own.any_is_ready || asked_at.elapsed() > ASK_INTERVAL {
                    asked_at = Instant::now();
                    // Learns where its own name leads, for `ringfort admin` and for a start without DNS.
                    let _ = self.describe(&self.identity.address).await;
                    self.ask_other_machines(own.all_are_ready)
                        .await?
                        .into_iter()
                        .for_each(|state| self.say(state));
                }
                self.folder
                    .lock()
                    .update(|record| record.resolved = Resolver::current().remembered())?;
                Ok::<_, MachineError>(self.enrol().await? && own.all_are_ready)
            };
            let is_calm = match round.await {
                Ok(is_calm) => is_calm,
                Err(fatal @ (MachineError::RecoveredTwice(..) | MachineError::Copy(_))) => {
                    return fatal;
                }
                Err(error) => {
                    self.say(error.to_string());
                    true
                }
            };
            if std::mem::replace(&mut epoch, self.epoch()) != epoch {
                changed_at = Instant::now();
                self.changed();
                // Its new nodes are expected from here on.
                tokio::task::yield_now().await;
            }
            *self.host.obstacle.lock() = self.obstacle(&own);
            tokio::time::sleep(BUSY_INTERVAL).await;
            if is_calm && changed_at.elapsed() > BUSY_AFTER_CHANGE {
                // The senders live as long as the host.
                tokio::select! {
                    _ = topologies.changed() => {}
                    _ = nodes.changed() => {}
                    () = base::tick(IDLE_INTERVAL) => {}
                }
            }
        }
    }

    fn topology(&self) -> Option<Arc<Topology>> {
        self.folder.lock().shared_topology()
    }

    /// 0 without a topology.
    fn epoch(&self) -> u64 {
        self.folder.lock().topology().map_or(0, Topology::epoch)
    }

    /// Its entry in a fleet, without seats.
    fn description(&self) -> fleet::Machine {
        let Identity { address, name, zone, .. } = &self.identity;
        fleet::Machine {
            id: self.folder.lock().id().to_owned(),
            name: name.clone(),
            address: address.clone(),
            zone: zone.clone(),
            state: State::Active,
            seats: BTreeMap::new(),
        }
    }

    fn say(&self, state: String) {
        let mut said = self.said.lock();
        if *said != state {
            tracing::info!("{state}");
            *said = state;
        }
    }
}
