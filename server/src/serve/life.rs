//! A node's life: it binds its ports, awaits its assignment, loads its data, serves, and ends without a trace in its
//! process, where other nodes may go on.
//!
//! Invariant: a node starts again only when nothing of its last run uses its folder any more.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::Supervisor;
use cluster::fleet::GATEWAY_SHARD;
use futures::future::join_all;
use raft::{Group, Groups, Storage};
use settings::files;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::running::run_node;
use super::start::{Surroundings, start};
use super::{ServeError, assignment, data_folder, unready, upkeep};
use crate::config::{Bound, Config, ConfigError};
use crate::listener::{Entrance, Entrances, bind_sockets};
use crate::node::host::Phase;
use crate::node::starting::Starting;
use crate::node::{Host, Node};
use crate::process::daemon::{self, RunFile};
use crate::process::private;

/// For stopping the groups, and then for syncing the log. A disk that hangs must not hold up a stop.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval of the checks whether the last run still uses the folder.
const CLEAR_INTERVAL: Duration = Duration::from_millis(20);
/// If that takes longer, the log says so.
const CLEAR_EXPECTED: Duration = Duration::from_secs(10);

/// Reads a node's configuration again.
pub(crate) type Reload<'a> = &'a dyn Fn() -> Result<Config, ConfigError>;

/// See the module's documentation.
pub(crate) struct Life {
    host: Arc<Host>,
    entrances: Arc<Entrances>,
    /// Its shard, if it is one of a machine's nodes.
    seat: Option<u32>,
    /// What the current run has begun.
    supervisor: Supervisor,
    storage: Option<Storage>,
    node: Option<Arc<Node>>,
}

impl Life {
    pub(crate) fn new(host: Arc<Host>, entrances: Arc<Entrances>, seat: Option<u32>) -> Life {
        let shard = seat.filter(|seat| *seat != GATEWAY_SHARD);
        let supervisor = shard.map_or_else(Supervisor::default, Supervisor::of_shard);
        Life { host, entrances, seat, supervisor, storage: None, node: None }
    }

    /// Runs the node until it fails, or until `asked` resolves, which requests a stop. Restarts it if it needs that.
    pub(crate) async fn live(
        &mut self,
        mut config: Config,
        reload: Reload<'_>,
        mut asked: impl AsyncFnMut() -> &'static str,
    ) -> Result<(), ServeError> {
        loop {
            let (dir, supervisor) = (config.data_dir.clone(), self.supervisor.clone());
            let result = supervisor.scope(self.run(config, &mut asked)).await;
            self.end().await;
            let cause = match result {
                Err(cause) if raft::starts_over(&dir) || matches!(cause, ServeError::Recovers) => {
                    cause
                }
                result => return result,
            };
            tracing::warn!(of_shard = self.seat, "restarting: {cause}");
            self.note(Phase::Starting(Arc::default()));
            tokio::select! {
                () = self.clear() => {}
                _ = asked() => return Ok(()),
            }
            config = reload()
                .map_err(|why| ServeError::NotRestarted(Box::new(cause), why.to_string()))?;
        }
    }

    async fn run(
        &mut self,
        config: Config,
        mut asked: impl AsyncFnMut() -> &'static str,
    ) -> Result<(), ServeError> {
        files::adjust_open_files_limit(&config.settings);
        let sockets = bind_sockets(&config, &self.entrances)?;
        daemon::detach();
        let _pidfile = config.startup.pidfile.as_deref().and_then(RunFile::pidfile);
        let _socket = config.startup.unix_socket.as_ref().map(|socket| RunFile::of(&socket.path));
        private::close_folder(&config.data_dir, &config.startup.public_files());
        let starting = Arc::<Starting>::default();
        if !config.awaits_assignment {
            // Before the first probe is answered, which would report that the node awaits its assignment.
            starting.loads(config.assignment());
        }
        self.note(Phase::Starting(starting.clone()));
        let unready = unready::answer(&self.host, &starting, &sockets);
        let unready = unready.map_err(ServeError::system("cannot answer probes"))?;
        let assigned = assignment::load_or_wait(config, sockets.peer.as_ref(), asked()).await?;
        let Some(config) = assigned else { return Ok(()) };
        starting.loads(config.assignment());
        let (node, groups) = tokio::select! {
            loaded = self.load(config, sockets.bound, &starting) => loaded?,
            signal = asked() => {
                tracing::info!("{signal}: stopping, before the data were loaded");
                return Ok(());
            }
        };
        drop(unready);
        self.node = Some(node.clone());
        self.note(Phase::Running(Arc::downgrade(&node)));
        let entrance = match &self.host.simulation {
            Some(simulation) => {
                simulation.started(&node);
                Entrance::here(&node, self.entrances.clone())
            }
            None => {
                upkeep::start_for_dashboard(&node);
                node.tasks.spawn(upkeep::measure_stalls(node.clone()));
                Entrance::start(&node, self.entrances.clone())?
            }
        };
        run_node(&node, groups, sockets, entrance, asked).await
    }

