//! `ringfort up`: a cluster of real processes on this machine.
//!
//! Each node is a `ringfort serve` process with its own folder, as it would be on its own machine. This process
//! only starts, watches and stops them. It reports a node that dies, but does not restart it, so that users can
//! see how the cluster handles the failure.

mod change;
mod child;
mod layout;
mod ports;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Write;
use std::rc::Rc;
use std::time::Duration;

use admin::control::{self, ClusterChange, Progress, print_problem, print_progress};
use cluster::admin::proto::StatusResponse;
use cluster::admin::{Admin, AdminError};
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;
use tokio::time::Instant;

use crate::cli::UpArgs;
use crate::serve::Signals;
use change::Changer;
use child::{Exit, TargetState};
use layout::{Layout, NodeLayout};

/// Interval at which to check whether the cluster is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which to print what is missing while the cluster is not ready.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// How long nodes may take to transfer leadership and exit before they are killed. Acknowledged writes are on
/// disk either way. Longer than their own `shutdown-timeout`, unless that was changed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// Nodes that exit at the same time, and requests that wait.
const QUEUE: usize = 64;

/// Runs until it is asked to stop. An error is one sentence for the user.
pub(crate) fn run(args: &UpArgs) -> Result<(), String> {
    // One thread: a child's death signal is tied to the thread that started it.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start: {error}"))?;
    if let Some(layout) = Layout::find(args)?
        && let Some(outcome) = runtime.block_on(forward_to_running(&layout, args))
    {
        return outcome;
    }
    // Check the ports before a new cluster is created, since it keeps them.
    let planned = Layout::planned(args)?;
    if let Some(warning) = ports::warning(planned.nodes()) {
        print_problem(&warning);
    }
    planned.check_ports()?;
    let layout = Layout::open(args)?;
    LocalSet::new().block_on(&runtime, supervise(layout, args))
}

/// The changes that the arguments request of an existing cluster.
fn differences(layout: &Layout, args: &UpArgs) -> Vec<ClusterChange> {
    let (shards, replicas) = layout.size();
    let mut wanted = Vec::new();
    wanted.extend(args.replicas.filter(|count| *count != replicas).map(ClusterChange::Replicas));
    let scale = if args.force { ClusterChange::ShardsByForce } else { ClusterChange::Shards };
    wanted.extend(args.shards.filter(|count| *count != shards).map(scale));
    wanted
}

/// Passes the requested changes to a `ringfort up` that already runs the cluster. `None`: none does.
async fn forward_to_running(layout: &Layout, args: &UpArgs) -> Option<Result<(), String>> {
    let mut outcome = None;
    for wanted in differences(layout, args) {
        match control::request_change(&layout.control(), wanted).await? {
            Ok(()) => outcome = Some(Ok(())),
            Err(error) => return Some(Err(error.to_string())),
        }
    }
    if outcome.is_none() && control::is_listening(&layout.control()).await {
        return Some(Err(layout.already_running()));
    }
    outcome
}

/// The cluster's folder and the nodes that run.
struct Supervisor {
    layout: RefCell<Layout>,
    running: RefCell<BTreeMap<u64, RunningNode>>,
    /// Notified whenever a node has exited.
    ended: tokio::sync::Notify,
    exits: mpsc::Sender<Exit>,
}

struct RunningNode {
    node: NodeLayout,
    target: watch::Sender<TargetState>,
    /// It is no longer a replica, so its exit is not a failure.
    is_removed: bool,
}

async fn supervise(layout: Layout, args: &UpArgs) -> Result<(), String> {
    let mut signals = Signals::listen()?;
    let differences = differences(&layout, args);
    let (exits, mut exited) = mpsc::channel(QUEUE);
    let supervisor = Rc::new(Supervisor {
        layout: RefCell::new(layout),
        running: RefCell::default(),
        ended: tokio::sync::Notify::new(),
        exits,
    });
    let nodes: Vec<NodeLayout> = supervisor.layout.borrow().nodes().collect();
    for node in &nodes {
        supervisor.spawn(node)?;
    }
    let ended = tokio::select! {
        ended = supervisor.watch(&mut exited, differences) => ended,
        _ = signals.next() => Ok(()),
    };
    supervisor.stop(&mut exited, &mut signals).await;
    #[cfg(unix)]
    let _ = std::fs::remove_file(supervisor.layout.borrow().control());
    ended
}

impl Supervisor {
    fn spawn(&self, node: &NodeLayout) -> Result<(), String> {
        let control = self.layout.borrow().control();
        let process = child::spawn(node, &control).map_err(|error| {
            format!("cannot start node {} in {}: {error}", node.node_id, node.dir.display())
        })?;
        let (target, received) = watch::channel(TargetState::Run);
        tokio::spawn(child::supervise(node.node_id, process, received, self.exits.clone()));
        let running_node = RunningNode { node: node.clone(), target, is_removed: false };
        self.running.borrow_mut().insert(node.node_id, running_node);
        Ok(())
    }

