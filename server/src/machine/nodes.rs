//! Runs a node in this process, with the life cycle of `ringfort serve`.
//!
//! All nodes accept their connections on one thread, which the syncs of the machine's own files do not hold up.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::LocalSet;

use super::Machine;
use crate::config::{ClusterConfig, Config, ServeArgs};
use crate::serve::ServeError;
use crate::serve::life::Life;

type Start = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// That thread. Its queue has at most one item for each shard.
pub(super) struct NodeThread {
    starts: mpsc::UnboundedSender<Start>,
    /// The shards whose nodes run, or have left something that uses their folders.
    alive: Mutex<BTreeSet<u32>>,
    /// Raft's runtime, to which it belongs.
    pub(super) runtime: Handle,
}

/// What a node is to do, from weak to strong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(super) enum Order {
    Run,
    /// Hand over its leadership and its clients, and stop.
    Stop(&'static str),
    StopAtOnce(&'static str),
}

/// A node that was started.
pub(super) struct RunningNode {
    pub(super) orders: watch::Sender<Order>,
    pub(super) ended: oneshot::Receiver<Result<(), ServeError>>,
}

impl NodeThread {
    pub(super) fn start(runtime: Runtime) -> io::Result<NodeThread> {
        let (thread, running) = NodeThread::on(runtime.handle().clone());
        std::thread::Builder::new()
            .name("nodes".into())
            .spawn(move || LocalSet::new().block_on(&runtime, running))?;
        Ok(thread)
    }

    /// The same without a thread: the result has to run in a `LocalSet` of that runtime.
    pub(super) fn on(runtime: Handle) -> (NodeThread, impl Future<Output = ()> + Send) {
        let (starts, mut queue) = mpsc::unbounded_channel::<Start>();
        let running = async move {
            while let Some(start) = queue.recv().await {
                tokio::task::spawn_local(start());
            }
            // The process ends now. The runtime's shutdown would wait for the disk.
            std::future::pending::<()>().await;
        };
        (NodeThread { starts, alive: Mutex::default(), runtime }, running)
    }

    /// Whether anything of this shard's last node is left.
    pub(super) fn is_alive(&self, shard: u32) -> bool {
        self.alive.lock().contains(&shard)
    }
}

impl RunningNode {
    /// Starts the node of a configuration file. Only a gateway has its place in the cluster beforehand.
    pub(super) fn start(
        machine: &Arc<Machine>,
        shard: u32,
        file: PathBuf,
        gateway: Option<ClusterConfig>,
    ) -> RunningNode {
        let ((orders, ordered), (end, ended)) = (watch::channel(Order::Run), oneshot::channel());
        let own = machine.clone();
        assert!(machine.nodes.alive.lock().insert(shard), "a folder has one node at a time");
        let start = move || -> LocalBoxFuture<'static, ()> {
            Box::pin(async move {
                let mut life = Life::new(own.host.clone(), own.entrances.clone(), Some(shard));
                // An error means that the machine no longer waits.
                let _ = end.send(live(&mut life, &own, (file, gateway), ordered).await);
                own.changed();
                life.clear().await;
                own.nodes.alive.lock().remove(&shard);
                own.changed();
            })
        };
        assert!(
            machine.nodes.starts.send(Box::new(start)).is_ok(),
            "the thread lives as long as the process"
        );
        RunningNode { orders, ended }
    }

    /// Gives an order, unless it has a stronger one.
    pub(super) fn order(&self, next: Order) {
        self.orders.send_if_modified(|now| (next > *now).then(|| *now = next).is_some());
    }
}

async fn live(
    life: &mut Life,
    machine: &Machine,
    (file, gateway): (PathBuf, Option<ClusterConfig>),
    mut orders: watch::Receiver<Order>,
) -> Result<(), ServeError> {
    let args = ServeArgs { config: Some(file), await_place: true, ..ServeArgs::default() };
    let load = || {
        let config = Config::load(&args, crate::commands::catalog())?;
        let config = Config { tls: machine.identity.credentials.clone(), ..config };
        Ok(match gateway.clone() {
            None => config,
            cluster => Config {
                cluster,
                awaits_assignment: false,
                peer_listen: None,
                http_listen: None,
                ..config
            },
        })
    };
    let config =
        load().map_err(|why: crate::config::ConfigError| ServeError::Stopped(why.to_string()))?;
    let mut was_asked = false;
    let asked = async || {
        let is_new = |order: &Order| {
            matches!(order, Order::StopAtOnce(_)) || (*order != Order::Run && !was_asked)
        };
        let order = orders.wait_for(is_new).await.map(|order| *order);
        was_asked = true;
        match order {
            Ok(Order::Stop(why) | Order::StopAtOnce(why)) => why,
            Ok(Order::Run) | Err(_) => "the machine has ended",
        }
    };
    life.live(config, &load, asked).await
}
