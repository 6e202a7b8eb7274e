//! Nodes that run in this process, each on a runtime of its own: ending the runtime is as sudden for the
//! node as `kill -9`, except that the log still writes what it had queued.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::{
    Fsync, Group, GroupOptions, Groups, Identity, MemberError, NodeId, Peers, ProposeError,
    Storage, StorageError, StorageOptions, Timing,
};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::TcpListenerStream;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::machine::KvMachine;

pub(crate) const CLUSTER: &str = "test-cluster";
pub(crate) const GROUP: u32 = 3;
/// Longer than any step takes, even on a very busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Long enough for debug builds on a busy machine.
pub(crate) const TIMING: Timing = Timing { heartbeat_ms: 100, election_ms: 650 };

/// What a test may vary.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) checkpoint_entries: u64,
    pub(crate) fsync: Fsync,
    /// The first nodes, which form the group, while the others wait to be added; 0: all form it.
    pub(crate) founders: usize,
    pub(crate) timing: Timing,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { checkpoint_entries: 100, fsync: Fsync::Always, founders: 0, timing: TIMING }
    }
}

/// A running node.
pub(crate) struct Node {
    pub(crate) group: Group,
    pub(crate) machine: Arc<KvMachine>,
    runtime: Option<Runtime>,
}

impl Drop for Node {
    fn drop(&mut self) {
        // At a test's end, before its folder is removed. On a thread, since an async task may not wait for a runtime.
        if let Some(runtime) = self.runtime.take() {
            std::thread::spawn(|| runtime.shutdown_timeout(TIMEOUT)).join().unwrap();
        }
    }
}

/// Several nodes, running or not.
pub(crate) struct TestCluster {
    pub(crate) nodes: Vec<Option<Node>>,
    dirs: Vec<TempDir>,
    addresses: Vec<SocketAddr>,
    /// For nodes that start from now on.
    pub(crate) settings: Settings,
}

impl TestCluster {
    pub(crate) async fn start(size: usize) -> TestCluster {
        TestCluster::with(size, Settings::default()).await
    }

    pub(crate) async fn with(size: usize, settings: Settings) -> TestCluster {
        // Shown by `--nocapture` with RUST_LOG set.
        let filter: Targets =
            std::env::var("RUST_LOG").unwrap_or_default().parse().unwrap_or_default();
        let log = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_test_writer();
        let _ = log.finish().with(filter).try_init();
        let mut cluster = TestCluster {
            dirs: (0..size).map(|_| tempfile::tempdir().unwrap()).collect(),
            addresses: (0..size).map(|_| test_support::ports::reserve_address()).collect(),
            nodes: (0..size).map(|_| None).collect(),
            settings,
        };
        let listen = |address| std::net::TcpListener::bind(address).unwrap();
        let listeners: Vec<_> = cluster.addresses.iter().map(listen).collect();
        for (index, listener) in listeners.into_iter().enumerate() {
            cluster.boot(index, listener).await.unwrap();
        }
        // A node that was killed before it heard who the members are would not count as one later.
        let founders = cluster.options(0).members.len();
        let votes = |index| cluster.group(index).votes();
        eventually("the founders to form a group", || (0..founders).all(votes).then_some(())).await;
        cluster
    }

    pub(crate) fn id(index: usize) -> NodeId {
        index as NodeId + 1
    }

    pub(crate) fn address(&self, index: usize) -> SocketAddr {
        self.addresses[index]
    }

    pub(crate) fn dir(&self, index: usize) -> &Path {
        self.dirs[index].path()
    }

    pub(crate) fn options(&self, index: usize) -> GroupOptions {
        let founders = match self.settings.founders {
            0 => self.addresses.len(),
            some => some,
        };
        let members = self.addresses.iter().enumerate().take(founders);
        GroupOptions {
            group: GROUP,
            node: TestCluster::id(index),
            members: members.map(|(i, at)| (TestCluster::id(i), at.to_string())).collect(),
            bootstrap: index == 0,
            bootstrap_delay: std::time::Duration::ZERO,
            standalone: false,
            timing: self.settings.timing,
            checkpoint_entries: self.settings.checkpoint_entries,
            checkpoint_log_bytes: 1 << 30,
            snapshot_bytes_per_s: 0,
        }
    }