    async fn connect(&self, peer: &cluster::Address) -> Result<Admin, AdminError> {
        let wire = self.layout.borrow().wire().clone();
        Admin::connect(peer, &wire).await
    }

    /// Waits until `at`, and returns what the cluster then lacks. `None`: every shard has a leader and every
    /// running node is ready.
    async fn find_missing(&self, at: Instant) -> Option<String> {
        tokio::time::sleep_until(at).await;
        let running = self.running_nodes();
        let asked = running.iter().map(async |node| {
            let answer = async { self.connect(&node.peer()).await?.status().await }.await;
            (node, answer.map_err(|error| error.to_string()))
        });
        missing(&futures::future::join_all(asked).await)
    }

    fn is_running(&self, node_id: u64) -> bool {
        self.running.borrow().contains_key(&node_id)
    }

    fn running_nodes(&self) -> Vec<NodeLayout> {
        self.running.borrow().values().map(|running_node| running_node.node.clone()).collect()
    }

    fn node(&self, node_id: u64) -> Option<NodeLayout> {
        self.layout.borrow().nodes().find(|node| node.node_id == node_id)
    }

    /// Stops a node that was removed from the cluster, and waits until it has exited.
    async fn stop_removed(&self, node_id: u64) {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let ended = self.ended.notified();
            {
                let mut running = self.running.borrow_mut();
                let Some(running_node) = running.get_mut(&node_id) else { return };
                running_node.is_removed = true;
                let late = Instant::now() >= deadline;
                let target = if late { TargetState::Kill } else { TargetState::Stop };
                running_node.target.send_replace(target);
            }
            let _ = tokio::time::timeout(STOP_TIMEOUT, ended).await;
        }
    }

    /// Prints when the cluster is ready, reports nodes that die, and carries out requested changes. Returns
    /// when a shard has no majority left.
    async fn watch(
        self: &Rc<Self>,
        exited: &mut mpsc::Receiver<Exit>,
        wanted: Vec<ClusterChange>,
    ) -> Result<(), String> {
        let (requests, mut requested) = mpsc::channel(QUEUE);
        let mut ready = false;
        let mut check_at = Instant::now();
        let mut report_at = check_at + REPORT_INTERVAL;
        loop {
            tokio::select! {
                Some(exit) = exited.recv() => self.report(&exit)?,
                missing = self.find_missing(check_at), if !ready => match missing {
                    None => {
                        ready = true;
                        self.layout.borrow().finish_bootstrap()?;
                        let control = self.layout.borrow().control();
                        tokio::task::spawn_local(carry_out_all(self.clone(), wanted.clone()));
                        let requests = requests.clone();
                        tokio::spawn(async move { control::listen(&control, requests).await });
                        print_ready(&self.layout.borrow())?;
                    }
                    Some(missing) => {
                        check_at = Instant::now() + POLL_INTERVAL;
                        if Instant::now() >= report_at {
                            print_problem(&format!("still waiting: {missing}"));
                            report_at = Instant::now() + REPORT_INTERVAL;
                        }
                    }
                },
                Some(request) = requested.recv() => {
                    tokio::task::spawn_local(carry_out(self.clone(), request));
                }
            }
        }
    }

    /// Reports a node's exit. Fails if its shard has no majority left.
    fn report(&self, exit: &Exit) -> Result<(), String> {
        let running_node = self.running.borrow_mut().remove(&exit.node_id);
        self.ended.notify_waiters();
        let Some(RunningNode { node, is_removed: false, .. }) = running_node else { return Ok(()) };
        let NodeLayout { node_id, shard, .. } = node;
        let log = node.log();
        let mut text = format!(
            "node {node_id} (shard {shard}, port {}) {}; the end of {}:",
            node.port,
            exit.how,
            log.display()
        );
        for line in child::log_tail(&log) {
            text.push_str(&format!("\n    {line}"));
        }
        print_problem(&text);
        let left = self.running_nodes().iter().filter(|other| other.shard == shard).count();
        let replicas = self.layout.borrow().nodes().filter(|node| node.shard == shard).count();
        if left * 2 <= replicas {
            return Err(format!(
                "shard {shard} has {left} of {replicas} nodes left, which is no majority: stopping"
            ));
        }
        Ok(())
    }

    fn set_target_of_all(&self, target: TargetState) {
        for running_node in self.running.borrow().values() {
            running_node.target.send_replace(target);
        }
    }

    /// Asks all nodes to stop. Kills those that do not stop in time, or when a second signal arrives.
    async fn stop(&self, exited: &mut mpsc::Receiver<Exit>, signals: &mut Signals) {
        self.set_target_of_all(TargetState::Stop);
        let deadline = tokio::time::sleep(STOP_TIMEOUT);
        tokio::pin!(deadline);
        let mut patient = true;
        while !self.running.borrow().is_empty() {
            tokio::select! {
                exit = exited.recv() => match exit {
                    Some(exit) => drop(self.running.borrow_mut().remove(&exit.node_id)),
                    None => return,
                },
                () = &mut deadline, if patient => patient = false,
                _ = signals.next(), if patient => patient = false,
            }
            if !patient {
                self.set_target_of_all(TargetState::Kill);
            }
        }
    }
}

