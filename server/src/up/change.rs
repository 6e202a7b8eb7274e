//! Grows and shrinks a running local cluster: starts processes before the cluster needs them, and stops them
//! when it no longer does.
//!
//! Every step is idempotent, so a change that failed half way is completed by requesting it again.

use std::future::Future;
use std::time::Duration;

use admin::control::{self, ClusterChange, Progress};
use admin::is_spread;
use base::Backoff;
use cluster::admin::proto::{self, StatusResponse};
use cluster::admin::{Admin, AdminError};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::error::{Result, UpError};
use super::layout::NodeLayout;
use super::{Supervisor, restart};

/// How long new nodes may take to start and to form their group.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Least time between two messages about the progress of moving slots.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a change continues while no node answers.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Attempts at a step that conflicts with another change.
const ATTEMPTS_MAX: usize = 5;
/// Longest backoff between those attempts: about one election.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(500);

/// Carries out changes of the cluster.
pub(super) struct Changer<'a> {
    pub(super) supervisor: &'a Supervisor,
    pub(super) progress: mpsc::Sender<Progress>,
}

impl Changer<'_> {
    pub(super) async fn carry_out(&self, wanted: ClusterChange) -> Result<()> {
        // A restart needs no lock: a change in progress may be waiting for the dead nodes.
        let lock = (wanted != ClusterChange::Restart).then(|| self.supervisor.changing.try_lock());
        let _lock = lock.transpose().map_err(|_| {
            UpError::Unavailable("another change is in progress: wait until it has finished".into())
        })?;
        match wanted {
            ClusterChange::Restart => restart::run(self.supervisor, &self.progress).await,
            ClusterChange::Shards(count) => self.shards(count).await,
            ClusterChange::Replicas(count) => self.replicas(count).await,
            ClusterChange::Replaced(node) => self.replace(node).await,
        }
    }

    async fn report(&self, text: String) {
        // The requester may have disconnected.
        let _ = self.progress.send(Progress::Step(text)).await;
    }

    async fn replicas(&self, count: u32) -> Result<()> {
        if !(1..=9).contains(&count) {
            return Err(UpError::Usage("a shard has 1 to 9 replicas".into()));
        }
        let shards: Vec<u32> = self.topology().await?.shards.iter().map(|shard| shard.id).collect();
        for shard in shards {
            loop {
                let replicas = self.replicas_of(shard).await?;
                let unfinished = self.unfinished(shard, &replicas).await?;
                if let Some(node) = unfinished {
                    self.join(shard, node).await?;
                } else if replicas.len() < count as usize {
                    self.grow(shard).await?;
                } else if replicas.len() > count as usize {
                    self.leave(shard, self.replica_to_remove(&replicas)).await?;
                } else {
                    break;
                }
            }
        }
        let (shards, _) = self.supervisor.layout.borrow().size();
        self.supervisor.layout.borrow_mut().resize(shards, count)
    }

    async fn replace(&self, old: u64) -> Result<()> {
        let topology = self.topology().await?;
        let of = |shard: &&proto::Shard| shard.replicas.iter().any(|one| one.node_id == old);
        let Some(shard) = topology.shards.iter().find(of) else {
            return Err(UpError::Usage(format!("there is no node {old}")));
        };
        let (id, before) = (shard.id, shard.replicas.len());
        let (_, count) = self.supervisor.layout.borrow().size();
        match self.unfinished(id, &shard.replicas).await? {
            Some(node) if node != old => self.join(id, node).await?,
            // There is one replica too many, so an earlier attempt has already added the new one.
            _ if before > count as usize => {}
            _ => self.grow(id).await?,
        }
        self.leave(id, old).await
    }

    async fn shards(&self, count: u32) -> Result<()> {
        if count == 0 {
            return Err(UpError::Usage("a cluster has at least one shard".into()));
        }
        let (_, replicas) = self.supervisor.layout.borrow().size();
        let topology = self.topology().await?;
        let mut known = topology.shards.len() as u32;
        while known < count {
            self.form(known, replicas).await?;
            known += 1;
        }
        let request = move || proto::ScaleRequest { shards: count, ..Default::default() };
        let epoch = self.any(|mut admin| async move { admin.scale(request()).await }).await?;
        self.follow(count, epoch).await?;
        let nodes: Vec<NodeLayout> = self.supervisor.layout.borrow().nodes().collect();
        for node in nodes.into_iter().filter(|node| node.shard >= count) {
            self.stop_removed(node.node_id).await?;
        }
        self.supervisor.layout.borrow_mut().resize(count, replicas)
    }

    /// Starts the nodes of a new shard, and waits until it is in the cluster.
    async fn form(&self, shard: u32, replicas: u32) -> Result<()> {
        let nodes: Vec<NodeLayout> = {
            let layout = self.supervisor.layout.borrow();
            layout.nodes().filter(|node| node.shard == shard).collect()
        };
        // The nodes already exist if an earlier attempt failed after this step.
        if nodes.is_empty() {
            let next = self.topology().await?.next_node_id.max(self.next_id());
            let ids: Vec<u64> = (next..next + u64::from(replicas)).collect();
            let nodes = self.supervisor.layout.borrow_mut().add(shard, &ids, true)?;
            for node in &nodes {
                self.supervisor.spawn(node)?;
            }
            self.report(format!("shard {shard}: started nodes {}", listed(&ids))).await;
        }
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let topology = self.topology().await?;
            if topology.shards.iter().any(|known| known.id == shard) {
                break;
            }
            if Instant::now() >= deadline {
                return Err(UpError::Unavailable(format!(
                    "shard {shard} has not joined; see its nodes' logs"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.supervisor.layout.borrow().finish_bootstrap()
    }

    /// Waits until no slots move any more and `count` shards are left. Ignores topologies older than `epoch`,
    /// to which the change has led.
    async fn follow(&self, count: u32, epoch: u64) -> Result<()> {
        let (mut last_text, mut printed_at) = (String::new(), None::<Instant>);
        let mut last_answer = Instant::now();
        loop {
            match self.topology().await {
                Ok(topology) if topology.epoch < epoch => {
                    if last_answer.elapsed() > SILENCE_MAX {
                        return Err(UpError::Unavailable(
                            "a node does not receive the change".into(),
                        ));
                    }
                }
                Ok(topology) => {
                    last_answer = Instant::now();
                    let text = match &topology.migration {
                        Some(moving) => control::slots_moved(moving.slots_done, moving.slots),
                        None if topology.shards.len() as u32 == count
                            && is_spread(&topology, count) =>
                        {
                            self.report("all slots have moved".into()).await;
                            return Ok(());
                        }
                        None => {
                            return Err(UpError::Refused(
                                "the slots stayed: the change was cancelled".into(),
                            ));
                        }
                    };
                    if text != last_text
                        && printed_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
                    {
                        self.report(text.clone()).await;
                        (last_text, printed_at) = (text, Some(Instant::now()));
                    }
                }
                Err(why) if last_answer.elapsed() > SILENCE_MAX => return Err(why),
                Err(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reserves and starts one more replica, and adds it to the shard.
    async fn grow(&self, shard: u32) -> Result<()> {
        let mut backoff = Backoff::new(POLL_INTERVAL, RETRY_DELAY_MAX);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let node_id = self.topology().await?.next_node_id.max(self.next_id());
            // Record it before it is reserved, so that a reserved replica is always found again.
            let node = self.supervisor.layout.borrow_mut().add(shard, &[node_id], false)?.remove(0);
            let replica = replica(&node);
            let reserved = self
                .any(|mut admin| {
                    let replica = replica.clone();
                    async move { admin.reserve_replica(shard, replica).await }
                })
                .await;
            match reserved {
                Ok(_) => {
                    self.supervisor.spawn(&node)?;
                    self.report(format!("shard {shard}: started node {node_id}")).await;
                    return self.join(shard, node_id).await;
                }
                Err(why) => {
                    // Another change got the id.
                    self.supervisor.layout.borrow_mut().remove(node_id)?;
                    if attempts == ATTEMPTS_MAX {
                        return Err(why);
                    }
                    tokio::time::sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    async fn join(&self, shard: u32, node_id: u64) -> Result<()> {
        let node = self.supervisor.node(node_id);
        let node =
            node.ok_or_else(|| UpError::Refused(format!("node {node_id} was not started here")))?;
        if !self.supervisor.is_running(node_id) {
            self.supervisor.spawn(&node)?;
        }
        self.wait_for_answer(&node).await?;
        self.any(|mut admin| async move { admin.add_replica(node_id).await }).await?;
        self.report(format!("shard {shard}: node {node_id} has joined")).await;
        Ok(())
    }

    async fn leave(&self, shard: u32, node_id: u64) -> Result<()> {
        self.others(node_id, |mut admin| async move { admin.remove_replica(node_id).await })
            .await?;
        self.stop_removed(node_id).await?;
        self.report(format!("shard {shard}: node {node_id} has left and was stopped")).await;
        Ok(())
    }

    async fn stop_removed(&self, node_id: u64) -> Result<()> {
        self.supervisor.stop_removed(node_id).await;
        self.supervisor.layout.borrow_mut().remove(node_id)
    }

    /// Waits until a node that was started answers.
    async fn wait_for_answer(&self, node: &NodeLayout) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match self.supervisor.status(node).await {
                Ok(answer) if answer.node_id == node.node_id => return Ok(()),
                Ok(other) => {
                    return Err(UpError::Refused(format!(
                        "node {} answers at its port",
                        other.node_id
                    )));
                }
                Err(error) if Instant::now() >= deadline => {
                    return Err(UpError::Unavailable(format!(
                        "node {} does not start: {error}",
                        node.node_id
                    )));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The replica to remove: a dead one, or else the newest.
    fn replica_to_remove(&self, replicas: &[proto::Replica]) -> u64 {
        let alive = |id: u64| self.supervisor.is_running(id);
        let ids = replicas.iter().map(|replica| replica.node_id);
        ids.max_by_key(|id| (!alive(*id), *id)).expect("a shard has replicas")
    }

    /// A replica that an earlier attempt began to add and that is not a voter yet.
    async fn unfinished(&self, shard: u32, replicas: &[proto::Replica]) -> Result<Option<u64>> {
        let nodes: Vec<NodeLayout> = self.supervisor.layout.borrow().nodes().collect();
        let ours = |id: u64| nodes.iter().any(|node| node.node_id == id);
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            for replica in replicas.iter().filter(|replica| ours(replica.node_id)) {
                let Some(answer) = self.ask(replica).await else { continue };
                let group = answer.group.unwrap_or_default();
                if group.leader == Some(answer.node_id) {
                    let lacks = |replica: &&proto::Replica| {
                        ours(replica.node_id) && !group.voters.contains(&replica.node_id)
                    };
                    return Ok(replicas.iter().find(lacks).map(|replica| replica.node_id));
                }
            }
            if Instant::now() >= deadline {
                return Err(UpError::Unavailable(format!("shard {shard} has no leader")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn ask(&self, replica: &proto::Replica) -> Option<StatusResponse> {
        let peer = replica.peer.parse().ok()?;
        self.supervisor.status_at(&peer).await.ok()
    }

    async fn topology(&self) -> Result<proto::Topology> {
        let status = self.any(|mut admin| async move { admin.status().await }).await?;
        status.topology.ok_or_else(|| UpError::Unavailable("the answer has no topology".into()))
    }

    async fn replicas_of(&self, shard: u32) -> Result<Vec<proto::Replica>> {
        let topology = self.topology().await?;
        let found = topology.shards.into_iter().find(|known| known.id == shard);
        found
            .map(|shard| shard.replicas)
            .ok_or_else(|| UpError::Usage(format!("there is no shard {shard}")))
    }

    /// The next free id, according to the folder.
    fn next_id(&self) -> u64 {
        let layout = self.supervisor.layout.borrow();
        layout.nodes().map(|node| node.node_id).max().map_or(1, |highest| highest + 1)
    }

    /// Asks nodes in turn until one answers.
    async fn any<T, R>(&self, ask: impl Fn(Admin) -> R) -> Result<T>
    where
        R: Future<Output = Result<T, AdminError>>,
    {
        self.others(0, ask).await
    }

    /// The same, but without the node `excluded`.
    async fn others<T, R>(&self, excluded: u64, ask: impl Fn(Admin) -> R) -> Result<T>
    where
        R: Future<Output = Result<T, AdminError>>,
    {
        let mut last = UpError::Unavailable("no node runs".into());
        let nodes: Vec<NodeLayout> = self.supervisor.running_nodes();
        for node in nodes.iter().filter(|node| node.node_id != excluded) {
            match async { ask(self.supervisor.connect(&node.peer()).await?).await }.await {
                Ok(answer) => return Ok(answer),
                Err(error @ AdminError::Refused { .. }) => return Err(error.into()),
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }
}

fn replica(node: &NodeLayout) -> proto::Replica {
    proto::Replica {
        node_id: node.node_id,
        client: node.client().to_string(),
        peer: node.peer().to_string(),
        http: node.http().to_string(),
    }
}

fn listed(ids: &[u64]) -> String {
    ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}