    /// Opens the data folder and starts the node's components on it, on a thread that may block.
    async fn load(
        &mut self,
        config: Config,
        bound: Bound,
        starting: &Starting,
    ) -> Result<(Arc<Node>, Groups), ServeError> {
        let memory = self.host.memory.clone();
        let _loads = memory.begin_loading();
        let _turn = self.host.loading.clone().acquire_owned().await;
        let (opening, host) = (config.clone(), self.host.clone());
        let opened = spawn_blocking(move || data_folder::open(&opening, bound, &host));
        let storage = opened.await.map_err(io::Error::other)??;
        self.storage = Some(storage.clone());
        let (supervisor, metrics) = (self.supervisor.clone(), starting.metrics.clone());
        let surroundings =
            Surroundings { host: self.host.clone(), supervisor: supervisor.clone(), metrics };
        if self.host.simulation.is_some() {
            return start(config, bound, storage, surroundings).await;
        }
        let loading = move || {
            Handle::current().block_on(supervisor.scope(async {
                tokio::select! {
                    biased;
                    () = supervisor.stopping() => Err(ServeError::Stopped("it was asked to stop".into())),
                    started = start(config, bound, storage, surroundings) => started,
                }
            }))
        };
        spawn_blocking(loading).await.map_err(io::Error::other)?
    }

    fn note(&self, phase: Phase) {
        if let Some(shard) = self.seat {
            self.host.update(shard, |hosted| hosted.phase = phase);
        }
    }

    /// Ends whatever the last run has left going. Afterwards its folder is whole without the machine's journal.
    async fn end(&self) {
        let groups = self.node.iter().flat_map(|node| node.router.groups());
        let stopping =
            async { tokio::join!(self.supervisor.stop(), join_all(groups.map(Group::shutdown))) };
        self.node.iter().flat_map(|node| node.clients.all()).for_each(|client| client.kill());
        let has_stopped = timeout(END_TIMEOUT, stopping).await.is_ok();
        let Some(storage) = self.storage.clone() else { return };
        let is_closed = timeout(END_TIMEOUT, spawn_blocking(move || storage.close())).await.is_ok();
        if !(has_stopped && is_closed) {
            tracing::debug!(
                of_shard = self.seat,
                has_stopped,
                is_closed,
                "the node is slow to end"
            );
        }
    }

    /// Waits until nothing of the last run uses the folder, and frees its data.
    pub(crate) async fn clear(&mut self) {
        let Life { storage, node, .. } = std::mem::replace(
            self,
            Life::new(self.host.clone(), self.entrances.clone(), self.seat),
        );
        let Some(is_used) = storage.as_ref().map(Storage::is_used_check) else { return };
        // Kept to the end: the last owner of gigabytes must not be a task of Raft's thread.
        let keyspace = node.as_ref().map(|node| node.shard.keyspace().clone());
        let _ = spawn_blocking(move || drop((storage, node))).await;
        let unused = async || {
            while is_used() {
                tokio::time::sleep(CLEAR_INTERVAL).await;
            }
        };
        if timeout(CLEAR_EXPECTED, unused()).await.is_err() {
            tracing::warn!(
                of_shard = self.seat,
                "the node has ended, but still uses its folder: check the disk"
            );
            unused().await;
        }
        let _ = spawn_blocking(move || drop(keyspace)).await;
    }
}