    async fn boot(
        &mut self,
        index: usize,
        listener: std::net::TcpListener,
    ) -> Result<(), StorageError> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let options = self.options(index);
        let storage = StorageOptions {
            dir: self.dirs[index].path().to_path_buf(),
            fsync: self.settings.fsync,
            cluster: CLUSTER.to_string(),
            node: options.node,
        };
        let machine = Arc::new(KvMachine::default());
        let started = runtime.spawn(start_node(options, storage, machine.clone(), listener));
        match started.await.unwrap() {
            Ok(group) => {
                self.nodes[index] = Some(Node { group, machine, runtime: Some(runtime) });
                Ok(())
            }
            Err(error) => {
                end(runtime).await;
                Err(error)
            }
        }
    }

    /// Ends a node without warning.
    pub(crate) async fn kill(&mut self, index: usize) {
        let mut node = self.nodes[index].take().expect("the node runs");
        let runtime = node.runtime.take().expect("a running node has one");
        drop(node);
        end(runtime).await;
    }

    /// Suspends a node, like one whose process is stopped: what was sent to it waits.
    pub(crate) fn freeze(&self, index: usize, time: Duration) {
        let runtime = self.node(index).runtime.as_ref().expect("a running node has one");
        // Its only thread.
        runtime.spawn(async move { std::thread::sleep(time) });
    }

    /// The node that may serve reads now; panics if two may at the same moment.
    pub(crate) fn lease_holder(&self) -> Option<usize> {
        let holds = |index: &usize| self.group(*index).lease_valid();
        let running = || self.running().map(|(index, _)| index);
        for one in running().filter(holds) {
            let another = running().filter(|other| *other != one).find(holds);
            // Looked at again, since its lease may have ended while we looked at the others.
            let both = another.filter(|_| holds(&one));
            assert!(both.is_none(), "{one} and {another:?} may both serve reads");
        }
        running().find(holds)
    }

    pub(crate) async fn restart(&mut self, index: usize) {
        self.try_restart(index).await.unwrap();
    }

    pub(crate) async fn try_restart(&mut self, index: usize) -> Result<(), StorageError> {
        let listener = std::net::TcpListener::bind(self.addresses[index]).unwrap();
        self.boot(index, listener).await
    }

    pub(crate) fn node(&self, index: usize) -> &Node {
        self.nodes[index].as_ref().expect("the node runs")
    }

    pub(crate) fn group(&self, index: usize) -> &Group {
        &self.node(index).group
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = (usize, &Node)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter_map(|(index, node)| node.as_ref().map(|node| (index, node)))
    }

    /// The index of the node that may serve reads.
    pub(crate) async fn leader(&self) -> usize {
        eventually("a leader with a lease", || {
            self.running().find(|(_, node)| node.group.lease_valid()).map(|(index, _)| index)
        })
        .await
    }

    /// Proposes until a leader has accepted it; `Err`: the outcome is unknown.
    pub(crate) async fn propose(&self, text: &str) -> Result<(), ProposeError> {
        loop {
            let leader = self.leader().await;
            match self.group(leader).propose(Bytes::from(text.to_string())).await {
                Err(ProposeError::NotLeader { .. }) => {}
                outcome => return outcome,
            }
        }
    }

    pub(crate) async fn put(&self, key: &str, value: &str) {
        // Again after an unknown outcome: putting twice is putting once.
        while self.propose(&format!("{key}={value}")).await.is_err() {}
    }

    /// Makes a change at the group's leader, again until it is done; other refusals are returned.
    pub(crate) async fn change<F, R>(&self, change: F) -> Result<(), MemberError>
    where
        F: Fn(Group) -> R,
        R: Future<Output = Result<(), MemberError>>,
    {
        loop {
            let leader = self.leader().await;
            match within(change(self.group(leader).clone())).await {
                Err(MemberError::NotLeader { .. } | MemberError::InProgress) => {}
                outcome => return outcome,
            }
        }
    }

    /// Adds a node and makes it a voter.
    pub(crate) async fn join(&self, index: usize) -> Result<(), MemberError> {
        let (id, address) = (TestCluster::id(index), self.address(index).to_string());
        self.change(|group| {
            let address = address.clone();
            async move { group.add_learner(id, &address).await }
        })
        .await?;
        self.change(|group| async move { group.promote(id).await }).await
    }

    /// Removes a node.
    pub(crate) async fn leave(&self, index: usize) -> Result<(), MemberError> {
        let id = TestCluster::id(index);
        self.change(|group| async move { group.remove(id, 0).await }).await
    }

    /// Waits until all running nodes hold the same, and returns it.
    pub(crate) async fn converged(&self) -> std::collections::BTreeMap<String, String> {
        self.put("converged", "yes").await;
        eventually("all replicas hold the same", || {
            let members = self.running().filter(|(_, node)| node.group.votes());
            let mut states = members.map(|(_, node)| node.machine.all());
            let first = states.next().expect("a node runs");
            (first.contains_key("converged") && states.all(|state| state == first)).then_some(first)
        })
        .await
    }
}

async fn end(runtime: Runtime) {
    spawn_blocking(move || runtime.shutdown_timeout(TIMEOUT)).await.unwrap();
}

async fn start_node(
    options: GroupOptions,
    storage: StorageOptions,
    machine: Arc<KvMachine>,
    listener: std::net::TcpListener,
) -> Result<Group, StorageError> {
    let storage = spawn_blocking(move || Storage::open(&storage)).await.unwrap()?;
    let identity = Identity::new(CLUSTER, options.node)?;
    let groups = Groups::new(identity.clone());
    listener.set_nonblocking(true).unwrap();
    let listener = TcpListenerStream::new(TcpListener::from_std(listener).unwrap());
    let router = raft::peer_server().add_routes(raft::service(groups.clone()));
    tokio::spawn(router.serve_with_incoming(listener));
    let peers = Peers::new(identity, tls::Wire::Plain);
    let group = Group::start(options, &storage, machine, &peers).await?;
    groups.insert(&group);
    Ok(group)
}

/// Waits for something that happens by itself.
pub(crate) async fn eventually<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let waiting = async {
        loop {
            if let Some(found) = check() {
                return found;
            }
            // Polling: what is waited for has no event of its own.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    match tokio::time::timeout(TIMEOUT, waiting).await {
        Ok(found) => found,
        Err(_) => panic!("{what} did not happen"),
    }
}

pub(crate) async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.expect("done within the timeout")
}