/// Held during a change, so that there is only one at a time.
static CHANGE_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Carries out a requested change.
async fn carry_out(supervisor: Rc<Supervisor>, request: control::ChangeRequest) {
    let outcome = match CHANGE_LOCK.try_lock() {
        Ok(_alone) => {
            let changer = Changer { supervisor: &supervisor, progress: request.progress.clone() };
            changer.carry_out(request.wanted).await
        }
        Err(_) => Err("another change is under way".into()),
    };
    if let Err(why) = &outcome {
        print_problem(&format!("{:?} was not carried out: {why}", request.wanted));
    }
    // The requester may have disconnected.
    let finished = outcome.map_or_else(Progress::Failed, |()| Progress::Done);
    let _ = request.progress.send(finished).await;
}

/// Carries out the changes that this command's own arguments request.
async fn carry_out_all(supervisor: Rc<Supervisor>, wanted: Vec<ClusterChange>) {
    for wanted in wanted {
        let (progress, mut updates) = mpsc::channel(QUEUE);
        let request = control::ChangeRequest { wanted, progress };
        tokio::task::spawn_local(carry_out(supervisor.clone(), request));
        while let Some(update) = updates.recv().await {
            if let Progress::Step(text) = update {
                print_progress(&text);
            }
        }
    }
}

fn print_ready(layout: &Layout) -> Result<(), String> {
    let mut out = std::io::stdout().lock();
    let follows_redirects = if layout.is_single_redis() { "" } else { "-c " };
    writeln!(out, "ready: redis-cli {}{follows_redirects}-p {}", layout.tls_flags(), layout.port())
        .and_then(|()| out.flush())
        .map_err(|error| format!("cannot print: {error}"))
}

fn missing(answers: &[(&NodeLayout, Result<StatusResponse, String>)]) -> Option<String> {
    // Do not wait for nodes that are not replicas: `up` may have ended after it removed one, or before it added
    // one.
    let ready = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let topologies = ready.filter(|answer| answer.ready).filter_map(|a| a.topology.as_ref());
    let newest = topologies.max_by_key(|topology| topology.epoch);
    let is_replica = |id: u64| {
        let mut replicas = newest.into_iter().flat_map(|t| &t.shards).flat_map(|s| &s.replicas);
        newest.is_none() || replicas.any(|replica| replica.node_id == id)
    };
    let answers: Vec<_> = answers.iter().filter(|(node, _)| is_replica(node.node_id)).collect();
    let leads = |answer: &StatusResponse| {
        answer.group.as_ref().is_some_and(|group| group.leader == Some(answer.node_id))
    };
    for (node, answer) in &answers {
        match answer {
            Err(why) => return Some(format!("node {}: {why}", node.node_id)),
            Ok(answer) if !answer.ready => {
                return Some(format!("node {}: {}", node.node_id, answer.not_ready));
            }
            Ok(_) => {}
        }
    }
    for (node, _) in &answers {
        let shard = node.shard;
        let mut replicas = answers.iter().filter(|(node, _)| node.shard == shard);
        if !replicas.any(|(_, answer)| answer.as_ref().is_ok_and(leads)) {
            return Some(format!("shard {shard} has no leader"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use cluster::admin::proto::Group;

    use super::*;

    fn node(shard: u32, node_id: u64) -> NodeLayout {
        let port = 6999 + u16::try_from(node_id).unwrap();
        NodeLayout { node_id, shard, port, dir: format!("node-{node_id}").into() }
    }

    fn answer(node_id: u64, leader: u64, ready: bool) -> Result<StatusResponse, String> {
        let group = Some(Group { leader: Some(leader), ..Group::default() });
        let not_ready = "restoring".into();
        Ok(StatusResponse { node_id, group, ready, not_ready, ..StatusResponse::default() })
    }

    #[test]
    fn a_cluster_is_ready_when_every_shard_has_a_leader_and_every_node_serves() {
        let nodes = [node(0, 1), node(0, 2), node(1, 3)];
        let missing = |answers: [Result<StatusResponse, String>; 3]| {
            missing(&nodes.iter().zip(answers).collect::<Vec<_>>())
        };
        let (one, two, three) = (answer(1, 2, true), answer(2, 2, true), answer(3, 3, true));
        assert_eq!(missing([one.clone(), two.clone(), three.clone()]), None);
        let down = Err("refused".into());
        assert_eq!(missing([down, two.clone(), three.clone()]).unwrap(), "node 1: refused");
        let slow = answer(1, 2, false);
        assert_eq!(missing([slow, two, three.clone()]).unwrap(), "node 1: restoring");
        let astray = answer(2, 1, true);
        assert_eq!(missing([one, astray, three]).unwrap(), "shard 0 has no leader");
    }
}
