//! Grows and shrinks a running local cluster as [`cluster::plan`] says: starts processes when the cluster needs them,
//! and stops them when it no longer does.
//!
//! A change that failed half way is completed by requesting it again.

use std::collections::BTreeMap;
use std::time::Duration;

use admin::control::{self, ClusterChange, Progress};
use cluster::plan::{Change, Cluster, Occupant, Seat, Situation, Step};
use cluster::survey::Survey;
use cluster::topology::Replica;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::error::{Result, UpError};
use super::{POLL_INTERVAL, Supervisor, restart};

/// How long a change continues while the topology stays as it is: time for nodes to start, and for elections.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);
/// Least time between two messages about the progress of moving slots.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A shard and a node's id. Seats without a node have ids that no node gets.
type SeatId = (u32, u64);

/// Carries out changes of the cluster.
pub(super) struct Changer<'a> {
    pub(super) supervisor: &'a Supervisor,
    pub(super) progress: mpsc::Sender<Progress>,
}

/// What a change leads to.
#[derive(Clone, Copy)]
struct Goal {
    shards: u32,
    replicas: u32,
    /// This node is replaced.
    leaving: Option<u64>,
}

impl Changer<'_> {
    pub(super) async fn carry_out(&self, wanted: ClusterChange) -> Result<()> {
        let (shards, replicas) = self.supervisor.layout.borrow().size();
        let now = Goal { shards, replicas, leaving: None };
        let goal = match wanted {
            // It needs no lock: a change in progress may be waiting for the dead nodes.
            ClusterChange::Restart => return restart::run(self.supervisor, &self.progress).await,
            ClusterChange::Shards(0) => {
                return Err(UpError::Usage("a cluster has at least one shard".into()));
            }
            ClusterChange::Shards(shards) => Goal { shards, ..now },
            ClusterChange::Replicas(replicas @ 1..=9) => Goal { replicas, ..now },
            ClusterChange::Replicas(_) => {
                return Err(UpError::Usage("a shard has 1 to 9 replicas".into()));
            }
            ClusterChange::Replaced(node) => Goal { leaving: Some(node), ..now },
        };
        let _lock = self.supervisor.changing.try_lock().map_err(|_| {
            UpError::Unavailable("another change is in progress: wait until it has finished".into())
        })?;
        let survey = self.survey().await?;
        if let Some(node) = goal.leaving.filter(|node| survey.node(*node).is_none()) {
            return Err(UpError::Usage(format!("there is no node {node}")));
        }
        let is_scaling = matches!(wanted, ClusterChange::Shards(_));
        let shards = if is_scaling { goal.shards } else { survey.topology.shards.len() as u32 };
        self.reach(Goal { shards, ..goal }, is_scaling).await?;
        if is_scaling {
            self.report("all slots have moved".into()).await;
        }
        self.supervisor.layout.borrow_mut().resize(goal.shards, goal.replicas)
    }

    /// Takes steps until none is left. Slots move only if it `is_scaling`.
    async fn reach(&self, goal: Goal, is_scaling: bool) -> Result<()> {
        let (mut epoch, mut changed_at, mut reported_at) = (0, Instant::now(), None::<Instant>);
        let mut has_scaled = false;
        loop {
            let survey = self.survey().await?;
            if survey.topology.epoch > epoch {
                (epoch, changed_at) = (survey.topology.epoch, Instant::now());
                if let Some(moving) = survey.topology.migration.as_ref().filter(|_| is_scaling)
                    && reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
                {
                    self.report(control::slots_moved(moving.slots_done, moving.slots)).await;
                    reported_at = Some(Instant::now());
                }
            }
            self.stop_removed(&survey).await?;
            let situation = self.situation(&survey, goal, is_scaling);
            let Some(mut missing) = situation.unfinished() else { return Ok(()) };
            let steps = situation.steps();
            // Another dead node is no reason to wait: it stays down until the user restarts it.
            if steps.is_empty()
                && goal.leaving.is_some_and(|old| is_replaced(&situation, old, &survey))
            {
                return Ok(());
            }
            for (_, step) in steps.into_iter().filter(|(shard, _)| is_scaling || shard.is_some()) {
                let scales = matches!(step, Step::Change(Change::Scale { shards, .. }) if shards == goal.shards);
                if scales && has_scaled {
                    return Err(UpError::Refused(
                        "the slots stayed: the change was cancelled".into(),
                    ));
                }
                match self.take(&survey, step).await {
                    Ok(()) => has_scaled |= scales,
                    // The topology may have changed since the survey.
                    Err(UpError::Refused(why) | UpError::Unavailable(why)) => missing = why,
                    Err(error) => return Err(error),
                }
            }
            if changed_at.elapsed() > STANDSTILL_MAX && self.survey().await?.topology.epoch == epoch
            {
                return Err(UpError::Unavailable(format!("{missing}; see the nodes' logs")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Each shard keeps its oldest running nodes.
    fn situation(&self, survey: &Survey, goal: Goal, is_scaling: bool) -> Situation<SeatId> {
        let mut cluster = Cluster::of(survey, |shard, replica| Some((shard, replica.node_id)));
        if !is_scaling {
            (cluster.migration, cluster.is_balanced) = (None, true);
        }
        let layout = self.supervisor.layout.borrow();
        let mut seats = BTreeMap::new();
        for shard in 0..goal.shards.max(cluster.shards.len() as u32) {
            let replicas =
                survey.nodes.iter().filter(|node| node.shard == shard).map(|node| node.node_id);
            // The first node of a new shard is not in the topology yet.
            let forming =
                layout.nodes().filter(|node| node.shard == shard && survey.shard(shard).is_none());
            let mut ids: Vec<u64> = replicas.chain(forming.map(|node| node.node_id)).collect();
            let is_dead = |id: u64| self.supervisor.dead.borrow().contains_key(&id);
            ids.sort_by_key(|id| (Some(*id) == goal.leaving, is_dead(*id), *id));
            let mut wanted = 0;
            for id in ids {
                let is_wanted = wanted < goal.replicas && Some(id) != goal.leaving;
                wanted += u32::from(is_wanted);
                let occupant = match survey.node(id) {
                    _ if is_dead(id) && !is_wanted => Occupant::Lost,
                    Some(node) if node.answer.is_err() => Occupant::Silent,
                    node => {
                        Occupant::Node { id, is_ready: node.is_some_and(|node| node.is_ready()) }
                    }
                };
                seats.insert((shard, id), Seat { shard, is_wanted, occupant });
            }
            for number in wanted..goal.replicas {
                let seat =
                    Seat { shard, is_wanted: true, occupant: Occupant::Empty(String::new()) };
                seats.insert((shard, u64::MAX - u64::from(number)), seat);
            }
        }
        Situation { shards: goal.shards, replicas: goal.replicas, seats, cluster }
    }

    async fn take(&self, survey: &Survey, step: Step<SeatId>) -> Result<()> {
        let (shard, forms) = match step {
            Step::Form { seat: (shard, _), .. } => (shard, true),
            Step::Reserve { seat: (shard, _), .. } => (shard, false),
            Step::Change(change) => {
                survey.carry_out(&change).await?;
                if let Change::Add(id) = change {
                    let shard = survey.node(id).map_or(0, |node| node.shard);
                    self.report(format!("shard {shard}: node {id} has joined")).await;
                }
                return Ok(());
            }
        };
        let highest = self.supervisor.layout.borrow().nodes().map(|node| node.node_id).max();
        let id = survey.topology.next_node_id.max(highest.unwrap_or(0) + 1);
        // Recorded before it is reserved, so that a reserved replica is always found again.
        let node = self.supervisor.layout.borrow_mut().add(shard, id, forms)?;
        if !forms {
            let replica = Replica::with_usual_ports(id, node.client()).to_status();
            let reserve = async |mut admin: cluster::admin::Admin| {
                admin.reserve_replica(shard, replica.clone()).await
            };
            if let Err(why) = survey.ask_any(None, reserve).await {
                self.supervisor.layout.borrow_mut().remove(id)?;
                return Err(why.into());
            }
        }
        self.supervisor.spawn(&node)?;
        self.report(format!("shard {shard}: started node {id}")).await;
        Ok(())
    }

    /// Stops the nodes that have left, and keeps those that have formed a shard from doing so again.
    async fn stop_removed(&self, survey: &Survey) -> Result<()> {
        let nodes: Vec<_> = self.supervisor.layout.borrow().nodes().collect();
        let mut is_forming = false;
        for node in nodes.into_iter().filter(|node| survey.node(node.node_id).is_none()) {
            let (id, shard) = (node.node_id, node.shard);
            if id >= survey.topology.next_node_id && self.supervisor.is_running(id) {
                is_forming = true;
                continue;
            }
            self.supervisor.stop_removed(id).await;
            self.supervisor.layout.borrow_mut().remove(id)?;
            if id >= survey.topology.next_node_id {
                return Err(UpError::Unavailable(format!(
                    "node {id} has ended: see {}",
                    node.log().display()
                )));
            }
            self.report(format!("shard {shard}: node {id} has left and was stopped")).await;
        }
        if is_forming { Ok(()) } else { self.supervisor.layout.borrow().finish_bootstrap() }
    }

    /// Asks all nodes of the newest topology.
    async fn survey(&self) -> Result<Survey> {
        let running = self.supervisor.running_nodes();
        let answers =
            futures::future::join_all(running.iter().map(|node| self.supervisor.status(node)))
                .await;
        let topologies = answers.into_iter().filter_map(|answer| answer.ok()?.topology);
        let newest = topologies.max_by_key(|topology| (topology.epoch, topology.confirmed));
        let wire = self.supervisor.layout.borrow().wire().clone();
        let survey = async { Survey::of(newest?, &wire).await }.await;
        survey.ok_or_else(|| UpError::Unavailable("no node answers".into()))
    }

    async fn report(&self, text: String) {
        // The requester may have disconnected.
        let _ = self.progress.send(Progress::Step(text)).await;
    }
}

/// Whether the node has left, and every wanted seat has a voter.
fn is_replaced(situation: &Situation<SeatId>, old: u64, survey: &Survey) -> bool {
    let votes =
        |(shard, id): &SeatId| situation.cluster.shards[*shard as usize].voters.contains(id);
    survey.node(old).is_none() && situation.seats.keys().all(votes)
}
