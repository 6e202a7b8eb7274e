//! `ringfort start`: one process on each machine, which runs that machine's replicas as its children. Decision 0041.
//!
//! The cluster's topology says which seats a machine has. In a loop, the machine learns the newest topology
//! (`membership`), and starts and stops nodes accordingly (`replicas`). One machine also changes the cluster
//! (`planner`). Clients never talk to this process.

mod args;
mod copies;
mod disposal;
mod error;
mod folder;
mod founding;
mod identity;
mod membership;
mod planner;
mod record;
mod replicas;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Once};
use std::time::Duration;

use admin::Contacts;
use cluster::admin::proto::machine_service_server::MachineServiceServer;
use cluster::fleet::{self, State};
use cluster::machine::MACHINE_PORT_OFFSET;
use cluster::topology::Topology;
use parking_lot::Mutex;
use tls::{Credentials, Resolver, Wire};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::args::StartArgs;
pub(crate) use self::error::MachineError;
use self::folder::Folder;
use self::identity::{Earlier, Identity};
use self::replicas::Replicas;
use crate::listener;
use crate::process::child::TargetState;
use crate::process::{Signals, private, systemd};
use crate::serve::growth;

/// Between rounds while something changes, and while nothing does.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// For how long after a change of the topology more are expected.
const BUSY_AFTER_CHANGE: Duration = Duration::from_secs(2);

/// Interval at which other machines are asked although this one's nodes serve: a recovery may have given them up.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// What the machine's tasks share.
struct Machine {
    identity: Identity,
    folder: Mutex<Folder>,
    /// The last line about its state, which is logged only when it changes.
    said: Mutex<String>,
    warned_of_other_folder: Once,
}

/// Runs the machine until it is asked to stop.
pub(crate) fn run(args: &StartArgs) -> Result<(), MachineError> {
    let cannot_start = |error| MachineError::System("start".into(), error);
    // One thread: a child's death signal is tied to the thread that started it.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    let (earlier, topology) = record::read(&args.data_dir)?.unwrap_or_default();
    Resolver::current().remember(&earlier.resolved);
    let identity = Identity::of(args, Earlier::of(&earlier, topology.as_ref()))?;
    let folder = Mutex::new(Folder::open(&args.data_dir, &identity)?);
    private::close_folder(&args.data_dir, &[]);
    let machine = Arc::new(Machine {
        identity,
        folder,
        said: Mutex::default(),
        warned_of_other_folder: Once::new(),
    });
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let mut signals = Signals::listen().map_err(cannot_start)?;
        machine.begin().await?;
        let mut replicas = Replicas::default();
        let ended = tokio::select! {
            error = machine.keep_up(&mut replicas) => Err(error),
            signal = signals.next() => Ok(signal),
        };
        let Ok(signal) = ended else {
            // While they drain, they would acknowledge more writes.
            replicas.stop(TargetState::Kill).await;
            return ended.map(drop);
        };
        tracing::info!("{signal}: stopping");
        systemd::notify(systemd::STOPPING);
        tokio::select! {
            () = replicas.stop(TargetState::Stop) => return Ok(()),
            signal = signals.next() => tracing::info!("{signal}: stopping at once"),
        }
        replicas.stop(TargetState::Kill).await;
        Ok(())
    })
}

/// How `ringfort admin` reaches the cluster of a machine; `None`: the folder is no machine's.
pub(crate) fn contacts(dir: &Path) -> Result<Option<Contacts>, MachineError> {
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
    /// Refuses a machine that belongs elsewhere, and then answers on the machine's port.
    async fn begin(self: &Arc<Machine>) -> Result<(), MachineError> {
        let Identity { address, listen, wire, cluster_id, .. } = &self.identity;
        if let Some(known) = self
            .topology()
            .filter(|known| cluster_id.as_ref().is_some_and(|id| id != known.cluster_id()))
        {
            return Err(MachineError::Usage(format!(
                "this machine's data belong to cluster {}, and its certificate to another: correct --tls-dir, or \
                 use an empty --data-dir",
                known.cluster_id()
            )));
        }
        let awaited = self.ask_other_machines().await?;
        self.expect_no_copy().await?;
        let at = SocketAddr::new(*listen, address.higher(MACHINE_PORT_OFFSET).port);
        let socket = listener::listen(listener::available(at, listener::has_ipv6()))
            .and_then(tokio::net::TcpListener::from_std);
        let socket =
            socket.map_err(|error| MachineError::System(format!("listen on {at}"), error))?;
        let folder = self.folder.lock();
        folder.save()?;
        growth::withdraw(folder.dir());
        if let Wire::Tls(credentials) = wire {
            base::spawn(Credentials::follow(Arc::downgrade(credentials)));
        }
        let service = MachineServiceServer::new(founding::Service::new(self.clone()));
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(wire.incoming(socket, cluster_id.as_deref())));
        // Not earlier: a script may answer this line with `init`.
        awaited.into_iter().for_each(|state| self.say(state));
        systemd::notify(systemd::READY);
        Ok(())
    }

    /// Nodes are looked after in a loop of their own, which no slow answer holds up. Returns why the machine has to
    /// stop.
    async fn keep_up(&self, replicas: &mut Replicas) -> MachineError {
        let (leader, leads) = watch::channel(None);
        let looking_after = async {
            let mut before = Vec::new();
            loop {
                if let Err(error) = self.folder.lock().expect_in_place() {
                    return error;
                }
                let errors = replicas.reconcile(&mut self.folder.lock(), &self.identity);
                let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
                errors
                    .iter()
                    .filter(|error| !before.contains(*error))
                    .for_each(|error| tracing::error!("{error}"));
                before = errors;
                tokio::time::sleep(BUSY_INTERVAL).await;
            }
        };
        let others = async {
            tokio::join!(
                std::future::pending(),
                planner::run(self.identity.wire.clone(), leads),
                self.dispose()
            )
            .0
        };
        tokio::select! {
            error = self.follow(&leader) => error,
            error = looking_after => error,
            never = others => never,
        }
    }

    /// Follows the topology. Tells `leader` when one of this machine's nodes leads shard 0.
    async fn follow(&self, leader: &watch::Sender<Option<cluster::Address>>) -> MachineError {
        let (mut epoch, mut changed_at, mut asked_at) = (0, Instant::now(), Instant::now());
        loop {
            let round = async {
                if self.topology().is_none() {
                    self.folder.lock().read_first_topology()?;
                }
                let own = self.ask_own_nodes().await?;
                leader.send_replace(own.meta_leader);
                if !own.any_is_ready || asked_at.elapsed() > ASK_INTERVAL {
                    asked_at = Instant::now();
                    self.ask_other_machines().await?.into_iter().for_each(|state| self.say(state));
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
            }
            let is_idle = is_calm && changed_at.elapsed() > BUSY_AFTER_CHANGE;
            tokio::time::sleep(if is_idle { IDLE_INTERVAL } else { BUSY_INTERVAL }).await;
        }
    }

    fn topology(&self) -> Option<Topology> {
        self.folder.lock().topology().cloned()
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
