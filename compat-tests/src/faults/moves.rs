//! Keeps slots moving during a fault, by giving the shards other weights again and again.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use proto::admin::ScaleRequest;
use proto::admin::admin_client::AdminClient;

use crate::cluster::{Cluster, PEERS, info_field};
use crate::random::Random;
use crate::{ports, wait};

/// Time between two requests. They are refused while slots move, or while a shard has no leader.
const PAUSE: Duration = Duration::from_millis(300);
/// Timeout for a request, since a stopped node does not answer.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);
/// With weights from 1 to this, about a fifth of the slots move each time.
const WEIGHT_MAX: usize = 4;
/// Enough to move thousands of slots on a loaded machine after nodes died.
const MOVED_LIMIT: Duration = Duration::from_secs(120);

/// A thread that starts migrations, until this is dropped.
pub(super) struct Moves {
    running: Sender<()>,
    thread: JoinHandle<u64>,
}

impl Moves {
    pub(super) fn start(cluster: &Cluster, mut random: Random) -> Moves {
        let (ports, shards) = (cluster.ports(), cluster.shards);
        let (running, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("a runtime");
            let mut accepted = 0;
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                let weights = (0..shards).map(|_| 1 + random.index(WEIGHT_MAX) as u32).collect();
                accepted += u64::from(runtime.block_on(scale(*random.pick(&ports), weights)));
            }
            accepted
        });
        Moves { running, thread }
    }

    /// Waits for the end of the last migration. Returns how many were started.
    pub(super) fn finish(self, cluster: &Cluster) -> u64 {
        drop(self.running);
        let accepted = self.thread.join().expect("the thread does not panic");
        let is_at_rest = |port| {
            info_field(port, "cluster", "migration_in_progress").is_some_and(|field| field == "0")
        };
        wait::until_true("the migration to end", MOVED_LIMIT, || {
            cluster.ports().into_iter().all(is_at_rest)
        });
        accepted
    }
}

/// Asks a node for these weights, which `ringfort admin` only derives from the load. Returns whether it accepted.
async fn scale(port: u16, weights: Vec<u32>) -> bool {
    let request = ScaleRequest { shards: weights.len() as u32, epoch: 0, weights };
    let asking = async {
        let address = format!("http://{}", ports::address(port, PEERS));
        AdminClient::connect(address).await.ok()?.scale(request).await.ok()
    };
    matches!(tokio::time::timeout(REQUEST_LIMIT, asking).await, Ok(Some(_)))
}
